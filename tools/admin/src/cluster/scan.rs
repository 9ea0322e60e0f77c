//! Reads a range of a topic, merged by store time in either direction. Its position can be written as a cursor, from
//! which another process continues.
//!
//! Searches, exports and redrives use it. A scan applies only the filter's time range, its key after
//! [`Scan::use_index`], and roughly its tags after [`Scan::use_tags`]. The caller must still test each message with
//! [`Filter::matches`].
//!
//! A broker's key index may cover only the newer part of a queue. There, only its *hits*, the offsets of the messages
//! with the key, are pulled. The older part is read whole.
//!
//! The merge needs the store time of each queue's next message. A broker that filters by tag does not return the times
//! of the messages that it leaves out. So the scan pulls a *sample*, one message with any tag, at the start of a queue
//! and after every [`PASSED_MAX`] offsets without a match. Otherwise a long queue without a match would hold up all.
use super::filter::Filter;
use super::long_polls::{LongPolls, Polled};
use super::messages::Message;
use super::pulls::{Pull, Pulled};
use super::read_ahead::{self, ReadAhead, bytes_of};
use super::{Bound, Broker, Cluster, Outcome};
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::ops::Range;
use std::time::{Duration, Instant};
use uringmq_proto::body::heartbeat::SUB_ALL;
use uringmq_proto::body::topic::{QUEUE_TYPE, QUEUE_TYPE_BATCH, TopicConfig};
use uringmq_proto::names;

/// The most bytes of pulled messages that a scan keeps. It reaches this only if messages are larger than their queues'
/// shares, and then pulls some of them twice.
const KEPT_BYTES_MAX: usize = read_ahead::ALL_BYTES_MAX / 2 * 3;
const PASSED_MAX: u64 = 8192;
/// A page ends once its bodies have this many bytes.
pub(super) const PAGE_BYTES_MAX: usize = 4 << 20;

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

/// What orders the messages of different queues: the store time, and then the position in the commit log.
type Age = (i64, u64);

/// One queue that a scan reads.
struct Source {
    broker: Broker,
    queue: i32,
    /// The offsets that have not been pulled.
    left: Range<i64>,
    /// The messages that were pulled but not returned yet, in the scan's order.
    pulled: VecDeque<Message>,
    /// The age of the next message, if that was pulled but not kept.
    put_back: Option<Age>,
    ahead: ReadAhead,
    /// The tag expression by which the broker filters.
    tags: Option<String>,
    /// The offsets that pulls have passed since the last message. From [`PASSED_MAX`] on, a sample is next.
    passed: u64,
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

    fn unread_count(&self, order: Order) -> u64 {
        let unread = self.unread(order);
        (unread.end - unread.start).max(0) as u64
    }

    fn next_age(&self) -> Option<Age> {
        self.pulled.front().map(|next| (next.stored_ms, next.position)).or(self.put_back)
    }

    /// The pull of the first offsets that are left.
    fn next_pull<'a>(&'a self, topic: &'a str, reach: Reach) -> Pull<'a> {
        let single = Pull::of_tool(&self.broker, (topic, self.queue), self.left.start, 1);
        match reach {
            Reach::Single => single,
            Reach::Ahead => Pull { most: self.ahead.count, tags: self.tags.as_deref().unwrap_or(SUB_ALL), ..single },
        }
    }

    /// Pulls the first offsets that are left. A pull that makes no progress ends the queue, so that the loop in
    /// [`Scan::fill`] ends: for now in a live scan, and otherwise for good.
    fn pull_forward(&mut self, scope: Scope<'_>, reach: Reach, order: Order) -> Outcome<Vec<Message>> {
        let pulled = scope.cluster.pull(&self.next_pull(scope.topic, reach))?;
        let has_progressed = pulled.next > self.left.start;
        let messages = self.advance(pulled, scope.share);
        match has_progressed {
            true => {}
            false if order == Order::Live => self.is_drained = true,
            false => {
                let Source { broker, queue, left, .. } = &*self;
                let (name, from, to) = (&broker.name, left.start, left.end - 1);
                let warning =
                    format!("{name} did not return offsets {from} to {to} of queue {queue}; they are left out");
                scope.cluster.warn(warning);
                self.left.start = self.left.end;
            }
        }
        Ok(messages)
    }

    /// Moves past the result of [`Source::next_pull`], and returns those of its messages that were left.
    fn advance(&mut self, pulled: Pulled, share: usize) -> Vec<Message> {
        let Pulled { mut messages, next, .. } = pulled;
        messages.retain(|message| self.left.contains(&message.offset));
        self.ahead.adapt(messages.len(), bytes_of(&messages), share);
        self.left.start = self.left.start.max(next);
        messages
    }

