//! Redrives a group's dead letters, which means sending them again, for `dlq redrive` and the console. `resending.rs`
//! chooses the queue of each copy. A *dead letter* is a message that the group has failed too often to retry it.
//!
//! A *mark* is a broker's record that a letter was redriven. A letter is marked only after its copy is confirmed, so an
//! interruption loses nothing. A *claim* keeps a second redrive from sending the same letters: a broker grants it to
//! one connection, and it lapses unless it is renewed. `MARK_REDRIVEN` does both, so a claim alone marks no offsets.
use super::dead_letters::{Claim, Marks};
use super::filter::Filter;
use super::messages::Message;
use super::outbox::{Flushed, WINDOW_BYTES};
use super::resending::Targets;
use super::scan::{Order, Scan};
use super::{Broker, Cluster, Failure, Outcome};
use serde::Serialize;
use std::time::{Duration, Instant};
use uringmq_base::ranges::Ranges;
use uringmq_proto::body::bulk::{CLAIM_GRANTED, CLAIM_RENEWED};
use uringmq_proto::codes::response;

/// The most dead letters that are sent but not marked. This limits the duplicates that follow an interruption.
pub(crate) const BATCH: u64 = 100;
/// The interval at which a redrive renews its claims, and marks an incomplete batch.
const RENEWAL: Duration = Duration::from_secs(1);
/// The queue that a request names if it only claims. A claim covers all of the group's dead letters on its broker.
const CLAIM_QUEUE: i32 = 0;
const CLAIM_POLL: Duration = Duration::from_millis(500);
/// A redrive with a rate divides each second's letters into about this many sends.
const SENDS_PER_SECOND: u32 = 20;

#[derive(Clone, Copy)]
pub struct Plan {
    /// Send each dead letter to its original topic, where all groups get it, instead of to the group's retry topic.
    pub to_topic: bool,
    /// Also send the letters that were redriven before.
    pub again: bool,
    pub is_dry_run: bool,
    /// The most letters to send.
    pub limit: u64,
    /// The most letters to send in a second.
    pub rate: Option<u32>,
}

#[derive(Clone, Copy, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Tally {
    /// The dead letters that were sent, or in a dry run, that would be sent.
    pub redriven: u64,
    pub redriven_before: u64,
    pub not_matching: u64,
    /// The dead letters that were skipped with a warning, because the target topic does not exist, the group's filter
    /// would drop the message, or the broker rejected it as illegal.
    pub failed: u64,
}

pub struct Redrive<'a> {
    cluster: &'a Cluster,
    group: &'a str,
    filter: &'a Filter,
    plan: Plan,
    pub scan: Scan<'a>,
    pub tally: Tally,
    targets: Targets<'a>,
    /// The brokers on which this redrive has the claim.
    claimed: Vec<Broker>,
    /// When the claims were last renewed.
    renewed: Instant,
    /// The marks that the brokers had when the claims were granted.
    marks: Marks,
    /// The dead letters that were sent, but are not marked on the broker yet.
    unsaved: Marks,
}

/// Given a broker's response to a claim, describes the other redrive that has the claim, if there is one.
fn rival(group: &str, claim: Option<&str>) -> Option<String> {
    let holder = claim.filter(|claim| ![CLAIM_GRANTED, CLAIM_RENEWED].contains(claim))?;
    Some(format!("another redrive of group {group} is running, from {holder}"))
}

/// Claims the brokers in turn. Stops at the first that another redrive has, and returns its [`rival`].
fn claim_all(cluster: &Cluster, group: &str, brokers: &[Broker]) -> Outcome<Option<String>> {
    for broker in brokers {
        let claim = cluster.mark_redriven(broker, (group, CLAIM_QUEUE), &Ranges::default(), Claim::Take)?;
        if let Some(text) = rival(group, claim.as_deref()) {
            return Ok(Some(text));
        }
    }
    Ok(None)
}

impl<'a> Redrive<'a> {
    /// Prepares a redrive of the dead letters that exist now. Later ones are not included, so a message that fails
    /// again cannot make the redrive endless. While another redrive runs, `waits` is told so, and decides whether to
    /// wait for it.
    pub fn open(
        cluster: &'a Cluster,
        group: &'a str,
        filter: &'a Filter,
        plan: Plan,
        cursor: Option<&str>,
        waits: &dyn Fn(&str) -> bool,
    ) -> Outcome<Self> {
        let scan = cluster.scan_dead_letters(group, filter, Order::OldestFirst, cursor)?;
        // All redrives claim the brokers in the same order, so no two wait for each other.
        let claimed = if plan.is_dry_run { Vec::new() } else { scan.unread_brokers() };
        while let Some(text) = claim_all(cluster, group, &claimed)? {
            if !waits(&text) {
                return Err(text.into());
            }
            std::thread::sleep(CLAIM_POLL);
        }
        let renewed = Instant::now();
        let marks = Marks::of(cluster, group, &scan)?;
        let lacks_marks = |(broker, queue): &(&Broker, i32)| !marks.0.contains_key(&(broker.name.clone(), *queue));
        if !plan.again
            && let Some((broker, _)) = scan.queues().find(lacks_marks)
        {
            let name = &broker.name;
            return Err(format!("broker {name} does not record redrives; --again sends all its dead letters").into());
        }
        let targets = Targets::new(cluster, group, plan.to_topic);
        Ok(Redrive {
            cluster,
            group,
            filter,
            plan,
            scan,
            tally: Tally::default(),
            targets,
            claimed,
            renewed,
            marks,
            unsaved: Marks::default(),
        })
    }

