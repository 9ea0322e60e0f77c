//! The interface through which `uringmq store restore` reads the tier and records the restore. All calls block.
//!
//! A restore selects a state of the manifest with [`Tier::backup`], builds a store from its snapshot and restore packs,
//! and then calls [`Backup::hand_over`] or [`Backup::finish_read_only`]. It downloads no ordinary messages: consumers
//! go on reading those from the tier.
//!
//! The selected state can be older than the *head*, the manifest's newest state: because the operator has asked for an
//! earlier time, or because the bucket lacks objects of the head.
use crate::cache::{fetch, fetch_root, runs};
use crate::error::{Malformed, Result, TierError};
use crate::format::block::Block;
use crate::format::pack::{Directory, PackRef};
use crate::format::row::QueueId;
use crate::format::section;
use crate::host::Snapshot;
use crate::loss::Loss;
use crate::manifest::change::Change;
use crate::manifest::owner::Owner;
use crate::manifest::set_aside::ends_of;
use crate::manifest::state::{Claim, CompactedFile, State};
use crate::manifest::{commits, history, salvage};
use crate::membership::Part;
use crate::tier::Tier;
use crate::{heartbeat, restorable, verify};
use futures_util::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::path::{Component, Path};
use std::sync::Arc;
use std::time::Duration;
use uringmq_proto::body::identity::RandomId;

const PACKS_AT_ONCE: usize = 8;

/// The state of a tier that a restore reads.
pub struct Backup<'t> {
    tier: &'t Tier,
    state: Arc<State>,
    /// The manifest's newest state.
    head: Arc<State>,
    /// The restore packs of `state`, without those that the caller does not need.
    packs: Vec<PackRef>,
    is_partial: bool,
    shortfalls: Vec<String>,
}

/// A claim with the epoch 0, so that a master of any epoch can follow it.
fn claim_of_restore() -> Change {
    Change::Claimed(Claim { writer: fastrand::u64(1..), ..Claim::default() })
}

impl Tier {
    /// Whether no master has ever claimed the tier.
    pub fn is_unused(&self) -> bool {
        self.replica.with_state(|state| state.number == 0)
    }

    /// Selects the state at the time `at_ms`, or else the newest whole one, and makes this tier read it. Writes
    /// nothing.
    ///
    /// # Errors
    /// Fails if the bucket cannot be read, or no longer has the state of that time.
    pub fn backup(&self, at_ms: Option<i64>) -> Result<Backup<'_>> {
        let bucket = self.replica.bucket();
        let restorable::Restorable { head, is_partial, mut state, mut shortfalls } =
            self.threads.block_on(restorable::newest(bucket))?;
        if let Some(at_ms) = at_ms
            && head.number > 0
        {
            state = self.threads.block_on(history::state_at(bucket, &head, at_ms))?;
            shortfalls = self.threads.block_on(restorable::shortfalls_of(bucket, &state))?;
        }
        let state = Arc::new(state);
        self.replica.pin(state.clone());
        let packs = state.restore_packs.to_vec();
        Ok(Backup { tier: self, state, packs, head: Arc::new(head), is_partial, shortfalls })
    }
}

