"""Faults of three nodes. All clients go through a scenario together, and start with their connections at the master."""

import threading
import time
from contextlib import ExitStack, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Self

from agent import ClientError, Connection, Fields, Message, texts
from checks import PATIENCE, equal, holds_by, that, wait_for
from outcomes import Outcome
from run import Run
from servers import Nodes, on_host, run_on

SYSCTL_CONF = Path(__file__).parents[4] / "examples/grpc/sysctl.conf"
SOON_SECONDS = 90
"""Above what a client needs if it recovers by itself, and far below the next timer that would rescue it."""
SETTINGS_PERIOD_SECONDS = 300
"""Each client sends its settings again this long after its start."""


class Stream:
    """A producer that sends ten numbers a second, each until it is acknowledged, and a push consumer."""

    BACKLOG_MAX = 50
    """The producer waits at this, so that a busy machine soon catches up after a fault."""

    def __init__(self, run: Run, connection: Connection, message_type: str, suffix: str = "") -> None:
        self._name = run.prepare(message_type, queues=4, retries=16, suffix=f"-{message_type}{suffix}")
        self._fields: Fields = {"messageGroup": "a"} if message_type == "FIFO" else {}
        self._deliveries = connection.push_consumer(self._name).deliveries
        self._producer = connection.producer(self._name, attempts=3)
        self._stopped = threading.Event()
        self.acknowledged = 0
        self.failures: list[Exception] = []

    def __enter__(self) -> Self:
        threading.Thread(target=self._send, daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopped.set()

    def __str__(self) -> str:
        return f"{self._name}: {self.acknowledged} acknowledged, {len(self._consumed())} consumed, {len(self.failures)} failed: {self.failures[-1:]}"

    def resumes_by(self, deadline: float) -> bool:
        """Whether messages that are sent from now on arrive."""
        goal = self.acknowledged + 10
        return holds_by(deadline, lambda: max(self._consumed(), default=0) >= goal)

    def expect_progress(self, when: str) -> None:
        that(self.resumes_by(time.monotonic() + PATIENCE), f"no progress {when}: {self}")

    def expect_complete(self) -> None:
        expected = set(range(self.acknowledged))
        wait_for("every acknowledged message", lambda: expected <= set(self._consumed()), lambda: f"{expected - set(self._consumed())} of {self}")
        if self._fields:
            consumed = self._consumed()
            equal(f"the order of first deliveries of {self._name}", sorted(consumed), consumed)

    def _consumed(self) -> list[int]:
        return [int(text) for text in dict.fromkeys(texts(self._deliveries))]

    def _send(self) -> None:
        while not self._stopped.wait(0.1):
            if self.acknowledged - len(self._deliveries) >= self.BACKLOG_MAX:
                continue
            try:
                self._producer.send(str(self.acknowledged), **self._fields)
                self.acknowledged += 1
            except (ClientError, AssertionError, BrokenPipeError) as error:
                self.failures.append(error)


def start_streams(stack: ExitStack, run: Run, connection: Connection, suffix: str = "") -> list[Stream]:
    streams = [stack.enter_context(Stream(run, connection, message_type, suffix)) for message_type in ("NORMAL", "FIFO")]
    for stream in streams:
        stream.expect_progress("before the fault")
        equal("failed sends before the fault", [], stream.failures)
    return streams


def expect_recovery(streams: list[Stream], when: str) -> None:
    for stream in streams:
        stream.expect_progress(when)
    for stream in streams:
        stream.expect_complete()


def nodes_of(run: Run) -> tuple[Nodes, str]:
    """Also returns the master, which alone takes clients until they are released."""
    assert run.nodes
    master = run.together(run.nodes.master)
    run.together(partial(run.nodes.steer_clients, master))
    return run.nodes, master


class Checks:
    """A transactional producer that leaves every outcome to a check."""

    def __init__(self, connection: Connection, name: str) -> None:
        self.checked: set[str] = set()
        self._producer = connection.producer(name, self._commit)

    def open_transaction(self) -> str:
        """Sends again after an error, as the manual tells applications to."""
        sent: list[str] = []

        def is_sent() -> bool:
            with suppress(ClientError):
                sent.append(self._producer.send("open", transaction="open"))
            return bool(sent)

        wait_for("a half message is acknowledged", is_sent)
        return sent[0]

    def expect_check(self, when: str, *earlier: str) -> None:
        """A new transaction and the `earlier` ones are checked in the first round after they are due."""
        due = {self.open_transaction(), *earlier}
        # The margin is less than an interval, so a missed round fails.
        deadline = time.monotonic() + Nodes.TRANSACTION_SECONDS + Nodes.CHECK_SECONDS * 1.5
        that(holds_by(deadline, lambda: due <= self.checked), f"no check within one interval {when}: {due - self.checked}")

    def _commit(self, got: Message) -> bool:
        self.checked.add(got.id)
        return True


def elections(run: Run) -> None:
    """Ten changes of role close no connection, fail no send and end no transaction checks."""
    nodes, master = nodes_of(run)
    with ExitStack() as stack:
        streams = start_streams(stack, run, run.connection)
        checks = Checks(run.connection, run.prepare("TRANSACTION"))
        checks.expect_check("before the elections")
        run.together(nodes.release_clients)
        connections = run.together(nodes.client_connections)
        for number in range(1, 11):
            left_open = checks.open_transaction()
            run.together(partial(nodes.elect, nodes.HOSTS[(nodes.HOSTS.index(master) + number) % len(nodes.HOSTS)]))
            checks.expect_check(f"after election {number}", left_open)
        expect_recovery(streams, "after the elections")
        equal("connections that have closed", set(), connections - run.together(nodes.client_connections))
        equal("failed sends", [], [failure for stream in streams for failure in stream.failures])


def rolling_restart(run: Run) -> None:
    """The master goes first, so that the clients also lose the gateway to which they move."""
    nodes, master = nodes_of(run)
    with ExitStack() as stack:
        streams = start_streams(stack, run, run.connection)
        run.together(nodes.release_clients)
        for host in [master, *(host for host in nodes.HOSTS if host != master)]:
            run.together(partial(nodes.restart, host))
            expect_recovery(streams, f"after the restart of {host}")


def killed_master(run: Run) -> Outcome:
    """Some clients are at the master, and some at a slave. Returns whether the former can have a list of addresses."""
    nodes, master = nodes_of(run)
    connection, outcome = replace(run.connection, endpoints=nodes.endpoints(map(nodes.address, nodes.HOSTS))), Outcome.YES
    try:
        connection.producer(run.prepare()).send("a test of the list")
    except ClientError:
        connection, outcome = run.connection, Outcome.NAME_ONLY
    with ExitStack() as stack:
        streams = start_streams(stack, run, connection)
        run.together(nodes.release_clients)
        streams += start_streams(stack, run, replace(run.connection, endpoints=nodes.endpoints(nodes.slaves()[:1])), "-slave")
        run.together(partial(nodes.kill, master))
        expect_recovery(streams, "after the kill")
    that(nodes.master() != master, "the killed node is still the master")
    return outcome


def silent_host(run: Run) -> Outcome:
    """Each client runs as it is, and with the example's settings. The latter must recover. Returns what it takes."""
    nodes, master = nodes_of(run)
    run.together(lambda: run_on(nodes.TUNED_HOST, "sysctl", "-p", str(SYSCTL_CONF)))
    remedy, host, flags = {
        "java": (Outcome.YES, nodes.DEFAULT_HOST, []),
        "go": (Outcome.WITH_KEEPALIVE, nodes.DEFAULT_HOST, ["-configure"]),
        "python": (Outcome.WITH_SYSCTL, nodes.TUNED_HOST, []),
        "node": (Outcome.WITH_SYSCTL, nodes.TUNED_HOST, []),
    }[run.client]
    with ExitStack() as stack:
        tuned = start_streams(stack, run, replace(run.connection, agent=run.start_agent(on_host(host), flags)), "-tuned")
        untuned = stack.enter_context(Stream(run, run.connection, "NORMAL"))
        untuned.expect_progress("before the fault")
        run.together(nodes.release_clients)
        run.together(partial(nodes.silence, master))
        silenced = time.monotonic()
        that(tuned[0].resumes_by(silenced + SOON_SECONDS), f"no progress within {SOON_SECONDS} s: {tuned[0]}")
        print(f"      {run.client}: resumed {time.monotonic() - silenced:.0f} s after the host went silent\n", end="", flush=True)
        resumes_untuned = untuned.resumes_by(silenced + SOON_SECONDS)
        expect_recovery(tuned, "after the host went silent")
    return Outcome.YES if resumes_untuned else remedy


def checks_after_restart(run: Run) -> Outcome:
    """Returns when a producer gets checks again after its own gateway has restarted. In any case, the transaction commits."""
    nodes, master = nodes_of(run)
    name = run.prepare("TRANSACTION")
    checks = Checks(run.connection, name)
    started = time.monotonic()
    checks.expect_check("before the restart")
    run.together(nodes.release_clients)
    run.together(partial(nodes.restart, master))
    sent = checks.open_transaction()
    if holds_by(time.monotonic() + SOON_SECONDS, lambda: sent in checks.checked):
        outcome = Outcome.YES
    elif holds_by(started + SETTINGS_PERIOD_SECONDS + 30, lambda: sent in checks.checked):
        outcome = Outcome.IN_MINUTES
    else:
        outcome, successor = Outcome.AFTER_RESTART, Checks(run.connection, name)
        wait_for("a check at a new producer", lambda: sent in successor.checked)
    consumer = run.connection.simple_consumer(name)
    wait_for("the committed message", lambda: sent in [got.id for got in consumer.receive_once()])
    return outcome
