//! `SEND_OK` means that the message survives.
use crate::common::group::{Group, NEVER_SHRINKS};
use crate::common::tool::run_admin;
use crate::common::{Pair, Server, WAITING};
use uringmq_kit::eventually;
use uringmq_proto::codes::{request, response};

#[test]
fn a_lone_broker_syncs_before_it_acknowledges() {
    for (settings, mode) in [("", "SYNC_FLUSH"), ("flushDiskType=ASYNC_FLUSH", "ASYNC_FLUSH")] {
        let server = Server::start("defaults-sync", settings);
        let config = server.client().text(request::GET_BROKER_CONFIG, &[]);
        assert!(config.lines().any(|line| line == format!("flushDiskType={mode}")), "{config}");
    }
}

#[test]
fn either_key_alone_waits_for_a_slave() {
    for (settings, waits) in [
        ("brokerRole=SYNC_MASTER", true),
        ("inSyncReplicas=2", true),
        ("brokerRole=SYNC_MASTER\ninSyncReplicas=1", false),
        ("brokerRole=ASYNC_MASTER\ninSyncReplicas=2", false),
    ] {
        let mut pair = Pair::start("defaults-pair", "", &format!("{settings}\nslaveTimeout=500"));
        let mut client = pair.master.client_with_topic("T", 1);
        assert!(eventually(|| client.send("T", 0, "", b"copied").code == response::SUCCESS), "{settings}");
        pair.slave.kill();
        let code = client.send("T", 0, "", b"alone").code;
        let is_unconfirmed = [response::FLUSH_SLAVE_TIMEOUT, response::SLAVE_NOT_AVAILABLE].contains(&code);
        assert!(if waits { is_unconfirmed } else { code == response::SUCCESS }, "{settings}: {code}");
    }
}

#[test]
fn a_command_fails_if_its_send_is_not_confirmed() {
    let server = Server::start("defaults-produce", "brokerRole=SYNC_MASTER\nslaveTimeout=100");
    server.client().try_create_topic("T", 1);
    server.namesrv_client().await_route("T");
    for line in ["produce -t T x", "sendMessage -t T -p x"] {
        run_admin(server.namesrv, line).fails_with("could not confirm it");
    }
}

#[test]
fn a_send_that_a_failover_could_discard_gets_an_error() {
    let mut group = Group::synced("defaults-controller", 2, &format!("{NEVER_SHRINKS}\nslaveTimeout=1000"));
    let mut client = group.client_with_topic("T", 1);
    assert!(eventually(|| client.send("T", 0, "", b"safe").code == response::SUCCESS));
    group.brokers[1].signal("STOP");
    let sent = client.send("T", 0, "", b"unconfirmed");
    assert!(sent.is_unconfirmed(), "{sent:?}");
    group.brokers[0].kill();
    group.brokers[1].signal("CONT");
    group.await_other_master(0);
    assert_eq!(group.client_of_master().await_body("T", 0, 0, b"safe"), 0);
}

#[test]
fn a_written_single_copy_holds_in_controller_mode() {
    let group = Group::synced("defaults-one-copy", 2, &format!("{NEVER_SHRINKS}\ninSyncReplicas=1"));
    let mut client = group.client_with_topic("T", 1);
    group.brokers[1].signal("STOP");
    client.sent("T", 0, "", b"alone");
}

/// A master with a slave syncs apart from its writes. A roll to the next segment must not wait behind such a sync.
#[test]
fn sends_that_fill_segments_faster_than_they_are_synced_are_all_acknowledged() {
    let pair = Pair::start("defaults-rolls", "", WAITING);
    let mut client = pair.master.client_with_topic("T", 1);
    client.sent("T", 0, "", b"once the slave follows");
    for _ in 0..10 {
        (0..12).for_each(|_| client.ask_send("T", 0, "", &vec![7; 700_000]));
        (0..12).for_each(|_| assert_eq!(client.receive().unwrap().code, response::SUCCESS));
    }
}
