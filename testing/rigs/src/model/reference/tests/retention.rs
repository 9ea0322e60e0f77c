//! Tests that the reference model finds a message that retention has lost, and one that has returned. Each message has
//! 1,000 bytes, and its id as its store time.
use super::*;
use crate::model::ops::Attribute;

impl History {
    /// A history on a broker without `fileReservedTime`.
    fn keeping(mode: Mode, messages: usize) -> Self {
        let mut h = History::new(mode, messages);
        h.model.log.keeps_owed = true;
        h
    }

    fn consume(&mut self, id: Id) {
        assert_eq!([self.receive(&[first(id)]), self.settle(self.leases.len() - 1, Verdict::Ack, None)], [None; 2]);
    }

    fn purge(&mut self, before_ms: Option<i64>) {
        self.model.purged(TOPIC, &self.model.log.readable(TOPIC), before_ms);
    }

    fn begins_at(&mut self, offset: u64) -> Option<Symptom> {
        symptom(self.model.began_at(TOPIC, 0, offset))
    }

    fn stays(&self) -> Option<Symptom> {
        symptom(self.model.check_left(self.now_ms, Moment::Any))
    }

    fn replay(&self, ids: &[Id]) -> Option<Symptom> {
        let found = Vec::from_iter(ids.iter().map(|id| (*id as u64, *id)));
        symptom(self.model.log.check_replay(TOPIC, 0, self.model.log.bounds(TOPIC, 0).end, &found))
    }
}

#[test]
fn a_backlog_must_outlive_its_segment() {
    for &mode in Mode::ALL {
        let mut h = History::keeping(mode, 3);
        h.consume(0);
        h.model.expired(100, h.now_ms);
        assert_eq!(
            [h.begins_at(2), h.replay(&[2]), h.missing()],
            [Some(Lost), Some(Lost), Some(NotDelivered)],
            "{mode}"
        );
        assert_eq!([h.begins_at(1), h.replay(&[1, 2]), h.stays()], [None; 3], "{mode}");
        assert_eq!(h.receive(&[first(2)]), Some(Skipped), "{mode}");
    }
}

#[test]
fn a_kept_message_must_leave_once_it_is_consumed() {
    let mut h = History::keeping(Mode::Pull, 1);
    h.model.expired(100, h.now_ms);
    h.consume(0);
    assert_eq!([h.stays(), h.begins_at(1), h.stays()], [Some(NotExpired), None, None]);
    assert_eq!([h.begins_at(0), h.replay(&[0])], [Some(Returned); 2]);
}

#[test]
fn a_written_retention_deletes_a_backlog() {
    let mut h = History::new(Mode::Pull, 2);
    h.model.expired(1, h.now_ms);
    assert_eq!([h.stays(), h.begins_at(2), h.begins_at(1), h.stays()], [Some(NotExpired), Some(Lost), None, None]);
}

#[test]
fn reserve_time_keeps_a_consumed_message_until_it_is_removed() {
    let mut h = History::new(Mode::Pull, 1);
    h.model.set(TOPIC, Attribute::ReserveYear);
    h.consume(0);
    h.model.expired(100, h.now_ms);
    assert_eq!([h.stays(), h.begins_at(1), h.replay(&[])], [None, Some(Lost), Some(Lost)]);
    h.model.set(TOPIC, Attribute::NoReserve);
    assert_eq!([h.stays(), h.begins_at(1), h.stays()], [Some(NotExpired), None, None]);
}

#[test]
fn a_pull_consumers_retry_must_outlive_its_segment() {
    let mut h = History::after(Mode::Pull, Verdict::Fail);
    h.model.log.keeps_owed = true;
    h.later();
    h.model.expired(100, h.now_ms);
    assert_eq!(h.missing(), Some(NotDelivered));
}

