//! Tests the reference model of the model rig with invalid histories and their valid counterparts.
mod retention;

use super::Symptom::*;
use super::*;
use crate::model::ops::{Filter, Mode, Offsets, Verdict};

const TOPIC: Topic = Topic::Orders;
const GROUP: Group = Group::Shop;
const HOLD_MS: i64 = 10_000;

/// One group on a topic with one queue. A message's id is also its offset in the queue and in the log.
struct History {
    model: Model,
    mode: Mode,
    /// The filter of the member that receives next.
    filter: Filter,
    now_ms: i64,
    leases: Vec<Lease>,
}

fn first(id: Id) -> Delivery {
    Delivery { id, topic: TOPIC, source: Source::Queue(Position { queue: 0, offset: id as u64 }) }
}

fn entry(id: Id) -> Entry {
    Entry { id, log_offset: id as u64, bytes: 1000, date_ms: id as i64 }
}

fn retry(id: Id) -> Delivery {
    Delivery { source: Source::Retry, ..first(id) }
}

fn symptom<T>(result: Result<T, Fault>) -> Option<Symptom> {
    result.err().map(|fault| fault.symptom)
}

impl History {
    fn new(mode: Mode, messages: usize) -> Self {
        let mut h = History { model: Model::new(), mode, filter: Filter::All, now_ms: 1, leases: Vec::new() };
        h.model.log.put_topic(TOPIC, 1);
        h.model.update(GROUP, |account, log| (account.set_mode(mode), account.subscribe(log, TOPIC)));
        for _ in 0..messages {
            let id = h.send(Promise::Visible);
            assert_eq!(h.store(id), None);
        }
        h
    }

    /// A history in which the group has received message 0 and applied `verdict` to it.
    fn after(mode: Mode, verdict: Verdict) -> Self {
        let mut h = History::new(mode, 1);
        assert_eq!((h.receive(&[first(0)]), h.settle(0, verdict, None)), (None, None));
        h
    }

    fn send(&mut self, promise: Promise) -> Id {
        self.model.log.send(TOPIC, Some(0), promise)
    }

    fn store(&mut self, id: Id) -> Option<Symptom> {
        symptom(self.model.stored(TOPIC, 0, entry(id), self.now_ms))
    }

    fn later(&mut self) -> &mut Self {
        self.now_ms += HOLD_MS;
        self
    }

    fn receive(&mut self, batch: &[Delivery]) -> Option<Symptom> {
        let until_ms = (self.mode != Mode::Pull).then_some(self.now_ms + HOLD_MS);
        let received = Received { topic: TOPIC, filter: self.filter, batch, until_ms, responded_ms: self.now_ms };
        let leases = self.model.update(GROUP, |account, log| account.received(log, &received));
        symptom(leases.map(|leases| self.leases.extend(leases)))
    }

    fn settle(&mut self, nth: usize, verdict: Verdict, refusal: Option<&str>) -> Option<Symptom> {
        let (again_ms, refusal) = (self.now_ms + HOLD_MS, refusal.map(str::to_owned));
        let settlement = Settlement { verdict, again_ms, responded_ms: self.now_ms, refusal, is_copied: false };
        symptom(self.model.update(GROUP, |account, log| account.settled(log, &mut self.leases[nth], &settlement)))
    }

    fn reset(&mut self, offset: u64) {
        self.model.update(GROUP, |account, log| account.reset(log, TOPIC, Position { queue: 0, offset }));
    }

    fn dead_letter(&mut self, id: Id) -> Option<Symptom> {
        symptom(self.model.update(GROUP, |account, _| account.dead_lettered(id)))
    }

    fn missing(&self) -> Option<Symptom> {
        symptom(self.model.log.check_stored(|_, _| true).and(self.model.account(GROUP).check_drained(&self.model.log)))
    }

    fn accepted_lags(&self) -> Vec<usize> {
        (0..10).filter(|lag| self.model.account(GROUP).check_lag(*lag, false).is_ok()).collect()
    }
}

#[test]
fn an_acknowledged_send_must_be_visible_once() {
    let mut h = History::new(Mode::Pull, 0);
    let id = h.send(Promise::Visible);
    assert_eq!(h.missing(), Some(NotVisible));
    assert_eq!((h.store(id), h.missing()), (None, Some(NotDelivered)));
    h.model.killed(h.now_ms);
    assert_eq!([h.store(id), h.store(id + 1)], [Some(WronglyStored); 2]);
}

