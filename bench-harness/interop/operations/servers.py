"""Servers of one test's own, for settings and faults that would disturb the shared broker."""

import json
import re
import subprocess

from ports import free_port
from support import PATIENCE_S, URINGMQ, until


class Servers:
    def __init__(self, directory):
        self.directory, self.namesrv, self.processes, self.ports = directory, f"127.0.0.1:{free_port()}", {}, {}

    def start(self, name, *settings, command="broker"):
        """Returns the URL of its console. With the command standalone, it includes the NameServer."""
        port = self.ports.setdefault(name, free_port())
        base = [f"listenPort={port}", f"namesrvAddr={self.namesrv}", f"storePathRootDir={self.directory / name}", "brokerName=broker-a"]
        local = ["bindAddress=127.0.0.1", "brokerIP1=127.0.0.1", "brokerIP2=127.0.0.1", "grpcPort=-1", "metricsExporterType=PROM", "metricsPromExporterHost=127.0.0.1"]
        small = ["metricsPromExporterPort=0", "shards=1", "mappedFileSizeCommitLog=4194304", "cleanFileForciblyEnable=false", "consolePassword=a-password"]
        keys = dict(line.split("=", 1) for line in [*base, *local, *small, *settings])
        conf, log = self.directory / f"{name}.conf", self.directory / f"{name}.log"
        conf.write_text("".join(f"{key}={value}\n" for key, value in keys.items()))
        with log.open("w") as output:
            process = self.processes[name] = subprocess.Popen([URINGMQ, command, "-c", conf], stdout=output, stderr=output)
        until(f"the start of {name}", lambda: "uringmq ready" in self.log(name) or process.poll() is not None)
        assert process.poll() is None, self.log(name)
        found = re.search(r"^console +(\S+)", self.log(name), re.MULTILINE)
        return found and found[1]

    def start_for_team(self):
        """Starts two broker groups with the user team, who may do all with team-*. Returns the console's URL, and admin as root."""
        users = ["authenticationEnabled=true", 'initAuthenticationUser={"username":"root","password":"root-s3cret"}', 'innerClientAuthenticationCredentials={"accessKey":"inner","secretKey":"inner-s3cret"}']
        console = self.start("first", *users, command="standalone")
        self.start("second", "brokerName=broker-b", *users)
        (self.directory / "password").write_text("root-s3cret\n")

        def root(*words):
            return self.admin(*words, "--user", "root", "--user-password-file", self.directory / "password")

        until("both brokers", lambda: len(root("clusterList")) == 2)
        root("createUser", "-u", "team", "-p", "team-s3cret")
        root("createAcl", "-s", "User:team", "-r", "Topic:team-*,Group:team-*", "-a", "All", "-d", "Allow")
        return console, root

    def log(self, name):
        return (self.directory / f"{name}.log").read_text()

    def stop(self, name):
        self.processes[name].terminate()
        assert self.processes[name].wait(PATIENCE_S) == 0

    def run(self, *words):
        return subprocess.run([URINGMQ, "admin", "-n", self.namesrv, "--timeout", "60", *map(str, words)], capture_output=True, check=False, text=True, timeout=PATIENCE_S)

    def admin(self, *words):
        done = self.run(*words, "--json")
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)

    def create(self, topic, *flags):
        self.admin("updateTopic", "-t", topic, "-r", 1, "-w", 1, *flags)
        until(f"a route of {topic}", lambda: self.run("topicRoute", "-t", topic, *(flags if "--user" in flags else ())).returncode == 0)

    def close(self):
        for process in self.processes.values():
            process.kill()
            process.wait()
