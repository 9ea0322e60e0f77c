//! Reports a group's failed deliveries: their rate, the pending retries, the dead letters, and the messages that block
//! a queue. The lag does not reveal failures, because a group's offset also advances past a message that it sends back.
//!
//! A message that a consumer fails is delivered again later, as a *retry*. After its last retry it is stored as a *dead
//! letter*, which an operator can *redrive*, that is, send again (`redrive.rs`).
use super::findings::Finding;
use super::rows::{Blocking, Failures, GroupDetails, QueueRow};
use super::waiting::{Query, Waiting};
use super::{Bound, Broker, Cluster, Outcome, apache, none_if_code, number};
use std::cmp::Reverse;
use uringmq_proto::codes::{request, response};
use uringmq_proto::headers::admin::GetGroupPosition;
use uringmq_proto::names;

/// A message that is in flight for less than this is not reported as holding up its queue.
const BLOCKING_MS_MIN: i64 = 3000;
const BLOCKING_MAX: usize = 8;
/// The maximum number of `GET_WAITING_MESSAGES` pages read to count retries. It is small, because the console repeats
/// the count every few seconds.
const RETRY_PAGES_MAX: usize = 8;

impl Cluster {
    /// As [`Cluster::group_details`], with the group's failures.
    pub fn diagnose(&self, group: &str, topic: Option<&str>) -> Outcome<GroupDetails> {
        let mut details = self.group_details(group, topic)?;
        let brokers = self.leaders()?;
        let mut failures = Failures::default();
        for broker in &brokers {
            if let Err(failure) = self.add_failures(broker, group, &details, &mut failures) {
                self.warn(format!("the failures on {} are not fully counted: {}", broker.name, failure.text));
            }
        }
        let is_retry = |topic: &str| topic.starts_with(names::RETRY_PREFIX);
        // A retry first waits for its delay, which `add_failures` has counted, and then in a retry topic, as lag.
        failures.retrying +=
            details.topics.iter().filter(|row| is_retry(&row.topic)).filter_map(|row| row.lag).sum::<u64>();
        let delivered: f64 = details.topics.iter().map(|row| row.out_rate).sum();
        failures.failed_percent =
            if failures.failed_rate > 0.0 { (failures.failed_rate / delivered).min(1.0) * 100.0 } else { 0.0 };
        let mut held = Vec::from_iter(
            details.queues.iter().filter(|row| row.in_flight > 0 && row.oldest_ms >= Some(BLOCKING_MS_MIN)),
        );
        held.sort_by_key(|row| Reverse(row.oldest_ms));
        details.blocking =
            held.into_iter().take(BLOCKING_MAX).filter_map(|row| self.blocking(&brokers, group, row)).collect();
        details.findings.extend(findings(&failures));
        details.failures = Some(failures);
        Ok(details)
    }

    fn add_failures(&self, broker: &Broker, group: &str, details: &GroupDetails, sum: &mut Failures) -> Outcome<()> {
        for row in details.topics.iter().filter(|row| !row.topic.starts_with(names::RETRY_PREFIX)) {
            sum.failed_rate +=
                apache::traffic(self, broker, "SNDBCK_PUT_NUMS", &format!("{}@{group}", row.topic))?.rate;
        }
        // Brokers store all dead letters in queue 0.
        self.add_dead_letters(broker, group, 0, sum)?;
        let retry = names::retry_topic(group);
        let mut waiting = Waiting::default();
        let query = Query { listed_max: 0, pages_max: RETRY_PAGES_MAX, delay_levels_only: true, ..Query::of(&retry) };
        self.add_waiting(broker, query, &mut waiting)?;
        sum.retrying += waiting.delayed as u64;
        Ok(())
    }

    /// Counts one queue of the group's dead letters.
    fn add_dead_letters(&self, broker: &Broker, group: &str, queue: i32, sum: &mut Failures) -> Outcome<()> {
        let dead = names::dlq_topic(group);
        let first = self.queue_offset(broker, (&dead, queue), Bound::First)?.max(0) as u64;
        let end = self.queue_offset(broker, (&dead, queue), Bound::End)?.max(0) as u64;
        if first < end {
            let redriven = self.redriven(broker, group, queue)?.map_or(0, |offsets| offsets.count_from(first));
            sum.dead_letters += end - first;
            sum.not_redriven += (end - first).saturating_sub(redriven);
        }
        Ok(())
    }

    /// Counts the group's dead letters that were not redriven.
    pub(crate) fn pending_dead_letters(&self, group: &str) -> Outcome<u64> {
        let mut sum = Failures::default();
        for (broker, queues) in self.holders(&names::dlq_topic(group), None)? {
            (0..queues.max(1)).try_for_each(|queue| self.add_dead_letters(&broker, group, queue, &mut sum))?;
        }
        Ok(sum.not_redriven)
    }

    /// Asks for the oldest message that the group has not consumed in the queue of `row`. `None` if the broker cannot
    /// say, or the group has caught up since the report.
    fn blocking(&self, brokers: &[Broker], group: &str, row: &QueueRow) -> Option<Blocking> {
        let broker = brokers.iter().find(|broker| broker.name == row.broker)?;
        let header =
            GetGroupPosition { consumer_group: group, topic: &row.topic, queue_id: row.queue as i32, offset: None };
        let asked = self.ok(&broker.address, request::GET_GROUP_POSITION, &header.ext(), b"");
        let found = none_if_code(response::REQUEST_CODE_NOT_SUPPORTED, asked)
            .map_err(|failure| self.warn(failure.text))
            .ok()??;
        Some(Blocking {
            topic: row.topic.to_string(),
            broker: row.broker.clone(),
            queue: row.queue,
            offset: number(&found, "oldestOffset").ok()?,
            id: found.get("oldestId")?.to_owned(),
            age_ms: row.oldest_ms,
        })
    }
}

fn findings(failures: &Failures) -> impl Iterator<Item = Finding> {
    let Failures { failed_rate, failed_percent, retrying, not_redriven, .. } = *failures;
    let read_log = "Read the consumers' log. They fail these messages, or do not acknowledge them in time.";
    [
        (
            failed_rate > 0.0,
            format!("The group failed {failed_percent:.0} % of its deliveries in the last minute."),
            read_log,
        ),
        (
            retrying > 0,
            format!("Messages that wait for a retry: {retrying}."),
            "They become dead letters after the group's last retry.",
        ),
        (
            not_redriven > 0,
            format!("Dead letters that were not redriven: {not_redriven}."),
            "See them with uringmq admin dlq list. Once the cause is fixed, send them again with dlq redrive.",
        ),
    ]
    .into_iter()
    .filter_map(|(holds, cause, remedy)| holds.then_some(Finding { cause, remedy }))
}
