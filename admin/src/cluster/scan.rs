//! Reads a range of a topic, merged by store time in either direction. Its position can be written as a cursor, from
//! which another process continues.
use super::filter::Filter;
use super::messages::Message;
use super::reader::PULLED_MAX;
use super::{Broker, Cluster, Outcome};
use std::collections::VecDeque;
use std::ops::Range;
use std::time::Instant;
use uringmq_proto::codes::request;
use uringmq_proto::names::TOOLS_CONSUMER;

/// A backward scan widens its step up to this, to cross the gaps of a compacted queue.
const STEP_MAX: i64 = 1024;
/// A page ends once its bodies have this many bytes.
const PAGE_BYTES_MAX: usize = 4 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    /// These two cover the messages that are stored when the scan begins.
    OldestFirst,
    NewestFirst,
    /// The messages that arrive from now on, or from the filter's first time on.
    Live,
}

struct Lane {
    broker: Broker,
    queue: i32,
    /// The offsets that have not been pulled.
    left: Range<i64>,
    /// In the scan's order.
    pulled: VecDeque<Message>,
    is_drained: bool,
}

impl Lane {
    fn unread(&self, order: Order) -> Range<i64> {
        match self.pulled.front() {
            Some(next) if order == Order::NewestFirst => self.left.start..next.offset + 1,
            Some(next) => next.offset..self.left.end,
            None => self.left.clone(),
        }
    }
}

pub(crate) struct Scan<'a> {
    cluster: &'a Cluster,
    topic: String,
    order: Order,
    lanes: Vec<Lane>,
    /// The number of messages that `next` has returned.
    pub scanned: u64,
}

/// When a page ends.
pub(crate) struct Budget {
    pub matches: usize,
    pub scanned: u64,
    pub deadline: Option<Instant>,
}

impl<'a> Scan<'a> {
    /// Covers the filter's range of times, or what `cursor` has left of it.
    pub fn open(
        cluster: &'a Cluster,
        topic: &str,
        filter: &Filter,
        order: Order,
        cursor: Option<&str>,
    ) -> Outcome<Self> {
        let resumed = cursor.map(parse_cursor).transpose()?;
        let mut lanes = Vec::new();
        for (broker, queues) in cluster.holders(topic, None)? {
            for queue in 0..queues {
                let ask = |code, time_ms| cluster.queue_offset(&broker, (topic, queue), code, time_ms);
                let at = |time_ms: Option<i64>, otherwise| match time_ms {
                    Some(time_ms) => ask(request::SEARCH_OFFSET_BY_TIMESTAMP, time_ms),
                    None => ask(otherwise, 0),
                };
                let left = match &resumed {
                    Some(all) => all
                        .iter()
                        .find(|lane| (lane.0, lane.1) == (&broker.name, queue))
                        .map_or(0..0, |lane| lane.2.clone()),
                    None if order == Order::Live => at(filter.from_ms, request::GET_MAX_OFFSET)?..i64::MAX,
                    None => {
                        let after_ms = filter.to_ms.map(|ms| ms.saturating_add(1));
                        at(filter.from_ms, request::GET_MIN_OFFSET)?..at(after_ms, request::GET_MAX_OFFSET)?
                    }
                };
                lanes.push(Lane { broker: broker.clone(), queue, left, pulled: VecDeque::new(), is_drained: false });
            }
        }
        if let Some((name, ..)) = resumed.iter().flatten().find(|of| lanes.iter().all(|lane| lane.broker.name != of.0))
        {
            return Err(format!("the cursor names broker {name}, which does not have topic {topic} now").into());
        }
        Ok(Scan { cluster, topic: topic.to_owned(), order, lanes, scanned: 0 })
    }

    pub fn queues(&self) -> impl Iterator<Item = (&Broker, i32)> {
        self.lanes.iter().map(|lane| (&lane.broker, lane.queue))
    }

    /// The number of unread offsets. It has no meaning for a live scan.
    pub fn left(&self) -> u64 {
        let lengths = self.lanes.iter().map(|lane| lane.unread(self.order)).map(|left| (left.end - left.start).max(0));
        lengths.fold(0, |sum: u64, length| sum.saturating_add(length as u64))
    }

    /// Returns `None` if nothing is left.
    pub fn cursor(&self) -> Option<String> {
        let (mut text, mut last) = (String::new(), "");
        for (lane, left) in self.lanes.iter().map(|lane| (lane, lane.unread(self.order))).filter(|of| !of.1.is_empty())
        {
            if std::mem::replace(&mut last, &lane.broker.name) != lane.broker.name {
                text += &format!("/{}@", lane.broker.name);
            }
            let end = if left.end == i64::MAX { String::new() } else { left.end.to_string() };
            text += &format!("{}:{}-{end},", lane.queue, left.start);
        }
        text.strip_prefix('/').map(|text| text.trim_end_matches(',').replace(",/", "/"))
    }

