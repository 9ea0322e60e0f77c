"""Administers the servers of a scenario through `uringmq admin`, and runs a group of nodes."""

import json
import subprocess
import time
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from checks import PATIENCE, equal, that, wait_for

type Policy = Mapping[str, object]


def customized(*pauses_seconds: int) -> Policy:
    return {"type": "CUSTOMIZED", "customizedRetryPolicy": {"next": [pause * 1000 for pause in pauses_seconds]}}


def exponential(initial_seconds: int, max_seconds: int) -> Policy:
    return {"type": "EXPONENTIAL", "exponentialRetryPolicy": {"initial": initial_seconds * 1000, "max": max_seconds * 1000, "multiplier": 2}}


@dataclass(frozen=True)
class Admin:
    command: Sequence[str]
    brokers: Sequence[str]
    """Where topics and groups are created. Empty means the whole cluster."""

    def attempt(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run([*self.command, *arguments], stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=PATIENCE, check=False)

    def run(self, *arguments: str) -> str:
        result = self.attempt(*arguments)
        that(result.returncode == 0, f"admin {' '.join(arguments)}: {result.stdout}{result.stderr}")
        return result.stdout

    def rows(self, *arguments: str) -> list[dict[str, Any]]:
        return list(json.loads(self.run(*arguments, "--json")))

    def update(self, *arguments: str) -> None:
        for target in [("-b", broker) for broker in self.brokers] or [("-c", "DefaultCluster")]:
            self.run(*arguments, *target)

    def create_topic(self, name: str, message_type: str, queues: int) -> None:
        """Waits for the route, because Apache's proxy caches a missing one for 20 s."""
        self.update("updateTopic", "-t", name, "-r", str(queues), "-w", str(queues), "-a", f"+message.type={message_type}")

        def is_routed() -> bool:
            route = self.attempt("topicRoute", "-t", name)
            return route.returncode == 0 and all(broker in route.stdout for broker in self.brokers)

        wait_for(f"a route of {name}", is_routed)

    def set_group(self, name: str, retries: int, policy: Policy, *options: str) -> None:
        self.update("updateSubGroup", "-g", name, "-r", str(retries), "-p", json.dumps(policy), *options)

    def stored_by_broker(self, topic: str) -> Counter[str]:
        stored: Counter[str] = Counter()
        for queue in self.rows("topicStatus", "-t", topic):
            stored[queue["broker"]] += queue["maxOffset"]
        return stored

    def dead_letters(self, group: str) -> int:
        topic = f"%DLQ%{group}"
        return self.stored_by_broker(topic).total() if self.attempt("topicRoute", "-t", topic).returncode == 0 else 0


def on_host(host: str) -> list[str]:
    return ["nsenter", f"--net=/run/netns/{host}"]


def run_on(host: str, *command: str) -> str:
    return subprocess.run([*on_host(host), *command], check=True, capture_output=True, text=True).stdout


class Nodes:
    """Three nodes in the private network of ../../hosts.sh, and two hosts for clients."""

    HOSTS = ("mq1", "mq2", "mq3")
    DEFAULT_HOST = "app"
    TUNED_HOST = "tuned"
    """For clients that get the example's kernel settings."""
    ALL_HOSTS = (*HOSTS, DEFAULT_HOST, TUNED_HOST)
    NAME = "mq"
    """Has the addresses of all nodes, after `steer_clients`."""
    TRANSACTION_SECONDS = 1
    CHECK_SECONDS = 5

    def __init__(self, binary: str, work: Path) -> None:
        self._binary, self._work = binary, work
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self.admin = Admin([binary, "admin", "-n", ";".join(self.HOSTS), "--timeout", "60"], [])
        settings = {
            "shards": 1,
            "mappedFileSizeCommitLog": 1 << 24,
            "transactionTimeOut": self.TRANSACTION_SECONDS * 1000,
            "transactionCheckInterval": self.CHECK_SECONDS * 1000,
        }
        (work / "node.conf").write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        self.start(*self.HOSTS)

    @classmethod
    def address(cls, host: str) -> str:
        return f"10.231.0.{cls.ALL_HOSTS.index(host) + 1}"

    @staticmethod
    def endpoints(hosts: Iterable[str]) -> str:
        return ";".join(f"{host}:8081" for host in hosts)

    def start(self, *hosts: str) -> None:
        """Returns once all three are in sync."""
        logs = [self._work / f"{host}-{time.monotonic_ns()}.log" for host in hosts]
        for host, log in zip(hosts, logs, strict=True):
            flags = ["--peers", ",".join(self.HOSTS), "--address", host, "--dir", str(self._work / host), "-c", str(self._work / "node.conf"), "--insecure"]
            with log.open("wb") as output:
                self._processes[host] = subprocess.Popen([*on_host(host), self._binary, "node", *flags], stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        wait_for(f"{hosts} are ready", lambda: all("uringmq ready" in log.read_text() for log in logs))
        wait_for("all replicas are in sync", lambda: sum(row["inSync"] for row in self._replicas().values()) == len(self.HOSTS))

    def restart(self, host: str) -> None:
        process = self._processes.pop(host)
        process.terminate()
        equal(f"the exit status of {host}", 0, process.wait(PATIENCE))
        self.start(host)

    def kill(self, host: str) -> None:
        process = self._processes.pop(host)
        process.kill()
        process.wait()

    def silence(self, host: str) -> None:
        """Drops its packets. The clients' hosts keep its hardware address, so that no failed ARP request tells them."""
        hardware_address = json.loads(run_on(host, "ip", "-json", "link", "show", "eth0"))[0]["address"]
        for client in (self.DEFAULT_HOST, self.TUNED_HOST):
            run_on(client, "ip", "neighbour", "replace", self.address(host), "lladdr", hardware_address, "dev", "eth0", "nud", "permanent")
        subprocess.run(["ip", "link", "set", f"host{self.HOSTS.index(host) + 1}", "nomaster"], check=True)

    def stop(self) -> None:
        ended = [host for host, process in self._processes.items() if process.poll() is not None]
        for host in list(self._processes):
            self.kill(host)
        equal("nodes that have ended by themselves", [], ended)

    def master(self) -> str:
        wait_for("a master", lambda: any(row["master"] for row in self._replicas().values()))
        return next(host for host, row in self._replicas().items() if row["master"])

    def slaves(self) -> list[str]:
        master = self.master()
        return [host for host in self.HOSTS if host != master]

    def elect(self, host: str) -> None:
        wait_for(f"{host} is in sync", lambda: self._replicas()[host]["inSync"])
        self.admin.run("electMaster", "-a", f"{host}:9877", "--brokerName", "broker-a", "-b", str(self._replicas()[host]["id"]))
        wait_for(f"{host} is the master", lambda: self.master() == host)

    def steer_clients(self, first: str) -> None:
        """Until `release_clients`, clients can connect only to this node. It is also the first address of NAME."""
        others = [host for host in self.HOSTS if host != first]
        with Path("/run/hosts").open("a") as hosts:
            hosts.writelines(f"{self.address(host)} {self.NAME}\n" for host in [first, *others])
        for client in (self.DEFAULT_HOST, self.TUNED_HOST):
            for host in others:
                run_on(client, "ip", "route", "add", "unreachable", self.address(host))

    def release_clients(self) -> None:
        for client in (self.DEFAULT_HOST, self.TUNED_HOST):
            run_on(client, "ip", "route", "flush", "type", "unreachable")

    def client_connections(self) -> set[str]:
        """Both ends of each, as the clients' kernel lists them."""
        return {" ".join(line.split()[-2:]) for line in run_on(self.DEFAULT_HOST, "ss", "-Htn", "state", "established").splitlines()}

    def _replicas(self) -> dict[str, dict[str, Any]]:
        """By host; empty while the controllers have no leader."""
        result = self.admin.attempt("getSyncStateSet", "-a", f"{next(iter(self._processes))}:9877", "-b", "broker-a", "--json")
        return {row["address"].split(":")[0]: row for row in json.loads(result.stdout)} if result.returncode == 0 else {}
