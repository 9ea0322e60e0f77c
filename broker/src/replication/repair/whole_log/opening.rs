//! A replica's steps before and after recovery, which would take a truncated segment for a wrong setting, and a missing
//! first or last one for the bounds of the log.
//!
//! [`Opening::begin`] compares the files with the saved [`Extent`], and gives each segment a file of full length. A
//! segment that lacks records is a *hole*. A master without a controller fetches what it lacks from its slaves at once.
//! Any other replica leaves that to `watch.rs`. After recovery, [`Opening::finish`] records what the queues cover.
//!
//! A segment is named by its start offset, and is *closed* if it ends with its blank record. The conditions here use
//! these fields of the extent:
//!
//! - `start` is where the log should begin, and `indexed_from` the first segment that the queues cover.
//! - `lost_record` is the checkpoint's last record if the files no longer have it, and `suspect` the newest segment if
//!   its file was too short. Either means a *damaged end*.
//! - `unindexed` has the holes that the queues were built without.
use super::extent_file;
use super::fetch::Fetcher;
use super::peers::{self, Peer};
use super::{FINDING, Files, rivals};
use crate::replication::peers::replica::Replica;
use crate::replication::repair::healing::fresh_start;
use crate::replication::repair::users;
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use tracing::warn;
use uringmq_broker_rules::config::{BrokerConfig, BrokerRole};
use uringmq_broker_rules::findings::{Findings, Level};
use uringmq_broker_rules::repair::extent::Extent;
use uringmq_broker_shard::Io;
use uringmq_broker_shard::base::store_settings::StoreSettings;
use uringmq_proto::record::{BLANK_BYTES_MIN, RECORD_BYTES_MIN};
use uringmq_remoting::connection::Conns;
use uringmq_security::acl::AclStore;
use uringmq_store::StoreError;
use uringmq_store::commit_log::retention::SpaceLimits;
use uringmq_store::recovery::open::Opened;
use uringmq_store::state::checkpoint;

/// The number of segments that are examined at once.
const AT_ONCE: usize = 32;
/// A log that lacks more files than this is left to recovery.
const MISSING_MAX: u64 = 4096;
/// For `order_rebuild`: no record beyond the checkpoint is known to have been synced.
const NOTHING_SYNCED: u64 = 0;

pub(crate) struct Opening<'a> {
    io: &'a Io,
    config: &'a BrokerConfig,
    keeper: &'a AclStore,
    findings: &'a Findings,
    files: Files,
    extent: Extent,
    /// The extent as its file has it.
    stored: Extent,
    /// The segments that are incomplete, or suspected to be.
    holes: BTreeSet<u64>,
}

impl<'a> Opening<'a> {
    /// Prepares the log for recovery. `synced` is the offset of its last synced record. Returns `None` for a broker
    /// that knows no peer.
    pub(crate) async fn begin(
        io: &'a Io,
        config: &'a BrokerConfig,
        keeper: &'a AclStore,
        findings: &'a Findings,
        synced: u64,
    ) -> Result<Option<Self>, StoreError> {
        let Some(extent) = extent_file::load(io, config).await else { return Ok(None) };
        let files = Files::new(io.clone(), &config.to_store_config());
        // Recovery creates or reports a missing directory.
        let Ok(sizes) = files.list().await else { return Ok(None) };
        let mut opening =
            Opening { io, config, keeper, findings, files, stored: extent.clone(), extent, holes: BTreeSet::new() };
        opening.prepare(&sizes, synced).await?;
        Ok(Some(opening))
    }

