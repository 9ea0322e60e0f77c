//! `drain`: empties a broker group that is to be retired.
//!
//! A *draining* group refuses new sends, but still delivers. The command counts the messages that are left, and then
//! compares the group with the others (`holdings/retire.rs`). Each reason not to stop it yet is an [`Obstacle`].
use crate::error::{Error, Result};
use crate::output::Output;
use clap::Args;
use serde::Serialize;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;
use uringmq_admin::cluster::holdings::retire::{self, Obstacle};
use uringmq_admin::cluster::{Cluster, Failure, number};
use uringmq_monitor::report::{Group, Report, Scope};
use uringmq_proto::codes::request;
use uringmq_proto::command::OwnedCommand;
use uringmq_proto::headers::admin::DrainBroker;
use uringmq_proto::names;

const WAIT_PERIOD: Duration = Duration::from_secs(2);
const ROWS_MAX: usize = 20;

#[derive(Args)]
#[group(skip)]
pub(crate) struct DrainArgs {
    /// The broker group's name
    #[arg(id = "brokerName", short = 'b', long)]
    broker_name: String,
    /// Accept sends again
    #[arg(long, conflicts_with_all = ["status", "wait"])]
    undo: bool,
    /// Only show what is left
    #[arg(long)]
    status: bool,
    /// Repeat until no message is left; the status is 1 if stopping is still not safe then
    #[arg(long)]
    wait: bool,
    /// Do not count dead letters and other topics on which no group has offsets, or that are broadcast
    #[arg(id = "ignoreUnread", long)]
    ignore_unread: bool,
    /// Give up the topics, compacted state, consumer groups, users and settings that the other groups lack
    #[arg(id = "ignoreDifferences", long)]
    ignore_differences: bool,
    /// Give up the history that it keeps for a reserve.time, or for a long retention
    #[arg(id = "ignoreHistory", long)]
    ignore_history: bool,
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
    /// The messages of topics on which no group has offsets, or that a broadcasting group may read.
    unread: u64,
    /// The remaining messages by topic and group, largest count first.
    left: Vec<Backlog>,
    obstacles: Vec<Obstacle>,
}

#[derive(Serialize)]
struct Backlog {
    topic: Arc<str>,
    group: Option<Arc<str>>,
    messages: u64,
}

pub(crate) fn run(cluster: &Cluster, args: &DrainArgs, out: &Output<'_>) -> Result<()> {
    cluster.warn_if_broker_has_keys(&args.broker_name);
    out.print_warnings();
    let draining = if args.status { None } else { Some(!args.undo) };
    let mut status = status(cluster, args, draining)?;
    while args.wait && !status.safe_to_stop {
        out.finish(&status)?;
        if !status.draining {
            return Err(Error::Refused("the group accepts sends, so --wait would never end"));
        }
        std::thread::sleep(WAIT_PERIOD);
        status = self::status(cluster, args, None)?;
    }
    if !args.ignore_differences && !args.undo {
        let master = cluster.master_named(&args.broker_name)?;
        status.obstacles.extend(retire::obstacles(cluster, &master));
        if !args.ignore_history {
            status.obstacles.extend(retire::of_history(cluster, &master)?);
        }
        status.safe_to_stop = status.obstacles.is_empty();
    }
    if status.safe_to_stop {
        out.note("broadcasting consumers that have not read from this master lately are not counted");
        out.note("the group's audit trail ends with it; save that with uringmq admin export -t rmq_sys_AUDIT -o FILE");
    }
    out.finish(&status)?;
    if args.wait && !status.safe_to_stop {
        return Err(Failure::from("stopping is not safe, and waiting does not help; see the obstacles").into());
    }
    Ok(())
}

