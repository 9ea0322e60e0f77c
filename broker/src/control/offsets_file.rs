//! Tracks the save state of `consumerOffset.json`, and advances its data version.
use crate::control::Control;
use crate::control::table_file::TableFile;
use std::cell::Cell;
use uringmq_proto::body::topic::DataVersion;

/// The save state and data version of `consumerOffset.json`.
#[derive(Default)]
pub(crate) struct OffsetsFile {
    pub(super) table: TableFile,
    pub(super) version: Cell<DataVersion>,
    /// The version that the file had at startup.
    pub(super) stored_version: Cell<DataVersion>,
    /// The modification time of the file that the start took the offsets from; `None` if it used a backup or no file.
    pub(super) stored_ms: Cell<Option<i64>>,
    /// Whether the file had the `stateLog` marker at startup, meaning that a broker using the state log saved it last.
    pub(super) was_marked: Cell<bool>,
    /// The number of offset commits already accounted for in `version`.
    counted: Cell<u64>,
}

pub(crate) fn stored_offsets_version(control: &Control) -> DataVersion {
    control.offsets_file.stored_version.get()
}

/// Advances the offset table's data version, so that it is newer than any slave's copy.
pub(super) fn step_offsets_version(control: &Control) {
    let version = &control.offsets_file.version;
    version.set(version.get().next(version.get().state_version, control.shard.now_ms()));
}

/// Advances the version once for every `step` commits.
pub(super) fn step_version(file: &OffsetsFile, commits: u64, step: u64, now_ms: i64) {
    let step = step.max(1);
    let steps = (commits - file.counted.get()) / step;
    if steps > 0 {
        file.counted.set(file.counted.get() + steps * step);
        let version = file.version.get();
        let counter = version.counter + steps as i64;
        file.version.set(DataVersion { counter, timestamp: now_ms, ..version });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_steps_once_for_so_many_commits() {
        let file = OffsetsFile::default();
        step_version(&file, 499, 500, 1);
        assert_eq!(file.version.get().counter, 0);
        step_version(&file, 1_700, 500, 2);
        assert_eq!(file.version.get(), DataVersion { counter: 3, state_version: 0, timestamp: 2 });
        step_version(&file, 2_000, 500, 3);
        assert_eq!(file.version.get().counter, 4, "the 200 left over count");
    }
}
