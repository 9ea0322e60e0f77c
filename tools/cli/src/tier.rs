//! `tier`: the status of tiered storage, its verification, and the commands that change it.
mod owner;
mod undo;

use crate::error::{Error, Result};
use crate::output::{self, Output};
use clap::{Args, Subcommand};
use serde::Serialize;
use std::time::Duration;
use uringmq_admin::cluster::{Broker, Cluster, unknown_broker, without_master};
use uringmq_admin::store::bar::Bar;
use uringmq_proto::body::tier::{TierStatus, TierVerification};
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::OwnedCommand;
use uringmq_proto::headers::admin::ManageTier;

const POLL: Duration = Duration::from_millis(200);

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Show, verify or change tiered storage
    #[command(subcommand)]
    Tier(Action),
}

#[derive(Subcommand)]
pub(crate) enum Action {
    /// Show each broker's tier: its size, how far uploads are behind, and any problem
    Status(Selection),
    /// Have the masters download every object and check it; the status is 1 if one is missing or damaged
    Verify(Selection),
    /// Drop the uploads that a master's log lacks, as after an unclean election, so that it can upload again
    Rewind(owner::RewindArgs),
    /// Make a master the owner of a tier that refuses its store, as after a move to a new disk
    Takeover(owner::TakeoverArgs),
    /// Bring back a deleted topic with its messages and consumer offsets, within the grace period
    Undelete(undo::UndeleteArgs),
    /// Erase deleted and expired data from the tier now, instead of after the grace period
    Purge(undo::PurgeArgs),
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct Selection {
    /// Only this broker group
    #[arg(id = "brokerName", short = 'b', long)]
    broker_name: Option<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct PerBroker<T> {
    broker_name: String,
    address: String,
    #[serde(flatten)]
    result: T,
}

/// The fields of a [`TierStatus`] that fit into a table row.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct StatusRow {
    location: String,
    uploads: bool,
    stored_bytes: u64,
    lag_bytes: u64,
    lag_seconds: i64,
    snapshot_time: Option<i64>,
    problem: Option<String>,
}

fn per_broker<T>(broker: &Broker, result: T) -> PerBroker<T> {
    PerBroker { broker_name: broker.name.clone(), address: broker.address.clone(), result }
}

impl Command {
    pub(crate) fn run(&self, cluster: &Cluster, out: &Output<'_>) -> Result<()> {
        let Self::Tier(action) = self;
        match action {
            Action::Status(selection) => {
                let all = tiered(cluster, selection.broker_name.as_deref())?;
                if out.is_json {
                    return out.finish(Vec::from_iter(all.iter().map(|(broker, status)| per_broker(broker, status))));
                }
                out.finish(Vec::from_iter(
                    all.iter().map(|(broker, status)| per_broker(broker, row_of(status.clone()))),
                ))?;
                undo::print_removals(&all, out)
            }
            Action::Verify(selection) => {
                let masters = masters(cluster, selection.broker_name.as_deref())?;
                let reports = masters
                    .iter()
                    .map(|master| Ok(per_broker(master, verify(cluster, master)?)))
                    .collect::<Result<Vec<_>>>()?;
                out.finish(&reports)?;
                if reports.iter().any(|report| !report.result.problems.is_empty()) {
                    return Err(Error::TierDamaged);
                }
                if out.is_json { Ok(()) } else { output::write(b"No object is missing or damaged.\n") }
            }
            Action::Undelete(args) => undo::undelete(cluster, args, out),
            Action::Purge(args) => undo::purge(cluster, args, out),
            Action::Rewind(args) => owner::rewind(cluster, args, out),
            Action::Takeover(args) => owner::take_over(cluster, args, out),
        }
    }
}

fn row_of(status: TierStatus) -> StatusRow {
    let TierStatus { location, stored_bytes, lag_bytes, problem, .. } = status;
    let problem = problem.or(status.deletion_problem);
    let (uploads, lag_seconds, snapshot_time) = (status.is_writer, status.lag_ms / 1000, status.snapshot_ms);
    StatusRow { location, uploads, stored_bytes, lag_bytes, lag_seconds, snapshot_time, problem }
}

fn selected(cluster: &Cluster, name: Option<&str>) -> Result<Vec<Broker>> {
    let mut brokers = cluster.brokers()?;
    brokers.retain(|broker| name.is_none_or(|name| broker.name == name));
    if let Some(name) = name
        && brokers.is_empty()
    {
        return Err(unknown_broker(name).into());
    }
    Ok(brokers)
}

/// Returns the brokers that have tiered storage, each with its tier status. A broker that does not respond causes a
/// warning, or an error if no broker reports a tier.
fn tiered(cluster: &Cluster, name: Option<&str>) -> Result<Vec<(Broker, TierStatus)>> {
    let (mut all, mut failure) = (Vec::new(), None);
    for broker in selected(cluster, name)? {
        match cluster.tier_status(&broker.address) {
            Ok(status) if status.location.is_empty() => {}
            Ok(status) => all.push((broker, status)),
            // The last failure is kept, because it may become the error.
            Err(error) => {
                if let Some(earlier) = failure.replace(error) {
                    cluster.warn(earlier.text);
                }
            }
        }
    }
    if all.is_empty() {
        return Err(failure.map_or(Error::NoTier, Error::Request));
    }
    if let Some(failure) = failure {
        cluster.warn(failure.text);
    }
    Ok(all)
}

/// Returns the masters of the broker groups that have tiered storage. Fails if a group that may have it is missing, or
/// has no master that responds.
fn masters(cluster: &Cluster, name: Option<&str>) -> Result<Vec<Broker>> {
    // List them first, so that a group that vanishes in between is in at least one of the two lists.
    let brokers = selected(cluster, name);
    let mut gone = cluster.missing_brokers().into_iter().filter(|broker| broker.is_group_gone);
    if let Some(broker) = gone.find(|broker| name.is_none_or(|name| broker.name == name)) {
        return Err(without_master(&broker.name).into());
    }
    let brokers = brokers?;
    let has_master = |name: &str| brokers.iter().any(|broker| broker.name == name && broker.is_master());
    let mut masters = Vec::new();
    for broker in brokers.iter().filter(|broker| broker.is_master() || !has_master(&broker.name)) {
        match cluster.tier_status(&broker.address) {
            Ok(status) if status.location.is_empty() => {
                cluster.warn(format!("broker group {} has no tiered storage", broker.name))
            }
            Ok(_) if broker.is_master() => masters.push(broker.clone()),
            Ok(_) => return Err(without_master(&broker.name).into()),
            Err(failure) if failure.code == Some(response::REQUEST_CODE_NOT_SUPPORTED) => cluster.warn(failure.text),
            Err(failure) => {
                return Err(Error::Request(format!("broker group {}: {}", broker.name, failure.text).into()));
            }
        }
    }
    if masters.is_empty() { Err(Error::NoTier) } else { Ok(masters) }
}

fn manage(cluster: &Cluster, master: &Broker, action: &str) -> Result<OwnedCommand> {
    Ok(cluster.ok(&master.address, request::MANAGE_TIER, &ManageTier { action }.ext(), b"")?)
}

fn verify(cluster: &Cluster, master: &Broker) -> Result<TierVerification> {
    manage(cluster, master, "verify")?;
    let mut bar = None;
    loop {
        let restarted = || TierVerification {
            problems: vec!["not finished: the broker has restarted".into()],
            ..Default::default()
        };
        let status = cluster.tier_status(&master.address)?;
        let mut report = status.verification.unwrap_or_else(restarted);
        if !report.is_running {
            if status.needs_operator
                && let Some(problem) = status.problem
            {
                report.problems.push(format!("uploads have stopped: {problem}"));
            }
            return Ok(report);
        }
        if report.total_bytes > 0 {
            bar.get_or_insert_with(|| Bar::new("verifying", 0, report.total_bytes)).at(report.checked_bytes);
        }
        std::thread::sleep(POLL);
    }
}
