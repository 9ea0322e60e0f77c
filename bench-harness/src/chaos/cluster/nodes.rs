//! The cluster's nodes: three brokers of one group, three controllers and two NameServers. Each is a process in its own namespace.
use super::disk::Disk;
use super::net::Net;
use crate::Clock;
use crate::support::error::BenchError;
use crate::support::process::{Server, shown};
use nix::sys::signal::Signal;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fmt, fs};

pub(super) const GROUP_NAME: &str = "chaos";
pub(super) const BROKERS: usize = 3;
const CONTROLLERS: usize = 3;
/// Addresses for controllers. Replacements use them in turn, so that at times none of the brokers' `controllerAddr` is a member.
const CONTROLLER_PLACES: usize = 2 * CONTROLLERS;
const NAMESRVS: usize = 2;
const BROKER_PORT: u16 = 10911;
/// A broker's main port and its fast one.
pub(super) const CLIENT_PORTS: [u16; 2] = [BROKER_PORT, BROKER_PORT - 2];
const CONTROLLER_PORT: u16 = 9877;
const NAMESRV_PORT: u16 = 9876;
pub(super) const SEGMENT_BYTES: u64 = 16 << 20;
const STOP_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Broker,
    Controller,
    Namesrv,
}

impl Role {
    /// Its subcommand of the binary.
    fn word(self) -> &'static str {
        match self {
            Role::Broker => "broker",
            Role::Controller => "controller",
            Role::Namesrv => "namesrv",
        }
    }

    fn port(self) -> u16 {
        match self {
            Role::Broker => BROKER_PORT,
            Role::Controller => CONTROLLER_PORT,
            Role::Namesrv => NAMESRV_PORT,
        }
    }
}

/// One of a role, from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct NodeId {
    pub(super) role: Role,
    pub(super) index: usize,
}

impl NodeId {
    /// Last byte of its address.
    pub(super) fn host(self) -> u8 {
        let base = match self.role {
            Role::Broker => 11,
            Role::Controller => 21,
            Role::Namesrv => 31,
        };
        base + self.index as u8
    }

    pub(super) fn broker(index: usize) -> NodeId {
        NodeId { role: Role::Broker, index }
    }

    /// The place of the controller whose id is `n{number}`.
    pub(super) fn controller(number: usize) -> NodeId {
        NodeId { role: Role::Controller, index: number % CONTROLLER_PLACES }
    }

    /// With the places of controllers that are no members.
    pub(super) fn all(role: Role) -> impl Iterator<Item = NodeId> {
        let count = match role {
            Role::Broker => BROKERS,
            Role::Controller => CONTROLLER_PLACES,
            Role::Namesrv => NAMESRVS,
        };
        (0..count).map(move |index| NodeId { role, index })
    }

    /// Those that a run starts with.
    pub(super) fn founders() -> Vec<NodeId> {
        let founds = |id: &NodeId| id.role != Role::Controller || id.index < CONTROLLERS;
        NodeId::everybody().into_iter().filter(founds).collect()
    }

    pub(super) fn everybody() -> Vec<NodeId> {
        [Role::Controller, Role::Namesrv, Role::Broker].into_iter().flat_map(NodeId::all).collect()
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.role.word(), self.index)
    }
}

/// What is the same for all nodes.
pub(super) struct Setting {
    pub(super) bin: PathBuf,
    /// What each broker runs until it is upgraded.
    pub(super) old_bins: [Option<PathBuf>; BROKERS],
    pub(super) dir: PathBuf,
    /// Lines of every broker's configuration, behind the harness's own.
    pub(super) more: String,
    /// Lines of every node's configuration.
    pub(super) common: String,
    /// Each node has a clock of its own.
    pub(super) clocks: bool,
}

struct Node {
    id: NodeId,
    server: Option<Server>,
}

/// All nodes of a run. Their processes end with it.
pub(super) struct Nodes {
    nodes: Vec<Node>,
    setting: Setting,
    /// The numbers in the ids of the controllers that are members.
    pub(super) members: Range<usize>,
    pub(super) net: Net,
    /// Of the brokers, where a fault of the disk is among the faults.
    pub(super) disks: Vec<Disk>,
    /// Of all nodes, where steps of the clock are among the faults.
    pub(super) clocks: Vec<(NodeId, Clock)>,
}

