//! Gives a slave the messages of compaction topics that are older than its log. It pulls them from its master as a
//! consumer would, once for each queue. All later messages come with the log.
use crate::control::registration::Master;
use crate::replication::peers::agree::MasterLogClient;
use crate::replication::peers::calls::{self, CopyError, SyncError};
use crate::replication::repair::Repair;
use hashbrown::HashSet;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use tracing::info;
use uringmq_broker_rules::metadata::attributes;
use uringmq_broker_shard::Io;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::stopping;
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::{OwnedCommand, Value};
use uringmq_proto::headers::pull::pull_flag;
use uringmq_proto::names::TOOLS_CONSUMER;
use uringmq_proto::record::{self, Found};
use uringmq_proto::types::QueueKey;
use uringmq_remoting::connection::Conn;
use uringmq_runtime::yield_if_needed;
use uringmq_store::derived::compaction::Draft;

/// Copies the compacted messages of each queue not yet in `complete`, and adds the queue to that set. A failed queue
/// does not stop the others. Runs on shard 0.
pub(crate) async fn copy(repair: &Repair, master: &Master, complete: &mut HashSet<QueueKey>) -> Result<(), CopyError> {
    let shard = &repair.shard;
    complete.retain(|key| shard.topics.borrow().by_id(key.topic).is_some());
    let mut outcome = Ok(());
    for (key, topic) in queues(shard).await {
        if complete.contains(&key) {
            continue;
        }
        let (master, name) = (master.clone(), topic.clone());
        let filled = repair
            .shards
            .run_on(shard.owner(key), move |repair| async move { fill(repair, &master, key, &name).await });
        match filled.await.ok_or_else(stopping)? {
            Ok(()) => _ = complete.insert(key),
            Err(error) => outcome = Err(CopyError::Compacted { topic, queue: key.queue, source: Box::new(error) }),
        }
    }
    outcome
}

/// Lists the queues of all compaction topics. Static topics are left out, because their pulls use logical offsets.
async fn queues(shard: &Shard) -> Vec<(QueueKey, Arc<str>)> {
    let mut keys = Vec::new();
    for topic in shard.each_topic() {
        if attributes::is_compaction(&topic.config) && !shard.mappings.borrow().contains_key(&*topic.name) {
            let queues = 0..topic.config.read_queue_nums.max(0) as u32;
            keys.extend(queues.map(|queue| (QueueKey { topic: topic.id, queue }, topic.name.clone())));
        }
        yield_if_needed().await;
    }
    keys
}

/// Pulls the compacted messages that one queue lacks from the master. Runs on the queue's owner shard. The queue's end
/// offset is already known, even if the log has none of its messages.
async fn fill(repair: &Repair, master: &Master, key: QueueKey, topic: &str) -> Result<(), CopyError> {
    let shard = &repair.shard;
    let Some(queue) = shard.queues.get_or_make(key, &shard.topics.borrow()) else { return Ok(()) };
    let kept = shard.queues.kept_files(&queue);
    if kept.gap_below(queue.cq.min().0).is_none() {
        return Ok(());
    }
    let client = MasterLogClient::connect(&repair.shard, master).await?;
    let source = MasterQueue { conn: client.conn(), topic, queue: key.queue };
    while let Some(gap) = kept.gap_below(queue.cq.min().0) {
        let mut draft = kept.draft(gap.start).await?;
        let to = source.pull_into(&mut draft, &gap, Draft::is_full).await?;
        kept.add(draft, to).await?;
        shard.queues.compaction_due.set();
        info!(topic, queue = key.queue, from = gap.start, to, "copied compacted messages from the master");
    }
    Ok(())
}

/// Pulls all messages at `offsets` of a queue from the master into `draft`.
pub(super) async fn pull_all(
    repair: &Repair,
    master: &Master,
    (topic, queue): (&str, u32),
    offsets: &Range<u64>,
    draft: &mut Draft<Io>,
) -> Result<(), CopyError> {
    let client = MasterLogClient::connect(&repair.shard, master).await?;
    MasterQueue { conn: client.conn(), topic, queue }.pull_into(draft, offsets, |_| false).await.map(drop)
}

/// Adds the records of a response to request `code` to `draft`, as far as they lie within `offsets`.
pub(super) async fn add_records(
    draft: &mut Draft<Io>,
    offsets: &Range<u64>,
    code: i32,
    mut body: &[u8],
) -> Result<(), CopyError> {
    while !body.is_empty() {
        let Ok(Found::Record(record)) = record::parse(body, true) else {
            return Err(
                SyncError::Body { code, why: format!("a record after offset {} is damaged", draft.end()) }.into()
            );
        };
        if let Some(offset) = draft.offset_of(&record).filter(|offset| offsets.contains(offset)) {
            draft.push(offset, body).await?;
        }
        body = &body[record.bytes..];
    }
    Ok(())
}

/// The master's queue that messages are pulled from.
struct MasterQueue<'a> {
    conn: Rc<Conn>,
    topic: &'a str,
    queue: u32,
}

impl MasterQueue<'_> {
    /// Pulls the messages at the queue offsets `gap` into `draft`, the compacted file being built, until all are copied
    /// or the file is full. Returns the next queue offset to pull.
    async fn pull_into(
        &self,
        draft: &mut Draft<Io>,
        gap: &Range<u64>,
        is_full: fn(&Draft<Io>) -> bool,
    ) -> Result<u64, CopyError> {
        let code = request::PULL_MESSAGE;
        let mut at = gap.start;
        while at < gap.end && !is_full(draft) {
            let answer = self.pull(at).await?;
            add_records(draft, gap, code, &answer.body).await?;
            at = match calls::offset_field(&answer, code, "nextBeginOffset")? {
                next if next > at => next.min(gap.end),
                _ => return Err(SyncError::Body { code, why: format!("the queue ends before offset {at}") }.into()),
            };
        }
        Ok(at)
    }

    async fn pull(&self, offset: u64) -> Result<OwnedCommand, SyncError> {
        let ext = [
            ("consumerGroup", Value::from(TOOLS_CONSUMER)),
            ("topic", Value::from(self.topic)),
            ("queueId", Value::I64(self.queue.into())),
            ("queueOffset", Value::I64(offset as i64)),
            ("maxMsgNums", Value::I64(1024)),
            ("sysFlag", Value::I64(pull_flag::SUBSCRIPTION.into())),
            ("commitOffset", Value::I64(0)),
            ("suspendTimeoutMillis", Value::I64(0)),
            ("subscription", Value::from("*")),
            ("subVersion", Value::I64(0)),
            ("expressionType", Value::from("TAG")),
        ];
        let code = request::PULL_MESSAGE;
        let answer = self.conn.call(code, &ext, &[], calls::TIMEOUT).await?;
        match answer.code {
            response::SUCCESS
            | response::PULL_NOT_FOUND
            | response::PULL_RETRY_IMMEDIATELY
            | response::PULL_OFFSET_MOVED => Ok(answer),
            answered => Err(SyncError::Refused { code, answered, remark: answer.remark.unwrap_or_default() }),
        }
    }
}
