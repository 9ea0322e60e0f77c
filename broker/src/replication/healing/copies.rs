//! Both sides of `READ_COMMIT_LOG`, by which replicas compare and fetch parts of their logs.
use super::{Healing, addresses};
use crate::Io;
use crate::base::error::BrokerError;
use crate::control::Control;
use crate::replication::controller::Replicas;
use crate::replication::{Replication, calls};
use crate::shard::Shard;
use futures_util::future::join_all;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tracing::debug;
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::{Command, OwnedCommand, Response, Value};
use uringmq_proto::headers::admin::ReadCommitLog;
use uringmq_proto::record;
use uringmq_store::commit_log::patch::Patcher;

/// The most bytes that one `READ_COMMIT_LOG` request reads.
pub(crate) const CHUNK_BYTES: usize = 512 * 1024;
const TIMEOUT: Duration = Duration::from_secs(2);
/// How often a slave checks whether it follows another master.
const MASTER_POLL: Duration = Duration::from_millis(250);
/// The pause between announcements to an Apache master, which logs each unknown request.
const UNSUPPORTED_PAUSE: Duration = Duration::from_secs(600);
/// The response field which says that the requested log range matches the CRC in the request, so its bytes are not
/// sent.
const SAME: &str = "same";

pub(super) fn patcher(shard: &Shard) -> Patcher<Io> {
    Patcher::new(shard.io.clone(), &shard.config().to_store_config())
}

pub(super) fn segment_end(shard: &Shard, at: u64) -> u64 {
    (at + 1).next_multiple_of(shard.config.borrow().segment_bytes)
}

/// Returns `address/epoch` of the master whose log this log is known to match. Replicas exchange bytes only if their
/// values are equal.
pub(in crate::replication) async fn lineage(shard: &Rc<Shard>) -> Option<String> {
    let master = if shard.is_slave() { calls::followed_master(shard)?.broker } else { shard.address() };
    let epoch =
        |s: Rc<Shard>| async move { s.get::<Replication>().switch.as_ref().map_or(0, |it| it.view.borrow().epoch) };
    Some(format!("{master}/{}", shard.run_on(shard.ha_shard, epoch).await?))
}

/// Handles `READ_COMMIT_LOG`. The body may end early: at the end of the segment or of the log, or before an unreadable
/// block.
pub(crate) async fn read_for_peer(shard: &Rc<Shard>, asked: &ReadCommitLog<'_>) -> Result<Response, BrokerError> {
    let (Ok(from), Ok(length @ 0..=CHUNK_BYTES)) = (u64::try_from(asked.offset), usize::try_from(asked.length)) else {
        let remark = format!("offset must be 0 or more, and length from 0 to {CHUNK_BYTES}");
        return Err(BrokerError::refused(response::INVALID_PARAMETER, remark));
    };
    let to = (from + length as u64).min(segment_end(shard, from)).min(shard.settled_end().0);
    if from < shard.marks.min().0 || from >= to {
        return Ok(Response::ok());
    }
    if lineage(shard).await.is_none_or(|own| asked.lineage != Some(&own)) {
        return Err(BrokerError::refused(
            response::SLAVE_NOT_AVAILABLE,
            "lineage names another master than this replica's",
        ));
    }
    let (mut bytes, unreadable) = patcher(shard).read(from..to).await?;
    bytes.truncate(unreadable.first().map_or(length, |block| block.saturating_sub(from) as usize));
    let is_same = bytes.len() == length && asked.crc == Some(record::body_crc(&bytes).into());
    Ok(if is_same { Response::ok().with(SAME, true) } else { Response::ok().body(bytes) })
}

/// The other replicas' addresses. Call on shard 0.
pub(in crate::replication) async fn peers(shard: &Shard) -> Vec<String> {
    Healing::of(shard).addresses.all(shard).await
}

/// Returns how many other replicas should respond, at least 1. The NameServers' list of replicas is not enough, because
/// a replica that is missing from it may only be restarting.
pub(in crate::replication) fn expected_peers(shard: &Shard) -> usize {
    let members = shard.try_get::<Replicas>().map_or(0, |replicas| replicas.members_max.load(Ordering::Relaxed));
    members.max(shard.config().total_replicas).max(2) - 1
}