#[test]
fn a_timer_outlives_its_segment_and_is_not_early() {
    let mut h = History::new(Mode::Pull, 0);
    let id = h.send(Promise::Due(HOLD_MS));
    h.model.expired(100, h.now_ms);
    assert_eq!([h.missing(), h.store(id), h.later().store(id)], [Some(NotStored), Some(Early), None]);
}

#[test]
fn recalled_rolled_back_and_deleted_messages_must_not_appear() {
    let mut h = History::new(Mode::Pull, 0);
    let [recalled, half, deleted] = [Promise::Due(HOLD_MS); 3].map(|promise| h.send(promise));
    h.model.log.recalled(recalled, h.now_ms);
    h.model.log.decide(half, false);
    assert_eq!([h.later().store(recalled), h.store(half)], [Some(WronglyStored); 2]);
    h.model.topic_deleted(TOPIC, h.now_ms);
    h.model.log.put_topic(TOPIC, 1);
    assert_eq!([h.missing(), h.store(deleted)], [None, Some(Resurrected)]);
}

#[test]
fn no_mode_may_skip_a_message_or_repeat_one_even_after_a_kill() {
    for &mode in Mode::ALL {
        assert_eq!(History::new(mode, 2).receive(&[first(1)]), Some(Skipped), "{mode}");
        let mut h = History::after(mode, Verdict::Ack);
        assert_eq!([h.later().receive(&[first(0)]), h.receive(&[retry(0)])], [Some(Repeated); 2], "{mode}");
        h.model.killed(h.now_ms);
        assert_eq!([h.receive(&[first(0)]), h.receive(&[retry(0)])], [Some(Repeated); 2], "{mode}");
        assert_eq!(h.missing(), None, "{mode}");
    }
}

#[test]
fn a_kill_neither_undoes_a_reset_nor_excuses_later_repeats() {
    let mut h = History::after(Mode::Pop, Verdict::Ack);
    h.reset(0);
    h.model.killed(h.now_ms);
    assert_eq!(
        [h.missing(), h.receive(&[first(0)]), h.receive(&[first(0)])],
        [Some(NotDelivered), None, Some(Repeated)]
    );
}

#[test]
fn a_failed_message_returns_after_its_delay_even_if_its_segment_expires() {
    for mode in [Mode::Pull, Mode::Pop] {
        let mut h = History::after(mode, Verdict::Fail);
        h.model.expired(100, h.now_ms);
        assert_eq!([h.missing(), h.receive(&[retry(0)])], [Some(NotDelivered), Some(Early)], "{mode}");
        assert_eq!([h.later().receive(&[retry(0)]), h.settle(1, Verdict::Ack, None), h.missing()], [None; 3]);
    }
}

#[test]
fn a_retry_stays_with_its_group_and_topic() {
    let mut h = History::after(Mode::Pop, Verdict::Fail);
    assert_eq!(h.later().receive(&[Delivery { topic: Topic::EuOrders, ..retry(0) }]), Some(Misdelivered));
    let received =
        Received { topic: TOPIC, filter: Filter::All, batch: &[retry(0)], until_ms: None, responded_ms: h.now_ms };
    let other = h.model.update(Group::ShopEu, |account, log| account.received(log, &received));
    assert_eq!(symptom(other), Some(Misdelivered));
}

#[test]
fn a_retry_ends_with_its_topic_its_group_or_a_skip_but_not_with_its_mode() {
    let outcome = |change: fn(&mut Model)| {
        let mut h = History::after(Mode::Pop, Verdict::Fail);
        change(&mut h.model);
        h.model.killed(h.now_ms);
        [h.missing(), h.later().receive(&[retry(0)])]
    };
    assert_eq!(outcome(|model| model.topic_deleted(TOPIC, 1)), [None, Some(Resurrected)]);
    assert_eq!(outcome(|model| model.update(GROUP, |a, log| a.delete(log, Offsets::Keep))), [None, Some(Repeated)]);
    assert_eq!(outcome(|model| model.update(GROUP, |a, _| a.skip_retries(TOPIC))), [None, Some(Repeated)]);
    assert_eq!(outcome(|model| model.update(GROUP, |a, _| a.set_mode(Mode::GrpcFifo))), [Some(NotDelivered), None]);
}

