//! Subcommands for groups, their progress and their clients.
use crate::confirmation::Confirmation;
use crate::error::{Error, Result};
use crate::flags::{OptionalFlag, Parsed, Parser, boolean, check_single, within};
use crate::output::{Output, warn_unless};
use crate::retry_policy;
use crate::targets::{Changed, Targets, brokers_with, change_each, replicas_of};
use clap::{Args, Subcommand};
use serde::Serialize;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use uringmq_admin::cluster::Cluster;
use uringmq_admin::cluster::deletion::topics_of_group;
use uringmq_admin::cluster::edits::{GroupChanges, Ordering};
use uringmq_admin::cluster::rows::{self, GroupRow};
use uringmq_admin::cluster::settings::Edit;
use uringmq_config::typed::Unit;
use uringmq_proto::body::group::SubscriptionGroupConfig;
use uringmq_proto::body::heartbeat::{ConsumeFromWhere, ConsumeType, MessageModel};
use uringmq_proto::body::stats::{BrokerConsumeStats, Connection, ConsumeStats, ProducerConnection};
use uringmq_proto::codes::request;
use uringmq_proto::names::is_light_queue;

#[derive(Subcommand)]
#[command(rename_all = "camelCase")]
pub(crate) enum Command {
    /// Create a consumer group, or change the given settings of one
    UpdateSubGroup(UpdateSubGroupArgs),
    /// Delete a consumer group; without -b also its retry and dead-letter topics
    DeleteSubGroup(DeleteSubGroupArgs),
    /// Lift the ban that keeps a group from reading a topic
    AllowReading(AllowReadingArgs),
    /// Show a group's settings on each broker
    GetConsumerConfig(GetConsumerConfigArgs),
    /// Show the lag of all groups, or the offsets of one
    ConsumerProgress(ConsumerProgressArgs),
    /// Show the offsets of all groups on one broker
    BrokerConsumeStats(BrokerConsumeStatsArgs),
    /// Show a group's members and subscriptions
    ConsumerConnection(ConsumerConnectionArgs),
    /// Ask a group's members for their state
    ConsumerStatus(ConsumerStatusArgs),
    /// Show a producer group's members
    ProducerConnection(ProducerConnectionArgs),
}

