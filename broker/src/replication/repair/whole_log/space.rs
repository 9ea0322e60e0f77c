//! Judges whether this replica's disks can hold the log.
use uringmq_broker_rules::findings::Level;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::store_settings::StoreSettings;
use uringmq_store::commit_log::places;
use uringmq_store::commit_log::retention::SpaceLimits;
use uringmq_store::io::Space;

const FINDING: &str = "diskFull";
/// A disk has room only this far within its limits. Equal disks therefore run out of room together, although one of them
/// reaches its limit first.
const MARGIN_PERCENT: u8 = 5;
const MARGIN_SEGMENTS: u64 = 2;

/// The writable directories of the log.
pub(super) struct Disks {
    spaces: Vec<Space>,
    limits: SpaceLimits,
    segment_bytes: u64,
}

impl Disks {
    pub(crate) async fn measure(shard: &Shard) -> Self {
        let config = shard.config();
        let dirs = config.log_dirs();
        let spaces = places::spaces(&shard.io, &dirs).await.into_iter().take(dirs.writable().len()).flatten().collect();
        Disks { spaces, limits: config.retention_policy().space_limits(), segment_bytes: config.segment_bytes }
    }

    /// Whether the broker would delete unexpired segments, or refuse sends.
    pub(crate) fn are_full(&self) -> bool {
        !self.spaces.iter().any(|space| self.limits.is_in(*space))
    }

    /// The bytes that can be added before the disks are near their limits.
    pub(crate) fn room(&self) -> u64 {
        let free_percent = 100 - self.limits.used_percent_max.saturating_sub(MARGIN_PERCENT);
        let free_bytes = self.limits.free_bytes_min.saturating_add(MARGIN_SEGMENTS * self.segment_bytes);
        let kept_free = |space: &Space| (space.total_bytes / 100 * u64::from(free_percent)).max(free_bytes);
        self.spaces.iter().map(|space| space.free_bytes.saturating_sub(kept_free(space))).sum()
    }

    pub(crate) fn report(&self, shard: &Shard) {
        if !self.are_full() {
            return shard.findings.clear(FINDING);
        }
        let consequence = if shard.is_slave() {
            "this slave keeps what its master has, and stops copying when no space is left"
        } else {
            "this master will hand over, delete segments early or refuse sends"
        };
        let text = format!(
            "the disk of {} is over its limit: {consequence}; free space there, or lower fileReservedTime or \
             commitLogBytesMax at the master",
            shard.config().log_dirs()
        );
        shard.findings.set(FINDING, Level::Warning, text);
    }
}
