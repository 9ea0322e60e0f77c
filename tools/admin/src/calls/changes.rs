//! The calls that change the cluster.
use super::form::Form;
use crate::cluster::redrive::{BATCH, Plan, Redrive};
use crate::cluster::resets::{self, ALL_QUEUES, OFFSET_BY_TIME};
use crate::cluster::sending::{self, Sender};
use crate::cluster::settings::{Edit, QueueCounts, set};
use crate::cluster::transfer::{Checker, Importer, Stopped, parse_line};
use crate::cluster::{Broker, Cluster, Outcome};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use uringmq_config::typed::Unit;
use uringmq_proto::body::group::SubscriptionGroupConfig;
use uringmq_proto::body::topic::TopicConfig;
use uringmq_proto::headers::admin::ResetConsumerOffset;
use uringmq_proto::message::prop;

const STEP_TIME: Duration = Duration::from_secs(2);

/// Runs one step of a redrive. The console page calls again with the returned cursor, and limits the rate by pausing
/// between the calls.
pub(super) fn redrive(cluster: &Cluster, form: &Form<'_>, is_dry_run: bool) -> Outcome<Value> {
    let filter = form.filter()?;
    let begun = Instant::now();
    let most =
        form.number("most", 1..=i32::MAX)?.map_or(if is_dry_run { u64::MAX } else { 5 * BATCH }, |most| most as u64);
    let plan = Plan { to_topic: form.is_to_topic("target")?, again: false, is_dry_run, limit: most, rate: None };
    let has_time = || begun.elapsed() < STEP_TIME;
    let mut redrive = Redrive::open(cluster, form.need("group")?, &filter, plan, form.get("cursor"), &|_| has_time())?;
    redrive.run(&|_| has_time())?;
    let mut result = json!(redrive.tally);
    result["cursor"] = json!(redrive.scan.cursor());
    Ok(result)
}

/// Resets a group's offsets, or previews the reset. The result includes the target time in ms, so that a relative time
/// such as `1h` means the same instant in the preview and in the reset that follows it.
pub(super) fn reset(cluster: &Cluster, form: &Form<'_>, is_dry_run: bool) -> Outcome<Value> {
    let (group, topic) = (form.need("group")?, form.need("topic")?);
    let zone = form.zone()?;
    let timestamp_ms =
        form.typed("time", |text| resets::parse_target(text, &zone))?.ok_or("the field time is missing")?;
    let header = ResetConsumerOffset {
        group,
        topic,
        timestamp_ms,
        is_force: true,
        queue_id: ALL_QUEUES,
        offset: OFFSET_BY_TIME,
    };
    let mut result = json!(cluster.reset(&cluster.holders(topic, None)?, &header, is_dry_run)?);
    result["time"] = timestamp_ms.into();
    Ok(result)
}

/// Returns the masters that have the topic or group in the form's field `name`. If the field `create` is true, returns
/// all masters of the cluster instead, and fails if one of them already has that topic or group.
fn masters(cluster: &Cluster, form: &Form<'_>, has_it: impl Fn(&str) -> Outcome<bool>) -> Outcome<Vec<Broker>> {
    let name = form.need("name")?;
    let creates = form.flag("create")? == Some(true);
    let only = creates
        .then(|| form.get("cluster").map_or_else(|| cluster.only_cluster(), |name| Ok(name.to_owned())))
        .transpose()?;
    let mut found = Vec::new();
    for broker in cluster.masters_of(only.as_deref())? {
        match (creates, has_it(&broker.address)?) {
            (true, true) => return Err(format!("{name} exists already").into()),
            (false, false) => {}
            _ => found.push(broker),
        }
    }
    if found.is_empty() { Err(format!("no master was found for {name}").into()) } else { Ok(found) }
}

fn on_each<T>(masters: Vec<Broker>, change: impl Fn(&str) -> Outcome<T>) -> Outcome<BTreeMap<String, T>> {
    let mut done = BTreeMap::new();
    for master in masters {
        let result = change(&master.address).map_err(|failure| failure.after(done.keys()))?;
        done.insert(master.name, result);
    }
    Ok(done)
}

/// Returns the number of messages that a change of a topic's attributes would drop at once.
pub(super) fn preview_limits(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    Ok(cluster.dropped_by_limits(&cluster.masters_of(None)?, form.need("name")?, form.need("attributes")?)?.into())
}

