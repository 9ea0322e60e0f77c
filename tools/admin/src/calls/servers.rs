//! The calls for a broker's settings, the controllers and tiered storage.
use super::form::Form;
use super::part;
use crate::cluster::replicas::replica_rows;
use crate::cluster::{Broker, Cluster, Outcome, agreement, changes, none_if_code};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use uringmq_broker_rules::config::GROUP_KEYS;
use uringmq_config::settings::security::{is_secret, shown};
use uringmq_proto::codes::{request, response};

/// The suffixes of the lines that describe a key in the response to `GET_BROKER_CONFIG`.
const DETAILS: [&str; 4] = ["source", "change", "values", "description"];

/// Returns the broker in the field `address`. It must be registered, so that a caller cannot make the console connect
/// to any other address.
fn addressed(cluster: &Cluster, form: &Form<'_>) -> Outcome<Broker> {
    let address = form.need("address")?;
    let found = cluster.brokers()?.into_iter().find(|broker| broker.address == address);
    found.ok_or_else(|| format!("no broker is registered at {address}").into())
}

pub(super) fn settings(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let broker = addressed(cluster, form)?;
    let fields = [("withSources", true.into()), ("withDescriptions", true.into())];
    let config = cluster.server_config(&broker.address, request::GET_BROKER_CONFIG, &fields)?;
    let is_detail =
        |key: &str| key.rsplit_once('.').is_some_and(|(of, end)| DETAILS.contains(&end) && config.contains_key(of));
    let rows = config.iter().filter(|(key, _)| !is_detail(key)).map(|(key, value)| {
        // Apache's broker returns its secrets.
        let masked = shown(key, value);
        let mut row = json!({"key": key, "value": masked, "isSecret": is_secret(key) || masked != value});
        row["isOfHost"] = agreement::is_of_host(key).into();
        for detail in DETAILS {
            row[detail] = json!(config.get(&format!("{key}.{detail}")));
        }
        row
    });
    Ok(json!({"broker": broker.name, "cluster": broker.cluster, "id": broker.id, "settings": Vec::from_iter(rows)}))
}

/// Sets one key on a broker or, by the field `scope`, on all replicas of its `group` or `cluster`, masters first.
pub(super) fn save_setting(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let broker = addressed(cluster, form)?;
    let key = form.need("key")?;
    // An empty value is valid here.
    let value = form.0.get("value").ok_or("the field value is missing")?;
    let mut brokers = cluster.brokers_of(Some(&broker.cluster))?;
    let mut missing = cluster.missing_brokers();
    match form.get("scope").unwrap_or("broker") {
        "broker" => {
            brokers.retain(|other| *other == broker);
            missing.clear();
        }
        "group" => {
            brokers.retain(|other| other.name == broker.name);
            missing.retain(|other| other.name == broker.name);
        }
        "cluster" => missing.retain(|other| other.cluster == broker.cluster),
        other => return Err(format!("the field scope is '{other}'; expected broker, group or cluster").into()),
    }
    // A replica takes a setting of the group from its master when it returns.
    if !GROUP_KEYS.contains_key(key) {
        for other in missing {
            cluster.warn(format!("{} is down, and keeps its value; repeat this once it is back", other.address));
        }
    }
    Ok(json!(changes::each(&brokers, |address| cluster.set_config(
        address,
        request::UPDATE_BROKER_CONFIG,
        key,
        value
    ))?))
}

/// Returns each group of controllers as a broker finds it, since controllers do not know the brokers' users.
pub(super) fn controllers(cluster: &Cluster, _: &Form<'_>) -> Outcome<Value> {
    cluster.require_inspect()?;
    let mut listed = BTreeSet::new();
    let mut rows = Vec::new();
    for broker in cluster.leaders()? {
        if listed.contains(&broker.name) {
            continue;
        }
        let found = cluster.probe_servers(&broker).map(|probed| {
            listed.extend(probed.groups.keys().cloned());
            let members = probed.controllers.iter().map(|it| json!({"address": it.address, "problem": it.problem}));
            json!({"members": Vec::from_iter(members), "leader": probed.leader, "replicas": replica_rows(&probed.groups)})
        });
        rows.push(json!({"broker": broker.name, "controllers": part(found)}));
    }
    Ok(rows.into())
}

pub(super) fn tier(cluster: &Cluster, _: &Form<'_>) -> Outcome<Value> {
    cluster.require_inspect()?;
    let rows = cluster.brokers()?.into_iter().map(|broker| {
        let status = none_if_code(response::REQUEST_CODE_NOT_SUPPORTED, cluster.tier_status(&broker.address));
        json!({"broker": broker.name, "address": broker.address, "tier": part(status.map(Option::unwrap_or_default))})
    });
    Ok(rows.collect())
}
