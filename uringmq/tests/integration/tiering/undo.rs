//! The grace period: mistakes can be undone within it, and data is erased after it or by a purge.
//!
//! The period is 24 hours. A *removal* is a deleted topic or a shortened retention that `tier status` lists during it.
//! Until it ends, the timers, delayed messages and half messages of a deleted topic are *held*, so that `tier undelete`
//! can bring them back too.
mod compacted;
mod kills;

use super::pair::pair;
use super::*;
use crate::common::clock;
use crate::common::findings::await_finding;
use crate::common::halves::{self, COMMIT};
use crate::common::state::{json_of, queue_count, shards};
use crate::tiering::s3::start_behind_proxy;
use std::cell::Cell;
use uringmq_kit::{Pop, Pull, eventually, longest_accepted, now_ms, send_ext};
use uringmq_proto::codes::{request, response};

const HOUR: i64 = 3600;

/// A clock that moves on by increments; `Clock::elapse` takes the total.
struct Time {
    clock: Clock,
    passed_hours: Cell<i64>,
}

impl Time {
    fn pass(&self, hours: i64) {
        self.passed_hours.set(self.passed_hours.get() + hours);
        self.clock.elapse(self.passed_hours.get() * HOUR).unwrap();
    }
}

fn start_with_time(name: &str, settings: &str) -> (Server, Time, Client) {
    let (server, clock, client) = start_with_clock(name, settings);
    (server, Time { clock, passed_hours: Cell::new(0) }, client)
}

/// Waits until the tier lists exactly `count` removals, and returns them.
#[track_caller]
fn await_removals(client: &mut Client, count: usize) -> Vec<Value> {
    until("the removals", || status(client)["removals"].as_array().filter(|all| all.len() == count).cloned())
}

/// Lets time pass, and waits until the master has acted on it.
fn pass_hours(time: &Time, client: &mut Client, hours: i64) {
    time.pass(hours);
    (0..2).for_each(|_| await_snapshot(client));
}

fn reboot(server: &mut Server, time: &Time, hours_ahead: i64) -> Client {
    assert!(server.stop().success());
    clock::reboot(server);
    time.clock.set(hours_ahead * HOUR).unwrap();
    server.resume()
}

/// Sends a random body, which compression leaves as it is. Returns its middle, to search the packs for.
fn send_secret(client: &mut Client, topic: &str) -> Vec<u8> {
    let mut body = vec![0; 64];
    fastrand::fill(&mut body);
    client.sent(topic, 0, "", &body);
    body[16..48].to_vec()
}

fn is_stored(server: &Server, secret: &[u8]) -> bool {
    any_has(&objects(server, "pack"), secret)
}

fn any_has(packs: &[PathBuf], secret: &[u8]) -> bool {
    let mut packs = packs.iter().filter_map(|pack| std::fs::read(pack).ok());
    packs.any(|bytes| bytes.windows(secret.len()).any(|part| part == secret))
}

#[test]
fn a_shorter_retention_can_be_put_back_for_a_day_and_its_expiry_is_logged() {
    let (server, time, mut client) = start_with_time("undo-retention", "");
    client.create_topic_with("T", "1", "+reserve.time=8760");
    let sent = send(&mut client, "T", 0..20);
    expire_log(&server);
    pass_hours(&time, &mut client, 100);
    expire_log(&server); // the rest of the span
    for mistake in ["-1", "0"] {
        client.create_topic_with("T", "1", &format!("+reserve.time={mistake}"));
        await_removals(&mut client, 1);
        pass_hours(&time, &mut client, 23);
        assert!((1..=HOUR).contains(&await_removals(&mut client, 1)[0]["secondsLeft"].as_i64().unwrap()));
        assert!(succeeds(&server, "tier status").contains("retention lowered from 8760 h"));
        assert_eq!(client.pull(&Pull::at("T", 0, 10)).code, response::SUCCESS, "a consumer is moved past its backlog");
        client.create_topic_with("T", "1", "+reserve.time=8760");
        await_removals(&mut client, 0);
        pass_hours(&time, &mut client, 49);
        assert_replays(&mut client, &sent);
    }
    client.create_topic_with("T", "1", "+reserve.time=-1");
    await_removals(&mut client, 1);
    pass_hours(&time, &mut client, 24);
    assert!(eventually(|| client.bounds("T", 0) == (20, 20) && server.log().contains("T: 20 (retention 72 h)")));
}

