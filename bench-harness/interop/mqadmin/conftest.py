import contextlib
import time
from types import SimpleNamespace

import pytest

pytest.register_assert_rewrite("support", "servers")

from servers import CLUSTER, Servers
from support import Java, Mqadmin, becomes, now_ms, rows


def pytest_configure(config):
    config.addinivalue_line("markers", "commands(*names): the subcommands of mqadmin that the test checks")


@pytest.fixture(scope="session")
def cluster(tmp_path_factory):
    """The shared cluster: the masters `a` and `b`, and a slave of `a`."""
    with contextlib.ExitStack() as cleanup:
        servers = Servers(tmp_path_factory.mktemp("cluster"), cleanup)
        keys = {"traceTopicEnable": "true", "enableLmq": "true", "enableMultiDispatch": "true"}
        a = servers.broker("broker-a", **keys)
        slave = servers.broker("broker-a", "slave", brokerId=1, brokerRole="SLAVE", **keys)
        b = servers.broker("broker-b", **keys)
        yield SimpleNamespace(namesrv=servers.namesrv, a=a, slave=slave, b=b)


@pytest.fixture(scope="session")
def java(cluster):
    with contextlib.closing(Java(cluster.namesrv.address)) as jvm:
        yield jvm


@pytest.fixture(scope="session")
def mqadmin(java, cluster):
    tool = Mqadmin(java, cluster.namesrv.address)
    becomes(lambda: [row[3] for row in rows(tool.attempt("clusterList"), CLUSTER)], [cluster.a.address, cluster.slave.address, cluster.b.address])
    return tool


@pytest.fixture(autouse=True)
def marked_commands_run(request, java):
    java.commands.clear()
    failed_before = request.session.testsfailed
    yield
    marked = {name for mark in request.node.iter_markers("commands") for name in mark.args}
    if request.session.testsfailed == failed_before:
        assert marked - java.commands == set(), "the test is marked with commands that it has not run"


@pytest.fixture
def servers(tmp_path):
    """A cluster of the test's own, which starts with only a NameServer."""
    with contextlib.ExitStack() as cleanup:
        yield Servers(tmp_path, cleanup)


@pytest.fixture
def topic(request):
    """A name that no other test uses. mqadmin's tables show 64 characters of it."""
    return request.node.name.removeprefix("test_")[:40]


@pytest.fixture
def group(topic):
    return f"{topic}-group"


@pytest.fixture
def orders(java, mqadmin, cluster, topic, group):
    """Creates `topic` with two queues on broker-a, and `group`. Queue 0 gets five messages, and queue 1 none.

    Their tags are `even` and `odd`, and each has the `before_ms` of a moment between it and the message before.
    """
    mqadmin.create_topic(topic, cluster.a, queues=2)
    mqadmin("updateSubGroup", "-c", CLUSTER, "-g", group)
    sent = []
    for n in range(5):
        time.sleep(0.01)
        before_ms = now_ms()
        time.sleep(0.01)
        sent.append({"before_ms": before_ms, **java.call("send", topic=topic, queue=0, body=f"order {n}", key=f"key-{n}", tag="odd" if n % 2 else "even")})
    becomes(lambda: mqadmin.ends(topic), {("broker-a", 0): (0, 5), ("broker-a", 1): (0, 0)})
    return sent


@pytest.fixture
def lagging(java, mqadmin, cluster, topic, group, orders):
    """`group` is offline, and has consumed two of the five orders. It has a retry topic, by which mqadmin finds its brokers."""
    mqadmin.create_topic(f"%RETRY%{group}", cluster.a)
    for queue, offset in enumerate([2, 0]):
        java.call("commit", address=cluster.a.address, group=group, topic=topic, queue=queue, offset=offset)
    return orders
