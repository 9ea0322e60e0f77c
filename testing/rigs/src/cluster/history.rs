//! The history of a run of the cluster rig: every send and its outcome, every pull, every consumer offset commit, every
//! fault and every observed master. Events are kept in memory for the checker, and written as JSON lines to a file that
//! remains after the run.
use super::operation::{Action, Operation, Workload};
use super::payload::Originals;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;
use std::sync::Mutex;
use uringmq_bench::support::error::BenchError;
use uringmq_bench::support::peer::now_ms;
use uringmq_proto::record::Record;

/// An entry in the history. Times are Unix milliseconds, and brokers are numbered from 0. In client events, `epoch` is
/// the latest epoch that the broker reported when the client connected.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(tag = "event", rename_all = "kebab-case")]
pub(super) enum Event {
    Send {
        id: u64,
        begun_ms: i64,
        done_ms: i64,
        queue: u32,
        broker: usize,
        epoch: i32,
        outcome: Outcome,
    },
    /// The records that a pull returned, in queue order.
    Pull {
        at_ms: i64,
        queue: u32,
        broker: usize,
        epoch: i32,
        /// The queue offset and message id of each record.
        found: Vec<(i64, u64)>,
    },
    /// A consumer offset commit that the broker acknowledged.
    Commit {
        at_ms: i64,
        queue: u32,
        broker: usize,
        offset: i64,
    },
    /// A consumer queried its committed offset after connecting. `offset` is -1 if the broker had none.
    Resume {
        at_ms: i64,
        queue: u32,
        broker: usize,
        offset: i64,
    },
    /// An operation of one of the state workloads (topics, timers, transactions and so on).
    State(Operation),
    /// The controllers named a master.
    Master {
        at_ms: i64,
        epoch: i32,
        broker: usize,
    },
    /// The group has no state log. A new master may lack the changes of the last `window_ms` of service.
    Polling {
        window_ms: i64,
    },
    /// A fault began. `of_master` is set if the fault should cause a failover.
    Fault {
        at_ms: i64,
        kind: &'static str,
        what: String,
        broker: Option<usize>,
        of_master: bool,
        impact: Impact,
    },
    /// The full description of the current fault, once its file or setting is drawn.
    Detail {
        at_ms: i64,
        what: String,
    },
    /// A consumer received a message that differs from what was sent.
    Altered {
        at_ms: i64,
        broker: usize,
        how: String,
    },
    /// The fault ended. `took_ms` is the time until all brokers were back in the SyncStateSet, or `None` on timeout.
    Healed {
        at_ms: i64,
        took_ms: Option<i64>,
    },
}

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Outcome {
    /// The send was acknowledged with this queue offset and commit log offset (`phy`).
    Acknowledged { offset: i64, phy: u64 },
    /// The broker rejected the message with this response code.
    Failed { code: i32 },
    /// There was no response, or the response said that the message was stored but not confirmed as flushed or
    /// replicated.
    Unknown { code: Option<i32> },
}

/// The anomalies that a fault may cause if it changes the master.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Impact {
    /// A planned switchover: nothing may be lost or repeated.
    Planned,
    /// Deliveries that were in flight may be repeated.
    Crash,
}

/// The group's current state according to the controllers, and the clients' latest progress.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ClusterState {
    pub(super) epoch: i32,
    pub(super) master: Option<usize>,
    /// The size of the SyncStateSet.
    pub(super) in_sync: usize,
    /// Number of master changes so far.
    pub(super) failovers: u32,
    /// The start time of the last acknowledged send, and the broker that acknowledged it.
    pub(super) acknowledged: Option<(i64, usize)>,
    /// The commit log offset of the last acknowledged message.
    pub(super) acknowledged_phy: u64,
    pub(super) sent: u64,
    /// When a send last completed or a record was last consumed.
    pub(super) active_ms: i64,
}

impl ClusterState {
    /// The broker that acknowledged the last send, if that began after `since_ms`.
    pub(super) fn served_by(&self, since_ms: i64) -> Option<usize> {
        self.acknowledged.filter(|(at_ms, _)| *at_ms > since_ms).map(|(_, broker)| broker)
    }
}

pub(super) struct History {
    pub(super) originals: Originals,
    inner: Mutex<Inner>,
}

struct Inner {
    file: BufWriter<File>,
    events: Vec<Event>,
    /// The `(epoch, master)` pairs in the order observed.
    masters: Vec<(i32, usize)>,
    /// The start time of the latest successful operation of each action.
    succeeded_ms: BTreeMap<(Workload, Action), i64>,
    live: ClusterState,
    failed: Option<std::io::Error>,
}