/// Creates or updates a topic. Settings that are not in the form keep their values.
pub(super) fn save_topic(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let name = form.need("name")?;
    let queues = |field| form.number(field, 0..=i32::MAX);
    let read = queues("readQueueNums")?;
    let write = queues("writeQueueNums")?;
    let perm = form.number("perm", 0..=7)?;
    let apply = &|config: &mut TopicConfig| {
        set(&mut config.read_queue_nums, read);
        set(&mut config.write_queue_nums, write);
        set(&mut config.perm, perm);
    };
    let edit = Edit { name, apply, attributes: form.get("attributes"), merges: true };
    let masters = masters(cluster, form, |address| Ok(cluster.topic_config(address, name)?.is_some()))?;
    let current = cluster.check_topic_edit(&masters, &edit, QueueCounts { read, write })?;
    if let Some(failure) = current.first_failure {
        return Err(failure);
    }
    cluster.warn_if_edit_moves_keys(&masters, &edit);
    let done = on_each(masters, |address| cluster.edit_topic(address, &edit))?;
    if write.is_some() && done.values().any(|(_, config)| config.order) {
        cluster.publish_order(
            name,
            &done.iter().map(|(broker, (_, config))| (broker.clone(), config.write_queue_nums)).collect(),
        )?;
    }
    done.values().filter_map(|(remark, _)| remark.clone()).for_each(|remark| cluster.warn(remark));
    Ok(json!(Vec::from_iter(done.keys())))
}

/// Creates or updates a consumer group. Settings that are not in the form keep their values.
pub(super) fn save_group(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let name = form.need("name")?;
    let retries = form.number("retryMaxTimes", 0..=i32::MAX)?;
    let (enabled, orderly) = (form.flag("consumeEnable")?, form.flag("consumeMessageOrderly")?);
    let broadcasts = form.flag("consumeBroadcastEnable")?;
    let apply = &|config: &mut SubscriptionGroupConfig| {
        set(&mut config.retry_max_times, retries);
        set(&mut config.consume_enable, enabled);
        set(&mut config.consume_message_orderly, orderly);
        set(&mut config.consume_broadcast_enable, broadcasts);
    };
    let edit = Edit { name, apply, attributes: form.get("attributes"), merges: true };
    let masters = masters(cluster, form, |address| Ok(cluster.group_config(address, name)?.is_some()))?;
    Ok(json!(Vec::from_iter(on_each(masters, |address| cluster.edit_group(address, &edit))?.keys())))
}

/// Sends one message. The field `properties` has one `NAME=VALUE` on each line.
pub(super) fn send(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let delay = form.typed("delay", Unit::SECONDS.within(1..=i32::MAX))?.map(|seconds| seconds.to_string());
    let mut pairs =
        vec![(prop::KEYS, form.get("keys")), (prop::TAGS, form.get("tag")), (prop::TIMER_DELAY_SEC, delay.as_deref())];
    for line in form.get("properties").unwrap_or_default().lines().filter(|line| !line.trim().is_empty()) {
        let (name, value) = line.split_once('=').ok_or_else(|| format!("the property '{line}' is not NAME=VALUE"))?;
        pairs.push((name.trim(), Some(value)));
    }
    let properties = sending::encode_properties(&pairs)?;
    let body = form.need("body")?;
    Ok(json!(Sender::new(cluster, form.need("topic")?, None, None)?.send(&properties, body.as_bytes())?))
}

/// Imports some lines of an export file, or only validates them if the field `check` is true. The field `firstLine` is
/// the number of the first of these lines in the file, for error messages.
pub(super) fn import(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let first = form.number("firstLine", 1..=i32::MAX)?.unwrap_or(1);
    let only_checks = form.flag("check")? == Some(true);
    let mut lines = Vec::new();
    for (number, line) in (first as u64..).zip(form.need("lines")?.lines()).filter(|(_, line)| !line.trim().is_empty())
    {
        let messages = parse_line(line.as_bytes(), form.get("topic"), false);
        lines.push((number, messages.map_err(|why| format!("line {number}: {why}"))?));
    }
    let mut checker = Checker::new(cluster, only_checks);
    for (number, messages) in &lines {
        messages
            .iter()
            .try_for_each(|message| checker.check(message))
            .map_err(|why| format!("line {number}: {why}"))?;
    }
    let count: usize = lines.iter().map(|(_, messages)| messages.len()).sum();
    if !only_checks {
        let mut importer = Importer::new(cluster);
        let pushed = lines.into_iter().try_for_each(|(number, messages)| importer.push(number, messages));
        pushed.and_then(|()| importer.flush()).map_err(|stopped| {
            let Stopped { line, why, resume_at, .. } = &stopped;
            let later = stopped.later_lines().map(|lines| format!(", and so were the lines {lines}"));
            format!("line {line}: {why}; the lines before line {resume_at} were imported{}", later.unwrap_or_default())
        })?;
    }
    Ok(count.into())
}
