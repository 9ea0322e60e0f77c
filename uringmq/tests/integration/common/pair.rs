//! A master, its slave and a NameServer, each in its own process. Ports stay the same across restarts, as in a real
//! cluster.
use super::client::Client;
use super::server::{Process, free_port, test_dir};
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};

/// A server process that keeps its address across restarts.
pub struct Node {
    process: Process,
    conf: String,
    pub addr: SocketAddr,
}

impl Node {
    /// Creates the node's directory without starting the process.
    pub fn new(server: &'static str, dir: PathBuf, conf: String, port: u16) -> Self {
        std::fs::create_dir_all(&dir).expect("a directory for the node");
        Node { process: Process::new(server, dir), conf, addr: SocketAddr::from(([127, 0, 0, 1], port)) }
    }

    pub fn start(&mut self) {
        self.process.start(&self.conf).unwrap_or_else(|why| panic!("{why}"));
    }

    /// Starts the process without waiting until it is ready, which may never happen.
    pub fn launch(&mut self) {
        self.process.launch(&self.conf);
    }

    /// Replaces `before` with `after` in the configuration. The change takes effect at the next start.
    pub fn set(&mut self, before: &str, after: &str) {
        assert!(self.conf.contains(before), "{before} is not in {}", self.conf);
        self.conf = self.conf.replace(before, after);
    }

    pub fn client(&self) -> Client {
        Client::connect(self.addr)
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

pub struct Pair {
    pub master: Node,
    pub slave: Node,
    pub namesrv: Node,
    dir: PathBuf,
}

impl Pair {
    /// Configures all three servers and starts only the NameServer. `both` holds settings for both brokers, and
    /// `of_master` for the master only.
    pub fn new(name: &str, both: &str, of_master: &str) -> Self {
        let dir = test_dir(name);
        let (namesrv, master, slave) = (free_port(), free_port(), free_port());
        let conf = |port: u16, store: &Path, more: &str| {
            format!(
                "brokerIP1=127.0.0.1\nbrokerIP2=127.0.0.1\nbindAddress=127.0.0.1\nlistenPort={port}\nnamesrvAddr=127.0.0.1:{namesrv}\n\
                 storePathRootDir={}\nbrokerName=pair\nmappedFileSizeCommitLog=1048576\nmaxHashSlotNum=10000\nmaxIndexNum=40000\n\
                 warmAheadBytes=0\nshards=2\nregisterNameServerPeriod=10000\n{both}\n{more}\n",
                store.display()
            )
        };
        let at = |name: &str| dir.join(name);
        let master_conf = conf(master, &at("master").join("store"), of_master);
        let slave_conf = conf(slave, &at("slave").join("store"), "brokerRole=SLAVE\nbrokerId=1\nslaveReadEnable=true");
        let mut pair = Pair {
            master: Node::new("broker", at("master"), master_conf, master),
            slave: Node::new("broker", at("slave"), slave_conf, slave),
            namesrv: Node::new(
                "namesrv",
                at("namesrv"),
                format!("listenPort={namesrv}\nbindAddress=127.0.0.1\n"),
                namesrv,
            ),
            dir,
        };
        pair.namesrv.start();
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
