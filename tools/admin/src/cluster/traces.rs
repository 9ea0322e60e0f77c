//! The traces that gateways, and remoting clients with `enableMsgTrace`, send to the trace topic.
//!
//! A trace message has the ids of the traced messages as its keys. Its body holds the events of several messages, with
//! `VALUE_END` between events and `NAME_END` between an event's fields.
use super::messages::{Index, Span};
use super::{Cluster, Outcome};
use serde::Serialize;
use serde_json::{Value, json};
use uringmq_proto::message::{NAME_END, VALUE_END};

/// One type of trace event, with the indexes of its fields. Field 0 is the type's wire name.
struct EventType {
    wire_name: &'static str,
    shown_as: &'static str,
    time: usize,
    group: usize,
    message_id: usize,
    took_ms: Option<usize>,
    outcome: Option<usize>,
    /// A field that only UringMQ's gateway adds. It replaces the outcome.
    exact_outcome: Option<usize>,
}

const SENT: &str = "sent";

/// The indexes that most types share.
const USUAL: EventType = EventType {
    wire_name: "",
    shown_as: "",
    time: 1,
    group: 3,
    message_id: 5,
    took_ms: None,
    outcome: None,
    exact_outcome: None,
};

const EVENT_TYPES: [EventType; 5] = [
    EventType { wire_name: "Pub", shown_as: SENT, took_ms: Some(10), outcome: Some(13), ..USUAL },
    EventType { wire_name: "SubBefore", shown_as: "received", ..USUAL },
    EventType {
        wire_name: "SubAfter",
        shown_as: "consumed",
        time: 7,
        group: 8,
        message_id: 2,
        took_ms: Some(3),
        outcome: Some(4),
        exact_outcome: Some(9),
    },
    EventType { wire_name: "EndTransaction", shown_as: "transaction ended", outcome: Some(11), ..USUAL },
    EventType { wire_name: "Recall", shown_as: "recalled", outcome: Some(6), ..USUAL },
];

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TraceEvent {
    pub event: &'static str,
    pub event_time: Option<i64>,
    pub group: Option<String>,
    pub took_ms: Option<i64>,
    pub outcome: Option<String>,
}

/// Parses one event. Returns `None` if its type is unknown, or it is not about the message `id`.
fn event(line: &str, id: &str) -> Option<TraceEvent> {
    let fields = Vec::from_iter(line.split(NAME_END));
    let kind = EVENT_TYPES.iter().find(|kind| kind.wire_name == fields[0])?;
    let text = |index: usize| fields.get(index).copied();
    let number = |index: usize| text(index)?.parse::<i64>().ok();
    if text(kind.message_id) != Some(id) {
        return None;
    }
    let outcome = kind.exact_outcome.and_then(text).or(kind.outcome.and_then(text)).map(|outcome| match outcome {
        "true" => "success",
        "false" => "failure",
        state => state,
    });
    Some(TraceEvent {
        event: kind.shown_as,
        event_time: number(kind.time),
        group: text(kind.group).map(str::to_owned),
        took_ms: kind.took_ms.and_then(number),
        outcome: outcome.map(str::to_owned),
    })
}

impl Cluster {
    /// Returns the trace events of the message `id`, sorted by time.
    pub(crate) fn trace(&self, trace_topic: &str, id: &str, span: Span, most: i32) -> Outcome<Vec<Value>> {
        Ok(self.trace_events(trace_topic, id, span, most)?.iter().map(|event| json!(event)).collect())
    }

    pub fn trace_events(&self, trace_topic: &str, id: &str, span: Span, most: i32) -> Outcome<Vec<TraceEvent>> {
        let mut events = Vec::new();
        for message in
            self.find_by_key(&self.holders(trace_topic, None)?, trace_topic, (Index::Keys, id), span, most)?
        {
            events.extend(String::from_utf8_lossy(&message.body()).split(VALUE_END).filter_map(|line| event(line, id)));
        }
        // A delivery can be recorded before the send that has caused it, within one millisecond.
        events.sort_by_key(|event| (event.event_time, event.event != SENT));
        Ok(events)
    }
}
