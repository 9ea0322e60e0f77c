//! `drain`: empties a broker group that is to be retired.
use super::error::{Error, Result};
use super::output::Output;
use crate::cluster::{Broker, Cluster, number};
use clap::Args;
use serde::Serialize;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;
use uringmq_monitor::report::{Report, Scope};
use uringmq_proto::codes::request;
use uringmq_proto::command::OwnedCommand;
use uringmq_proto::headers::admin::DrainBroker;
use uringmq_proto::names;

const WAIT_PERIOD: Duration = Duration::from_secs(2);
const ROWS_MAX: usize = 20;

#[derive(Args)]
#[group(skip)]
pub(super) struct DrainArgs {
    /// The broker group's name
    #[arg(id = "brokerName", short = 'b', long)]
    broker_name: String,
    /// Accept sends again
    #[arg(long, conflicts_with_all = ["status", "wait"])]
    undo: bool,
    /// Only show what is left
    #[arg(long)]
    status: bool,
    /// Repeat until stopping is safe
    #[arg(long)]
    wait: bool,
    /// Do not count dead letters and other topics on which no group has offsets
    #[arg(id = "ignoreUnread", long)]
    ignore_unread: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Status {
    draining: bool,
    safe_to_stop: bool,
    lag: u64,
    retries: u64,
    timers: i64,
    delayed: i64,
    halves: i64,
    unread: u64,
    /// The remaining messages by topic and group, largest count first.
    left: Vec<Backlog>,
}

#[derive(Serialize)]
struct Backlog {
    topic: Arc<str>,
    group: Option<Arc<str>>,
    messages: u64,
}

pub(super) fn run(cluster: &Cluster, args: &DrainArgs, out: &Output<'_>) -> Result<()> {
    cluster.warn_if_broker_has_keys(&args.broker_name);
    out.print_warnings();
    let mut status = status(cluster, args, (!args.status).then_some(!args.undo))?;
    while args.wait && !status.safe_to_stop {
        out.print(&status)?;
        if !status.draining {
            return Err(Error::Usage("the group accepts sends, so --wait would never end"));
        }
        std::thread::sleep(WAIT_PERIOD);
        status = self::status(cluster, args, None)?;
    }
    out.finish(status)
}

fn master(cluster: &Cluster, name: &str) -> Result<Broker> {
    match cluster.brokers()?.into_iter().filter(|broker| broker.name == name).min_by_key(|broker| broker.id) {
        Some(broker) if broker.id == 0 => Ok(broker),
        Some(_) => Err(Error::GroupWithoutMaster(name.to_owned())),
        None => Err(Error::UnknownBroker(name.to_owned())),
    }
}

/// Counts what is left on the broker group. If `draining` is given, first stops (true) or resumes (false) new sends.
fn status(cluster: &Cluster, args: &DrainArgs, draining: Option<bool>) -> Result<Status> {
    let master = master(cluster, &args.broker_name)?;
    let ask = |draining| cluster.ok(&master.address, request::DRAIN_BROKER, &DrainBroker { draining }.ext(), b"");
    // A message can move from a timer to a queue, and back again on a retry. Count pending timers both before and after
    // fetching the lag, so that such a message is not missed.
    let (before, report, after) = (ask(draining)?, cluster.report(&master, &Scope::All)?, ask(None)?);
    let count = |field| Ok::<_, Error>(number(&before, field)?.max(number(&after, field)?));
    let (timers, delayed, halves) = (count("timers")?, count("delayed")?, count("halves")?);
    let is_draining = |response: &OwnedCommand| response.get("draining") == Some("true");
    let mut left = backlogs_in(&report);
    let sum =
        |is_wanted: fn(&Backlog) -> bool| left.iter().filter(|row| is_wanted(row)).map(|row| row.messages).sum::<u64>();
    let retries = sum(|row| row.group.is_some() && row.topic.starts_with(names::RETRY_PREFIX));
    let (lag, unread) = (sum(|row| row.group.is_some()) - retries, sum(|row| row.group.is_none()));
    if report.omitted > 0 {
        cluster.warn(format!("the broker's report omits {} rows, so more may be unread", report.omitted));
    }
    let is_empty = lag + retries == 0 && timers + delayed + halves + count("appending")? == 0;
    let draining = is_draining(&before) && is_draining(&after);
    let safe_to_stop = draining && is_empty && (args.ignore_unread || (unread == 0 && report.omitted == 0));
    left.sort_by_key(|row| std::cmp::Reverse(row.messages));
    left.truncate(ROWS_MAX);
    Ok(Status { draining, safe_to_stop, lag, retries, timers, delayed, halves, unread, left })
}

fn backlogs_in(report: &Report) -> Vec<Backlog> {
    let is_user_topic =
        |topic: &str| !uringmq_monitor::report::is_system_topic(topic, &report.node.cluster, &report.node.name);
    let lags = report.subscriptions.iter().filter_map(|row| {
        Some(Backlog { topic: row.topic.clone(), group: Some(row.group.clone()), messages: row.lag? })
    });
    let consumed = HashSet::<Arc<str>>::from_iter(lags.clone().map(|row| row.topic));
    // Attribute a retry topic to its group even if the group has not committed an offset on it yet.
    let unread = report.topics.iter().filter(|topic| !consumed.contains(&topic.name)).map(|topic| Backlog {
        topic: topic.name.clone(),
        group: topic.name.strip_prefix(names::RETRY_PREFIX).map(Arc::from),
        messages: topic.stored,
    });
    lags.chain(unread).filter(|row| row.messages > 0 && is_user_topic(&row.topic)).collect()
}
