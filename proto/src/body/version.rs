//! The version of a metadata table.
use super::nullable;
use serde::{Deserialize, Serialize};

/// The version of a metadata table. Versions are equal only if all three fields match, and are ordered by state
/// version, then counter, then timestamp.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DataVersion {
    #[serde(deserialize_with = "nullable")]
    pub counter: i64,
    /// RocketMQ 4.9 peers do not send this field.
    #[serde(deserialize_with = "nullable")]
    pub state_version: i64,
    /// The time of the last change, in milliseconds.
    #[serde(deserialize_with = "nullable")]
    pub timestamp: i64,
}

impl DataVersion {
    /// The version after a change at `now_ms`.
    pub fn next(self, state_version: i64, now_ms: i64) -> Self {
        DataVersion { counter: self.counter.wrapping_add(1), state_version, timestamp: now_ms }
    }
}

impl Ord for DataVersion {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        let key = |v: &Self| (v.state_version, v.counter, v.timestamp);
        key(self).cmp(&key(other))
    }
}

impl PartialOrd for DataVersion {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}
