//! Tracks sent and acknowledged messages, then reads each queue back and verifies it.
use super::LoadArgs;
use crate::support::error::BenchError;
use crate::support::peer::{Caller, PullRequest, mix};
use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;

/// Maximum number of violations described in the output; the rest are only counted.
const DESCRIPTIONS_MAX: usize = 10;
/// Length of the prefix of each body, which holds the message's number and size.
const HEAD_BYTES: usize = 12;

#[derive(Clone, Copy, Default)]
pub(super) struct Totals {
    pub(super) acknowledged: u64,
    pub(super) refused: u64,
    /// Acknowledged messages that lay beyond the end of their queue after a restart. They are no longer tracked once
    /// reported.
    pub(super) beyond: u64,
    pub(super) offsets_wrong: u64,
}

/// The record of sent and acknowledged messages, and of the violations found.
pub(super) struct SendLedger {
    /// Number of the next message.
    pub(super) next: u64,
    pub(super) queues: Vec<QueueLedger>,
    /// The commit log offset of the newest acknowledged record.
    pub(super) newest: Option<u64>,
    /// A bitmap of the message numbers read back in this verification pass.
    seen: Vec<u64>,
    pub(super) totals: Totals,
    pub(super) faults: Vec<String>,
    pub(super) fault_count: u64,
}

pub(super) struct QueueLedger {
    /// The queue offset of `acknowledged[0]`.
    start: i64,
    /// The acknowledged message at each offset.
    acknowledged: Vec<Option<u64>>,
    /// The queue's end offset at the last verification.
    stored_end: i64,
}

impl QueueLedger {
    /// Returns the offset after the last message that was acknowledged or read back.
    pub(super) fn acknowledged_end(&self) -> i64 {
        self.stored_end.max(self.start + self.acknowledged.len() as i64)
    }
}

impl SendLedger {
    pub(super) fn new(starts: &[i64]) -> Self {
        let queue = |start: &i64| QueueLedger { start: *start, acknowledged: Vec::new(), stored_end: *start };
        SendLedger {
            next: 1,
            newest: None,
            queues: starts.iter().map(queue).collect(),
            seen: Vec::new(),
            totals: Totals::default(),
            faults: Vec::new(),
            fault_count: 0,
        }
    }

    pub(super) fn fault(&mut self, text: String) {
        self.fault_count += 1;
        if self.faults.len() < DESCRIPTIONS_MAX {
            self.faults.push(text);
        }
    }

    pub(super) fn stored_ends(&self) -> Vec<i64> {
        self.queues.iter().map(|queue| queue.stored_end).collect()
    }

    pub(super) fn acknowledge(&mut self, queue: usize, offset: i64, id: u64) {
        self.totals.acknowledged += 1;
        let ledger = &mut self.queues[queue];
        let at = match usize::try_from(offset - ledger.start) {
            Ok(at) if offset >= ledger.stored_end => at,
            _ => {
                let end = ledger.stored_end;
                return self
                    .fault(format!("queue {queue}: message {id} acknowledged at {offset}, but {end} were stored"));
            }
        };
        if ledger.acknowledged.len() <= at {
            ledger.acknowledged.resize(at + 1, None);
        }
        if let Some(other) = ledger.acknowledged[at].replace(id) {
            self.fault(format!("queue {queue}: offset {offset} acknowledged for messages {other} and {id}"));
        }
    }

    /// Marks message `id` as read, and returns whether it had already been read in this pass.
    fn mark_seen(&mut self, id: u64) -> bool {
        let (word, bit) = ((id / 64) as usize, 1 << (id % 64));
        if self.seen.len() <= word {
            self.seen.resize(word + 1, 0);
        }
        let before = self.seen[word] & bit != 0;
        self.seen[word] |= bit;
        before
    }

    pub(super) fn forget_seen(&mut self) {
        self.seen.fill(0);
    }
}

#[derive(Default)]
pub(super) struct Verdict {
    pub(super) found: u64,
    pub(super) lost: u64,
    pub(super) unacknowledged: u64,
    pub(super) duplicated: u64,
    pub(super) damaged: u64,
    pub(super) gaps: u64,
}

