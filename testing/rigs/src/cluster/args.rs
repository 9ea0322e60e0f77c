//! The flags of the cluster rig.
use super::flaws::Flaw;
use super::host_faults::{HostKind, PORTS, Victim};
use super::nemesis::Kind;
use super::nodes::Role;
use super::operation::Workload;
use crate::model::ops::SHARDS;
use clap::builder::PossibleValue;
use clap::{Args, ValueEnum};
use std::path::PathBuf;
use std::sync::LazyLock;
use uringmq_config::typed::Unit;

#[derive(Args, Debug, Clone)]
pub(crate) struct ClusterArgs {
    /// Binary that the nodes run; defaults to the uringmq beside this program
    #[arg(long, value_name = "PATH")]
    pub(super) bin: Option<PathBuf>,
    /// Run three secured `uringmq node` processes that find each other by DNS, instead of separate servers; 15 s
    /// without an acknowledged send are then a violation
    #[arg(long)]
    pub(super) nodes: bool,
    /// Start the nodes from this binary, of release 0.1.2 or later, and upgrade them one at a time under load before
    /// the other faults
    #[arg(long, value_name = "PATH")]
    pub(super) upgrade_from: Option<PathBuf>,
    /// Directory for configurations, stores, logs and the history; data from an earlier run is removed
    #[arg(long, value_name = "DIR")]
    pub(super) dir: PathBuf,
    /// Seconds during which faults are injected; without --failovers, each of --nemesis is injected at least once
    #[arg(long, default_value_t = 60, value_parser = Unit::SECONDS.within(0..=u64::MAX))]
    pub(super) seconds: u64,
    /// Run until this many failovers have occurred, with all faults aimed at the master (--seconds is then the time
    /// limit)
    #[arg(long)]
    pub(super) failovers: Option<u32>,
    /// Run until this many faults were injected, however long that takes
    #[arg(long, conflicts_with = "failovers")]
    pub(super) faults: Option<usize>,
    /// Kinds of faults, injected repeatedly in this order; with --nodes, the default is
    /// port,resolver,port,silent-host,port,resolver-failover
    #[arg(long, value_enum, value_delimiter = ',', default_value = "kill,pause,partition,one-way,slow")]
    #[arg(default_value_if("nodes", "true", "port,resolver,port,silent-host,port,resolver-failover"))]
    pub(super) nemesis: Vec<Nemesis>,
    /// The ports that port and port-sweep close
    #[arg(long, requires = "nodes", value_delimiter = ',', value_parser = port, default_values_t = PORTS.to_vec())]
    pub(super) ports: Vec<u16>,
    /// The hosts that port, port-sweep, resolver and silent-host hit [default: master,slave,leader for port-sweep,
    /// master,leading-master for silent-host, and otherwise all]
    #[arg(long, requires = "nodes", value_enum, value_delimiter = ',')]
    pub(super) victims: Vec<Victim>,
    /// Random seed for the faults, the shards, the tier and the acknowledgement mode; printed in the output. Those
    /// from 2000000000 on also draw aged stores, light queues and replicateState, and those from 4000000000 on a log
    /// that turns over too
    #[arg(long)]
    pub(super) seed: Option<u64>,
    /// Numbers of shards, from which the seed draws one for each broker
    #[arg(long, value_delimiter = ',', value_parser = clap::value_parser!(u32).range(1..=1024))]
    #[arg(default_values_t = SHARDS.to_vec())]
    pub(super) shards: Vec<u32>,
    /// Set allAckInSyncStateSet=false; lost messages are counted but are not violations. Implies --messages-only
    #[arg(long = "async")]
    pub(super) asynchronous: bool,
    /// Check only plain messages and their consumers, without ACL
    #[arg(long)]
    pub(super) messages_only: bool,
    /// Milliseconds between two steps of each client that exercises other state
    #[arg(long, default_value_t = 50, value_parser = Unit::MILLISECONDS.within(1u64..=500))]
    pub(super) state_pause_ms: u64,
    /// Extra line for every broker's configuration; it replaces what the seed draws for that key
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub(super) set: Vec<String>,
    /// Producers; each sends one message at a time
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(super) producers: u32,
    /// Milliseconds between two sends of a producer
    #[arg(long, default_value_t = 10, value_parser = Unit::MILLISECONDS.within(0..=u64::MAX))]
    pub(super) pause_ms: u64,
    /// Queues of the topic, each with a consumer
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=64))]
    pub(super) queues: u32,
    /// Largest body in bytes
    #[arg(long, default_value_t = 512, value_parser = Unit::BYTES.within(12u32..=65536))]
    pub(super) size: u32,
    /// Seconds of commits, before the last one, that a consumer may have to repeat after a failover
    #[arg(long, default_value_t = 15, value_parser = Unit::SECONDS.within(0..=u32::MAX))]
    pub(super) window_secs: u32,
    /// Name prefix for namespaces, links and cgroups; concurrent runs need different prefixes and subnets
    #[arg(long, default_value = "uq", value_parser = prefix)]
    pub(super) prefix: String,
    /// Subnet of the nodes: the first three octets of a /24
    #[arg(long, default_value = "10.231.77", value_parser = subnet)]
    pub(super) subnet: Subnet,
    /// Size of each node's disk in MiB, if disk faults or power cuts are selected; an aged store gets room for its past
    /// too
    #[arg(long, default_value_t = 1024, value_parser = Unit::MIB.within(256..=u32::MAX))]
    pub(super) disk_mib: u32,
    /// Whether the brokers have `replicateState=false`.
    #[arg(skip)]
    pub(super) lacks_state_log: bool,
    /// The brokers' `commitLogBytesMax`, if their log turns over.
    #[arg(skip)]
    pub(super) log_bytes_max: Option<u64>,
}

