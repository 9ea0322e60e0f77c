"""Measures what scrapes and the console's topic list cost a broker with many topics, and what they do to a producer's p99.

usage: python3 scripts/bench_scrape.py BINARY [TOPICS [ROUNDS]]
"""

import json
import re
import socket
import statistics
import struct
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

from ports import free_port

QUEUES = 4
SECONDS = 3


def commit_offsets(broker: str, topics: int) -> None:
    """Gives each topic a group, one of a hundred, that is behind on every queue."""
    host, port = broker.split(":")
    with socket.create_connection((host, int(port))) as link, link.makefile("rb") as replies:
        for topic in range(topics):
            for queue in range(QUEUES):
                fields = {"consumerGroup": f"group-{topic % 100}", "topic": f"Many-{topic}", "queueId": str(queue), "commitOffset": "1"}
                header = json.dumps({"code": 15, "opaque": 1, "extFields": fields}).encode()
                link.sendall(struct.pack(">II", len(header) + 4, len(header)) + header)
                assert b'"code":0' in replies.read(struct.unpack(">I", replies.read(4))[0])


def fetch(url: str) -> tuple[float, bytes]:
    begun = time.monotonic()
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url) as response:
        body: bytes = response.read()
    return time.monotonic() - begun, body


def measure(binary: str, broker: str, console: str, rounds: int) -> None:
    """In alternating rounds, a producer runs alone, beside one request, or beside one request a second."""
    took: dict[str, list[float]] = {"metrics": [], "api/topics": []}
    sides = {"alone": ("", 0)} | {f"{count} x {path}": (path, count) for path in took for count in (1, SECONDS)}
    p99: dict[str, list[float]] = {side: [] for side in sides}
    words = [binary, "bench", "send", "--broker", broker, "--rate", "10000", "--warmup", "0.5", "--secs", str(SECONDS), "--json"]
    for _ in range(rounds):
        for side, (path, count) in sides.items():
            with subprocess.Popen(words, stdout=subprocess.PIPE, text=True) as producer:
                first = time.monotonic() + 0.6
                for second in range(count):
                    time.sleep(max(0, first + second - time.monotonic()))
                    took[path].append(fetch(console + path)[0])
                p99[side].append(json.loads(producer.communicate()[0].splitlines()[0])["p99_ms"] * 1000)
    for side, values in p99.items():
        ratio = statistics.median(values) / statistics.median(p99["alone"])
        print(f"{side}: producer's p99 {statistics.median(values):.0f} us ({ratio:.2f} x), rounds {[round(value) for value in values]}")
    for side, times in took.items():
        idle, body = fetch(console + side)
        print(f"{side}: median {statistics.median(times) * 1000:.0f} ms, slowest {max(times) * 1000:.0f} ms, without a producer {idle * 1000:.0f} ms, {len(body)} bytes, {len(body.splitlines())} lines")


def main(binary: str, topics: str = "5000", rounds: str = "9") -> None:
    with tempfile.TemporaryDirectory(prefix="uringmq-scrape.") as home:
        conf, namesrv = Path(home, "broker.conf"), f"127.0.0.1:{free_port()}"
        # The time of a sync would hide what a scrape adds to a send.
        conf.write_text(f"flushDiskType=ASYNC_FLUSH\nbindAddress=127.0.0.1\nbrokerIP1=127.0.0.1\nlistenPort=0\nnamesrvAddr={namesrv}\nstorePathRootDir={home}/store\nlogLevel=warn\n")
        with subprocess.Popen([binary, "standalone", "-c", str(conf), "--console-port", "0", "--grpc-port", "0"], stdout=subprocess.PIPE, text=True) as server:
            try:
                assert server.stdout is not None
                said = server.stdout.readline() + server.stdout.readline() + server.stdout.readline()
                broker, console = re.findall(r"(?:broker |console +)(\S+:\S+)", said)
                fill = ["--topic", "Many", "--topics", topics, "--queues", str(QUEUES), "--count", str(int(topics) * 60), "--secs", "600"]
                subprocess.run([binary, "bench", "send", "--broker", broker, *fill], check=True, stdout=subprocess.DEVNULL)
                for group in range(100):
                    update = ["admin", "updateSubGroup", "-b", broker, "-g", f"group-{group}"]
                    subprocess.run([binary, *update], check=True, stdout=subprocess.DEVNULL)
                commit_offsets(broker, int(topics))
                print(f"first scrape: {fetch(console + 'metrics')[0] * 1000:.0f} ms")
                # The broker is still creating the files of its new queues.
                time.sleep(30)
                measure(binary, broker, console, int(rounds))
            finally:
                server.kill()


if __name__ == "__main__":
    main(*sys.argv[1:])
