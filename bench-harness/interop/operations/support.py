"""The servers and programs that run-operations has prepared."""

import json
import os
import queue
import re
import subprocess
import threading
import time
import urllib.request
from pathlib import Path

NAMESRV, BROKER, URINGMQ = (os.environ[name] for name in ("NAMESRV", "BROKER", "URINGMQ"))
WORK = Path(os.environ["WORK"])
REPO = Path(__file__).parents[3]
IS_OURS = os.environ["TARGET"] == "ours"
CONNECT_TIMEOUT = "-Dcom.rocketmq.remoting.client.connect.timeout=20000"
JVM_ACCESS = ["--sun-misc-unsafe-memory-access=allow", "--enable-native-access=ALL-UNNAMED"]
JAVA = [os.environ["JAVA"], *JVM_ACCESS, "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", CONNECT_TIMEOUT, f"-Duser.home={WORK}", "-cp", os.environ["JARS"]]
PATIENCE_S = 120


def until(what, find):
    deadline = time.monotonic() + PATIENCE_S
    while not (found := find()):
        assert time.monotonic() < deadline, f"not within {PATIENCE_S} s: {what}"
        time.sleep(0.1)
    return found


def run(*words, stdin=b""):
    return subprocess.run([URINGMQ, "admin", "-n", NAMESRV, "--timeout", "60", *map(str, words)], input=stdin, capture_output=True, check=False, timeout=PATIENCE_S)


def text(*words, stdin=b""):
    done = run(*words, stdin=stdin)
    assert done.returncode == 0, done.stderr
    return done.stdout.decode()


def stream(*words, stdin=b""):
    return [json.loads(line) for line in text(*words, "--json", stdin=stdin).split("\n") if line]


def admin(*words):
    [result] = stream(*words)
    return result


def refusal(*words, status=1):
    done = run(*words)
    assert done.returncode == status, done
    return done.stderr.decode()


def create(topic, queues=2):
    admin("updateTopic", "-c", "DefaultCluster", "-t", topic, "-r", queues, "-w", queues)
    until(f"a route of {topic}", lambda: run("topicRoute", "-t", topic).returncode == 0)


def produce(topic, count, *flags):
    """Returns once the messages are in their queue."""
    sent = stream("produce", "-t", topic, *flags, stdin="".join(f"message {n}\n" for n in range(count)).encode())
    until("the queue entries", lambda: admin("topicStatus", "-t", topic)[sent[-1]["queue"]]["maxOffset"] > sent[-1]["offset"])
    return sent


def dead_letters(group, count):
    admin("updateSubGroup", "-g", group)
    for topic in (f"%DLQ%{group}", f"%RETRY%{group}"):
        create(topic, 1)
    produce(f"%DLQ%{group}", count)


def stored(topic):
    return sum(queue["maxOffset"] - queue["minOffset"] for queue in admin("topicStatus", "-t", topic))


def mqadmin(*words):
    main = "org.apache.rocketmq.tools.command.MQAdminStartup"
    return subprocess.run([*JAVA, main, *words, "-n", NAMESRV], capture_output=True, check=True, text=True, timeout=PATIENCE_S).stdout


def console_url():
    return re.search(r"^console +(\S+)", (WORK / "broker.log").read_text(), re.MULTILINE)[1]


def fetch(path):
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with direct.open(console_url() + path, timeout=PATIENCE_S) as response:
        return response.read().decode()


class Application:
    """Application.java. `got` has the group, topic and id of each message that its consumers took."""

    def __init__(self):
        self.process = subprocess.Popen([*JAVA, "-Drocketmq.client.rebalance.waitInterval=1000", "operations.Application", NAMESRV], stdin=subprocess.PIPE, stdout=subprocess.PIPE, encoding="utf-8")
        self.got, self.results = [], queue.Queue()
        threading.Thread(target=self.read, daemon=True).start()

    def read(self):
        for line in self.process.stdout:
            kind, *words = line.rstrip("\n").split("\t")
            if kind == "got":
                self.got.append(tuple(words))
            elif kind == "done":
                self.results.put(words[0])

    def do(self, *words):
        print(*words, sep="\t", file=self.process.stdin, flush=True)
        return self.results.get(timeout=PATIENCE_S)

    def send(self, topic, key, body, compression="ZLIB"):
        return self.do("send", topic, key, body, compression)

    def close(self):
        self.process.kill()
        self.process.wait()
