//! The message rates and lags of the last hour, for the console's charts.
//!
//! A broker keeps *series* of rates under Apache's names: `PUT` counts sends, `GET` deliveries, and `SNDBCK` the
//! deliveries that consumers have failed. A chart has two lines, and each is the sum of series from all brokers.
pub(super) mod past;

use super::{Broker, Cluster, Outcome, none_if_code, number};
use std::collections::BTreeSet;
use uringmq_monitor::report::Scope;
use uringmq_proto::body::on_call::{GROUP_LAG, TOPIC_RESENDS};
use uringmq_proto::codes::{request, response};
use uringmq_proto::headers::admin::ViewBrokerStats;
use uringmq_proto::names;

/// The maximum number of (topic, group) pairs per broker in a history. Each pair costs a request, so only the busiest
/// are included.
const PAIRS_MAX: usize = 50;

/// A step that starts at most this long after a point of the chart still counts for that point.
const STEP_TOLERANCE_MS: i64 = 1000;

/// One series, as `(start in ms, value)`, oldest first. The value is in messages per second, or is a lag.
type Steps = Vec<(i64, f64)>;

/// The brokers' series have different timestamps, so all are sampled at those of the longest one.
fn times_of<'s>(all: impl Iterator<Item = &'s Steps>) -> BTreeSet<i64> {
    all.max_by_key(|steps| steps.len()).into_iter().flatten().map(|step| step.0).collect()
}

/// The points of two lines, from each broker's series for them. They cover the time that all brokers with a series
/// remember: before that, a sum would lack one broker's traffic.
fn points_of(brokers: &[[Vec<Steps>; 2]]) -> Vec<(i64, f64, f64)> {
    let begins = |lines: &[Vec<Steps>; 2]| lines.iter().flatten().filter_map(|steps| Some(steps.first()?.0)).min();
    let known_from = brokers.iter().filter_map(begins).max().unwrap_or_default();
    let times = times_of(brokers.iter().flatten().flatten()).into_iter();
    let sum = |line: usize, ms| brokers.iter().map(|lines| sum_at(&lines[line], ms)).sum();
    times.filter(|ms| ms + STEP_TOLERANCE_MS >= known_from).map(|ms| (ms, sum(0, ms), sum(1, ms))).collect()
}

/// Adds up the values that the series have at the time `ms`.
fn sum_at(all: &[Steps], ms: i64) -> f64 {
    all.iter().filter_map(|steps| steps.iter().rfind(|step| step.0 <= ms + STEP_TOLERANCE_MS)).map(|step| step.1).sum()
}

impl Cluster {
    /// Returns chart points as (time in ms, rate, rate). The two rates are messages sent and delivered per second, or
    /// for a group, messages delivered and failed.
    pub(crate) fn history(&self, scope: &Scope) -> Outcome<Vec<(i64, f64, f64)>> {
        let mut series = Vec::new();
        let brokers = self.leaders()?;
        let mut refusals = 0;
        for broker in &brokers {
            let Err(failure) = self.add_history(broker, scope, series.push_mut(Default::default())) else { continue };
            // A user whom every broker refuses gets the error, and not an empty chart.
            refusals += usize::from(failure.code == Some(response::NO_PERMISSION));
            if refusals == brokers.len() {
                return Err(failure);
            }
            self.warn(format!("the history omits broker {}: {}", broker.name, failure.text));
        }
        Ok(points_of(&series))
    }

    /// Returns chart points of a group's lag, for the time that all brokers remember.
    pub(crate) fn lag_history(&self, group: &str) -> Outcome<Steps> {
        let mut all = Vec::new();
        for broker in self.leaders()? {
            all.push(self.steps(&broker, GROUP_LAG, group)?);
        }
        // A broker without samples, such as Apache's, makes the sum unknown at all times.
        let known_from =
            all.iter().map(|steps| steps.first().map_or(i64::MAX, |step| step.0)).max().unwrap_or_default();
        let times = times_of(all.iter()).into_iter().filter(|ms| *ms >= known_from);
        Ok(times.map(|ms| (ms, sum_at(&all, ms))).collect())
    }

    /// The resends to a topic that the broker has not stored since its start. `None` if it does not count them.
    pub(crate) fn dropped_resends(&self, broker: &Broker, topic: &str) -> Option<i64> {
        let header = ViewBrokerStats { stats_name: TOPIC_RESENDS, stats_key: topic };
        number(&self.ok(&broker.address, request::GET_TRAFFIC_HISTORY, &header.ext(), b"").ok()?, "total").ok()
    }

    /// Adds one broker's series to the two lines that [`Cluster::history`] describes.
    fn add_history(&self, broker: &Broker, scope: &Scope, [first, second]: &mut [Vec<Steps>; 2]) -> Outcome<()> {
        let steps = |name, key: &str| self.steps(broker, name, key);
        if matches!(scope, Scope::Node | Scope::All) {
            first.push(steps("BROKER_PUT_NUMS", &broker.cluster)?);
            second.push(steps("BROKER_GET_NUMS", &broker.cluster)?);
            return Ok(());
        }
        let mut pairs = self.visible_report(broker, scope)?.subscriptions;
        pairs.sort_by_key(|row| std::cmp::Reverse(row.got.day));
        for row in pairs.iter().take(PAIRS_MAX) {
            let key = format!("{}@{}", row.topic, row.group);
            match scope {
                Scope::Group(_) => {
                    first.push(steps("GROUP_GET_NUMS", &key)?);
                    second.push(steps("SNDBCK_PUT_NUMS", &key)?);
                }
                _ if row.topic.starts_with(names::RETRY_PREFIX) && !scope.has_topic(&row.topic) => {}
                _ => second.push(steps("GROUP_GET_NUMS", &key)?),
            }
        }
        if let Scope::Topic(topic) = scope {
            first.push(steps("TOPIC_PUT_NUMS", topic)?);
        }
        Ok(())
    }

    /// Fetches one statistics series for the last hour, at a finer resolution for the last minute. The series is empty
    /// for the Apache broker, which does not support the request.
    fn steps(&self, broker: &Broker, stats_name: &str, stats_key: &str) -> Outcome<Steps> {
        let asked = self.get::<Vec<Steps>>(
            &broker.address,
            request::GET_TRAFFIC_HISTORY,
            &ViewBrokerStats { stats_name, stats_key }.ext(),
        );
        let mut windows = none_if_code(response::REQUEST_CODE_NOT_SUPPORTED, asked)?.unwrap_or_default().into_iter();
        let (minute, hour) = (windows.next().unwrap_or_default(), windows.next().unwrap_or_default());
        let minute_ms = minute.first().map_or(i64::MAX, |step| step.0);
        let present = hour.into_iter().filter(|step| step.0 < minute_ms).chain(minute).collect();
        Ok(self.past_charts.complete([&broker.name, stats_name, stats_key], present))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chart_begins_where_every_broker_with_a_series_knows_its_traffic() {
        let sends = |seconds: &[i64], rate| [vec![seconds.iter().map(|s| (s * 1000, rate)).collect()], Vec::new()];
        let (old, new_master, without_topic) = (sends(&[0, 10, 20, 30], 1.0), sends(&[15, 25], 18.0), sends(&[], 0.0));
        assert_eq!(points_of(&[old.clone(), without_topic]).len(), 4);
        assert_eq!(points_of(&[old, new_master]), [(20_000, 19.0, 0.0), (30_000, 19.0, 0.0)]);
    }
}
