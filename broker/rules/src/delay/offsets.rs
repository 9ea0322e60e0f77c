//! How far each delay level has been delivered. Levels are numbered from 1.
use std::ops::Range;
use uringmq_proto::body::offset::DelayOffsetTable;
use uringmq_proto::body::topic::DataVersion;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    pub offset: u64,
    /// The level has a saved offset, or has advanced since startup. Only such levels are reported to operators.
    pub used: bool,
}

/// The offset from which a master resumes a level: the saved one clamped to the queue, or the queue's start if none was
/// saved. An offset beyond the end of the queue would stall the level.
pub fn master_offset(saved: Option<i64>, queue: Range<u64>) -> u64 {
    match saved.map(u64::try_from) {
        Some(Ok(offset)) => offset.clamp(queue.start, queue.end),
        Some(Err(_)) | None => queue.start,
    }
}

/// The offset with which a slave starts. It is not raised to the queue's start, because the master may still have
/// undelivered entries from before that. It is capped at the end, because it would otherwise skip the entries that are
/// appended after a log truncation.
pub fn slave_offset(saved: Option<i64>, queue_end: u64) -> u64 {
    saved.and_then(|offset| u64::try_from(offset).ok()).unwrap_or(0).min(queue_end)
}

#[derive(Default)]
pub struct LevelOffsets {
    /// Indexed by level - 1. Empty until loaded.
    levels: Vec<Progress>,
    version: DataVersion,
    updates: u64,
}

impl LevelOffsets {
    pub fn new(levels: Vec<Progress>, version: DataVersion) -> Self {
        LevelOffsets { levels, version, updates: 0 }
    }

    pub fn count(&self) -> usize {
        self.levels.len()
    }

    pub fn offset(&self, level: usize) -> u64 {
        self.levels[level - 1].offset
    }

    /// Returns `(level, next offset)` for each level used so far.
    pub fn used(&self) -> Vec<(u32, u64)> {
        let used = self.levels.iter().zip(1..).filter(|(level, _)| level.used);
        used.map(|(level, number)| (number, level.offset)).collect()
    }

    /// The data version advances with every `version_step` calls.
    pub fn advance(&mut self, level: usize, offset: u64, version_step: u64, now_ms: i64) {
        self.levels[level - 1] = Progress { offset, used: true };
        self.updates += 1;
        if self.updates.is_multiple_of(version_step.max(1)) {
            self.version = self.version.next(0, now_ms);
        }
    }

    /// Takes the master's offsets, and returns whether one has changed.
    pub fn copy(&mut self, table: &DelayOffsetTable) -> bool {
        let mut has_changed = false;
        for (level, now) in (1..).zip(&mut self.levels) {
            let offset = table.offset_table.get(&level).and_then(|offset| u64::try_from(*offset).ok());
            let copied = Progress { offset: offset.unwrap_or(0), used: offset.is_some() };
            has_changed |= *now != copied;
            *now = copied;
        }
        self.version = table.data_version;
        has_changed
    }

    pub fn table(&self) -> DelayOffsetTable {
        self.table_of(&self.used())
    }

    /// A table of `(level, offset)` pairs, with the present data version.
    pub fn table_of(&self, levels: &[(u32, u64)]) -> DelayOffsetTable {
        let offset_table = levels.iter().map(|&(level, offset)| (level as i32, offset as i64)).collect();
        DelayOffsetTable { data_version: self.version, offset_table }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_proto::fastjson;

    #[test]
    fn progress_lists_used_levels_and_advances_the_data_version() {
        let mut offsets = LevelOffsets::new(vec![Progress::default(); 3], DataVersion::default());
        offsets.advance(2, 7, 2, 1000);
        assert_eq!(offsets.used(), [(2, 7)]);
        assert_eq!(offsets.version.counter, 0);
        offsets.advance(2, 8, 2, 1001);
        assert_eq!((offsets.version.counter, offsets.version.timestamp), (1, 1001));
        let back: DelayOffsetTable = fastjson::from_slice(&fastjson::to_vec_pretty(&offsets.table())).unwrap();
        assert_eq!(back, offsets.table());
        assert_eq!(back.offset_table.get(&2), Some(&8));
    }

    /// A saved offset outside its queue must not stall the level.
    #[test]
    fn saved_offsets_are_clamped_to_the_queue() {
        for (stored, want) in [
            (None, 3),
            (Some(-5), 3),
            (Some(i64::MIN), 3),
            (Some(0), 3),
            (Some(3), 3),
            (Some(7), 7),
            (Some(10), 10),
            (Some(999_999), 10),
            (Some(i64::MAX), 10),
        ] {
            assert_eq!(master_offset(stored, 3..10), want, "{stored:?}");
        }
        assert_eq!(master_offset(Some(5), 0..0), 0, "an empty queue");
    }

    #[test]
    fn a_slaves_offset_is_only_capped() {
        assert_eq!([None, Some(-5), Some(1), Some(11)].map(|saved| slave_offset(saved, 10)), [0, 0, 1, 10]);
    }

    #[test]
    fn a_copy_replaces_every_level() {
        let mut offsets = LevelOffsets::new(vec![Progress { offset: 4, used: true }; 2], DataVersion::default());
        let table = offsets.table_of(&[(2, 9), (3, 1)]);
        assert!(offsets.copy(&table));
        assert!(!offsets.copy(&table));
        assert_eq!((offsets.offset(1), offsets.used()), (0, vec![(2, 9)]));
    }
}
