//! No message is skipped, reordered or stored twice by accident.
use crate::common::grpc::{Grpc, ask, ask_renewed, body, message, serve};
use crate::common::routes::{master, name_server, route};
use crate::common::tool::{admin, run_admin};
use crate::common::{Server, test_dir, tiering};
use crate::grpc::in_order;
use serde_json::json;
use uringmq_gateway::api::ReceiveMessageRequest;
use uringmq_kit::{Client, eventually, free_port, props, texts};
use uringmq_proto::codes::{request, response};

const EXPIRING: &str = "mappedFileSizeCommitLog=1048576\ncleanResourceInterval=100\ndeleteCommitLogFilesInterval=0";

#[test]
fn a_group_gets_all_that_was_sent_since_its_creation() {
    let (server, grpc) = serve("defaults-start", &format!("{EXPIRING}\nfileReservedTime=72"), &["t"]);
    let mut client = server.client();
    client.sent("t", 0, "", b"expired");
    tiering::expire_log(&server);
    assert!(eventually(|| client.bounds("t", 0) == (1, 1)));
    client.sent("t", 0, "", b"before");
    let stored_ms = client.pull_all("t", 0, 1, 1)[0].store_timestamp_ms;
    assert!(eventually(|| uringmq_kit::now_ms() > stored_ms + 1));
    for group in ["pops", "pulls"] {
        admin(server.namesrv, &format!("updateSubGroup -g {group}"));
    }
    client.send_many("t", 0, "", 10);
    client.await_end("t", 0, 12);
    assert!(grpc.receive_all(&ask("pops", "t"), 10).iter().all(|message| body(message) != "before"));
    client.heartbeat("pulls", "t", ("TAG", "*"), "CONSUME_FROM_LAST_OFFSET");
    assert_eq!(client.committed("pulls", "t", 0), Some(2));
}

#[test]
fn a_new_group_can_start_at_a_time_on_a_young_topic() {
    let (_server, mut client) = Server::start("defaults-timestamp", "").with_topic("T", 1);
    client.sent("T", 0, "", b"older");
    let mut start = |group, from_where| {
        client.heartbeat(group, "T", ("TAG", "*"), from_where);
        client.committed(group, "T", 0)
    };
    assert_eq!(start("timed", "CONSUME_FROM_TIMESTAMP"), None, "so the client searches for its time");
    assert_eq!(start("plain", "CONSUME_FROM_LAST_OFFSET"), Some(0));
}

#[test]
fn a_fifo_topic_keeps_its_order_unless_the_group_has_declined() {
    let (server, grpc) = serve("defaults-fifo", "", &["t:FIFO"]);
    admin(server.namesrv, "updateSubGroup -g plain");
    admin(server.namesrv, "updateSubGroup -g declined -o false");
    for text in ["placed", "paid"] {
        grpc.send(&in_order(text));
    }
    for (group, keeps_order) in [("new", true), ("plain", true), ("declined", false)] {
        let one = ReceiveMessageRequest { batch_size: 1, ..ask(group, "t") };
        let placed = grpc.receive_all(&one, 1).remove(0);
        assert_eq!(body(&placed), "placed");
        if keeps_order {
            assert!(grpc.receive(&one).is_empty(), "{group}");
            grpc.ack(group, &placed);
        }
        assert_eq!(body(&grpc.receive_all(&one, 1)[0]), "paid");
    }
}

#[test]
fn a_push_consumer_that_may_work_in_parallel_gets_one_ordered_message_at_a_time() {
    let (server, grpc) = serve("defaults-fifo-push", "", &["t:FIFO"]);
    admin(server.namesrv, "updateSubGroup -g orderly -o true");
    for text in ["placed", "paid"] {
        grpc.send(&in_order(text));
    }
    assert!(eventually(|| (0..2).any(|queue| server.client().bounds("t", queue).1 == 2)));
    let first_batch = |group| Grpc::connect(&server).receive(&ask_renewed(group, "t")).len();
    assert_eq!(["late", "orderly"].map(first_batch), [1, 2]);
}

