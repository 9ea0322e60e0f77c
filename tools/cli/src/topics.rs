//! Subcommands for topics.
use crate::confirmation::Confirmation;
use crate::error::Result;
use crate::flags::{OptionalFlag, Parsed, Parser, boolean, check_single, within};
use crate::output::{Output, warn_unless};
use crate::targets::{Changed, Targets, brokers_with, change_each, cluster_or_only, masters_of};
use clap::{Args, Subcommand};
use serde::Serialize;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io::IsTerminal;
use std::sync::Arc;
use uringmq_admin::cluster::edits::TopicChanges;
use uringmq_admin::cluster::rows::{merged_subscriptions, merged_topics};
use uringmq_admin::cluster::settings::Edit;
use uringmq_admin::cluster::{Broker, Cluster, parse};
use uringmq_admin::time;
use uringmq_monitor::report::{Scope, is_system_topic, show_bytes};
use uringmq_proto::body::stats::{TopicList, TopicStatsTable, WITH_USAGE};
use uringmq_proto::body::topic::TopicConfig;
use uringmq_proto::codes::{request, response};
use uringmq_proto::names;

const RECENT_MS: i64 = 60_000;

#[derive(Subcommand)]
#[command(rename_all = "camelCase")]
pub(crate) enum Command {
    /// List the topics
    TopicList(TopicListArgs),
    /// Show the brokers and queues of a topic
    TopicRoute(TopicRouteArgs),
    /// Show the offsets, the size on disk and the oldest message of a topic's queues
    TopicStatus(TopicStatusArgs),
    /// Show a topic's settings and attributes on each broker
    GetTopicConfig(TopicArgs),
    /// List the clusters that have a topic
    TopicClusterList(TopicArgs),
    /// Create a topic, or change the given settings of one
    UpdateTopic(UpdateTopicArgs),
    /// Change a topic's permission
    UpdateTopicPerm(UpdateTopicPermArgs),
    /// Delete a topic with its messages
    DeleteTopic(DeleteTopicArgs),
    /// Drop a topic's messages, or those before a time, and keep the topic
    PurgeTopic(crate::purge::PurgeTopicArgs),
    /// Show the rates and lags of topics and their groups
    StatsAll(StatsAllArgs),
}