impl Command {
    pub(crate) fn run(&self, cluster: &Cluster, out: &Output<'_>) -> Result<()> {
        match self {
            Self::UpdateSubGroup(args) => out.finish(update(cluster, args)?),
            Self::DeleteSubGroup(args) => delete(cluster, args, out),
            Self::AllowReading(args) => out.finish(cluster.allow_reading(&args.group_name, &args.topic)?),
            Self::GetConsumerConfig(args) => out.finish(config(cluster, &args.group_name)?),
            Self::ConsumerProgress(args) => match &args.group_name {
                Some(group) => out.finish(group_progress(cluster, group, args)?),
                None => out.finish(user_groups(cluster, args)?),
            },
            Self::BrokerConsumeStats(args) => out.finish(broker_progress(cluster, args)?),
            Self::ConsumerConnection(args) => out.finish(consumers(cluster, args)?),
            Self::ConsumerStatus(args) => out.finish(status(cluster, args)?),
            Self::ProducerConnection(args) => out.finish(producers(cluster, args)?),
        }
    }
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct AllowReadingArgs {
    /// The consumer group
    #[arg(id = "groupName", short = 'g', long)]
    group_name: String,
    /// The topic
    #[arg(short = 't', long)]
    topic: String,
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct UpdateSubGroupArgs {
    /// The consumer group
    #[arg(id = "groupName", short = 'g', long)]
    group_name: String,
    #[command(flatten)]
    targets: Targets,
    /// Whether the group may consume [default: true]
    #[arg(id = "consumeEnable", short = 's', long, value_parser = boolean())]
    consume_enable: Option<Parsed<bool>>,
    /// Whether the group may start at the first offset [default: false]
    #[arg(id = "consumeFromMinEnable", short = 'm', long, value_parser = boolean())]
    consume_from_min_enable: Option<Parsed<bool>>,
    /// Whether the group may broadcast [default: false]
    #[arg(id = "consumeBroadcastEnable", short = 'd', long, value_parser = boolean())]
    consume_broadcast_enable: Option<Parsed<bool>>,
    /// Whether gRPC consumers keep the order [default: on FIFO and ordered topics]
    #[arg(id = "consumeMessageOrderly", short = 'o', long, value_parser = boolean())]
    consume_message_orderly: Option<Parsed<bool>>,
    /// The number of queues in the group's retry topic [default: 1]
    #[arg(id = "retryQueueNums", short = 'q', long, value_parser = within(0..=i32::MAX))]
    retry_queue_nums: Option<Parsed<i32>>,
    /// Retries before a message is a dead letter; -1 for no limit [default: 16]
    #[arg(id = "retryMaxTimes", short = 'r', long, value_parser = within(-1..=i32::MAX))]
    retry_max_times: Option<Parsed<i32>>,
    #[arg(
        id = "groupRetryPolicy",
        short = 'p',
        long,
        help = r#"JSON, such as {"type":"CUSTOMIZED","customizedRetryPolicy":{"next":[1000,5000]}}"#
    )]
    group_retry_policy: Option<String>,
    /// The replica that the group reads from [default: 0]
    #[arg(id = "brokerId", short = 'i', long, value_parser = within(0..=i32::MAX))]
    broker_id: Option<Parsed<i32>>,
    /// The replica that the group reads from when it is far behind [default: 1]
    #[arg(id = "whichBrokerWhenConsumeSlowly", short = 'w', long, value_parser = within(0..=i32::MAX))]
    which_broker_when_consume_slowly: Option<Parsed<i32>>,
    /// Whether members are notified when the membership changes [default: true]
    #[arg(id = "notifyConsumerIdsChanged", short = 'a', long, value_parser = boolean())]
    notify_consumer_ids_changed: Option<Parsed<bool>>,
    /// Attribute changes, as +a=b,-c
    #[arg(long)]
    attributes: Option<String>,
    /// Reset the settings that are not given to their defaults, as mqadmin does; attributes stay
    #[arg(long)]
    replace: bool,
    /// Warn if the group did not exist
    #[arg(long, conflicts_with = "replace")]
    merge: bool,
}

