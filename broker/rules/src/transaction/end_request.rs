//! Validates an `END_TRANSACTION` request against the half message that it names.
use super::policy::immunity_ms;
use crate::refusal::Refusal;
use std::borrow::Cow;
use uringmq_proto::codes::response as code;
use uringmq_proto::message::{self, prop, sys_flag};
use uringmq_proto::record::Record;

/// The `END_TRANSACTION` fields that identify the half message.
#[derive(Clone, Copy, Debug)]
pub struct HalfMessageRef {
    pub half_offset: i64,
    /// The commit log offset.
    pub phy: i64,
    /// Whether the request responds to a check.
    pub from_check: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Commit,
    Rollback,
}

impl Outcome {
    /// Reads the `commitOrRollback` field. `None` means that the producer does not know the outcome yet.
    pub fn of(commit_or_rollback: i32, group: &str) -> Result<Option<Self>, Refusal> {
        match commit_or_rollback {
            sys_flag::TRANSACTION_NONE => Ok(None),
            sys_flag::TRANSACTION_COMMIT => Ok(Some(Outcome::Commit)),
            sys_flag::TRANSACTION_ROLLBACK => Ok(Some(Outcome::Rollback)),
            other => Err(failed(format!("{group} commitOrRollback field wrong: {other}, not 0, 8 or 12"))),
        }
    }
}

fn failed(remark: impl Into<Cow<'static, str>>) -> Refusal {
    Refusal::new(code::SYSTEM_ERROR, remark)
}

/// Checks that the half message matches the request's group and offsets. Once its immunity time has passed, only the
/// response to a transaction check may end it.
pub fn check(
    half: &Record<'_>,
    group: &str,
    named: HalfMessageRef,
    age_ms: i64,
    timeout_ms: i64,
) -> Result<(), Refusal> {
    let property = |name| message::property(half.properties, name);
    if !named.from_check
        && let Some(text) = property(prop::CHECK_IMMUNITY_TIME_IN_SECONDS)
    {
        let limit_ms = immunity_ms(text, timeout_ms).max(timeout_ms);
        if age_ms > limit_ms {
            let remark = format!(
                "the half message is older than its immunity time of {limit_ms} ms; the transaction check will decide"
            );
            return Err(Refusal::new(code::ILLEGAL_OPERATION, remark));
        }
    }
    if property(prop::PGROUP) != Some(group) {
        return Err(failed("The producer group wrong"));
    }
    if half.queue_offset != named.half_offset {
        return Err(failed("The transaction state table offset wrong"));
    }
    if half.phy_offset != named.phy {
        return Err(failed("The commit log offset wrong"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transaction::half::half_in;
    use crate::transaction::half::tests::stored;

    fn outcome(properties: &[(&str, &str)], group: &str, named: HalfMessageRef, now_ms: i64) -> (i32, String) {
        let bytes = stored(properties);
        let half = half_in(&bytes).expect("a half");
        match check(&half, group, named, now_ms - 1, 6000) {
            Ok(()) => (code::SUCCESS, String::new()),
            Err(e) => (e.code, e.to_string()),
        }
    }

    #[test]
    fn only_three_values_of_commit_or_rollback_are_valid() {
        for (value, want) in [(0, None), (8, Some(Outcome::Commit)), (12, Some(Outcome::Rollback))] {
            assert_eq!(Outcome::of(value, "p"), Ok(want));
        }
        for value in [-1, 4, 9, 16] {
            let remark = format!("p commitOrRollback field wrong: {value}, not 0, 8 or 12");
            assert_eq!(Outcome::of(value, "p"), Err(Refusal::new(code::SYSTEM_ERROR, remark)));
        }
    }

    #[test]
    fn end_transaction_must_match_the_half_messages_group_and_offsets() {
        let named = HalfMessageRef { half_offset: 5, phy: 700, from_check: false };
        let of_group = [(prop::PGROUP, "p")];
        assert_eq!(outcome(&of_group, "p", named, 1).0, code::SUCCESS);
        for (properties, group, named, remark) in [
            (&of_group[..], "q", named, "The producer group wrong"),
            (&[], "p", named, "The producer group wrong"),
            (&of_group, "p", HalfMessageRef { half_offset: 4, ..named }, "The transaction state table offset wrong"),
            (&of_group, "p", HalfMessageRef { phy: 701, ..named }, "The commit log offset wrong"),
        ] {
            assert_eq!(outcome(properties, group, named, 1), (code::SYSTEM_ERROR, remark.to_owned()));
        }
    }

    #[test]
    fn after_the_immunity_time_only_a_check_response_ends_a_transaction() {
        let immune = |seconds, from_check, now_ms| {
            let named = HalfMessageRef { half_offset: 5, phy: 700, from_check };
            outcome(&[(prop::PGROUP, "p"), (prop::CHECK_IMMUNITY_TIME_IN_SECONDS, seconds)], "p", named, now_ms).0
        };
        for (seconds, now_ms, want) in [
            ("10", 10_001, code::SUCCESS),
            ("10", 10_002, code::ILLEGAL_OPERATION),
            ("1", 6001, code::SUCCESS), // the immunity time is at least `transactionTimeOut`
            ("1", 6002, code::ILLEGAL_OPERATION),
            ("x", 6002, code::ILLEGAL_OPERATION),
        ] {
            assert_eq!(
                (immune(seconds, false, now_ms), immune(seconds, true, now_ms)),
                (want, code::SUCCESS),
                "{seconds}"
            );
        }
    }
}
