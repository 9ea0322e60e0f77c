"""`uringmq admin`. The same assertions hold against UringMQ and against Apache's servers."""

import subprocess

import pytest
from support import BROKER, IS_OURS, NAMESRV, URINGMQ, admin, create, produce, refusal, run, stream, text, until

CLUSTER = ("-c", "DefaultCluster")


def test_produce_creates_a_topic_and_consume_prints_it_in_order():
    assert text("produce", "-t", "Hello", "-q", 1, "one", "two").count("SEND_OK") == 2
    text("produce", "-t", "Hello", "-q", 1, "--tag", "A", "-k", "k1 k2", "-p", "colour=grün", stdin=b"three\r\n\nfour")
    until("all four", lambda: text("consume", "-t", "Hello") == "one\ntwo\nthree\nfour\n")
    [third] = stream("consume", "-t", "Hello", "--tag", "A || B", "-c", 1)
    assert (third["body"], third["keys"], third["properties"]["colour"]) == ("three", "k1 k2", "grün")
    assert text("consume", "-t", "Hello", "--from", "now") == ""
    text("produce", "-t", "Hello", "--whole", "--tag", "Raw", stdin=b"\xff\n\x00")
    assert until("the binary body", lambda: stream("consume", "-t", "Hello", "--tag", "Raw"))[0]["bodyBase64"] == "/woA"


def test_consume_follows_and_a_group_resumes():
    words = [URINGMQ, "admin", "consume", "-n", NAMESRV, "-t", "Followed", "--follow", "-c", "3"]
    with subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as follower:
        try:
            assert "waiting for it" in follower.stderr.readline()
            text("produce", "-t", "Followed", "-q", 0, "a", "b")
            text("produce", "-t", "Followed", "-q", 0, "--delay", 1, "c")
            assert follower.communicate(timeout=120)[0] == "a\nb\nc\n"
        finally:
            follower.kill()
    assert [text("consume", "-t", "Followed", "-g", "resumer", "-c", 2) for _ in range(3)] == ["a\nb\n", "c\n", ""]


def test_topics_are_created_shown_changed_and_deleted():
    admin("updateTopic", "-b", BROKER, "-t", "Managed", "-r", 3, "-w", 2, "-a", "+message.type=NORMAL")
    until("its route", lambda: "Managed" in admin("topicList"))
    route = {"cluster": "DefaultCluster", "broker": "broker-a", "addresses": [BROKER], "readQueues": 3, "writeQueues": 2, "perm": 6}
    assert admin("topicRoute", "-t", "Managed") == [route]
    assert admin("topicClusterList", "-t", "Managed") == ["DefaultCluster"]
    assert {"cluster": "DefaultCluster", "topic": "Managed", "groups": []} in admin("topicList", "-c")
    produce("Managed", 5, "-q", 1)
    assert [queue["maxOffset"] for queue in admin("topicStatus", "-t", "Managed")][:2] == [0, 5]
    admin("updateTopicPerm", *CLUSTER, "-t", "Managed", "-p", 4)
    until("the permission", lambda: admin("topicRoute", "-t", "Managed") == [{**route, "perm": 4}])
    assert "has no writable queue" in refusal("produce", "-t", "Managed", "x")
    admin("deleteTopic", *CLUSTER, "-t", "Managed")
    assert "topic Managed does not exist" in refusal("topicStatus", "-t", "Managed")
    admin("updateTopic", *CLUSTER, "-t", "Ordered", "-o", "true")


def test_groups_and_their_offsets():
    create("Offsets")
    admin("updateSubGroup", *CLUSTER, "-g", "movers", "-r", 3, "-p", '{"type":"CUSTOMIZED","customizedRetryPolicy":{"next":[1000]}}')
    config = admin("getConsumerConfig", "-g", "movers")[0]["config"]
    assert (config["retryMaxTimes"], config["groupRetryPolicy"]["customizedRetryPolicy"]["next"]) == (3, [1000])
    produce("Offsets", 10, "-q", 0)
    text("consume", "-t", "Offsets", "-g", "movers", "-c", 4)

    def lag(group="movers"):
        return admin("consumerProgress", "-g", group, "-t", "Offsets")["lag"]

    assert lag() == admin("lag", "-t", "Offsets")[0]["lag"] == admin("statsAll", "-t", "Offsets")[0]["lag"] == 6
    assert [row["lag"] for row in admin("consumerProgress") if row["group"] == "movers"] == [6]
    assert [row["lag"] for row in admin("brokerConsumeStats", "-b", BROKER, "-l", 1)["queues"] if row["group"] == "movers"] == [6]
    assert "No consumer of the group is connected" in text("lag", "-g", "movers")
    admin("updateSubGroup", *CLUSTER, "-g", "clones")
    admin("cloneGroupOffset", "-s", "movers", "-d", "clones", "-t", "Offsets")
    assert lag("clones") == 6
    reset = ("resetOffsetByTime", "-g", "movers", "-t", "Offsets", "-s")
    for words, expected in [
        (("skipAccumulatedMessage", "-g", "movers", "-t", "Offsets"), 0),
        ((*reset, "2020-01-01#00:00:00:000"), 10),
        ((*reset, "now", "-b", BROKER, "-q", 0, "-o", 7), 3),
    ]:
        admin(*words)
        assert lag() == expected
    assert len(text("consume", "-t", "Offsets", "-g", "movers").splitlines()) == 3
    admin("deleteSubGroup", *CLUSTER, "-g", "movers", "-r", "true")
    assert "does not exist" in refusal("getConsumerConfig", "-g", "movers")


