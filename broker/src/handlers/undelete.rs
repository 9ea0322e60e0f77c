//! UringMQ's requests that undo a topic's deletion from the tier, or make removals final. They run on shard 0.
//!
//! A deleted topic leaves [remains](uringmq_broker_rules::metadata::generations::remains), and its messages stay in the
//! tier for a grace period. An undelete has three steps:
//!
//! 1. [`begin`] has the tier list the messages again.
//! 2. It then records the undelete in the generations.
//! 3. [`finish`] restores the queues, the offsets and the tables, and removes the remains.
//!
//! If it is interrupted after the first or the second, [`resume`] completes it. From the second on, a [`Deleting`]
//! guard makes creations of topics wait.
//!
//! A topic can be deleted more than once, so a deletion is identified by its offset in the commit log: the `at()` of
//! its remains, and the request's field `deletion`. It is *final* once it can no longer be undone.
use crate::control::making::Deleting;
use crate::control::{generations, persist};
use crate::handlers::Services;
use crate::handlers::remains;
use crate::handlers::request::Request;
use crate::replication::repair::undeleted;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tracing::{info, warn};
use uringmq_broker_rules::metadata::generations::Generations;
use uringmq_broker_rules::metadata::generations::remains::{Remains, Undeleted};
use uringmq_broker_rules::metadata::topics::queues_of;
use uringmq_broker_rules::metadata::{attributes, ranges};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::{BrokerError, tier_failed};
use uringmq_broker_shard::base::off_shard::run_off_shard;
use uringmq_broker_shard::base::pace::{OFFSET_ROWS, yield_periodically};
use uringmq_broker_shard::queue_info::bounds;
use uringmq_proto::codes::response as code;
use uringmq_proto::command::Response;
use uringmq_proto::headers::Header;
use uringmq_proto::headers::admin::{PurgeTier, UndeleteTopic};
use uringmq_proto::types::{QueueKey, QueueOffset};
use uringmq_tier::{Tier, TierError, Undeletion};

fn refused(why: impl Into<String>) -> BrokerError {
    BrokerError::refused(code::SYSTEM_ERROR, why.into())
}

fn tier_of_master(shard: &Shard) -> Result<&Tier, BrokerError> {
    match shard.tier() {
        Some(tier) if !shard.is_slave() => Ok(tier),
        _ => Err(refused("this broker is not a master with tieredStoreUrl")),
    }
}

/// Handles `PURGE_TIER`.
pub(crate) async fn purge_tier(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let h = PurgeTier::decode(req.cmd)?;
    let tier = tier_of_master(&services.shard)?;
    let table = services.shard.generations.borrow().clone();
    let last = run_off_shard(table.count(), move || table.deleted_topics().map(|(_, at)| at).max()).await;
    tier.commit_deletion(last.unwrap_or(0)).await.map_err(tier_failed)?;
    let removals = tier.purge(h.topic.map(Into::into), h.is_confirmed).await.map_err(tier_failed)?;
    if h.is_confirmed {
        info!(topic = ?h.topic, by = %req.origin.peer, "purge of the tier requested");
        remains::remove_final(services).await;
    }
    let body = run_off_shard(removals.len(), move || serde_json::to_vec(&removals).expect("serializable")).await;
    Ok(Response::ok().body(body))
}

/// Handles `UNDELETE_TOPIC`.
pub(crate) async fn undelete_topic(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let h = UndeleteTopic::decode(req.cmd)?;
    let Back { messages, left } = undelete(services, &h).await?;
    info!(topic = h.topic, by = %req.origin.peer, "topic undeleted");
    await_files(&services.shard, h.topic).await?;
    let response = Response::ok().with("messages", messages);
    Ok(if left.is_empty() { response } else { response.with("onlyKept", left.join("; ")) })
}

/// The outcome of an undelete.
struct Back {
    messages: u64,
    /// What [`finish`] returns.
    left: Vec<String>,
}

