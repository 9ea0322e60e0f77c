//! Reads a half message's record, and prepares the properties of its copies.
use crate::copies::edits::Edits;
use uringmq_proto::message::{self, prop, sys_flag};
use uringmq_proto::names;
use uringmq_proto::record::{self, Found, Record};

/// The properties that the checks add to a half message.
pub const OF_CHECKS: &[&str] =
    &[prop::TRAN_PREPARED_QUEUE_OFFSET, prop::TRANSACTION_CHECK_TIMES, prop::TRAN_FIRST_STORE_MS];

/// Parses the record at the start of `bytes`. Returns `None` unless it is a half message.
pub fn half_in(bytes: &[u8]) -> Option<Record<'_>> {
    match record::parse(bytes, false) {
        Ok(Found::Record(record)) if record.topic == names::TRANS_HALF_TOPIC => Some(record),
        _ => None,
    }
}

fn number_of(half: &Record<'_>, name: &str) -> Option<u64> {
    message::property(half.properties, name)?.parse().ok()
}

/// The topic that the producer has sent to. Falls back on the record's own topic.
pub fn real_topic<'a>(half: &Record<'a>) -> &'a str {
    message::property(half.properties, prop::REAL_TOPIC).unwrap_or(half.topic)
}

/// The queue that the producer has sent to.
pub fn real_queue(half: &Record<'_>) -> Option<u64> {
    number_of(half, prop::REAL_QID)
}

/// How often the transaction has been checked.
pub fn checks_of(half: &Record<'_>) -> u64 {
    number_of(half, prop::TRANSACTION_CHECK_TIMES).unwrap_or(0)
}

/// For a copy, the queue offset of the original half message.
pub fn copied_from(half: &Record<'_>) -> Option<u64> {
    number_of(half, prop::TRAN_PREPARED_QUEUE_OFFSET)
}

/// The queue offset of the original half message, which identifies a transaction through all its copies.
pub fn first_offset(half: &Record<'_>) -> u64 {
    copied_from(half).unwrap_or(half.queue_offset as u64)
}

/// The steady time at which the original was stored, if this is a copy that had room to record it.
pub fn recorded_first_store_ms(half: &Record<'_>) -> Option<i64> {
    copied_from(half)?;
    number_of(half, prop::TRAN_FIRST_STORE_MS).map(|ms| ms as i64)
}

/// Chooses who gets the next check. The producers take turns for each message, and different messages begin with
/// different ones.
pub fn next_to_ask<'p, P>(half: &Record<'_>, producers: &'p [P]) -> Option<&'p P> {
    let turn = first_offset(half).wrapping_add(checks_of(half)) as usize;
    producers.get(turn.checked_rem(producers.len())?)
}

/// Clears the transaction flags. Only its topic marks a copy as a half message.
pub fn unflagged<'a>(half: &Record<'a>) -> Record<'a> {
    Record { sys_flag: half.sys_flag & !sys_flag::TRANSACTION_MASK, ..*half }
}

/// Whether the copy of a half message counts one more check toward `transactionCheckMax`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Requeue {
    ForCheck,
    WithoutCheck,
}

/// The edits for a copy at the end of the half queue. `first_store_ms` is the steady time at which the original was
/// stored.
pub fn requeue_edits(half: &Record<'_>, how: Requeue, first_store_ms: i64) -> Edits {
    let checks = checks_of(half) + u64::from(how == Requeue::ForCheck);
    let mut edits = Edits::removing(OF_CHECKS);
    if checks > 0 {
        edits.set(prop::TRANSACTION_CHECK_TIMES, &checks.to_string());
    }
    edits.set(prop::TRAN_PREPARED_QUEUE_OFFSET, &first_offset(half).to_string());
    edits.set_if_it_fits(prop::TRAN_FIRST_STORE_MS, &first_store_ms.to_string());
    edits
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::testing;

    /// A half message at queue offset 5 and log offset 700.
    pub(in crate::transaction) fn stored(properties: &[(&str, &str)]) -> Vec<u8> {
        let mut text = String::new();
        for (name, value) in properties {
            message::push_property(&mut text, name, value);
        }
        let mut bytes = testing::record(names::TRANS_HALF_TOPIC, &text);
        record::patch(&mut bytes, 5, 700, 1);
        bytes
    }

    const COPIED: (&str, &str) = (prop::TRAN_PREPARED_QUEUE_OFFSET, "2");
    const STORED_AT: (&str, &str) = (prop::TRAN_FIRST_STORE_MS, "40");
    const CHECKED: (&str, &str) = (prop::TRANSACTION_CHECK_TIMES, "3");

    #[test]
    fn only_a_copy_takes_its_origin_from_its_properties() {
        for (properties, first, first_store_ms) in [
            (&[][..], 5, None),
            (&[STORED_AT], 5, None),
            (&[COPIED], 2, None),
            (&[COPIED, STORED_AT], 2, Some(40)),
            (&[(prop::TRAN_PREPARED_QUEUE_OFFSET, "x"), STORED_AT], 5, None),
        ] {
            let bytes = stored(properties);
            let half = half_in(&bytes).unwrap();
            assert_eq!(first_offset(&half), first, "{properties:?}");
            assert_eq!(recorded_first_store_ms(&half), first_store_ms, "{properties:?}");
        }
    }

    #[test]
    fn a_copy_names_its_original_and_counts_only_real_checks() {
        for (properties, how, first, checks) in [
            (&[][..], Requeue::WithoutCheck, "5", None),
            (&[], Requeue::ForCheck, "5", Some("1")),
            (&[COPIED, CHECKED], Requeue::WithoutCheck, "2", Some("3")),
            (&[COPIED, CHECKED], Requeue::ForCheck, "2", Some("4")),
        ] {
            let bytes = stored(properties);
            let half = half_in(&bytes).unwrap();
            let copy = requeue_edits(&half, how, 40).apply(half.properties);
            assert_eq!(message::property(&copy, prop::TRAN_PREPARED_QUEUE_OFFSET), Some(first));
            assert_eq!(message::property(&copy, prop::TRANSACTION_CHECK_TIMES), checks);
            assert_eq!(message::property(&copy, prop::TRAN_FIRST_STORE_MS), Some("40"));
        }
    }

    #[test]
    fn each_check_goes_to_the_next_producer() {
        for (checks, producers, want) in
            [("0", &['a', 'b', 'c'][..], Some('c')), ("1", &['a', 'b', 'c'], Some('a')), ("1", &[], None)]
        {
            let bytes = stored(&[(prop::TRANSACTION_CHECK_TIMES, checks)]);
            assert_eq!(next_to_ask(&half_in(&bytes).unwrap(), producers).copied(), want, "{checks} checks");
        }
    }
}