#[test]
fn a_boot_with_the_clock_a_year_ahead_erases_nothing_and_delays_no_later_expiry() {
    let (mut server, time, mut client) = start_with_time("undo-clock", "");
    let mut sent = send(&mut client, "T", 0..10);
    let deleted = send(&mut client, "Deleted", 0..10);
    expire_log(&server);
    client.delete_topic("Deleted");
    await_removals(&mut client, 1);
    for (hours_ahead, numbers) in [(8760, 10..20), (0, 20..30)] {
        client = reboot(&mut server, &time, hours_ahead);
        sent.extend(send(&mut client, "T", numbers));
        expire_log(&server);
        pass_hours(&time, &mut client, 5);
        assert_replays(&mut client, &sent);
    }
    succeeds(&server, "tier undelete -t Deleted");
    expire_log(&server);
    pass_hours(&time, &mut client, 50);
    assert_replays(&mut client, &sent);
    assert_replays(&mut client, &deleted);
    pass_hours(&time, &mut client, 23);
    assert!(eventually(|| client.bounds("T", 0) == (30, 30)));
}

#[test]
fn a_longer_retention_keeps_the_older_messages_that_the_disk_still_has() {
    let (mut server, time, mut client) = start_with_time("undo-raised", "tieredStoreUrl=");
    let sent = send(&mut client, "T", 0..10);
    time.pass(100);
    server.settings = server.settings.trim_end_matches("tieredStoreUrl=").to_owned();
    let mut client = server.restart();
    await_upload(&mut client);
    (0..2).for_each(|_| pass_hours(&time, &mut client, 25));
    assert!(!server.log().contains("expired from the tier"), "{}", server.log());
    client.create_topic_with("T", "1", "+reserve.time=8760");
    expire_log(&server);
    assert_replays(&mut client, &sent);
}

#[test]
fn an_undeleted_topic_has_its_configuration_messages_and_offsets_through_kills_and_a_restore() {
    for count in [1, 8] {
        let (mut server, time, mut client) = start_with_time(&format!("undelete-{count}"), &shards(count));
        client.create_topic_with("T", "3", "+reserve.time=8760");
        let config = json_of(&client.ok(request::GET_TOPIC_CONFIG, &[("topic", "T")], b""));
        let mut sent = send(&mut client, "T", 0..10);
        if count > 1 {
            expire_log(&server);
        }
        pass_hours(&time, &mut client, 5);
        sent.extend(send(&mut client, "T", 10..20));
        client.subscribe("g", "T");
        client.commit("g", "T", 0, 7);
        client.delete_topic("T");
        client = server.kill_and_start();
        assert_eq!(await_removals(&mut client, 1)[0]["messages"], 20);
        (0..3).for_each(|_| pass_hours(&time, &mut client, 7));
        fails(&server, "tier undelete -t Typo", "nothing of topic Typo");
        succeeds(&server, "tier undelete -t T");
        for step in 0..5 {
            assert_eq!(json_of(&client.ok(request::GET_TOPIC_CONFIG, &[("topic", "T")], b"")), config);
            assert_eq!(client.bounds("T", 0), (0, sent.len() as i64), "step {step}");
            assert_eq!(client.stored_offset("g", "T", 0), Some(7), "step {step}");
            if step > 0 {
                sent.extend(send(&mut client, "T", 100 + step..101 + step));
            }
            assert_replays(&mut client, &sent);
            assert_eq!(client.query("T", "k9", &[]).1.len(), 2);
            match step {
                0 | 1 => server.kill(),
                2 => assert!(server.stop().success()),
                3 => {
                    (0..2).for_each(|_| pass_hours(&time, &mut client, 25));
                    lose_and_restore(&mut server);
                }
                _ => drop(succeeds(&server, "tier verify")),
            }
            if !server.runs() {
                server.start_stopped();
            }
            client = server.client();
        }
    }
}