#[test]
fn only_an_ordered_queue_waits_for_its_first_message() {
    for (mode, expected) in [(Mode::Pop, None), (Mode::Pull, None), (Mode::OrderedPop, Some(OutOfOrder))] {
        let mut h = History::new(mode, 3);
        assert_eq!([h.receive(&[first(0), first(1)]), h.receive(&[first(2)])], [None, expected], "{mode}");
    }
}

#[test]
fn only_a_late_acknowledgement_may_fail() {
    let mut h = History::after(Mode::Grpc, Verdict::Ignore);
    assert_eq!(h.settle(0, Verdict::Ack, Some("expired")), Some(Refused));
    assert_eq!([h.later().settle(0, Verdict::Ack, Some("expired")), h.missing()], [None, Some(NotDelivered)]);
    assert_eq!([h.settle(0, Verdict::Ack, None), h.missing(), h.receive(&[retry(0)])], [None; 3]);
}

#[test]
fn a_dead_letter_needs_a_cause_and_appears_once() {
    assert_eq!(History::after(Mode::Grpc, Verdict::Fail).dead_letter(0), Some(DeadLetters));
    let mut h = History::after(Mode::Grpc, Verdict::DeadLetter);
    assert_eq!([h.missing(), h.dead_letter(0)], [Some(DeadLetters), None]);
    assert_eq!([h.missing(), h.dead_letter(0)], [None, Some(DeadLetters)]);
}

#[test]
fn lag_counts_what_is_in_flight_and_not_what_has_expired() {
    let mut h = History::new(Mode::Pop, 5);
    assert_eq!([h.receive(&[first(0), first(1)]), h.settle(1, Verdict::Ack, None)], [None; 2]);
    assert_eq!(h.accepted_lags(), [4]);
    h.model.expired(4, h.now_ms);
    h.model.began_at(TOPIC, 0, 4).unwrap();
    assert_eq!(h.accepted_lags(), [2]);
}

#[test]
fn with_a_tier_expired_messages_and_retries_are_still_owed() {
    for (has_tier, expected) in [(false, None), (true, Some(NotDelivered))] {
        for mut h in [History::new(Mode::Pop, 1), History::after(Mode::Pull, Verdict::Fail)] {
            h.model.log.has_tier = has_tier;
            h.later();
            h.model.expired(100, h.now_ms);
            assert_eq!(h.missing(), expected, "{}", h.mode);
        }
    }
}

#[test]
fn a_retry_stays_owed_when_its_group_is_ordered_for_a_while_and_then_pulls() {
    let mut h = History::after(Mode::Pop, Verdict::Fail);
    for mode in [Mode::GrpcFifo, Mode::Pull] {
        h.mode = mode;
        h.model.update(GROUP, |account, _| account.set_mode(mode));
    }
    assert_eq!([h.missing(), h.later().receive(&[retry(0)])], [Some(NotDelivered), None]);
    assert_eq!(h.receive(&[retry(0)]), Some(Repeated));
}

#[test]
fn a_kill_neither_frees_an_ordered_queue_nor_stores_a_timer_again() {
    let mut h = History::after(Mode::GrpcFifo, Verdict::Ignore);
    let timer = h.send(Promise::Due(0));
    assert_eq!(h.store(timer), None);
    h.model.killed(h.now_ms);
    assert_eq!([h.receive(&[first(0)]), h.store(timer)], [Some(Early), Some(WronglyStored)]);
}

#[test]
fn a_kill_may_double_only_a_retry_that_was_due_or_being_renewed() {
    for (mode, kill_ms, expected) in
        [(Mode::Pop, 1, Some(Repeated)), (Mode::Pop, HOLD_MS, None), (Mode::GrpcPush, 1, None)]
    {
        let mut h = History::after(mode, Verdict::Ignore);
        h.model.killed(kill_ms);
        assert_eq!([h.later().receive(&[retry(0)]), h.settle(1, Verdict::Ack, None)], [None; 2]);
        assert_eq!(h.receive(&[retry(0)]), expected, "{mode}, killed at {kill_ms}");
    }
}

