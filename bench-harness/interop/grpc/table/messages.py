"""Each type of message, both kinds of consumer, filters and credentials. Apache's proxy passes these scenarios too."""

import random
import time
from collections import defaultdict
from collections.abc import Callable
from dataclasses import replace

from agent import HOUR, ClientError, Connection, Message, SimpleConsumer, texts
from checks import equal, that, wait_for
from run import Run
from servers import customized

ORDER = {"order": "7"}


def normal(run: Run) -> None:
    """The body is larger than HTTP/2's initial window."""
    name = run.prepare(queues=4)
    consumer, producer = run.connection.simple_consumer(name), run.connection.producer(name)
    body = random.Random(1).randbytes(300_000)
    properties = {"city": "Zürich 杭州", "formula": "a=b, c"}
    before_ms = int(time.time()) * 1000  # Python's birth times have whole seconds.
    sent = producer.send(body, tag="paid", keys=["order-7", "user-9"], properties=properties)
    after_ms = time.time() * 1000
    got = consumer.receive_one()
    equal("id, topic and attempt", (sent, name, 1), (got.id, got.topic, got.attempt))
    equal("body", body, got.body)
    equal("tag, keys and properties", ("paid", {"order-7", "user-9"}, properties), (got.tag, got.keys, got.properties))
    that(before_ms <= got.born_ms <= after_ms, f"born at {got.born_ms}, sent from {before_ms} to {after_ms}")
    consumer.ack(got)
    consumer.close()
    producer.close()


def push(run: Run) -> None:
    name = run.prepare(queues=4)
    consumer, producer = run.connection.push_consumer(name), run.connection.producer(name)
    sent = {producer.send(f"m{n}"): f"m{n}" for n in range(50)}
    wait_for("50 messages", lambda: len({got.id for got in consumer.deliveries}) >= len(sent), lambda: texts(consumer.deliveries))
    equal("messages", sent, {got.id: got.text for got in consumer.deliveries})
    consumer.close()


def fifo(run: Run) -> None:
    """One message fails once; the later ones of its message group must wait for it."""
    name = run.prepare("FIFO", queues=4)
    delivered: dict[str | None, list[str]] = defaultdict(list)

    def accepts(got: Message) -> bool:
        delivered[got.message_group].append(got.text)
        return got.text != "3" or delivered[got.message_group].count("3") > 1

    consumer, producer = run.connection.push_consumer(name, accepts), run.connection.producer(name)
    bodies = [str(n) for n in range(15)]
    for body in bodies:
        for group in "abc":
            producer.send(body, messageGroup=group)
    wait_for("the last messages", lambda: sum(map(len, list(delivered.values()))) >= 48, lambda: texts(consumer.deliveries))
    equal("deliveries", dict.fromkeys("abc", bodies[:4] + bodies[3:]), delivered)


def delay(run: Run) -> None:
    name = run.prepare("DELAY")
    consumer, producer = run.connection.simple_consumer(name), run.connection.producer(name)
    due = int(time.time()) + 18
    sent = producer.send("late", dueMs=due * 1000)
    got = consumer.receive_one()
    early = due - time.time()
    # Apache's timer rounds a delivery time down to the second before it.
    that(early <= (1 if run.is_apache else 0), f"delivered {early:.3f} s early")
    equal("id and delivery time", (sent, due * 1000), (got.id, got.due_ms))


def transaction(run: Run) -> None:
    """The checker decides only the open transaction, so the other two depend on the producer's own commit and rollback."""
    name = run.prepare("TRANSACTION")
    checked = {}

    def commits(got: Message) -> bool:
        checked[got.id] = (got.topic, got.properties.get("order"))
        return got.text == "open"

    consumer, producer = run.connection.simple_consumer(name), run.connection.producer(name, commits)
    producer.send("rolled back", transaction="rollback")
    sent = producer.send("committed", transaction="commit")
    got = consumer.receive_one()
    equal("the first message", ("committed", sent), (got.text, got.id))

    sent = producer.send("open", properties=ORDER, transaction="open")
    equal("messages after the check", {("open", sent)}, {(got.text, got.id) for got in consumer.receive("open")})
    equal("topic and property in the check", (name, "7"), checked.get(sent))


def ack(run: Run) -> None:
    """When the last of three messages returns, the invisible time of the first two has ended too."""
    name = run.prepare()
    consumer, producer = run.connection.simple_consumer(name), run.connection.producer(name)
    bodies = ["acknowledged", "extended", "left"]
    for body in bodies:
        producer.send(body)
    before = time.monotonic()
    got = consumer.receive(3, invisible=15)
    equal("messages", bodies, texts(got))
    consumer.ack(got[0])
    consumer.hide(got[1], HOUR)
    again = consumer.receive("left")
    that(time.monotonic() - before >= 14, "a message returned before its invisible time had ended")
    equal("messages that returned", [("left", 2)], [(message.text, message.attempt) for message in again])
    consumer.ack(got[1])  # With the receipt handle of the change.


