//! Checks the consume queues against the commit log. Every record must have its entry, and every entry its record.
use crate::store::ToolError;
use crate::store::check::units::Units;
use crate::store::compacted::LogStarts;
use crate::store::files::{SegmentFiles, data_from, file_name, has_light_queues, names, read_at, topic_forms};
use crate::store::report::{Fault, Report};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::{Path, PathBuf};
use uringmq_proto::names::SCHEDULE_TOPIC;
use uringmq_proto::queue_entry::{Entry, QueueType};
use uringmq_proto::store_files;
use uringmq_proto::types::PhyOffset;
use uringmq_store::EXTENSION_DIR;
use uringmq_store::derived::consume_queue::extension::place_of;
use uringmq_store::derived::dispatch::{self, Dispatch};
use uringmq_store::state::journal;

/// The number of entries per read while comparing a queue with the log.
const WINDOW: u64 = 204;
/// The number of entries per read while scanning a whole queue file.
const WIDE_WINDOW: u64 = 16 * 1024;
/// The maximum number of faults buffered per queue until it is known whether the topic was deleted and recreated.
const KEPT_MAX: usize = 100;

pub(super) struct Queues {
    root: PathBuf,
    log_min: u64,
    settled_below: u64,
    /// The topic names in `topics.json`, or `None` if the file cannot be read.
    topics: Option<HashSet<String>>,
    /// The last deletion of each topic that exists again. Its earlier records are in no queue, even after an undelete.
    deleted: HashMap<String, u64>,
    /// Topics whose queues are batch queues.
    batch: HashSet<String>,
    /// Whether the store has light queues (LMQ).
    lights: bool,
    by_topic: BTreeMap<String, HashMap<u32, Queue>>,
}

struct Queue {
    form: QueueType,
    /// The queue's directory, relative to the store root.
    dir: String,
    files: SegmentFiles,
    /// The reader of the queue's `consumequeue_ext` files. `None` for a batch queue.
    units: Option<Units>,
    /// The slot of the first entry in the read buffer `window`.
    window_from: u64,
    window: Vec<u8>,
    first: Option<u64>,
    next: u64,
    /// `first_slot..next_slot` are the positions of the entries for the queue offsets `first..next`. A slot differs
    /// from the queue offset only in a batch queue.
    first_slot: u64,
    next_slot: u64,
    /// The current run of missing entries: first queue offset, end queue offset, and the commit log offset and slot of
    /// the first missing entry.
    absent: Option<(u64, u64, u64, u64)>,
    /// Buffered faults, each with its record's commit log offset. They are discarded if the queue offsets restart at 0.
    found: Vec<(u64, Fault)>,
    records: u64,
    /// The end of the entries whose records have left the log.
    expired_to: u64,
}

impl Queue {
    fn open(root: &Path, form: QueueType, topic: &str, queue: u32) -> Result<Queue, ToolError> {
        let dir = format!("{}/{topic}/{queue}", form.dir());
        let files = SegmentFiles::list(&root.join(&dir))?;
        let slot = files.first().div_ceil(form.entry_bytes() as u64);
        Ok(Queue {
            form,
            first_slot: slot,
            next_slot: slot,
            dir,
            files,
            units: (form == QueueType::Plain).then(|| Units::open(root, topic, queue)).transpose()?,
            window_from: 0,
            window: Vec::new(),
            first: None,
            next: 0,
            absent: None,
            found: Vec::new(),
            records: 0,
            expired_to: 0,
        })
    }

    fn entry_bytes(&self) -> u64 {
        self.form.entry_bytes() as u64
    }

    /// Returns the raw entry in slot `at`, or `None` if no file contains that slot. Reads `window` entries at a time.
    fn entry(&mut self, at: u64, window: u64) -> Result<Option<Vec<u8>>, ToolError> {
        let size = self.entry_bytes();
        let have = self.window.len() as u64 / size;
        if at < self.window_from || at >= self.window_from + have {
            let Some(part) = self.files.part_of(at * size) else { return Ok(None) };
            let count = window.min((part.end() - at * size) / size);
            self.window.resize((count * size) as usize, 0);
            let (path, mut file) = self.files.open(part)?;
            let read = read_at(&mut file, at * size - part.start, &mut self.window);
            let read = read.map_err(ToolError::io("read", &path))?;
            self.window.truncate(read - read % size as usize);
            self.window_from = at;
        }
        let from = ((at - self.window_from) * size) as usize;
        Ok(self.window.get(from..from + size as usize).map(<[u8]>::to_vec))
    }

