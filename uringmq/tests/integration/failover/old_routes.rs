//! A client that keeps its route and its connection is served, whichever role its broker has.
use super::unnoticed::assert_unnoticed;
use super::{TOPIC, served};
use crate::common::group::{ALL_ACK, CONTROLLER, Group, NAME_SERVER};
use crate::common::halves::{self, COMMIT};
use crate::common::http::{Http, PROM};
use crate::common::isolated::{OTHER_ADDRESS, is_isolated};
use crate::common::security::{ACL, add_user, as_acl_super_user, login};
use crate::common::state::{GroupQueue, ONE_WAY, assert_success, bodies};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use uringmq_kit::frames::json_frame;
use uringmq_kit::{Client, Pop, Pull, send_ext, until, wait_for};
use uringmq_proto::codes::request::*;
use uringmq_proto::codes::response::{
    GO_AWAY, NO_PERMISSION, SERVICE_NOT_AVAILABLE, SUCCESS, SYSTEM_BUSY, SYSTEM_ERROR,
};
use uringmq_security::Transport;

const READERS: GroupQueue<'_> = GroupQueue { group: "test-group", topic: TOPIC, queue: 0 };

/// Starts an in-sync group whose first broker is the master, and creates the test topic.
pub(super) fn start(name: &str, brokers: usize, more: &str) -> Group {
    let group = Group::synced(name, brokers, &format!("{PROM}{ALL_ACK}\n{more}"));
    group.client_of_master().create_topic(TOPIC, 3);
    group
}

#[test]
fn a_slave_forwards_every_kind_of_write() {
    let group = start("forward-kinds", 2, "slaveReadEnable=false\nmessageDelayLevel=1s");
    let (master, slave) = (&mut group.brokers[0].client(), &mut group.brokers[1].client());
    // The master must learn the subscription from a heartbeat that the slave received before it began to forward this
    // client's requests.
    slave.subscribe(READERS.group, TOPIC);
    let held = slave.ask_pull(&Pull::at(TOPIC, 0, 0).of(""));
    group.brokers[1].client().ask(SEND_MESSAGE_V2, ONE_WAY, &send_ext(TOPIC, "0", "", "0"), b"one-way");
    let first = slave.pulled(held).messages.remove(0);
    assert_eq!(slave.send_batch(TOPIC, 0, &[(b"a", ""), (b"b", "")]).code, SUCCESS);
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
    wait_for("the retry", || master.bounds("%RETRY%test-group", 0).1 == 1);
    let forwarded = Http::of(&group.brokers[1]).metric("uringmq_replication_forwarded_requests_total", &[]);
    assert!(forwarded >= Some(11.0), "{forwarded:?}");
    group.no_panic();
}

/// Without the kernel's probes, a link that a firewall has forgotten would hold its client's requests for minutes.
#[test]
fn a_slave_probes_its_idle_links_to_the_master() {
    const KEEP_ALIVE_TIMER: &str = "02:";
    let group = start("forward-probes", 2, "");
    let port = format!(":{:04X}", group.brokers[0].addr.port());
    let probed = || {
        let sockets = std::fs::read_to_string("/proc/net/tcp").unwrap();
        let rows = sockets.lines().map(|line| Vec::from_iter(line.split_whitespace()));
        rows.filter(|row| row[2].ends_with(&port) && row[5].starts_with(KEEP_ALIVE_TIMER)).count()
    };
    let mut clients = Vec::from_iter((0..20).map(|_| group.brokers[1].client()));
    for client in &mut clients {
        client.sent(TOPIC, 0, "", b"forwarded");
    }
    wait_for("a timer on each link", || probed() >= clients.len());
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
    let _root = as_acl_super_user();
    let group = start("forward-access", 2, &format!("{ACL}bindAddress=0.0.0.0"));
    let (master, slave) =
        (group.brokers[0].addr, SocketAddr::new(OTHER_ADDRESS.parse().unwrap(), group.brokers[1].addr.port()));
    let root = &mut group.brokers[0].client();
    add_user(root, "remote", &[&format!("Topic:{TOPIC} Pub {OTHER_ADDRESS}")]);
    add_user(root, "local", &[&format!("Topic:{TOPIC} Pub 127.0.0.1")]);
    let codes = |broker| ["remote", "local"].map(|user| login(broker, user).send(TOPIC, 0, "", b"x").code);
    assert_eq!([codes(slave), codes(master)], [[SUCCESS, NO_PERMISSION], [NO_PERMISSION, SUCCESS]]);

    let claim = login(master, "remote").call(FORWARD_FOR_CLIENT, &[("clientAddress", &slave.to_string())], b"");
    let unsigned = json_frame(SEND_MESSAGE_V2, 1, 0, &send_ext(TOPIC, "0", "", "0"), b"x");
    assert_eq!([claim.code, root.call(FORWARDED_REQUEST, &[], &unsigned).code], [NO_PERMISSION; 2]);
}

