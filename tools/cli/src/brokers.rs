//! Subcommands for brokers and NameServers.
use crate::configure::{self, Setting, UpdateBrokerConfigArgs};
use crate::copy::{self, CopyArgs};
use crate::drain::{self, DrainArgs};
use crate::error::{Error, Result};
use crate::flags::{OptionalFlag, Parsed, seconds};
use crate::output::Output;
use crate::targets::{ByAddress, Changed, Targets, change_each, name_servers, query_each, replicas_of};
use clap::{Args, Subcommand};
use serde::Serialize;
use std::collections::BTreeMap;
use uringmq_admin::cluster::rows::{self, BrokerRow};
use uringmq_admin::cluster::{Broker, Cluster, number, unknown_broker};
use uringmq_proto::body::stats::HaRuntimeInfo;
use uringmq_proto::codes::request;

#[derive(Subcommand)]
#[command(rename_all = "camelCase")]
pub(crate) enum Command {
    /// List the brokers with their load
    ClusterList(ClusterListArgs),
    /// Show a broker's runtime info
    BrokerStatus(Targets),
    /// Show a broker's configuration
    GetBrokerConfig(GetBrokerConfigArgs),
    /// Change a configuration key of a broker
    UpdateBrokerConfig(UpdateBrokerConfigArgs),
    /// Show the NameServers' configuration
    GetNamesrvConfig,
    /// Change a configuration key of the NameServers
    UpdateNamesrvConfig(Setting),
    /// Stop routing sends to a broker
    WipeWritePerm(BrokerGroup),
    /// Route sends to a broker again
    AddWritePerm(BrokerGroup),
    /// Copy users, policies, consumer groups and chosen topics from one broker group to another
    CopyMetadata(CopyArgs),
    /// Stop new sends to a broker group, and show what is left on it
    Drain(DrainArgs),
    /// Stop reporting the missing brokers of a group that was retired
    ForgetBroker(BrokerGroup),
    /// Show each slave's replication lag
    HaStatus(HaStatusArgs),
}