fn update(cluster: &Cluster, args: &UpdateSubGroupArgs) -> Result<Vec<Changed>> {
    let policy = args.group_retry_policy.as_deref().map(retry_policy::parse);
    let ordering = |is_ordered| if is_ordered { Ordering::Always } else { Ordering::Never };
    let changes = GroupChanges {
        retry_policy: policy.transpose().map_err(Error::InvalidRetryPolicy)?,
        may_consume: args.consume_enable.get()?,
        may_start_at_first: args.consume_from_min_enable.get()?,
        may_broadcast: args.consume_broadcast_enable.get()?,
        ordering: args.consume_message_orderly.get()?.map(ordering),
        retry_queues: args.retry_queue_nums.get()?,
        retries: args.retry_max_times.get()?,
        replica: args.broker_id.get()?,
        replica_when_behind: args.which_broker_when_consume_slowly.get()?,
        notifies_members: args.notify_consumer_ids_changed.get()?,
    };
    let apply = &|config: &mut SubscriptionGroupConfig| changes.apply(config);
    let edit = Edit { name: &args.group_name, apply, attributes: args.attributes.as_deref(), merges: !args.replace };
    change_each(&args.targets.masters(cluster)?, |address| {
        let is_new = args.merge && matches!(cluster.group_config(address, edit.name), Ok(None));
        let remark = cluster.edit_group(address, &edit)?;
        if is_new {
            cluster.warn(format!("{address}: group {} did not exist, and was created", edit.name));
        }
        Ok(remark)
    })
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct DeleteSubGroupArgs {
    /// The consumer group
    #[arg(id = "groupName", short = 'g', long)]
    group_name: String,
    #[command(flatten)]
    targets: Targets,
    /// Whether to delete the group's offsets too [default: false]
    #[arg(id = "removeOffset", short = 'r', long, value_parser = boolean())]
    remove_offset: Option<Parsed<bool>>,
    #[command(flatten)]
    confirmation: Confirmation,
}

fn delete(cluster: &Cluster, args: &DeleteSubGroupArgs, out: &Output<'_>) -> Result<()> {
    check_single(&args.group_name)?;
    let group = args.group_name.as_str();
    let masters = args.targets.masters(cluster)?;
    let with_offsets = args.remove_offset.get_or(false)?;
    if args.targets.broker_addr.is_none() {
        warn_unless(cluster, config(cluster, group));
    }
    let scope = match &args.targets.broker_addr {
        Some(address) => format!("from {address}, keeping its dead letters"),
        None => format!("from cluster {}, with its dead letters", masters[0].cluster),
    };
    let offsets = if with_offsets {
        "with its offsets"
    } else {
        "keeping its offsets, but its backlog is no longer kept and can expire"
    };
    let what = format!("group {group} {scope}, {offsets}; {}", cluster.group_loss(&masters, group));
    args.confirmation.run(&what, out, || {
        let done = cluster.delete_group(&masters, group, with_offsets)?;
        if args.targets.broker_addr.is_none() {
            for topic in topics_of_group(group) {
                cluster.delete_topic(&masters, &topic)?;
                cluster.delete_routes(&masters[0].cluster, &topic)?;
            }
        }
        Ok(done)
    })
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct GetConsumerConfigArgs {
    /// The consumer group
    #[arg(id = "groupName", short = 'g', long)]
    group_name: String,
}

#[derive(Serialize)]
struct GroupConfig {
    broker: String,
    /// The settings as the broker sent them; the fields depend on its version.
    config: Value,
}

fn config(cluster: &Cluster, group: &str) -> Result<Vec<GroupConfig>> {
    let mut all = Vec::new();
    for broker in cluster.leaders()? {
        let found = cluster.group_config(&broker.address, group)?;
        all.extend(found.map(|config| GroupConfig { broker: broker.name, config }));
    }
    if all.is_empty() { Err(Error::UnknownGroup(group.to_owned())) } else { Ok(all) }
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct ConsumerProgressArgs {
    /// The consumer group
    #[arg(id = "groupName", short = 'g', long)]
    group_name: Option<String>,
    /// Only this topic
    #[arg(id = "topicName", short = 't', long)]
    topic_name: Option<String>,
    /// Whether to show who pulls each queue (UringMQ brokers only)
    #[arg(id = "showClientIP", short = 's', long, value_parser = boolean())]
    show_client_ip: Option<Parsed<bool>>,
    /// Only this cluster; for a light queue, its parent topic
    #[arg(short = 'c', long)]
    cluster: Option<String>,
}

fn user_groups(cluster: &Cluster, args: &ConsumerProgressArgs) -> Result<Vec<GroupRow>> {
    if args.show_client_ip.get_or(false)? {
        cluster.warn("-s has no effect without -g".to_owned());
    }
    let (_, mut reports) = cluster.reports_of(args.topic_name.as_deref())?;
    // For a light queue, -c names its parent topic.
    if let (Some(name), false) = (&args.cluster, args.topic_name.as_deref().is_some_and(is_light_queue)) {
        replicas_of(cluster, name)?;
        reports.retain(|report| report.node.cluster == *name);
    }
    Ok(rows::groups(&reports).into_iter().filter(|row| !row.system).collect())
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct GroupProgress {
    out_rate: f64,
    lag: i64,
    in_flight: i64,
    queues: Vec<QueueProgress>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct QueueProgress {
    group: String,
    topic: String,
    broker: String,
    queue: i32,
    broker_offset: i64,
    consumer_offset: i64,
    lag: i64,
    in_flight: i64,
    last_time: i64,
    /// The client that pulls the queue, or null. The field is present only with `--showClientIP true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    client: Option<Option<Arc<str>>>,
}

fn queue_progress(group: &str, stats: &ConsumeStats) -> impl Iterator<Item = QueueProgress> {
    stats.offset_table.iter().map(move |(queue, row)| QueueProgress {
        group: group.to_owned(),
        topic: queue.topic.clone(),
        broker: queue.broker_name.clone(),
        queue: queue.queue_id,
        broker_offset: row.broker_offset,
        consumer_offset: row.consumer_offset,
        lag: row.broker_offset - row.consumer_offset,
        in_flight: (row.pull_offset - row.consumer_offset).max(0),
        last_time: row.last_timestamp,
        client: None,
    })
}

fn group_progress(cluster: &Cluster, group: &str, args: &ConsumerProgressArgs) -> Result<GroupProgress> {
    let (topic, via) = (args.topic_name.as_deref(), args.cluster.as_deref());
    let brokers = match topic {
        Some(topic) => brokers_with(cluster, topic, via)?,
        None => cluster.leaders()?.into_iter().filter(|broker| via.is_none_or(|name| name == broker.cluster)).collect(),
    };
    let mut ext = uringmq_admin::cluster::no_aliases(vec![("consumerGroup", group.into())]);
    ext.extend(topic.map(|topic| ("topic", topic.into())));
    let (mut queues, mut out_rate) = (Vec::new(), 0.0);
    for broker in brokers {
        let stats: ConsumeStats = cluster.get(&broker.address, request::GET_CONSUME_STATS, &ext)?;
        queues.extend(queue_progress(group, &stats));
        out_rate += stats.consume_tps;
    }
    if queues.is_empty() {
        // Fails if the group does not exist.
        config(cluster, group)?;
    }
    if args.show_client_ip.get_or(false)? {
        let details = cluster.group_details(group, topic)?;
        for row in &mut queues {
            let same = details.queues.iter().find(|queue| {
                *queue.topic == row.topic && queue.broker == row.broker && queue.queue as i32 == row.queue
            });
            row.client = Some(same.and_then(|queue| queue.pulled_by.clone()));
        }
    }
    let lag = queues.iter().map(|row| row.lag).sum();
    let in_flight = queues.iter().map(|row| row.in_flight).sum();
    Ok(GroupProgress { out_rate, lag, in_flight, queues })
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct BrokerConsumeStatsArgs {
    /// The broker, as HOST:PORT
    #[arg(id = "brokerAddr", short = 'b', long)]
    broker_addr: String,
    /// How long to wait for the broker, in ms
    #[arg(id = "timeoutMillis", short = 't', long, value_parser = Parser::explaining(Unit::MILLISECONDS.within(1..=86_400_000u64)))]
    timeout_millis: Option<Parsed<u64>>,
    /// Only queues with at least this lag
    #[arg(short = 'l', long, value_parser = within(0..=i64::MAX))]
    level: Option<Parsed<i64>>,
    /// Whether to show only ordered topics
    #[arg(short = 'o', long, value_parser = boolean())]
    order: Option<Parsed<bool>>,
}

#[derive(Serialize)]
struct BrokerProgress {
    lag: i64,
    queues: Vec<QueueProgress>,
}

fn broker_progress(cluster: &Cluster, args: &BrokerConsumeStatsArgs) -> Result<BrokerProgress> {
    if let Some(ms) = args.timeout_millis.get()? {
        cluster.timeout.set(Duration::from_millis(ms));
    }
    let lag_min = args.level.get_or(i64::MIN)?;
    let ext = [("isOrder", args.order.get_or(false)?.into())];
    let all: BrokerConsumeStats = cluster.get(&args.broker_addr, request::GET_BROKER_CONSUME_STATS, &ext)?;
    let groups = all.consume_stats_list.iter().flatten();
    let queues = groups.flat_map(|(group, topics)| topics.iter().flat_map(|stats| queue_progress(group, stats)));
    Ok(BrokerProgress { lag: all.total_diff, queues: queues.filter(|row| row.lag >= lag_min).collect() })
}

#[derive(Serialize)]
struct ClientRow {
    client: String,
    address: String,
    language: String,
    version: i32,
}

impl From<Connection> for ClientRow {
    fn from(Connection { client_id, client_addr, language, version }: Connection) -> Self {
        ClientRow { client: client_id, address: client_addr, language, version }
    }
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct ConsumerConnectionArgs {
    /// The consumer group
    #[arg(id = "consumerGroup", short = 'g', long)]
    consumer_group: String,
    /// One broker, as HOST:PORT
    #[arg(id = "brokerAddr", short = 'b', long)]
    broker_addr: Option<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Consumers {
    consume_type: ConsumeType,
    message_model: MessageModel,
    consume_from_where: ConsumeFromWhere,
    members: Vec<ClientRow>,
    subscriptions: Vec<SubscriptionRow>,
}

#[derive(Serialize)]
struct SubscriptionRow {
    topic: String,
    #[serde(rename = "type")]
    kind: String,
    expression: String,
}

fn consumers(cluster: &Cluster, args: &ConsumerConnectionArgs) -> Result<Consumers> {
    let (_, group) = cluster.members(&args.consumer_group, args.broker_addr.as_deref())?;
    let subscriptions = group.subscription_table.into_iter().map(|(topic, data)| SubscriptionRow {
        topic,
        kind: data.expression_type,
        expression: data.sub_string,
    });
    Ok(Consumers {
        consume_type: group.consume_type,
        message_model: group.message_model,
        consume_from_where: group.consume_from_where,
        members: group.connection_set.into_iter().map(ClientRow::from).collect(),
        subscriptions: subscriptions.collect(),
    })
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct ConsumerStatusArgs {
    #[command(flatten)]
    group: ConsumerConnectionArgs,
    /// Only this member
    #[arg(id = "clientId", short = 'i', long)]
    client_id: Option<String>,
    /// Include the member's thread stacks
    #[arg(short = 's', long)]
    jstack: bool,
}

#[derive(Serialize)]
struct ClientStatus {
    client: String,
    /// The state as the client sent it; the fields depend on its language and version.
    state: Value,
}

fn status(cluster: &Cluster, args: &ConsumerStatusArgs) -> Result<Vec<ClientStatus>> {
    let (address, group) = cluster.members(&args.group.consumer_group, args.group.broker_addr.as_deref())?;
    let clients = match &args.client_id {
        Some(id) => vec![id.clone()],
        None => group.connection_set.into_iter().map(|connection| connection.client_id).collect(),
    };
    let query = |client: String| {
        let mut state = cluster.member_state(&address, &args.group.consumer_group, &client, args.jstack)?;
        if let Some(stacks) = state.get_mut("jstack") {
            *stacks = stacks.as_str().unwrap_or_default().lines().map(|line| json!({"line": line})).collect();
        }
        Ok(ClientStatus { client, state })
    };
    clients.into_iter().map(query).collect()
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct ProducerConnectionArgs {
    /// The producer group
    #[arg(id = "producerGroup", short = 'g', long)]
    producer_group: String,
    /// The topic
    #[arg(short = 't', long)]
    topic: String,
}

fn producers(cluster: &Cluster, args: &ProducerConnectionArgs) -> Result<Vec<ClientRow>> {
    let broker = &brokers_with(cluster, &args.topic, None)?[0];
    let ext = [("producerGroup", args.producer_group.as_str().into())];
    let found: ProducerConnection = cluster.get(&broker.address, request::GET_PRODUCER_CONNECTION_LIST, &ext)?;
    Ok(found.connection_set.into_iter().map(ClientRow::from).collect())
}
