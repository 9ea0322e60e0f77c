//! Stores the unacknowledged messages of a checkpoint in the retry topic, and ends their leases. Runs on the owner of
//! their queue.
//!
//! `revive.rs` runs a [`Revival`] for each checkpoint that is due. Its [`Open`] has in `left` the offsets of the
//! messages for which the revive queue has shown no acknowledgement. The table of leases can be newer than that, but
//! can also lack leases. It has them all for a pop that it `has_tracked`.
use super::{item_of, log_failure, popped_queue};
use crate::delivery::append::{self, CopyOf, NewCopy, PendingCopy, To};
use crate::delivery::pop::{Pop, log, next_leases, retry, source};
use crate::delivery::{escape, timer};
use std::sync::Arc;
use std::time::Duration;
use uringmq_broker_rules::copies::edits::Edits;
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_broker_rules::pop::lease::Lease;
use uringmq_broker_rules::pop::record::Route;
use uringmq_broker_rules::pop::retried::{first_topic, is_spared, retry_count};
use uringmq_broker_rules::pop::revive::Open;
use uringmq_broker_shard::base::error::{BrokerError, stopping, tier_failed};
use uringmq_broker_shard::measures::Event;
use uringmq_proto::message::{self, prop};
use uringmq_proto::record::{self, Found, Record};
use uringmq_proto::types::{PhyOffset, QueueKey};
use uringmq_runtime::timeout;
use uringmq_store::StoreError;
use uringmq_tier::TierError;

const SWEEP_PERIOD: Duration = Duration::from_secs(20);
/// How long the revival of a checkpoint waits for a message from tiered storage. The wait is short because it holds up
/// other checkpoints. The fetch continues after the timeout, so the next attempt finds the message in the cache.
const TIER_WAIT: Duration = Duration::from_millis(50);

fn still_fetching() -> StoreError {
    tier_failed(TierError::Unavailable("a popped message has not been fetched yet".into()))
}

pub(super) struct Revival {
    open: Open,
    revive_queue: i32,
    key: QueueKey,
    /// The retry topic and queue, or `None` if an acting slave has already sent the retries to another master.
    retry: Option<(Arc<Topic>, u32)>,
}

impl Revival {
    /// Creates the retry topic if needed. Returns `None` if the messages need no retry, for example because their topic
    /// was deleted.
    pub(crate) async fn prepare(pop: &Pop, open: Open, revive_queue: i32) -> Result<Option<Self>, BrokerError> {
        let Some(key) = popped_queue(&pop.shard, &open) else { return Ok(None) };
        let retry = if escape::was_done(pop.escape, &item_of(&open)) {
            None
        } else {
            Some(retry::queue(pop, (&open.check_point.topic, key.queue), &open.check_point.group).await?)
        };
        Ok(Some(Revival { open, revive_queue, key, retry }))
    }

    /// Stores the retries and an acknowledgement of the checkpoint, and waits for the writer. May be called on any
    /// shard.
    pub(crate) async fn run(self, pop: &Pop) -> Result<(), BrokerError> {
        pop.shards.run_on(pop.shard.owner(self.key), move |pop| self.store(pop)).await.ok_or_else(stopping)?
    }

