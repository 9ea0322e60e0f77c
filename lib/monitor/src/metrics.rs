//! Collects a server's metric samples for one scrape, and encodes them in the Prometheus text format.
pub mod names;
mod tables;

pub use tables::BacklogDetails;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet, prometheus_text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::Arc;

pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";
/// The labels added to every sample. `cluster` is omitted for NameServers and controllers.
const NODE_LABELS: [&str; 3] = ["cluster", "node_type", "node_id"];
/// Metrics that are exported twice, because Apache 5.5.0 appends the unit to the name. Each row has the plain metric,
/// the metric with the unit, and the factor that converts a value to that unit.
const WITH_UNIT: [(&Metric, &Metric, f64); 13] = [
    (names::LAG_AGE, names::LAG_AGE_MS, 1.0),
    (names::RPC_LATENCY, names::RPC_LATENCY_MS, 1.0),
    (names::RESERVE_TIME, names::RESERVE_TIME_MS, 1.0),
    (names::TIMERS_LATE, names::TIMERS_LATE_MS, 1e3),
    (names::LOG_SIZE, names::LOG_SIZE_BYTES, 1.0),
    (names::READY_AGE, names::READY_AGE_MS, 1.0),
    (names::TRANSACTION_TIME, names::TRANSACTION_TIME_MS, 1.0),
    (names::TIMERS_BEHIND_AGE, names::TIMERS_BEHIND_AGE_MS, 1.0),
    (names::TIMER_DELAYS, names::TIMER_DELAYS_S, 1.0),
    (names::REVIVE_LAG, names::REVIVE_LAG_MS, 1.0),
    (names::REVIVE_AGE, names::REVIVE_AGE_MS, 1.0),
    (names::TOPIC_UPDATES, names::TOPIC_UPDATES_MS, 1.0),
    (names::GROUP_UPDATES, names::GROUP_UPDATES_MS, 1.0),
];
/// The values of labels that a sample leaves out at the end of its list. Any other such label is omitted.
const LABEL_DEFAULTS: [(&str, &str); 5] = [
    ("storage_type", "local"),
    ("storage_medium", "disk"),
    ("result", "success"),
    ("is_long_polling", "false"),
    ("put_status", "PUT_OK"),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Counter,
    Gauge,
    Histogram,
}

pub struct Metric {
    pub name: &'static str,
    pub kind: Kind,
    pub labels: &'static [&'static str],
    pub help: &'static str,
}

pub(crate) fn is_label(name: &str) -> bool {
    name == "le" || NODE_LABELS.contains(&name) || names::ALL.iter().any(|metric| metric.labels.contains(&name))
}

/// An integer histogram with fixed buckets, cheap enough to update for every message.
#[derive(Clone, Copy)]
pub struct Buckets {
    bounds: &'static [u64],
    /// One count per bound, followed by the overflow (`+Inf`) count. Any further elements are unused.
    counts: [u64; 12],
    sum: u64,
}

impl Buckets {
    /// Apache's buckets for message sizes, in bytes.
    pub const SIZES: Self = Self::of(&[1 << 10, 4 << 10, 512 << 10, 1 << 20, 2 << 20, 4 << 20]);
    /// Apache's buckets for request latencies, in microseconds.
    pub const REQUESTS: Self = Self::of(&[1000, 3000, 5000, 7000, 10_000, 100_000, 1_000_000, 2_000_000, 3_000_000]);
    /// Apache's buckets for the time until a transaction's commit, in milliseconds.
    pub const TRANSACTIONS: Self = Self::of(&[5, 60, 600, 3600, 43_200, 86_400]);
    /// Apache's buckets for the delays of timers, in seconds.
    pub const DELAYS: Self = Self::of(&[60, 600, 3600, 43_200, 86_400, 259_200]);
    /// The buckets for the stages of a send, in microseconds.
    pub const STAGES: Self = Self::of(&[10, 30, 100, 300, 1000, 3000, 10_000, 30_000, 100_000, 300_000, 1_000_000]);

    const fn of(bounds: &'static [u64]) -> Self {
        Buckets { bounds, counts: [0; 12], sum: 0 }
    }

    #[inline]
    pub fn record(&mut self, value: u64, times: u64) {
        self.counts[self.bounds.iter().take_while(|bound| value > **bound).count()] += times;
        self.sum += value * times;
    }

