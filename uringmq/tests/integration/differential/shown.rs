//! Renders responses as text that is the same in every run: timestamps, addresses and ids are masked, and object
//! members are sorted.
use serde_json::Value;
use uringmq_kit::Message;
use uringmq_proto::codes::request;
use uringmq_proto::command::OwnedCommand;
use uringmq_proto::fastjson;
use uringmq_proto::message;

/// Converts between `@x` in a case's text and a name that is unique to that case.
pub(crate) struct Names {
    prefix: String,
}

impl Names {
    pub(crate) fn of(area: &str, number: usize) -> Self {
        Names { prefix: format!("D_{area}_{number}_") }
    }

    pub(crate) fn expanded(&self, text: &str) -> String {
        let mut out = String::new();
        let mut rest = text;
        while let Some(at) = rest.find('@') {
            out += &rest[..at];
            rest = &rest[at + 1..];
            // In `keep NAME @FIELD`, the `@` does not start a name.
            let named = rest.starts_with(|c: char| c.is_ascii_alphabetic()) && !text.starts_with("keep ");
            out += if named { &self.prefix } else { "@" };
        }
        out + rest
    }

    pub(crate) fn shortened(&self, text: &str) -> String {
        text.replace(&self.prefix, "@")
    }
}

/// The codes of the requests whose response bodies contain message records.
const RECORDS: [i32; 7] = [
    request::PULL_MESSAGE,
    request::LITE_PULL_MESSAGE,
    request::QUERY_MESSAGE,
    request::VIEW_MESSAGE_BY_ID,
    request::POP_MESSAGE,
    request::PEEK_MESSAGE,
    request::POP_LITE_MESSAGE,
];
/// Header fields that contain a commit log offset or a timestamp, and so differ in every run.
const IDS: [&str; 5] = ["msgId", "offsetMsgId", "transactionId", "indexLastUpdatePhyoffset", "recallHandle"];
/// JSON members that are masked because they depend on earlier cases or on elapsed time.
const COUNTERS: [&str; 9] = [
    "lmqNum",
    "dataVersion",
    "delayTime",
    "counter",
    "stateVersion",
    "physicOffset",
    "physicSize",
    "consumeTps",
    "topicPutTps",
];

pub(crate) fn answer(code: i32, answer: &OwnedCommand) -> String {
    let mut ext: Vec<String> = answer
        .ext
        .iter()
        .map(|(name, value)| match IDS.contains(&name.as_str()) && !value.is_empty() && value != "0" {
            true => format!("{name}=ID"),
            // For an ordered pop, the value includes the time elapsed since the pop.
            false
                if code == request::CHANGE_MESSAGE_INVISIBLETIME
                    && name == "invisibleTime"
                    && answer.get("reviveQid") == Some("999") =>
            {
                format!("{name}=ANY")
            }
            // Revive queues are assigned round-robin.
            false if name == "reviveQid" && value != "999" => format!("{name}=ANY"),
            false => format!("{name}={}", masked(value)),
        })
        .collect();
    ext.sort();
    let mut out = format!("  {} {}\n", answer.code, ext.join(" "));
    if let Some(remark) = answer.remark.as_deref().filter(|remark| !remark.is_empty()) {
        out += &format!("  # {}\n", masked(&remark.replace('\n', " ")));
    }
    if answer.body.is_empty() {
        return out;
    }
    if RECORDS.contains(&code) {
        for message in Message::all(&answer.body) {
            out += &format!("  {}\n", record(&message).trim_end());
        }
        return out;
    }
    out + &body(&answer.body)
}

fn body(bytes: &[u8]) -> String {
    match fastjson::from_slice::<Value>(bytes) {
        Ok(value) => format!("  {}\n", json(&value)),
        Err(_) => format!("  text {}\n", masked(&String::from_utf8_lossy(bytes)).replace('\n', "\\n")),
    }
}

fn record(message: &Message) -> String {
    let mut properties: Vec<String> = message::properties(&message.properties)
        // Only UringMQ's retries have this. Showing it would hide any other difference in the cases with a retry.
        .filter(|(name, _)| *name != message::prop::RETRY_OF)
        // Generated ids contain an IPv4 or IPv6 host address, so their length varies.
        .map(|(name, value)| {
            if name == "POP_CK" {
                let mut fields: Vec<&str> = value.split(' ').collect();
                if let Some(revive_queue) = fields.get_mut(3) {
                    *revive_queue = "ANY";
                }
                return format!("{name}:{}", masked(&fields.join(" ")));
            }
            if ["UNIQ_KEY", "ORIGIN_MESSAGE_ID", "__transactionId__"].contains(&name) && value.len() >= 32 {
                format!("{name}:ID")
            } else {
                format!("{name}:{}", masked(value))
            }
        })
        .collect();
    properties.sort();
    format!(
        "[{} {} {}] {:?} sys={} flag={} reconsumed={} {}",
        message.topic,
        message.queue_id,
        message.queue_offset,
        String::from_utf8_lossy(&message.body),
        message.sys_flag,
        message.flag,
        message.reconsume_times,
        properties.join(" ")
    )
}

fn json(value: &Value) -> String {
    match value {
        Value::Object(members) => {
            let mut members: Vec<(&String, &Value)> = members.iter().collect();
            members.sort_by_key(|(name, _)| name.as_str());
            let shown: Vec<String> = members
                .into_iter()
                .map(|(name, value)| {
                    if COUNTERS.contains(&name.as_str()) {
                        format!("{name}:COUNTED")
                    } else {
                        format!("{}:{}", masked(name), json(value))
                    }
                })
                .collect();
            format!("{{{}}}", shown.join(","))
        }
        Value::Array(items) => {
            let mut items: Vec<String> = items.iter().map(json).collect();
            items.sort(); // most of Apache's arrays come from hash tables
            format!("[{}]", items.join(","))
        }
        Value::String(text) => format!("{:?}", masked(text)),
        other => masked(&other.to_string()),
    }
}

/// Masks timestamps (13-digit numbers) and loopback addresses.
fn masked(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut digits = String::new();
    let end = |digits: &mut String, out: &mut String| {
        let moment = digits.len() == 13 && digits.starts_with('1') && !digits.starts_with("1700000000");
        out.push_str(if moment { "TIME" } else { digits });
        digits.clear();
    };
    for c in text.chars() {
        if c.is_ascii_digit() {
            digits.push(c);
            continue;
        }
        end(&mut digits, &mut out);
        out.push(c);
    }
    end(&mut digits, &mut out);
    let mut parts = out.split("127.0.0.1:");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| text + "ADDRESS" + part.trim_start_matches(|c: char| c.is_ascii_digit()))
}