#[test]
fn a_user_has_one_rate_at_the_master_and_through_a_slave() {
    let _root = as_acl_super_user();
    let group = start("forward-user-rate", 2, &format!("{ACL}sendRateByUser=alice:1"));
    let (master, slave) = (&group.brokers[0], &group.brokers[1]);
    add_user(&mut master.client(), "alice", &[&format!("Topic:{TOPIC} Pub")]);
    assert_eq!(login(slave.addr, "alice").send_batch(TOPIC, 0, &[(&b"x"[..], ""); 1000]).code, SUCCESS);
    for broker in [master, slave] {
        let refused = login(broker.addr, "alice").send(TOPIC, 0, "", b"x");
        assert!(refused.code == SYSTEM_BUSY && refused.remark.contains("user alice is over"), "{refused:?}");
    }
    slave.client().sent(TOPIC, 0, "", b"another user");
    let counted = |broker| Http::of(broker).metric("uringmq_user_sent_messages_total", &[("username", "alice")]);
    assert_eq!([counted(master), counted(slave)], [Some(1000.0), None]);
}

#[test]
fn a_request_takes_one_hop_at_most_and_fails_without_a_master() {
    let mut group = start("forward-limits", 2, "");
    let slave = &mut group.brokers[1].client();
    let send = json_frame(SEND_MESSAGE_V2, 1, 0, &send_ext(TOPIC, "0", "", "0"), b"x");
    assert_eq!(slave.call(FORWARDED_REQUEST, &[], &send).code, GO_AWAY);
    assert!(slave.call(FORWARDED_REQUEST, &[], &send[..20]).remark.unwrap().contains("not a whole frame"));
    group.servers[CONTROLLER].kill();
    group.brokers[0].kill();
    assert_eq!(slave.send(TOPIC, 0, "", b"x").code, SYSTEM_BUSY);
}

/// Clients retry at once, and the other slaves may still be connected to the dying master. Without a controller, no
/// successor ends the slave's wait.
#[test]
fn a_write_that_a_dying_master_took_fails_only_after_a_wait_for_its_successor() {
    let mut group = start("forward-lost", 2, "");
    let client = &mut group.brokers[1].client();
    client.sent(TOPIC, 0, "", b"opens the link");
    group.servers[CONTROLLER].kill();
    group.brokers[0].signal("STOP");
    client.ask(SEND_MESSAGE_V2, 0, &send_ext(TOPIC, "0", "", "0"), b"lost");
    let forwarded = || Http::of(&group.brokers[1]).metric("uringmq_replication_forwarded_requests_total", &[]);
    wait_for("the send is forwarded", || forwarded() == Some(2.0));

    let before_death = Instant::now();
    group.brokers[0].kill();
    let response = client.receive().unwrap();
    assert_eq!(response.code, SYSTEM_ERROR, "{:?}", response.remark);
    assert!(before_death.elapsed() >= Duration::from_secs(1), "failed after {:?}", before_death.elapsed());
}

/// The slave's `END_POPS` is one of its first calls on the link, and the sends are the client's first requests. The
/// paused master responds to them while all are awaited.
#[test]
fn a_stopping_slave_does_not_relay_the_response_to_its_own_request() {
    let group = start("forward-opaques", 2, "");
    let (master, slave) = (&group.brokers[0], &group.brokers[1]);
    let client = &mut slave.client();
    client.ask_pop(&Pop::of(TOPIC, "poppers").held());
    master.client().await_polling(TOPIC, "poppers", -1, 1);
    master.signal("STOP");
    for _ in 0..8 {
        client.ask(SEND_MESSAGE_V2, 0, &[], b"no header");
    }
    let forwarded = || Http::of(slave).metric("uringmq_replication_forwarded_requests_total", &[]);
    wait_for("the sends are forwarded", || forwarded() == Some(9.0));
    slave.signal("TERM");
    slave.await_log("stopped clean");
    // No event shows that `END_POPS` is sent. The result must be the same at any time.
    std::thread::sleep(Duration::from_millis(300));
    master.signal("CONT");
    let responses = std::iter::from_fn(|| client.receive()).filter(|got| got.flag & 1 != 0);
    let codes = Vec::from_iter(responses.map(|response| response.code));
    assert!(codes.len() == 9 && !codes.contains(&SUCCESS), "{codes:?}");
}

