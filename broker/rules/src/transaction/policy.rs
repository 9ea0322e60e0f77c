//! Decides whether an open half message waits, is checked or is discarded.
use super::half::{checks_of, real_queue};
use crate::config::{BrokerConfig, UNLIMITED_CHECKS};
use uringmq_base::units::HOUR_MS;
use uringmq_proto::message::{self, prop};
use uringmq_proto::record::{PROPERTIES_BYTES_MAX, Record};

/// A half message is not discarded for its age before this many hours, even if `fileReservedTime` is lower.
const RESERVED_HOURS_MIN: u32 = 72;
/// This many checks follow each other at `transactionCheckInterval`.
const PROMPT_CHECKS: u64 = 15;
/// After those, each pause is one interval longer than the one before, up to this many.
const PAUSE_INTERVALS_MAX: u64 = 20;
/// The size of the property [`prop::TRAN_FIRST_STORE_MS`], with 13 digits and two separators.
const FIRST_STORE_BYTES: usize = prop::TRAN_FIRST_STORE_MS.len() + 15;

/// What the check scan should do with an open half message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckAction {
    /// Stop the scan: this message, and therefore every later one, is too recent to check.
    Wait,
    /// Requeue the message without a check, because the immunity time that its producer set has not elapsed.
    Immune,
    /// Requeue the message without a check, because the pause after its last one has not ended.
    Rest,
    Check,
    /// Discard the message for the given reason: it is malformed, too old, or has reached the check limit.
    Discard(&'static str),
}

/// The configured limits for transaction checks.
#[derive(Clone, Copy)]
pub struct Policy {
    timeout_ms: i64,
    interval_ms: u64,
    checks_max: u64,
    reserved_ms: i64,
}

impl Policy {
    /// `with_downtime` lengthens a retention time in ms by the broker's downtime.
    pub fn new(config: &BrokerConfig, with_downtime: impl FnOnce(i64) -> i64) -> Self {
        let reserved_hours = config.file_reserved.hours().max(RESERVED_HOURS_MIN);
        let has_limit = config.transaction_checks_max < UNLIMITED_CHECKS;
        let reserved_ms = with_downtime(i64::from(reserved_hours) * HOUR_MS);
        Policy {
            timeout_ms: config.transaction_timeout_ms as i64,
            interval_ms: config.transaction_check_ms,
            checks_max: config.transaction_checks_max.into(),
            reserved_ms: if has_limit { reserved_ms } else { i64::MAX },
        }
    }
}

/// Whether the message has had all the checks that follow each other without a pause.
pub fn is_long_undecided(half: &Record<'_>) -> bool {
    checks_of(half) >= PROMPT_CHECKS
}

/// The age, in intervals, before which a message with this many checks gets no further one.
fn rests_until(checks: u64) -> u64 {
    if checks < PROMPT_CHECKS {
        return 0;
    }
    let pauses = checks - (PROMPT_CHECKS - 1);
    let growing = pauses.min(PAUSE_INTERVALS_MAX - 1);
    PROMPT_CHECKS - 1 + (2..=growing + 1).sum::<u64>() + (pauses - growing) * PAUSE_INTERVALS_MAX
}

/// What is due for an open half message whose transaction began `age_ms` ago.
pub fn action_for(half: &Record<'_>, age_ms: i64, policy: &Policy) -> CheckAction {
    let property = |name| message::property(half.properties, name);
    if property(prop::REAL_TOPIC).is_none_or(str::is_empty) || real_queue(half).is_none() {
        return CheckAction::Discard("REAL_TOPIC or REAL_QID is missing or invalid");
    }
    let checks = checks_of(half);
    if checks >= policy.checks_max {
        return CheckAction::Discard("transactionCheckMax reached");
    }
    if checks >= PROMPT_CHECKS && property(prop::PGROUP).is_none() {
        return CheckAction::Discard("it names no producer group that could be asked");
    }
    if age_ms > policy.reserved_ms {
        return CheckAction::Discard("older than fileReservedTime");
    }
    // A store time far in the future, as in a store of another broker, must not stop the scan.
    let young = |limit_ms: i64| age_ms.saturating_abs() <= limit_ms;
    // Without this property the age begins again with each copy, and the pause would never end.
    let knows_age = property(prop::TRAN_FIRST_STORE_MS).is_some();
    if knows_age && age_ms.unsigned_abs() < rests_until(checks).saturating_mul(policy.interval_ms) {
        return CheckAction::Rest;
    }
    match property(prop::CHECK_IMMUNITY_TIME_IN_SECONDS) {
        Some(text) if young(immunity_ms(text, policy.timeout_ms)) => {
            // An immune message is requeued. Its copy has `TRAN_PREPARED_QUEUE_OFFSET`, and keeps its age only if
            // `TRAN_FIRST_STORE_MS` fits too. Otherwise it would be young again after each requeuing, and never
            // checked.
            let forgets_age =
                property(prop::TRAN_PREPARED_QUEUE_OFFSET).is_some() && property(prop::TRAN_FIRST_STORE_MS).is_none();
            if forgets_age && half.properties.len() + FIRST_STORE_BYTES > PROPERTIES_BYTES_MAX {
                CheckAction::Check
            } else {
                CheckAction::Immune
            }
        }
        None if young(policy.timeout_ms) => CheckAction::Wait,
        _ => CheckAction::Check,
    }
}

