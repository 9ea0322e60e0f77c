//! The client of `READ_COMMIT_LOG`, by which a replica asks another about its log, and reads it.
//! [`crate::replication::repair::log_reads`] is the server.
//!
//! A replica's *lineage* names the master and epoch whose log it is known to match. Two replicas with the same lineage
//! have the same bytes at the same offsets, so a peer refuses a request with another one.
use super::calls::{self, SyncError};
use crate::control::Control;
use crate::control::dial::Dialer;
use crate::control::identity::OwnGroup;
use serde::{Deserialize, Serialize};
use std::rc::Rc;
use std::time::Duration;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_rules::findings::Findings;
use uringmq_proto::codes::request;
use uringmq_proto::command::{OwnedCommand, Value};
use uringmq_proto::headers::admin::ReadCommitLog;
use uringmq_proto::record;
use uringmq_proto::types::PhyOffset;
use uringmq_remoting::client::NoService;
use uringmq_remoting::connection::{Conn, Conns};

/// The most bytes that one request reads.
pub(crate) const CHUNK_BYTES: usize = 512 * 1024;
/// The request field with the requester's [`group_of`]. A peer without [`STATUS`] ignores it.
pub(crate) const GROUP: &str = "logOfGroup";
/// The response field with a [`Status`] as JSON.
pub(crate) const STATUS: &str = "logStatus";
/// The response field which says that the range matches the CRC in the request, so its bytes are not sent.
pub(crate) const SAME: &str = "same";
/// The request field in which a slave announces its address.
pub(crate) const OWN_ADDRESS: &str = "replicaAddress";
/// The response field that lists the announced addresses, separated by semicolons.
pub(crate) const ALL_ADDRESSES: &str = "replicaAddresses";

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Status {
    /// The log offsets that the replica's files hold, from `min` to `end`.
    pub min: u64,
    pub end: u64,
    /// Where its log should begin. That is before `min` if it lacks older segments.
    pub start: u64,
    /// The group's retention has deleted the log up to here.
    pub expired: u64,
    /// Its disks are not near their limits.
    pub has_room: bool,
    /// It expires its log by its own configuration, not the group's.
    pub has_own_retention: bool,
    /// It has no finding of the level `Incomplete`.
    pub is_complete: bool,
    pub is_master: bool,
    pub has_controller: bool,
}

pub(crate) fn group_of(config: &BrokerConfig) -> String {
    format!("{}/{}", config.cluster_name, config.broker_name)
}

/// A connection to another broker of this group.
pub(crate) struct Replica {
    pub address: String,
    pub conn: Rc<Conn>,
    group: String,
    /// The master whose log the replica must match. Without it, the caller compares the logs itself.
    lineage: Option<String>,
    /// The limit for connecting, and for each response but those to `read` and `repair`.
    timeout: Duration,
}

impl Replica {
    /// Uses the connection that shard 0 keeps to `address`, or opens it.
    pub(crate) async fn connect(control: &Control, address: &str, timeout: Duration) -> Result<Self, SyncError> {
        let config = control.shard.config();
        let connected = control.peers.connect(&config.broker_name, address, timeout).await;
        let conn = connected.map_err(|error| SyncError::Address(error.to_string()))?;
        Ok(Self::over(conn, &config, address, timeout))
    }

    /// As [`Replica::connect`], before the shards exist. The caller closes `conns`.
    pub(crate) async fn connect_at_start(
        config: &BrokerConfig,
        findings: &Findings,
        conns: &Rc<Conns>,
        address: &str,
        timeout: Duration,
    ) -> Result<Self, SyncError> {
        let dialer = Dialer { conns, service: Rc::new(NoService), timeout };
        let dialed = dialer.replica(address, &OwnGroup::of(config), findings, timeout).await;
        Ok(Self::over(dialed.map_err(calls::not_dialed)?.conn, config, address, timeout))
    }

    fn over(conn: Rc<Conn>, config: &BrokerConfig, address: &str, timeout: Duration) -> Self {
        Replica { address: address.to_owned(), conn, group: group_of(config), lineage: None, timeout }
    }

    pub(crate) fn with_lineage(self, lineage: Option<String>) -> Self {
        Replica { lineage, ..self }
    }

    /// Returns `None` for a peer without [`STATUS`].
    pub(crate) async fn status(&self) -> Result<Option<Status>, SyncError> {
        let response = self.call(self.header(0, 0), Some((GROUP, &self.group)), self.timeout).await?;
        Ok(response.get(STATUS).and_then(|text| serde_json::from_str(text).ok()))
    }

    /// Returns fewer bytes if the peer's log or segment has no more.
    pub(crate) async fn read(&self, at: u64, bytes: usize) -> Result<Vec<u8>, SyncError> {
        Ok(self.call(self.header(at, bytes), Some((GROUP, &self.group)), calls::TIMEOUT).await?.body)
    }

    /// Returns the peer's copy of the bytes `own`, which are sent only if they differ. It also ends early before a
    /// block that the peer cannot read.
    pub(crate) async fn copy_of(&self, at: u64, own: &[u8]) -> Result<Vec<u8>, SyncError> {
        let header = ReadCommitLog { crc: Some(record::body_crc(own).into()), ..self.header(at, own.len()) };
        let mut response = self.call(header, None, self.timeout).await?;
        response.body.truncate(own.len());
        Ok(if response.get(SAME).is_some() { own.to_vec() } else { response.body })
    }

    /// Has the peer repair its log, from the record at `at` on.
    pub(crate) async fn repair(&self, at: PhyOffset) -> Result<(), SyncError> {
        self.call(ReadCommitLog { repair: true, ..self.header(at.0, 0) }, None, calls::TIMEOUT).await.map(drop)
    }

    /// Gives a master this slave's address, and returns those of all its slaves.
    pub(crate) async fn announce(&self, own: &str) -> Result<Vec<String>, SyncError> {
        let response = self.call(self.header(0, 0), Some((OWN_ADDRESS, own)), self.timeout).await?;
        Ok(response.get(ALL_ADDRESSES).into_iter().flat_map(|all| all.split(';')).map(str::to_owned).collect())
    }

    fn header(&self, at: u64, bytes: usize) -> ReadCommitLog<'_> {
        let lineage = self.lineage.as_deref();
        ReadCommitLog { offset: at as i64, length: bytes as i32, lineage, crc: None, repair: false }
    }

    async fn call(
        &self,
        header: ReadCommitLog<'_>,
        field: Option<(&'static str, &str)>,
        timeout: Duration,
    ) -> Result<OwnedCommand, SyncError> {
        let mut ext = Vec::from_iter(header.ext());
        ext.extend(field.map(|(name, value)| (name, Value::from(value))));
        calls::call_within(&self.conn, request::READ_COMMIT_LOG, &ext, timeout).await
    }
}
