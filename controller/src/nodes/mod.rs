//! Adds and removes the hosts of a group of nodes while it serves. The members of the Raft group are the only record of
//! them: each node asks the leader, and follows.
//!
//! A request takes one step, which [`plan`] derives from the present state alone. The caller repeats the request until
//! the change is done, so neither it nor the leader has to remember anything.
mod leaving;
mod plan;

use crate::call::Call;
use crate::elections::Trigger;
use crate::hosts::{ids_at, members};
use crate::members::{ask_status, own_status};
use crate::node::NodeError;
use crate::peers::Peers;
use crate::state::{ChangeRequest, Group};
use crate::{Controller, ControllerError, handlers};
pub(crate) use leaving::Leaving;
use openraft::{BasicNode, ChangeMembers};
use plan::{ControllerState, Replica, Step, Survey};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tracing::{debug, info};
use uringmq_proto::body::BodyError;
use uringmq_proto::body::links::CONTROLLER_PORT;
use uringmq_proto::body::nodes::{self, NodeChange, NodeChangeState, Progress, endpoint, host_of};
use uringmq_proto::codes::response;
use uringmq_proto::command::Response;
use uringmq_proto::headers::NoHeader;
use uringmq_proto::headers::controller::GetReplicaInfo;

const WATCH_PERIOD: Duration = Duration::from_millis(200);
/// The longest DNS name.
const HOST_BYTES_MAX: usize = 253;

/// For each group, its master epoch and when this controller first saw that.
#[derive(Default)]
pub(crate) struct ElectionTimes(Mutex<BTreeMap<String, (i32, Instant)>>);

impl ElectionTimes {
    /// Records the group's epoch if it is new, and returns for how long it has been known.
    fn observe(&self, name: &str, group: &Group) -> Duration {
        let mut all = self.0.lock().expect("a panic ends the process");
        let known = all.get(name).filter(|(epoch, _)| *epoch == group.master_epoch);
        let since = known.map_or_else(Instant::now, |(_, since)| *since);
        all.insert(name.to_owned(), (group.master_epoch, since));
        since.elapsed()
    }
}

/// Handles `CONTROLLER_GET_REPLICA_INFO`, and adds the members of a group of nodes once they have changed.
pub(crate) async fn replica_info(
    server: &Controller,
    header: GetReplicaInfo<'_>,
    call: &Call<'_>,
) -> Result<Response, ControllerError> {
    let name = header.broker_name;
    let mut response = handlers::replica_info(server, header, call).await?;
    // A leader that has removed itself says nothing. Its node would exit before the master can ask a new leader to
    // shrink the SyncStateSet.
    if !server.config().is_of_node || server.node.leader() != Some(server.node.number) {
        return Ok(response);
    }
    let members = members(server);
    if members.version == 0 {
        return Ok(response); // they are still the founders
    }
    let group = server.group(name).unwrap_or_default();
    let removed = ids_at(&group, |host| members.former.contains(host));
    if !removed.is_empty() {
        response = response.with(nodes::REMOVED_IDS, Vec::from_iter(removed.iter().map(i64::to_string)).join(","));
    }
    let awaited = &(&removed & &group.sync_state_set) & &server.alive_ids_of(name);
    if server.leaving.holds_back(members.version, &awaited, server.now_ms()) {
        return Ok(response);
    }
    Ok(response.with(nodes::FIELD, serde_json::to_string(&members).expect("serializable as JSON")))
}

/// Handles `CONTROLLER_CHANGE_NODES`. A change without hosts only returns the members.
pub(crate) async fn change(server: &Controller, _: NoHeader, call: &Call<'_>) -> Result<Response, ControllerError> {
    let refuse = |why: String| Ok(Response::err(response::CONTROLLER_INVALID_REQUEST, why));
    if !server.config().is_of_node {
        return refuse("these controllers do not belong to nodes; see uringmq admin addController".to_owned());
    }
    let change: NodeChange = serde_json::from_slice(call.cmd.body).map_err(BodyError::Json)?;
    if let Some(host) = change.add.iter().chain(&change.remove).find(|host| !is_host(host)) {
        return refuse(format!("'{host:.40}' is not a host name of at most {HOST_BYTES_MAX} bytes, nor an IP address"));
    }
    let _guard = server.changing.lock().await;
    server.node.up_to_date().await?;
    server.node.leave_joint().await?;
    let group = server.group(&change.group).ok_or_else(|| ControllerError::NoGroup(change.group.clone()))?;
    let step = match plan::next_step(&survey(server, &change, group).await, &change) {
        Ok(step) => step,
        Err(refusal) => return refuse(refusal.to_string()),
    };
    let progress = take(server, &change.group, step).await?;
    if let Progress::Stepped(what) = &progress {
        info!(by = %call.peer, "{what}");
    }
    let state = NodeChangeState { progress, members: members(server) };
    Ok(Response::ok().body(serde_json::to_vec(&state).expect("serializable as JSON")))
}

fn is_host(text: &str) -> bool {
    let address = endpoint(text, CONTROLLER_PORT);
    text.len() <= HOST_BYTES_MAX
        && Peers::read(&format!("n0-{address}")).is_ok_and(|it| it.address(0) == Some(&address))
}

