"""Places orders and bills each once. A failed order is retried, and in the end becomes a dead letter."""

import json
import logging
import os
import sqlite3
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from queue import Queue
from typing import Any

from rocketmq import (  # type: ignore  # The client has no type annotations.
    ClientConfiguration,
    ConsumeResult,
    Credentials,
    FilterExpression,
    Message,
    MessageListener,
    Producer,
    PushConsumer,
    SimpleConsumer,
)

TOPIC = "OrdersPython"
GROUP = "orders-python-billing"
DEMO_TIMEOUT = 180  # seconds

CREDENTIALS = Credentials(os.getenv("MQ_USER", ""), os.getenv("MQ_PASSWORD", ""))
CONFIG = ClientConfiguration(os.getenv("MQ_ENDPOINTS", "127.0.0.1:8081"), CREDENTIALS, request_timeout=30)
TLS = "MQ_CA" in os.environ

log = logging.getLogger("orders")


@contextmanager
def running(client: Any) -> Iterator[Any]:
    client.startup()
    try:
        yield client
    finally:
        client.shutdown()


def place(producer: Producer, order_id: str, cents: int) -> None:
    message = Message()
    message.topic = TOPIC
    message.tag = "placed"
    message.keys = order_id
    message.body = json.dumps({"id": order_id, "cents": cents}).encode()
    producer.send(message)  # Raises an exception after three failed attempts.


class Billing(MessageListener):  # type: ignore[misc]
    def __init__(self) -> None:
        # A real service uses a durable database that all its instances share.
        self.db = sqlite3.connect(":memory:", check_same_thread=False)
        self.db.execute("CREATE TABLE invoices (order_id TEXT PRIMARY KEY, cents INTEGER)")
        self.handled: Queue[str] = Queue()

    def consume(self, message: Message) -> ConsumeResult:
        try:
            order = json.loads(message.body)
            simulate_faults(order["id"], message.delivery_attempt)
            self.bill(order["id"], order["cents"])
        except (OSError, ValueError, sqlite3.Error) as error:
            log.warning("%s: attempt %d failed: %s", " ".join(message.keys), message.delivery_attempt, error)
            return ConsumeResult.FAILURE
        return ConsumeResult.SUCCESS

    def bill(self, order_id: str, cents: int) -> None:
        with self.db:  # One transaction. The primary key on order_id rejects a second invoice.
            insert = self.db.execute("INSERT INTO invoices VALUES (?, ?) ON CONFLICT DO NOTHING", (order_id, cents))
        log.info("%s: %s", order_id, "billed" if insert.rowcount else "duplicate skipped")
        self.handled.put(order_id)

    def wait_for(self, order_ids: list[str]) -> None:
        while order_ids:
            order_id = self.handled.get(timeout=DEMO_TIMEOUT)
            if order_id in order_ids:
                order_ids.remove(order_id)


def simulate_faults(order_id: str, attempt: int) -> None:
    if order_id.startswith("lamp") and attempt == 1:
        raise TimeoutError("the bank timed out")
    if order_id.startswith("sofa"):
        raise ValueError("the card was declined")


def read_dead_letters_until(order_id: str) -> None:
    deadline = time.monotonic() + DEMO_TIMEOUT
    seen: set[str] = set()
    dead_letters = {f"%DLQ%{GROUP}": FilterExpression()}
    with running(SimpleConsumer(CONFIG, "orders-python-support", dead_letters, tls_enable=TLS)) as consumer:
        while order_id not in seen:
            if time.monotonic() > deadline:
                raise TimeoutError(f"no dead letter for {order_id}")
            for message in consumer.receive(max_message_num=16, invisible_duration=60):
                log.info("%s: dead letter", " ".join(message.keys))
                consumer.ack(message)
                seen.update(message.keys)


def main() -> None:
    log.addHandler(logging.StreamHandler(sys.stdout))
    log.setLevel(logging.INFO)
    run = time.time_ns() // 1_000_000
    book, lamp, sofa = (f"{item}-{run}" for item in ("book", "lamp", "sofa"))

    billing = Billing()
    subscription = {TOPIC: FilterExpression("placed")}
    # One thread, because Billing has one database connection.
    consumer = PushConsumer(CONFIG, GROUP, billing, subscription, consumption_thread_count=1, tls_enable=TLS)
    with running(consumer), running(Producer(CONFIG, [TOPIC], tls_enable=TLS)) as producer:
        place(producer, book, 1200)
        place(producer, book, 1200)  # A resend, as after a timeout.
        place(producer, lamp, 4500)
        place(producer, sofa, 89900)

        # A real service would run until it is stopped.
        billing.wait_for([book, book, lamp])
        read_dead_letters_until(sofa)


if __name__ == "__main__":
    main()
