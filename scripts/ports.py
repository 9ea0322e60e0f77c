"""Allocates ports for the servers of tests in shell, Java and Python. bench-harness/src/support/ports.rs describes the scheme.

usage: ports.py       prints a port for each line of input, and holds them until the input ends
       ports.py PID   prints two ports, and leaves a child that holds them until that process ends
"""

import contextlib
import os
import socket
import sys
import time
from collections.abc import Iterator
from pathlib import Path

RANGE_PORTS = 128
CLAIMS: list[socket.socket] = []


def claimed_blocks() -> Iterator[int]:
    """Stays below the ephemeral range, where a client that reconnects could be given the port of a stopped server."""
    ephemeral = int(Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split()[0])
    end = ephemeral if ephemeral > 22000 else 65535
    for first in range(11000, end - RANGE_PORTS, RANGE_PORTS):
        claim = socket.socket(type=socket.SOCK_DGRAM)
        try:
            claim.bind(("127.0.0.1", first))
        except OSError:
            claim.close()
            continue
        CLAIMS.append(claim)
        yield from range(first, first + RANGE_PORTS, 4)


BLOCKS = claimed_blocks()


def free_port() -> int:
    """The two ports below it and the one above are free too, because brokers bind them."""
    for block in BLOCKS:
        with contextlib.suppress(OSError):
            for port in range(block, block + 4):
                socket.create_server(("127.0.0.1", port)).close()
            return block + 2
    raise OSError("no free port with free neighbours")


def hold_claims(pid: str) -> None:
    # The caller waits for the end of its pipes, so only the claims stay open.
    for descriptor in set(map(int, os.listdir("/proc/self/fd"))) - {claim.fileno() for claim in CLAIMS}:
        with contextlib.suppress(OSError):
            os.close(descriptor)
    while Path("/proc", pid).exists():
        time.sleep(1)


if __name__ == "__main__":
    if len(sys.argv) == 1:
        for _ in sys.stdin:
            print(free_port(), flush=True)
    else:
        print(free_port(), free_port(), flush=True)
        if os.fork() == 0:
            hold_claims(sys.argv[1])