async fn undelete(services: &Services, h: &UndeleteTopic<'_>) -> Result<Back, BrokerError> {
    let shard = &services.shard;
    let tier = tier_of_master(shard)?;
    let control = services.control.local();
    control.deletions.await_none().await;
    // An earlier request may have failed to save a table after it had begun.
    let is_requested =
        |name: &str, deletion: u64| name == h.topic && h.deletion.is_none_or(|wanted| wanted as u64 == deletion);
    let has_begun = shard.generations.borrow().undeleting().any(|(name, remains)| is_requested(name, remains.at()));
    let creations_wait = if has_begun { control.deletions.begin() } else { begin(services, tier, h).await? };
    let left = finish(services, creations_wait).await?;
    let compacted = shard.generations.borrow().undeleted(h.topic).filter(|undeleted| undeleted.is_compacted).cloned();
    let in_tier: u64 = tier.offsets_of(h.topic).into_iter().map(|(_, offsets)| offsets.end - offsets.start).sum();
    let in_compacted_files: u64 = compacted.iter().flat_map(|undeleted| &undeleted.ends).map(|(_, end)| *end).sum();
    Ok(Back { messages: in_tier + in_compacted_files, left })
}

/// Undoes the deletion in the tier and in the generations.
async fn begin(services: &Services, tier: &Tier, h: &UndeleteTopic<'_>) -> Result<Deleting, BrokerError> {
    let shard = &services.shard;
    let control = services.control.local();
    let table = shard.generations.borrow().clone();
    let topics = select(services, tier, &table, h).await?;
    let mut compacted_ends = BTreeMap::new();
    for (name, remains) in topics.iter().filter(|(_, remains)| remains.is_compacted()) {
        compacted_ends.insert(name.clone(), read_ends(tier, name, remains).await.map_err(tier_failed)?);
    }
    let undeletions = Vec::from_iter(topics.iter().map(|(name, remains)| Undeletion {
        topic: name.clone(),
        log: remains.log.clone(),
        last_deletion: table.topic(name).phy,
    }));
    let commit = tier.undelete(undeletions).await.map_err(tier_failed)?;
    // The guard holds back creations. The tier's snapshots wait for it too, so it cannot be taken earlier.
    let creations_wait = control.deletions.begin_after_others().await;
    let mut all = Vec::new();
    for (name, remains) in topics {
        // `table` is the copy from before the awaits above, during which the name was not protected.
        let is_recreated = control.topics.borrow().get(&name).is_some();
        let is_deleted_again = shard.generations.borrow().topic(&name) != table.topic(&name);
        if is_recreated || is_deleted_again {
            return Err(exists(&name));
        }
        let ends_in_tier = || tier.offsets_of(&name).into_iter().map(|(queue, offsets)| (queue, offsets.end)).collect();
        let undeleted = Undeleted {
            log: remains.log.clone(),
            from: table.topic(&name).phy,
            at: generations::next(shard).phy,
            ends: compacted_ends.get(&name).cloned().unwrap_or_else(ends_in_tier),
            commit,
            is_compacted: remains.is_compacted(),
        };
        all.push((name, undeleted));
    }
    generations::change(control, |table| {
        for (name, undeleted) in all {
            table.undelete(name, undeleted);
        }
    })
    .await;
    Ok(creations_wait)
}

/// A master's task. Finishes the undeletes that a kill, a failover or a lost response of the tier has interrupted.
pub(crate) async fn resume(services: &Services) {
    let shard = &services.shard;
    const PERIOD: Duration = Duration::from_secs(3);
    const RETRY: Duration = Duration::from_secs(600);
    if shard.generations.borrow().undeleting().next().is_some() {
        let creations_wait = services.control.local().deletions.begin_after_others().await;
        log_resumed(&finish(services, creations_wait).await.map(drop));
    }
    let Some(tier) = shard.tier() else { return };
    let mut seen_before = None;
    while !shard.stopping.is_closed() {
        let seen = find_abandoned(services, tier).await;
        // A request that is still running looks the same for a moment.
        if let Some((topic, at)) = &seen
            && seen == seen_before
            && tier.is_writer()
        {
            let outcome = undelete(services, &UndeleteTopic { topic, deletion: Some(*at as i64) }).await.map(drop);
            log_resumed(&outcome);
            if outcome.is_err() {
                shard.sleep(RETRY).await;
            }
        }
        seen_before = seen;
        shard.sleep(PERIOD).await;
    }
}

