//! What the store and the tier take from the broker's configuration.
use std::time::Duration;
use uringmq_base::units::HOUR_MS;
use uringmq_broker_rules::config::tier::TierConfig;
use uringmq_broker_rules::config::{BrokerConfig, CleanForcibly};
use uringmq_config::tier_url::Location;
use uringmq_proto::frame::LARGE_FRAME_BYTES_MAX;
use uringmq_store::commit_log::retention::Policy;
use uringmq_store::{Extensions, StoreConfig};
use uringmq_tier::{Access, Settings};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

pub trait StoreSettings {
    fn to_store_config(&self) -> StoreConfig;
    /// The policy for deleting commit log segments. Call this again after a run-time update.
    fn retention_policy(&self) -> Policy;
    /// Returns `None` if tiered storage is off.
    fn tier_settings(&self, memory_bytes: usize) -> Option<Settings>;
}

impl StoreSettings for BrokerConfig {
    fn to_store_config(&self) -> StoreConfig {
        // The last 8 bytes of a commit log segment are reserved for the end-of-file marker.
        let record_bytes_room = usize::try_from(self.segment_bytes - 8).unwrap_or(usize::MAX);
        // Handlers limit new messages by `maxMessageSize`, which may change at any time. The store also reads and
        // re-appends old messages (delayed, timer, half, retried), so its limit must cover any earlier setting.
        StoreConfig {
            root: self.store_root.clone(),
            log_dirs: self.log_dirs(),
            segment_bytes: self.segment_bytes,
            queue_file_bytes: self.queue_file_bytes,
            batch_file_bytes: self.batch_file_bytes,
            extension_file_bytes: self.extension_file_bytes,
            extensions: if self.extended { Extensions::Write } else { Extensions::None },
            topic_forms: Default::default(),
            light_queues: self.light_queues(),
            index_enabled: self.index_enabled,
            index_slots: self.index_slots,
            index_items: self.index_items,
            delay_levels_ms: self.delay_levels.ms.clone(),
            record_bytes_max: LARGE_FRAME_BYTES_MAX.min(record_bytes_room),
            batch_bytes_max: self.batch_bytes_max,
            warm_ahead_bytes: self.warm_ahead_bytes,
            read_cache_bytes: self.read_cache_bytes,
        }
    }

    fn retention_policy(&self) -> Policy {
        Policy {
            reserved_ms: i64::from(self.file_reserved.hours()) * HOUR_MS,
            hours: self.delete_when.0.clone(),
            max_used_percent: self.disk_max_used_percent,
            force_percent: self.disk_force_percent,
            full_percent: self.disk_full_percent,
            early_percent: self.disk_early_percent,
            force_free_bytes: self.disk_force_free_bytes,
            full_free_bytes: self.disk_full_free_bytes,
            log_bytes_max: self.log_bytes_max,
            force_enabled: self.clean_forcibly != CleanForcibly::Never,
            files_max: self.delete_files_max,
        }
    }

    fn tier_settings(&self, memory_bytes: usize) -> Option<Settings> {
        let TierConfig { url, endpoint, access_key, secret_key, .. } = self.tier.clone();
        Some(Settings {
            location: Location::parse(&url).ok()?,
            access: Access { endpoint, access_key, secret_key: secret_key.expose().to_owned() },
            cluster: self.cluster_name.clone(),
            broker: self.broker_name.clone(),
            store_root: self.store_root.clone(),
            log_dirs: self.log_dirs().all().to_vec(),
            segment_bytes: self.segment_bytes,
            reads_direct: self.io.buffered.is_empty(),
            indexes_keys: self.index_enabled,
            memory_bytes,
            request_timeout: REQUEST_TIMEOUT,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_broker_rules::config::Machine;

    fn load(text: &str) -> BrokerConfig {
        BrokerConfig::from_text(None, text, None, &Machine::this()).unwrap().0
    }

    #[test]
    fn the_store_gets_apaches_defaults() {
        let config = load("");
        let store = config.to_store_config();
        assert_eq!((store.segment_bytes, store.queue_file_bytes), (1 << 30, 6_000_000));
        assert_eq!(store.record_bytes_max, 256 << 20);
        assert_eq!(store.delay_levels_ms.len(), 18);
        let policy = config.retention_policy();
        assert_eq!((policy.reserved_ms, policy.hours), (72 * 3_600_000, vec![4]));
        assert_eq!((policy.max_used_percent, policy.force_percent, policy.full_percent), (75, 85, 90));
    }

    #[test]
    fn a_record_leaves_room_for_the_end_marker_of_its_segment() {
        assert_eq!(load("mappedFileSizeCommitLog=1048576").to_store_config().record_bytes_max, (1 << 20) - 8);
    }
}
