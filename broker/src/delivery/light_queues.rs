//! Light queues (LMQ): determines which light queues a message belongs to in addition to its own queue. A light queue
//! has no topic configuration of its own. It is created when a message or a reader names it, and it has only queue 0.
//! Names are validated, so that they cannot point outside the queue directory.
use crate::control::{self, Control};
use hashbrown::{HashMap, HashSet};
use smallvec::SmallVec;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use tracing::warn;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_rules::metadata::snapshot::{Topic, TopicTable};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::appends::NewMessage;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::sharded::Remote;
use uringmq_broker_shard::sharded::Sharded;
use uringmq_proto::codes::response as code;
use uringmq_proto::message::{self, prop};
use uringmq_proto::names;
use uringmq_proto::record::{self, Found};
use uringmq_proto::types::{QueueKey, TopicId};
use uringmq_store::StoreError;

/// The light queues that one message is dispatched to.
pub(crate) type LightKeys = SmallVec<[QueueKey; 2]>;

/// The maximum number of light queues per message.
const COUNT_MAX: usize = 1000;

/// Returns `lights`, the value of `INNER_MULTI_DISPATCH`, if light queues are enabled and `topic` may dispatch to them.
pub(crate) fn wanted<'a>(config: &BrokerConfig, topic: &str, lights: Option<&'a str>) -> Option<&'a str> {
    let lights = lights?;
    if config.light_queues() && names::may_dispatch(topic) { Some(lights) } else { None }
}

