//! Compares a window of the log with the other replicas' copies, and writes the corrections. Runs on shard 0.
//!
//! A *window* is a range of one segment that begins at a disk block, because the log is read and written in whole
//! blocks. It stops at the *settled end*, up to which the log is both readable and in its files. Damage that no copy
//! can repair is *listed* in `Healing::damage`, which reports it as a finding. [`window`] does the work for all:
//!
//! - [`record`], when a read has met a damaged record.
//! - [`repair_from`], when a slave cannot get past a record of this master.
//! - `scrub.rs`, which walks the whole log from time to time.
//! - `upkeep.rs`, which tries the listed damage again every few seconds.
use super::copies;
use crate::control::confirm;
use crate::replication::peers::calls;
use crate::replication::peers::replica::Replica;
use crate::replication::repair::Repair;
use std::io::ErrorKind;
use std::ops::Range;
use std::time::{Duration, Instant};
use tracing::{debug, warn};
use uringmq_broker_rules::findings::Level;
use uringmq_broker_rules::repair::blocks::{changed_blocks, replace_block, take_back_unwritten_repairs};
use uringmq_broker_rules::repair::reconcile::{Reconciled, Window};
use uringmq_broker_shard::Io;
use uringmq_broker_shard::base::off_shard::run_off_shard;
use uringmq_proto::record;
use uringmq_proto::types::PhyOffset;
use uringmq_runtime::sleep;
use uringmq_store::StoreError;
use uringmq_store::commit_log::patch::Patcher;
use uringmq_store::io::ALIGN;

pub(super) const WINDOW_BYTES: usize = 256 * 1024;
/// How many bytes of its log a master checks and repairs when replication to a slave hits a damaged record. This is
/// more than can be in flight between master and slave.
const REPAIR_BYTES_MAX: u64 = 16 << 20;
/// How long reads of damaged records wait for the start to finish. It is limited, because the start itself reads.
const START_WAIT: Duration = Duration::from_secs(3);
const START_POLL: Duration = Duration::from_millis(20);
/// The finding of a slave that cannot get past a record of its master.
pub(super) const REFUSED_RECORD: &str = "refusedRecord";
/// More entries than [`run_off_shard`] ever handles on the shard.
const NEVER_INLINE: usize = usize::MAX;

/// Whether the caller is sure that a record starts at the offset that it passes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Start {
    /// It is sure, so the lack of an intact record there is damage.
    Known,
    /// The offset may lie inside a record, for example because it comes from a request.
    Claimed,
}

pub(super) struct Outcome {
    window: Window,
    /// The log offset at which the next window should start.
    pub next: u64,
    /// The number of records that have a checksum of their body only.
    pub unsealed: u64,
    /// See [`have_all_responded`].
    have_all_responded: bool,
    /// The log offsets from the first record up to any damage that remains.
    intact: Range<u64>,
}

impl Outcome {
    /// The checked records, up to any damage that remains.
    pub(crate) fn intact_records(&self) -> &[u8] {
        // The blank record that ends a segment can reach beyond the window.
        let position = |offset: u64| self.window.own.len().min((offset - self.window.from) as usize);
        &self.window.own[position(self.intact.start)..position(self.intact.end)]
    }

    fn has_any_responded(&self) -> bool {
        !self.window.others.is_empty()
    }
}

/// A window that is corrected in memory, but not yet on the disk.
struct Compared {
    /// `window.own` has the corrected bytes.
    window: Window,
    /// The same range as the disk has it.
    stored: Vec<u8>,
    /// The log offsets of the blocks that the disk could not read, and that a peer's copy has replaced.
    replaced_blocks: Vec<u64>,
    result: Reconciled,
    have_all_responded: bool,
}

