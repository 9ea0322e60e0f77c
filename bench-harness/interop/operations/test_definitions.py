"""`dump` and `apply` between a secured master and slave of Apache's, and three secured nodes."""

import contextlib
import json
import os
import random
import subprocess

import pytest
from ports import free_port
from support import PATIENCE_S, REPO, URINGMQ, until

PASSWORDS = {"PASSWORD_SHOP": "shop-secret", "PASSWORD_OPS": "ops-secret"}
APACHE_BROKER = """
bindAddress=127.0.0.1
brokerIP1=127.0.0.1
brokerIP2=127.0.0.1
brokerName=broker-a
mappedFileSizeCommitLog=16777216
fileReservedTime=48
authenticationEnabled=true
authorizationEnabled=true
initAuthenticationUser={"username":"first","password":"first-secret"}
innerClientAuthenticationCredentials={"accessKey":"inner","secretKey":"inner-secret"}
authenticationMetadataProvider=org.apache.rocketmq.auth.authentication.provider.LocalAuthenticationMetadataProvider
authorizationMetadataProvider=org.apache.rocketmq.auth.authorization.provider.LocalAuthorizationMetadataProvider
"""
NODE = "shards=1\nmappedFileSizeCommitLog=8388608\nmaxHashSlotNum=10000\nmaxIndexNum=40000\nwarmAheadBytes=0\n"
COMMANDS = [
    "updateTopic -t Orders -r 4 -w 4 -a +message.type=FIFO,+reserve.time=168",
    "updateTopic -t Ledger -r 2 -w 2 -o true",
    "updateTopic -t 007 -p 4 -a +message.type=NORMAL",
    'updateSubGroup -g billing -r 5 -o true -p {"type":"EXPONENTIAL","exponentialRetryPolicy":{"initial":1000}}',
    "createUser -u shop -p shop-secret -t Normal",
    "createUser -u ops -p ops-secret -t Super",
    "createAcl -s User:shop -r Topic:Orders,Group:billing -a Sub,Pub -d Allow",
    "createAcl -s User:shop -r Topic:Led* -a All -d Deny -i 10.0.0.0/8",
]


class Admin:
    def __init__(self, *options):
        self.options = options

    def run(self, *words, stdin=""):
        line = [URINGMQ, "admin", *self.options, "--timeout", "60", *words]
        return subprocess.run(line, input=stdin, capture_output=True, check=False, text=True, timeout=PATIENCE_S, env=os.environ | PASSWORDS)

    def __call__(self, *words, stdin=""):
        done = self.run(*words, stdin=stdin)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def apply(self, file):
        self("apply", "-", "--prune", "--yes", stdin=file)
        self("apply", "-", "--prune", "--dry-run", "--exit-code", stdin=file)


@pytest.fixture
def start():
    """Starts a server with its output in a file, and stops it after the test."""
    with contextlib.ExitStack() as cleanup:

        def server(log, *line):
            process = cleanup.enter_context(subprocess.Popen(line, stdout=cleanup.enter_context(log.open("w")), stderr=subprocess.STDOUT))
            cleanup.callback(process.kill)

        yield server


@pytest.fixture
def apache(start, tmp_path):
    """A client of the cluster, and the address of its slave."""

    def serve(name, main, conf):
        home = tmp_path / name
        home.mkdir()
        (home / "conf.properties").write_text(conf)
        jvm = [REPO / "bench-harness/interop/apache/serve", home, "-Xmx512m", "-XX:TieredStopAtLevel=1", "-cp", os.environ["JARS"]]
        start(home / "log", *jvm, f"org.apache.rocketmq.{main}", "-c", home / "conf.properties")
        until(f"the start of {name}", lambda: "boot success" in (home / "log").read_text())

    namesrv, master, slave = free_port(), free_port(), free_port()
    serve("namesrv", "namesrv.NamesrvStartup", f"bindAddress=127.0.0.1\nlistenPort={namesrv}\n")
    for name, port, role in [("master", master, ""), ("slave", slave, "brokerId=1\nbrokerRole=SLAVE\n")]:
        serve(name, "broker.BrokerStartup", f"{APACHE_BROKER}{role}namesrvAddr=127.0.0.1:{namesrv}\nlistenPort={port}\nhaListenPort={port + 1}\n")
    (tmp_path / "first.yml").write_text("accessKey: first\nsecretKey: first-secret\n")
    admin = Admin("-n", f"127.0.0.1:{namesrv}", "--credentials", tmp_path / "first.yml")
    until("both brokers", lambda: all(f":{port}" in admin.run("clusterList").stdout for port in (master, slave)))
    return admin, f"127.0.0.1:{slave}"


