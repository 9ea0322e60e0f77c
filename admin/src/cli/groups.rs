//! Subcommands for groups, their clients and their offsets.
use super::flags::{BROKER, CLUSTER, Flag, Given, LONG, TOPIC, VIA, may, must, switch};
use super::output::{on_each, warn_unless};
use super::{Subcommand, topics};
use crate::cluster::{Cluster, Outcome, number, parse, unless, views};
use serde_json::{Value, json};
use std::time::Duration;
use uringmq_proto::body::group::SubscriptionGroupConfig;
use uringmq_proto::body::offset::ResetOffsetBody;
use uringmq_proto::body::stats::{
    BrokerConsumeStats, Connection, ConsumeStats, ConsumerConnection, ProducerConnection,
};
use uringmq_proto::codes::{request, response};
use uringmq_proto::headers::admin::ResetConsumerOffset;
use uringmq_proto::{fastjson, names};

const GROUP_NAME: Flag = must('g', "groupName", "The consumer group");
const CONSUMER_GROUP: Flag = must('g', "consumerGroup", "The consumer group");
const GROUP: Flag = must('g', "group", "The consumer group");
const FORCE: Flag =
    may('f', "force", "With false, a broker that resets through its clients moves offsets back only [default: true]");

pub(super) const ALL: &[Subcommand] = &[
    Subcommand {
        name: "updateSubGroup",
        about: "Create or replace a consumer group",
        flags: &[
            GROUP_NAME,
            BROKER,
            CLUSTER,
            may('s', "consumeEnable", "Whether it may consume [default: true]"),
            may('m', "consumeFromMinEnable", "Whether it may start at the first offset [default: false]"),
            may('d', "consumeBroadcastEnable", "Whether it may broadcast [default: false]"),
            may('o', "consumeMessageOrderly", "Whether it consumes in order [default: false]"),
            may('q', "retryQueueNums", "Queues of its retry topic [default: 1]"),
            may('r', "retryMaxTimes", "Retries before a message is a dead letter [default: 16]"),
            may(
                'p',
                "groupRetryPolicy",
                r#"JSON, such as {"type":"CUSTOMIZED","customizedRetryPolicy":{"next":[1000,5000]}}"#,
            ),
            may('i', "brokerId", "The replica that it reads from [default: 0]"),
            may(
                'w',
                "whichBrokerWhenConsumeSlowly",
                "The replica that it reads from when it is far behind [default: 1]",
            ),
            may('a', "notifyConsumerIdsChanged", "Whether members are told of each other [default: true]"),
            may(LONG, "attributes", "Changes, as +a=b,-c"),
        ],
        run: update,
    },
    Subcommand {
        name: "deleteSubGroup",
        about: "Delete a consumer group; with -c also its retry and dead-letter topics",
        flags: &[GROUP_NAME, BROKER, CLUSTER, may('r', "removeOffset", "Whether its offsets go too [default: false]")],
        run: delete,
    },
    Subcommand {
        name: "getConsumerConfig",
        about: "Show a group's settings on each broker",
        flags: &[GROUP_NAME],
        run: config,
    },
    Subcommand {
        name: "consumerProgress",
        about: "Show the lag of all groups, or the offsets of one",
        flags: &[
            may('g', "groupName", "The consumer group"),
            may('t', "topicName", "Only this topic"),
            may('s', "showClientIP", "Whether to show who pulls each queue (UringMQ brokers only)"),
            VIA,
        ],
        run: progress,
    },
    Subcommand {
        name: "brokerConsumeStats",
        about: "Show the offsets of all groups on one broker",
        flags: &[
            must('b', "brokerAddr", "The broker, as HOST:PORT"),
            may('t', "timeoutMillis", "How long to wait for it"),
            may('l', "level", "Only queues with at least this lag"),
            may('o', "order", "Whether to show only ordered topics"),
        ],
        run: broker_progress,
    },
    Subcommand {
        name: "consumerConnection",
        about: "Show a group's members and subscriptions",
        flags: &[CONSUMER_GROUP, BROKER],
        run: consumers,
    },
    Subcommand {
        name: "consumerStatus",
        about: "Ask a group's members for their state",
        flags: &[
            CONSUMER_GROUP,
            BROKER,
            may('i', "clientId", "Only this member"),
            switch('s', "jstack", "With the stacks of its threads"),
        ],
        run: status,
    },
    Subcommand {
        name: "producerConnection",
        about: "Show a producer group's members",
        flags: &[must('g', "producerGroup", "The producer group"), TOPIC],
        run: producers,
    },
    Subcommand {
        name: "resetOffsetByTime",
        about: "Move a group's offsets to a time, or one of them to an offset",
        flags: &[
            GROUP,
            TOPIC,
            must('s', "timestamp", crate::time::FORMS),
            FORCE,
            VIA,
            may('b', "broker", "Only on this broker, as HOST:PORT"),
            may('q', "queue", "Only this queue; needs -b"),
            may('o', "offset", "To this offset, whatever -s says; needs -q"),
        ],
        run: reset,
    },
    Subcommand {
        name: "skipAccumulatedMessage",
        about: "Move a group's offsets to the end of a topic",
        flags: &[GROUP, TOPIC, FORCE, VIA],
        run: skip,
    },
    Subcommand {
        name: "cloneGroupOffset",
        about: "Copy one group's offsets on a topic to another",
        flags: &[
            must('s', "srcGroup", "From this group"),
            must('d', "destGroup", "To this group"),
            TOPIC,
            may('o', "offline", "Has no effect: offsets are copied in any case"),
        ],
        run: clone,
    },
];