    async fn store(self, pop: &Pop) -> Result<(), BrokerError> {
        let shard = &pop.shard;
        let Revival { open, key, .. } = &self;
        let c = &open.check_point;
        let group: Arc<str> = c.group.as_str().into();
        let lease = |offset| pop.leases.of_check_point(*key, &group, offset, c.pop_ms);
        let mut messages = self.read_messages(pop, &group).await?;
        // The topic or group can have been deleted during the reads. From here on, nothing awaits until the leases are
        // removed, so no acknowledgement or renewal can come between the checks and the retries.
        if popped_queue(shard, open) != Some(*key) {
            return Ok(());
        }
        self.retain_unsettled(pop, &group, &mut messages);
        let mut retries = Vec::with_capacity(messages.len());
        let last_count = shard.groups.borrow().get(&group).map(|group| group.config.retry_max_times);
        // For each retry, whether it is a last attempt that follows a refusal.
        let mut refusals = Vec::with_capacity(messages.len());
        for (offset, bytes) in &messages {
            let (Some((topic, queue)), Ok(Found::Record(record))) = (&self.retry, record::parse(bytes, false)) else {
                continue;
            };
            let source = Record { reconsume_times: retry_count(&record, open), born_host: shard.store_host, ..record };
            let edits = retry_edits(&record, open);
            let copy = NewCopy::new(pop.copies, CopyOf::Queued(source), To::Queue(topic.clone(), *queue), edits);
            let Some(copy) = append::unless_obsolete(copy)? else { continue };
            retries.push(copy);
            let is_last = last_count == Some(source.reconsume_times);
            refusals.push(is_last && lease(*offset).is_some_and(|lease| lease.is_refused));
        }
        let mut gathered =
            retries.into_iter().map(|copy| copy.durable(true).gather()).collect::<Result<Vec<_>, _>>()?;
        let copies = gathered.len();
        // The acknowledgement follows the retries in the log, so a crash can repeat a retry but cannot lose one.
        let delay_ms = Route::Direct.delay_ms(open.visible_ms(), shard.steady_ms());
        let ack = log::gather_ack_after(pop, self.revive_queue, &open.key, &open.left, delay_ms)?;
        gathered.push(PendingCopy::Here(ack));
        shard.push_appends();
        let stored = async {
            for (index, one) in gathered.into_iter().enumerate() {
                let receipt = one.stored().await?;
                if refusals.get(index) == Some(&true) {
                    self.record_refusal(pop, receipt.phy);
                }
            }
            Ok::<(), StoreError>(())
        };
        let reviving = pop.leases.begin_revival(*key, open.left.iter().filter_map(|offset| lease(*offset)));
        let outcome = stored.await;
        pop.leases.end_revival(reviving, outcome.is_ok());
        outcome?;
        pop.count_revived(copies);
        // As for send-backs, repeated failures are counted under the original topic.
        if let Some(original) = shard.topic(first_topic(&c.topic, &c.group)) {
            shard.count_event(Event::PopRetry, original.id, Some(&group), copies);
            for (_, bytes) in &messages {
                shard.count_sent_back(original.id, &group, bytes.len());
            }
        }
        Ok(())
    }

