//! Reads a range of a topic, merged by store time in either direction. Its position can be written as a cursor, from
//! which another process continues.
//!
//! Searches, exports and redrives use it. A scan applies only the filter's time range and, after [`Scan::use_index`],
//! its key. The caller must still test each message with [`Filter::matches`].
//!
//! A broker's key index may cover only the newer part of a queue. There, only its *hits*, the offsets of the messages
//! with the key, are pulled. The older part is read whole.
use super::filter::Filter;
use super::messages::Message;
use super::reader::PULLED_MAX;
use super::{Bound, Broker, Cluster, Outcome};
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::ops::Range;
use std::time::Instant;

/// The maximum number of offsets that a backward scan reads in one step. The step doubles while it finds no messages,
/// so that the gaps in a compacted queue are crossed quickly.
const STEP_MAX: i64 = 1024;
/// A forward scan reads about this many messages ahead, in all its queues together.
const READ_AHEAD: usize = 1024;
/// A page ends once its bodies have this many bytes.
const PAGE_BYTES_MAX: usize = 4 << 20;

/// The end of the offsets of a live scan. A cursor writes it as an empty end.
const NO_END: i64 = i64::MAX;
/// The `indexed_from` of a queue of which the key index covers nothing.
const NOT_INDEXED: i64 = i64::MAX;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// This order and `NewestFirst` cover only the messages that are already stored when the scan begins.
    OldestFirst,
    NewestFirst,
    /// The messages that arrive from now on, or from the filter's `from_ms` on, without an end.
    Live,
}

/// One queue that a scan reads.
struct Source {
    broker: Broker,
    queue: i32,
    /// The offsets that have not been pulled.
    left: Range<i64>,
    /// The messages that were pulled but not returned yet, in the scan's order.
    pulled: VecDeque<Message>,
    /// Whether a live scan has reached the present end of the queue. It is not pulled again until all others have too.
    is_drained: bool,
    /// From this offset on, the key index has ruled out all messages but `hits`.
    indexed_from: i64,
    hits: BTreeSet<i64>,
}

impl Source {
    /// Skips the next offsets that the key index has ruled out. Returns whether the offset after them is one of its
    /// hits.
    fn skip_to_hit(&mut self, order: Order) -> bool {
        let indexed = self.left.start.max(self.indexed_from)..self.left.end;
        if indexed.is_empty() {
            return false;
        }
        let mut hits = self.hits.range(indexed.clone()).copied();
        if order == Order::NewestFirst {
            self.left.end = hits.next_back().map_or(indexed.start, |hit| hit + 1);
            return self.left.end > indexed.start;
        }
        // Going forward, the offsets that the index does not cover come first, and must all be read.
        if indexed == self.left {
            self.left.start = hits.next().unwrap_or(indexed.end);
        }
        indexed.contains(&self.left.start)
    }

    /// The offsets that the scan has not returned yet, whether they were pulled or not.
    fn unread(&self, order: Order) -> Range<i64> {
        match self.pulled.front() {
            Some(next) if order == Order::NewestFirst => self.left.start..next.offset + 1,
            Some(next) => next.offset..self.left.end,
            None => self.left.clone(),
        }
    }
}

pub struct Scan<'a> {
    cluster: &'a Cluster,
    topic: String,
    order: Order,
    sources: Vec<Source>,
    /// The number of messages that `next` has returned.
    pub scanned: u64,
    /// The number of offsets that were not read, because the key index ruled them out.
    pub skipped: u64,
}

/// The limits of one page, which ends as soon as one of them is reached.
pub struct Budget {
    pub matches: usize,
    pub scanned: u64,
    pub deadline: Option<Instant>,
}

