//! Decides whether acknowledged messages were kept, for `bench kill`, `chaos`, `cluster` and `limits`.
//!
//! Each message has an id, and none is sent twice. A [`Ledger`] reads the ids of each queue back, and requires that:
//! - offsets have no gaps, and every record is as it was sent;
//! - no id is stored twice;
//! - each acknowledged id is at its acknowledged offset, which also fixes the order.
//!
//! A message that was stored but not acknowledged is allowed.
use crate::support::error::BenchError;
use crate::support::peer::{Caller, PullRequest};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;
use uringmq_proto::record::Record;
use uringmq_runtime::sleep;

/// Maximum number of violations that are described; the rest are only counted.
const DESCRIPTIONS_MAX: usize = 20;
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// The id at an offset whose record is missing or damaged.
const UNREADABLE: u64 = u64::MAX;

/// The message ids in a queue, in offset order from queue offset `start`.
#[derive(Clone, Debug, PartialEq)]
pub struct Queue {
    pub number: u32,
    pub start: i64,
    pub ids: Vec<u64>,
}

impl Queue {
    pub fn new(number: u32, start: i64) -> Queue {
        Queue { number, start, ids: Vec::new() }
    }

    pub fn end(&self) -> i64 {
        self.start + self.ids.len() as i64
    }

    pub fn has(&self, offset: i64, id: u64) -> bool {
        usize::try_from(offset - self.start).is_ok_and(|at| self.ids.get(at) == Some(&id))
    }
}

#[derive(Debug, Default, PartialEq)]
pub struct Counts {
    /// Intact records, acknowledged or not.
    pub stored: u64,
    pub acknowledged: u64,
    /// Acknowledged messages at their acknowledged offsets. The others are either `misplaced` or `lost`.
    pub found: u64,
    pub misplaced: u64,
    pub lost: u64,
    /// Extra copies of messages.
    pub duplicated: u64,
    pub damaged: u64,
    pub gaps: u64,
}

#[derive(Debug, Default)]
pub struct Ledger {
    /// Whether a lost message is only counted, as asynchronous replication allows.
    pub tolerates_loss: bool,
    /// How many empty pulls before a queue's end are repeated, for a broker that may still be dispatching.
    pub retries: u32,
    /// A sparse bitmap of the stored ids, 64 to an entry.
    pub seen: BTreeMap<u64, u64>,
    pub counts: Counts,
    pub violations: u64,
    pub reports: Vec<String>,
}

impl Ledger {
    pub fn violation(&mut self, text: String) {
        self.violations += 1;
        if self.reports.len() < DESCRIPTIONS_MAX {
            self.reports.push(text);
        }
    }

    /// Fails if there was a violation. `context` follows their number in the error.
    pub fn conclude(&self, context: &str) -> Result<(), BenchError> {
        match self.violations {
            0 => Ok(()),
            count => Err(BenchError::Wrong(format!("{count} faults {context}\n{}", self.reports.join("\n")))),
        }
    }

    /// Reads `queue` to its end. `identify` returns a record's id, or says how it differs from what was sent.
    pub async fn read(
        &mut self,
        caller: &Caller,
        topic: &str,
        mut queue: Queue,
        identify: impl Fn(&Record<'_>) -> Result<u64, String>,
    ) -> Result<Queue, BenchError> {
        let mut retries = 0..self.retries;
        'pulls: loop {
            let offset = queue.end();
            let ask = PullRequest { queue: queue.number, offset, max_msgs: 32, hold: false };
            let pulled = caller.pull(topic, &ask).await?;
            for record in pulled.records(true) {
                match record {
                    Ok(record) if self.is_next(&mut queue, record.queue_id, record.queue_offset, pulled.next) => {
                        self.append(&mut queue, identify(&record));
                    }
                    Ok(_) => {}
                    Err(why) => {
                        self.append(&mut queue, Err(why));
                        continue 'pulls; // The later records of this response cannot be located.
                    }
                }
            }
            if queue.end() == offset {
                let max = caller.max_offset(topic, queue.number).await?;
                if offset < max && retries.next().is_some() {
                    sleep(RETRY_INTERVAL).await;
                    continue;
                }
                if pulled.next < offset && !pulled.end {
                    self.gap(&queue, format!("redirected back to offset {}", pulled.next));
                    return Ok(queue);
                }
                if pulled.next <= offset {
                    self.ends_at(&queue, max);
                    return Ok(queue);
                }
            }
            self.skip_to(&mut queue, pulled.next);
        }
    }

    fn gap(&mut self, queue: &Queue, what: String) {
        self.counts.gaps += 1;
        self.violation(format!("queue {}, offset {}: {what}", queue.number, queue.end()));
    }

    fn skip_to(&mut self, queue: &mut Queue, offset: i64) {
        if offset > queue.end() {
            self.gap(queue, format!("nothing is stored before offset {offset}"));
            queue.ids.resize((offset - queue.start) as usize, UNREADABLE);
        }
    }

