//! Subcommands that manage the controller group's membership and the broker replicas registered with it.
use crate::error::{Error, InvalidValue, Result};
use crate::flags::{OptionalFlag, Parsed, seconds, within};
use crate::output::Output;
use crate::targets::replicas_of;
use clap::{Args, Subcommand};
use serde::Serialize;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use uringmq_admin::cluster::replicas::{ReplicaRow, replica_rows};
use uringmq_admin::cluster::{Cluster, Fields, MASTER_ID, number, parse};
use uringmq_config::typed;
use uringmq_proto::body::controller::{BrokerReplicasInfo, ControllerMember};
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
    GetControllerMetaData(Controller),
    /// Show which controllers are voters, are reachable and have the Raft log
    GetControllerMembers(Controller),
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
            Self::GetControllerMetaData(args) => out.finish(args.metadata(cluster)?),
            Self::GetControllerMembers(args) => out.finish(members(cluster, args)?),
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
pub(crate) struct Controller {
    /// A controller, as HOST:PORT
    #[arg(id = "controllerAddress", short = 'a', long)]
    controller_address: String,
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
        let response = cluster.ok(&self.controller_address, request::CONTROLLER_GET_METADATA_INFO, &[], b"")?;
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
                None => Error::NoLeader(self.controller_address.clone()),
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
    controller: Controller,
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
    controller: Controller,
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
    controller: &Controller,
    new: Option<&'a NewController>,
    remove: Option<&'a str>,
) -> Result<MemberChange<'a>> {
    let (add, wait_seconds, force) = match new {
        Some(new) => (Some(new.peer.as_str()), new.wait.get_or(CHANGE_WAIT_SECONDS)?, new.force),
        None => (None, CHANGE_WAIT_SECONDS, false),
    };
    let header = ChangeControllerMembers { add, remove, wait_seconds, force };
    let extra = Duration::from_secs(wait_seconds as u64) + CHANGE_MAX;
    controller.call_leader(cluster, request::CONTROLLER_CHANGE_MEMBERS, &header.ext(), b"", extra)?;
    Ok(MemberChange { added: add, removed: remove })
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct GetSyncStateSetArgs {
    #[command(flatten)]
    controller: Controller,
    /// The brokers of this cluster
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
    let names: BTreeSet<String> = match (&args.broker_name, &args.cluster_name) {
        (Some(name), _) => [name.clone()].into(),
        (None, Some(name)) => replicas_of(cluster, name)?.into_iter().map(|broker| broker.name).collect(),
        (None, None) => return Err(Error::Usage("give either -b NAME or -c CLUSTER")),
    };
    let known = args.controller.replicas(cluster, &names)?;
    Ok(replica_rows(&known.replicas_info_table))
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct ElectMasterArgs {
    #[command(flatten)]
    controller: Controller,
    /// The replica's broker id, as assigned by the controller
    #[arg(id = "brokerId", short = 'b', long, value_parser = within(0..=i64::MAX))]
    broker_id: Parsed<i64>,
    /// The broker's name; also -bn
    #[arg(id = "brokerName", long)]
    broker_name: String,
    /// The broker's cluster [default: the only cluster]
    #[arg(id = "clusterName", short = 'c', long)]
    cluster_name: Option<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Election {
    broker: String,
    master: Option<String>,
    master_epoch: Option<i64>,
}

fn elect(cluster: &Cluster, args: &ElectMasterArgs) -> Result<Election> {
    let header = ElectMaster {
        cluster_name: &super::targets::cluster_or_only(cluster, &args.cluster_name)?,
        broker_name: &args.broker_name,
        broker_id: args.broker_id.get()?,
        designate_elect: true,
        invoke_ms: Some(uringmq_admin::time::now_ms()),
    };
    let response =
        args.controller.call_leader(cluster, request::CONTROLLER_ELECT_MASTER, &header.ext(), b"", Duration::ZERO)?;
    let master = response.get("masterAddress");
    if let Some(master) = master {
        await_route(cluster, &args.broker_name, master);
    }
    Ok(Election {
        broker: args.broker_name.clone(),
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
    controller: Controller,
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
    if let Some(ids) = ids {
        check_removal(cluster, args, ids)?;
    }
    args.controller.call_leader(cluster, request::CLEAN_BROKER_DATA, &header.ext(), b"", Duration::ZERO)?;
    Ok(Cleaned { broker: &args.broker_name, removed: ids.unwrap_or("all") })
}

/// Warns of unknown ids. Without `-l`, refuses a removal that would leave only replicas that are out of sync.
fn check_removal(cluster: &Cluster, args: &CleanBrokerMetadataArgs, ids: &str) -> Result<()> {
    let name = &args.broker_name;
    let mut known = args.controller.replicas(cluster, &[name.clone()].into())?.replicas_info_table;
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
