"""A node's disk: an ext4 image beside its mount point. A power cut works as in `uringmq-rigs cluster` (testing/rigs/src/cluster/disk.rs).

usage: disk.py replace|power-off|power-on MOUNT_POINT...
"""

import fcntl
import os
import struct
import subprocess
import sys
import time
from pathlib import Path

EXT4_IOC_SHUTDOWN = 0x8004587D
NOLOGFLUSH = struct.pack("I", 2)
UNSYNCED = "unsynced"
PATIENCE_S = 60


def run(*words: str | Path) -> bytes:
    return subprocess.check_output(words)


def detach(mount: Path, image: Path) -> None:
    """Until the kernel has released the loop device, `mount` would reuse it and its dead filesystem."""
    run("umount", "--lazy", mount)
    deadline = time.monotonic() + PATIENCE_S
    while run("losetup", "--associated", image):
        if time.monotonic() > deadline:
            sys.exit(f"{image} is still in use")
        time.sleep(0.1)


def replace(mount: Path, image: Path) -> None:
    if image.exists():
        detach(mount, image)
        image.unlink()
    run("truncate", "--size", "4G", image)
    run("mkfs.ext4", "-q", image)
    run("mount", "-o", "loop", image, mount)


def power_off(mount: Path, image: Path) -> None:
    root = os.open(mount, os.O_RDONLY)
    device = os.fstat(root).st_dev
    # A mount point without its mount belongs to a filesystem of the machine.
    backing = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/loop/backing_file")
    if not backing.exists() or backing.read_text() != f"{image}\n":
        sys.exit(f"{mount} is not on a loop device with {image}")
    (mount / UNSYNCED).write_text(UNSYNCED)
    fcntl.ioctl(root, EXT4_IOC_SHUTDOWN, NOLOGFLUSH)


def power_on(mount: Path, image: Path) -> None:
    detach(mount, image)
    run("mount", "-o", "loop", image, mount)
    unsynced = mount / UNSYNCED
    if unsynced.exists() and unsynced.read_text() == UNSYNCED:
        sys.exit(f"the power cut is not real: {unsynced} survived it")
    unsynced.unlink(missing_ok=True)


if __name__ == "__main__":
    action = {"replace": replace, "power-off": power_off, "power-on": power_on}[sys.argv[1]]
    for path in map(Path, sys.argv[2:]):
        action(path, path.with_suffix(".img"))
