//! Compares old rounds with the commit log, and uploads the records that they lack. A *round* is a range of the commit
//! log that was uploaded together, as one or more packs. To *fill* it is to replace those packs by complete ones.
//!
//! A repair (`repair.rs`) fills the rounds that have lost a pack. A *late upload* fills all rounds since a topic opted
//! out, after its retention was raised from 0. A part of the log for which nothing was uploaded gets new rounds.
//!
//! [`Job::fill`] runs beside the writer, and reads which records the round's packs have. The [`Comparison`] then runs
//! on the writer, because it needs the memory of a round and object ids. A queue's *row* in the manifest says that the
//! tier has its offsets `min..end`. Records with `Retention::ForRestore` have no row, and go into *restore packs*.
use super::contents;
use super::job::{Edit, Job};
use super::repack::{Sources, is_kept_for_restore, repack};
use crate::cache::fetch_root;
use crate::error::Result;
use crate::format::pack::{Class, PackRef};
use crate::format::summary::Summary;
use crate::host::{OffsetOf, Retention};
use crate::log_files::LogBuffer;
use crate::manifest::rewriting::{First, Rewrite};
use crate::manifest::state::State;
use crate::write::scan::{Item, Scan};
use crate::write::writer::Writer;
use futures_util::FutureExt;
use hashbrown::{HashMap, HashSet};
use std::ops::Range;
use std::sync::Arc;
use tracing::info;

/// A late upload commits after this many rounds, or after the bytes of `FULL_ROUNDS_MAX` full ones. Retention waits
/// for that commit, and a restart repeats what came after it.
const ROUNDS_MAX: usize = 1024;
const FULL_ROUNDS_MAX: u64 = 64;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wanted {
    /// The messages that the tier should have, according to the manifest's rows. For a repair.
    CoveredByRows,
    /// All messages of the topics that do not opt out. For a late upload.
    All,
}

#[derive(Default)]
pub(super) struct Filled {
    pub edit: Edit,
    /// The commit log offset that was reached.
    pub to: u64,
    /// The topics that the compared records belong to, and those of them that still opt out.
    topics: HashSet<Arc<str>>,
    opted_out: HashMap<Arc<str>, Retention>,
}

/// One round while it is compared with the commit log.
struct Comparison {
    state: Arc<State>,
    wanted: Wanted,
    floors: OffsetOf,
    first_kept_copy: OffsetOf,
    /// The round's intact packs, each with the commit log offsets of its records.
    packs: Vec<(PackRef, Vec<u64>)>,
    /// Whether a scan shows only a part of the round, because the disk has lost its start or one scan cannot hold it.
    /// Any of its packs may then have other records of a queue.
    is_partial: bool,
    /// The contents of the new packs: those that consumers read, and those that only a restore reads.
    history: Sources,
    for_restore: Sources,
    filled: Filled,
}

impl Comparison {
    /// Adds the records of `scan.queues[index]` that the round lacks to the sources, with the packs that they belong
    /// in.
    async fn add_queue(&mut self, writer: &Writer, scan: &Scan, index: usize, retention: Retention) -> Result<()> {
        let (_, items) = &scan.queues[index];
        let mut lacking = self.wanted_records(writer, scan, index, retention).await?;
        lacking.retain(|item| !self.is_stored(scan.phy_of(item)));
        if lacking.is_empty() {
            return Ok(());
        }
        let sources = if retention == Retention::ForRestore { &mut self.for_restore } else { &mut self.history };
        for item in &lacking {
            sources.records.extend_from_slice(scan.record(item));
        }
        // A queue must be in only one pack of a round, so the pack that has its other records is replaced too. A round
        // has only one restore pack.
        for (pack, offsets) in &self.packs {
            let may_have_queue =
                self.is_partial || items.iter().any(|item| offsets.binary_search(&scan.phy_of(item)).is_ok());
            let is_affected = if pack.class == Class::RESTORE {
                sources.is_for_restore
            } else {
                may_have_queue && !sources.is_for_restore
            };
            if is_affected && !sources.packs.contains(pack) {
                sources.packs.push(*pack);
            }
        }
        Ok(())
    }

