//! The calls that show the state of the cluster.
use super::form::Form;
use crate::cluster::health::{self, State};
use crate::cluster::settings::{new_group, new_topic};
use crate::cluster::{Cluster, Outcome, views};
use serde_json::{Value, json};
use uringmq_monitor::report::{Node, Scope};

pub(super) fn overview(cluster: &Cluster, _: &Form<'_>) -> Outcome<Value> {
    let reports = cluster.reports(&Scope::All)?;
    let (mut lags, mut nodes) = (views::lags(&reports, &Scope::All), cluster.nodes()?);
    let lag: u64 = lags.iter().filter_map(|row| row["lag"].as_u64()).sum();
    lags.retain(|row| row["lag"].as_u64() > Some(0));
    lags.truncate(10);
    nodes.extend(cluster.missing_brokers().into_iter().map(|broker| Node {
        cluster: broker.cluster,
        name: broker.name,
        id: broker.id,
        address: broker.address,
        unready: Some("missing".to_owned()),
        ..Node::default()
    }));
    let mut checks = health::check(cluster);
    checks.retain(|check| check.state != State::Ok);
    checks.sort_by_key(|check| check.state != State::Fail);
    Ok(json!({
        "brokers": Vec::from_iter(nodes.iter().map(views::node)),
        "inTotal": nodes.iter().map(|node| node.sent.messages).sum::<u64>(),
        "outTotal": nodes.iter().map(|node| node.delivered.messages).sum::<u64>(),
        "lag": lag,
        "lags": lags,
        "checks": checks,
    }))
}

pub(super) fn history(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let scope = form.get("group").map(|group| Scope::Group(group.to_owned()));
    let scope = scope.or_else(|| form.get("topic").map(|topic| Scope::Topic(topic.to_owned())));
    Ok(json!(cluster.history(&scope.unwrap_or(Scope::Node))?))
}

/// The settings of a topic or a group on the first broker that has it. For the name `*`, the defaults.
pub(super) fn settings(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let (kind, name) =
        form.get("group").map_or_else(|| Ok(("topic", form.need("topic")?)), |group| Outcome::Ok(("group", group)))?;
    if name == "*" {
        return Ok(if kind == "group" { json!(new_group("")) } else { json!(new_topic("")) });
    }
    for broker in cluster.leaders()? {
        let found = match kind {
            "group" => cluster.group_config(&broker.address, name)?,
            _ => cluster.topic_config(&broker.address, name)?.map(|config| json!(config)),
        };
        if let Some(config) = found {
            return Ok(config);
        }
    }
    Err(format!("{kind} {name} does not exist").into())
}
