//! Moves a group's offsets, and reports them before and after.
//!
//! `resetOffsetByTime`, `skipAccumulatedMessage` and the console call [`Cluster::reset`]. The broker returns only the
//! new offsets, so the effect is computed from what is read before the reset. A group has two offsets in a queue: its
//! *committed* offset, and its *position*, from which its lag counts. For a group that pops, the position is behind the
//! committed offset while messages are not acknowledged.
//!
//! The request's *target* is its `offset`, or else its timestamp; a negative value in either is one of the constants
//! below. A reset of all queues also drops the group's *POP retries* from before the target. Those are the popped
//! messages that wait in a retry topic to be delivered again.
use super::losses::{between, show_count};
use super::settings::{Config, is_on};
use super::{Bound, Broker, Cluster, Outcome, findings};
use crate::time::{self, TimeError, Zone, now_ms};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::fmt;
use std::ops::Range;
use std::slice;
use std::time::{Duration, Instant};
use uringmq_monitor::conflicts::Kind;
use uringmq_monitor::report::Scope;
use uringmq_proto::body::offset::ResetOffsetBody;
use uringmq_proto::body::stats::OffsetWrapper;
use uringmq_proto::codes::request;
use uringmq_proto::headers::admin::ResetConsumerOffset;
use uringmq_proto::names;

// Sentinel values for the timestamp, queue id and offset of an offset reset request.
pub const END_OF_QUEUE: i64 = -1;
pub const ALL_QUEUES: i32 = -1;
pub const OFFSET_BY_TIME: i64 = -1;

/// Late in the year 9999. Later times have no date to show.
const SHOWN_MS_MAX: i64 = 253_402_214_400_000;

/// A target must be this far ahead for a warning, since clocks differ.
const FUTURE_MS_MIN: i64 = 60_000;

/// How long the members get to take a reset. The broker notifies those that do not pull after 2 s.
const TAKE_MAX: Duration = Duration::from_secs(4);
const TAKE_POLL: Duration = Duration::from_millis(250);

/// Parses the target of a reset. `now` means the end of each queue, whatever the broker's clock says.
pub fn parse_target(text: &str, zone: &Zone) -> Result<i64, TimeError> {
    if text.trim().eq_ignore_ascii_case("now") { Ok(END_OF_QUEUE) } else { time::parse_in(text, zone) }
}

/// How many messages a change of offsets affects at most: a group's filter may leave some out. A count that could not
/// be read is `None`.
#[derive(Serialize)]
pub struct Effect {
    /// Includes unacknowledged pops, and the queues that were removed from the topic.
    skipped: Option<u64>,
    repeated: Option<u64>,
    /// The POP retries that are dropped.
    retries: Option<u64>,
}

/// Where a group stands in one queue. The messages between these offsets are in flight.
#[derive(Clone, Copy)]
pub(super) struct Standing {
    position: i64,
    /// The end of what the group has been given.
    delivered: i64,
}

/// A total becomes unknown with its first unknown count.
fn add(total: &mut Option<u64>, count: Option<u64>) {
    *total = total.zip(count).map(|(total, count)| total.saturating_add(count));
}

impl Effect {
    pub const NONE: Effect = Effect { skipped: Some(0), repeated: Some(0), retries: Some(0) };

    /// Counts the move of a group in one queue, and returns the numbers of repeated and of skipped messages.
    pub(super) fn add_move(&mut self, from: Option<Standing>, to: Option<i64>) -> (Option<u64>, Option<u64>) {
        let repeated = from.zip(to).map(|(from, to)| between(to, from.delivered));
        let skipped = from.zip(to).map(|(from, to)| between(from.position, to));
        add(&mut self.repeated, repeated);
        add(&mut self.skipped, skipped);
        (repeated, skipped)
    }
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "at most, messages skipped: {}, delivered again: {}",
            show_count(self.skipped),
            show_count(self.repeated)
        )?;
        if self.retries == Some(0) { Ok(()) } else { write!(f, ", POP retries dropped: {}", show_count(self.retries)) }
    }
}

#[derive(Serialize)]
pub struct Reset {
    pub queues: Vec<QueueReset>,
    #[serde(flatten)]
    pub effect: Effect,
}

/// The effect of a reset on one queue. The optional fields are `None` if the group had no offset there, or if the query
/// for that offset failed, for example for lack of permission.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct QueueReset {
    broker: String,
    queue: i32,
    before: Option<i64>,
    offset: i64,
    /// The number of messages that the group will get again.
    repeated: Option<u64>,
    /// The number of unconsumed messages that the group will not get.
    skipped: Option<u64>,
}

