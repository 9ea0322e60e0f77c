//! Finds the other replicas, and fetches their copies of a part of the log.
use super::addresses;
use crate::replication::Replication;
use crate::replication::peers::calls::{self, SyncError};
use crate::replication::peers::replica::{CHUNK_BYTES, Replica};
use crate::replication::repair::Repair;
use futures_util::future::join_all;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tracing::debug;
use uringmq_broker_shard::Io;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::base::store_settings::StoreSettings;
use uringmq_runtime::until_tick;
use uringmq_store::commit_log::patch::Patcher;

const TIMEOUT: Duration = Duration::from_secs(2);
/// How often a slave checks whether it follows another master.
const MASTER_POLL: Duration = Duration::from_millis(250);
/// The pause between announcements to an Apache master, which logs each unknown request.
const UNSUPPORTED_PAUSE: Duration = Duration::from_secs(600);

/// Opens the log's files for reads and writes that bypass all checks and caches.
pub(in crate::replication) fn patcher(shard: &Shard) -> Patcher<Io> {
    Patcher::new(shard.io.clone(), &shard.config().to_store_config())
}

/// The end of the segment that holds the byte at log offset `at`.
pub(in crate::replication) fn segment_end(shard: &Shard, at: u64) -> u64 {
    (at + 1).next_multiple_of(shard.config.borrow().segment_bytes)
}

/// Returns `address/epoch` of the master whose log this log is known to match. Replicas exchange bytes only if their
/// values are equal. The epoch is 0 without a controller. `None` on a slave that follows no master, and at shutdown.
pub(in crate::replication) async fn lineage(repair: &Repair) -> Option<String> {
    let shard = &repair.shard;
    let master =
        if shard.is_slave() { calls::followed_master(repair.control.local())?.broker } else { shard.address() };
    let epoch =
        |replication: &'static Replication| async move { replication.switch.as_ref().map_or(0, |it| it.view().epoch) };
    Some(format!("{master}/{}", repair.replication.run(epoch).await?))
}

/// The other replicas' addresses. Call on shard 0.
pub(in crate::replication) async fn peers(repair: &Repair) -> Vec<String> {
    repair.healing().addresses.all(repair).await
}

/// Returns how many other replicas should respond, at least 1. The NameServers' list of replicas is not enough, because
/// a replica that is missing from it may only be restarting. So this goes by `totalReplicas`, or by the largest
/// SyncStateSet seen (`members_max`) if that is more.
pub(in crate::replication) fn expected_peers(repair: &Repair) -> usize {
    let members = repair.replicas.as_ref().map_or(0, |replicas| replicas.members_max.load(Ordering::Relaxed));
    let replicas = members.max(repair.shard.config().total_replicas);
    replicas.saturating_sub(1).max(1)
}

/// Records the address that a slave has announced, and returns all such addresses.
pub(in crate::replication) fn take_announcement(repair: &Repair, address: &str) -> Result<Vec<String>, BrokerError> {
    let known = &repair.healing().addresses;
    known.add(address)?;
    Ok(known.announced())
}

/// Announces this slave to each master that it follows, until shutdown begins.
pub(crate) async fn announce_periodically(repair: &Repair) {
    let shard = &repair.shard;
    while !shard.stopping.is_closed() {
        let master = calls::followed_master(repair.control.local()).map(|master| master.broker);
        let pause = match &master {
            Some(master) if announce(repair, master).await.is_err_and(|error| error.is_unsupported()) => {
                UNSUPPORTED_PAUSE
            }
            _ => addresses::ANNOUNCE_PERIOD,
        };
        let since = Instant::now();
        let is_same = || calls::followed_master(repair.control.local()).map(|master| master.broker) == master;
        while since.elapsed() < pause && is_same() && !shard.stopping.is_closed() {
            shard.sleep(until_tick(MASTER_POLL)).await;
        }
    }
}

async fn announce(repair: &Repair, master: &str) -> Result<(), SyncError> {
    for address in
        Replica::connect(repair.control.local(), master, TIMEOUT).await?.announce(&repair.shard.address()).await?
    {
        repair.healing().addresses.add(&address).map_err(|error| SyncError::Address(error.to_string()))?;
    }
    Ok(())
}

/// Fetches each peer's copy of the bytes `own`, which start at log offset `from`. `None` marks a peer that is
/// unavailable but may have a copy later. A copy is shorter than `own`, or empty, if the peer has no more to give: its
/// log lacks the range, or it is an Apache broker, which does not know the request.
pub(super) async fn fetch(repair: &Repair, from: u64, own: &[u8]) -> Vec<Option<Vec<u8>>> {
    let lineage = lineage(repair).await;
    let peers = peers(repair).await;
    let of_peer = async |address: &String| {
        let fetched = fetch_one(repair, address, lineage.as_deref()?, from, own).await;
        fetched.inspect_err(|error| debug!(address, %error, "READ_COMMIT_LOG failed")).ok()
    };
    join_all(peers.iter().map(of_peer)).await
}

async fn fetch_one(repair: &Repair, address: &str, lineage: &str, from: u64, own: &[u8]) -> Result<Vec<u8>, SyncError> {
    let replica =
        Replica::connect(repair.control.local(), address, TIMEOUT).await?.with_lineage(Some(lineage.to_owned()));
    let mut copy = Vec::new();
    for chunk in own.chunks(CHUNK_BYTES) {
        let bytes = match replica.copy_of(from + copy.len() as u64, chunk).await {
            Err(error) if error.is_unsupported() => break,
            bytes => bytes?,
        };
        copy.extend_from_slice(&bytes);
        if bytes.len() < chunk.len() {
            break;
        }
    }
    Ok(copy)
}