    /// `sizes` has the length of each segment's file, by its start.
    async fn prepare(&mut self, sizes: &BTreeMap<u64, u64>, synced: u64) -> Result<(), StoreError> {
        // Later files are only allocated ahead.
        let newest = self.first_with_data(sizes.keys().rev()).await?;
        // The checkpoint names a record that should be in the newest segment or after it, but is not there.
        if synced > 0 && synced >= newest.unwrap_or(0) && !self.files.has_data_at(synced).await? {
            self.extent.lost_record = self.extent.lost_record.max(Some(synced));
        }
        if newest.is_some_and(|newest| sizes[&newest] < self.config.segment_bytes) {
            self.extent.suspect = newest;
        }
        if self.has_damaged_end() {
            self.save().await;
            // Recovery then treats this start like one after a crash.
            checkpoint::mark_running(self.io, &self.config.store_root).await?;
        }
        if let Some(newest) = newest.filter(|newest| self.lacks_file(sizes, synced..*newest)) {
            // After the checkpoint, zeros would count as the result of a power cut. But that shortens no file.
            self.files.order_rebuild(newest, newest).await?;
        }
        self.restore_files(sizes, newest).await?;
        if !self.config.controller_mode && self.config.role != BrokerRole::Slave {
            self.fetch_from_slaves(sizes, newest).await?;
        } else if newest.is_none() && self.extent.lost_record.is_some() {
            // Nothing is left of the log, so the files that describe it must go too.
            fresh_start::write_order(self.io, self.config, synced).await?;
            return fresh_start::carry_out(self.config);
        }
        self.rebuild_if_completed().await
    }

    /// Whether a segment in this part of the log is missing or short.
    fn lacks_file(&self, sizes: &BTreeMap<u64, u64>, log: Range<u64>) -> bool {
        let from = self.files.start_of(log.start).max(self.extent.indexed_from);
        from < log.end && sizes.range(from..log.end).map(|(_, bytes)| bytes).sum::<u64>() < log.end - from
    }

    fn has_damaged_end(&self) -> bool {
        self.extent.lost_record.is_some() || self.extent.suspect.is_some()
    }

    fn limits(&self) -> SpaceLimits {
        self.config.retention_policy().space_limits()
    }

    fn starts(&self, range: Range<u64>) -> Vec<u64> {
        range.step_by(self.config.segment_bytes as usize).collect()
    }

    async fn first_with_data(&self, starts: impl Iterator<Item = &u64>) -> Result<Option<u64>, StoreError> {
        for start in starts {
            if self.files.has_data_at(*start).await? {
                return Ok(Some(*start));
            }
        }
        Ok(None)
    }

    /// Gives each segment up to `newest` a file of full length, and finds the incomplete ones.
    async fn restore_files(&mut self, sizes: &BTreeMap<u64, u64>, newest: Option<u64>) -> Result<(), StoreError> {
        let segment_bytes = self.config.segment_bytes;
        for (start, _) in sizes.iter().filter(|(start, bytes)| **bytes < segment_bytes && **start % segment_bytes == 0)
        {
            self.files.restore_length(*start, self.limits()).await?;
        }
        let (Some(newest), Some(last)) = (newest, sizes.keys().last()) else { return Ok(()) };
        // Recovery would bridge the gap, and the log would then end beyond the master's.
        if *last > newest + segment_bytes && !sizes.contains_key(&(last - segment_bytes)) {
            self.files.remove_unused(*last).await?;
        }
        let first = sizes.range(self.extent.start..).next().map_or(newest, |(start, _)| newest.min(*start));
        if (newest - first) / segment_bytes > sizes.len() as u64 + MISSING_MAX {
            return Ok(());
        }
        for starts in self.starts(first..newest).chunks(AT_ONCE) {
            let verdicts = join_all(starts.iter().map(|start| self.files.is_closed(*start))).await;
            for (start, is_closed) in starts.iter().zip(verdicts) {
                if !is_closed? {
                    self.files.restore_length(*start, self.limits()).await?;
                    self.holes.insert(*start);
                }
            }
        }
        self.holes.extend(self.extent.suspect);
        Ok(())
    }

