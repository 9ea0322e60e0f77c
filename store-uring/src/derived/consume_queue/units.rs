//! Access to the extension units ([`super::extension`]) of a queue's entries. While an entry is in memory, its unit is
//! kept in memory by slot. Afterwards the unit is read from the files by address.
use super::extension::{Extension, ExtensionConfig, Read, Unit};
use super::{Appended, CHUNK_ENTRIES, ConsumeQueue, State};
use crate::StoreError;
use crate::io::{File, Io};
use uringmq_proto::queue_entry::{ENTRY_BYTES, Entry, QueueType};
use uringmq_proto::types::QueueOffset;

impl<F: File> State<F> {
    pub(super) fn trim_units(&mut self) {
        let from = self.recent_from();
        while self.units.front().is_some_and(|(slot, _)| *slot < from) {
            self.units.pop_front();
        }
    }
    pub(super) fn unit(&self, slot: u64) -> Option<&Unit> {
        let found = self.units.binary_search_by_key(&slot, |(slot, _)| *slot).ok()?;
        Some(&self.units[found].1)
    }
    /// Yields the extension units not yet written to the files, each with its entry's slot number, for the slots below
    /// `to`.
    fn unplaced(&self, to: u64) -> impl Iterator<Item = (u64, &Unit)> {
        let from = self.recent_from();
        let waits = move |slot: u64| self.recent[(slot - from) as usize].unit == 0;
        let units = self.units.iter().skip_while(move |(slot, _)| *slot < self.written);
        units.take_while(move |(slot, _)| *slot < to).filter(move |(slot, _)| waits(*slot)).map(|(slot, u)| (*slot, u))
    }
}

impl<I: Io> ConsumeQueue<I> {
    /// Attaches the queue's extension files. Call it before the first read.
    pub(crate) fn extended(mut self, config: ExtensionConfig) -> Self {
        assert!(self.form == QueueType::Plain, "a batch queue has no extension");
        self.extension = Some(Extension::new(self.io.clone(), config));
        self
    }
    /// Whether new entries should be appended with extension units (`enableConsumeQueueExt`).
    pub fn makes_units(&self) -> bool {
        self.extension.as_ref().is_some_and(|extension| extension.config.writes)
    }
    /// Like [`ConsumeQueue::append`], but also stores the entry's extension unit.
    pub fn append_with(&self, at: QueueOffset, entry: Entry, unit: Unit) -> Appended {
        assert!(self.makes_units(), "extension units require enableConsumeQueueExt");
        let appended = self.append(at, entry);
        if appended == Appended::Done {
            self.state.borrow_mut().units.push_back((at.0, unit));
        }
        appended
    }
    /// Writes the extension units of `count` entries starting at `from`, the first unflushed slot, and stores their
    /// addresses in the entries.
    pub(super) async fn place_units(&self, from: u64, count: u64) -> Result<(), StoreError> {
        let Some(extension) = &self.extension else { return Ok(()) };
        let to = from + count;
        if self.state.borrow().unplaced(to).next().is_none() {
            return Ok(());
        }
        if !extension.has_begun() {
            let last = self.newest_address(from).await?;
            extension.begin(last).await?;
        }
        let (slots, plan) = {
            let s = self.state.borrow();
            let slots: Vec<u64> = s.unplaced(to).map(|(slot, _)| slot).collect();
            (slots, extension.plan(s.unplaced(to).map(|(_, unit)| unit)))
        };
        extension.write(&plan).await?;
        let mut s = self.state.borrow_mut();
        let recent_from = s.recent_from();
        for (slot, address) in slots.into_iter().zip(&plan.addresses) {
            s.recent[(slot - recent_from) as usize].unit = address.unwrap_or(0);
        }
        Ok(())
    }
    /// Returns the newest unit address in the entries before slot `from`, which must all be flushed. Searches only the
    /// last `CHUNK_ENTRIES` entries, which normally span at most two files.
    async fn newest_address(&self, from: u64) -> Result<Option<i64>, StoreError> {
        let low = self.state.borrow().min.max(from.saturating_sub(CHUNK_ENTRIES));
        let mut to = from;
        while to > low {
            let first = low.max(self.file_of(to - 1).start);
            let bytes = self.stored(first..to).await?;
            let entries = bytes.as_chunks::<ENTRY_BYTES>().0.iter().rev().filter_map(|entry| Entry::decode(entry));
            if let Some(entry) = entries.into_iter().find(|entry| entry.unit != 0) {
                return Ok(Some(entry.unit));
            }
            to = first;
        }
        Ok(None)
    }
    /// Replaces extension addresses in `entries` with the real tag codes, using only cached units. Returns false on a
    /// cache miss. An entry whose address holds no valid unit is left unchanged.
    pub(super) fn resolve_hot(&self, entries: &mut [Entry]) -> bool {
        let Some(extension) = &self.extension else { return true };
        entries.iter_mut().filter(|entry| entry.tags().is_none()).all(|entry| take_tags(extension, entry))
    }
    /// Like `resolve_hot`, but reads the extension files on a cache miss.
    pub(super) async fn resolve(&self, entries: &mut [Entry]) -> Result<(), StoreError> {
        let Some(extension) = &self.extension else { return Ok(()) };
        for entry in entries.iter_mut().filter(|entry| entry.tags().is_none()) {
            if !take_tags(extension, entry) {
                extension.load(entry.unit).await?;
                take_tags(extension, entry);
            }
        }
        Ok(())
    }
    /// Calls `each` with the index, store time (ms) and filter bitmap of every entry that has an extension unit.
    /// `entries` must have just been read. Returns false if a unit is not in memory.
    pub fn units_hot(&self, entries: &[Entry], mut each: impl FnMut(usize, i64, &[u8])) -> bool {
        (0..entries.len()).all(|index| self.look_at(entries, index, &mut each))
    }
    /// Like `units_hot`, but reads the extension files on a cache miss.
    ///
    /// # Errors
    /// Fails if a read fails, except for a media error, which is treated as a missing unit.
    pub async fn units(&self, entries: &[Entry], mut each: impl FnMut(usize, i64, &[u8])) -> Result<(), StoreError> {
        for (index, entry) in entries.iter().enumerate() {
            if let (false, Some(extension)) = (self.look_at(entries, index, &mut each), &self.extension) {
                extension.load(entry.unit).await?;
                self.look_at(entries, index, &mut each);
            }
        }
        Ok(())
    }
    /// Calls `each` with the extension unit of `entries[index]`, if it has one. Returns false if the unit must first be
    /// read from disk.
    fn look_at(&self, entries: &[Entry], index: usize, each: &mut impl FnMut(usize, i64, &[u8])) -> bool {
        let entry = &entries[index];
        if let Some(unit) = self.state.borrow().unit(entry.base) {
            each(index, unit.stored_ms, &unit.map);
            return true;
        }
        if entry.unit == 0 {
            return true;
        }
        let Some(extension) = &self.extension else { return true };
        let seen = extension.look(entry.unit, |read| {
            if let Read::Unit { stored_ms, map, .. } = read {
                each(index, stored_ms, map);
            }
        });
        seen.is_some()
    }
}

/// Copies the tag code from the entry's extension unit into the entry. Returns false if the unit is not cached.
fn take_tags<I: Io>(extension: &Extension<I>, entry: &mut Entry) -> bool {
    let seen = extension.look(entry.unit, |read| match read {
        Read::Unit { tags_code, .. } => Some(tags_code),
        Read::None | Read::Cut => None,
    });
    if let Some(Some(tags_code)) = seen {
        entry.tags_code = tags_code;
    }
    seen.is_some()
}
