//! A slave follows a master that is slow, or that listens on only one address of its name.
use super::{TOPIC, pulled};
use crate::common::Pair;
use crate::common::hosts::Hosts;
use std::net::SocketAddr;
use std::time::Duration;
use uringmq_kit::{Relay, wait_for};
use uringmq_proto::codes::request;

/// Longer than Apache's slave waits for a response.
const DELAY: Duration = Duration::from_secs(4);

/// A pair whose slave learns the master's addresses only from [`start_slave`].
fn unregistered(name: &str, of_master: &str) -> Pair {
    let mut pair = Pair::new(name, "enableSlaveActingMaster=true\nhaSendHeartbeatInterval=200", of_master);
    pair.master.set("namesrvAddr=", "#namesrvAddr=");
    pair
}

fn start_slave(pair: &mut Pair, host: &str, broker_port: u16) {
    pair.slave.start();
    let (ha, broker) = (format!("{host}:{}", pair.master.addr.port() + 1), format!("{host}:{broker_port}"));
    pair.slave.client().ok(
        request::EXCHANGE_BROKER_HA_INFO,
        &[("masterHaAddress", &ha), ("masterAddress", &broker)],
        b"",
    );
}

/// Asserts that the slave replicates when it starts empty, and again when it restarts with a log that it must compare
/// with the master's. The second time, it queries the master at `broker_port`.
fn follows_twice(pair: &mut Pair, host: &str, broker_port: u16) {
    pair.master.start();
    let (mut client, direct) = (pair.master.client(), pair.master.addr.port());
    client.create_topic(TOPIC, 1);
    client.sent(TOPIC, 0, "", b"first");
    start_slave(pair, host, direct);
    pulled(&pair.slave, 0, 0, 1);
    assert!(pair.slave.stop().success());

    client.sent(TOPIC, 0, "", b"second");
    client.create_topic("later", 1);
    start_slave(pair, host, broker_port);
    assert_eq!(pulled(&pair.slave, 0, 1, 2)[0].body, b"second");
    let mut slave = pair.slave.client();
    wait_for("the new topic", || slave.has_topic("later"));
}

/// A relay that delays the first response on each connection.
fn delaying_relay(server: SocketAddr) -> Relay {
    Relay::with(server, |passage| {
        let responses = || {
            std::thread::sleep(DELAY);
            passage.forward_responses()
        };
        passage.both_ways(|| passage.forward_requests(), responses)
    })
}

/// The response delay exceeds `haHousekeepingInterval`, so the master also closes the waiting slave's idle HA
/// connection.
#[test]
fn a_slow_master_is_followed() {
    let mut pair = unregistered("replication-slow", "haHousekeepingInterval=3000");
    let relay = delaying_relay(pair.master.addr);
    follows_twice(&mut pair, "127.0.0.1", relay.address.port());
}

/// The resolver sorts 127.0.0.1 first, so that is the dead address.
#[test]
fn a_master_is_reached_at_the_second_address_of_its_name() {
    let mut pair = unregistered("replication-two-addresses", "bindAddress=127.0.0.2");
    let Some(hosts) = Hosts::new(&pair.slave.dir) else { return };
    hosts.set_entries("127.0.0.1 master.test\n127.0.0.2 master.test");
    pair.slave.through = hosts.wrapper();
    pair.master.addr.set_ip([127, 0, 0, 2].into());
    let port = pair.master.addr.port();
    follows_twice(&mut pair, "master.test", port);
}
