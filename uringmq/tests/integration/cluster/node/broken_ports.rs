//! Two nodes serve while a port of the third takes no packets. Each test runs in a network namespace of its own.
//! [`super`] explains the hosts and the notation `@1`.
use super::{BROKER_PORT, CONTROLLER_PORT, FIRST, Hosts, REPLICATION_PORT, next_host};
use crate::common::http::Http;
use crate::common::isolated::{is_isolated, run};
use crate::common::tool::Run;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::collections::BTreeSet;
use std::process::Command;
use uringmq_kit::{Client, send_ext, stays, until, wait_for};
use uringmq_proto::codes::request::{CONTROLLER_GET_METADATA_INFO, SEND_MESSAGE_V2};
use uringmq_proto::codes::response;

/// Starts three nodes, unless this process has had the test run in a namespace.
fn isolated(test: &str) -> Option<Hosts> {
    if !is_isolated(&format!("cluster::node::broken_ports::{test}")) {
        return None;
    }
    // Local addresses are otherwise looked up before any other rule.
    run(&["ip", "rule", "add", "pref", "100", "lookup", "local"]);
    run(&["ip", "rule", "del", "pref", "0"]);
    let mut hosts = Hosts::new(test);
    hosts.start(&FIRST);
    hosts.check();
    Some(hosts)
}

/// Adds or deletes a routing rule that drops TCP (protocol 6) packets to this port. `verb` is `add` or `del`.
fn drop_packets(hosts: &Hosts, verb: &str, host: u8, port: u16) {
    let line = hosts.expand(&format!("ip rule {verb} pref 10 to @{host} ipproto 6 dport {port} blackhole"));
    run(&Vec::from_iter(line.split(' ')));
}

fn leads(hosts: &Hosts, host: u8) -> bool {
    let mut controller = Client::connect(hosts.expand(&format!("@{host}:9877")).parse().unwrap());
    controller.ok(CONTROLLER_GET_METADATA_INFO, &[], b"").get("isLeader") == Some("true")
}

/// How often the nodes have logged these words.
fn count(hosts: &Hosts, words: &str) -> usize {
    FIRST.iter().map(|host| hosts.log(*host).matches(words).count()).sum()
}

#[test]
fn a_controller_that_nobody_reaches_deposes_nobody() {
    let Some(mut hosts) = isolated("a_controller_that_nobody_reaches_deposes_nobody") else { return };
    let elections = count(&hosts, "master elected");
    let leader = until("a leader", || FIRST.into_iter().find(|host| leads(&hosts, *host)));

    let follower = next_host(leader);
    let campaigns = |hosts: &Hosts| hosts.log(follower).matches("campaigning").count();
    let earlier = campaigns(&hosts);
    drop_packets(&hosts, "add", follower, CONTROLLER_PORT);
    hosts.await_log(follower, "broker heartbeat timed out");
    hosts.send();
    assert_eq!(campaigns(&hosts), earlier, "{}", hosts.log(follower));
    drop_packets(&hosts, "del", follower, CONTROLLER_PORT);
    hosts.check();

    let leader = until("a leader", || FIRST.into_iter().find(|host| leads(&hosts, *host)));
    drop_packets(&hosts, "add", leader, CONTROLLER_PORT);
    hosts.await_log(leader, "giving up the lead");
    wait_for("another leader", || FIRST.into_iter().any(|host| host != leader && leads(&hosts, host)));
    hosts.send();
    drop_packets(&hosts, "del", leader, CONTROLLER_PORT);
    hosts.check();
    assert_eq!(count(&hosts, "master elected"), elections);
}

#[test]
fn a_master_whose_broker_port_nobody_reaches_is_replaced() {
    let Some(mut hosts) = isolated("a_master_whose_broker_port_nobody_reaches_is_replaced") else { return };
    let master = hosts.master();
    drop_packets(&hosts, "add", master, BROKER_PORT);
    wait_for("the handover", || count(&hosts, "other replicas cannot reach") > 0);
    assert_ne!(hosts.master(), master);
    hosts.send();
    drop_packets(&hosts, "del", master, BROKER_PORT);
    hosts.check();
}

#[test]
fn a_master_whose_replication_port_nobody_reaches_resigns() {
    let Some(mut hosts) = isolated("a_master_whose_replication_port_nobody_reaches_resigns") else { return };
    let master = hosts.master();
    // No member is removed for its lag, so only the stall of both can end the outage.
    hosts.admin(&format!("updateBrokerConfig -b @{master}:10911 -k haMaxTimeSlaveNotCatchup -v 70000"));
    drop_packets(&hosts, "add", master, REPLICATION_PORT);
    hosts.admin("produce -t Orders unconfirmed");
    hosts.await_log(master, "resigned as master");
    hosts.send();
    assert_ne!(hosts.master(), master);
    drop_packets(&hosts, "del", master, REPLICATION_PORT);
    hosts.check();
}

