//! `purgeTopic`. It first asks every master what it would drop, and then drops exactly that. `updateTopic` asks for
//! the same confirmation of a limit or a shorter retention.
use crate::confirmation::is_confirmed;
use crate::error::{Error, Result};
use crate::flags::{OptionalFlag, Parsed, Parser, check_single, parse_bound};
use crate::output::Output;
use crate::targets::{brokers_with, cluster_or_only};
use clap::Args;
use serde::Serialize;
use uringmq_admin::cluster::deletion::TIER_TIMEOUT;
use uringmq_admin::cluster::{Broker, Cluster, Outcome, number};
use uringmq_admin::time;
use uringmq_proto::codes::request;
use uringmq_proto::headers::topic::PurgeTopic;

const QUESTION: &str = "This cannot be undone. Drop them?";

#[derive(Args)]
#[group(skip)]
pub(crate) struct PurgeTopicArgs {
    /// The topic
    #[arg(short = 't', long)]
    topic: String,
    /// In this cluster [default: the only cluster]
    #[arg(id = "clusterName", short = 'c', long)]
    cluster_name: Option<String>,
    /// Only the messages that were stored before this time, such as 2026-03-01 or 7d
    #[arg(long, value_parser = Parser::explaining(parse_before))]
    before: Option<Parsed<i64>>,
    /// Only count the messages
    #[arg(long)]
    dry_run: bool,
    /// Do not ask; a script needs this
    #[arg(long)]
    yes: bool,
}

fn parse_before(text: &str) -> std::result::Result<i64, String> {
    match parse_bound(text).map_err(|why| why.to_string())? {
        ..0 => Err("is no time; omit --before to drop all messages".to_owned()),
        ms => Ok(ms),
    }
}

#[derive(Serialize)]
struct Purged {
    broker: String,
    address: String,
    messages: i64,
    retries: i64,
    #[serde(skip)]
    may_have_more_retries: bool,
    /// The messages are those below this commit log offset.
    #[serde(skip)]
    log_offset: i64,
}

fn purge(cluster: &Cluster, master: &Broker, header: &PurgeTopic<'_>) -> Outcome<Purged> {
    // A master may have to search the tier.
    let call = || cluster.ok(&master.address, request::PURGE_TOPIC, &header.ext(), b"");
    let answer = cluster.with_timeout(&master.address, TIER_TIMEOUT, call)?;
    Ok(Purged {
        broker: master.name.clone(),
        address: master.address.clone(),
        messages: number(&answer, "messages")?,
        retries: number(&answer, "retries")?,
        may_have_more_retries: number(&answer, "mayHaveMoreRetries")? != 0,
        log_offset: number(&answer, "logOffset")?,
    })
}

pub(crate) fn run(cluster: &Cluster, args: &PurgeTopicArgs, out: &Output<'_>) -> Result<()> {
    let topic = args.topic.as_str();
    check_single(topic)?;
    let before_ms = args.before.get()?;
    let masters = brokers_with(cluster, topic, Some(&cluster_or_only(cluster, &args.cluster_name)?))?;
    if let Some(slave) = masters.iter().find(|broker| !broker.is_master()) {
        return Err(Error::GroupWithoutMaster(slave.name.clone()));
    }
    cluster.warn_of_missing(None, Some(topic));

    let preview = PurgeTopic { topic, before_ms, log_offset: None, is_dry_run: true };
    let planned = masters.iter().map(|master| purge(cluster, master, &preview)).collect::<Outcome<Vec<_>>>()?;
    let messages: i64 = planned.iter().map(|plan| plan.messages).sum();
    let retries: i64 = planned.iter().map(|plan| plan.retries).sum();
    let more = if planned.iter().any(|plan| plan.may_have_more_retries) { " or more" } else { "" };
    let scope = before_ms.map_or(String::new(), |ms| format!(" from before {}", time::describe(ms)));
    let verb = if args.yes && !args.dry_run { "dropping" } else { "would drop" };
    out.note(&format!("{verb} the messages of topic {topic}{scope}; messages: {messages}, retries: {retries}{more}"));
    if args.dry_run {
        return out.finish(planned);
    }
    if !args.yes && !is_confirmed(QUESTION)? {
        return Err(Error::PurgeNotConfirmed);
    }

    let mut done: Vec<Purged> = Vec::new();
    for (master, plan) in masters.iter().zip(planned) {
        let header = PurgeTopic { topic, before_ms: None, log_offset: Some(plan.log_offset), is_dry_run: false };
        let outcome = purge(cluster, master, &header);
        let purged = outcome.map_err(|failure| failure.after(done.iter().map(|row| &row.address)))?;
        done.push(purged);
    }
    out.finish(done)
}

/// Fails if these changes of a topic's attributes would drop messages at once, unless the user confirms that.
pub(crate) fn confirm_limits(
    cluster: &Cluster,
    masters: &[Broker],
    topic: &str,
    attributes: &str,
    out: &Output<'_>,
) -> Result<()> {
    let messages = cluster.dropped_by_limits(masters, topic, attributes)?;
    if messages == 0 {
        return Ok(());
    }
    out.note(&format!("{attributes} would drop up to {messages} messages of topic {topic} at once"));
    if is_confirmed(QUESTION)? { Ok(()) } else { Err(Error::PurgeNotConfirmed) }
}
