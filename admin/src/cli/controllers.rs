//! Subcommands for controllers: their own members, and the replicas that they know.
use super::Subcommand;
use super::flags::{CLUSTER, Flag, Given, INTERVAL, LONG, may, members, must, switch};
use super::output::repeat;
use crate::cluster::{Cluster, Failure, Fields, Outcome, number, parse};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use uringmq_proto::body::controller::{BrokerReplicasInfo, ControllerMember};
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::OwnedCommand;
use uringmq_proto::fastjson;
use uringmq_proto::headers::controller::{CHANGE_WAIT_SECONDS, ChangeControllerMembers, CleanBrokerData, ElectMaster};

const CONTROLLER: Flag = must('a', "controllerAddress", "A controller, as HOST:PORT");
const NAME: Flag = must(LONG, "brokerName", "The broker's name; also -bn");
const NEW: Flag = must('p', "peer", "The new controller, as n3-HOST:PORT; it must be running");
const OLD: Flag = must('i', "id", "The controller to remove, such as n0");
const WAIT: Flag = may(LONG, "wait", "Seconds for the new controller to get the log and the heartbeats [default: 30]");
const FORCE: Flag = switch(LONG, "force", "Add it even if some live brokers send it no heartbeats");

const LOOK_AGAIN: Duration = Duration::from_millis(200);
/// What the leader may need for a change, beside the wait for the new controller.
const CHANGE_MAX: Duration = Duration::from_secs(30);

pub(super) const ALL: &[Subcommand] = &[
    Subcommand {
        name: "getControllerMetaData",
        about: "Show the controllers and their leader",
        flags: &[CONTROLLER],
        run: controllers,
    },
    Subcommand {
        name: "getControllerMembers",
        about: "Show which controllers vote, respond and have the log",
        flags: &[CONTROLLER],
        run: |cluster, given| {
            let answer = ask_leader(cluster, given, request::CONTROLLER_GET_MEMBERS, &[], b"", Duration::ZERO)?;
            Ok(json!(parse::<Vec<ControllerMember>>(&answer)?))
        },
    },
    Subcommand {
        name: "addController",
        about: "Add a controller to the group",
        flags: &[CONTROLLER, NEW, WAIT, FORCE],
        run: |cluster, given| change(cluster, given, given.get("peer"), None),
    },
    Subcommand {
        name: "replaceController",
        about: "Add one controller and remove another in one step",
        flags: &[CONTROLLER, OLD, NEW, WAIT, FORCE],
        run: |cluster, given| change(cluster, given, given.get("peer"), given.get("id")),
    },
    Subcommand {
        name: "removeController",
        about: "Remove a controller from the group",
        flags: &[CONTROLLER, OLD],
        run: |cluster, given| change(cluster, given, None, given.get("id")),
    },
    Subcommand {
        name: "getSyncStateSet",
        about: "Show the replicas that a controller knows",
        flags: &[CONTROLLER, CLUSTER, may('b', "brokerName", "Only this broker name"), INTERVAL],
        run: |cluster, given| repeat(given, &|| sync_state(cluster, given)),
    },
    Subcommand {
        name: "electMaster",
        about: "Make a replica the master",
        flags: &[
            CONTROLLER,
            must('b', "brokerId", "Its id at the controller"),
            NAME,
            must('c', "clusterName", "Its cluster"),
        ],
        run: elect,
    },
    Subcommand {
        name: "cleanBrokerMetadata",
        about: "Remove stopped replicas from the controllers",
        flags: &[
            CONTROLLER,
            may('b', "brokerControllerIdsToClean", "Their ids, separated by ; [default: all]"),
            NAME,
            may('c', "clusterName", "Their cluster"),
            switch('l', "cleanLivingBroker", "Also live replicas, and the last ones that have every message"),
        ],
        run: clean,
    },
];

fn controllers(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    let answer = cluster.ok(given.text("controllerAddress"), request::CONTROLLER_GET_METADATA_INFO, &[], b"")?;
    let peers = Vec::from_iter(answer.get("peers").unwrap_or_default().split_terminator(';'));
    Ok(
        json!({"group": answer.get("group"), "leader": answer.get("controllerLeaderId"), "leaderAddress": answer.get("controllerLeaderAddress"), "peers": peers}),
    )
}

/// Waits out an election for at most `--timeout`. The leader has `longer` than that for its response.
fn ask_leader(
    cluster: &Cluster,
    given: &Given<'_>,
    code: i32,
    ext: &Fields<'_>,
    body: &[u8],
    longer: Duration,
) -> Outcome<OwnedCommand> {
    let timeout = cluster.timeout.get();
    let until = Instant::now() + timeout;
    loop {
        let known = controllers(cluster, given)?;
        let leader = known["leaderAddress"].as_str().ok_or_else(|| {
            let asked = given.text("controllerAddress");
            Failure::from(format!("the controllers have no leader, or {asked} is not a member"))
        });
        // A follower still names a leader that has just died.
        let leader = leader.and_then(|at| cluster.ok(at, request::CONTROLLER_GET_METADATA_INFO, &[], b"").map(|_| at));
        let failure = match leader {
            Ok(leader) => {
                match cluster.with_timeout(leader, timeout + longer, || cluster.ok(leader, code, ext, body)) {
                    Err(failure) if failure.code == Some(response::CONTROLLER_NOT_LEADER) => failure,
                    outcome => return outcome,
                }
            }
            Err(failure) => failure,
        };
        if Instant::now() >= until {
            return Err(failure);
        }
        std::thread::sleep(LOOK_AGAIN);
    }
}

