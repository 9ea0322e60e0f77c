//! Tests brokers in controller mode with UringMQ's controller and NameServer: which broker is master, what survives a
//! failover, and what happens to a log tail that only the former master has.
//!
//! A [`Group`] addresses its brokers by an index from 0, so `1 - old` is the other of two. The controller gives them
//! ids from 1, in the order in which they start.
//!
//! - `in_sync(ids)` waits until the SyncStateSet has exactly these ids, and `Group::synced` starts a group and waits
//!   for all.
//! - `master()` waits for a master, and returns its index and epoch.
//! - `same_logs()` asserts that the replicas have identical commit logs.
//! - With [`ALL_ACK`], a send waits for the whole SyncStateSet. With [`NEVER_SHRINKS`], a dead member stays in it, so
//!   sends end with an error: they are stored, but not *confirmed*.
mod aliases;
mod audit;
mod epochs;
mod front;
mod healing;
mod joining;
mod keeping;
mod known_faults;
mod old_routes;
mod pop_rounds;
mod purges;
mod replacing;
mod resigning;
pub(crate) mod state;
mod unclean;
mod unnoticed;

use crate::common::Node;
use crate::common::files::files_in;
use crate::common::group::{ALL_ACK, CONTROLLER, Group, NEVER_SHRINKS};
use crate::common::state::{assert_success, count_in_log, log_offset, log_records, records_in};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use uringmq_kit::{Client, Pull, props, stays, until, wait_for};
use uringmq_proto::codes::request;
use uringmq_proto::codes::response::{SUCCESS, SYSTEM_ERROR};

const TOPIC: &str = "failover";
const QUEUES: i32 = 4;

/// Pulls the bodies of all readable messages in a queue.
fn served(client: &mut Client, queue: i32) -> Vec<Vec<u8>> {
    let (min, max) = client.bounds(TOPIC, queue);
    let mut all = Vec::new();
    while (all.len() as i64) < max - min {
        let pulled = client.pull(&Pull::at(TOPIC, queue, min + all.len() as i64).now());
        assert_eq!(pulled.code, SUCCESS, "queue {queue} after {}: {pulled:?}", all.len());
        all.extend(pulled.messages.into_iter().map(|message| message.body));
    }
    all
}

/// Sends to the current master until `end` is set. Returns the successfully sent bodies by queue, in send order.
fn send_until_stopped(group: &Group, end: &AtomicBool, acknowledged: &AtomicUsize) -> BTreeMap<i32, Vec<Vec<u8>>> {
    let mut all: BTreeMap<i32, Vec<Vec<u8>>> = BTreeMap::new();
    let (mut n, mut client) = (0, None);
    while !end.load(Ordering::Relaxed) {
        let Some(connected) = client.as_mut() else {
            client = group.master_address().and_then(Client::try_connect);
            std::thread::sleep(Duration::from_millis(20));
            continue;
        };
        let (queue, body) = (n % QUEUES, format!("message {n} {}", "x".repeat(500)).into_bytes());
        n += 1;
        match connected.try_send(TOPIC, queue, &body) {
            Some(sent) if sent.code == SUCCESS => {
                all.entry(queue).or_default().push(body);
                acknowledged.fetch_add(1, Ordering::Relaxed);
            }
            Some(sent) if sent.is_unconfirmed() => {} // stored, but may be lost in a failover
            _ => {
                client = None;
                std::thread::sleep(Duration::from_millis(20));
            }
        }
    }
    all
}

/// The log offset of the record with this body. The error of an unconfirmed send does not name it.
fn stored_at(broker: &Node, body: &[u8]) -> u64 {
    let segments = files_in(&broker.store().join("commitlog")).into_iter();
    let mut records = segments.flat_map(|path| records_in(&std::fs::read(path).expect("a segment")));
    records.find(|record| record.body == body).expect("the record").start
}

