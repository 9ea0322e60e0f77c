//! `uringmq admin`: mqadmin's most used subcommands, with the same names and flags, and a few more. Each subcommand is
//! a variant of its module's `Command` enum and returns a serializable result, which is printed as tables unless
//! `--json` is given.
//!
//! A release build optimises this crate for size. Work that is done for each message belongs in `uringmq_admin`.
mod audit;
mod brokers;
mod cluster_options;
mod completion;
mod configure;
mod confirmation;
mod controllers;
mod copy;
mod dead_letters;
mod definitions;
mod doctor;
mod drain;
mod error;
mod find;
mod flags;
mod groups;
mod help;
mod input;
mod interrupt;
mod keyboard;
mod messages;
mod nodes;
mod offsets;
mod options;
mod output;
mod passwords;
mod profiles;
mod progress;
mod purge;
mod remarks;
mod render;
mod retry_policy;
mod secrets;
mod secure;
mod streams;
mod targets;
mod tier;
mod top;
mod topics;
mod transfer;
mod users;
mod waiting;

pub use cluster_options::{ClusterOptions, Server};
pub use completion::with_completers;
use doctor::CheckFile;
pub use nodes::node_host;
pub use options::{Connection, NAMESRV_DEFAULT};

use clap::{ArgMatches, Args, Command, FromArgMatches, Subcommand};
use error::Result;
pub use error::{Error, FAILED, MISUSED};
use flags::{OptionalFlag, Parsed, seconds};
use output::Output;
use std::ffi::OsString;
use std::time::Duration;
use uringmq_admin::cluster::{Cluster, Failure};

/// The subcommands that can succeed while a broker group is unseen: they address one group or one message, or their
/// result is about that absence. Any other subcommand does what it can, and then fails.
const NEED_NOT_SEE_ALL: &[&str] = &[
    "addNode",
    "addWritePerm",
    "clusterList",
    "copyMetadata",
    "doctor",
    "drain",
    "electMaster",
    "forgetBroker",
    "import",
    "produce",
    "queryMsgById",
    "queryMsgByOffset",
    "removeNode",
    "replaceNode",
    "sendMessage",
    "tier",
    "top",
    "topicRoute",
    "wipeWritePerm",
];

#[derive(Args)]
#[group(skip)]
#[command(next_help_heading = "Common options")]
struct CommonOptions {
    #[command(flatten)]
    cluster: ClusterOptions,
    /// Print JSON; a stream has one object per line
    #[arg(global = true, long)]
    json: bool,
    /// How long to wait for each response [default: 10]
    #[arg(global = true, long, value_name = "SECONDS", value_parser = seconds(1..=86_400u64))]
    timeout: Option<Parsed<u64>>,
}

impl CommonOptions {
    fn client(&self) -> Result<Cluster> {
        let cluster = self.cluster.completed(Server::NotNamed)?.client(None)?;
        if let Some(seconds) = self.timeout.get()? {
            cluster.timeout.set(Duration::from_secs(seconds));
        }
        Ok(cluster)
    }
}

