//! What replicas report to each other about their logs. The fields are additions to `READ_COMMIT_LOG`, which the third
//! release ignores.
use super::space::Disks;
use super::{WholeLog, files};
use crate::base::error::BrokerError;
use crate::config::BrokerConfig;
use crate::control::Control;
use crate::control::registration::Master;
use crate::replication::agree::{Bounds, MasterLogClient};
use crate::replication::calls::{self, SyncError};
use crate::replication::healing::{CHUNK_BYTES, copies};
use crate::shard::Shard;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::rc::Rc;
use std::time::{Duration, Instant};
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::{OwnedCommand, Response};
use uringmq_proto::headers::admin::ReadCommitLog;
use uringmq_remoting::connection::Conn;

/// The request field that names the requester's cluster and broker name.
pub(crate) const GROUP: &str = "logOfGroup";
/// The response field with a [`Status`] as JSON.
const STATUS: &str = "logStatus";
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
/// How long a peer that does not respond counts as one that may have the log, and room for it.
const PATIENCE: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Status {
    pub min: u64,
    pub end: u64,
    /// This and `expired` are those of the replica's `Extent`.
    pub start: u64,
    pub expired: u64,
    pub has_room: bool,
    pub has_own_retention: bool,
    pub is_complete: bool,
    pub is_master: bool,
    pub has_controller: bool,
}

pub(super) struct Peer {
    pub address: String,
    pub status: Status,
    /// False for Apache's broker.
    pub serves_segments: bool,
    pub conn: Rc<Conn>,
    group: String,
    /// `None` for a starting master, which no slave follows yet. It compares the logs itself.
    lineage: Option<String>,
}

fn group_of(config: &BrokerConfig) -> String {
    format!("{}/{}", config.cluster_name, config.broker_name)
}

impl Peer {
    pub fn new(config: &BrokerConfig, address: &str, conn: Rc<Conn>, lineage: Option<String>) -> Self {
        let address = address.to_owned();
        let group = group_of(config);
        Peer { address, status: Status::default(), serves_segments: true, conn, group, lineage }
    }

    /// Returns `None` if the peer is of an earlier release.
    pub async fn ask_status(&self) -> Result<Option<Status>, SyncError> {
        let response = self.call(0, 0, TIMEOUT).await?;
        Ok(response.get(STATUS).and_then(|text| serde_json::from_str(text).ok()))
    }

    /// Returns fewer bytes if the peer's log or segment has no more.
    pub async fn read(&self, at: u64, bytes: usize) -> Result<Vec<u8>, SyncError> {
        Ok(self.call(at, bytes, calls::TIMEOUT).await?.body)
    }

    async fn call(&self, at: u64, bytes: usize, timeout: Duration) -> Result<OwnedCommand, SyncError> {
        let lineage = self.lineage.as_deref();
        let header = ReadCommitLog { offset: at as i64, length: bytes as i32, lineage, crc: None, repair: false };
        let mut ext = header.ext();
        ext.push((GROUP, self.group.as_str().into()));
        calls::call_within(&self.conn, request::READ_COMMIT_LOG, &ext, timeout).await
    }
}

/// The result of asking all other replicas.
#[derive(Default)]
pub(super) struct Poll {
    /// Those that responded, and have the same master.
    pub peers: Vec<Peer>,
    /// The number of the others, or 0 once they have been silent for `PATIENCE`.
    pub awaited: usize,
    pub has_all: bool,
    /// The end of this log before they were asked.
    pub own_end: u64,
}

/// Asks the other replicas about their logs, and records who they are and what has expired.
pub(super) async fn poll(shard: &Rc<Shard>) -> Poll {
    let own_end = shard.settled_end().0;
    let mut addresses = copies::peers(shard).await;
    addresses.extend(calls::followed_master(shard).map(|master| master.broker));
    addresses.sort();
    addresses.dedup();
    let lineage = copies::lineage(shard).await;
    let ask_one = async |address: &String| ask(shard, address, Some(lineage.clone()?)).await;
    let peers = Vec::from_iter(join_all(addresses.iter().map(ask_one)).await.into_iter().flatten());

    let state = WholeLog::of(shard);
    let mut extent = state.extent.borrow_mut();
    for peer in &peers {
        extent.expire(peer.status.expired);
    }
    // A replica that is no longer listed may only be restarting.
    let silent = addresses.len().max(extent.peers.len()) - peers.len();
    state.silent_since.update(|since| (silent > 0).then(|| since.unwrap_or_else(Instant::now)));
    let is_patient = state.silent_since.get().is_some_and(|since| since.elapsed() < PATIENCE);
    if !peers.is_empty() && (addresses.len() >= extent.peers.len() || !is_patient) {
        extent.peers = addresses;
    }
    Poll { peers, awaited: if is_patient { silent } else { 0 }, has_all: silent == 0, own_end }
}