    /// Whether an intact pack of the round has the record at the commit log offset `phy`.
    fn is_stored(&self, phy: u64) -> bool {
        self.packs.iter().any(|(_, offsets)| offsets.binary_search(&phy).is_ok())
    }

    /// The records of `scan.queues[index]` that the round must have. Some of them may be stored already. For a late
    /// upload, also records in the edit that the queue will begin at the first of them.
    async fn wanted_records(
        &mut self,
        writer: &Writer,
        scan: &Scan,
        index: usize,
        retention: Retention,
    ) -> Result<Vec<Item>> {
        let (id, items) = &scan.queues[index];
        let state = &*self.state;
        let phy = |item: &Item| scan.phy_of(item);
        let mut records = items.clone();
        match retention {
            Retention::ForRestore => {
                records.retain(|item| is_kept_for_restore(state, &id.topic, phy(item), scan.record(item)))
            }
            // A repair goes by the row, whatever the topic's retention is now.
            _ if self.wanted == Wanted::CoveredByRows => records.retain(|item| {
                state.row_at(id, phy(item)).is_some_and(|row| row.min < item.end() && item.offset < row.end)
            }),
            Retention::Hours(0) | Retention::Unknown => records.clear(),
            Retention::Hours(hours) => {
                // A stored record that the queue's row excludes needs no upload, but the row must be extended to it.
                let is_readable = |item: &Item| self.is_stored(phy(item)) && state.is_live(id, phy(item), item.end());
                let is_dropped = |item: &Item| item.end() <= (self.floors)(id, phy(item));
                records.retain(|item| !is_readable(item) && !is_dropped(item));
                // Records before the queue's start belong to a deleted topic of the same name.
                let start = if records.is_empty() { None } else { writer.host.queue_start(id.clone()).await? };
                records.retain(|item| start.is_some_and(|start| phy(item) >= start));
                if let Some(item) = records.first() {
                    let first = First { phy: phy(item), offset: item.offset, hours };
                    self.filled.edit.firsts.entry(id.clone()).or_insert(first);
                }
            }
        }
        Ok(records)
    }

    /// Compares `range`, which ends the `round`, and uploads the new packs. `round` is `None` if nothing was uploaded
    /// for `range`. As much as one scan reads then becomes a new round.
    async fn run(mut self, writer: &mut Writer, range: Range<u64>, round: Option<Range<u64>>) -> Result<Filled> {
        let progress = writer.host.progress().await?;
        let mut to = range.start;
        while to < range.end {
            let bytes = writer.replica.round_bytes;
            let (scan, retentions) =
                writer.select_records(to..range.end, bytes, LogBuffer::default(), &progress).await?;
            to = scan.log.end;
            self.is_partial |= to < range.end;
            for index in 0..scan.queues.len() {
                self.add_queue(writer, &scan, index, retentions[&scan.queues[index].0.topic]).await?;
            }
            self.filled.topics.extend(retentions.keys().cloned());
            self.filled.opted_out.extend(retentions.into_iter().filter(|(_, of)| *of == Retention::Hours(0)));
            if round.is_none() {
                break;
            }
        }
        // `repack` keeps only the stored records that a row covers, so it must see the queues' new starts.
        if !self.filled.edit.firsts.is_empty() {
            Arc::make_mut(&mut self.state).extend_back(&self.filled.edit.firsts);
        }
        let round = round.unwrap_or(range.start..to);
        for sources in [self.history, self.for_restore] {
            if !sources.records.is_empty() {
                let edit = repack(writer, self.state.clone(), self.first_kept_copy.clone(), round.clone(), sources);
                self.filled.edit.append(edit.await?);
            }
        }
        Ok(Filled { to, ..self.filled })
    }
}