/// Handles a `READ_COMMIT_LOG` by which a slave announces its address. Returns `None` for any other.
pub(crate) fn take_announcement(shard: &Shard, cmd: &Command<'_>) -> Result<Option<Response>, BrokerError> {
    let Some(address) = cmd.ext.get(addresses::OWN) else { return Ok(None) };
    let known = &Healing::of(shard).addresses;
    known.add(address)?;
    Ok(Some(Response::ok().with(addresses::ALL, known.announced().join(";"))))
}

/// Announces this slave to each master that it follows, until shutdown begins.
pub(super) async fn announce_periodically(shard: Rc<Shard>) {
    while !shard.stopping.is_closed() {
        let master = calls::followed_master(&shard).map(|master| master.broker);
        let pause = match &master {
            Some(master) if announce(&shard, master).await == Some(false) => UNSUPPORTED_PAUSE,
            _ => addresses::ANNOUNCE_PERIOD,
        };
        let since = Instant::now();
        let is_same = || calls::followed_master(&shard).map(|master| master.broker) == master;
        while since.elapsed() < pause && is_same() && !shard.stopping.is_closed() {
            shard.sleep(MASTER_POLL).await;
        }
    }
}

/// Returns whether the master supports the request; `None` if it did not respond.
async fn announce(shard: &Shard, master: &str) -> Option<bool> {
    let header = ReadCommitLog { offset: 0, length: 0, lineage: None, crc: None, repair: false };
    let mut ext = Vec::from_iter(header.ext());
    ext.push((addresses::OWN, shard.address().into()));
    let answer = call(shard, master, &ext, TIMEOUT).await?;
    for address in answer.get(addresses::ALL).into_iter().flat_map(|all| all.split(';')) {
        Healing::of(shard).addresses.add(address).ok()?;
    }
    Some(answer.code != response::REQUEST_CODE_NOT_SUPPORTED)
}

/// Sends `READ_COMMIT_LOG` to another replica.
pub(super) async fn call(
    shard: &Shard,
    address: &str,
    ext: &[(&str, Value<'_>)],
    timeout: Duration,
) -> Option<OwnedCommand> {
    let config = shard.config();
    let asked = (request::READ_COMMIT_LOG, ext, &[][..]);
    let answer = shard.get::<Control>().peers.call(&config.broker_name, address, asked, timeout).await;
    answer.inspect_err(|error| debug!(address, %error, "READ_COMMIT_LOG failed")).ok()
}

/// Fetches each peer's copy of the bytes `own`, which start at log offset `from`. `None` marks a peer that is
/// unavailable but may have a copy later.
pub(super) async fn fetch(shard: &Rc<Shard>, from: u64, own: &[u8]) -> Vec<Option<Vec<u8>>> {
    let lineage = lineage(shard).await;
    let peers = peers(shard).await;
    let of_peer = async |address: &String| fetch_one(shard, address, lineage.as_deref()?, from, own).await;
    join_all(peers.iter().map(of_peer)).await
}

async fn fetch_one(shard: &Shard, address: &str, lineage: &str, from: u64, own: &[u8]) -> Option<Vec<u8>> {
    let mut copy = Vec::new();
    for chunk in own.chunks(CHUNK_BYTES) {
        let header = ReadCommitLog {
            offset: (from + copy.len() as u64) as i64,
            length: chunk.len() as i32,
            lineage: Some(lineage),
            crc: Some(record::body_crc(chunk).into()),
            repair: false,
        };
        let answer = call(shard, address, &header.ext(), TIMEOUT).await?;
        let bytes = match answer.code {
            response::SUCCESS if answer.get(SAME).is_some() => chunk,
            response::SUCCESS => &answer.body[..answer.body.len().min(chunk.len())],
            response::REQUEST_CODE_NOT_SUPPORTED => break,
            _ => return None,
        };
        copy.extend_from_slice(bytes);
        if bytes.len() < chunk.len() {
            break;
        }
    }
    Some(copy)
}
