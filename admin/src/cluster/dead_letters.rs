//! Redrives a group's dead letters, which means sending them again. A UringMQ broker stores a mark for each redriven
//! dead letter, so that a later redrive skips it.
use super::filter::Filter;
use super::messages::Message;
use super::scan::{Order, Scan};
use super::sending::Sender;
use super::{Broker, Cluster, Failure, Outcome, unless};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};
use uringmq_proto::body::on_call::Redriven;
use uringmq_proto::codes::{request, response};
use uringmq_proto::headers::admin::DeadLetterQueue;
use uringmq_proto::names;

/// A redrive saves its marks after this many dead letters, or after `BATCH_TIME`. This limits the duplicates that
/// follow an interruption.
pub(crate) const BATCH: u64 = 100;
const BATCH_TIME: Duration = Duration::from_secs(1);

/// A set of queue offsets. Each map entry is the half-open range `key..value`; the ranges neither overlap nor touch.
#[derive(Default)]
pub(crate) struct Offsets(BTreeMap<u64, u64>);

impl Offsets {
    fn add(&mut self, mut from: u64, mut to: u64) {
        while let Some((start, end)) =
            self.0.range(..=to).next_back().map(|(start, end)| (*start, *end)).filter(|range| range.1 >= from)
        {
            self.0.remove(&start);
            (from, to) = (from.min(start), to.max(end));
        }
        self.0.insert(from, to);
    }

    pub(super) fn contains(&self, offset: u64) -> bool {
        self.0.range(..=offset).next_back().is_some_and(|(_, end)| offset < *end)
    }

    pub fn count_from(&self, first: u64) -> u64 {
        self.0.iter().map(|(from, to)| to.saturating_sub(first.max(*from))).sum()
    }
}

/// The queue offsets of redriven dead letters, by broker name and queue id.
#[derive(Default)]
pub(crate) struct Marks(HashMap<(String, i32), Offsets>);

impl Marks {
    /// Fetches the offsets of the redriven dead letters in the queues of `scan`.
    pub fn of(cluster: &Cluster, group: &str, scan: &Scan<'_>) -> Outcome<Self> {
        let mut all = HashMap::new();
        for (broker, queue) in scan.queues() {
            all.extend(cluster.redriven(broker, group, queue)?.map(|offsets| ((broker.name.clone(), queue), offsets)));
        }
        Ok(Marks(all))
    }

    /// Whether the dead letter was redriven, or `None` if its broker does not record that.
    pub fn has(&self, letter: &Message) -> Option<bool> {
        self.0.get(&(letter.broker.clone(), letter.queue)).map(|offsets| offsets.contains(letter.offset as u64))
    }
}

impl Cluster {
    /// Fetches the offsets of the redriven dead letters in one queue. Returns `None` if the broker does not record
    /// them, like the Apache broker.
    pub(crate) fn redriven(&self, broker: &Broker, group: &str, queue_id: i32) -> Outcome<Option<Offsets>> {
        let (mut offsets, mut next) = (Offsets::default(), Some(0));
        while let Some(from) = next {
            let header = DeadLetterQueue { group, queue_id, from: from as i64 };
            let asked = self.get::<Redriven>(&broker.address, request::GET_REDRIVEN, &header.ext());
            let Some(page) = unless(response::REQUEST_CODE_NOT_SUPPORTED, asked)? else { return Ok(None) };
            page.ranges.iter().for_each(|(from, to)| offsets.add(*from, *to));
            next = page.next.filter(|next| *next > from);
        }
        Ok(Some(offsets))
    }

    fn mark_redriven(&self, group: &str, (broker, queue_id): &(String, i32), offsets: &Offsets) -> Outcome<()> {
        let (header, mut body) = (DeadLetterQueue { group, queue_id: *queue_id, from: 0 }, Redriven::default());
        body.ranges.extend(offsets.0.iter().map(|(from, to)| (*from, *to)));
        let holders = self.holders(&names::dlq_topic(group), None)?;
        let (holder, _) = holders.iter().find(|of| of.0.name == *broker).ok_or(format!("broker {broker} is gone"))?;
        let asked = self.ok(&holder.address, request::MARK_REDRIVEN, &header.ext(), json!(body).to_string().as_bytes());
        unless(response::REQUEST_CODE_NOT_SUPPORTED, asked).map(drop)
    }

