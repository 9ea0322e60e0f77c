//! The work that a slave did for its master: persisted in `config/escaped.json` and reported to the master when it
//! starts (GET_ALL_DELAY_OFFSET, with the UringMQ-specific field `handOver`). Offsets are meaningful only within one
//! log, so each report names the last record of its log and is accepted only by a broker that has that exact record.
//! Runs on shard 0.
use crate::control::peers::PeerError;
use crate::control::table_file;
use crate::delivery::delay;
use crate::delivery::escape::TIMEOUT;
use crate::replication::acting::Acting;
use crate::replication::peers::agree;
use crate::replication::peers::calls::{self, SyncError};
use futures_lite::future;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tracing::{info, warn};
use uringmq_broker_rules::copies::done::Done;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::poll;
use uringmq_proto::codes::request;
use uringmq_proto::record::{self, Found};
use uringmq_proto::store_files;
use uringmq_proto::types::PhyOffset;
use uringmq_store::StoreError;

/// The `GET_ALL_DELAY_OFFSET` header field by which a starting master asks a slave for the work that the slave did
/// while acting as master.
pub(crate) const FIELD: &str = "handOver";
const FILE: &str = store_files::ESCAPED.name();
/// How long a starting master waits for a NameServer, and then for each slave's report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);
/// The longest wait for in-flight sends to finish, or for written records to become readable.
const SETTLE_MAX: Duration = Duration::from_secs(1);

