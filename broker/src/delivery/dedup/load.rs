//! Fills the writer's [table of recent messages](uringmq_broker_shard::writer::dedup) at the start of a master, while
//! sends that must be checked wait.
//!
//! It goes from the end of the commit log backwards, until it has passed every topic's window. It takes the entries of
//! a range from its *list* (see [`super`]), and scans the ranges that no intact list covers. It skips no range, because
//! an id or key may have a later message there. So it can stop anywhere, and does at a range that it cannot read.
//! Resends of older messages are then stored again.
use super::{LIST_MARK, LIST_QUEUE, list_topic};
use crate::delivery::system_queue;
use std::collections::{HashSet, VecDeque};
use std::ops::Range;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tracing::{info, warn};
use uringmq_broker_rules::timer::carried::LEVEL;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::stopping;
use uringmq_broker_shard::base::pace::{OFFSET_ROWS, yield_periodically};
use uringmq_broker_shard::queue_info::bounds;
use uringmq_broker_shard::records::scan::Scanned;
use uringmq_broker_shard::writer::dedup::{Dedup, Entry, List, RECALLS, Window, entry_by_id, entry_of_stored};
use uringmq_proto::message::{self, prop};
use uringmq_proto::names;
use uringmq_proto::record::{self, Found, Record};
use uringmq_proto::types::{PhyOffset, QueueKey};
use uringmq_runtime::yield_to_io;
use uringmq_store::StoreError;

/// The most bytes to scan. Only a master that writes no lists leaves more.
const SCAN_BYTES_MAX: u64 = 512 << 20;
/// Sends wait for the table, so loading ends after this time, though not before `LISTS_MIN` lists. Those can fill a
/// table of the default size.
const TIME_MAX: Duration = Duration::from_secs(2);
const LISTS_MIN: u64 = 1024;
const LISTS_PER_READ: u64 = 32;
/// The most entries of a scan that are added to the next lists. A master that writes lists leaves fewer.
const RELISTED_ENTRIES_MAX: usize = 16_384;

#[derive(Debug, thiserror::Error)]
enum LoadError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("too much of the commit log has no lists of checked messages")]
    Unlisted,
    #[error("loading took more than {TIME_MAX:?}")]
    Slow,
    #[error("the commit log is damaged at offset {0}")]
    Gap(u64),
}

struct Loader<'a> {
    shard: &'a Rc<Shard>,
    begun: Instant,
    now_ms: i64,
    /// The log is loaded from this offset on.
    reached: u64,
    /// No record below `reached` is newer than this steady time.
    reached_ms: i64,
    scanned_bytes: u64,
    /// The log offsets of the lists so far. Damage to one hides no message.
    lists: HashSet<Range<u64>>,
}

/// Returns the number of bytes that had to be scanned.
pub(super) async fn load(shard: &Rc<Shard>, log_end: PhyOffset) -> u64 {
    let now_ms = shard.steady_ms();
    let mut loader = Loader {
        shard,
        begun: Instant::now(),
        now_ms,
        reached: log_end.0,
        reached_ms: now_ms,
        scanned_bytes: 0,
        lists: HashSet::new(),
    };
    if loader.is_done() {
        return 0;
    }
    if let Err(error) = loader.run().await {
        warn!(%error, "failed to load the whole dedup window; resends of older messages will be stored again");
        let mut table = Dedup::of(shard).table.borrow_mut();
        for window in table.windows.values_mut().filter(|window| loader.lacks_entries(window)) {
            window.lost_ms = Some(loader.reached_ms);
        }
    }
    info!(ms = loader.begun.elapsed().as_millis() as u64, scanned_bytes = loader.scanned_bytes, "dedup table loaded");
    loader.scanned_bytes
}

