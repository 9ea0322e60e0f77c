//! Light queues (LMQ): determines which light queues a message belongs to in addition to its own queue. A light queue
//! has no topic configuration of its own. It is created when a message or a reader names it, and it has only queue 0.
use crate::control::Control;
use hashbrown::HashSet;
use smallvec::SmallVec;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use tracing::warn;
use uringmq_broker_rules::copies::light_queues::{RecentSends, check, wanted};
use uringmq_broker_rules::metadata::snapshot::{Topic, TopicTable};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::appends::NewMessage;
use uringmq_broker_shard::sharded::{Remote, Sharded};
use uringmq_proto::message::{self, prop};
use uringmq_proto::names;
use uringmq_proto::record::{self, Found};
use uringmq_proto::types::{QueueKey, TopicId};
use uringmq_store::StoreError;

/// The light queues that one message is dispatched to.
pub(crate) type LightKeys = SmallVec<QueueKey, 2>;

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
    if let Some(known) = light_queues.keys(&shard.topics.borrow(), lights) {
        return Ok(known);
    }
    let refused = |op| StoreError::File { op, path: lights.into(), source: std::io::ErrorKind::ResourceBusy.into() };
    let control = light_queues.control.try_local().ok_or_else(|| refused("create a light queue outside shard 0"))?;
    if control.deletions.pending() {
        return Err(refused("create a light queue during a deletion"));
    }
    if limits == Limits::AlreadyMet {
        control.topics.restore_light_queues(lights.split(','));
    } else if let Err(e) = control.topics.create_light_queues(lights.split(',')) {
        warn!(error = %e, topic = %topic.name, lights, "failed to create light queues; the message is not added to any of them");
    }
    Ok(light_queues.keys(&shard.topics.borrow(), lights).unwrap_or_default())
}

/// Finds and creates the light queues of a message. Every shard has an instance.
pub(crate) struct LightQueues {
    pub(crate) shard: Rc<Shard>,
    pub(crate) shards: Sharded<LightQueues>,
    control: Remote<Control>,
    sends: RefCell<RecentSends>,
}

impl LightQueues {
    pub(crate) fn new(shards: Sharded<LightQueues>, control: Remote<Control>) -> Self {
        LightQueues { shard: shards.shard().clone(), shards, control, sends: RefCell::default() }
    }

    /// Resolves a validated list of light queue names. Returns `None` if any queue is not yet known on this shard, or
    /// is about to expire.
    pub(crate) fn keys(&self, topics: &TopicTable, lights: &str) -> Option<LightKeys> {
        let open = |name| topics.get(name).filter(|queue| admit(self, queue));
        lights.split(',').map(|name| Some(QueueKey { topic: open(name)?.id, queue: 0 })).collect()
    }

    /// See [`RecentSends::close`].
    pub(super) fn close(&self, queues: Arc<HashSet<TopicId>>, now_ms: i64) -> Vec<TopicId> {
        self.sends.borrow_mut().close(queues, now_ms)
    }
}

/// Whether a message may be stored in this queue now; false for a lite topic that is about to expire. Also records the
/// send, which keeps a lite topic from expiring.
pub(crate) fn admit(light_queues: &LightQueues, queue: &Topic) -> bool {
    if names::lite_parts(&queue.name).is_none() {
        return true;
    }
    let now_ms = light_queues.shard.steady_ms();
    light_queues.sends.borrow_mut().admit(queue.id, now_ms)
}
