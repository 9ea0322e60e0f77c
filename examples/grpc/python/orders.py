"""Sends a plain, an ordered, a delayed and a transactional message, and consumes them."""

import math
import os
import time
from contextlib import ExitStack
from queue import Queue
from typing import Any

import rocketmq  # type: ignore  # The client has no type annotations.
from rocketmq import ConsumeResult, FilterExpression, Message, Producer, PushConsumer, SimpleConsumer, TransactionResolution

PLACED, STEPS, REMINDERS, REFUNDS = (f"Orders-python-{name}" for name in ("placed", "steps", "reminders", "refunds"))
DEMO_TIMEOUT = 180  # seconds

CREDENTIALS = rocketmq.Credentials(os.getenv("MQ_USER", ""), os.getenv("MQ_PASSWORD", ""))
CONFIG = rocketmq.ClientConfiguration(os.getenv("MQ_ENDPOINTS", "127.0.0.1:8081"), CREDENTIALS, request_timeout=10)
TLS = "MQ_CA" in os.environ

# The first outcome of each refund. A real service keeps it in a database that all its instances share.
refunds: dict[str, int] = {}
mailed: Queue[str] = Queue()


def report(order: str, text: str) -> None:
    print(f"{order}: {text}\n", end="", flush=True)


def event(topic: str, order: str, text: str) -> Message:
    message = Message()
    message.topic, message.keys, message.body = topic, order, text.encode()
    return message


def send_all(producer: Producer, run: int) -> None:
    producer.send(event(PLACED, f"book-{run}", "placed"))

    for text in ("packed", "shipped", "delivered"):
        step = event(STEPS, f"lamp-{run}", text)
        step.message_group = f"lamp-{run}"  # The messages of one group keep their order.
        producer.send(step)

    reminder = event(REMINDERS, f"sofa-{run}", "reminded")
    reminder.delivery_timestamp = math.ceil(time.time()) + 3  # In whole seconds.
    producer.send(reminder)

    refund(producer, f"piano-{run}", TransactionResolution.ROLLBACK)
    refund(producer, f"desk-{run}", TransactionResolution.COMMIT)


def refund(producer: Producer, order: str, outcome: int) -> None:
    transaction = producer.begin_transaction()
    producer.send(event(REFUNDS, order, "refunded"), transaction)
    if refunds.setdefault(order, outcome) == TransactionResolution.COMMIT:  # The local transaction.
        transaction.commit()
    else:
        transaction.rollback()
        report(order, "rolled back")


class Checker(rocketmq.TransactionChecker):  # type: ignore[misc]
    def check(self, message: Message) -> int:
        # Saving the rollback keeps a slow local transaction from committing after it.
        return refunds.setdefault(" ".join(message.keys), TransactionResolution.ROLLBACK)


class Mailer(rocketmq.MessageListener):  # type: ignore[misc]
    def consume(self, message: Message) -> ConsumeResult:
        order = " ".join(message.keys)
        try:
            mail(order, message)
        except OSError as error:
            report(order, f"attempt {message.delivery_attempt} failed: {error}")
            return ConsumeResult.FAILURE
        return ConsumeResult.SUCCESS


def mail(order: str, message: Message) -> None:
    text = message.body.decode()
    if text == "placed" and message.delivery_attempt == 1:
        raise TimeoutError("the mail server timed out")
    if text == "reminded":
        text += f" after {int(time.time() - message.born_timestamp / 1000)} s"
    report(order, text)
    mailed.put(order)


def track_until_delivered(consumer: SimpleConsumer, order: str) -> None:
    deadline = time.monotonic() + DEMO_TIMEOUT
    seen = set()
    while (order, "delivered") not in seen:
        if time.monotonic() > deadline:
            raise TimeoutError(f"{order} was not delivered")
        for message in consumer.receive(max_message_num=16, invisible_duration=30):
            step = (" ".join(message.keys), message.body.decode())
            report(*step)
            consumer.ack(message)
            seen.add(step)


def start(stack: ExitStack, *clients: Any) -> None:
    for client in clients:
        client.startup()
        stack.callback(client.shutdown)


def main() -> None:
    producer = Producer(CONFIG, [PLACED, STEPS, REMINDERS, REFUNDS], Checker(), tls_enable=TLS)
    subscriptions = dict.fromkeys([PLACED, REMINDERS, REFUNDS], FilterExpression())
    mails = PushConsumer(CONFIG, "orders-python-mails", Mailer(), subscriptions, tls_enable=TLS)
    steps = SimpleConsumer(CONFIG, "orders-python-steps", {STEPS: FilterExpression()}, tls_enable=TLS)
    with ExitStack() as stack:
        start(stack, producer, mails, steps)
        run = time.time_ns() // 1_000_000
        send_all(producer, run)

        # A real service would run until it is stopped.
        track_until_delivered(steps, f"lamp-{run}")
        waiting = {f"{item}-{run}" for item in ("book", "sofa", "desk")}
        while waiting:
            waiting.discard(mailed.get(timeout=DEMO_TIMEOUT))


if __name__ == "__main__":
    main()