impl<'a> Scan<'a> {
    /// Starts a scan of the filter's time range or, with `cursor`, continues an earlier scan.
    pub fn open(
        cluster: &'a Cluster,
        topic: &str,
        filter: &Filter,
        order: Order,
        cursor: Option<&str>,
    ) -> Outcome<Self> {
        let resumed = cursor.map(parse_cursor).transpose()?;
        let mut sources = Vec::new();
        for (broker, queues) in cluster.holders(topic, None)? {
            for queue in 0..cluster.queues_to_scan(&broker, topic, queues)? {
                let offset_at = |time_ms: Option<i64>, otherwise| {
                    cluster.queue_offset(&broker, (topic, queue), time_ms.map_or(otherwise, Bound::Time))
                };
                let left = match &resumed {
                    // A cursor leaves out the queues that are finished.
                    Some(all) => all
                        .iter()
                        .find(|unread| unread.broker == broker.name && unread.queue == queue)
                        .map_or(0..0, |unread| unread.offsets.clone()),
                    None if order == Order::Live => offset_at(filter.from_ms, Bound::End)?..NO_END,
                    None => {
                        let after_ms = filter.to_ms.map(|ms| ms.saturating_add(1));
                        offset_at(filter.from_ms, Bound::First)?..offset_at(after_ms, Bound::End)?
                    }
                };
                let pulled = VecDeque::new();
                sources.push(Source {
                    broker: broker.clone(),
                    queue,
                    left,
                    pulled,
                    is_drained: false,
                    indexed_from: NOT_INDEXED,
                    hits: BTreeSet::new(),
                });
            }
        }
        if let Some(Unread { broker: name, .. }) =
            resumed.iter().flatten().find(|unread| sources.iter().all(|source| source.broker.name != unread.broker))
        {
            return Err(format!("the cursor names broker {name}, which does not have topic {topic} now").into());
        }
        Ok(Scan { cluster, topic: topic.to_owned(), order, sources, scanned: 0, skipped: 0 })
    }

    pub(crate) fn of_nothing(cluster: &'a Cluster, order: Order) -> Self {
        Scan { cluster, topic: String::new(), order, sources: Vec::new(), scanned: 0, skipped: 0 }
    }

    /// Makes the scan skip the messages that, by their broker's key index, lack the filter's key. It still reads all
    /// that the index does not cover. The scan's range is fixed before this, so the index has seen all of that range.
    pub fn use_index(&mut self, filter: &Filter) -> Outcome<()> {
        let Some(key) = filter.key.as_deref().filter(|key| !key.is_empty() && self.order != Order::Live) else {
            return Ok(());
        };
        for sources in self.sources.chunk_by_mut(|a, b| a.broker.name == b.broker.name) {
            let with_coverage = true;
            let located = match self.cluster.locate(&sources[0].broker, &self.topic, &[key], with_coverage) {
                // The index only saves time, so the queues of a broker that refuses the request are read whole.
                Err(failure) if failure.code.is_some() => continue,
                located => located?.unwrap_or_default(),
            };
            let complete_from: HashMap<i32, i64> = located.complete_from.iter().copied().collect();
            for source in sources {
                let own = located.places.iter().flatten().filter(|(queue, _)| *queue == source.queue);
                source.hits = own.map(|(_, offset)| *offset).collect();
                source.indexed_from = complete_from.get(&source.queue).copied().unwrap_or(NOT_INDEXED);
            }
        }
        Ok(())
    }

    /// The brokers that have unread offsets, sorted by name.
    pub(crate) fn unread_brokers(&self) -> Vec<Broker> {
        let unread = self.sources.iter().filter(|source| !source.unread(self.order).is_empty());
        let mut brokers = Vec::from_iter(unread.map(|source| source.broker.clone()));
        brokers.dedup();
        brokers
    }

    pub(crate) fn queues(&self) -> impl Iterator<Item = (&Broker, i32)> {
        self.sources.iter().map(|source| (&source.broker, source.queue))
    }

    /// The number of unread offsets. It has no meaning for a live scan.
    pub fn left(&self) -> u64 {
        let lengths =
            self.sources.iter().map(|source| source.unread(self.order)).map(|left| (left.end - left.start).max(0));
        lengths.fold(0, |sum: u64, length| sum.saturating_add(length as u64))
    }

    /// Returns the unread ranges as text for [`Scan::open`], or `None` if nothing is left.
    pub fn cursor(&self) -> Option<String> {
        let mut text = String::new();
        let mut last_broker = "";
        for source in &self.sources {
            let left = source.unread(self.order);
            if left.is_empty() {
                continue;
            }
            if last_broker != source.broker.name {
                last_broker = &source.broker.name;
                text += &format!("/{}@", source.broker.name);
            }
            let end = if left.end == NO_END { String::new() } else { left.end.to_string() };
            text += &format!("{}:{}-{end},", source.queue, left.start);
        }
        text.strip_prefix('/').map(|text| text.trim_end_matches(',').replace(",/", "/"))
    }

