//! mqadmin's subcommands for messages.
use crate::error::{Error, Result};
use crate::flags::{OptionalFlag, Parsed, Parser, boolean, charset, list, tags, time_ms, within};
use crate::output::{self, Output};
use clap::{Args, Subcommand};
use encoding_rs::Encoding;
use serde::Serialize;
use uringmq_admin::cluster::messages::{Index, Message, MessageView, Span, sort_without_repeats};
use uringmq_admin::cluster::reader::{Reader, Start};
use uringmq_admin::cluster::sending::{SendResult, Sender, encode_properties};
use uringmq_admin::cluster::traces::TraceEvent;
use uringmq_admin::cluster::{Cluster, filter};
use uringmq_admin::time;
use uringmq_proto::message::prop;
use uringmq_proto::names::{TOOLS_CONSUMER, TRACE_TOPIC, is_light_queue};

#[derive(Subcommand)]
#[command(rename_all = "camelCase")]
pub(crate) enum Command {
    /// Show messages by their ids, separated by commas
    QueryMsgById(QueryMsgByIdArgs),
    /// Show a message by its producer's id
    QueryMsgByUniqueKey(QueryMsgByUniqueKeyArgs),
    /// List the newest messages with a key
    QueryMsgByKey(QueryMsgByKeyArgs),
    /// Show the message at an offset of a queue
    QueryMsgByOffset(QueryMsgByOffsetArgs),
    /// Show the trace of a message
    QueryMsgTraceById(QueryMsgTraceByIdArgs),
    /// Print the messages of a topic
    PrintMsg(PrintMsgArgs),
    /// Print some messages of a topic or a queue, without committing offsets
    ConsumeMessage(ConsumeMessageArgs),
    /// Send one message
    SendMessage(SendMessageArgs),
}

impl Command {
    pub(crate) fn run(&self, cluster: &Cluster, out: &Output<'_>) -> Result<()> {
        match self {
            Self::QueryMsgById(args) => out.finish(by_id(cluster, args)?),
            Self::QueryMsgByUniqueKey(args) => out.finish(by_unique_key(cluster, args)?),
            Self::QueryMsgByKey(args) => out.finish(by_key(cluster, args)?),
            Self::QueryMsgByOffset(args) => out.finish(by_offset(cluster, args)?),
            Self::QueryMsgTraceById(args) => out.finish(trace(cluster, args)?),
            Self::PrintMsg(args) => print(cluster, args, out),
            Self::ConsumeMessage(args) => consume(cluster, args, out),
            Self::SendMessage(args) => out.finish([send(cluster, args)?]),
        }
    }
}

