//! A planned stop loses nothing in any mode, and is never ignored.
use crate::common::group::{ALL_ACK, Group};
use crate::common::{Node, Pair};
use std::time::Duration;
use uringmq_kit::{Client, eventually, stays, wait_for};

const TOPIC: &str = "stops";
const MESSAGES: i64 = 100;

/// Sends more than the sockets to a paused slave can buffer.
fn send_backlog(master: &mut Client) {
    (0..MESSAGES).for_each(|_| drop(master.sent(TOPIC, 0, "", &[b'x'; 150_000])));
}

/// Waits until a broker that got SIGTERM is a zombie or gone, and then reaps it.
fn await_exit(broker: &mut Node) {
    let stat = format!("/proc/{}/stat", broker.pid());
    let has_ended = || std::fs::read_to_string(&stat).ok().is_none_or(|stat| stat.contains(") Z "));
    assert!(eventually(has_ended), "{}", broker.log());
    broker.kill();
}

#[test]
fn a_master_that_waits_for_no_slave_leaves_no_successor_that_lacks_its_messages() {
    let settings = "allAckInSyncStateSet=false\nhaMaxTimeSlaveNotCatchup=600000\nhaHousekeepingInterval=600000";
    let mut group = Group::start("stop-unwaited", 2, settings);
    for (round, returns_in_time) in [(1, true), (2, false)] {
        group.await_take_over();
        group.in_sync(&[1, 2]);
        let (mut client, (master, _)) = (group.client_of_master(), group.master());
        client.create_topic(TOPIC, 1);
        group.brokers[1 - master].signal("STOP");
        send_backlog(&mut client);
        group.brokers[master].signal("TERM");
        if returns_in_time {
            std::thread::sleep(Duration::from_secs(2));
            group.brokers[1 - master].signal("CONT");
        }
        await_exit(&mut group.brokers[master]);
        group.brokers[1 - master].signal("CONT");
        assert!(returns_in_time || stays(|| group.try_master().is_none_or(|(elected, _)| elected == master)));
        group.brokers[master].start();
        group.in_sync(&[1, 2]);
        let bounds = || group.client_of_master().bounds(TOPIC, 0);
        assert!(eventually(|| bounds() == (0, round * MESSAGES)), "{:?}", bounds());
    }
}

#[test]
fn an_asynchronous_master_gives_its_slave_the_whole_log_before_it_stops() {
    let mut pair = Pair::start("stop-pair", "haHousekeepingInterval=600000", "");
    pair.master.client().sent(TOPIC, 0, "", b"first");
    wait_for("the first copy", || pair.slave.client().bounds(TOPIC, 0).1 == 1);
    pair.slave.signal("STOP");
    send_backlog(&mut pair.master.client());
    pair.master.signal("TERM");
    std::thread::sleep(Duration::from_secs(1));
    pair.slave.signal("CONT");
    await_exit(&mut pair.master);
    assert!(eventually(|| pair.slave.client().bounds(TOPIC, 0).1 == 1 + MESSAGES), "{}", pair.master.log());
}

#[test]
fn sigterm_at_any_step_of_a_role_change_ends_the_broker() {
    let mut group = Group::start("stop-in-role-change", 2, ALL_ACK);
    for step in ["restarting the broker", "stopped clean", "store open "] {
        group.in_sync(&[1, 2]);
        let (old, _) = group.master();
        let before = group.brokers[old].log().matches(step).count();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                assert!(eventually(|| group.brokers[old].log().matches(step).count() > before), "{step}");
                group.brokers[old].signal("TERM");
            });
            group.elect(1 - old);
        });
        await_exit(&mut group.brokers[old]);
        group.brokers[old].start();
    }
}
