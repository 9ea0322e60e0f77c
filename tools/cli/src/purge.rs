//! `purgeTopic`. It first asks every master what it would drop, and then drops exactly that. `updateTopic` asks for
//! the same confirmation of a limit or a shorter retention.
use crate::confirmation::is_confirmed;
use crate::error::{Error, Result};
use crate::flags::{OptionalFlag, Parsed, Parser, check_single, parse_bound};
use crate::output::Output;
use crate::targets::cluster_or_only;
use clap::Args;
use uringmq_admin::cluster::{Broker, Cluster};
use uringmq_admin::time;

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

pub(crate) fn run(cluster: &Cluster, args: &PurgeTopicArgs, out: &Output<'_>) -> Result<()> {
    let topic = args.topic.as_str();
    check_single(topic)?;
    let before_ms = args.before.get()?;
    let planned = cluster.plan_purge(topic, &cluster_or_only(cluster, &args.cluster_name)?, before_ms)?;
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
    let ends = Vec::from_iter(planned.iter().map(|plan| (plan.master.clone(), plan.log_offset)));
    out.finish(cluster.purge(topic, &ends)?)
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
