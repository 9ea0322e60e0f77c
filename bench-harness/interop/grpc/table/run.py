"""What a scenario gets: one client's agent, and the servers that it shares with the other clients."""

import threading
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from typing import Any

from agent import Agent, Connection
from servers import Admin, Nodes, Policy, customized, exponential


class Together:
    """Runs an action once, when the scenario has reached it with each client for which it has not ended."""

    def __init__(self, members: int) -> None:
        self._members = members
        self._waiting: list[Callable[[], Any]] = []
        self._result: Future[Any] = Future()
        self._lock = threading.Lock()

    def __call__[T](self, action: Callable[[], T]) -> T:
        with self._lock:
            result: Future[T] = self._result
            self._waiting.append(action)
            self._run_if_complete()
        return result.result()

    def leave(self) -> None:
        with self._lock:
            self._members -= 1
            self._run_if_complete()

    def _run_if_complete(self) -> None:
        if not self._waiting or len(self._waiting) < self._members:
            return
        try:
            self._result.set_result(self._waiting[0]())
        except Exception as error:  # noqa: BLE001 - it is passed on
            self._result.set_exception(error)
        self._waiting, self._result = [], Future()


@dataclass(frozen=True)
class Run:
    client: str
    name: str
    """Of the scenario's own topic and group."""
    connection: Connection
    admin: Admin
    is_apache: bool
    together: Together
    start_agent: Callable[[Sequence[str], Sequence[str]], Agent]
    """Starts a further one, with arguments before and after its command."""
    nodes: Nodes | None

    def prepare(self, message_type: str = "NORMAL", queues: int = 1, retries: int = 2, policy: Policy | None = None, suffix: str = "") -> str:
        """Creates a topic and a group, and returns their name. Retries are a second apart by default.

        Where a topic has one queue, the arrival of a later message shows that an earlier one was not delivered.
        """
        name = self.name + suffix
        # Apache's proxy leaves the order and the policy to the group and the client. Node.js then ignores a list of pauses.
        order = ["-o", "true"] if self.is_apache and message_type == "FIFO" else []
        default = exponential(1, 1) if self.is_apache and self.client == "node" else customized(1, 1, 1, 1, 1)
        self.admin.create_topic(name, message_type, queues)
        self.admin.set_group(name, retries, policy or default, *order)
        return name
