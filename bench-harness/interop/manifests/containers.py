"""Runs what a container engine would run, on the hosts of hosts.sh. A directory stands for each container's volumes."""

import json
import os
import re
import shutil
import signal
import subprocess
import time
from pathlib import Path

REPO = Path(__file__).parents[3]
DEPLOY = REPO / "deploy"
DOCKERFILE = (DEPLOY / "Dockerfile").read_text()
HOSTS = os.environ["HOSTS"].split(",")
PATIENCE_S = 180
SMALL = {"URINGMQ_SHARDS": "1", "URINGMQ_MAPPED_FILE_SIZE_COMMIT_LOG": "16777216"}


def instruction(name):
    return json.loads(re.search(rf"^{name} (.*)", DOCKERFILE, re.MULTILINE)[1])


def run(*words, **options):
    return subprocess.run(words, capture_output=True, text=True, timeout=PATIENCE_S, check=False, **options)


def succeeds(*words):
    return run(*words).returncode == 0


def responds(host, port, path):
    return succeeds("curl", "--fail", "--noproxy", "*", f"http://{host}:{port}{path}")


class Container:
    def __init__(self, root, host):
        self.root = root
        self.host = host
        self.enter = ["nsenter", f"--net=/run/netns/{host}"]
        self.process = None
        self.path("/var/lib/uringmq").mkdir(parents=True)
        self.path("/tmp/").mkdir()
        for source, target in re.findall(r"^COPY (deploy/\S+) (\S+)", DOCKERFILE, re.MULTILINE):
            self.write(target, (REPO / source).read_text())
        for command in re.findall(r"^RUN (echo .* >>/etc/uringmq/\S+)$", DOCKERFILE, re.MULTILINE):
            assert succeeds("sh", "-c", self.relocate(command))

    def relocate(self, text):
        return re.sub(r"/etc/uringmq|/var/lib/uringmq|/run/secrets|/tmp/", lambda path: f"{self.root}{path[0]}", text)

    def path(self, name):
        path = self.root / name.lstrip("/")
        path.parent.mkdir(parents=True, exist_ok=True)
        return path

    def write(self, name, text):
        self.path(name).write_text(self.relocate(text))

    def mount_secrets(self, files, directory):
        for file in files:
            shutil.copy(file, self.path(f"{directory}/{file.name}"))

    def bind(self, source, target):
        """As with a bind mount, a directory shows later changes of its entries, and a single file stays the same inode."""
        if source.is_dir():
            self.path(target).symlink_to(source)
        else:
            self.path(target).hardlink_to(source)

    def start(self, arguments, env):
        """The server is process 1 and has no io_uring."""
        confined = ["unshare", "--pid", "--mount-proc", "--kill-child", REPO / "scripts/without_io_uring.py"]
        command = [*self.enter, *confined, *instruction("ENTRYPOINT"), *map(self.relocate, arguments)]
        with self.path("log").open("w") as log:
            self.process = subprocess.Popen(command, env={"PATH": os.environ["PATH"], **SMALL, **env}, cwd=self.path("/var/lib/uringmq"), stdout=log, stderr=log)

    def until(self, check, *arguments):
        deadline = time.monotonic() + PATIENCE_S
        while not check(*arguments):
            assert self.process.poll() is None and time.monotonic() < deadline, (arguments, self.path("log").read_text()[-3000:])
            time.sleep(0.5)

    def stop(self):
        """Returns the exit status after SIGTERM to process 1."""
        if self.process.poll() is None:
            os.kill(int(run("pgrep", "--parent", str(self.process.pid)).stdout), signal.SIGTERM)
        return self.process.wait(PATIENCE_S)
