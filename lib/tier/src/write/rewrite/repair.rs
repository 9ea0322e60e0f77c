//! Replaces *lost* objects: those that are missing from the bucket or damaged.
//!
//! | Lost object | Rebuilt from |
//! | --- | --- |
//! | A pack, which holds records | The commit log, if that still has them |
//! | A span's key tables, which index its packs by message key | The span's packs |
//! | A span's summary, which lists its packs | The commit log, or else the packs that a listing of the bucket finds |
//!
//! The functions here upload the new packs and return an [`Edit`]. Its commit (`replace.rs`) writes the summaries and
//! key tables. If an object cannot be rebuilt, the job fails with `TierError::Missing`, and is retried later.
//!
//! They are methods of [`Job`], a task beside the writer, whose fields are:
//!
//! - `replica`: the bucket, the list of lost objects, and this broker's copy of the manifest. The writer goes on
//!   committing rounds and snapshots, so `replica.state()` changes during a repair.
//! - `start_state`: the manifest when the job began.
//!
//! An object's id has the commit log offset at which its round or span begins, as `log_offset`. A *restore pack* holds
//! those records of a round that only a restore reads, such as timers. It belongs to no span: the manifest lists it.
mod coverage;

use super::contents;
use super::fill::Wanted;
use super::job::{Edit, Job};
use crate::bucket::Bucket;
use crate::error::{Result, TierError};
use crate::format::object::{Kind, Namer, ObjectId, ObjectRef};
use crate::format::pack::{Class, Directory, PackRef};
use crate::format::row::{PackSet, QueueId, SPAN_PACKS_MAX};
use crate::format::section::{self, Decode, Section};
use crate::manifest::salvage::unless_lost;
use crate::manifest::state::{Span, State};
use futures_util::TryStreamExt;
use hashbrown::HashMap;
use std::cmp::Reverse;
use tracing::warn;

impl Job {
    /// Replaces the object `target`, and with it the later lost packs of its span.
    pub(super) async fn repair(&self, target: ObjectId) -> Result<()> {
        let lost = self.replica.lost.objects();
        // An operator may have put the object back, or the manifest may have dropped it, since the job was chosen.
        let Some(object) = lost.iter().find(|object| object.id == target).copied() else { return Ok(()) };
        if self.replica.needs(object).await? {
            let edit = self.upload_replacements(target, &lost).await?;
            self.commit(&edit, Vec::new()).await?;
            warn!(object = target.name(), "replaced a missing or damaged object of the tier");
        }
        self.replica.lost.remove(object);
        Ok(())
    }

    /// Uploads what replaces `target`, and the other `lost` packs from there to the end of its span.
    async fn upload_replacements(&self, target: ObjectId, lost: &[ObjectRef]) -> Result<Edit> {
        let log_min = self.host.progress().await?.log_min;
        // Only closed spans can be rewritten, so close the open one if it begins at or before the target. That is a
        // commit, which `start_state` lacks.
        self.close_span_before(target.log_offset + 1).await?;
        let state = self.replica.state();
        if let Some(span) = state.spans.iter().find(|span| span.summary.id == target) {
            return self.replace_span(*span, log_min, lost).await;
        }

        let (span_packs, mut end) = self.closed_span_at(target.log_offset).await?;
        // A restore pack can lie behind the last closed span, where `end` is unlimited. The rounds of the open span
        // cannot be rewritten, so they are left to a later repair.
        if let Some(first_open) = state.open.first() {
            end = end.min(first_open.log_range().start);
        }
        let is_repairable = |pack: &&PackRef| {
            lost.contains(&pack.object)
                && (target.log_offset..end).contains(&pack.log_range().start)
                && can_rebuild(pack, &state, log_min)
        };
        let candidates = span_packs.iter().chain(state.restore_packs.iter());
        let lost_packs = Vec::from_iter(candidates.filter(is_repairable).copied());
        if target.kind == Kind::Pack && !lost_packs.iter().any(|pack| pack.object.id == target) {
            return Err(TierError::Missing(target.name().into()));
        }

        let mut edit = Edit::default();
        if target.kind == Kind::Keys {
            edit.lost_keys = Some(target.log_offset);
        }
        for pack in &lost_packs {
            // `fill` uploads from the commit log what a round lacks, and so replaces all its lost packs at once.
            let is_round_filled = edit.removed.contains(pack);
            if !is_round_filled {
                let on_disk = pack.log_range().start.max(log_min)..pack.log_end;
                edit.append(self.fill(on_disk, &span_packs, &lost_packs, Wanted::CoveredByRows).await?.edit);
            }
        }
        Ok(edit)
    }

    /// Uploads new packs for a whole span whose summary is lost. No old pack is reused: without the summary, it cannot
    /// be told from one that was dropped and is about to be deleted.
    async fn replace_span(&self, span: Span, log_min: u64, lost: &[ObjectRef]) -> Result<Edit> {
        let mut edit = Edit { lost_summary: Some(span.log_start()), ..Edit::default() };
        let is_on_disk = span.log_start() >= log_min;
        if !is_on_disk {
            for pack in self.find_packs(span).await? {
                edit.append(self.copy(pack).await?);
            }
            return Ok(edit);
        }
        // The span was closed before the job began, so `start_state` has all restore packs of its rounds. `fill`
        // ignores those that have been dropped since.
        let restore_packs = self.start_state.restore_packs.iter();
        let lost_packs = Vec::from_iter(restore_packs.filter(|pack| lost.contains(&pack.object)).copied());
        let mut filled_to = span.log_start();
        while filled_to < span.log_end {
            // With no packs given for the span, each round lacks all its messages.
            let filled = self.fill(filled_to..span.log_end, &[], &lost_packs, Wanted::CoveredByRows).await?;
            filled_to = filled.to;
            edit.append(filled.edit);
        }
        Ok(edit)
    }