impl History {
    pub(super) fn create(path: &Path, originals: Originals) -> Result<History, BenchError> {
        let file = File::create(path).map_err(BenchError::io(path.display().to_string()))?;
        let inner = Inner {
            file: BufWriter::new(file),
            events: Vec::new(),
            masters: Vec::new(),
            succeeded_ms: BTreeMap::new(),
            live: ClusterState::default(),
            failed: None,
        };
        Ok(History { originals, inner: Mutex::new(inner) })
    }

    fn with<T>(&self, work: impl FnOnce(&mut Inner) -> T) -> T {
        work(&mut self.inner.lock().expect("nobody panics holding it"))
    }

    pub(super) fn add(&self, event: Event) {
        self.with(|inner| {
            if let Event::Send { begun_ms, broker, outcome, .. } = &event {
                inner.live.sent += 1;
                inner.live.active_ms = now_ms();
                if let Outcome::Acknowledged { phy, .. } = outcome {
                    inner.live.acknowledged_phy = *phy;
                    inner.live.acknowledged = Some((*begun_ms, *broker));
                }
            }
            if matches!(event, Event::Pull { .. }) {
                inner.live.active_ms = now_ms();
            }
            if let Event::State(operation) = &event
                && operation.is_acknowledged()
            {
                inner.succeeded_ms.insert((operation.workload, operation.action), operation.call.begun_ms);
            }
            inner.push(event);
        });
    }

    /// Records the group state that a leading controller reported. Reports with a stale epoch are ignored.
    pub(super) fn record_group_state(&self, epoch: i32, master: Option<usize>, in_sync: usize) {
        self.with(|inner| {
            if epoch < inner.live.epoch {
                return;
            }
            inner.live.in_sync = in_sync;
            inner.live.master = master;
            inner.live.epoch = epoch;
            // A different master in the same epoch is recorded too, so that the checker reports the violation.
            if let Some(broker) = master
                && inner.masters.last() != Some(&(epoch, broker))
            {
                let changed = inner.masters.last().is_some_and(|(_, before)| *before != broker);
                inner.live.failovers += u32::from(changed);
                inner.masters.push((epoch, broker));
                inner.push(Event::Master { at_ms: now_ms(), epoch, broker });
            }
        });
    }

    pub(super) fn check_delivery(&self, broker: usize, record: &Record<'_>) {
        if let Err(how) = self.originals.check(record) {
            self.add(Event::Altered { at_ms: now_ms(), broker, how });
        }
    }

    /// The queue, queue offset and id of each acknowledged message.
    pub(super) fn acknowledged(&self) -> Vec<(u32, i64, u64)> {
        let place = |event: &Event| match event {
            Event::Send { id, queue, outcome: Outcome::Acknowledged { offset, .. }, .. } => {
                Some((*queue, *offset, *id))
            }
            _ => None,
        };
        self.with(|inner| inner.events.iter().filter_map(place).collect())
    }

    /// The longest time without an acknowledged send between `since_ms` and now.
    pub(super) fn longest_outage_ms(&self, since_ms: i64) -> i64 {
        let time = |event: &Event| match event {
            Event::Send { done_ms, outcome: Outcome::Acknowledged { .. }, .. } if *done_ms > since_ms => Some(*done_ms),
            _ => None,
        };
        let mut times = vec![since_ms];
        self.with(|inner| times.extend(inner.events.iter().filter_map(time)));
        times.push(now_ms());
        times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
    }

    pub(super) fn live(&self) -> ClusterState {
        self.with(|inner| inner.live)
    }

    pub(super) fn has_succeeded(&self, workload: Workload, action: Action, since_ms: i64) -> bool {
        self.with(|inner| inner.succeeded_ms.get(&(workload, action)).is_some_and(|at_ms| *at_ms >= since_ms))
    }

    /// Flushes the history file and returns all events.
    pub(super) fn finish(&self) -> Result<Vec<Event>, BenchError> {
        self.with(|inner| {
            let flushed = inner.file.flush();
            match inner.failed.take().map_or(flushed, Err) {
                Ok(()) => Ok(std::mem::take(&mut inner.events)),
                Err(error) => Err(BenchError::io("writing the history")(error)),
            }
        })
    }
}

impl Inner {
    fn push(&mut self, event: Event) {
        let line = serde_json::to_string(&event).expect("plain fields");
        if let Err(error) = writeln!(self.file, "{line}") {
            self.failed.get_or_insert(error);
        }
        self.events.push(event);
    }
}

/// Placeholder epoch for a broker that was not the master when the client connected, or that got a forwarded send.
pub(super) const NO_EPOCH: i32 = 0;
