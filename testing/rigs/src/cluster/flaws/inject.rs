//! Gives one node of the cluster rig its flaw: a wrong file, setting, address or disk. The node runs afterwards, unless
//! it has exited by itself.
//!
//! [`super::trial`] calls this, and then judges the node. If the node exits, its error must contain one of the *clues*
//! that the injection lists.
use super::Flaw;
use super::files::{self, Harm};
use super::second_group::{BROKER_HOST, SecondGroup};
use crate::cluster::history::{Event, History};
use crate::cluster::layout::BROKERS;
use crate::cluster::net::{HOST, succeed};
use crate::cluster::nodes::{CONTROLLERS, GROUP_NAME, NodeId, Nodes, Role, remove};
use crate::cluster::rng::SeededRng;
use crate::cluster::{elect, wait};
use nix::sys::signal::Signal;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use uringmq_bench::support::error::BenchError;
use uringmq_bench::support::peer::now_ms;

/// Time for several rounds of retention.
pub(super) const RETENTION_ACTS: Duration = Duration::from_millis(1500);
const STUTTER_RUNS: Duration = Duration::from_millis(300);
const STUTTER_PAUSE: Duration = Duration::from_millis(4700);
const STUTTERS_MAX: u32 = 9;

/// Lines that must cost the group nothing if one broker has them.
const WRONG_SETTINGS: &[(&str, &str)] = &[
    ("fileReservedTime", "0"),
    ("fileReservedTime", "72h"),
    ("commitLogBytesMax", "524288"),
    ("tieredStoreFileReservedTime", "0"),
    ("allAckInSyncStateSet", "false"),
    ("minInSyncReplicas", "4"),
    ("brokerName", "mistyped"),
    ("brokerClusterName", "Mistyped"),
    ("mappedFileSizeCommitLog", "1048576"),
    ("mappedFileSizeConsumeQueue", "409600"),
    ("maxHashSlotNum", "5000"),
    ("timerPrecisionMs", "500"),
    ("syncFromLastFile", "true"),
    ("shards", "3"),
];

/// The state of a node while its file is harmed.
#[derive(Clone, Copy, Debug, PartialEq)]
enum State {
    Stopped,
    Killed,
    Running,
}

pub(super) struct Injection {
    pub(super) flaw: Flaw,
    pub(super) target: NodeId,
    /// The flaw and its target, and the file or setting once that is drawn.
    pub(super) what: String,
    /// An error names the cause if it has one of these words.
    pub(super) clues: Vec<String>,
    master: NodeId,
    rng: SeededRng,
}

impl Injection {
    pub(super) fn choose(flaw: Flaw, nodes: &Nodes, master: NodeId, mut rng: SeededRng) -> Injection {
        let target = match flaw {
            Flaw::SwapAddress => master,
            _ if flaw.harms_a_file() && rng.below(8) == 0 => {
                nodes.successor(NodeId::controller(rng.below(CONTROLLERS as u64) as usize))
            }
            _ => NodeId::broker((master.index + rng.below(BROKERS as u64) as usize) % BROKERS),
        };
        let what = format!("{} of {target}{}", flaw.word(), if target == master { " (master)" } else { "" });
        Injection { flaw, target, what, clues: Vec::new(), master, rng }
    }

    pub(super) fn apply(&mut self, nodes: &mut Nodes, history: &History) -> Result<(), BenchError> {
        match self.flaw {
            Flaw::DamageFile => self.harm_file(nodes, history, Harm::Damage),
            Flaw::TruncateFile => self.harm_file(nodes, history, Harm::Truncate),
            Flaw::DeleteFile => self.harm_file(nodes, history, Harm::Delete),
            Flaw::RollBackFile => self.roll_back(nodes, history),
            Flaw::CloneStore => self.clone_store(nodes, history),
            Flaw::ChangeSetting => self.change_setting(nodes, history),
            Flaw::SwapAddress => self.swap_address(nodes, history),
            Flaw::NearlyFull => self.nearly_fill(nodes, history),
            Flaw::Stutter => self.stutter(nodes, history),
        }
    }

    fn describe(&mut self, history: &History, detail: &str) {
        self.what = format!("{}, {detail}", self.what);
        history.add(Event::Detail { at_ms: now_ms(), what: self.what.clone() });
    }

    fn other_than(&mut self, broker: NodeId) -> NodeId {
        NodeId::broker((broker.index + 1 + self.rng.below(BROKERS as u64 - 1) as usize) % BROKERS)
    }

    fn harm_file(&mut self, nodes: &mut Nodes, history: &History, harm: Harm<'_>) -> Result<(), BenchError> {
        // A slave reads its files again when it is elected. On other running nodes, damage could outlast this fault.
        let is_slave = self.target.role == Role::Broker && self.target != self.master;
        let state = match harm {
            Harm::Damage if is_slave => self.rng.pick(&[State::Stopped, State::Killed, State::Running]),
            _ => self.rng.pick(&[State::Stopped, State::Killed]),
        };
        match state {
            State::Stopped => nodes.stop(&[self.target])?,
            State::Killed => nodes.kill(self.target),
            State::Running => nodes.freeze(&[self.target]),
        }
        let store = nodes.dir(self.target).join("store");
        let harmed = files::harm_one(&store, harm, &mut self.rng);
        let (file, how) = harmed.map_err(BenchError::io(format!("harming a file of {}", store.display())))?;
        self.describe(history, &format!("{}, {} {how}", format!("{state:?}").to_lowercase(), file.display()));
        // A file whose name is a number is known by its first directory, and a backup or checksum by its table.
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        self.clues.push(name.trim_end_matches(".bak").trim_end_matches(".sum").to_owned());
        if name.starts_with(char::is_numeric) {
            self.clues.extend(file.iter().next().map(|dir| dir.to_string_lossy().into_owned()));
        }
        nodes.signal(self.target, Signal::SIGCONT);
        nodes.start_stopped()
    }

