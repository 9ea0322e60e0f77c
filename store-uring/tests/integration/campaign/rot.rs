//! Simulates corruption of data at rest. In the log, bits flip and blocks become unreadable below the synced offset.
//! Before a start, a consume queue file may disappear.
use super::machine::Machine;
use super::model::{Model, Sent};
use super::plan::{ROOT, Random, segment_path};
use std::cell::RefCell;
use std::path::{Path, PathBuf};
use uringmq_proto::queue_entry::QueueType;
use uringmq_proto::record::{self, Found};
use uringmq_proto::types::PhyOffset;
use uringmq_store::io::ALIGN;
use uringmq_store::io::sim::SimIo;

/// The size and magic fields at the start of a record. Of the remaining bytes, a reader can verify only the body, by
/// its CRC.
const CHECKED_HEAD_BYTES: u64 = 8;

impl Machine {
    /// Corrupts a random record or block below the checkpoint, if any is eligible.
    pub(crate) fn corrupt_log(&self, random: &mut Random, model: &RefCell<Model>) {
        let model = &mut model.borrow_mut();
        let synced = PhyOffset(model.checkpointed);
        if random.one_in(3) {
            self.lose_block(random, model, synced);
        } else {
            self.flip_bit_of_record(random, model, synced);
        }
    }

    /// Returns the segment file that contains log offset `at`, and the position within it.
    fn place_in_log(&self, at: u64) -> (PathBuf, u64) {
        let inside = at % self.config.segment_bytes;
        (segment_path(&self.io, &self.config, at), inside)
    }

    fn flip_bit_of_record(&self, random: &mut Random, model: &mut Model, synced: PhyOffset) {
        let all: Vec<usize> = (0..model.log.len()).filter(|n| may_corrupt(model, *n, synced)).collect();
        if all.is_empty() {
            return;
        }
        let sent = model.log[random.pick(&all)].clone();
        let Ok(Found::Record(parsed)) = record::parse(&sent.bytes, true) else { panic!("encoded by the store") };
        let body_at = (parsed.body.as_ptr() as usize - sent.bytes.as_ptr() as usize) as u64;
        let inside = match random.below(CHECKED_HEAD_BYTES + parsed.body.len() as u64) {
            at if at < CHECKED_HEAD_BYTES => at,
            at => body_at + at - CHECKED_HEAD_BYTES,
        };
        let (path, at) = self.place_in_log(sent.phy + inside);
        if self.io.flip_bit(&path, at, random.below(8) as u8) {
            model.bad.insert(sent.phy);
        }
    }

    fn lose_block(&self, random: &mut Random, model: &mut Model, synced: PhyOffset) {
        let block = ALIGN as u64;
        let in_block = |sent: &Sent, at: u64| sent.phy < at + block && at < sent.phy + sent.bytes.len() as u64;
        let all = (self.opened.min.0..synced.0).step_by(ALIGN).filter(|at| {
            let mut inside = model.log.iter().enumerate().filter(|(_, sent)| in_block(sent, *at)).peekable();
            inside.peek().is_some() && inside.all(|(n, _)| may_corrupt(model, n, synced))
        });
        let all: Vec<u64> = all.collect();
        if all.is_empty() {
            return;
        }
        let at = random.pick(&all);
        let (path, inside) = self.place_in_log(at);
        if self.io.make_unreadable(&path, inside, inside + block) {
            let lost = model.log.iter().filter(|sent| in_block(sent, at)).map(|sent| sent.phy);
            model.bad.extend(lost.collect::<Vec<_>>());
        }
    }
}

/// Deletes a random consume queue file, as a file system repair might. Never picks a queue's last file, because after a
/// crash nothing else records where the queue ended.
pub(crate) fn lose_queue_file(io: &SimIo, random: &mut Random) {
    let queues = QueueType::ALL.map(|form| Path::new(ROOT).join(form.dir()));
    let of_queue = |path: &PathBuf| queues.iter().any(|dir| path.starts_with(dir));
    let all: Vec<PathBuf> = io.paths().into_iter().filter(of_queue).collect();
    let is_last = |path: &PathBuf| all.iter().filter(|other| other.parent() == path.parent()).max() == Some(path);
    let files: Vec<&PathBuf> = all.iter().filter(|path| io.contents(path).is_some() && !is_last(path)).collect();
    if !files.is_empty() {
        io.lose(files[random.below(files.len() as u64) as usize]);
    }
}

/// Whether record `n` may be corrupted: it is below `synced`, and a later durable record of its queue still determines
/// the queue's next offset.
fn may_corrupt(model: &Model, n: usize, synced: PhyOffset) -> bool {
    let sent = &model.log[n];
    let later = |queue: &_| {
        let known = model.log[n + 1..model.durable.max(n + 1)].iter();
        known
            .filter(|later| !model.bad.contains(&later.phy))
            .any(|later| later.at.as_ref().is_some_and(|(of, _)| of == queue))
    };
    !model.bad.contains(&sent.phy) // A second flip of the same bit would repair the record.
        && sent.phy + sent.bytes.len() as u64 <= synced.0
        && sent.phy >= model.floor
        && sent.at.as_ref().is_none_or(|(queue, _)| later(queue))
}
