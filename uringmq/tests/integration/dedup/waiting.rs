//! Timers and delay levels are judged at the send, and transactions at the commit. [`super`] defines the terms.
use super::*;
use crate::common::clock;
use crate::common::halves::{COMMIT, ROLLBACK, end, join, next_check, send_half};
use uringmq_kit::{now_ms, send_field, stays};

const RECALLS: &str = "recallMessageEnable=true";
const TEN_MINUTES: (&str, &str) = (prop::TIMER_DELAY_SEC, "600");

fn recall(client: &mut Client, sent: &OwnedCommand) {
    client.ok(request::RECALL_MESSAGE, &[("topic", TOPIC), ("recallHandle", sent.get("recallHandle").unwrap())], b"");
}

#[test]
fn a_waiting_message_is_delivered_once_whether_it_is_resent_before_or_after_its_time() {
    let (mut server, clock) = clock::start("dedup-waiting", &format!("{RECALLS}\nmessageDelayLevel=10m"));
    let mut client = with_topic(server.client());
    let date = (now_ms() + 600_000).to_string();
    let delays = [TEN_MINUTES, (prop::DELAY, "1"), (prop::TIMER_DELIVER_MS, date.as_str())];
    let messages = delays.map(|delay| [(UNIQ_KEY, delay.0), delay]);
    let firsts = messages.map(|properties| stored(&mut client, &properties, "x"));
    let resend_all = |client: &mut Client| {
        for (properties, first) in messages.iter().zip(&firsts) {
            resent(client, properties, "x", first);
        }
    };
    clock.elapse(5).unwrap();
    resend_all(&mut client);
    clock.elapse(700).unwrap();
    await_bodies(&mut server.client(), &["x"; 3]);
    resend_all(&mut server.client());
    let mut client = server.kill_and_start();
    resend_all(&mut client);
    for message in client.pull_all(TOPIC, 0, 0, 3) {
        assert!(message.prop(DEDUP_STAMP).is_some_and(|stamp| !stamp.is_empty()), "{message:?}");
    }
}

#[test]
fn a_recall_frees_the_id_or_key_also_over_a_kill() {
    let (mut server, clock) = clock::start("dedup-recall", RECALLS);
    let mut client = with_topic(server.client());
    let by_id = [(UNIQ_KEY, "A"), TEN_MINUTES];
    let by_key = [(UNIQ_KEY, "B"), TEN_MINUTES, (DEDUP_KEY, "k")];
    for (begun_s, properties) in [(0, &by_id[..]), (10, &by_key[..])] {
        let first = stored(&mut client, properties, "x");
        recall(&mut client, &first);
        // A recall names an id and a time, so each new timer needs another time.
        clock.elapse(begun_s + 5).unwrap();
        let second = stored(&mut client, properties, "x");
        recall(&mut client, &second);
        clock.elapse(begun_s + 10).unwrap();
        client = server.kill_and_start();
        let third = stored(&mut client, properties, "x");
        resent(&mut client, properties, "x", &third);
    }
    clock.elapse(700).unwrap();
    let mut client = server.client();
    await_bodies(&mut client, &["x"; 2]);
    assert!(stays(|| client.bounds(TOPIC, 0).1 == 2));
}

#[test]
fn twin_halves_are_delivered_once_if_either_is_committed() {
    for count in [1, 8] {
        let (mut server, mut client) = start(&format!("halves-{count}"), &shards(count));
        let outcomes = [[COMMIT, COMMIT], [ROLLBACK, COMMIT], [COMMIT, ROLLBACK], [ROLLBACK, ROLLBACK]];
        for (id, outcomes) in ["both", "second", "first", "neither"].into_iter().zip(outcomes) {
            let twins = [(); 2].map(|()| send_half(&mut client, TOPIC, 0, "p", id, &[]));
            assert_ne!(twins[0], twins[1]);
            twins.iter().zip(outcomes).for_each(|(half, outcome)| end(&mut client, "p", half, outcome));
        }
        let twins = [(); 2].map(|()| send_half(&mut client, TOPIC, 0, "p", "killed", &[]));
        end(&mut client, "p", &twins[0], COMMIT);
        let mut client = server.kill_and_start();
        let last = send_half(&mut client, TOPIC, 0, "p", "last", &[]);
        twins.iter().chain([&last]).for_each(|half| end(&mut client, "p", half, COMMIT));
        await_bodies(&mut client, &["both", "second", "first", "killed", "last"]);
    }
}

#[test]
fn the_check_of_an_orphaned_twin_delivers_nothing() {
    let settings = "transactionTimeOut=100\ntransactionCheckInterval=100\ntransactionCheckMax=100000";
    let (server, mut client) = start("orphan", settings);
    send_half(&mut client, TOPIC, 1, "p", "A", &[]);
    let twin = send_half(&mut client, TOPIC, 0, "p", "A", &[]);
    end(&mut client, "p", &twin, COMMIT);
    let mut checked = server.client();
    join(&mut checked, "p");
    let mut checks = (0..100).map(|_| next_check(&mut checked));
    let (orphan, _) = checks.find(|(_, message)| message.prop(prop::REAL_QID) == Some("1")).unwrap();
    end(&mut client, "p", &orphan, COMMIT);
    await_bodies(&mut client, &["A"]);
    assert!(stays(|| client.bounds(TOPIC, 1).1 == 0));
}

#[test]
fn one_key_with_another_delay_is_another_message() {
    let (_server, mut client) = start("other-delay", "");
    for name in [prop::TIMER_DELAY_SEC, prop::TIMER_DELAY_MS, prop::DELAY] {
        stored(&mut client, &[(DEDUP_KEY, name), (name, "2")], "x");
        let longer = [(DEDUP_KEY, name), (name, "6")];
        stored(&mut client, &longer, "x");
        assert!(is_duplicate(&try_send(&mut client, &[], &longer, "x")), "{name}");
    }
    let now_ms = now_ms();
    let mut is_resend = |born_after_ms: i64, due_after_ms: i64| {
        let [born, date] = [born_after_ms, due_after_ms].map(|after_ms| (now_ms + after_ms).to_string());
        is_duplicate(&try_send(
            &mut client,
            &[(send_field::BORN_TIMESTAMP, &born)],
            &[(DEDUP_KEY, "k"), (prop::TIMER_DELIVER_MS, &date)],
            "x",
        ))
    };
    assert!(!is_resend(0, 602_000));
    assert!(!is_resend(0, 606_000));
    assert!(is_resend(9000, 606_000), "the same date");
    assert!(is_resend(9000, 615_000), "the same delay");
}