impl Command {
    pub(crate) fn run(&self, cluster: &Cluster, out: &Output<'_>) -> Result<()> {
        match self {
            Self::ClusterList(args) if args.more_stats => {
                out.repeat(args.interval.get()?, || daily_totals(cluster, args))
            }
            Self::ClusterList(args) => out.repeat(args.interval.get()?, || list(cluster, args)),
            Self::BrokerStatus(args) => {
                out.finish(query_each(&args.replicas(cluster)?, |address| cluster.runtime_info(address))?)
            }
            Self::GetBrokerConfig(args) => {
                out.finish(config(cluster, &args.targets.replicas(cluster)?, request::GET_BROKER_CONFIG, args.sources)?)
            }
            Self::UpdateBrokerConfig(args) => out.finish(configure::brokers(cluster, args)?),
            Self::GetNamesrvConfig => {
                out.finish(config(cluster, &name_servers(cluster), request::GET_NAMESRV_CONFIG, false)?)
            }
            Self::UpdateNamesrvConfig(args) => out.finish(configure::name_servers(cluster, args)?),
            Self::WipeWritePerm(args) => {
                out.finish(write_perm(cluster, args, out, request::WIPE_WRITE_PERM_OF_BROKER, "wipeTopicCount")?)
            }
            Self::AddWritePerm(args) => {
                out.finish(write_perm(cluster, args, out, request::ADD_WRITE_PERM_OF_BROKER, "addTopicCount")?)
            }
            Self::CopyMetadata(args) => copy::run(cluster, args, out),
            Self::Drain(args) => drain::run(cluster, args, out),
            Self::ForgetBroker(args) => out.finish(forget(cluster, &args.broker_name)?),
            Self::HaStatus(args) => out.repeat(args.interval.get()?, || replication(cluster, &args.targets)),
        }
    }
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct BrokerGroup {
    /// The broker group's name
    #[arg(id = "brokerName", short = 'b', long)]
    broker_name: String,
}

fn forget(cluster: &Cluster, name: &str) -> Result<Vec<Changed>> {
    if cluster.missing_brokers().iter().all(|broker| broker.name != name) {
        return Err(Error::NotMissing(name.to_owned()));
    }
    let ext = [("brokerName", name.into())];
    let forget = |address: &str| cluster.ok(address, request::FORGET_MISSING_BROKERS, &ext, b"");
    let done = change_each(&name_servers(cluster), |address| Ok(forget(address)?.remark))?;
    for failure in cluster.further_name_servers()?.iter().filter_map(|address| forget(address).err()) {
        cluster.warn(format!("a further NameServer may still report {name}: {}", failure.text));
    }
    Ok(done)
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct ClusterListArgs {
    /// Only this cluster
    #[arg(id = "clusterName", short = 'c', long)]
    cluster_name: Option<String>,
    /// Show today's and yesterday's totals instead
    #[arg(id = "moreStats", short = 'm', long)]
    more_stats: bool,
    /// Repeat at this interval, in seconds or as 5m
    #[arg(short = 'i', long, value_parser = seconds(1..=86_400u64))]
    interval: Option<Parsed<u64>>,
}

impl ClusterListArgs {
    /// Returns a predicate that selects the clusters to list. Fails if `-c` names a cluster without brokers.
    fn filter(&self, cluster: &Cluster) -> Result<impl Fn(&str) -> bool> {
        if let Some(name) = &self.cluster_name {
            replicas_of(cluster, name)?;
        }
        Ok(|name: &str| self.cluster_name.as_ref().is_none_or(|wanted| wanted == name))
    }
}

fn list(cluster: &Cluster, args: &ClusterListArgs) -> Result<Vec<BrokerRow>> {
    let is_wanted = args.filter(cluster)?;
    let mut nodes = cluster.nodes()?;
    nodes.retain(|node| is_wanted(&node.cluster));
    // With `-i`, keep polling even if no broker responds, because the brokers may come back.
    let is_failure = args.interval.is_none() && !nodes.iter().any(rows::has_responded);
    if is_failure && let Some(reason) = nodes.first().and_then(|node| node.unready.clone()) {
        return Err(Error::NoBrokerResponds { reason });
    }
    Ok(nodes.iter().map(rows::broker).collect())
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct DailyTotals {
    cluster: String,
    broker: String,
    id: i64,
    in_yesterday: i64,
    out_yesterday: i64,
    in_today: i64,
    out_today: i64,
}

fn daily_totals(cluster: &Cluster, args: &ClusterListArgs) -> Result<Vec<DailyTotals>> {
    let is_wanted = args.filter(cluster)?;
    let totals = |broker: Broker| {
        let info = cluster.runtime_info(&broker.address)?;
        let total = |key: &str| info.get(key).and_then(|text| text.parse::<i64>().ok()).unwrap_or(0);
        Ok(DailyTotals {
            cluster: broker.cluster,
            broker: broker.name,
            id: broker.id,
            in_yesterday: total("msgPutTotalTodayMorning") - total("msgPutTotalYesterdayMorning"),
            out_yesterday: total("msgGetTotalTodayMorning") - total("msgGetTotalYesterdayMorning"),
            in_today: total("msgPutTotalTodayNow") - total("msgPutTotalTodayMorning"),
            out_today: total("msgGetTotalTodayNow") - total("msgGetTotalTodayMorning"),
        })
    };
    cluster.brokers()?.into_iter().filter(|broker| is_wanted(&broker.cluster)).map(totals).collect()
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct GetBrokerConfigArgs {
    #[command(flatten)]
    targets: Targets,
    /// Also show where each value comes from, as KEY.source
    #[arg(long)]
    sources: bool,
}

fn config(
    cluster: &Cluster,
    servers: &[Broker],
    code: i32,
    with_sources: bool,
) -> Result<ByAddress<BTreeMap<String, String>>> {
    let fields = Vec::from_iter(with_sources.then(|| ("withSources", true.into())));
    query_each(servers, |address| cluster.server_config(address, code, &fields))
}

fn write_perm(
    cluster: &Cluster,
    args: &BrokerGroup,
    out: &Output<'_>,
    code: i32,
    count_field: &str,
) -> Result<Vec<Changed>> {
    let name = args.broker_name.as_str();
    if cluster.brokers()?.iter().all(|broker| broker.name != name) {
        return Err(unknown_broker(name).into());
    }
    cluster.warn_if_broker_has_keys(name);
    out.print_warnings();
    change_each(&name_servers(cluster), |address| {
        let response = cluster.ok(address, code, &[("brokerName", name.into())], b"")?;
        Ok(Some(format!("{} topics", number(&response, count_field)?)))
    })
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct HaStatusArgs {
    #[command(flatten)]
    targets: Targets,
    /// Repeat at this interval, in seconds or as 5m
    #[arg(short = 'i', long, value_parser = seconds(1..=86_400u64))]
    interval: Option<Parsed<u64>>,
}

#[derive(Serialize)]
#[serde(untagged, rename_all_fields = "camelCase")]
enum Replication {
    Master { master_commit_log_max_offset: i64, slaves: Vec<SlaveRow> },
    Slave { master: Option<String>, max_offset: i64, last_read_time: i64 },
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SlaveRow {
    slave: String,
    ack_offset: i64,
    lag_bytes: i64,
    bytes_per_second: i64,
    in_sync: bool,
    /// The source address of the slave's connection.
    connection: String,
}

fn replication(cluster: &Cluster, targets: &Targets) -> Result<ByAddress<Replication>> {
    query_each(&targets.masters(cluster)?, |address| {
        let mut status: HaRuntimeInfo = cluster.get(address, request::GET_BROKER_HA_STATUS, &[])?;
        let sources = Vec::from_iter(status.ha_connection_info.iter().map(|slave| slave.addr.clone()));
        cluster.name_slaves(address, &mut status.ha_connection_info);
        let slaves = status.ha_connection_info.into_iter().zip(sources).map(|(slave, connection)| SlaveRow {
            slave: slave.addr,
            ack_offset: slave.slave_ack_offset,
            lag_bytes: slave.diff,
            bytes_per_second: slave.transferred_byte_in_second,
            in_sync: slave.in_sync,
            connection,
        });
        Ok(match status.ha_client_runtime_info {
            Some(slave) if !status.master => Replication::Slave {
                master: slave.master_addr,
                max_offset: slave.max_offset,
                last_read_time: slave.last_read_timestamp,
            },
            _ => Replication::Master {
                master_commit_log_max_offset: status.master_commit_log_max_offset,
                slaves: slaves.collect(),
            },
        })
    })
}
