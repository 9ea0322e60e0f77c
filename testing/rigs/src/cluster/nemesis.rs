//! Chooses the faults of the cluster rig from the seed: the kind, the target node and the duration.
use super::disk::Disk;
use super::history::{History, Impact};
use super::layout::BROKERS;
use super::net::{Cut, HOST};
use super::nodes::{CLIENT_PORTS, CONTROLLERS, NodeId, Nodes, Role};
use super::restart::{self, Loss};
use super::rng::SeededRng;
use super::{clocks, elect, power, replace, upgrade, wait};
use clap::ValueEnum;
use nix::sys::signal::Signal;
use std::fmt;
use std::time::Duration;
use uringmq_bench::support::error::BenchError;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Kind {
    /// SIGKILL, then a restart once a new master is serving
    Kill,
    /// SIGSTOP for some seconds
    Pause,
    /// Traffic between a node and others is dropped in both directions
    Partition,
    /// A node's outgoing or incoming traffic is dropped
    OneWay,
    /// A node's link is slow
    Slow,
    /// A broker's disk is full
    DiskFull,
    /// A broker's writes are slow
    SlowDisk,
    /// All clocks are stepped, some forward and some back, then in the opposite direction, and are not reset
    Clock,
    /// The oldest controller, running or killed, is replaced by a new one at another address
    ReplaceController,
    /// A broker is killed and loses its store; an empty one takes its place under a new id
    ReplaceBroker,
    /// An operator elects a slave, as with electMaster
    Elect,
    /// A slave that is behind or empty is elected the moment it is in sync
    ElectJoiner,
    /// SIGTERM, then a restart once a new master is serving
    Stop,
    /// The brokers are stopped and started one at a time
    RollingRestart,
    /// SIGTERM to all nodes at once
    StopAll,
    /// SIGKILL to all nodes at once
    KillAll,
    /// One broker or all are killed; one returns first, without the end of its log
    ShortLog,
    /// Like short-log, but the broker returns without its log, or with nothing but its id
    EmptyLog,
    /// The master's client ports are blocked while its HA port works; then it is killed
    BlockPort,
    /// A broker or controller loses power, and with it what it has not synced
    PowerCut,
    /// All nodes lose power at once; the run then uses SYNC_FLUSH
    PowerCutAll,
    /// The upgrade that `--upgrade-from` begins with
    #[value(skip)]
    RollingUpgrade,
}

impl Kind {
    pub(super) fn word(self) -> &'static str {
        match self {
            Kind::Kill => "kill",
            Kind::Pause => "pause",
            Kind::Partition => "partition",
            Kind::OneWay => "one-way",
            Kind::Slow => "slow",
            Kind::DiskFull => "disk-full",
            Kind::SlowDisk => "slow-disk",
            Kind::Clock => "clock",
            Kind::ReplaceController => "replace-controller",
            Kind::ReplaceBroker => "replace-broker",
            Kind::Elect => "elect",
            Kind::ElectJoiner => "elect-joiner",
            Kind::Stop => "stop",
            Kind::RollingRestart => "rolling-restart",
            Kind::StopAll => "stop-all",
            Kind::KillAll => "kill-all",
            Kind::ShortLog => "short-log",
            Kind::EmptyLog => "empty-log",
            Kind::BlockPort => "block-port",
            Kind::PowerCut => "power-cut",
            Kind::PowerCutAll => "power-cut-all",
            Kind::RollingUpgrade => "upgrade",
        }
    }

    pub(super) fn impact(self) -> Impact {
        match self {
            Kind::Elect
            | Kind::ElectJoiner
            | Kind::Stop
            | Kind::RollingRestart
            | Kind::RollingUpgrade
            | Kind::StopAll => Impact::Planned,
            _ => Impact::Crash,
        }
    }

    /// Whether the fault can hit a whole `uringmq node`, and leaves the other two sound.
    pub(super) fn suits_nodes(self) -> bool {
        matches!(
            self,
            Kind::Kill | Kind::Pause | Kind::OneWay | Kind::Slow | Kind::Elect | Kind::Stop | Kind::RollingRestart
        )
    }

    /// Whether the nodes of `role` need disks of their own. The NameServers of a run store nothing.
    pub(super) fn needs_disk(self, role: Role) -> bool {
        match self {
            Kind::DiskFull | Kind::SlowDisk => role == Role::Broker,
            Kind::PowerCut | Kind::PowerCutAll => role != Role::Namesrv,
            _ => false,
        }
    }
}