    /// Without a controller nobody else can lead, so a master fetches what it has lost before it serves. It must not
    /// append where its slaves have other records.
    async fn fetch_from_slaves(&mut self, sizes: &BTreeMap<u64, u64>, newest: Option<u64>) -> Result<(), StoreError> {
        let kept_from = self.extent.start.max(self.extent.indexed_from);
        // If no file has data, `fetch_end` fetches the whole log.
        let lost_front = match sizes.keys().next() {
            Some(first) if newest.is_some() => kept_from..*first,
            _ => kept_from..kept_from,
        };
        let conns = Rc::new(Conns::default());
        let mut slaves = Vec::new();
        conns.secure(&self.config.transport);
        let port = self.config.listen_port;
        let own = [self.config.broker_addr(port), self.config.store_host(port).to_string()];
        for address in self.extent.peers.iter().filter(|address| !own.contains(address)) {
            slaves.extend(self.connect(&conns, address, sizes).await);
        }
        if let Some(what) = rivals::objection(&slaves) {
            return Err(StoreError::Refused { path: self.config.store_root.clone(), what });
        }
        slaves.sort_by_key(|slave| std::cmp::Reverse(slave.status.end));
        for slave in &slaves {
            self.extent.expire(slave.status.expired);
        }
        for start in self.holes.clone() {
            let is_fetched = self.fetch_segment(&slaves, start).await;
            if is_fetched {
                self.holes.remove(&start);
            }
        }
        // Newest first, so that the files never have a gap.
        for start in self.starts(lost_front).into_iter().rev().filter(|start| *start >= self.extent.start) {
            let is_fetched = self.fetch_segment(&slaves, start).await;
            if !is_fetched {
                break;
            }
        }
        let outcome = self.fetch_end(&slaves, newest.unwrap_or(kept_from)).await;
        conns.close_all("the commit log was fetched");
        outcome
    }

    /// Fetches the longest log of any slave, from the segment at `from` on, if this log has lost its end.
    /// `slaves` is sorted by the end of their logs, the longest first.
    async fn fetch_end(&mut self, slaves: &[Peer], from: u64) -> Result<(), StoreError> {
        let end = slaves.first().map_or(0, |longest| longest.status.end);
        // Only a slave can show a loss beyond the checkpoint, or that this store is an old copy. After a crash, a ring
        // has the last records itself.
        let has_ring =
            self.config.uses_ring() && checkpoint::is_marked_running(self.io, &self.config.store_root).await?;
        if !self.has_damaged_end() {
            let lacks_nothing = has_ring || end <= from || self.reaches(end).await?;
            if lacks_nothing {
                return Ok(());
            }
        }
        if self.config.security.authentication
            && let Some(longest) = slaves.first()
            && let Err(error) = users::take_if_newer(self.keeper, &longest.replica.conn).await
        {
            warn!(from = longest.replica.address, %error, "failed to copy a slave's users; check listUser for revoked ones");
        }
        let has_all = self.fetch_segments(slaves, from..end).await;
        if !has_all && self.has_damaged_end() {
            let what = format!(
                "the commit log has lost its end, and no slave ({}) has supplied it; start a slave first, promote one, \
                 or remove this file to go on without those messages",
                self.extent.peers.join(", ")
            );
            return Err(StoreError::Refused { path: extent_file::path(self.config), what });
        }
        if self.extent.suspect.is_some_and(|suspect| !self.holes.contains(&suspect)) {
            self.extent.suspect = None;
        }
        self.files.order_rebuild(from, NOTHING_SYNCED).await
    }

    /// Whether this log is written up to the end of a slave's. A record ends with its topic and properties, never with
    /// zeros alone.
    async fn reaches(&self, end: u64) -> Result<bool, StoreError> {
        if end == self.files.start_of(end) {
            self.files.is_closed(end - self.config.segment_bytes).await
        } else {
            self.files.has_data_at(end.saturating_sub(BLANK_BYTES_MIN as u64)).await
        }
    }

