//! Master epochs (controller mode), which record which master wrote each range of the commit log. An epoch extends from
//! its start offset to the start offset of the next one. Two logs with a common history are identical up to the end of
//! the last epoch that has the same start offset in both.
//!
//! `epochFileCheckpoint` is a text file. Line 1 is the number of entries. Line 2 is the CRC-32 (31 bits) of all
//! following lines, or 0 to skip the check. Each further line is one `epoch-startOffset` entry, in ascending order.
use crate::record;
use thiserror::Error;

/// The maximum number of epoch entries. Only an election followed by messages adds an entry, so real brokers stay below
/// the limit. Apache's HA handshake can carry about as many.
pub(crate) const EPOCHS_MAX: usize = 1000;

/// A master epoch, and the commit log offset at which it starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Epoch {
    pub epoch: i32,
    pub start: u64,
}

/// The epoch history of a commit log, in ascending order of both epoch and start offset.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Epochs(Vec<Epoch>);

#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum EpochError {
    #[error("line {0} is missing or not a number")]
    Line(usize),
    #[error("found {found} entries, expected {said}")]
    Count { said: usize, found: usize },
    #[error("checksum mismatch: computed {found}, stored {said}")]
    Crc { said: u32, found: u32 },
    #[error("epoch {epoch} with start offset {start} is out of order")]
    Order { epoch: i32, start: u64 },
    #[error("{0} entries, limit {EPOCHS_MAX}")]
    TooMany(usize),
}

impl Epochs {
    /// Validates and collects the entries.
    ///
    /// # Errors
    /// Returns `Order` if the entries are not ascending, and `TooMany` if there are more than `EPOCHS_MAX`.
    pub fn new(entries: impl IntoIterator<Item = Epoch>) -> Result<Self, EpochError> {
        let mut epochs = Epochs::default();
        for entry in entries {
            if epochs.last().is_some_and(|last| last.epoch >= entry.epoch || last.start > entry.start) {
                return Err(EpochError::Order { epoch: entry.epoch, start: entry.start });
            }
            epochs.0.push(entry);
        }
        match epochs.0.len() {
            count if count > EPOCHS_MAX => Err(EpochError::TooMany(count)),
            _ => Ok(epochs),
        }
    }

    pub fn entries(&self) -> &[Epoch] {
        &self.0
    }

    pub fn last(&self) -> Option<Epoch> {
        self.0.last().copied()
    }

    /// Returns the epoch that contains log offset `at`, and the start offset of the next epoch, if any. Offsets before
    /// the first entry predate controller mode, and count as part of the first epoch.
    pub fn of(&self, at: u64) -> Option<(Epoch, Option<u64>)> {
        let index = self.0.partition_point(|entry| entry.start <= at).saturating_sub(1);
        let entry = *self.0.get(index)?;
        Some((entry, self.0.get(index + 1).map(|next| next.start).filter(|start| *start > at)))
    }

    /// Starts `epoch` at log offset `start`. Removes entries that start at or after `start` or whose epoch is not
    /// older, and the oldest entries beyond [`EPOCHS_MAX`].
    ///
    /// An empty epoch is therefore replaced. The Apache broker keeps the empty epoch and drops the new one, and so
    /// attributes the data of two masters to one epoch.
    pub fn begin(&mut self, epoch: i32, start: u64) {
        self.0.retain(|entry| entry.epoch < epoch && entry.start < start);
        self.0.push(Epoch { epoch, start });
        let surplus = self.0.len().saturating_sub(EPOCHS_MAX);
        self.0.drain(..surplus);
    }

    /// Records that this broker is master in `epoch`. Starts the epoch at the log's `end`, unless it has already
    /// started.
    pub fn lead(&mut self, epoch: i32, end: u64) {
        self.cut(end.max(1)); // Drop empty epochs, except the first epoch of an empty log.
        if self.last().is_none_or(|last| last.epoch < epoch) {
            self.begin(epoch, end);
        }
    }

