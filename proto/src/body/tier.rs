//! The state of a broker's tiered storage, the body of the response to `GET_TIER_STATUS`.
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TierStatus {
    /// Where this broker group's objects are. Empty if the broker has no tier.
    pub location: String,
    /// Whether the tier's manifest names this broker as the one that uploads. Other replicas only read.
    pub is_writer: bool,
    /// Why the last attempt to upload, or to read the manifest, failed.
    pub problem: Option<String>,
    /// Whether `problem` lasts until an operator acts.
    pub needs_operator: bool,
    /// The number of the manifest's last commit.
    pub commit: u64,
    /// The commit log offset up to which the tier has the log.
    pub log_end: u64,
    /// How much of this broker's log is not in the tier.
    pub lag_bytes: u64,
    /// The age of the oldest record that is not in the tier; 0 if there is none.
    pub lag_ms: i64,
    /// How much of the uploaded log still has to be searched for the earlier messages of topics that have opted in.
    pub late_bytes: u64,
    /// The longest wait for an upload (`tieredStoreGroupCommitTimeout`).
    pub period_ms: u64,
    /// When the snapshot that a restore would use was taken.
    pub snapshot_ms: Option<i64>,
    pub stored_bytes: u64,
    pub topics: u64,
    /// The number of records since startup that were not uploaded because they are damaged or repeat a queue offset.
    pub skipped_records: u64,
    /// The number of commit log bytes since startup that were deleted before their upload; see `tieredStoreAllowGaps`.
    pub gap_bytes: u64,
    pub traffic: TierTraffic,
    /// The verification of the tier's objects that is running, or else the most recent one.
    pub verification: Option<TierVerification>,
    /// What is within its grace period, and can be brought back.
    pub removals: Vec<TierRemoval>,
    pub is_purging: bool,
    /// Why objects that are due cannot be deleted.
    pub deletion_problem: Option<String>,
}

/// A topic's deletion or shorter retention, which the tier carries out when the grace period ends.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TierRemoval {
    pub topic: String,
    pub cause: String,
    /// The commit log offset of a deletion, which tells it from other deletions of the name.
    pub deletion: Option<u64>,
    pub messages: Option<u64>,
    pub seconds_left: i64,
    /// When the grace period began. It is later than that by any time in which no master has run since.
    pub since_time: Option<i64>,
}

/// Requests to the bucket since the broker started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TierTraffic {
    pub puts: u64,
    pub gets: u64,
    pub lists: u64,
    /// The number of deleted objects. One request may delete several.
    pub deletes: u64,
    pub failures: u64,
    pub uploaded_bytes: u64,
    pub fetched_bytes: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TierVerification {
    pub is_running: bool,
    pub total_bytes: u64,
    pub checked_bytes: u64,
    pub checked_objects: u64,
    pub bad_objects: u64,
    /// What is wrong with the first bad objects.
    pub problems: Vec<String>,
}
