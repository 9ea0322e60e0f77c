//! `waiting`: the timer, delayed and half messages of a topic.
use crate::error::Result;
use crate::find::MessageArgs;
use crate::flags::{OptionalFlag, Parsed, Parser, within};
use crate::output::Output;
use clap::{Args, Subcommand};
use uringmq_admin::cluster::Cluster;
use uringmq_admin::cluster::waiting::{self, Query};
use uringmq_proto::body::on_call::WaitingKind;

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Count and list a topic's timer, delayed and half messages; recall one, or check it again
    #[command(subcommand)]
    Waiting(Action),
}

#[derive(Subcommand)]
pub(crate) enum Action {
    /// Count the messages that wait for a topic, and list those that are due first
    List(ListArgs),
    /// Cancel a timer message
    Recall(MessageArgs),
    /// Resume the checks of a transaction that was discarded after its last check
    Recheck(MessageArgs),
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct ListArgs {
    /// The topic that the messages were sent to; %RETRY%GROUP for a group's retries
    #[arg(short = 't', long)]
    topic: String,
    /// Only the message with this id or offset id
    #[arg(id = "msgId", short = 'i', long)]
    msg_id: Option<String>,
    /// List only one kind: timer, delayed, half or discarded
    #[arg(long, value_parser = Parser::new(waiting::KINDS, waiting::kind))]
    kind: Option<Parsed<WaitingKind>>,
    /// The maximum number of messages to list [default: 20]
    #[arg(short = 'l', long, value_parser = within(0..=100_000usize))]
    limit: Option<Parsed<usize>>,
}

impl Command {
    pub(crate) fn run(&self, cluster: &Cluster, out: &Output<'_>) -> Result<()> {
        let Self::Waiting(action) = self;
        match action {
            Action::List(args) => {
                let id = args.msg_id.as_deref();
                let kind = args.kind.get()?;
                let listed_max = args.limit.get_or(20)?;
                let mut found =
                    cluster.waiting(Query { id, kind, listed_max, pages_max: usize::MAX, ..Query::of(&args.topic) })?;
                // Recall handles are too wide for a table.
                if !out.is_json {
                    for row in &mut found.messages {
                        row.message.recall_handle = None;
                    }
                }
                out.finish(found)
            }
            Action::Recall(args) => {
                out.finish(serde_json::json!({"recalled": cluster.recall(&args.topic, &args.msg_id)?}))
            }
            Action::Recheck(args) => {
                out.finish(serde_json::json!({"resumed": cluster.recheck(&args.topic, &args.msg_id)?}))
            }
        }
    }
}
