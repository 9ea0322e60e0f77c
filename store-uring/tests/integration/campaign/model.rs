//! The reference model: what was sent and how much of it was acknowledged. It is independent of the disk.
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use uringmq_proto::queue_entry::Entry;

pub(crate) const TABLES: usize = 2;

/// A topic name and queue id.
pub(crate) type QueueId = (String, u32);

/// A record that was given to the appender, with the offsets assigned to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Sent {
    pub phy: u64,
    pub bytes: Vec<u8>,
    /// The record's queue and queue offset; `None` for a prepared transaction record.
    pub at: Option<(QueueId, u64)>,
    /// The light queues that the record is also dispatched to, with its offset in each.
    pub lights: Vec<(QueueId, u64)>,
    pub tags_code: i64,
    /// Number of messages in the record.
    pub count: u16,
    /// The store time if the record is in a batch queue; otherwise 0.
    pub stored_ms: i64,
    pub key: String,
    pub topic: String,
}

impl Sent {
    pub(crate) fn entry(&self) -> Entry {
        use uringmq_proto::types::PhyOffset;
        let plain = Entry::new(PhyOffset(self.phy), self.bytes.len() as u32, self.tags_code);
        let base = self.at.as_ref().map_or(0, |(_, at)| *at);
        Entry { base, count: self.count, stored_ms: self.stored_ms, ..plain }
    }
    /// Returns the record's expected entry at offset `at` of a light queue.
    fn light_entry(&self, at: u64) -> Entry {
        Entry { base: at, count: 1, stored_ms: 0, ..self.entry() }
    }
}

/// The expected state of a JSON table, whose saves are numbered from 1.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Table {
    /// Version of the last successful save; `tried` is that of the last attempt. 0 means none.
    pub saved: u64,
    pub tried: u64,
    /// The backup holds this version or a later one. If 0, there may be no backup.
    pub kept: u64,
    /// The file of this table that is currently corrupted by a bit flip, if any.
    pub corrupted: Option<Part>,
}

/// One of a table's three files: the table itself, its backup or its checksum file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Main,
    Backup,
    Checksum,
}

impl Table {
    /// Records that the last attempted save succeeded. `kept` is whether the previous version became the backup, which
    /// does not happen if it was corrupt or unreadable.
    pub(crate) fn saved_now(&mut self, kept: bool) {
        if kept {
            self.kept = self.saved;
        }
        self.saved = self.tried;
        self.corrupted = self.corrupted.filter(|part| *part == Part::Backup && !kept);
    }
    /// Returns the versions that loading the table may correctly yield.
    pub(crate) fn valid_versions(&self) -> std::ops::RangeInclusive<u64> {
        let least = if self.corrupted == Some(Part::Main) { self.kept } else { self.saved };
        least..=self.tried
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Model {
    /// All records in log order, excluding rejected ones. The last ones may be unacknowledged.
    pub log: Vec<Rc<Sent>>,
    /// Number of records acknowledged as written, which must survive a kill. The first `durable` records must also
    /// survive a power failure.
    pub written: usize,
    pub durable: usize,
    /// A lower bound for the durable checkpoint's offset. If a later checkpoint's sync failed, that one may still be
    /// read from the page cache.
    pub checkpointed: u64,
    /// Retention may have deleted the log below this offset.
    pub floor: u64,
    pub tables: [Table; TABLES],
    /// A topic whose deletion has started but is not acknowledged, so its queues are not checked.
    pub deleting: Option<String>,
    /// Commit log offsets of the records that were corrupted on disk.
    pub bad: BTreeSet<u64>,
    /// For each deleted topic, the length of `log` at its deletion. The topic's earlier records belong to no queue.
    pub deleted: BTreeMap<String, usize>,
}

impl Model {
    /// Keeps only the first `count` records, which recovery found, and marks them durable.
    pub(crate) fn found(&mut self, count: usize) {
        self.log.truncate(count);
        (self.written, self.durable) = (count, count);
    }
    /// Marks the records that end at or before offset `end` as written.
    pub(crate) fn written_to(&mut self, end: u64) {
        let behind = self.log.iter().rev().take_while(|sent| sent.phy + sent.bytes.len() as u64 > end).count();
        self.written = self.log.len() - behind;
    }
    pub(crate) fn all_written(&mut self) {
        self.written = self.log.len();
    }
    pub(crate) fn all_durable(&mut self) {
        self.durable = self.written;
    }
    /// Drops the records of a rejected batch.
    pub(crate) fn refused(&mut self) {
        self.log.truncate(self.written);
    }
    /// Whether the topic of the n-th record was deleted since.
    pub(crate) fn is_deleted(&self, n: usize) -> bool {
        self.deleted.get(&self.log[n].topic).is_some_and(|older| n < *older)
    }
    /// The next offset of a queue.
    pub(crate) fn next(&self, id: &QueueId) -> u64 {
        let mut lights = self.log.iter().rev().flat_map(|sent| &sent.lights);
        if let Some((_, at)) = lights.find(|(of, _)| of == id) {
            return at + 1;
        }
        let alive = self.log.iter().enumerate().rev().filter(|(n, _)| !self.is_deleted(*n));
        let placed = alive.filter_map(|(_, sent)| Some((sent.at.as_ref()?, sent.count)));
        let mut of_queue = placed.filter(|((of, _), _)| of == id);
        of_queue.next().map_or(0, |((_, at), count)| at + count as u64)
    }
    /// Returns the expected entries of each queue, given the first `count` records.
    pub(crate) fn queues(&self, count: usize) -> BTreeMap<QueueId, Vec<Entry>> {
        let mut queues: BTreeMap<QueueId, Vec<Entry>> = BTreeMap::new();
        for (n, sent) in self.log[..count].iter().enumerate() {
            // Deleting a topic does not remove its records from light queues.
            for (id, at) in &sent.lights {
                let entries = queues.entry(id.clone()).or_default();
                assert_eq!(entries.len() as u64, *at, "{id:?}: placed with a gap or twice");
                entries.push(sent.light_entry(*at));
            }
            if let Some((id, at)) = &sent.at
                && !self.is_deleted(n)
            {
                let entries = queues.entry(id.clone()).or_default();
                let next = entries.last().map_or(0, Entry::end);
                assert_eq!(next, *at, "{id:?}: placed with a gap or twice");
                entries.push(sent.entry());
            }
        }
        queues
    }
}