    /// Lets the owner of the retry queue know that the retry at `phy` may share a response with others of its kind.
    fn record_refusal(&self, pop: &Pop, phy: PhyOffset) {
        let Some((topic, queue)) = &self.retry else { return };
        let owner = pop.shard.owner(QueueKey { topic: topic.id, queue: *queue });
        pop.shards.tell(owner, move |pop: &'static Pop| pop.refused.add(phy));
    }

    /// Returns the queue offset and the record of each unacknowledged message that still exists.
    async fn read_messages(&self, pop: &Pop, group: &Arc<str>) -> Result<Vec<(i64, Vec<u8>)>, StoreError> {
        let shard = &pop.shard;
        let Revival { open, key, .. } = self;
        let lease = |offset| pop.leases.of_check_point(*key, group, offset, open.check_point.pop_ms);
        let mut messages = Vec::with_capacity(open.left.len());
        for offset in open.left.iter().copied() {
            let read = source::read(shard, *key, offset, lease(offset).and_then(|lease| lease.carried));
            let bytes = if source::is_tiered(shard, *key, offset) {
                timeout(TIER_WAIT, Box::pin(read)).await.ok_or_else(still_fetching)??
            } else {
                read.await?
            };
            messages.extend(bytes.map(|bytes| (offset, bytes)));
        }
        Ok(messages)
    }

    /// Removes the messages that were acknowledged, or got a new invisible time, since the revive queue was read.
    fn retain_unsettled(&self, pop: &Pop, group: &Arc<str>, messages: &mut Vec<(i64, Vec<u8>)>) {
        let Revival { open, key, .. } = self;
        let c = &open.check_point;
        // The deletion of a group drops all its leases, but a setting can ask for its messages to be revived.
        let are_leases_complete =
            pop.leases.has_tracked(open.terms.popped_ms) && pop.shard.groups.borrow().get(&c.group).is_some();
        if are_leases_complete {
            messages.retain(|(offset, _)| pop.leases.of_check_point(*key, group, *offset, c.pop_ms).is_some());
        } else {
            // A missing lease proves nothing, so skip only the messages that are known to have a newer checkpoint.
            messages.retain(|(offset, _)| !pop.leases.was_renewed(*key, group, *offset, c.pop_ms));
        }
    }
}

/// A retry has the properties of its message, plus the consumer group and the time of the first pop.
pub(super) fn retry_edits(record: &Record<'_>, open: &Open) -> Edits {
    let c = &open.check_point;
    let was_tried = record.reconsume_times > 0;
    let first = if was_tried { message::property(record.properties, prop::FIRST_POP_TIME) } else { None };
    let mut edits = Edits::removing(&[prop::POP_CK]);
    edits.set(prop::FIRST_POP_TIME, first.unwrap_or(&c.pop_ms.to_string()));
    edits.set(prop::ORIGIN_GROUP, &c.group);
    edits.keep_if_they_fit(&[prop::ORIGIN_GROUP, prop::FIRST_POP_TIME]);
    if is_spared(record, open) {
        edits.set(prop::POP_SPARED, &c.group);
    }
    edits
}

/// Periodically ends overdue leases whose checkpoints never reached the revive reader, because another broker revived
/// them or they were dropped on a full disk.
pub(super) async fn sweep_periodically(pop: &Pop) {
    // The timer service had delivered everything due by this time one period ago. The readers of the revive queues have
    // had that period to revive the messages in the usual way.
    let mut delivered_to_ms = None;
    while !pop.shard.stopping.is_closed() {
        if let Some(due_ms) = delivered_to_ms.take()
            && let Err(e) = sweep(pop, due_ms).await
        {
            log_failure(pop, None, &e);
        }
        if !pop.leases.is_empty() {
            let asked =
                pop.timers.shards.run_on(0, |timers| async move { timer::delivered_to(timers).await.ok().flatten() });
            delivered_to_ms = asked.await.flatten();
        }
        pop.shard.sleep(SWEEP_PERIOD).await;
    }
}

async fn sweep(pop: &Pop, due_ms: i64) -> Result<(), BrokerError> {
    let leases = &pop.leases;
    let due_ms = due_ms.min(pop.shard.steady_ms());
    let mut pages = leases.pages();
    while let Some(page) = next_leases(&mut pages).await {
        for (key, lease) in page.iter().filter(|(_, lease)| lease.grant.visible_ms() < due_ms) {
            // The lease can have ended or been renewed during an earlier revival of this page.
            let Some(Lease { grant, .. }) = leases.current(*key, lease).filter(|now| now.grant == lease.grant) else {
                continue;
            };
            let check_point = grant.check_point([lease.offset].into_iter());
            let open = Open { check_point, terms: grant.terms(), key: grant.key(), left: vec![lease.offset] };
            // The checkpoint may still arrive. Revive the message here if it could not do so once the lease is gone:
            // the missing lease would be taken for an acknowledgement, or only the lease locates the copy that
            // retention has made of the message. Otherwise just drop the lease.
            let needs_lease = leases.has_tracked(grant.popped_ms()) || lease.carried.is_some();
            if needs_lease && let Some(revival) = Revival::prepare(pop, open, grant.revive_queue).await? {
                revival.run(pop).await?;
            } else {
                leases.remove(*key, lease);
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_broker_rules::pop::record::{Key, Terms};
    use uringmq_broker_rules::testing;
    use uringmq_proto::body::pop::CheckPoint;

    #[test]
    fn a_retry_carries_its_group_and_first_pop_time() {
        let c = CheckPoint { group: "g".into(), pop_ms: 100, ..CheckPoint::default() };
        let terms = Terms { popped_ms: 100, spares: false };
        let open = Open { key: Key::of_check_point(&c), check_point: c, terms, left: Vec::new() };
        let text = |times, properties: &str| {
            let bytes = testing::record("T", properties);
            let Ok(Found::Record(record)) = record::parse(&bytes, false) else { panic!("just encoded") };
            retry_edits(&Record { reconsume_times: times, ..record }, &open).apply(properties)
        };
        let once = text(0, "TAGS\u{1}a\u{2}1ST_POP_TIME\u{1}7\u{2}");
        assert_eq!(once, "TAGS\u{1}a\u{2}1ST_POP_TIME\u{1}100\u{2}ORIGIN_GROUP\u{1}g\u{2}");
        let again = text(1, "1ST_POP_TIME\u{1}7\u{2}ORIGIN_GROUP\u{1}g\u{2}POP_CK\u{1}x\u{2}");
        assert_eq!(again, "1ST_POP_TIME\u{1}7\u{2}ORIGIN_GROUP\u{1}g\u{2}");
    }
}
