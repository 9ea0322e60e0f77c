//! Routes and the queues of message groups, while NameServers and brokers come and go.
use crate::common::grpc::{Grpc, ON, ask, message, system};
use crate::common::routes::{master, name_server, route};
use crate::common::tool::run_admin;
use crate::common::{Node, test_dir};
use std::collections::BTreeSet;
use uringmq_gateway::api::{Code, ReceiveMessageRequest};
use uringmq_kit::{eventually, free_port};
use uringmq_proto::codes::request;

/// Starts a NameServer and the masters `a` and `b`, with two queues each of the topic `t`. `a` has a gateway.
fn start(name: &str, kind: &str) -> (Node, [Node; 2], Grpc) {
    let dir = test_dir(name);
    let names = name_server(&dir, "names", [127, 0, 0, 1], free_port()).started();
    let brokers = [("a", ON), ("b", "")].map(|(name, more)| {
        let broker = master(&dir, name, &[names.addr.to_string()], more).started();
        broker.client().create_topic_with("t", "2", &format!("+message.type={kind}"));
        broker
    });
    let grpc = Grpc::connect(&brokers[0]);
    grpc.await_route("t", 4);
    (names, brokers, grpc)
}

fn queue_ends(broker: &Node) -> [i64; 2] {
    [0, 1].map(|queue| broker.client().bounds("t", queue).1)
}

/// Sends a message for each of 16 message groups. Returns its status, and its queue if it is on `a`.
fn send_keys(grpc: &Grpc, a: &Node) -> Vec<(Code, Option<usize>)> {
    let send = |key| {
        let before = queue_ends(a);
        let sent = grpc.try_send(&message("t", "x", |system| system.message_group = Some(format!("key-{key}"))));
        let queue = queue_ends(a).into_iter().zip(before).position(|(now, before)| now > before);
        (sent.unwrap().status.unwrap().code(), queue)
    };
    (0..16).map(send).collect()
}

/// Runs `uringmq admin`, and returns its warnings.
fn admin(names: &Node, line: &str) -> String {
    let output = run_admin(names.addr, line);
    output.succeeds();
    output.stderr
}

#[test]
fn a_name_server_that_has_restarted_refuses_no_send_and_moves_no_key() {
    let (mut names, [a, b], grpc) = start("routes-restart", "FIFO");
    let usual = send_keys(&grpc, &a);
    names.kill();
    // `b` stays unregistered.
    b.client().update_config(&format!("namesrvAddr=127.0.0.1:{}", free_port()));
    names.start();
    let assert_usual = || {
        assert_eq!(grpc.route("t").message_queues.len(), 4);
        assert_eq!(send_keys(&grpc, &a), usual);
    };
    assert_usual();
    assert!(eventually(|| route(&names, "t").queue_datas.len() == 1));
    assert_usual();
    // This leaves the NameServer as it is before any broker has registered again.
    names.client().ok(request::DELETE_TOPIC_IN_NAMESRV, &[("topic", "t")], b"");
    assert_usual();
    for broker in [&a, &b] {
        broker.client().delete_topic("t");
    }
    assert!(eventually(|| {
        names.client().ok(request::DELETE_TOPIC_IN_NAMESRV, &[("topic", "t")], b"");
        grpc.route("t").message_queues.iter().any(crate::common::grpc::is_planned)
    }));
}

#[test]
fn a_name_server_that_has_restarted_awaits_its_brokers_before_it_gives_a_route() {
    let (mut names, brokers, _) = start("routes-warm-up", "NORMAL");
    names.kill();
    brokers[1].signal("STOP");
    let begun = std::time::Instant::now();
    names.start();
    assert!(route(&names, "t").queue_datas.len() < 2);
    assert!(begun.elapsed().as_millis() >= 750, "it gave a partial route without waiting");
    brokers[1].signal("CONT");
    assert!(eventually(|| route(&names, "t").queue_datas.len() == 2));
}

