//! Releases popped messages whose response was never written, because the connection closed, a read failed or the
//! replicas did not confirm the pop. No application has seen them, so the pop does not count as a delivery attempt.
use crate::delivery::pop::take::{Attempt, Part, Target};
use crate::delivery::pop::{Pop, notify_queue_changed, settle};
use futures_util::future::join_all;
use std::sync::Arc;
use tracing::debug;
use uringmq_broker_rules::pop::handle::{Change, Charge, Handle, Refuses};
use uringmq_broker_rules::pop::read::Mode;
use uringmq_proto::types::QueueKey;

/// How long released messages stay invisible, so that a read that keeps failing is not repeated without a pause.
const PAUSE_MS: i64 = 1000;

/// Releases the messages that `attempt` took from one queue. May be called on any shard.
pub(super) async fn part(pop: &Pop, attempt: &Attempt, target: &Target, part: &Part) {
    let key = target.key();
    match attempt.mode {
        Mode::Peek => {}
        Mode::Ordered => ordered(pop, attempt, key).await,
        Mode::Pop => {
            let handle = Handle { key, grant: Arc::new(attempt.grant(&pop.shard, target, part.start)) };
            let offsets = Vec::from_iter(part.offsets());
            let release = move |pop: &'static Pop| async move {
                join_all(offsets.into_iter().map(|offset| release_lease(pop, &handle, offset))).await;
            };
            pop.shards.run_on(pop.shard.owner(key), release).await;
        }
    }
}

/// Releases the batch that an ordered pop took from one queue. May be called on any shard.
pub(crate) async fn ordered(pop: &Pop, attempt: &Attempt, key: QueueKey) {
    let (group, pop_ms) = (attempt.group.name.clone(), attempt.pop_ms);
    let release = move |pop: &'static Pop| async move {
        pop.orders.suspend(key, &group, pop_ms, pop.shard.steady_ms() + PAUSE_MS);
        notify_queue_changed(&pop.shard, key);
    };
    pop.shards.run_on(pop.shard.owner(key), release).await;
}

async fn release_lease(pop: &Pop, handle: &Handle, offset: i64) {
    let change =
        Change { offset, invisible_ms: PAUSE_MS, charge: Charge::Waived, refuses: Refuses::No, renews_ms: None };
    if let Err(e) = settle::change(pop, handle, change).await {
        debug!(error = %e, offset, "failed to release an unsent message; it returns after its invisible time");
    }
}