/// Converts a `CHECK_IMMUNITY_TIME_IN_SECONDS` value to ms. Returns `timeout_ms` if the value is -1 or not a number.
pub(super) fn immunity_ms(text: &str, timeout_ms: i64) -> i64 {
    match text.trim().parse::<i64>() {
        Ok(-1) | Err(_) => timeout_ms,
        Ok(seconds) => seconds.saturating_mul(1000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;
    use crate::transaction::half::half_in;
    use uringmq_proto::names;

    const POLICY: Policy = Policy { timeout_ms: 6000, interval_ms: 30_000, checks_max: 3, reserved_ms: 3_600_000 };

    /// The decision at `now_ms` for a half message with these properties and a store time of 1 ms.
    fn action(now_ms: i64, properties: &[(&str, &str)]) -> CheckAction {
        let mut text = String::new();
        let given = |name| properties.iter().any(|(known, _)| *known == name);
        let usual = [("REAL_TOPIC", "T"), ("REAL_QID", "0")].into_iter().filter(|(name, _)| !given(*name));
        for (name, value) in usual.chain(properties.iter().copied()) {
            message::push_property(&mut text, name, value);
        }
        let bytes = testing::record(names::TRANS_HALF_TOPIC, &text);
        action_for(&half_in(&bytes).expect("a half message"), now_ms - 1, &POLICY)
    }

    #[test]
    fn a_half_message_is_checked_when_it_is_old_enough() {
        for (now, want) in
            [(1, CheckAction::Wait), (6001, CheckAction::Wait), (6002, CheckAction::Check), (-6000, CheckAction::Check)]
        {
            assert_eq!(action(now, &[]), want, "{now}");
        }
        assert!(matches!(action(3_600_002, &[]), CheckAction::Discard(_)));
    }

    #[test]
    fn age_discards_a_half_message_only_with_a_check_limit_and_never_before_72_hours() {
        for (transaction_checks_max, file_reserved_hours, want_ms) in
            [(15, 1, 73 * HOUR_MS), (15, 100, 101 * HOUR_MS), (UNLIMITED_CHECKS, 100, i64::MAX)]
        {
            let mut config = BrokerConfig::default();
            config.transaction_checks_max = transaction_checks_max;
            config.file_reserved = crate::config::FileReservedTime::Hours(file_reserved_hours);
            let policy = Policy::new(&config, |ms| ms + HOUR_MS);
            assert_eq!(policy.reserved_ms, want_ms, "{transaction_checks_max} checks, {file_reserved_hours} h");
        }
    }

    #[test]
    fn immunity_is_counted_in_seconds_and_costs_no_check() {
        let immune = |seconds, now| action(now, &[(prop::CHECK_IMMUNITY_TIME_IN_SECONDS, seconds)]);
        for (seconds, now, want) in [
            ("30", 1, CheckAction::Immune),
            ("30", 30_001, CheckAction::Immune),
            ("30", 30_002, CheckAction::Check),
            ("0", 2, CheckAction::Check),
            ("-1", 6001, CheckAction::Immune),
            ("-1", 6002, CheckAction::Check),
            ("abc", 6001, CheckAction::Immune),
            ("abc", 6002, CheckAction::Check),
            ("-5", 2, CheckAction::Check),
            ("9223372036854775807", 1_000_000, CheckAction::Immune),
        ] {
            assert_eq!(immune(seconds, now), want, "{seconds} s, {now}");
        }
    }

    #[test]
    fn checks_go_on_with_growing_pauses() {
        assert_eq!([0, 14, 15, 16, 17].map(rests_until), [0, 0, 16, 19, 23]);
        assert_eq!([32, 33, 34, 1000].map(|checks| rests_until(checks) - rests_until(checks - 1)), [19, 20, 20, 20]);
        let unlimited = Policy { checks_max: UNLIMITED_CHECKS.into(), reserved_ms: i64::MAX, ..POLICY };
        let after_15_checks = |group: &str, age_ms| {
            let mut text = String::from(group);
            let counts = [(prop::TRANSACTION_CHECK_TIMES, "15"), (prop::TRAN_FIRST_STORE_MS, "1")];
            for (name, value) in [("REAL_TOPIC", "T"), ("REAL_QID", "0")].into_iter().chain(counts) {
                message::push_property(&mut text, name, value);
            }
            action_for(&half_in(&testing::record(names::TRANS_HALF_TOPIC, &text)).unwrap(), age_ms, &unlimited)
        };
        let actions = [479_999, 480_000, 1000 * 3_600_000].map(|age_ms| after_15_checks("PGROUP\u{1}p\u{2}", age_ms));
        assert_eq!(actions, [CheckAction::Rest, CheckAction::Check, CheckAction::Check]);
        assert!(matches!(after_15_checks("", 480_000), CheckAction::Discard(_)));
    }

    /// A malformed half message must be discarded, so that it does not block the checks of later ones.
    #[test]
    fn malformed_or_too_often_checked_half_messages_are_discarded() {
        for odd in [
            [("REAL_TOPIC", ""), ("REAL_QID", "0")],
            [("REAL_TOPIC", "T"), ("REAL_QID", "-1")],
            [("REAL_TOPIC", "T"), ("REAL_QID", "abc")],
        ] {
            assert!(matches!(action(7000, &odd), CheckAction::Discard(_)), "{odd:?}");
        }
        for (times, want) in [("2", true), ("3", false), ("999", false), ("x", true)] {
            let checked = action(7000, &[(prop::TRANSACTION_CHECK_TIMES, times)]) == CheckAction::Check;
            assert_eq!(checked, want, "{times}");
        }
        assert!(half_in(b"").is_none() && half_in(&testing::record("T", "")).is_none());
    }
}
