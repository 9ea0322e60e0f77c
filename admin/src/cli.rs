//! `uringmq admin`: mqadmin's most used subcommands, with the same names and flags, and a few more. Each subcommand is
//! a variant of its module's `Command` enum and returns a serializable result, which is printed as tables unless
//! `--json` is given.
mod brokers;
mod controllers;
mod doctor;
mod drain;
mod error;
mod flags;
mod groups;
mod input;
mod messages;
mod offsets;
mod options;
mod output;
mod render;
mod streams;
mod targets;
mod tier;
mod top;
mod topics;
mod users;

pub use doctor::{Check, CheckFile};
pub use options::NAMESRV_DEFAULT;

use crate::secure;
use clap::{ArgMatches, Args, Command, FromArgMatches, Subcommand};
use error::{Error, Result};
use options::CommonOptions;
use output::Output;
use std::ffi::OsString;

/// The families of subcommands, in the order of `--help`.
#[derive(Subcommand)]
enum Family {
    #[command(flatten)]
    Streams(streams::Command),
    #[command(flatten)]
    Doctor(doctor::Command),
    #[command(flatten)]
    Topics(topics::Command),
    #[command(flatten)]
    Groups(groups::Command),
    #[command(flatten)]
    Offsets(offsets::Command),
    #[command(flatten)]
    Messages(messages::Command),
    #[command(flatten)]
    Brokers(brokers::Command),
    #[command(flatten)]
    Tier(tier::Command),
    #[command(flatten)]
    Controllers(controllers::Command),
    #[command(flatten)]
    Users(users::Command),
}

/// The parsed command-line arguments after `uringmq admin`.
#[derive(Debug)]
pub struct AdminLine(ArgMatches);

impl Args for AdminLine {
    fn augment_args(command: Command) -> Command {
        let command = Family::augment_subcommands(command).mut_subcommands(|sub| {
            if Family::has_subcommand(sub.get_name()) { sub.mut_args(flags::with_conventions) } else { sub }
        });
        CommonOptions::augment_args(secure::AdminArgs::augment_args(command))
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
    let has_it = std::env::args_os().any(|word| word == "electMaster" || word == "cleanBrokerMetadata");
    std::env::args_os().map(|word| if has_it && word == "-bn" { "--brokerName".into() } else { word }).collect()
}

/// Runs the subcommand and returns the exit status.
pub fn main(AdminLine(line): AdminLine, check_file: CheckFile) -> i32 {
    let name = line.subcommand_name().expect("a subcommand is required");
    if !Family::has_subcommand(name) {
        return secure::main(typed(&line));
    }
    match run(&typed(&line), &typed(&line), check_file) {
        Ok(()) | Err(Error::OutputClosed) => 0,
        Err(error) => {
            eprintln!("uringmq admin {name}: {}", render::visible(&error.to_string()));
            1
        }
    }
}

fn typed<T: FromArgMatches>(line: &ArgMatches) -> T {
    T::from_arg_matches(line).expect("clap has checked the command line")
}

fn run(family: &Family, options: &CommonOptions, check_file: CheckFile) -> Result<()> {
    let cluster = &options.client()?;
    let out = &Output { cluster, is_json: options.json };
    let result = match family {
        Family::Streams(command) => command.run(cluster, out),
        Family::Doctor(command) => command.run(cluster, out, check_file),
        Family::Topics(command) => command.run(cluster, out),
        Family::Groups(command) => command.run(cluster, out),
        Family::Offsets(command) => command.run(cluster, out),
        Family::Messages(command) => command.run(cluster, out),
        Family::Brokers(command) => command.run(cluster, out),
        Family::Tier(command) => command.run(cluster, out),
        Family::Controllers(command) => command.run(cluster, out),
        Family::Users(command) => command.run(cluster, out),
    };
    out.print_warnings();
    result
}