    /// The earlier version is from before an election: one that is held for this purpose, or during an earlier fault.
    fn roll_back(&mut self, nodes: &mut Nodes, history: &History) -> Result<(), BenchError> {
        let earlier = nodes.dir(self.target).with_extension("earlier");
        if self.rng.below(2) == 0 || !earlier.exists() {
            copy_store(nodes, self.target, &earlier)?;
            self.master = self.other_than(self.master);
            elect::member(nodes, self.master, wait::RECOVERY_TIMEOUT)?;
            self.what = format!("{} of {} after the election of {}", self.flaw.word(), self.target, self.master);
            wait::recovered(history)?;
        }
        self.harm_file(nodes, history, Harm::RollBack(&earlier))
    }

    fn clone_store(&mut self, nodes: &mut Nodes, history: &History) -> Result<(), BenchError> {
        let source = self.other_than(self.target);
        self.describe(history, &format!("from {source}"));
        self.clues = vec!["brokerIdentity".to_owned(), nodes.at(source).to_string()];
        nodes.stop(&[self.target])?;
        nodes.lose_shared_memory(self.target)?;
        wait::served(history)?;
        copy_store(nodes, source, &nodes.store(self.target.index))?;
        nodes.start(self.target)
    }

    fn change_setting(&mut self, nodes: &mut Nodes, history: &History) -> Result<(), BenchError> {
        let (key, value) = self.rng.pick(WRONG_SETTINGS);
        let restarts = self.rng.below(4) > 0 || self.target == self.master;
        self.describe(history, &format!("{key}={value}{}", if restarts { "" } else { " without a restart" }));
        self.clues = vec![key.to_owned()];
        nodes.configure_with(self.target, &format!("{key}={value}\n"))?;
        if restarts {
            nodes.stop(&[self.target])?;
        }
        nodes.start_stopped()
    }

    /// Only the slaves reach the master's address meanwhile, so they connect to it until its heartbeats have timed out.
    /// The former master then joins from the other address, and at last returns to its own.
    fn swap_address(&mut self, nodes: &mut Nodes, history: &History) -> Result<(), BenchError> {
        let name = self.rng.pick(&[GROUP_NAME, "second"]);
        let beyond = history.live().acknowledged_phy + 10 * nodes.setting().segment_bytes;
        let log_bytes = self.rng.pick(&[0, beyond, beyond]);
        self.describe(history, &format!("with a group named {name} and {log_bytes} bytes of log"));
        let second = SecondGroup::create(nodes, name, log_bytes)?;
        let host = self.target.host();
        let others = NodeId::all_nodes().into_iter().filter(|id| id.role != Role::Broker).map(NodeId::host);
        nodes.net.cut(&Vec::from_iter(others.chain([HOST]).flat_map(|other| [(host, other), (other, host)])))?;
        nodes.kill(self.target);
        let stranger = second.start_broker(nodes, host)?;
        let swapped = wait::served(history).and_then(|()| {
            nodes.relocate(self.target, BROKER_HOST)?;
            wait::require("the former master to join from its new address", || elect::is_member(nodes, self.target))?;
            nodes.stop(&[self.target])
        });
        if stranger.has_ended() {
            return Err(stranger.failure("the second group's broker has exited"));
        }
        drop(stranger);
        nodes.net.cut(&[])?;
        nodes.relocate(self.target, host)?;
        swapped
    }

    /// The group must serve while the disk is nearly full, even after a request to elect that broker.
    fn nearly_fill(&mut self, nodes: &Nodes, history: &History) -> Result<(), BenchError> {
        let percent = self.rng.pick(&[87, 92, 97]);
        self.describe(history, &format!("{percent} %"));
        let disk = nodes.disk(self.target).expect("the target of a disk fault has a disk");
        disk.fill_to(percent)?;
        wait::sleep(RETENTION_ACTS)?;
        elect::request(nodes, self.target);
        wait::sleep(RETENTION_ACTS)?;
        let served = wait::served(history);
        disk.empty();
        served
    }

    /// The broker stutters until the group serves during one of its pauses, other than the first.
    fn stutter(&self, nodes: &mut Nodes, history: &History) -> Result<(), BenchError> {
        for round in 0..STUTTERS_MAX {
            nodes.freeze(&[self.target]);
            let paused_ms = now_ms();
            let serves = wait::until(STUTTER_PAUSE, || round > 0 && history.live().served_by(paused_ms).is_some())?;
            nodes.signal(self.target, Signal::SIGCONT);
            if serves {
                return Ok(());
            }
            wait::sleep(STUTTER_RUNS)?;
        }
        Err(BenchError::Wrong(format!("the group still waited for it in pause {STUTTERS_MAX}")))
    }
}

/// Replaces `to` by the store of a node as a snapshot of its disk would have it.
pub(super) fn copy_store(nodes: &mut Nodes, of: NodeId, to: &Path) -> Result<(), BenchError> {
    let store = nodes.dir(of).join("store");
    let copy = || {
        remove(to)?;
        let mut command = Command::new("cp");
        command.arg("-a").arg(&store).arg(to);
        succeed(command, true)
    };
    nodes.freeze(&[of]);
    // The kernel may still complete a rename that the process has submitted.
    let copied = copy().or_else(|_| copy());
    nodes.signal(of, Signal::SIGCONT);
    copied
}