/// Asserts that `wanted` is a subsequence of `served`.
fn in_order(wanted: &[Vec<u8>], served: &[Vec<u8>], queue: i32) {
    let mut rest = served.iter();
    for body in wanted {
        let text = || String::from_utf8_lossy(&body[..body.len().min(20)]).into_owned();
        assert!(rest.any(|one| one == body), "queue {queue}: {} is missing of {}", text(), served.len());
    }
}

#[test]
fn kills_of_masters_lose_nothing_that_was_acknowledged() {
    kill_masters_under_load(&mut Group::start("failover-kills", 3, ALL_ACK));
}

pub(crate) fn kill_masters_under_load(group: &mut Group) {
    group.in_sync(&[1, 2, 3]);
    group.client_of_master().create_topic(TOPIC, QUEUES);
    let end = Arc::new(AtomicBool::new(false));
    let acknowledged = Arc::new(AtomicUsize::new(0));
    let sender = {
        let (controller, end, acknowledged) = (group.observer(), end.clone(), acknowledged.clone());
        let login = Client::login();
        std::thread::spawn(move || {
            let _login = Client::log_in(login);
            send_until_stopped(&controller, &end, &acknowledged)
        })
    };
    let more = |count: usize| {
        let from = acknowledged.load(Ordering::Relaxed);
        wait_for("more that is acknowledged", || acknowledged.load(Ordering::Relaxed) >= from + count);
    };
    for round in 0..3 {
        more(300);
        let (old, epoch) = group.master();
        group.brokers[old].kill();
        let new = group.await_other_master(old);
        assert!(new.1 > epoch, "round {round}: {new:?} after epoch {epoch}");
        more(100);
        group.brokers[old].start();
        group.in_sync(&[1, 2, 3]);
    }
    more(100);
    end.store(true, Ordering::Relaxed);
    let sent = sender.join().expect("the sender");
    let mut client = group.client_of_master();
    for queue in 0..QUEUES {
        in_order(&sent[&queue], &served(&mut client, queue), queue);
    }
    group.same_logs();
    group.no_panic();
}

#[test]
fn messages_that_only_the_old_master_has_are_not_served_and_are_truncated() {
    let more = format!("{ALL_ACK}\n{NEVER_SHRINKS}\nflushDiskType=SYNC_FLUSH");
    let mut group = Group::synced("failover-cut", 3, &more);
    let mut client = group.client_with_topic(TOPIC, QUEUES);
    for n in 0..40 {
        client.sent(TOPIC, n % QUEUES, "", format!("before {n}").as_bytes());
    }
    client.update_config("slaveTimeout=300");
    let (old, _) = group.master();
    let others: Vec<usize> = (0..3).filter(|n| *n != old).collect();
    for n in &others {
        group.brokers[*n].kill();
    }
    let mut unconfirmed = Vec::new();
    for n in 0..8 {
        let body = format!("only here {n}").into_bytes();
        let sent = client.send(TOPIC, n % QUEUES, "", &body);
        assert!(sent.is_unconfirmed(), "{sent:?}");
        unconfirmed.push((stored_at(&group.brokers[old], &body), body));
    }
    for queue in 0..QUEUES {
        assert_eq!(served(&mut client, queue).len(), 10, "consumers see what all members have");
    }
    group.brokers[old].kill();
    let mut tail = log_records(&group.brokers[old]);
    for n in &others {
        group.brokers[*n].launch();
    }
    group.await_other_master(old);
    let mut client = group.client_of_master();
    wait_for("a message that is acknowledged", || client.send(TOPIC, 0, "", b"after").code == SUCCESS);
    group.brokers[old].start();
    group.in_sync(&[1, 2, 3]);
    group.same_logs();
    let log = group.brokers[old].log();
    assert!(log.contains("truncating this slave's commit log"), "{log}");
    // A slave saves the bytes that it truncates in `cut/`, in a file that is named after their range.
    let [kept]: [_; 1] = files_in(&group.brokers[old].store().join("cut")).try_into().expect("one file");
    let saved = records_in(&std::fs::read(&kept).expect("what was cut"));
    let range = saved[0].start..saved[saved.len() - 1].end;
    assert!(kept.ends_with(format!("{:020}-{:020}", range.start, range.end)), "{kept:?} has {range:?}");
    // A write that was in flight at the kill may have added a record since the log was read.
    tail.retain(|record| record.start >= range.start);
    assert!(saved.starts_with(&tail), "{saved:?} of {tail:?}");
    let messages = tail.into_iter().filter(|record| record.topic == TOPIC);
    assert_eq!(Vec::from_iter(messages.map(|record| (record.start, record.body))), unconfirmed);
    for queue in 0..QUEUES {
        let served = served(&mut client, queue);
        assert!(served.iter().all(|body| !body.starts_with(b"only here")), "queue {queue}");
        assert_eq!(served.iter().filter(|body| body.starts_with(b"before")).count(), 10);
    }
    group.no_panic();
}

