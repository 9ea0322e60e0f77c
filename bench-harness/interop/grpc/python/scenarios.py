"""Scenarios of the Python gRPC client, run at the same time. ../../run-grpc creates their topics and groups.

A scenario gets the name of its own topic and group. Every group allows three attempts, a second apart.
"""

import io
import logging
import os
import random
import sys
import time
import traceback
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import contextmanager
from functools import partial
from typing import Any

from rocketmq import (
    ClientConfiguration,
    ConsumeResult,
    Credentials,
    FilterExpression,
    Message,
    MessageListener,
    Producer,
    PushConsumer,
    SimpleConsumer,
    TransactionChecker,
    TransactionResolution,
)
from rocketmq.grpc_protocol import FilterType
from rocketmq.v5.exception import UnauthorizedException

PREFIX = os.environ["PREFIX"]
PATIENCE = 120
HOUR = 3600  # an invisible time that outlasts every scenario
EARLY = 1 if os.environ["TARGET"] == "apache" else 0  # Apache's timer rounds a delivery time down to the second before it

Scenario = Callable[[str], None]


def configuration(user: str = "", secret: str = "") -> ClientConfiguration:
    return ClientConfiguration(os.environ["GRPC"], Credentials(user, secret), request_timeout=30)


@contextmanager
def running(client: Any) -> Iterator[Any]:
    client.startup()
    try:
        yield client
    finally:
        client.shutdown()


def producing(topic: str, checker: TransactionChecker | None = None) -> Any:
    return running(Producer(configuration(), [topic], checker))


def consuming(group: str, topic: str = "", expression: FilterExpression | None = None, user: ClientConfiguration | None = None) -> Any:
    return running(SimpleConsumer(user or configuration(), group, {topic or group: expression or FilterExpression()}, await_duration=5))


def pushing(name: str, accepts: Callable[[Message], bool]) -> Any:
    class Listener(MessageListener):
        def consume(self, message: Message) -> ConsumeResult:
            return ConsumeResult.SUCCESS if accepts(message) else ConsumeResult.FAILURE

    return running(PushConsumer(configuration(), name, Listener(), {name: FilterExpression()}, consumption_thread_count=4))


def message(topic: str, body: str | bytes, properties: dict[str, str] | None = None, **fields: object) -> Message:
    built = Message()
    built.topic = topic
    built.body = body.encode() if isinstance(body, str) else body
    for key, value in (properties or {}).items():
        built.add_property(key, value)
    for field, content in fields.items():
        setattr(built, field, content)
    return built


def texts(messages: list[Message]) -> list[str]:
    return [one.body.decode(errors="replace") for one in messages]


def receive(consumer: SimpleConsumer, until: int | str, invisible: int = HOUR) -> list[Message]:
    """Receives, without acknowledging, up to a number of messages or up to a body."""
    deadline = time.monotonic() + PATIENCE
    received: list[Message] = []
    while (len(received) < until) if isinstance(until, int) else (until not in texts(received)):
        assert time.monotonic() < deadline, f"within {PATIENCE} s came only {texts(received)}"
        received += consumer.receive(16, invisible) or []
    assert not any(one.corrupted for one in received), "a body does not match its digest"
    return received


def wait_for(holds: Callable[[], bool], state: object) -> None:
    deadline = time.monotonic() + PATIENCE
    while not holds():
        assert time.monotonic() < deadline, f"within {PATIENCE} s came only {state}"
        time.sleep(0.05)


def equal(what: str, expected: object, actual: object) -> None:
    assert expected == actual, f"{what}: expected {expected!r:.600}, got {actual!r:.600}"


def normal(name: str) -> None:
    """The body is larger than HTTP/2's initial window."""
    body = random.Random(1).randbytes(300_000)
    properties = {"city": "Zürich 杭州", "formula": "a=b, c"}
    with consuming(name) as consumer, producing(name) as producer:
        sent = message(name, body, properties, tag="paid", keys="order-7")
        sent.keys = "user-9"  # the setter adds a key
        receipt = producer.send(sent)
        [got] = receive(consumer, 1)
        equal("id", receipt.message_id, got.message_id)
        equal("topic", name, got.topic)
        equal("body", body, got.body)
        equal("tag", "paid", got.tag)
        equal("keys", {"order-7", "user-9"}, got.keys)
        equal("properties", properties, got.properties)
        equal("attempt", 1, got.delivery_attempt)
        consumer.ack(got)


