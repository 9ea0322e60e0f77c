//! Request handlers. Each one takes a decoded header and returns the response.
use crate::call::Call;
use crate::elections::Trigger;
use crate::raft::{log_store::blocking, network};
use crate::state::{ChangeRequest, Group, Outcome, Refusal};
use crate::{Controller, ControllerError};
use std::collections::BTreeSet;
use tracing::{info, warn};
use uringmq_config::settings::listed::UpdateError;
use uringmq_config::settings::update::{self, Update};
use uringmq_proto::body::controller::{BrokerReplicasInfo, Elected, Replica, ReplicasInfo, SyncStateSet};
use uringmq_proto::body::on_call::ALL_OF_CLUSTER;
use uringmq_proto::body::{self, BodyError, route::BrokerMemberGroup};
use uringmq_proto::codes::response::CONTROLLER_ELECT_MASTER_FAILED;
use uringmq_proto::command::Response;
use uringmq_proto::fastjson;
use uringmq_proto::headers::controller::*;
use uringmq_proto::headers::route::BrokerHeartbeat;
use uringmq_proto::headers::{Header, NoHeader};
use uringmq_proto::standing::{self, Standing};

type Handled = Result<Response, ControllerError>;

/// The longest accepted name or address. The limit matters because they are stored permanently.
const TEXT_BYTES_MAX: usize = 1024;

pub(crate) fn bounded(field: &'static str, text: &str) -> Result<String, ControllerError> {
    match text.len() {
        0 => Err(ControllerError::Blank(field)),
        bytes if bytes > TEXT_BYTES_MAX => Err(ControllerError::TooLong { field, bytes, max: TEXT_BYTES_MAX }),
        _ => Ok(text.to_owned()),
    }
}

fn refused(refusal: &Refusal) -> Response {
    Response::err(refusal.code(), refusal.to_string())
}

fn set_of(group: &Group) -> SyncStateSet {
    SyncStateSet { sync_state_set: group.sync_state_set.clone(), sync_state_set_epoch: group.sync_state_set_epoch }
}

/// Adds the master's id and address to the response header, if the group has a master.
fn with_master(response: Response, group: &Group) -> Response {
    match (group.master, group.master_address()) {
        (Some(id), Some(address)) => response.with("masterBrokerId", id).with("masterAddress", address.to_owned()),
        _ => response,
    }
}

/// Adds the controllers' addresses if the membership has ever changed, so that UringMQ brokers learn of controllers
/// missing from their configuration.
fn with_members(response: Response, server: &Controller) -> Response {
    let members = server.node.members();
    if members.have_changed && !server.node.peers.is_empty() {
        response.with(CONTROLLER_MEMBERS, Vec::from_iter(members.all.iter().map(|(_, at)| at)).join(";"))
    } else {
        response
    }
}

pub(crate) fn member_group(name: &str, group: &Group) -> BrokerMemberGroup {
    BrokerMemberGroup {
        broker_addrs: group.brokers.iter().map(|(id, broker)| (*id, broker.address.clone())).collect(),
        broker_name: name.to_owned(),
        cluster: group.cluster.clone(),
    }
}

// -- requests from brokers

/// Handles `BROKER_HEARTBEAT`. Followers record heartbeats too, because any of them may become the leader.
pub(crate) async fn heartbeat(server: &Controller, header: BrokerHeartbeat<'_>, call: &Call<'_>) -> Handled {
    let id = header.broker_id.ok_or(ControllerError::HeartbeatWithoutId)?;
    bounded("clusterName", header.cluster_name)?;
    bounded("brokerName", header.broker_name)?;
    if !server.accept_heartbeat(header.broker_name, id, header.broker_addr) {
        return Ok(Response::ok());
    }
    let standing = call.cmd.ext.get(standing::FIELD).map(parse_standing).transpose()?;
    if let Some(standing) = &standing {
        server.tenures().record_take_over(header.broker_name, standing.led_epoch);
    }
    if !server.live().heard(&header, standing, id, call.connection, server.now_ms()) {
        warn!("too many brokers; ignoring the heartbeat of {} {id}", header.broker_name);
    }
    Ok(Response::ok())
}

fn parse_standing(text: &str) -> Result<Standing, ControllerError> {
    Ok(serde_json::from_str(&bounded(standing::FIELD, text)?).map_err(BodyError::Json)?)
}

