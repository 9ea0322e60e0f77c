//! Subcommands that change a group's offsets.
use crate::error::{Error, Result};
use crate::flags::{OptionalFlag, Parsed, Parser, boolean, within};
use crate::output::Output;
use crate::targets::server_at;
use clap::{Args, Subcommand};
use uringmq_admin::cluster::resets::{ALL_QUEUES, END_OF_QUEUE, NewOffset, OFFSET_BY_TIME, QueueReset, parse_target};
use uringmq_admin::cluster::{Broker, Cluster, not_on_broker};
use uringmq_admin::time::{self, Zone};
use uringmq_proto::headers::admin::ResetConsumerOffset;

#[derive(Subcommand)]
#[command(rename_all = "camelCase")]
pub(crate) enum Command {
    /// Move a group's offsets to a time, or one of them to an offset
    ResetOffsetByTime(ResetOffsetByTimeArgs),
    /// Move a group's offsets to the end of a topic
    SkipAccumulatedMessage(ResetArgs),
    /// Copy one group's offsets on a topic to another
    CloneGroupOffset(CloneGroupOffsetArgs),
}

impl Command {
    pub(crate) fn run(&self, cluster: &Cluster, out: &Output<'_>) -> Result<()> {
        match self {
            Self::ResetOffsetByTime(args) => out.finish(reset(cluster, args, out)?),
            Self::SkipAccumulatedMessage(args) => out.finish(skip(cluster, args, out)?),
            Self::CloneGroupOffset(args) => out.finish(copy(cluster, args, out)?),
        }
    }
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct ResetOffsetByTimeArgs {
    #[command(flatten)]
    common: ResetArgs,
    #[arg(short = 's', long, value_parser = Parser::explaining(|text| parse_target(text, &Zone::Host)), help = time::FORMS)]
    timestamp: Parsed<i64>,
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

fn reset(cluster: &Cluster, args: &ResetOffsetByTimeArgs, out: &Output<'_>) -> Result<Vec<QueueReset>> {
    let (queue, offset) = (args.queue.get()?, args.offset.get()?);
    if (queue.is_some() && args.broker.is_none()) || (offset.is_some() && queue.is_none()) {
        return Err(Error::Usage("-o needs -q, and -q needs -b"));
    }
    let header = ResetConsumerOffset {
        // With `-o` the time is not used, so scripts pass any number.
        timestamp_ms: args.timestamp.get().or_else(|error| offset.map(|_| 0).ok_or(error))?,
        queue_id: queue.unwrap_or(ALL_QUEUES),
        offset: offset.unwrap_or(OFFSET_BY_TIME),
        ..args.common.to_end()?
    };
    let holders = cluster.holders(&args.common.topic, args.common.cluster.as_deref());
    let holders = match &args.broker {
        None => holders?,
        Some(address) => match holders.into_iter().flatten().find(|(broker, _)| broker.address == *address) {
            Some(holder) => vec![holder],
            None if args.common.dry_run => {
                return Err(not_on_broker(&args.common.topic, address).into());
            }
            None => vec![(server_at(address), 0)],
        },
    };
    apply(&holders, &header, args.common.dry_run, out)
}

/// Runs a reset, and says how it was understood and how many messages it affects.
fn apply(
    holders: &[(Broker, i32)],
    header: &ResetConsumerOffset<'_>,
    is_dry_run: bool,
    out: &Output<'_>,
) -> Result<Vec<QueueReset>> {
    let reset = out.cluster.reset(holders, header, is_dry_run)?;
    let verb = if is_dry_run { "would move" } else { "moved" };
    let queue = if header.queue_id < 0 { String::new() } else { format!("queue {} of ", header.queue_id) };
    let target = match header.timestamp_ms {
        _ if header.offset >= 0 => format!("offset {}", header.offset),
        END_OF_QUEUE => "the end".to_owned(),
        0 => "the start".to_owned(),
        ms => time::describe(ms),
    };
    out.note(&format!("{verb} group {} on {queue}topic {} to {target}; {}", header.group, header.topic, reset.effect));
    Ok(reset.queues)
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct ResetArgs {
    /// The consumer group
    #[arg(short = 'g', long)]
    group: String,
    /// The topic
    #[arg(short = 't', long)]
    topic: String,
    /// With false, offsets only move back; a broker that cannot ensure that is not asked to skip [default: true]
    #[arg(short = 'f', long, value_parser = boolean())]
    force: Option<Parsed<bool>>,
    /// Only this cluster; for a light queue, its parent topic
    #[arg(short = 'c', long)]
    cluster: Option<String>,
    /// Only show the offsets that this would set. The right to set them is not checked
    #[arg(long)]
    dry_run: bool,
}

impl ResetArgs {
    /// The request that moves all queues to their ends.
    fn to_end(&self) -> Result<ResetConsumerOffset<'_>> {
        Ok(ResetConsumerOffset {
            group: &self.group,
            topic: &self.topic,
            timestamp_ms: END_OF_QUEUE,
            is_force: self.force.get_or(true)?,
            queue_id: ALL_QUEUES,
            offset: OFFSET_BY_TIME,
        })
    }
}

fn skip(cluster: &Cluster, args: &ResetArgs, out: &Output<'_>) -> Result<Vec<QueueReset>> {
    apply(&cluster.holders(&args.topic, args.cluster.as_deref())?, &args.to_end()?, args.dry_run, out)
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct CloneGroupOffsetArgs {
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

fn copy(cluster: &Cluster, args: &CloneGroupOffsetArgs, out: &Output<'_>) -> Result<Vec<NewOffset>> {
    let topic = args.topic.as_str();
    let groups = [args.src_group.as_str(), &args.dest_group];
    let (rows, effect) = cluster.plan_clone(groups, topic)?;
    cluster.clone_offsets(groups, topic, &rows)?;
    out.note(&format!(
        "moved group {} on topic {topic} to the offsets of {}; {effect}",
        args.dest_group, args.src_group
    ));
    Ok(rows)
}
