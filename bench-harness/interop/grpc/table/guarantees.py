"""What UringMQ's gateway promises beyond Apache's proxy: the group's policy holds, and topics, namespaces and broker groups just work."""

import random
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from itertools import pairwise

from agent import Fields, texts
from checks import equal, that, wait_for
from outcomes import Outcome
from run import Run
from servers import Policy, customized

BODY_BYTES_MAX = 4 << 20
LATE_SECONDS = 20
"""How much a busy machine may lengthen a pause. A message whose failure went unnoticed would return after a minute."""


def fields_of(message_type: str) -> Fields:
    return {"messageGroup": "a"} if message_type == "FIFO" else {}


def follows_policy(run: Run, message_type: str, policy: Policy, pauses: list[int]) -> None:
    """One message always fails. Only in a FIFO topic does the one behind it wait."""
    name = run.prepare(message_type, retries=len(pauses), policy=policy)
    producer = run.connection.producer(name)
    producer.send("poison", **fields_of(message_type))
    producer.send("next", **fields_of(message_type))
    deliveries = run.connection.push_consumer(name, lambda got: got.text == "next").deliveries
    wait_for("all attempts", lambda: len(deliveries) >= len(pauses) + 2, lambda: texts(deliveries))
    wait_for("the dead letter", lambda: run.admin.dead_letters(name) == 1, lambda: texts(deliveries))

    attempts = [got.arrived for got in deliveries if got.text == "poison"]
    equal("attempts", len(pauses) + 1, len(attempts))
    equal("whether the next message came last", message_type == "FIFO", deliveries[-1].text == "next")
    equal("deliveries of the next message", 1, texts(deliveries).count("next"))
    seen = [round(later - earlier, 1) for earlier, later in pairwise(attempts)]
    that(all(pause <= actual <= pause + LATE_SECONDS for pause, actual in zip(pauses, seen, strict=True)), f"pauses of {seen} s, and not {pauses}")


def changed_policy(run: Run) -> None:
    """The limit rises and falls under a running FIFO consumer. No client tells when it has a change, so messages fail until one shows it."""
    name = run.prepare("FIFO", retries=1, policy=customized(1))
    deliveries = run.connection.push_consumer(name, lambda _: False).deliveries
    producer = run.connection.producer(name)

    def attempts_of_a_message() -> int:
        body, before = str(time.monotonic_ns()), run.admin.dead_letters(name)
        producer.send(body, messageGroup="a")
        wait_for(f"the dead letter of {body}", lambda: run.admin.dead_letters(name) > before, lambda: texts(deliveries))
        return texts(deliveries).count(body)

    equal("attempts before a change", 2, attempts_of_a_message())
    for retries in (2, 0):
        run.admin.set_group(name, retries, customized(1))
        deadline = time.monotonic() + LATE_SECONDS
        while (attempts := attempts_of_a_message()) != retries + 1:
            that(time.monotonic() < deadline, f"{attempts} attempts, {LATE_SECONDS} s after the change to {retries} retries")


def largest_body(run: Run, message_type: str) -> Outcome:
    """Returns what becomes of it. The messages around it must arrive, one of which is nearly as large."""
    name = run.prepare(message_type)
    largest = random.Random(1).randbytes(BODY_BYTES_MAX)
    bodies = [b"before", largest, largest[:-4096], b"after"]
    producer = run.connection.producer(name)
    sent = {producer.send(body, **fields_of(message_type)): body for body in bodies}
    largest_id = list(sent)[1]
    deliveries = run.connection.push_consumer(name).deliveries

    def delivered() -> list[str]:
        return [got.id for got in deliveries]

    wait_for("the other messages", lambda: set(delivered()) >= sent.keys() - {largest_id}, delivered)
    wait_for("the largest message", lambda: largest_id in delivered() or run.admin.dead_letters(name) == 1)
    that(all(got.body == sent[got.id] and got.attempt == 1 for got in deliveries), "a body differs, or has needed a retry")
    if message_type == "FIFO":
        equal("order", [one for one in sent if one in delivered()], delivered())
    return Outcome.YES if largest_id in delivered() else Outcome.DEAD_LETTER


def first_send(run: Run) -> None:
    """A running producer's first send creates the topic, with the message's type."""
    messages: dict[str, Fields] = {
        "NORMAL": {},
        "FIFO": {"messageGroup": "a"},
        "DELAY": {"dueMs": (int(time.time()) + 10) * 1000},
        "TRANSACTION": {"transaction": "commit"},
    }
    for message_type, fields in messages.items():
        name = f"{run.name}-{message_type}"
        run.admin.set_group(name, 2, customized(1))
        sent = run.connection.producer(name).send("first", **fields)
        that(message_type in run.admin.run("getTopicConfig", "-t", name), f"{name} has another type")
        equal(f"the message of {name}", sent, run.connection.simple_consumer(name).receive_one().id)


def several_topics(run: Run) -> None:
    """Node.js overlooks the settings that arrive while it still fetches routes, and would then start after five minutes."""
    name, *others = (run.prepare(suffix=f"-{number}") for number in range(4))
    sent = run.connection.producer(name, other_topics=others).send("started")
    equal("id", sent, run.connection.simple_consumer(name).receive_one().id)


def namespaces(run: Run) -> None:
    spaces = {space: replace(run.connection, namespace=space) for space in ("live", "test")}
    for space, connection in spaces.items():
        replace(run, name=f"{space}%{run.name}").prepare()
        connection.producer(run.name).send(space)
    for space, connection in spaces.items():
        consumer = connection.simple_consumer(run.name)
        got = consumer.receive(space)
        equal(f"messages of {space}", [(run.name, space)], [(message.topic, message.text) for message in got])
        consumer.ack(got[0])


def both_groups(run: Run) -> None:
    """Each message fails once at the push consumer, so both broker groups also retry."""
    name = run.prepare(queues=2)
    run.admin.set_group(f"{name}-simple", 2, customized(1))
    pushed = run.connection.push_consumer(name, lambda got: got.attempt > 1).deliveries
    consumer, producer = run.connection.simple_consumer(f"{name}-simple", name), run.connection.producer(name)
    sent = {producer.send(f"m{n}") for n in range(40)}
    received = consumer.receive(len(sent))
    equal("messages of the simple consumer", sent, {got.id for got in received})
    for got in received:
        consumer.ack(got)
    equal("broker groups with messages", {"broker-a", "broker-b"}, set(+run.admin.stored_by_broker(name)))
    wait_for("all retries at the push consumer", lambda: {got.id for got in pushed if got.attempt > 1} == sent, lambda: texts(pushed))


def waiting_receive(run: Run) -> None:
    """A consumer asks the broker groups in turn, so sending two messages to one of them makes it wait at the other once."""
    name = run.prepare()
    consumer = run.connection.simple_consumer(name, await_seconds=20)
    with ThreadPoolExecutor(1) as pool:
        for broker in ("broker-a", "broker-a", "broker-b", "broker-b"):
            receive = pool.submit(consumer.receive_once)
            run.admin.run("sendMessage", "-t", name, "-b", broker, "-i", "0", "-p", broker)
            equal("the response of one receive", [broker], texts(receive.result()))
            consumer.ack(receive.result()[0])