pub(crate) async fn next_broker_id(server: &Controller, header: GetNextBrokerId<'_>, _: &Call<'_>) -> Handled {
    server.node.up_to_date().await?;
    let next = server.node.applied().state.next_id(header.broker_name);
    let response = Response::ok().with("clusterName", header.cluster_name.to_owned());
    Ok(response.with("brokerName", header.broker_name.to_owned()).with("nextBrokerId", next))
}

pub(crate) async fn apply_broker_id(server: &Controller, header: ApplyBrokerId<'_>, _: &Call<'_>) -> Handled {
    let req = ChangeRequest::ApplyBrokerId {
        cluster: bounded("clusterName", header.cluster_name)?,
        group: bounded("brokerName", header.broker_name)?,
        id: header.applied_broker_id,
        check_code: bounded("registerCheckCode", header.register_check_code)?,
    };
    let outcome = server.node.decide(req).await?;
    let response = outcome.refusal.as_ref().map_or_else(Response::ok, refused);
    Ok(response.with("clusterName", header.cluster_name.to_owned()).with("brokerName", header.broker_name.to_owned()))
}

/// Handles `CONTROLLER_REGISTER_BROKER`. The response names the master only while it is alive; otherwise the broker
/// requests an election.
pub(crate) async fn register_broker(server: &Controller, header: RegisterToController<'_>, _: &Call<'_>) -> Handled {
    let name = bounded("brokerName", header.broker_name)?;
    let address = bounded("brokerAddress", header.broker_address)?;
    if server.other_holder(&name, header.broker_id, &address).await.is_some() {
        return Ok(refused(&Refusal::IdTaken { group: name, id: header.broker_id }));
    }
    let req = ChangeRequest::Register { group: name.clone(), id: header.broker_id, address };
    let outcome = server.node.decide(req).await?;
    let response = outcome.refusal.as_ref().map_or_else(Response::ok, refused);
    let mut response =
        response.with("clusterName", header.cluster_name.to_owned()).with("brokerName", header.broker_name.to_owned());
    if let (None, Some(group)) = (&outcome.refusal, &outcome.group) {
        let living = server.alive_ids(&name, &group.cluster);
        if group.master.is_some_and(|id| living.contains(&id)) {
            response = with_master(response, group)
                .with("masterEpoch", group.master_epoch)
                .with("syncStateSetEpoch", group.sync_state_set_epoch);
        }
        response.body = fastjson::to_vec(&set_of(group));
        info!(group = name, id = header.broker_id, address = header.broker_address, "broker registered");
    }
    Ok(with_members(response, server))
}

pub(crate) async fn elect_master(server: &Controller, header: ElectMaster<'_>, call: &Call<'_>) -> Handled {
    let by = Some(header.broker_id).filter(|id| *id != NO_BROKER_ID);
    if header.designate_elect
        && let Some(id) = by
    {
        server.node.up_to_date().await?;
        if let Err(why) = server.prepare_designation(header.broker_name, id).await {
            let remark =
                format!("broker {id} was not elected: {why}. Try again later, or set enableElectUncleanMaster");
            return Ok(Response::err(CONTROLLER_ELECT_MASTER_FAILED, remark));
        }
    }
    // A master that resigns says how many other brokers must be alive for that.
    let others_needed = call.cmd.ext.get(RESIGN_IF_ALIVE).and_then(|count| count.parse().ok());
    let outcome = if let (Some(id), Some(replicas)) = (by, others_needed) {
        server.accept_resignation(header.broker_name, id, replicas).await?
    } else {
        let trigger = if header.designate_elect { Trigger::Designated(by) } else { Trigger::Requested(by) };
        server.elect(header.broker_name, trigger).await?
    };
    Ok(elected(header.broker_name, &outcome))
}

