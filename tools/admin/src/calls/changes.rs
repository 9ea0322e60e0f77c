//! The calls that send messages or move offsets.
use super::form::Form;
use super::holders;
use super::messages::find_message;
use crate::cluster::redrive::{BATCH, Plan, Redrive};
use crate::cluster::resets::{self, ALL_QUEUES, NewOffset, OFFSET_BY_TIME};
use crate::cluster::sending::{self, Sender};
use crate::cluster::transfer::{Checker, Importer, Stopped, parse_line};
use crate::cluster::{Cluster, Outcome};
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use uringmq_config::typed::{self, Unit};
use uringmq_proto::headers::admin::ResetConsumerOffset;
use uringmq_proto::message::prop;

const STEP_TIME: Duration = Duration::from_secs(2);

/// The text of a failure after some messages were sent. It goes into the result, beside their number.
fn after_progress(outcome: Outcome<()>, sent: u64) -> Outcome<Option<String>> {
    match outcome {
        Err(failure) if sent > 0 => Ok(Some(failure.text)),
        outcome => outcome.map(|()| None),
    }
}

/// Runs one step of a redrive. The console page calls again with the returned cursor, and limits the rate by pausing
/// between the calls. The result's `start` is the cursor from which this step began. A redrive that begins at its
/// preview's `start` sends no letter that has arrived since.
pub(super) fn redrive(cluster: &Cluster, form: &Form<'_>, is_dry_run: bool) -> Outcome<Value> {
    let filter = form.filter()?;
    let begun = Instant::now();
    let most =
        form.number("most", 1..=i32::MAX)?.map_or(if is_dry_run { u64::MAX } else { 5 * BATCH }, |most| most as u64);
    let again = form.flag("again")? == Some(true);
    let plan = Plan { to_topic: form.is_to_topic("target")?, again, is_dry_run, limit: most, rate: None };
    let has_time = || begun.elapsed() < STEP_TIME;
    let mut redrive = Redrive::open(cluster, form.need("group")?, &filter, plan, form.get("cursor"), &|_| has_time())?;
    let start = redrive.scan.cursor();
    let outcome = redrive.run(&|_| has_time());
    let mut result = json!(redrive.tally);
    result["error"] = json!(after_progress(outcome, redrive.tally.redriven)?);
    result["start"] = json!(start);
    result["cursor"] = json!(redrive.scan.cursor());
    Ok(result)
}

/// Resets a group's offsets, or previews the reset. The result includes the target time in ms, so that a relative time
/// such as `1h` means the same instant in the preview and in the reset that follows it.
pub(super) fn reset(cluster: &Cluster, form: &Form<'_>, is_dry_run: bool) -> Outcome<Value> {
    let (group, topic) = (form.need("group")?, form.need("topic")?);
    let zone = form.zone()?;
    let holders = holders(cluster, form)?;
    let queues_on_all = holders.iter().map(|(_, queues)| *queues).min().unwrap_or(0);
    let queue = form.number("queue", 0..=queues_on_all - 1)?;
    let offset = form.offset()?;
    let timestamp_ms = match (form.typed("time", |text| resets::parse_target(text, &zone))?, offset) {
        (Some(_), Some(_)) => return Err("the field offset cannot be given together with a time".into()),
        (None, None) => return Err("the field time is missing".into()),
        (time_ms, _) => time_ms.unwrap_or(0),
    };
    let header = ResetConsumerOffset {
        group,
        topic,
        timestamp_ms,
        is_force: true,
        queue_id: queue.unwrap_or(ALL_QUEUES),
        offset: offset.unwrap_or(OFFSET_BY_TIME),
    };
    if offset.is_some() && (queue.is_none() || holders.len() > 1) {
        return Err("the field offset needs one queue of one broker".into());
    }
    let mut result = json!(cluster.reset(&holders, &header, is_dry_run)?);
    result["time"] = timestamp_ms.into();
    Ok(result)
}

