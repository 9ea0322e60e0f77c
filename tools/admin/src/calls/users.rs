//! The calls for users and policies. No result contains a password.
use super::form::Form;
use super::{all_masters, cluster_name};
use crate::cluster::users::{Change, Entries, UserBody};
use crate::cluster::{Broker, Cluster, Outcome};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use uringmq_proto::codes::request;

/// Each broker group has its own users. Equal rows are merged, and `brokers` names the groups that have them.
#[derive(Serialize)]
struct Merged {
    #[serde(flatten)]
    row: Value,
    brokers: Vec<String>,
}

fn merge(all: &mut BTreeMap<String, Merged>, broker: &Broker, rows: &[impl Serialize]) {
    for row in rows.iter().map(|row| json!(row)) {
        all.entry(row.to_string()).or_insert(Merged { row, brokers: Vec::new() }).brokers.push(broker.name.clone());
    }
}

pub(super) fn list(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let name = cluster_name(cluster, form)?;
    let mut users = BTreeMap::new();
    let mut entries = BTreeMap::new();
    let mut brokers = Vec::new();
    let mut failures = Vec::new();
    for master in cluster.masters_of(Some(&name))? {
        let at = &master.address;
        let read = || {
            Outcome::Ok((
                cluster.list_users(at, None)?,
                cluster.list_entries(at, None, None)?,
                cluster.broker_config(at)?,
            ))
        };
        match read() {
            Ok((its_users, its_entries, config)) => {
                merge(&mut users, &master, &its_users);
                merge(&mut entries, &master, &its_entries);
                let keys = ["authenticationEnabled", "authorizationEnabled"];
                let off = keys.into_iter().find(|key| config.get(*key).is_none_or(|value| value != "true"));
                brokers.push(json!({"name": master.name, "disabledKey": off}));
            }
            Err(failure) => failures.push(failure),
        }
    }
    if brokers.is_empty() {
        return Err(failures.pop().unwrap_or_else(|| format!("no master was found for {name}").into()));
    }
    for failure in failures {
        cluster.warn_of_unseen(failure.text);
    }
    Ok(json!({
        "cluster": name,
        "brokers": brokers,
        "users": Vec::from_iter(users.values()),
        "entries": Vec::from_iter(entries.values()),
    }))
}

/// Changes the broker groups in the field `brokers`, one on each line, or else all groups of the cluster.
fn apply(cluster: &Cluster, form: &Form<'_>, change: &Change<'_>) -> Outcome<Value> {
    let name = cluster_name(cluster, form)?;
    let mut replicas = cluster.brokers_of(Some(&name))?;
    let master_of = |group: &str| {
        let found = replicas.iter().find(|broker| broker.name == group && broker.is_master());
        found.cloned().ok_or_else(|| format!("no master was found for {group}"))
    };
    let masters = match form.get("brokers") {
        Some(groups) => groups.lines().map(master_of).collect::<Result<Vec<_>, _>>()?,
        None => all_masters(cluster, &name)?,
    };
    replicas.retain(|replica| masters.iter().any(|master| master.name == replica.name));
    Ok(json!(cluster.change_users(masters, replicas, change)?))
}

/// Creates a user if the field `create` is true. Otherwise, what is not in the form keeps its value.
pub(super) fn save(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let user = UserBody {
        username: form.need("name")?,
        password: form.get("password"),
        user_type: form.get("userType"),
        user_status: form.get("userStatus"),
    };
    let code = if form.flag("create")? == Some(true) { request::AUTH_CREATE_USER } else { request::AUTH_UPDATE_USER };
    apply(cluster, form, &Change::put_user(code, &user)?)
}

pub(super) fn delete(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    apply(cluster, form, &Change::delete_user(form.need("name")?))
}

pub(super) fn save_policy(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let entries = Entries {
        subject: form.need("subject")?,
        policy_type: form.get("policyType"),
        resources: form.need("resources")?,
        actions: form.need("actions")?,
        source_ips: form.get("sourceIp"),
        decision: form.need("decision")?,
    };
    apply(cluster, form, &Change::put_entries(request::AUTH_CREATE_ACL, &entries)?)
}

pub(super) fn delete_policy(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let resource = form.need("resource")?;
    apply(cluster, form, &Change::delete_entries(form.need("subject")?, form.get("policyType"), Some(resource))?)
}