fn change(cluster: &Cluster, given: &Given<'_>, add: Option<&str>, remove: Option<&str>) -> Outcome<Value> {
    let (wait, force) = match add {
        Some(_) => (given.within("wait", 1..=600)?, given.on("force")),
        None => (None, false),
    };
    let header = ChangeControllerMembers { add, remove, wait_seconds: wait.unwrap_or(CHANGE_WAIT_SECONDS), force };
    let longer = Duration::from_secs(header.wait_seconds as u64) + CHANGE_MAX;
    ask_leader(cluster, given, request::CONTROLLER_CHANGE_MEMBERS, &header.ext(), b"", longer)?;
    Ok(json!({"added": add, "removed": remove}))
}

fn replicas(cluster: &Cluster, given: &Given<'_>, names: &BTreeSet<String>) -> Outcome<BrokerReplicasInfo> {
    let code = request::CONTROLLER_GET_SYNC_STATE_DATA;
    parse(&ask_leader(cluster, given, code, &[], &fastjson::to_vec(names), Duration::ZERO)?)
}

fn clean(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    let (name, ids) = (given.text("brokerName"), given.get("brokerControllerIdsToClean"));
    let header = CleanBrokerData {
        cluster_name: given.get("clusterName"),
        broker_name: name,
        broker_controller_ids_to_clean: ids,
        clean_living_broker: given.on("cleanLivingBroker"),
        invoke_ms: Some(crate::time::now_ms()),
    };
    if let Some(ids) = ids {
        let mut known = replicas(cluster, given, &[name.to_owned()].into())?.replicas_info_table;
        let group = known.remove(name).ok_or_else(|| format!("the controllers do not know broker {name}"))?;
        let read = |id: &str| {
            let wrong = || format!("--brokerControllerIdsToClean is '{ids}'; expected numbers separated by ;");
            id.trim().parse::<i64>().map_err(|_| wrong())
        };
        // To the controller, an empty list means the whole group.
        let ids: BTreeSet<i64> = ids.trim_end_matches(';').split(';').map(read).collect::<Result<_, _>>()?;
        let all = group.in_sync_replicas.iter().chain(&group.not_in_sync_replicas);
        for id in ids.iter().filter(|id| all.clone().all(|replica| replica.broker_id != **id)) {
            cluster.note(format!("{name} has no replica {id}"));
        }
        let is_last = !group.in_sync_replicas.is_empty()
            && group.in_sync_replicas.iter().all(|replica| ids.contains(&replica.broker_id))
            && group.not_in_sync_replicas.iter().any(|replica| !ids.contains(&replica.broker_id));
        if is_last && !header.clean_living_broker {
            return Err(format!(
                "no other replica of {name} is in the SyncStateSet, so none could be elected without losing messages; -l removes it anyway"
            )
            .into());
        }
    }
    ask_leader(cluster, given, request::CLEAN_BROKER_DATA, &header.ext(), b"", Duration::ZERO)?;
    Ok(json!({"broker": name, "removed": ids.unwrap_or("all")}))
}

fn sync_state(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    let names: BTreeSet<String> = match (given.get("brokerName"), given.get("clusterName")) {
        (Some(name), _) => [name.to_owned()].into(),
        (None, Some(name)) => members(cluster, name, true)?.into_iter().map(|broker| broker.name).collect(),
        (None, None) => return Err("give either -b NAME or -c CLUSTER".into()),
    };
    let known = replicas(cluster, given, &names)?;
    let rows = known.replicas_info_table.iter().flat_map(|(name, group)| {
        group.in_sync_replicas.iter().chain(&group.not_in_sync_replicas).map(move |replica| {
            json!({
                "broker": name, "id": replica.broker_id, "address": replica.broker_address, "master": group.master_broker_id == Some(replica.broker_id),
                "inSync": group.in_sync_replicas.contains(replica), "alive": replica.alive, "masterEpoch": group.master_epoch,
            })
        })
    });
    Ok(rows.collect())
}

fn elect(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    let header = ElectMaster {
        cluster_name: given.text("clusterName"),
        broker_name: given.text("brokerName"),
        broker_id: given.within("brokerId", 0..=i64::MAX)?.unwrap_or_default(),
        designate_elect: true,
        invoke_ms: Some(crate::time::now_ms()),
    };
    let answer = ask_leader(cluster, given, request::CONTROLLER_ELECT_MASTER, &header.ext(), b"", Duration::ZERO)?;
    Ok(
        json!({"broker": header.broker_name, "master": answer.get("masterAddress"), "masterEpoch": number(&answer, "masterEpoch").ok()}),
    )
}
