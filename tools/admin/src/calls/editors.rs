//! The calls that create and edit topics and groups. Settings that are not in the form keep their values. A preview
//! takes the same form, and returns the `risks` of the change.
use super::cluster_name;
use super::form::Form;
use crate::cluster::key_moves::writable_queues;
use crate::cluster::settings::{Edit, QueueCounts, new_topic, set};
use crate::cluster::{Broker, Cluster, Outcome, attributes, risks};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use uringmq_broker_rules::config::QUEUES_MAX;
use uringmq_broker_rules::metadata::attributes::apply_to_topic;
use uringmq_config::typed::{self, InputError, Unit};
use uringmq_proto::body::group::{CustomizedRetryPolicy, GroupRetryPolicy, SubscriptionGroupConfig};
use uringmq_proto::body::topic::TopicConfig;
use uringmq_proto::names::{self, NameError};

/// Returns the masters that have the topic or group in the field `name`, each with its `settings`. If the field
/// `create` is true, returns all masters of the cluster instead, and fails if one of them has that name.
fn masters<T>(
    cluster: &Cluster,
    form: &Form<'_>,
    check_name: fn(&str) -> Result<(), NameError>,
    settings: impl Fn(&str) -> Outcome<Option<T>>,
) -> Outcome<(Vec<Broker>, Vec<Option<T>>)> {
    let name = form.need("name")?;
    let creates = form.flag("create")? == Some(true);
    if creates {
        form.typed("name", |name| check_name(name).map_err(in_plain_words))?;
    }
    let only = creates.then(|| cluster_name(cluster, form)).transpose()?;
    let mut found = Vec::new();
    for broker in cluster.masters_of(only.as_deref())? {
        match (creates, settings(&broker.address)?) {
            (true, Some(_)) => return Err(format!("{name} exists already").into()),
            (false, None) => {}
            (_, present) => found.push((broker, present)),
        }
    }
    match only {
        _ if !found.is_empty() => Ok(found.into_iter().unzip()),
        Some(only) => Err(format!("cluster {only} has no master; see clusterList").into()),
        None => Err(format!("no master was found for {name}").into()),
    }
}

fn in_plain_words(error: NameError) -> String {
    match error {
        NameError::TooLong { max, .. } => format!("a name has at most {max} characters"),
        NameError::Blank(_) | NameError::Character { .. } => {
            "a name has only the letters a to z, digits, _ and -".to_owned()
        }
    }
}

fn on_each<T>(masters: &[Broker], change: impl Fn(&str) -> Outcome<T>) -> Outcome<BTreeMap<String, T>> {
    let mut done = BTreeMap::new();
    for master in masters {
        let result = change(&master.address).map_err(|failure| failure.after(done.keys()))?;
        done.insert(master.name.clone(), result);
    }
    Ok(done)
}

/// A preview also returns how many messages the topic's new limits would drop at once.
pub(super) fn topic(cluster: &Cluster, form: &Form<'_>, is_preview: bool) -> Outcome<Value> {
    let name = form.need("name")?;
    let queues = |field| form.number(field, 0..=QUEUES_MAX as i32);
    let (read, write) = (queues("readQueueNums")?, queues("writeQueueNums")?);
    let perm = form.number("perm", 0..=7)?;
    let apply = &|config: &mut TopicConfig| {
        set(&mut config.read_queue_nums, read);
        set(&mut config.write_queue_nums, write);
        set(&mut config.perm, perm);
    };
    let edit = Edit { name, apply, attributes: form.get("attributes"), merges: true };
    let (masters, present) = masters(cluster, form, names::check_topic, |address| cluster.topic_config(address, name))?;
    if let Some(failure) = cluster.check_topic_edit(&masters, &edit, QueueCounts { read, write })?.first_failure {
        return Err(failure);
    }
    if is_preview {
        cluster.warn_if_edit_moves_keys(&masters, &edit);
        let risks = BTreeSet::from_iter(present.iter().flat_map(|old| risks_of_topic(old.as_ref(), &edit)));
        let dropped = cluster.dropped_by_limits(&masters, name, edit.attributes.unwrap_or_default())?;
        return Ok(json!({"risks": risks, "dropped": dropped}));
    }
    let done = on_each(&masters, |address| cluster.edit_topic(address, &edit))?;
    if write.is_some() && done.values().any(|(_, config)| config.order) {
        let queues = done.iter().map(|(broker, (_, config))| (broker.clone(), config.write_queue_nums));
        cluster.publish_order(name, &queues.collect())?;
    }
    done.values().filter_map(|(remark, _)| remark.clone()).for_each(|remark| cluster.warn(remark));
    cluster.warn_of_ineffective_dedup(&masters, name);
    Ok(json!(Vec::from_iter(done.keys())))
}