impl Job {
    /// Fills the first round of `range`, which must not cross the bounds of a span. `packs` are the span's packs. The
    /// round's packs that are in `lost` count as empty, and the edit removes them.
    pub(super) async fn fill(
        &self,
        range: Range<u64>,
        packs: &[PackRef],
        lost: &[PackRef],
        wanted: Wanted,
    ) -> Result<Filled> {
        let state = self.replica.state();
        let ahead = || packs.iter().chain(state.restore_packs.iter()).filter(|pack| pack.log_end > range.start);
        let round_packs = Vec::from_iter(ahead().filter(|pack| pack.log_range().start <= range.start).copied());
        let round = round_packs.first().map(PackRef::log_range);
        // If no pack covers the start of `range`, fill the gap up to the next round.
        let gap_end = ahead().map(|pack| pack.log_range().start).fold(range.end, u64::min);
        let range = range.start..round.as_ref().map_or(gap_end, |round| round.end);
        let mut comparison = Comparison {
            state: state.clone(),
            wanted,
            floors: self.host.floors().await?,
            first_kept_copy: self.first_kept_copy().await?,
            packs: Vec::new(),
            is_partial: round.as_ref().is_some_and(|round| round.start < range.start),
            history: Sources::default(),
            for_restore: Sources { is_for_restore: true, ..Sources::default() },
            filled: Filled::default(),
        };
        for pack in round_packs {
            if lost.contains(&pack) {
                comparison.filled.edit.removed.push(pack);
            } else {
                comparison.packs.push((pack, contents::log_offsets(self.replica.bucket(), pack).await?));
            }
        }
        self.on_writer(move |writer| comparison.run(writer, range, round).boxed()).await
    }

    /// The live packs of the closed span at the commit log offset `phy`, and where that span ends. If no span covers
    /// `phy`, returns no packs, and the start of the next closed span or else `u64::MAX`.
    pub(super) async fn closed_span_at(&self, phy: u64) -> Result<(Vec<PackRef>, u64)> {
        let Some(span) = self.replica.state().spans_after(phy).first().copied() else {
            return Ok((Vec::new(), u64::MAX));
        };
        if phy < span.log_start() {
            return Ok((Vec::new(), span.log_start()));
        }
        let summary = fetch_root::<Summary>(self.replica.bucket(), span.summary).await?;
        Ok((span.live.select(&summary.packs).copied().collect(), span.log_end))
    }

    /// Does the next part of the late upload. The manifest's `late` is the range of the commit log that is left.
    pub(super) async fn upload_late(&self) -> Result<()> {
        let late = self.start_state.rewrites.late.clone();
        let from = late.start.max(self.host.progress().await?.log_min);
        let limit = late.end.min(from + FULL_ROUNDS_MAX * self.replica.round_bytes as u64);
        self.close_span_before(late.end).await?;
        let mut all = Filled { to: from, ..Filled::default() };
        let (mut packs, mut span_end) = (Vec::new(), from);
        for _ in 0..ROUNDS_MAX {
            if all.to >= limit {
                break;
            }
            if all.to >= span_end {
                (packs, span_end) = self.closed_span_at(all.to).await?;
            }
            let filled = self.fill(all.to..span_end.min(late.end), &packs, &[], Wanted::All).await?;
            all.to = filled.to;
            all.edit.append(filled.edit);
            all.topics.extend(filled.topics);
            all.opted_out.extend(filled.opted_out);
        }
        let topics = Vec::from_iter(all.topics);
        let mut retentions: HashMap<_, _> =
            topics.clone().into_iter().zip(self.host.retentions(topics).await?).collect();
        // This job has skipped the records of the topics that opted out during its scans. The manifest must list those
        // as omitted even if they have opted in meanwhile, because that is what starts their late upload.
        retentions.extend(all.opted_out);
        let progress = self.start_state.record_topics(from, &retentions).into_iter().chain([Rewrite::Filled(all.to)]);
        self.commit(&all.edit, progress.collect()).await?;
        let bytes_left = late.end.saturating_sub(all.to);
        info!(packs = all.edit.added.len(), bytes_left, "uploaded earlier messages that the tier lacked");
        Ok(())
    }
}
