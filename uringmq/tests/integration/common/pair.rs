//! A master, its slave and a NameServer, each in its own process. Ports stay the same across restarts, as in a real
//! cluster.
use super::server::{Process, test_dir};
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::path::PathBuf;
use uringmq_kit::{Client, free_port, until};

/// A server process that keeps its address across restarts.
pub(crate) struct Node {
    process: Process,
    conf: String,
    pub addr: SocketAddr,
}

impl Node {
    /// Creates the node's directory without starting the process.
    pub(crate) fn new(server: &'static str, dir: PathBuf, conf: String, port: u16) -> Self {
        std::fs::create_dir_all(&dir).expect("a directory for the node");
        Node { process: Process::new(server, dir), conf, addr: SocketAddr::from(([127, 0, 0, 1], port)) }
    }

    /// A stopped server on a free loopback port. Later lines of a configuration override earlier ones.
    pub(crate) fn on_free_port(server: &'static str, dir: PathBuf, settings: &str) -> Self {
        let port = free_port();
        Node::new(server, dir, format!("bindAddress=127.0.0.1\nlistenPort={port}\n{settings}\n"), port)
    }

    /// A stopped broker with two shards and segments of 1 MiB.
    pub(crate) fn broker(dir: PathBuf, settings: &str) -> Self {
        let settings = format!(
            "brokerIP1=127.0.0.1\nbrokerIP2=127.0.0.1\nstorePathRootDir={}\nmappedFileSizeCommitLog=1048576\n\
             maxHashSlotNum=10000\nmaxIndexNum=40000\nwarmAheadBytes=0\nshards=2\nregisterNameServerPeriod=10000\n\
             syncFlushTimeout=60000\n{settings}",
            dir.join("store").display()
        );
        Node::on_free_port("broker", dir, &settings)
    }

    /// The stopped controller number `own` of the group `c`, whose members have these ports.
    pub(crate) fn controller(dir: PathBuf, own: usize, ports: &[u16], settings: &str) -> Self {
        let peers = Vec::from_iter(ports.iter().enumerate().map(|(n, port)| format!("n{n}-127.0.0.1:{port}")));
        let conf = format!(
            "bindAddress=127.0.0.1\ncontrollerDLegerGroup=c\ncontrollerDLegerPeers={}\ncontrollerDLegerSelfId=n{own}\n\
             controllerStorePath={}\n{settings}\n",
            peers.join(";"),
            dir.join("store").display()
        );
        Node::new("controller", dir, conf, ports[own])
    }

    pub(crate) fn started(mut self) -> Self {
        self.start();
        self
    }

    pub(crate) fn start(&mut self) {
        self.process.start(&self.conf).unwrap_or_else(|why| panic!("{why}"));
    }

    /// Starts the process without waiting until it is ready, which may never happen.
    pub(crate) fn launch(&mut self) {
        self.process.launch(&self.conf);
    }

    /// Stops the server, which must succeed, and starts it again.
    pub(crate) fn restart(&mut self) {
        self.stop_or_kill(true);
        self.start();
    }

    /// Like `restart`, with a change of the configuration as by [`Self::set`].
    pub(crate) fn restart_with(&mut self, before: &str, after: &str) {
        self.set(before, after);
        self.restart();
    }

    pub(crate) fn kill_and_start(&mut self) {
        self.kill();
        self.start();
    }

    /// Kills the slave of a [`Pair`] if it runs, and starts it as a master. Returns a new client.
    pub(crate) fn promote(&mut self) -> Client {
        self.set("brokerRole=SLAVE\nbrokerId=1", "brokerRole=ASYNC_MASTER");
        self.kill_and_start();
        self.client()
    }

    /// Replaces `before` with `after` in the configuration. The change takes effect at the next start.
    pub(crate) fn set(&mut self, before: &str, after: &str) {
        assert!(self.conf.contains(before), "{before} is not in {}", self.conf);
        self.conf = self.conf.replace(before, after);
    }

    pub(crate) fn client(&self) -> Client {
        Client::connect(self.addr)
    }

    /// Creates a topic, and returns the client that did so.
    pub(crate) fn client_with_topic(&self, topic: &str, queues: i32) -> Client {
        let mut client = self.client();
        client.create_topic(topic, queues);
        client
    }
}

impl Deref for Node {
    type Target = Process;
    fn deref(&self) -> &Process {
        &self.process
    }
}

impl DerefMut for Node {
    fn deref_mut(&mut self) -> &mut Process {
        &mut self.process
    }
}

pub(crate) struct Pair {
    pub master: Node,
    pub slave: Node,
    pub namesrv: Node,
    dir: PathBuf,
}

impl Pair {
    /// Configures all three servers and starts only the NameServer. `both` holds settings for both brokers, and
    /// `of_master` for the master only.
    pub(crate) fn new(name: &str, both: &str, of_master: &str) -> Self {
        let dir = test_dir(name);
        let namesrv = Node::on_free_port("namesrv", dir.join("namesrv"), "").started();
        let both = format!("namesrvAddr={}\nbrokerName=pair\n{both}", namesrv.addr);
        let broker = |name: &str, own: &str| Node::broker(dir.join(name), &format!("{both}\n{own}"));
        let master = broker("master", of_master);
        let slave = broker("slave", "brokerRole=SLAVE\nbrokerId=1\nslaveReadEnable=true");
        Pair { master, slave, namesrv, dir }
    }

    /// Like `new`, but also starts the master.
    pub(crate) fn start_master(name: &str, both: &str, of_master: &str) -> Self {
        let mut pair = Pair::new(name, both, of_master);
        pair.master.start();
        pair
    }

    /// Like `new`, but also starts the master and then the slave.
    pub(crate) fn start(name: &str, both: &str, of_master: &str) -> Self {
        let mut pair = Pair::start_master(name, both, of_master);
        pair.slave.start();
        pair
    }
}

impl Drop for Pair {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.master.kill();
            self.slave.kill();
            let _ = std::fs::remove_dir_all(&self.dir); // the next run removes any leftovers
        }
    }
}
/// Master settings under which each send waits for the slave, with a timeout long enough for it to connect and catch
/// up.
pub(crate) const WAITING: &str = "brokerRole=SYNC_MASTER\ninSyncReplicas=2\nslaveTimeout=60000";

pub(crate) fn start_slave(pair: &mut Pair) {
    pair.slave.start();
    let lines = ["installed the master's snapshot", "polling the master's tables"];
    until("the slave's first state", || lines.into_iter().find(|line| pair.slave.log().contains(line)));
}
