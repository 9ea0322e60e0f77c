"""Assertions and bounded waits."""

import time
from collections.abc import Callable

PATIENCE = 150
"""Seconds. The messages of a killed gateway return after a minute."""


def that(holds: bool, otherwise: str) -> None:
    if not holds:
        raise AssertionError(otherwise)


def equal(what: str, expected: object, actual: object) -> None:
    if expected != actual:
        raise AssertionError(f"{what}: expected {expected!r:.600}, got {actual!r:.600}")


def holds_by(deadline: float, condition: Callable[[], bool]) -> bool:
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(0.2)
    return True


def wait_for(what: str, condition: Callable[[], bool], state: Callable[[], object] = str) -> None:
    if not holds_by(time.monotonic() + PATIENCE, condition):
        raise AssertionError(f"not within {PATIENCE} s: {what}: {state()!s:.600}")