    /// Returns how many entries from slot `at` on are surely empty. The read buffer must contain that slot.
    fn empty_from(&self, at: u64) -> u64 {
        const ZEROS: [u8; 256] = [0; 256];
        let rest = &self.window[((at - self.window_from) * self.entry_bytes()) as usize..];
        let zeros = rest.chunks(ZEROS.len()).take_while(|chunk| **chunk == ZEROS[..chunk.len()]);
        zeros.map(|chunk| chunk.len() as u64).sum::<u64>() / self.entry_bytes()
    }

    /// Returns the slot that holds, or would hold, the entry for a queue offset.
    fn slot_of(&mut self, offset: u64) -> Result<u64, ToolError> {
        if self.form == QueueType::Plain {
            return Ok(offset);
        }
        let mut slot = self.next_slot;
        // Skip earlier entries. They point into deleted log segments, or to no record.
        while let Some(bytes) = self.entry(slot, WIDE_WINDOW)?
            && self.form.decode(slot, &bytes).is_some_and(|entry| entry.end() <= offset)
        {
            slot += 1;
        }
        Ok(slot)
    }

    /// Returns how many queue offsets a record occupies in this queue.
    fn messages(&self, d: &Dispatch<'_>) -> u64 {
        if self.form == QueueType::Batch { d.messages() as u64 } else { 1 }
    }

    /// Creates a fault located at the file and byte of slot `at`.
    fn fault(&self, at: u64, what: String) -> Fault {
        let byte = at * self.entry_bytes();
        let named = self.files.part_of(byte).map(|part| part.start);
        match named.or_else(|| byte.checked_rem(self.files.file_bytes).map(|within| byte - within)) {
            Some(start) => Fault { file: format!("{}/{}", self.dir, file_name(start)), at: byte - start, what },
            None => Fault { file: self.dir.clone(), at: byte, what },
        }
    }

    fn keep(&mut self, phy: u64, fault: Fault) {
        if self.found.len() < KEPT_MAX {
            self.found.push((phy, fault));
        }
    }

    /// Ends the current run of missing entries and records it as one fault.
    fn settle_absent(&mut self) {
        if let Some((from, to, phy, slot)) = self.absent.take() {
            let what = match to - from {
                1 => format!("no entry for queue offset {from}, whose record is in the log at {phy}"),
                _ => format!(
                    "no entries for queue offsets {from} to {}, whose records are in the log from {phy} on",
                    to - 1
                ),
            };
            let fault = self.fault(slot, what);
            self.keep(phy, fault);
        }
    }