/// Compares about `bytes` of the log with the other replicas' copies, repairs what it can, and lists the remaining
/// damage. Starts with the record at log offset `first`, and always covers that whole record.
///
/// # Errors
/// Fails if `first` is outside the settled log, or if this broker's disk fails. A peer's failure is no error.
pub(super) async fn window(repair: &Repair, first: u64, start: Start, bytes: usize) -> Result<Outcome, StoreError> {
    let shard = &repair.shard;
    // Neighbouring records share a block, so two repairs at once could undo each other's writes.
    let _lock = repair.healing().repair_lock.take().await;
    let files = copies::patcher(shard);
    let segment_end = copies::segment_end(shard, first);
    let limit = segment_end.min(shard.settled_end().0);
    // The files are ahead of the settled end while their newest records wait for a sync or for other replicas.
    let has_bytes_beyond_limit = limit < segment_end.min(shard.files_end().0);
    if !(shard.marks.min().0..limit).contains(&first) {
        return Err(StoreError::OutOfRange(PhyOffset(first)));
    }
    let Compared { window, stored, mut replaced_blocks, mut result, have_all_responded } =
        compare(repair, &files, first..limit, segment_end, bytes).await?;

    let changed = changed_blocks(&window, &stored, &replaced_blocks, ALIGN);
    files.write(&changed).await?;
    if !changed.is_empty() {
        // The shards' block caches may still hold the damaged bytes.
        shard.run_on_all(|each| async move { each.reader.clear() }).await;
    }

    // This step adds to `result.unrepaired`, so it comes before the two that take false alarms out of it.
    take_back_unwritten_repairs(&window, &stored, &mut result, ALIGN);
    replaced_blocks.retain(|block| changed.iter().any(|(written, _)| written == block));
    let bytes_from = |offset: u64| &window.own[(offset - window.from) as usize..];
    // A record holds its own log offset. If the bytes at a claimed offset do not, no record may ever have begun there.
    if start == Start::Claimed && record::stated_offset(bytes_from(first)) != Some(first) {
        result.unrepaired.retain(|offset| *offset != first);
    }
    // The rest of a record that `limit` cuts off may be intact in the files.
    if has_bytes_beyond_limit {
        result.unrepaired.retain(|offset| !record::is_incomplete(bytes_from(*offset)));
    }

    // Damage that is listed at a claimed offset must stay listed, because the step above may just have dismissed it.
    let checked_from = if start == Start::Known { first } else { first + 1 };
    report(repair, checked_from, &result, &replaced_blocks);
    let intact = first..result.unrepaired.iter().copied().min().unwrap_or(result.next);
    Ok(Outcome { window, next: result.next, unsealed: result.unsealed, have_all_responded, intact })
}

/// Reads about `bytes` from the start of `range`, here and on the peers, and corrects them in memory.
///
/// If the first record is larger, starts again with that record's size. `Reconciled::wants` always reaches beyond the
/// window and never beyond `range`, so the window grows each time, and the loop ends.
async fn compare(
    repair: &Repair,
    files: &Patcher<Io>,
    range: Range<u64>,
    segment_end: u64,
    mut bytes: usize,
) -> Result<Compared, StoreError> {
    let Range { start: first, end: limit } = range;
    let from = first - first % ALIGN as u64;
    loop {
        let to = (first + bytes as u64).next_multiple_of(ALIGN as u64).min(limit);
        let (stored, unreadable_blocks) = files.read(from..to).await?;
        let responses = copies::fetch(repair, from, &stored).await;
        let have_all_responded = have_all_responded(repair, &responses);
        if have_all_responded {
            repair.healing().peer_wait.reset();
        }
        let others = responses.into_iter().flatten().collect();
        let verifies_prop_crc = repair.shard.config().verify_prop_crc;
        let mut window = Window { from, segment_end, limit, verifies_prop_crc, own: stored.clone(), others };
        let mut replaced_blocks = unreadable_blocks;
        replaced_blocks.retain(|block| replace_block(&mut window, *block, ALIGN));

        // A large window, or one whose copies differ, could stall the shard, so another thread takes it.
        let is_quick = bytes <= WINDOW_BYTES && window.others.iter().all(|other| window.own.starts_with(other));
        let reconcile = move || (window.reconcile(first), window);
        let (result, window) = if is_quick { reconcile() } else { run_off_shard(NEVER_INLINE, reconcile).await };
        if result.next != first {
            return Ok(Compared { window, stored, replaced_blocks, result, have_all_responded });
        }
        bytes = result.wants;
    }
}

/// Whether no replica is left that could have a better copy. `responses` has an element for each peer whose address is
/// known, and `None` if it did not respond. A stopped replica's address is soon forgotten, so the responses must also
/// be as many as the group should have peers.
fn have_all_responded(repair: &Repair, responses: &[Option<Vec<u8>>]) -> bool {
    responses.iter().all(Option::is_some) && responses.len() >= copies::expected_peers(repair)
}

/// Replaces the listed damage from `checked_from` to the end of the window, and counts and logs the repairs. Each
/// repaired record and each replaced block counts as one repaired place.
fn report(repair: &Repair, checked_from: u64, result: &Reconciled, replaced_blocks: &[u64]) {
    let healing = repair.healing();
    let places = result.repaired.len() + replaced_blocks.len();
    healing.count_repaired(places);
    healing.damage.replace(&repair.shard.findings, checked_from..result.next, &result.unrepaired);
    if let Some(first) = result.repaired.first().or(replaced_blocks.first()) {
        warn!(first, places, "repaired the commit log from other replicas; check this disk");
    }
}