#[test]
fn a_restarted_slave_serves_no_message_until_its_master_has_confirmed_its_log() {
    let more = format!("{ALL_ACK}\n{NEVER_SHRINKS}\nflushDiskType=SYNC_FLUSH");
    let mut group = Group::synced("failover-unconfirmed", 3, &more);
    let mut client = group.client_with_topic(TOPIC, QUEUES);
    client.sent(TOPIC, 0, "", b"confirmed");
    let (master, _) = group.master();
    let (slave, away) = ((master + 1) % 3, (master + 2) % 3);
    let pull = |group: &Group| group.brokers[slave].client().pull(&Pull::at(TOPIC, 0, 0).now());
    wait_for("the slave serves", || pull(&group).messages.len() == 1);

    group.brokers[away].kill();
    client.update_config("slaveTimeout=300");
    let unconfirmed = client.send(TOPIC, 0, &props(&[("KEYS", "open")]), b"unconfirmed");
    assert!(unconfirmed.is_unconfirmed());
    let offset = stored_at(&group.brokers[master], b"unconfirmed").to_string();
    group.await_copy(slave, master);
    group.brokers[slave].stop();
    group.brokers[slave].start();
    // Whether the slave shows the unconfirmed message to a pull, to a lookup by offset, and to a query by key.
    let shows_it = |group: &Group| {
        let mut client = group.brokers[slave].client();
        let by_offset =
            client.call(request::VIEW_MESSAGE_BY_ID, &[("topic", TOPIC), ("offset", &offset)], b"").code == SUCCESS;
        [pull(group).messages.len() > 1, by_offset, client.query(TOPIC, "open", &[]).0 == SUCCESS]
    };
    assert!(stays(|| shows_it(&group) == [false; 3]), "{:?}", shows_it(&group));

    group.brokers[away].start();
    wait_for("the confirmed message", || shows_it(&group) == [true; 3]);
    group.no_panic();
}

/// Kills the master of two in-sync brokers while the controller is down, and erases the last message from its log.
/// Returns that master's index and epoch.
fn master_loses_log_tail(group: &mut Group) -> (usize, i32) {
    group.in_sync(&[1, 2]);
    let mut client = group.client_with_topic(TOPIC, QUEUES);
    client.sent(TOPIC, 0, "", b"kept");
    group.same_logs();
    let (old, epoch) = group.master();
    group.brokers[1 - old].await_saved("topics.json", TOPIC);
    let lost = client.sent(TOPIC, 0, "", b"lost by the master");
    group.servers[CONTROLLER].kill();
    group.brokers[old].kill();
    group.erase_log_tail(old, log_offset(&lost));
    (old, epoch)
}

#[test]
fn a_master_that_lost_its_log_tail_is_replaced_by_the_replica_that_has_it() {
    let mut group = Group::start("failover-lost-end", 2, ALL_ACK);
    let (old, epoch) = master_loses_log_tail(&mut group);
    group.start_controller();
    group.brokers[old].start();
    let (new, now) = group.master();
    assert!(new != old && now > epoch, "{new} in epoch {now}");
    group.in_sync(&[1, 2]);
    let mut client = group.client_of_master();
    assert_eq!(served(&mut client, 0), [b"kept".to_vec(), b"lost by the master".to_vec()]);
    client.sent(TOPIC, 0, "", b"after");
    group.same_logs();
    group.no_panic();
}