/// The peers from which a partition isolates a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum From {
    Everybody,
    /// All other servers. Clients can still reach the node.
    Nodes,
    Controllers,
    Brokers,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FaultAction {
    Kill,
    Pause,
    Cut { from: From, out: bool, into: bool },
    Slow { kbit: u32 },
    DiskFull,
    SlowDisk { bytes: u64 },
    Clock { seconds: i64 },
    ReplaceController { killed: bool },
    ReplaceBroker,
    Elect { slave: NodeId },
    ElectJoiner { slave: NodeId, is_empty: bool },
    Stop,
    Rolling,
    RollingUpgrade,
    StopAll,
    KillAll,
    PowerCut,
    PowerCutAll,
    Lose { loss: Loss, kills_all: bool },
    BlockPort { from: From },
}

/// A fault with its randomly chosen target, parameters and duration.
pub(super) struct Fault {
    pub(super) kind: Kind,
    what: FaultAction,
    pub(super) target: NodeId,
    /// Whether the fault should cause a failover, in which case the run waits for a new master.
    pub(super) of_master: bool,
    /// How long the fault lasts. With `of_master`, this is counted from the new master's first acknowledgement.
    pub(super) hold: Duration,
}

impl Fault {
    /// Chooses a fault of the given kind; `master` is the current master's index. With `masters_only`, the fault
    /// targets the master and forces a failover, where its kind allows that.
    pub(super) fn choose(rng: &mut SeededRng, kind: Kind, master: usize, masters_only: bool) -> Fault {
        let slave =
            |rng: &mut SeededRng| NodeId::broker((master + 1 + rng.below(BROKERS as u64 - 1) as usize) % BROKERS);
        let target = match rng.below(10) {
            _ if kind == Kind::ReplaceController => NodeId::controller(0),
            any if matches!(kind, Kind::RollingRestart | Kind::RollingUpgrade | Kind::ShortLog | Kind::EmptyLog) => {
                NodeId::broker((master + any as usize) % BROKERS)
            }
            _ if masters_only || matches!(kind, Kind::Elect | Kind::ElectJoiner | Kind::BlockPort) => {
                NodeId::broker(master)
            }
            any @ (0..=2 | 9) if kind == Kind::PowerCut => NodeId::controller(any as usize % CONTROLLERS),
            0..=6 => NodeId::broker(master),
            7 | 8 => slave(rng),
            _ if kind.needs_disk(Role::Broker) || kind == Kind::ReplaceBroker => NodeId::broker(master),
            _ => {
                let others: Vec<NodeId> =
                    NodeId::initial_nodes().into_iter().filter(|id| id.role != Role::Broker).collect();
                rng.pick(&others)
            }
        };
        let long = masters_only || rng.below(2) == 0;
        let (what, fails_over) = match kind {
            Kind::Kill => (FaultAction::Kill, true),
            Kind::Pause => (FaultAction::Pause, long),
            Kind::Partition => {
                let shapes: &[From] = if masters_only {
                    &[From::Everybody, From::Nodes, From::Controllers]
                } else {
                    &[From::Everybody, From::Nodes, From::Controllers, From::Brokers]
                };
                let from = rng.pick(shapes);
                (FaultAction::Cut { from, out: true, into: true }, from != From::Brokers)
            }
            Kind::OneWay => {
                let out = rng.below(2) == 0;
                (FaultAction::Cut { from: rng.pick(&[From::Everybody, From::Nodes]), out, into: !out }, true)
            }
            Kind::Slow => (FaultAction::Slow { kbit: rng.pick(&[200, 1000, 4000]) }, false),
            Kind::DiskFull => (FaultAction::DiskFull, false),
            Kind::SlowDisk => (FaultAction::SlowDisk { bytes: rng.pick(&[64 << 10, 512 << 10]) }, false),
            // 30 s exceeds a heartbeat timeout, and an hour exceeds every timeout. The maximum is a day, so that the
            // steps in both directions together stay within `fileReservedTime`.
            Kind::Clock => (FaultAction::Clock { seconds: rng.pick(&[30, 3600, 86_400]) * rng.pick(&[1, -1]) }, false),
            Kind::ReplaceController => (FaultAction::ReplaceController { killed: rng.below(2) == 0 }, false),
            Kind::ReplaceBroker => (FaultAction::ReplaceBroker, true),
            Kind::Elect => (FaultAction::Elect { slave: slave(rng) }, true),
            Kind::ElectJoiner => (FaultAction::ElectJoiner { slave: slave(rng), is_empty: rng.below(2) == 0 }, true),
            Kind::Stop => (FaultAction::Stop, true),
            Kind::RollingRestart => (FaultAction::Rolling, false),
            Kind::RollingUpgrade => (FaultAction::RollingUpgrade, false),
            Kind::PowerCut => (FaultAction::PowerCut, true),
            Kind::PowerCutAll => (FaultAction::PowerCutAll, false),
            Kind::StopAll => (FaultAction::StopAll, false),
            Kind::KillAll => (FaultAction::KillAll, false),
            Kind::ShortLog | Kind::EmptyLog => {
                let loss = if kind == Kind::ShortLog { Loss::Tail } else { rng.pick(&[Loss::Log, Loss::Store]) };
                (FaultAction::Lose { loss, kills_all: target != NodeId::broker(master) || rng.below(2) == 0 }, false)
            }
            Kind::BlockPort => {
                (FaultAction::BlockPort { from: rng.pick(&[From::Brokers, From::Brokers, From::Everybody]) }, false)
            }
        };
        let of_master = fails_over && target == NodeId::broker(master);
        let hold = match (kind, of_master) {
            (Kind::Elect | Kind::ElectJoiner | Kind::RollingRestart | Kind::RollingUpgrade, _) => 0,
            (Kind::StopAll | Kind::KillAll | Kind::PowerCutAll, _) => 0,
            (Kind::ShortLog | Kind::EmptyLog | Kind::BlockPort, _) => 2000 + rng.below(2000),
            (Kind::Kill | Kind::PowerCut | Kind::Stop | Kind::ReplaceController | Kind::ReplaceBroker, _)
            | (_, true) => rng.below(3000),
            (Kind::Pause, _) => 2000 + rng.below(5000),
            (Kind::Clock, _) => 6000 + rng.below(2000), // Controllers and NameServers scan for dead brokers every 5 s.
            _ => 6000 + rng.below(14_000),
        };
        Fault { kind, what, target, of_master, hold: Duration::from_millis(hold) }
    }

