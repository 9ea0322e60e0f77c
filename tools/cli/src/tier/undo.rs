//! `tier undelete` and `tier purge`.
//!
//! The tier keeps deleted and expired data for a *grace period*, and lists each such part as a *removal*. `undelete`
//! brings a deleted topic back within that period. `purge` erases the data at once, which cannot be undone.
use super::{POLL, PerBroker, Selection, masters, per_broker};
use crate::error::{Error, Result};
use crate::output::{self, Output};
use clap::Args;
use serde::Serialize;
use uringmq_admin::cluster::deletion::TIER_TIMEOUT;
use uringmq_admin::cluster::losses::show_count;
use uringmq_admin::cluster::{Broker, Cluster, parse};
use uringmq_admin::time::show_span;
use uringmq_proto::body::tier::{TierRemoval, TierStatus};
use uringmq_proto::codes::request;
use uringmq_proto::headers::admin::{PurgeTier, UndeleteTopic};

const NOT_CONFIRMED: &str = "Nothing was erased. --yes erases what is listed. It also ends `store restore --at` for all \
    earlier times, and erases the data of any topic that only those states have, such as what a restore has dropped.";
const ERASED: &str = "Erased from the tier. Copies in dead-letter topics and in the retry topics of pull consumers stay \
    until those expire, or are deleted and purged. The commit logs on disk are unchanged.";

#[derive(Args)]
#[group(skip)]
pub(crate) struct UndeleteArgs {
    /// The deleted topic
    #[arg(short = 't', long)]
    topic: String,
    /// If the name was deleted more than once, the deletion's number from `tier status`
    #[arg(long)]
    deletion: Option<i64>,
    #[command(flatten)]
    selection: Selection,
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct PurgeArgs {
    /// Only this topic; the others can still be brought back
    #[arg(short = 't', long)]
    topic: Option<String>,
    /// Erase, instead of only showing what would be erased
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    selection: Selection,
}

#[derive(Serialize)]
struct Undeleted {
    messages: i64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct RemovalRow {
    topic: String,
    cause: String,
    deletion: Option<String>,
    messages: Option<u64>,
    left: String,
}

fn row(broker: &Broker, removal: TierRemoval) -> PerBroker<RemovalRow> {
    let TierRemoval { topic, cause, messages, .. } = removal;
    let deletion = removal.deletion.map(|at| at.to_string());
    per_broker(broker, RemovalRow { topic, cause, deletion, messages, left: show_span(removal.seconds_left * 1000) })
}

/// Prints the part of `tier status` about the grace period.
pub(super) fn print_removals(all: &[(Broker, TierStatus)], out: &Output<'_>) -> Result<()> {
    let mut rows = Vec::new();
    for (master, status) in all.iter().filter(|(broker, _)| broker.is_master()) {
        rows.extend(status.removals.iter().map(|removal| row(master, removal.clone())));
    }
    if rows.is_empty() {
        return Ok(());
    }
    output::write(b"\nThese come back with `tier undelete`, or with their former retention:\n")?;
    out.print(&rows)
}

pub(super) fn undelete(cluster: &Cluster, args: &UndeleteArgs, out: &Output<'_>) -> Result<()> {
    let header = UndeleteTopic { topic: &args.topic, deletion: args.deletion };
    let mut done: Vec<PerBroker<Undeleted>> = Vec::new();
    for master in masters(cluster, args.selection.broker_name.as_deref())? {
        let outcome = cluster.undelete_topic(&master, &header);
        if let Some(messages) = outcome.map_err(|failure| failure.after(done.iter().map(|row| &row.address)))? {
            done.push(per_broker(&master, Undeleted { messages }));
        }
    }
    if done.is_empty() {
        return Err(Error::NoRemoval(args.topic.clone()));
    }
    out.finish(done)
}

pub(super) fn purge(cluster: &Cluster, args: &PurgeArgs, out: &Output<'_>) -> Result<()> {
    let call = |master: &Broker, is_confirmed| -> Result<Vec<TierRemoval>> {
        let header = PurgeTier { topic: args.topic.as_deref(), is_confirmed };
        let call = || cluster.ok(&master.address, request::PURGE_TIER, &header.ext(), b"");
        Ok(parse(&cluster.with_timeout(&master.address, TIER_TIMEOUT, call)?)?)
    };
    let preview = |master: &Broker| call(master, false);
    let erase = |master: &Broker| call(master, true).map(drop);
    let mut rows = Vec::new();
    let mut concerned = Vec::new();
    for master in masters(cluster, args.selection.broker_name.as_deref())? {
        let removals = preview(&master)?;
        // Without a topic, a purge also erases data that no removal lists.
        let is_concerned = args.topic.is_none() || !removals.is_empty();
        rows.extend(removals.into_iter().map(|removal| row(&master, removal)));
        if is_concerned {
            concerned.push(master);
        }
    }
    if let Some(topic) = &args.topic
        && rows.is_empty()
    {
        return Err(Error::NoRemoval(topic.clone()));
    }
    let verb = if args.yes { "erasing" } else { "would erase" };
    let scope = args.topic.as_ref().map_or("all topics".to_owned(), |topic| format!("topic {topic}"));
    let messages = show_count(rows.iter().map(|row| row.result.messages).sum());
    out.note(&format!("{verb} the deleted and expired data of {scope}; messages: {messages}"));
    out.finish(rows)?;
    if !args.yes {
        eprintln!("{NOT_CONFIRMED}");
        return Ok(());
    }
    concerned.iter().try_for_each(erase)?;
    concerned.iter().try_for_each(|master| await_purge(cluster, master))?;
    eprintln!("{ERASED}");
    Ok(())
}

fn await_purge(cluster: &Cluster, master: &Broker) -> Result<()> {
    loop {
        let status = cluster.tier_status(&master.address)?;
        if !status.is_purging && status.deletion_problem.is_none() {
            return Ok(());
        }
        if let Some(problem) = status.problem.or(status.deletion_problem) {
            return Err(Error::PurgeUnfinished(master.name.clone(), problem));
        }
        std::thread::sleep(POLL);
    }
}