/// Declares the families of subcommands, under the headings and in the order of `--help`.
macro_rules! families {
    ($($title:literal: $($variant:ident($module:ident)),* $(+ $more:expr)?;)*) => {
        #[derive(Subcommand)]
        enum Family {
            $($(#[command(flatten)] $variant($module::Command),)*)*
        }

        const SECTIONS: &[help::Section<'static>] = &[$(($title, &[$($module::Command::augment_subcommands,)* $($more)?])),*];
    };
}

families! {
    "Diagnosis and messages": Doctor(doctor), Streams(streams), Find(find), DeadLetters(dead_letters), Waiting(waiting), Transfer(transfer);
    "Definitions in a file": Definitions(definitions);
    "Topics": Topics(topics);
    "Groups and offsets": Groups(groups), Offsets(offsets);
    "Messages, as in mqadmin": Messages(messages);
    "Brokers and NameServers": Brokers(brokers), Tier(tier);
    "Nodes": Nodes(nodes);
    "Controllers": Controllers(controllers);
    "Users and policies": Users(users), Audit(audit);
    "Setup": Profiles(profiles), Secrets(secrets) + secure::AdminArgs::augment_args;
}

/// The parsed command-line arguments after `uringmq admin`.
#[derive(Debug)]
pub struct AdminLine(ArgMatches);

impl Args for AdminLine {
    fn augment_args(command: Command) -> Command {
        let command = Family::augment_subcommands(command).mut_subcommands(|sub| {
            if Family::has_subcommand(sub.get_name()) {
                sub.mut_args(flags::with_conventions).mut_subcommands(|action| action.mut_args(flags::with_conventions))
            } else {
                sub
            }
        });
        help::in_sections(CommonOptions::augment_args(secure::AdminArgs::augment_args(command)), SECTIONS)
            .next_help_heading(None)
            .about("Inspect and manage a running cluster, UringMQ's or Apache's")
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for AdminLine {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(AdminLine(matches.clone()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0 = matches.clone();
        Ok(())
    }
}

/// Returns the program's arguments, with mqadmin's `-bn` replaced by `--brokerName`, because clap has no two-letter
/// short flags.
pub fn arguments() -> Vec<OsString> {
    let has_it = std::env::args_os()
        .any(|word| word.eq_ignore_ascii_case("electMaster") || word.eq_ignore_ascii_case("cleanBrokerMetadata"));
    std::env::args_os().map(|word| if has_it && word == "-bn" { "--brokerName".into() } else { word }).collect()
}

/// Runs the subcommand and returns the exit status.
pub fn main(AdminLine(line): AdminLine, check_file: CheckFile) -> i32 {
    let name = line.subcommand_name().expect("a subcommand is required");
    if !Family::has_subcommand(name) {
        return secure::main(typed(&line));
    }
    let (family, options): (Family, CommonOptions) = (typed(&line), typed(&line));
    // Saving a profile needs no password, and deleting one must work even if its files are gone.
    let client = match family {
        Family::Profiles(_) => Ok(Cluster::new("", Default::default(), None)),
        _ => options.client(),
    };
    let (status, error) = match client {
        Err(error) => (error.status(), error),
        Ok(cluster) => match run(name, &family, &options, &cluster, check_file) {
            Ok(()) => return 0,
            Err(error) => {
                let status = error.status_with(&cluster);
                audit::record_failure(&cluster, &line, &error);
                (status, error)
            }
        },
    };
    let text = remarks::in_plain_words(&error.to_string());
    eprintln!("uringmq admin {name}: {}", render::visible(&text));
    if text.starts_with("no NameServer responds") && text.contains(NAMESRV_DEFAULT) {
        eprintln!("Start a server on this machine with `uringmq standalone`, or name a NameServer with -n.");
    }
    status
}

fn typed<T: FromArgMatches>(line: &ArgMatches) -> T {
    T::from_arg_matches(line).expect("clap has checked the command line")
}

fn run(name: &str, family: &Family, options: &CommonOptions, cluster: &Cluster, check_file: CheckFile) -> Result<()> {
    cluster.via.replace(Some(audit::via(name)));
    let out = &Output { cluster, is_json: options.json, warned: Default::default() };
    let result = match family {
        Family::Streams(command) => command.run(cluster, out),
        Family::Doctor(command) => command.run(cluster, out, check_file),
        Family::Find(command) => command.run(cluster, out),
        Family::DeadLetters(command) => command.run(cluster, out),
        Family::Waiting(command) => command.run(cluster, out),
        Family::Transfer(command) => command.run(cluster, out),
        Family::Profiles(command) => command.run(&options.cluster.connection, out),
        Family::Definitions(command) => command.run(cluster, out),
        Family::Topics(command) => command.run(cluster, out),
        Family::Groups(command) => command.run(cluster, out),
        Family::Offsets(command) => command.run(cluster, out),
        Family::Messages(command) => command.run(cluster, out),
        Family::Brokers(command) => command.run(cluster, out),
        Family::Tier(command) => command.run(cluster, out),
        Family::Controllers(command) => command.run(cluster, out),
        Family::Nodes(command) => command.run(cluster, out),
        Family::Users(command) => command.run(cluster, out),
        Family::Audit(command) => command.run(cluster, out),
        Family::Secrets(command) => command.run(cluster, out),
    };
    out.print_warnings();
    output::ignore_closed(result)?;
    if cluster.is_partial.get() && !NEED_NOT_SEE_ALL.contains(&name) {
        let text = "a broker group was left out; repeat this when it is back, or run forgetBroker if it is retired";
        return Err(Failure::from(text).into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_help_of_a_dry_run_says_that_the_right_is_not_checked() {
        let admin = AdminLine::augment_args(Command::new("admin"));
        for line in ["import", "dlq redrive", "copyMetadata", "resetOffsetByTime", "skipAccumulatedMessage"] {
            let command = line.split(' ').fold(&admin, |parent, name| parent.find_subcommand(name).unwrap());
            let flag = command.get_arguments().find(|arg| arg.get_long() == Some("dry-run")).unwrap();
            assert!(flag.get_help().unwrap().to_string().contains("is not checked"), "{line}");
        }
    }
}