#[test]
fn elections_keep_connections_order_and_registrations() {
    let mut group = start("roles-elections", 3, "minInSyncReplicas=2");
    let mut consumer = group.brokers[1].client();
    consumer.subscribe(READERS.group, TOPIC);
    let mut name_server = group.servers[NAME_SERVER].client();
    assert_unnoticed(&mut group, &[0, 1, 2], [1, 2, 0, 1], |group, next| {
        // The controller refuses until the replica has caught up with the previous change.
        let id = group.id_of(next);
        let begun = until("the election", || {
            let asked = Instant::now();
            (group.designate(id).code == SUCCESS).then_some(asked)
        });
        wait_for("a full SyncStateSet", || {
            let route =
                name_server.ok(GET_ROUTEINFO_BY_TOPIC, &[("topic", TOPIC), ("acceptStandardJsonOnly", "true")], b"");
            assert!(String::from_utf8_lossy(&route.body).contains("\"0\":"), "the route has no master");
            group.set().len() == 3
        });
        begun
    });
    consumer.ok(GET_CONSUMER_LIST_BY_GROUP, &[("consumerGroup", READERS.group)], b"");
    assert_eq!(consumer.pull(&Pull::at(TOPIC, 0, 0).of("")).code, SUCCESS);
}

/// A TLS connection does not survive the restart. The election is repeated until it finds a send waiting.
#[test]
fn a_promoted_slave_refuses_the_waiting_send_of_a_tls_client() {
    const SENDS_MAX: usize = 1_000_000;
    let group = start("roles-tls", 2, "");
    let tls = Transport::for_client(None, true).unwrap();
    // The versions of the Java clients 5.3.2 and 5.3.1.
    for (version, code) in [(477, GO_AWAY), (475, SERVICE_NOT_AVAILABLE)] {
        let refused = until(&format!("a refusal with code {code}"), || {
            let (master, epoch) = group.master();
            let mut client = Client::connect_with(group.brokers[1 - master].addr, &tls).ok()?;
            client.version = Some(version);
            let sends = std::thread::spawn(move || {
                let bodies = (0..SENDS_MAX).map(|n| format!("{epoch}-{n}").into_bytes());
                let mut sends = bodies.map_while(|body| Some((client.try_send(TOPIC, 0, &body)?, body)));
                sends.find(|(sent, _)| sent.code == code && sent.remark.ends_with("the broker is stopping"))
            });
            group.elect(1 - master);
            let refused = sends.join().unwrap();
            group.await_take_over();
            group.in_sync(&[1, 2]);
            refused.map(|(_, body)| body)
        });
        assert!(!served(&mut group.client_of_master(), 0).contains(&refused), "a refused send was stored");
    }
    group.no_panic();
}

#[test]
fn a_stopping_master_hands_over_and_a_stopping_slave_leaves_the_set() {
    let mut group = start("roles-stops", 3, "checkSyncStateSetPeriod=600000");
    assert_unnoticed(&mut group, &[2], [(1, vec![1, 3]), (0, vec![3])], |group, (index, remaining)| {
        let begun = Instant::now();
        assert!(group.brokers[index].stop().success());
        group.in_sync(&remaining);
        begun
    });
    group.brokers[0].await_log("resigned as master");
}

#[test]
fn a_master_hands_over_to_a_replica_that_has_joined_since_its_last_periodic_heartbeat() {
    let mut group = start("roles-joiner", 2, "brokerHeartbeatInterval=200000\ncontrollerHeartBeatTimeoutMills=600000");
    group.brokers[0].await_log("added a caught-up replica");
    assert!(group.brokers[0].stop().success());
    assert!(!group.brokers[0].log().contains("failed to resign"), "{}", group.brokers[0].log());
    group.in_sync(&[2]);
}

#[test]
fn a_master_serves_again_if_no_election_follows_prepare_hand_over() {
    let group = start("roles-no-election", 2, "");
    group.brokers[0].client().ok(PREPARE_HAND_OVER, &[], b"");
    let mut slave = group.brokers[1].client();
    wait_for("a forwarded send", || slave.send(TOPIC, 0, "", b"x").code == SUCCESS);
    assert_eq!(group.master().0, 0);
}