#[test]
fn a_dead_letter_outlives_its_segment_only_without_a_written_retention() {
    for (keeps_owed, if_absent, if_present) in [(true, Some(Lost), None), (false, None, Some(NotExpired))] {
        let mut h = History::after(Mode::Pull, Verdict::DeadLetter);
        h.model.log.keeps_owed = keeps_owed;
        h.model.dead_lettered(GROUP, Entry::default()).unwrap();
        h.model.expired(100, h.now_ms);
        let replay = |found| symptom(h.model.check_dead_letters(GROUP, found));
        assert_eq!([replay(&[]), replay(&[(0, 0)])], [if_absent, if_present]);
    }
}

#[test]
fn no_read_may_return_a_purged_message() {
    let mut h = History::keeping(Mode::Pull, 2);
    h.purge(None);
    assert_eq!([h.begins_at(1), h.replay(&[1]), h.receive(&[first(1)])], [Some(Returned); 3]);
    assert_eq!(symptom(h.model.log.check_found("a query", 1)), Some(Returned));
    assert_eq!([h.begins_at(2), h.replay(&[]), h.missing()], [None; 3]);
}

#[test]
fn no_retry_may_return_a_purged_message_even_after_a_kill() {
    for mode in [Mode::Pull, Mode::Pop] {
        let mut h = History::after(mode, Verdict::Fail);
        h.later();
        h.model.killed(h.now_ms);
        h.purge(None);
        assert_eq!([h.missing(), h.receive(&[retry(0)])], [None, Some(Returned)], "{mode}");
    }
}

#[test]
fn a_purged_message_may_not_become_a_retry_or_a_dead_letter() {
    let mut h = History::keeping(Mode::Pull, 2);
    assert_eq!(h.receive(&[first(0), first(1)]), None);
    h.purge(None);
    assert_eq!([h.settle(0, Verdict::Fail, None), h.settle(1, Verdict::DeadLetter, None), h.missing()], [None; 3]);
    assert_eq!([h.later().receive(&[retry(0)]), h.dead_letter(1)], [Some(Returned), Some(DeadLetters)]);
}

#[test]
fn a_purge_before_a_time_drops_exactly_the_earlier_messages() {
    let mut h = History::keeping(Mode::Pop, 4);
    h.purge(Some(2));
    assert_eq!([h.begins_at(1), h.begins_at(3), h.begins_at(2)], [Some(Returned), Some(Lost), None]);
    assert_eq!(h.missing(), Some(NotDelivered));
}

#[test]
fn a_purge_may_drop_what_a_fast_clock_has_dated_later() {
    for (before_ms, third_gone) in [(49, Some(Lost)), (50, None)] {
        let mut h = History::keeping(Mode::Pop, 1);
        for date_ms in [3600, 3601, 50, 50] {
            let id = h.send(Promise::Visible);
            h.model.stored(TOPIC, 0, Entry { date_ms, ..entry(id) }, h.now_ms).unwrap();
        }
        h.purge(Some(before_ms));
        assert_eq!([h.begins_at(4), h.begins_at(3)], [Some(Lost), third_gone]);
    }
}

#[test]
fn max_bytes_drops_no_more_than_it_must() {
    let mut h = History::keeping(Mode::Pop, 5);
    h.model.set(TOPIC, Attribute::MaxBytes);
    h.model.apply_limits(TOPIC, h.now_ms);
    assert_eq!([h.begins_at(4), h.begins_at(2), h.stays()], [Some(Lost), None, Some(NotExpired)]);
    assert_eq!([h.begins_at(3), h.stays(), h.receive(&[first(2)])], [None, None, Some(Returned)]);
}

#[test]
fn max_age_drops_a_message_only_when_it_is_old() {
    let mut h = History::after(Mode::Pop, Verdict::Fail);
    h.model.set(TOPIC, Attribute::MaxAgeSeconds);
    h.model.log.clock_stepped(3600, h.now_ms);
    h.model.apply_limits(TOPIC, h.now_ms);
    assert_eq!([h.stays(), h.begins_at(1)], [None, Some(Lost)]);
    h.later();
    h.model.apply_limits(TOPIC, h.now_ms);
    assert_eq!([h.stays(), h.begins_at(1), h.receive(&[retry(0)])], [Some(NotExpired), None, Some(Returned)]);
}
