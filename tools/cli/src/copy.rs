//! `copyMetadata`: gives a broker group the users, policies, consumer groups and topics of another.
use crate::error::{Error, Result};
use crate::flags::{Parsed, list};
use crate::output::Output;
use clap::Args;
use uringmq_admin::cluster::holdings::copy::Options;
use uringmq_admin::cluster::holdings::table::Holdings;
use uringmq_admin::cluster::{Cluster, Failure};

#[derive(Args)]
#[group(skip)]
pub(crate) struct CopyArgs {
    /// The name of the broker group to copy from
    #[arg(long)]
    from: String,
    /// The name of the broker group to copy to
    #[arg(long)]
    to: String,
    /// Also copy these topics, separated by commas, with their attributes
    #[arg(short = 't', long, value_parser = list(), group = "chosen")]
    topics: Vec<Parsed<Vec<String>>>,
    /// Also copy all topics
    #[arg(id = "allTopics", long, group = "chosen")]
    all_topics: bool,
    /// For compaction topics, also send each key's newest message, unless another group has a newer one
    #[arg(id = "withState", long, requires = "chosen")]
    with_state: bool,
    /// Also copy ordered topics, whose keys then move to other queues; pause their producers first
    #[arg(id = "moveKeys", long)]
    move_keys: bool,
    /// Replace what the target has with other values
    #[arg(long)]
    overwrite: bool,
    /// If a topic of -t has another cleanup.policy or queue.type on the target, first delete it there, with its
    /// messages
    #[arg(long, requires = "topics", conflicts_with = "allTopics")]
    recreate: bool,
    /// Only show the differences. The right to copy them is not checked
    #[arg(long)]
    dry_run: bool,
}

pub(crate) fn run(cluster: &Cluster, args: &CopyArgs, out: &Output<'_>) -> Result<()> {
    let CopyArgs { ref from, ref to, ref topics, all_topics, with_state, move_keys, overwrite, recreate, dry_run } =
        *args;
    if from == to {
        return Err(Error::Usage("--from and --to name the same group"));
    }
    let source = Holdings::read_with_offsets(cluster, &cluster.master_named(from)?)?;
    // Otherwise a key could change on the source during the copy, and the later store time of the copy would hide that.
    if with_state && !dry_run && !source.is_draining {
        return Err(Error::Refused("--withState needs a source that takes no sends; drain it first"));
    }
    let topics = &topics.iter().map(Parsed::get).collect::<Result<Vec<_>>>()?.concat();
    let options = Options { topics, all_topics, overwrite, recreate, with_state, move_keys, dry_run };
    let steps = cluster.copy_holdings(&source, &cluster.master_named(to)?, &options)?;
    out.finish(&steps)?;
    match steps.iter().filter(|step| step.needs.is_some()).count() {
        0 => Ok(()),
        left => Err(Failure::from(format!("differences that are left: {left}")).into()),
    }
}
