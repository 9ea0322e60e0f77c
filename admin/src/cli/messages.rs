//! mqadmin's subcommands for messages.
use super::flags::{Flag, Given, TOPIC, VIA, may, must, switch};
use super::{Subcommand, groups, output};
use crate::cluster::messages::{Index, Message, Span};
use crate::cluster::reader::{Reader, Start};
use crate::cluster::sending::Sender;
use crate::cluster::{Broker, Cluster, Outcome};
use crate::time::FORMS;
use serde_json::{Value, json};
use uringmq_proto::codes::request;
use uringmq_proto::message::{NAME_END, VALUE_END, prop, push_property};
use uringmq_proto::names::{TOOLS_CONSUMER, TRACE_TOPIC};

const ID: Flag = must('i', "msgId", "The producer's id of the message, or its offset id");
const TO_GROUP: Flag = may('g', "consumerGroup", "Have a member of this group consume it now");
const TO_CLIENT: Flag = may('d', "clientId", "That member");
const CHARSET: Flag = may('f', "bodyFormat", "Only UTF-8; other bodies are printed in Base64");
const END: Flag = may('e', "endTimestamp", FORMS);

pub(super) const ALL: &[Subcommand] = &[
    Subcommand {
        name: "queryMsgById",
        about: "Show messages by their ids, separated by commas",
        flags: &[
            TOPIC,
            ID,
            TO_GROUP,
            TO_CLIENT,
            may('s', "sendMessage", "Whether to send it to its topic again"),
            may('u', "unitName", "Has no effect"),
            CHARSET,
            VIA,
        ],
        run: by_id,
    },
    Subcommand {
        name: "queryMsgByUniqueKey",
        about: "Show a message by its producer's id",
        flags: &[
            TOPIC,
            ID,
            TO_GROUP,
            TO_CLIENT,
            switch('a', "showAll", "Also its later copies"),
            VIA,
            may('s', "startTime", FORMS),
            may('e', "endTime", FORMS),
        ],
        run: by_unique_key,
    },
    Subcommand {
        name: "queryMsgByKey",
        about: "List the newest messages with a key",
        flags: &[
            TOPIC,
            must('k', "msgKey", "The key"),
            may('b', "beginTimestamp", FORMS),
            END,
            may('m', "maxNum", "The most of each broker [default: 64]"),
            may('p', "keyType", "K for keys, T for tags [default: K]"),
            VIA,
        ],
        run: by_key,
    },
    Subcommand {
        name: "queryMsgByOffset",
        about: "Show the message at an offset of a queue",
        flags: &[
            TOPIC,
            must('b', "brokerName", "The broker's name"),
            must('i', "queueId", "The queue"),
            must('o', "offset", "The offset"),
            CHARSET,
            may('r', "routeTopic", "For a light queue, its parent topic"),
        ],
        run: by_offset,
    },
    Subcommand {
        name: "queryMsgTraceById",
        about: "Show the trace of a message",
        flags: &[
            must('i', "msgId", "The producer's id of the message"),
            may('t', "traceTopic", "The trace topic [default: RMQ_SYS_TRACE_TOPIC]"),
            may('b', "beginTimestamp", FORMS),
            END,
            may('c', "maxNum", "The most trace messages of each broker [default: 64]"),
        ],
        run: trace,
    },
    Subcommand {
        name: "printMsg",
        about: "Print the messages of a topic",
        flags: &[
            TOPIC,
            may('c', "charsetName", "Only UTF-8; other bodies are printed in Base64"),
            may('s', "subExpression", "Only these tags, as 'A || B'"),
            may('b', "beginTimestamp", FORMS),
            END,
            may('d', "printBody", "Whether to print bodies [default: true]"),
            may('l', "lmqParentTopic", "For a light queue, its parent topic"),
        ],
        run: print,
    },
    Subcommand {
        name: "consumeMessage",
        about: "Print some messages of a topic or a queue, without committing offsets",
        flags: &[
            TOPIC,
            may('b', "brokerName", "Only this broker"),
            may('i', "queueId", "Only this queue"),
            may('o', "offset", "From this offset; needs -i"),
            may('g', "consumerGroup", "Pull in the name of this group"),
            may('s', "beginTimestamp", FORMS),
            END,
            may('c', "MessageNumber", "The most messages [default: 128]"),
        ],
        run: consume,
    },
    Subcommand {
        name: "sendMessage",
        about: "Send one message",
        flags: &[
            TOPIC,
            must('p', "body", "Its body"),
            may('k', "key", "Its keys"),
            may('c', "tags", "Its tag"),
            may('b', "broker", "To the broker of this name"),
            may('i', "qid", "To this queue"),
            may('m', "msgTraceEnable", "Only false: this command writes no traces"),
        ],
        run: send,
    },
];

