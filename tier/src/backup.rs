//! The interface through which `uringmq store restore` reads the tier and records the restore. All calls block.
use crate::cache::{fetch, fetch_root, runs};
use crate::error::{Malformed, Result, TierError};
use crate::format::block::Block;
use crate::format::pack::{Directory, PackRef};
use crate::format::section;
use crate::host::Snapshot;
use crate::inventory;
use crate::manifest::change::Change;
use crate::manifest::commits;
use crate::manifest::state::{Claim, State};
use crate::tier::Tier;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::fs::File;
use std::io::Write;
use std::path::{Component, Path};
use std::sync::Arc;

const PACKS_AT_ONCE: usize = 8;
/// The maximum number of attempts to claim the tier. An attempt fails if another writer commits at the same time.
const CLAIM_TRIES: usize = 5;

/// A tier that a restore has claimed, so that no former master can change it.
pub struct Backup<'t> {
    tier: &'t Tier,
    state: Arc<State>,
}

impl Tier {
    /// Whether no master has ever claimed the tier.
    pub fn is_unused(&self) -> bool {
        self.replica.with_state(|state| state.number == 0)
    }

    /// The address of the last master that claimed the tier, unless a restore has claimed it since.
    pub fn last_master(&self) -> Option<Arc<str>> {
        self.replica.with_state(|state| Some(state.claim.address.clone()).filter(|address| !address.is_empty()))
    }

    /// Claims the tier with the epoch 0, so that any later master can claim it in turn.
    ///
    /// # Errors
    /// Fails if the bucket cannot be read or written, as do the methods of [`Backup`].
    pub fn claim_for_restore(&self) -> Result<Backup<'_>> {
        let claim = async || {
            self.replica.refresh().await?;
            let changes = vec![Change::Claimed(Claim { writer: fastrand::u64(1..), ..Claim::default() })];
            commits::append(self.replica.bucket(), self.replica.state(), 0, changes).await
        };
        let mut tries = std::iter::repeat_with(|| self.threads.block_on(claim())).take(CLAIM_TRIES);
        let state =
            tries.find(|outcome| !matches!(outcome, Err(TierError::Conflict))).unwrap_or(Err(TierError::Conflict))?;
        self.threads.block_on(self.replica.install(state.clone()))?;
        Ok(Backup { tier: self, state: Arc::new(state) })
    }
}

impl Backup<'_> {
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

    fn log_range(&self) -> std::ops::Range<u64> {
        self.state.snapshot.as_ref().map_or(0..u64::MAX, |snapshot| snapshot.log_min..snapshot.valid_to)
    }

    fn packs(&self) -> impl Iterator<Item = &PackRef> {
        self.state.restore_packs.iter().filter(|pack| pack.log_end <= self.log_range().end)
    }

    /// The number of bytes that [`Backup::each_record`] and [`Backup::write_compacted`] download.
    pub fn bytes(&self) -> u64 {
        let files = self.state.snapshot.iter().flat_map(|snapshot| &snapshot.compacted).map(|file| file.object);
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

    /// Writes the files of compaction topics into the store. The caller syncs them.
    pub fn write_compacted(&self, advance: &dyn Fn(u64)) -> Result<()> {
        for file in self.state.snapshot.iter().flat_map(|snapshot| &snapshot.compacted) {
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
            self.tier.threads.block_on(inventory::walk(self.tier.replica.bucket(), file.object, write))?;
            advance(file.object.bytes());
        }
        Ok(())
    }

    /// Records in the manifest that the restored commit log begins at `log_start`, and saves a copy of the manifest's
    /// state in the new store.
    pub fn finish(self, log_start: u64) -> Result<()> {
        let (replica, changes) = (&self.tier.replica, vec![Change::Restored(log_start)]);
        replica.save(&self.tier.threads.block_on(commits::append(replica.bucket(), self.state, 0, changes))?)
    }
}
