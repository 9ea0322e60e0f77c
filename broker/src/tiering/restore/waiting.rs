//! Selects the records for a restored store's commit log: timer, delayed, half and op messages and POP records that
//! were still pending at the time of the snapshot, and the records of compaction topics.
//!
//! Half messages, their op messages and POP records refer to each other by queue offset, so they keep their offsets.
//! Timer and delayed messages are renumbered from 0, because omitting the delivered ones would leave gaps.
//!
//! The restore passes every downloaded record to [`Waiting::offer`], in the old log's order, and then calls
//! [`Waiting::copy_to`]. An *op message* lists the offsets of half messages that are committed or rolled back. An
//! *orphan* is a record whose topic or group was deleted for good.
use super::new_log::NewLog;
use super::tables::Tables;
use super::{RestoreError, at};
use crate::delivery::pop;
use hashbrown::HashMap;
use std::fs::File;
use std::io::{BufRead, BufReader, BufWriter, Read, Seek, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use uringmq_broker_rules::timer::carried;
use uringmq_broker_rules::transaction::half::first_offset;
use uringmq_broker_rules::transaction::op::{op_body, op_properties};
use uringmq_proto::held::{self, Contents};
use uringmq_proto::message::{self, prop};
use uringmq_proto::names;
use uringmq_proto::record::{self, Found, Record};
use uringmq_proto::types::PhyOffset;

pub(super) struct Waiting<'t> {
    tables: &'t Tables,
    /// A temporary file of the candidate records. They cannot be copied in one pass, because `replaced_to` is known
    /// only after the last record.
    spool: BufWriter<File>,
    path: PathBuf,
    /// Timer messages before this offset of the old commit log are skipped: each was either delivered, or re-appended
    /// later in the log before retention deleted its segment.
    replaced_to: u64,
}

pub(super) fn parse(bytes: &[u8]) -> Option<Record<'_>> {
    if let Ok(Found::Record(record)) = record::parse(bytes, false) { Some(record) } else { None }
}

impl<'t> Waiting<'t> {
    pub(crate) fn new(tables: &'t Tables, spool: &Path) -> Result<Self, RestoreError> {
        let file = File::options().read(true).write(true).truncate(true).open(spool).map_err(at(spool))?;
        let replaced_to = tables.positions.unsettled.as_ref().map_or(0, |unsettled| unsettled.timers.replaced_to);
        Ok(Waiting { tables, spool: BufWriter::new(file), path: spool.to_owned(), replaced_to })
    }

    /// Adds the next record of the old commit log to the candidates, unless the snapshot shows it as already processed.
    pub(crate) fn offer(&mut self, bytes: &[u8]) -> Result<(), RestoreError> {
        let Some(record) = parse(bytes) else { return Ok(()) };
        if record.topic == names::WHEEL_TIMER_TOPIC {
            self.replaced_to = self.replaced_to.max(carried::source_of(&record).map_or(0, |source| source.0 + 1));
        }
        if self.is_finished(&record) { Ok(()) } else { self.spool.write_all(bytes).map_err(at(&self.path)) }
    }

    fn is_finished(&self, record: &Record<'_>) -> bool {
        let (positions, offset) = (&self.tables.positions, record.queue_offset as u64);
        if positions.unsettled.as_ref().is_some_and(|unsettled| unsettled.is_settled(record)) {
            return true;
        }
        let is_passed_by =
            |group| self.tables.offset(record.topic, record.queue_id, group).is_some_and(|next| offset < next);
        match record.topic {
            names::WHEEL_TIMER_TOPIC => positions.timers.is_some_and(|progress| progress.is_finished(record)),
            // Delay level `n` waits in queue `n - 1`.
            names::SCHEDULE_TOPIC => {
                positions.delays.iter().any(|(level, next)| *level as i32 == record.queue_id + 1 && offset < *next)
            }
            names::TRANS_HALF_TOPIC | names::TRANS_OP_HALF_TOPIC => is_passed_by(names::TRANS_CONSUMER),
            topic => topic.starts_with(names::REVIVE_LOG_PREFIX) && is_passed_by(pop::REVIVE_GROUP),
        }
    }

