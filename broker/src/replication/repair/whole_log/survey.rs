//! Notices segment files that are deleted, truncated or rolled back while the broker runs. `watch.rs` runs a round
//! about once a second, and fetches what it finds missing.
//!
//! The *active* segment is the one that is being appended to. The writer keeps its file open and would notice nothing,
//! so the survey opens it by its name, and looks for recent records.
use super::Files;
use crate::replication::repair::Repair;
use std::collections::{BTreeMap, BTreeSet};
use uringmq_broker_shard::Shard;
use uringmq_proto::types::PhyOffset;
use uringmq_store::StoreError;
use uringmq_store::io::Metadata;

/// The most closed segments that one round examines, after the first round.
const SEGMENTS_PER_ROUND: usize = 64;

#[derive(Default)]
pub(super) struct Survey {
    /// The closed segments that are incomplete.
    pub holes: BTreeSet<u64>,
    /// The start of the active segment, if its file no longer has what was written to it.
    pub broken_active: Option<u64>,
    /// The file of each closed segment when it was last read. It is read again only after a change.
    examined: BTreeMap<u64, Option<Metadata>>,
    /// The closed segment at which the next round continues.
    next: u64,
    last_look: Option<ActiveLook>,
    /// The last record at the previous look at the active segment.
    last_record: Option<u64>,
}

/// What a look at the active segment has found.
#[derive(Clone, Copy, PartialEq)]
struct ActiveLook {
    log_end: u64,
    file: Option<Metadata>,
}

impl Survey {
    pub(crate) async fn round(&mut self, repair: &Repair, files: &Files) -> Result<(), StoreError> {
        let shard = &repair.shard;
        let state = repair.whole_log();
        let first = state.first(shard);
        let active = files.start_of(shard.settled_end().0);
        let count = if self.examined.is_empty() { usize::MAX } else { SEGMENTS_PER_ROUND };
        let from = if (first..active).contains(&self.next) { self.next } else { first };
        for start in (from..active).step_by(files.segment_bytes() as usize).take(count) {
            self.next = start + files.segment_bytes();
            self.examine(files, start).await?;
        }
        self.examine_active(shard, files).await?;
        // Retention may have deleted segments meanwhile.
        self.examined = self.examined.split_off(&state.first(shard));
        self.holes = self.holes.split_off(&state.first(shard));
        self.broken_active.take_if(|start| *start < state.first(shard));
        Ok(())
    }

    /// Makes the next rounds read a segment again that was fetched.
    pub(crate) fn forget(&mut self, start: u64) {
        self.holes.remove(&start);
        self.examined.remove(&start);
    }

    async fn examine(&mut self, files: &Files, start: u64) -> Result<(), StoreError> {
        let found = files.metadata(start).await?;
        // A hole stays one until it is fetched, even if the repair of a single record restores its end.
        if self.examined.get(&start) != Some(&found) {
            let is_whole = has_length(files, found) && files.is_closed(start).await?;
            if !is_whole {
                self.holes.insert(start);
            }
        }
        self.examined.insert(start, found);
        Ok(())
    }

    /// Sets `broken_active` if the file is too short, if the record that the previous look found is gone, or if a
    /// record that was written since then is missing.
    async fn examine_active(&mut self, shard: &Shard, files: &Files) -> Result<(), StoreError> {
        shard.take_quiet_hints();
        let (PhyOffset(last), _) = shard.dispatch.last();
        let end = shard.settled_end().0;
        let start = files.start_of(end);
        if start == end || self.broken_active.is_some() {
            return Ok(());
        }
        let found = files.metadata(start).await?;
        let look = ActiveLook { log_end: end, file: found };
        let previous = self.last_look.replace(look);
        if previous == Some(look) {
            return Ok(()); // neither the log nor the file has changed
        }
        let mut is_intact = has_length(files, found);
        if let Some(seen) = self.last_record.take().filter(|at| *at >= start) {
            is_intact &= files.has_data_at(seen).await?;
        }
        if (start..end).contains(&last) {
            let is_there = files.has_data_at(last).await?;
            self.last_record = is_there.then_some(last);
            // A record that was missing from the beginning is no reason for another restart.
            let is_new_record = previous.is_some_and(|previous| last >= previous.log_end);
            if is_new_record && !is_there {
                is_intact = false;
            }
        }
        self.broken_active = (!is_intact).then_some(start);
        Ok(())
    }
}

fn has_length(files: &Files, found: Option<Metadata>) -> bool {
    found.is_some_and(|found| found.bytes >= files.segment_bytes())
}