fn update(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    let base = SubscriptionGroupConfig::new(given.text("groupName"));
    let policy = given
        .get("groupRetryPolicy")
        .map(|text| fastjson::from_slice(text.as_bytes()).map_err(|error| format!("--groupRetryPolicy: {error}")));
    let changes = given
        .get("attributes")
        .into_iter()
        .flat_map(|text| text.split(','))
        .map(|change| change.split_once('=').unwrap_or((change, "")));
    let config = SubscriptionGroupConfig {
        consume_enable: given.truth("consumeEnable")?.unwrap_or(true),
        consume_from_min_enable: given.truth("consumeFromMinEnable")?.unwrap_or(false),
        consume_broadcast_enable: given.truth("consumeBroadcastEnable")?.unwrap_or(false),
        consume_message_orderly: given.truth("consumeMessageOrderly")?.unwrap_or(false),
        retry_queue_nums: given.int("retryQueueNums")?.unwrap_or(base.retry_queue_nums),
        retry_max_times: given.int("retryMaxTimes")?.unwrap_or(base.retry_max_times),
        group_retry_policy: policy.transpose()?.unwrap_or_default(),
        broker_id: given.int("brokerId")?.map_or(base.broker_id, i64::from),
        which_broker_when_consume_slowly: given
            .int("whichBrokerWhenConsumeSlowly")?
            .map_or(base.which_broker_when_consume_slowly, i64::from),
        notify_consumer_ids_changed_enable: given.truth("notifyConsumerIdsChanged")?.unwrap_or(true),
        attributes: changes.map(|(name, value)| (name.trim().to_owned(), value.to_owned())).collect(),
        ..base
    };
    let body = fastjson::to_vec(&config);
    on_each(&given.targets(cluster, false)?, &|address| {
        Ok(cluster.ok(address, request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], &body)?.remark)
    })
}

fn delete(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    let (group, targets) = (given.text("groupName"), given.targets(cluster, false)?);
    let ext = [("groupName", group.into()), ("cleanOffset", given.truth("removeOffset")?.unwrap_or(false).into())];
    if given.get("clusterName").is_some() {
        warn_unless(cluster, config(cluster, given));
    }
    let done =
        on_each(&targets, &|address| Ok(cluster.ok(address, request::DELETE_SUBSCRIPTIONGROUP, &ext, b"")?.remark))?;
    for topic in
        [names::retry_topic(group), names::dlq_topic(group)].iter().filter(|_| given.get("clusterName").is_some())
    {
        topics::remove(cluster, topic, &targets, given.get("clusterName"))?;
    }
    Ok(done)
}

fn config(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    let (group, mut all) = (given.text("groupName"), Vec::new());
    for broker in cluster.leaders()? {
        // Asking for one group by its name would create it.
        let mut table: Value = cluster.get(&broker.address, request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, &[])?;
        let found = table.get_mut("subscriptionGroupTable").and_then(|table| table.get_mut(group));
        all.extend(found.map(|config| json!({"broker": broker.name, "config": config.take()})));
    }
    if all.is_empty() { Err(format!("group {group} does not exist").into()) } else { Ok(all.into()) }
}

