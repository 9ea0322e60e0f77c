//! Compares a window of the log with the peers' copies, and writes the corrections.
use super::mend::{RepairResult, Window};
use super::{Healing, copies};
use crate::base::off_shard::run_off_shard;
use crate::control::{Control, confirm};
use crate::replication::calls;
use crate::replication::controller::Replicas;
use crate::shard::Shard;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Instant;
use tracing::{debug, error, warn};
use uringmq_proto::codes::request;
use uringmq_proto::headers::admin::ReadCommitLog;
use uringmq_proto::types::PhyOffset;
use uringmq_store::StoreError;
use uringmq_store::io::ALIGN;

pub(super) const WINDOW_BYTES: usize = 256 * 1024;
/// How many bytes of its log a master checks and repairs when replication to a slave hits a damaged record. This is
/// more than can be in flight between master and slave.
const REPAIR_BYTES_MAX: u64 = 16 << 20;

pub(super) struct Outcome {
    window: Window,
    /// The log offset of the first record after the checked range.
    pub next: u64,
    /// Whether every expected replica, and at least one, returned its copy of the range.
    is_complete: bool,
}

impl Outcome {
    pub fn has_copy(&self) -> bool {
        !self.window.others.is_empty()
    }
}

/// Compares about `bytes` of the log with the other replicas' copies, and repairs any damage. Starts with the record at
/// log offset `at`, and always covers that whole record.
pub(super) async fn window(shard: &Rc<Shard>, at: u64, mut bytes: usize) -> Result<Outcome, StoreError> {
    let (_turn, patcher) = (Healing::of(shard).turn.take().await, copies::patcher(shard));
    let (from, segment_end) = (at - at % ALIGN as u64, copies::segment_end(shard, at));
    let limit = segment_end.min(shard.settled_end().0);
    if !(shard.marks.min().0..limit).contains(&at) {
        return Err(StoreError::OutOfRange(PhyOffset(at)));
    }
    loop {
        let (stored, unreadable) =
            patcher.read(from..(at + bytes as u64).next_multiple_of(ALIGN as u64).min(limit)).await?;
        let fetched = copies::fetch(shard, from, &stored).await;
        let is_complete = fetched.iter().flatten().count() >= fetched.len().max(expected_peers(shard));
        if is_complete {
            Healing::of(shard).peer_wait.reset();
        }
        let mut window =
            Window { from, segment_end, limit, own: stored.clone(), others: fetched.into_iter().flatten().collect() };
        let replaced = Vec::from_iter(unreadable.into_iter().filter(|block| replace_block(&mut window, *block)));
        let is_quick = bytes <= WINDOW_BYTES && window.others.iter().all(|other| window.own.starts_with(other));
        let (mut findings, window) =
            run_off_shard(if is_quick { 0 } else { usize::MAX }, move || (window.repair(at), window)).await;
        if findings.next == at {
            bytes = findings.wants;
            continue;
        }
        // Skip a partial last block: the writer owns it, and rewrites it from memory.
        let blocks = (from..).step_by(ALIGN).zip(window.own.chunks_exact(ALIGN)).zip(stored.chunks(ALIGN));
        let changed =
            Vec::from_iter(blocks.filter(|((at, new), old)| new != old || replaced.contains(at)).map(|(new, _)| new));
        patcher.write(&changed).await?;
        if changed.is_empty() {
            findings.repaired.clear();
        } else {
            shard.run_on_all(|each| async move { each.reader.clear() }).await;
        }
        findings.repaired.extend(replaced);
        report(shard, &findings);
        return Ok(Outcome { window, next: findings.next, is_complete });
    }
}

/// Returns how many other replicas should respond, at least 1. The NameServers' list of replicas is not enough, because
/// a replica that is missing from it may only be restarting.
fn expected_peers(shard: &Shard) -> usize {
    let members = shard.try_get::<Replicas>().map_or(0, |replicas| replicas.members_max.load(Ordering::Relaxed));
    members.max(shard.config().total_replicas).max(2) - 1
}

/// Replaces an unreadable block with a peer's copy; false if no peer has it. Copies the whole block, because the
/// records at its edges may extend outside the window.
fn replace_block(window: &mut Window, block: u64) -> bool {
    let start = (block - window.from) as usize;
    let range = start..window.own.len().min(start + ALIGN);
    let copy = window.others.iter().find_map(|other| other.get(range.clone()));
    copy.map(|copy| window.own[range].copy_from_slice(copy)).is_some()
}

fn report(shard: &Shard, findings: &RepairResult) {
    let (healing, RepairResult { repaired, unrepaired, .. }) = (Healing::of(shard), findings);
    healing.repaired.update(|count| count + repaired.len() as u64);
    healing.unrepaired.update(|count| count + unrepaired.len() as u64);
    if let Some(first) = repaired.first() {
        warn!(first, places = repaired.len(), "repaired the commit log from other replicas; check this disk");
    }
    if let Some(first) = unrepaired.first() {
        error!(
            first,
            places = unrepaired.len(),
            "the commit log is damaged, and the replicas' copies cannot repair it"
        );
    }
}

/// Repairs and returns a record that a read found damaged. `None` means that the reader should skip it.
pub(crate) async fn record(shard: &Rc<Shard>, at: PhyOffset, bytes: u32) -> Result<Option<Vec<u8>>, StoreError> {
    let healing = Healing::of(shard);
    if !healing.is_running.get() || (!confirm::is_replicated(shard) && copies::peers(shard).await.is_empty()) {
        return Ok(None);
    }
    let outcome = window(shard, at.0, (bytes as usize).clamp(ALIGN, WINDOW_BYTES)).await?;
    let found = outcome.window.own_record(at.0).filter(|found| bytes == 0 || found.len() == bytes as usize);
    if found.is_some() || outcome.is_complete {
        return Ok(found.map(<[u8]>::to_vec));
    }
    let source = std::io::Error::other("the record is damaged, and a replica that may have it does not respond");
    if healing.peer_wait.is_over(at, Instant::now()) {
        Ok(None)
    } else {
        Err(StoreError::Io { op: "read", at, source })
    }
}

/// Repairs up to `REPAIR_BYTES_MAX` of the master's log, when a slave cannot get past the record at offset `start`.
pub(crate) async fn repair_from(shard: Rc<Shard>, start: u64) {
    let mut at = start;
    while at < start.saturating_add(REPAIR_BYTES_MAX).min(shard.settled_end().0) {
        match window(&shard, at, WINDOW_BYTES).await {
            Ok(outcome) if outcome.has_copy() => at = outcome.next,
            Ok(_) => return,
            Err(error) => return warn!(at, %error, "failed to repair the commit log"),
        }
    }
}

/// Asks the master to repair its log at `at`, after this slave received a damaged record.
pub(crate) async fn ask_master(shard: Rc<Shard>, at: PhyOffset) {
    let (control, config) = (shard.get::<Control>(), shard.config());
    let Some(master) = control.registration.master() else { return };
    let header = ReadCommitLog { offset: at.0 as i64, length: 0, lineage: None, crc: None, repair: true };
    let asked = (request::READ_COMMIT_LOG, &header.ext()[..], &[][..]);
    if let Err(error) = control.peers.call(&config.broker_name, &master.broker, asked, calls::TIMEOUT).await {
        debug!(%error, "failed to ask the master to repair its commit log");
    }
}