/// Validates the comma-separated queue names of an `INNER_MULTI_DISPATCH` property.
///
/// # Errors
/// Fails if a name is invalid or repeated, or if there are too many names.
pub(crate) fn check(lights: &str) -> Result<(), BrokerError> {
    let refused = |what: String| {
        let remark = format!("the message is illegal: INNER_MULTI_DISPATCH {what}");
        Err(BrokerError::refused(code::MESSAGE_ILLEGAL, remark))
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
pub(crate) fn check_item(config: &BrokerConfig, properties: &str) -> Result<(), BrokerError> {
    if !config.light_queues() || !properties.contains(prop::INNER_MULTI_QUEUE_OFFSET) {
        return Ok(());
    }
    let remark = "the message is illegal: INNER_MULTI_QUEUE_OFFSET in a batch; batches cannot be sent to light queues";
    Err(BrokerError::refused(code::MESSAGE_ILLEGAL, remark))
}

/// Resolves a validated list of light queue names. Returns `None` if any queue is not yet known on this shard, or is
/// about to expire.
pub(crate) fn keys(light_queues: &LightQueues, topics: &TopicTable, lights: &str) -> Option<LightKeys> {
    let open = |name| topics.get(name).filter(|queue| admit(light_queues, queue));
    lights.split(',').map(|name| Some(QueueKey { topic: open(name)?.id, queue: 0 })).collect()
}

/// Whether the waiting message encoded in `stored` may be addressed to light queues. Shard 0 must deliver such a
/// message: a light queue may have expired or been lost in a restart, and [`keys_of`] can create it only on shard 0.
pub(crate) fn are_named_in(shard: &Shard, stored: &[u8]) -> bool {
    shard.config.borrow().light_queues()
        && matches!(record::parse(stored, false), Ok(Found::Record(it)) if it.properties.contains(prop::INNER_MULTI_DISPATCH))
}

/// Resolves the light queues of a message that the broker stores itself. On shard 0, creates the missing queues.
///
/// # Errors
/// Fails if a queue must be created while a deletion is in progress. A later attempt succeeds.
/// Also fails if a queue is missing and this is not shard 0, which alone can create it.
pub(crate) fn keys_of(light_queues: &LightQueues, m: &NewMessage<'_>) -> Result<LightKeys, StoreError> {
    keys_for(light_queues, m.topic, m.properties, Limits::Apply)
}

/// Whether the limits on the number of queues apply to the light queues that a message needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Limits {
    Apply,
    /// The message is a copy of one that met the limits when it was sent.
    AlreadyMet,
}

/// As [`keys_of`], for a message with these properties.
pub(super) fn keys_for(
    light_queues: &LightQueues,
    topic: &Topic,
    properties: &str,
    limits: Limits,
) -> Result<LightKeys, StoreError> {
    let shard = &light_queues.shard;
    let config = shard.config();
    if !config.light_queues() {
        return Ok(LightKeys::new());
    }
    let lights = message::property(properties, prop::INNER_MULTI_DISPATCH);
    let Some(lights) = wanted(&config, &topic.name, lights).filter(|lights| check(lights).is_ok()) else {
        return Ok(LightKeys::new());
    };
    if let Some(known) = keys(light_queues, &shard.topics.borrow(), lights) {
        return Ok(known);
    }
    let refused = |op| StoreError::File { op, path: lights.into(), source: std::io::ErrorKind::ResourceBusy.into() };
    let control = light_queues.control.try_local().ok_or_else(|| refused("create a light queue outside shard 0"))?;
    if control.deletions.pending() {
        return Err(refused("create a light queue during a deletion"));
    }
    if limits == Limits::AlreadyMet {
        control::restore_light_queues(control, lights.split(','));
    } else if let Err(e) = control::create_light_queues(control, lights.split(',')) {
        warn!(error = %e, topic = %topic.name, lights, "failed to create light queues; the message is not added to any of them");
    }
    Ok(keys(light_queues, &shard.topics.borrow(), lights).unwrap_or_default())
}

/// The unit of `lite.topic.expiration`, and therefore the shortest lifetime of a lite topic.
pub(crate) const MINUTE_MS: i64 = 60_000;

/// Finds and creates the light queues of a message. Every shard has an instance.
pub(crate) struct LightQueues {
    pub(crate) shard: Rc<Shard>,
    pub(crate) shards: Sharded<LightQueues>,
    control: Remote<Control>,
    pub(super) sends: RecentSends,
}

impl LightQueues {
    pub(crate) fn new(shards: Sharded<LightQueues>, control: Remote<Control>) -> Self {
        LightQueues { shard: shards.shard().clone(), shards, control, sends: RecentSends::default() }
    }
}

/// One shard's recent sends to lite topics, so that a topic does not expire during a send.
#[derive(Default)]
pub(super) struct RecentSends {
    last_ms: RefCell<HashMap<TopicId, i64>>,
    closed: RefCell<Arc<HashSet<TopicId>>>,
}

impl RecentSends {
    /// Records a send to `queue`. Returns false if the queue is closed because it is about to expire.
    fn admit(&self, queue: TopicId, now_ms: i64) -> bool {
        self.last_ms.borrow_mut().insert(queue, now_ms);
        !self.closed.borrow().contains(&queue)
    }

    /// Blocks this shard's sends to `queues`, which are about to expire, and unblocks all other queues. Returns those
    /// of `queues` that this shard sent to in the last minute; they must not expire.
    pub(super) fn close(&self, queues: Arc<HashSet<TopicId>>, now_ms: i64) -> Vec<TopicId> {
        let mut last_ms = self.last_ms.borrow_mut();
        last_ms.retain(|_, ms| now_ms - *ms < MINUTE_MS);
        let used = last_ms.keys().filter(|queue| queues.contains(*queue)).copied().collect();
        self.closed.replace(queues);
        used
    }
}

/// Whether a message may be stored in this queue now; false for a lite topic that is about to expire. Also records the
/// send, which keeps a lite topic from expiring.
pub(crate) fn admit(light_queues: &LightQueues, queue: &Topic) -> bool {
    names::lite_parts(&queue.name).is_none() || light_queues.sends.admit(queue.id, light_queues.shard.steady_ms())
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

    #[test]
    fn a_recent_send_prevents_expiry_and_a_closed_queue_blocks_sends() {
        let (sends, [old, fresh, other]) = (RecentSends::default(), [1, 2, 3].map(TopicId));
        assert!(sends.admit(old, 0) && sends.admit(fresh, 1) && sends.admit(other, 1));
        assert_eq!(sends.close(Arc::new([old, fresh].into()), MINUTE_MS), [fresh]);
        assert!(!sends.admit(old, MINUTE_MS) && sends.admit(other, MINUTE_MS));
        sends.close(Arc::default(), MINUTE_MS);
        assert!(sends.admit(old, MINUTE_MS));
    }
}