/// Where a reset puts the group in one queue.
#[derive(Serialize, Deserialize)]
pub struct NewOffset {
    pub broker: String,
    pub queue: i32,
    pub offset: i64,
}

impl Cluster {
    /// Enforces `isForce=false`, which allows only moves back. A broker honours that flag only if it leaves resets to
    /// the clients. One with `useServerSideResetOffset` ignores it, so this fails if a dry run there skips messages.
    fn check_moves_back(&self, holders: &[(Broker, i32)], header: &ResetConsumerOffset<'_>) -> Outcome<()> {
        for holder @ (broker, _) in holders {
            let config = self.broker_config(&broker.address);
            if config.is_ok_and(|config| !is_on(&config, "useServerSideResetOffset")) {
                continue;
            }
            let forced = ResetConsumerOffset { is_force: true, ..*header };
            let is_dry_run = true;
            let preview = self.reset(slice::from_ref(holder), &forced, is_dry_run)?;
            if preview.queues.iter().any(|queue| queue.skipped > Some(0)) {
                return Err(format!(
                    "-f false allows only moves back, but broker {} would skip messages; nothing was moved",
                    broker.name
                )
                .into());
            }
        }
        Ok(())
    }

    /// Resets a group's offsets on `holders`, the topic's brokers with their numbers of queues. A dry run only computes
    /// the new offsets.
    pub fn reset(
        &self,
        holders: &[(Broker, i32)],
        header: &ResetConsumerOffset<'_>,
        is_dry_run: bool,
    ) -> Outcome<Reset> {
        if !header.is_force {
            self.check_moves_back(holders, header)?;
        }
        if header.offset < 0 && header.timestamp_ms > now_ms() + FUTURE_MS_MIN {
            let time = time::show(header.timestamp_ms.min(SHOWN_MS_MAX));
            return Err(format!("{time} lies in the future; to skip the whole backlog, give the time `now`").into());
        }
        let mut reset = Reset { queues: Vec::new(), effect: Effect::NONE };
        for holder in holders {
            self.reset_on_broker(holder, header, is_dry_run, &mut reset)?;
        }
        if !is_dry_run {
            let deadline = Instant::now() + TAKE_MAX;
            for (broker, _) in holders {
                self.await_members(broker, header.group, deadline);
            }
        }
        Ok(reset)
    }

    /// Resets the offsets on one broker, and adds its queues and its effect to `reset`.
    fn reset_on_broker(
        &self,
        (broker, queue_count): &(Broker, i32),
        header: &ResetConsumerOffset<'_>,
        is_dry_run: bool,
        reset: &mut Reset,
    ) -> Outcome<()> {
        let all_queues = header.queue_id < 0;
        let ids = if all_queues { 0..*queue_count } else { header.queue_id..header.queue_id.saturating_add(1) };

        // These three are read first, because the reset changes them. They serve only the report, so no failure to
        // read them stops the reset.
        let committed = |queue| Some((queue, self.committed(broker, header.group, (header.topic, queue)).ok()??));
        let committed_before: HashMap<i32, i64> = ids.clone().filter_map(committed).collect();
        let mut positions_before = self.positions(broker, header.group, header.topic);
        let retries = self.counted(self.retries_before_target(broker, header));

        let new_offsets =
            if is_dry_run { self.preview_reset(broker, header, ids)? } else { self.send_reset(broker, header)? };

        // A reset to a time keeps the retries if it moves the group back in any queue.
        let to_end = header.timestamp_ms < 0;
        let moves_back = |new: &NewOffset| committed_before.get(&new.queue).is_some_and(|before| new.offset < *before);
        let keeps_retries = !to_end && new_offsets.iter().any(moves_back);
        if !keeps_retries {
            add(&mut reset.effect.retries, retries);
        }
        for NewOffset { broker, queue, offset } in new_offsets {
            let before = committed_before.get(&queue).copied();
            let committed = before.map(|offset| Standing { position: offset, delivered: offset });
            let standing = positions_before.remove(&queue).or(committed);
            // The committed offset of a group that pops is the end of what it has popped.
            let standing = standing.map(|it| Standing { delivered: it.delivered.max(before.unwrap_or(0)), ..it });
            let (mut repeated, skipped) = reset.effect.add_move(standing, Some(offset));
            // Pops in flight become retries at their timeout, beside the copies that the reset delivers.
            if keeps_retries && let Some((standing, before)) = standing.zip(before) {
                let in_flight = Some(between(standing.position, before));
                add(&mut repeated, in_flight);
                add(&mut reset.effect.repeated, in_flight);
            }
            reset.queues.push(QueueReset { broker, queue, before, offset, repeated, skipped });
        }
        // The positions that are left are in queues beyond `readQueueNums`. The broker resets those too, but does not
        // list them.
        if all_queues {
            for (queue, position) in positions_before {
                reset.effect.add_move(Some(position), self.counted(self.target(broker, header, queue)));
            }
        }
        Ok(())
    }

