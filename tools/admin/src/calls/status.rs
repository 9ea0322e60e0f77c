//! The calls that show the state of the cluster.
use super::form::Form;
use crate::cluster::health::{self, Check, State};
use crate::cluster::history::Period;
use crate::cluster::settings::{new_group, new_topic};
use crate::cluster::{Cluster, Outcome, none_if_code, rows, views};
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::time::{Duration, Instant};
use uringmq_monitor::report::{Node, Report, Scope};
use uringmq_proto::codes::response::NO_PERMISSION;

/// The time that one call may spend on counting pending dead letters, which takes several requests for each group.
const COUNTING_MAX: Duration = Duration::from_secs(3);

fn sees_cluster(cluster: &Cluster) -> Outcome<bool> {
    Ok(none_if_code(NO_PERMISSION, cluster.require_inspect())?.is_some())
}

/// Tells the page which tabs to offer. Each call is still authorized by the brokers.
pub(super) fn rights(cluster: &Cluster, _: &Form<'_>) -> Outcome<Value> {
    Ok(json!({"cluster": sees_cluster(cluster)?}))
}

pub(super) fn latency(cluster: &Cluster, _: &Form<'_>) -> Outcome<Value> {
    cluster.require_inspect()?;
    Ok(json!(cluster.nodes()?))
}

/// Lists all groups, or the one in the field `group`. `notRedriven` is null where it could not be counted.
pub(super) fn groups(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let mut groups = rows::groups(&cluster.reports(&Scope::All)?);
    groups.retain(|row| form.get("group").is_none_or(|name| name == row.group));
    Ok(with_pending_letters(cluster, &groups).into())
}

/// Asks the member in the field `client` for its state.
pub(super) fn member(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let group = form.need("group")?;
    let (address, _) = cluster.members(group, None)?;
    cluster.member_state(&address, group, form.need("client")?, form.flag("stacks")? == Some(true))
}

fn with_pending_letters(cluster: &Cluster, groups: &[rows::GroupRow]) -> Vec<Value> {
    let begun = Instant::now();
    let view = |row: &rows::GroupRow| {
        let pending = match row.dead_letters {
            0 => Some(0),
            _ if begun.elapsed() > COUNTING_MAX => None,
            _ => cluster.pending_dead_letters(&row.group).ok(),
        };
        let mut view = json!(row);
        view["notRedriven"] = json!(pending);
        view
    };
    groups.iter().map(view).collect()
}

/// The groups that have no members, or dead letters that may be pending. Those with the most dead letters come first.
fn unattended(cluster: &Cluster, reports: &[Report]) -> Vec<Value> {
    let mut groups = rows::groups(reports);
    groups.retain(|row| !row.system && (row.members == 0 || row.dead_letters > 0));
    groups.sort_by_key(|row| Reverse((row.dead_letters, row.lag)));
    let mut views = with_pending_letters(cluster, &groups);
    views.retain(|view| view["members"] == 0 || view["notRedriven"] != 0);
    views
}

fn with_host(check: &Check) -> Value {
    let mut view = json!(check);
    view["host"] = json!(check.host());
    view
}

pub(super) fn overview(cluster: &Cluster, _: &Form<'_>) -> Outcome<Value> {
    let reports = cluster.reports(&Scope::All)?;
    let mut lags = views::lags(&reports, &Scope::All);
    let lag: u64 = lags.iter().filter_map(|row| row["lag"].as_u64()).sum();
    lags.retain(|row| row["lag"].as_u64() > Some(0));
    let unattended = unattended(cluster, &reports);
    if !sees_cluster(cluster)? {
        return Ok(
            json!({"brokers": [], "lag": lag, "lags": lags, "unattended": unattended, "checks": [], "restricted": true}),
        );
    }
    let mut nodes = cluster.nodes()?;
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
        "unattended": unattended,
        "checks": Vec::from_iter(checks.iter().map(with_host)),
    }))
}

pub(super) fn history(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let period = form.parsed("period", Period::NAMES, Period::named)?.unwrap_or(Period::Hour);
    let scope = form.get("group").map(|group| Scope::Group(group.to_owned()));
    let scope = scope.or_else(|| form.get("topic").map(|topic| Scope::Topic(topic.to_owned())));
    Ok(json!(cluster.history(&scope.unwrap_or(Scope::Node), period)?))
}

pub(super) fn lag_history(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    Ok(json!(cluster.lag_history(form.need("group")?)?))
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