def invisible(run: Run) -> None:
    name = run.prepare()
    consumer = run.connection.simple_consumer(name)
    sent = run.connection.producer(name).send("shortened")
    first = consumer.receive_one()
    before = time.monotonic()
    consumer.hide(first, 4)
    second = consumer.receive_one()
    that(time.monotonic() - before >= 3, "the message returned before its new invisible time had ended")
    equal("topic, id and attempt", (name, sent, 2), (second.topic, second.id, second.attempt))
    consumer.ack(second)


def filtered(run: Run, expression: str, sql: bool, expected: list[str]) -> None:
    """Message n has the property n, and the tags go red, green, blue. The last one matches."""
    name = run.prepare()
    consumer, producer = run.connection.simple_consumer(name, expression=expression, sql=sql), run.connection.producer(name)
    for n in range(6):
        producer.send(str(n), tag=["red", "green", "blue"][n % 3], properties={"n": str(n)})
    equal("messages", expected, texts(consumer.receive("5")))


def retry(run: Run) -> None:
    name = run.prepare()
    deliveries = run.connection.push_consumer(name, lambda got: got.attempt >= 3).deliveries
    sent = run.connection.producer(name).send("again")
    wait_for("three attempts", lambda: len(deliveries) >= 3, lambda: deliveries)
    equal("deliveries", [(name, sent, attempt) for attempt in (1, 2, 3)], [(got.topic, got.id, got.attempt) for got in deliveries])


def dead_letter_reader(run: Run) -> SimpleConsumer:
    """A dead letter keeps its count of attempts, and Apache's proxy gives it only to readers that allow more."""
    run.admin.create_topic(f"%DLQ%{run.name}", "NORMAL", 1)
    run.admin.set_group(f"{run.name}-reader", 16, customized(1))
    return run.connection.simple_consumer(f"{run.name}-reader", f"%DLQ%{run.name}")


def expect_poison(reader: SimpleConsumer, message_id: str) -> None:
    got = reader.receive(1)[0]
    equal("dead letter", ("poison", message_id, "7"), (got.text, got.id, got.properties.get("order")))


def dead(run: Run) -> None:
    name, reader = run.prepare(), dead_letter_reader(run)
    deliveries = run.connection.push_consumer(name, lambda _: False).deliveries
    expect_poison(reader, run.connection.producer(name).send("poison", properties=ORDER))
    equal("attempts", [1, 2, 3], [got.attempt for got in deliveries])


def fifo_dead(run: Run) -> None:
    """After a dead letter, its message group goes on."""
    name, reader = run.prepare("FIFO", queues=4), dead_letter_reader(run)
    deliveries = run.connection.push_consumer(name, lambda got: got.text != "poison").deliveries
    producer = run.connection.producer(name)
    expect_poison(reader, producer.send("poison", properties=ORDER, messageGroup="a"))
    producer.send("next", messageGroup="a")
    wait_for("the next message", lambda: "next" in texts(deliveries), lambda: deliveries)
    equal("deliveries", ["poison", "poison", "poison", "next"], texts(deliveries))
    equal("attempts", [1, 2, 3, 1], [got.attempt for got in deliveries])


def acl(run: Run) -> None:
    """The users are those of run_secure in ../../run-grpc. The last message shows that the refused ones were not stored."""
    name = run.prepare()

    def user(login: str, secret: str = "") -> Connection:
        return replace(run.connection, user=login, secret=secret or f"{login}-secret")

    def send(connection: Connection) -> object:
        return connection.producer(name).send("refused")

    def read(connection: Connection) -> object:
        return connection.simple_consumer(name).receive_once()

    refusals: list[tuple[str, Callable[[Connection], object], Connection]] = [
        ("no credentials", send, run.connection),
        ("a wrong secret", send, user("app", "wrong-secret")),
        ("a user without a policy", send, user("stranger")),
        ("a send without Pub", send, user("reader")),
        ("a receive without Sub on the group", read, user("reader")),
    ]
    for what, attempt, connection in refusals:
        try:
            attempt(connection)
        except ClientError as error:
            is_unauthorized = any(sign in str(error).lower() for sign in ("40100", "unauthorized", "unauthenticated"))
            that(is_unauthorized, f"{what}: not refused with UNAUTHORIZED: {error}")
        else:
            raise AssertionError(f"{what}: not refused")
    user("app").producer(name).send("allowed")
    consumer = user("app").simple_consumer(name)
    got = consumer.receive("allowed")
    equal("messages", ["allowed"], texts(got))
    consumer.ack(got[0])