    /// Compares a record with its consume queue entry. Records must be passed in queue offset order.
    fn compare(&mut self, d: &Dispatch<'_>) -> Result<(), ToolError> {
        let at = d.queue_offset;
        let slot = self.slot_of(at)?;
        let bytes = self.entry(slot, WINDOW)?;
        let entry = bytes.as_ref().and_then(|bytes| self.form.decode(slot, bytes)).filter(|entry| entry.base <= at);
        let Some(entry) = entry else {
            let end = at + self.messages(d);
            match (&mut self.absent, bytes.as_deref()) {
                (Some((_, to, ..)), None | Some([0, ..])) if *to == at => *to = end,
                _ => {
                    self.settle_absent();
                    self.absent = Some((at, end, d.phy.0, slot));
                }
            }
            return Ok(());
        };
        self.settle_absent();
        if self.next_slot == self.first_slot {
            self.first_slot = slot;
        }
        self.next_slot = slot + 1;
        let expected = d.entry(self.form);
        let numbers = |e: &Entry| (e.count, e.stored_ms);
        if self.form == QueueType::Batch && (entry.base != at || numbers(&entry) != numbers(&expected)) {
            let shown = |e: &Entry, base| format!("{} messages from {base} on, stored at {} ms", e.count, e.stored_ms);
            let what = format!(
                "entry of queue offset {at} says {}; its record says {}",
                shown(&entry, entry.base),
                shown(&expected, at)
            );
            let fault = self.fault(slot, what);
            self.keep(d.phy.0, fault);
        }
        let mut entry = entry;
        if let (None, Some(units)) = (entry.tags(), &mut self.units) {
            match units.unit(entry.unit)? {
                Some((tags_code, stored_ms)) if stored_ms == d.store_timestamp_ms => entry.tags_code = tags_code,
                found => {
                    let dir = self.dir.replacen(QueueType::Plain.dir(), EXTENSION_DIR, 1);
                    let place = place_of(entry.unit);
                    let what = match found {
                        Some((_, ms)) => {
                            format!("points to a unit of {dir} at {place} with a different store time, {ms} ms")
                        }
                        None => format!("points to {dir} at {place}, where no unit exists"),
                    };
                    let fault = self.fault(slot, format!("entry of queue offset {at} {what}"));
                    self.keep(d.phy.0, fault);
                }
            }
        }
        let tags_right = entry.tags().is_none_or(|tags| tags == d.tags_code) || d.topic == SCHEDULE_TOPIC;
        if entry.phy != d.phy || entry.bytes != d.bytes || !tags_right {
            let shown = |phy: PhyOffset, bytes, tags| format!("offset {phy}, {bytes} bytes, tagsCode {tags}");
            let what = format!(
                "entry of queue offset {at} says {}; its record says {}",
                shown(entry.phy, entry.bytes, entry.tags_code),
                shown(d.phy, d.bytes, d.tags_code)
            );
            let fault = self.fault(slot, what);
            self.keep(d.phy.0, fault);
        }
        Ok(())
    }
}

type DeletedTopics = journal::rows::Versioned<BTreeMap<String, u64>>;

impl Queues {
    pub(super) fn open(root: &Path, log_min: u64, settled_below: u64, report: &mut Report) -> Result<Self, ToolError> {
        let forms = topic_forms(root)?;
        let topics: Option<HashSet<String>> = forms.as_ref().map(|forms| forms.keys().cloned().collect());
        if topics.is_none() {
            report.remark("config/topics.json: missing or not readable".to_owned());
        }
        let mut batch: HashSet<String> = names(&root.join(QueueType::Batch.dir()))?.into_iter().collect();
        batch.extend(forms.into_iter().flatten().filter(|(_, form)| *form == QueueType::Batch).map(|(name, _)| name));
        let lights = has_light_queues(root)?;
        let deleted = std::fs::read(store_files::DELETED_TOPICS.path(root)).unwrap_or_default();
        let mut deleted = DeletedTopics::parse(&deleted).unwrap_or_default();
        deleted.apply(&std::fs::read(journal::path::<DeletedTopics>(root)).unwrap_or_default());
        let mut deleted: HashMap<String, u64> = deleted.rows.into_iter().collect();
        deleted.retain(|name, _| topics.as_ref().is_some_and(|known| known.contains(name)));
        let by_topic = BTreeMap::new();
        let mut queues =
            Queues { root: root.to_owned(), log_min, settled_below, topics, deleted, batch, lights, by_topic };
        for kind in QueueType::ALL.map(QueueType::dir) {
            for topic in names(&root.join(kind))? {
                for name in names(&root.join(kind).join(&topic))? {
                    match name.parse::<u32>().ok().filter(|n| n.to_string() == name) {
                        Some(_) if kind != queues.form(&topic).dir() => {
                            report.remark(format!("{kind}/{topic}/{name}: does not match the topic's queue.type"));
                        }
                        Some(queue) => queues.add(&topic, queue, report)?,
                        None => report.remark(format!("{kind}/{topic}/{name}: not a valid queue id")),
                    }
                }
            }
        }
        queues.compare_lengths(report);
        Ok(queues)
    }