/// Why a hand-over report is not available.
#[derive(Debug, thiserror::Error)]
enum ReportError {
    #[error(transparent)]
    Connect(#[from] PeerError),
    #[error(transparent)]
    Request(#[from] SyncError),
    #[error("no response within {REPORT_TIMEOUT:?}")]
    Timeout,
    #[error("hand-over report does not identify its commit log: {0}")]
    Malformed(#[source] serde_json::Error),
}

/// Identifies a record by its commit log offset and the CRC of all its bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Anchor {
    phy: u64,
    crc: u32,
}

#[derive(Serialize, Deserialize)]
struct Report {
    /// The last record of the reporting broker's commit log; `None` if the log is empty.
    last: Option<Anchor>,
    /// The next queue offset to deliver, by delay level.
    levels: BTreeMap<u32, u64>,
    done: Done,
}

/// Returns the anchor and the size in bytes of the record at log offset `phy`, if a record starts there.
async fn anchor_at(shard: &Shard, phy: u64) -> Result<Option<(Anchor, u64)>, StoreError> {
    let bytes = shard.stored_record(PhyOffset(phy), 0).await?;
    let bytes = bytes.filter(|bytes| matches!(record::parse(bytes, false), Ok(Found::Record(_))));
    Ok(bytes.map(|bytes| (Anchor { phy, crc: record::body_crc(&bytes) }, bytes.len() as u64)))
}

/// Returns the anchor of the last record in this log. Scans forward from the last known record, which may be stale
/// after a crash.
async fn last_anchor(shard: &Rc<Shard>) -> Result<Option<Anchor>, StoreError> {
    let mut at = agree::last_record(shard).await?.max(shard.marks.min()).0;
    let end = shard.marks.readable().0;
    let mut last = None;
    while at < end {
        match anchor_at(shard, at).await? {
            Some((anchor, bytes)) => (last, at) = (Some(anchor), at + bytes),
            None => at = (at + 1).next_multiple_of(shard.config().segment_bytes),
        }
    }
    Ok(last)
}

impl Report {
    fn parse(text: &[u8]) -> Result<Self, ReportError> {
        serde_json::from_slice(text).map_err(ReportError::Malformed)
    }

    /// Builds the JSON report of the work that this slave did while acting as master.
    async fn text(acting: &Acting) -> Result<Vec<u8>, StoreError> {
        let mut levels = BTreeMap::new();
        let done = acting.escape.done().clone();
        for (level, offset) in acting.delay.progress() {
            // Clamp to the end of the level's local queue. The report must describe only this slave's log, but a delay
            // offset copied from the master may be ahead of that log.
            levels.insert(level, offset.min(delay::bounds_of(&acting.shard, level as usize).await?.1));
        }
        let report = Report { last: last_anchor(&acting.shard).await?, levels, done };
        Ok(serde_json::to_vec(&report).expect("serializable"))
    }

    /// Whether the log that the report describes equals this broker's log or is a prefix of it.
    async fn is_of_this_log(&self, shard: &Shard) -> Result<bool, StoreError> {
        let Some(last) = self.last else { return Ok(false) };
        // If the report's last record is written but not yet synced here, wait until it is readable. A reconnected
        // slave can receive records before this master has synced them.
        let unsynced = || shard.marks.readable().0..shard.marks.written.load(Ordering::Acquire);
        poll::until(SETTLE_MAX, || !unsynced().contains(&last.phy)).await;
        Ok(anchor_at(shard, last.phy).await?.is_some_and(|(anchor, _)| anchor == last))
    }
}

/// Persists the work that this slave did for its master, so that it survives a restart. Does nothing if unchanged.
pub(crate) async fn save(acting: &Acting) {
    let escape = acting.escape;
    if let Err(e) = escape.file.save(&acting.control, FILE, Report::text(acting)).await
        && let Some(times) = escape.save_failures.note(acting.shard.now_ms())
    {
        warn!(error = %e, times, "failed to save the hand-over record; messages may be redelivered after a restart");
    }
}

/// Stops acting as master until the next check of the group's members, and waits briefly for in-flight sends.
pub(crate) async fn stop_acting(acting: &Acting) {
    crate::replication::acting::set_acting(acting, false);
    poll::until(SETTLE_MAX, || acting.escape.is_idle()).await;
}

/// Returns this slave's hand-over report for its master. The slave stops acting first, so that the report is complete.
pub(crate) async fn give(acting: &Acting) -> Result<Vec<u8>, StoreError> {
    stop_acting(acting).await;
    Report::text(acting).await
}

/// Loads the work done in a master's place: by this broker before it restarted and, on a master, by its slaves.
/// Afterwards every shard can query it ([`crate::delivery::escape::was_done`]). Returns the offset that the slaves
/// reached in each delay level. Call it after the broker has registered and before its services start.
pub(crate) async fn take(acting: &Acting) -> Result<BTreeMap<u32, u64>, StoreError> {
    let shard = &acting.shard;
    let config = shard.config();
    let mut levels = BTreeMap::new();
    let mut done = Done::default();
    if !config.slave_acting_master || config.controller_mode {
        return Ok(levels);
    }
    if let Some(own) = table_file::load_if_readable(&shard.io, &config, FILE, Report::parse).await?
        && own.is_of_this_log(shard).await?
    {
        done.merge(own.done);
    }
    let slaves = if shard.is_slave() { BTreeSet::new() } else { slaves(acting).await };
    let reports = join_all(slaves.iter().map(|addr| fetch_report(acting, addr))).await;
    for (addr, report) in slaves.iter().zip(reports) {
        match report {
            Ok(report) if report.last.is_none() => {}
            Ok(report) if report.is_of_this_log(shard).await? => {
                info!(addr, "received a hand-over report from a slave");
                done.merge(report.done);
                for (level, offset) in report.levels {
                    let known = levels.entry(level).or_insert(offset);
                    *known = offset.max(*known);
                }
            }
            Ok(report) => {
                warn!(addr, last = ?report.last, "slave's commit log differs from this one; ignoring its hand-over report")
            }
            Err(error) => {
                let why = error.to_string();
                warn!(addr, why, "failed to get a slave's hand-over report; messages may be redelivered")
            }
        }
    }
    acting
        .escape
        .shards
        .run_on_all(move |escape| {
            escape.set_done(done.clone());
            future::ready(())
        })
        .await;
    Ok(levels)
}

/// Returns the addresses of this master's slaves, merged from all NameServers that respond.
async fn slaves(acting: &Acting) -> BTreeSet<String> {
    let config = acting.shard.config();
    let registration = &acting.control.local().registration;
    poll::until(REPORT_TIMEOUT, || !matches!(registration.up(), (0, 1..))).await;
    let groups = registration.groups(&config.cluster_name, &config.broker_name).await;
    if groups.is_empty() {
        warn!("no NameServer returned the slave list; messages that slaves delivered may be redelivered");
    }
    groups.into_iter().flat_map(|group| group.broker_addrs.0).filter(|(id, _)| *id > 0).map(|(_, addr)| addr).collect()
}

async fn fetch_report(acting: &Acting, addr: &str) -> Result<Report, ReportError> {
    let asked = async {
        let conn = acting.control.local().peers.connect(&acting.shard.config().broker_name, addr, TIMEOUT).await?;
        let answer = calls::call(&conn, request::GET_ALL_DELAY_OFFSET, &[(FIELD, true.into())]).await;
        Report::parse(&answer?.body)
    };
    acting.shard.timeout(REPORT_TIMEOUT, asked).await.ok_or(ReportError::Timeout)?
}