#[test]
fn a_message_group_keeps_its_queue_until_its_broker_is_forgotten() {
    let (names, [mut a, mut b], grpc) = start("routes-keys", "FIFO");
    let usual = send_keys(&grpc, &a);
    let refuse_others = |&(code, queue): &(Code, Option<usize>)| (queue.map_or(Code::HaNotAvailable, |_| code), queue);
    let without_b = Vec::from_iter(usual.iter().map(refuse_others));
    assert!(usual.contains(&(Code::Ok, None)) && usual.contains(&(Code::Ok, Some(0))), "{usual:?}");
    assert!(b.stop().success());
    grpc.await_route("t", 2);
    assert_eq!(send_keys(&grpc, &a), without_b);

    a.restart();
    let grpc = Grpc::connect(&a);
    grpc.await_route("t", 2);
    assert_eq!(send_keys(&grpc, &a), without_b, "at a gateway that has never seen the broker");
    b.start();
    grpc.await_route("t", 4);
    assert_eq!(send_keys(&grpc, &a), usual);

    b.kill();
    grpc.await_route("t", 2);
    assert_eq!(send_keys(&grpc, &a), without_b);
    assert!(!a.log().contains("message groups move"));
    admin(&names, "forgetBroker -b b");
    assert!(eventually(|| send_keys(&grpc, &a).iter().all(|(_, queue)| queue.is_some())));
    a.await_log("message groups move");
}

#[test]
fn a_topic_is_forbidden_only_if_no_master_is_missing() {
    let (names, [a, mut b], grpc) = start("routes-unavailable", "NORMAL");
    admin(&names, &format!("updateTopicPerm -b {} -t t -p 4", a.addr));
    let mut from_b = ask("g", "t");
    from_b.message_queue = grpc.route("t").message_queues.pop();
    b.kill();
    let sent = || grpc.try_send(&message("t", "x", |_| {})).unwrap().status.unwrap().code();
    let codes = || [sent(), grpc.try_receive(&from_b).0.code()];
    grpc.await_route("t", 2);
    assert!(eventually(|| codes() == [Code::HaNotAvailable; 2]), "{:?}", codes());
    admin(&names, "forgetBroker -b b");
    assert!(eventually(|| codes() == [Code::Forbidden; 2]), "{:?}", codes());
}

#[test]
fn a_command_that_moves_message_groups_warns() {
    let (names, [a, b], _) = start("routes-warnings", "FIFO");
    let create_on = |broker: &Node| format!("updateTopic -b {} -t new -a +message.type=FIFO", broker.addr);
    for (line, warns) in [
        ("updateTopic -c DefaultCluster -t t --merge -r 4", false),
        ("updateTopic -c DefaultCluster -t t --merge -w 4", true),
        ("updateTopic -c DefaultCluster -t plain", false),
        ("updateTopic -c DefaultCluster -t plain --merge -w 4", false),
        ("updateTopic -c DefaultCluster -t both -a +message.type=FIFO", false),
        (&create_on(&a), false),
        (&create_on(&b), true),
        (&format!("updateTopicPerm -b {} -t t -p 4", b.addr), true),
        ("drain -b b --status", true),
        ("wipeWritePerm -b a", true),
    ] {
        assert_eq!(admin(&names, line).contains("moves message groups"), warns, "{line}");
    }
}

#[test]
fn calls_that_take_turns_reach_every_broker_and_queue() {
    let (_names, brokers, grpc) = start("routes-turns", "NORMAL");
    for _ in 0..8 {
        grpc.send(&message("t", "x", |_| {}));
        grpc.assignments("g", "t");
    }
    assert_eq!(brokers.each_ref().map(queue_ends), [[2, 2]; 2]);
    let mut served = BTreeSet::new();
    for group in ["g", "h"].repeat(40) {
        let received = grpc.receive(&ReceiveMessageRequest { batch_size: 1, ..ask(group, "t") });
        served.extend(received.iter().map(|got| (group, system(got).store_host.clone())));
    }
    assert_eq!(served.len(), 4, "{served:?}");
}
