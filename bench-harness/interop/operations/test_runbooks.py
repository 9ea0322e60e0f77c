"""The procedures of docs/operate/backup.md and docs/operate/scaling.md that take several servers."""

import os
import shutil
import subprocess

from support import URINGMQ, until

PAIR = ["brokerName=pair", "brokerRole=SYNC_MASTER", "inSyncReplicas=2", "slaveTimeout=20000"]
SLAVE = ["brokerName=pair", "brokerRole=SLAVE", "brokerId=1"]


def failures(servers):
    doctor = servers.run("doctor")
    assert doctor.stdout, doctor.stderr
    return [line for line in doctor.stdout.splitlines() if line.startswith("fail") and "disk" not in line]


def test_a_synchronous_pair_is_backed_up_while_it_takes_sends_and_is_restored_and_retired(servers):
    servers.start("other", command="standalone")
    servers.start("master", *PAIR)
    servers.start("slave", *SLAVE)
    master, sent = f"127.0.0.1:{servers.ports['master']}", []
    until("a sound pair", lambda: len(servers.admin("clusterList")) == 3 and not failures(servers))
    other = next(row["broker"] for row in servers.admin("clusterList") if row["broker"] != "pair")
    servers.create("Orders", "-b", master)

    def send():
        sent.append(f"order {len(sent)}")
        assert servers.admin("produce", "-t", "Orders", sent[-1])["status"] == "SEND_OK"

    send()
    filler = [URINGMQ, "admin", "-n", servers.namesrv, "--timeout", "60", "produce", "-t", "Filler"]
    servers.create("Filler", "-b", master)
    subprocess.run(filler, input=b"\n".join(os.urandom(500_000).hex().encode() for _ in range(10)), check=True)
    until("a commit", lambda: servers.run("consume", "-t", "Orders", "-g", "billing").stdout)
    servers.start("backup", "brokerName=pair", "brokerRole=SLAVE", "brokerId=9", "asyncLearner=true")
    send()
    until("the copy", lambda: [slave["lagBytes"] for slave in servers.admin("haStatus", "-b", master)[master]["slaves"]] == [0, 0])
    servers.stop("backup")
    send()
    subprocess.run([URINGMQ, "store", "check", "-c", servers.directory / "backup.conf", servers.directory / "backup"], check=True)
    until("forgetBroker", lambda: servers.run("forgetBroker", "-b", "pair").returncode == 0)
    assert not failures(servers)

    for name in ("master", "slave"):
        servers.stop(name)
        shutil.rmtree(servers.directory / name)
        shutil.copytree(servers.directory / "backup", servers.directory / name)
    servers.start("master", *PAIR)
    servers.start("slave", *SLAVE)
    until("a sound pair", lambda: not failures(servers))
    assert servers.run("consume", "-t", "Orders", "-g", "billing").stdout == "order 1\n"
    assert servers.run("consume", "-t", "Orders").stdout == "order 0\norder 1\n"

    servers.admin("copyMetadata", "--from", "pair", "--to", other, "--allTopics")
    assert servers.run("drain", "-b", "pair", "--wait", "--ignoreUnread").returncode == 0
    for name in ("slave", "master"):
        servers.stop(name)
    until("the alert", lambda: failures(servers))
    servers.admin("forgetBroker", "-b", "pair")
    assert not failures(servers)