def test_messages_are_found_by_key_id_offset_and_time():
    create("Lookup")
    [sent] = admin("sendMessage", "-t", "Lookup", "-p", "-1 <b>", "-k", "wanted", "-c", "T", "-b", "broker-a", "-i", 1)
    produce("Lookup", 3, "-q", 1)
    assert [row["id"] for row in until("the index", lambda: admin("queryMsgByKey", "-t", "Lookup", "-k", "wanted"))] == [sent["id"]]
    message = admin("queryMsgByOffset", "-t", "Lookup", "-b", "broker-a", "-i", 1, "-o", 0)
    assert (message["body"], message["id"], message["offsetId"]) == ("-1 <b>", sent["id"], sent["offsetId"])
    assert admin("queryMsgById", "-t", "Lookup", "-i", f"{sent['id']},{sent['offsetId']}") == [message, message]
    assert admin("queryMsgByUniqueKey", "-t", "Lookup", "-i", sent["id"]) == [message]
    assert stream("printMsg", "-t", "Lookup", "-s", "T") == [message]
    assert stream("printMsg", "-t", "Lookup", "-e", message["storeTime"] - 1) == []
    assert [found["body"] for found in stream("consumeMessage", "-t", "Lookup", "-b", "broker-a", "-i", 1, "-o", 2, "-c", 1)] == ["message 1"]
    assert "has no message" in refusal("queryMsgByOffset", "-t", "Lookup", "-b", "broker-a", "-i", 1, "-o", 99)
    assert admin("queryMsgById", "-t", "Lookup", "-i", sent["id"], "-s", "true")[0]["id"] == sent["id"]


@pytest.mark.parametrize("method", ["ZLIB", "LZ4", "ZSTD"])
def test_a_compressed_body_is_printed_as_it_was_sent(java, method):
    create(f"Packed{method}")
    java.send(f"Packed{method}", "k", "größer " * 2000, method)
    assert until("the message", lambda: text("consume", "-t", f"Packed{method}")) == "größer " * 2000 + "\n"


def test_java_clients_are_listed_asked_and_traced(java):
    create("Traced")
    java.do("start", "tracers", "Traced")
    sent = java.send("Traced", "k", "hello")
    until("its delivery", lambda: ("tracers", "Traced", sent) in java.got)
    group = admin("consumerConnection", "-g", "tracers")
    [member] = group["members"]
    assert (member["language"], [row["topic"] for row in group["subscriptions"]]) == ("JAVA", ["%RETRY%tracers", "Traced"])
    assert "ConsumeMessageThread" in text("consumerStatus", "-g", "tracers", "-s")
    until("the producer", lambda: run("producerConnection", "-g", "shop", "-t", "Traced").returncode == 0)
    assert "has members" in refusal("consume", "-t", "Traced", "-g", "tracers")

    def events():
        return {(row["event"], row["group"], row["outcome"]) for row in admin("queryMsgTraceById", "-i", sent)}

    until("its trace", lambda: events() == {("sent", "shop", "success"), ("received", "tracers", None), ("consumed", "tracers", "success")})
    assert admin("queryMsgById", "-t", "Traced", "-i", sent, "-g", "tracers", "-d", member["client"])[0]["consumeResult"] == "CR_SUCCESS"
    java.do("stop", "tracers")
    until("its end", lambda: run("consumerConnection", "-g", "tracers").returncode == 1)


def test_servers_are_shown_and_configured():
    [broker] = admin("clusterList")
    assert (broker["broker"], broker["address"], broker["state"]) == ("broker-a", BROKER, "ready")
    create("Counted")
    before = admin("clusterList", "-m")[0]["inToday"]
    produce("Counted", 2)
    assert admin("clusterList", "-m")[0]["inToday"] != before
    assert int(admin("brokerStatus", *CLUSTER)[BROKER]["commitLogMaxOffset"]) > 0
    assert admin("haStatus", "-b", BROKER)[BROKER]["slaves"] == []
    admin("updateBrokerConfig", *CLUSTER, "-k", "fileReservedTime", "-v", 49)
    assert admin("getBrokerConfig", "-b", BROKER)[BROKER]["fileReservedTime"] == "49"
    admin("updateNamesrvConfig", "-k", "waitSecondsForService", "-v", 7)
    assert admin("getNamesrvConfig")[NAMESRV]["waitSecondsForService"] == "7"
    for command, perm in [("wipeWritePerm", 4), ("addWritePerm", 6)]:
        admin(command, "-b", "broker-a")
        assert admin("topicRoute", "-t", "Counted")[0]["perm"] == perm
    screens = stream("top", "-c", 2, "-i", 1, "--rows", 100)
    assert len(screens) == 2 and "Counted" in [row["topic"] for row in screens[1]["topics"]]
    if IS_OURS:
        assert [[row["inRate"] > 0 for row in screen["topics"] if row["topic"] == "Counted"] for screen in screens] == [[True], [False]]
    assert f"ok    broker-a at {BROKER}: responds" in run("doctor").stdout.decode()


def test_bad_input_names_the_flag():
    assert "--readQueueNums is 'many'" in refusal("updateTopic", *CLUSTER, "-t", "Bad", "-r", "many", status=2)
    assert "-b HOST:PORT or -c CLUSTER" in refusal("updateTopic", *CLUSTER, "-b", BROKER, "-t", "Bad", status=2)
    assert "cluster Other has no master" in refusal("updateTopic", "-c", "Other", "-t", "Bad")
    assert "--timestamp is 'noon'" in refusal("resetOffsetByTime", "-g", "g", "-t", "Bad", "-s", "noon", status=2)
    assert "NAME=VALUE" in refusal("produce", "-t", "Bad", "-p", "colour", "x", status=2)
    assert "Bad" not in admin("topicList")