/// Builds the response to an election. A refusal because the master is alive also carries that master's fields, which
/// the caller adopts.
fn elected(name: &str, outcome: &Outcome) -> Response {
    let response = outcome.refusal.as_ref().map_or_else(Response::ok, refused);
    let master_stays = matches!(outcome.refusal, Some(Refusal::MasterAlive { .. }));
    match &outcome.group {
        Some(group) if outcome.refusal.is_none() || master_stays => {
            let body = Elected {
                broker_member_group: (!master_stays).then(|| member_group(name, group)),
                sync_state_set: group.sync_state_set.clone(),
            };
            with_master(response, group)
                .with("masterEpoch", group.master_epoch)
                .with("syncStateSetEpoch", group.sync_state_set_epoch)
                // Use quoted JSON keys, which every client can parse. mqadmin cannot parse the unquoted keys that
                // Apache's controller sends here.
                .body(fastjson::to_vec_strict(&body))
        }
        _ => response,
    }
}

pub(crate) async fn alter_sync_state_set(
    server: &Controller,
    header: AlterSyncStateSet<'_>,
    call: &Call<'_>,
) -> Handled {
    let wanted: SyncStateSet = body::parse_request(call.cmd.body)?;
    // Only its last member can ever lead the group, so the others must not merely be out of this controller's hearing.
    if wanted.sync_state_set.len() == 1 {
        server.confirm_hearing().await?;
    }
    let alive = server.alive_ids_of(header.broker_name);
    let outcome = server
        .node
        .decide(ChangeRequest::AlterSyncStateSet {
            group: header.broker_name.to_owned(),
            master: header.master_broker_id,
            master_epoch: header.master_epoch,
            set: wanted.sync_state_set,
            set_epoch: wanted.sync_state_set_epoch,
            alive,
        })
        .await?;
    match (&outcome.refusal, &outcome.group) {
        (None, Some(group)) => {
            info!(group = header.broker_name, set = ?group.sync_state_set, "SyncStateSet altered");
            let response = Response::ok().with("newSyncStateSetEpoch", group.sync_state_set_epoch);
            Ok(response.body(fastjson::to_vec(&set_of(group))))
        }
        (Some(refusal), _) => Ok(refused(refusal).with("newSyncStateSetEpoch", 0)),
        (None, None) => unreachable!("a set that was altered has a group"),
    }
}

// -- queries

pub(crate) async fn replica_info(server: &Controller, header: GetReplicaInfo<'_>, _: &Call<'_>) -> Handled {
    let _guard = server.node.between_elections().await?;
    let response = with_members(Response::ok(), server);
    let applied = server.node.applied();
    let unknown = || ControllerError::NoGroup(header.broker_name.to_owned());
    let group = applied.state.group(header.broker_name).ok_or_else(unknown)?;
    let response = with_master(response, group).with("masterEpoch", group.master_epoch);
    Ok(response.body(fastjson::to_vec(&set_of(group))))
}

/// Handles `CONTROLLER_GET_METADATA_INFO`. Every controller serves it, because brokers and tools use it to find the
/// leader.
pub(crate) async fn metadata(server: &Controller, _: NoHeader, call: &Call<'_>) -> Handled {
    let node = &server.node;
    let members = node.members().all;
    // A standalone controller has no configured address, so it reports the one that this caller connected to.
    let address = |number: u64| match members.address(number) {
        Some(address) if !node.peers.is_empty() => address.to_owned(),
        _ => call.local.to_string(),
    };
    let peers = if node.peers.is_empty() { format!("n{}:{};", node.number, call.local) } else { members.to_listing() };
    let leader = node.leader();
    let mut response = Response::ok().with("group", node.group.clone());
    if let Some(leader) = leader {
        response =
            response.with("controllerLeaderId", format!("n{leader}")).with("controllerLeaderAddress", address(leader));
    }
    Ok(response.with("isLeader", leader == Some(node.number)).with("peers", peers))
}

/// Handles `CONTROLLER_GET_SYNC_STATE_DATA`. The request body lists broker names; unknown names are omitted from the
/// response. The cluster `*` stands for any, for a tool that has no registered broker to learn a name from.
pub(crate) async fn sync_state_data(server: &Controller, _: NoHeader, call: &Call<'_>) -> Handled {
    let mut names: Vec<String> = body::parse_request_list(call.cmd.body)?;
    server.node.up_to_date().await?;
    let groups: Vec<(String, Group)> = {
        let applied = server.node.applied();
        let cluster = call.cmd.ext.get(ALL_OF_CLUSTER);
        let is_wanted = |group: &Group| cluster.is_some_and(|name| name == "*" || name == group.cluster);
        let of_cluster = applied.state.groups.iter().filter(|(_, group)| is_wanted(group));
        names.extend(of_cluster.map(|(name, _)| name.clone()));
        names.into_iter().filter_map(|name| applied.state.group(&name).cloned().map(|group| (name, group))).collect()
    };
    let info = groups.into_iter().map(|(name, mut group)| {
        server.hide_inherited_members(&name, &mut group);
        let living = server.alive_ids(&name, &group.cluster);
        let info = replicas_info(&name, &group, &living);
        (name, info)
    });
    Ok(Response::ok().body(fastjson::to_vec(&BrokerReplicasInfo { replicas_info_table: info.collect() })))
}