#[test]
fn an_undeleted_topic_gets_its_retries_pops_in_flight_and_timers() {
    let (server, time, mut client) = start_with_time("undelete-pops", "");
    client.create_topic("T", 1);
    let timer = props(&[("TIMER_DELIVER_MS", &(now_ms() + 2 * HOUR * 1000).to_string())]);
    client.ok(request::SEND_MESSAGE_V2, &send_ext("T", "0", &timer, "0"), b"timer");
    send(&mut client, "T", 0..3);
    let pop = Pop { invisible_ms: 3_600_000, ..Pop::of("T", "g") };
    let popped = client.pop_all(&pop, 3);
    client.change_invisible("g", &popped[0], 1000);
    client.acked("g", &popped[1]);
    assert!(eventually(|| client.bounds("%RETRY%g_T", 0) == (0, 1)));
    client.delete_topic("T");
    succeeds(&server, "tier undelete -t T");
    let again = client.pop_all(&pop, 2);
    let mut bodies = Vec::from_iter(again.iter().map(|one| one.body()));
    bodies.sort();
    assert_eq!(bodies, ["0", "2"]);
    client.ack_each("g", &again);
    time.pass(2);
    assert_eq!(client.pop_all(&pop, 1)[0].body(), "timer");
}

/// Sends a timer and a delayed message that are due in an hour, a timer for 12 hours and a half message. Their
/// properties have the returned secret.
fn send_waiting(client: &mut Client, topic: &str) -> Vec<u8> {
    let secret = String::from_iter(std::iter::repeat_with(fastrand::alphanumeric).take(64));
    client.create_topic(topic, 1);
    let date = (now_ms() + HOUR * 1000).to_string();
    let waits =
        [("date", ("TIMER_DELIVER_MS", &*date)), ("delay", ("DELAY", "2")), ("far", ("TIMER_DELAY_SEC", "43200"))];
    for (body, wait) in waits {
        // The broker marks held messages with this property, and must not trust a client's value.
        let properties = props(&[wait, ("__HELD_FROM", "999999999999"), ("secret", &secret)]);
        client.ok(request::SEND_MESSAGE_V2, &send_ext(topic, "0", &properties, "0"), body.as_bytes());
    }
    halves::send_half(client, topic, 0, "producers", "half", &[("secret", &secret)]);
    secret.as_bytes()[16..48].to_vec()
}

/// Lets time pass, and waits until another topic's later messages have passed all that came due.
fn pass_due(time: &Time, client: &mut Client, hours: i64) {
    client.create_topic("Other", 1);
    let end = client.bounds("Other", 0).1;
    for wait in [("DELAY", "2"), ("TIMER_DELAY_SEC", &*(hours * HOUR).to_string())] {
        client.ok(request::SEND_MESSAGE_V2, &send_ext("Other", "0", &props(&[wait]), "0"), b"other");
    }
    time.pass(hours);
    assert!(eventually(|| client.bounds("Other", 0).1 >= end + 2));
}

#[test]
fn held_messages_outlast_their_time_their_segment_and_restores_and_skip_a_recreated_topic() {
    for count in [1, 8] {
        let settings = format!("transactionCheckInterval=200\ntransactionCheckMax=10000\n{}", shards(count));
        let (mut server, time, mut client) = start_with_time(&format!("held-{count}"), &settings);
        send_waiting(&mut client, "T");
        // Enough for shard 0 to hand the batches to another shard.
        for wait in [("DELAY", "2"), ("TIMER_DELAY_SEC", "3600")].repeat(20) {
            client.ok(request::SEND_MESSAGE_V2, &send_ext("T", "0", &props(&[wait]), "0"), b"more");
        }
        client.delete_topic("T");
        let deletion = await_removals(&mut client, 1)[0]["deletion"].clone();
        if count == 1 {
            await_snapshot(&mut client);
            lose_and_restore(&mut server);
            client = server.client();
        }
        pass_due(&time, &mut client, 2);
        client.create_topic("T", 1);
        expire_log(&server);
        pass_due(&time, &mut client, 2);
        assert_eq!(client.bounds("T", 0), (0, 0));
        client.delete_topic("T");
        succeeds(&server, &format!("tier undelete -t T --deletion {deletion}"));
        pass_due(&time, &mut client, 2);
        assert!(eventually(|| client.bounds("T", 0) == (0, 42)));
        pass_due(&time, &mut client, 7);
        let mut producer = server.client();
        halves::join(&mut producer, "producers");
        let (half, checked) = halves::next_check(&mut producer);
        halves::end(&mut client, "producers", &half, COMMIT);
        let all = client.pull_all("T", 0, 0, 44);
        let mut bodies = Vec::from_iter(all.iter().map(|one| String::from_utf8_lossy(&one.body)));
        bodies.sort();
        assert_eq!(bodies[..5], ["date", "delay", "far", "half", "more"]);
        assert!(all.iter().chain([&checked]).all(|one| one.prop("__HELD_FROM").is_none()));
    }
}

