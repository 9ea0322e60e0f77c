//! Subcommands for topics.
use super::Subcommand;
use super::flags::{BROKER, CLUSTER, Given, TOPIC, VIA, may, members, must, switch};
use super::output::{on_each, warn_unless};
use crate::cluster::{Broker, Cluster, Outcome, parse, views};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use uringmq_monitor::report::Scope;
use uringmq_proto::body::stats::{TopicList, TopicStatsTable};
use uringmq_proto::body::topic::TopicConfig;
use uringmq_proto::codes::request;
use uringmq_proto::headers::topic::CreateTopic;
use uringmq_proto::names;

pub(super) const ALL: &[Subcommand] = &[
    Subcommand {
        name: "topicList",
        about: "List the topics",
        flags: &[switch('c', "clusterModel", "With their clusters and groups")],
        run: list,
    },
    Subcommand {
        name: "topicRoute",
        about: "Show the brokers and queues of a topic",
        flags: &[TOPIC, switch('l', "list", "Has no effect: the result is always a list")],
        run: route,
    },
    Subcommand {
        name: "topicStatus",
        about: "Show the offsets of a topic's queues",
        flags: &[TOPIC, VIA],
        run: status,
    },
    Subcommand {
        name: "topicClusterList",
        about: "List the clusters that have a topic",
        flags: &[TOPIC],
        run: clusters,
    },
    Subcommand {
        name: "updateTopic",
        about: "Create or replace a topic",
        flags: &[
            TOPIC,
            BROKER,
            CLUSTER,
            may('r', "readQueueNums", "Queues to read [default: 8]"),
            may('w', "writeQueueNums", "Queues to write [default: 8]"),
            may('p', "perm", "2 write, 4 read, 6 both [default: 6]"),
            may('o', "order", "Whether it is ordered"),
            may('u', "unit", "Whether it is a unit topic"),
            may('s', "hasUnitSub", "Whether it has unit subscribers"),
            may('a', "attributes", "Changes, as +a=b,-c"),
        ],
        run: update,
    },
    Subcommand {
        name: "updateTopicPerm",
        about: "Change a topic's permission",
        flags: &[TOPIC, BROKER, CLUSTER, must('p', "perm", "2 write, 4 read, 6 both")],
        run: update_perm,
    },
    Subcommand {
        name: "deleteTopic",
        about: "Delete a topic with its messages",
        flags: &[TOPIC, must('c', "clusterName", "From this cluster")],
        run: delete,
    },
    Subcommand {
        name: "statsAll",
        about: "Show the rates and lags of topics and their groups",
        flags: &[
            switch('a', "activeTopic", "Only those with messages in the last day"),
            may('t', "topic", "Only this topic"),
        ],
        run: stats,
    },
];

fn list(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    if !given.on("clusterModel") {
        let all: TopicList = parse(&cluster.ask_namesrv(request::GET_ALL_TOPIC_LIST_FROM_NAMESERVER, &[])?)?;
        return Ok(json!(BTreeSet::from_iter(all.topic_list)));
    }
    let reports = cluster.reports(&Scope::All)?;
    let mut all: BTreeMap<(&str, &str), BTreeSet<&str>> = BTreeMap::new();
    for report in &reports {
        report.topics.iter().for_each(|topic| _ = all.entry((&report.node.cluster, &topic.name)).or_default());
        report
            .subscriptions
            .iter()
            .for_each(|row| _ = all.entry((&report.node.cluster, &row.topic)).or_default().insert(&row.group));
    }
    Ok(all
        .iter()
        .map(|((cluster, topic), groups)| json!({"cluster": cluster, "topic": topic, "groups": groups}))
        .collect())
}

fn route(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    let route = cluster.route(given.text("topic"))?;
    let rows = route.broker_datas.iter().filter_map(|broker| {
        let queues = route.queue_datas.iter().find(|queues| queues.broker_name == broker.broker_name)?;
        Some(json!({
            "cluster": broker.cluster, "broker": broker.broker_name, "addresses": Vec::from_iter(broker.broker_addrs.values()),
            "readQueues": queues.read_queue_nums, "writeQueues": queues.write_queue_nums, "perm": queues.perm,
        }))
    });
    Ok(rows.collect())
}

fn status(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    let (topic, mut rows) = (given.text("topic"), Vec::new());
    for (broker, _) in cluster.holders(topic, given.get("cluster"))? {
        let stats: TopicStatsTable =
            cluster.get(&broker.address, request::GET_TOPIC_STATS_INFO, &[("topic", topic.into())])?;
        rows.extend(stats.offset_table.iter().map(|(queue, row)| {
            json!({"broker": queue.broker_name, "queue": queue.queue_id, "minOffset": row.min_offset, "maxOffset": row.max_offset, "lastTime": row.last_update_timestamp})
        }));
    }
    Ok(rows.into())
}

fn clusters(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    Ok(json!(BTreeSet::from_iter(
        cluster.holders(given.text("topic"), None)?.into_iter().map(|(broker, _)| broker.cluster)
    )))
}