    pub(super) fn begin(&self, nodes: &mut Nodes, history: &History) -> Result<(), BenchError> {
        match self.what {
            FaultAction::Kill | FaultAction::ReplaceBroker | FaultAction::ReplaceController { killed: true } => {
                nodes.kill(self.target)
            }
            FaultAction::ReplaceController { killed: false } => {}
            FaultAction::Pause => nodes.signal(self.target, Signal::SIGSTOP),
            FaultAction::Cut { .. } => nodes.net.cut(&self.cuts())?,
            FaultAction::Slow { kbit } => nodes.net.slow(self.target.host(), Some(kbit))?,
            FaultAction::DiskFull => self.disk(nodes).fill()?,
            FaultAction::SlowDisk { bytes } => self.disk(nodes).slow(Some(bytes))?,
            FaultAction::Clock { seconds } => clocks::step(nodes, self.target, seconds)?,
            FaultAction::Elect { slave } => elect::member(nodes, slave, wait::RECOVERY_TIMEOUT)?,
            FaultAction::ElectJoiner { slave, is_empty } => elect::joiner(nodes, history, slave, is_empty)?,
            FaultAction::Stop => nodes.stop(&[self.target])?,
            FaultAction::Rolling => restart::rolling(nodes, history, self.target.index)?,
            FaultAction::RollingUpgrade => upgrade::rolling(nodes, history, self.target)?,
            FaultAction::PowerCut => power::cut(nodes, &[self.target])?,
            FaultAction::PowerCutAll => power::cut(nodes, &nodes.current())?,
            FaultAction::StopAll => nodes.stop(&nodes.current())?,
            FaultAction::KillAll => nodes.kill_together(&nodes.current()),
            FaultAction::Lose { loss, kills_all } => restart::with_loss(nodes, history, self.target, loss, kills_all)?,
            FaultAction::BlockPort { from } => {
                nodes.net.block(self.target.host(), &CLIENT_PORTS, &self.others(from), true)?
            }
        }
        Ok(())
    }