impl Command {
    pub(crate) fn run(&self, cluster: &Cluster, out: &Output<'_>) -> Result<()> {
        match self {
            Self::TopicList(args) if args.cluster_model => out.finish(list_with_groups(cluster, args)?),
            Self::TopicList(args) => {
                out.finish(list(cluster, args)?)?;
                if !args.no_system && !out.is_json && std::io::stdout().is_terminal() {
                    out.note("--no-system lists only your own topics");
                }
                Ok(())
            }
            Self::TopicRoute(args) => out.finish(route(cluster, args)?),
            Self::TopicStatus(args) => status(cluster, args, out),
            Self::GetTopicConfig(args) => out.finish(config(cluster, &args.topic)?),
            Self::TopicClusterList(args) => out.finish(clusters(cluster, args)?),
            Self::UpdateTopic(args) => out.finish(update(cluster, args, out)?),
            Self::UpdateTopicPerm(args) => out.finish(update_perm(cluster, args, out)?),
            Self::DeleteTopic(args) => delete(cluster, args, out),
            Self::PurgeTopic(args) => crate::purge::run(cluster, args, out),
            Self::StatsAll(args) => out.finish(stats(cluster, args)?),
        }
    }
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct TopicListArgs {
    /// Also show their clusters and groups
    #[arg(id = "clusterModel", short = 'c', long)]
    cluster_model: bool,
    /// Leave out the brokers' own topics, and those of retries and dead letters
    #[arg(long)]
    no_system: bool,
}

impl TopicListArgs {
    /// Returns a predicate that selects the topics to list.
    fn filter(&self, cluster: &Cluster) -> Result<impl Fn(&str) -> bool> {
        let brokers = if self.no_system { cluster.brokers()? } else { Vec::new() };
        Ok(move |topic: &str| {
            let is_of_broker = brokers.iter().any(|broker| is_system_topic(topic, &broker.cluster, &broker.name));
            !(self.no_system && (names::is_retry_or_dlq(topic) || is_of_broker))
        })
    }
}

/// The topics that `topicList --no-system` lists.
pub(crate) fn own(cluster: &Cluster) -> Result<BTreeSet<String>> {
    list(cluster, &TopicListArgs { cluster_model: false, no_system: true })
}

fn list(cluster: &Cluster, args: &TopicListArgs) -> Result<BTreeSet<String>> {
    let all: Vec<String> = match cluster.ask_namesrv(request::GET_ALL_TOPIC_LIST_FROM_NAMESERVER, &[]) {
        // The brokers know every user, and name the topics that this one may read.
        Err(failure) if failure.code == Some(response::NO_PERMISSION) => {
            let topics = cluster.reports(&Scope::All)?.into_iter().flat_map(|report| report.topics);
            topics.map(|topic| topic.name.to_string()).collect()
        }
        listed => parse::<TopicList>(&listed?)?.topic_list.into_iter().collect(),
    };
    cluster.warn_of_missing(None, None);
    let is_wanted = args.filter(cluster)?;
    Ok(all.into_iter().filter(|topic| is_wanted(topic)).collect())
}

#[derive(Serialize)]
struct TopicGroups {
    cluster: String,
    topic: String,
    groups: BTreeSet<Arc<str>>,
}

fn list_with_groups(cluster: &Cluster, args: &TopicListArgs) -> Result<Vec<TopicGroups>> {
    let reports = cluster.reports(&Scope::All)?;
    let mut all: BTreeMap<(&str, &str), BTreeSet<Arc<str>>> = BTreeMap::new();
    for report in &reports {
        for topic in &report.topics {
            all.entry((&report.node.cluster, &topic.name)).or_default();
        }
        for row in &report.subscriptions {
            all.entry((&report.node.cluster, &row.topic)).or_default().insert(row.group.clone());
        }
    }
    let is_wanted = args.filter(cluster)?;
    all.retain(|(_, topic), _| is_wanted(topic));
    let rows = all.into_iter().map(|((cluster, topic), groups)| TopicGroups {
        cluster: cluster.to_owned(),
        topic: topic.to_owned(),
        groups,
    });
    Ok(rows.collect())
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct TopicArgs {
    /// The topic
    #[arg(short = 't', long)]
    topic: String,
}

#[derive(Serialize)]
struct BrokerTopicConfig {
    broker: String,
    config: TopicConfig,
}

fn config(cluster: &Cluster, topic: &str) -> Result<Vec<BrokerTopicConfig>> {
    let mut all = Vec::new();
    for (broker, _) in cluster.holders(topic, None)? {
        let found = cluster.topic_config(&broker.address, topic)?;
        all.extend(found.map(|config| BrokerTopicConfig { broker: broker.name, config }));
    }
    Ok(all)
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct TopicRouteArgs {
    /// The topic
    #[arg(short = 't', long)]
    topic: String,
    /// Has no effect: the result is always a list
    #[arg(short = 'l', long)]
    list: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct RouteRow {
    cluster: String,
    broker: String,
    addresses: Vec<String>,
    read_queues: i32,
    write_queues: i32,
    perm: i32,
}

fn route(cluster: &Cluster, args: &TopicRouteArgs) -> Result<Vec<RouteRow>> {
    let route = cluster.route_with_aliases(&args.topic)?;
    let rows = route.broker_datas.into_iter().filter_map(|broker| {
        let queues = route.queue_datas.iter().find(|queues| queues.broker_name == broker.broker_name)?;
        Some(RouteRow {
            cluster: broker.cluster,
            broker: broker.broker_name,
            addresses: broker.broker_addrs.values().cloned().collect(),
            read_queues: queues.read_queue_nums,
            write_queues: queues.write_queue_nums,
            perm: queues.perm,
        })
    });
    Ok(rows.collect())
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct TopicStatusArgs {
    /// The topic
    #[arg(short = 't', long)]
    topic: String,
    /// Only this cluster; for a light queue, its parent topic
    #[arg(short = 'c', long)]
    cluster: Option<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct QueueStatus {
    broker: String,
    queue: i32,
    min_offset: i64,
    max_offset: i64,
    last_time: i64,
    /// Only UringMQ reports this field and the following ones.
    disk_bytes: Option<u64>,
    disk_oldest_time: Option<i64>,
    tier_messages: Option<u64>,
    tier_oldest_time: Option<i64>,
}

fn status(cluster: &Cluster, args: &TopicStatusArgs, out: &Output<'_>) -> Result<()> {
    let topic = args.topic.as_str();
    let mut rows = Vec::new();
    for broker in brokers_with(cluster, topic, args.cluster.as_deref())? {
        let ext = [("topic", topic.into()), (WITH_USAGE, true.into())];
        let stats: TopicStatsTable = cluster.get(&broker.address, request::GET_TOPIC_STATS_INFO, &ext)?;
        if stats.usage.iter().any(|usage| usage.disk_bytes.is_none()) {
            cluster.warn(format!("{} is still measuring some queues, or cannot read them; try again", broker.name));
        }
        let usages = HashMap::<_, _>::from_iter(stats.usage.iter().map(|usage| (i64::from(usage.queue_id), usage)));
        for (queue, row) in stats.offset_table.iter() {
            let usage = usages.get(&i64::from(queue.queue_id));
            rows.push(QueueStatus {
                broker: queue.broker_name.clone(),
                queue: queue.queue_id,
                min_offset: row.min_offset,
                max_offset: row.max_offset,
                last_time: row.last_update_timestamp,
                disk_bytes: usage.and_then(|usage| usage.disk_bytes),
                disk_oldest_time: usage.and_then(|usage| usage.disk_oldest_time),
                tier_messages: usage.map(|usage| usage.tier_messages).filter(|count| *count > 0),
                tier_oldest_time: usage.and_then(|usage| usage.tier_oldest_time),
            });
        }
    }
    out.finish(&rows)?;
    if !out.is_json
        && std::io::stdout().is_terminal()
        && let Some(bytes) = rows.iter().map(|row| row.disk_bytes).sum::<Option<u64>>()
        && let Some(oldest_ms) = rows.iter().filter_map(|row| row.disk_oldest_time).min()
    {
        let (size, oldest) = (show_bytes(bytes), time::show(oldest_ms));
        out.note(&format!("{size} on disk, counting one replica; the oldest message there is from {oldest}"));
    }
    Ok(())
}

fn clusters(cluster: &Cluster, args: &TopicArgs) -> Result<BTreeSet<String>> {
    Ok(brokers_with(cluster, &args.topic, None)?.into_iter().map(|broker| broker.cluster).collect())
}

/// Besides write (2) and read (4), a permission may have the bit 1, which lets new topics inherit it.
fn permission() -> Parser<i32> {
    within(0..=7)
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct UpdateTopicArgs {
    /// The topic
    #[arg(short = 't', long)]
    topic: String,
    #[command(flatten)]
    targets: Targets,
    /// Queues to read [default: 8]
    #[arg(id = "readQueueNums", short = 'r', long, value_parser = within(0..=i32::MAX))]
    read_queue_nums: Option<Parsed<i32>>,
    /// Queues to write [default: 8]
    #[arg(id = "writeQueueNums", short = 'w', long, value_parser = within(0..=i32::MAX))]
    write_queue_nums: Option<Parsed<i32>>,
    /// 2 write, 4 read, 6 both [default: 6]
    #[arg(short = 'p', long, value_parser = permission())]
    perm: Option<Parsed<i32>>,
    /// Whether the topic is ordered
    #[arg(short = 'o', long, value_parser = boolean())]
    order: Option<Parsed<bool>>,
    /// Whether the topic is a unit topic
    #[arg(short = 'u', long, value_parser = boolean())]
    unit: Option<Parsed<bool>>,
    /// Whether the topic has unit subscribers
    #[arg(id = "hasUnitSub", short = 's', long, value_parser = boolean())]
    has_unit_sub: Option<Parsed<bool>>,
    /// Attribute changes, as a=b or +a=b to set, and -c to remove; for example, dedup.window=5m,max.age=7d
    #[arg(short = 'a', long)]
    attributes: Option<String>,
    /// Reset the settings that are not given to their defaults, as mqadmin does; attributes stay
    #[arg(long)]
    replace: bool,
    /// Warn if the topic did not exist
    #[arg(long, conflicts_with = "replace")]
    merge: bool,
    /// Do not ask if a lower max.age, max.bytes or reserve.time drops messages at once
    #[arg(long)]
    yes: bool,
}

fn update(cluster: &Cluster, args: &UpdateTopicArgs, out: &Output<'_>) -> Result<Vec<Changed>> {
    let changes = TopicChanges {
        read_queues: args.read_queue_nums.get()?,
        write_queues: args.write_queue_nums.get()?,
        perm: args.perm.get()?,
        order: args.order.get()?,
        is_unit: args.unit.get()?,
        has_unit_subscribers: args.has_unit_sub.get()?,
    };
    let apply = &|config: &mut TopicConfig| changes.apply(config);
    let edit = Edit { name: &args.topic, apply, attributes: args.attributes.as_deref(), merges: !args.replace };
    let masters = args.targets.masters(cluster)?;
    // A master that does not show its settings fails later, when it is changed.
    let current = cluster.check_topic_edit(&masters, &edit, &changes)?;
    let ordered = RefCell::new(BTreeMap::new());
    cluster.warn_if_edit_moves_keys(&masters, &edit);
    out.print_warnings();
    if !args.yes
        && let Some(attributes) = edit.attributes
    {
        crate::purge::confirm_limits(cluster, &masters, edit.name, attributes, out)?;
    }
    let done = change_each(&masters, |address| {
        let is_new = args.merge && matches!(cluster.topic_config(address, edit.name), Ok(None));
        let (remark, config) = cluster.edit_topic(address, &edit)?;
        if is_new {
            cluster.warn(format!("{address}: topic {} did not exist, and was created", edit.name));
        }
        ordered.borrow_mut().extend(config.order.then(|| (address.to_owned(), config.write_queue_nums)));
        Ok(remark)
    })?;
    cluster.end_order_if_cleared(&masters, &edit, &changes, &current.configs)?;
    cluster.warn_of_ineffective_dedup(&masters, &args.topic);
    let ordered = ordered.into_inner();
    let may_change_order = args.replace || changes.write_queues.is_some() || changes.order.is_some();
    if may_change_order && let Some(first) = ordered.values().next() {
        let mut queues = BTreeMap::new();
        let named =
            if args.targets.broker_addr.is_some() { brokers_with(cluster, &args.topic, None)? } else { masters };
        for broker in named {
            let unchanged = || Some(cluster.topic_config(&broker.address, edit.name).ok()??.write_queue_nums);
            let count = ordered.get(&broker.address).copied().or_else(unchanged).unwrap_or(*first);
            queues.insert(broker.name, count);
        }
        cluster.publish_order(&args.topic, &queues)?;
    }
    Ok(done)
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct UpdateTopicPermArgs {
    /// The topic
    #[arg(short = 't', long)]
    topic: String,
    #[command(flatten)]
    targets: Targets,
    /// 2 write, 4 read, 6 both
    #[arg(short = 'p', long, value_parser = permission())]
    perm: Parsed<i32>,
}

fn update_perm(cluster: &Cluster, args: &UpdateTopicPermArgs, out: &Output<'_>) -> Result<Vec<Changed>> {
    let topic = args.topic.as_str();
    let perm = args.perm.get()?;
    let brokers = match &args.targets {
        Targets { broker_addr: None, cluster_name } => {
            brokers_with(cluster, topic, Some(&cluster_or_only(cluster, cluster_name)?))?
        }
        targets => targets.masters(cluster)?,
    };
    let edit =
        Edit { name: topic, apply: &|config: &mut TopicConfig| config.perm = perm, attributes: None, merges: true };
    cluster.warn_if_edit_moves_keys(&brokers, &edit);
    out.print_warnings();
    change_each(&brokers, |address| {
        // This fails for a topic that does not exist, which the edit would create.
        cluster.ok(address, request::GET_TOPIC_CONFIG, &[("topic", topic.into())], b"")?;
        Ok(cluster.edit_topic(address, &edit)?.0)
    })
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct DeleteTopicArgs {
    /// The topic
    #[arg(short = 't', long)]
    topic: String,
    /// From this cluster [default: the only cluster]
    #[arg(id = "clusterName", short = 'c', long)]
    cluster_name: Option<String>,
    #[command(flatten)]
    confirmation: Confirmation,
}

fn delete(cluster: &Cluster, args: &DeleteTopicArgs, out: &Output<'_>) -> Result<()> {
    check_single(&args.topic)?;
    let cluster_name = &cluster_or_only(cluster, &args.cluster_name)?;
    let masters = masters_of(cluster, cluster_name)?;
    warn_unless(cluster, brokers_with(cluster, &args.topic, Some(cluster_name)));
    let loss = cluster.topic_loss(&masters, &args.topic);
    if args.confirmation.is_preview() && has_recent_sends(cluster, &masters, &args.topic) {
        cluster.warn(format!("topic {} had sends in the last minute; a producer may create it again", args.topic));
    }
    args.confirmation.run(&format!("topic {} from cluster {cluster_name}; {loss}", args.topic), out, || {
        let done = cluster.delete_topic(&masters, &args.topic)?;
        cluster.delete_routes(cluster_name, &args.topic)?;
        Ok(done)
    })
}

fn has_recent_sends(cluster: &Cluster, masters: &[Broker], topic: &str) -> bool {
    let ext = [("topic", topic.into())];
    let ask =
        |master: &Broker| cluster.get::<TopicStatsTable>(&master.address, request::GET_TOPIC_STATS_INFO, &ext).ok();
    let is_recent = |stats: TopicStatsTable| {
        stats.offset_table.values().any(|queue| time::now_ms() - queue.last_update_timestamp < RECENT_MS)
    };
    masters.iter().filter_map(ask).any(is_recent)
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct StatsAllArgs {
    /// Only topics with messages in the last day
    #[arg(id = "activeTopic", short = 'a', long)]
    active_topic: bool,
    /// Only this topic
    #[arg(short = 't', long)]
    topic: Option<String>,
}

/// One row of `statsAll`: a topic and one of its consumer groups. The group fields are `None` if the topic has no
/// groups.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct StatsRow {
    topic: String,
    group: Option<String>,
    lag: Option<u64>,
    in_rate: f64,
    out_rate: Option<f64>,
    in_day: u64,
    out_day: Option<u64>,
}

fn stats(cluster: &Cluster, args: &StatsAllArgs) -> Result<Vec<StatsRow>> {
    let (_, reports) = cluster.reports_of(args.topic.as_deref())?;
    let (mut readers, mut rows) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
    for ((group, topic), subscription) in merged_subscriptions(&reports) {
        readers.entry(topic).or_default().push(Some((group, subscription)));
    }
    let is_hidden = |name: &str| args.topic.is_none() && names::is_retry_or_dlq(name);
    for (name, topic) in merged_topics(&reports).into_iter().filter(|(name, _)| !is_hidden(name)) {
        for reader in readers.remove(name).unwrap_or_else(|| vec![None]) {
            let (group, subscription) = reader.unzip();
            let got = subscription.as_ref().map(|subscription| subscription.got);
            rows.push(StatsRow {
                topic: name.to_owned(),
                group: group.map(str::to_owned),
                lag: subscription.and_then(|subscription| subscription.lag),
                in_rate: topic.put.rate,
                out_rate: got.map(|got| got.rate),
                in_day: topic.put.day,
                out_day: got.map(|got| got.day),
            });
        }
    }
    rows.retain(|row| !args.active_topic || row.in_day + row.out_day.unwrap_or(0) > 0);
    Ok(rows)
}
