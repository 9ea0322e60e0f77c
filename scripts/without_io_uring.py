#!/usr/bin/env python3
"""Runs a command as a container with default settings would: seccomp denies io_uring, and 64 KiB of memory may be locked.

usage: without_io_uring.py COMMAND [ARGUMENT...]
"""

import ctypes
import os
import resource
import struct
import sys

# io_uring_setup, io_uring_enter and io_uring_register have these numbers on x86-64 and on aarch64.
FIRST_CALL, LAST_CALL = 425, 427
LOCKED_BYTES = 64 << 10
PR_SET_SECCOMP, PR_SET_NO_NEW_PRIVS, SECCOMP_MODE_FILTER = 22, 38, 2
LOAD_WORD, JUMP_IF_ABOVE, JUMP_IF_AT_LEAST, RETURN = 0x20, 0x25, 0x35, 0x06
FAIL_WITH_EPERM, ALLOW = 0x00050001, 0x7FFF0000


def deny_io_uring() -> None:
    # Each instruction is a code, the steps to skip if true and if false, and an operand.
    instructions = [
        (LOAD_WORD, 0, 0, 0),  # the number of the call
        (JUMP_IF_AT_LEAST, 0, 2, FIRST_CALL),
        (JUMP_IF_ABOVE, 1, 0, LAST_CALL),
        (RETURN, 0, 0, FAIL_WITH_EPERM),
        (RETURN, 0, 0, ALLOW),
    ]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *one) for one in instructions))
    program = ctypes.create_string_buffer(struct.pack("HP", len(instructions), ctypes.addressof(code)))
    prctl = ctypes.CDLL(None, use_errno=True).prctl
    prctl.argtypes = [ctypes.c_int, *[ctypes.c_ulong] * 4]
    if prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) or prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, ctypes.addressof(program), 0, 0):
        sys.exit(f"cannot install the seccomp filter: {os.strerror(ctypes.get_errno())}")


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    locked = min(limit for limit in (LOCKED_BYTES, resource.getrlimit(resource.RLIMIT_MEMLOCK)[1]) if limit >= 0)
    resource.setrlimit(resource.RLIMIT_MEMLOCK, (locked, locked))
    deny_io_uring()
    # Python ignores these two signals, which the command would inherit.
    os.execvp("env", ["env", "--default-signal=PIPE,XFSZ", *sys.argv[1:]])