    fn form(&self, topic: &str) -> QueueType {
        if self.batch.contains(topic) { QueueType::Batch } else { QueueType::Plain }
    }

    /// Checks that all consume queue files of the same kind (plain or batch) have the same size.
    fn compare_lengths(&mut self, report: &mut Report) {
        for form in QueueType::ALL {
            self.compare_lengths_of(form, report);
        }
    }

    fn compare_lengths_of(&mut self, form: QueueType, report: &mut Report) {
        let mut lengths: BTreeMap<u64, usize> = BTreeMap::new();
        let queues = || self.by_topic.values().flat_map(HashMap::values).filter(|q| q.form == form);
        queues().filter(|q| q.files.file_bytes > 0).for_each(|q| *lengths.entry(q.files.file_bytes).or_default() += 1);
        let Some((usual, _)) = lengths.into_iter().max_by_key(|(_, count)| *count) else { return };
        for queue in self.by_topic.values_mut().flat_map(HashMap::values_mut).filter(|q| q.form == form) {
            for part in
                queue.files.parts.iter().filter(|part| part.bytes != usual && part.bytes == queue.files.file_bytes)
            {
                let what = format!("has {} bytes, but the files of other queues have {usual}", part.bytes);
                report.fault(Fault { file: format!("{}/{}", queue.dir, file_name(part.start)), at: 0, what });
            }
            queue.files.file_bytes = usual;
        }
    }

    fn add(&mut self, topic: &str, queue: u32, report: &mut Report) -> Result<(), ToolError> {
        let opened = Queue::open(&self.root, self.form(topic), topic, queue)?;
        for (name, what) in &opened.files.faults {
            report.fault(Fault { file: format!("{}/{name}", opened.dir), at: 0, what: what.clone() });
        }
        if !self.by_topic.contains_key(topic) {
            self.by_topic.insert(topic.to_owned(), HashMap::new());
        }
        self.by_topic.get_mut(topic).expect("inserted above").insert(queue, opened);
        Ok(())
    }

    /// Checks the entries of the next log record, in its own queue and in any light queues.
    pub(super) fn take(&mut self, d: &Dispatch<'_>, report: &mut Report) -> Result<(), ToolError> {
        let mut lights = Vec::new();
        if self.lights {
            dispatch::for_each_light_queue(d, |light| lights.push(light));
        }
        self.take_one(d, report)?;
        lights.iter().try_for_each(|light| self.take_one(light, report))
    }

    /// Checks a record's queue offset and entry in one queue.
    fn take_one(&mut self, d: &Dispatch<'_>, report: &mut Report) -> Result<(), ToolError> {
        if !d.queued {
            return Ok(());
        }
        if !self.by_topic.get(d.topic).is_some_and(|queues| queues.contains_key(&d.queue)) {
            self.add(d.topic, d.queue, report)?;
        }
        let queue = self.by_topic.get_mut(d.topic).and_then(|queues| queues.get_mut(&d.queue)).expect("added above");
        let (at, phy) = (d.queue_offset, d.phy.0);
        queue.records += 1;
        if self.deleted.get(d.topic).is_some_and(|below| phy < *below) {
            queue.next = at + queue.messages(d);
            return Ok(());
        }
        if at < queue.next && (queue.first.is_some() || at == 0) {
            if at > 0 {
                let what = format!("the record at {phy} repeats queue offset {at}; expected {}", queue.next);
                let fault = queue.fault(queue.next_slot, what);
                queue.keep(phy, fault);
                return Ok(());
            }
            let (dir, next) = (&queue.dir, queue.next);
            report.remark(format!(
                "{dir}: queue offsets restart at the record at {phy}, after {next}: the topic was deleted and recreated"
            ));
            queue.found.clear();
            queue.absent = None;
            queue.first = None;
            queue.next_slot = queue.files.first().div_ceil(queue.entry_bytes());
            queue.first_slot = queue.next_slot;
        }
        if queue.first.is_none() {
            queue.first = Some(at);
            queue.next = at;
        }
        if at > queue.next {
            queue.settle_absent();
            let what = format!("no records in the log for queue offsets {} to {}", queue.next, at - 1);
            let fault = queue.fault(queue.next_slot, what);
            queue.keep(phy, fault);
        }
        queue.next = at + queue.messages(d);
        queue.compare(d)
    }