fn check_charset(given: &Given<'_>, flag: &str) -> Outcome<()> {
    match given.get(flag).filter(|name| !name.replace('-', "").eq_ignore_ascii_case("utf8")) {
        Some(name) => {
            Err(format!("--{flag} {name} is not supported; leave it out to get such bodies in Base64").into())
        }
        None => Ok(()),
    }
}

fn span(given: &Given<'_>, begin: &str, end: &str) -> Outcome<Span> {
    Ok((given.time(begin)?.unwrap_or(0), given.time(end)?.unwrap_or(i64::MAX)))
}

/// The message, or the result of giving it to a consumer.
fn show_or_deliver(cluster: &Cluster, given: &Given<'_>, message: &Message) -> Outcome<Value> {
    let (group, client) = match (given.get("consumerGroup"), given.get("clientId")) {
        (None, None) => return Ok(message.to_json(usize::MAX)),
        (Some(group), Some(client)) => (group, client),
        _ => return Err("-g and -d need each other".into()),
    };
    let broker = holder(cluster, &message.topic, None, &message.broker)?;
    groups::members(cluster, group, Some(&broker.address))?;
    let ext = [
        ("consumerGroup", group.into()),
        ("clientId", client.into()),
        ("msgId", message.offset_id().into()),
        ("topic", message.topic.as_str().into()),
    ];
    cluster.get(&broker.address, request::CONSUME_MESSAGE_DIRECTLY, &ext)
}

fn missing(given: &Given<'_>, id: &str) -> String {
    format!("topic {} has no message {id}", given.text("topic"))
}

fn by_id(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    check_charset(given, "bodyFormat")?;
    let resends = given.truth("sendMessage")? == Some(true);
    let one = |id: &str| {
        let found = cluster.find_by_id(given.text("topic"), given.get("cluster"), id.trim())?;
        let message = found.first().ok_or_else(|| missing(given, id))?;
        if resends { cluster.send_copy(message, &message.topic) } else { show_or_deliver(cluster, given, message) }
    };
    given.text("msgId").split(',').map(one).collect()
}

fn by_unique_key(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    let (topic, id) = (given.text("topic"), given.text("msgId"));
    let mut found = cluster.find_by_key(
        &cluster.holders(topic, given.get("cluster"))?,
        topic,
        (Index::Id, id),
        span(given, "startTime", "endTime")?,
        32,
    )?;
    found.first().ok_or_else(|| missing(given, id))?;
    found.truncate(if given.on("showAll") && given.get("clientId").is_none() { usize::MAX } else { 1 });
    found.iter().map(|message| show_or_deliver(cluster, given, message)).collect()
}

fn by_key(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    let index = match given.get("keyType") {
        None | Some("K") => Index::Keys,
        Some("T") => Index::Tags,
        Some(other) => return Err(format!("--keyType is '{other}'; expected K or T").into()),
    };
    let (topic, span, most) =
        (given.text("topic"), span(given, "beginTimestamp", "endTimestamp")?, given.int("maxNum")?.unwrap_or(64));
    let found = cluster.find_by_key(
        &cluster.holders(topic, given.get("cluster"))?,
        topic,
        (index, given.text("msgKey")),
        span,
        most,
    )?;
    let row = |found: &Message| json!({"id": found.id(), "broker": found.broker, "queue": found.queue, "offset": found.offset, "storeTime": found.stored_ms});
    Ok(found.iter().map(row).collect())
}

fn holder(cluster: &Cluster, topic: &str, via: Option<&str>, name: &str) -> Outcome<Broker> {
    let found = cluster.holders(topic, via)?.into_iter().find(|holder| holder.0.name == name);
    found.map(|holder| holder.0).ok_or_else(|| format!("topic {topic} is not on broker {name}").into())
}

