"""Runs mqadmin, reads what it prints, and records which subcommands have a test."""

import contextlib
import json
import os
import queue
import re
import subprocess
import threading
import time
from datetime import UTC, datetime
from pathlib import Path

import pytest

WORK = Path(os.environ["WORK"])
REPO = Path(__file__).parents[3]
PATIENCE_S = 60
VERSION = "V5_5_1"
STACK_TRACE = re.compile(r"^\tat |Exception: ", re.MULTILINE)
CHECKED, CHECKED_AS_UNSUPPORTED = set(), set()


def checks(*commands):
    """Marks the test of these subcommands. It fails unless it runs each of them."""
    CHECKED.update(commands)
    return pytest.mark.commands(*commands)


def checks_unsupported(*commands):
    """Like `checks`, for the subcommands that the manual lists as unsupported."""
    CHECKED_AS_UNSUPPORTED.update(commands)
    return pytest.mark.commands(*commands)


def until(what, find):
    deadline = time.monotonic() + PATIENCE_S
    while not (found := find()):
        assert time.monotonic() < deadline, f"not within {PATIENCE_S} s: {what}"
        time.sleep(0.2)
    return found


def becomes(read, expected):
    """Like `until`, but a failure shows the last value."""
    deadline = time.monotonic() + PATIENCE_S
    while (value := read()) != expected and time.monotonic() < deadline:
        time.sleep(0.2)
    assert value == expected


def now_ms():
    return time.time_ns() // 1_000_000


def printed_time_ms(day, clock):
    return round(datetime.strptime(f"{day} {clock}", "%Y-%m-%d %H:%M:%S,%f").replace(tzinfo=UTC).timestamp() * 1000)


def rows(text, *start):
    """The words of each line that starts with these words. Empty lines and headings are left out."""
    lines = [line.split() for line in text.splitlines() if line.strip() and not line.startswith("#")]
    return [words for words in lines if words[: len(start)] == list(start)]


def fields(text, separator):
    pairs = (line.split(separator, 1) for line in text.splitlines() if separator in line)
    return {name.strip(): value.strip() for name, value in pairs}


def parse_json(text):
    """Apache's JSON has numbers as keys."""
    return json.loads(re.sub(r"([{,]\s*)(\d+):", r'\1"\2":', text))


def java_command(*words, class_path=os.environ["JARS"]):
    small = ["-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
    settings = ["-Dcom.rocketmq.remoting.client.connect.timeout=20000", "-Drocketmq.client.rebalance.waitInterval=1000", "-Duser.timezone=UTC", "-Duser.language=en"]
    access = ["--sun-misc-unsafe-memory-access=allow", "--enable-native-access=ALL-UNNAMED"]
    return [os.environ["JAVA"], *small, *access, *settings, f"-Duser.home={WORK}", f"-Djava.io.tmpdir={WORK}", "-cp", class_path, *map(str, words)]


class Java:
    """The JVM of mqadmin/Main.java. `commands` has the subcommands that the current test has run."""

    def __init__(self, namesrv):
        self.process = subprocess.Popen(java_command("mqadmin.Main", namesrv), cwd=WORK, stdin=subprocess.PIPE, stdout=subprocess.PIPE, encoding="utf-8")
        self.commands, self.responses = set(), queue.Queue()
        threading.Thread(target=self.read, daemon=True).start()

    def read(self):
        for line in self.process.stdout:
            self.responses.put(json.loads(line))
        self.responses.put({"error": "the JVM has ended; mqadmin ends it on an invalid option"})

    def call(self, action, **arguments):
        print(json.dumps({"action": action, **arguments}), file=self.process.stdin, flush=True)
        try:
            response = self.responses.get(timeout=2 * PATIENCE_S)
        except queue.Empty:
            # A late response would be taken for that of the next request.
            self.close()
            raise
        assert "error" not in response, response["error"]
        return response["result"]

    def close(self):
        self.process.kill()
        self.process.wait()


class Mqadmin:
    """mqadmin with one NameServer and one user."""

    def __init__(self, java, namesrv, user=None, password=None):
        self.java, self.namesrv, self.user, self.password = java, namesrv, user, password

    def __call__(self, *words):
        """Returns the output, which must show no exception."""
        output = self.attempt(*words)
        assert not STACK_TRACE.search(output), output
        return output

    def attempt(self, command, *words):
        self.java.commands.add(command)
        return self.java.call("mqadmin", words=[command, *map(str, words), "-n", self.namesrv], user=self.user, password=self.password)

    def first_round(self, command, *words, last_line):
        """Runs a command that never ends in its own process, and returns its output once that matches `last_line`."""
        self.java.commands.add(command)
        log = WORK / f"{command}.log"
        # startMonitoring reports to a logger, which this directory's configuration prints.
        class_path = f"{Path(__file__).parent / 'monitor'}:{os.environ['JARS']}"
        line = java_command("org.apache.rocketmq.tools.command.MQAdminStartup", command, *words, "-n", self.namesrv, class_path=class_path)
        with log.open("w") as output, subprocess.Popen(line, cwd=WORK, stdout=output, stderr=output) as process:
            try:
                until(f"a round of {command}", lambda: re.search(last_line, log.read_text()) or process.poll() is not None)
                assert process.poll() is None, log.read_text()
            finally:
                process.kill()
        assert not STACK_TRACE.search(log.read_text()), log.read_text()
        return log.read_text()

    def queues(self, topic):
        """The read queues, write queues and permission of each broker in the route. It is empty if there is no route."""
        output = self.attempt("topicRoute", "-t", topic)
        if "No topic route info" in output:
            return {}
        return {data["brokerName"]: (data["readQueueNums"], data["writeQueueNums"], data["perm"]) for data in parse_json(output)["queueDatas"]}

    def ends(self, topic):
        """The first offset and the end of each queue, by broker and queue id."""
        return {(row[0], int(row[1])): (int(row[2]), int(row[3])) for row in rows(self("topicStatus", "-t", topic))[:-1]}

    def offsets(self, group, topic):
        """The group's offsets, in the order of the queues."""
        return [int(row[4]) for row in rows(self("consumerProgress", "-g", group, "-t", topic), topic)]

    def create_topic(self, topic, broker, *flags, queues=1):
        self("updateTopic", "-b", broker.address, "-t", topic, "-r", queues, "-w", queues, *flags)
        until(f"a route of {topic}", lambda: broker.name in self.queues(topic))


class Consumer:
    def __init__(self, java, group, topic, tags="*"):
        self.java, self.group = java, group
        self.client_id = java.call("startConsumer", group=group, topic=topic, tags=tags)

    def received(self):
        return self.java.call("received", group=self.group)

    def bodies(self):
        return [message["body"] for message in self.received()]

    def suspend(self):
        self.java.call("suspendConsumer", group=self.group)

    def stop(self):
        return self.java.call("stopConsumer", group=self.group)


@contextlib.contextmanager
def consuming(java, group, topic, tags="*"):
    consumer = Consumer(java, group, topic, tags)
    try:
        yield consumer
    finally:
        consumer.stop()