    /// Pulls a *window*, the last offsets that are left, and returns its messages newest first. Pulls only go forward,
    /// so the whole window is in memory before its first message is known. A window whose messages are much larger than
    /// expected is given up, and the next is smaller.
    fn pull_backward(&mut self, scope: Scope<'_>, reach: Reach) -> Outcome<Vec<Message>> {
        let mut pull = self.next_pull(scope.topic, reach);
        let window = self.left.start.max(self.left.end - pull.most)..self.left.end;
        let mut found = Vec::new();
        let mut next = window.start;
        while next < window.end {
            if bytes_of(&found) > 2 * scope.share {
                self.ahead = ReadAhead::FIRST;
                return Ok(Vec::new());
            }
            (pull.offset, pull.most) = (next, window.end - next);
            let pulled = scope.cluster.pull(&pull)?;
            found.extend(pulled.messages.into_iter().filter(|message| window.contains(&message.offset)));
            // A pull that makes no progress ends the window.
            next = if pulled.next > next { pulled.next } else { window.end };
        }
        self.ahead.adapt((window.end - window.start) as usize, bytes_of(&found), scope.share);
        self.left.end = window.start;
        found.reverse();
        Ok(found)
    }
}

/// How much one step of a queue reads.
#[derive(Clone, Copy)]
enum Reach {
    /// One message with any tag: a hit or a sample.
    Single,
    /// What the queue's read-ahead allows.
    Ahead,
}

/// What the pulls of all queues of a scan have in common.
#[derive(Clone, Copy)]
struct Scope<'a> {
    cluster: &'a Cluster,
    topic: &'a str,
    /// The bytes that one queue reads ahead.
    share: usize,
}

