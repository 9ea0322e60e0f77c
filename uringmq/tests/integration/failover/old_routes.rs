//! A client that keeps its route and its connection is served, whichever role its broker has.
use super::group::Group;
use super::isolated::{OTHER_ADDRESS, is_isolated};
use super::{ALL_ACK, TOPIC, served};
use crate::common::halves::{self, COMMIT};
use crate::common::state::{GroupQueue, assert_success, bodies};
use crate::common::{Client, Pop, Pull, json_frame, send_ext, until};
use crate::failover::state::tables::as_root;
use crate::operating::{Http, PROM};
use crate::security::{ACL, add_user, login};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use uringmq_proto::codes::request::*;
use uringmq_proto::codes::response::{GO_AWAY, NO_PERMISSION, SYSTEM_BUSY};

const READERS: GroupQueue<'_> = GroupQueue { group: "test-group", topic: TOPIC, queue: 0 };

/// Starts an in-sync group whose first broker is the master, and creates the test topic.
pub(super) fn start(name: &str, brokers: usize, more: &str) -> Group {
    let group = Group::start(name, brokers, &format!("{PROM}{ALL_ACK}\n{more}"));
    group.in_sync(&Vec::from_iter(1..=brokers as i64));
    group.client_of_master().create_topic(TOPIC, 3);
    group
}

#[test]
fn a_slave_forwards_every_kind_of_write() {
    let group = start("forward-kinds", 2, "slaveReadEnable=false\nmessageDelayLevel=1s");
    let (master, slave) = (&mut group.brokers[0].client(), &mut group.brokers[1].client());
    // The master must learn the subscription from a heartbeat that the slave received before it began to forward this
    // client's requests.
    slave.heartbeat(READERS.group, TOPIC, ("TAG", "*"), "CONSUME_FROM_FIRST_OFFSET");
    let held = slave.ask_pull(&Pull::at(TOPIC, 0, 0).of(""));
    group.brokers[1].client().ask(SEND_MESSAGE_V2, 2, &send_ext(TOPIC, "0", "", "0"), b"one-way");
    let first = slave.pulled(held).messages.remove(0);
    assert_eq!(slave.send_batch(TOPIC, 0, &[(b"a", ""), (b"b", "")]).code, 0);
    assert_eq!(bodies(master, TOPIC), ["one-way", "a", "b"]);

    assert_success("commit", READERS.commit(slave, 2));
    assert_eq!([READERS.offset(slave), READERS.offset(master)], [Some(2); 2]);
    assert!(READERS.lock(slave, "first") && !READERS.lock(master, "second"));
    slave.ok(UNLOCK_BATCH_MQ, &[], &READERS.lock_body("first"));
    assert!(READERS.lock(master, "second"));

    let popped = slave.pop_all(&Pop::of(TOPIC, "poppers"), 3);
    let renewed = slave.change_invisible("poppers", &popped[0], 60_000);
    slave.acked("poppers", &renewed);
    let offset = first.phy_offset.to_string();
    let fields = [("offset", &*offset), ("group", READERS.group), ("delayLevel", "1"), ("maxReconsumeTimes", "16")];
    slave.ok(CONSUMER_SEND_MSG_BACK, &fields, b"");
    until("the retry", || (master.bounds("%RETRY%test-group", 0).1 == 1).then_some(()));
    let forwarded = Http::of(&group.brokers[1]).metric("uringmq_replication_forwarded_requests_total", &[]);
    assert!(forwarded >= Some(11.0), "{forwarded:?}");
    group.no_panic();
}

#[test]
fn a_transaction_is_checked_and_ended_through_a_slave() {
    let group = start("forward-checks", 2, "transactionCheckInterval=500\ntransactionTimeOut=100");
    let producer = &mut group.brokers[1].client();
    halves::join(producer, "producers");
    halves::send_half(producer, TOPIC, 0, "producers", "key", &[]);
    let (half, _) = halves::next_check(producer);
    assert_success("commit", halves::try_end(producer, "producers", &half, COMMIT, true));
    assert_eq!(group.brokers[0].client().bounds(TOPIC, 0), (0, 1));
}

#[test]
fn the_master_authorizes_the_original_client() {
    if !is_isolated("failover::old_routes::the_master_authorizes_the_original_client") {
        return;
    }
    let _root = as_root();
    let group = start("forward-access", 2, &format!("{ACL}bindAddress=0.0.0.0"));
    let (master, slave) =
        (group.brokers[0].addr, SocketAddr::new(OTHER_ADDRESS.parse().unwrap(), group.brokers[1].addr.port()));
    let root = &mut group.brokers[0].client();
    add_user(root, "remote", &[&format!("Topic:{TOPIC} Pub {OTHER_ADDRESS}")]);
    add_user(root, "local", &[&format!("Topic:{TOPIC} Pub 127.0.0.1")]);
    let codes = |broker| ["remote", "local"].map(|user| login(broker, user).send(TOPIC, 0, "", b"x").code);
    assert_eq!([codes(slave), codes(master)], [[0, NO_PERMISSION], [NO_PERMISSION, 0]]);

    let claim = login(master, "remote").call(FORWARD_FOR_CLIENT, &[("clientAddress", &slave.to_string())], b"");
    let unsigned = json_frame(SEND_MESSAGE_V2, 1, 0, &send_ext(TOPIC, "0", "", "0"), b"x");
    assert_eq!([claim.code, root.call(FORWARDED_REQUEST, &[], &unsigned).code], [NO_PERMISSION; 2]);
}

