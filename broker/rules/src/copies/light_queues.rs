//! Validates the light queues that a message names, so that no name can point outside the queue directory. Also keeps a
//! lite topic from expiring during a send.
use crate::config::BrokerConfig;
use crate::refusal::Refusal;
use hashbrown::{HashMap, HashSet};
use std::sync::Arc;
use uringmq_proto::codes::response as code;
use uringmq_proto::message::prop;
use uringmq_proto::names;
use uringmq_proto::types::TopicId;

/// The unit of `lite.topic.expiration`, and therefore the shortest lifetime of a lite topic.
pub const MINUTE_MS: i64 = 60_000;
/// The maximum number of light queues per message.
const COUNT_MAX: usize = 1000;

/// Returns `lights`, the value of `INNER_MULTI_DISPATCH`, if light queues are enabled and `topic` may dispatch to them.
pub fn wanted<'a>(config: &BrokerConfig, topic: &str, lights: Option<&'a str>) -> Option<&'a str> {
    let lights = lights?;
    if config.light_queues() && names::may_dispatch(topic) { Some(lights) } else { None }
}

/// Validates the comma-separated queue names of an `INNER_MULTI_DISPATCH` property.
///
/// # Errors
/// Fails if a name is invalid or repeated, or if there are too many names.
pub fn check(lights: &str) -> Result<(), Refusal> {
    let refused = |what: String| {
        let remark = format!("the message is illegal: INNER_MULTI_DISPATCH {what}");
        Err(Refusal::new(code::MESSAGE_ILLEGAL, remark))
    };
    let mut all: Vec<&str> = lights.split(',').collect();
    if all.len() > COUNT_MAX {
        return refused(format!("names {} queues, limit {COUNT_MAX}", all.len()));
    }
    if let Some(name) = all.iter().find(|name| !names::is_light_queue(name)) {
        return refused(format!("names {name:?}, which is not a light queue ({})", names::LIGHT_QUEUE_RULE));
    }
    all.sort_unstable();
    match all.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(pair) => refused(format!("names '{}' twice", pair[0])),
        None => Ok(()),
    }
}

/// Validates the properties of one message of a client batch. Batched messages must not enter light queues. If the
/// client set `INNER_MULTI_QUEUE_OFFSET` itself, rebuilding the queues from the commit log would put the message there.
///
/// # Errors
/// Fails if light queues are enabled and the properties contain `INNER_MULTI_QUEUE_OFFSET`.
pub fn check_item(config: &BrokerConfig, properties: &str) -> Result<(), Refusal> {
    if !config.light_queues() || !properties.contains(prop::INNER_MULTI_QUEUE_OFFSET) {
        return Ok(());
    }
    let remark = "the message is illegal: INNER_MULTI_QUEUE_OFFSET in a batch; batches cannot be sent to light queues";
    Err(Refusal::new(code::MESSAGE_ILLEGAL, remark))
}

/// One shard's recent sends to lite topics, so that a topic does not expire during a send.
#[derive(Default)]
pub struct RecentSends {
    last_ms: HashMap<TopicId, i64>,
    closed: Arc<HashSet<TopicId>>,
}

impl RecentSends {
    /// Records a send to `queue`. Returns false if the queue is closed because it is about to expire.
    pub fn admit(&mut self, queue: TopicId, now_ms: i64) -> bool {
        self.last_ms.insert(queue, now_ms);
        !self.closed.contains(&queue)
    }

    /// Blocks this shard's sends to `queues`, which are about to expire, and unblocks all other queues. Returns those
    /// of `queues` that this shard sent to in the last minute; they must not expire.
    pub fn close(&mut self, queues: Arc<HashSet<TopicId>>, now_ms: i64) -> Vec<TopicId> {
        self.last_ms.retain(|_, ms| now_ms - *ms < MINUTE_MS);
        let used = self.last_ms.keys().filter(|queue| queues.contains(*queue)).copied().collect();
        self.closed = queues;
        used
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Invalid light queue names must be rejected, above all names that point outside the queue directory.
    #[test]
    fn names_that_are_no_light_queues_are_refused() {
        for bad in ["", "%LMQ%", "a", "%LMQ%a,b", "%LMQ%a/1", "%LMQ%../../x", "%LMQ%a,", "%LMQ%a,%LMQ%a", "%LMQ%$a"] {
            let error = check(bad).expect_err(bad).to_string();
            assert!(error.contains("INNER_MULTI_DISPATCH"), "{error}");
        }
        assert!(check(&format!("%LMQ%{}", "x".repeat(300))).is_err());
        assert!(check(&(0..1001).map(|n| format!("%LMQ%{n}")).collect::<Vec<_>>().join(",")).is_err());
        for good in ["%LMQ%a", "%LMQ%a,%LMQ%b", "%LMQ%a|b-c_%"] {
            assert!(check(good).is_ok(), "{good}");
        }
    }

    fn config(lmq: bool, multi_dispatch: bool) -> BrokerConfig {
        let mut config = BrokerConfig::default();
        config.lmq = lmq;
        config.multi_dispatch = multi_dispatch;
        config
    }

    #[test]
    fn only_ordinary_topics_dispatch_and_only_with_both_settings() {
        for (lmq, multi_dispatch, topic, dispatches) in [
            (true, true, "T", true),
            (true, false, "T", false),
            (false, true, "T", false),
            (true, true, "%RETRY%g", false),
            (true, true, "%DLQ%g", false),
            (true, true, "%LMQ%b", false),
            (true, true, names::SCHEDULE_TOPIC, false),
        ] {
            let lights = wanted(&config(lmq, multi_dispatch), topic, Some("%LMQ%a"));
            assert_eq!(lights.is_some(), dispatches, "{topic}, {lmq}, {multi_dispatch}");
        }
    }

    #[test]
    fn a_batched_message_cannot_set_its_light_queue_offsets() {
        let offsets = "INNER_MULTI_QUEUE_OFFSET\u{1}0\u{2}";
        assert_eq!(check_item(&config(true, true), offsets).unwrap_err().code, code::MESSAGE_ILLEGAL);
        assert_eq!(check_item(&config(true, true), "KEYS\u{1}k\u{2}"), Ok(()));
        assert_eq!(check_item(&config(false, false), offsets), Ok(()));
    }

    #[test]
    fn a_recent_send_prevents_expiry_and_a_closed_queue_blocks_sends() {
        let mut sends = RecentSends::default();
        let [old, fresh, other] = [1, 2, 3].map(TopicId);
        assert!(sends.admit(old, 0) && sends.admit(fresh, 1) && sends.admit(other, 1));
        assert_eq!(sends.close(Arc::new([old, fresh].into()), MINUTE_MS), [fresh]);
        assert!(!sends.admit(old, MINUTE_MS) && sends.admit(other, MINUTE_MS));
        sends.close(Arc::default(), MINUTE_MS);
        assert!(sends.admit(old, MINUTE_MS));
    }
}