#[test]
fn a_step_forward_ends_a_timer_for_good_but_no_delay_or_invisible_time() {
    let mut h = History::after(Mode::Pop, Verdict::Ignore);
    let [timer, delayed] = [Promise::Due(HOLD_MS); 2].map(|promise| h.send(promise));
    h.model.log.dated(timer);
    h.model.log.clock_stepped(3600, h.now_ms);
    assert_eq!([h.store(delayed), h.receive(&[retry(0)])], [Some(Early); 2]);
    h.model.log.clock_stepped(0, h.now_ms);
    assert_eq!(h.store(timer), None);
}

#[test]
fn a_step_back_postpones_a_timer_but_no_delay() {
    let mut h = History::new(Mode::Pull, 0);
    let unstored = |h: &History| symptom(h.model.log.check_stored(|_, _| true));
    let [delayed, timer] = [Promise::Due(HOLD_MS); 2].map(|promise| h.send(promise));
    h.model.log.dated(timer);
    h.model.log.clock_stepped(-3600, h.now_ms);
    assert_eq!([unstored(h.later()), h.store(delayed)], [Some(NotStored), None]);
    assert_eq!([unstored(&h), h.store(timer)], [None, Some(Early)]);
    assert_eq!(h.model.log.error_for_postponed_s(), Some(0));
    h.model.log.clock_stepped(0, h.now_ms);
    assert_eq!([unstored(&h), h.store(timer)], [Some(NotStored), None]);
}

#[test]
fn a_member_gets_what_its_own_filter_accepts() {
    let outcome = |filter, batch: &[Delivery]| History { filter, ..History::new(Mode::Pull, 4) }.receive(batch);
    assert_eq!(outcome(Filter::A, &[first(0), first(3)]), None);
    assert_eq!(outcome(Filter::AOrB, &[first(0), first(3)]), Some(Skipped));
    assert_eq!(outcome(Filter::A, &[first(0), first(1)]), Some(Misdelivered));
}

#[test]
fn members_must_be_named_if_they_disagree() {
    let outcome = |filter, conflicts| {
        symptom(Model::new().account(GROUP).check_conflicts(&[("one", Filter::A), ("two", filter)], conflicts))
    };
    assert_eq!([outcome(Filter::A, ""), outcome(Filter::B, "one and two")], [None; 2]);
    assert_eq!([outcome(Filter::B, ""), outcome(Filter::B, "one")], [Some(Unreported); 2]);
}

#[test]
fn another_members_filter_must_not_skip_a_retry() {
    for mode in [Mode::Pop, Mode::Pull] {
        let mut h = History { filter: Filter::B, ..History::after(mode, Verdict::Fail) };
        assert_eq!([h.receive(&[]), h.missing()], [None, Some(NotDelivered)], "{mode}");
        assert_eq!([h.later().receive(&[]), h.missing()], [None, Some(NotDelivered)], "{mode}");
    }
}

#[test]
fn an_abandoned_or_lost_message_stays_owed_and_returns_early_only_if_the_broker_can_know() {
    for (mode, again, expected) in [
        (Mode::Pull, first(0), [None, None]),
        (Mode::GrpcPush, retry(0), [None, None]),
        (Mode::OrderedPop, first(0), [Some(Early), None]),
        (Mode::Grpc, retry(0), [Some(Early), Some(Early)]),
    ] {
        let outcomes = [GroupState::abandoned, GroupState::lost].map(|event| {
            let mut h = History::after(mode, Verdict::Ignore);
            h.model.update(GROUP, |account, _| event(account, &h.leases[0]));
            assert_eq!(h.missing(), Some(NotDelivered), "{mode}");
            h.receive(&[again])
        });
        assert_eq!(outcomes, expected, "{mode}");
    }
}

/// A history in which a batch of two messages has used up its attempts.
fn exhausted(mode: Mode) -> History {
    let mut h = History::new(mode, 2);
    for attempt in 0..=RETRIES_MAX {
        let batch = [0, 1].map(if attempt == 0 || mode.is_ordered() { first } else { retry });
        assert_eq!(h.later().receive(&batch), None);
    }
    h
}

#[test]
fn only_the_first_message_of_an_ordered_batch_may_die() {
    for (mode, second) in [(Mode::Grpc, None), (Mode::GrpcFifo, Some(DeadLetters))] {
        let mut h = exhausted(mode);
        assert_eq!([h.dead_letter(0), h.dead_letter(1)], [None, second], "{mode}");
    }
}

