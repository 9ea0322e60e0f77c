//! Moves a group's offsets, and reports them before and after.
use super::{Broker, Cluster, Outcome, findings, number};
use crate::time::{self, now_ms};
use serde::Serialize;
use std::collections::HashMap;
use std::time::{Duration, Instant};
use uringmq_monitor::conflicts::Kind;
use uringmq_monitor::report::Scope;
use uringmq_proto::body::offset::ResetOffsetBody;
use uringmq_proto::codes::request;
use uringmq_proto::headers::admin::ResetConsumerOffset;
use uringmq_proto::headers::offset::QueryConsumerOffset;

// Sentinel values for the timestamp, queue id and offset of an offset reset request.
pub(crate) const END_OF_QUEUE: i64 = -1;
pub(crate) const ALL_QUEUES: i32 = -1;
pub(crate) const OFFSET_BY_TIME: i64 = -1;

/// How long the members get to take a reset. The broker notifies those that do not pull after 2 s.
const TAKE_MAX: Duration = Duration::from_secs(4);
const TAKE_POLL: Duration = Duration::from_millis(250);

/// Parses the target of a reset. `now` means the end of each queue, whatever the broker's clock says.
pub(crate) fn parse_target(text: &str) -> Option<i64> {
    if text.trim() == "now" { Some(END_OF_QUEUE) } else { time::parse(text) }
}

/// The effect of a reset on one queue. The optional fields are `None` if the group had no offset there, or if the query
/// for that offset failed, for example for lack of permission.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct QueueReset {
    broker: String,
    queue: i32,
    before: Option<i64>,
    offset: i64,
    /// The number of messages that the group will get again.
    repeated: Option<i64>,
    /// The number of unconsumed messages that the group will not get.
    skipped: Option<i64>,
}

impl Cluster {
    /// Resets a group's offsets on `holders`, the topic's brokers with their numbers of queues. A dry run only computes
    /// the new offsets.
    pub(crate) fn reset(
        &self,
        holders: &[(Broker, i32)],
        header: &ResetConsumerOffset<'_>,
        is_dry_run: bool,
    ) -> Outcome<Vec<QueueReset>> {
        if header.offset < 0 && header.timestamp_ms > now_ms() + 60_000 {
            self.warn(format!(
                "{} lies in the future, so the whole backlog is skipped",
                time::show(header.timestamp_ms)
            ));
        }
        let mut rows = Vec::new();
        for (broker, queues) in holders {
            let ids = if header.queue_id < 0 { 0..*queues } else { header.queue_id..header.queue_id.saturating_add(1) };
            let committed = |queue| Some((queue, self.committed(broker, header, queue)?));
            let before: HashMap<i32, i64> = ids.clone().filter_map(committed).collect();
            let after: Vec<(String, i32, i64)> = if is_dry_run {
                let row = |queue| Ok((broker.name.clone(), queue, self.target(broker, header, queue)?));
                ids.map(row).collect::<Outcome<_>>()?
            } else {
                let moved: ResetOffsetBody = self.get(
                    &broker.address,
                    request::INVOKE_BROKER_TO_RESET_OFFSET,
                    &super::no_aliases(header.ext()),
                )?;
                moved
                    .offset_table
                    .0
                    .into_iter()
                    .map(|(queue, offset)| (queue.broker_name, queue.queue_id, offset))
                    .collect()
            };
            for (broker, queue, offset) in after {
                let before = before.get(&queue).copied();
                let (repeated, skipped) =
                    before.map(|before| ((before - offset).max(0), (offset - before).max(0))).unzip();
                rows.push(QueueReset { broker, queue, before, offset, repeated, skipped });
            }
        }
        if !is_dry_run {
            let deadline = Instant::now() + TAKE_MAX;
            holders.iter().for_each(|(broker, _)| self.await_members(broker, header.group, deadline));
        }
        Ok(rows)
    }

    /// Waits until the group's members have taken their resets on `broker`, and warns of those that have not.
    fn await_members(&self, broker: &Broker, group: &str, deadline: Instant) {
        loop {
            let mut untaken = match self.report_with_conflicts(broker, &Scope::Group(group.to_owned())) {
                Ok((_, conflicts)) => conflicts.unwrap_or_default(),
                Err(failure) => {
                    return self.warn(format!("whether the members have taken the reset is unknown: {}", failure.text));
                }
            };
            untaken.retain(|conflict| conflict.kind == Kind::UntakenReset);
            if untaken.is_empty() || Instant::now() >= deadline {
                untaken.iter().for_each(|it| self.warn(format!("{} {}", it.text, findings::remedy(it.kind))));
                return;
            }
            std::thread::sleep(TAKE_POLL);
        }
    }

    fn committed(&self, broker: &Broker, of: &ResetConsumerOffset<'_>, queue_id: i32) -> Option<i64> {
        let header = QueryConsumerOffset {
            consumer_group: of.group,
            topic: of.topic,
            queue_id,
            set_zero_if_not_found: Some(false),
        };
        number(&self.ok(&broker.address, request::QUERY_CONSUMER_OFFSET, &header.ext(), b"").ok()?, "offset").ok()
    }

    fn target(&self, broker: &Broker, header: &ResetConsumerOffset<'_>, queue: i32) -> Outcome<i64> {
        match header.timestamp_ms {
            _ if header.offset >= 0 => Ok(header.offset),
            ..0 => self.queue_offset(broker, (header.topic, queue), request::GET_MAX_OFFSET, 0),
            time_ms => self.queue_offset(broker, (header.topic, queue), request::SEARCH_OFFSET_BY_TIMESTAMP, time_ms),
        }
    }
}