/// Reads and verifies each queue from its offset in `from` to its end.
pub(super) async fn verify(
    args: &LoadArgs,
    broker: SocketAddr,
    ledger: &Rc<RefCell<SendLedger>>,
    from: &[i64],
) -> Result<Verdict, BenchError> {
    let caller = Caller::dial(broker).await?;
    let mut verdict = Verdict::default();
    for (queue, from) in from.iter().enumerate() {
        let mut offset = *from;
        loop {
            let ask = PullRequest { queue: queue as u32, offset, max_msgs: 32, hold: false };
            let pulled = caller.pull(&args.topic, &ask).await?;
            if pulled.end {
                break;
            }
            let before = offset;
            for record in pulled.records(true) {
                let mut ledger = ledger.borrow_mut();
                let record = match record {
                    Ok(record) => record,
                    Err(why) => {
                        verdict.damaged += 1;
                        ledger.fault(format!("queue {queue}, offset {offset}: {why}"));
                        break;
                    }
                };
                if record.queue_offset != offset || record.queue_id != queue as i32 {
                    verdict.gaps += 1;
                    let (queue_id, found) = (record.queue_id, record.queue_offset);
                    ledger.fault(format!(
                        "queue {queue}: offset {found} of queue {queue_id} found where {offset} should be"
                    ));
                }
                offset = record.queue_offset;
                judge(&mut ledger, queue, offset, record.body, args.size as usize, &mut verdict);
                offset += 1;
            }
            if pulled.next > offset {
                verdict.gaps += 1;
                ledger.borrow_mut().fault(format!("queue {queue}: nothing from offset {offset} to {}", pulled.next));
                offset = pulled.next;
            }
            if offset <= before {
                let next = pulled.next;
                ledger.borrow_mut().fault(format!("queue {queue}: stuck at offset {before}, redirected to {next}"));
                break;
            }
        }
        let max = caller.max_offset(&args.topic, queue as u32).await?;
        close_queue(&mut ledger.borrow_mut(), queue, *from, offset, max, &mut verdict);
    }
    caller.close().await;
    Ok(verdict)
}

/// Verifies that a message read back is intact, is no duplicate, and is the one acknowledged at its offset.
fn judge(ledger: &mut SendLedger, queue: usize, offset: i64, body: &[u8], size: usize, verdict: &mut Verdict) {
    let id = body.first_chunk::<8>().map_or(0, |id| u64::from_be_bytes(*id));
    let mut expected = Vec::new();
    if id != 0 && id < ledger.next {
        write_body(&mut expected, id, size);
    }
    if expected.is_empty() || expected != body {
        verdict.damaged += 1;
        return ledger.fault(format!("queue {queue}, offset {offset}: a body that was never sent"));
    }
    if ledger.mark_seen(id) {
        verdict.duplicated += 1;
        ledger.fault(format!("queue {queue}, offset {offset}: message {id} is stored twice"));
    }
    let at = usize::try_from(offset - ledger.queues[queue].start).ok();
    match at.and_then(|at| ledger.queues[queue].acknowledged.get(at).copied().flatten()) {
        None => verdict.unacknowledged += 1,
        Some(acknowledged) if acknowledged == id => verdict.found += 1,
        Some(other) => {
            verdict.lost += 1;
            ledger.fault(format!("queue {queue}, offset {offset}: message {id} in place of acknowledged {other}"));
        }
    }
}

/// Records the queue's end offset, and counts the messages acknowledged beyond it as lost.
fn close_queue(ledger: &mut SendLedger, queue: usize, from: i64, end: i64, max: i64, verdict: &mut Verdict) {
    if max != end {
        verdict.gaps += 1;
        ledger.fault(format!("queue {queue}: read to offset {end}, but the broker says it ends at {max}"));
    }
    let of_queue = &mut ledger.queues[queue];
    let beyond = (end.max(from) - of_queue.start) as usize;
    let lost = of_queue.acknowledged.iter().skip(beyond).flatten().count() as u64;
    of_queue.stored_end = end;
    of_queue.acknowledged.truncate(beyond);
    if lost > 0 {
        verdict.lost += lost;
        ledger.totals.beyond += lost;
        ledger.fault(format!("queue {queue}: {lost} acknowledged messages beyond its end {end}"));
        ledger.fault_count += lost - 1;
    }
}