    /// The contents of the record's copy, or `None` if its topic or group was deleted for good. This must be decided
    /// during the restore, because the check compares commit log offsets, and the record's new offset lies after every
    /// deletion. A message that an undelete can bring back keeps its old offset in a property.
    fn contents_of_copy<'r>(&self, record: &Record<'r>) -> Option<Contents<'r>> {
        let table = &self.tables.generations;
        let phy = held::original_offset(record).unwrap_or(record.phy_offset as u64);
        let waits = names::is_system_topic(record.topic);
        let real_topic = if waits { message::property(record.properties, prop::REAL_TOPIC) } else { None };
        // A waiting message is *held*, neither delivered nor dropped, while the deletion of its topic can be undone.
        // Assume that no deletion is final. If one is, the broker drops the copy later.
        let is_final = |_: &str, _| false;
        let is_held = real_topic.is_some() && table.held_since(record.properties, phy, is_final).is_some();
        let mut contents = Contents::as_stored(record);
        if is_held && held::original_offset(record).is_none() {
            contents.properties = message::without(record.properties, &[prop::CRC32]).into();
            contents.hold(phy, record::PROPERTIES_BYTES_MAX);
        }
        if !is_held && table.is_orphan(real_topic.unwrap_or(record.topic), record.properties, PhyOffset(phy)) {
            return None;
        }
        Some(contents)
    }

    /// Appends the selected records to `log`. Returns the numbers of timer messages and of delayed messages.
    pub(crate) fn copy_to(mut self, log: &mut NewLog) -> Result<(u64, u64), RestoreError> {
        let spool =
            self.spool.flush().and_then(|()| self.spool.rewind()).and_then(|()| self.spool.get_ref().try_clone());
        let mut spool = BufReader::new(spool.map_err(at(&self.path))?);
        let mut bytes = Vec::new();
        let (mut timers, mut delayed) = (0, HashMap::<i32, u64>::new());
        let end_of = |topic| self.tables.positions.ends.get(topic).and_then(|ends| ends.get(&0)).copied().unwrap_or(0);
        let mut transactions = Transactions::after(end_of(names::TRANS_HALF_TOPIC), end_of(names::TRANS_OP_HALF_TOPIC));
        // The last record that was copied. It gives its hosts and times to those that the restore makes up.
        let mut last = Vec::new();
        while read_record(&mut spool, &mut bytes).map_err(at(&self.path))? {
            let Some(record) = parse(&bytes) else { continue };
            let contents = self.contents_of_copy(&record);
            let record =
                contents.as_ref().map_or(record, |of| Record { properties: &of.properties, body: &of.body, ..record });
            let is_orphan = contents.is_none();
            let numbered = |next: &mut u64| {
                let queue_offset = *next as i64;
                *next += 1;
                Record { queue_offset, ..record }
            };
            match record.topic {
                // An orphaned half message keeps its place in the queue, and gets an op message that ends it.
                names::TRANS_HALF_TOPIC => {
                    transactions.append_half(&record, log)?;
                    if is_orphan {
                        transactions.to_end.push(first_offset(&record));
                    }
                }
                _ if is_orphan => continue,
                names::WHEEL_TIMER_TOPIC if (record.phy_offset as u64) < self.replaced_to => continue,
                names::WHEEL_TIMER_TOPIC => log.append(&numbered(&mut timers))?,
                names::SCHEDULE_TOPIC => log.append(&numbered(delayed.entry(record.queue_id).or_default()))?,
                names::TRANS_OP_HALF_TOPIC => transactions.append_op(&record, log)?,
                _ => log.append(&record)?,
            }
            std::mem::swap(&mut last, &mut bytes);
        }
        if let Some(last) = parse(&last) {
            transactions.finish(&last, log)?;
        }
        Ok((timers, delayed.values().sum()))
    }
}