/// Counts the messages on the group. If `draining` is given, first stops (true) or resumes (false) new sends.
fn status(cluster: &Cluster, args: &DrainArgs, draining: Option<bool>) -> Result<Status> {
    let master = cluster.master_named(&args.broker_name)?;
    let ask = |draining| cluster.ok(&master.address, request::DRAIN_BROKER, &DrainBroker { draining }.ext(), b"");
    // A message can move from a timer to a queue, and back again on a retry. Count pending timers both before and after
    // fetching the lag, so that such a message is not missed.
    let before = ask(draining)?;
    let report = cluster.report(&master, &Scope::All)?;
    let after = ask(None)?;
    let count = |field| Ok::<_, Error>(number(&before, field)?.max(number(&after, field)?));
    let (timers, delayed, halves) = (count("timers")?, count("delayed")?, count("halves")?);
    let is_draining = |response: &OwnedCommand| response.get("draining") == Some("true");
    let mut left = backlogs_in(&report);
    let sum =
        |is_wanted: fn(&Backlog) -> bool| left.iter().filter(|row| is_wanted(row)).map(|row| row.messages).sum::<u64>();
    let retries = sum(|row| row.group.is_some() && row.topic.starts_with(names::RETRY_PREFIX));
    let lag = sum(|row| row.group.is_some()) - retries;
    let unread = sum(|row| row.group.is_none());
    if report.omitted > 0 {
        cluster.warn(format!("the broker's report omits {} rows, so more may be unread", report.omitted));
    }
    let draining = is_draining(&before) && is_draining(&after);
    let causes = [
        (!draining, "the group takes sends", &*format!("uringmq admin drain -b {}", master.name)),
        (
            lag + retries > 0,
            "consumer groups have messages left",
            "let them consume, or give one up with uringmq admin deleteSubGroup -g GROUP -r true",
        ),
        (
            timers + delayed + halves + count("appending")? > 0,
            "messages wait for their time, their transaction or an acknowledgement",
            "wait with --wait; uringmq admin waiting list -t TOPIC shows how long",
        ),
        (
            !args.ignore_unread && (unread > 0 || report.omitted > 0),
            "topics or dead letters have no consumer group, or one that keeps its own offsets",
            "keep them with uringmq admin export -t TOPIC or dlq redrive -g GROUP, and then add --ignoreUnread",
        ),
    ]
    .map(|(holds, cause, remedy)| holds.then(|| Obstacle::new(cause, remedy)));
    let obstacles = Vec::from_iter(causes.into_iter().flatten());
    let safe_to_stop = obstacles.is_empty();
    left.sort_by_key(|row| std::cmp::Reverse(row.messages));
    left.truncate(ROWS_MAX);
    Ok(Status { draining, safe_to_stop, lag, retries, timers, delayed, halves, unread, left, obstacles })
}

fn backlogs_in(report: &Report) -> Vec<Backlog> {
    let is_user_topic =
        |topic: &str| !uringmq_monitor::report::is_system_topic(topic, &report.node.cluster, &report.node.name);
    let lags = report.subscriptions.iter().filter_map(|row| {
        Some(Backlog { topic: row.topic.clone(), group: Some(row.group.clone()), messages: row.lag? })
    });
    let mut consumed = HashSet::<Arc<str>>::from_iter(lags.clone().map(|row| row.topic));
    // Broadcasting consumers keep their own offsets, so they may be behind when all other groups have no lag.
    // Once they are offline, the only sign of them is a group that has read a topic and has no offsets on it.
    let may_broadcast = |group: &&Group| group.mode == "broadcast" || (group.mode.is_empty() && !group.is_system);
    let broadcasting = HashSet::<&str>::from_iter(report.groups.iter().filter(may_broadcast).map(|group| &*group.name));
    for row in report.subscriptions.iter().filter(|row| row.lag.is_none() && broadcasting.contains(&*row.group)) {
        consumed.remove(&row.topic);
    }
    // Attribute a retry topic to its group even if the group has not committed an offset on it yet.
    let unread = report.topics.iter().filter(|topic| !consumed.contains(&topic.name)).map(|topic| Backlog {
        topic: topic.name.clone(),
        group: topic.name.strip_prefix(names::RETRY_PREFIX).map(Arc::from),
        messages: topic.stored,
    });
    lags.chain(unread).filter(|row| row.messages > 0 && is_user_topic(&row.topic)).collect()
}
