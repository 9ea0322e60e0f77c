//! Starts, watches and stops three `uringmq node` processes, for `bench group` and `bench sweep`.
//!
//! Nodes use fixed ports, so each gets a loopback address of its own. With a delay, each broker advertises a second
//! address, at which relays listen. Other nodes then reach it through those, while the loads connect to it directly.
use super::relay::Relay;
use super::security::Security;
use crate::support::error::BenchError;
use crate::support::peer::{Caller, query};
use crate::support::process::{Server, check_interrupt, shown, unknown_key_warning};
use crate::support::scratch::Scratch;
use crate::support::usage::descendants;
use clap::ValueEnum;
use nix::sys::signal::Signal;
use std::cell::RefCell;
use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};
use uringmq_config::typed::{InputError, Unit};

const NODES: usize = 3;
const NAMESRV_PORT: u16 = 9876;
const BROKER_PORT: u16 = 10911;
const GRPC_PORT: u16 = 8081;
/// A broker's main, fast and replication ports.
const RELAYED_PORTS: [u16; 3] = [BROKER_PORT, 10909, 10912];
/// The keys that would move a node away from the addresses at which the loads and the relays expect it.
pub(crate) const ADDRESS_KEYS: [&str; 6] =
    ["bindAddress", "brokerIP1", "brokerIP2", "listenPort", "haListenPort", "grpcPort"];

/// With more, a load would soon run into the clients' timeouts.
const DELAY_MS_MAX: f64 = 200.0;
const POLL: Duration = Duration::from_millis(50);
const START_MAX: Duration = Duration::from_secs(120);
const STOP_MAX: Duration = Duration::from_secs(30);
/// How much longer than planned a load may take.
const OVERRUN_MAX: Duration = Duration::from_secs(600);

/// Parses `--delay`.
pub(crate) fn delay(text: &str) -> Result<Duration, InputError> {
    let ms = Unit::MILLISECONDS.fractional(text, &(0.0..=DELAY_MS_MAX))?;
    Ok(Duration::from_nanos((ms * 1e6).round() as u64))
}

/// Checks a line for the nodes' configuration.
pub(crate) fn setting(text: &str) -> Result<String, String> {
    let key = text.split_once('=').map_or("", |(key, _)| key.trim());
    if key.is_empty() || text.contains(['\n', '\r']) {
        return Err("not one line of the form KEY=VALUE".to_owned());
    }
    if ADDRESS_KEYS.contains(&key) || key.starts_with("storePath") {
        return Err(format!("{key} cannot be set: the benchmark chooses each node's addresses and directories"));
    }
    Ok(text.to_owned())
}

pub(crate) struct Setup<'a> {
    pub(crate) binary: &'a Path,
    /// The stores are in a new directory below this one.
    pub(crate) dir: &'a Path,
    /// Lines that [`setting`] has accepted.
    pub(crate) conf: &'a [String],
    /// The round-trip time to add between brokers.
    pub(crate) delay: Duration,
    pub(crate) security: Option<&'a Security>,
}

/// The node whose gRPC port the clients use.
#[derive(ValueEnum, Clone, Copy, Debug)]
pub(crate) enum Gateway {
    Master,
    Slave,
}

/// A running group. Dropping it stops the nodes and removes their stores.
pub(crate) struct Nodes {
    /// The first three bytes of all addresses.
    network: [u8; 3],
    servers: Vec<Server>,
    master: usize,
    pids: Vec<u32>,
    /// The first node's warnings about keys that it does not know.
    pub(crate) unknown_keys: RefCell<Vec<String>>,
    relays: Vec<Relay>,
    scratch: Scratch,
}

impl Nodes {
    /// Returns once all three nodes are in sync.
    pub(crate) fn start(setup: &Setup<'_>) -> Result<Nodes, BenchError> {
        let nodes = Nodes::launch(setup)?;
        if let Some(security) = setup.security {
            retry(&nodes.servers, || security.add_user(nodes.address(0, NAMESRV_PORT)))?;
        }
        nodes.with_master()
    }