fn offset_rows<'a>(group: &'a str, stats: &'a ConsumeStats) -> impl Iterator<Item = Value> {
    stats.offset_table.iter().map(move |(queue, row)| {
        json!({
            "group": group, "topic": queue.topic, "broker": queue.broker_name, "queue": queue.queue_id, "brokerOffset": row.broker_offset,
            "consumerOffset": row.consumer_offset, "lag": row.broker_offset - row.consumer_offset,
            "inFlight": (row.pull_offset - row.consumer_offset).max(0), "lastTime": row.last_timestamp,
        })
    })
}

fn progress(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    let topic = given.get("topicName");
    let Some(group) = given.get("groupName") else {
        return Ok(views::groups(&cluster.reports_of(topic)?.1)
            .into_iter()
            .filter(|row| row["system"] == false)
            .collect());
    };
    let brokers = match topic {
        Some(topic) => cluster.holders(topic, given.get("cluster"))?.into_iter().map(|holder| holder.0).collect(),
        None => Vec::from_iter(
            cluster
                .leaders()?
                .into_iter()
                .filter(|broker| given.get("cluster").is_none_or(|name| name == broker.cluster)),
        ),
    };
    let ext =
        Vec::from_iter([("consumerGroup", group.into())].into_iter().chain(topic.map(|topic| ("topic", topic.into()))));
    let (mut rows, mut rate) = (Vec::new(), 0.0);
    for broker in brokers {
        let stats: ConsumeStats = cluster.get(&broker.address, request::GET_CONSUME_STATS, &ext)?;
        rows.extend(offset_rows(group, &stats));
        rate += stats.consume_tps;
    }
    if rows.is_empty() {
        config(cluster, given)?;
    }
    if given.truth("showClientIP")? == Some(true) {
        let view = cluster.group_view(group, topic)?;
        for row in &mut rows {
            let same = view["queues"]
                .as_array()
                .into_iter()
                .flatten()
                .find(|queue| ["topic", "broker", "queue"].iter().all(|key| queue[key] == row[key]));
            row["client"] = same.map_or(Value::Null, |queue| queue["pulledBy"].clone());
        }
    }
    let sum = |key: &str| rows.iter().filter_map(|row| row[key].as_i64()).sum::<i64>();
    Ok(json!({"outRate": rate, "lag": sum("lag"), "inFlight": sum("inFlight"), "queues": rows}))
}

fn broker_progress(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    given
        .within("timeoutMillis", 1..=86_400_000)?
        .into_iter()
        .for_each(|ms| cluster.timeout.set(Duration::from_millis(ms as u64)));
    let (least, ext) =
        (given.within("level", 0..=i64::MAX)?, [("isOrder", given.truth("order")?.unwrap_or(false).into())]);
    let all: BrokerConsumeStats = cluster.get(given.text("brokerAddr"), request::GET_BROKER_CONSUME_STATS, &ext)?;
    let rows = all
        .consume_stats_list
        .iter()
        .flatten()
        .flat_map(|(group, all)| all.iter().flat_map(|stats| offset_rows(group, stats)));
    Ok(json!({"lag": all.total_diff, "queues": Vec::from_iter(rows.filter(|row| row["lag"].as_i64() >= least))}))
}

/// The first broker that the group's members are connected to, and what it knows of them.
pub(super) fn online(
    cluster: &Cluster,
    group: &str,
    broker: Option<&str>,
) -> Outcome<Option<(String, ConsumerConnection)>> {
    let addresses = match broker {
        Some(address) => vec![address.to_owned()],
        None => cluster.leaders()?.into_iter().map(|broker| broker.address).collect(),
    };
    for address in addresses {
        let asked = cluster.get(&address, request::GET_CONSUMER_CONNECTION_LIST, &[("consumerGroup", group.into())]);
        if let Some(found) = unless(response::CONSUMER_NOT_ONLINE, asked)? {
            return Ok(Some((address, found)));
        }
    }
    Ok(None)
}

/// As [`online`], for a group that must have members.
pub(super) fn members(cluster: &Cluster, group: &str, broker: Option<&str>) -> Outcome<(String, ConsumerConnection)> {
    online(cluster, group, broker)?.ok_or_else(|| format!("no consumer of group {group} is connected").into())
}

fn client(client: &Connection) -> Value {
    json!({"client": client.client_id, "address": client.client_addr, "language": client.language, "version": client.version})
}

fn consumers(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    let (_, group) = members(cluster, given.text("consumerGroup"), given.get("brokerAddr"))?;
    let subscriptions = group
        .subscription_table
        .iter()
        .map(|(topic, data)| json!({"topic": topic, "type": data.expression_type, "expression": data.sub_string}));
    Ok(json!({
        "consumeType": group.consume_type, "messageModel": group.message_model, "consumeFromWhere": group.consume_from_where,
        "members": Vec::from_iter(group.connection_set.iter().map(client)), "subscriptions": Vec::from_iter(subscriptions),
    }))
}

