//! The startup steps of tiered storage. The main thread calls [`prepare_restored`] before it opens the store, and
//! [`open`] and [`check_master`] before the shards start. Shard 0 later calls [`continue_queues`] and [`start`].
//!
//! The *manifest* lists what the tier has. A store keeps a copy of it, and so can start while the bucket is
//! unreachable.
use super::host::ShardZero;
use super::{binding, read_only, restore};
use crate::tiering::Tiering;
use nix::sched::{CpuSet, sched_setaffinity};
use nix::unistd::Pid;
use std::ops::Range;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tracing::warn;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_rules::findings::Level;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::stop_signal::StopHandle;
use uringmq_broker_shard::base::store_settings::StoreSettings;
use uringmq_broker_shard::mesh::Msg;
use uringmq_proto::types::{QueueKey, QueueOffset};
use uringmq_runtime::spawn_local;
use uringmq_tier::{Role, Settings, Tier, TierError};

const RETRY: Duration = Duration::from_secs(1);
/// One in this many failed reads of the manifest is logged.
const WARN_EVERY: u32 = 30;

#[derive(Debug, thiserror::Error)]
pub(crate) enum TierStartError {
    #[error("tiered storage: {0}")]
    Tier(#[from] TierError),
    #[error(
        "this master's store is empty, but the tier has messages of this broker name. If this is a new group, set \
         tieredStoreUrl to a prefix of its own. If that group has lost all its stores, empty {0} and run \
         `uringmq store restore -c FILE {0}`"
    )]
    EmptyMaster(PathBuf),
    #[error("store {0}: `uringmq store restore` has not finished; run it again")]
    UnfinishedRestore(PathBuf),
    #[error("{0}")]
    OtherTier(String),
    #[error("store {0} is read-only, and has no manifest of this tier; empty it, and restore it again")]
    ReadOnlyWithoutManifest(PathBuf),
}

/// Refuses an unfinished restore, and isolates a read-only one. `has_namesrv` says whether this process runs a
/// NameServer.
#[expect(clippy::disallowed_methods, reason = "runs on the main thread")]
pub(crate) fn prepare_restored(config: &mut BrokerConfig, has_namesrv: bool) -> Result<(), TierStartError> {
    read_only::isolate(config, has_namesrv);
    let root = &config.store_root;
    if root.join(restore::MARKER).exists() { Err(TierStartError::UnfinishedRestore(root.clone())) } else { Ok(()) }
}

/// Opens tiered storage, if it is configured. `log` is the offset range of the local commit log, and `cpus` are the
/// cores for the tier's threads.
///
/// If this store has never read the tier's manifest, blocks until it has, or until `stop` is requested. Without the
/// manifest, the broker does not know at which offsets its queues continue.
pub(crate) fn open(
    config: &BrokerConfig,
    (memory_bytes, cpus): (usize, &[usize]),
    log: Range<u64>,
    stop: &StopHandle,
) -> Result<Option<Arc<Tier>>, TierStartError> {
    let check_place = |place: Option<&str>| {
        binding::objection(config, place).map_or(Ok(()), |why| Err(TierStartError::OtherTier(why)))
    };
    let Some(settings) = config.tier_settings(memory_bytes) else {
        check_place(None)?;
        return Ok(None);
    };
    let mut cores = CpuSet::new();
    // Errors are ignored: a core that does not exist is left out, and a thread that cannot be pinned runs on any core.
    for cpu in cpus {
        _ = cores.set(*cpu);
    }
    let tier = Tier::open(&settings, move || _ = sched_setaffinity(Pid::from_raw(0), &cores))?;
    check_place(Some(tier.place()))?;
    super::keys::follow_file(&tier, &settings, config);
    if config.tier.is_read_only {
        if !tier.has_manifest() {
            return Err(TierStartError::ReadOnlyWithoutManifest(config.store_root.clone()));
        }
        tier.freeze();
        return Ok(Some(Arc::new(tier)));
    }
    if tier.has_manifest() && tier.committed_end() < log.start {
        // The local copy of the manifest ends before the commit log begins, so it may lack queues whose messages
        // retention has already deleted here. Errors are ignored, because the tier's background task reports them.
        let _ = tier.read_manifest();
    }
    await_manifest(config, &tier, &settings, stop)?;
    tier.check_store(config.group_ids.known(), log)?;
    Ok(Some(Arc::new(tier)))
}