def push(name: str) -> None:
    consumed: dict[str, str] = {}

    def accepts(got: Message) -> bool:
        consumed[got.message_id] = got.body.decode()
        return True

    with pushing(name, accepts), producing(name) as producer:
        sent = {producer.send(message(name, f"m{n}")).message_id: f"m{n}" for n in range(50)}
        wait_for(lambda: len(consumed) >= len(sent), consumed)
        equal("messages", sent, consumed)


def fifo(name: str) -> None:
    """One message fails once; the later ones of its message group must wait for it."""
    consumed: dict[str, list[str]] = {group: [] for group in "abc"}
    failed = set()

    def accepts(got: Message) -> bool:
        if got.body == b"3" and got.message_group not in failed:
            failed.add(got.message_group)
            return False
        consumed[got.message_group].append(got.body.decode())
        return True

    bodies = [str(n) for n in range(15)]
    with pushing(name, accepts), producing(name) as producer:
        for body in bodies:
            for group in consumed:
                producer.send(message(name, body, message_group=group))
        wait_for(lambda: sum(map(len, consumed.values())) >= 45, consumed)
        equal("order", dict.fromkeys("abc", bodies), consumed)


def delay(name: str) -> None:
    with consuming(name) as consumer, producing(name) as producer:
        due = int(time.time()) + 8
        receipt = producer.send(message(name, "late", delivery_timestamp=due))
        [got] = receive(consumer, 1)
        early = due - time.time()
        assert early <= EARLY, f"delivered {early:.3f} s early"
        equal("id", receipt.message_id, got.message_id)
        equal("delivery time", due * 1000, got.delivery_timestamp)


def transaction(name: str) -> None:
    """The checker decides only the open transaction, so the other two depend on the producer's own commit and rollback."""
    checked = {}

    class Checker(TransactionChecker):
        def check(self, got: Message) -> TransactionResolution:
            checked[got.message_id] = (got.topic, got.properties.get("order"))
            return TransactionResolution.COMMIT if got.body == b"open" else TransactionResolution.TRANSACTION_RESOLUTION_UNSPECIFIED

    with consuming(name) as consumer, producing(name, Checker()) as producer:
        rolled_back = producer.begin_transaction()
        producer.send(message(name, "rolled back"), rolled_back)
        rolled_back.rollback()
        committed = producer.begin_transaction()
        receipt = producer.send(message(name, "committed"), committed)
        committed.commit()
        got = receive(consumer, 1)
        equal("messages", ["committed"], texts(got))
        equal("id", receipt.message_id, got[0].message_id)

        receipt = producer.send(message(name, "open", {"order": "7"}), producer.begin_transaction())
        equal("messages after the check", {"open"}, set(texts(receive(consumer, "open"))))
        equal("topic and property in the check", (name, "7"), checked.get(receipt.message_id))


def ack(name: str) -> None:
    """When the last of three messages returns, the invisible time of the first two has ended too."""
    bodies = ["acknowledged", "extended", "left"]
    with consuming(name) as consumer, producing(name) as producer:
        for body in bodies:
            producer.send(message(name, body))
        before = time.monotonic()
        got = receive(consumer, 3, invisible=15)
        equal("messages", bodies, texts(got))
        consumer.ack(got[0])
        consumer.change_invisible_duration(got[1], HOUR)
        again = receive(consumer, "left")
        assert time.monotonic() - before >= 14, "a message returned before its invisible time had ended"
        equal("messages that returned", ["left"], texts(again))
        equal("attempt", 2, again[0].delivery_attempt)
        consumer.ack(got[1])  # with the receipt handle of the change


def invisible(name: str) -> None:
    with consuming(name) as consumer, producing(name) as producer:
        receipt = producer.send(message(name, "shortened"))
        [first] = receive(consumer, 1)
        before = time.monotonic()
        consumer.change_invisible_duration(first, 4)
        [second] = receive(consumer, 1)
        assert time.monotonic() - before >= 3, "the message returned before its new invisible time had ended"
        equal("topic, id and attempt", (name, receipt.message_id, 2), (second.topic, second.message_id, second.delivery_attempt))
        consumer.ack(second)


def filtered(expression: FilterExpression, expected: list[str], name: str) -> None:
    """Message n has the property n, and the tags go red, green, blue. The last one matches."""
    with consuming(name, expression=expression) as consumer, producing(name) as producer:
        for n in range(6):
            producer.send(message(name, str(n), {"n": str(n)}, tag=["red", "green", "blue"][n % 3]))
        equal("messages", expected, texts(receive(consumer, "5")))


def retry(name: str) -> None:
    deliveries = []

    def accepts(got: Message) -> bool:
        deliveries.append((got.topic, got.message_id, got.delivery_attempt))
        return got.delivery_attempt >= 3

    with pushing(name, accepts), producing(name) as producer:
        receipt = producer.send(message(name, "again"))
        wait_for(lambda: len(deliveries) >= 3, deliveries)
        equal("deliveries", [(name, receipt.message_id, attempt) for attempt in (1, 2, 3)], deliveries)