#[test]
fn an_ordered_topic_keeps_its_queues_while_a_broker_is_away() {
    let dir = test_dir("defaults-ordered");
    let names = name_server(&dir, "names", [127, 0, 0, 1], free_port()).started();
    let mut brokers = ["a", "b"].map(|name| master(&dir, name, &[names.addr.to_string()], "").started());
    assert!(eventually(|| route(&names, "TBW102").broker_datas.len() == 2));
    admin(names.addr, "updateTopic -t T -c DefaultCluster -r 4 -w 4 -o true");
    assert!(eventually(|| route(&names, "T").broker_datas.len() == 2));
    assert!(brokers[1].stop().success());
    assert!(eventually(|| route(&names, "T").broker_datas.len() == 1));
    assert_eq!(route(&names, "T").order_topic_conf.as_deref(), Some("a:4;b:4"));
    brokers[1].start();
    assert!(eventually(|| route(&names, "T").broker_datas.len() == 2));
    run_admin(names.addr, "updateTopic -t T -c DefaultCluster -o false -a +no.such=1").fails_with("no.such");
    assert_eq!(route(&names, "T").order_topic_conf.as_deref(), Some("a:4;b:4"));
    admin(names.addr, "updateTopic -t T -c DefaultCluster -o false");
    assert_eq!(route(&names, "T").order_topic_conf, None);
    for broker in &brokers {
        let config = broker.client().ok(request::GET_TOPIC_CONFIG, &[("topic", "T")], b"").body;
        assert_eq!(serde_json::from_slice::<serde_json::Value>(&config).unwrap()["order"], false);
    }
}

#[test]
fn a_dedup_key_is_obeyed_on_an_ordinary_topic() {
    let (mut server, grpc) = serve("defaults-dedup", "", &["t", "u"]);
    let send = |client: &mut Client, id: &str, key: Option<&str>, text: &str| {
        let pairs = Vec::from_iter([("UNIQ_KEY", id)].into_iter().chain(key.map(|key| ("DEDUP_KEY", key))));
        client.sent("t", 0, &props(&pairs), text.as_bytes());
    };
    let mut keyed = message("u", "once", |_| ());
    keyed.user_properties.insert("DEDUP_KEY".into(), "order-1".into());
    assert_eq!(grpc.send(&keyed).offset, grpc.send(&keyed).offset);
    assert_eq!(grpc.receive_all(&ask("g", "u"), 1).len(), 1);
    let mut client = server.client();
    for id in ["A", "B"] {
        send(&mut client, id, Some("order-1"), "once");
        send(&mut client, "C", None, "twice");
    }
    let mut client = server.kill_and_start();
    send(&mut client, "D", Some("order-1"), "once");
    send(&mut client, "C", None, "last");
    assert_eq!(texts(&client.pull_all("t", 0, 0, 4)), ["once", "twice", "twice", "last"]);
}

#[test]
fn a_command_that_would_hide_messages_is_refused() {
    let (server, mut client) = Server::start("defaults-commands", "").with_topic("T", 4);
    server.namesrv_client().await_route("T");
    client.ok(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], json!({"groupName": "g"}).to_string().as_bytes());
    client.sent("T", 0, "", b"owed");
    assert_eq!(client.commit("g", "T", 0, 0).code, response::SUCCESS);
    for flag in ["-w 8", "-r 2"] {
        run_admin(server.namesrv, &format!("updateTopic -t T {flag}"))
            .fails_with("consumers would not read all queues");
    }
    run_admin(server.namesrv, "resetOffsetByTime -g g -t T -s 2999-01-01T00:00:00Z").fails_with("lies in the future");
    assert_eq!(client.committed("g", "T", 0), Some(0));
}