fn risks_of_topic(old: Option<&TopicConfig>, edit: &Edit<'_, TopicConfig>) -> Vec<&'static str> {
    let mut new = old.cloned().unwrap_or_else(|| new_topic(edit.name));
    (edit.apply)(&mut new);
    // The broker judges attributes that are invalid here; Apache's has others.
    if let Ok(attributes) = apply_to_topic(old.map(|old| &old.attributes), &attributes::signed(edit.attributes)) {
        new.attributes = attributes;
    }
    // What the tier would drop is counted, and a move of keys has a warning with its remedy.
    let tier_hours = 0;
    let mut risks = risks::of_topic(old, &new, tier_hours);
    risks.retain(|risk| *risk != risks::MOVES_KEYS);
    // These lose no message, so `apply` does not ask about them.
    if old.is_some_and(|old| writable_queues(old) > 0) && writable_queues(&new) == 0 {
        risks.push("stops its producers");
    }
    if old.is_some_and(|old| attributes::message_type(old) != attributes::message_type(&new)) {
        risks.push("changes the type of message that gRPC producers must send");
    }
    risks
}

/// Parses the pauses before the retries, such as `10s, 1m`. An empty list stands for the default policy.
fn retry_policy(text: &str) -> Result<GroupRetryPolicy, InputError> {
    let delays = typed::items(text).map(|delay| Unit::MILLISECONDS.whole(delay, &(0..=i64::MAX)));
    let next: Vec<i64> = delays.collect::<Result<_, _>>()?;
    let customized_retry_policy = (!next.is_empty()).then_some(CustomizedRetryPolicy { next });
    Ok(GroupRetryPolicy { customized_retry_policy, ..GroupRetryPolicy::default() })
}

pub(super) fn group(cluster: &Cluster, form: &Form<'_>, is_preview: bool) -> Outcome<Value> {
    let name = form.need("name")?;
    let retries = form.number("retryMaxTimes", -1..=i32::MAX)?;
    let (enabled, orderly) = (form.flag("consumeEnable")?, form.flag("consumeMessageOrderly")?);
    let broadcasts = form.flag("consumeBroadcastEnable")?;
    let is_emptied = form.0.get("retryDelays").is_some_and(String::is_empty);
    let policy = form.typed("retryDelays", retry_policy)?.or(is_emptied.then(GroupRetryPolicy::default));
    let apply = &|config: &mut SubscriptionGroupConfig| {
        set(&mut config.retry_max_times, retries);
        set(&mut config.consume_enable, enabled);
        set(&mut config.consume_message_orderly, orderly);
        set(&mut config.consume_broadcast_enable, broadcasts);
        set(&mut config.group_retry_policy, policy.clone());
    };
    let edit = Edit { name, apply, attributes: form.get("attributes"), merges: true };
    let (masters, present) = masters(cluster, form, names::check_group, |address| cluster.group_config(address, name))?;
    if is_preview {
        let risks_of = |old: Value| {
            let mut config: SubscriptionGroupConfig = serde_json::from_value(old).ok()?;
            let old = json!(config);
            apply(&mut config);
            Some(risks::of_group(&old, &json!(config)))
        };
        return Ok(json!({"risks": BTreeSet::from_iter(present.into_iter().flatten().filter_map(risks_of).flatten())}));
    }
    let done = on_each(&masters, |address| cluster.edit_group(address, &edit))?;
    done.values().flatten().for_each(|remark| cluster.warn(remark.clone()));
    Ok(json!(Vec::from_iter(done.keys())))
}