fn put(cluster: &Cluster, address: &str, config: &TopicConfig, attributes: Option<&str>) -> Outcome<Option<String>> {
    let header = CreateTopic {
        topic: &config.topic_name,
        default_topic: Some(names::AUTO_CREATE_TOPIC),
        read_queue_nums: config.read_queue_nums,
        write_queue_nums: config.write_queue_nums,
        perm: config.perm,
        topic_filter_type: "SINGLE_TAG",
        topic_sys_flag: config.topic_sys_flag,
        order: config.order,
        attributes,
        force: false,
    };
    Ok(cluster.ok(address, request::UPDATE_AND_CREATE_TOPIC, &header.ext(), b"")?.remark)
}

/// 1 is the bit that lets new topics inherit the others.
fn permission(given: &Given<'_>) -> Outcome<i32> {
    Ok(given.within("perm", 0..=7)?.unwrap_or(6) as i32)
}

fn update(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    let truth = |flag| given.truth(flag).map(Option::unwrap_or_default);
    let config = TopicConfig {
        read_queue_nums: given.int("readQueueNums")?.unwrap_or(8),
        write_queue_nums: given.int("writeQueueNums")?.unwrap_or(8),
        perm: permission(given)?,
        order: truth("order")?,
        topic_sys_flag: i32::from(truth("unit")?) | i32::from(truth("hasUnitSub")?) << 1,
        ..TopicConfig::new(given.text("topic"), 0)
    };
    let targets = given.targets(cluster, false)?;
    let done = on_each(&targets, &|address| put(cluster, address, &config, given.get("attributes")))?;
    if config.order {
        // Producers of an ordered topic take its queues from this entry.
        let named = match given.get("brokerAddr") {
            Some(_) => cluster.holders(&config.topic_name, None)?.into_iter().map(|holder| holder.0).collect(),
            None => targets,
        };
        let queues =
            Vec::from_iter(named.iter().map(|broker| format!("{}:{}", broker.name, config.write_queue_nums))).join(";");
        let ext = [
            ("namespace", "ORDER_TOPIC_CONFIG".into()),
            ("key", config.topic_name.as_str().into()),
            ("value", queues.into()),
        ];
        cluster
            .namesrv
            .iter()
            .try_for_each(|address| cluster.ok(address, request::PUT_KV_CONFIG, &ext, b"").map(drop))?;
    }
    Ok(done)
}

fn update_perm(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    let (topic, perm) = (given.text("topic"), permission(given)?);
    let targets = match given.get("clusterName").filter(|_| given.get("brokerAddr").is_none()) {
        Some(name) => cluster.holders(topic, Some(name))?.into_iter().map(|holder| holder.0).collect(),
        None => given.targets(cluster, false)?,
    };
    on_each(&targets, &|address| {
        let config = cluster.get(address, request::GET_TOPIC_CONFIG, &[("topic", topic.into())])?;
        put(cluster, address, &TopicConfig { perm, ..config }, None)
    })
}

/// From the brokers first, since their next registration would bring it back.
pub(super) fn remove(cluster: &Cluster, topic: &str, brokers: &[Broker], of_cluster: Option<&str>) -> Outcome<Value> {
    let mut ext = vec![("topic", topic.into())];
    let done =
        on_each(brokers, &|address| Ok(cluster.ok(address, request::DELETE_TOPIC_IN_BROKER, &ext, b"")?.remark))?;
    if let Some(name) = of_cluster {
        ext.push(("clusterName", name.into()));
        cluster
            .namesrv
            .iter()
            .try_for_each(|address| cluster.ok(address, request::DELETE_TOPIC_IN_NAMESRV, &ext, b"").map(drop))?;
    }
    Ok(done)
}

fn delete(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    let (name, topic) = (given.text("clusterName"), given.text("topic"));
    let brokers = members(cluster, name, false)?;
    warn_unless(cluster, cluster.holders(topic, Some(name)));
    remove(cluster, topic, &brokers, Some(name))
}

fn stats(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    let reports = cluster.reports_of(given.get("topic"))?.1;
    let (mut readers, mut rows) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
    views::merged_subscriptions(&reports)
        .into_iter()
        .for_each(|((group, topic), row)| readers.entry(topic).or_default().push(Some((group, row))));
    let is_derived = |name: &str| {
        given.get("topic").is_none() && (name.starts_with(names::RETRY_PREFIX) || name.starts_with(names::DLQ_PREFIX))
    };
    for (name, topic) in views::merged_topics(&reports).into_iter().filter(|(name, _)| !is_derived(name)) {
        for reader in readers.remove(name).unwrap_or_else(|| vec![None]) {
            let (group, got) = (reader.as_ref().map(|reader| reader.0), reader.as_ref().map(|reader| reader.1.got));
            if !given.on("activeTopic") || topic.put.day + got.map_or(0, |got| got.day) > 0 {
                rows.push(json!({
                    "topic": name, "group": group, "lag": reader.and_then(|reader| reader.1.lag), "inRate": topic.put.rate,
                    "outRate": got.map(|got| got.rate), "inDay": topic.put.day, "outDay": got.map(|got| got.day),
                }));
            }
        }
    }
    Ok(rows.into())
}