impl Nodes {
    /// Writes the configurations; starts nothing.
    pub(super) fn new(setting: Setting, net: Net, disks: Vec<Disk>) -> Result<Nodes, BenchError> {
        let nodes = NodeId::everybody().into_iter().map(|id| Node { id, server: None }).collect();
        let mut nodes = Nodes { nodes, setting, members: 0..CONTROLLERS, net, disks, clocks: Vec::new() };
        for node in &nodes.nodes {
            let dir = nodes.dir(node.id);
            fs::create_dir_all(&dir).map_err(BenchError::io(dir.display().to_string()))?;
            if NodeId::founders().contains(&node.id) {
                nodes.configure(node.id)?;
            }
            if nodes.setting.clocks {
                let clock = Clock::make(&dir.with_extension("clock"));
                nodes.clocks.push((node.id, clock.map_err(BenchError::io(format!("the clock of {}", node.id)))?));
            }
        }
        Ok(nodes)
    }

    /// Writes a node's configuration. It lists the present controllers, and is not updated when they change.
    pub(super) fn configure(&self, id: NodeId) -> Result<(), BenchError> {
        self.configure_with(id, "")
    }

    /// Writes a node's configuration with `lines` at its end.
    pub(super) fn configure_with(&self, id: NodeId, lines: &str) -> Result<(), BenchError> {
        let path = self.conf(id);
        fs::write(&path, format!("{}{}{lines}", self.setting.common, self.configuration(id)))
            .map_err(BenchError::io(path.display().to_string()))
    }

    /// As in `controllerDLegerPeers`.
    pub(super) fn peer(&self, number: usize) -> String {
        format!("n{number}-{}", self.at(NodeId::controller(number)))
    }

    /// The node that has the part of a founder now.
    pub(super) fn successor(&self, founder: NodeId) -> NodeId {
        match founder.role {
            Role::Controller => NodeId::controller(self.members.start + founder.index),
            _ => founder,
        }
    }

    pub(super) fn bin(&self) -> &Path {
        &self.setting.bin
    }

    pub(super) fn dir(&self, id: NodeId) -> PathBuf {
        node_dir(&self.setting.dir, id)
    }

    fn conf(&self, id: NodeId) -> PathBuf {
        self.setting.dir.join(format!("{}-{}.conf", id.role.word(), id.index))
    }

    pub(super) fn store(&self, broker: usize) -> PathBuf {
        self.dir(NodeId::broker(broker)).join("store")
    }

    pub(super) fn at(&self, id: NodeId) -> SocketAddr {
        self.net.at(id.host(), id.role.port())
    }

    fn list(&self, role: Role, joined: &str) -> String {
        let founders = NodeId::founders().into_iter().filter(|id| id.role == role);
        let addresses: Vec<String> = founders.map(|id| self.at(self.successor(id)).to_string()).collect();
        addresses.join(joined)
    }

    fn configuration(&self, id: NodeId) -> String {
        let (address, dir) = (self.net.address(id.host()), self.dir(id));
        match id.role {
            Role::Namesrv => format!("listenPort={NAMESRV_PORT}\n"),
            Role::Controller => {
                let peers: Vec<String> = self.members.clone().map(|number| self.peer(number)).collect();
                let own = self.members.clone().find(|number| NodeId::controller(*number) == id);
                format!(
                    "controllerDLegerGroup=chaos\ncontrollerDLegerPeers={}\ncontrollerDLegerSelfId=n{}\ncontrollerStorePath={}\n",
                    peers.join(";"),
                    own.expect("only members are configured"),
                    dir.join("store").display()
                )
            }
            Role::Broker => format!(
                "enableControllerMode=true\ncontrollerAddr={}\nnamesrvAddr={}\nbrokerName={GROUP_NAME}\nbrokerIP1={address}\n\
                 brokerIP2={address}\nlistenPort={BROKER_PORT}\nstorePathRootDir={}\nmappedFileSizeCommitLog={SEGMENT_BYTES}\n\
                 maxHashSlotNum=10000\nmaxIndexNum=40000\nwarmAheadBytes=0\nslaveReadEnable=true\ncleanFileForciblyEnable=false\n{}\n",
                self.list(Role::Controller, ";"),
                self.list(Role::Namesrv, ";"),
                dir.join("store").display(),
                self.setting.more
            ),
        }
    }

