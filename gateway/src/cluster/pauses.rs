//! A group's pauses before its retries, and the forms in which clients get them.
use crate::api::{CustomizedBackoff, Duration, ExponentialBackoff, Strategy};
use crate::base::check::INVISIBLE_MS_MAX;
use uringmq_proto::body::group::{GroupRetryPolicy, RetryPolicyType};

/// The pauses, in seconds, of a group without its own retry policy.
const SECONDS_DEFAULT: [i64; 18] =
    [1, 5, 10, 30, 60, 120, 180, 240, 300, 360, 420, 480, 540, 600, 1200, 1800, 3600, 7200];
/// An exponential pause is constant from this attempt on: doubling 1 ms this often exceeds `INVISIBLE_MS_MAX`.
const GROWING_ATTEMPTS_MAX: i32 = 27;

/// A pause is an invisible time, so none is longer than `INVISIBLE_MS_MAX`.
pub(crate) enum Pauses {
    /// The pause in ms after each attempt. The list is not empty, and its last entry repeats.
    Listed(Vec<i64>),
    Exponential {
        initial_ms: i64,
        max_ms: i64,
        multiplier: i64,
    },
}

impl Pauses {
    pub(super) fn of(policy: GroupRetryPolicy) -> Self {
        let limited = |ms: i64| ms.clamp(0, INVISIBLE_MS_MAX);
        match policy.kind {
            RetryPolicyType::Exponential => {
                let given = policy.exponential_retry_policy.unwrap_or_default();
                let (initial_ms, max_ms) = (limited(given.initial), limited(given.max));
                Pauses::Exponential { initial_ms, max_ms, multiplier: given.multiplier.max(0) }
            }
            RetryPolicyType::Customized => match policy.customized_retry_policy.filter(|list| !list.next.is_empty()) {
                Some(list) => Pauses::Listed(list.next.into_iter().map(limited).collect()),
                None => Pauses::Listed(SECONDS_DEFAULT.map(|seconds| seconds * 1000).into()),
            },
        }
    }

    /// The pause in ms after a failure of `attempt`, which counts from 1.
    pub(crate) fn after_ms(&self, attempt: i32) -> i64 {
        let retries_before = attempt.max(1).unsigned_abs() - 1;
        match self {
            Pauses::Listed(all) => all[(retries_before as usize).min(all.len() - 1)],
            Pauses::Exponential { initial_ms, max_ms, multiplier } => {
                initial_ms.saturating_mul(multiplier.saturating_pow(retries_before)).min(*max_ms)
            }
        }
    }

    pub(crate) fn strategy(&self) -> Strategy {
        match self {
            Pauses::Listed(all) => listed(all.iter().copied()),
            Pauses::Exponential { initial_ms, max_ms, multiplier } => {
                Strategy::ExponentialBackoff(ExponentialBackoff {
                    initial: Some(Duration::of_ms(*initial_ms)),
                    max: Some(Duration::of_ms(*max_ms)),
                    multiplier: *multiplier as f32,
                })
            }
        }
    }

    /// The same pauses as a list, which is the only form that every client reads.
    pub(crate) fn list(&self) -> Strategy {
        let count = match self {
            Pauses::Listed(all) => all.len() as i32,
            Pauses::Exponential { .. } => GROWING_ATTEMPTS_MAX,
        };
        listed((1..=count).map(|attempt| self.after_ms(attempt)))
    }
}

fn listed(all_ms: impl Iterator<Item = i64>) -> Strategy {
    Strategy::CustomizedBackoff(CustomizedBackoff { next: all_ms.map(Duration::of_ms).collect() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    const HOURS_12: i64 = 43_200_000;

    fn list(next: &[i64]) -> Value {
        json!({"type": "CUSTOMIZED", "customizedRetryPolicy": {"next": next}})
    }

    fn exponential(initial: i64, max: i64, multiplier: i64) -> Value {
        let growth = json!({"initial": initial, "max": max, "multiplier": multiplier});
        json!({"type": "EXPONENTIAL", "exponentialRetryPolicy": growth})
    }

    fn pauses(policy: &Value) -> Pauses {
        Pauses::of(serde_json::from_value(policy.clone()).unwrap())
    }

    #[test]
    fn each_attempt_has_the_pause_of_its_policy() {
        for (policy, expected) in [
            (json!({}), [1000, 5000, 10_000, 7_200_000]),
            (list(&[]), [1000, 5000, 10_000, 7_200_000]),
            (list(&[100, 2500]), [100, 2500, 2500, 2500]),
            (list(&[0, i64::MAX]), [0, HOURS_12, HOURS_12, HOURS_12]),
            (json!({"type": "EXPONENTIAL"}), [5000, 10_000, 20_000, 7_200_000]),
            (exponential(6000, 20_000, 2), [6000, 12_000, 20_000, 20_000]),
            (exponential(6000, 20_000, 1), [6000; 4]),
            (exponential(1, i64::MAX, i64::MAX), [1, HOURS_12, HOURS_12, HOURS_12]),
        ] {
            assert_eq!([1, 2, 3, i32::MAX].map(|attempt| pauses(&policy).after_ms(attempt)), expected, "{policy}");
        }
    }

    #[test]
    fn a_list_ends_with_the_longest_pause() {
        for (policy, first_two, last) in [
            (list(&[100, 2000, 2500]), [100, 2000], 2500),
            (exponential(6000, 20_000, 2), [6000, 12_000], 20_000),
            (exponential(1, i64::MAX, 2), [1, 2], HOURS_12),
        ] {
            let Strategy::CustomizedBackoff(list) = pauses(&policy).list() else { panic!("{policy}") };
            let all = Vec::from_iter(list.next.iter().map(Duration::ms));
            assert_eq!((&all[..2], all.last()), (&first_two[..], Some(&last)), "{policy}");
        }
    }
}