fn by_offset(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    check_charset(given, "bodyFormat")?;
    let (topic, offset) = (given.text("topic"), given.within("offset", 0..=i64::MAX)?.unwrap_or_default());
    let via = given.get("routeTopic").filter(|_| uringmq_proto::names::is_light_queue(topic));
    let mut reader = Reader::new(cluster, topic);
    reader.open(
        &holder(cluster, topic, via, given.text("brokerName"))?,
        given.int("queueId")?.unwrap_or_default(),
        Start::Offset(offset),
    )?;
    // A light queue has offsets of its own.
    let found = reader.read()?.filter(|message| message.offset == offset || message.topic != topic);
    Ok(found.ok_or_else(|| missing(given, &format!("at offset {offset} of that queue")))?.to_json(usize::MAX))
}

fn trace(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    let (span, most) = (span(given, "beginTimestamp", "endTimestamp")?, given.int("maxNum")?.unwrap_or(64));
    Ok(cluster.trace(given.get("traceTopic").unwrap_or(TRACE_TOPIC), given.text("msgId"), span, most)?.into())
}

fn print_all(
    given: &Given<'_>,
    mut reader: Reader<'_>,
    (end_ms, most): (i64, i64),
    body_bytes_max: usize,
) -> Outcome<Value> {
    for _ in 0..most {
        let Some(message) = reader.read()?.filter(|message| message.stored_ms <= end_ms) else { break };
        output::print(&message.to_json(body_bytes_max), given.on("json"))?;
        output::write(if given.on("json") { b"" } else { b"\n" })?;
    }
    Ok(Value::Null)
}

fn print(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    check_charset(given, "charsetName")?;
    let (mut reader, (begin_ms, end_ms)) =
        (Reader::new(cluster, given.text("topic")), span(given, "beginTimestamp", "endTimestamp")?);
    reader.tags = given.get("subExpression").unwrap_or("*");
    reader.open_all(given.get("lmqParentTopic"), Start::Time(begin_ms))?;
    print_all(given, reader, (end_ms, i64::MAX), if given.truth("printBody")? == Some(false) { 0 } else { usize::MAX })
}

fn consume(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    let (topic, (begin_ms, end_ms), queue) =
        (given.text("topic"), span(given, "beginTimestamp", "endTimestamp")?, given.int("queueId")?);
    let start = match given.within("offset", 0..=i64::MAX)? {
        Some(_) if queue.is_none() => return Err("-o needs -i".into()),
        Some(offset) => Start::Offset(offset),
        None => Start::Time(begin_ms),
    };
    let mut reader = Reader::new(cluster, topic);
    reader.group = given.get("consumerGroup").unwrap_or(TOOLS_CONSUMER);
    let named = given.get("brokerName").map(|name| holder(cluster, topic, None, name)).transpose()?;
    for (broker, queues) in
        cluster.holders(topic, None)?.iter().filter(|holder| named.as_ref().is_none_or(|named| *named == holder.0))
    {
        queue.map_or(0..*queues, |id| id..id.saturating_add(1)).try_for_each(|id| reader.open(broker, id, start))?;
    }
    print_all(given, reader, (end_ms, given.within("MessageNumber", 1..=i64::MAX)?.unwrap_or(128)), usize::MAX)
}

/// Encodes the properties that have a value.
pub(super) fn properties(pairs: &[(&str, Option<&str>)]) -> Outcome<String> {
    let mut text = String::new();
    for (name, value) in pairs.iter().filter_map(|(name, value)| Some((name, (*value)?))) {
        if [*name, value].iter().any(|part| part.is_empty() || part.contains([NAME_END, VALUE_END])) {
            return Err(
                format!("property '{name}': a name or a value cannot be empty, or hold the bytes 1 and 2").into()
            );
        }
        push_property(&mut text, name, value);
    }
    Ok(text)
}

fn send(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    if given.truth("msgTraceEnable")? == Some(true) {
        return Err("--msgTraceEnable true is not supported: only Apache's clients write traces".into());
    }
    let properties = properties(&[(prop::KEYS, given.get("key")), (prop::TAGS, given.get("tags"))])?;
    let mut sender = Sender::new(cluster, given.text("topic"), given.get("broker"), given.int("qid")?)?;
    Ok(json!([sender.send(&properties, given.text("body").as_bytes())?]))
}
