//! The nodes of the cluster rig: three brokers of one group, three controllers and two NameServers. Each is a process
//! in its own namespace.
//!
//! With `--nodes`, each broker's process is `uringmq node`. It also has the controller and the NameServer of its index,
//! so these have an address but no process.
use super::disk::Disk;
use super::layout::{BROKERS, Layout};
use super::net::Net;
use super::site::{self, Site};
use super::starts::{Launch, Starts};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{Id, WaitPidFlag, waitid};
use nix::unistd::Pid;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fmt, fs, io};
use uringmq_bench::support::error::BenchError;
use uringmq_bench::support::process::{Server, shown};
use uringmq_bench::support::usage::descendants;
use uringmq_kit::Clock;

/// Lets other hosts reach a server without users.
pub(super) const OPEN: &str = "bindAddress=0.0.0.0\n";
pub(super) const GROUP_NAME: &str = "chaos";
pub(super) const CONTROLLERS: usize = 3;
/// Number of addresses reserved for controllers. Replacements rotate through them, so that at times no address in the
/// brokers' `controllerAddr` belongs to a member.
const CONTROLLER_SLOTS: usize = 2 * CONTROLLERS;
const NAMESRVS: usize = 2;
pub(super) const BROKER_PORT: u16 = 10911;
/// A broker's main port and its fast (VIP channel) port.
pub(super) const CLIENT_PORTS: [u16; 2] = [BROKER_PORT, BROKER_PORT - 2];
pub(super) const CONTROLLER_PORT: u16 = 9877;
pub(super) const NAMESRV_PORT: u16 = 9876;
/// The last address bytes of a second group's broker and controller.
pub(super) const SPARE_HOSTS: [u8; 2] = [41, 42];
pub(super) const SECOND_DIR: &str = "second-group";
const STOP_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Broker,
    Controller,
    Namesrv,
}

impl Role {
    /// The `uringmq` subcommand that runs this role.
    pub(super) fn word(self) -> &'static str {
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

/// Identifies a node by its role and its zero-based index within that role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct NodeId {
    pub(super) role: Role,
    pub(super) index: usize,
}

impl NodeId {
    /// The last byte of the node's IP address.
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

    /// The node on which the controller with id `n{number}` runs.
    pub(super) fn controller(number: usize) -> NodeId {
        NodeId { role: Role::Controller, index: number % CONTROLLER_SLOTS }
    }

    /// All nodes of a role, including the spare nodes reserved for replacement controllers.
    pub(super) fn all(role: Role) -> impl Iterator<Item = NodeId> {
        let count = match role {
            Role::Broker => BROKERS,
            Role::Controller => CONTROLLER_SLOTS,
            Role::Namesrv => NAMESRVS,
        };
        (0..count).map(move |index| NodeId { role, index })
    }

    /// The nodes that a run starts with.
    pub(super) fn initial_nodes() -> Vec<NodeId> {
        let is_initial = |id: &NodeId| id.role != Role::Controller || id.index < CONTROLLERS;
        NodeId::all_nodes().into_iter().filter(is_initial).collect()
    }

    pub(super) fn all_nodes() -> Vec<NodeId> {
        [Role::Controller, Role::Namesrv, Role::Broker].into_iter().flat_map(NodeId::all).collect()
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.role.word(), self.index)
    }
}

/// Cluster-wide settings for launching the nodes.
pub(super) struct Setting {
    pub(super) bin: PathBuf,
    pub(super) old: Option<OldRelease>,
    pub(super) dir: PathBuf,
    /// A directory on tmpfs, with a subdirectory for each node. It is removed at the end of the run.
    pub(super) shared_memory: PathBuf,
    pub(super) layout: Layout,
    pub(super) segment_bytes: u64,
    /// The log that an aged store gets before the run.
    pub(super) settled_bytes: u64,
    /// Lines appended to every broker's configuration, after the harness's defaults.
    pub(super) more: String,
    /// Lines of every controller's configuration.
    pub(super) of_controllers: &'static str,
    /// Lines of every node's configuration.
    pub(super) common: String,
    /// Whether each node gets its own adjustable clock.
    pub(super) clocks: bool,
    /// Set with `--nodes`.
    pub(super) site: Option<Site>,
}

/// The release that a run upgrades from.
pub(super) struct OldRelease {
    pub(super) bin: PathBuf,
    /// The nodes that are not upgraded yet.
    pub(super) nodes: Vec<NodeId>,
}