/// The restored queues of half messages and of op messages. The first must have no gaps, but the tier lacks the half
/// messages of topics that are not uploaded or were erased. Empty half messages take their places, and new op messages
/// end those.
struct Transactions {
    /// The end of the half queue at the snapshot. The restored queue begins there if no half message is copied.
    snapshot_half_end: u64,
    /// The queue offset after the last half message that was copied.
    next_half: Option<u64>,
    /// The offset that the half queue must reach. If an op message named an offset beyond the queue's end, it would end
    /// the later transaction that gets this offset.
    half_end: u64,
    /// The end of the op queue, where the new op messages go.
    op_end: i64,
    /// The half messages that need a new op message, so that their producers are never asked about them.
    to_end: Vec<u64>,
}

impl Transactions {
    /// Takes the ends of the two queues at the snapshot.
    fn after(half_end: u64, op_end: u64) -> Self {
        Self { snapshot_half_end: half_end, next_half: None, half_end, op_end: op_end as i64, to_end: Vec::new() }
    }

    fn append_half(&mut self, half: &Record<'_>, log: &mut NewLog) -> Result<(), RestoreError> {
        let offset = half.queue_offset as u64;
        if let Some(next) = self.next_half {
            self.fill_gap(next..offset, half, log)?;
        }
        self.next_half = Some(offset + 1);
        log.append(half)
    }

    fn append_op(&mut self, op: &Record<'_>, log: &mut NewLog) -> Result<(), RestoreError> {
        self.op_end = self.op_end.max(op.queue_offset + 1);
        // The body is a list of offsets, separated by commas. Anything else in it ends no transaction.
        let ended = str::from_utf8(op.body).unwrap_or_default().split(',').flat_map(str::parse::<u64>);
        self.half_end = ended.fold(self.half_end, |end, offset| end.max(offset.saturating_add(1)));
        log.append(op)
    }

    /// Completes both queues, with the hosts and timestamps of the record `like`.
    fn finish(mut self, like: &Record<'_>, log: &mut NewLog) -> Result<(), RestoreError> {
        let next = self.next_half.unwrap_or(self.snapshot_half_end);
        self.fill_gap(next..self.half_end, like, log)?;
        append_ops(log, &self.to_end, self.op_end, like)
    }

    /// Appends empty half messages at these queue offsets, with the hosts and timestamps of the record `like`.
    fn fill_gap(&mut self, offsets: Range<u64>, like: &Record<'_>, log: &mut NewLog) -> Result<(), RestoreError> {
        let topic = names::TRANS_HALF_TOPIC;
        let empty = Record { topic, queue_id: 0, flag: 0, sys_flag: 0, body: &[], properties: "", ..*like };
        for offset in offsets {
            log.append(&Record { queue_offset: offset as i64, ..empty })?;
            self.to_end.push(offset);
        }
        Ok(())
    }
}

/// Reads the next record into `bytes`. Returns false at the end.
fn read_record(spool: &mut impl BufRead, bytes: &mut Vec<u8>) -> std::io::Result<bool> {
    if spool.fill_buf()?.is_empty() {
        return Ok(false);
    }
    let mut size = [0; 4];
    spool.read_exact(&mut size)?;
    bytes.clear();
    bytes.extend(size);
    spool.take(u64::from(u32::from_be_bytes(size)) - 4).read_to_end(bytes).map(|_| true)
}

/// Appends op messages that mark the half messages in `halves` as ended, starting at queue offset `op_end`. The op
/// messages copy their hosts and timestamps from the record `last`.
fn append_ops(log: &mut NewLog, halves: &[u64], op_end: i64, last: &Record<'_>) -> Result<(), RestoreError> {
    const OFFSETS_PER_OP: usize = 128;
    for (queue_offset, halves) in (op_end..).zip(halves.chunks(OFFSETS_PER_OP)) {
        let body = op_body(halves);
        let properties = op_properties();
        let topic = names::TRANS_OP_HALF_TOPIC;
        let body = body.as_bytes();
        let properties = properties.as_str();
        log.append(&Record { topic, queue_id: 0, queue_offset, flag: 0, sys_flag: 0, body, properties, ..*last })?;
    }
    Ok(())
}
