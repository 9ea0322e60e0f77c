//! The message rates and lags of the recent past, for the console's charts.
//!
//! A master keeps *series* of rates under Apache's names: `PUT` counts sends, `GET` deliveries, and `SNDBCK` the
//! deliveries that consumers have failed. A chart has up to two lines, and each is the sum of series from all masters.
pub(super) mod past;
mod steps;

pub(crate) use steps::Period;

use super::{Broker, Cluster, Outcome, none_if_code, number};
use crate::time::now_ms;
use steps::{Steps, sum};
use uringmq_monitor::report::{Scope, Subscription};
use uringmq_proto::body::on_call::{GROUP_LAG, TOPIC_RESENDS};
use uringmq_proto::codes::{request, response};
use uringmq_proto::headers::admin::ViewBrokerStats;
use uringmq_proto::names;
use uringmq_security::signature::Credentials;

/// The most pairs of a topic and a group that count on one broker. Each costs a request.
const PAIRS_MAX: usize = 50;

impl Cluster {
    /// The messages that were sent and delivered per second, or for a group, delivered and failed.
    pub(crate) fn history(&self, scope: &Scope, period: Period) -> Outcome<Steps> {
        self.chart(&format!("{scope:?}"), period, |master| self.rates_on(master, scope, period))
    }

    /// A group's lag in the last hour, as the first line.
    pub(crate) fn lag_history(&self, group: &str) -> Outcome<Steps> {
        let of_master = |master: &Broker| {
            let lag = |key: &str| Ok(steps::of_samples(&self.lists(master, GROUP_LAG, key)?.concat()));
            if let Some(whole) = none_if_code(response::NO_PERMISSION, lag(group))? {
                return Ok(whole);
            }
            // Without a right on the cluster, a user gets the lag on each topic that it may see.
            let pairs = self.busiest_pairs(master, &Scope::Group(group.to_owned()))?;
            let parts = pairs.iter().map(|row| lag(&format!("{}@{}", row.topic, row.group)));
            Ok(sum(&parts.collect::<Outcome<Vec<_>>>()?))
        };
        self.chart(&format!("{GROUP_LAG}{group}"), Period::Hour, of_master)
    }

    /// The resends to a topic that the broker has not stored since its start. `None` if it does not count them.
    pub(crate) fn dropped_resends(&self, broker: &Broker, topic: &str) -> Option<i64> {
        let header = ViewBrokerStats { stats_name: TOPIC_RESENDS, stats_key: topic };
        number(&self.ok(&broker.address, request::GET_TRAFFIC_HISTORY, &header.ext(), b"").ok()?, "total").ok()
    }

    /// Adds up the parts of all broker groups. One whose master does not respond contributes what is remembered of it.
    fn chart(&self, name: &str, period: Period, of_master: impl Fn(&Broker) -> Outcome<Steps>) -> Outcome<Steps> {
        let user = self.credentials.as_ref().map_or("", Credentials::name);
        let leaders = self.leaders()?;
        let (mut parts, mut refusals) = (Vec::new(), 0);
        for leader in &leaders {
            // A slave counts no sends.
            let present = if leader.is_master() { of_master(leader) } else { Err("it has no master".into()) };
            let present = match present {
                Ok(present) => present,
                Err(failure) => {
                    let is_refused = failure.code == Some(response::NO_PERMISSION);
                    refusals += usize::from(is_refused);
                    if refusals == leaders.len() {
                        return Err(failure);
                    }
                    self.warn(format!("the charts lack the figures of broker {}: {}", leader.name, failure.text));
                    if is_refused {
                        continue;
                    }
                    Steps::new()
                }
            };
            // Users may see different parts of a chart.
            let key = ([user, &leader.name, name].map(str::to_owned), period);
            parts.push(self.past_charts.complete(key, present, now_ms()));
        }
        Ok(sum(&parts))
    }

    fn rates_on(&self, master: &Broker, scope: &Scope, period: Period) -> Outcome<Steps> {
        let mut series = Vec::new();
        let mut add = |line: usize, name: &str, key: &str| {
            self.lists(master, name, key).map(|lists| series.push(steps::of_rates(&lists, period, line)))
        };
        if matches!(scope, Scope::Node | Scope::All) {
            add(0, "BROKER_PUT_NUMS", &master.cluster)?;
            add(1, "BROKER_GET_NUMS", &master.cluster)?;
            return Ok(sum(&series));
        }
        for row in self.busiest_pairs(master, scope)? {
            let key = format!("{}@{}", row.topic, row.group);
            match scope {
                Scope::Group(_) => {
                    add(0, "GROUP_GET_NUMS", &key)?;
                    add(1, "SNDBCK_PUT_NUMS", &key)?;
                }
                _ if row.topic.starts_with(names::RETRY_PREFIX) && !scope.has_topic(&row.topic) => {}
                _ => add(1, "GROUP_GET_NUMS", &key)?,
            }
        }
        if let Scope::Topic(topic) = scope {
            add(0, "TOPIC_PUT_NUMS", topic)?;
        }
        Ok(sum(&series))
    }

    fn busiest_pairs(&self, master: &Broker, scope: &Scope) -> Outcome<Vec<Subscription>> {
        let mut pairs = self.visible_report(master, scope)?.subscriptions;
        pairs.sort_by_key(|row| std::cmp::Reverse((row.got.day, row.lag)));
        if pairs.get(PAIRS_MAX).is_some_and(|row| row.got.day > 0 || row.lag > Some(0)) {
            self.warn(format!("the chart has only the {PAIRS_MAX} busiest subscriptions"));
        }
        pairs.truncate(PAIRS_MAX);
        Ok(pairs)
    }

    /// One series as the broker sends it.
    fn lists(&self, broker: &Broker, stats_name: &str, stats_key: &str) -> Outcome<Vec<Vec<(i64, f64)>>> {
        self.get(&broker.address, request::GET_TRAFFIC_HISTORY, &ViewBrokerStats { stats_name, stats_key }.ext())
    }
}
