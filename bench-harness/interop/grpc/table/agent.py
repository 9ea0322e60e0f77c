"""The scenarios' end of an agent: a process that has one language's gRPC client, and no logic of its own.

Both sides write a JSON object on each line. An agent carries out all commands at once, and responds to each with its `id`, and a `result`
or an `error`. Its listeners and transaction checkers pass each message on as a `question`, and wait for the command `answer`.
"""

import base64
import itertools
import json
import subprocess
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal, NotRequired, Self, TypedDict, Unpack

from checks import PATIENCE, equal, that

HOUR = 3600
"""An invisible time that outlasts every scenario."""


class ClientError(Exception):
    """What a client has raised."""


@dataclass(frozen=True)
class Message:
    id: str
    topic: str
    body: bytes = field(repr=False)
    tag: str | None
    keys: set[str]
    properties: dict[str, str]
    message_group: str | None
    attempt: int
    born_ms: int
    due_ms: int | None
    handle: int | None
    arrived: float = field(default_factory=time.monotonic)

    @classmethod
    def parse(cls, fields: dict[str, Any]) -> Self:
        return cls(
            id=fields["id"],
            topic=fields["topic"],
            body=b"does not match its digest" if fields.get("corrupted") else base64.b64decode(fields["body"]),
            tag=fields.get("tag"),
            keys=set(fields.get("keys") or []),
            properties=fields.get("properties") or {},
            message_group=fields.get("messageGroup"),
            attempt=fields["attempt"],
            born_ms=fields["bornMs"],
            due_ms=fields.get("dueMs"),
            handle=fields.get("handle"),
        )

    @property
    def text(self) -> str:
        return self.body[:100].decode(errors="replace")


def texts(messages: Sequence[Message]) -> list[str]:
    return [message.text for message in messages]


type Listener = Callable[[Message], bool]
"""Whether a consumer succeeds, or a checker commits. It must not wait. A checker that does not commit reports an unknown outcome."""


class Agent:
    def __init__(self, command: Sequence[str], log: Path) -> None:
        with log.open("ab") as errors:
            self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors)
        self._numbers = itertools.count()
        self._responses: dict[int, Future[Any]] = {}
        self._listeners: dict[str, Listener] = {}
        self._input = threading.Lock()
        threading.Thread(target=self._read, daemon=True).start()

    def start_client(self, kind: str, listener: Listener | None, **fields: object) -> str:
        name = f"{kind}-{next(self._numbers)}"
        if listener:
            self._listeners[name] = listener
        self.call(kind, name, **fields)
        return name

    def call(self, op: str, client: str, **fields: object) -> Any:
        number = next(self._numbers)
        response = self._responses[number] = Future()
        self._write(id=number, op=op, client=client, **fields)
        try:
            return response.result(PATIENCE)
        except TimeoutError:
            raise AssertionError(f"{op} of {client} did not end within {PATIENCE} s") from None

    def stop(self) -> None:
        status = self._process.poll()
        self._process.kill()
        self._process.wait()
        that(status is None, f"the client's process has ended with status {status}")

    def _write(self, **command: object) -> None:
        assert self._process.stdin
        with self._input:
            self._process.stdin.write(json.dumps(command).encode() + b"\n")
            self._process.stdin.flush()

    def _read(self) -> None:
        assert self._process.stdout
        try:
            for line in self._process.stdout:
                self._dispatch(json.loads(line))
        except BrokenPipeError:
            pass  # The process has ended, which `stop` reports.
        finally:
            for response in list(self._responses.values()):
                response.set_exception(AssertionError("the agent's output has ended"))

    def _dispatch(self, line: dict[str, Any]) -> None:
        if "question" in line:
            agrees = self._listeners[line["client"]](Message.parse(line["message"]))
            self._write(op="answer", id=line["question"], answer="yes" if agrees else "no")
        elif "error" in line:
            self._responses.pop(line["id"]).set_exception(ClientError(line["error"]))
        else:
            self._responses.pop(line["id"]).set_result(line.get("result"))


class Fields(TypedDict):
    tag: NotRequired[str]
    keys: NotRequired[list[str]]
    properties: NotRequired[dict[str, str]]
    messageGroup: NotRequired[str]
    dueMs: NotRequired[int]
    transaction: NotRequired[Literal["commit", "rollback", "open"]]


@dataclass(frozen=True)
class Client:
    agent: Agent
    name: str

    def close(self) -> None:
        self.agent.call("close", self.name)


@dataclass(frozen=True)
class Producer(Client):
    topic: str

    def send(self, body: str | bytes, **fields: Unpack[Fields]) -> str:
        """Returns the message's id."""
        encoded = base64.b64encode(body.encode() if isinstance(body, str) else body).decode()
        return str(self.agent.call("send", self.name, topic=self.topic, body=encoded, **{"keys": [], "properties": {}, **fields}))


class SimpleConsumer(Client):
    def receive_once(self, invisible: int = HOUR) -> list[Message]:
        return [Message.parse(fields) for fields in self.agent.call("receive", self.name, seconds=invisible)]

    def receive(self, until: int | str, invisible: int = HOUR) -> list[Message]:
        """Receives, without acknowledging, up to a number of messages or up to a body."""
        deadline = time.monotonic() + PATIENCE
        received: list[Message] = []
        while (len(received) < until) if isinstance(until, int) else (until not in texts(received)):
            that(time.monotonic() < deadline, f"within {PATIENCE} s came only {texts(received)}")
            received += self.receive_once(invisible)
        return received

    def receive_one(self) -> Message:
        received = self.receive(1)
        equal("messages", texts(received[:1]), texts(received))
        return received[0]

    def ack(self, message: Message) -> None:
        self.agent.call("ack", self.name, handle=message.handle)

    def hide(self, message: Message, seconds: int) -> None:
        self.agent.call("hide", self.name, handle=message.handle, seconds=seconds)


@dataclass(frozen=True)
class PushConsumer(Client):
    deliveries: list[Message]
    """Each call of its listener."""


@dataclass(frozen=True)
class Connection:
    """Starts clients with these settings."""

    agent: Agent
    endpoints: str
    namespace: str = ""
    user: str = ""
    secret: str = ""
    timeout_seconds: int = 30

    def producer(self, topic: str, checker: Listener = lambda _: False, attempts: int = 1, other_topics: Sequence[str] = ()) -> Producer:
        """By default it makes one attempt, so that no retry hides an error."""
        return Producer(self.agent, self._start("producer", checker, topics=[topic, *other_topics], attempts=attempts), topic)

    def simple_consumer(self, group: str, topic: str = "", expression: str = "*", sql: bool = False, await_seconds: int = 5) -> SimpleConsumer:
        return SimpleConsumer(self.agent, self._start("simple", None, group=group, topic=topic or group, filter=expression, sql=sql, seconds=await_seconds))

    def push_consumer(self, name: str, accepts: Listener = lambda _: True) -> PushConsumer:
        """Closing one can wait for its long poll, so most scenarios leave theirs to the end of the agent."""
        deliveries: list[Message] = []

        def listener(message: Message) -> bool:
            deliveries.append(message)
            return accepts(message)

        return PushConsumer(self.agent, self._start("push", listener, group=name, topic=name, filter="*", sql=False), deliveries)

    def _start(self, kind: str, listener: Listener | None, **fields: object) -> str:
        settings = {"endpoints": self.endpoints, "namespace": self.namespace, "user": self.user, "secret": self.secret}
        return self.agent.start_client(kind, listener, timeoutSeconds=self.timeout_seconds, **settings, **fields)
