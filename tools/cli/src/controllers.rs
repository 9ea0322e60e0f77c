//! Subcommands that manage the controller group's membership and the broker replicas registered with it.
mod discovery;

use crate::error::{Error, InvalidValue, Result};
use crate::flags::{OptionalFlag, Parsed, seconds, within};
use crate::output::Output;
use clap::{Args, Subcommand};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use uringmq_admin::cluster::replicas::{ReplicaRow, replica_rows};
use uringmq_admin::cluster::{Cluster, Fields, MASTER_ID, number, parse};
use uringmq_config::typed;
use uringmq_proto::body::controller::{BrokerReplicasInfo, ControllerMember, ReplicasInfo};
use uringmq_proto::body::on_call::ALL_OF_CLUSTER;
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::OwnedCommand;
use uringmq_proto::fastjson;
use uringmq_proto::headers::controller::{CHANGE_WAIT_SECONDS, ChangeControllerMembers, CleanBrokerData, ElectMaster};

/// How long `electMaster` waits for the new master to register.
const ROUTE_WAIT_MAX: Duration = Duration::from_secs(15);
const ROUTE_POLL: Duration = Duration::from_millis(50);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The time that the leading controller may need for a membership change, in addition to the `--wait` seconds in which
/// a new controller catches up.
const CHANGE_MAX: Duration = Duration::from_secs(30);

#[derive(Subcommand)]
#[command(rename_all = "camelCase")]
pub(crate) enum Command {
    /// Show the controllers and their leader
    GetControllerMetaData(ControllerArg),
    /// Show which controllers are voters, are reachable and have the Raft log
    GetControllerMembers(ControllerArg),
    /// Add a controller to the group
    AddController(AddControllerArgs),
    /// Add one controller and remove another in one step
    ReplaceController(ReplaceControllerArgs),
    /// Remove a controller from the group
    RemoveController(RemoveControllerArgs),
    /// Show the replicas that a controller knows
    GetSyncStateSet(GetSyncStateSetArgs),
    /// Make a replica the master
    ElectMaster(ElectMasterArgs),
    /// Remove stopped replicas from the controllers
    CleanBrokerMetadata(CleanBrokerMetadataArgs),
}

impl Command {
    pub(crate) fn run(&self, cluster: &Cluster, out: &Output<'_>) -> Result<()> {
        match self {
            Self::GetControllerMetaData(args) => out.finish(args.of_group(cluster, None)?.metadata(cluster)?),
            Self::GetControllerMembers(args) => out.finish(members(cluster, &args.of_group(cluster, None)?)?),
            Self::AddController(args) => out.finish(change(cluster, &args.controller, Some(&args.new), None)?),
            Self::ReplaceController(args) => {
                out.finish(change(cluster, &args.old.controller, Some(&args.new), Some(&args.old.id))?)
            }
            Self::RemoveController(args) => out.finish(change(cluster, &args.controller, None, Some(&args.id))?),
            Self::GetSyncStateSet(args) => out.repeat(args.interval.get()?, || sync_state(cluster, args)),
            Self::ElectMaster(args) => out.finish(elect(cluster, args)?),
            Self::CleanBrokerMetadata(args) => out.finish(clean(cluster, args)?),
        }
    }
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct ControllerArg {
    /// A controller, as HOST[:PORT] [default: one that the brokers use]
    #[arg(id = "controllerAddress", short = 'a', long)]
    controller_address: Option<String>,
}

impl ControllerArg {
    /// A controller of this broker group, or else of all groups.
    fn of_group(&self, cluster: &Cluster, group: Option<&str>) -> Result<Controller> {
        let address = match &self.controller_address {
            Some(typed) => discovery::with_port(typed),
            None => discovery::controller_of(cluster, group)?,
        };
        Ok(Controller { address })
    }

    /// The names of the broker groups. A NameServer knows none from its start until a broker registers.
    fn groups(&self, cluster: &Cluster, cluster_name: Option<&str>, host: Option<&str>) -> Result<BTreeSet<String>> {
        let known = discovery::groups(cluster, cluster_name, host)?;
        if !known.is_empty() {
            return Ok(known);
        }
        let (code, all) = (request::CONTROLLER_GET_SYNC_STATE_DATA, [(ALL_OF_CLUSTER, "*".into())]);
        let response = self.of_group(cluster, None)?.call_leader(cluster, code, &all, b"[]", Duration::ZERO)?;
        let groups = parse::<BrokerReplicasInfo>(&response)?.replicas_info_table;
        if groups.is_empty() {
            return Err(Error::Refused("no server names a broker group; give --brokerName"));
        }
        Ok(groups.into_keys().collect())
    }

