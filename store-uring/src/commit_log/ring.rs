//! The ring: a copy of the log's newest bytes in shared memory, so that records can be acknowledged before they are
//! written. After a kill, [`super::replay`] writes what the log lacks.
//!
//! Format 1. All numbers are little-endian and have 8 bytes.
//!
//! | at   | field                                                                   |
//! | ---- | ----------------------------------------------------------------------- |
//! | 0    | `URMQRING`                                                              |
//! | 8    | format                                                                  |
//! | 16   | length of a segment                                                     |
//! | 24   | `base`: the ring has no byte before this log offset                     |
//! | 32   | `written`: the log has all bytes before this offset                     |
//! | 40   | `end`: the end of the last acknowledged record                          |
//! | 4096 | data: the byte at log offset n is at n modulo the length of this field  |
//!
//! `base..end` lies in one segment. The ring also keeps up to one block before `written`, by which a replay recognises
//! its log. The file `config/ring.json` names the ring while it exists.
use super::batch::BLOCK;
use super::{Appender, Filling, Written};
use crate::io::Io;
use crate::io::seeded::{Bug, bug};
use crate::io::shared::{Region, SharedMemory};
use crate::state::json_table;
use crate::{StoreConfig, StoreError, file_failed};
use std::ops::Range;
use std::path::{Path, PathBuf};
use uringmq_proto::record::BLANK_BYTES_MIN;
use uringmq_proto::store_files;
use uringmq_proto::types::PhyOffset;

const MAGIC: u64 = u64::from_le_bytes(*b"URMQRING");
const FORMAT: u64 = 1;
const FORMAT_AT: usize = 8;
const SEGMENT_BYTES_AT: usize = 16;
const BASE_AT: usize = 24;
const WRITTEN_AT: usize = 32;
const END_AT: usize = 40;
const DATA_AT: usize = 4096;

/// The contents of `config/ring.json`.
#[derive(serde::Serialize, serde::Deserialize)]
pub(super) struct Marker {
    pub(super) path: PathBuf,
}

/// Returns the path of `config/ring.json`, which names the shared-memory ring that buffers acknowledged records. The
/// file exists from the ring's creation until a clean shutdown, or until the next startup has replayed the ring.
pub fn marker_path(root: &Path) -> PathBuf {
    store_files::RING.path(root)
}

pub struct Ring {
    region: Box<dyn Region>,
    path: PathBuf,
    pub(super) segment_bytes: u64,
    base: u64,
    pub(super) written: u64,
    pub(super) end: u64,
}

impl Ring {
    /// Creates an empty shared-memory ring of `bytes` in `dir`, and durably records its path in `config/ring.json`. Any
    /// earlier ring must already have been replayed into the commit log.
    pub async fn create<I: Io + SharedMemory>(
        io: &I,
        config: &StoreConfig,
        dir: &Path,
        bytes: usize,
    ) -> Result<Ring, StoreError> {
        let created = io.create_region(dir, &config.root, DATA_AT + bytes);
        let (path, mut region) = created.map_err(|e| file_failed("create a ring in", dir, e))?;
        for (at, value) in [(0, MAGIC), (FORMAT_AT, FORMAT), (SEGMENT_BYTES_AT, config.segment_bytes)] {
            region.publish(at, value);
        }
        let marker = serde_json::to_vec(&Marker { path: path.clone() }).expect("the directory is given as text");
        if let Err(e) = json_table::save_without_backup(io, &marker_path(&config.root), &marker).await {
            let _ = io.remove_region(&path); // Best-effort cleanup; report the original error.
            return Err(e);
        }
        Ok(Ring { region, path, segment_bytes: config.segment_bytes, base: 0, written: 0, end: 0 })
    }

    /// Parses and validates the ring that an earlier process left in `region`. The error describes why it is invalid.
    pub(super) fn found(region: Box<dyn Region>, path: PathBuf) -> Result<Ring, String> {
        if region.bytes() <= DATA_AT {
            return Err(format!("has only {} bytes", region.bytes()));
        }
        let [magic, format, segment_bytes, base, written, end] =
            [0, FORMAT_AT, SEGMENT_BYTES_AT, BASE_AT, WRITTEN_AT, END_AT].map(|at| {
                let mut word = [0; 8];
                region.read(at, &mut word);
                u64::from_le_bytes(word)
            });
        if (magic, format) != (MAGIC, FORMAT) {
            return Err(format!("is not a ring of format {FORMAT}"));
        }
        let ring = Ring { region, path, segment_bytes, base, written, end };
        let is_sound = || {
            let in_one_segment = base.checked_div(segment_bytes).is_some_and(|first| first == end / segment_bytes);
            base <= written && in_one_segment && end - ring.kept_from() <= ring.capacity()
        };
        if !ring.has_unwritten() || is_sound() {
            Ok(ring)
        } else {
            Err(format!("has impossible offsets {base}, {written} and {end}"))
        }
    }

    /// Deletes the ring's shared memory and `config/ring.json`. All of the ring's bytes must be durable in the commit
    /// log.
    pub async fn remove<I: Io + SharedMemory>(self, io: &I, root: &Path) -> Result<(), StoreError> {
        remove_marker(io, root).await?;
        io.remove_region(&self.path).map_err(|e| file_failed("remove", &self.path, e))
    }

    fn capacity(&self) -> u64 {
        (self.region.bytes() - DATA_AT) as u64
    }

    pub(super) fn has_unwritten(&self) -> bool {
        self.written < self.end
    }

    /// Returns the lowest commit log offset that the ring must retain. This includes up to one block that is already
    /// written, which replay compares with the disk to check that the ring belongs to that log.
    pub(super) fn kept_from(&self) -> u64 {
        self.base.max(self.written.saturating_sub(BLOCK))
    }

