//! Remoting requests between a master and its slaves.
use crate::control::Control;
use crate::control::dial::{DialError, Dialer};
use crate::control::identity::{IdentifyError, OwnGroup};
use crate::control::registration::Master;
use futures_lite::future;
use serde::de::DeserializeOwned;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::base::off_shard::run_off_shard;
use uringmq_proto::body::large::{self, COMPRESSED};
use uringmq_proto::body::offset::ConsumerOffsetTable;
use uringmq_proto::body::timer::TimerMetrics;
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::{OwnedCommand, Value};
use uringmq_proto::fastjson;
use uringmq_remoting::Service;
use uringmq_remoting::client::NoService;
use uringmq_remoting::connection::{CallError, Conn, Conns};
use uringmq_runtime::sleep;
use uringmq_store::StoreError;

/// The time allowed for one response. It is long, because giving up on a slow peer only adds to its work.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);
/// How often a pending request checks that this slave still replicates from the same master.
const MASTER_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The approximate size of one consumer offset in a response.
const OFFSET_BYTES: usize = 100;

/// Why a request to the master, or to a slave, failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SyncError {
    #[error("{0}")]
    Address(String),
    #[error("{0}")]
    Call(#[from] CallError),
    #[error("request {code} failed with response code {answered}: {remark}")]
    Refused { code: i32, answered: i32, remark: String },
    #[error("cannot use the response to request {code}: {why}")]
    Body { code: i32, why: String },
    #[error("the table for request {0} changes faster than its pages can be fetched")]
    Unsteady(i32),
}

impl SyncError {
    /// For `map_err`: the response to request `code` has an unusable body.
    pub(crate) fn body<E: ToString>(code: i32) -> impl Fn(E) -> Self {
        move |error| SyncError::Body { code, why: error.to_string() }
    }

    /// Whether the peer does not know the request.
    pub(crate) fn is_unsupported(&self) -> bool {
        matches!(self, SyncError::Refused { answered: response::REQUEST_CODE_NOT_SUPPORTED, .. })
    }

    /// Whether the peer has refused because this broker's user lacks rights.
    pub(crate) fn is_denial(&self) -> bool {
        match self {
            SyncError::Refused { answered: response::NO_PERMISSION, .. } => true,
            // ACL 1.0 refuses with SYSTEM_ERROR.
            SyncError::Refused { answered: response::SYSTEM_ERROR, remark, .. } => remark.contains("AclException"),
            _ => false,
        }
    }

    /// Whether this refusal says something about what was asked for, and not about the sender or the peer's load.
    pub(crate) fn is_answer(&self) -> bool {
        use response::{GO_AWAY, SYSTEM_BUSY};
        matches!(self, SyncError::Refused { answered, .. } if ![SYSTEM_BUSY, GO_AWAY].contains(answered))
            && !self.is_denial()
    }
}

/// Why a slave failed to copy metadata or messages from its master.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CopyError {
    #[error("{0}")]
    Master(#[from] SyncError),
    #[error("{0}")]
    Store(#[from] StoreError),
    #[error("{0}")]
    Table(#[from] BrokerError),
    #[error("compacted messages of topic {topic}, queue {queue}: {source}")]
    Compacted { topic: Arc<str>, queue: u32, source: Box<CopyError> },
}

pub(super) fn not_identified(error: IdentifyError) -> SyncError {
    match error {
        IdentifyError::Call(error) => error.into(),
        error => SyncError::Address(error.to_string()),
    }
}

/// Connects to another replica. Fails if the broker at that address belongs to another group.
pub(crate) async fn connect(shard: &Shard, conns: &Rc<Conns>, master: &str) -> Result<Rc<Conn>, SyncError> {
    connect_with(shard, conns, master, Rc::new(NoService)).await
}

pub(crate) async fn connect_with(
    shard: &Shard,
    conns: &Rc<Conns>,
    master: &str,
    service: Rc<impl Service>,
) -> Result<Rc<Conn>, SyncError> {
    let group = OwnGroup::of(&shard.config());
    let dialed = dialer(shard, conns, service).replica(master, &group, &shard.findings, TIMEOUT).await;
    Ok(dialed.map_err(not_dialed)?.conn)
}

pub(crate) async fn connect_unchecked(
    shard: &Shard,
    conns: &Rc<Conns>,
    master: &str,
    service: Rc<impl Service>,
) -> Result<Rc<Conn>, SyncError> {
    dialer(shard, conns, service).any_server(master).await.map_err(not_dialed)
}

fn dialer<'a, S>(shard: &Shard, conns: &'a Rc<Conns>, service: Rc<S>) -> Dialer<'a, S> {
    conns.secure(&shard.config().transport);
    Dialer { conns, service, timeout: Duration::from_millis(shard.config().connect_timeout_ms) }
}

