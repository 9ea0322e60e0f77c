//! JSON views of a cluster for the console. Fields whose names end in `Time` are milliseconds since the epoch.
use super::rows::{self, GroupDetails};
use super::{Cluster, Outcome};
use serde_json::{Value, json};
use uringmq_monitor::report::{Node, Report, Scope};

pub(crate) fn topics(reports: &[Report]) -> Vec<Value> {
    rows::topics(reports).iter().map(|row| json!(row)).collect()
}

/// Returns a row for each group and topic, largest lag first. A system group is left out unless `scope` names it.
pub(crate) fn lags(reports: &[Report], scope: &Scope) -> Vec<Value> {
    rows::lags(reports, scope).iter().map(|row| json!(row)).collect()
}

pub(crate) fn node(node: &Node) -> Value {
    json!(rows::broker(node))
}

impl Cluster {
    /// Returns the status of every replica. If a replica cannot be queried, its `unready` field holds the error.
    pub fn nodes(&self) -> Outcome<Vec<Node>> {
        let node = |broker: super::Broker| match self.report(&broker, &Scope::Node) {
            // The report has the inside address, which a caller from outside cannot use.
            Ok(report) => Node { address: broker.address, ..report.node },
            Err(failure) => Node {
                cluster: broker.cluster,
                name: broker.name,
                id: broker.id,
                address: broker.address,
                unready: Some(failure.text),
                ..Node::default()
            },
        };
        Ok(self.brokers()?.into_iter().map(node).collect())
    }

    /// Returns a consumer group's queues and members, and the causes of its lag.
    pub(crate) fn group_view(&self, name: &str, topic: Option<&str>) -> Outcome<Value> {
        Ok(json!(self.diagnose(name, topic)?))
    }

    pub fn group_details(&self, name: &str, topic: Option<&str>) -> Outcome<GroupDetails> {
        let (mut reports, conflicts) = self.reports_with_conflicts(&Scope::Group(name.to_owned()))?;
        for report in &mut reports {
            report.subscriptions.retain(|row| topic.is_none_or(|topic| *row.topic == *topic));
        }
        rows::group_details(&reports, conflicts, name).ok_or_else(|| format!("group {name} does not exist").into())
    }

    /// Returns a topic's totals, its rates on each broker, and its groups' lags.
    pub(crate) fn topic_view(&self, name: &str) -> Outcome<Value> {
        let scope = Scope::Topic(name.to_owned());
        let mut reports = self.reports(&scope)?;
        let total = topics(&reports).pop().ok_or_else(|| format!("topic {name} does not exist"))?;
        // A group's POP retries of the topic belong in its one row.
        for row in reports.iter_mut().flat_map(|report| &mut report.subscriptions) {
            row.topic = name.into();
        }
        let broker = |report: &Report| {
            let topic = report.topics.first()?;
            Some(json!({
                "broker": report.node.name, "queues": topic.read_queues, "perm": topic.perm, "stored": topic.stored, "inRate": topic.put.rate,
                "history": topic.history,
                "diskBytes": topic.usage.map(|usage| usage.disk_bytes),
                "diskOldestTime": topic.usage.and_then(|usage| usage.disk_oldest_time),
            }))
        };
        Ok(
            json!({"total": total, "brokers": Vec::from_iter(reports.iter().filter_map(broker)), "groups": lags(&reports, &scope)}),
        )
    }
}
