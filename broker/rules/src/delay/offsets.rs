//! How far each delay level has been delivered. Levels are numbered from 1.
use uringmq_proto::body::offset::DelayOffsetTable;
use uringmq_proto::body::topic::DataVersion;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Progress {
    pub offset: u64,
    /// The level has a saved offset, or has advanced since startup. Only such levels are reported to operators.
    pub used: bool,
}

#[derive(Default)]
pub(super) struct LevelOffsets {
    /// Indexed by level - 1. Empty until loaded.
    levels: Vec<Progress>,
    version: DataVersion,
    updates: u64,
}

impl LevelOffsets {
    pub(super) fn new(levels: Vec<Progress>, version: DataVersion) -> Self {
        LevelOffsets { levels, version, updates: 0 }
    }

    pub(super) fn count(&self) -> usize {
        self.levels.len()
    }

    pub(super) fn offset(&self, level: usize) -> u64 {
        self.levels[level - 1].offset
    }

    /// Returns `(level, next offset)` for each level used so far.
    pub(super) fn used(&self) -> Vec<(u32, u64)> {
        let used = self.levels.iter().zip(1..).filter(|(level, _)| level.used);
        used.map(|(level, number)| (number, level.offset)).collect()
    }

    /// The data version advances with every `version_step` calls.
    pub(super) fn advance(&mut self, level: usize, offset: u64, version_step: u64, now_ms: i64) {
        self.levels[level - 1] = Progress { offset, used: true };
        self.updates += 1;
        if self.updates.is_multiple_of(version_step.max(1)) {
            self.version = self.version.next(0, now_ms);
        }
    }

    /// Takes the master's offsets, and returns whether one has changed.
    pub(super) fn copy(&mut self, table: &DelayOffsetTable) -> bool {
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

    pub(super) fn table(&self) -> DelayOffsetTable {
        self.table_of(&self.used())
    }

    /// A table of `(level, offset)` pairs, with the present data version.
    pub(super) fn table_of(&self, levels: &[(u32, u64)]) -> DelayOffsetTable {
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
}