    fn preview_reset(
        &self,
        broker: &Broker,
        header: &ResetConsumerOffset<'_>,
        ids: Range<i32>,
    ) -> Outcome<Vec<NewOffset>> {
        self.check_reset(broker, header)?;
        let new_offset =
            |queue| Ok(NewOffset { broker: broker.name.clone(), queue, offset: self.target(broker, header, queue)? });
        ids.map(new_offset).collect()
    }

    pub(super) fn send_reset(&self, broker: &Broker, header: &ResetConsumerOffset<'_>) -> Outcome<Vec<NewOffset>> {
        let ext = super::no_aliases(header.ext());
        let moved: ResetOffsetBody = self.get(&broker.address, request::INVOKE_BROKER_TO_RESET_OFFSET, &ext)?;
        let rows = moved.offset_table.0.into_iter();
        Ok(rows.map(|(queue, offset)| NewOffset { broker: queue.broker_name, queue: queue.queue_id, offset }).collect())
    }

    /// Returns where the group stands, by queue. It is empty if the broker does not report that.
    pub(super) fn positions(&self, broker: &Broker, group: &str, topic: &str) -> HashMap<i32, Standing> {
        let progress = self.counted(self.progress(broker, group, Some(topic))).unwrap_or_default();
        let standing = |row: &OffsetWrapper| Standing {
            position: row.consumer_offset,
            delivered: row.pull_offset.max(row.consumer_offset),
        };
        progress.iter().map(|(queue, row)| (queue.queue_id, standing(row))).collect()
    }

    /// Fails where the broker would refuse the reset.
    fn check_reset(&self, broker: &Broker, header: &ResetConsumerOffset<'_>) -> Outcome<()> {
        let ResetConsumerOffset { group, topic, queue_id, offset, .. } = *header;
        match self.group_config(&broker.address, group) {
            Ok(None) if !names::is_light_queue(group) => {
                return Err(format!("group {group} does not exist on {}", broker.name).into());
            }
            Ok(_) => {}
            Err(failure) => self.warn(format!("whether group {group} exists is unknown: {}", failure.text)),
        }
        if offset >= 0 {
            let min = self.queue_offset(broker, (topic, queue_id), Bound::First)?;
            let max = self.queue_offset(broker, (topic, queue_id), Bound::End)?;
            if !(min..=max + 1).contains(&offset) {
                return Err(format!("offset {offset} is outside queue {queue_id}, which is from {min} to {max}").into());
            }
        }
        Ok(())
    }

    /// Counts the POP retries that the reset drops if it moves the group forward.
    fn retries_before_target(&self, broker: &Broker, header: &ResetConsumerOffset<'_>) -> Outcome<u64> {
        if header.queue_id >= 0 {
            return Ok(0);
        }
        let mut count = 0;
        for (queue, row) in self.retry_progress(broker, header.group, header.topic)? {
            let of_retries = ResetConsumerOffset { topic: &queue.topic, ..*header };
            count += between(row.consumer_offset, self.target(broker, &of_retries, queue.queue_id)?);
        }
        // Only UringMQ has the key `shards`. The Apache broker keeps retries, as does a reset through the clients.
        let keeps = |config: Config| !config.contains_key("shards") || !is_on(&config, "useServerSideResetOffset");
        Ok(if count > 0 && self.broker_config(&broker.address).is_ok_and(keeps) { 0 } else { count })
    }

    /// Waits until the group's members have taken their resets on `broker`, and warns of those that have not. A
    /// member *takes* a reset when a pull of it gets the new offset.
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
                for it in &untaken {
                    self.warn(format!("{} {}", it.text, findings::remedy(it.kind)));
                }
                return;
            }
            std::thread::sleep(TAKE_POLL);
        }
    }

    /// The offset to which the reset moves the group in one queue.
    fn target(&self, broker: &Broker, header: &ResetConsumerOffset<'_>, queue: i32) -> Outcome<i64> {
        match header.timestamp_ms {
            _ if header.offset >= 0 => Ok(header.offset),
            ..0 => self.queue_offset(broker, (header.topic, queue), Bound::End),
            time_ms => self.queue_offset(broker, (header.topic, queue), Bound::Time(time_ms)),
        }
    }
}
