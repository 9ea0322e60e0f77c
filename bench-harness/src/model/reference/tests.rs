//! Tests the reference model with invalid histories and their valid counterparts.
use super::Symptom::*;
use super::*;
use crate::model::ops::{Mode, Offsets, Verdict};

const TOPIC: Topic = Topic::Orders;
const GROUP: Group = Group::Shop;
const HOLD_MS: i64 = 10_000;

/// One group on a topic with one queue. A message's id is also its offset in the queue and in the log.
struct History {
    model: Model,
    mode: Mode,
    now_ms: i64,
    leases: Vec<Lease>,
}

fn first(id: Id) -> Delivery {
    Delivery { id, topic: TOPIC, source: Source::Queue(Position { queue: 0, offset: id as u64 }) }
}

fn retry(id: Id) -> Delivery {
    Delivery { source: Source::Retry, ..first(id) }
}

fn symptom<T>(result: Result<T, Fault>) -> Option<Symptom> {
    result.err().map(|fault| fault.symptom)
}

impl History {
    fn new(mode: Mode, messages: usize) -> Self {
        let mut h = History { model: Model::new(), mode, now_ms: 1, leases: Vec::new() };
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
        symptom(self.model.stored(TOPIC, 0, Entry { id, log_offset: id as u64 }, self.now_ms))
    }

    fn later(&mut self) -> &mut Self {
        self.now_ms += HOLD_MS;
        self
    }

    fn receive(&mut self, batch: &[Delivery]) -> Option<Symptom> {
        let until_ms = (self.mode != Mode::Pull).then_some(self.now_ms + HOLD_MS);
        let leases = self.model.update(GROUP, |account, log| account.received(log, batch, until_ms, self.now_ms));
        symptom(leases.map(|leases| self.leases.extend(leases)))
    }

    fn settle(&mut self, nth: usize, verdict: Verdict, refusal: Option<&str>) -> Option<Symptom> {
        let (again_ms, refusal) = (self.now_ms + HOLD_MS, refusal.map(str::to_owned));
        let settlement = Settlement { verdict, again_ms, responded_ms: self.now_ms, refusal };
        symptom(self.model.update(GROUP, |account, log| account.settled(log, &mut self.leases[nth], &settlement)))
    }

    fn reset(&mut self, offset: u64) {
        self.model.update(GROUP, |account, log| account.reset(log, TOPIC, Position { queue: 0, offset }));
    }

    fn dead_letter(&mut self) -> Option<Symptom> {
        symptom(self.model.update(GROUP, |account, _| account.dead_lettered(0)))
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
fn no_mode_may_skip_a_message_or_repeat_one_without_a_kill() {
    for &mode in Mode::ALL {
        assert_eq!(History::new(mode, 2).receive(&[first(1)]), Some(Skipped), "{mode}");
        let mut h = History::after(mode, Verdict::Ack);
        assert_eq!([h.later().receive(&[first(0)]), h.receive(&[retry(0)])], [Some(Repeated); 2], "{mode}");
        h.model.killed(h.now_ms);
        assert_eq!([h.missing(), h.receive(&[first(0)])], [None; 2], "{mode}");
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
    let other = h.model.update(Group::ShopEu, |account, log| account.received(log, &[retry(0)], None, h.now_ms));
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
    assert_eq!(History::after(Mode::Grpc, Verdict::Fail).dead_letter(), Some(DeadLetters));
    let mut h = History::after(Mode::Grpc, Verdict::DeadLetter);
    assert_eq!([h.missing(), h.dead_letter()], [Some(DeadLetters), None]);
    assert_eq!([h.missing(), h.dead_letter()], [None, Some(DeadLetters)]);
}

#[test]
fn lag_counts_what_is_in_flight_and_not_what_has_expired() {
    let mut h = History::new(Mode::Pop, 5);
    assert_eq!([h.receive(&[first(0), first(1)]), h.settle(1, Verdict::Ack, None)], [None; 2]);
    assert_eq!(h.accepted_lags(), [4]);
    h.model.expired(4, h.now_ms);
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
