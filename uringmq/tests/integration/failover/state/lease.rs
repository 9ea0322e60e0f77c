//! A master acknowledges only while the controller or all members renew its lease. These groups run without
//! `allAckInSyncStateSet`, so that nothing else stops it.
use super::next_master;
use crate::common::group::{CONTROLLER, Group};
use crate::common::http::{Http, PROM};
use crate::common::state::{GroupQueue, LOG_ONLY, assert_not_replicated, assert_success, queue_count};
use crate::common::workloads::tables::READERS;
use std::io::Write;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use uringmq_kit::{Client, Relay, frames, wait_for};
use uringmq_proto::codes::response;

const LEASE: Duration = Duration::from_secs(5);

fn settings() -> String {
    // Sends then wait for nothing but the lease.
    format!(
        "{PROM}{LOG_ONLY}\nallAckInSyncStateSet=false\nhaSendHeartbeatInterval=1000\ncontrollerHeartBeatTimeoutMills={}",
        LEASE.as_millis()
    )
}

/// A broker's only path to the controller, so that a test can partition them.
fn relay_to(controller: SocketAddr) -> Relay {
    Relay::with(controller, move |passage| {
        let shown = passage.client.local_addr()?;
        let responses = || loop {
            let frame = frames::read(&passage.server)?;
            (&passage.client).write_all(&frames::with_address(&frame, controller, shown))?;
        };
        passage.both_ways(|| passage.forward_requests(), responses)
    })
}

fn prepare(group: &Group) -> Client {
    group.in_sync(&[1, 2]);
    let mut client = group.client_with_topic(READERS.topic, 2);
    client.subscribe(READERS.group, READERS.topic);
    assert!(READERS.lock(&mut client, "first"));
    client.sent(READERS.topic, 0, "", b"first");
    client.update_config("slaveTimeout=100");
    client
}

fn await_service(client: &mut Client, serves: bool) {
    let what = if serves { "an acknowledged send" } else { "the end of the lease" };
    wait_for(what, || (client.send(READERS.topic, 1, "", b"probe").code == response::SUCCESS) == serves);
}

fn assert_acknowledges_nothing(client: &mut Client) {
    assert_ne!(client.send(READERS.topic, 0, "", b"refused").code, response::SUCCESS);
    assert_eq!(client.bounds(READERS.topic, 0), (0, 1));
    assert_not_replicated("create a topic", client.try_create_topic("Created", 1));
    assert_not_replicated("commit", READERS.commit(client, 1));
    assert!(!READERS.lock(client, "first"), "a renewal");
    assert!(!GroupQueue { queue: 1, ..READERS }.lock(client, "first"), "a new lock");
}

#[test]
fn a_master_that_is_cut_off_from_the_controller_and_replaced_stops_acknowledging() {
    let mut group = Group::start("state-lease-deposed", 0, "");
    let relay = relay_to(group.servers[CONTROLLER].addr);
    for more in [format!("{}\ncontrollerAddr={}", settings(), relay.address), settings()] {
        group.set_more(&more);
        group.add();
    }
    let mut deposed = prepare(&group);
    group.await_copy(1, 0);
    let (_, epoch) = group.master();
    relay.cut();
    let mut client = next_master(&group, epoch);
    await_service(&mut deposed, false);
    assert_acknowledges_nothing(&mut deposed);
    assert_eq!(Http::of(&group.brokers[0]).get("/readyz"), (503, "the master's lease has ended\n".to_owned()));
    assert!(!READERS.lock(&mut client, "second"));

    relay.restore();
    group.in_sync(&[1, 2]);
    for broker in &group.brokers {
        let client = &mut broker.client();
        let mut state = || (queue_count(client, "Created"), READERS.offset(client));
        wait_for("the undone changes", || state() == (None, None));
    }
    group.no_panic();
}

#[test]
fn without_a_controller_the_lease_lasts_while_all_members_report() {
    let mut group = Group::start("state-lease-members", 2, &settings());
    let mut client = prepare(&group);
    group.servers[CONTROLLER].kill();
    let killed = Instant::now();
    wait_for("the end of the controller's lease", || killed.elapsed() > LEASE);
    await_service(&mut client, true);
    assert_success("create a topic", client.try_create_topic("Served", 1));
    assert!(READERS.lock(&mut client, "first"));

    group.brokers[1].signal("STOP");
    await_service(&mut client, false);
    assert_acknowledges_nothing(&mut client);
    group.brokers[1].signal("CONT");
    await_service(&mut client, true);

    group.brokers[1].kill();
    await_service(&mut client, false);
    group.servers[CONTROLLER].start();
    await_service(&mut client, true);
    group.no_panic();
}
