//! The tier's status, for operators and as metrics.
use super::retention;
use std::sync::atomic::Ordering;
use uringmq_broker_shard::Shard;
use uringmq_monitor::metrics::{Metrics, names as m};
use uringmq_proto::body::tier::TierStatus;

fn of_tier(shard: &Shard) -> Option<TierStatus> {
    let mut status =
        shard.tier()?.status(shard.marks.min().0, shard.marks.written.load(Ordering::Acquire), shard.now_ms());
    status.period_ms = shard.config.borrow().tier_period_ms;
    Some(status)
}

/// Returns the status of tiered storage. If that is off, the location is empty.
pub(crate) fn status(shard: &Shard) -> TierStatus {
    let mut status = of_tier(shard).unwrap_or_default();
    if let Some(tier) = shard.tier() {
        tier.add_removals(&mut status, retention::grace_hours(shard), shard.now_ms());
        status.deletion_problem = [uringmq_tier::DELETIONS_FAULT, uringmq_tier::ERASURE_FAULT]
            .into_iter()
            .find_map(|kind| shard.findings.text(kind));
    }
    status
}

pub(crate) fn add_metrics(shard: &Shard, out: &mut Metrics) {
    let Some(status) = of_tier(shard) else { return };
    let traffic = status.traffic;
    for (metric, value) in [
        (m::TIER_UP, status.problem.is_none().into()),
        (m::TIER_LAG, status.lag_bytes),
        (m::TIER_STORED, status.stored_bytes),
        (m::TIER_FAILURES, traffic.failures),
        (m::TIER_UPLOADED, traffic.uploaded_bytes),
        (m::TIER_FETCHED, traffic.fetched_bytes),
        (m::TIER_SKIPPED, status.skipped_records),
        (m::TIER_GAPS, status.gap_bytes),
    ] {
        out.set(metric, value as f64);
    }
    out.set(m::TIER_LAG_AGE, status.lag_ms as f64 / 1000.0);
    for (kind, count) in
        [("put", traffic.puts), ("get", traffic.gets), ("list", traffic.lists), ("delete", traffic.deletes)]
    {
        out.add(m::TIER_REQUESTS, &[kind], count as f64);
    }
}