    /// Returns `None` at the end. A live scan looks for new messages at the next call.
    pub fn next(&mut self) -> Outcome<Option<Message>> {
        for lane in &mut self.lanes {
            let mut step = i64::from(PULLED_MAX);
            while lane.pulled.is_empty() && !lane.left.is_empty() && !lane.is_drained {
                match self.order {
                    Order::NewestFirst => pull_back(self.cluster, &self.topic, lane, step)?,
                    order => pull_on(self.cluster, &self.topic, lane, order)?,
                }
                step = (step * 2).min(STEP_MAX);
            }
        }
        let waiting = self.lanes.iter_mut().filter(|lane| !lane.pulled.is_empty());
        let age = |lane: &&mut Lane| (lane.pulled[0].stored_ms, lane.pulled[0].position);
        let first = if self.order == Order::NewestFirst { waiting.max_by_key(age) } else { waiting.min_by_key(age) };
        let message = first.and_then(|lane| lane.pulled.pop_front());
        match message {
            Some(_) => self.scanned += 1,
            None => self.lanes.iter_mut().for_each(|lane| lane.is_drained = false),
        }
        Ok(message)
    }

    /// Returns the next messages that satisfy `is_wanted`.
    pub fn page(&mut self, budget: &Budget, is_wanted: impl Fn(&Message) -> bool) -> Outcome<Vec<Message>> {
        let (mut found, mut bytes, end) = (Vec::new(), 0, self.scanned.saturating_add(budget.scanned));
        while found.len() < budget.matches
            && self.scanned < end
            && bytes < PAGE_BYTES_MAX
            && budget.deadline.is_none_or(|deadline| Instant::now() < deadline)
            && let Some(message) = self.next()?
        {
            if is_wanted(&message) {
                bytes += message.stored_body.len();
                found.push(message);
            }
        }
        Ok(found)
    }
}

fn pull_on(cluster: &Cluster, topic: &str, lane: &mut Lane, order: Order) -> Outcome<()> {
    let pulled = cluster.pull(&lane.broker, (topic, lane.queue), lane.left.start, (TOOLS_CONSUMER, "*"))?;
    lane.pulled.extend(pulled.messages.into_iter().filter(|message| lane.left.contains(&message.offset)));
    match pulled.next > lane.left.start {
        true => lane.left.start = pulled.next,
        false if order == Order::Live => lane.is_drained = true,
        false => lane.left.start = lane.left.end,
    }
    Ok(())
}

/// Pulls the last `step` offsets that are left.
fn pull_back(cluster: &Cluster, topic: &str, lane: &mut Lane, step: i64) -> Outcome<()> {
    let window = lane.left.start.max(lane.left.end - step)..lane.left.end;
    let (mut at, mut found) = (window.start, Vec::new());
    while at < window.end {
        let pulled = cluster.pull(&lane.broker, (topic, lane.queue), at, (TOOLS_CONSUMER, "*"))?;
        found.extend(pulled.messages.into_iter().filter(|message| window.contains(&message.offset)));
        at = if pulled.next > at { pulled.next } else { window.end };
    }
    lane.pulled.extend(found.into_iter().rev());
    lane.left.end = window.start;
    Ok(())
}

/// Parses `BROKER@QUEUE:FROM-TO,QUEUE:FROM-/BROKER@...`.
fn parse_cursor(text: &str) -> Outcome<Vec<(&str, i32, Range<i64>)>> {
    let lane = |text: &str| {
        let (queue, (from, to)) =
            text.split_once(':').and_then(|(queue, range)| Some((queue, range.split_once('-')?)))?;
        let to = if to.is_empty() { i64::MAX } else { to.parse().ok().filter(|to| *to >= 0)? };
        Some((queue.parse().ok()?, from.parse().ok()?..to))
    };
    let mut all = Vec::new();
    for of_broker in text.split('/') {
        let invalid = || "the cursor is invalid; give the one that the last page returned";
        let (broker, lanes) = of_broker.rsplit_once('@').ok_or_else(invalid)?;
        for text in lanes.split(',') {
            let (queue, range) = lane(text).ok_or_else(invalid)?;
            all.push((broker, queue, range));
        }
    }
    Ok(all)
}
