//! Checks for the cluster rig that a broker's start does not read more as its store grows. A thread follows the log
//! output of each broker process, and compares what each start and each change of role has read with a [`Bound`]. A
//! broker that the current fault has damaged is exempt.
use super::operation::time_of_day;
use crate::starts::{Bound, Meter, Start, Tally};
use flume::RecvTimeoutError;
use std::fs::File;
use std::io::{BufRead, BufReader, Seek, SeekFrom};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::Duration;
use uringmq_bench::support::error::BenchError;
use uringmq_bench::support::peer::now_ms;
use uringmq_bench::support::process::Server;

/// The workloads' open pops, transactions and changes of state lie among the messages of the last seconds.
pub(super) const ALLOWANCE_BYTES: u64 = 16 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) struct Verdicts {
    pub(super) bound: Bound,
    /// The broker whose store or settings the current fault has damaged.
    pub(super) damaged: Option<usize>,
    pub(super) tally: Tally,
    pub(super) violations: Vec<String>,
}

impl Verdicts {
    fn judge(&mut self, broker: usize, start: &Start) {
        if let Err(objection) = self.tally.judge(start, &self.bound) {
            self.violations.push(format!("{} broker {broker}: {objection}", time_of_day(now_ms())));
        }
    }
}

#[derive(Clone)]
pub(super) struct Starts(Arc<Mutex<Verdicts>>);

/// A broker process that is about to be launched.
pub(super) struct Launch<'a> {
    pub(super) broker: usize,
    pub(super) store: &'a Path,
    pub(super) log: &'a Path,
}

impl Starts {
    pub(super) fn new(segment_bytes: u64) -> Starts {
        Starts(Arc::new(Mutex::new(Verdicts {
            bound: Bound { allowance_bytes: ALLOWANCE_BYTES, segment_bytes, dedup_from: None },
            damaged: None,
            tally: Tally::default(),
            violations: Vec::new(),
        })))
    }

    pub(super) fn verdicts(&self) -> MutexGuard<'_, Verdicts> {
        self.0.lock().expect("nobody panics holding it")
    }

    /// Calls `spawn`, and follows that process on a thread until it ends.
    pub(super) fn watch(
        &self,
        launch: Launch<'_>,
        spawn: impl FnOnce() -> Result<Server, BenchError>,
    ) -> Result<Server, BenchError> {
        let Launch { broker, store, log } = launch;
        let mut lines = NewLines::of(log).map_err(BenchError::io(log.display().to_string()))?;
        let mut meter = Meter::new(store);
        let server = spawn()?;
        let (end, starts) = (server.end(), self.clone());
        thread::spawn(move || {
            let mut is_running = true;
            while is_running {
                is_running = end.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout);
                for start in meter.follow(&mut lines) {
                    let mut verdicts = starts.verdicts();
                    if verdicts.damaged == Some(broker) {
                        verdicts.tally.exempt += 1;
                    } else {
                        verdicts.judge(broker, &start);
                    }
                }
            }
        });
        Ok(server)
    }
}

/// The whole lines that are appended to a file. After `None`, it yields more when the file has grown.
struct NewLines {
    file: BufReader<File>,
    partial: Vec<u8>,
}

impl NewLines {
    fn of(path: &Path) -> std::io::Result<NewLines> {
        let mut file = File::options().read(true).append(true).create(true).open(path)?;
        file.seek(SeekFrom::End(0))?;
        Ok(NewLines { file: BufReader::new(file), partial: Vec::new() })
    }
}

impl Iterator for NewLines {
    type Item = String;

    fn next(&mut self) -> Option<String> {
        self.file.read_until(b'\n', &mut self.partial).ok()?;
        if !self.partial.ends_with(b"\n") {
            return None;
        }
        Some(String::from_utf8_lossy(&std::mem::take(&mut self.partial)).into_owned())
    }
}
