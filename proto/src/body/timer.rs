//! Counts of pending timer messages, as returned by `GET_TIMER_METRICS` and stored in `config/timermetrics`.
use crate::body::nullable;
use crate::body::topic::DataVersion;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TimerMetrics {
    #[serde(deserialize_with = "nullable")]
    pub data_version: DataVersion,
    /// Keyed by the messages' destination topic (`REAL_TOPIC`).
    #[serde(deserialize_with = "nullable")]
    pub timing_count: BTreeMap<String, TimerMetric>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TimerMetric {
    /// The number of pending timer messages.
    #[serde(deserialize_with = "nullable")]
    pub count: i64,
    /// When `count` last changed, in milliseconds.
    #[serde(deserialize_with = "nullable")]
    pub time_stamp: i64,
}