/// A value of `--nemesis`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Nemesis {
    /// A fault that the rig ends.
    Passing(Kind),
    /// A fault from which the node must heal.
    Flaw(Flaw),
    /// A fault of a host's network, which needs `--nodes`.
    Host(HostKind),
}

impl Nemesis {
    pub(super) fn word(self) -> &'static str {
        match self {
            Nemesis::Passing(kind) => kind.word(),
            Nemesis::Flaw(flaw) => flaw.word(),
            Nemesis::Host(kind) => kind.word(),
        }
    }
}

impl ValueEnum for Nemesis {
    fn value_variants<'a>() -> &'a [Nemesis] {
        static ALL: LazyLock<Vec<Nemesis>> = LazyLock::new(|| {
            let passing = Kind::value_variants().iter().copied().map(Nemesis::Passing);
            let flaws = Flaw::value_variants().iter().copied().map(Nemesis::Flaw);
            passing.chain(flaws).chain(HostKind::value_variants().iter().copied().map(Nemesis::Host)).collect()
        });
        &ALL
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        match self {
            Nemesis::Passing(kind) => kind.to_possible_value(),
            Nemesis::Flaw(flaw) => flaw.to_possible_value(),
            Nemesis::Host(kind) => kind.to_possible_value(),
        }
    }
}

impl ClusterArgs {
    /// Refuses faults that do not fit the servers that run.
    pub(super) fn check(&self) -> Result<(), String> {
        for nemesis in &self.nemesis {
            let fits = match nemesis {
                Nemesis::Passing(kind) => !self.nodes || kind.suits_nodes(),
                Nemesis::Flaw(_) => !self.nodes,
                Nemesis::Host(_) => self.nodes,
            };
            if !fits {
                let remedy = if self.nodes { "needs separate servers: remove --nodes" } else { "needs --nodes" };
                return Err(format!("--nemesis {} {remedy}", nemesis.word()));
            }
        }
        Ok(())
    }

    pub(super) fn has(&self, kind: Kind) -> bool {
        self.nemesis.contains(&Nemesis::Passing(kind))
    }

    pub(super) fn has_flaws(&self) -> bool {
        self.nemesis.iter().any(|nemesis| matches!(nemesis, Nemesis::Flaw(_)))
    }

    pub(super) fn needs_disk(&self, role: Role) -> bool {
        self.nemesis.iter().any(|nemesis| match nemesis {
            Nemesis::Passing(kind) => kind.needs_disk(role),
            Nemesis::Flaw(flaw) => *flaw == Flaw::NearlyFull && role == Role::Broker,
            Nemesis::Host(_) => false,
        })
    }

    pub(super) fn workloads(&self) -> Vec<Workload> {
        if self.messages_only || self.asynchronous {
            return Vec::new();
        }
        let mut all = Workload::UNTIMED.to_vec();
        if !self.has(Kind::Clock) {
            all.extend(Workload::TIMED);
            // A broker rightly stores a resend if the first record is damaged or has expired.
            all.extend((!self.has_flaws() && self.log_bytes_max.is_none()).then_some(Workload::Resends));
        }
        if self.log_bytes_max.is_some() {
            all.push(Workload::Backlog);
            // Without a state log, a failover may undo a purge.
            all.extend((!self.lacks_state_log).then_some(Workload::Purges));
        }
        if self.lacks_state_log {
            // These clients follow the messages of new topics, which are unreadable once a failover has undone those.
            all.retain(|workload| !matches!(workload, Workload::Topics | Workload::NewTopicTimers));
        }
        all
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Subnet(pub(super) [u8; 3]);

fn subnet(text: &str) -> Result<Subnet, String> {
    let parts: Option<Vec<u8>> = text.split('.').map(|part| part.parse().ok()).collect();
    let parts = parts.and_then(|parts| <[u8; 3]>::try_from(parts).ok());
    parts.map(Subnet).ok_or_else(|| "expected three octets, such as 10.231.77".to_owned())
}

fn port(text: &str) -> Result<u16, String> {
    let port = text.parse().ok().filter(|port| PORTS.contains(port));
    port.ok_or_else(|| format!("expected a port of a node: one of {PORTS:?}"))
}

fn prefix(text: &str) -> Result<String, String> {
    let good = (1..=8).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_lowercase());
    if good { Ok(text.to_owned()) } else { Err("expected one to eight lowercase letters".to_owned()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{Command, FromArgMatches};

    fn checked(flags: &str) -> Result<ClusterArgs, String> {
        let words = ["cluster", "--dir", "d"].into_iter().chain(flags.split_whitespace());
        let matches = ClusterArgs::augment_args(Command::new("cluster")).try_get_matches_from(words);
        let args = ClusterArgs::from_arg_matches(&matches.map_err(|error| error.to_string())?).unwrap();
        args.check().map(|()| args)
    }

    #[test]
    fn the_default_faults_follow_the_servers() {
        assert_eq!(checked("").unwrap().nemesis[0], Nemesis::Passing(Kind::Kill));
        assert_eq!(checked("--nodes").unwrap().nemesis[0], Nemesis::Host(HostKind::Port));
    }

    #[test]
    fn flags_that_do_not_fit_the_servers_are_refused() {
        checked("--nodes --nemesis kill,port-sweep --ports 9877 --victims slave").unwrap();
        for (flags, words) in [
            ("--nemesis kill,port", "port needs --nodes"),
            ("--nodes --nemesis kill-all", "kill-all needs separate servers"),
            ("--nodes --nemesis stutter", "stutter needs separate servers"),
            ("--nodes --ports 80", "a port of a node"),
            ("--victims slave", "--nodes"),
        ] {
            assert!(checked(flags).unwrap_err().contains(words), "{flags}");
        }
    }
}