impl Loader<'_> {
    /// Whether the log below `reached` may have entries that this window wants. One that has lost entries, for want of
    /// room, takes no older ones.
    fn lacks_entries(&self, window: &Window) -> bool {
        let has_older = self.reached > self.shard.marks.min().0;
        has_older
            && window.is_of_topic()
            && window.lost_ms.is_none()
            && window.includes(self.reached - 1, self.reached_ms, self.now_ms)
    }

    fn is_done(&self) -> bool {
        !Dedup::of(self.shard).table.borrow().windows.values().any(|window| self.lacks_entries(window))
    }

    async fn run(&mut self) -> Result<(), LoadError> {
        if let Some(topic) = list_topic(self.shard) {
            self.read_lists(QueueKey { topic: topic.id, queue: LIST_QUEUE }).await?;
        }
        self.scan_from(0).await
    }

    /// Reads the queue of lists from its end.
    async fn read_lists(&mut self, key: QueueKey) -> Result<(), LoadError> {
        let shard = self.shard;
        let asked = shard.run_on(shard.owner(key), move |owner| async move { bounds(&owner, key) });
        let (first, end) = asked.await.ok_or_else(stopping)?;
        let mut to = end;
        while to > first && !self.is_done() {
            if end - to >= LISTS_MIN && self.begun.elapsed() > TIME_MAX {
                return Err(LoadError::Slow);
            }
            let from = to.saturating_sub(LISTS_PER_READ).max(first);
            let mut places = system_queue::step(shard, key, from).await?.into_entries();
            places.truncate((to - from) as usize);
            let stored = places.iter().filter(|place| !place.is_hole());
            self.lists.extend(stored.map(|place| place.phy.0..place.phy.0 + u64::from(place.bytes)));
            for read in system_queue::records_of(shard, &places).await.into_iter().rev() {
                // The range of an unreadable list is scanned instead.
                let Ok(Some(bytes)) = read else { continue };
                if let Ok(Found::Record(record)) = record::parse(&bytes, false) {
                    self.add_list(&record).await?;
                }
            }
            to = from;
        }
        Ok(())
    }

    /// Scans the log between the list's range and `reached`, and then adds the list's entries. Ignores a record that is
    /// no valid list, or whose range overlaps what is loaded.
    async fn add_list(&mut self, record: &Record<'_>) -> Result<(), LoadError> {
        if record.prepared_transaction_offset != LIST_MARK {
            return Ok(());
        }
        let Some(list) = List::decode(record.body) else { return Ok(()) };
        if list.range.end > self.reached {
            return Ok(());
        }
        self.scan_from(list.range.end).await?;
        for section in &list.sections {
            let mut table = Dedup::of(self.shard).table.borrow_mut();
            let topic = match self.shard.topic(section.topic) {
                Some(topic) => topic.id,
                None if section.topic.is_empty() => RECALLS,
                None => continue,
            };
            let Some(window) = table.windows.get_mut(&topic) else { continue };
            window.since = window.since.max(section.since);
            table.prefetch(section.entries.iter().map(|entry| entry.name));
            for entry in section.entries.iter().rev() {
                table.restore(Entry { topic, ..*entry }, self.now_ms);
            }
        }
        self.reached = list.range.start;
        self.reached_ms = self.reached_ms.min(self.stored_ms(record));
        yield_to_io().await;
        Ok(())
    }

    /// Adds the entries of the records in `from..reached`. After damage or too many entries, it adds only those that
    /// follow, and fails.
    async fn scan_from(&mut self, from: u64) -> Result<(), LoadError> {
        let from = from.max(self.shard.marks.min().0);
        if from >= self.reached || self.is_done() {
            return Ok(());
        }
        if self.scanned_bytes + (self.reached - from) > SCAN_BYTES_MAX {
            return Err(LoadError::Unlisted);
        }
        self.scanned_bytes += self.reached - from;
        let table = &Dedup::of(self.shard).table;
        let mut found = VecDeque::new();
        let mut outcome = Ok(());
        let collect = |scanned: Scanned<'_>| match scanned {
            Scanned::Gap(range) if self.lists.contains(&range) => {}
            Scanned::Gap(range) => {
                found.clear();
                outcome = Err(LoadError::Gap(range.start));
            }
            Scanned::Record(record) => {
                let topics = self.shard.topics.borrow();
                let Some(entry) = entry_of_stored(&table.borrow(), &topics, record, || has_waited(record)) else {
                    return;
                };
                let entry = Entry { phy: record.phy_offset as u64, stored_ms: self.stored_ms(record), ..entry };
                found.push_back(entry);
                if table.borrow().windows[&entry.topic].by_id {
                    found.extend(entry_by_id(&entry, record));
                }
                while found.len() > table.borrow().capacity {
                    found.pop_front();
                    outcome = Err(LoadError::Unlisted);
                }
            }
        };
        self.shard.scan_log_range(PhyOffset(from)..PhyOffset(self.reached), collect).await?;
        for (row, &entry) in found.iter().rev().enumerate() {
            table.borrow_mut().restore(entry, self.now_ms);
            self.reached_ms = self.reached_ms.min(entry.stored_ms);
            yield_periodically(row, OFFSET_ROWS).await;
        }
        outcome?;
        // Put these entries into the next list. Otherwise a broker that always stops before a list is due would scan
        // more of the log at each start.
        if found.len() <= RELISTED_ENTRIES_MAX {
            table.borrow_mut().add_unlisted(from..self.reached, &found);
        }
        self.reached = from;
        Ok(())
    }

    fn stored_ms(&self, record: &Record<'_>) -> i64 {
        self.shard.steady_of(record.store_timestamp_ms, PhyOffset(record.phy_offset as u64))
    }
}

/// Whether the record seems to be a broker's copy of a timer or of a message with a delay level.
fn has_waited(record: &Record<'_>) -> bool {
    let has = |name| message::property(record.properties, name).is_some();
    match record.topic {
        names::WHEEL_TIMER_TOPIC => has(prop::TIMER_ROLL_TIMES) || has(LEVEL),
        names::SCHEDULE_TOPIC => false,
        topic => message::property(record.properties, prop::REAL_TOPIC) == Some(topic),
    }
}