    /// Processes dead letters until none is left, the limit is reached, or `proceed`, which is called after each send,
    /// returns false. Saves the marks even after a failure.
    pub fn run(&mut self, proceed: &dyn Fn(&Self) -> bool) -> Outcome<()> {
        let outcome = self.send_all(proceed);
        outcome.and(self.save())
    }

    fn send_all(&mut self, proceed: &dyn Fn(&Self) -> bool) -> Outcome<()> {
        let rate = if self.plan.is_dry_run { None } else { self.plan.rate };
        let step = rate.map_or(BATCH, |rate| u64::from(rate / SENDS_PER_SECOND).clamp(1, BATCH));
        let mut due = Instant::now();
        while self.scan.left() > 0 && self.tally.redriven < self.plan.limit {
            if self.renewed.elapsed() >= RENEWAL {
                self.save()?;
                self.renew()?;
            }
            let letters = self.gather(step.min(self.plan.limit - self.tally.redriven))?;
            let pause = rate.map_or(Duration::ZERO, |rate| Duration::from_secs(letters.len() as u64) / rate);
            self.send(letters)?;
            let unmarked: u64 = self.unsaved.0.values().map(|offsets| offsets.count_from(0)).sum();
            // Mark now if the next step could take the unmarked letters beyond `BATCH`.
            if unmarked + step > BATCH {
                self.save()?;
            }
            if !proceed(self) {
                break;
            }
            // `due` never stays in the past, so that a stall is not followed by a burst above the rate.
            due = (due + pause).max(Instant::now());
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
        }
        Ok(())
    }

    /// Reads up to `most` letters that are to be sent.
    fn gather(&mut self, most: u64) -> Outcome<Vec<Message>> {
        let mut letters = Vec::new();
        let mut bytes = 0;
        while let Some(letter) = self.scan.next_message()? {
            if !self.filter.matches(&letter) {
                self.tally.not_matching += 1;
            } else if !self.plan.again && self.marks.has(&letter) == Some(true) {
                self.tally.redriven_before += 1;
            } else {
                bytes += letter.stored_body.len();
                letters.push(letter);
            }
            if letters.len() as u64 == most || bytes >= WINDOW_BYTES || self.renewed.elapsed() >= RENEWAL {
                break;
            }
        }
        Ok(letters)
    }

    fn send(&mut self, letters: Vec<Message>) -> Outcome<()> {
        let origins = self.targets.origins(&letters)?;
        for (letter, origin) in letters.into_iter().zip(origins) {
            match self.targets.lane(&letter, origin) {
                Ok(_) if self.plan.is_dry_run => self.tally.redriven += 1,
                Ok(lane) => {
                    let label = ((letter.broker.clone(), letter.queue), letter.offset as u64);
                    self.targets.outbox.push(lane, label, letter);
                }
                Err(failure) => self.skip(failure)?,
            }
        }
        while self.targets.outbox.unsent().next().is_some() {
            let Flushed { stored, failed } = self.targets.outbox.flush();
            self.tally.redriven += stored.len() as u64;
            for (queue, offset) in stored {
                self.unsaved.0.entry(queue).or_default().add(offset, offset + 1);
            }
            failed.into_iter().try_for_each(|(_, failure)| self.skip(failure))?;
        }
        Ok(())
    }

    /// Counts a letter that no further attempt could send. Returns any other failure.
    fn skip(&mut self, failure: Failure) -> Outcome<()> {
        if !matches!(
            failure.code,
            Some(response::TOPIC_NOT_EXIST | response::MESSAGE_ILLEGAL | response::SUBSCRIPTION_NOT_EXIST)
        ) {
            return Err(failure);
        }
        self.cluster.warn(format!("a dead letter was not redriven: {}", failure.text));
        self.tally.failed += 1;
        Ok(())
    }

    /// Marks the letters that were sent. Tries every queue, even after a failure.
    fn save(&mut self) -> Outcome<()> {
        let mut outcome = Ok(());
        for ((name, queue), offsets) in std::mem::take(&mut self.unsaved.0) {
            let index = self.claimed.iter().position(|broker| broker.name == name);
            outcome = outcome.and(self.mark(index.expect("letters come from claimed brokers"), queue, &offsets));
        }
        outcome
    }

    fn renew(&mut self) -> Outcome<()> {
        (0..self.claimed.len()).try_for_each(|index| self.mark(index, CLAIM_QUEUE, &Ranges::default()))?;
        self.renewed = Instant::now();
        Ok(())
    }

    /// Marks letters on one of the claimed brokers, and renews the claim there.
    fn mark(&mut self, index: usize, queue: i32, offsets: &Ranges) -> Outcome<()> {
        let Redrive { cluster, group, .. } = *self;
        let broker = &mut self.claimed[index];
        let claim = cluster.mark_redriven(broker, (group, queue), offsets, Claim::Take).or_else(|failure| {
            // The master may have changed.
            *broker = cluster.holder_of_letters(group, &broker.name).map_err(|_| failure)?;
            cluster.mark_redriven(broker, (group, queue), offsets, Claim::Take)
        })?;
        if claim.as_deref() == Some(CLAIM_GRANTED) {
            // The claim had lapsed, so another redrive may have sent letters meanwhile.
            for ((_, queue), marks) in self.marks.0.iter_mut().filter(|((name, _), _)| *name == broker.name) {
                *marks = cluster.redriven(broker, group, *queue)?.unwrap_or_default();
            }
        }
        rival(group, claim.as_deref()).map_or(Ok(()), |text| Err(text.into()))
    }
}