/// Repairs and returns the record at `phy`, which a read found damaged. `bytes` is its size, or 0 if that is unknown.
///
/// `None` makes the reader skip the record, so a consumer loses that message. An error makes the read fail, so that it
/// is tried again. While a replica that may have the record is silent, reads therefore fail, but only for a minute
/// (`peer_wait.rs`), because the damage blocks the consumers of its queue.
pub(crate) async fn record(repair: &Repair, phy: PhyOffset, bytes: u32) -> Result<Option<Vec<u8>>, StoreError> {
    let shard = &repair.shard;
    let healing = repair.healing();
    let known_size = (bytes > 0).then_some(bytes as usize);
    // A caller that knows the size has it from an entry that points to the record. A bare offset may be a client's.
    let start = if known_size.is_some() { Start::Known } else { Start::Claimed };
    // For the cases in which `window` has not listed the damage.
    let list_damage = || {
        if start == Start::Known {
            healing.damage.add(&shard.findings, &[phy.0]);
        }
    };
    if !await_start(repair).await {
        list_damage();
        return Ok(None);
    }
    // A broker without replicas has nobody to wait for, so it skips at once what it cannot read.
    let is_alone = !confirm::is_replicated(shard) && copies::peers(repair).await.is_empty();
    let window_bytes = known_size.map_or(ALIGN, |size| size.clamp(ALIGN, WINDOW_BYTES));
    let outcome = match window(repair, phy.0, start, window_bytes).await {
        Ok(outcome) => outcome,
        // The record has expired, which is no damage.
        Err(_) if phy < shard.marks.min() => return Ok(None),
        Err(error) if !is_alone => return Err(error),
        // Retention removes a file shortly before the log's start moves. The scrub reports one that stays missing.
        Err(StoreError::Io { source, .. }) if source.kind() == ErrorKind::NotFound => return Ok(None),
        Err(_) => {
            list_damage();
            return Ok(None);
        }
    };
    if let Some(intact) = outcome.window.own_record(phy.0)
        && known_size.is_none_or(|size| size == intact.len())
    {
        return Ok(Some(intact.to_vec()));
    }
    // From here on, `window` has listed the damage that it found.
    let may_be_on_silent_peer = !is_alone && !outcome.have_all_responded;
    if may_be_on_silent_peer && !healing.peer_wait.is_over(phy, Instant::now()) {
        let source = std::io::Error::other("the record is damaged, and a replica that may have it does not respond");
        return Err(StoreError::Io { op: "read", at: phy, source });
    }
    Ok(None)
}

/// Returns whether repairs are possible, which they are from the start's phase `maintain` on. Clients and timers begin
/// to read shortly before that, so on a broker with replicas their reads wait. They share one `START_WAIT`.
async fn await_start(repair: &Repair) -> bool {
    let healing = repair.healing();
    while !healing.is_running.get() && healing.waited() < START_WAIT && confirm::is_replicated(&repair.shard) {
        sleep(START_POLL).await;
    }
    healing.is_running.get()
}

/// Repairs up to `REPAIR_BYTES_MAX` of this master's log, when a slave cannot get past the log offset `from`. Stops
/// early if no peer responds, since there is then nothing to repair from.
pub(crate) async fn repair_from(repair: &Repair, from: u64) {
    let mut next = from;
    while next < from.saturating_add(REPAIR_BYTES_MAX).min(repair.shard.settled_end().0) {
        // Every start is only claimed. The first comes from the slave. A later one is where the previous window ended,
        // which is inside a record if that window ended in damage.
        match window(repair, next, Start::Claimed, WINDOW_BYTES).await {
            Ok(outcome) if outcome.has_any_responded() => next = outcome.next,
            Ok(_) => return,
            Err(error) => {
                warn!(at = next, %error, "failed to repair the commit log");
                return;
            }
        }
    }
}

/// Asks the master to repair its log at `at`, after this slave received a damaged record.
pub(crate) async fn ask_master(repair: &Repair, at: PhyOffset) {
    let Some(master) = repair.control.local().registration.master() else { return };
    let is_repeated = repair.healing().record_refusal(at);
    // The second refusal of a record shows that the first repair has not helped. `upkeep.rs` clears the finding once
    // this log has grown past the record.
    if is_repeated {
        let text = format!(
            "this slave does not copy the invalid record at offset {at} of its master {}; compare their \
             mappedFileSizeCommitLog, start any stopped replica, or restore that segment on the master",
            master.broker
        );
        repair.shard.findings.set(REFUSED_RECORD, Level::Fault, text);
    }
    let asked =
        async { Replica::connect(repair.control.local(), &master.broker, calls::TIMEOUT).await?.repair(at).await };
    if let Err(error) = asked.await {
        debug!(master = master.broker, %error, "failed to ask the master for a repair");
    }
}