fn replicas_info(name: &str, group: &Group, living: &BTreeSet<i64>) -> ReplicasInfo {
    let replicas = group.brokers.iter().map(|(id, broker)| Replica {
        alive: living.contains(id),
        broker_address: broker.address.clone(),
        broker_id: *id,
        broker_name: name.to_owned(),
    });
    let (in_sync, others) = replicas.partition(|one| group.sync_state_set.contains(&one.broker_id));
    ReplicasInfo {
        in_sync_replicas: in_sync,
        master_address: group.master_address().map(str::to_owned),
        master_broker_id: group.master,
        master_epoch: group.master_epoch,
        not_in_sync_replicas: others,
        sync_state_set_epoch: group.sync_state_set_epoch,
    }
}

// -- requests from operators

pub(crate) async fn clean_broker_data(server: &Controller, header: CleanBrokerData<'_>, call: &Call<'_>) -> Handled {
    let listed = header.broker_controller_ids_to_clean.unwrap_or_default();
    let ids: Result<BTreeSet<i64>, _> = listed.split(';').filter(|id| !id.trim().is_empty()).map(parse_id).collect();
    let req = ChangeRequest::Clean {
        group: header.broker_name.to_owned(),
        ids: ids?,
        living: header.clean_living_broker,
        alive: server.alive_ids_of(header.broker_name),
    };
    let outcome = server.node.decide(req).await?;
    if outcome.refusal.is_none() {
        info!(group = header.broker_name, ids = listed, "broker data cleaned by {}", call.peer);
    }
    Ok(outcome.refusal.as_ref().map_or_else(Response::ok, refused))
}

fn parse_id(text: &str) -> Result<i64, ControllerError> {
    text.trim().parse().map_err(|_| ControllerError::CleanIds(text.chars().take(40).collect()))
}

/// Handles `UPDATE_CONTROLLER_CONFIG`. It affects only this controller, which need not be the leader.
pub(crate) async fn update_config(server: &Controller, _: NoHeader, call: &Call<'_>) -> Handled {
    let text = std::str::from_utf8(call.cmd.body).map_err(|_| UpdateError::Syntax)?;
    if text.trim().is_empty() {
        return Ok(Response::ok());
    }
    if server.config().is_inside() {
        return Err(ControllerError::Inside);
    }
    let mut pending = server.pending.lock().await;
    let update = Update::of_request(&*server.config(), &pending, text)?;
    let changes = update.changes();
    let path = update.running.store_path.clone();
    uringmq_monitor::logs::follow(&server.config().monitor, &update.running.monitor);
    server.set_config(update.running);
    *pending = update.pending;
    info!("configuration updated by {}", call.peer);
    let response = blocking(move || changes.save(Some(&path))).await;
    response.remark.iter().for_each(|remark| warn!("configuration update: {remark}"));
    Ok(response)
}

pub(crate) async fn get_config(server: &Controller, _: NoHeader, _: &Call<'_>) -> Handled {
    let pending = server.pending.lock().await;
    Ok(update::show(&*server.config(), &pending, 1))
}

// -- requests from other controllers

pub(crate) fn is_from_peer(code: i32) -> bool {
    matches!(code, network::APPEND | network::VOTE | network::SNAPSHOT | network::ACKNOWLEDGED)
}

pub(crate) async fn peer(server: &Controller, call: &Call<'_>) -> Handled {
    network::ToPeer::decode(call.cmd)?.check(&server.node.group, server.node.number)?;
    let answer = network::receive(&server.node.raft, &server.node.partial_snapshot, call.cmd.code, call.cmd.body).await;
    Ok(Response::ok().body(answer.map_err(BodyError::Json)?))
}
