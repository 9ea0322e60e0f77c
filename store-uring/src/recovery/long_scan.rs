//! Reports the cause and the progress of a long scan of the commit log. A scan is long if it reads much of what was
//! already synced, which is known at its beginning, or once it has taken a second.
use super::REPORT_EVERY_MS;
use super::open::Progress;
use crate::io::Io;
use uringmq_proto::types::PhyOffset;

/// A scan that is certain to read this many bytes is reported before it begins.
const LONG_BYTES: u64 = 64 << 20;
/// Log bytes scanned between checks for a due report.
const CHECK_EVERY_BYTES: u64 = 1 << 20;

/// Where a scan of the log begins, and why there.
#[derive(Clone, Default)]
pub(super) struct Scan {
    pub from: u64,
    pub cause: String,
}

/// What is known about the log offset at which a scan will end.
pub(super) struct Ends {
    pub at_least: u64,
    pub at_most: u64,
}

pub(super) struct Reporter<'a, I: Io> {
    io: I,
    progress: &'a mut dyn FnMut(Progress),
    /// Logged with the first report.
    cause: Option<String>,
    /// The last report and its time; at first, the beginning of the scan.
    reported: Progress,
    reported_ms: i64,
    /// The log offset at which the clock was last read.
    checked_at: u64,
}

impl<'a, I: Io> Reporter<'a, I> {
    pub(crate) fn begin(io: &I, scan: Scan, ends: Ends, progress: &'a mut dyn FnMut(Progress)) -> Self {
        let from = PhyOffset(scan.from);
        let mut reporter = Reporter {
            io: io.clone(),
            progress,
            cause: Some(scan.cause),
            reported: Progress { at: from, from, to: PhyOffset(ends.at_most), bytes_per_s: 0 },
            reported_ms: io.now_ms(),
            checked_at: from.0,
        };
        if ends.at_least.min(ends.at_most) >= from.0.saturating_add(LONG_BYTES) {
            reporter.report();
        }
        reporter
    }

    /// Call with the log offset of each record, in ascending order.
    pub(crate) fn reached(&mut self, at: u64) {
        if at - self.checked_at < CHECK_EVERY_BYTES {
            return;
        }
        self.checked_at = at;
        let passed_ms = self.io.now_ms() - self.reported_ms;
        if passed_ms >= REPORT_EVERY_MS {
            self.reported_ms += passed_ms;
            self.reported.bytes_per_s = (at - self.reported.at.0) * 1000 / passed_ms as u64;
            self.reported.at = PhyOffset(at);
            self.report();
        }
    }

    fn report(&mut self) {
        if let Some(cause) = self.cause.take() {
            tracing::warn!(from = self.reported.from.0, cause, "recovery needs a long scan of the commit log");
        }
        (self.progress)(self.reported);
    }
}

#[cfg(all(test, feature = "sim"))]
mod tests {
    use super::*;
    use crate::io::sim::{Faults, SimIo};

    /// Scans 4 MiB, and returns the MiB done and the MiB a second of each report.
    fn reports(at_least: u64, ms_per_mib: i64) -> Vec<(u64, u64)> {
        let io = SimIo::new(1, Faults::none());
        let mut reports = Vec::new();
        let mut collect = |progress: Progress| reports.push((progress.at.0 >> 20, progress.bytes_per_s >> 20));
        let mut reporter = Reporter::begin(&io, Scan::default(), Ends { at_least, at_most: 1 << 30 }, &mut collect);
        for mib in 1..=4 {
            io.advance_ms(ms_per_mib);
            reporter.reached(mib << 20);
        }
        reports
    }

    #[test]
    fn only_a_large_or_slow_scan_is_reported() {
        assert_eq!(reports(LONG_BYTES - 1, 1), []);
        assert_eq!(reports(LONG_BYTES, 1), [(0, 0)]);
        assert_eq!(reports(0, 500), [(2, 2), (4, 2)]);
    }
}
