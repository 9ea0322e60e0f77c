//! Keeps a recent snapshot in a group's log, and finds it again. Any member can rebuild its tables from there.
use super::lines::Landmark;

/// A master writes a new snapshot after this many records, which bounds the time of a rebuild.
const RECORDS_MAX: u64 = 100_000;
/// How far back a start reads. It leaves as many records for the snapshot itself.
pub(super) const REPLAYED_MAX: u64 = 2 * RECORDS_MAX;
/// A snapshot with later changes is renewed at the interval of the scrub, but not more often than this.
const PERIOD_MIN_S: u64 = 600;

/// The part of a master's last snapshot that is in the log.
#[derive(Clone, Copy)]
pub struct Written {
    /// The queue offset of its first record.
    first: u64,
    /// The queue offset after its last record.
    next: u64,
    /// The commit log offset of its first record.
    phy: u64,
    bytes: u64,
    steady_ms: i64,
}

/// The master's logs at the moment.
#[derive(Clone, Copy, Debug)]
pub struct Logs {
    /// The queue offset of the state log's next record.
    pub next: u64,
    /// The commit log's first offset, and the end of its readable part.
    pub log_min: u64,
    pub log_end: u64,
    pub segment_bytes: u64,
    pub scrub_interval_s: u64,
    pub steady_ms: i64,
}

impl Written {
    /// A snapshot that begins at the queue offset `first` and the commit log offset `phy`.
    pub fn begin(first: u64, phy: u64, steady_ms: i64) -> Self {
        Written { first, next: first, phy, bytes: 0, steady_ms }
    }

    /// Counts the record at the queue offset `at`.
    pub fn add(&mut self, at: u64, body_bytes: usize) {
        self.next = at + 1;
        self.bytes += body_bytes as u64;
    }

    pub fn first(&self) -> u64 {
        self.first
    }

    /// Whether the master has to write a new snapshot.
    pub fn is_outdated(&self, now: &Logs) -> bool {
        let records = now.next.saturating_sub(self.next);
        // A snapshot that is larger than the whole log would expire by being written, again and again.
        let is_affordable = self.bytes <= now.segment_bytes / 2 || now.log_end >= self.phy + 2 * self.bytes;
        let has_expired = self.phy < now.log_min && is_affordable;
        let age_s = now.steady_ms.abs_diff(self.steady_ms) / 1000;
        let is_old = records > 0 && age_s >= now.scrub_interval_s.max(PERIOD_MIN_S);
        has_expired || is_old || records >= RECORDS_MAX
    }
}

/// A backward search for the last whole snapshot that a master wrote for its slaves.
pub struct Search {
    /// The landmarks that are still to be met, from the last to the first.
    wanted: Vec<Landmark>,
}

impl Default for Search {
    fn default() -> Self {
        Search { wanted: vec![Landmark::ForSlaves, Landmark::SnapshotBegins, Landmark::SnapshotEnds] }
    }
}

impl Search {
    /// Takes the next earlier landmark, and returns whether the replay can begin at its record.
    pub fn meet(&mut self, landmark: Landmark) -> bool {
        self.wanted.pop_if(|next| *next == landmark);
        self.wanted.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Just after a snapshot of one record at the queue offset 9 and the commit log offset 5,000.
    const FRESH: Logs =
        Logs { next: 10, log_min: 0, log_end: 6000, segment_bytes: 1000, scrub_interval_s: 3600, steady_ms: 0 };

    #[test]
    fn a_snapshot_is_renewed_when_it_has_expired_or_changes_have_piled_up() {
        let changed = Logs { next: 11, ..FRESH };
        for (bytes, now, expected) in [
            (500, FRESH, false),
            (500, Logs { next: 100_009, ..FRESH }, false),
            (500, Logs { next: 100_010, ..FRESH }, true),
            (500, Logs { steady_ms: 3_600_000, ..FRESH }, false),
            (500, Logs { steady_ms: 3_599_999, ..changed }, false),
            (500, Logs { steady_ms: 3_600_000, ..changed }, true),
            (500, Logs { steady_ms: 599_999, scrub_interval_s: 1, ..changed }, false),
            (500, Logs { steady_ms: 600_000, scrub_interval_s: 1, ..changed }, true),
            (500, Logs { log_min: 5000, ..FRESH }, false),
            (500, Logs { log_min: 5001, ..FRESH }, true),
            (900, Logs { log_min: 5001, log_end: 6799, ..FRESH }, false),
            (900, Logs { log_min: 5001, log_end: 6800, ..FRESH }, true),
        ] {
            let mut written = Written::begin(9, 5000, 0);
            written.add(9, bytes);
            assert_eq!(written.is_outdated(&now), expected, "{bytes} {now:?}");
        }
    }

    #[test]
    fn the_search_finds_the_last_whole_snapshot_for_slaves() {
        use Landmark::{ForSlaves, SnapshotBegins, SnapshotEnds};
        let whole = [ForSlaves, SnapshotBegins, SnapshotEnds];
        for (case, log, expected) in [
            ("two whole ones", [whole, whole].concat(), Some(3)),
            ("the last has no end", [&whole[..], &whole[..2]].concat(), Some(0)),
            ("users changed later", [&whole[..], &[ForSlaves]].concat(), Some(0)),
            ("a lone broker's", vec![SnapshotBegins, SnapshotEnds], None),
            ("its start has expired", vec![SnapshotEnds, ForSlaves], None),
        ] {
            let mut search = Search::default();
            assert_eq!(log.iter().rposition(|landmark| search.meet(*landmark)), expected, "{case}");
        }
    }
}
