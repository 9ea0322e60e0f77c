//! The calls of the console's JSON API. They do what the subcommands of `uringmq admin` do, in steps short enough for
//! one HTTP request. Members whose names end in `Time` are ms since the epoch.
mod audit;
mod changes;
mod deletions;
mod editors;
mod form;
mod messages;
mod servers;
mod status;
mod topic_facts;
mod users;

use crate::cluster::{Broker, Cluster, Outcome, views};
use form::Form;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::HashMap;
use uringmq_monitor::report::Scope;
use uringmq_proto::codes::request;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Viewing names, settings and statistics.
    View,
    /// Reading messages.
    Read,
    /// Changing the cluster, which includes sending messages.
    Change,
    /// Viewing users, policies and the settings of brokers.
    Inspect,
}

pub struct Call(&'static str, Access, fn(&Cluster, &Form<'_>) -> Outcome<Value>);

const CALLS: &[Call] = &[
    Call("overview", Access::View, status::overview),
    Call("history", Access::View, status::history),
    Call("lag-history", Access::View, status::lag_history),
    Call("latency", Access::View, status::latency),
    Call("rights", Access::View, status::rights),
    Call("topics", Access::View, |cluster, _| Ok(views::topics(&cluster.reports(&Scope::All)?).into())),
    Call("topic", Access::View, |cluster, form| cluster.topic_view(form.need("name")?)),
    Call("groups", Access::View, status::groups),
    Call("group", Access::View, |cluster, form| cluster.group_view(form.need("name")?, None)),
    Call("settings", Access::View, status::settings),
    Call("reset-preview", Access::View, |cluster, form| changes::reset(cluster, form, true)),
    Call("clone-offsets-preview", Access::View, changes::preview_clone),
    Call("save-topic-preview", Access::View, |cluster, form| editors::topic(cluster, form, true)),
    Call("save-group-preview", Access::View, |cluster, form| editors::group(cluster, form, true)),
    Call("purge-preview", Access::View, deletions::preview_purge),
    Call("delete-topic-preview", Access::View, deletions::preview_topic),
    Call("delete-group-preview", Access::View, deletions::preview_group),
    Call("topic-storage", Access::View, topic_facts::storage),
    Call("controllers", Access::View, servers::controllers),
    Call("tier", Access::View, servers::tier),
    Call("broker-settings", Access::Inspect, servers::settings),
    Call("users", Access::Inspect, users::list),
    Call("audit", Access::Inspect, audit::search),
    Call("member", Access::Inspect, status::member),
    Call("producers", Access::Read, topic_facts::producers),
    Call("messages", Access::Read, messages::look_up),
    Call("search", Access::Read, messages::search),
    Call("body", Access::Read, messages::body),
    Call("export", Access::Read, messages::export),
    Call("trace", Access::Read, messages::trace),
    Call("waiting", Access::Read, messages::waiting),
    Call("dead-letters", Access::Read, messages::dead_letters),
    Call("redrive-preview", Access::Read, |cluster, form| changes::redrive(cluster, form, true)),
    Call("redrive", Access::Change, |cluster, form| changes::redrive(cluster, form, false)),
    Call("resend", Access::Change, changes::resend),
    Call("deliver", Access::Change, changes::deliver),
    Call("recall", Access::Change, |cluster, form| Ok(json!(cluster.recall(form.need("topic")?, form.need("id")?)?))),
    Call("recheck", Access::Change, |cluster, form| Ok(json!(cluster.recheck(form.need("topic")?, form.need("id")?)?))),
    Call("reset", Access::Change, |cluster, form| changes::reset(cluster, form, false)),
    Call("save-topic", Access::Change, |cluster, form| editors::topic(cluster, form, false)),
    Call("save-group", Access::Change, |cluster, form| editors::group(cluster, form, false)),
    Call("clone-offsets", Access::Change, changes::clone_offsets),
    Call("allow-reading", Access::Change, |cluster, form| {
        Ok(json!(cluster.allow_reading(form.need("group")?, form.need("topic")?)?))
    }),
    Call("purge", Access::Change, deletions::purge),
    Call("send", Access::Change, changes::send),
    Call("import", Access::Change, changes::import),
    Call("delete-topic", Access::Change, deletions::topic),
    Call("delete-group", Access::Change, deletions::group),
    Call("undelete", Access::Change, deletions::undelete),
    Call("save-broker-setting", Access::Change, servers::save_setting),
    Call("save-user", Access::Change, users::save),
    Call("delete-user", Access::Change, users::delete),
    Call("save-policy", Access::Change, users::save_policy),
    Call("delete-policy", Access::Change, users::delete_policy),
];

impl Call {
    pub fn named(name: &str) -> Option<&'static Self> {
        CALLS.iter().find(|call| call.0 == name)
    }

    pub fn access(&self) -> Access {
        self.1
    }

    pub fn run(&self, cluster: &Cluster, fields: &HashMap<String, String>) -> Outcome<Value> {
        let outcome = (self.2)(cluster, &Form(fields));
        audit::announce(cluster, self.0, &Form(fields), &outcome);
        outcome
    }
}

/// A part of a result, or `{"error": ...}` if it could not be read.
fn part(outcome: Outcome<impl Serialize>) -> Value {
    outcome.map_or_else(|failure| json!({"error": failure.text}), |value| json!(value))
}

/// Returns the field `cluster`, by default the cluster of the console's own broker.
fn cluster_name(cluster: &Cluster, form: &Form<'_>) -> Outcome<String> {
    let own = cluster.fallback.as_ref().map(|own| own.cluster.as_str());
    form.get("cluster").or(own).map_or_else(|| cluster.only_cluster(), |name| Ok(name.to_owned()))
}

/// Returns the holders of the field `topic`, or the one in the field `broker`.
fn holders(cluster: &Cluster, form: &Form<'_>) -> Outcome<Vec<(Broker, i32)>> {
    let topic = form.need("topic")?;
    match form.get("broker") {
        Some(name) => Ok(vec![cluster.holder(topic, None, name)?]),
        None => cluster.holders(topic, None),
    }
}

/// Returns the masters of a cluster, for a change that must not leave out a broker group.
fn all_masters(cluster: &Cluster, name: &str) -> Outcome<Vec<Broker>> {
    // Without a NameServer, the list would hold only the console's own broker.
    cluster.ask_namesrv(request::GET_BROKER_CLUSTER_INFO, &[])?;
    let masters = cluster.masters_of(Some(name))?;
    if masters.is_empty() || cluster.is_partial.get() {
        return Err(format!("this needs a master in every broker group of cluster {name}").into());
    }
    Ok(masters)
}