/// Blocks until the tier has a manifest, or until `stop` is requested. Fails after a lasting error, or if the bucket
/// lacks what the group has uploaded.
#[expect(clippy::disallowed_methods, reason = "runs on the main thread")]
fn await_manifest(
    config: &BrokerConfig,
    tier: &Tier,
    settings: &Settings,
    stop: &StopHandle,
) -> Result<(), TierStartError> {
    let misses_history = || binding::misses_history(config, tier);
    for attempt in 0.. {
        let is_known = tier.has_manifest() && !misses_history();
        if is_known || stop.requested() {
            break;
        }
        match tier.read_manifest() {
            Ok(()) if misses_history() => return Err(TierStartError::OtherTier(binding::missing_history(tier))),
            Ok(()) => break,
            Err(error) if !error.is_transient() => return Err(error.into()),
            Err(error) if attempt % WARN_EVERY == 0 => {
                warn!(
                    tier = %settings.location,
                    %error,
                    "failed to read the tier's manifest; the broker cannot start without it, retrying"
                );
            }
            Err(_) => {}
        }
        std::thread::sleep(RETRY);
    }
    Ok(())
}

/// Refuses to start a master with an empty commit log while the tier has messages. It would number its messages from 0
/// again, which would hide those in the tier.
pub(crate) fn check_master(tier: &Tier, config: &BrokerConfig, log_end: u64) -> Result<(), TierStartError> {
    if log_end == 0 && tier.committed_end() > 0 {
        Err(TierStartError::EmptyMaster(config.store_root.clone()))
    } else {
        Ok(())
    }
}

/// On a master, makes each queue without local records continue at its end in the tier. Call before the writer gets
/// the queues' next offsets.
pub(crate) async fn continue_queues(shard: &Rc<Shard>) {
    let Some(tier) = shard.tier() else { return };
    if shard.is_slave() {
        return;
    }
    let key_of = |topic: &str, queue| Some(QueueKey { topic: shard.topics.borrow().stored(topic)?.id, queue });
    let keys: Arc<[QueueKey]> = tier.rows().iter().filter_map(|(id, _)| key_of(&id.topic, id.queue)).collect();
    let continue_own = move |owner: Rc<Shard>| {
        for key in keys.iter().filter(|key| owner.owner(**key) == owner.id) {
            if let Some(queue) = owner.queues.get_or_make(*key, &owner.topics.borrow())
                && let Some(row) = queue.tier_row()
            {
                queue.cq.begin_at(QueueOffset(row.end));
            }
        }
        async {}
    };
    shard.run_on_all(continue_own).await;
}

/// Starts uploading on a master, or polling the manifest on a slave. Call on shard 0 once the services for timer,
/// delayed and half messages and POP have started.
pub(crate) fn start(tiering: &'static Tiering, shard_zero: flume::Sender<Msg>) {
    let shard = &tiering.shard;
    spawn_local(binding::watch(tiering)).detach();
    if shard.config().tier.is_read_only {
        shard.findings.set("readOnlyStore", Level::Warning, read_only::NOTICE);
    }
    let Some(tier) = shard.tier() else { return };
    let epoch = tiering.replicas.as_ref().map_or(0, |replicas| replicas.view_at_start.epoch.max(0) as u32);
    let address = shard.config().broker_addr(shard.store_host.port());
    tier.start(
        if shard.is_slave() { Role::Slave } else { Role::Master { epoch, address } },
        Arc::new(ShardZero {
            inbox: shard_zero,
            instances: tiering.shards.instances(),
            clock: shard.clock.clone(),
            group_ids: shard.config().group_ids.clone(),
        }),
    );
}