    /// Maps `bytes` bytes at log offset `at` to two ranges of the shared memory. The second range is empty unless the
    /// bytes wrap around.
    fn places(&self, at: u64, bytes: usize) -> [Range<usize>; 2] {
        let from = DATA_AT + (at % self.capacity()) as usize;
        let first = bytes.min(self.region.bytes() - from);
        [from..from + first, DATA_AT..DATA_AT + bytes - first]
    }

    /// Returns a copy of the commit log bytes that the ring holds, from offset [`Ring::kept_from`] to `end`.
    pub(super) fn contents(&self) -> Vec<u8> {
        let mut bytes = vec![0; (self.end - self.kept_from()) as usize];
        let [first, second] = self.places(self.kept_from(), bytes.len());
        let (head, rest) = bytes.split_at_mut(first.len());
        self.region.read(first.start, head);
        self.region.read(second.start, rest);
        bytes
    }

    fn append(&mut self, bytes: &[u8]) {
        let [first, second] = self.places(self.end, bytes.len());
        let (head, rest) = bytes.split_at(first.len());
        self.region.write(first.start, head);
        self.region.write(second.start, rest);
        self.end += bytes.len() as u64;
        self.region.publish(END_AT, self.end);
    }

    /// Records that the log is written up to `to`, so that the ring space can be reused.
    pub(super) fn release(&mut self, to: u64) {
        self.written = to;
        self.region.publish(WRITTEN_AT, to);
    }

    /// Resets the ring to hold only `tail`, the bytes that the commit log already has at offset `base`. `written` is
    /// advanced first, so that a kill between the steps leaves no bytes that look unwritten.
    fn begin_at(&mut self, base: u64, tail: &[u8]) {
        self.release(base + tail.len() as u64);
        (self.base, self.end) = (base, base);
        self.region.publish(BASE_AT, base);
        self.append(tail);
    }
}

pub(super) async fn remove_marker<I: Io>(io: &I, root: &Path) -> Result<(), StoreError> {
    let marker = marker_path(root);
    let dir = root.join("config");
    io.remove(&marker).await.map_err(|e| file_failed("remove", &marker, e))?;
    io.sync_dir(&dir).await.map_err(|e| file_failed("sync", &dir, e))
}

/// Appending through the shared-memory ring, which lets records be acknowledged before they are written.
///
/// Records that [`Appender::ring_takes`] accepts are added to the batch, copied with [`Appender::keep_in_ring`], and
/// written later by a pipelined write. Other records wait until [`Appender::unwritten`] is 0 and go through
/// [`Appender::write`]. So acknowledged records never depend on a segment roll, which can fail for lack of space.
impl<I: Io> Appender<I> {
    pub fn attach_ring(&mut self, ring: Ring) {
        self.ring = Some(ring);
    }

    pub fn has_ring(&self) -> bool {
        self.ring.is_some()
    }

    /// Detaches and returns the ring, but only if all of its bytes are durable in the log.
    pub fn detach_ring(&mut self) -> Option<Ring> {
        let durable = self.shared.durable.get();
        self.ring.take_if(|ring| ring.end <= durable)
    }

    /// Whether records of `bytes` in total can be acknowledged from the shared-memory ring. They must fit in both the
    /// ring and the active segment.
    pub fn ring_takes(&self, bytes: usize) -> bool {
        let (Some(ring), Some(Filling { batch, .. })) = (&self.ring, &self.filling) else { return false };
        let written = self.shared.written.get();
        let end = batch.end() + bytes as u64;
        let segment = self.shared.start_of(written);
        let in_segment = written > segment && end + BLANK_BYTES_MIN as u64 <= segment + self.shared.segment_bytes;
        let in_ring = end - written + BLOCK <= ring.capacity() || (bug(Bug::RingOverrun) && bytes as u64 <= BLOCK);
        in_segment && in_ring && self.to_zero.is_empty() && self.shared.poisoned.get().is_none()
    }

    /// Copies the records added to the batch since the last call into the shared-memory ring, where they survive a
    /// process kill. Returns their commit log range, or `None` if there are none.
    pub fn keep_in_ring(&mut self) -> Option<Written> {
        let (ring, Filling { batch, .. }) = (self.ring.as_mut()?, self.filling.as_ref()?);
        if batch.placed() == 0 || batch.end() == ring.end {
            return None;
        }
        if ring.end < batch.kept_to() {
            ring.begin_at(batch.kept_to() - batch.tail().len() as u64, batch.tail());
        }
        let from = PhyOffset(ring.end);
        ring.append(batch.bytes_from(from.0));
        Some(Written { from, to: PhyOffset(ring.end), durable: false })
    }

    /// Returns the number of acknowledged bytes that are in the ring but not yet written to the log, including writes
    /// in flight.
    pub fn unwritten(&self) -> u64 {
        self.ring.as_ref().map_or(0, |ring| ring.end.saturating_sub(self.shared.written.get()))
    }

    /// Frees the shared-memory ring up to log offset `to` once the disk write has succeeded. The records are already
    /// acknowledged and cannot be rejected, so any failure, even a full disk, disables writes. The next startup then
    /// replays them from the ring.
    pub(super) fn finish_ring_write(&mut self, to: u64, failed: bool) {
        let Some(ring) = self.ring.as_mut().filter(|ring| to <= ring.end) else { return };
        if !failed || bug(Bug::RingDroppedAtFailedWrite) {
            ring.release(to);
        }
        if failed && self.shared.poisoned.get().is_none() {
            self.shared.poisoned.set(Some(("write", PhyOffset(self.shared.written.get()))));
        }
    }
}
