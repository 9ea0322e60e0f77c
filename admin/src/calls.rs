//! The calls of the console's JSON API. They do what the subcommands of `uringmq admin` do, in steps short enough for
//! one HTTP request. Members whose names end in `Time` are ms since the epoch.
mod changes;
mod form;
mod messages;
mod status;

use crate::cluster::{Cluster, Outcome, views};
use form::Form;
use serde_json::{Value, json};
use std::collections::HashMap;
use uringmq_monitor::report::Scope;

#[derive(Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Access {
    /// Viewing names, settings and statistics.
    View,
    /// Reading messages.
    Read,
    /// Changing the cluster, which includes sending messages.
    Change,
}

pub struct Call(&'static str, Access, fn(&Cluster, &Form<'_>) -> Outcome<Value>);

const CALLS: &[Call] = &[
    Call("overview", Access::View, status::overview),
    Call("history", Access::View, status::history),
    Call("latency", Access::View, |cluster, _| Ok(json!(cluster.nodes()?))),
    Call("topics", Access::View, |cluster, _| Ok(views::topics(&cluster.reports(&Scope::All)?).into())),
    Call("topic", Access::View, |cluster, form| cluster.topic_view(form.need("name")?)),
    Call("groups", Access::View, |cluster, _| Ok(views::groups(&cluster.reports(&Scope::All)?).into())),
    Call("group", Access::View, |cluster, form| cluster.group_view(form.need("name")?, None)),
    Call("settings", Access::View, status::settings),
    Call("reset-preview", Access::View, |cluster, form| changes::reset(cluster, form, true)),
    Call("messages", Access::Read, messages::look_up),
    Call("search", Access::Read, messages::search),
    Call("body", Access::Read, messages::body),
    Call("export", Access::Read, messages::export),
    Call("trace", Access::Read, messages::trace),
    Call("waiting", Access::Read, messages::waiting),
    Call("dead-letters", Access::Read, messages::dead_letters),
    Call("redrive-preview", Access::Read, |cluster, form| changes::redrive(cluster, form, true)),
    Call("redrive", Access::Change, |cluster, form| changes::redrive(cluster, form, false)),
    Call("resend", Access::Change, |cluster, form| {
        cluster.resend(form.need("group")?, form.need("id")?, form.get("to") == Some("topic"))
    }),
    Call("recall", Access::Change, |cluster, form| Ok(json!(cluster.recall(form.need("topic")?, form.need("id")?)?))),
    Call("recheck", Access::Change, |cluster, form| Ok(json!(cluster.recheck(form.need("topic")?, form.need("id")?)?))),
    Call("reset", Access::Change, |cluster, form| changes::reset(cluster, form, false)),
    Call("save-topic", Access::Change, changes::save_topic),
    Call("save-group", Access::Change, changes::save_group),
    Call("send", Access::Change, changes::send),
    Call("import", Access::Change, changes::import),
];

impl Call {
    pub fn named(name: &str) -> Option<&'static Self> {
        CALLS.iter().find(|call| call.0 == name)
    }

    pub fn access(&self) -> Access {
        self.1
    }

    pub fn run(&self, cluster: &Cluster, fields: &HashMap<String, String>) -> Outcome<Value> {
        (self.2)(cluster, &Form(fields))
    }
}
