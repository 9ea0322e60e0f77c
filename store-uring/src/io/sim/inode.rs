//! One file of the simulated disk: its sectors as readers see them, their durable contents, and the versions in
//! between.
use super::SECTOR;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::rc::Rc;

/// Number of unsynced versions kept per sector. Any of them may survive a power failure.
const VERSIONS_MAX: usize = 4;

pub(super) type Sector = Rc<[u8; SECTOR]>;

#[derive(Clone, Default)]
pub(super) struct Inode {
    pub(super) live: HashMap<u64, Sector>,
    durable: HashMap<u64, Sector>,
    /// Versions written since the last sync, oldest first.
    pending: BTreeMap<u64, Vec<Sector>>,
    pub(super) bytes: u64,
    durable_bytes: u64,
    /// Bytes preallocated from the start of the file.
    pub(super) allocated: u64,
    pub(super) modified_ms: i64,
    /// Sectors whose reads fail with `EIO` until they are overwritten.
    unreadable: BTreeSet<u64>,
    /// Whether a failed sync left sectors that readers see, but that later syncs will skip.
    forgotten: bool,
    /// Whether the file has been written with direct I/O.
    direct: bool,
}

impl Inode {
    fn put(&mut self, sector: u64, data: Sector) {
        self.unreadable.remove(&sector);
        self.live.insert(sector, data.clone());
        let versions = self.pending.entry(sector).or_default();
        if versions.len() == VERSIONS_MAX {
            versions.remove(0);
        }
        versions.push(data);
    }
    /// Overwrites part of a sector, starting at byte `at` within it.
    pub(super) fn patch(&mut self, sector: u64, at: usize, bytes: &[u8]) {
        let mut data = self.live.get(&sector).map_or([0; SECTOR], |s| **s);
        data[at..at + bytes.len()].copy_from_slice(bytes);
        self.put(sector, Rc::new(data));
    }
    /// Flips one bit in both the visible and the durable contents.
    pub(super) fn flip(&mut self, at: u64, bit: u8) {
        let (sector, off) = (at / SECTOR as u64, (at % SECTOR as u64) as usize);
        let mut data = self.live.get(&sector).map_or([0; SECTOR], |s| **s);
        data[off] ^= 1 << (bit % 8);
        let data = Rc::new(data);
        self.live.insert(sector, data.clone());
        self.pending.remove(&sector);
        self.durable.insert(sector, data);
    }
    pub(super) fn set_len(&mut self, bytes: u64) {
        if bytes < self.bytes {
            let first = bytes / SECTOR as u64;
            let cut = (bytes % SECTOR as u64) as usize;
            let mut behind: Vec<u64> = self.live.keys().copied().filter(|s| *s >= first).collect();
            behind.sort_unstable();
            for sector in behind {
                let keep = if sector == first { cut } else { 0 };
                self.patch(sector, keep, &[0; SECTOR][keep..]);
                if keep == 0 {
                    self.live.remove(&sector);
                }
            }
            self.unreadable.retain(|s| *s < first);
            self.allocated = self.allocated.min(bytes.next_multiple_of(SECTOR as u64));
        }
        self.bytes = bytes;
    }
    pub(super) fn make_durable(&mut self) {
        for (sector, versions) in std::mem::take(&mut self.pending) {
            if let Some(last) = versions.last() {
                self.durable.insert(sector, last.clone());
            }
        }
        self.durable_bytes = self.bytes;
    }
    /// Like `make_durable`, but only for the given sectors.
    pub(super) fn make_range_durable(&mut self, sectors: std::ops::Range<u64>) {
        let versions: Vec<u64> = self.pending.range(sectors).map(|(sector, _)| *sector).collect();
        for sector in versions {
            if let Some(last) = self.pending.remove(&sector).and_then(|versions| versions.last().cloned()) {
                self.durable.insert(sector, last);
            }
        }
        self.durable_bytes = self.bytes;
    }
    /// Models a failed sync: writes since the last sync will not become durable unless they are repeated.
    pub(super) fn forget_pending(&mut self) {
        self.forgotten |= !self.pending.is_empty();
        self.pending.clear();
    }
    /// Models a process restart. Direct writes whose sync failed become pending again, because they reached the device,
    /// and a later flush covers all earlier writes (NVMe base specification, Flush). Buffered writes stay lost, because
    /// the kernel has marked their pages clean.
    pub(super) fn restart_process(&mut self) {
        if !self.forgotten || !self.direct {
            return;
        }
        for (sector, data) in &self.live {
            if self.durable.get(sector).is_none_or(|old| old != data) {
                self.pending.entry(*sector).or_insert_with(|| vec![data.clone()]);
            }
        }
        self.forgotten = false;
    }
    pub(super) fn written_direct(&mut self) {
        self.direct = true;
    }
    /// Returns the disk space used in bytes: the preallocated range plus the sectors written beyond it.
    pub(super) fn used(&self) -> u64 {
        let behind = self.live.keys().filter(|s| **s * SECTOR as u64 >= self.allocated).count() as u64;
        self.allocated + behind * SECTOR as u64
    }
    pub(super) fn read(&self, at: u64, out: &mut [u8]) {
        let mut done = 0;
        while done < out.len() {
            let pos = at + done as u64;
            let (sector, off) = (pos / SECTOR as u64, (pos % SECTOR as u64) as usize);
            let n = (SECTOR - off).min(out.len() - done);
            if let Some(data) = self.live.get(&sector) {
                out[done..done + n].copy_from_slice(&data[off..off + n]);
            }
            done += n;
        }
    }
    pub(super) fn make_unreadable(&mut self, sectors: impl IntoIterator<Item = u64>) {
        self.unreadable.extend(sectors);
    }
    /// EIO when a sector of the range cannot be read.
    pub(super) fn check_readable(&self, at: u64, bytes: usize) -> io::Result<()> {
        let end = (at + bytes as u64).div_ceil(SECTOR as u64);
        match self.unreadable.range(at / SECTOR as u64..end).next() {
            Some(_) if bytes > 0 => Err(eio()),
            _ => Ok(()),
        }
    }
    /// Simulates a power failure: each unsynced sector keeps a random one of its versions, and the length is either the
    /// old or the new one.
    pub(super) fn cut_power(&mut self, random: &mut impl FnMut() -> u64) {
        for (sector, versions) in std::mem::take(&mut self.pending) {
            let pick = random() as usize % (versions.len() + 1);
            if pick > 0 {
                self.durable.insert(sector, versions[pick - 1].clone());
            }
        }
        if self.bytes != self.durable_bytes && random().is_multiple_of(2) {
            self.durable_bytes = self.bytes;
        }
        self.bytes = self.durable_bytes;
        let end = self.bytes.div_ceil(SECTOR as u64);
        self.durable.retain(|s, _| *s < end);
        let tail = (self.bytes % SECTOR as u64) as usize;
        if tail > 0
            && let Some(last) = self.durable.get_mut(&(end - 1))
        {
            Rc::make_mut(last)[tail..].fill(0);
        }
        self.live = self.durable.clone();
        self.forgotten = false;
        self.allocated = self.allocated.min(end * SECTOR as u64);
    }
    /// Whether the file would survive a power failure unchanged.
    pub(super) fn is_durable(&self) -> bool {
        self.pending.is_empty() && self.bytes == self.durable_bytes && !self.forgotten
    }
}

pub(super) fn eio() -> io::Error {
    io::Error::from_raw_os_error(libc::EIO)
}
