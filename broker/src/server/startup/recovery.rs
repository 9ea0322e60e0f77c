//! Recovers the store before the shards start.
use super::executor;
use crate::control;
use crate::delivery::timer;
use crate::replication::election::own_writes;
use crate::replication::repair::healing::{self, fresh_start};
use crate::replication::repair::whole_log::opening::Opening;
use crate::server::error::OpenError;
use std::sync::Arc;
use std::time::Instant;
use tracing::{info, warn};
use uringmq_broker_rules::clock::{LogEnd, Timeline};
use uringmq_broker_rules::config::{BrokerConfig, BrokerRole};
use uringmq_broker_rules::findings::Findings;
use uringmq_broker_shard::Io;
use uringmq_broker_shard::clock_file;
use uringmq_proto::store_files;
use uringmq_security::acl::AclStore;
use uringmq_store::io::Io as _;
use uringmq_store::recovery::open::{Opened, Progress};
use uringmq_store::recovery::{cut, on_disk};
use uringmq_store::state::checkpoint;
use uringmq_store::timer::TimerFiles;
use uringmq_store::{StoreConfig, StoreError};

pub(super) struct Recovered {
    pub opened: Opened,
    pub timers: TimerFiles,
    /// The saved state of the clock, if the store has one.
    pub timeline: Option<Timeline>,
    pub log_end: LogEnd,
}

/// Recovers the store on a temporary executor, and blocks until that is done. Calls `on_long_scan` as soon as it is
/// known that this will take long.
pub(super) fn open_store(
    config: &BrokerConfig,
    store: &StoreConfig,
    findings: Arc<Findings>,
    users: Arc<AclStore>,
    cpu: usize,
    on_long_scan: impl FnOnce(),
) -> Result<Recovered, OpenError> {
    let (config, mut store) = (config.clone(), store.clone());
    fresh_start::carry_out(&config)?;
    // In controller mode the role is assigned after recovery, so the broker may turn out to be a slave.
    let is_fixed_master = config.role != BrokerRole::Slave && !config.controller_mode;
    let (long_scan_tx, long_scan) = flume::bounded(1);
    // Brokers that share a machine change their roles together, so each should recover on whichever core is free.
    let recovery = executor(&config, "recovery")
        .cpu((!config.cpu_set.0.is_empty()).then_some(cpu))
        .spawn(move || async move {
            let io = Io::starting();
            let started = Instant::now();
            let mut show = |p: Progress| {
                let _ = long_scan_tx.try_send(()); // only the first report is awaited
                let (done, of) = ((p.at.0 - p.from.0) >> 20, (p.to.0 - p.from.0) >> 20);
                info!(at = %p.at, done_mib = done, of_mib = of, mib_per_s = p.bytes_per_s >> 20, "recovering");
            };
            if is_fixed_master {
                cancel_truncation(&io, &store).await?;
            }
            store.topic_forms = control::tables::topics::topic_forms(&io, &config).await?;
            let checkpoint_ms =
                io.metadata(&store_files::CHECKPOINT.path(&store.root)).await.map_or(0, |found| found.modified_ms);
            let synced = last_synced_record(&io, &store).await?;
            let opening = Opening::begin(&io, &config, &users, &findings, synced).await?;
            let replayed = on_disk::replay_ring(&io, &store).await?;
            let opened = on_disk::open(&io, &store, &replayed, &mut show).await?;
            if let Some(opening) = opening {
                opening.finish(&opened).await;
            }
            if is_fixed_master {
                own_writes::mark(&io, &store.root).await?;
            }
            if is_fixed_master && synced > 0 && synced >= opened.end.0 {
                healing::report_lost_end(&findings, opened.end.0);
            }
            let timers = timer::stored_files(&io, &config, opened.clean).await?;
            if opened.report.ordered_cut.is_some() {
                timer::cut(&io, &timers, &opened).await?;
            }
            checkpoint::mark_running(&io, &store.root).await?;
            info!(
                min = %opened.min, end = %opened.end, clean = opened.clean, queues = opened.queues.len(),
                scanned = opened.report.scanned_bytes, ms = started.elapsed().as_millis() as u64, "store open"
            );
            let log_end = log_end(&opened, checkpoint_ms);
            let timeline = clock_file::load(&io, &store.root).await?;
            Ok(Recovered { opened, timers, timeline, log_end })
        })
        .map_err(OpenError::SpawnExecutor)?;
    #[expect(clippy::disallowed_methods, reason = "runs on the main thread")]
    if long_scan.recv().is_ok() {
        on_long_scan();
    }
    recovery.join().map_err(OpenError::RunExecutor)?
}

/// The offset of the last record that the checkpoint proves to be synced, or 0. A log without it has lost its end.
async fn last_synced_record(io: &Io, store: &StoreConfig) -> Result<u64, StoreError> {
    let saved = checkpoint::read_or_nothing(io, &store.root).await?;
    Ok(saved.logics_phy.max(saved.lowered_from).0)
}

fn log_end(opened: &Opened, checkpoint_ms: i64) -> LogEnd {
    // Recovery scans from the checkpoint, and the clock is saved before each checkpoint.
    let saved_phy = opened.end.0.saturating_sub(if opened.clean { 0 } else { opened.report.scanned_bytes });
    LogEnd { phy: opened.end.0, last_store_ms: opened.last_store_timestamp_ms, checkpoint_ms, saved_phy }
}

/// Cancels a scheduled truncation, because only a slave can get the removed bytes back from a master.
async fn cancel_truncation(io: &Io, store: &StoreConfig) -> Result<(), StoreError> {
    let Some(order) = cut::read(io, &store.root).await? else { return Ok(()) };
    warn!(at = order.at, why = order.why, "cancelled the scheduled commit log truncation: this broker is not a slave");
    cut::done(io, &store.root).await
}
