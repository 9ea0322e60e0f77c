//! Raises a finding for old dead letters that were neither redriven nor consumed. They never expire, unless
//! `fileReservedTime` is set. Runs on shard 0 of a master.
use super::{disk_outlook, holders};
use crate::delivery::owed;
use crate::handlers::Services;
use hashbrown::HashMap;
use std::rc::Rc;
use uringmq_broker_rules::findings::Level;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::pace::{STATISTICS_ROWS, yield_periodically};
use uringmq_broker_shard::periodic::Task;
use uringmq_broker_shard::queue_info::steady_time_at;
use uringmq_proto::names;
use uringmq_proto::types::QueueKey;
use uringmq_store::StoreError;

const FINDING: &str = "oldDeadLetters";
/// The period of the check, as a multiple of `cleanResourceInterval`.
const INTERVALS: u32 = 30;
const DAY_MS: i64 = 86_400_000;
/// The age at which the Apache broker deletes a dead letter by default.
const OLD_DAYS: i64 = 3;

/// The steady store time of each queue's first pending letter, by its queue and offset. It saves a read, which may go to
/// the tier.
type StoreTimes = HashMap<(QueueKey, u64), i64>;

/// Looks for old dead letters periodically, until shutdown.
pub(crate) async fn watch(services: &'static Services) {
    let shard = &services.shard;
    shard.sleep(disk_outlook::intervals(shard, 1)).await;
    let mut times = StoreTimes::new();
    let pause = || disk_outlook::intervals(shard, INTERVALS);
    shard.every(Task::CheckDeadLetters, pause, async || check(services, &mut times).await).await;
}

async fn check(services: &'static Services, times: &mut StoreTimes) -> Result<(), StoreError> {
    let shard = &services.shard;
    let owed = owed::first_owed(services.pop).await?;
    let known = std::mem::take(times);
    let mut days_by_group = HashMap::<String, i64>::new();
    for (index, (key, offset)) in owed.into_iter().enumerate() {
        yield_periodically(index, STATISTICS_ROWS).await;
        let Some(topic) = shard.topics.borrow().by_id(key.topic).cloned() else { continue };
        let Some(group) = topic.name.strip_prefix(names::DLQ_PREFIX) else { continue };
        let is_old = |stored_ms: &i64| shard.steady_ms() - stored_ms >= OLD_DAYS * DAY_MS;
        // A time is read again before it is reported, because a recreated topic can have the same id and offsets.
        let stored_ms = match known.get(&(key, offset)).copied().filter(|stored_ms| !is_old(stored_ms)) {
            Some(stored_ms) => Some(stored_ms),
            None => shard.run_on(shard.owner(key), move |owner| store_time(owner, key, offset)).await.flatten(),
        };
        let Some(stored_ms) = stored_ms else { continue };
        times.insert((key, offset), stored_ms);
        if is_old(&stored_ms) {
            let days = days_by_group.entry(group.to_owned()).or_default();
            *days = (*days).max((shard.steady_ms() - stored_ms) / DAY_MS);
        }
    }
    match days_by_group.iter().max_by_key(|(group, days)| (**days, *group)) {
        None => shard.findings.clear(FINDING),
        Some((group, days)) => {
            let remedy = holders::dead_letter_remedy(group);
            let others = days_by_group.len() - 1;
            let more =
                if others > 0 { format!("; other groups with old dead letters: {others}") } else { String::new() };
            let text = format!("group {group} has had dead letters for {days} days; {remedy}{more}");
            shard.findings.set(FINDING, Level::Warning, text);
        }
    }
    Ok(())
}

/// Returns `None` if the letter cannot be read. Other findings report a damaged file or a tier that is down.
async fn store_time(owner: Rc<Shard>, key: QueueKey, offset: u64) -> Option<i64> {
    let queue = owner.queues.get(key)?;
    steady_time_at(&owner, &queue, offset.max(queue.min())).await.ok()?
}
