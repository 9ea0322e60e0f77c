"""Drives the Python gRPC client as ../table/agent.py tells it."""

import base64
import itertools
import json
import logging
import os
import sys
import threading
from concurrent.futures import Future
from typing import Any

import rocketmq  # type: ignore  # The client has no type annotations.
from rocketmq import ConsumeResult, Message, TransactionResolution
from rocketmq.grpc_protocol import FilterType  # type: ignore

type Command = dict[str, Any]

clients: dict[str, Any] = {}
received: dict[int, Message] = {}
questions: dict[int, Future[bool]] = {}
numbers = itertools.count()
output = threading.Lock()


def emit(**line: object) -> None:
    with output:
        print(json.dumps(line), flush=True)


def describe(message: Message) -> dict[str, object]:
    return {
        "id": message.message_id,
        "topic": message.topic,
        "body": base64.b64encode(message.body).decode(),
        "tag": message.tag,
        "keys": list(message.keys),
        "properties": dict(message.properties),
        "messageGroup": message.message_group,
        "attempt": message.delivery_attempt,
        "bornMs": message.born_timestamp,
        "dueMs": message.delivery_timestamp,
        "corrupted": message.corrupted,
    }


class Asker(rocketmq.MessageListener, rocketmq.TransactionChecker):  # type: ignore[misc]
    def __init__(self, client: str) -> None:
        self.client = client

    def ask(self, message: Message) -> bool:
        number = next(numbers)
        answer = questions[number] = Future()
        emit(question=number, client=self.client, message=describe(message))
        return answer.result()

    def consume(self, message: Message) -> ConsumeResult:
        return ConsumeResult.SUCCESS if self.ask(message) else ConsumeResult.FAILURE

    def check(self, message: Message) -> TransactionResolution:
        return TransactionResolution.COMMIT if self.ask(message) else TransactionResolution.TRANSACTION_RESOLUTION_UNSPECIFIED


def create(c: Command) -> Any:
    config = rocketmq.ClientConfiguration(c["endpoints"], rocketmq.Credentials(c["user"], c["secret"]), c["namespace"], c["timeoutSeconds"])
    if c["op"] == "producer":  # It takes its number of attempts from the server.
        return rocketmq.Producer(config, c["topics"], Asker(c["client"]))
    filters = {c["topic"]: rocketmq.FilterExpression(c["filter"], FilterType.SQL if c["sql"] else FilterType.TAG)}
    if c["op"] == "simple":
        return rocketmq.SimpleConsumer(config, c["group"], filters, await_duration=c["seconds"])
    return rocketmq.PushConsumer(config, c["group"], Asker(c["client"]), filters, consumption_thread_count=4)


def send(producer: rocketmq.Producer, c: Command) -> object:
    message = Message()
    message.topic, message.body = c["topic"], base64.b64decode(c["body"])
    for key in c["keys"]:
        message.keys = key  # The setter adds a key.
    for key, value in c["properties"].items():
        message.add_property(key, value)
    if "tag" in c:
        message.tag = c["tag"]
    if "messageGroup" in c:
        message.message_group = c["messageGroup"]
    if "dueMs" in c:
        message.delivery_timestamp = c["dueMs"] // 1000
    if "transaction" not in c:
        return producer.send(message).message_id
    transaction = producer.begin_transaction()
    receipt = producer.send(message, transaction)
    if c["transaction"] == "commit":
        transaction.commit()
    if c["transaction"] == "rollback":
        transaction.rollback()
    return receipt.message_id


def receive(consumer: rocketmq.SimpleConsumer, c: Command) -> object:
    messages = {next(numbers): message for message in consumer.receive(16, c["seconds"]) or []}
    received.update(messages)
    return [describe(message) | {"handle": handle} for handle, message in messages.items()]


def execute(c: Command) -> object:
    client: Any = clients.get(c["client"])
    match c["op"]:
        case "producer" | "simple" | "push":
            clients[c["client"]] = create(c)
            clients[c["client"]].startup()
        case "send":
            return send(client, c)
        case "receive":
            return receive(client, c)
        case "ack":
            client.ack(received[c["handle"]])
        case "hide":
            client.change_invisible_duration(received[c["handle"]], c["seconds"])
        case "close":
            client.shutdown()
        case unknown:
            raise ValueError(f"unknown command {unknown}")
    return None


class Errors(logging.Handler):
    """If a route query is refused, the client raises a plain Exception and gives the code only to its log."""

    def __init__(self) -> None:
        super().__init__(logging.ERROR)
        self.texts: list[str] = []

    def emit(self, record: logging.LogRecord) -> None:
        self.texts.append(record.getMessage())


def serve(c: Command) -> None:
    log, errors = logging.getLogger("rocketmq-python-client"), Errors()
    log.addHandler(errors)
    try:
        emit(id=c["id"], result=execute(c))
    except Exception as error:  # noqa: BLE001 - it is passed on
        emit(id=c["id"], error=f"{error!r}; logged meanwhile: {errors.texts}")
    finally:
        log.removeHandler(errors)


def main() -> None:
    for line in sys.stdin:
        c = json.loads(line)
        if c["op"] == "answer":
            questions.pop(c["id"]).set_result(c["answer"] == "yes")
        else:
            threading.Thread(target=serve, args=[c]).start()
    os._exit(0)  # Clients that are still open have threads.


if __name__ == "__main__":
    main()
