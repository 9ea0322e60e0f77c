//! Logs requests that take longer than `slowRequestMillis`. The writer's shard remembers its long waits, so that a slow
//! send can be explained afterwards, and a fast one costs nothing.
use crate::Shard;
use crate::stages::Stage;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tracing::warn;
use uringmq_proto::types::TopicId;

const REMEMBERED_MIN: Duration = Duration::from_millis(1);
const WAITS_MAX: usize = 256;
/// The shortest time between two warnings about slow sends. A stall makes thousands of sends slow at once, all for the
/// same reason.
const WARNING_INTERVAL: Duration = Duration::from_secs(1);

/// The kinds of wait that can delay the writer's acknowledgement.
#[derive(Clone, Copy)]
pub enum Wait {
    Write,
    Sync,
    Slaves,
}

#[derive(Default)]
pub struct Slow {
    /// The writer's recent long waits with their start and end times, ordered by end time.
    waits: RefCell<VecDeque<(Wait, Instant, Instant)>>,
    last_send: Cell<Option<Instant>>,
}

impl Slow {
    /// Records a finished wait if it was long enough. Called on the writer's shard.
    pub fn waited(&self, wait: Wait, from: Instant, to: Instant) {
        if to - from >= REMEMBERED_MIN {
            let mut waits = self.waits.borrow_mut();
            if waits.len() == WAITS_MAX {
                waits.pop_front();
            }
            waits.push_back((wait, from, to));
        }
    }

    /// Returns the time spent in each kind of [`Wait`] between `start` and `end`. An overlap counts for the wait that
    /// ended last.
    fn within(&self, start: Instant, mut end: Instant) -> [Duration; 3] {
        let mut parts = [Duration::ZERO; 3];
        for &(wait, from, to) in self.waits.borrow().iter().rev().skip_while(move |wait| wait.2 > end) {
            parts[wait as usize] += to.min(end).saturating_duration_since(from.max(start));
            end = end.min(from);
        }
        parts
    }
}

impl Shard {
    /// Records the duration of a finished write or sync. Called on the writer's shard.
    pub(crate) fn waited_for_disk(&self, stage: Stage, since: Instant) {
        let now = Instant::now();
        self.stages.took(stage, now - since);
        self.slow.waited(if stage == Stage::Sync { Wait::Sync } else { Wait::Write }, since, now);
    }

    /// Requests that take this long are logged.
    pub fn slow_limit(&self) -> Duration {
        let limit_ms = self.config.borrow().slow_request_ms;
        if limit_ms == 0 { Duration::MAX } else { Duration::from_millis(limit_ms) }
    }

    /// Logs a slow send with a breakdown of its time. The send arrived at `since`, and the writer acknowledged it at
    /// `acked`.
    #[cold]
    pub(super) fn log_slow_send(self: &Rc<Self>, peer: SocketAddr, topic: TopicId, since: Instant, acked: Instant) {
        let now = Instant::now();
        if self.slow.last_send.get().is_some_and(|last| now - last < WARNING_INTERVAL) {
            return;
        }
        self.slow.last_send.set(Some(now));
        let log = move |writer: Rc<Shard>| {
            let topic = writer.topics.borrow().by_id(topic).map(|topic| topic.name.clone()).unwrap_or_default();
            let [write_ms, sync_ms, slaves_ms] = writer.slow.within(since, acked).map(|part| part.as_millis() as u64);
            let [total_ms, response_ms] = [since, acked].map(|from| (now - from).as_millis() as u64);
            let queued_ms = total_ms.saturating_sub(write_ms + sync_ms + slaves_ms + response_ms);
            warn!(%peer, %topic, total_ms, queued_ms, write_ms, sync_ms, slaves_ms, response_ms, "slow send");
        };
        self.mesh.push(self.writer_shard, super::mesh::Msg::Run(Box::new(log)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_waits_count_once_and_only_within_the_span() {
        let (slow, zero) = (Slow::default(), Instant::now());
        let at = |ms| zero + Duration::from_millis(ms);
        for (wait, from, to) in [
            (Wait::Write, 0, 30),
            (Wait::Write, 20, 40),
            (Wait::Sync, 50, 70),
            (Wait::Slaves, 60, 100),
            (Wait::Write, 90, 120),
        ] {
            slow.waited(wait, at(from), at(to));
        }
        assert_eq!(slow.within(at(10), at(100)).map(|part| part.as_millis()), [30, 10, 40]);
    }
}
