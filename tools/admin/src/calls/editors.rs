//! The calls that create and edit topics and groups. Settings that are not in the form keep their values. A preview
//! takes the same form, and returns the `risks` of the change.
use super::cluster_name;
use super::form::Form;
use crate::cluster::edits::{GroupChanges, Ordering, TopicChanges, growing_retries, listed_retries};
use crate::cluster::key_moves::writable_queues;
use crate::cluster::settings::{Edit, check_all_are_read, new_topic};
use crate::cluster::{Broker, Cluster, Outcome, attributes, risks};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use uringmq_broker_rules::config::QUEUES_MAX;
use uringmq_broker_rules::metadata::attributes::apply_to_topic;
use uringmq_config::typed;
use uringmq_proto::body::group::{GroupRetryPolicy, SubscriptionGroupConfig};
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
    let changes = TopicChanges {
        read_queues: queues("readQueueNums")?,
        write_queues: queues("writeQueueNums")?,
        perm: form.number("perm", 0..=7)?,
        order: form.flag("order")?,
        is_unit: form.flag("unit")?,
        has_unit_subscribers: form.flag("hasUnitSub")?,
    };
    let edit = Edit { name, apply: &|config| changes.apply(config), attributes: form.get("attributes"), merges: true };
    let (masters, present) = masters(cluster, form, names::check_topic, |address| cluster.topic_config(address, name))?;
    for config in &present {
        check_all_are_read(&changes, config.as_ref().unwrap_or(&new_topic(name)))?;
    }
    if is_preview {
        cluster.warn_if_edit_moves_keys(&masters, &edit);
        let risks = BTreeSet::from_iter(present.iter().flat_map(|old| risks_of_topic(old.as_ref(), &edit)));
        let dropped = cluster.dropped_by_limits(&masters, name, edit.attributes.unwrap_or_default())?;
        return Ok(json!({"risks": risks, "dropped": dropped}));
    }
    let done = on_each(&masters, |address| cluster.edit_topic(address, &edit))?;
    cluster.end_order_if_cleared(&masters, &edit, &changes, present.iter().flatten())?;
    let may_change_order = changes.write_queues.is_some() || changes.order.is_some();
    if may_change_order && done.values().any(|(_, config)| config.order) {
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

/// Reads the pauses before the retries: a list in `retryDelays`, or the first, the longest and the factor in
/// `retryBackoff`. Without either, one that was emptied stands for the default policy.
fn retry_policy(form: &Form<'_>) -> Outcome<Option<GroupRetryPolicy>> {
    let listed = form
        .typed("retryDelays", |text| listed_retries(typed::list(text).map_err(|why| why.to_string())?.into_iter()))?;
    let growing = form.typed("retryBackoff", |text| match Vec::from_iter(typed::items(text))[..] {
        [initial, max, factor] if let Ok(factor) = factor.parse() => {
            growing_retries(Some(initial), Some(max), Some(factor))
        }
        _ => Err("expected the first pause, the longest and a whole factor, such as 5s, 2h, 2".to_owned()),
    })?;
    if listed.is_some() && growing.is_some() {
        return Err("the field retryBackoff cannot be given together with a list of pauses".into());
    }
    let is_emptied = ["retryDelays", "retryBackoff"].iter().any(|field| form.0.contains_key(*field));
    Ok(listed.or(growing).or(is_emptied.then(GroupRetryPolicy::default)))
}

pub(super) fn group(cluster: &Cluster, form: &Form<'_>, is_preview: bool) -> Outcome<Value> {
    let name = form.need("name")?;
    let ordering = |text: &str| match text {
        "true" => Some(Ordering::Always),
        "false" => Some(Ordering::ByTopic),
        "never" => Some(Ordering::Never),
        _ => None,
    };
    let changes = GroupChanges {
        may_consume: form.flag("consumeEnable")?,
        may_start_at_first: form.flag("consumeFromMinEnable")?,
        may_broadcast: form.flag("consumeBroadcastEnable")?,
        ordering: form.parsed("consumeMessageOrderly", "true, false or never", ordering)?,
        retry_queues: form.number("retryQueueNums", 0..=QUEUES_MAX as i32)?,
        retries: form.number("retryMaxTimes", -1..=i32::MAX)?,
        retry_policy: retry_policy(form)?,
        replica: form.number("brokerId", 0..=i32::MAX)?,
        replica_when_behind: form.number("whichBrokerWhenConsumeSlowly", 0..=i32::MAX)?,
        notifies_members: form.flag("notifyConsumerIdsChangedEnable")?,
    };
    let edit = Edit { name, apply: &|config| changes.apply(config), attributes: form.get("attributes"), merges: true };
    let (masters, present) = masters(cluster, form, names::check_group, |address| cluster.group_config(address, name))?;
    if is_preview {
        let risks_of = |old: Value| {
            let mut config: SubscriptionGroupConfig = serde_json::from_value(old).ok()?;
            let old = json!(config);
            changes.apply(&mut config);
            Some(risks::of_group(&old, &json!(config)))
        };
        return Ok(json!({"risks": BTreeSet::from_iter(present.into_iter().flatten().filter_map(risks_of).flatten())}));
    }
    let done = on_each(&masters, |address| cluster.edit_group(address, &edit))?;
    done.values().flatten().for_each(|remark| cluster.warn(remark.clone()));
    Ok(json!(Vec::from_iter(done.keys())))
}