    pub(crate) fn scan_dead_letters(
        &self,
        group: &str,
        filter: &Filter,
        order: Order,
        cursor: Option<&str>,
    ) -> Outcome<Scan<'_>> {
        let scan =
            unless(response::TOPIC_NOT_EXIST, Scan::open(self, &names::dlq_topic(group), filter, order, cursor))?;
        Ok(scan.ok_or_else(|| format!("group {group} has never had a dead letter, or does not exist"))?)
    }

    /// Resends a dead letter to its group's retry topic or, with `to_all_groups`, to its original topic. The dead
    /// letter is not removed, but marked as redriven.
    pub fn resend(&self, group: &str, offset_id: &str, to_all_groups: bool) -> Outcome<Value> {
        let dead = names::dlq_topic(group);
        let found = self.find_by_id(&dead, None, offset_id)?.into_iter().find(|message| message.topic == dead);
        let letter = found.ok_or_else(|| format!("group {group} has no dead letter {offset_id}"))?;
        Ok(json!(self.resend_letter(&letter, group, to_all_groups)?))
    }

    pub(super) fn resend_letter(
        &self,
        letter: &Message,
        group: &str,
        to_topic: bool,
    ) -> Outcome<super::sending::SendResult> {
        let result = self.sender_of(letter, group, to_topic)?.send_copy(letter)?;
        let mut offsets = Offsets::default();
        offsets.add(letter.offset as u64, letter.offset as u64 + 1);
        let queue = (letter.broker.clone(), letter.queue);
        if let Err(failure) = result.confirmed().and_then(|()| self.mark_redriven(group, &queue, &offsets)) {
            self.warn(format!("the dead letter was sent, but is not marked as redriven: {}", failure.text));
        }
        Ok(result)
    }

    fn sender_of(&self, letter: &Message, group: &str, to_topic: bool) -> Outcome<Sender<'_>> {
        if !to_topic {
            return self.retry_sender(letter, group);
        }
        let no_topic = |text: String| Failure { text, code: Some(response::TOPIC_NOT_EXIST) };
        let topic =
            letter.first_topic().ok_or_else(|| no_topic("the message does not name its original topic".to_owned()))?;
        let sender = Sender::new(self, topic, None, None)?;
        if sender.creates { Err(no_topic(format!("topic {topic} does not exist"))) } else { Ok(sender) }
    }
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Plan {
    /// Send each dead letter to its original topic, where all groups get it, instead of to the group's retry topic.
    pub to_topic: bool,
    /// Also send the letters that were redriven before.
    pub again: bool,
    pub is_dry_run: bool,
}

#[derive(Clone, Copy, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Tally {
    /// The dead letters that were sent, or in a dry run, that would be sent.
    pub redriven: u64,
    pub redriven_before: u64,
    pub not_matching: u64,
    /// The dead letters that were skipped with a warning, because the target topic does not exist or the broker
    /// rejected the message as illegal.
    pub failed: u64,
}

pub(crate) struct Redrive<'a> {
    cluster: &'a Cluster,
    group: &'a str,
    filter: &'a Filter,
    plan: Plan,
    pub scan: Scan<'a>,
    pub tally: Tally,
    marks: Marks,
    /// The senders, keyed by the dead letter's broker name and, with `to_topic`, its original topic.
    senders: HashMap<(String, Option<String>), Sender<'a>>,
    /// The dead letters that were sent, but are not marked on the broker yet.
    unsaved: Marks,
    /// When the marks were last saved, and the value of `tally.redriven` at that time.
    saved: (Instant, u64),
}