    /// Returns the next message, or `None` at the end. After `None`, the next call of a live scan polls the queues
    /// again.
    pub fn next_message(&mut self) -> Outcome<Option<Message>> {
        let ahead = PULLED_MAX.max((READ_AHEAD / self.sources.len().max(1)) as i32);
        for source in &mut self.sources {
            let mut step = i64::from(PULLED_MAX);
            while source.pulled.is_empty() && !source.left.is_empty() && !source.is_drained {
                let before = source.left.end - source.left.start;
                let is_hit = source.skip_to_hit(self.order);
                self.skipped += before.abs_diff(source.left.end - source.left.start);
                match self.order {
                    _ if source.left.is_empty() => {}
                    Order::NewestFirst => {
                        pull_backward(self.cluster, &self.topic, source, if is_hit { 1 } else { step })?
                    }
                    order => pull_forward(self.cluster, &self.topic, source, order, if is_hit { 1 } else { ahead })?,
                }
                step = (step * 2).min(STEP_MAX);
            }
        }
        let waiting = self.sources.iter_mut().filter(|source| !source.pulled.is_empty());
        let age = |source: &&mut Source| (source.pulled[0].stored_ms, source.pulled[0].position);
        let first = if self.order == Order::NewestFirst { waiting.max_by_key(age) } else { waiting.min_by_key(age) };
        let message = first.and_then(|source| source.pulled.pop_front());
        match message {
            Some(_) => self.scanned += 1,
            None => self.sources.iter_mut().for_each(|source| source.is_drained = false),
        }
        Ok(message)
    }

    /// Returns the next messages that satisfy `is_wanted`.
    pub fn page(&mut self, budget: &Budget, is_wanted: &dyn Fn(&Message) -> bool) -> Outcome<Vec<Message>> {
        let mut found = Vec::new();
        let mut bytes = 0;
        let end = self.scanned.saturating_add(budget.scanned);
        while found.len() < budget.matches
            && self.scanned < end
            && bytes < PAGE_BYTES_MAX
            && budget.deadline.is_none_or(|deadline| Instant::now() < deadline)
            && let Some(message) = self.next_message()?
        {
            if is_wanted(&message) {
                bytes += message.stored_body.len();
                found.push(message);
            }
        }
        Ok(found)
    }
}

/// Pulls up to `most` of the first offsets that are left. A pull that makes no progress ends the queue, so that the
/// loop in [`Scan::next_message`] ends: for now in a live scan, and otherwise for good.
fn pull_forward(cluster: &Cluster, topic: &str, source: &mut Source, order: Order, most: i32) -> Outcome<()> {
    let pulled = cluster.pull_any(&source.broker, (topic, source.queue), source.left.start, most)?;
    source.pulled.extend(pulled.messages.into_iter().filter(|message| source.left.contains(&message.offset)));
    match pulled.next > source.left.start {
        true => source.left.start = pulled.next,
        false if order == Order::Live => source.is_drained = true,
        false => {
            let Source { broker, queue, left, .. } = &*source;
            let (name, from, to) = (&broker.name, left.start, left.end - 1);
            cluster.warn(format!("{name} did not return offsets {from} to {to} of queue {queue}; they are left out"));
            source.left.start = source.left.end;
        }
    }
    Ok(())
}

/// Pulls the last `step` offsets that are left.
fn pull_backward(cluster: &Cluster, topic: &str, source: &mut Source, step: i64) -> Outcome<()> {
    let window = source.left.start.max(source.left.end - step)..source.left.end;
    let mut next = window.start;
    let mut found = Vec::new();
    while next < window.end {
        let pulled = cluster.pull_any(&source.broker, (topic, source.queue), next, PULLED_MAX.min(step as i32))?;
        found.extend(pulled.messages.into_iter().filter(|message| window.contains(&message.offset)));
        // A pull that makes no progress ends the window.
        next = if pulled.next > next { pulled.next } else { window.end };
    }
    source.pulled.extend(found.into_iter().rev());
    source.left.end = window.start;
    Ok(())
}

/// What a cursor says about one queue.
struct Unread<'a> {
    broker: &'a str,
    queue: i32,
    offsets: Range<i64>,
}

/// Parses `BROKER@QUEUE:FROM-TO,QUEUE:FROM-/BROKER@...`.
fn parse_cursor(text: &str) -> Outcome<Vec<Unread<'_>>> {
    let source = |text: &str| {
        let (queue, (from, to)) =
            text.split_once(':').and_then(|(queue, range)| Some((queue, range.split_once('-')?)))?;
        let to = if to.is_empty() { NO_END } else { to.parse().ok().filter(|to| *to >= 0)? };
        Some((queue.parse().ok()?, from.parse().ok()?..to))
    };
    let mut all = Vec::new();
    for of_broker in text.split('/') {
        let invalid = || "the cursor is invalid; give the one that the last page returned";
        let (broker, sources) = of_broker.rsplit_once('@').ok_or_else(invalid)?;
        for text in sources.split(',') {
            let (queue, offsets) = source(text).ok_or_else(invalid)?;
            all.push(Unread { broker, queue, offsets });
        }
    }
    Ok(all)
}
