//! The calls that read messages.
use super::form::Form;
use super::holders;
use crate::cluster::dead_letters::Marks;
use crate::cluster::filter::{self, Filter};
use crate::cluster::messages::{ALWAYS, Index, Message};
use crate::cluster::scan::{Budget, Order, Scan};
use crate::cluster::waiting::{self, Query};
use crate::cluster::{Cluster, Outcome, none_if_code};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use std::collections::HashSet;
use std::time::{Duration, Instant};
use uringmq_proto::codes::response::{NO_PERMISSION, TOPIC_NOT_EXIST};
use uringmq_proto::names;

const MESSAGES_MAX: usize = 100;
/// Each key of a lookup costs a request, and can find [`MESSAGES_MAX`] messages.
const KEYS_MAX: usize = 16;
const EXPORTED_MAX: usize = 5000;
const SCANNED_MAX: u64 = 100_000;
const SCAN_TIME: Duration = Duration::from_secs(5);
const BODY_BYTES_SHOWN: usize = 32 * 1024;
const WAITING_PAGES_MAX: usize = 64;

fn shown(messages: &[Message]) -> Value {
    messages.iter().map(|message| message.to_json(BODY_BYTES_SHOWN)).collect()
}

/// Returns the first messages in a time range, oldest first. Without a range, returns the latest messages, newest
/// first.
fn browse(cluster: &Cluster, topic: &str, (from_ms, to_ms): (Option<i64>, Option<i64>)) -> Outcome<Value> {
    let filter = Filter { from_ms, to_ms, ..Filter::default() };
    let order = if from_ms.or(to_ms).is_none() { Order::NewestFirst } else { Order::OldestFirst };
    let mut scan = Scan::open(cluster, topic, &filter, order, None)?;
    let found = std::iter::from_fn(|| scan.next_message().transpose()).take(MESSAGES_MAX);
    found.map(|message| Ok(message?.to_json(BODY_BYTES_SHOWN))).collect()
}

pub(super) fn look_up(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let topic = form.need("topic")?;
    match (form.get("key"), form.get("id")) {
        (_, Some(id)) => Ok(shown(&cluster.find_by_id(topic, None, id.trim())?)),
        (Some(keys), None) => {
            let (from_ms, to_ms) = form.time_range()?;
            let span = (from_ms.unwrap_or(ALWAYS.0), to_ms.unwrap_or(ALWAYS.1));
            let holders = cluster.holders(topic, None)?;
            let mut found = Vec::new();
            let keys = filter::owned_keys(keys);
            if keys.len() > KEYS_MAX {
                return Err(format!("the field key has more than {KEYS_MAX} keys; search for them under Newest").into());
            }
            for key in &keys {
                found.extend(cluster.find_by_key(&holders, topic, (Index::Keys, key), span, MESSAGES_MAX as i32)?);
            }
            let mut seen = HashSet::new();
            found.retain(|message| seen.insert((message.offset_id(), message.offset)));
            found.sort_by_key(|message| message.stored_ms);
            Ok(shown(&found))
        }
        (None, None) => match form.offset()? {
            Some(offset) => Ok(shown(&at_offset(cluster, form, offset)?)),
            None => browse(cluster, topic, form.time_range()?),
        },
    }
}

/// Reads the queue in the field `queue` on the field `broker`, or on each broker that has that queue.
fn at_offset(cluster: &Cluster, form: &Form<'_>, offset: i64) -> Outcome<Vec<Message>> {
    let (topic, mut holders) = (form.need("topic")?, holders(cluster, form)?);
    let most_queues = holders.iter().map(|(_, queues)| *queues).max().unwrap_or(0);
    let queue = form.number("queue", 0..=most_queues - 1)?.ok_or("the field queue is missing")?;
    holders.retain(|(_, queues)| queue < *queues);
    holders.iter().filter_map(|(broker, _)| cluster.message_at(broker, (topic, queue), offset).transpose()).collect()
}

pub(super) fn dead_letters(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    browse(cluster, &names::dlq_topic(form.need("group")?), form.time_range()?)
}

/// Reads one page of the topic in the field `topic`, or of the dead letters of the group in the field `group`. Also
/// returns which dead letters were redriven, and the scan, whose cursor leads to the next page.
fn page<'a>(
    cluster: &'a Cluster,
    form: &Form<'_>,
    order: Order,
    matches: usize,
) -> Outcome<(Vec<Message>, Marks, Scan<'a>)> {
    let filter = form.filter()?;
    let cursor = form.get("cursor");
    let is_pending = form.flag("pending")? == Some(true);
    let (marks, mut scan) = match form.get("group") {
        Some(group) => {
            let scan = cluster.scan_dead_letters(group, &filter, order, cursor)?;
            (Marks::of(cluster, group, &scan)?, scan)
        }
        None => (Marks::default(), Scan::open(cluster, form.need("topic")?, &filter, order, cursor)?),
    };
    scan.use_tags(&filter);
    let budget = Budget { matches, scanned: SCANNED_MAX, deadline: Some(Instant::now() + SCAN_TIME) };
    let found =
        scan.page(&budget, &|message| filter.matches(message) && !(is_pending && marks.has(message) == Some(true)))?;
    Ok((found, marks, scan))
}