struct Node {
    id: NodeId,
    /// The last byte of its present address.
    host: u8,
    server: Option<Server>,
}

/// All nodes of a run. Their processes are killed on drop.
pub(super) struct Nodes {
    nodes: Vec<Node>,
    setting: Setting,
    /// The current controller members, whose ids are `n{number}` for each number in the range.
    pub(super) members: Range<usize>,
    /// The offset from which every broker must have the log.
    pub(super) log_start: u64,
    pub(super) net: Net,
    pub(super) starts: Starts,
    /// The disks that the selected faults need.
    disks: Vec<(NodeId, Disk)>,
    /// One clock per node; empty unless clock faults are selected.
    pub(super) clocks: Vec<(NodeId, Clock)>,
}

impl Nodes {
    /// Writes the configurations; starts nothing.
    pub(super) fn new(setting: Setting, net: Net, disks: Vec<(NodeId, Disk)>) -> Result<Nodes, BenchError> {
        let nodes = NodeId::all_nodes().into_iter().map(|id| Node { id, host: id.host(), server: None }).collect();
        let starts = Starts::new(setting.segment_bytes);
        let mut nodes =
            Nodes { nodes, setting, members: 0..CONTROLLERS, log_start: 0, net, starts, disks, clocks: Vec::new() };
        // Anyone can write to the parent, so a directory or link that exists is not used.
        let shared_memory = &nodes.setting.shared_memory;
        remove(shared_memory)?;
        fs::create_dir(shared_memory).map_err(BenchError::io(shared_memory.display().to_string()))?;
        for node in &nodes.nodes {
            nodes.lose_shared_memory(node.id)?;
            let dir = nodes.dir(node.id);
            fs::create_dir_all(&dir).map_err(BenchError::io(dir.display().to_string()))?;
            if nodes.current().contains(&node.id) {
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

    /// Formats a controller as an entry of `controllerDLegerPeers`.
    pub(super) fn peer(&self, number: usize) -> String {
        format!("n{number}-{}", self.at(NodeId::controller(number)))
    }

    /// Returns the node that currently stands in for an initial node. Replaced controllers move to another node, and
    /// with `--nodes` a broker stands for its whole host.
    pub(super) fn successor(&self, original: NodeId) -> NodeId {
        match original.role {
            _ if self.setting.site.is_some() => NodeId::broker(original.index),
            Role::Controller => NodeId::controller(self.members.start + original.index),
            _ => original,
        }
    }

    pub(super) fn setting(&self) -> &Setting {
        &self.setting
    }

    pub(super) fn site(&self) -> &Site {
        self.setting.site.as_ref().expect("the flags were checked for --nodes")
    }

    pub(super) fn disk(&self, id: NodeId) -> Option<&Disk> {
        self.disks.iter().find(|(of, _)| *of == id).map(|(_, disk)| disk)
    }

    /// Empties the directory of a stopped node's ring, as a restart of its machine would.
    pub(super) fn lose_shared_memory(&self, id: NodeId) -> Result<(), BenchError> {
        let dir = node_dir(&self.setting.shared_memory, id);
        remove(&dir)?;
        fs::create_dir(&dir).map_err(BenchError::io(dir.display().to_string()))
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
        self.net.at(self.host(id), id.role.port())
    }

    /// The address by which routes and controllers know a server.
    pub(super) fn advertised(&self, id: NodeId) -> String {
        match self.setting.site {
            Some(_) => format!("{}:{}", site::name(id.index), id.role.port()),
            None => self.at(id).to_string(),
        }
    }

    /// Every address at which a server of `role` may run.
    pub(super) fn addresses(&self, role: Role) -> Vec<SocketAddr> {
        match self.setting.site {
            Some(_) => (0..BROKERS).map(|index| self.at(NodeId { role, index })).collect(),
            None => NodeId::all(role).map(|id| self.at(id)).collect(),
        }
    }

    fn host(&self, id: NodeId) -> u8 {
        if self.setting.site.is_some() {
            return NodeId::broker(id.index).host();
        }
        self.nodes.iter().find(|node| node.id == id).expect("every node is in the list").host
    }

    /// Kills a node if it runs, and starts it at another address. The clients know only its first one.
    pub(super) fn relocate(&mut self, id: NodeId, host: u8) -> Result<(), BenchError> {
        self.kill(id);
        self.node(id).host = host;
        self.configure(id)?;
        self.start(id)
    }

    fn list(&self, role: Role, joined: &str) -> String {
        let initial_nodes = NodeId::initial_nodes().into_iter().filter(|id| id.role == role);
        let addresses: Vec<String> = initial_nodes.map(|id| self.at(self.successor(id)).to_string()).collect();
        addresses.join(joined)
    }

    fn configuration(&self, id: NodeId) -> String {
        let address = self.net.address(self.host(id));
        let dir = self.dir(id);
        let Setting { of_controllers, .. } = self.setting;
        match id.role {
            Role::Namesrv => format!("{OPEN}listenPort={NAMESRV_PORT}\n"),
            Role::Controller => {
                let peers: Vec<String> = self.members.clone().map(|number| self.peer(number)).collect();
                let own = self.members.clone().find(|number| NodeId::controller(*number) == id);
                format!(
                    "controllerDLegerGroup=chaos\ncontrollerDLegerPeers={}\ncontrollerDLegerSelfId=n{}\ncontrollerStorePath={}\n\
                     {OPEN}{of_controllers}",
                    peers.join(";"),
                    own.expect("only members are configured"),
                    dir.join("store").display()
                )
            }
            Role::Broker if self.setting.site.is_some() => self.broker_tuning(id),
            Role::Broker => format!(
                "enableControllerMode=true\ncontrollerAddr={}\nnamesrvAddr={}\nbrokerName={GROUP_NAME}\nbrokerIP1={address}\n\
                 brokerIP2={address}\nlistenPort={BROKER_PORT}\nstorePathRootDir={}\n{}{}",
                self.list(Role::Controller, ";"),
                self.list(Role::Namesrv, ";"),
                dir.join("store").display(),
                if self.setting.common.is_empty() { OPEN } else { "" },
                self.broker_tuning(id)
            ),
        }
    }

    /// The lines of a broker's configuration that `uringmq node` does not derive from its flags.
    fn broker_tuning(&self, id: NodeId) -> String {
        format!(
            "mappedFileSizeCommitLog={}\nmaxHashSlotNum=10000\nmaxIndexNum=40000\nwarmAheadBytes=0\nslaveReadEnable=true\n\
             cleanFileForciblyEnable=false\nasyncFlushRingDir={}\n{}\n{}\n",
            self.setting.segment_bytes,
            node_dir(&self.setting.shared_memory, id).display(),
            self.setting.more,
            self.setting.layout.0[id.index].join("\n")
        )
    }

    fn node(&mut self, id: NodeId) -> &mut Node {
        self.nodes.iter_mut().find(|node| node.id == id).expect("every node is in the list")
    }

    /// Starts a node unless it is running. Its output is appended to its log file.
    pub(super) fn start(&mut self, id: NodeId) -> Result<(), BenchError> {
        if self.is_running(id) {
            return Ok(());
        }
        let through = self.clocks.iter().filter(|(of, _)| *of == id).flat_map(|(_, clock)| clock.command_prefix());
        let through: Vec<String> = through.map(|word| shown(Path::new(&word))).collect();
        let old_bin = self.setting.old.as_ref().filter(|old| old.nodes.contains(&id)).map(|old| &old.bin);
        let bin = old_bin.unwrap_or(&self.setting.bin);
        let conf = self.conf(id);
        let spawn = || self.launch(self.host(id), &through.join(" "), bin, id.role, &conf);
        let server = if let Some(site) = &self.setting.site {
            // A node keeps its broker's ready lines to itself, so its starts cannot be measured.
            let store = shown(&self.store(id.index));
            let words = format!("node {} --group {GROUP_NAME} --dir {store}", site.node_flags(id.index));
            self.launch_command(self.host(id), &site.with_resolver(), bin, &words, &conf)?
        } else if id.role == Role::Broker {
            let (store, log) = (&self.store(id.index), &conf.with_extension("log"));
            self.starts.watch(Launch { broker: id.index, store, log }, spawn)?
        } else {
            spawn()?
        };
        if let Some(disk) = self.disk(id) {
            disk.admit(server.pid())?;
        }
        self.node(id).server = Some(server);
        Ok(())
    }

    /// Starts a process in the namespace of `host`, after the command prefix `through`. Its log is next to `conf`.
    pub(super) fn launch(
        &self,
        host: u8,
        through: &str,
        bin: &Path,
        role: Role,
        conf: &Path,
    ) -> Result<Server, BenchError> {
        self.launch_command(host, through, bin, role.word(), conf)
    }

    fn launch_command(
        &self,
        host: u8,
        through: &str,
        bin: &Path,
        words: &str,
        conf: &Path,
    ) -> Result<Server, BenchError> {
        let [bin, log, conf] = [bin, &conf.with_extension("log"), conf].map(shown);
        let space = self.net.space(host);
        Server::start(&format!("ip netns exec {space} {through} {bin} {words} -c {conf} >>{log} 2>&1"))
    }

    pub(super) fn is_running(&self, id: NodeId) -> bool {
        let node = self.nodes.iter().find(|node| node.id == id);
        node.and_then(|node| node.server.as_ref()).is_some_and(|server| !server.has_ended())
    }

    /// Returns the nodes that exited without being stopped or killed by the harness.
    pub(super) fn exited(&self) -> Vec<NodeId> {
        let ended = |node: &&Node| node.server.as_ref().is_some_and(Server::has_ended);
        self.nodes.iter().filter(ended).map(|node| node.id).collect()
    }

    /// Kills a node with SIGKILL and waits for it to exit.
    pub(super) fn kill(&mut self, id: NodeId) {
        self.node(id).server = None;
    }

    /// Kills the nodes at once, so that none has time to react to the death of another.
    pub(super) fn kill_together(&mut self, ids: &[NodeId]) {
        for id in ids {
            self.signal(*id, Signal::SIGKILL);
        }
        for id in ids {
            self.kill(*id);
        }
    }

    /// Sends SIGSTOP to all given nodes at once, and waits until none of their threads runs.
    pub(super) fn freeze(&mut self, ids: &[NodeId]) {
        for id in ids {
            self.signal(*id, Signal::SIGSTOP);
        }
        for id in ids {
            if let Some(server) = &self.node(*id).server {
                let flags = WaitPidFlag::WSTOPPED | WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT;
                let _ = waitid(Id::Pid(Pid::from_raw(server.pid() as i32)), flags); // It is a child, and not reaped.
            }
        }
    }

    /// Sends SIGTERM to all given nodes at once, and waits for them to exit.
    pub(super) fn stop(&mut self, ids: &[NodeId]) -> Result<(), BenchError> {
        for id in ids {
            self.signal(*id, Signal::SIGTERM);
        }
        for id in ids {
            if let Some(server) = self.node(*id).server.take() {
                server.await_shutdown(STOP_MAX).map_err(|e| BenchError::Wrong(format!("{id}: {e}")))?;
            }
        }
        Ok(())
    }

    /// The nodes that run between faults.
    pub(super) fn current(&self) -> Vec<NodeId> {
        if self.setting.site.is_some() {
            return NodeId::all(Role::Broker).collect();
        }
        NodeId::initial_nodes().into_iter().map(|id| self.successor(id)).collect()
    }

    /// Starts the nodes that were stopped or killed, but not those that exited unexpectedly.
    pub(super) fn start_stopped(&mut self) -> Result<(), BenchError> {
        let exited = self.exited();
        self.current().into_iter().filter(|id| !exited.contains(id)).try_for_each(|id| self.start(id))
    }

    /// Makes the node run the new binary from its next start.
    pub(super) fn upgrade(&mut self, id: NodeId) {
        if let Some(old) = &mut self.setting.old {
            old.nodes.retain(|node| *node != id);
        }
    }

    pub(super) fn signal(&mut self, id: NodeId, signal: Signal) {
        let Some(server) = &self.node(id).server else { return };
        server.signal(signal);
        // A node or a broker passes a stop on to its child, but cannot pass on a pause.
        if matches!(signal, Signal::SIGSTOP | Signal::SIGCONT) {
            for child in descendants(server.pid()) {
                let _ = kill(Pid::from_raw(child as i32), signal); // It may have exited already.
            }
        }
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        self.nodes.clear();
        let _ = remove(&self.setting.shared_memory); // The next run with this prefix tries again.
    }
}

/// Removes a file or a directory, if it exists.
pub(super) fn remove(path: &Path) -> Result<(), BenchError> {
    match if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) } {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(BenchError::io(path.display().to_string())),
    }
}

/// Returns a node's data directory.
pub(super) fn node_dir(dir: &Path, id: NodeId) -> PathBuf {
    dir.join(format!("{}-{}", id.role.word(), id.index))
}