    fn launch(setup: &Setup<'_>) -> Result<Nodes, BenchError> {
        let flags = setup.security.map_or_else(String::new, |security| format!("--security {}", shown(security.dir())));
        let mut nodes = Nodes {
            network: [127, fastrand::u8(1..255), fastrand::u8(..)],
            servers: Vec::new(),
            master: 0,
            pids: Vec::new(),
            unknown_keys: RefCell::default(),
            relays: Vec::new(),
            scratch: Scratch::within(setup.dir)?,
        };
        let peers = Vec::from_iter((0..NODES).map(|node| nodes.host(node).to_string())).join(",");
        for node in 0..NODES {
            let mut lines = setup.conf.to_vec();
            if !setup.delay.is_zero() {
                let relay_host = nodes.start_relays(node, setup.delay / 2)?;
                lines.extend([format!("brokerIP1={relay_host}"), format!("brokerIP2={relay_host}")]);
            }
            let dir = nodes.dir(node);
            let written = fs::create_dir(&dir).and_then(|()| fs::write(dir.join("node.conf"), lines.join("\n") + "\n"));
            written.map_err(BenchError::io(format!("writing to {}", dir.display())))?;
            let binary = shown(setup.binary);
            let place = format!("--address {} --dir {}", nodes.host(node), shown(&dir));
            nodes.servers.push(Server::start(&format!("{binary} node --peers {peers} {place} {flags}"))?);
        }
        for node in 0..NODES {
            retry(&nodes.servers, || nodes.check_ready(node))?;
        }
        Ok(nodes)
    }

    /// Returns the address at which the relays listen.
    fn start_relays(&mut self, node: usize, each_way: Duration) -> Result<Ipv4Addr, BenchError> {
        let relay_host = self.host(NODES + node);
        for port in RELAYED_PORTS {
            let target = self.address(node, port);
            let relay = TcpListener::bind((relay_host, port)).and_then(|front| Relay::start(front, target, each_way));
            self.relays.push(relay.map_err(BenchError::io(format!("starting a relay on {relay_host}:{port}")))?);
        }
        Ok(relay_host)
    }

    fn check_ready(&self, node: usize) -> Result<(), BenchError> {
        let server = &self.servers[node];
        for line in server.new_lines() {
            if line.contains("uringmq ready") {
                return Ok(());
            }
            // Only a warning, because one of several binaries may be older than the key.
            if let (0, Some(warning)) = (node, unknown_key_warning(&line)) {
                eprintln!("{line}");
                self.unknown_keys.borrow_mut().push(warning);
            }
        }
        Err(server.failure(&format!("not ready within {} s", START_MAX.as_secs())))
    }

    fn with_master(mut self) -> Result<Nodes, BenchError> {
        self.master =
            retry(&self.servers, || (1..NODES).fold(self.leads(0), |found, node| found.or_else(|_| self.leads(node))))?;
        for server in &self.servers {
            let broker_and_front = descendants(server.pid());
            if broker_and_front.is_empty() {
                return Err(server.failure("has no broker process"));
            }
            self.pids.push(server.pid());
            self.pids.extend(broker_and_front);
        }
        Ok(self)
    }

    /// Returns `node` if it is the master, and both slaves are in sync.
    fn leads(&self, node: usize) -> Result<usize, BenchError> {
        if query(self.address(node, BROKER_PORT), Caller::slaves_in_sync)? != NODES - 1 {
            return Err(self.servers[node].failure("is not the master of two slaves that are in sync"));
        }
        Ok(node)
    }

