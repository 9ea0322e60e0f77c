//! Operator-requested master elections in the cluster rig. These call the controllers directly, because starting
//! `uringmq admin` would give a joining replica time to catch up.
use super::history::History;
use super::layout::BROKERS;
use super::nodes::{GROUP_NAME, NodeId, Nodes};
use super::{replace, secrets, wait};
use crate::model::clients::{Fields, Link};
use std::time::Duration;
use uringmq_bench::support::error::BenchError;
use uringmq_proto::body::controller::{BrokerReplicasInfo, ControllerMember, ReplicasInfo};
use uringmq_proto::codes::request;
use uringmq_proto::command::OwnedCommand;

const CALL_MAX: Duration = Duration::from_secs(3);

/// Controllers that are not secured ignore the signature.
fn call(link: &mut Link, code: i32, ext: &Fields<'_>, body: &[u8]) -> Option<OwnedCommand> {
    link.succeed(code, &secrets::operator().sign(ext, body), body).ok()
}

/// Returns a connection to a controller and its view of the broker group, if it leads.
fn view_of(nodes: &Nodes, number: usize) -> Option<(Link, ReplicasInfo)> {
    let mut link = Link::connect_within(nodes.at(NodeId::controller(number)), CALL_MAX).ok()?;
    let groups = format!("[\"{GROUP_NAME}\"]");
    let response = call(&mut link, request::CONTROLLER_GET_SYNC_STATE_DATA, &[], groups.as_bytes())?;
    let mut all: BrokerReplicasInfo = uringmq_proto::body::parse(&response.body).ok()?;
    Some((link, all.replicas_info_table.remove(GROUP_NAME)?))
}

fn leader(nodes: &Nodes) -> Option<(Link, ReplicasInfo)> {
    nodes.members.clone().find_map(|number| view_of(nodes, number))
}

/// The master's index, and the leading controller's number.
pub(super) fn master_and_leader(nodes: &Nodes) -> Option<(usize, usize)> {
    let (leader, address) =
        nodes.members.clone().find_map(|number| Some((number, view_of(nodes, number)?.1.master_address?)))?;
    Some(((0..BROKERS).find(|index| nodes.advertised(NodeId::broker(*index)) == address)?, leader))
}

/// Waits until a controller leads, and all brokers are in its SyncStateSet and alive.
pub(super) fn await_leader(nodes: &Nodes) -> Result<(), BenchError> {
    let living = |group: ReplicasInfo| group.in_sync_replicas.iter().filter(|member| member.alive).count();
    wait::require("a leading controller", || leader(nodes).is_some_and(|(_, group)| living(group) == BROKERS))
}

/// The broker's id, if it is in the SyncStateSet.
fn member_id(group: &ReplicasInfo, address: &str) -> Option<i64> {
    group.in_sync_replicas.iter().find(|member| member.broker_address == address).map(|member| member.broker_id)
}

/// The same, if it is alive. A broker that has lost its identity leaves a dead id at its address.
fn live_member_id(group: &ReplicasInfo, address: &str) -> Option<i64> {
    let mut members = group.in_sync_replicas.iter();
    members.find(|member| member.alive && member.broker_address == address).map(|member| member.broker_id)
}

pub(super) fn is_member(nodes: &Nodes, broker: NodeId) -> bool {
    leader(nodes).is_some_and(|(_, group)| live_member_id(&group, &nodes.advertised(broker)).is_some())
}

/// The controllers as their leader sees them; none if there is no leader.
pub(super) fn controllers(nodes: &Nodes) -> Vec<ControllerMember> {
    let response = leader(nodes).and_then(|(mut link, _)| call(&mut link, request::CONTROLLER_GET_MEMBERS, &[], b""));
    response.and_then(|response| serde_json::from_slice(&response.body).ok()).unwrap_or_default()
}

/// Asks once for the election of a broker, and returns whether it is the master.
pub(super) fn request(nodes: &Nodes, broker: NodeId) -> bool {
    let Some((mut link, group)) = leader(nodes) else { return false };
    let Some(id) = live_member_id(&group, &nodes.advertised(broker)) else { return false };
    let ext = [("brokerName", GROUP_NAME.into()), ("brokerId", id.into()), ("designateElect", "true".into())];
    group.master_broker_id == Some(id) || call(&mut link, request::CONTROLLER_ELECT_MASTER, &ext, b"").is_some()
}

/// Elects a broker as soon as it is in the SyncStateSet.
pub(super) fn member(nodes: &Nodes, broker: NodeId, most: Duration) -> Result<(), BenchError> {
    wait::require_within(most, &format!("{broker} to be in sync and elected"), || request(nodes, broker))
}

/// Waits until a slave is no longer in the SyncStateSet.
fn await_removal(nodes: &Nodes, slave: NodeId) -> Result<(), BenchError> {
    let address = nodes.advertised(slave);
    let has_left = || leader(nodes).is_some_and(|(_, group)| member_id(&group, &address).is_none());
    wait::require(&format!("{slave} to leave the SyncStateSet"), has_left)
}

/// Kills a slave, lets it fall behind or replaces it by an empty one, and elects it the moment it is in sync.
pub(super) fn joiner(nodes: &mut Nodes, history: &History, slave: NodeId, is_empty: bool) -> Result<(), BenchError> {
    nodes.kill(slave);
    await_removal(nodes, slave)?;
    wait::sleep(Duration::from_secs(1))?;
    if is_empty { replace::broker(nodes, slave) } else { nodes.start(slave) }?;
    member(nodes, slave, wait::join_timeout(history, is_empty))
}
