//! Tests the judges on constructed histories. In each, a fault from second 100 to 103 ends epoch 1.
use super::*;
use crate::chaos::cluster::history::Impact::{self, Crash, Planned, Upgrade};
use crate::chaos::cluster::operation::Action::*;
use crate::chaos::cluster::operation::Workload::*;
use crate::chaos::cluster::operation::{ABSENT, Call, RETRY};

fn at(second: i64, action: Action) -> Operation {
    let (at_ms, epoch) = (second * 1000, if second > 100 { 2 } else { 1 });
    let call = Call { begun_ms: at_ms, done_ms: at_ms, broker: epoch as usize, epoch, failure: None };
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

fn violations(workload: Workload, impact: Impact, history: &[Operation]) -> Vec<String> {
    let mut events = vec![
        Event::Fault { at_ms: 100_000, kind: "", what: "a test".to_owned(), broker: Some(1), of_master: true, impact },
        Event::Master { at_ms: 100_500, epoch: 2, broker: 2 },
        Event::Healed { at_ms: 103_000, took_ms: Some(1) },
    ];
    events.extend(history.iter().map(|operation| Event::State(Operation { workload, ..operation.clone() })));
    judge(&events, workload, 15_000).violations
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
fn an_upgrade_may_undo_only_recent_changes_of_a_replaced_master() {
    let history = |changed, read, value| [at(1, Create).of("a"), at(changed, Change).of("b"), at(read, Read).of(value)];
    for workload in [Groups, Topics] {
        passes(workload, Upgrade, &history(90, 101, "a"));
        for (changed, read) in [(80, 101), (90, 91), (101, 102)] {
            fails(workload, Upgrade, &history(changed, read, "a"), "read 'a'");
        }
    }
    fails(Groups, Upgrade, &history(90, 101, ABSENT), "read 'absent'");
}

#[test]
fn a_lock_is_free_only_after_its_unlock_has_begun() {
    let (locked, taken) = (|| at(70, Lock).of("held"), || at(101, Read).of(ABSENT));
    fails(Locks, Crash, &[locked(), taken()], "two holders");
    passes(Locks, Upgrade, &[locked(), taken()]);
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
    fails(Timers, Upgrade, &[sent()], "is lost");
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
    fails(Pops, Upgrade, &[at(98, Send), at(99, Receive).due(105)], "is lost");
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
    fails(OrderedPops, Upgrade, &history(&[second(101)]), "before an earlier message");
}
