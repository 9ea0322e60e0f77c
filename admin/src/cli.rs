//! `uringmq admin`: mqadmin's most used subcommands under their names and flags, and a few more. Each is a row of its family's table, and
//! returns JSON, which `output` prints as tables unless `--json` is given.
mod brokers;
mod controllers;
mod doctor;
mod flags;
mod groups;
mod messages;
mod output;
mod streams;
mod topics;
mod users;

pub use doctor::{Check, CheckFile};

use crate::cluster::{Cluster, Outcome};
use crate::secure;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use flags::{Flag, Given};
use serde_json::Value;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;
use uringmq_security::config::TlsMode;
use uringmq_security::signature::Credentials;
use uringmq_security::{SecurityConfig, Transport};

/// Where the commands look without `-n`, and so where `standalone` puts its NameServer.
pub const NAMESRV_DEFAULT: &str = "127.0.0.1:9876";

struct Subcommand {
    name: &'static str,
    about: &'static str,
    flags: &'static [Flag],
    /// Returns null if it has printed its result itself.
    run: fn(&Cluster, &Given<'_>) -> Outcome<Value>,
}

fn subcommands() -> impl Iterator<Item = &'static Subcommand> {
    [streams::ALL, doctor::ALL, topics::ALL, groups::ALL, messages::ALL, brokers::ALL, controllers::ALL, users::ALL]
        .into_iter()
        .flatten()
}

/// What follows `uringmq admin`.
#[derive(Debug)]
pub struct AdminLine(ArgMatches);

impl Args for AdminLine {
    fn augment_args(command: Command) -> Command {
        let common = |long: &'static str, value: &'static str, help: &'static str| {
            let arg = Arg::new(long).long(long).help(help).global(true).help_heading("Common options");
            if value.is_empty() { arg.action(ArgAction::SetTrue) } else { arg.value_name(value) }
        };
        let own =
            subcommands().map(|sub| Command::new(sub.name).about(sub.about).args(sub.flags.iter().map(Flag::to_arg)));
        secure::AdminArgs::augment_args(command.subcommands(own))
            .about("Inspect and manage a running cluster, UringMQ's or Apache's")
            .args([
                common("namesrvAddr", "HOST:PORT;…", "The NameServers [default: $NAMESRV_ADDR, or 127.0.0.1:9876]")
                    .short('n'),
                common("json", "", "Print JSON; a stream has one object a line"),
                common(
                    "credentials",
                    "FILE",
                    "Sign with its accessKey and secretKey [default: $ROCKETMQ_HOME/conf/tools.yml]",
                ),
                common("tls", "", "Connect by TLS; without --tls-ca, take any certificate"),
                common("tls-ca", "FILE", "Connect by TLS, and verify the servers with this authority"),
                common("tls-cert", "FILE", "Connect by TLS, and show this certificate").requires("tls-key"),
                common("tls-key", "FILE", "Its key").requires("tls-cert"),
                common("timeout", "SECONDS", "How long to wait for each response [default: 10]"),
            ])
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

/// The program's arguments, with mqadmin's one short flag of two letters spelt out.
pub fn arguments() -> Vec<OsString> {
    let has_it = std::env::args_os().any(|word| word == "electMaster" || word == "cleanBrokerMetadata");
    std::env::args_os().map(|word| if has_it && word == "-bn" { "--brokerName".into() } else { word }).collect()
}

/// The exit status.
pub fn main(AdminLine(line): AdminLine, check_file: CheckFile) -> i32 {
    let (name, matches) = line.subcommand().expect("a subcommand is required");
    let Some(sub) = subcommands().find(|sub| sub.name == name) else {
        return secure::main(secure::AdminArgs::from_arg_matches(&line).expect("clap has checked it"));
    };
    let given = Given { matches, check_file };
    let outcome = connect(&given).and_then(|cluster| {
        let result = (sub.run)(&cluster, &given);
        output::problems(&cluster);
        result.and_then(|value| if value.is_null() { Ok(()) } else { output::print(&value, given.on("json")) })
    });
    match outcome {
        Ok(()) => 0,
        Err(failure) if failure.text == output::CLOSED => 0,
        Err(failure) => {
            eprintln!("uringmq admin {name}: {}", output::visible(&failure.text));
            1
        }
    }
}

fn connect(given: &Given<'_>) -> Outcome<Cluster> {
    let path = |flag| given.get(flag).map(PathBuf::from);
    let credentials = match path("credentials") {
        Some(file) => Some(Credentials::read(&file)?),
        // Apache ships this file without keys.
        None => std::env::var_os("ROCKETMQ_HOME")
            .and_then(|home| Credentials::read(&Path::new(&home).join("conf/tools.yml")).ok()),
    };
    let mut transport = Default::default();
    if given.on("tls") || path("tls-ca").or(path("tls-cert")).is_some() {
        let mut tls = SecurityConfig::default();
        (tls.mode, tls.outgoing, tls.tls_file) = (TlsMode::Disabled, true, PathBuf::new());
        [tls.trusted_for_servers, tls.client_chain, tls.client_key] =
            ["tls-ca", "tls-cert", "tls-key"].map(|flag| path(flag).unwrap_or_default());
        transport = Transport::open(&tls)?;
    }
    let variable = std::env::var("NAMESRV_ADDR").ok().filter(|text| !text.trim().is_empty());
    let cluster = Cluster::new(
        given.get("namesrvAddr").or(variable.as_deref()).unwrap_or(NAMESRV_DEFAULT),
        transport,
        credentials,
    );
    if let Some(seconds) = given.within("timeout", 1..=86_400)? {
        cluster.timeout.set(Duration::from_secs(seconds as u64));
    }
    Ok(cluster)
}