/// Finds a deletion that only the tier has undone. The tier neither lists nor erases such a topic.
async fn find_abandoned(services: &Services, tier: &Tier) -> Option<(Arc<str>, u64)> {
    services.control.local().deletions.await_none().await;
    let table = services.shard.generations.borrow().clone();
    for (index, name) in tier.undeleted_topics().into_iter().enumerate() {
        yield_periodically(index, OFFSET_ROWS).await;
        if let Some(at) = tier.undone(&name, table.topic(&name).phy)
            && table.remains_of(&name).iter().any(|remains| remains.at() == at)
            && services.shard.topic(&name).is_none()
            && !tier.is_final(&name, at)
        {
            return Some((name, at));
        }
    }
    None
}

fn log_resumed(outcome: &Result<(), BrokerError>) {
    match outcome {
        Ok(()) => info!("finished an interrupted undelete"),
        Err(error) => warn!(%error, "failed to finish an interrupted undelete; repeat `uringmq admin tier undelete`"),
    }
}

/// Brings back the topics that the generations show as undeleted. Their remains are removed last, so that this can be
/// repeated. Retry topics sort first, so they are back before a client sees their topic.
///
/// Returns a text for each queue with messages that stay away, because only kept files had them.
async fn finish(services: &Services, _creations_wait: Deleting) -> Result<Vec<String>, BrokerError> {
    let shard = &services.shard;
    let begun = shard.generations.borrow().clone();
    for (name, remains) in begun.undeleting().filter(|(name, _)| shard.topic(name).is_none()) {
        let ends = begun.undeleted(name).map_or(&[][..], |undeleted| &undeleted.ends);
        restore_queues(services, name, remains, ends).await?;
        restore_tables(services, name, remains).await?;
    }
    let mut left = Vec::new();
    for (name, remains) in begun.undeleting() {
        let in_tier = shard.tier().map(|tier| tier.offsets_of(name)).unwrap_or_default();
        for (queue, offsets) in remains.only_kept(&in_tier) {
            warn!(topic = %name, queue, ?offsets, "an undelete does not bring back messages that only kept files had");
            left.push(format!("{name}/{queue} {}-{}", offsets.start, offsets.end - 1));
        }
    }
    services.control.local().changes_saved().await?;
    let log_end = generations::next(shard).phy;
    let remove = move |table: &mut Generations| {
        begun.undeleting().for_each(|(name, remains)| table.remove_remains(name, remains.at(), log_end))
    };
    generations::change(services.control.local(), remove).await;
    persist::save_offsets(services.control.local()).await?;
    Ok(left)
}

/// The end of each queue of a compaction topic. Reads all of it, so a missing object fails before anything changes.
async fn read_ends(tier: &Tier, name: &Arc<str>, remains: &Remains) -> Result<Vec<(u32, u64)>, TierError> {
    tier.commit_deletion(remains.at()).await?;
    let pieces = tier.read_deleted(name.clone(), remains.log.clone());
    let mut ends = BTreeMap::new();
    while let Some(piece) = pieces.next().await? {
        let end = ends.entry(piece.queue).or_insert(0);
        *end = piece.offsets.end.max(*end);
    }
    Ok(Vec::from_iter(ends))
}

/// Waits until a compaction topic has its files again, which are fetched from the tier in the background.
async fn await_files(shard: &Rc<Shard>, name: &str) -> Result<(), BrokerError> {
    const POLL: Duration = Duration::from_millis(100);
    const WAIT_MAX: Duration = Duration::from_secs(60);
    let begun = Instant::now();
    while undeleted::lacks_files(shard, name).await {
        if begun.elapsed() > WAIT_MAX || shard.stopping.is_closed() {
            return Err(refused(format!(
                "topic {name} is back, but its earlier messages are still being fetched; `uringmq admin doctor` shows \
                 the finding compactedFiles until they can be read"
            )));
        }
        shard.sleep(POLL).await;
    }
    Ok(())
}

