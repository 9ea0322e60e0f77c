//! A compaction pass over a queue's runs (immutable message files). It collects the newest offset of each key in the
//! uncompacted runs, then rewrites the runs that hold older messages with these keys, and merges small adjacent runs.
//! Runs are rewritten oldest first, so a crash never leaves a message whose tombstone is gone.
use super::KeptFiles;
use super::run::{Message, RUN_BYTES, Run};
use crate::StoreError;
use crate::io::Io;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::rc::Rc;
use uringmq_proto::message::{self, prop, sys_flag};

/// Once a compaction pass tracks this many message keys (about 20 MiB), it leaves the remaining files to the next pass.
const KEYS_MAX: usize = if cfg!(test) { 150 } else { 400_000 };
/// A queue with at most this many compacted bytes is compacted whenever it has new data. A pass reads the whole queue,
/// so a larger queue waits until it has grown by half, or by [`NEW_RUNS_MAX`] files.
const SMALL_BYTES: u64 = RUN_BYTES / 16;
const NEW_RUNS_MAX: usize = 32;

struct Pass {
    /// The newest queue offset of each message key, indexed by a 128-bit hash of the key. The hashers are randomly
    /// seeded, so a producer cannot craft collisions.
    newest: BTreeMap<[u64; 2], u64>,
    hashers: [RandomState; 2],
    tombstones_before_ms: i64,
}

impl Pass {
    /// Returns the hash of the message's key, or `None` if compaction must keep the message: it has no key, or is an
    /// inner batch, whose messages have their own keys.
    fn key_of(&self, message: &Message<'_>) -> Option<[u64; 2]> {
        let is_single = message.record.sys_flag & sys_flag::INNER_BATCH == 0;
        let key = message::property(message.record.properties, prop::KEYS);
        let key = key.filter(|key| is_single && !key.trim().is_empty())?;
        Some(self.hashers.each_ref().map(|hasher| hasher.hash_one(key)))
    }

    fn keeps(&self, message: &Message<'_>) -> bool {
        let Some(key) = self.key_of(message) else { return true };
        let record = &message.record;
        let is_old_tombstone = record.body.is_empty() && record.store_timestamp_ms < self.tombstones_before_ms;
        !is_old_tombstone && self.newest.get(&key).is_none_or(|newest| *newest <= message.entry.base)
    }
}

impl<I: Io> KeptFiles<I> {
    /// Whether enough new data has accumulated to justify a compaction pass.
    pub fn wants_pass(&self) -> bool {
        let runs = self.runs.borrow();
        let bytes = |is_new| runs.iter().filter(|run| run.span.is_new == is_new).map(|run| run.bytes()).sum::<u64>();
        let new_runs = runs.iter().filter(|run| run.span.is_new).count();
        let has_grown = bytes(false) <= SMALL_BYTES.max(2 * bytes(true)) || new_runs >= NEW_RUNS_MAX;
        new_runs > 0 && has_grown && self.damaged().is_none()
    }

    /// Runs one compaction pass and returns the number of bytes removed. Tombstones (messages with an empty body)
    /// stored before `tombstones_before_ms` are removed too. Only one pass may run at a time, but messages may be added
    /// and read concurrently.
    pub async fn compact(&self, tombstones_before_ms: i64) -> Result<u64, StoreError> {
        let _editing = self.editing.take().await;
        let mut pass = Pass { newest: BTreeMap::new(), hashers: Default::default(), tombstones_before_ms };
        let mut runs = self.runs.borrow().clone();
        let mut taken = 0;
        for (index, run) in runs.iter().enumerate().filter(|(_, run)| run.span.is_new) {
            self.each_message(run, |message| {
                pass.newest.extend(pass.key_of(message).map(|key| (key, message.entry.base)));
            })
            .await?;
            taken = index + 1;
            if pass.newest.len() >= KEYS_MAX {
                break;
            }
        }
        runs.truncate(taken);
        let (mut first, mut group_bytes, mut kept_bytes) = (0, 0, 0);
        for (index, run) in runs.iter().enumerate() {
            let mut bytes = 0;
            self.each_message(run, |message| {
                bytes += if pass.keeps(message) { message.stored.len() as u64 } else { 0 }
            })
            .await?;
            if index > first && (runs[index - 1].span.to != run.span.from || group_bytes + bytes > RUN_BYTES) {
                self.rewrite(&pass, &runs[first..index], group_bytes).await?;
                (first, group_bytes) = (index, 0);
            }
            group_bytes += bytes;
            kept_bytes += bytes;
        }
        self.rewrite(&pass, &runs[first..], group_bytes).await?;
        Ok(runs.iter().map(|run| run.bytes()).sum::<u64>() - kept_bytes)
    }

    async fn each_message(&self, run: &Run, mut each: impl FnMut(&Message<'_>)) -> Result<(), StoreError> {
        let reader = self.reader(run).await?;
        for index in 0..run.blocks() {
            reader.block(index).await?.messages().for_each(|message| each(&message));
        }
        Ok(())
    }

    /// Merges the adjacent message files in `group` into one compacted file. `bytes` is the total size of the records
    /// that survive compaction.
    async fn rewrite(&self, pass: &Pass, group: &[Rc<Run>], bytes: u64) -> Result<(), StoreError> {
        let from = match group {
            [] => return Ok(()),
            [run] if run.bytes() == bytes && !run.span.is_new => return Ok(()),
            [run] if run.bytes() == bytes => return self.replace(&run.span.name(), run.compacted()).await,
            [first, ..] => first.span.from,
        };
        let (name, run) = self.copy(group, from, |message| pass.keeps(message)).await?;
        self.replace(&name, run).await
    }
}