    /// Reports the buffered faults and checks the entries that no record matched. `end` is the end offset of the log.
    pub(super) fn finish(&mut self, end: u64, report: &mut Report) -> Result<LogStarts, ToolError> {
        let (log_min, settled_below) = (self.log_min, self.settled_below);
        let mut log_starts = LogStarts::new();
        for (topic, queues) in std::mem::take(&mut self.by_topic) {
            let gone = self.topics.as_ref().is_some_and(|known| !known.contains(&topic));
            let mut in_no_queue = 0;
            for (id, mut queue) in queues {
                if gone && queue.files.parts.is_empty() {
                    in_no_queue += queue.records;
                    continue;
                }
                report.queues += 1;
                report.queue_entries += queue.records;
                queue.settle_absent();
                for (phy, fault) in std::mem::take(&mut queue.found) {
                    report.found(phy >= settled_below, fault);
                }
                queue.rest(log_min, end, settled_below, report)?;
                let start = queue.first.unwrap_or(queue.expired_to);
                if start > 0 && !gone {
                    log_starts.insert((topic.clone(), id), start);
                }
            }
            if in_no_queue > 0 {
                report.remark(format!("{in_no_queue} records of deleted topic {topic} are in no consume queue"));
            }
        }
        Ok(log_starts)
    }
}

impl Queue {
    /// Checks the entries outside the range that log records matched. Each must be empty, a placeholder, or point below
    /// `log_min`.
    fn rest(&mut self, log_min: u64, end: u64, settled_below: u64, report: &mut Report) -> Result<(), ToolError> {
        let has = self.first.map(|first| match self.form {
            QueueType::Plain => first..self.next,
            QueueType::Batch => self.first_slot..self.next_slot,
        });
        let size = self.entry_bytes();
        for part in self.files.parts.clone() {
            let mut at = part.start.div_ceil(size);
            let to = part.end() / size;
            while at < to {
                if let Some(has) = has.as_ref().filter(|has| has.contains(&at)) {
                    at = has.end;
                    continue;
                }
                let (path, file) = self.files.open(part)?;
                let data = data_from(&file, at * size - part.start).map_err(ToolError::io("seek", &path))?;
                let Some(data) = data else { break };
                let data_at = ((part.start + data.start) / size).max(at);
                let data_to = (part.start + data.end.min(part.bytes)).div_ceil(size).max(data_at + 1);
                let upto = has.as_ref().map_or(to, |has| if at < has.start { has.start.min(to) } else { to });
                at = data_at.min(upto);
                let window_to = (at + WIDE_WINDOW).min(upto).min(data_to);
                while at < window_to {
                    let Some(bytes) = self.entry(at, window_to - at)? else { break };
                    let empty = self.empty_from(at);
                    if empty > 0 {
                        at = (at + empty).min(window_to);
                        continue;
                    }
                    match self.form.decode(at, &bytes) {
                        None if bytes.iter().all(|b| *b == 0) => {}
                        None => self.stray(at, "invalid entry".to_owned(), u64::MAX, settled_below, report),
                        Some(entry) if entry.phy.0 < log_min => self.expired_to = entry.end(),
                        Some(entry) if entry.is_hole() => {}
                        Some(entry) => {
                            let phy = entry.phy.0;
                            let place =
                                if phy >= end { "past the end of the log" } else { "where no matching record starts" };
                            let what = format!("entry of queue offset {} leads to offset {phy}, {place}", entry.base);
                            self.stray(at, what, phy, settled_below, report);
                        }
                    }
                    at += 1;
                }
                if at < window_to {
                    break;
                }
            }
        }
        Ok(())
    }

    fn stray(&self, at: u64, what: String, phy: u64, settled_below: u64, report: &mut Report) {
        report.found(phy >= settled_below && settled_below != u64::MAX, self.fault(at, what));
    }
}