async fn survey(server: &Controller, change: &NodeChange, group: Group) -> Survey {
    let members = members(server);
    let staying = members.voters.iter().chain(&members.joining).filter(|(host, _)| !change.remove.contains(*host));
    let is_query = change.add.is_empty() && change.remove.is_empty();
    let controllers = if is_query { BTreeMap::new() } else { controller_states(server, staying).await };
    // The group may have changed while a silent controller was awaited.
    let group = server.group(&change.group).unwrap_or(group);
    let master_seconds = server.election_times.observe(&change.group, &group).as_secs();
    Survey { members, controllers, replicas: replicas(server, &change.group, &group), master_seconds }
}

async fn controller_states(
    server: &Controller,
    hosts: impl Iterator<Item = (&String, &u64)>,
) -> BTreeMap<String, ControllerState> {
    let mut states = BTreeMap::new();
    let mut asked = JoinSet::new();
    for (host, &number) in hosts {
        if number == server.node.number {
            states.insert(host.clone(), ControllerState::Current);
        } else {
            let status = ask_status(server, number, &endpoint(host, CONTROLLER_PORT));
            let host = host.clone();
            asked.spawn(async move { (host, number, status.await) });
        }
    }
    for (host, number, status) in asked.join_all().await {
        let state = match status {
            Err(why) => ControllerState::Silent(why),
            Ok(_) if server.node.entries_behind(number) > 0 => ControllerState::LacksLog,
            Ok(status) if !status.brokers.is_superset(&own_status(server).brokers) => ControllerState::LacksHeartbeats,
            Ok(_) => ControllerState::Current,
        };
        states.insert(host, state);
    }
    states
}

/// The replicas by host. Of two ids at one host, the live one counts.
fn replicas(server: &Controller, name: &str, group: &Group) -> BTreeMap<String, Replica> {
    let alive = server.live_replicas(name, group);
    let mut confirmed = group.clone();
    server.hide_inherited_members(name, &mut confirmed);
    let mut all = Vec::from_iter(group.brokers.iter().map(|(&id, broker)| {
        let log_end = alive.iter().find(|one| one.id == id).map(|one| one.max_offset);
        let replica = Replica {
            id,
            log_end,
            is_master: group.master == Some(id),
            may_be_elected: group.sync_state_set.contains(&id),
            is_in_sync: log_end.is_some() && confirmed.sync_state_set.contains(&id),
            is_incomplete: server.standing(name, group, id).is_some_and(|it| it.is_incomplete),
        };
        (host_of(&broker.address).to_owned(), replica)
    }));
    // The map keeps the last entry of each host.
    all.sort_by_key(|(_, replica)| replica.is_alive());
    all.into_iter().collect()
}

async fn take(server: &Controller, name: &str, step: Step) -> Result<Progress, NodeError> {
    let node = &server.node;
    let what = match step {
        Step::Report(progress) => return Ok(progress),
        Step::Enrol(hosts) => {
            let learners = (next_number(server)..).zip(&hosts);
            let learners = learners.map(|(number, host)| (number, BasicNode::new(endpoint(host, CONTROLLER_PORT))));
            node.change_members(ChangeMembers::AddNodes(learners.collect())).await?;
            format!("{} may copy the group's data", hosts.join(", "))
        }
        Step::HandOver { host, id } => {
            if let Err(why) = server.prepare_designation(name, id).await {
                return Ok(Progress::Blocked(format!("{host} cannot become the master: {why}")));
            }
            if let Some(why) = server.elect(name, Trigger::Designated(Some(id))).await?.refusal {
                return Ok(Progress::Blocked(format!("{host} cannot become the master: {why}")));
            }
            format!("{host} is the new master")
        }
        Step::Dismiss(learners) => {
            node.change_members(ChangeMembers::RemoveNodes(learners.values().copied().collect())).await?;
            format!("{} will not be added", Vec::from_iter(learners.into_keys()).join(", "))
        }
        Step::SetVoters(voters) => {
            node.set_voters(voters.values().copied().collect()).await?;
            format!("the members are now {}", Vec::from_iter(voters.into_keys()).join(", "))
        }
    };
    Ok(Progress::Stepped(what))
}

/// An id that the group has never had.
fn next_number(server: &Controller) -> u64 {
    let applied = server.node.applied();
    let used = applied.membership().nodes().map(|(number, _)| number).chain(applied.departed.keys());
    used.max().map_or(0, |highest| highest + 1)
}

/// Runs forever on the controller of a node. It records the times of elections, also on a follower, which may lead
/// next. On the leader it also cleans up after removed nodes.
pub(crate) async fn watch_groups(server: Arc<Controller>) {
    let mut ticks = server.clock.ticks(WATCH_PERIOD);
    loop {
        ticks.tick().await;
        for name in server.group_names() {
            let Some(group) = server.group(&name) else { continue };
            server.election_times.observe(&name, &group);
            if server.node.leader() == Some(server.node.number)
                && let Err(error) = remove_former_ids(&server, &name, &group).await
            {
                debug!(group = name, "failed to remove the id of a removed node; retrying: {error}");
            }
        }
    }
}

/// Removes the broker id of each removed host once that broker has stopped, and has left the SyncStateSet. The id would
/// otherwise count as absent in a comparison of logs.
async fn remove_former_ids(server: &Controller, name: &str, group: &Group) -> Result<(), NodeError> {
    let former = members(server).former;
    let alive = server.alive_ids_of(name);
    let mut ids = ids_at(group, |host| former.contains(host));
    ids.retain(|id| !alive.contains(id) && !group.sync_state_set.contains(id));
    if !ids.is_empty() {
        info!(group = name, ?ids, "removing the broker ids of removed nodes");
        server.node.decide(ChangeRequest::Clean { group: name.to_owned(), ids, living: false, alive }).await?;
    }
    Ok(())
}
