//! Subcommands for brokers and NameServers.
use super::Subcommand;
use super::flags::{BROKER, CLUSTER, Flag, Given, INTERVAL, may, members, must, switch};
use super::output::{on_each, repeat};
use crate::cluster::{Broker, Cluster, Outcome, number, views};
use serde_json::{Map, Value, json};
use uringmq_proto::body::stats::{HaRuntimeInfo, KvTable};
use uringmq_proto::codes::request;
use uringmq_proto::properties;
use uringmq_proto::settings::reader::UNKNOWN;

const KEY: Flag = must('k', "key", "The key");
const VALUE: Flag = must('v', "value", "Its new value");
const NAME: Flag = must('b', "brokerName", "The broker's name");

pub(super) const ALL: &[Subcommand] = &[
    Subcommand {
        name: "clusterList",
        about: "List the brokers with their load",
        flags: &[
            may('c', "clusterName", "Only this cluster"),
            switch('m', "moreStats", "Today's and yesterday's totals instead"),
            INTERVAL,
        ],
        run: |cluster, given| repeat(given, &|| list(cluster, given)),
    },
    Subcommand { name: "brokerStatus", about: "Show a broker's runtime info", flags: &[BROKER, CLUSTER], run: status },
    Subcommand {
        name: "getBrokerConfig",
        about: "Show a broker's configuration",
        flags: &[BROKER, CLUSTER],
        run: |cluster, given| config(cluster, &given.targets(cluster, true)?, request::GET_BROKER_CONFIG),
    },
    Subcommand {
        name: "updateBrokerConfig",
        about: "Change a key of a broker",
        flags: &[BROKER, CLUSTER, KEY, VALUE, may('a', "updateAllBroker", "With -c, whether slaves are changed too")],
        run: |cluster, given| {
            set(
                cluster,
                given,
                &given.targets(cluster, given.truth("updateAllBroker")? == Some(true))?,
                request::UPDATE_BROKER_CONFIG,
            )
        },
    },
    Subcommand {
        name: "getNamesrvConfig",
        about: "Show the NameServers' configuration",
        flags: &[],
        run: |cluster, _| config(cluster, &name_servers(cluster), request::GET_NAMESRV_CONFIG),
    },
    Subcommand {
        name: "updateNamesrvConfig",
        about: "Change a key of the NameServers",
        flags: &[KEY, VALUE],
        run: |cluster, given| set(cluster, given, &name_servers(cluster), request::UPDATE_NAMESRV_CONFIG),
    },
    Subcommand {
        name: "wipeWritePerm",
        about: "Stop routing sends to a broker",
        flags: &[NAME],
        run: |cluster, given| write_perm(cluster, given, request::WIPE_WRITE_PERM_OF_BROKER, "wipeTopicCount"),
    },
    Subcommand {
        name: "addWritePerm",
        about: "Route sends to a broker again",
        flags: &[NAME],
        run: |cluster, given| write_perm(cluster, given, request::ADD_WRITE_PERM_OF_BROKER, "addTopicCount"),
    },
    Subcommand {
        name: "haStatus",
        about: "Show how far the slaves are",
        flags: &[BROKER, CLUSTER, INTERVAL],
        run: |cluster, given| repeat(given, &|| replication(cluster, given)),
    },
];

