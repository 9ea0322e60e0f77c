import json

from servers import CLUSTER
from support import becomes, checks, now_ms, parse_json, printed_time_ms, rows

READ, READ_WRITE = 4, 6


@checks("updateTopic", "topicRoute")
def test_update_topic_creates_and_resizes(mqadmin, cluster, topic):
    assert mqadmin("updateTopic", "-c", CLUSTER, "-t", topic, "-r", 3, "-w", 2).count("success") == 2
    becomes(lambda: mqadmin.queues(topic), {"broker-a": (3, 2, READ_WRITE), "broker-b": (3, 2, READ_WRITE)})
    mqadmin("updateTopic", "-b", cluster.b.address, "-t", topic, "-r", 5, "-w", 4, "-p", READ)
    becomes(lambda: mqadmin.queues(topic), {"broker-a": (3, 2, READ_WRITE), "broker-b": (5, 4, READ)})
    brokers = {data["brokerName"]: data["brokerAddrs"] for data in parse_json(mqadmin("topicRoute", "-t", topic))["brokerDatas"]}
    assert brokers == {"broker-a": {"0": cluster.a.address, "1": cluster.slave.address}, "broker-b": {"0": cluster.b.address}}
    assert rows(mqadmin("topicRoute", "-t", topic, "-l"), "Total:") == [["Total:", "2", "8", "6"]]


@checks("updateTopicList")
def test_update_topic_list_creates_each_topic(mqadmin, topic, tmp_path):
    file = tmp_path / "topics.json"
    file.write_text(json.dumps([{"topicName": f"{topic}-{n}", "readQueueNums": n, "writeQueueNums": n, "perm": READ_WRITE} for n in (1, 2)]))
    assert mqadmin("updateTopicList", "-c", CLUSTER, "-f", file).count("success") == 2
    for n in (1, 2):
        becomes(lambda n=n: mqadmin.queues(f"{topic}-{n}"), {"broker-a": (n, n, READ_WRITE), "broker-b": (n, n, READ_WRITE)})


@checks("updateTopicPerm")
def test_update_topic_perm_closes_and_opens(mqadmin, cluster, topic):
    mqadmin.create_topic(topic, cluster.a)
    assert f"from {READ_WRITE} to {READ}" in mqadmin("updateTopicPerm", "-b", cluster.a.address, "-t", topic, "-p", READ)
    becomes(lambda: mqadmin.queues(topic), {"broker-a": (1, 1, READ)})
    assert "SEND_OK" not in mqadmin.attempt("sendMessage", "-t", topic, "-p", "refused")
    mqadmin("updateTopicPerm", "-b", cluster.a.address, "-t", topic, "-p", READ_WRITE)
    becomes(lambda: mqadmin.queues(topic), {"broker-a": (1, 1, READ_WRITE)})
    assert "SEND_OK" in mqadmin("sendMessage", "-t", topic, "-p", "taken")


@checks("deleteTopic")
def test_delete_topic_removes_route_and_messages(mqadmin, cluster, topic, orders):
    assert mqadmin("deleteTopic", "-c", CLUSTER, "-t", topic).count("success") == 2
    becomes(lambda: mqadmin.queues(topic), {})
    mqadmin.create_topic(topic, cluster.a)
    assert mqadmin.ends(topic) == {("broker-a", 0): (0, 0)}


@checks("topicStatus")
def test_topic_status_shows_each_queue(mqadmin, topic, orders):
    written, empty = rows(mqadmin("topicStatus", "-t", topic), "broker-a")
    assert (written[:4], empty) == (["broker-a", "0", "0", "5"], ["broker-a", "1", "0", "0"])
    assert orders[4]["before_ms"] < printed_time_ms(*written[4:]) <= now_ms()


@checks("topicList", "topicClusterList")
def test_topic_lists_name_cluster_and_group(mqadmin, topic, group, lagging):
    assert rows(mqadmin("topicList"), topic) == [[topic]]
    assert rows(mqadmin("topicList", "-c"), CLUSTER, topic) == [[CLUSTER, topic, group]]
    assert rows(mqadmin("topicClusterList", "-t", topic)) == [[CLUSTER]]


@checks("updateOrderConf")
def test_order_conf_is_stored_and_deleted(mqadmin, topic):
    mqadmin("updateOrderConf", "-t", topic, "-m", "put", "-v", "broker-a:2;broker-b:3")
    assert "orderConf=[broker-a:2;broker-b:3]" in mqadmin("updateOrderConf", "-t", topic, "-m", "get")
    mqadmin("updateOrderConf", "-t", topic, "-m", "delete")
    assert "No config item" in mqadmin.attempt("updateOrderConf", "-t", topic, "-m", "get")


@checks("allocateMQ")
def test_allocate_mq_shares_the_queues(mqadmin, cluster, topic):
    mqadmin.create_topic(topic, cluster.a, queues=4)
    shares = json.loads(mqadmin("allocateMQ", "-t", topic, "-i", "first,second"))["result"]
    assert {client: len(queues) for client, queues in shares.items()} == {"first": 2, "second": 2}
    assert sorted(queue["queueId"] for queues in shares.values() for queue in queues) == [0, 1, 2, 3]


@checks("statsAll")
def test_stats_all_counts_messages_and_lag(mqadmin, topic, group, lagging):
    mqadmin("consumeMessage", "-t", topic, "-g", group, "-b", "broker-a", "-i", 0, "-c", 2)

    def lag_in_and_out():
        return [(row[2], row[5], row[6]) for row in rows(mqadmin("statsAll", "-t", topic), topic, group)]

    becomes(lag_in_and_out, [("3", "5", "2")])