#[test]
fn a_master_that_lost_its_log_tail_can_be_elected_by_an_operator_in_a_new_epoch() {
    let mut group = Group::start("failover-lost-alone", 2, &format!("{ALL_ACK}\nslaveTruncateBytesMax=10000"));
    let (old, epoch) = master_loses_log_tail(&mut group);
    group.brokers[1 - old].kill();
    group.start_controller();
    group.brokers[old].launch();
    group.elect(old);
    let (new, now) = group.master();
    assert!(new == old && now > epoch, "{new} in epoch {now}");
    let mut client = group.client_of_master();
    let longer = "written in the place of what was lost, and behind it ".repeat(20);
    client.sent(TOPIC, 0, "", longer.as_bytes());
    group.brokers[1 - old].start();
    group.in_sync(&[1, 2]);
    group.same_logs();
    assert_eq!(served(&mut client, 0), [b"kept".to_vec(), longer.into_bytes()]);
    group.no_panic();
}

/// While the controller is down, there is no election and the master keeps serving.
#[test]
fn a_master_serves_while_the_controller_is_away_and_stays_master() {
    let mut group = Group::synced("failover-without", 2, ALL_ACK);
    let before = group.master();
    let mut client = group.client_with_topic(TOPIC, QUEUES);
    group.servers[CONTROLLER].kill();
    for n in 0..40 {
        client.sent(TOPIC, n % QUEUES, "", format!("{n}").as_bytes());
    }
    group.start_controller();
    group.in_sync(&[1, 2]);
    client.sent(TOPIC, 0, "", b"after");
    assert_eq!(group.master(), before);
    assert_eq!((0..QUEUES).map(|queue| served(&mut client, queue).len()).sum::<usize>(), 41);
    // Failover still works with the restarted controller.
    group.brokers[before.0].kill();
    group.await_other_master(before.0);
    let mut client = group.client_of_master();
    assert_eq!((0..QUEUES).map(|queue| served(&mut client, queue).len()).sum::<usize>(), 41);
    group.no_panic();
}

#[test]
fn an_operator_elects_another_master_without_a_process_restart() {
    let group = Group::synced("failover-move", 2, ALL_ACK);
    let mut client = group.client_with_topic(TOPIC, QUEUES);
    for n in 0..20 {
        client.sent(TOPIC, n % QUEUES, &props(&[("KEYS", "moved")]), format!("{n}").as_bytes());
    }
    let pids: Vec<u32> = group.brokers.iter().map(|broker| broker.pid()).collect();
    for round in 0..2 {
        let (old, epoch) = group.master();
        assert_success("the election", group.designate(group.id_of(1 - old)));
        let (new, now) = group.master();
        assert!(new == 1 - old && now > epoch, "round {round}: {new} in epoch {now}");
        group.await_take_over();
        group.in_sync(&[1, 2]);
        let (last, _) = group.master();
        assert_eq!((last, group.master().1), (new, now), "one election, and it holds");
        let mut client = group.client_of_master();
        let sent = client.sent(TOPIC, 0, "", format!("after round {round}").as_bytes());
        assert_eq!(sent.queue_offset, 5 + round);
        wait_for("a forwarded send", || {
            group.brokers[old].client().send(TOPIC, 1, "", b"to the old one").code == SUCCESS
        });
    }
    assert_eq!(group.brokers.iter().map(|broker| broker.pid()).collect::<Vec<_>>(), pids);
    let mut client = group.client_of_master();
    let total: usize = (0..QUEUES).map(|queue| served(&mut client, queue).len()).sum();
    // The 20 first messages, and in each round one to the master and one that was forwarded.
    assert_eq!(total, 24);
    assert_eq!(client.query(TOPIC, "moved", &[]).1.len(), 20);
    let (master, _) = group.master();
    // The last epoch ends with the log, which may grow between the two requests.
    let epochs = until("the same epochs", || Some(group.epochs(master)).filter(|own| *own == group.epochs(1 - master)));
    // Each entry is `(epoch, start offset, end offset)`. The epochs must rise, and each must start where the last
    // ended.
    assert!(
        epochs.len() >= 3 && epochs.windows(2).all(|pair| pair[0].0 < pair[1].0 && pair[0].2 == pair[1].1),
        "{epochs:?}"
    );
    group.same_logs();
    group.no_panic();
}