pub struct Scan<'a> {
    cluster: &'a Cluster,
    pub topic: String,
    order: Order,
    sources: Vec<Source>,
    /// The bytes of the messages in all [`Source::pulled`].
    kept_bytes: usize,
    /// Whether the last call of [`Scan::next_message`] returned `None`.
    is_at_end: bool,
    long_polls: LongPolls,
    /// The number of messages that [`Scan::next_message`] has returned, or that brokers have left out for their tags.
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
                    put_back: None,
                    ahead: ReadAhead::FIRST,
                    tags: None,
                    passed: PASSED_MAX,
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
        Ok(Scan { topic: topic.to_owned(), sources, ..Scan::of_nothing(cluster, order) })
    }

    pub(crate) fn of_nothing(cluster: &'a Cluster, order: Order) -> Self {
        Scan {
            cluster,
            topic: String::new(),
            order,
            sources: Vec::new(),
            kept_bytes: 0,
            is_at_end: false,
            long_polls: LongPolls::default(),
            scanned: 0,
            skipped: 0,
        }
    }

    /// Lets brokers leave out the messages that lack the filter's tags. That needs the hash of each message's tag in
    /// the consume queue. A stored batch has one entry for all its messages, and the entry of a delayed message has a
    /// time instead, so batch topics and system topics are still read whole.
    pub fn use_tags(&mut self, filter: &Filter) {
        let Some(tags) = &filter.tags else { return };
        if tags == SUB_ALL || names::is_system_topic(&self.topic) {
            return;
        }
        let is_plain = |config: TopicConfig| config.attributes.get(QUEUE_TYPE).is_none_or(|it| it != QUEUE_TYPE_BATCH);
        for sources in self.sources.chunk_by_mut(|a, b| a.broker.name == b.broker.name) {
            // The filter only saves time, so a broker that does not show the topic's settings is read whole too.
            let config = self.cluster.topic_config(&sources[0].broker.address, &self.topic);
            if config.is_ok_and(|config| config.is_some_and(is_plain)) {
                for source in sources {
                    source.tags = Some(tags.clone());
                }
            }
        }
    }

    /// Makes the scan skip the messages that, by their broker's key index, lack the filter's key. It still reads all
    /// that the index does not cover. The scan's range is fixed before this, so the index has seen all of that range.
    pub fn use_index(&mut self, filter: &Filter) -> Outcome<()> {
        let keys = Vec::from_iter(filter.keys.iter().flatten().map(String::as_str));
        if keys.is_empty() || keys.contains(&"") || self.order == Order::Live {
            return Ok(());
        }
        for sources in self.sources.chunk_by_mut(|a, b| a.broker.name == b.broker.name) {
            let with_coverage = true;
            let located = match self.cluster.locate(&sources[0].broker, &self.topic, &keys, with_coverage) {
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
        self.sources.iter().map(|source| source.unread_count(self.order)).fold(0, u64::saturating_add)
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
    /// again, unless [`Scan::wait`] comes first.
    pub fn next_message(&mut self) -> Outcome<Option<Message>> {
        // This repeats only if a message that was put back has expired since.
        loop {
            for index in 0..self.sources.len() {
                if self.sources[index].next_age().is_none() {
                    self.fill(index)?;
                    self.limit_memory(index);
                }
            }
            let ages = self.sources.iter().enumerate().filter_map(|(index, source)| Some((source.next_age()?, index)));
            let first = if self.order == Order::NewestFirst { ages.max() } else { ages.min() };
            self.is_at_end = first.is_none();
            let Some((_, index)) = first else {
                self.sources.iter_mut().for_each(|source| source.is_drained = false);
                return Ok(None);
            };
            if self.sources[index].put_back.take().is_some() {
                self.fill(index)?;
            }
            let source = &mut self.sources[index];
            let unread = source.unread_count(self.order);
            let Some(message) = source.pulled.pop_front() else { continue };
            let is_filtered = source.tags.is_some();
            self.scanned += if is_filtered { unread.saturating_sub(source.unread_count(self.order)) } else { 1 };
            self.kept_bytes -= bytes_of([&message]);
            self.limit_memory(index);
            return Ok(Some(message));
        }
    }

    /// Pulls one queue until it has a message, or is at its end.
    fn fill(&mut self, index: usize) -> Outcome<()> {
        loop {
            let share = read_ahead::share(self.sources.len());
            let source = &mut self.sources[index];
            if !source.pulled.is_empty() || source.left.is_empty() || source.is_drained {
                return Ok(());
            }
            let before = source.unread_count(self.order);
            let is_hit = source.skip_to_hit(self.order);
            let unread = source.unread_count(self.order);
            self.skipped += before - unread;
            if unread == 0 {
                return Ok(());
            }
            let needs_sample = source.passed >= PASSED_MAX;
            if needs_sample {
                source.passed = 0;
            }
            let reach = if is_hit || needs_sample { Reach::Single } else { Reach::Ahead };
            let scope = Scope { cluster: self.cluster, topic: &self.topic, share };
            let messages = match self.order {
                Order::NewestFirst => source.pull_backward(scope, reach)?,
                order => source.pull_forward(scope, reach, order)?,
            };
            self.keep(index, messages, unread);
        }
    }

    /// Keeps what one step has pulled from a queue, which had `unread` unread offsets before.
    fn keep(&mut self, index: usize, messages: Vec<Message>, unread: u64) {
        let source = &mut self.sources[index];
        self.kept_bytes += bytes_of(&messages);
        source.pulled = messages.into();
        let passed = unread.saturating_sub(source.unread_count(self.order));
        source.passed = if source.pulled.is_empty() { source.passed + passed } else { 0 };
        if source.tags.is_some() {
            self.scanned += passed;
        }
    }

    /// If the scan keeps too much, puts this queue's messages back among the offsets that are left.
    fn limit_memory(&mut self, index: usize) {
        let source = &mut self.sources[index];
        if self.kept_bytes <= KEPT_BYTES_MAX || source.pulled.is_empty() {
            return;
        }
        source.put_back = source.next_age();
        source.left = source.unread(self.order);
        self.kept_bytes -= bytes_of(&std::mem::take(&mut source.pulled));
        // The next pull must return the very message whose age is known, whatever its tag.
        source.passed = PASSED_MAX;
        source.ahead = ReadAhead::FIRST;
    }

    /// If a live scan has returned all that there is, waits about `timeout` at most for new messages. Call it after
    /// each page, because the scan then leaves the queues alone that are still waited for.
    pub fn wait(&mut self, timeout: Duration) {
        if !std::mem::take(&mut self.is_at_end) {
            return;
        }
        let share = read_ahead::share(self.sources.len());
        let pulls = Vec::from_iter(self.sources.iter().map(|source| source.next_pull(&self.topic, Reach::Ahead)));
        let polled = self.long_polls.wait(self.cluster, &pulls, timeout);
        for (index, polled) in polled.into_iter().enumerate() {
            let source = &mut self.sources[index];
            match polled {
                Polled::Held => source.is_drained = true,
                Polled::Answered(pulled) => {
                    source.is_drained = pulled.is_at_end;
                    let unread = source.unread_count(self.order);
                    let messages = source.advance(pulled, share);
                    self.keep(index, messages, unread);
                    self.limit_memory(index);
                }
                Polled::Failed => source.is_drained = false,
            }
        }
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
