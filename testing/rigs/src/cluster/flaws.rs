//! The *flaws* of the cluster rig: faults that leave one node with a wrong file, setting, address or disk. The node is
//! then elected and read back. It must heal or say why it cannot, before the next fault begins.
//!
//! The rig ends other faults itself, whereas a flaw stays with the node. [`inject`] applies one, and [`trial`] judges
//! what follows.
mod audit;
mod files;
mod inject;
mod second_group;
mod symptoms;
mod trial;

use clap::ValueEnum;
pub(super) use trial::Trials;

/// Small segments give retention and the file faults closed ones within seconds.
pub(super) const SEGMENT_BYTES: u64 = 256 << 10;
/// Frequent snapshots put that file into the listing of a controller's store.
pub(super) const CONTROLLER_SETTINGS: &str = "controllerSnapshotEntries=20\nscanNotActiveBrokerInterval=500\n";

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Flaw {
    /// A bit or a sector of one file of a broker or controller is overwritten
    DamageFile,
    /// One file loses its end
    TruncateFile,
    /// One file is deleted
    DeleteFile,
    /// One file is replaced by an earlier version
    RollBackFile,
    /// A broker starts on a copy of another's store
    CloneStore,
    /// One line of one broker's configuration is wrong
    ChangeSetting,
    /// The master vanishes, and swaps addresses with the master of a second group
    SwapAddress,
    /// A broker's disk is 87 to 97 % full
    NearlyFull,
    /// A broker runs for 0.3 s in every 5
    Stutter,
}

impl Flaw {
    fn harms_a_file(self) -> bool {
        matches!(self, Flaw::DamageFile | Flaw::TruncateFile | Flaw::DeleteFile | Flaw::RollBackFile)
    }

    /// Whether the node may have to rebuild something at a start.
    pub(super) fn is_damage(self) -> bool {
        self.harms_a_file() || matches!(self, Flaw::CloneStore | Flaw::ChangeSetting)
    }

    pub(super) fn word(self) -> &'static str {
        match self {
            Flaw::DamageFile => "damage-file",
            Flaw::TruncateFile => "truncate-file",
            Flaw::DeleteFile => "delete-file",
            Flaw::RollBackFile => "roll-back-file",
            Flaw::CloneStore => "clone-store",
            Flaw::ChangeSetting => "change-setting",
            Flaw::SwapAddress => "swap-address",
            Flaw::NearlyFull => "nearly-full",
            Flaw::Stutter => "stutter",
        }
    }
}

/// The lines of a broker's configuration with which scrubs act within seconds. Only brokers with disks of their own may
/// delete segments for space, because the machine's disk can be nearly full.
pub(super) fn broker_settings(has_own_disk: bool) -> String {
    format!("scrubIntervalSeconds=5\nscrubBytesPerSecond=67108864\ncleanFileForciblyEnable={has_own_disk}\n")
}