#[test]
fn with_too_few_replicas_nothing_is_stored() {
    let mut group = Group::synced("failover-few", 1, &format!("{ALL_ACK}\nminInSyncReplicas=2\nslaveTimeout=300"));
    let mut client = group.client_with_topic(TOPIC, QUEUES);
    let refused = client.send(TOPIC, 0, "", b"alone");
    assert_eq!(refused.code, SYSTEM_ERROR, "{refused:?}");
    assert!(refused.remark.contains("minInSyncReplicas"), "{refused:?}");
    assert_eq!(client.bounds(TOPIC, 0), (0, 0));
    group.add();
    group.in_sync(&[1, 2]);
    wait_for("a message with two copies", || client.send(TOPIC, 0, "", b"with another").code == SUCCESS);
    group.no_panic();
}

#[test]
fn the_sync_state_set_never_shrinks_below_its_minimum() {
    let more = format!("{ALL_ACK}\nminInSyncReplicas=2\ncheckSyncStateSetPeriod=100\nslaveTimeout=600000");
    let mut group = Group::synced("failover-minimum", 2, &more);
    let mut client = group.client_of_master();
    // The master learns of the second member after the controller does.
    wait_for("a topic with two copies", || client.try_create_topic(TOPIC, QUEUES).code == SUCCESS);
    client.sent(TOPIC, 0, "", b"copied");
    let mut sender = group.client_of_master();
    group.brokers[1].signal("STOP");
    let waiting = std::thread::spawn(move || sender.send(TOPIC, 0, "", b"waits for a second copy").code);
    wait_for("the master's copy", || count_in_log(&group.brokers[0], "waits for a second copy") > 0);
    group.brokers[1].kill();
    // A send that arrives before the master has noticed waits too, so each has its own thread.
    let mut probes = Vec::new();
    wait_for("a refusal", || {
        let mut prober = group.client_of_master();
        probes.push(std::thread::spawn(move || prober.send(TOPIC, 1, "", b"x").remark));
        probes.iter().any(|probe| probe.is_finished())
    });
    assert!(stays(|| !waiting.is_finished() && group.set().len() == 2), "{:?}", group.set());

    // A new replica takes the place of the dead one.
    group.add();
    group.in_sync(&[1, 3]);
    assert_eq!(waiting.join().expect("the sender"), SUCCESS);
    let remarks = Vec::from_iter(probes.into_iter().map(|probe| probe.join().expect("a probe")));
    assert!(remarks.iter().any(|remark| remark.contains("minInSyncReplicas")), "{remarks:?}");
    client.sent(TOPIC, 0, "", b"copied again");
    group.no_panic();
}

#[test]
fn a_dead_member_leaves_the_sync_state_set_and_a_learner_never_joins() {
    let more = format!("{ALL_ACK}\ncheckSyncStateSetPeriod=300\nhaMaxTimeSlaveNotCatchup=3000");
    let mut group = Group::synced("failover-set", 2, &more);
    let mut client = group.client_with_topic(TOPIC, QUEUES);
    client.sent(TOPIC, 0, "", b"with both");
    let (master, _) = group.master();
    let alone: BTreeSet<i64> = [group.id_of(master)].into();
    group.brokers[1 - master].kill();
    wait_for("the set without the other", || group.set() == alone);
    client.sent(TOPIC, 0, "", b"alone");
    group.brokers[1 - master].set(ALL_ACK, &format!("{ALL_ACK}\nasyncLearner=true"));
    group.brokers[1 - master].start();
    let began = Instant::now();
    group.await_copy(1 - master, master);
    client.sent(TOPIC, 0, "", b"with a learner");
    assert_eq!(group.set(), alone, "after {:?}", began.elapsed());
    group.no_panic();
}