fn list(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    let is_wanted = |name: &str| given.get("clusterName").is_none_or(|wanted| wanted == name);
    if let Some(name) = given.get("clusterName") {
        members(cluster, name, true)?;
    }
    if !given.on("moreStats") {
        let mut nodes = cluster.nodes()?;
        nodes.retain(|node| is_wanted(&node.cluster));
        // With -i, the next list may be better.
        let is_failure = given.get("interval").is_none() && !nodes.iter().any(views::has_responded);
        return match nodes.first().and_then(|node| node.unready.clone()).filter(|_| is_failure) {
            Some(why) => Err(why.into()),
            None => Ok(nodes.iter().map(views::node).collect()),
        };
    }
    let totals = |broker: Broker| {
        let info = cluster.get::<KvTable>(&broker.address, request::GET_BROKER_RUNTIME_INFO, &[])?.table;
        let at = |way: &str, when: &str| {
            info.get(&format!("msg{way}Total{when}")).and_then(|text| text.parse::<i64>().ok()).unwrap_or(0)
        };
        let days = |way| {
            (at(way, "TodayMorning") - at(way, "YesterdayMorning"), at(way, "TodayNow") - at(way, "TodayMorning"))
        };
        let (put, got) = (days("Put"), days("Get"));
        Ok(
            json!({"cluster": broker.cluster, "broker": broker.name, "id": broker.id, "inYesterday": put.0, "outYesterday": got.0, "inToday": put.1, "outToday": got.1}),
        )
    };
    cluster.brokers()?.into_iter().filter(|broker| is_wanted(&broker.cluster)).map(totals).collect()
}

fn name_servers(cluster: &Cluster) -> Vec<Broker> {
    cluster.namesrv.iter().map(|address| Broker { address: address.clone(), ..Broker::default() }).collect()
}

/// An object with a member for each server.
fn by_address(targets: &[Broker], ask: &dyn Fn(&str) -> Outcome<Value>) -> Outcome<Value> {
    let all: Outcome<Map<_, _>> =
        targets.iter().map(|target| Ok((target.address.clone(), ask(&target.address)?))).collect();
    Ok(all?.into())
}

fn status(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    by_address(&given.targets(cluster, true)?, &|address| {
        Ok(json!(cluster.get::<KvTable>(address, request::GET_BROKER_RUNTIME_INFO, &[])?.table))
    })
}

fn config(cluster: &Cluster, targets: &[Broker], code: i32) -> Outcome<Value> {
    by_address(targets, &|address| {
        let body = cluster.ok(address, code, &[], b"")?.body;
        let mut pairs =
            properties::parse(&String::from_utf8_lossy(&body)).map_err(|error| format!("{address}: {error}"))?;
        pairs.sort_by(|a, b| a.key.cmp(&b.key));
        Ok(pairs.into_iter().map(|pair| (pair.key, pair.value)).collect())
    })
}

fn set(cluster: &Cluster, given: &Given<'_>, targets: &[Broker], code: i32) -> Outcome<Value> {
    let body = properties::write(&mut vec![(given.text("key").to_owned(), given.text("value").to_owned())]);
    on_each(targets, &|address| match cluster.ok(address, code, &[], body.as_bytes())?.remark {
        Some(remark) if remark.contains(UNKNOWN) => Err(format!("{address}: {remark}").into()),
        remark => Ok(remark),
    })
}

fn write_perm(cluster: &Cluster, given: &Given<'_>, code: i32, count: &str) -> Outcome<Value> {
    let name = given.text("brokerName");
    if cluster.brokers()?.iter().all(|broker| broker.name != name) {
        return Err(format!("broker {name} does not exist; see clusterList").into());
    }
    on_each(&name_servers(cluster), &|address| {
        let answer = cluster.ok(address, code, &[("brokerName", name.into())], b"")?;
        Ok(Some(format!("{} topics", number(&answer, count)?)))
    })
}

fn replication(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    by_address(&given.targets(cluster, false)?, &|address| {
        let status: HaRuntimeInfo = cluster.get(address, request::GET_BROKER_HA_STATUS, &[])?;
        let slaves = status.ha_connection_info.iter().map(|slave| {
            json!({"slave": slave.addr, "ackOffset": slave.slave_ack_offset, "lagBytes": slave.diff, "bytesPerSecond": slave.transferred_byte_in_second, "inSync": slave.in_sync})
        });
        Ok(match status.ha_client_runtime_info.as_ref().filter(|_| !status.master) {
            Some(slave) => {
                json!({"master": slave.master_addr, "maxOffset": slave.max_offset, "lastReadTime": slave.last_read_timestamp})
            }
            None => {
                json!({"masterCommitLogMaxOffset": status.master_commit_log_max_offset, "slaves": Vec::from_iter(slaves)})
            }
        })
    })
}