    /// Removes the entries that start at or after `end`, the log's end after a truncation. Returns whether any were
    /// removed.
    pub fn cut(&mut self, end: u64) -> bool {
        let before = self.0.len();
        self.0.retain(|entry| entry.start < end);
        self.0.len() < before
    }

    /// Removes the entries that end at or before `min`, the log's new minimum offset. Returns whether any were removed.
    pub fn trim(&mut self, min: u64) -> bool {
        let gone = self.0.windows(2).take_while(|pair| pair[1].start <= min).count();
        self.0.drain(..gone);
        gone > 0
    }

    /// Returns the offset up to which two logs are identical, or `None` if they share no epoch. This log ends at `own`;
    /// the other has the epochs `other` and ends at `end`.
    pub fn common_prefix_end(&self, own: u64, other: &Epochs, end: u64) -> Option<u64> {
        let ends = |of: &Epochs, index: usize, end: u64| of.0.get(index + 1).map_or(end, |next| next.start);
        self.0.iter().enumerate().rev().find_map(|(index, entry)| {
            let there = other.0.iter().position(|one| one == entry)?;
            Some(ends(self, index, own).min(ends(other, there, end)))
        })
    }

    pub fn to_text(&self) -> String {
        let lines: String = self.0.iter().map(|entry| format!("{}-{}\n", entry.epoch, entry.start)).collect();
        format!("{}\n{}\n{lines}", self.0.len(), record::body_crc(lines.as_bytes()))
    }