    /// Merges another histogram, which must have the same bounds.
    pub fn add(&mut self, other: &Self) {
        self.counts.iter_mut().zip(other.counts).for_each(|(count, more)| *count += more);
        self.sum += other.sum;
    }
}

/// The state of [`Buckets`] at a scrape.
#[derive(Clone, Serialize, Deserialize)]
struct Histogram {
    bounds: Cow<'static, [u64]>,
    counts: [u64; 12],
    sum: u64,
}

#[derive(Serialize, Deserialize)]
enum Value {
    Number(#[serde(with = "as_bits")] f64),
    /// A histogram, and the divisor that converts its values to the metric's unit.
    Buckets(Box<Histogram>, f64),
}

/// Serializes a number exactly. JSON has no infinity and no NaN.
mod as_bits {
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(number: &f64, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(number.to_bits())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<f64, D::Error> {
        u64::deserialize(deserializer).map(f64::from_bits)
    }
}

type Sample = (Arc<[Arc<str>]>, Value);

/// One server's samples. They can pass to another process of the same binary, after [`Metrics::add_report`].
#[derive(Default, Serialize, Deserialize)]
pub struct Metrics {
    node: [String; 3],
    samples: BTreeMap<Cow<'static, str>, Vec<Sample>>,
    /// By consumer group and topic.
    #[serde(skip)]
    backlogs: HashMap<(Arc<str>, Arc<str>), BacklogDetails>,
}

impl Metrics {
    pub fn of_node(cluster: &str, kind: &str, id: &str) -> Self {
        Metrics { node: [cluster, kind, id].map(str::to_owned), ..Metrics::default() }
    }

    /// Adds a sample for a metric that has no labels of its own.
    pub fn set(&mut self, metric: &Metric, value: f64) {
        self.add(metric, &[], value);
    }

    /// Adds a sample. `labels` holds the label values in the order of `metric.labels`, and may end early.
    pub fn add(&mut self, metric: &Metric, labels: &[&str], value: f64) {
        self.push(metric, labels.iter().copied().map(Arc::from).collect(), Value::Number(value));
    }

    pub fn add_histogram(&mut self, metric: &Metric, labels: &[&str], buckets: &Buckets, units: f64) {
        let histogram = Histogram { bounds: buckets.bounds.into(), counts: buckets.counts, sum: buckets.sum };
        self.push(metric, labels.iter().copied().map(Arc::from).collect(), Value::Buckets(Box::new(histogram), units));
    }

    fn push(&mut self, metric: &Metric, labels: Arc<[Arc<str>]>, value: Value) {
        assert!(labels.len() <= metric.labels.len(), "{}", metric.name);
        self.samples.entry(metric.name.into()).or_default().push((labels, value));
    }

    fn add_names_with_units(&mut self) {
        for (plain, with_unit, factor) in WITH_UNIT {
            let convert = |(labels, value): &Sample| match value {
                Value::Number(number) => (labels.clone(), Value::Number(number * factor)),
                Value::Buckets(buckets, units) => (labels.clone(), Value::Buckets(buckets.clone(), units / factor)),
            };
            if let Some(samples) = self.samples.get(plain.name) {
                let converted = samples.iter().map(convert).collect();
                self.samples.insert(with_unit.name.into(), converted);
            }
        }
    }

    /// Keeps the first `most` samples of each metric, and records how many were dropped.
    fn limit(&mut self, most: usize) {
        let dropped: usize = self.samples.values().map(|samples| samples.len().saturating_sub(most)).sum();
        self.samples.values_mut().for_each(|samples| samples.truncate(most));
        self.set(names::DROPPED, dropped as f64);
    }
}

/// Encodes the metrics of this process's servers as Prometheus text, with at most `series_max` series per metric and
/// server.
pub fn encode(mut servers: Vec<Metrics>, labels: &[(String, String)], series_max: usize) -> String {
    for metrics in &mut servers {
        metrics.limit(series_max);
        metrics.add_names_with_units();
    }
    let mut registry =
        Registry::with_labels(labels.iter().map(|(name, value)| (name.clone().into(), value.clone().into())));
    registry.register_collector(Box::new(Scrape(servers)));
    let mut text = String::new();
    prometheus_text::encode(&mut text, &registry).expect("a string takes any text");
    text
}

struct Scrape(Vec<Metrics>);

impl fmt::Debug for Scrape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Scrape")
    }
}