fn span(begin: &Option<Parsed<i64>>, end: &Option<Parsed<i64>>) -> Result<Span> {
    let (begin_ms, end_ms) = (begin.get_or(0)?, end.get_or(i64::MAX)?);
    if begin_ms > end_ms {
        eprintln!("warning: the start is later than the end, so nothing can match; a duration counts back from now");
    }
    Ok((begin_ms, end_ms))
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct Recipient {
    /// Have a member of this group consume the message now
    #[arg(id = "consumerGroup", short = 'g', long)]
    consumer_group: Option<String>,
    /// The client id of that member
    #[arg(id = "clientId", short = 'd', long)]
    client_id: Option<String>,
}

/// The result of a query by id: the message was shown, resent or delivered to a consumer.
#[derive(Serialize)]
#[serde(untagged)]
enum QueryResult {
    Shown(Box<MessageView>),
    Resent(SendResult),
    /// The consumer's result, unchanged. The fields depend on the client's language and version.
    Delivered(serde_json::Value),
}

fn show_or_deliver(
    cluster: &Cluster,
    recipient: &Recipient,
    message: &Message,
    charset: Option<&'static Encoding>,
) -> Result<QueryResult> {
    let (group, client) = match (recipient.consumer_group.as_deref(), recipient.client_id.as_deref()) {
        (None, None) => return Ok(QueryResult::Shown(Box::new(message.view_in(charset, usize::MAX)))),
        (Some(group), Some(client)) => (group, client),
        _ => return Err(Error::Usage("-g and -d need each other")),
    };
    Ok(QueryResult::Delivered(cluster.deliver(message, group, client)?))
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct QueryMsgByIdArgs {
    /// The topic
    #[arg(short = 't', long)]
    topic: String,
    /// The producer's id of the message, or its offset id
    #[arg(id = "msgId", short = 'i', long, value_parser = list())]
    msg_id: Parsed<Vec<String>>,
    #[command(flatten)]
    recipient: Recipient,
    /// Whether to send the message to its topic again, or a dead letter to its group
    #[arg(id = "sendMessage", short = 's', long, value_parser = boolean())]
    send_message: Option<Parsed<bool>>,
    /// Has no effect
    #[arg(id = "unitName", short = 'u', long)]
    unit_name: Option<String>,
    /// The character set of the body, such as GBK; other bodies are printed in Base64 [default: UTF-8]
    #[arg(id = "bodyFormat", short = 'f', long, value_parser = charset())]
    body_format: Option<Parsed<&'static Encoding>>,
    /// Only this cluster; for a light queue, its parent topic
    #[arg(short = 'c', long)]
    cluster: Option<String>,
}

fn by_id(cluster: &Cluster, args: &QueryMsgByIdArgs) -> Result<Vec<QueryResult>> {
    let charset = args.body_format.get()?;
    let resends = args.send_message.get_or(false)?;
    if resends && (args.recipient.consumer_group.is_some() || args.recipient.client_id.is_some()) {
        return Err(Error::Usage(
            "-s true sends to all groups of the topic, and -g with -d to one member; give only one",
        ));
    }
    // All are looked up first, so that a mistyped id does not leave the others half sent.
    let mut messages = Vec::new();
    for id in args.msg_id.get()? {
        let found = cluster.find_by_id(&args.topic, args.cluster.as_deref(), &id)?.into_iter().next();
        messages.push(found.ok_or_else(|| Error::NoMessageWithId { topic: args.topic.clone(), id })?);
    }
    let act_on = |message: &Message| {
        if resends {
            Ok(QueryResult::Resent(cluster.send_again(message)?))
        } else {
            show_or_deliver(cluster, &args.recipient, message, charset)
        }
    };
    messages.iter().map(act_on).collect()
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct QueryMsgByUniqueKeyArgs {
    /// The topic
    #[arg(short = 't', long)]
    topic: String,
    /// The producer's id of the message, or its offset id
    #[arg(id = "msgId", short = 'i', long)]
    msg_id: String,
    #[command(flatten)]
    recipient: Recipient,
    /// Also show later copies of the message
    #[arg(id = "showAll", short = 'a', long)]
    show_all: bool,
    /// Only this cluster; for a light queue, its parent topic
    #[arg(short = 'c', long)]
    cluster: Option<String>,
    #[arg(id = "startTime", short = 's', long, value_parser = time_ms(), help = time::FORMS)]
    start_time: Option<Parsed<i64>>,
    #[arg(id = "endTime", short = 'e', long, value_parser = time_ms(), help = time::FORMS)]
    end_time: Option<Parsed<i64>>,
}

fn by_unique_key(cluster: &Cluster, args: &QueryMsgByUniqueKeyArgs) -> Result<Vec<QueryResult>> {
    let holders = cluster.holders(&args.topic, args.cluster.as_deref())?;
    let span = span(&args.start_time, &args.end_time)?;
    let mut found = cluster.find_copies(&holders, &args.topic, &args.msg_id, span)?;
    if found.is_empty() {
        return Err(Error::NoMessageWithId { topic: args.topic.clone(), id: args.msg_id.clone() });
    }
    if !args.show_all || args.recipient.client_id.is_some() {
        if found.len() > 1 {
            cluster.warn(format!("{} later copies have this id too; -a without -d shows them", found.len() - 1));
        }
        found.truncate(1);
    }
    found.iter().map(|message| show_or_deliver(cluster, &args.recipient, message, None)).collect()
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct QueryMsgByKeyArgs {
    /// The topic
    #[arg(short = 't', long)]
    topic: String,
    /// The key, or several, as A,B
    #[arg(id = "msgKey", short = 'k', long)]
    msg_key: String,
    #[arg(id = "beginTimestamp", short = 'b', long, value_parser = time_ms(), help = time::FORMS)]
    begin_timestamp: Option<Parsed<i64>>,
    #[arg(id = "endTimestamp", short = 'e', long, value_parser = time_ms(), help = time::FORMS)]
    end_timestamp: Option<Parsed<i64>>,
    /// The maximum number of messages per broker [default: 64]
    #[arg(id = "maxNum", short = 'm', long, value_parser = within(0..=i32::MAX))]
    max_num: Option<Parsed<i32>>,
    /// K for keys, T for tags [default: K]
    #[arg(id = "keyType", short = 'p', long, value_parser = index_letter())]
    key_type: Option<Parsed<Index>>,
    /// Only this cluster; for a light queue, its parent topic
    #[arg(short = 'c', long)]
    cluster: Option<String>,
}

fn index_letter() -> Parser<Index> {
    Parser::new("K or T", |text| match text {
        "K" => Some(Index::Keys),
        "T" => Some(Index::Tags),
        _ => None,
    })
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct KeyMatch {
    id: String,
    broker: String,
    queue: i32,
    offset: i64,
    store_time: i64,
}

fn by_key(cluster: &Cluster, args: &QueryMsgByKeyArgs) -> Result<Vec<KeyMatch>> {
    let index = args.key_type.get_or(Index::Keys)?;
    let span = span(&args.begin_timestamp, &args.end_timestamp)?;
    let most = args.max_num.get_or(64)?;
    let holders = cluster.holders(&args.topic, args.cluster.as_deref())?;
    let keys = if index == Index::Keys { filter::keys(&args.msg_key) } else { vec![&*args.msg_key] };
    let mut found = Vec::new();
    for key in keys {
        found.extend(cluster.find_by_key(&holders, &args.topic, (index, key), span, most)?);
    }
    sort_without_repeats(&mut found);
    let row = |message: Message| KeyMatch {
        id: message.id(),
        broker: message.broker,
        queue: message.queue,
        offset: message.offset,
        store_time: message.stored_ms,
    };
    Ok(found.into_iter().map(row).collect())
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct QueryMsgByOffsetArgs {
    /// The topic
    #[arg(short = 't', long)]
    topic: String,
    /// The broker's name
    #[arg(id = "brokerName", short = 'b', long)]
    broker_name: String,
    /// The queue
    #[arg(id = "queueId", short = 'i', long, value_parser = within(0..=i32::MAX))]
    queue_id: Parsed<i32>,
    /// The offset
    #[arg(short = 'o', long, value_parser = within(0..=i64::MAX))]
    offset: Parsed<i64>,
    /// The character set of the body, such as GBK; other bodies are printed in Base64 [default: UTF-8]
    #[arg(id = "bodyFormat", short = 'f', long, value_parser = charset())]
    body_format: Option<Parsed<&'static Encoding>>,
    /// For a light queue, its parent topic
    #[arg(id = "routeTopic", short = 'r', long)]
    route_topic: Option<String>,
}

fn by_offset(cluster: &Cluster, args: &QueryMsgByOffsetArgs) -> Result<MessageView> {
    let charset = args.body_format.get()?;
    let topic = args.topic.as_str();
    let offset = args.offset.get()?;
    let via = if is_light_queue(topic) { args.route_topic.as_deref() } else { None };
    let (broker, _) = cluster.holder(topic, via, &args.broker_name)?;
    let found = cluster.message_at(&broker, (topic, args.queue_id.get()?), offset)?;
    Ok(found.ok_or_else(|| Error::NoMessageAtOffset { topic: topic.to_owned(), offset })?.view_in(charset, usize::MAX))
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct QueryMsgTraceByIdArgs {
    /// The producer's id of the message
    #[arg(id = "msgId", short = 'i', long)]
    msg_id: String,
    /// The trace topic [default: RMQ_SYS_TRACE_TOPIC]
    #[arg(id = "traceTopic", short = 't', long)]
    trace_topic: Option<String>,
    #[arg(id = "beginTimestamp", short = 'b', long, value_parser = time_ms(), help = time::FORMS)]
    begin_timestamp: Option<Parsed<i64>>,
    #[arg(id = "endTimestamp", short = 'e', long, value_parser = time_ms(), help = time::FORMS)]
    end_timestamp: Option<Parsed<i64>>,
    /// The maximum number of trace messages per broker [default: 64]
    #[arg(id = "maxNum", short = 'c', long, value_parser = within(0..=i32::MAX))]
    max_num: Option<Parsed<i32>>,
}

fn trace(cluster: &Cluster, args: &QueryMsgTraceByIdArgs) -> Result<Vec<TraceEvent>> {
    let span = span(&args.begin_timestamp, &args.end_timestamp)?;
    let most = args.max_num.get_or(64)?;
    Ok(cluster.trace_events(args.trace_topic.as_deref().unwrap_or(TRACE_TOPIC), &args.msg_id, span, most)?)
}

fn print_all(
    out: &Output<'_>,
    mut reader: Reader<'_>,
    end_ms: i64,
    most: i64,
    view: impl Fn(&Message) -> MessageView,
) -> Result<()> {
    for _ in 0..most {
        let Some(message) = reader.read()?.filter(|message| message.stored_ms <= end_ms) else { break };
        out.print(&view(&message))?;
        if !out.is_json {
            output::write(b"\n")?;
        }
    }
    Ok(())
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct PrintMsgArgs {
    /// The topic
    #[arg(short = 't', long)]
    topic: String,
    /// The character set of the bodies, such as GBK; other bodies are printed in Base64 [default: UTF-8]
    #[arg(id = "charsetName", short = 'c', long, value_parser = charset())]
    charset_name: Option<Parsed<&'static Encoding>>,
    /// Only these tags, as A,B or 'A || B'
    #[arg(id = "subExpression", short = 's', long, value_parser = tags())]
    sub_expression: Option<Parsed<String>>,
    #[arg(id = "beginTimestamp", short = 'b', long, value_parser = time_ms(), help = time::FORMS)]
    begin_timestamp: Option<Parsed<i64>>,
    #[arg(id = "endTimestamp", short = 'e', long, value_parser = time_ms(), help = time::FORMS)]
    end_timestamp: Option<Parsed<i64>>,
    /// Whether to print bodies [default: true]
    #[arg(id = "printBody", short = 'd', long, value_parser = boolean())]
    print_body: Option<Parsed<bool>>,
    /// For a light queue, its parent topic
    #[arg(id = "lmqParentTopic", short = 'l', long)]
    lmq_parent_topic: Option<String>,
}

fn print(cluster: &Cluster, args: &PrintMsgArgs, out: &Output<'_>) -> Result<()> {
    let charset = args.charset_name.get()?;
    let (begin_ms, end_ms) = span(&args.begin_timestamp, &args.end_timestamp)?;
    let tags = args.sub_expression.get_or("*".to_owned())?;
    let mut reader = Reader::new(cluster, &args.topic);
    reader.tags = &tags;
    reader.open_all(args.lmq_parent_topic.as_deref(), Start::Time(begin_ms))?;
    let body_bytes_max = if args.print_body.get_or(true)? { usize::MAX } else { 0 };
    print_all(out, reader, end_ms, i64::MAX, |message| message.view_in(charset, body_bytes_max))
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct ConsumeMessageArgs {
    /// The topic
    #[arg(short = 't', long)]
    topic: String,
    /// Only this broker
    #[arg(id = "brokerName", short = 'b', long)]
    broker_name: Option<String>,
    /// Only this queue
    #[arg(id = "queueId", short = 'i', long, value_parser = within(0..=i32::MAX))]
    queue_id: Option<Parsed<i32>>,
    /// From this offset; needs -i
    #[arg(short = 'o', long, value_parser = within(0..=i64::MAX))]
    offset: Option<Parsed<i64>>,
    /// Pull as this consumer group
    #[arg(id = "consumerGroup", short = 'g', long)]
    consumer_group: Option<String>,
    #[arg(id = "beginTimestamp", short = 's', long, value_parser = time_ms(), help = time::FORMS)]
    begin_timestamp: Option<Parsed<i64>>,
    #[arg(id = "endTimestamp", short = 'e', long, value_parser = time_ms(), help = time::FORMS)]
    end_timestamp: Option<Parsed<i64>>,
    /// The maximum number of messages [default: 128]
    #[arg(id = "MessageNumber", short = 'c', long, value_parser = within(1..=i64::MAX))]
    message_number: Option<Parsed<i64>>,
}

fn consume(cluster: &Cluster, args: &ConsumeMessageArgs, out: &Output<'_>) -> Result<()> {
    let (begin_ms, end_ms) = span(&args.begin_timestamp, &args.end_timestamp)?;
    let queue = args.queue_id.get()?;
    let start = match args.offset.get()? {
        Some(_) if queue.is_none() => return Err(Error::Usage("-o needs -i")),
        Some(offset) => {
            if args.begin_timestamp.is_some() {
                cluster.warn("-o decides where to start, so -s has no effect".to_owned());
            }
            Start::Offset(offset)
        }
        None => Start::Time(begin_ms),
    };
    let mut reader = Reader::new(cluster, &args.topic);
    reader.group = args.consumer_group.as_deref().unwrap_or(TOOLS_CONSUMER);
    let named = args
        .broker_name
        .as_ref()
        .map(|name| cluster.holder(&args.topic, None, name))
        .transpose()?
        .map(|(broker, _)| broker);
    for (broker, queues) in cluster.holders(&args.topic, None)? {
        if named.as_ref().is_none_or(|named| *named == broker) {
            let mut ids = queue.map_or(0..queues, |id| id..id.saturating_add(1));
            ids.try_for_each(|id| reader.open(&broker, id, start))?;
        }
    }
    print_all(out, reader, end_ms, args.message_number.get_or(128)?, |message| message.view(usize::MAX))
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct SendMessageArgs {
    /// The topic
    #[arg(short = 't', long)]
    topic: String,
    /// The message body
    #[arg(short = 'p', long)]
    body: String,
    /// The message keys
    #[arg(short = 'k', long)]
    key: Option<String>,
    /// The message tag
    #[arg(short = 'c', long)]
    tags: Option<String>,
    /// To the broker of this name
    #[arg(short = 'b', long)]
    broker: Option<String>,
    /// To this queue
    #[arg(short = 'i', long, value_parser = within(0..=i32::MAX))]
    qid: Option<Parsed<i32>>,
    /// Only false: this command writes no traces
    #[arg(id = "msgTraceEnable", short = 'm', long, value_parser = boolean())]
    msg_trace_enable: Option<Parsed<bool>>,
}

fn send(cluster: &Cluster, args: &SendMessageArgs) -> Result<SendResult> {
    if args.msg_trace_enable.get_or(false)? {
        return Err(Error::UnsupportedTrace);
    }
    let properties = encode_properties(&[(prop::KEYS, args.key.as_deref()), (prop::TAGS, args.tags.as_deref())])?;
    let mut sender = Sender::new(cluster, &args.topic, args.broker.as_deref(), args.qid.get()?)?;
    let result = sender.send(&properties, args.body.as_bytes())?;
    warn_if_created(&sender, cluster);
    result.confirmed()?;
    Ok(result)
}

/// Call after the first message is stored. The topic's name may be mistyped.
pub(crate) fn warn_if_created(sender: &Sender<'_>, cluster: &Cluster) {
    if sender.creates {
        cluster.warn(format!("topic {} did not exist, and was created with default settings", sender.topic));
    }
}
