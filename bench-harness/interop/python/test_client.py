"""PyPI's rocketmq 0.4.4, unmodified. It wraps Apache's C++ client, which spells headers and bodies differently from Java and Go."""

import os
import time
import uuid

import pytest
from rocketmq.client import Message, Producer, PullConsumer, PushConsumer, SendStatus
from rocketmq.exceptions import RocketMQException

NAMESRV = os.environ["NAMESRV"]
PATIENCE_S = 120


def until(what, holds):
    deadline = time.monotonic() + PATIENCE_S
    while not holds():
        assert time.monotonic() < deadline, f"not within {PATIENCE_S} s: {what}"
        time.sleep(0.05)


def message(topic, body):
    made = Message(topic)
    made.set_tags("TagA")
    made.set_keys(f"key-{body}")
    made.set_body(body)
    return made


@pytest.fixture(scope="module")
def producer():
    started = Producer("python-producer", timeout=20_000)
    started.set_namesrv_addr(NAMESRV)
    started.start()
    return started


@pytest.fixture(scope="module")
def puller():
    started = PullConsumer("python-puller")
    started.set_namesrv_addr(NAMESRV)
    started.start()
    return started


@pytest.fixture
def topic(producer, puller):
    """A topic that the first send has created. Its message has the tag `Created`, which no test subscribes to."""
    name = f"python-{uuid.uuid4().hex}"
    first = message(name, "first")
    first.set_tags("Created")
    assert producer.send_sync(first).status == SendStatus.OK

    def has_route():
        try:
            return any(list(puller.pull(name)))
        except RocketMQException:  # the client has no exception of its own for a missing route
            return False

    until(f"a route of {name}", has_route)
    return name


def pull(puller, topic, count, read=lambda got: got.body):
    """Reads each message while the client still holds it."""
    found = []
    until(f"{count} messages", lambda: found.extend(map(read, puller.pull(topic, "TagA"))) or len(found) >= count)
    return found


def push_consumer(topic, listener, orderly=False):
    consumer = PushConsumer(f"group-{topic}", orderly=orderly)
    consumer.set_namesrv_addr(NAMESRV)
    consumer.set_instance_name(topic)
    consumer.subscribe(topic, listener, "TagA")
    consumer.start()
    return consumer


def test_a_sent_message_is_pulled_with_its_properties(producer, puller, topic):
    sent = message(topic, "hello")
    sent.set_property("colour", "grün")
    result = producer.send_sync(sent)
    assert result.status == SendStatus.OK
    found = pull(puller, topic, 1, lambda got: (got.body, got.tags, got.keys, got["colour"], got.queue_offset))
    assert found == [(b"hello", b"TagA", b"key-hello", "grün".encode(), result.offset)]


def test_a_one_way_message_is_stored(producer, puller, topic):
    producer.send_oneway(message(topic, "one-way"))
    assert pull(puller, topic, 1) == [b"one-way"]


def test_a_batch_is_stored_as_its_messages(producer, puller, topic):
    batch = [message(topic, f"part-{number}") for number in range(3)]
    assert producer.send_batch(batch).status == SendStatus.OK
    assert pull(puller, topic, 3) == [b"part-0", b"part-1", b"part-2"]


def test_a_delayed_message_waits_for_its_level(producer, puller, topic):
    delayed = message(topic, "delayed")
    delayed.set_delay_time_level(1)
    assert producer.send_sync(delayed).status == SendStatus.OK
    [(body, waited_ms)] = pull(puller, topic, 1, lambda got: (got.body, got.store_timestamp - got.born_timestamp))
    assert body == b"delayed"
    assert waited_ms >= 1000


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
def test_a_push_consumer_gets_a_refused_message_again(producer, topic):
    seen = []

    def listener(got):
        seen.append((got.body, got.reconsume_times))
        if got.reconsume_times == 0:
            raise RuntimeError("consume later")

    assert producer.send_sync(message(topic, "twice")).status == SendStatus.OK
    consumer = push_consumer(topic, listener)
    until("a second delivery", lambda: len(seen) >= 2)
    consumer.shutdown()
    assert seen == [(b"twice", 0), (b"twice", 1)]


def test_an_orderly_consumer_gets_a_queue_in_order(producer, topic):
    bodies = [f"step-{number}" for number in range(20)]
    for body in bodies:
        assert producer.send_orderly(message(topic, body), 1).status == SendStatus.OK
    seen = []
    consumer = push_consumer(topic, lambda got: seen.append(got.body.decode()), orderly=True)
    until("all steps", lambda: len(seen) >= len(bodies))
    consumer.shutdown()
    assert seen == bodies