    /// Runs a load on a thread of its own, so that a signal or a node's exit ends the wait at once. Fails if the group
    /// has changed meanwhile, because the figures would not be those of three replicas.
    pub(crate) fn supervise<T: Send + 'static>(
        &self,
        planned: Duration,
        load: impl FnOnce() -> Result<T, BenchError> + Send + 'static,
    ) -> Result<T, BenchError> {
        let time_max = planned + OVERRUN_MAX;
        let begun = Instant::now();
        let (finish, finished) = flume::bounded(1);
        thread::spawn(move || _ = finish.send(load()));
        while begun.elapsed() < time_max {
            let received = finished.recv_timeout(POLL);
            check_running(&self.servers)?;
            match received {
                Ok(outcome) => return outcome.and_then(|value| self.leads(self.master).map(|_| value)),
                Err(flume::RecvTimeoutError::Timeout) => {}
                Err(flume::RecvTimeoutError::Disconnected) => {
                    return Err(BenchError::Executor("a load panicked".to_owned()));
                }
            }
        }
        Err(BenchError::Process(format!(
            "a load did not end within {} s; lower its --rate or --backlog",
            time_max.as_secs()
        )))
    }

    pub(crate) fn master(&self) -> SocketAddr {
        self.address(self.master, BROKER_PORT)
    }

    pub(crate) fn gateway(&self, which: Gateway) -> SocketAddr {
        match which {
            Gateway::Master => self.address(self.master, GRPC_PORT),
            Gateway::Slave => self.address((self.master + 1) % NODES, GRPC_PORT),
        }
    }

    /// The process ids of the nodes and of their brokers.
    pub(crate) fn pids(&self) -> &[u32] {
        &self.pids
    }

    fn host(&self, index: usize) -> Ipv4Addr {
        let [a, b, c] = self.network;
        Ipv4Addr::new(a, b, c, index as u8 + 1)
    }

    fn address(&self, node: usize, port: u16) -> SocketAddr {
        (self.host(node), port).into()
    }

    fn dir(&self, node: usize) -> PathBuf {
        self.scratch.path().join(format!("node-{node}"))
    }
}

/// Repeats `attempt` for up to `START_MAX`, and then returns its last error. Fails at once if a server exits.
pub(super) fn retry<T>(servers: &[Server], attempt: impl Fn() -> Result<T, BenchError>) -> Result<T, BenchError> {
    let deadline = Instant::now() + START_MAX;
    loop {
        check_running(servers)?;
        match attempt() {
            Err(_) if Instant::now() < deadline => thread::sleep(POLL),
            outcome => return outcome,
        }
    }
}

fn check_running(servers: &[Server]) -> Result<(), BenchError> {
    check_interrupt()?;
    match servers.iter().find(|server| server.has_ended()) {
        Some(server) => {
            thread::sleep(POLL); // Its last lines, which say why, may still be in the pipe.
            Err(server.failure("exited"))
        }
        None => Ok(()),
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        // A killed broker would leave its ring in shared memory, so the nodes first get a chance to stop by themselves.
        let deadline = Instant::now() + STOP_MAX;
        for server in &self.servers {
            server.signal(Signal::SIGTERM);
        }
        for server in self.servers.drain(..) {
            server.wait(deadline.saturating_duration_since(Instant::now()));
        }
        // A broker ends shortly after its killed node, and holds the node's lock until then.
        let deadline = Instant::now() + STOP_MAX;
        for node in 0..NODES {
            let Ok(lock) = File::open(self.dir(node).join("node.lock")) else { continue };
            while lock.try_lock().is_err() && Instant::now() < deadline {
                thread::sleep(POLL);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delay_is_in_milliseconds_up_to_its_limit() {
        assert_eq!(delay("0.5").unwrap(), Duration::from_micros(500));
        assert_eq!(delay("2ms").unwrap(), Duration::from_millis(2));
        for bad in ["-1", "201", "1s", "NaN"] {
            assert!(delay(bad).unwrap_err().to_string().contains("200"), "{bad}");
        }
    }

    #[test]
    fn a_setting_cannot_move_a_node() {
        assert_eq!(setting("shards=2").unwrap(), "shards=2");
        for bad in ["shards", "=2", " listenPort = 1", "storePathCommitLog=log", "shards=2\nbrokerIP2=127.0.0.1"] {
            assert!(setting(bad).is_err(), "{bad}");
        }
    }
}