impl<'a> Redrive<'a> {
    /// Prepares a redrive of the dead letters that exist now. Later ones are not included, so a message that fails
    /// again cannot make the redrive endless.
    pub fn open(
        cluster: &'a Cluster,
        group: &'a str,
        filter: &'a Filter,
        plan: Plan,
        cursor: Option<&str>,
    ) -> Outcome<Self> {
        let scan = cluster.scan_dead_letters(group, filter, Order::OldestFirst, cursor)?;
        let marks = Marks::of(cluster, group, &scan)?;
        let lacks_marks = |(broker, queue): &(&Broker, i32)| !marks.0.contains_key(&(broker.name.clone(), *queue));
        if let Some((broker, _)) = scan.queues().find(lacks_marks).filter(|_| !plan.again) {
            let name = &broker.name;
            return Err(format!("broker {name} does not record redrives; --again sends all its dead letters").into());
        }
        let (tally, senders, unsaved, saved) =
            (Tally::default(), HashMap::new(), Marks::default(), (Instant::now(), 0));
        Ok(Redrive { cluster, group, filter, plan, scan, tally, marks, senders, unsaved, saved })
    }

    /// Processes dead letters until none is left or `proceed`, which is called before each, returns false. Saves the
    /// marks even after a failure.
    pub fn run(&mut self, mut proceed: impl FnMut(&Self) -> bool) -> Outcome<()> {
        let mut all = || {
            while proceed(self)
                && let Some(letter) = self.scan.next()?
            {
                self.handle(&letter)?;
                if self.tally.redriven - self.saved.1 >= BATCH || self.saved.0.elapsed() >= BATCH_TIME {
                    self.save()?;
                }
            }
            Ok(())
        };
        let outcome: Outcome<()> = all();
        let saved = self.save();
        outcome.and(saved).map_err(|failure| Failure {
            text: format!("{} (dead letters redriven so far: {})", failure.text, self.tally.redriven),
            ..failure
        })
    }

    fn handle(&mut self, letter: &Message) -> Outcome<()> {
        if !self.filter.matches(letter) {
            self.tally.not_matching += 1;
        } else if !self.plan.again && self.marks.has(letter) == Some(true) {
            self.tally.redriven_before += 1;
        } else {
            match self.send(letter) {
                Ok(()) => self.tally.redriven += 1,
                Err(Failure { text, code: Some(response::TOPIC_NOT_EXIST | response::MESSAGE_ILLEGAL) }) => {
                    self.cluster.warn(format!("a dead letter was not redriven: {text}"));
                    self.tally.failed += 1;
                }
                Err(failure) => return Err(failure),
            }
        }
        Ok(())
    }

    fn send(&mut self, letter: &Message) -> Outcome<()> {
        let key = (letter.broker.clone(), letter.first_topic().filter(|_| self.plan.to_topic).map(str::to_owned));
        if !self.senders.contains_key(&key) {
            self.senders.insert(key.clone(), self.cluster.sender_of(letter, self.group, self.plan.to_topic)?);
        }
        if !self.plan.is_dry_run {
            self.senders[&key].send_copy(letter)?.confirmed()?;
            let offset = letter.offset as u64;
            self.unsaved.0.entry((key.0, letter.queue)).or_default().add(offset, offset + 1);
        }
        Ok(())
    }

    fn save(&mut self) -> Outcome<()> {
        self.saved = (Instant::now(), self.tally.redriven);
        self.unsaved
            .0
            .iter()
            .try_for_each(|(queue, offsets)| self.cluster.mark_redriven(self.group, queue, offsets))?;
        self.unsaved.0.clear();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_that_touch_or_overlap_become_one() {
        let mut offsets = Offsets::default();
        [(10, 12), (0, 2), (20, 21), (2, 3), (11, 15), (5, 10)]
            .into_iter()
            .for_each(|(from, to)| offsets.add(from, to));
        assert_eq!(offsets.0, BTreeMap::from([(0, 3), (5, 15), (20, 21)]));
        assert_eq!([2, 3, 14, 15].map(|offset| offsets.contains(offset)), [true, false, true, false]);
        assert_eq!([0, 6, 21].map(|first| offsets.count_from(first)), [14, 10, 0]);
    }
}