def dead_letter(group: str, message_id: str) -> None:
    with consuming(f"{group}-reader", f"%DLQ%{group}") as reader:
        got = receive(reader, 1)[0]
        equal("dead letter", (b"poison", message_id, "7"), (got.body, got.message_id, got.properties.get("order")))


def dead(name: str) -> None:
    attempts = []

    def accepts(got: Message) -> bool:
        attempts.append(got.delivery_attempt)
        return False

    with pushing(name, accepts), producing(name) as producer:
        dead_letter(name, producer.send(message(name, "poison", {"order": "7"})).message_id)
        equal("attempts", [1, 2, 3], attempts)


def fifo_dead(name: str) -> None:
    """The client itself retries a FIFO message and forwards it. Then its message group goes on."""
    deliveries = []

    def accepts(got: Message) -> bool:
        deliveries.append(got.body.decode())
        return got.body != b"poison"

    with pushing(name, accepts), producing(name) as producer:
        dead_letter(name, producer.send(message(name, "poison", {"order": "7"}, message_group="a")).message_id)
        producer.send(message(name, "next", message_group="a"))
        wait_for(lambda: "next" in deliveries, deliveries)
        equal("deliveries", ["poison", "poison", "poison", "next"], deliveries)


def acl(name: str) -> None:
    """The users are those of run_secure in ../../run-grpc. The last message shows that the refused ones were not stored."""

    def send(user: ClientConfiguration, body: str) -> None:
        with running(Producer(user)) as producer:
            producer.send(message(name, body))

    def read(user: ClientConfiguration, _: str) -> None:
        with consuming(name, user=user) as consumer:
            consumer.receive(1, HOUR)

    # If a route query is refused, the client raises a plain Exception and gives the code only to its log.
    log = io.StringIO()
    logging.getLogger("rocketmq-python-client").addHandler(logging.StreamHandler(log))
    for what, attempt, user in [
        ("no credentials", send, configuration()),
        ("a wrong secret", send, configuration("app", "wrong-secret")),
        ("a user without a policy", send, configuration("stranger", "stranger-secret")),
        ("a send without Pub", send, configuration("reader", "reader-secret")),
        ("a receive without Sub on the group", read, configuration("reader", "reader-secret")),
    ]:
        logged = log.tell()
        try:
            attempt(user, what)
        except UnauthorizedException:
            pass
        except Exception as error:
            if "query topic raise exception, 40100" not in log.getvalue()[logged:]:
                raise AssertionError(f"{what}: not refused with UNAUTHORIZED") from error
        else:
            raise AssertionError(f"{what}: not refused")
    send(configuration("app", "app-secret"), "allowed")
    with consuming(name, user=configuration("app", "app-secret")) as consumer:
        got = receive(consumer, "allowed")
        equal("messages", ["allowed"], texts(got))
        consumer.ack(got[0])


SUITES: dict[str, dict[str, Scenario]] = {
    "scenarios": {
        "normal": normal,
        "push": push,
        "fifo": fifo,
        "delay": delay,
        "transaction": transaction,
        "ack": ack,
        "invisible": invisible,
        "tag": partial(filtered, FilterExpression("red || blue"), ["0", "2", "3", "5"]),
        "sql": partial(filtered, FilterExpression("n > 2 AND TAGS <> 'red'", FilterType.SQL), ["4", "5"]),
        "retry": retry,
        "dead": dead,
        "fifo-dead": fifo_dead,
    },
    "secure": {"acl": acl},
}


def main() -> None:
    def timed(name: str, scenario: Scenario) -> float:
        begun = time.monotonic()
        scenario(f"{PREFIX}-{name}")
        return time.monotonic() - begun

    selected = os.environ.get("SCENARIOS")
    suite = SUITES[sys.argv[1]]
    failures = []
    with ThreadPoolExecutor(len(suite)) as pool:
        names = {pool.submit(timed, name, scenario): name for name, scenario in suite.items() if not selected or name in selected.split(",")}
        for done in as_completed(names):
            name, error = names[done], done.exception()
            if error is None:
                line = f"ok    {PREFIX}: {name} ({done.result():.1f} s)\n"
            else:
                failures.append(name)
                line = f"FAIL  {PREFIX}: {name}: {error!r}\n{''.join(traceback.format_exception(error))}"
            os.write(1, line.encode())
    os._exit(bool(failures))  # a client that failed to start leaves threads behind


if __name__ == "__main__":
    main()