pub(super) fn search(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let order = form.parsed("order", "newest, oldest or live", |text| {
        [("newest", Order::NewestFirst), ("oldest", Order::OldestFirst), ("live", Order::Live)]
            .into_iter()
            .find(|of| of.0 == text)
    });
    let (found, marks, scan) = page(cluster, form, order?.map_or(Order::NewestFirst, |of| of.1), MESSAGES_MAX)?;
    let row = |message: &Message| {
        let mut view = message.to_json(BODY_BYTES_SHOWN);
        (view["redriven"], view["firstTopic"]) = (json!(marks.has(message)), json!(message.first_topic()));
        view
    };
    Ok(json!({"messages": Vec::from_iter(found.iter().map(row)), "scanned": scan.scanned, "cursor": scan.cursor()}))
}

/// Reads a page of an export. One that includes the waiting messages has two parts: it reads all pages with the field
/// `part=waiting`, and then all with `part=queues`. It drops each waiting message that these list in `stored` with its
/// `arrivalTime` or a later one.
pub(super) fn export(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let part =
        form.parsed("part", "waiting or queues", |text| ["waiting", "queues"].contains(&text).then_some(text))?;
    if part == Some("waiting") {
        return export_waiting(cluster, form);
    }
    let (found, _, scan) = page(cluster, form, Order::OldestFirst, EXPORTED_MAX)?;
    let lines = String::from_iter(found.iter().map(Message::to_line));
    let mut result = json!({"lines": lines, "count": found.len(), "scanned": scan.scanned, "left": scan.left(), "cursor": scan.cursor()});
    if part.is_some() {
        result["stored"] = found.iter().map(|message| json!([message.id(), message.stored_ms])).collect();
    } else if let (Some(topic), None, None) = (form.get("topic"), form.get("group"), scan.cursor()) {
        cluster.warn_of_unexported(topic);
    }
    Ok(result)
}

fn export_waiting(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    // Unlike a scan's cursor, this one does not stand for the start time.
    let filter = Filter { from_ms: form.time("from")?, ..form.filter()? };
    let page = cluster.scheduled_page(form.need("topic")?, last_place(form)?, &filter)?;
    let mut rows = Vec::new();
    for (message, arrival_ms) in &page.messages {
        rows.push(json!({"id": message.id(), "arrivalTime": arrival_ms, "line": message.to_line()}));
    }
    Ok(json!({"waiting": rows, "scanned": page.scanned, "left": page.left, "cursor": page.cursor}))
}

/// Looks up the message that the form names. The messages of a stored batch share one offset id, so the field `offset`
/// selects one of them by its queue offset.
pub(super) fn find_message(cluster: &Cluster, form: &Form<'_>) -> Outcome<Message> {
    let offset = form.offset()?;
    let found = cluster.find_by_id(form.need("topic")?, None, form.need("id")?)?;
    let found = found.into_iter().find(|message| offset.is_none_or(|offset| offset == message.offset));
    Ok(found.ok_or("the message has expired")?)
}

pub(super) fn body(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let message = find_message(cluster, form)?;
    let body = message.body();
    cluster.body_limit.check()?;
    Ok(BASE64_STANDARD.encode(body).into())
}

pub(super) fn trace(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let message = find_message(cluster, form)?;
    let topic = form.get("traceTopic").unwrap_or(names::TRACE_TOPIC);
    let events = none_if_code(TOPIC_NOT_EXIST, cluster.trace(topic, &message.id(), ALWAYS, 64));
    // The events are null for a user who may not read the trace topic.
    let events = none_if_code(NO_PERMISSION, events)?.map(Option::unwrap_or_default);
    let groups = if message.real_topic().is_some() { Vec::new() } else { cluster.states_of(&message)? };
    Ok(json!({"events": events, "groups": groups}))
}

fn last_place<'a>(form: &'a Form<'_>) -> Outcome<Option<(i64, &'a str)>> {
    form.parsed("cursor", "the cursor of the last page", waiting::place_in)
}

/// Lists a page of waiting messages. The field `key` may also be an id.
pub(super) fn waiting(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let topic = form.need("topic")?;
    let kind = form.parsed("kind", waiting::KINDS, waiting::kind)?;
    let keys = &form.get("key").map(filter::owned_keys).unwrap_or_default();
    let after = last_place(form)?;
    let (listed_max, pages_max) = (MESSAGES_MAX + 1, WAITING_PAGES_MAX);
    let mut found = cluster.waiting(Query { kind, keys, after, listed_max, pages_max, ..Query::of(topic) })?;
    let has_more = found.messages.len() > MESSAGES_MAX;
    found.messages.truncate(MESSAGES_MAX);
    let mut page = json!(found);
    page["isPartial"] = found.is_partial.into();
    if has_more {
        page["cursor"] = waiting::cursor(&found.messages[MESSAGES_MAX - 1].message).into();
    }
    Ok(page)
}