#[test]
fn held_messages_with_full_properties_come_back_unchanged() {
    for is_restored in [false, true] {
        let settings = "transactionCheckInterval=200\ntransactionTimeOut=200\ntransactionCheckMax=10000";
        let (mut server, time, mut client) = start_with_time(&format!("held-full-{is_restored}"), settings);
        client.create_topic("T", 1);
        let [retried, delayed, timer] = [("a", "b"), ("DELAY", "2"), ("TIMER_DELAY_SEC", "3600")].map(|wait| {
            longest_accepted(|own| {
                client
                    .call(request::SEND_MESSAGE_V2, &send_ext("T", "0", &props(&[wait, ("own", own)]), "0"), b"body")
                    .code
            })
        });
        // A retry and a check use up the room of the properties that the broker can omit.
        let phy = client.pull_all("T", 0, 0, 1)[0].phy_offset.to_string();
        client.ok(
            request::CONSUMER_SEND_MSG_BACK,
            &[("offset", &phy), ("group", "g"), ("delayLevel", "2"), ("maxReconsumeTimes", "16")],
            b"",
        );
        let half =
            longest_accepted(|own| halves::try_send_half(&mut client, "T", 0, "p", "body", &[("own", own)]).code);
        let check = |server: &Server| {
            let mut producer = server.client();
            halves::join(&mut producer, "p");
            halves::next_check(&mut producer)
        };
        check(&server);
        client.delete_topic("T");
        if is_restored {
            await_snapshot(&mut client);
            lose_and_restore(&mut server);
            client = server.client();
        }
        pass_due(&time, &mut client, 2);
        expire_log(&server);
        succeeds(&server, "tier undelete -t T");
        pass_due(&time, &mut client, 2);
        let (named, checked) = check(&server);
        halves::end(&mut client, "p", &named, COMMIT);
        let all = [client.pull_all("T", 0, 1, 3), client.pull_all("%RETRY%g", 0, 0, 1), vec![checked]].concat();
        assert!(all.iter().all(|one| one.body == b"body"));
        let mut got = Vec::from_iter(all.iter().map(|one| one.prop("own").unwrap().len()));
        let mut wanted = [&retried, &delayed, &timer, &half, &half].map(String::len);
        got.sort();
        wanted.sort();
        assert_eq!(got, wanted);
    }
}

#[test]
fn held_messages_wait_in_the_last_level_without_the_timer_wheel() {
    let (mut server, time, mut client) = start_with_time("held-levels", "timerWheelEnable=false");
    client.ok(request::SEND_MESSAGE_V2, &send_ext("T", "0", &props(&[("DELAY", "2")]), "0"), b"delay");
    client.delete_topic("T");
    time.pass(2);
    assert!(eventually(|| client.bounds("SCHEDULE_TOPIC_XXXX", 2) == (0, 1)));
    succeeds(&server, "tier undelete -t T");
    time.pass(2);
    assert_eq!(client.pull_all("T", 0, 0, 1)[0].body, b"delay");
    assert!(server.stop().success());
    server.await_log("delivered=1 skipped=0");
}

#[test]
fn held_messages_are_purged_with_their_topic_and_reach_neither_its_successor_nor_a_new_tier() {
    for expires in [false, true] {
        let (mut server, time, mut client) = start_with_time(&format!("held-purge-{expires}"), "");
        let secrets = [send_waiting(&mut client, "T"), send_secret(&mut client, "T")];
        client.delete_topic("T");
        pass_due(&time, &mut client, 2);
        if expires {
            expire_log(&server);
        }
        await_snapshot(&mut client);
        assert!(secrets.iter().all(|secret| is_stored(&server, secret)));
        succeeds(&server, "tier purge -t T --yes");
        assert!(!secrets.iter().any(|secret| is_stored(&server, secret)));
        let successor = send_secret(&mut client, "T");
        pass_due(&time, &mut client, 11);
        assert_eq!(client.bounds("T", 0), (0, 1));
        assert!(server.stop().success());
        let [old, new] = ["tier", "moved"].map(|name| server.dir.join(name));
        server.settings += &format!(
            "\ntieredStoreLeave=file://{}/DefaultCluster/broker-a\ntieredStoreUrl=file://{}\n",
            old.display(),
            new.display()
        );
        server.start_stopped();
        await_snapshot(&mut server.client());
        let packs = files_in(&new.join("DefaultCluster/broker-a/pack"));
        assert!(any_has(&packs, &successor));
        assert!(!secrets.iter().any(|secret| any_has(&packs, secret)));
    }
}