#[test]
fn a_lost_response_is_no_attempt_if_a_push_consumer_repeats_its_receive_in_time() {
    for (mode, after_ms, expected) in
        [(Mode::GrpcPush, 0, Some(DeadLetters)), (Mode::GrpcPush, HOLD_MS, None), (Mode::Grpc, 0, None)]
    {
        let mut h = exhausted(mode);
        h.model.update(GROUP, |account, _| account.repeated(h.leases.last().unwrap(), h.now_ms + after_ms));
        assert_eq!(h.dead_letter(1), expected, "{mode}, after {after_ms} ms");
    }
}

/// Serves 20 messages from queue 0, while queue 1 has two. Returns the number of the receive that starves queue 1.
/// `event` happens before the fourth, and gets the first message of queue 1.
fn starved_at(mode: Mode, event: fn(&mut History, Delivery)) -> Option<usize> {
    let mut h = History::new(mode, 20);
    h.model.log.put_topic(TOPIC, 2);
    for _ in 0..2 {
        let id = h.model.log.send(TOPIC, Some(1), Promise::Visible);
        h.model.stored(TOPIC, 1, entry(id), h.now_ms).unwrap();
    }
    let waiting = h.model.log.at(TOPIC, Position { queue: 1, offset: 0 });
    for id in 0..20 {
        if id == 3 {
            event(&mut h, waiting);
        }
        if let Some(symptom) = h.receive(&[first(id)]) {
            assert_eq!(symptom, Starved);
            return Some(id + 1);
        }
        assert_eq!(h.settle(h.leases.len() - 1, Verdict::Ack, None), None);
    }
    None
}

#[test]
fn a_queue_starves_when_pops_pass_it_over_for_three_rotations() {
    assert_eq!(starved_at(Mode::Pop, |_, _| {}), Some(7));
    assert_eq!(starved_at(Mode::Pop, |h, _| assert_eq!(h.later().receive(&[]), None)), Some(7));
    assert_eq!(starved_at(Mode::Pop, |h, waiting| assert_eq!(h.receive(&[waiting]), None)), Some(10));
    assert_eq!(starved_at(Mode::Pop, |h, _| h.model.rotation_restarted()), Some(10));
}

#[test]
fn a_queue_that_the_broker_cannot_choose_does_not_starve() {
    assert_eq!(starved_at(Mode::Pull, |_, _| {}), None);
    assert_eq!(starved_at(Mode::Lite, |h, _| h.model.update(GROUP, |account, _| account.member_joined())), None);
    assert_eq!(starved_at(Mode::OrderedPop, |h, waiting| assert_eq!(h.receive(&[waiting]), None)), None);
    let acknowledge =
        |h: &mut History, waiting| assert_eq!([h.receive(&[waiting]), h.settle(3, Verdict::Ack, None)], [None; 2]);
    assert_eq!(starved_at(Mode::OrderedPop, acknowledge), Some(10));
}

#[test]
fn a_kill_without_a_state_log_undoes_only_unsaved_offsets() {
    let after_kill = |mode, before: fn(&mut History)| {
        let mut h = History::after(mode, Verdict::Ack);
        before(&mut h);
        h.model.unsaved_state_lost(h.now_ms);
        assert_eq!(h.missing(), None);
        h.receive(&[first(0)])
    };
    assert_eq!(after_kill(Mode::Pop, |_| {}), Some(Repeated));
    for mode in [Mode::Pull, Mode::OrderedPop] {
        assert_eq!(after_kill(mode, |_| {}), None);
        assert_eq!(after_kill(mode, |h| h.model.state_saved()), Some(Repeated));
        assert_eq!(after_kill(mode, |h| h.reset(1)), Some(Repeated));
        assert_eq!(after_kill(mode, |h| h.now_ms += UNSAVED_MS_MAX), Some(Repeated));
    }
}

#[test]
fn a_kill_without_a_state_log_repeats_only_a_delivered_timer_once() {
    let mut h = History::new(Mode::Pull, 1);
    let [delivered, waiting] = [0, HOLD_MS].map(|due_ms| h.send(Promise::Due(due_ms)));
    h.model.log.waits_in_broker(delivered);
    h.model.log.waits_in_broker(waiting);
    assert_eq!(h.store(delivered), None);
    h.model.unsaved_state_lost(h.now_ms);
    assert_eq!(h.store(0), Some(WronglyStored));
    for id in [delivered, waiting] {
        assert_eq!([h.later().store(id), h.store(id)], [None, Some(WronglyStored)]);
    }
}