    /// The replicas of these broker groups, each from its own controllers.
    fn replicas(&self, cluster: &Cluster, groups: BTreeSet<String>) -> Result<BTreeMap<String, ReplicasInfo>> {
        let mut all = BTreeMap::new();
        for name in groups {
            let controller = self.of_group(cluster, Some(&name))?;
            all.extend(controller.replicas(cluster, &[name].into())?.replicas_info_table);
        }
        Ok(all)
    }
}

struct Controller {
    address: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    group: Option<String>,
    leader: Option<String>,
    leader_address: Option<String>,
    peers: Vec<String>,
}

impl Controller {
    fn metadata(&self, cluster: &Cluster) -> Result<Metadata> {
        let response = cluster.ok(&self.address, request::CONTROLLER_GET_METADATA_INFO, &[], b"")?;
        let field = |name| response.get(name).map(str::to_owned);
        Ok(Metadata {
            group: field("group"),
            leader: field("controllerLeaderId"),
            leader_address: field("controllerLeaderAddress"),
            peers: response.get("peers").unwrap_or_default().split_terminator(';').map(str::to_owned).collect(),
        })
    }

    /// Sends a request to the leader, waiting at most `--timeout` for an election. The leader has that time plus
    /// `extra` to respond.
    fn call_leader(
        &self,
        cluster: &Cluster,
        code: i32,
        ext: &Fields<'_>,
        body: &[u8],
        extra: Duration,
    ) -> Result<OwnedCommand> {
        let timeout = cluster.timeout.get();
        let deadline = Instant::now() + timeout;
        loop {
            let error = match self.metadata(cluster)?.leader_address.as_deref() {
                None => Error::NoLeader(self.address.clone()),
                // Probe the leader first, because a follower may still report a leader that has just died.
                Some(leader) => match cluster.ok(leader, request::CONTROLLER_GET_METADATA_INFO, &[], b"") {
                    Err(failure) => failure.into(),
                    Ok(_) => {
                        match cluster.with_timeout(leader, timeout + extra, || cluster.ok(leader, code, ext, body)) {
                            Err(failure) if failure.code == Some(response::CONTROLLER_NOT_LEADER) => failure.into(),
                            outcome => return Ok(outcome?),
                        }
                    }
                },
            };
            if Instant::now() >= deadline {
                return Err(error);
            }
            std::thread::sleep(RETRY_PAUSE);
        }
    }