/// Reads the offsets of the group in the field `source`, and counts what a move of the group `group` to them does.
pub(super) fn preview_clone(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let (queues, effect) = cluster.plan_clone([form.need("source")?, form.need("group")?], form.need("topic")?)?;
    let mut result = json!(effect);
    result["queues"] = json!(queues);
    Ok(result)
}

/// Moves the group to the `queues` of its preview.
pub(super) fn clone_offsets(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let queues =
        form.parsed("queues", "that of the preview", |text| serde_json::from_str::<Vec<NewOffset>>(text).ok())?;
    let groups = [form.need("source")?, form.need("group")?];
    Ok(json!(cluster.clone_offsets(groups, form.need("topic")?, &queues.ok_or("the field queues is missing")?)?))
}

/// Sends a dead letter of the field `group` again, or without that field a message of the field `topic`.
pub(super) fn resend(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    match form.get("group") {
        Some(group) => cluster.resend(group, form.need("id")?, form.is_to_topic("to")?),
        None => Ok(json!(cluster.send_again(&find_message(cluster, form)?)?)),
    }
}

/// Has the member in the field `client` consume a message now.
pub(super) fn deliver(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    cluster.deliver(&find_message(cluster, form)?, form.need("group")?, form.need("client")?)
}

fn typed_properties(text: &str) -> Outcome<Vec<(String, String)>> {
    let pair = |line: &str| match line.split_once('=').map(|(name, value)| (name.trim(), value.trim())) {
        Some((name, value)) if !name.is_empty() && !value.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err(format!("the property '{line}' is not NAME=VALUE").into()),
    };
    text.lines().filter(|line| !line.trim().is_empty()).map(pair).collect()
}

/// Sends one message. The field `properties` has one `NAME=VALUE` on each line.
pub(super) fn send(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let delay = form.typed("delay", Unit::SECONDS.within(1..=i32::MAX))?.map(|seconds| seconds.to_string());
    // A filter trims the tags that it looks for, and a broker splits keys only at spaces.
    let tag = form.get("tag").map(str::trim).filter(|tag| !tag.is_empty());
    if tag.is_some_and(|tag| tag.contains("||")) {
        return Err("the field tag takes one tag; no filter could match one with ||".into());
    }
    let keys = typed::items(form.get("keys").unwrap_or_default()).flat_map(str::split_whitespace);
    let keys = Some(Vec::from_iter(keys).join(" ")).filter(|keys| !keys.is_empty());
    let mut pairs = vec![(prop::KEYS, keys.as_deref()), (prop::TAGS, tag), (prop::TIMER_DELAY_SEC, delay.as_deref())];
    let custom = form.checked("properties", typed_properties)?.unwrap_or_default();
    pairs.extend(custom.iter().map(|(name, value)| (name.as_str(), Some(value.as_str()))));
    let properties = sending::encode_properties(&pairs)?;
    let body = form.need("body")?;
    Ok(json!(Sender::new(cluster, form.need("topic")?, None, None)?.send(&properties, body.as_bytes())?))
}

/// Imports some lines of an export file, or only validates them if the field `check` is true. The field `firstLine` is
/// the number of the first of these lines in the file, for error messages. If the import stops, `resumeAt` is the
/// first line that is not confirmed, and `later` lists the further lines that are.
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
    if only_checks {
        return Ok(json!({"count": count}));
    }
    let mut importer = Importer::new(cluster);
    let pushed = lines.into_iter().try_for_each(|(number, messages)| importer.push(number, messages));
    Ok(match pushed.and_then(|()| importer.flush()) {
        Ok(()) => json!({"count": count}),
        Err(stopped) => {
            let Stopped { line, why, resume_at, .. } = &stopped;
            let error = format!("line {line}: {why}");
            json!({"count": importer.sent, "error": error, "resumeAt": resume_at, "later": stopped.later_lines()})
        }
    })
}
