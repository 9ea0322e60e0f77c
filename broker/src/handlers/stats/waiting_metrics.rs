//! The metrics of what waits in a broker: requests, open transactions, timers and the checkpoints of pops.
use crate::delivery::pop::{progress, revive};
use crate::delivery::timer;
use crate::delivery::transaction::census;
use crate::handlers::Services;
use std::rc::Rc;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::pace::{STATISTICS_ROWS, yield_periodically};
use uringmq_broker_shard::queue_info::{bounds, steady_time_at};
use uringmq_monitor::metrics::{Metrics, names as m};
use uringmq_proto::types::QueueKey;

pub(super) async fn add_metrics(services: &Services, out: &mut Metrics) {
    let shard = &services.shard;
    let waiting = shard.run_on_all(|each| async move { (each.waiting_appends(), each.mesh.unread(each.id)) }).await;
    out.add(m::WAITING_REQUESTS, &["send"], waiting.iter().map(|(sends, _)| sends).sum::<usize>() as f64);
    out.add(m::WAITING_REQUESTS, &["shard"], waiting.iter().map(|(_, unread)| unread).sum::<usize>() as f64);
    add_timers(services, out).await;
    // Only a master ends transactions and revives messages.
    if shard.is_slave() {
        return;
    }
    for (topic, open) in census::open_by_topic(services.transactions).await {
        out.add(m::HALF_MESSAGES, &[&topic], open as f64);
    }
    for key in revive::queue_keys(shard) {
        let (lag, age_ms) = backlog(shard, key, move |owner| progress::next(owner, key)).await;
        out.add(m::REVIVE_LAG, &[&key.queue.to_string()], lag as f64);
        out.add(m::REVIVE_AGE, &[&key.queue.to_string()], age_ms as f64);
    }
}

async fn add_timers(services: &Services, out: &mut Metrics) {
    let shard = &services.shard;
    let timers = services.timers;
    let mut of_deleted_topics = 0;
    for (index, (topic, timer)) in timers.metrics().timing_count.into_iter().enumerate() {
        yield_periodically(index, STATISTICS_ROWS).await;
        if shard.topic(&topic).is_some() {
            out.add(m::TIMERS, &[&topic], timer.count as f64);
        } else {
            of_deleted_topics += timer.count;
        }
    }
    // The series without a topic.
    out.set(m::TIMERS, of_deleted_topics as f64);
    out.set(m::TIMERS_DUE, timers.overdue(shard.steady_ms()) as f64);
    out.set(m::TIMERS_LATE, timers.read_behind_s(shard.now_ms()).max(0) as f64);
    let (lag, age_ms) = match timer::next_to_enqueue(services.timers) {
        Some((key, next)) => backlog(shard, key, move |_| next).await,
        None => (0, 0),
    };
    out.set(m::TIMERS_BEHIND, lag as f64);
    out.set(m::TIMERS_BEHIND_AGE, if shard.is_slave() { 0.0 } else { age_ms as f64 });
}

/// The number of a system queue's records from the offset `next` on, and the age of the first.
async fn backlog(shard: &Rc<Shard>, key: QueueKey, next: impl FnOnce(&Shard) -> u64 + Send + 'static) -> (u64, i64) {
    let asked = shard.run_on(shard.owner(key), move |owner| async move {
        let next = next(&owner);
        let lag = bounds(&owner, key).1.saturating_sub(next);
        let stored_ms = match owner.queues.get(key) {
            Some(queue) if lag > 0 && next >= queue.local_min() => {
                steady_time_at(&owner, &queue, next).await.ok().flatten()
            }
            _ => None,
        };
        (lag, stored_ms.map_or(0, |stored_ms| (owner.steady_ms() - stored_ms).max(0)))
    });
    asked.await.unwrap_or_default()
}
