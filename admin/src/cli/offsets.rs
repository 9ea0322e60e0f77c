//! Subcommands that change a group's offsets.
use super::error::{Error, Result};
use super::flags::{OptionalFlag, Parsed, Parser, boolean, within};
use super::output::Output;
use super::targets::{brokers_with, server_at};
use crate::cluster::{Broker, Cluster, number, unless};
use crate::time;
use clap::{Args, Subcommand};
use serde::Serialize;
use uringmq_proto::body::offset::ResetOffsetBody;
use uringmq_proto::codes::{request, response};
use uringmq_proto::headers::admin::ResetConsumerOffset;

// Sentinel values for the timestamp, queue id and offset of an offset reset request.
const END_OF_QUEUE: i64 = -1;
const ALL_QUEUES: i32 = -1;
const OFFSET_BY_TIME: i64 = -1;

#[derive(Subcommand)]
#[command(rename_all = "camelCase")]
pub(super) enum Command {
    /// Move a group's offsets to a time, or one of them to an offset
    ResetOffsetByTime(ResetOffsetByTimeArgs),
    /// Move a group's offsets to the end of a topic
    SkipAccumulatedMessage(SkipAccumulatedMessageArgs),
    /// Copy one group's offsets on a topic to another
    CloneGroupOffset(CloneGroupOffsetArgs),
}

impl Command {
    pub fn run(&self, cluster: &Cluster, out: &Output<'_>) -> Result<()> {
        match self {
            Self::ResetOffsetByTime(args) => out.finish(reset(cluster, args)?),
            Self::SkipAccumulatedMessage(args) => out.finish(skip(cluster, args)?),
            Self::CloneGroupOffset(args) => out.finish(copy(cluster, args)?),
        }
    }
}

#[derive(Serialize)]
struct NewOffset {
    broker: String,
    queue: i32,
    offset: i64,
}

#[derive(Args)]
#[group(skip)]
pub(super) struct ResetOffsetByTimeArgs {
    /// The consumer group
    #[arg(short = 'g', long)]
    group: String,
    /// The topic
    #[arg(short = 't', long)]
    topic: String,
    #[arg(short = 's', long, value_parser = reset_time(), help = time::FORMS)]
    timestamp: Parsed<i64>,
    /// With false, a broker that resets through its clients moves offsets back only [default: true]
    #[arg(short = 'f', long, value_parser = boolean())]
    force: Option<Parsed<bool>>,
    /// Only this cluster; for a light queue, its parent topic
    #[arg(short = 'c', long)]
    cluster: Option<String>,
    /// Only on this broker, as HOST:PORT
    #[arg(short = 'b', long)]
    broker: Option<String>,
    /// Only this queue; needs -b
    #[arg(short = 'q', long, value_parser = within(0..=i32::MAX))]
    queue: Option<Parsed<i32>>,
    /// To this offset, whatever -s says; needs -q
    #[arg(short = 'o', long, value_parser = within(0..=i64::MAX))]
    offset: Option<Parsed<i64>>,
}

fn reset_time() -> Parser<i64> {
    Parser::new(time::FORMS, |text| if text == "now" { Some(END_OF_QUEUE) } else { time::parse(text.trim()) })
}

fn reset(cluster: &Cluster, args: &ResetOffsetByTimeArgs) -> Result<Vec<NewOffset>> {
    let (queue, offset) = (args.queue.get()?, args.offset.get()?);
    if (queue.is_some() && args.broker.is_none()) || (offset.is_some() && queue.is_none()) {
        return Err(Error::Usage("-o needs -q, and -q needs -b"));
    }
    let header = ResetConsumerOffset {
        group: &args.group,
        topic: &args.topic,
        timestamp_ms: args.timestamp.get()?,
        is_force: args.force.get_or(true)?,
        queue_id: queue.unwrap_or(ALL_QUEUES),
        offset: offset.unwrap_or(OFFSET_BY_TIME),
    };
    let brokers = match &args.broker {
        Some(address) => vec![server_at(address)],
        None => brokers_with(cluster, &args.topic, args.cluster.as_deref())?,
    };
    reset_on(cluster, &brokers, &header)
}

#[derive(Args)]
#[group(skip)]
pub(super) struct SkipAccumulatedMessageArgs {
    /// The consumer group
    #[arg(short = 'g', long)]
    group: String,
    /// The topic
    #[arg(short = 't', long)]
    topic: String,
    /// With false, a broker that resets through its clients moves offsets back only [default: true]
    #[arg(short = 'f', long, value_parser = boolean())]
    force: Option<Parsed<bool>>,
    /// Only this cluster; for a light queue, its parent topic
    #[arg(short = 'c', long)]
    cluster: Option<String>,
}

fn skip(cluster: &Cluster, args: &SkipAccumulatedMessageArgs) -> Result<Vec<NewOffset>> {
    let header = ResetConsumerOffset {
        group: &args.group,
        topic: &args.topic,
        timestamp_ms: END_OF_QUEUE,
        is_force: args.force.get_or(true)?,
        queue_id: ALL_QUEUES,
        offset: OFFSET_BY_TIME,
    };
    reset_on(cluster, &brokers_with(cluster, &args.topic, args.cluster.as_deref())?, &header)
}

fn reset_on(cluster: &Cluster, brokers: &[Broker], header: &ResetConsumerOffset<'_>) -> Result<Vec<NewOffset>> {
    let mut rows = Vec::new();
    for broker in brokers {
        let moved: ResetOffsetBody =
            cluster.get(&broker.address, request::INVOKE_BROKER_TO_RESET_OFFSET, &header.ext())?;
        for (queue, offset) in moved.offset_table.0 {
            rows.push(NewOffset { broker: queue.broker_name, queue: queue.queue_id, offset });
        }
    }
    Ok(rows)
}

#[derive(Args)]
#[group(skip)]
pub(super) struct CloneGroupOffsetArgs {
    /// From this group
    #[arg(id = "srcGroup", short = 's', long)]
    src_group: String,
    /// To this group
    #[arg(id = "destGroup", short = 'd', long)]
    dest_group: String,
    /// The topic
    #[arg(short = 't', long)]
    topic: String,
    /// Has no effect: offsets are copied in any case
    #[arg(short = 'o', long)]
    offline: Option<String>,
}

fn copy(cluster: &Cluster, args: &CloneGroupOffsetArgs) -> Result<Vec<NewOffset>> {
    let (topic, mut rows) = (args.topic.as_str(), Vec::new());
    for (broker, queues) in cluster.holders(topic, None)? {
        for queue in 0..queues {
            let call = |code, group: &str, field| {
                let ext = [("consumerGroup", group.into()), ("topic", topic.into()), ("queueId", queue.into()), field];
                cluster.ok(&broker.address, code, &ext, b"")
            };
            let source = call(request::QUERY_CONSUMER_OFFSET, &args.src_group, ("setZeroIfNotFound", false.into()));
            let Some(source) = unless(response::QUERY_NOT_FOUND, source)? else { continue };
            let offset = number(&source, "offset")?;
            call(request::UPDATE_CONSUMER_OFFSET, &args.dest_group, ("commitOffset", offset.into()))?;
            rows.push(NewOffset { broker: broker.name.clone(), queue, offset });
        }
    }
    if rows.is_empty() {
        return Err(Error::NoOffsets { group: args.src_group.clone(), topic: args.topic.clone() });
    }
    Ok(rows)
}
