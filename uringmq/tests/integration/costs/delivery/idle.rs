//! What servers cost while nobody uses them. A slow machine only lowers these rates.
use super::{shard_sleeps, thread_sleeps};
use crate::common::{Pair, Server, controllers, start_slave, test_dir};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use uringmq_kit::{stays, until, wait_for};
use uringmq_proto::codes::request;
use uringmq_store::timer::timer_check::TimerCheck;

/// How long a rate is measured.
const WINDOW: Duration = Duration::from_secs(2);

/// The kernel's addresses of the clients that are connected to `ports`, or were in the last minute.
fn clients_of(ports: &[u16]) -> BTreeSet<(String, String)> {
    let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
    let ends = table.lines().filter_map(|line| match Vec::from_iter(line.split_whitespace())[..] {
        [_, local, remote, ..] => Some((local.to_owned(), remote.to_owned())),
        _ => None,
    });
    ends.filter(|(_, remote)| ports.iter().any(|port| remote.ends_with(&format!(":{port:04X}")))).collect()
}

/// Each new connection costs a TLS handshake.
#[test]
fn calm_controllers_keep_their_connections() {
    let nodes = controllers::start_all(&test_dir("costs-idle-controllers"), 3, "");
    let addrs = Vec::from_iter(nodes.iter().map(|node| node.addr));
    controllers::await_leader(&addrs);
    let ports = Vec::from_iter(addrs.iter().map(|addr| addr.port()));
    wait_for("a time without new connections", || {
        let before = clients_of(&ports);
        std::thread::sleep(WINDOW);
        let opened = clients_of(&ports).difference(&before).count();
        println!("{opened} connections in {WINDOW:?}");
        opened == 0
    });
}

#[test]
fn the_periodic_tasks_of_a_controller_share_their_wake_ups() {
    let nodes = controllers::start_all(&test_dir("costs-idle-wake-ups"), 3, "");
    controllers::await_leader(&Vec::from_iter(nodes.iter().map(|node| node.addr)));
    let sleeps = || nodes.iter().map(|node| thread_sleeps(node, "")).sum::<u64>();
    wait_for("few wake-ups", || {
        let (before, begun) = (sleeps(), Instant::now());
        std::thread::sleep(WINDOW);
        // A thread that ends takes its count with it.
        let Some(count) = sleeps().checked_sub(before) else { return false };
        let each_second = count as f64 / begun.elapsed().as_secs_f64();
        println!("{each_second:.0} wake-ups a second in three controllers");
        each_second < 150.0
    });
}

#[test]
fn the_periodic_tasks_of_a_shard_share_their_wake_ups() {
    let mut pair = Pair::start_master("costs-idle-shard", "", "shards=1");
    start_slave(&mut pair);
    wait_for("few wake-ups", || {
        let (before, begun) = (shard_sleeps(&pair.master), Instant::now());
        std::thread::sleep(WINDOW);
        let each_second = (shard_sleeps(&pair.master) - before) as f64 / begun.elapsed().as_secs_f64();
        println!("{each_second:.0} wake-ups a second");
        each_second < 70.0
    });
}

#[test]
fn unchanged_timer_counts_are_not_saved_again() {
    let server = Server::start("costs-idle-timers", "");
    let mut client = server.client();
    let saved_at = || std::fs::metadata(server.table("timermetrics")).and_then(|file| file.modified()).ok();
    let first = until("the saved counts", saved_at);
    // An idle service saves its progress every 10 s, and would save the counts right after it.
    let mut read_ms = || TimerCheck::decode(&client.ok(request::GET_TIMER_CHECK_POINT, &[], b"").body).read_ms;
    let before_ms = read_ms();
    wait_for("an idle save of the progress", || read_ms() >= before_ms + 9000);
    assert!(stays(|| saved_at() == Some(first)));
}
