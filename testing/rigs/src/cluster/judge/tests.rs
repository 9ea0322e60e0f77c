//! Tests the workload checkers of the cluster rig on constructed histories. In each, a fault from second 100 to 103
//! ends epoch 1.
use super::*;
use crate::cluster::history::Impact::{self, Crash, Planned};
use crate::cluster::operation::Action::*;
use crate::cluster::operation::Workload::*;
use crate::cluster::operation::{ABSENT, Call, RETRY};

fn at(second: i64, action: Action) -> Operation {
    let (at_ms, epoch) = (second * 1000, if second > 100 { 2 } else { 1 });
    let call = Call { begun_ms: at_ms, done_ms: at_ms, broker: 1, epoch, failure: None };
    Operation { workload: Topics, key: 1, action, value: String::new(), due_ms: 0, call }
}

impl Operation {
    fn of(self, value: &str) -> Self {
        Operation { value: value.to_owned(), ..self }
    }

    fn due(self, second: i64) -> Self {
        Operation { due_ms: second * 1000, ..self }
    }

    fn second_key(self) -> Self {
        Operation { key: 2, ..self }
    }

    fn failed(mut self) -> Self {
        self.call.failure = Some("no response".to_owned());
        self
    }
}

fn findings(workload: Workload, impact: Impact, history: &[Operation]) -> Findings {
    judge(&events(workload, impact, history), workload)
}

fn events(workload: Workload, impact: Impact, history: &[Operation]) -> Vec<Event> {
    let mut events = vec![
        Event::Fault { at_ms: 100_000, kind: "", what: "a test".to_owned(), broker: Some(1), of_master: true, impact },
        Event::Master { at_ms: 100_500, epoch: 2, broker: 1 },
        Event::Healed { at_ms: 103_000, took_ms: Some(1) },
    ];
    events.extend(history.iter().map(|operation| Event::State(Operation { workload, ..operation.clone() })));
    events
}

fn violations(workload: Workload, impact: Impact, history: &[Operation]) -> Vec<String> {
    findings(workload, impact, history).violations
}

#[track_caller]
fn passes(workload: Workload, impact: Impact, history: &[Operation]) {
    let found = violations(workload, impact, history);
    assert!(found.iter().all(|text| text.contains("never exercised")), "{found:#?}");
}

#[track_caller]
fn fails(workload: Workload, impact: Impact, history: &[Operation], what: &str) {
    let found = violations(workload, impact, history);
    assert!(found.iter().any(|text| text.contains(what)), "{found:#?}");
}

#[test]
fn an_action_that_never_succeeded_fails_the_run() {
    fails(Modes, Crash, &[at(1, Change).of("a").failed(), at(2, Read).of("a")], "Change was never exercised");
    assert_eq!(violations(Modes, Crash, &[at(1, Change).of("a"), at(2, Read).of("a")]), [""; 0]);
}

#[test]
fn an_undone_change_is_reported_with_its_history() {
    let history = [at(1, Create).of("a"), at(99, Delete).of(ABSENT), at(101, Read).of("a")];
    for part in ["Users 1: read 'a'", "00:01:39.000 +0 ms, broker 1, epoch 1: Delete", "00:01:40.000 fault: a test"] {
        fails(Users, Crash, &history, part);
    }
}

#[test]
fn an_indeterminate_change_may_show_and_vanish_until_the_next_acknowledged_one() {
    let mut history =
        vec![at(1, Create).of("a"), at(99, Change).of("b").failed(), at(100, Read).of("b"), at(101, Read).of("a")];
    passes(Groups, Crash, &history);
    history.extend([at(102, Change).of("c"), at(103, Read).of("b")]);
    fails(Groups, Crash, &history, "read 'b'");
}

#[test]
fn a_resent_message_is_stored_once_and_where_its_responses_say_even_in_a_crash() {
    let sent = || at(100, Send).failed();
    let resent = || at(101, Resend).of("7");
    passes(Resends, Crash, &[sent()]);
    passes(Resends, Crash, &[sent(), resent(), at(102, Receive).of("7")]);
    fails(Resends, Crash, &[sent(), resent()], "is lost");
    fails(Resends, Crash, &[sent(), resent(), at(102, Receive).of("6")], "is not where a response says");
    fails(Resends, Crash, &[sent(), at(100, Receive).of("6"), resent(), at(102, Receive).of("7")], "stored twice");
    fails(Resends, Crash, &[at(102, Receive).of("7")], "was never sent");
}

