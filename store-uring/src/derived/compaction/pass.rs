//! A pass of compaction. It notes the newest offset of each key in the new runs, then rewrites the runs that hold older messages of these
//! keys, and joins small neighbours. It goes from old runs to new ones, so a crash never leaves a message whose tombstone is gone.
use super::Kept;
use super::run::{Message, RUN_BYTES, Run};
use crate::StoreError;
use crate::io::Io;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::rc::Rc;
use uringmq_proto::message::{self, prop, sys_flag};

/// A pass takes no further run once it has so many keys, which need about 20 MiB.
const KEYS_MAX: usize = if cfg!(test) { 150 } else { 400_000 };
/// A pass reads all of the queue. One that has more than this waits until it has grown by half, or by [`NEW_RUNS_MAX`] runs.
const SMALL_BYTES: u64 = RUN_BYTES / 16;
const NEW_RUNS_MAX: usize = 32;

struct Pass {
    /// By 128 bits of a key's hash. The hashers' secrets keep a producer from choosing keys that collide.
    newest: BTreeMap<[u64; 2], u64>,
    hashers: [RandomState; 2],
    tombstones_before_ms: i64,
}

impl Pass {
    /// `None` for what is never removed: a message without a key, and an inner batch, whose messages have keys of their own.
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

impl<I: Io> Kept<I> {
    /// Whether a pass is worth its cost.
    pub fn wants_pass(&self) -> bool {
        let runs = self.runs.borrow();
        let bytes = |is_new| runs.iter().filter(|run| run.span.is_new == is_new).map(|run| run.bytes()).sum::<u64>();
        let new_runs = runs.iter().filter(|run| run.span.is_new).count();
        new_runs > 0 && (bytes(false) <= SMALL_BYTES.max(2 * bytes(true)) || new_runs >= NEW_RUNS_MAX)
    }

    /// Runs one pass, and returns the bytes that it removed. A tombstone (an empty body) goes too if it was stored before that time. One
    /// pass at a time; runs may be added and read meanwhile.
    pub async fn compact(&self, tombstones_before_ms: i64) -> Result<u64, StoreError> {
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
        let reader = run.reader(&self.io, &self.dir).await?;
        for index in 0..run.blocks() {
            reader.block(index).await?.messages(self.form).for_each(|message| each(&message));
        }
        Ok(())
    }

    /// Replaces neighbouring runs, of which the pass keeps `bytes`, by one.
    async fn rewrite(&self, pass: &Pass, group: &[Rc<Run>], bytes: u64) -> Result<(), StoreError> {
        let (first, last) = match group {
            [] => return Ok(()),
            [run] if run.bytes() == bytes && !run.span.is_new => return Ok(()),
            [run] if run.bytes() == bytes => return self.replace(&run.span.name(), run.compacted()).await,
            [first, ..] => (first, &group[group.len() - 1]),
        };
        let mut draft = self.draft(first.span.from).await?;
        for run in group {
            let reader = run.reader(&self.io, &self.dir).await?;
            for index in 0..run.blocks() {
                let block = reader.block(index).await?;
                for message in block.messages(self.form).filter(|message| pass.keeps(message)) {
                    draft.push(message.entry.base, message.stored).await?;
                }
            }
        }
        let (name, run) = draft.finish(last.span.to, false).await?;
        self.replace(&name, run).await
    }
}