/// Writes the body of message `id`, at most `size_max` bytes long: the id, the size, and pseudo-random bytes derived
/// from the id.
pub(crate) fn write_body(out: &mut Vec<u8>, id: u64, size_max: usize) {
    let size = HEAD_BYTES + mix(id) as usize % (size_max - HEAD_BYTES + 1);
    out.clear();
    out.extend_from_slice(&id.to_be_bytes());
    out.extend_from_slice(&(size as u32).to_be_bytes());
    let mut state = id;
    while out.len() < size {
        state = mix(state);
        let wanted = (size - out.len()).min(8);
        out.extend_from_slice(&state.to_be_bytes()[..wanted]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZE: usize = 100;

    /// A ledger with three messages acknowledged at offsets 5, 6 and 7 of queue 0, and one more sent.
    fn ledger() -> SendLedger {
        let mut ledger = SendLedger::new(&[5]);
        ledger.next = 5;
        (1..=3).for_each(|id| ledger.acknowledge(0, 4 + id, id as u64));
        assert_eq!((ledger.fault_count, ledger.totals.acknowledged), (0, 3));
        ledger
    }

    fn read(ledger: &mut SendLedger, verdict: &mut Verdict, offset: i64, id: u64) {
        let mut body = Vec::new();
        write_body(&mut body, id, SIZE);
        judge(ledger, 0, offset, &body, SIZE, verdict);
    }

    #[test]
    fn a_stored_but_unacknowledged_message_is_no_fault() {
        let (mut ledger, mut verdict) = (ledger(), Verdict::default());
        (1..=4).for_each(|id| read(&mut ledger, &mut verdict, 4 + id, id as u64));
        close_queue(&mut ledger, 0, 5, 9, 9, &mut verdict);
        assert_eq!((verdict.found, verdict.unacknowledged, verdict.lost, ledger.fault_count), (3, 1, 0, 0));
        assert_eq!(ledger.stored_ends(), [9]);
    }

    #[test]
    fn a_lost_tail_is_counted() {
        let (mut ledger, mut verdict) = (ledger(), Verdict::default());
        read(&mut ledger, &mut verdict, 5, 1);
        close_queue(&mut ledger, 0, 5, 6, 6, &mut verdict);
        assert_eq!((verdict.found, verdict.lost, ledger.fault_count), (1, 2, 2));
    }

    #[test]
    fn a_swapped_doubled_or_changed_message_is_a_fault() {
        let (mut ledger, mut verdict) = (ledger(), Verdict::default());
        read(&mut ledger, &mut verdict, 5, 2);
        assert_eq!((verdict.lost, ledger.fault_count), (1, 1));
        read(&mut ledger, &mut verdict, 6, 2);
        assert_eq!((verdict.found, verdict.duplicated, ledger.fault_count), (1, 1, 2));
        let mut body = Vec::new();
        write_body(&mut body, 3, SIZE);
        *body.last_mut().unwrap() ^= 1;
        judge(&mut ledger, 0, 7, &body, SIZE, &mut verdict);
        judge(&mut ledger, 0, 8, b"", SIZE, &mut verdict);
        read(&mut ledger, &mut verdict, 9, 77);
        assert_eq!((verdict.damaged, ledger.fault_count), (3, 5));
        close_queue(&mut ledger, 0, 5, 10, 11, &mut verdict);
        assert_eq!((verdict.gaps, ledger.fault_count), (1, 6));
    }

    #[test]
    fn an_offset_acknowledged_twice_is_a_fault() {
        let mut ledger = ledger();
        ledger.acknowledge(0, 7, 4);
        ledger.acknowledge(0, 4, 4);
        assert_eq!(ledger.fault_count, 2);
        // An offset below the verified end of the queue must not be acknowledged for a later message.
        close_queue(&mut ledger, 0, 5, 8, 8, &mut Verdict::default());
        ledger.acknowledge(0, 7, 4);
        assert_eq!(ledger.fault_count, 3);
    }

    #[test]
    fn bodies_vary_in_size_within_their_bounds() {
        let mut sizes = std::collections::HashSet::new();
        let mut body = Vec::new();
        for id in 1..200 {
            write_body(&mut body, id, SIZE);
            assert!((HEAD_BYTES..=SIZE).contains(&body.len()));
            sizes.insert(body.len());
        }
        assert!(sizes.len() > 40);
        write_body(&mut body, 1, HEAD_BYTES);
        assert_eq!(body.len(), HEAD_BYTES);
    }
}