    /// Finds a span's packs without its summary. The bucket can also have packs that were replaced or never committed.
    /// Those overlap with newer ones, so this goes from the newest to the oldest, and skips each pack that overlaps
    /// with one that it has accepted.
    async fn find_packs(&self, span: Span) -> Result<Vec<PackRef>> {
        let bucket = self.replica.bucket();
        let mut accepted = Vec::<PackRef>::new();
        // For each queue, the positions in `accepted` of the packs that have it.
        let mut by_queue = HashMap::<QueueId, PackSet>::new();
        for id in list_packs(bucket, span).await? {
            // This holds a whole pack in memory. On the writer it can use the memory that is planned for a round.
            let found = self.on_writer(move |writer| Box::pin(find_root(writer.replica.bucket(), id))).await?;
            let Some(object) = found else { continue };
            let last_records = contents::last_records(bucket, object).await?;
            let record_ends = last_records.values().map(|slot| slot.phy + u64::from(slot.entry().bytes));
            let log_end = record_ends.fold(id.log_offset, u64::max);
            let with_same_queue = last_records.keys().filter_map(|queue| by_queue.get(queue).copied());
            let with_same_queue = with_same_queue.fold(PackSet::default(), PackSet::union);
            // Packs of one round have no queue in common, and different rounds no part of the log.
            let overlaps = |(index, newer): (usize, &PackRef)| {
                let start = newer.log_range().start;
                let is_same_round = start == id.log_offset;
                if is_same_round {
                    with_same_queue.contains(index)
                } else {
                    start < log_end && id.log_offset < newer.log_end
                }
            };
            let fits_span = log_end <= span.log_end && accepted.len() < SPAN_PACKS_MAX;
            if fits_span && !accepted.iter().enumerate().any(overlaps) {
                for queue in last_records.into_keys() {
                    by_queue.entry(queue).or_default().insert(accepted.len());
                }
                accepted.push(pack_to_copy(object, log_end));
            }
        }
        if !coverage::is_complete(&self.replica, span, accepted.clone()).await? {
            return Err(TierError::Missing(span.summary.id.name().into()));
        }
        // So far each pack ends with its last record, but the packs of a round must have the same end. If the round has
        // a restore pack, that has the true end.
        let with_round_end = |pack: &PackRef| {
            let all = accepted.iter().chain(self.start_state.restore_packs.iter());
            let round = all.filter(|other| other.log_range().start == pack.log_range().start);
            PackRef { log_end: round.map(|other| other.log_end).fold(pack.log_end, u64::max), ..*pack }
        };
        Ok(accepted.iter().map(with_round_end).collect())
    }
}

/// Whether the commit log, which begins at `log_min`, has all records of `pack` that are still needed.
fn can_rebuild(pack: &PackRef, state: &State, log_min: u64) -> bool {
    if pack.log_range().start >= log_min {
        return true;
    }
    // Nothing reads the records of a restore pack before the offset `packs_from` of the snapshot. If the disk has the
    // log from there on, the records that it has lost are not needed.
    let has_needed_log = state.snapshot.as_ref().is_some_and(|snapshot| snapshot.packs_from() >= log_min);
    pack.class == Class::RESTORE && has_needed_log && pack.log_end > log_min
}

/// Describes a listed pack for [`Job::copy`]. Its retention class and store times were in the lost summary. The copy
/// computes its own, and only checks that the class is not `RESTORE`, so any other values do.
fn pack_to_copy(object: ObjectRef, log_end: u64) -> PackRef {
    PackRef { object, log_end, class: Class::of_hours(1), first_ms: 0, last_ms: 0 }
}

/// The packs in the span's range that are older than its summary, newest first. The pair `(claim, serial)` of an id
/// grows with every object that any master creates, so it orders objects by age.
async fn list_packs(bucket: &Bucket, span: Span) -> Result<Vec<ObjectId>> {
    let ObjectId { log_offset, claim, serial, .. } = span.summary.id;
    let up_to_summary = Namer { claim, serial };
    // A pack's name begins with its log offset in 20 digits, so the listing can start at the span.
    let mut names = bucket.list(Kind::Pack.folder(), Some(&format!("{log_offset:020}")));
    let mut ids = Vec::new();
    while let Some(name) = names.try_next().await? {
        if let Some(id) = ObjectId::parse(Kind::Pack, &name)
            && up_to_summary.has_named(&id)
            && (log_offset..span.log_end).contains(&id.log_offset)
        {
            ids.push(id);
        }
    }
    ids.sort_by_key(|id| Reverse((id.claim, id.serial)));
    Ok(ids)
}

/// Locates a pack's *root*: its last section, which locates the others. The lost summary had that position, so this
/// downloads the pack and walks its sections. Returns `None` for a lost pack, and for a restore pack.
async fn find_root(bucket: &Bucket, id: ObjectId) -> Result<Option<ObjectRef>> {
    let Some(stored) = unless_lost(bucket.get(&id.name()).await)? else { return Ok(None) };
    let mut rest = &stored[..];
    // A truncated section or a wrong checksum ends the loop.
    while let Some(section) = section::length(rest).and_then(|bytes| rest.split_off(..bytes))
        && let Ok(raw) = section::open(section)
    {
        if rest.is_empty() {
            let at = (stored.len() - section.len()) as u64;
            let root = Section { at, bytes: section.len() as u32, raw_bytes: raw.len() as u32 };
            // Every pack but a restore pack has an index of its records' commit log offsets.
            let is_of_span = Directory::decode(raw).is_ok_and(|directory| directory.offsets.entries() > 0);
            return Ok(is_of_span.then_some(ObjectRef { id, root }));
        }
    }
    Ok(None)
}