    pub(super) fn heal(&self, nodes: &mut Nodes) -> Result<(), BenchError> {
        match self.what {
            FaultAction::Kill
            | FaultAction::Stop
            | FaultAction::StopAll
            | FaultAction::KillAll
            | FaultAction::PowerCut
            | FaultAction::PowerCutAll
            | FaultAction::Lose { .. } => nodes.start_stopped()?,
            FaultAction::Elect { .. }
            | FaultAction::ElectJoiner { .. }
            | FaultAction::Rolling
            | FaultAction::RollingUpgrade => {}
            FaultAction::BlockPort { from } => {
                nodes.kill(self.target);
                nodes.net.block(self.target.host(), &CLIENT_PORTS, &self.others(from), false)?;
                nodes.start(self.target)?;
            }
            FaultAction::Pause => nodes.signal(self.target, Signal::SIGCONT),
            FaultAction::Cut { .. } => nodes.net.cut(&[])?,
            FaultAction::Slow { .. } => nodes.net.slow(self.target.host(), None)?,
            FaultAction::DiskFull => self.disk(nodes).empty(),
            FaultAction::SlowDisk { .. } => self.disk(nodes).slow(None)?,
            FaultAction::Clock { seconds } => clocks::step(nodes, self.target, -seconds)?,
            FaultAction::ReplaceController { .. } => replace::oldest_controller(nodes)?,
            FaultAction::ReplaceBroker => replace::broker(nodes, self.target)?,
        }
        Ok(())
    }

    /// Whether a replica has to copy the whole log after [`Self::heal`].
    pub(super) fn leaves_empty_replica(&self) -> bool {
        matches!(self.what, FaultAction::ReplaceBroker | FaultAction::Lose { loss: Loss::Log | Loss::Store, .. })
    }

