//! Keeps the messages that must outlive their segment, and releases them when nothing claims them any more.
//! `delivery/owed.rs` finds the claims, and each queue's owner changes its kept files. Runs on shard 0.
//!
//! Every replica does this by itself. A slave also keeps all that its master keeps, so it has at least as much.
use crate::delivery::owed::{self, Survey};
use crate::handlers::{Services, stats};
use crate::replication::repair::kept::{self, Following};
use hashbrown::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tracing::info;
use uringmq_broker_rules::retention::Occasion;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::stopping;
use uringmq_broker_shard::base::pace::{STATISTICS_ROWS, yield_periodically};
use uringmq_broker_shard::events::{ExpiringSegment, Staying};
use uringmq_broker_shard::keeping::{self, Release};
use uringmq_broker_shard::periodic::Task;
use uringmq_broker_shard::queues::Queue;
use uringmq_broker_shard::writer::kept_list;
use uringmq_proto::names;
use uringmq_proto::types::PhyOffset;
use uringmq_store::StoreError;

#[derive(Debug, thiserror::Error)]
pub(super) enum NotMoved {
    #[error("the master has not said which of the segment's messages it keeps")]
    MasterUnknown,
    #[error("failed to keep the messages that must stay: {0}")]
    Store(#[from] StoreError),
}

/// What all shards need for one pass over their queues.
struct Round {
    survey: Arc<Survey>,
    following: Following,
    occasion: Occasion,
    /// The end of the segment that goes, or 0 in a review.
    below: PhyOffset,
}

/// Moves what must stay out of the segment, and returns its size.
pub(super) async fn move_out(services: &Services, segment: ExpiringSegment) -> Result<u64, NotMoved> {
    let following = kept::ask_master(services.repair).await.ok_or(NotMoved::MasterUnknown)?;
    let survey = owed::survey(services.pop).await?;
    let round = Arc::new(Round { survey, following, occasion: segment.occasion, below: segment.end });
    let moved = services.shards.try_run_on_all(move |own| move_out_own(own, round.clone())).await?;
    let bytes = moved.into_iter().sum();
    kept_list::save(&services.shard).await?;
    if bytes > 0 {
        info!(bytes, "moved the messages that must stay out of the oldest segment");
    }
    Ok(bytes)
}

async fn move_out_own(services: &'static Services, round: Arc<Round>) -> Result<u64, StoreError> {
    let shard = &services.shard;
    let move_all = async {
        let mut bytes = 0;
        for (index, queue) in shard.queues.all().into_iter().enumerate() {
            yield_periodically(index, STATISTICS_ROWS).await;
            let from = release(services, &round, &queue, Release::AtOnce).await?;
            bytes += keeping::move_out(shard, &queue, from, round.below).await?;
        }
        Ok(bytes)
    };
    let moved = move_all.await;
    shard.queues.end_keeping_round();
    moved
}

/// Releases what the queue keeps without need. Returns the first offset that must stay.
async fn release(services: &Services, round: &Round, queue: &Queue, how: Release) -> Result<u64, StoreError> {
    let stay = owed::stay_of(services.pop, &round.survey, queue, round.occasion, round.below).await?;
    let from = stay.claim.map_or(u64::MAX, |claim| claim.from).min(round.following.kept_from(queue.key));
    let before = queue.kept_offsets().unwrap_or_default();
    if let Err(error) = keeping::release(queue, from.min(stay.pinned_from), how).await
        && !queue.kept().is_some_and(|kept| kept.is_destroyed())
    {
        return Err(error);
    }
    let released_to = queue.kept_offsets().map_or(before.end, |now| now.start).min(before.end);
    stats::report_released(services, &round.survey, queue, before.start..released_to, stay.owed_from).await;
    Ok(from)
}

/// Releases and merges kept files, until shutdown begins. A slave also looks for messages that it lacks.
pub(super) async fn review_periodically(services: &Services) {
    let shard = &services.shard;
    let pause = || Duration::from_millis(shard.config().clean_interval_ms.max(100));
    shard.every(Task::ReviewKeptFiles, pause, async || review(services).await).await;
}

async fn review(services: &Services) -> Result<(), StoreError> {
    let shard = &services.shard;
    if shard.marks.min() == PhyOffset(0) {
        return Ok(());
    }
    let Some(following) = kept::ask_master(services.repair).await else { return Ok(()) };
    kept::request_missing_if_settled(services.repair, &following).await?;
    let has_messages = |owner: Rc<Shard>| async move {
        owner.queues.all_with_kept_files().iter().any(|queue| queue.kept_offsets().is_some())
    };
    if !shard.run_on_all(has_messages).await.contains(&true) {
        return Ok(());
    }
    let survey = owed::survey(services.pop).await?;
    let round = Arc::new(Round { survey, following, occasion: Occasion::Review, below: PhyOffset(0) });
    services.shards.try_run_on_all(move |own| review_own(own, round.clone())).await?;
    kept_list::save(shard).await
}

/// Tries all queues, and returns the first error.
async fn review_own(services: &'static Services, round: Arc<Round>) -> Result<(), StoreError> {
    let shard = &services.shard;
    let mut outcome = Ok(());
    for (index, queue) in shard.queues.all_with_kept_files().into_iter().enumerate() {
        yield_periodically(index, STATISTICS_ROWS).await;
        if shard.stopping.is_closed() {
            return Err(stopping());
        }
        let Some(kept) = queue.kept().filter(|kept| kept.offsets().is_some()) else { continue };
        let mut reviewed = release(services, &round, &queue, Release::IfConfirmed).await.map(drop);
        // A merge needs room for a second copy.
        if reviewed.is_ok() && !queue.compacts() && shard.marks.disk_early.load(Ordering::Relaxed) == 0 {
            reviewed = kept.merge_small().await;
        }
        // Damage has its own finding, and its repair.
        if kept.damaged().is_some() {
            shard.report_compacted(&queue);
        } else if !kept.is_destroyed() {
            outcome = outcome.and(reviewed);
        }
    }
    outcome
}

/// Measures what an early deletion of the segments below `closed_end` could not free.
pub(super) async fn measure_staying(services: &Services, closed_end: PhyOffset) -> Result<Staying, StoreError> {
    let mut logged_bytes = 0;
    let mut by_topic = HashMap::new();
    for (index, held) in owed::held_below(services.pop, closed_end).await?.into_iter().enumerate() {
        yield_periodically(index, STATISTICS_ROWS).await;
        logged_bytes += held.logged_bytes;
        // A consumer must always be able to return a message.
        if !names::is_retry_or_dlq(&held.topic)
            && let Some(topic) = services.shard.topic(&held.topic)
        {
            *by_topic.entry(topic.id).or_default() += held.bytes;
        }
    }
    Ok(Staying { logged_bytes, bytes_by_topic: by_topic.into_iter().collect() })
}