#[test]
fn a_request_takes_one_hop_at_most_and_fails_without_a_master() {
    let mut group = start("forward-limits", 2, "");
    let slave = &mut group.brokers[1].client();
    let send = json_frame(SEND_MESSAGE_V2, 1, 0, &send_ext(TOPIC, "0", "", "0"), b"x");
    assert_eq!(slave.call(FORWARDED_REQUEST, &[], &send).code, GO_AWAY);
    assert!(slave.call(FORWARDED_REQUEST, &[], &send[..20]).remark.unwrap().contains("not a whole frame"));
    group.servers[0].kill();
    group.brokers[0].kill();
    assert_eq!(slave.send(TOPIC, 0, "", b"x").code, SYSTEM_BUSY);
}

/// Sends numbered messages on one connection, eight at a time, and returns the acknowledged bodies. Sends may fail only
/// just after a slow response, because brokers limit their waits and the machine may be overloaded.
fn send_until(mut client: Client, queue: usize, is_over: &AtomicBool) -> Vec<Vec<u8>> {
    let mut last_slow = None;
    let (mut stored, queue) = (Vec::new(), queue.to_string());
    for window in (0..1_000_000).take_while(|_| !is_over.load(Ordering::Relaxed)) {
        let (begun, bodies) = (std::time::Instant::now(), (0..8).map(|n| (window * 8 + n).to_string().into_bytes()));
        let ext = send_ext(TOPIC, &queue, "", "0");
        let mut asked = Vec::from_iter(bodies.map(|body| (client.ask(SEND_MESSAGE_V2, 0, &ext, &body), body)));
        for _ in 0..8 {
            let response = client.receive().expect("the connection stays open");
            if begun.elapsed().as_secs() >= 1 {
                last_slow = Some(std::time::Instant::now());
            }
            let was_slow = last_slow.is_some_and(|at| at.elapsed().as_secs() < 10);
            assert!(response.code == 0 || was_slow, "{response:?}");
            asked.retain(|(opaque, _)| *opaque != response.opaque || response.code == 0);
        }
        stored.extend(asked.into_iter().map(|(_, body)| body));
        std::thread::sleep(std::time::Duration::from_millis(10));
    }
    stored
}

/// Each of `brokers` has a producer while `faults` runs. Every message must be stored once, and in order.
fn assert_unnoticed(group: &mut Group, brokers: &[usize], faults: impl FnOnce(&mut Group) + Send) {
    let is_over = &AtomicBool::new(false);
    let clients = Vec::from_iter(brokers.iter().map(|index| (*index, group.brokers[*index].client())));
    let sent = std::thread::scope(|scope| {
        let producers = Vec::from_iter(clients.into_iter().map(|(queue, mut client)| {
            client.bounds(TOPIC, 0);
            scope.spawn(move || send_until(client, queue, is_over))
        }));
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| faults(group)));
        is_over.store(true, Ordering::Relaxed);
        outcome.map(|()| Vec::from_iter(producers.into_iter().map(|producer| producer.join().unwrap()))).unwrap()
    });
    for (queue, sent) in brokers.iter().zip(sent) {
        let (mut stored, acknowledged) =
            (served(&mut group.client_of_master(), *queue as i32), BTreeSet::from_iter(&sent));
        stored.retain(|body| acknowledged.contains(body));
        assert!(!sent.is_empty() && stored == sent, "queue {queue}: {} of {}", stored.len(), sent.len());
    }
    group.no_panic();
}

#[test]
fn elections_keep_connections_order_and_registrations() {
    let mut group = start("roles-elections", 3, "minInSyncReplicas=2");
    let mut consumer = group.brokers[1].client();
    consumer.heartbeat(READERS.group, TOPIC, ("TAG", "*"), "CONSUME_FROM_FIRST_OFFSET");
    assert_unnoticed(&mut group, &[0, 1, 2], |group| {
        let mut name_server = group.servers[1].client();
        for next in [1, 2, 0, 1] {
            group.elect(next);
            until("a full SyncStateSet", || {
                let route = name_server.ok(
                    GET_ROUTEINFO_BY_TOPIC,
                    &[("topic", TOPIC), ("acceptStandardJsonOnly", "true")],
                    b"",
                );
                assert!(String::from_utf8_lossy(&route.body).contains("\"0\":"), "the route has no master");
                (group.set().len() == 3).then_some(())
            });
        }
    });
    consumer.ok(GET_CONSUMER_LIST_BY_GROUP, &[("consumerGroup", READERS.group)], b"");
    assert_eq!(consumer.pull(&Pull::at(TOPIC, 0, 0).of("")).code, 0);
}

#[test]
fn a_stopping_master_hands_over_and_a_stopping_slave_leaves_the_set() {
    let mut group = start("roles-stops", 3, "checkSyncStateSetPeriod=600000");
    assert_unnoticed(&mut group, &[2], |group| {
        assert!(group.brokers[1].stop().success());
        group.in_sync(&[1, 3]);
        assert!(group.brokers[0].stop().success());
        assert!(group.brokers[0].log().contains("resigned as master"), "{}", group.brokers[0].log());
        group.in_sync(&[3]);
    });
}

#[test]
fn a_master_hands_over_to_a_replica_that_has_joined_since_its_last_periodic_heartbeat() {
    let mut group = start("roles-joiner", 2, "brokerHeartbeatInterval=200000\ncontrollerHeartBeatTimeoutMills=600000");
    assert!(group.brokers[0].stop().success());
    assert!(!group.brokers[0].log().contains("failed to resign"), "{}", group.brokers[0].log());
    group.in_sync(&[2]);
}

#[test]
fn a_master_serves_again_if_no_election_follows_prepare_hand_over() {
    let group = start("roles-no-election", 2, "");
    group.brokers[0].client().ok(PREPARE_HAND_OVER, &[], b"");
    let mut slave = group.brokers[1].client();
    until("a forwarded send", || (slave.send(TOPIC, 0, "", b"x").code == 0).then_some(()));
    assert_eq!(group.master().0, 0);
}