#[test]
fn a_planned_change_undoes_nothing() {
    for workload in [Topics, Groups, Users, Offsets, Modes] {
        fails(workload, Planned, &[at(1, Create).of("a"), at(100, Change).of("b"), at(101, Read).of("a")], "read 'a'");
    }
    let sent = || at(99, Send).due(100);
    fails(NewTopicTimers, Planned, &[sent()], "is lost");
    fails(Timers, Planned, &[sent().due(105), at(100, Recall), at(105, Receive)], "after its recall");
    fails(Delays, Planned, &[sent(), at(100, Receive), at(101, Receive)], "twice");
    fails(Transactions, Planned, &[sent(), at(100, Rollback), at(102, Check)], "open again");
    let popped = [sent(), at(100, Receive).due(106), at(101, Receive).due(107)];
    fails(Pops, Planned, &popped, "invisible");
    fails(OrderedPops, Planned, &popped, "two holders");
}

#[test]
fn a_planned_change_repeats_no_delivery() {
    fails(Timers, Planned, &[at(90, Send).due(100), at(100, Receive), at(102, Receive)], "twice");
    let interrupted = [at(90, Send), at(100, Commit).failed(), at(101, Receive), at(102, Commit), at(102, Receive)];
    fails(Transactions, Planned, &interrupted, "twice");
    let revived = [at(80, Send), at(81, Receive).due(87), at(82, Ack).due(87), at(90, Receive).of(RETRY).due(110)];
    fails(Pops, Planned, &revived, "after its acknowledgement");
}

#[test]
fn a_planned_change_keeps_a_reset_pending() {
    let history = [at(1, Commit).of("40"), at(99, Reset).of("7, reset pending"), at(102, Read).of("7")];
    fails(Offsets, Planned, &history, "read '7'");
}

#[test]
fn a_lock_is_free_only_after_its_unlock_has_begun() {
    let (locked, taken) = (|| at(70, Lock).of("held"), || at(101, Read).of(ABSENT));
    fails(Locks, Crash, &[locked(), taken()], "two holders");
    fails(Locks, Planned, &[locked(), taken()], "two holders");
    passes(Locks, Crash, &[locked(), at(100, Unlock).of(ABSENT).failed(), taken()]);
    fails(Locks, Crash, &[locked(), at(100, Unlock).of(ABSENT), at(101, Read).of("held")], "read 'held'");
}

#[test]
fn a_timer_arrives_when_due_unless_it_is_recalled() {
    let sent = || at(98, Send).due(105);
    passes(Timers, Crash, &[sent(), at(105, Receive)]);
    passes(Timers, Crash, &[sent().failed()]);
    passes(Timers, Crash, &[sent(), at(99, Recall)]);
    passes(Timers, Crash, &[sent(), at(99, Recall).failed()]);
    passes(Timers, Crash, &[sent(), at(99, Recall).failed(), at(105, Receive)]);
    fails(Timers, Planned, &[sent()], "is lost");
    fails(NewTopicTimers, Crash, &[sent()], "is lost");
    fails(Timers, Crash, &[sent(), at(104, Receive)], "early");
    fails(Timers, Crash, &[sent(), at(99, Recall), at(105, Receive)], "after its recall");
    fails(Timers, Crash, &[at(105, Receive)], "never sent");
}

#[test]
fn only_a_crash_repeats_a_delivery_and_only_one_in_flight() {
    let history = |first| [at(90, Send).due(92), at(first, Receive), at(110, Receive)];
    passes(Delays, Crash, &history(100));
    for (impact, first) in [(Planned, 100), (Crash, 99), (Crash, 104)] {
        fails(Delays, impact, &history(first), "twice");
    }
}

#[test]
fn a_transaction_keeps_its_outcome() {
    let sent = || at(98, Send);
    passes(Transactions, Crash, &[sent(), at(100, Commit).failed(), at(102, Check), at(102, Commit), at(103, Receive)]);
    passes(Transactions, Crash, &[sent(), at(99, Rollback), at(100, Check)]);
    fails(Transactions, Crash, &[sent()], "never checked");
    fails(Transactions, Crash, &[sent(), at(100, Commit).failed()], "is lost");
    fails(Transactions, Crash, &[sent(), at(99, Rollback), at(102, Receive)], "without a commit");
    fails(Transactions, Crash, &[sent(), at(99, Rollback), at(102, Check)], "open again");
    fails(Transactions, Crash, &[sent(), at(100, Commit), at(100, Receive), at(102, Receive)], "twice");
}

#[test]
fn a_popped_message_returns_unless_it_is_acknowledged_in_time() {
    let history = |ack: Operation| [at(98, Send), at(100, Receive).due(106), ack.due(106), at(108, Receive).of(RETRY)];
    fails(Pops, Crash, &history(at(100, Ack)), "after its acknowledgement");
    fails(Pops, Planned, &history(at(101, Ack)), "after its acknowledgement");
    passes(Pops, Planned, &history(at(100, Ack).failed()));
    passes(Pops, Planned, &history(at(107, Ack)));
    fails(Pops, Planned, &[at(98, Send), at(99, Receive).due(105)], "is lost");
}