impl Collector for Scrape {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut labels: Vec<(&str, &str)> = Vec::new();
        for metric in
            names::ALL.iter().filter(|metric| self.0.iter().any(|server| server.samples.contains_key(metric.name)))
        {
            let kind = match metric.kind {
                Kind::Counter => MetricType::Counter,
                Kind::Gauge => MetricType::Gauge,
                Kind::Histogram => MetricType::Histogram,
            };
            // Strip `_total`, because the encoder appends it to counters.
            let mut family =
                encoder.encode_descriptor(metric.name.trim_end_matches("_total"), metric.help, None, kind)?;
            for server in &self.0 {
                for (values, value) in server.samples.get(metric.name).into_iter().flatten() {
                    labels.clear();
                    labels.extend(
                        NODE_LABELS
                            .into_iter()
                            .zip(server.node.iter().map(String::as_str))
                            .filter(|label| !label.1.is_empty()),
                    );
                    labels.extend(metric.labels.iter().copied().zip(values.iter().map(|value| &**value)));
                    let left_out = &metric.labels[values.len()..];
                    labels.extend(LABEL_DEFAULTS.into_iter().filter(|(name, _)| left_out.contains(name)));
                    let mut sample = family.encode_family(&labels)?;
                    match value {
                        Value::Number(number) if metric.kind == Kind::Counter => {
                            sample.encode_counter::<NoLabelSet, _, f64>(number, None)?
                        }
                        Value::Number(number) => sample.encode_gauge(number)?,
                        Value::Buckets(buckets, units) => {
                            let bounds =
                                buckets.bounds.iter().map(|bound| *bound as f64 / units).chain([f64::INFINITY]);
                            let sum = buckets.sum as f64 / units;
                            let count = buckets.counts.iter().sum();
                            sample.encode_histogram::<NoLabelSet>(
                                sum,
                                count,
                                &Vec::from_iter(bounds.zip(buckets.counts)),
                                None,
                            )?;
                        }
                    }
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_escaped_and_series_beyond_the_limit_are_counted() {
        let mut metrics = Metrics::of_node("", "broker", "b");
        for topic in &["a\"\n\\", "b", "c"] {
            metrics.add(names::COMMITS, &[topic], 7.0);
        }
        let text = encode(vec![metrics], &[("zone".to_owned(), "east".to_owned())], 1);
        let samples = Vec::from_iter(text.lines().filter(|line| !line.starts_with('#')));
        let node = r#"zone="east",node_type="broker",node_id="b""#;
        let commits = format!(r#"rocketmq_commit_messages_total{{{node},topic="a\"\n\\"}} 7.0"#);
        assert_eq!(samples, [commits, format!("uringmq_dropped_series{{{node}}} 2.0")]);
    }

    #[test]
    fn samples_are_the_same_in_another_process() {
        let mut metrics = Metrics::of_node("cluster", "broker", "b");
        metrics.add(names::COMMITS, &["t"], 0.1);
        metrics.set(names::LAG_AGE, f64::INFINITY);
        metrics.add_histogram(names::RPC_LATENCY, &["send"], &Buckets::REQUESTS, 1e3);
        let passed = serde_json::from_str(&serde_json::to_string(&metrics).unwrap()).unwrap();
        assert_eq!(encode(vec![passed], &[], 9), encode(vec![metrics], &[], 9));
    }

    #[test]
    fn a_bound_belongs_to_its_bucket() {
        let (mut buckets, mut metrics) = (Buckets::REQUESTS, Metrics::default());
        for micros in [1000, 1001, 9_000_000] {
            buckets.record(micros, 2);
        }
        metrics.add_histogram(names::MESSAGE_SIZE, &[], &buckets, 1000.0);
        let text = encode(vec![metrics], &[], 9);
        for line in [r#"{le="1"} 2"#, r#"{le="3"} 4"#, r#"{le="3000"} 4"#, r#"{le="+Inf"} 6"#, "_sum 18004.002"] {
            assert!(text.contains(line), "{line}: {text}");
        }
    }
}