    fn disk<'a>(&self, nodes: &'a Nodes) -> &'a Disk {
        nodes.disk(self.target).expect("the target of a disk fault has a disk")
    }

    /// The hosts that the target is cut off from.
    fn others(&self, from: From) -> Vec<u8> {
        let node = self.target.host();
        let hosts = |ids: Vec<NodeId>| ids.into_iter().map(NodeId::host).filter(|host| *host != node).collect();
        match from {
            From::Everybody => [vec![HOST], hosts(NodeId::all_nodes())].concat(),
            From::Nodes => hosts(NodeId::all_nodes()),
            From::Controllers => hosts(NodeId::all(Role::Controller).collect()),
            From::Brokers => hosts(NodeId::all(Role::Broker).collect()),
        }
    }

    fn cuts(&self) -> Vec<Cut> {
        let FaultAction::Cut { from, out, into } = self.what else { return Vec::new() };
        let node = self.target.host();
        let both = self.others(from).into_iter().flat_map(|other| [(out, (node, other)), (into, (other, node))]);
        both.filter_map(|(cut, pair)| cut.then_some(pair)).collect()
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if matches!(self.what, FaultAction::StopAll | FaultAction::KillAll | FaultAction::PowerCutAll) {
            return f.write_str(self.kind.word());
        }
        write!(f, "{} of {}", self.kind.word(), self.target)?;
        match self.what {
            FaultAction::Cut { from, out, into } => {
                let from = format!("{from:?}").to_lowercase();
                let way = match (out, into) {
                    (true, false) => ", what it sends",
                    (false, true) => ", what is sent to it",
                    _ => "",
                };
                write!(f, " from {from}{way}")
            }
            FaultAction::Slow { kbit } => write!(f, ", {kbit} kbit/s"),
            FaultAction::SlowDisk { bytes } => write!(f, ", {} KiB/s", bytes >> 10),
            FaultAction::Clock { seconds } => write!(f, " and all others, {seconds:+} s"),
            FaultAction::ReplaceController { killed: true } => write!(f, ", killed first"),
            FaultAction::Elect { slave } | FaultAction::ElectJoiner { slave, is_empty: false } => {
                write!(f, "'s successor, {slave}")
            }
            FaultAction::ElectJoiner { slave, is_empty: true } => write!(f, "'s successor, an empty {slave}"),
            FaultAction::Rolling | FaultAction::RollingUpgrade => write!(f, " and then the others"),
            FaultAction::Lose { loss, kills_all } => {
                let loss = format!("{loss:?}").to_lowercase();
                write!(f, ", which loses its {loss}{}", if kills_all { ", with all brokers killed" } else { "" })
            }
            FaultAction::BlockPort { from } => write!(f, " for {}", format!("{from:?}").to_lowercase()),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_determines_the_faults_and_every_kind_occurs() {
        let texts = |seed: u64| -> Vec<String> {
            let mut rng = SeededRng(seed);
            let kinds = Kind::value_variants().iter().cycle().take(200);
            kinds.map(|kind| Fault::choose(&mut rng, *kind, 1, false).to_string()).collect()
        };
        assert_eq!(texts(5), texts(5));
        assert_ne!(texts(5), texts(6));
        for kind in Kind::value_variants() {
            assert!(texts(5).iter().any(|text| text.starts_with(kind.word())), "{kind:?}");
        }
    }

    #[test]
    fn cuts_are_one_way_or_both_and_never_of_a_node_from_itself() {
        let fault = |what| Fault {
            kind: Kind::Partition,
            what,
            target: NodeId::broker(0),
            of_master: true,
            hold: Duration::ZERO,
        };
        let both = fault(FaultAction::Cut { from: From::Brokers, out: true, into: true }).cuts();
        assert_eq!(both, [(11, 12), (12, 11), (11, 13), (13, 11)]);
        let out = fault(FaultAction::Cut { from: From::Controllers, out: true, into: false }).cuts();
        assert_eq!(out, [21, 22, 23, 24, 25, 26].map(|controller| (11, controller)));
        let all = fault(FaultAction::Cut { from: From::Everybody, out: false, into: true }).cuts();
        assert_eq!(all.len(), 11);
        assert!(all.contains(&(HOST, 11)) && !all.contains(&(11, 11)));
        assert!(!fault(FaultAction::Cut { from: From::Nodes, out: true, into: true }).cuts().contains(&(11, HOST)));
    }

    #[test]
    fn a_run_for_failovers_targets_only_the_master() {
        let mut rng = SeededRng(1);
        for kind in [Kind::Kill, Kind::Pause, Kind::Partition, Kind::OneWay].into_iter().cycle().take(100) {
            let fault = Fault::choose(&mut rng, kind, 2, true);
            assert!(fault.of_master && fault.target == NodeId::broker(2), "{fault}");
        }
    }
}