    fn replicas(&self, cluster: &Cluster, names: &BTreeSet<String>) -> Result<BrokerReplicasInfo> {
        let code = request::CONTROLLER_GET_SYNC_STATE_DATA;
        Ok(parse(&self.call_leader(cluster, code, &[], &fastjson::to_vec(names), Duration::ZERO)?)?)
    }
}

fn members(cluster: &Cluster, controller: &Controller) -> Result<Vec<ControllerMember>> {
    Ok(parse(&controller.call_leader(cluster, request::CONTROLLER_GET_MEMBERS, &[], b"", Duration::ZERO)?)?)
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct NewController {
    /// The new controller, as n3-HOST:PORT; it must be running
    #[arg(short = 'p', long)]
    peer: String,
    /// Seconds to wait until the new controller has the Raft log and the brokers' heartbeats [default: 30]
    #[arg(long, value_parser = seconds(1..=600i64))]
    wait: Option<Parsed<i64>>,
    /// Add it even if some live brokers send it no heartbeats
    #[arg(long)]
    force: bool,
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct AddControllerArgs {
    #[command(flatten)]
    controller: ControllerArg,
    #[command(flatten)]
    new: NewController,
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct ReplaceControllerArgs {
    #[command(flatten)]
    old: RemoveControllerArgs,
    #[command(flatten)]
    new: NewController,
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct RemoveControllerArgs {
    #[command(flatten)]
    controller: ControllerArg,
    /// The controller to remove, such as n0
    #[arg(short = 'i', long)]
    id: String,
}

#[derive(Serialize)]
struct MemberChange<'a> {
    added: Option<&'a str>,
    removed: Option<&'a str>,
}

fn change<'a>(
    cluster: &Cluster,
    controller: &ControllerArg,
    new: Option<&'a NewController>,
    remove: Option<&'a str>,
) -> Result<MemberChange<'a>> {
    let (add, wait_seconds, force) = match new {
        Some(new) => (Some(new.peer.as_str()), new.wait.get_or(CHANGE_WAIT_SECONDS)?, new.force),
        None => (None, CHANGE_WAIT_SECONDS, false),
    };
    let header = ChangeControllerMembers { add, remove, wait_seconds, force };
    let extra = Duration::from_secs(wait_seconds as u64) + CHANGE_MAX;
    let controller = controller.of_group(cluster, None)?;
    controller.call_leader(cluster, request::CONTROLLER_CHANGE_MEMBERS, &header.ext(), b"", extra)?;
    Ok(MemberChange { added: add, removed: remove })
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct GetSyncStateSetArgs {
    #[command(flatten)]
    controller: ControllerArg,
    /// Only the group that has a replica on this host
    #[arg(id = "HOST")]
    host: Option<String>,
    /// Only the brokers of this cluster
    #[arg(id = "clusterName", short = 'c', long)]
    cluster_name: Option<String>,
    /// Only this broker name
    #[arg(id = "brokerName", short = 'b', long)]
    broker_name: Option<String>,
    /// Repeat at this interval, in seconds or as 5m
    #[arg(short = 'i', long, value_parser = seconds(1..=86_400u64))]
    interval: Option<Parsed<u64>>,
}

fn sync_state(cluster: &Cluster, args: &GetSyncStateSetArgs) -> Result<Vec<ReplicaRow>> {
    let names = match &args.broker_name {
        Some(name) => [name.clone()].into(),
        None => args.controller.groups(cluster, args.cluster_name.as_deref(), args.host.as_deref())?,
    };
    let mut groups = args.controller.replicas(cluster, names)?;
    if let Some(host) = &args.host {
        let found = discovery::replicas_on(host, &groups)?;
        groups.retain(|name, _| found.iter().any(|(group, _)| group == name));
    }
    Ok(replica_rows(&groups))
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct ElectMasterArgs {
    /// The host of the new master, or its HOST:PORT
    #[arg(id = "HOST", required_unless_present = "brokerId", conflicts_with = "brokerId")]
    host: Option<String>,
    #[command(flatten)]
    controller: ControllerArg,
    /// Instead of HOST, the replica's broker id, as assigned by the controller
    #[arg(id = "brokerId", short = 'b', long, value_parser = within(0..=i64::MAX))]
    broker_id: Option<Parsed<i64>>,
    /// The broker's name; also -bn [default: the group on HOST, or the only group]
    #[arg(id = "brokerName", long)]
    broker_name: Option<String>,
    /// The broker's cluster [default: that of its group]
    #[arg(id = "clusterName", short = 'c', long)]
    cluster_name: Option<String>,
}

impl ElectMasterArgs {
    /// The broker name and the broker id of the replica to elect.
    fn replica(&self, cluster: &Cluster) -> Result<(String, i64)> {
        let id = self.broker_id.get()?;
        let mut names = match &self.broker_name {
            Some(name) => [name.clone()].into(),
            None => self.controller.groups(cluster, self.cluster_name.as_deref(), self.host.as_deref())?,
        };
        let Some(host) = &self.host else {
            let only = if names.len() == 1 { names.pop_first() } else { None };
            return only.zip(id).ok_or(Error::Refused("there are several broker groups; give --brokerName, or a host"));
        };
        let mut found = discovery::replicas_on(host, &self.controller.replicas(cluster, names)?)?;
        // A broker that has lost its store is also listed under its former id.
        if found.iter().any(|(_, replica)| replica.alive) {
            found.retain(|(_, replica)| replica.alive);
        }
        if let [(name, replica)] = &found[..] {
            return Ok((name.clone(), replica.broker_id));
        }
        let addresses = Vec::from_iter(found.into_iter().map(|(_, replica)| replica.broker_address)).join(", ");
        Err(Error::SeveralReplicasOn { host: host.clone(), addresses })
    }

    fn cluster_of(&self, cluster: &Cluster, group: &str) -> Result<String> {
        if let Some(name) = &self.cluster_name {
            return Ok(name.clone());
        }
        // UringMQ's controllers find a group by its name alone.
        let known = cluster.known_brokers()?.into_iter().find(|broker| broker.name == group);
        Ok(known.map_or("DefaultCluster".to_owned(), |broker| broker.cluster))
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Election {
    broker: String,
    master: Option<String>,
    master_epoch: Option<i64>,
}

fn elect(cluster: &Cluster, args: &ElectMasterArgs) -> Result<Election> {
    let (group, broker_id) = args.replica(cluster)?;
    let controller = args.controller.of_group(cluster, Some(&group))?;
    let header = ElectMaster {
        cluster_name: &args.cluster_of(cluster, &group)?,
        broker_name: &group,
        broker_id,
        designate_elect: true,
        invoke_ms: Some(uringmq_admin::time::now_ms()),
    };
    let response =
        controller.call_leader(cluster, request::CONTROLLER_ELECT_MASTER, &header.ext(), b"", Duration::ZERO)?;
    let master = response.get("masterAddress");
    if let Some(master) = master {
        await_route(cluster, &group, master);
    }
    Ok(Election {
        broker: group,
        master: master.map(str::to_owned),
        master_epoch: number(&response, "masterEpoch").ok(),
    })
}

/// Waits until the NameServer names the new master, so that a command that follows reaches it. The election stands
/// also if no NameServer responds, or knows the group.
fn await_route(cluster: &Cluster, group: &str, master: &str) {
    let is_behind = || {
        let replicas = cluster.listed_groups().ok().and_then(|mut info| info.broker_addr_table.remove(group));
        replicas.is_some_and(|replicas| replicas.broker_addrs.0.get(&MASTER_ID).is_none_or(|listed| listed != master))
    };
    let begun = Instant::now();
    while is_behind() {
        if begun.elapsed() >= ROUTE_WAIT_MAX {
            return cluster.warn(format!("{master} is elected, but the NameServer does not list it as the master yet"));
        }
        std::thread::sleep(ROUTE_POLL);
    }
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct CleanBrokerMetadataArgs {
    #[command(flatten)]
    controller: ControllerArg,
    /// The replicas' broker ids, separated by ; [default: all]
    #[arg(id = "brokerControllerIdsToClean", short = 'b', long)]
    broker_controller_ids_to_clean: Option<String>,
    /// The broker's name; also -bn
    #[arg(id = "brokerName", long)]
    broker_name: String,
    /// The replicas' cluster
    #[arg(id = "clusterName", short = 'c', long)]
    cluster_name: Option<String>,
    /// Also remove live replicas, and the last ones that have every message
    #[arg(id = "cleanLivingBroker", short = 'l', long)]
    clean_living_broker: bool,
}

#[derive(Serialize)]
struct Cleaned<'a> {
    broker: &'a str,
    removed: &'a str,
}

fn clean<'a>(cluster: &Cluster, args: &'a CleanBrokerMetadataArgs) -> Result<Cleaned<'a>> {
    let ids = args.broker_controller_ids_to_clean.as_deref();
    let joined = ids.map(|ids| Vec::from_iter(typed::items(ids)).join(";"));
    let header = CleanBrokerData {
        cluster_name: args.cluster_name.as_deref(),
        broker_name: &args.broker_name,
        broker_controller_ids_to_clean: joined.as_deref(),
        clean_living_broker: args.clean_living_broker,
        invoke_ms: Some(uringmq_admin::time::now_ms()),
    };
    let controller = args.controller.of_group(cluster, Some(&args.broker_name))?;
    if let Some(ids) = ids {
        check_removal(cluster, &controller, args, ids)?;
    }
    controller.call_leader(cluster, request::CLEAN_BROKER_DATA, &header.ext(), b"", Duration::ZERO)?;
    Ok(Cleaned { broker: &args.broker_name, removed: ids.unwrap_or("all") })
}

/// Warns of unknown ids. Without `-l`, refuses a removal that would leave only replicas that are out of sync.
fn check_removal(cluster: &Cluster, controller: &Controller, args: &CleanBrokerMetadataArgs, ids: &str) -> Result<()> {
    let name = &args.broker_name;
    let mut known = controller.replicas(cluster, &[name.clone()].into())?.replicas_info_table;
    let group = known.remove(name).ok_or_else(|| Error::UnknownToControllers(name.clone()))?;
    // An empty list is invalid, because the controller would remove the whole group.
    let parsed: Option<BTreeSet<i64>> = typed::items(ids).map(|id| id.parse().ok()).collect();
    let ids = parsed.filter(|ids| !ids.is_empty()).ok_or_else(|| InvalidValue {
        flag: "brokerControllerIdsToClean".to_owned(),
        text: ids.to_owned(),
        why: "expected numbers separated by ;".to_owned(),
    })?;
    let all = group.in_sync_replicas.iter().chain(&group.not_in_sync_replicas);
    for id in ids.iter().filter(|id| all.clone().all(|replica| replica.broker_id != **id)) {
        cluster.warn(format!("{name} has no replica {id}"));
    }
    let is_last = !group.in_sync_replicas.is_empty()
        && group.in_sync_replicas.iter().all(|replica| ids.contains(&replica.broker_id))
        && group.not_in_sync_replicas.iter().any(|replica| !ids.contains(&replica.broker_id));
    if is_last && !args.clean_living_broker {
        return Err(Error::LastReplicaInSync(name.clone()));
    }
    Ok(())
}