fn exists(name: &str) -> BrokerError {
    refused(format!(
        "topic {name} was created again; stop its producers, export the new messages and delete it, then repeat this"
    ))
}

/// Returns the requested topic, and the retry topics that were deleted together with it.
async fn select(
    services: &Services,
    tier: &Tier,
    table: &Arc<Generations>,
    h: &UndeleteTopic<'_>,
) -> Result<Vec<(Arc<str>, Arc<Remains>)>, BrokerError> {
    let shard = &services.shard;
    let name = h.topic;
    let kept = table.remains_of(name).iter().filter(|remains| !tier.is_final(name, remains.at()));
    let wanted = Vec::from_iter(kept.filter(|remains| h.deletion.is_none_or(|at| at as u64 == remains.at())));
    let at = match wanted[..] {
        [] => return Err(BrokerError::refused(code::TOPIC_NOT_EXIST, "no such deletion is within its grace period")),
        _ if shard.topic(name).is_some() => return Err(exists(name)),
        [only] => only.at(),
        _ => {
            let all = Vec::from_iter(wanted.iter().map(|remains| remains.at()));
            return Err(refused(format!(
                "topic {name} was deleted more than once; pass --deletion with one of {all:?}"
            )));
        }
    };
    let table = table.clone();
    let together = run_off_shard(table.count(), move || {
        Vec::from_iter(
            table
                .all_remains()
                .filter(|(_, remains)| remains.at() == at)
                .map(|(name, remains)| (name.clone(), remains.clone())),
        )
    });
    let mut topics = together.await;
    topics.retain(|(name, _)| shard.topic(name).is_none());
    let queues = topics.iter().map(|(name, remains)| (&**name, queues_of(&remains.config)));
    ranges::check_topic_count(&shard.config(), &services.control.local().topics.borrow(), queues)?;
    Ok(topics)
}

/// Restores the ends of a topic's queues and its consumer offsets, while clients cannot see it yet.
async fn restore_queues(
    services: &Services,
    name: &Arc<str>,
    remains: &Remains,
    ends: &[(u32, u64)],
) -> Result<(), BrokerError> {
    let shard = &services.shard;
    let control = services.control.local();
    control.topics.adopt([(name.to_string(), 1, attributes::form_of(&remains.config))]);

    shard.barrier().await;
    let topic = shard.topics.borrow().stored(name).ok_or_else(|| BrokerError::NoTopic(name.to_string()))?.id;
    let next = ends.iter().map(|&(queue, end)| (QueueKey { topic, queue }, QueueOffset(end))).collect();
    undeleted::continue_queues(services.repair, name).await?;
    shard.run_on(shard.writer_shard, move |writer| async move { writer.writer().set_next(next) }).await;
    let table = shard.generations.borrow().clone();
    // A group that was deleted after the topic does not get its offsets back.
    let offsets = remains.offsets.iter().filter(|(group, ..)| table.group(group).phy <= remains.at());
    let offsets: Arc<[_]> = offsets.cloned().collect();
    let set_offsets = move |owner: Rc<Shard>| {
        for (group, queue, offset) in offsets.iter() {
            let key = QueueKey { topic, queue: *queue };
            if owner.owner(key) == owner.id {
                let (_, end) = bounds(&owner, key);
                owner.offsets.set(key, group, (*offset).min(end as i64));
            }
        }
        async {}
    };
    shard.run_on_all(set_offsets).await;
    control.log_queue.flush().await;
    Ok(persist::save_offsets(control).await?)
}

async fn restore_tables(services: &Services, name: &Arc<str>, remains: &Remains) -> Result<(), BrokerError> {
    let shard = &services.shard;
    let control = services.control.local();
    control.modes.set(remains.modes.iter().cloned()).await?;
    let mapping = remains.mapping.as_ref().and_then(|text| serde_json::from_str(text).ok());
    let is_static = control.mappings.apply(name, mapping);
    if is_static {
        control.mappings.publish_and_save().await?;
    }
    control.topics.store(remains.config.clone());
    control.settle(control.topics_changed(std::slice::from_ref(name))).await?;
    shard.barrier().await;
    Ok(())
}
