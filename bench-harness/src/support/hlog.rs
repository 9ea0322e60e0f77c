//! Writes latencies as an HdrHistogram interval log (`.hlog`, format 1.3) for tools such as HistogramLogProcessor and
//! HistogramLogAnalyzer. There is one line per second. Values are in nanoseconds, and each line's maximum is in
//! milliseconds.
use crate::support::error::BenchError;
use hdrhistogram::Histogram;
use hdrhistogram::serialization::V2DeflateSerializer;
use hdrhistogram::serialization::interval_log::IntervalLogWriterBuilder;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;
use std::thread::JoinHandle;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use uringmq_bench_report::pauses::Pauses;

const INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of intervals queued for the writer thread. A full queue blocks the generator, which distorts its
/// latencies.
const WAITING_MAX: usize = 64;

struct Interval {
    /// The interval's start, as time since the Unix epoch.
    start: Duration,
    lasted: Duration,
    latency: Histogram<u64>,
    /// The pauses of the round, if this is its last interval.
    pauses: Pauses,
}

/// A log that is being written, by a thread of its own.
pub(crate) struct Hlog {
    name: String,
    to_thread: flume::Sender<Interval>,
    thread: JoinHandle<io::Result<()>>,
    /// The current round's latencies that are already logged. They cover the first `logged_to` of the round, which
    /// started at Unix time `began`.
    logged: Option<Histogram<u64>>,
    logged_to: Duration,
    began: Option<Duration>,
}

impl Hlog {
    /// Creates or replaces the file.
    pub(crate) fn create(path: &Path, kind: &str) -> Result<Hlog, BenchError> {
        let name = path.display().to_string();
        let file = File::create(path).map_err(BenchError::io(format!("creating {name}")))?;
        let comment = format!("uringmq bench {kind}, latencies in ns");
        let (to_thread, intervals) = flume::bounded(WAITING_MAX);
        let thread = std::thread::spawn(move || write(file, &comment, &intervals));
        Ok(Hlog { name, to_thread, thread, logged: None, logged_to: Duration::ZERO, began: None })
    }

    /// Logs an interval if at least a second has passed since the last. `latency` is the round's cumulative histogram,
    /// and `over` its measured time so far.
    pub(crate) fn log_if_due(&mut self, latency: &Histogram<u64>, over: Duration) {
        if over - self.logged_to.min(over) >= INTERVAL {
            self.log_interval(latency, over, Pauses::default());
        }
    }

    /// Logs the round's last interval, and resets the state for the next round.
    pub(crate) fn end_round(&mut self, latency: &Histogram<u64>, over: Duration, pauses: Pauses) {
        self.log_interval(latency, over.max(self.logged_to), pauses);
        (self.logged, self.logged_to, self.began) = (None, Duration::ZERO, None);
    }

    fn log_interval(&mut self, latency: &Histogram<u64>, over: Duration, pauses: Pauses) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let began = *self.began.get_or_insert(now.saturating_sub(over));
        let mut since = latency.clone();
        if let Some(logged) = &self.logged {
            since.subtract(logged).expect("the histogram only grows");
        }
        let interval =
            Interval { start: began + self.logged_to, lasted: over - self.logged_to, latency: since, pauses };
        // If the writer thread has exited, `finish` returns its error.
        let _ = self.to_thread.send(interval);
        (self.logged, self.logged_to) = (Some(latency.clone()), over);
    }

    /// Waits until all is written.
    pub(crate) fn finish(self) -> Result<(), BenchError> {
        let Hlog { name, to_thread, thread, .. } = self;
        drop(to_thread);
        thread.join().expect("the log's writer does not panic").map_err(BenchError::io(format!("writing {name}")))
    }
}

fn write(file: File, comment: &str, intervals: &flume::Receiver<Interval>) -> io::Result<()> {
    let mut out = BufWriter::new(file);
    // hdrhistogram's writer omits these two header lines, but some readers expect them.
    writeln!(out, "#[Histogram log format version 1.3]")?;
    writeln!(out, "\"StartTimestamp\",\"Interval_Length\",\"Interval_Max\",\"Interval_Compressed_Histogram\"")?;
    let mut serializer = V2DeflateSerializer::new();
    let mut log = IntervalLogWriterBuilder::new();
    log.add_comment(comment).with_start_time(SystemTime::now()).with_max_value_divisor(1e6);
    let mut log = log.begin_log_with(&mut out, &mut serializer)?;
    while let Ok(interval) = intervals.recv() {
        log.write_histogram(&interval.latency, interval.start, interval.lasted, None)
            .map_err(|e| io::Error::other(e.to_string()))?;
        if interval.pauses.any() {
            log.write_comment(&format!("end of a round{}", interval.pauses.mark()))?;
        }
    }
    drop(log);
    out.flush()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comment_follows_only_a_paused_round() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut log = Hlog::create(file.path(), "send").unwrap();
        for pauses in [Pauses::default(), Pauses::one(INTERVAL)] {
            log.end_round(&Histogram::new(3).unwrap(), INTERVAL, pauses);
        }
        log.finish().unwrap();
        let text = std::fs::read_to_string(file.path()).unwrap();
        let (_, mark) = text.split_once("#end of a round").unwrap();
        assert_eq!(mark, " [machine pauses: 1, in all 1000 ms, longest 1000 ms]\n");
    }
}