#[test]
fn each_generation_of_a_recreated_topic_can_be_brought_back() {
    let (server, mut client) = start("undelete-recreated", "");
    let mut first = send(&mut client, "T", 0..10);
    client.delete_topic("T");
    let second = send(&mut client, "T", 100..105);
    fails(&server, "tier undelete -t T", "was created again");
    client.delete_topic("T");
    fails(&server, "tier undelete -t T", "--deletion");
    let mut undelete = |messages: &[Message]| {
        let is_it = |removal: &&Value| removal["messages"] == messages.len() && !removal["deletion"].is_null();
        let removal = until("the deletion", || await_removals(&mut client, 2).iter().find(is_it).cloned());
        succeeds(&server, &format!("tier undelete -t T --deletion {}", removal["deletion"]));
        assert_replays(&mut client, messages);
        assert_eq!(identities(&client.query("T", "k3", &[]).1), identities(&messages[3..4]));
        let later = send(&mut client, "T", 10..12);
        client.delete_topic("T");
        later
    };
    first.extend(undelete(&first));
    undelete(&second);
    undelete(&first);
}

#[test]
fn batch_and_dead_letter_topics_come_back() {
    let (mut server, mut client) = start("undelete-kinds", "");
    client.create_batch_topic("B", "1");
    client.send_inner_batch("B", 0, "old", 5);
    client.create_topic("%DLQ%g", 1);
    let letters = send(&mut client, "%DLQ%g", 0..3);
    for topic in ["B", "%DLQ%g"] {
        client.delete_topic(topic);
    }
    succeeds(&server, "tier undelete -t B");
    succeeds(&server, "tier undelete -t %DLQ%g");
    client.send_inner_batch("B", 0, "new", 5);
    assert!(server.stop().success());
    tool::command("store check").arg(server.store()).run().succeeds();
    let mut client = server.resume();
    assert_eq!([2, 7].map(|offset| client.pull(&Pull::at("B", 0, offset)).next), [5, 10]);
    assert_replays(&mut client, &letters);
}

#[test]
fn the_redrives_of_another_topic_of_the_name_do_not_mark_undeleted_letters() {
    let (server, mut client) = start("undelete-marks", "");
    client.create_group("g");
    let mut deletions = Vec::new();
    for (count, redriven) in [(3, 1), (2, 2)] {
        for topic in ["%DLQ%g", "%RETRY%g"] {
            client.create_topic(topic, 1);
            server.namesrv_client().await_route(topic);
        }
        client.send_many("%DLQ%g", 0, "", count);
        client.await_end("%DLQ%g", 0, count as i64);
        succeeds(&server, &format!("dlq redrive -g g -l {redriven}"));
        client.delete_topic("%DLQ%g");
        deletions = await_removals(&mut client, deletions.len() + 1);
    }
    let first = deletions.iter().filter_map(|removal| removal["deletion"].as_u64()).min().unwrap();
    succeeds(&server, &format!("tier undelete -t %DLQ%g --deletion {first}"));
    server.namesrv_client().await_route("%DLQ%g");
    let pending = admin(&server, "dlq list -g g --pending --json").json();
    assert_eq!(Vec::from_iter(pending["messages"].as_array().unwrap().iter().map(|letter| &letter["offset"])), [2, 1]);
}

