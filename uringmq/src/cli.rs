//! The command line. It accepts the flags of Apache's mqnamesrv and mqbroker in any order, plus UringMQ's own.
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Args, CommandFactory, Parser, Subcommand};
use std::ffi::OsString;
use std::path::PathBuf;
use uringmq_cli::node_host;

/// The commit comes from `build.rs`.
pub(crate) const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (commit ", env!("URINGMQ_COMMIT"), ")");

/// A message broker that speaks RocketMQ's protocol and writes with direct I/O through io_uring
#[derive(Parser, Debug)]
#[command(name = "uringmq", version = VERSION)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub what: Command,
}

impl Cli {
    /// Also accepts a subcommand of `admin` without that word, or in other case, if the line has no other meaning.
    pub(crate) fn parse_as_meant(mut words: Vec<OsString>) -> Result<Cli, clap::Error> {
        let error = match Cli::try_parse_from(&words) {
            Err(error) if error.kind() == ErrorKind::InvalidSubcommand => error,
            parsed => return parsed,
        };
        let Some(ContextValue::String(typed)) = error.get(ContextKind::InvalidSubcommand) else { return Err(error) };
        let top = Cli::command();
        let mut names =
            top.find_subcommand("admin").expect("declared below").get_subcommands().map(clap::Command::get_name);
        let meant = names.find(|name| name.eq_ignore_ascii_case(&typed.replace(['-', '_'], "")));
        let Some(meant) = meant else { return Err(error) };
        // The first word is the program's name.
        let Some(at) = (1..words.len()).find(|at| words[*at] == typed.as_str()) else { return Err(error) };
        words[at] = meant.into();
        if at == 1 {
            words.insert(1, "admin".into());
        } else if words[1] != "admin" {
            return Err(error);
        }
        Cli::try_parse_from(words)
    }
}

/// The exit status for a line that cannot be parsed. The servers exit like Apache's, and for `bench` the tools' status
/// means that a run was cut short.
pub(crate) fn status_of_misuse(words: &[OsString]) -> i32 {
    let first = words.get(1).and_then(|word| word.to_str());
    match first {
        Some("standalone" | "node" | "namesrv" | "controller" | "broker" | "bench") => uringmq_cli::FAILED,
        _ => uringmq_cli::MISUSED,
    }
}

#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Run a NameServer and a broker in one process; without a configuration file, data is stored in ./uringmq-data
    Standalone(StandaloneArgs),
    /// Run one host of a cluster with automatic failover: a NameServer, a controller, a broker, gRPC and the console
    Node(NodeArgs),
    /// Run a NameServer
    Namesrv(NamesrvArgs),
    /// Run a controller, which elects the masters of broker groups
    Controller(ControllerArgs),
    /// Run a broker
    Broker(BrokerArgs),
    Bench(Box<uringmq_bench::BenchArgs>),
    Store(Box<uringmq_admin::store::StoreArgs>),
    Admin(uringmq_cli::AdminLine),
    /// Print the completion script for a shell
    Completions {
        shell: clap_complete::Shell,
    },
    /// Print the manual page, or write one for each subcommand
    Man {
        /// Write the pages into this directory
        #[arg(long)]
        dir: Option<PathBuf>,
    },
}

#[derive(Args, Debug)]
pub(crate) struct StandaloneArgs {
    /// Broker properties file; the NameServer listens on the first address in its namesrvAddr
    #[arg(short, long = "configFile", value_name = "FILE")]
    pub config_file: Option<PathBuf>,
    /// Print every key with its value, its state and the source of the value, and exit
    #[arg(short, long = "printConfigItem")]
    pub print: bool,
    /// The NameServer's port [default: 9876]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    pub namesrv_port: Option<u16>,
    /// The broker's port; the broker also uses this port + 1 and this port - 2 [default: 10911]
    #[arg(long, value_name = "PORT")]
    pub broker_port: Option<u16>,
    /// The port of the console and the metrics [default: 5557]
    #[arg(long, value_name = "PORT")]
    pub console_port: Option<u16>,
    /// The port for gRPC clients [default: 8081]
    #[arg(long, value_name = "PORT")]
    pub grpc_port: Option<u16>,
}