    /// Parses the text of `epochFileCheckpoint`. An empty file has no entries.
    ///
    /// # Errors
    /// Fails on a malformed line, a wrong count or checksum, or entries that are out of order or too many.
    pub fn parse(text: &str) -> Result<Self, EpochError> {
        if text.trim().is_empty() {
            return Ok(Epochs::default());
        }
        let number =
            |line: Option<&str>, at| line.and_then(|line| line.trim().parse().ok()).ok_or(EpochError::Line(at));
        let mut parts = text.splitn(3, '\n');
        let said: u32 = number(parts.next(), 1)?;
        let crc: u32 = number(parts.next(), 2)?;
        let lines = parts.next().unwrap_or_default();
        let found = record::body_crc(lines.as_bytes());
        if crc != 0 && crc != found {
            return Err(EpochError::Crc { said: crc, found });
        }
        let entries: Result<Vec<Epoch>, EpochError> = lines
            .lines()
            .enumerate()
            .map(|(index, line)| {
                let (epoch, start) = line.trim().split_once('-').ok_or(EpochError::Line(index + 3))?;
                let wrong = EpochError::Line(index + 3);
                let epoch = epoch.parse().map_err(|_| wrong.clone())?;
                Ok(Epoch { epoch, start: start.parse().map_err(|_| wrong)? })
            })
            .collect();
        let entries = entries?;
        if entries.len() != said as usize {
            return Err(EpochError::Count { said: said as usize, found: entries.len() });
        }
        Epochs::new(entries)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn epochs(entries: &[(i32, u64)]) -> Epochs {
        Epochs::new(entries.iter().map(|&(epoch, start)| Epoch { epoch, start })).unwrap()
    }

    #[test]
    fn the_file_is_as_apache_writes_it() {
        let text = "2\n1953333299\n1-0\n2-1000\n";
        let two = epochs(&[(1, 0), (2, 1000)]);
        assert_eq!((two.to_text().as_str(), Epochs::parse(text).as_ref()), (text, Ok(&two)));
        assert_eq!(Epochs::parse("1\n0\n7-5\n"), Ok(epochs(&[(7, 5)])), "unchecked");
        assert_eq!(Epochs::parse(""), Ok(Epochs::default()));
    }

    #[test]
    fn a_damaged_file_gives_a_specific_error() {
        let wrong = |text| Epochs::parse(text).unwrap_err();
        assert_eq!(wrong("2\n1953333299\n1-0\n2-1001\n"), EpochError::Crc { said: 1953333299, found: 1836495218 });
        assert_eq!(wrong("x\n0\n"), EpochError::Line(1));
        assert_eq!(wrong("1\n\n1-0\n"), EpochError::Line(2));
        assert_eq!(wrong("1\n0\n1_0\n"), EpochError::Line(3));
        assert_eq!(wrong("3\n0\n1-0\n"), EpochError::Count { said: 3, found: 1 });
        assert_eq!(wrong("2\n0\n2-0\n1-5\n"), EpochError::Order { epoch: 1, start: 5 });
        assert_eq!(wrong("2\n0\n1-9\n2-5\n"), EpochError::Order { epoch: 2, start: 5 });
    }

    #[test]
    fn an_offset_maps_to_the_epoch_that_contains_it() {
        let all = epochs(&[(1, 100), (3, 200), (4, 300)]);
        let of = |at| all.of(at).map(|(entry, next)| (entry.epoch, next));
        assert_eq!([of(100), of(199), of(200)], [Some((1, Some(200))), Some((1, Some(200))), Some((3, Some(300)))]);
        assert_eq!([of(300), of(9999)], [Some((4, None)); 2]);
        assert_eq!(of(5), Some((1, Some(200))), "older than controller mode");
        assert_eq!(Epochs::default().of(0), None);
    }

    #[test]
    fn an_empty_epoch_is_replaced_by_the_next() {
        let mut all = epochs(&[(1, 0), (2, 100)]);
        all.begin(3, 100);
        assert_eq!(all, epochs(&[(1, 0), (3, 100)]));
        all.begin(5, 400);
        assert_eq!(all, epochs(&[(1, 0), (3, 100), (5, 400)]));
        all.begin(4, 200);
        assert_eq!(all, epochs(&[(1, 0), (3, 100), (4, 200)]), "later epochs were of another log");
        let mut many = Epochs::default();
        (1..=EPOCHS_MAX as i32 + 5).for_each(|epoch| many.begin(epoch, epoch as u64));
        assert_eq!((many.entries().len(), many.entries()[0].epoch), (EPOCHS_MAX, 6));
    }

    #[test]
    fn epochs_outside_the_log_are_removed_at_both_ends() {
        let mut all = epochs(&[(1, 0), (2, 100), (3, 200)]);
        assert!(all.cut(200) && all == epochs(&[(1, 0), (2, 100)]));
        assert!(!all.cut(101) && !all.trim(99));
        assert!(all.trim(100) && all == epochs(&[(2, 100)]));
        assert!(!all.trim(5000), "the last one has no end");
    }

    /// Each row has the local log's epochs and end, the other log's epochs and end, and the expected end of their
    /// common prefix.
    #[test]
    fn two_logs_agree_up_to_the_end_of_their_last_common_epoch() {
        type Side<'a> = (&'a [(i32, u64)], u64);
        let rows: [(Side<'_>, Side<'_>, Option<u64>); 8] = [
            ((&[(1, 0)], 500), (&[(1, 0)], 800), Some(500)), // The local log is behind.
            ((&[(1, 0)], 900), (&[(1, 0)], 800), Some(800)), // The local log is ahead.
            ((&[(1, 0)], 900), (&[(1, 0), (2, 700)], 800), Some(700)), // The local epoch 1 extends too far.
            ((&[(1, 0)], 600), (&[(1, 0), (2, 700)], 800), Some(600)), // The local log ends before epoch 2.
            ((&[(1, 0), (2, 500)], 900), (&[(1, 0), (3, 400)], 1000), Some(400)), // The logs diverge after epoch 1.
            ((&[(1, 0), (2, 500)], 900), (&[(1, 0), (2, 450), (3, 600)], 1000), Some(450)), // Epoch 2 starts differ.
            ((&[(2, 0)], 900), (&[(1, 0), (3, 10)], 1000), None),
            ((&[], 900), (&[(1, 0)], 1000), None),
        ];
        for ((own, end), (other, there), wanted) in rows {
            assert_eq!(
                epochs(own).common_prefix_end(end, &epochs(other), there),
                wanted,
                "{own:?} to {end}, {other:?} to {there}"
            );
        }
    }
}