#[test]
fn a_broker_that_is_cut_off_is_not_ready() {
    let Some(hosts) = isolated("a_broker_that_is_cut_off_is_not_ready") else { return };
    // The replication connections stay, so neither the lease nor the slaves' connections end.
    for (host, port) in FIRST.into_iter().flat_map(|host| [(host, CONTROLLER_PORT), (host, BROKER_PORT)]) {
        drop_packets(&hosts, "add", host, port);
    }
    for host in FIRST {
        let http = Http::at(hosts.expand(&format!("@{host}:5557")).parse().unwrap());
        wait_for("the reason", || matches!(http.get("/readyz"), (503, why) if why.contains("cannot reach its group")));
    }
}

#[test]
fn a_winner_whose_replication_port_nobody_reaches_resigns() {
    let Some(mut hosts) = isolated("a_winner_whose_replication_port_nobody_reaches_resigns") else { return };
    let winner = next_host(hosts.master());
    drop_packets(&hosts, "add", winner, REPLICATION_PORT);
    hosts.elect(winner);
    hosts.await_log(winner, "none connects to this new master");
    hosts.send();
    drop_packets(&hosts, "del", winner, REPLICATION_PORT);
    hosts.check();
}

#[test]
fn a_leader_that_hears_only_its_own_broker_deposes_nobody() {
    let Some(mut hosts) = isolated("a_leader_that_hears_only_its_own_broker_deposes_nobody") else { return };
    let leader = until("a leader", || FIRST.into_iter().find(|host| leads(&hosts, *host)));
    if hosts.master() == leader {
        hosts.elect(next_host(leader));
        hosts.check();
    }
    let others = Vec::from_iter(FIRST.into_iter().filter(|host| *host != leader).map(|host| hosts.broker_pid(host)));
    let signal = |signal| others.iter().for_each(|pid| kill(Pid::from_raw(*pid as i32), signal).unwrap());
    let (elections, timeouts) =
        (count(&hosts, "master elected"), hosts.log(leader).matches("heartbeat timed out").count());
    signal(Signal::SIGSTOP);
    wait_for("both timeouts", || hosts.log(leader).matches("heartbeat timed out").count() >= timeouts + 2);
    let has_kept_master = stays(|| count(&hosts, "master elected") == elections);
    signal(Signal::SIGCONT);
    assert!(has_kept_master, "{}", hosts.log(leader));
    hosts.check();
}

/// The source ports of the connections to `address`.
fn connections_to(address: &str) -> BTreeSet<String> {
    let listed = Command::new("ss").args(["-tnH", "state", "established", "dst", address]).run().succeeds();
    let source_port = |line: &str| Some(line.split_whitespace().nth(2)?.rsplit_once(':')?.1.to_owned());
    listed.lines().filter_map(source_port).collect()
}

#[test]
fn a_leader_that_takes_no_new_connections_gives_way() {
    let Some(mut hosts) = isolated("a_leader_that_takes_no_new_connections_gives_way") else { return };
    let leader = until("a leader", || FIRST.into_iter().find(|host| leads(&hosts, *host)));
    for port in connections_to(&hosts.expand(&format!("@{leader}:9877"))) {
        run(&["ip", "rule", "add", "pref", "5", "ipproto", "6", "sport", &port, "lookup", "local"]);
    }
    drop_packets(&hosts, "add", leader, CONTROLLER_PORT);
    hosts.await_log(leader, "giving up the lead");
    wait_for("another leader", || FIRST.into_iter().any(|host| host != leader && leads(&hosts, host)));
    hosts.send();
    drop_packets(&hosts, "del", leader, CONTROLLER_PORT);
    hosts.check();
}

#[test]
fn a_slave_replaces_a_forwarding_connection_that_a_firewall_forgot() {
    let Some(hosts) = isolated("a_slave_replaces_a_forwarding_connection_that_a_firewall_forgot") else { return };
    let master = hosts.master();
    let master_address = hosts.expand(&format!("@{master}:10911"));
    let mut client = Client::connect(hosts.expand(&format!("@{}:10911", next_host(master))).parse().unwrap());
    let mut forwards =
        || client.call(SEND_MESSAGE_V2, &send_ext("Orders", "0", "", "0"), b"x").code == response::SUCCESS;
    wait_for("a forwarded send", &mut forwards);

    for port in connections_to(&master_address) {
        let line =
            hosts.expand(&format!("ip rule add pref 10 from @{master} ipproto 6 sport 10911 dport {port} blackhole"));
        run(&Vec::from_iter(line.split(' ')));
    }
    assert!(!forwards(), "the response cannot arrive");
    wait_for("a send through a new connection", forwards);
    assert_eq!(hosts.master(), master);
}