#[test]
fn a_slave_follows_an_undelete_even_if_it_was_down_and_continues_as_master() {
    for is_down in [false, true] {
        let mut pair = pair(&format!("undelete-{is_down}"));
        pair.master.start();
        pair.slave.start();
        let mut master = pair.master.client();
        let mut sent = send(&mut master, "T", 0..10);
        master.subscribe("g", "T");
        master.commit("g", "T", 0, 7);
        master.delete_topic("T");
        let deletion = await_removals(&mut master, 1)[0]["deletion"].to_string();
        send(&mut master, "T", 100..103);
        assert!(eventually(|| pair.slave.client().bounds("T", 0) == (0, 3)));
        if is_down {
            pair.slave.kill();
        }
        master.delete_topic("T");
        master.ok(request::UNDELETE_TOPIC, &[("topic", "T"), ("deletion", &deletion)], b"");
        if is_down {
            sent.extend(send(&mut master, "T", 10..12));
            pair.slave.start();
        }
        let mut slave = pair.slave.client();
        wait_for("the offset at the slave", || slave.stored_offset("g", "T", 0) == Some(7));
        until("the topic at the slave", || queue_count(&mut slave, "T"));
        assert!(eventually(|| slave.pull(&Pull::at("T", 0, 0)).messages.first().is_some_and(|one| one.body == b"0")));
        assert_replays(&mut slave, &sent);
        assert!(pair.master.stop().success());
        let mut promoted = pair.slave.promote();
        sent.extend(send(&mut promoted, "T", 20..25));
        assert_replays(&mut promoted, &sent);
        assert_eq!(promoted.stored_offset("g", "T", 0), Some(7));
    }
}

#[test]
fn an_idle_broker_erases_a_deleted_topic_after_two_grace_periods() {
    let (server, time, mut client) = start_with_time("undo-erasure", "");
    let secret = send_secret(&mut client, "T");
    client.delete_topic("T");
    await_removals(&mut client, 1);
    pass_hours(&time, &mut client, 24);
    await_removals(&mut client, 0);
    fails(&server, "tier undelete -t T", "grace period");
    pass_hours(&time, &mut client, 23);
    assert!(is_stored(&server, &secret) && server.log().contains("T: 1 (deleted)"));
    time.pass(2);
    assert!(eventually(|| !is_stored(&server, &secret)));
}

#[test]
fn a_purge_shows_first_and_erases_only_its_topic() {
    let (server, mut client) = start("purge", "tieredStoreGroupCommitTimeout=3600000");
    until("the first snapshot", || status(&mut client)["snapshotMs"].as_i64());
    let [deleted, opted_out] = ["Deleted", "OptedOut"].map(|topic| send_secret(&mut client, topic));
    let other = send(&mut client, "Other", 0..5);
    for topic in ["Deleted", "Other"] {
        client.delete_topic(topic);
    }
    fails(&server, "tier purge -t OptedOut --yes", "nothing of topic");
    let shown = succeeds(&server, "tier purge -t Deleted");
    assert!(shown.contains("Deleted") && !shown.contains("Other") && is_stored(&server, &deleted), "{shown}");
    succeeds(&server, "tier purge -t Deleted --yes");
    assert!(!is_stored(&server, &deleted) && is_stored(&server, &opted_out));
    fails(&server, "tier undelete -t Deleted", "grace period");
    succeeds(&server, "tier undelete -t Other");
    client.create_topic_with("OptedOut", "1", "+reserve.time=0");
    succeeds(&server, "tier purge --yes");
    assert!(!is_stored(&server, &opted_out));
    assert_replays(&mut client, &other);
    succeeds(&server, "tier verify");
}

#[test]
#[ignore = "needs MinIO and a network namespace"]
fn refused_deletions_are_reported_and_retried_while_uploads_go_on() {
    let (mut server, _minio, proxy) = start_behind_proxy("undo-refused", "");
    let mut client = server.client();
    client.create_topic_with("Filler", "1", "+reserve.time=0");
    let secret = send_secret(&mut client, "T");
    client.delete_topic("T");
    proxy.refuse(|line| line.starts_with("DELETE") || line.contains("?delete"));
    fails(&server, "tier purge --yes", "deletions fail");
    fails(&server, "doctor", "deletions fail");
    let mut client = server.kill_and_start();
    await_finding(server.broker, "tierDeletions", "deletions fail");
    await_snapshot(&mut client);
    let packs = server.dir.join("minio/history/mq/DefaultCluster/broker-a/pack");
    // MinIO keeps a small object in its metadata.
    let has_secret = || any_has(&Vec::from_iter(files_in(&packs).iter().map(|pack| pack.join("xl.meta"))), &secret);
    assert!(has_secret());
    proxy.refuse(|_| false);
    assert!(eventually(|| !has_secret() && status(&mut client)["isPurging"] == false));
    assert!(eventually(|| status(&mut client)["deletionProblem"].is_null()));
}