@pytest.fixture
def nodes(start, tmp_path):
    """Nodes use the usual ports, so they get a loopback network of their own."""
    network = f"127.{random.randrange(1, 255)}.{random.randrange(256)}"
    hosts, security = [f"{network}.{number}" for number in (1, 2, 3)], tmp_path / "security"
    subprocess.run([URINGMQ, "admin", "secure", "--dir", security, "--hosts", ",".join(hosts)], check=True, capture_output=True)
    for host in hosts:
        conf = tmp_path / f"{host}.conf"
        conf.write_text(NODE)
        start(tmp_path / f"{host}.log", URINGMQ, "node", "--peers", ",".join(hosts), "--address", host, "--dir", tmp_path / host, "--security", security, "-c", conf)
    connection = ["-n", ";".join(hosts), "--tls-ca", security / "ca.pem"]
    admin = Admin(*connection, "--credentials", security / "tools.yml")
    until("three nodes in sync", lambda: admin.run("updateTopic", "-t", "Probe").returncode == 0 and admin.run("produce", "-t", "Probe", "x").returncode == 0)
    (tmp_path / "shop.yml").write_text("accessKey: shop\nsecretKey: shop-secret\n")
    return admin, Admin(*connection, "--credentials", tmp_path / "shop.yml")


def test_a_dump_of_apaches_cluster_gives_an_equal_dump_on_secured_nodes(apache, nodes):
    (old, _), (new, shop) = apache, nodes
    for command in COMMANDS:
        old(*command.split())
    definitions = json.loads(old("dump", "--json"))
    assert definitions["settings"] == {"fileReservedTime": 48}
    assert definitions["topics"] == {
        "007": {"queues": 8, "perm": 4},
        "Ledger": {"queues": 2, "order": True},
        "Orders": {"queues": 4, "attributes": {"message.type": "FIFO", "reserve.time": 168}},
    }
    assert definitions["groups"]["billing"]["retryBackoff"] == {"initial": "1s", "max": "2h", "multiplier": 2}
    assert list(definitions["users"]) == ["ops", "shop"]
    assert definitions["users"]["shop"]["policy"] == [
        {"resources": ["Group:billing", "Topic:Orders"], "actions": "Pub, Sub"},
        {"resources": ["Topic:Led*"], "actions": "All", "sourceIps": ["10.0.0.0/8"], "decision": "Deny"},
    ]

    dump = old("dump")
    assert "secret" not in dump
    old("apply", "-", "--prune", "--dry-run", "--exit-code", stdin=dump)
    new.apply(dump)
    assert new("dump") == dump
    until("a send of the new user", lambda: shop.run("produce", "-t", "Orders", "x").returncode == 0)


def test_a_file_changes_and_prunes_apaches_master_and_slave(apache):
    admin, slave = apache
    admin.apply("""
topics: {Kept: {attributes: {reserve.time: 1d}}, Gone: }
groups: {kept: {forbiddenTopics: [Gone], popTopics: {Kept: }}, gone: }
users:
  shop: {passwordEnv: PASSWORD_SHOP, policy: [{resources: [Topic:Kept, Topic:Gone], actions: Pub}]}
  ops: {passwordEnv: PASSWORD_OPS, policy: [{resources: Topic:Kept, actions: Sub}]}
...
""")
    admin.apply("""
settings: {fileReservedTime: 96}
topics: {Kept: {queues: 2}}
groups: {kept: {consumeMessageOrderly: false}}
users:
  shop: {policy: [{resources: Topic:Kept, actions: 'Pub, Sub'}]}
...
""")
    shop = {"passwordEnv": "PASSWORD_SHOP", "policy": [{"resources": ["Topic:Kept"], "actions": "Pub, Sub"}]}
    assert json.loads(admin("dump", "--json")) == {"settings": {"fileReservedTime": 96}, "topics": {"Kept": {"queues": 2}}, "groups": {"kept": {}}, "users": {"shop": shop}}
    assert admin.run("topicRoute", "-t", "Gone").returncode == 1
    assert {user["username"] for user in json.loads(admin("listUser", "-b", slave, "--json"))} == {"first", "inner", "shop"}
