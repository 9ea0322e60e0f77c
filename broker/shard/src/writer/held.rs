//! Holds acknowledgements that wait for slaves (`SYNC_MASTER` with `inSyncReplicas` above 1). They are released in log
//! order when the replicated offset passes their batch or `slaveTimeout` expires. The messages are stored in either
//! case. The writer continues in the meantime; the shards' limit on in-flight appends bounds the number held here.
use crate::Shard;
use crate::appends::{Appended, NotAppended, Receipt};
use crate::mesh::Msg;
use crate::slow::Wait;
use futures_lite::future;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tracing::warn;
use uringmq_base::wake::Event;
use uringmq_broker_rules::placement::ShardId;
use uringmq_runtime::sleep;

/// The longest sleep of the timeout task. The first deadline can become earlier meanwhile, if `slaveTimeout` is
/// lowered.
const SLEEP_MAX: Duration = Duration::from_millis(100);

/// The `(token, result)` pairs of appends, indexed by the requesting shard.
pub(crate) type Acks = Vec<Vec<(u32, Result<Receipt, NotAppended>)>>;

/// The held acknowledgements of one write batch.
struct Batch {
    /// The commit log offset at which the batch ends.
    end: u64,
    since: Instant,
    until: Instant,
    acks: Acks,
}

#[derive(Default)]
pub struct HeldAcks {
    batches: RefCell<VecDeque<Batch>>,
    filled: Event,
}

impl HeldAcks {
    /// Holds `acks` until the log is replicated up to the offset `end`, or at most for `timeout`.
    pub(crate) fn hold(&self, end: u64, acks: Acks, timeout: Duration) {
        let mut batches = self.batches.borrow_mut();
        let since = Instant::now();
        let until = since + timeout;
        // Batches are released in order, so a lowered `slaveTimeout` must also apply to batches that are already
        // waiting.
        batches.iter_mut().rev().take_while(|batch| batch.until > until).for_each(|batch| batch.until = until);
        batches.push_back(Batch { end, since, until, acks });
        self.filled.set();
    }

    /// Takes the acknowledgements that the replicated offset `mark` covers, or that have timed out by `now`. Also
    /// returns how many timed out.
    fn take_due(&self, mark: u64, now: Instant, shards: usize) -> (Acks, usize) {
        let (mut due, mut late): (Acks, _) = (vec![Vec::new(); shards], 0);
        let mut batches = self.batches.borrow_mut();
        while batches.front().is_some_and(|b| b.end <= mark || b.until <= now) {
            let batch = batches.pop_front().expect("checked above");
            let in_time = batch.end <= mark;
            for (all, acks) in due.iter_mut().zip(batch.acks) {
                late += if in_time { 0 } else { acks.len() };
                all.extend(acks.into_iter().map(|(token, outcome)| {
                    (token, outcome.map(|receipt| Receipt { replicated: in_time, ..receipt }))
                }));
            }
        }
        (due, late)
    }

    /// Sends the acknowledgements that are replicated or have timed out. Call on the writer shard.
    pub(crate) fn release(&self, shard: &Shard) {
        self.send_due(shard, shard.marks.replicated.load(Ordering::Acquire), Instant::now());
    }

    /// Sends all held acknowledgements at shutdown. Unreplicated ones are reported as timed out.
    pub(crate) fn give_up(&self, shard: &Shard) {
        let last = self.batches.borrow().back().map(|batch| batch.until);
        if let Some(last) = last {
            self.send_due(shard, shard.marks.replicated.load(Ordering::Acquire), last.max(Instant::now()));
        }
    }

    fn send_due(&self, shard: &Shard, mark: u64, now: Instant) {
        let Some(since) = self.batches.borrow().front().map(|batch| batch.since) else { return };
        let (due, late) = self.take_due(mark, now, shard.shards as usize);
        if due.iter().any(|acks| !acks.is_empty()) {
            shard.stages.waited_for_slaves(now - since);
            shard.slow.waited(Wait::Slaves, since, now);
        }
        if late > 0 {
            warn!(late, mark, "slaves did not confirm messages within slaveTimeout; they are stored on the master");
        }
        send(shard, due);
    }

    fn next_deadline(&self) -> Option<Instant> {
        self.batches.borrow().front().map(|batch| batch.until)
    }
}

/// Sends acknowledgements to the requesting shards, in one message per shard.
pub fn send(shard: &Shard, acks: Acks) {
    let sent = Instant::now();
    for (to, acks) in acks.into_iter().enumerate().filter(|(_, a)| !a.is_empty()) {
        shard.mesh.push(to as ShardId, Msg::Appended(Box::new(Appended { sent, acks })));
    }
}

/// Releases held acknowledgements when their `slaveTimeout` expires. Runs on the writer shard.
pub async fn expire(shard: Rc<Shard>) {
    let held = &shard.writer().held;
    while !shard.gate.is_closed() {
        match held.next_deadline() {
            Some(until) => {
                sleep(until.saturating_duration_since(Instant::now()).min(SLEEP_MAX)).await;
                held.release(&shard);
            }
            None => future::or(held.filled.wait(), shard.gate.closed()).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_proto::types::{PhyOffset, QueueOffset};

    fn ack(token: u32) -> (u32, Result<Receipt, NotAppended>) {
        let phy = PhyOffset(token.into());
        (token, Ok(Receipt { phy, queue_offset: QueueOffset(0), store_timestamp_ms: 0, replicated: true }))
    }

    #[test]
    fn a_batch_is_released_once_replicated_or_timed_out() {
        let held = HeldAcks::default();
        let timeout = Duration::from_secs(3);
        held.hold(100, vec![vec![ack(1)], vec![]], timeout);
        held.hold(200, vec![vec![ack(2)], vec![ack(3)]], timeout);
        held.hold(300, vec![vec![], vec![(4, Err(NotAppended::DiskFull)), ack(5)]], timeout);
        let now = Instant::now();
        assert_eq!(held.take_due(99, now, 2), (vec![vec![], vec![]], 0));
        assert_eq!(held.take_due(250, now, 2), (vec![vec![ack(1), ack(2)], vec![ack(3)]], 0));
        let (due, late) = held.take_due(250, now + 2 * timeout, 2);
        assert_eq!(late, 2);
        assert!(matches!(due[1][..], [(4, Err(NotAppended::DiskFull)), (5, Ok(Receipt { replicated: false, .. }))]));
        assert_eq!(held.next_deadline(), None);
    }
}
