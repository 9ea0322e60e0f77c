//! `dlq`: lists, exports and redrives a group's dead letters.
use crate::error::{Error, Result};
use crate::find::{FilterArgs, PageArgs};
use crate::flags::{OptionalFlag, Parsed, within};
use crate::interrupt::Interrupt;
use crate::output::Output;
use crate::render::visible;
use crate::{progress, transfer};
use clap::{Args, Subcommand};
use serde_json::json;
use std::path::PathBuf;
use std::sync::Once;
use uringmq_admin::cluster::Cluster;
use uringmq_admin::cluster::dead_letters::Marks;
use uringmq_admin::cluster::filter::Filter;
use uringmq_admin::cluster::messages::Message;
use uringmq_admin::cluster::redrive::{Plan, Redrive};
use uringmq_admin::cluster::scan::Order;

#[derive(Subcommand)]
pub(crate) enum Command {
    /// List, export or redrive a group's dead letters
    #[command(subcommand)]
    Dlq(Action),
}

#[derive(Subcommand)]
pub(crate) enum Action {
    /// List dead letters, the newest first, and whether each was redriven
    List(ListArgs),
    /// Write dead letters as JSON lines, in the format of export
    Export(ExportArgs),
    /// Send dead letters to their group again. The broker remembers which, so a second run sends only new ones
    Redrive(RedriveArgs),
}

#[derive(Args)]
#[group(skip)]
struct Selection {
    /// The consumer group
    #[arg(short = 'g', long)]
    group: String,
    /// Only the messages that were sent to this topic
    #[arg(short = 't', long)]
    topic: Option<String>,
    #[command(flatten)]
    filter: FilterArgs,
}

impl Selection {
    fn filter(&self) -> Result<Filter> {
        Ok(Filter { first_topic: self.topic.clone(), ..self.filter.get()? })
    }
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    selection: Selection,
    /// Leave out the dead letters that were redriven
    #[arg(long)]
    pending: bool,
    #[command(flatten)]
    page: PageArgs,
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct ExportArgs {
    #[command(flatten)]
    selection: Selection,
    /// Leave out the dead letters that were redriven
    #[arg(long)]
    pending: bool,
    /// A new file, or - for standard output [default: -]
    #[arg(short = 'o', long)]
    output: Option<PathBuf>,
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct RedriveArgs {
    #[command(flatten)]
    selection: Selection,
    /// The maximum number of messages per second
    #[arg(long, value_parser = within(1..=1_000_000u32))]
    rate: Option<Parsed<u32>>,
    /// Stop after this many messages
    #[arg(short = 'l', long, value_parser = within(1..=u64::MAX))]
    limit: Option<Parsed<u64>>,
    /// Only count what would be sent. The right to send is not checked
    #[arg(long)]
    dry_run: bool,
    /// Send to each message's original topic, so that all its groups get it; needed for groups that pull in order
    #[arg(long)]
    to_topic: bool,
    /// Also send the dead letters that were redriven before
    #[arg(long)]
    again: bool,
}

impl Command {
    pub(crate) fn run(&self, cluster: &Cluster, out: &Output<'_>) -> Result<()> {
        let Self::Dlq(action) = self;
        let (selection, pending, order, cursor) = match action {
            Action::List(args) => (&args.selection, args.pending, Order::NewestFirst, args.page.cursor.as_deref()),
            Action::Export(args) => (&args.selection, args.pending, Order::OldestFirst, None),
            Action::Redrive(args) => return redrive(cluster, args, out),
        };
        let filter = selection.filter()?.resumed_at(cursor);
        let mut scan = cluster.scan_dead_letters(&selection.group, &filter, order, cursor)?;
        scan.use_tags(&filter);
        let marks = Marks::of(cluster, &selection.group, &scan)?;
        let is_wanted = |letter: &Message| filter.matches(letter) && !(pending && marks.has(letter) == Some(true));
        match action {
            Action::List(args) => args.page.print(out, &mut scan, &filter, &is_wanted, &|letter| marks.has(letter)),
            Action::Export(args) => {
                transfer::export(out, (scan, &mut std::iter::empty()), &is_wanted, args.output.as_deref())
            }
            Action::Redrive(_) => Ok(()),
        }
    }
}

fn redrive(cluster: &Cluster, args: &RedriveArgs, out: &Output<'_>) -> Result<()> {
    let filter = args.selection.filter()?;
    let plan = Plan {
        to_topic: args.to_topic,
        again: args.again,
        is_dry_run: args.dry_run,
        limit: args.limit.get_or(u64::MAX)?,
        rate: args.rate.get()?,
    };
    let notice = Once::new();
    let mut redrive = Redrive::open(cluster, &args.selection.group, &filter, plan, None, &|rival| {
        notice.call_once(|| eprintln!("{}; waiting for it to end", visible(rival)));
        true
    })?;
    let bar = progress::bar("redriving", redrive.scan.left());
    let interrupt = Interrupt::catch();
    let outcome = redrive.run(&|redrive| {
        bar.set_position(redrive.scan.scanned);
        !interrupt.is_requested()
    });
    outcome.map_err(|cause| Error::PartlyRedriven { cause, sent: redrive.tally.redriven })?;
    drop(bar);
    if args.dry_run {
        out.note(transfer::SENDING_NOT_CHECKED);
    }
    let mut result = json!(redrive.tally);
    (result["notRead"], result["dryRun"]) = (redrive.scan.left().into(), args.dry_run.into());
    out.finish(result)?;
    if interrupt.is_requested() && redrive.scan.left() > 0 {
        return Err(Error::Refused("interrupted; run the command again to continue"));
    }
    if redrive.tally.failed > 0 { Err(Error::NotRedriven(redrive.tally.failed)) } else { Ok(()) }
}