#[derive(Args, Debug)]
pub(crate) struct NodeArgs {
    /// The names or IP addresses of the hosts that found the group, three or more, spelled alike on each of them
    #[arg(long, required = true, value_name = "HOST,HOST,HOST", value_delimiter = ',', value_parser = node_host)]
    pub peers: Vec<String>,
    /// This host, as it is written in --peers; any other host waits for `uringmq admin addNode`
    #[arg(long, value_name = "HOST", value_parser = node_host)]
    pub address: String,
    /// The directory for all data; on one host of a new group, it may be the store of `standalone`
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// A copy of the directory that `uringmq admin secure` wrote
    #[arg(long, value_name = "DIR")]
    pub security: Option<PathBuf>,
    /// Serve on a network without authentication and TLS; with --security, offer both without requiring them yet
    #[arg(long)]
    pub insecure: bool,
    /// Make the new group a part of the cluster of these nodes
    #[arg(long, value_name = "HOST", value_delimiter = ',', value_parser = node_host)]
    pub join: Vec<String>,
    /// The group's brokerName [default: that of an existing store, else broker-a; with --join, one made from --peers]
    #[arg(long, value_name = "NAME")]
    pub group: Option<String>,
    /// Properties file for all three servers; run-time updates are written back to it [default: DIR/node.conf]
    #[arg(short, long = "configFile", value_name = "FILE")]
    pub config_file: Option<PathBuf>,
    /// Print every key of the broker with its value, its state and the source of the value, and exit
    #[arg(short, long = "printConfigItem")]
    pub print: bool,
}

#[derive(Args, Debug)]
pub(crate) struct NamesrvArgs {
    /// Properties file
    #[arg(short, long = "configFile", value_name = "FILE")]
    pub config_file: Option<PathBuf>,
    /// Print every key with its value, its state and the source of the value, and exit
    #[arg(short, long = "printConfigItem")]
    pub print: bool,
    /// Accepted for compatibility and ignored
    #[arg(short, long = "namesrvAddr", value_name = "ADDR", hide = true)]
    pub namesrv_addr: Option<String>,
}

#[derive(Args, Debug)]
pub(crate) struct ControllerArgs {
    /// Properties file; run-time updates are written back to it
    #[arg(short, long = "configFile", value_name = "FILE")]
    pub config_file: Option<PathBuf>,
    /// Print every key with its value, its state and the source of the value, and exit
    #[arg(short, long = "printConfigItem")]
    pub print: bool,
}

#[derive(Args, Debug)]
pub(crate) struct BrokerArgs {
    /// Properties file; run-time updates are written back to it
    #[arg(short, long = "configFile", value_name = "FILE")]
    pub config_file: Option<PathBuf>,
    /// NameServer addresses; overrides namesrvAddr in the configuration file
    #[arg(short, long = "namesrvAddr", value_name = "HOST:PORT;HOST:PORT")]
    pub namesrv_addr: Option<String>,
    /// Print every key with its value, its state and the source of the value, and exit
    #[arg(short, long = "printConfigItem")]
    pub print: bool,
    /// Print the important keys of the effective configuration and exit
    #[arg(short = 'm', long = "printImportantConfig")]
    pub important: bool,
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;
    use std::path::Path;

    #[test]
    fn the_flags_do_not_contradict_each_other() {
        Cli::command().debug_assert();
    }

    #[test]
    fn flags_of_mqbroker_in_any_order() {
        for line in [
            "-c f -n a:1;b:2 -p",
            "-p -n a:1;b:2 -c f",
            "-n a:1;b:2 -p -c f",
            "--namesrvAddr a:1;b:2 --configFile f -p",
        ] {
            let words = ["uringmq", "broker"].into_iter().chain(line.split(' '));
            let Command::Broker(args) = Cli::try_parse_from(words).unwrap().what else { panic!("{line}") };
            assert_eq!(args.config_file.as_deref(), Some(Path::new("f")));
            assert_eq!(args.namesrv_addr.as_deref(), Some("a:1;b:2"));
            assert!(args.print && !args.important);
        }
    }

    #[test]
    fn flags_of_mqcontroller() {
        let parse =
            |line: &str| Cli::try_parse_from(["uringmq", "controller"].into_iter().chain(line.split_whitespace()));
        assert!(parse("-p -c f").is_ok());
        assert!(parse("").is_ok());
        assert!(parse("-n a:1").is_err());
    }

    #[test]
    fn flags_of_mqnamesrv() {
        let parse = |line: &str| Cli::try_parse_from(["uringmq", "namesrv"].into_iter().chain(line.split_whitespace()));
        assert!(parse("-n a:1 -c f -p").is_ok());
        assert!(parse("").is_ok());
        assert!(parse("-m").is_err());
        assert!(Cli::try_parse_from(["uringmq", "standalone", "-x"]).is_err());
    }
}