pub(super) async fn ask(shard: &Rc<Shard>, address: &str, lineage: Option<String>) -> Option<Peer> {
    let config = shard.config();
    let conn = shard.get::<Control>().peers.connect(&config.broker_name, address, TIMEOUT).await.ok()?;
    let mut peer = Peer::new(&config, address, conn, lineage);
    let apache_conns = &WholeLog::of(shard).apache_conns;
    let is_apache = || apache_conns.borrow().iter().any(|conn| Rc::ptr_eq(conn, &peer.conn));
    apache_conns.borrow_mut().retain(|conn| conn.is_open());
    if !is_apache() {
        match peer.ask_status().await {
            Ok(Some(status)) => return Some(Peer { status, ..peer }),
            Ok(None) => {}
            Err(SyncError::Refused { answered: response::REQUEST_CODE_NOT_SUPPORTED, .. }) => {
                apache_conns.borrow_mut().push(peer.conn.clone());
            }
            Err(_) => return None,
        }
    }
    peer.serves_segments = !is_apache();
    let log = bounds(shard, &Master { ha: String::new(), broker: address.to_owned() }).await?;
    Some(Peer { status: Status { min: log.min, end: log.max, start: log.min, ..Status::default() }, ..peer })
}

pub(super) async fn bounds(shard: &Rc<Shard>, of: &Master) -> Option<Bounds> {
    MasterLogClient::connect(shard, of).await.ok()?.bounds().await.ok()
}

/// The offset that an empty slave reports first, and the bytes before it that the master will not send.
///
/// Without a controller, a master responds to 0 with its last segment. So the slave asks for the start of the master's
/// log instead, or for 1 if that is 0. The first byte of a record below 16 MiB is zero.
pub(in crate::replication) async fn first_offset(shard: &Rc<Shard>, master: Option<Master>) -> (u64, &'static [u8]) {
    let config = shard.config();
    let Some(master) = master.filter(|_| !config.controller_mode && !config.sync_from_last_file) else {
        return (0, &[]);
    };
    match bounds(shard, &master).await {
        Some(log) if log.min > 0 && log.min.is_multiple_of(config.segment_bytes) => (log.min, &[]),
        Some(log) if log.min == 0 && log.max >= config.segment_bytes && has_small_records(&config) => (1, &[0]),
        _ => (0, &[]),
    }
}

fn has_small_records(config: &BrokerConfig) -> bool {
    config.to_store_config().record_bytes_max < 1 << 24
}

/// Handles a `READ_COMMIT_LOG` that has the field `GROUP`. A length of 0 asks for the status.
pub(crate) async fn serve(shard: &Rc<Shard>, asked: &ReadCommitLog<'_>, group: &str) -> Result<Response, BrokerError> {
    let (Ok(from), Ok(length @ 0..=CHUNK_BYTES)) = (u64::try_from(asked.offset), usize::try_from(asked.length)) else {
        let remark = format!("offset must be 0 or more, and length from 0 to {CHUNK_BYTES}");
        return Err(BrokerError::refused(response::INVALID_PARAMETER, remark));
    };
    let own_group = group_of(&shard.config());
    if group != own_group {
        return Err(BrokerError::refused(response::INVALID_PARAMETER, format!("{GROUP} must be {own_group}")));
    }
    let is_same_log = asked.lineage.is_none() || copies::lineage(shard).await.as_deref() == asked.lineage;
    if !is_same_log || !WholeLog::of(shard).is_running.get() {
        let remark = "this replica does not follow the master that lineage names";
        return Err(BrokerError::refused(response::SLAVE_NOT_AVAILABLE, remark));
    }
    if length == 0 {
        return Ok(Response::ok().with(STATUS, serde_json::to_string(&status(shard).await).expect("serializable")));
    }
    let files = files(shard);
    let to = (from + length as u64).min(files.start_of(from) + files.segment_bytes()).min(shard.files_end().0);
    if from < shard.marks.min().0 || from >= to {
        return Ok(Response::ok());
    }
    Ok(Response::ok().body(files.read(from, (to - from) as usize).await?))
}

async fn status(shard: &Shard) -> Status {
    let has_room = Disks::measure(shard).await.room() > 0;
    let extent = WholeLog::of(shard).extent.borrow();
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