impl Backup<'_> {
    /// The address of the last master that claimed the tier, unless a restore has claimed it since.
    pub fn last_master(&self) -> Option<&str> {
        Some(&*self.head.claim.address).filter(|address| !address.is_empty())
    }

    /// Watches the bucket for that master's heartbeat and commits. `period` is its time between two rounds.
    pub fn is_master_running(&self, period: Duration) -> Result<bool> {
        self.tier.threads.block_on(heartbeat::is_writer_running(
            self.tier.replica.bucket(),
            &self.head,
            period,
            &mut None,
        ))
    }

    pub fn group_id(&self) -> Option<RandomId> {
        self.state.owner.group
    }

    /// What the tier has that is newer than this state.
    pub fn loss(&self) -> Loss {
        Loss::between(&self.head, &self.state)
    }

    /// Whether missing objects keep the newest state from being restored as it was committed.
    pub fn is_partial(&self) -> bool {
        self.is_partial
    }

    /// Describes the objects that are missing from the bucket.
    pub fn shortfalls(&self) -> &[String] {
        &self.shortfalls
    }

    /// A commit log offset after all records of this state and of the newest one.
    pub fn log_end(&self) -> u64 {
        self.head.log_end.max(self.state.log_end)
    }

    /// The store time of the last record that the tier has.
    pub fn last_store_ms(&self) -> Option<i64> {
        self.state.last_record.map(|last| last.store_ms)
    }

    /// The snapshot and the time at which it was taken, if one was committed.
    pub fn snapshot(&self) -> Result<Option<(Snapshot, i64)>> {
        let Some(of) = &self.state.snapshot else { return Ok(None) };
        let raw: Vec<u8> = self.tier.threads.block_on(fetch_root(self.tier.replica.bucket(), of.object))?;
        section::parse(&raw).map(|snapshot| Some((snapshot, of.taken_ms))).map_err(|what| what.of(&of.object.id.name()))
    }

    /// The part of the old commit log whose records go with the snapshot. Without a snapshot, that is all of it.
    fn log_range(&self) -> std::ops::Range<u64> {
        self.state.snapshot.as_ref().map_or(0..u64::MAX, |snapshot| snapshot.log_min..snapshot.valid_to)
    }

    /// Limits [`Backup::each_record`] to the rounds for whose commit log offsets `is_needed` holds.
    pub fn retain_rounds(&mut self, is_needed: impl Fn(&std::ops::Range<u64>) -> bool) {
        self.packs.retain(|pack| is_needed(&pack.log_range()));
    }

    fn packs(&self) -> impl Iterator<Item = &PackRef> {
        let log = self.log_range();
        self.packs.iter().filter(move |pack| log.start < pack.log_end && pack.log_end <= log.end)
    }

    fn files(&self) -> impl Iterator<Item = &CompactedFile> {
        self.state.snapshot.iter().flat_map(|snapshot| &snapshot.compacted).filter(|file| !file.is_set_aside())
    }

    /// The number of bytes that [`Backup::each_record`] and [`Backup::write_compacted`] download.
    pub fn bytes(&self) -> u64 {
        let files = self.files().map(|file| file.object);
        self.packs().map(|pack| pack.object).chain(files).map(|object| object.bytes()).sum()
    }

    /// Calls `each`, in commit log order, on the records of topics with `Retention::ForRestore` that were in the commit
    /// log at the time of the snapshot or came later. Reports the downloaded bytes to `advance`.
    pub fn each_record<E: From<TierError>>(
        &self,
        mut each: impl FnMut(&[u8]) -> std::result::Result<(), E>,
        advance: &dyn Fn(u64),
    ) -> std::result::Result<(), E> {
        let bucket = self.tier.replica.bucket();
        let directory =
            async |pack: &PackRef| fetch_root::<Directory>(bucket, pack.object).await.map(|of| (pack.object, of));
        self.tier.threads.block_on(async {
            let mut packs = std::pin::pin!(stream::iter(self.packs()).map(&directory).buffered(PACKS_AT_ONCE));
            while let Some((object, directory)) = packs.try_next().await? {
                let sections = Vec::from_iter(directory.blocks.iter().map(|block| block.section));
                let fetches =
                    stream::iter(runs(&sections, |section| *section)).map(|run| fetch::<Block>(bucket, object.id, run));
                let mut fetches = std::pin::pin!(fetches.buffered(PACKS_AT_ONCE));
                while let Some(blocks) = fetches.try_next().await? {
                    for block in blocks {
                        let block = block?;
                        let mut wanted = block.slots.iter().filter(|slot| self.log_range().contains(&slot.phy));
                        wanted.try_for_each(|slot| each(block.record(slot)))?;
                    }
                }
                advance(object.bytes());
            }
            Ok(())
        })
    }

    /// The queues that have kept files, each with the offset at which those end.
    pub fn kept_ends(&self) -> BTreeMap<QueueId, u64> {
        ends_of(self.files().map(|file| &file.identity))
    }

    /// Writes the kept files into the store. The caller syncs them.
    pub fn write_compacted(&self, advance: &dyn Fn(u64)) -> Result<()> {
        for file in self.files() {
            if !Path::new(&file.identity.path).components().all(|part| matches!(part, Component::Normal(_))) {
                return Err(Malformed("a compacted file lies outside the store").of("that holds the manifest"));
            }
            let path = self.tier.replica.store_root.join(&file.identity.path);
            let failed = |error| TierError::file("write", &path, &error);
            let mut out = path
                .parent()
                .map_or(Ok(()), std::fs::create_dir_all)
                .and_then(|()| File::create(&path))
                .map_err(failed)?;
            let write = |piece: Vec<u8>| out.write_all(&piece).map_err(failed);
            self.tier.threads.block_on(verify::walk(self.tier.replica.bucket(), file.object, write))?;
            advance(file.object.bytes());
        }
        Ok(())
    }

    /// Records in the manifest that the restored commit log begins at `log_start`, and saves a copy of the manifest's
    /// state in the new store, whose id is `group`. One commit makes it the owner, so a restore that fails before has
    /// changed nothing. If the manifest has moved on since it was read, fails unless `is_forced`.
    pub fn hand_over(self, log_start: u64, group: Option<RandomId>, is_forced: bool) -> Result<()> {
        let replica = &self.tier.replica;
        let restored = self.tier.threads.block_on(async {
            let bucket = replica.bucket();
            let mut head = State::clone(&self.head);
            if let Some(number) = commits::numbers(bucket, commits::COMMITS, head.number + 1).await?.pop() {
                if !is_forced {
                    return Err(TierError::Conflict);
                }
                // The new commits are discarded, but the restore's number must follow theirs, even if they are lost.
                let newer = salvage::unless_lost(commits::newer_state(bucket, &head).await)?;
                head = newer.flatten().unwrap_or(State { number, ..head });
            }
            // Leave the next numbers free, in case the bucket has lost commits that are put back later.
            head.number = (head.number + 1).next_multiple_of(commits::SERIES);
            let changes = vec![
                // Commits that are put back can name objects of this state as dropped. A master deletes nothing that
                // was dropped before the last rewind, so every restore is one, even if it takes the head.
                Change::Rewound(Box::new(State::clone(&self.state))),
                claim_of_restore(),
                Change::Owned(Owner { group, term: head.owner.term + 1 }),
                Change::Restored(log_start),
            ];
            salvage::rebase(bucket, head, changes).await
        })?;
        replica.save(&restored)?;
        replica.membership.save(&restored, Part::Restored)
    }

    /// As [`Backup::hand_over`], but only the new store learns of the restore.
    pub fn finish_read_only(self, log_start: u64) -> Result<()> {
        let mut state = State::clone(&self.state);
        state.apply(&Change::Restored(log_start)).map_err(|what| what.of("that holds the manifest"))?;
        self.tier.replica.save(&state)?;
        self.tier.replica.membership.save(&state, Part::Outsider)
    }
}
