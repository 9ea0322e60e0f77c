//! What replicas report to each other about their logs: the [`Status`] in a response to `READ_COMMIT_LOG`. Of a peer
//! without it, only the bounds of the log are known.
use super::space::Disks;
use crate::control::registration::Master;
use crate::replication::peers::agree::{Bounds, MasterLogClient};
use crate::replication::peers::calls;
use crate::replication::peers::replica::{Replica, Status};
use crate::replication::repair::Repair;
use crate::replication::repair::healing::copies;
use futures_util::future::join_all;
use std::time::Duration;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_shard::base::store_settings::StoreSettings;

pub(super) const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Peer {
    pub replica: Replica,
    pub status: Status,
    /// False for Apache's broker.
    pub serves_segments: bool,
}

/// The result of asking all other replicas.
#[derive(Default)]
pub(super) struct Poll {
    /// Those that responded, and have the same master.
    pub peers: Vec<Peer>,
    /// The number of the others, or 0 once they have been silent for too long.
    pub awaited: usize,
    /// Every known replica has responded.
    pub has_all: bool,
    /// The end of this log before they were asked. 0 if nobody was asked.
    pub own_end: u64,
}

/// Asks the other replicas about their logs, and records who they are and what has expired.
pub(super) async fn poll(repair: &Repair) -> Poll {
    let own_end = repair.shard.settled_end().0;
    let mut addresses = copies::peers(repair).await;
    addresses.extend(calls::followed_master(repair.control.local()).map(|master| master.broker));
    addresses.sort();
    addresses.dedup();
    let lineage = copies::lineage(repair).await;
    let ask_one = async |address: &String| ask(repair, address, Some(lineage.clone()?)).await;
    let peers = Vec::from_iter(join_all(addresses.iter().map(ask_one)).await.into_iter().flatten());

    let expired = Vec::from_iter(peers.iter().map(|peer| peer.status.expired));
    let silent = repair.whole_log().record_poll(addresses, &expired);
    Poll { peers, awaited: if silent.are_awaited { silent.count } else { 0 }, has_all: silent.count == 0, own_end }
}

/// Returns `None` if the replica does not respond, or has another `lineage`.
pub(super) async fn ask(repair: &Repair, address: &str, lineage: Option<String>) -> Option<Peer> {
    let replica = Replica::connect(repair.control.local(), address, TIMEOUT).await.ok()?.with_lineage(lineage);
    let mut is_apache = repair.whole_log().is_apache(&replica.conn);
    if !is_apache {
        match replica.status().await {
            Ok(Some(status)) => return Some(Peer { replica, status, serves_segments: true }),
            Ok(None) => {}
            Err(error) if error.is_unsupported() => {
                repair.whole_log().record_apache(replica.conn.clone());
                is_apache = true;
            }
            Err(_) => return None,
        }
    }
    let log = bounds(repair, &Master { ha: String::new(), broker: address.to_owned() }).await?;
    let status = Status { min: log.min, end: log.max, start: log.min, ..Status::default() };
    Some(Peer { replica, status, serves_segments: !is_apache })
}

pub(super) async fn bounds(repair: &Repair, of: &Master) -> Option<Bounds> {
    MasterLogClient::connect(&repair.shard, of).await.ok()?.bounds().await.ok()
}

/// The offset that an empty slave reports first, and the bytes before it that the master will not send.
///
/// Without a controller, a master responds to 0 with its last segment. So the slave asks for the start of the master's
/// log instead, or for 1 if that is 0. The first byte of a record below 16 MiB is zero.
pub(in crate::replication) async fn first_offset(repair: &Repair, master: Option<Master>) -> (u64, &'static [u8]) {
    let config = repair.shard.config();
    if config.controller_mode || config.sync_from_last_file {
        return (0, &[]);
    }
    let Some(master) = master else { return (0, &[]) };
    match bounds(repair, &master).await {
        Some(log) if log.min > 0 && log.min.is_multiple_of(config.segment_bytes) => (log.min, &[]),
        Some(log) if log.min == 0 && log.max >= config.segment_bytes && has_small_records(&config) => (1, &[0]),
        _ => (0, &[]),
    }
}

fn has_small_records(config: &BrokerConfig) -> bool {
    config.to_store_config().record_bytes_max < 1 << 24
}

pub(in crate::replication) async fn own_status(repair: &Repair) -> Status {
    let shard = &repair.shard;
    let has_room = Disks::measure(shard).await.room() > 0;
    let extent = repair.whole_log().extent();
    Status {
        min: shard.marks.min().0,
        end: shard.files_end().0,
        start: extent.start,
        expired: extent.expired,
        has_room,
        has_own_retention: shard.config().has_own_retention(),
        is_complete: shard.findings.missing().is_none(),
        is_master: !shard.is_slave(),
        has_controller: shard.config().controller_mode,
    }
}
