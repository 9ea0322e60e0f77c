//! The calls that delete a topic or a group from one cluster, or purge a topic, their previews, and the one that brings
//! a topic back.
use super::form::Form;
use super::{all_masters, cluster_name};
use crate::cluster::deletion::topics_of_group;
use crate::cluster::{Broker, Cluster, Outcome};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use uringmq_proto::codes::response;
use uringmq_proto::headers::admin::UndeleteTopic;

/// Whether any master has a topic or a group, by its `settings` there. `None` if one does not say.
fn exists<T>(masters: &[Broker], settings: impl Fn(&str) -> Outcome<Option<T>>) -> Option<bool> {
    let found = Vec::from_iter(masters.iter().map(|master| settings(&master.address).ok().map(|it| it.is_some())));
    if found.contains(&Some(true)) { Some(true) } else { found.into_iter().all(|it| it.is_some()).then_some(false) }
}

pub(super) fn preview_topic(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let topic = form.need("name")?;
    let name = cluster_name(cluster, form)?;
    let masters = all_masters(cluster, &name)?;
    if exists(&masters, |address| cluster.topic_config(address, topic)) == Some(false) {
        return Err(format!("topic {topic} is on no broker of cluster {name}").into());
    }
    Ok(json!({"cluster": name, "loss": cluster.topic_loss(&masters, topic)}))
}

pub(super) fn preview_group(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let group = form.need("name")?;
    let name = cluster_name(cluster, form)?;
    let masters = all_masters(cluster, &name)?;
    if exists(&masters, |address| cluster.group_config(address, group)) == Some(false) {
        return Err(format!("group {group} is on no broker of cluster {name}").into());
    }
    let members = cluster.group_details(group, None).ok().map(|details| details.members.len());
    Ok(json!({"cluster": name, "loss": cluster.group_loss(&masters, group), "members": members}))
}

pub(super) fn topic(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let topic = form.need("name")?;
    let name = cluster_name(cluster, form)?;
    let masters = all_masters(cluster, &name)?;
    let existed = exists(&masters, |address| cluster.topic_config(address, topic));
    let done = cluster.delete_topic(&masters, topic)?;
    Ok(json!({"done": done, "existed": existed, "left": Vec::from_iter(delete_routes(cluster, &name, topic))}))
}

/// Deletes a group with its offsets, retries and dead letters. `left` lists what could not be deleted after the group.
pub(super) fn group(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let group = form.need("name")?;
    let name = cluster_name(cluster, form)?;
    let masters = all_masters(cluster, &name)?;
    let existed = exists(&masters, |address| cluster.group_config(address, group));
    let done = cluster.delete_group(&masters, group, true)?;
    let left = topics_of_group(group).into_iter().filter_map(|topic| match cluster.delete_topic(&masters, &topic) {
        Ok(_) => delete_routes(cluster, &name, &topic),
        Err(failure) => Some(json!({"topic": topic, "isRoute": false, "error": failure.text})),
    });
    Ok(json!({"done": done, "existed": existed, "left": Vec::from_iter(left)}))
}

/// Counts the messages that were stored before the field `before`, or all. The result's `ends` is for [`purge`].
pub(super) fn preview_purge(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let before_ms = form.time("before")?.map(|ms| ms.max(0));
    let planned = cluster.plan_purge(form.need("topic")?, &cluster_name(cluster, form)?, before_ms)?;
    let ends = BTreeMap::from_iter(planned.iter().map(|plan| (&plan.master.name, plan.log_offset)));
    let may_have_more_retries = planned.iter().any(|plan| plan.may_have_more_retries);
    Ok(
        json!({"brokers": planned, "beforeTime": before_ms, "ends": json!(ends).to_string(), "mayHaveMoreRetries": may_have_more_retries}),
    )
}

pub(super) fn purge(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let ends =
        form.parsed("ends", "that of the preview", |text| serde_json::from_str::<BTreeMap<String, i64>>(text).ok())?;
    let with_master = |(name, end): (String, i64)| Ok((cluster.master_named(&name)?, end));
    let ends = ends.ok_or("the field ends is missing")?.into_iter().map(with_master).collect::<Outcome<Vec<_>>>()?;
    Ok(json!(cluster.purge(form.need("topic")?, &ends)?))
}

/// Brings a topic back on the broker group in the field `broker`. Returns the number of its messages.
pub(super) fn undelete(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let (topic, name) = (form.need("topic")?, form.need("broker")?);
    let deletion = form.parsed("deletion", "a number from tier status", |text| text.parse().ok())?;
    let messages = cluster.undelete_topic(&cluster.master_named(name)?, &UndeleteTopic { topic, deletion })?;
    Ok(messages.ok_or_else(|| format!("nothing of topic {topic} is within a grace period"))?.into())
}

/// Describes the route if it may remain. That failure must not read as if the messages were still there.
fn delete_routes(cluster: &Cluster, cluster_name: &str, topic: &str) -> Option<Value> {
    let failure = cluster.delete_routes(cluster_name, topic).err()?;
    let has_no_route = cluster.route(topic).is_err_and(|failure| failure.code == Some(response::TOPIC_NOT_EXIST));
    let is_harmless = failure.code.is_some() && has_no_route;
    (!is_harmless).then(|| json!({"topic": topic, "isRoute": true, "error": failure.text}))
}