    /// Returns the slave if it responds, and the last segment that both logs have begins with the same record.
    async fn connect(&self, conns: &Rc<Conns>, address: &str, sizes: &BTreeMap<u64, u64>) -> Option<Peer> {
        let replica =
            Replica::connect_at_start(self.config, self.findings, conns, address, peers::TIMEOUT).await.ok()?;
        let slave = Peer { status: replica.status().await.ok()??, replica, serves_segments: true };
        let is_shared = |start: &&u64| {
            (slave.status.min..slave.status.end).contains(*start) && sizes[*start] >= RECORD_BYTES_MIN as u64
        };
        let Some(start) = self.first_with_data(sizes.keys().rev().filter(is_shared)).await.ok()? else {
            return Some(slave);
        };
        let own = self.files.read(start, RECORD_BYTES_MIN).await.ok()?;
        (slave.replica.read(start, RECORD_BYTES_MIN).await.ok()? == own).then_some(slave)
    }

    /// Fetches the segments of `log` in order, up to the first failure. Returns whether the slaves have supplied all.
    async fn fetch_segments(&self, slaves: &[Peer], log: Range<u64>) -> bool {
        if slaves.is_empty() {
            return false;
        }
        for start in self.starts(log) {
            let is_fetched = self.fetch_segment(slaves, start).await;
            if !is_fetched {
                return false;
            }
        }
        true
    }

    /// Returns whether one of the slaves has supplied all that the longest log has of this segment.
    async fn fetch_segment(&self, slaves: &[Peer], start: u64) -> bool {
        let fetcher = Fetcher { files: &self.files, limits: self.limits(), is_log_open: false };
        let end = slaves.first().map_or(0, |longest| longest.status.end).min(start + self.config.segment_bytes);
        if start >= end {
            return false;
        }
        for slave in slaves {
            match fetcher.copy(&slave.replica, start..end).await {
                Ok(()) => {
                    warn!(start, from = slave.replica.address, "fetched a lost commit log segment; check this disk");
                    return true;
                }
                Err(error) => {
                    warn!(start, from = slave.replica.address, %error, "failed to fetch a commit log segment")
                }
            }
        }
        false
    }

    /// Orders a rebuild if the log now has segments that the queues were built without.
    async fn rebuild_if_completed(&self) -> Result<(), StoreError> {
        let older = self.extent.indexed_from.checked_sub(self.config.segment_bytes);
        let completed = self.extent.unindexed.difference(&self.holes).chain(&older);
        if self.first_with_data(completed).await?.is_some() {
            warn!("rebuilding the queues and the index, because the commit log has gained segments");
            self.files.order_rebuild(0, NOTHING_SYNCED).await?;
        }
        Ok(())
    }

    /// Records what the recovered queues cover, and reports what the log lacks.
    pub(crate) async fn finish(mut self, opened: &Opened) {
        let log = opened.min.0..opened.end.0;
        let report = &opened.report;
        let extent = &mut self.extent;
        if log.is_empty() || extent.start > log.end {
            // The extent is that of an earlier log.
            extent.start = log.start;
            extent.expired = 0;
        }
        extent.indexed_from = log.start;
        extent.lost_record.take_if(|at| *at < log.end);
        let was_read_intact = |start: u64| report.scanned_from <= start && report.damaged.is_empty();
        extent.suspect.take_if(|start| !log.contains(start) || was_read_intact(*start));
        let closed = log.start..self.files.start_of(log.end);
        self.holes.retain(|start| closed.contains(start) || extent.suspect == Some(*start));
        extent.unindexed.retain(|start| self.holes.contains(start));
        let was_skipped = |start: &&u64| {
            report.damaged.iter().any(|(from, to)| *from < **start + self.config.segment_bytes && *to > **start)
        };
        extent.unindexed.extend(self.holes.iter().filter(was_skipped));
        if let Some(lack) = extent.describe_lack(log.start, &self.holes) {
            self.findings.set(FINDING, Level::Incomplete, format!("{lack}; waiting for a replica that has them"));
        }
        self.save().await;
    }

    /// A full disk must not stop the start.
    async fn save(&mut self) {
        if self.extent == self.stored {
            return;
        }
        match extent_file::save(self.io, self.config, &self.extent).await {
            Ok(()) => self.stored = self.extent.clone(),
            Err(error) => warn!(%error, "failed to save the extent of the commit log"),
        }
    }
}
