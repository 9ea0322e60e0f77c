//! The calls that delete a topic or a group from one cluster, their previews, and the one that brings a topic back.
use super::form::Form;
use super::{all_masters, cluster_name};
use crate::cluster::deletion::topics_of_group;
use crate::cluster::{Cluster, Outcome};
use serde_json::{Value, json};
use uringmq_proto::codes::response;
use uringmq_proto::headers::admin::UndeleteTopic;

pub(super) fn preview_topic(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let topic = form.need("name")?;
    let name = cluster_name(cluster, form)?;
    let masters = all_masters(cluster, &name)?;
    if masters.iter().all(|master| matches!(cluster.topic_config(&master.address, topic), Ok(None))) {
        return Err(format!("topic {topic} is on no broker of cluster {name}").into());
    }
    Ok(json!({"cluster": name, "loss": cluster.topic_loss(&masters, topic)}))
}

pub(super) fn preview_group(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let group = form.need("name")?;
    let name = cluster_name(cluster, form)?;
    let masters = all_masters(cluster, &name)?;
    if masters.iter().all(|master| matches!(cluster.group_config(&master.address, group), Ok(None))) {
        return Err(format!("group {group} is on no broker of cluster {name}").into());
    }
    let members = cluster.group_details(group, None).ok().map(|details| details.members.len());
    Ok(json!({"cluster": name, "loss": cluster.group_loss(&masters, group), "members": members}))
}

pub(super) fn topic(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let topic = form.need("name")?;
    let name = cluster_name(cluster, form)?;
    let done = cluster.delete_topic(&all_masters(cluster, &name)?, topic)?;
    Ok(json!({"done": done, "left": Vec::from_iter(delete_routes(cluster, &name, topic))}))
}

/// Deletes a group with its offsets, retries and dead letters. `left` lists what could not be deleted after the group.
pub(super) fn group(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let group = form.need("name")?;
    let name = cluster_name(cluster, form)?;
    let masters = all_masters(cluster, &name)?;
    let done = cluster.delete_group(&masters, group, true)?;
    let left = topics_of_group(group).into_iter().filter_map(|topic| match cluster.delete_topic(&masters, &topic) {
        Ok(_) => delete_routes(cluster, &name, &topic),
        Err(failure) => Some(json!({"topic": topic, "isRoute": false, "error": failure.text})),
    });
    Ok(json!({"done": done, "left": Vec::from_iter(left)}))
}

/// Brings a topic back on the broker group in the field `broker`. Returns the number of its messages.
pub(super) fn undelete(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let (topic, name) = (form.need("topic")?, form.need("broker")?);
    let deletion = form.parsed("deletion", "a number from tier status", |text| text.parse().ok())?;
    let master = cluster.masters_of(None)?.into_iter().find(|master| master.name == name);
    let master = master.ok_or_else(|| format!("broker {name} has no master now"))?;
    let messages = cluster.undelete_topic(&master, &UndeleteTopic { topic, deletion })?;
    Ok(messages.ok_or_else(|| format!("nothing of topic {topic} is within a grace period"))?.into())
}

/// Describes the route if it may remain. That failure must not read as if the messages were still there.
fn delete_routes(cluster: &Cluster, cluster_name: &str, topic: &str) -> Option<Value> {
    let failure = cluster.delete_routes(cluster_name, topic).err()?;
    let has_no_route = cluster.route(topic).is_err_and(|failure| failure.code == Some(response::TOPIC_NOT_EXIST));
    let is_harmless = failure.code.is_some() && has_no_route;
    (!is_harmless).then(|| json!({"topic": topic, "isRoute": true, "error": failure.text}))
}
