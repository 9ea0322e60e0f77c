//! Preserves pending messages (timer, delayed, half and popped) when retention deletes their segment. They are first
//! re-appended to the commit log ("carried forward"), and only a full disk drops them. A slave cannot append, so it
//! keeps the segment until it has replicated the master's copies. Before that, `keeping.rs` moves out the queues' messages
//! that must stay. Runs on shard 0.
use super::keeping;
use crate::delivery::carry::{Expiring, Kind, Mode, Tally, wait_until};
use crate::delivery::{delay, pop, timer, transaction};
use crate::handlers::Services;
use crate::handlers::stats;
use crate::replication::peers::agree::MasterLogClient;
use crate::replication::repair::whole_log::{self, retention};
use crate::replication::state::state_log;
use std::rc::Rc;
use tracing::{debug, error, info, warn};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::events::{ExpiringSegment, Vacated};
use uringmq_broker_shard::writer::removal;
use uringmq_broker_shard::writer::sync_log;
use uringmq_proto::types::PhyOffset;
use uringmq_runtime::spawn_local;
use uringmq_store::StoreError;

/// The maximum number of passes that re-append a segment's pending messages. Consumers may pop more from the segment
/// during the sync after each pass.
const ROUNDS: usize = 4;

/// The reason why a segment cannot be deleted yet.
#[derive(Debug, thiserror::Error)]
enum DeletionBlocked {
    #[error("{} messages cannot be carried forward now", .0.name())]
    Stuck(Kind),
    #[error("half of the commit log already consists of messages that were carried forward")]
    TooManyCopies,
    #[error("the master has not carried the segment's waiting messages forward yet")]
    ByMaster,
    #[error("failed to carry them forward: {0}")]
    Store(#[from] StoreError),
}

/// Enables the deletion of commit log segments. Call once all services have started, so that their pending messages can
/// be preserved.
pub(super) async fn start(services: &'static Services) {
    whole_log::start(services.repair).await;
    removal::allow(&services.shard).await;
    spawn_local(keeping::review_periodically(services)).detach();
}

async fn carry_kind(services: &Services, kind: Kind, segment: Expiring, tally: &mut Tally) -> Result<(), StoreError> {
    match kind {
        Kind::Timer => timer::carry::carry(services.timers, segment, tally).await,
        Kind::Delay => delay::carry::carry(services.delay, segment, tally).await,
        Kind::Half => transaction::carry::carry(services.transactions, segment, tally).await,
        Kind::Pop => pop::carry::carry(services.pop, segment, tally).await,
    }
}

pub(super) async fn vacate(services: &Services, expiring: ExpiringSegment) -> Vacated {
    let shard = &services.shard;
    let mut copied_bytes = 0;
    let kept_bytes = match keeping::move_out(services, expiring).await {
        Ok(bytes) => bytes,
        Err(why) => return Vacated { copied_bytes, kept_bytes: 0, outcome: Err(why.to_string()) },
    };
    let outcome = if shard.is_slave() {
        follow_master(services, expiring.end).await
    } else {
        carry_all(services, expiring, &mut copied_bytes).await
    };
    if let Err(why) = outcome {
        if !expiring.may_drop || shard.stopping.is_closed() {
            return Vacated { copied_bytes, kept_bytes, outcome: Err(why.to_string()) };
        }
        drop_all(services, expiring.end, &why.to_string()).await;
    }
    state_log::save(services.state_log).await;
    let unconsumed = stats::unconsumed_below(shard, expiring.end).await;
    if !retention::release(services.repair, expiring.end).await {
        return Vacated { copied_bytes, kept_bytes, outcome: Err("missing segments are being fetched".to_owned()) };
    }
    let all = services.shards.instances();
    let report = move |zero: Rc<Shard>| match unconsumed {
        Ok(unconsumed) => stats::report_expired(all.on(&zero), unconsumed),
        Err(error) => warn!(%error, "failed to count the unconsumed messages of a deleted segment"),
    };
    Vacated { copied_bytes, kept_bytes, outcome: Ok(Box::new(report)) }
}

async fn carry_all(
    services: &Services,
    expiring: ExpiringSegment,
    copied_bytes: &mut u64,
) -> Result<(), DeletionBlocked> {
    let segment = Expiring { end: expiring.end, mode: if expiring.may_copy { Mode::Copy } else { Mode::Check } };
    for round in 0..ROUNDS {
        let mut carried = 0;
        let mut outcome = Ok(());
        // After a failure, still re-append the other kinds of pending messages, because a full disk may force the
        // segment's deletion anyway.
        for kind in Kind::ALL {
            let mut tally = Tally::default();
            let result = carry_kind(services, kind, segment, &mut tally).await;
            if tally.carried > 0 {
                info!(kind = kind.name(), messages = tally.carried, "carried waiting messages forward");
            }
            kind.count_carried(tally.carried);
            carried += tally.carried;
            *copied_bytes += tally.bytes;
            outcome = outcome.and(match result {
                Err(error) => Err(DeletionBlocked::Store(error)),
                Ok(()) if tally.left == 0 => Ok(()),
                Ok(()) if expiring.may_copy => Err(DeletionBlocked::Stuck(kind)),
                Ok(()) => Err(DeletionBlocked::TooManyCopies),
            });
        }
        if carried == 0 && (round > 0 || outcome.is_err()) {
            return outcome;
        }
        persist(services).await?;
        outcome?;
    }
    Ok(())
}

/// Syncs the re-appended and recently delivered messages, then saves the timer and delay progress that depends on them.
async fn persist(services: &Services) -> Result<(), StoreError> {
    timer::save_after(services.timers, sync_log(&services.shard)).await?;
    delay::save(services.delay).await
}

async fn follow_master(services: &Services, end: PhyOffset) -> Result<(), DeletionBlocked> {
    let mut tally = Tally::default();
    for kind in Kind::ALL {
        carry_kind(services, kind, Expiring { end, mode: Mode::Check }, &mut tally).await?;
    }
    if tally.left > 0 && !has_copies_of_master(services, end).await {
        return Err(DeletionBlocked::ByMaster);
    }
    Ok(sync_log(&services.shard).await?)
}

/// Whether this slave has replicated the master's re-appended copies of the pending messages below `end`. That is so
/// once the master has deleted its commit log below `end`, and this slave has caught up with it.
async fn has_copies_of_master(services: &Services, end: PhyOffset) -> bool {
    let shard = &services.shard;
    let Some(master) = services.control.local().registration.master() else { return false };
    if !shard.master_is_there() {
        return false;
    }
    let bounds = async { MasterLogClient::connect(&services.shard, &master).await?.bounds().await };
    match bounds.await {
        Ok(log) => log.min >= end.0 && wait_until(shard, || shard.marks.readable().0 >= log.max).await,
        Err(error) => {
            debug!(%error, "failed to query the extent of the master's commit log");
            false
        }
    }
}

async fn drop_all(services: &Services, end: PhyOffset, why: &str) {
    for kind in Kind::ALL {
        let mut tally = Tally::default();
        if let Err(error) = carry_kind(services, kind, Expiring { end, mode: Mode::Drop }, &mut tally).await {
            error!(kind = kind.name(), %error, "disk full: failed to count the waiting messages that are dropped");
        }
        if tally.left > 0 {
            kind.count_dropped(tally.left);
            error!(kind = kind.name(), messages = tally.left, why, "disk full: dropped waiting messages");
        }
    }
}