    /// Skips to a record of a response that ends at `next`. Returns false if the record is out of place.
    fn is_next(&mut self, queue: &mut Queue, queue_id: i32, offset: i64, next: i64) -> bool {
        if queue_id != queue.number as i32 || !(queue.end()..next).contains(&offset) {
            self.gap(queue, format!("received offset {offset} of queue {queue_id}"));
            return false;
        }
        self.skip_to(queue, offset);
        true
    }

    fn append(&mut self, queue: &mut Queue, id: Result<u64, String>) {
        if let Err(why) = &id {
            self.counts.damaged += 1;
            self.violation(format!("queue {}, offset {}: {why}", queue.number, queue.end()));
        }
        queue.ids.push(id.unwrap_or(UNREADABLE));
    }

    fn ends_at(&mut self, queue: &Queue, max: i64) {
        if queue.end() != max {
            self.gap(queue, format!("no more can be read, but the broker says that the queue ends at {max}"));
        }
    }

    /// Records the messages of a queue, and reports those that were stored before.
    pub fn stored(&mut self, queue: &Queue) {
        for (offset, &id) in (queue.start..).zip(&queue.ids).filter(|(_, id)| **id != UNREADABLE) {
            self.counts.stored += 1;
            if self.is_stored(id) {
                self.counts.duplicated += 1;
                self.violation(format!("queue {}, offset {offset}: message {id} is stored twice", queue.number));
            }
            *self.seen.entry(id / 64).or_default() |= 1 << (id % 64);
        }
    }

    pub fn is_stored(&self, id: u64) -> bool {
        self.seen.get(&(id / 64)).is_some_and(|bits| bits & (1 << (id % 64)) != 0)
    }

    /// Judges an acknowledgement, after [`Ledger::stored`] has seen its queue. `by` names the broker that gave it.
    pub fn acknowledged(&mut self, queue: &Queue, offset: i64, id: u64, by: impl Display) {
        self.counts.acknowledged += 1;
        let message = || format!("message {id}, acknowledged by {by} at offset {offset} of queue {}", queue.number);
        if queue.has(offset, id) {
            self.counts.found += 1;
        } else if self.is_stored(id) {
            self.counts.misplaced += 1;
            self.violation(format!("{}, is stored elsewhere", message()));
        } else {
            self.counts.lost += 1;
            if !self.tolerates_loss {
                self.violation(format!("{}, is lost", message()));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each case has the (offset, id) pairs that were read and acknowledged, and the ends of the expected reports. The
    /// queue should span the offsets 5 to 7, and id 0 stands for an altered record.
    #[test]
    fn each_kind_of_fault_is_reported() {
        type Pairs = &'static [(i64, u64)];
        const ALL: Pairs = &[(5, 1), (6, 2), (7, 65)];
        let cases: [(Pairs, Pairs, &[&str]); 10] = [
            (ALL, &[(5, 1), (7, 65)], &[]),
            (&[(5, 1)], ALL, &["ends at 8", "6 of queue 0, is lost", "7 of queue 0, is lost"]),
            (&[(5, 1), (7, 65)], ALL, &["before offset 7", "6 of queue 0, is lost"]),
            (&[(5, 1), (6, 0), (7, 65)], ALL, &["6: altered", "6 of queue 0, is lost"]),
            (&[(5, 1), (6, 77), (7, 65)], ALL, &["6 of queue 0, is lost"]),
            (&[(5, 2), (6, 1), (7, 65)], ALL, &["elsewhere", "elsewhere"]),
            (&[(6, 2), (5, 1), (7, 65)], &[], &["before offset 6", "received offset 5 of queue 0"]),
            (&[(5, 1), (6, 2), (7, 2)], &[], &["7: message 2 is stored twice"]),
            (ALL, &[(7, 65), (7, 4)], &["7 of queue 0, is lost"]),
            (ALL, &[(4, 4)], &["4 of queue 0, is lost"]),
        ];
        for (read, acknowledged, expected) in cases {
            let mut ledger = Ledger::default();
            let mut queue = Queue::new(0, 5);
            for &(offset, id) in read {
                if ledger.is_next(&mut queue, 0, offset, 8) {
                    ledger.append(&mut queue, if id == 0 { Err("altered".to_owned()) } else { Ok(id) });
                }
            }
            ledger.ends_at(&queue, 8);
            ledger.stored(&queue);
            for &(offset, id) in acknowledged {
                ledger.acknowledged(&queue, offset, id, "a broker");
            }
            let Counts { misplaced, lost, duplicated, damaged, gaps, .. } = ledger.counts;
            assert_eq!(misplaced + lost + duplicated + damaged + gaps, ledger.violations, "{ledger:?}");
            assert_eq!(ledger.reports.len(), expected.len(), "{ledger:?}");
            assert!(ledger.reports.iter().zip(expected).all(|(report, end)| report.ends_with(end)), "{ledger:?}");
            assert_eq!(ledger.conclude("").is_ok(), expected.is_empty());
        }
    }
}