pub(super) fn not_dialed(error: DialError) -> SyncError {
    match error {
        DialError::Address(why) => SyncError::Address(why),
        DialError::Connect(error) => error.into(),
        DialError::Identify(error) => not_identified(error),
    }
}

/// On shard 0: the master whose log this slave is copying.
pub(crate) fn followed_master(control: &Control) -> Option<Master> {
    let master = control.registration.master();
    if control.shard.master_is_there() { master } else { None }
}

/// Runs `work` to completion, but fails its requests on `conns` once this slave stops replicating from `master`.
/// Requests to a dead master therefore do not delay syncing from the new master. Runs on shard 0.
pub(crate) async fn while_followed<T>(
    control: &Control,
    master: &Master,
    conns: &Conns,
    work: impl Future<Output = T>,
) -> T {
    let watch = async {
        loop {
            sleep(MASTER_CHECK_INTERVAL).await;
            if followed_master(control).as_ref() != Some(master) {
                conns.close_all("the master is no longer followed");
            }
        }
    };
    future::or(work, watch).await
}

pub(crate) async fn call(conn: &Conn, code: i32, ext: &[(&str, Value<'_>)]) -> Result<OwnedCommand, SyncError> {
    call_within(conn, code, ext, TIMEOUT).await
}

pub(crate) async fn call_within(
    conn: &Conn,
    code: i32,
    ext: &[(&str, Value<'_>)],
    timeout: Duration,
) -> Result<OwnedCommand, SyncError> {
    let answer = conn.call(code, ext, &[], timeout).await?;
    match answer.code {
        response::SUCCESS => Ok(answer),
        answered => Err(SyncError::Refused { code, answered, remark: answer.remark.unwrap_or_default() }),
    }
}

/// As [`call`], and decodes the response's JSON body.
pub(crate) async fn ask<T: DeserializeOwned>(
    conn: &Conn,
    code: i32,
    ext: &[(&str, Value<'_>)],
) -> Result<T, SyncError> {
    let answer = call(conn, code, ext).await?;
    fastjson::from_slice(&answer.body).map_err(SyncError::body(code))
}

/// The body of the response to request `code`, decompressed if its header says that it is compressed.
pub(crate) fn decompressed_body(code: i32, response: OwnedCommand) -> Result<Vec<u8>, SyncError> {
    match response.get(COMPRESSED) {
        Some("true") => large::decompress(&response.body).map_err(SyncError::body(code)),
        _ => Ok(response.body),
    }
}

/// Fetches all consumer offsets. Also returns the response without its body, for its header fields.
pub(crate) async fn offsets(conn: &Conn, timeout: Duration) -> Result<(ConsumerOffsetTable, OwnedCommand), SyncError> {
    let code = request::GET_ALL_CONSUMER_OFFSET;
    let mut header = call_within(conn, code, &[(COMPRESSED, true.into())], timeout).await?;
    let answer = OwnedCommand { body: std::mem::take(&mut header.body), ..header.clone() };
    // The size of a compressed table is unknown, so it is always parsed off the shard.
    let entries = if answer.get(COMPRESSED) == Some("true") { usize::MAX } else { answer.body.len() / OFFSET_BYTES };
    let parse = move || fastjson::from_slice(&decompressed_body(code, answer)?).map_err(SyncError::body(code));
    Ok((run_off_shard(entries, parse).await?, header))
}

/// The offset in a field of the response to request `code`.
pub(crate) fn offset_field(answer: &OwnedCommand, code: i32, field: &str) -> Result<u64, SyncError> {
    let value = answer.get(field).and_then(|text| text.parse().ok());
    value.ok_or_else(|| SyncError::Body { code, why: format!("{field} is missing or no offset") })
}

/// Fetches the number of pending timer messages per topic. `None` if the broker has no timers.
pub(crate) async fn timer_counts(conn: &Conn) -> Result<Option<TimerMetrics>, SyncError> {
    match ask(conn, request::GET_TIMER_METRICS, &[]).await {
        Err(error) if error.is_answer() => Ok(None),
        waiting => waiting.map(Some),
    }
}