fn status(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    let (address, group) = members(cluster, given.text("consumerGroup"), given.get("brokerAddr"))?;
    let ids = given
        .get("clientId")
        .map_or_else(|| group.connection_set.iter().map(|client| client.client_id.as_str()).collect(), |id| vec![id]);
    let state = |id: &str| {
        let ext = [
            ("consumerGroup", given.text("consumerGroup").into()),
            ("clientId", id.into()),
            ("jstackEnable", given.on("jstack").into()),
        ];
        let mut state: Value = cluster.get(&address, request::GET_CONSUMER_RUNNING_INFO, &ext)?;
        if let Some(stacks) = state.get_mut("jstack") {
            *stacks =
                json!(Vec::from_iter(stacks.as_str().unwrap_or_default().lines().map(|line| json!({"line": line}))));
        }
        Ok(json!({"client": id, "state": state}))
    };
    ids.into_iter().map(state).collect()
}

fn producers(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    let (broker, _) = cluster.holders(given.text("topic"), None)?.swap_remove(0);
    let found: ProducerConnection = cluster.get(
        &broker.address,
        request::GET_PRODUCER_CONNECTION_LIST,
        &[("producerGroup", given.text("producerGroup").into())],
    )?;
    Ok(found.connection_set.iter().map(client).collect())
}

fn reset(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    let (broker, queue, offset) = (given.get("broker"), given.int("queue")?, given.within("offset", 0..=i64::MAX)?);
    if (queue.is_some() && broker.is_none()) || (offset.is_some() && queue.is_none()) {
        return Err("-o needs -q, and -q needs -b".into());
    }
    let time_ms = if given.text("timestamp") == "now" { None } else { given.time("timestamp")? };
    move_offsets(cluster, given, broker, [time_ms, queue.map(i64::from), offset])
}

fn skip(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    move_offsets(cluster, given, None, [None; 3])
}

/// `target` is a time, a queue and an offset. Without a time, offsets go to the end.
fn move_offsets(
    cluster: &Cluster,
    given: &Given<'_>,
    broker: Option<&str>,
    target: [Option<i64>; 3],
) -> Outcome<Value> {
    let (topic, [timestamp_ms, queue, offset]) = (given.text("topic"), target.map(|part| part.unwrap_or(-1)));
    let header = ResetConsumerOffset {
        group: given.text("group"),
        topic,
        timestamp_ms,
        is_force: given.truth("force")?.unwrap_or(true),
        queue_id: queue as i32,
        offset,
    };
    let addresses = match broker {
        Some(address) => vec![address.to_owned()],
        None => cluster.holders(topic, given.get("cluster"))?.into_iter().map(|holder| holder.0.address).collect(),
    };
    let mut rows = Vec::new();
    for address in addresses {
        let moved: ResetOffsetBody =
            parse(&cluster.ok(&address, request::INVOKE_BROKER_TO_RESET_OFFSET, &header.ext(), b"")?)?;
        rows.extend(
            moved
                .offset_table
                .iter()
                .map(|(queue, offset)| json!({"broker": queue.broker_name, "queue": queue.queue_id, "offset": offset})),
        );
    }
    Ok(rows.into())
}

fn clone(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    let (topic, mut rows) = (given.text("topic"), Vec::new());
    for (broker, queues) in cluster.holders(topic, None)? {
        for queue in 0..queues {
            let of = |group: &str| {
                vec![("consumerGroup", given.text(group).into()), ("topic", topic.into()), ("queueId", queue.into())]
            };
            let ext = [of("srcGroup"), vec![("setZeroIfNotFound", false.into())]].concat();
            let Some(answer) = unless(
                response::QUERY_NOT_FOUND,
                cluster.ok(&broker.address, request::QUERY_CONSUMER_OFFSET, &ext, b""),
            )?
            else {
                continue;
            };
            let offset = number(&answer, "offset")?;
            cluster.ok(
                &broker.address,
                request::UPDATE_CONSUMER_OFFSET,
                &[of("destGroup"), vec![("commitOffset", offset.into())]].concat(),
                b"",
            )?;
            rows.push(json!({"broker": broker.name, "queue": queue, "offset": offset}));
        }
    }
    if rows.is_empty() {
        return Err(format!("group {} has no offsets on topic {topic}", given.text("srcGroup")).into());
    }
    Ok(rows.into())
}
