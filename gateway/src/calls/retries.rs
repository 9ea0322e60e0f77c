//! The rules by which a group's retry policy holds for every push consumer, whatever that asks for.
//!
//! A consumer that works concurrently reports a failure by changing the message's invisible time. One that works in
//! order repeats the message itself, and asks for a dead letter after the attempts that its settings allow. A simple
//! consumer's application chooses its own pauses, so only the limit of attempts applies to it (`screening.rs`).
use crate::api::{ClientType, ForwardMessageToDeadLetterQueueRequest, RetryPolicy};
use crate::clients::client::handle::{Pushed, Reason};
use crate::clients::quirks::Quirks;
use crate::cluster::group::Group;

/// The group's retry policy, in the form that this client obeys.
pub(super) fn policy_for(quirks: &Quirks, group: &Group) -> RetryPolicy {
    let (max_attempts, strategy) =
        if quirks.retries_in_order { (group.attempts_max, group.pauses.strategy()) } else { (1, group.pauses.list()) };
    RetryPolicy { max_attempts, strategy: Some(strategy) }
}

/// Whether a consumer would not keep the order within a batch. Applies only to ordered and lite pops.
pub(super) fn needs_single_messages(quirks: &Quirks, kind: ClientType, group: &Group) -> bool {
    let overtakes_retries = !quirks.retries_in_order;
    match kind {
        // A client decides at its start whether it works in order, and may have subscribed to this topic since.
        ClientType::PushConsumer => overtakes_retries || !group.is_ordered(false),
        ClientType::LitePushConsumer => overtakes_retries,
        _ => false,
    }
}

/// The invisible time of a message for which a push consumer has asked for `asked_ms`, or for no valid time, and the
/// reason for that change.
pub(super) fn pause(quirks: &Quirks, group: &Group, pushed: Pushed, asked_ms: Option<i64>) -> (i64, Reason) {
    let pause_ms = group.pauses.after_ms(pushed.attempt);
    if quirks.exposes_invisible_time
        && let Some(asked_ms) = asked_ms.filter(|asked_ms| *asked_ms != pause_ms)
    {
        return (asked_ms, Reason::Application);
    }
    // No retry follows the last attempt. The next pop makes the message a dead letter.
    (if pushed.attempt >= group.attempts_max { 0 } else { pause_ms }, Reason::Failure)
}

/// A consumer's request for a dead letter.
pub(super) struct GivenUp {
    /// The attempts that the consumer has made, or 0 if it does not say.
    pub attempts: i32,
    /// The limit of attempts in its settings, or 0 if it does not say.
    limit: i32,
}

impl GivenUp {
    pub(super) fn of(request: &ForwardMessageToDeadLetterQueueRequest) -> Self {
        // A client may name the attempt at which it received the message, and not its last.
        let limit = request.max_delivery_attempts;
        GivenUp { attempts: request.delivery_attempt.max(limit), limit }
    }

    /// Whether the message can be retried instead. A request without a limit is the application's own decision. A
    /// followed message would come again after those that it must precede.
    pub(super) fn may_be_early(&self, pushed: Pushed) -> bool {
        self.limit > 0 && !pushed.is_followed
    }

    /// The pause before the retry that the group still allows, if any.
    pub(super) fn pause_ms(&self, group: &Group) -> Option<i64> {
        (self.attempts < group.attempts_max).then(|| group.pauses.after_ms(self.attempts))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Strategy;
    use serde_json::json;
    use uringmq_proto::command::language_code;

    fn quirks(language: &str) -> &'static Quirks {
        Quirks::of(language_code(language))
    }

    /// A group whose pauses are 6 s, 12 s and so on.
    fn group(retries: i32, is_ordered: bool) -> Group {
        let policy = json!({"type": "EXPONENTIAL", "exponentialRetryPolicy": {"initial": 6000}});
        let config = json!({"retryMaxTimes": retries, "consumeMessageOrderly": is_ordered, "groupRetryPolicy": policy});
        Group::new(serde_json::from_value(config).unwrap())
    }

    #[test]
    fn each_client_gets_the_policy_in_the_form_that_it_obeys() {
        for (language, retries, attempts, is_list) in [
            ("JAVA", 3, 4, false),
            ("JAVA", -1, i32::MAX, false),
            ("CPP", 0, 1, false),
            ("PYTHON", 3, 1, true),
            ("HTTP", 3, 1, true),
            ("GO", 3, 1, true),
        ] {
            let policy = policy_for(quirks(language), &group(retries, true));
            let has_list = matches!(policy.strategy, Some(Strategy::CustomizedBackoff(_)));
            assert_eq!((policy.max_attempts, has_list), (attempts, is_list), "{language}");
        }
    }

    #[test]
    fn only_a_consumer_that_keeps_their_order_gets_batches() {
        for (language, kind, is_group_ordered, is_single) in [
            ("JAVA", ClientType::PushConsumer, true, false),
            ("JAVA", ClientType::PushConsumer, false, true),
            ("JAVA", ClientType::LitePushConsumer, false, false),
            ("PYTHON", ClientType::PushConsumer, true, true),
            ("HTTP", ClientType::PushConsumer, true, true),
            ("GO", ClientType::PushConsumer, true, true),
            ("GO", ClientType::LitePushConsumer, true, true),
            ("GO", ClientType::SimpleConsumer, true, false),
        ] {
            let found = needs_single_messages(quirks(language), kind, &group(3, is_group_ordered));
            assert_eq!(found, is_single, "{language} {kind:?}");
        }
    }

    #[test]
    fn a_failure_gets_the_groups_pause_unless_the_application_has_chosen_one() {
        for (language, retries, attempt, asked_ms, expected_ms) in [
            ("HTTP", 2, 1, 0, 6000),
            ("PYTHON", 2, 2, 1000, 12_000),
            ("JAVA", 2, 1, 3_600_000, 6000),
            ("JAVA", 2, 3, 24_000, 0),
            ("JAVA", -1, 100, 0, 7_200_000),
            ("GO", 2, 3, 24_000, 0),
            ("GO", 2, 3, 90_000, 90_000),
        ] {
            let pushed = Pushed { attempt, is_followed: false };
            let (found_ms, reason) = pause(quirks(language), &group(retries, false), pushed, Some(asked_ms));
            assert_eq!(found_ms, expected_ms, "{language}, attempt {attempt}");
            assert_eq!(reason == Reason::Application, found_ms == asked_ms, "{language}, attempt {attempt}");
        }
    }

    #[test]
    fn a_dead_letter_before_the_groups_limit_becomes_a_retry() {
        for (delivery_attempt, max_delivery_attempts, is_followed, expected_ms) in [
            (1, 1, false, Some(6000)),
            (2, 1, false, Some(12_000)),
            (3, 1, false, None),
            (1, 3, false, None),
            (1, 0, false, None),
            (1, 1, true, None),
        ] {
            let request = ForwardMessageToDeadLetterQueueRequest {
                delivery_attempt,
                max_delivery_attempts,
                ..Default::default()
            };
            let given_up = GivenUp::of(&request);
            let may_retry = given_up.may_be_early(Pushed { attempt: delivery_attempt, is_followed });
            let found_ms = if may_retry { given_up.pause_ms(&group(2, true)) } else { None };
            assert_eq!(found_ms, expected_ms, "{request:?}");
        }
    }
}