#[test]
fn a_crash_may_lose_only_an_unordered_pop_in_flight() {
    let history =
        |popped| [at(98, Send), at(popped, Receive).due(106), at(101, Receive).due(107), at(102, Ack).due(107)];
    passes(Pops, Crash, &history(100));
    fails(Pops, Crash, &history(99), "invisible");
    fails(Pops, Planned, &history(100), "invisible");
    fails(OrderedPops, Crash, &history(100), "two holders");
}

#[test]
fn an_ordered_queue_waits_for_its_holder() {
    let history = |rest: &[Operation]| {
        [&[at(1, Send), at(2, Send).second_key()], rest, &[at(130, Ack), at(131, Ack).second_key()]].concat()
    };
    let (first, second) = (|| at(99, Receive).due(120), |popped| at(popped, Receive).second_key().due(120));
    passes(OrderedPops, Crash, &history(&[first(), second(99)]));
    passes(OrderedPops, Crash, &history(&[first(), at(100, Ack).failed(), second(101)]));
    fails(OrderedPops, Crash, &history(&[first(), second(101)]), "two holders");
    fails(OrderedPops, Planned, &history(&[second(101)]), "before an earlier message");
}

#[test]
fn polling_excuses_only_what_a_new_master_may_not_have_polled() {
    let is_excused = |workload, history: &[Operation]| {
        let mut events = events(workload, Planned, history);
        assert!(judge(&events, workload).excused.is_empty());
        events.insert(0, Event::Polling { window_ms: 15_000 });
        judge(&events, workload).excused.contains_key(&ToleratedAnomaly::Unpolled)
    };
    for (done, undone, expected) in [(85, 101, true), (84, 101, false), (98, 99, false), (101, 102, false)] {
        for (workload, history) in [
            (Groups, [at(1, Create).of("a"), at(done, Change).of("b"), at(undone, Read).of("a")]),
            (Delays, [at(done, Send), at(done, Receive), at(undone, Receive)]),
            (Transactions, [at(done, Send), at(done, Rollback), at(undone, Check)]),
            (Pops, [at(done, Send), at(done, Receive).due(200), at(undone, Receive)]),
        ] {
            assert_eq!(is_excused(workload, &history), expected, "{history:?}");
        }
    }
    for (sent, expected) in [(75, true), (74, false)] {
        assert_eq!(is_excused(Timers, &[at(sent, Send), at(sent + 1, Receive), at(101, Receive)]), expected);
    }
    for (read, expected) in [("a, cannot send", true), ("b, cannot send", false)] {
        assert_eq!(is_excused(Users, &[at(99, Create).of("a, can send"), at(101, Read).of(read)]), expected);
    }
    assert!(!is_excused(Groups, &[at(99, Create).of("a"), at(101, Read).of("never written")]));
    assert!(is_excused(Locks, &[at(1, Lock).of("a"), at(99, Read).of("a"), at(101, Read).of(ABSENT)]));
}

fn with_key(key: usize, operation: Operation) -> Operation {
    Operation { key, ..operation }
}

#[test]
fn a_retained_queue_begins_where_its_last_purge_ended() {
    for (purge, start, expected) in [
        (at(99, Purge), 5, None),
        (at(99, Purge), 4, Some("have returned")),
        (at(99, Purge), 6, Some("has lost")),
        (at(99, Purge).failed(), 2, None),
        (at(99, Purge).failed(), 6, Some("has lost")),
    ] {
        let history =
            [at(98, Send).of("0"), with_key(2, at(98, Purge)), with_key(5, purge), with_key(start, at(104, Read))];
        let found = violations(Purges, Crash, &history);
        assert_eq!(found.len(), usize::from(expected.is_some()), "{found:?}");
        assert!(found.iter().zip(expected).all(|(text, words)| text.contains(words)), "{found:?}");
    }
}

#[test]
fn a_replay_has_every_acknowledged_message_that_was_not_purged() {
    let send = |id: usize| with_key(10 + id, at(98, Send).of(&id.to_string()));
    let events = events(Purges, Crash, &[send(0), send(1), send(2), send(3).failed(), at(99, Purge)]);
    let replay = |start, ids: &[u64]| judge_replay(&events, Purges, &Queue { number: 0, start, ids: ids.to_vec() });
    assert_eq!([replay(1, &[11, 12]), replay(1, &[11, 12, 13])], [None, None]);
    assert!(replay(0, &[10, 11, 12]).unwrap().contains("have returned"));
    assert!(replay(2, &[12]).unwrap().contains("has lost"));
    assert!(replay(1, &[11]).unwrap().contains("lacks the message"));
    assert!(replay(1, &[12, 11]).unwrap().contains("lacks the message"));
}
