//! Tracks the save state of `consumerOffset.json`, and advances its data version.
use crate::control::Control;
use crate::control::table_file::TableFile;
use std::cell::Cell;
use uringmq_proto::body::topic::DataVersion;

/// What the start found in the file.
#[derive(Clone, Copy, Default)]
pub(super) struct AtStart {
    pub version: DataVersion,
    /// The modification time of the file that the offsets came from; `None` for a backup, or no file.
    pub modified_ms: Option<i64>,
    /// Whether the file had the `stateLog` marker, meaning that a broker using the state log saved it last.
    pub is_marked: bool,
    /// Whether a file or its backup could be read. A kill during Apache's save leaves only the backup.
    pub was_read: bool,
}

/// The save state and data version of `consumerOffset.json`.
#[derive(Default)]
pub(crate) struct OffsetsFile {
    pub(super) table: TableFile,
    version: Cell<DataVersion>,
    at_start: Cell<AtStart>,
    /// The number of offset commits already accounted for in `version`.
    counted: Cell<u64>,
}

impl OffsetsFile {
    /// Goes on from the loaded file, with a version that is newer than any slave's copy.
    pub(super) fn begin(&self, found: AtStart, now_ms: i64) {
        self.at_start.set(found);
        self.version.set(found.version);
        self.step_version(now_ms);
    }

    pub(super) fn step_version(&self, now_ms: i64) {
        self.version.update(|version| version.next(version.state_version, now_ms));
    }

    pub(super) fn at_start(&self) -> AtStart {
        self.at_start.get()
    }

    pub(super) fn version(&self) -> DataVersion {
        self.version.get()
    }

    /// Advances the version once for every `step` commits. `commits` is their total since the start.
    pub(super) fn count_commits(&self, commits: u64, step: u64, now_ms: i64) {
        let step = step.max(1);
        let steps = (commits - self.counted.get()) / step;
        if steps > 0 {
            self.counted.set(self.counted.get() + steps * step);
            let version = self.version.get();
            let counter = version.counter + steps as i64;
            self.version.set(DataVersion { counter, timestamp: now_ms, ..version });
        }
    }
}

pub(crate) fn stored_offsets_version(control: &Control) -> DataVersion {
    control.offsets_file.at_start().version
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_steps_once_for_so_many_commits() {
        let file = OffsetsFile::default();
        file.count_commits(499, 500, 1);
        assert_eq!(file.version.get().counter, 0);
        file.count_commits(1_700, 500, 2);
        assert_eq!(file.version.get(), DataVersion { counter: 3, state_version: 0, timestamp: 2 });
        file.count_commits(2_000, 500, 3);
        assert_eq!(file.version.get().counter, 4, "the 200 left over count");
    }
}
