//! `tier rewind` and `tier takeover`. Both show what they drop before they do it.
//!
//! Only one master, the tier's *owner*, may upload. A *rewind* drops the uploads that the owner's log lacks, as after
//! an unclean election. A *takeover* makes a master the owner of a tier that refuses its store.
use super::{manage, masters, per_broker};
use crate::error::{Error, Result};
use crate::output::Output;
use clap::Args;
use serde_json::{Map, Value, json};
use std::time::Duration;
use uringmq_admin::cluster::{Broker, Cluster, number};
use uringmq_proto::command::OwnedCommand;

/// The master may first watch the bucket for 40 s, and may be doing that already.
const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Args)]
#[group(skip)]
pub(crate) struct RewindArgs {
    /// The broker group's name
    #[arg(id = "brokerName", short = 'b', long)]
    broker_name: String,
    /// Only show what this would drop
    #[arg(long)]
    dry_run: bool,
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct TakeoverArgs {
    /// The broker group's name
    #[arg(id = "brokerName", short = 'b', long)]
    broker_name: String,
    /// Take the tier over; without this, only show what that would drop
    #[arg(long)]
    yes: bool,
    /// Even if the tier's last master runs; that master then loses the tier
    #[arg(long, requires = "yes")]
    force: bool,
}

fn call(cluster: &Cluster, master: &Broker, action: &str) -> Result<OwnedCommand> {
    cluster.with_timeout(&master.address, TIMEOUT, || manage(cluster, master, action))
}

fn print_loss(master: &Broker, response: &OwnedCommand, out: &Output<'_>) -> Result<()> {
    let loss: Map<String, Value> = serde_json::from_slice(&response.body).map_err(|error| {
        Error::Request(format!("the response of {} cannot be read: {error}", master.address).into())
    })?;
    out.finish(per_broker(master, loss))
}

fn announce(cluster: &Cluster, preview: &OwnedCommand, out: &Output<'_>) {
    cluster.warn(format!("this drops {} from the tier", preview.get("summary").unwrap_or_default()));
    out.print_warnings();
}

pub(super) fn rewind(cluster: &Cluster, args: &RewindArgs, out: &Output<'_>) -> Result<()> {
    let master = &masters(cluster, Some(&args.broker_name))?[0];
    let preview = call(cluster, master, "previewRewind")?;
    if args.dry_run {
        return print_loss(master, &preview, out);
    }
    announce(cluster, &preview, out);
    let dropped_bytes: i64 = number(&call(cluster, master, "rewind")?, "droppedBytes")?;
    out.finish(per_broker(master, json!({ "droppedBytes": dropped_bytes })))
}

pub(super) fn take_over(cluster: &Cluster, args: &TakeoverArgs, out: &Output<'_>) -> Result<()> {
    let master = &masters(cluster, Some(&args.broker_name))?[0];
    let preview = call(cluster, master, "previewTakeover")?;
    if !args.yes {
        cluster.warn("nothing was changed; --yes takes the tier from its last master".to_owned());
        return print_loss(master, &preview, out);
    }
    announce(cluster, &preview, out);
    print_loss(master, &call(cluster, master, if args.force { "forceTakeover" } else { "takeover" })?, out)
}