    fn node(&mut self, id: NodeId) -> &mut Node {
        self.nodes.iter_mut().find(|node| node.id == id).expect("every node is in the list")
    }

    /// Starts it, if it does not run. Its output goes to the end of its log.
    pub(super) fn start(&mut self, id: NodeId) -> Result<(), BenchError> {
        if self.is_running(id) {
            return Ok(());
        }
        let log = self.setting.dir.join(format!("{}-{}.log", id.role.word(), id.index));
        let through = self.clocks.iter().filter(|(of, _)| *of == id).flat_map(|(_, clock)| clock.through());
        let through: Vec<String> = through.map(|word| shown(Path::new(&word))).collect();
        let old_bin = self.setting.old_bins.get(id.index).filter(|_| id.role == Role::Broker).and_then(Option::as_ref);
        let command = format!(
            "ip netns exec {} {} {} {} -c {} >>{} 2>&1",
            self.net.space(id.host()),
            through.join(" "),
            shown(old_bin.unwrap_or(&self.setting.bin)),
            id.role.word(),
            shown(&self.conf(id)),
            shown(&log)
        );
        let server = Server::start(&command)?;
        if id.role == Role::Broker
            && let Some(disk) = self.disks.get(id.index)
        {
            disk.admit(server.pid())?;
        }
        self.node(id).server = Some(server);
        Ok(())
    }

    pub(super) fn is_running(&self, id: NodeId) -> bool {
        let node = self.nodes.iter().find(|node| node.id == id);
        node.and_then(|node| node.server.as_ref()).is_some_and(|server| !server.has_ended())
    }

    /// Nodes that ended though nobody ended them.
    pub(super) fn fallen(&self) -> Vec<NodeId> {
        let ended = |node: &&Node| node.server.as_ref().is_some_and(Server::has_ended);
        self.nodes.iter().filter(ended).map(|node| node.id).collect()
    }

    /// SIGKILL; it is gone when this returns.
    pub(super) fn kill(&mut self, id: NodeId) {
        self.node(id).server = None;
    }

    /// No node has the time to react to the death of another.
    pub(super) fn kill_together(&mut self, ids: &[NodeId]) {
        ids.iter().for_each(|id| self.signal(*id, Signal::SIGKILL));
        ids.iter().for_each(|id| self.kill(*id));
    }

    /// SIGTERM to all at once; they are gone when this returns.
    pub(super) fn stop(&mut self, ids: &[NodeId]) -> Result<(), BenchError> {
        ids.iter().for_each(|id| self.signal(*id, Signal::SIGTERM));
        for id in ids {
            if self.node(*id).server.take().is_some_and(|server| !server.wait(STOP_MAX)) {
                return Err(BenchError::Wrong(format!("{id} did not stop within {STOP_MAX:?} of SIGTERM")));
            }
        }
        Ok(())
    }

    /// The nodes that run between faults.
    pub(super) fn current(&self) -> Vec<NodeId> {
        NodeId::founders().into_iter().map(|id| self.successor(id)).collect()
    }

    /// Starts those that were stopped or killed, but none that has exited by itself.
    pub(super) fn start_stopped(&mut self) -> Result<(), BenchError> {
        let fallen = self.fallen();
        self.current().into_iter().filter(|id| !fallen.contains(id)).try_for_each(|id| self.start(id))
    }

    /// Takes effect at the broker's next start.
    pub(super) fn upgrade(&mut self, broker: NodeId) {
        self.setting.old_bins[broker.index] = None;
    }

    pub(super) fn signal(&mut self, id: NodeId, signal: Signal) {
        if let Some(server) = &self.node(id).server {
            server.signal(signal);
        }
    }
}

/// Where a node's files are.
pub(super) fn node_dir(dir: &Path, id: NodeId) -> PathBuf {
    dir.join(format!("{}-{}", id.role.word(), id.index))
}
