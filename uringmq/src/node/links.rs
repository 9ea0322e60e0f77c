//! Tries each port of each node of the group, for `doctor`. This runs in the parent process, so a node also reports
//! while its broker waits for a role. Each attempt opens a new connection, and sends nothing on it.
use super::args::{CONTROLLER_PORT, NAMESRV_PORT};
use super::roster::Roster;
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpStream};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_namesrv::config::Greeter;
use uringmq_proto::body::links::{BrokenLink, DNS_PORT, NodeLinks};

/// The limit for a lookup and for a connection. It allows for one lost SYN, which is sent again after 1 s.
const LIMIT: Duration = Duration::from_secs(2);

/// Serves the requests that a NameServer passes on to its node.
#[derive(Debug)]
pub(super) struct NodeService {
    roster: Arc<Roster>,
    ports: Vec<u16>,
    grpc_port: Option<u16>,
}

impl Greeter for NodeService {
    fn greet(&self, body: &[u8]) -> Vec<u8> {
        self.roster.greet(body)
    }

    fn is_removed(&self, name: &str, address: &str) -> bool {
        self.roster.is_removed(name, address)
    }

    fn probe_links(&self) -> io::Result<Vec<u8>> {
        let mut report = self.intact_report();
        let peers = &report.peers.clone();
        thread::scope(|scope| {
            let mut threads = Vec::new();
            for host in peers {
                for &port in self.ports.iter().chain(&[DNS_PORT]) {
                    threads.push(thread::Builder::new().spawn_scoped(scope, move || self.probe(host, port, peers))?);
                }
            }
            report.broken.extend(threads.into_iter().filter_map(|it| it.join().expect("a panic ends the process")));
            io::Result::Ok(())
        })?;
        report.waits_for = self.roster.waits_for();
        Ok(serde_json::to_vec(&report)?)
    }
}

impl NodeService {
    pub(crate) fn new(roster: Arc<Roster>, broker: &BrokerConfig) -> Self {
        let grpc_port = u16::try_from(broker.grpc.grpc_port).ok();
        let mut ports = vec![NAMESRV_PORT, CONTROLLER_PORT, broker.listen_port, broker.ha_listen_port];
        ports.extend(grpc_port);
        ports.retain(|port| *port != 0); // The system chooses such a port.
        NodeService { roster, ports, grpc_port }
    }

    /// The report if no link is broken.
    fn intact_report(&self) -> NodeLinks {
        let own = self.roster.card();
        let hosts = if own.running_group.is_empty() { own.peers } else { own.running_group };
        NodeLinks {
            is_candidate: self.roster.is_candidate(),
            peers: Vec::from_iter(BTreeSet::from_iter(hosts.into_iter().chain([own.address.clone()]))),
            host: own.address,
            ports: self.ports.clone(),
            ..NodeLinks::default()
        }
    }

    /// Tries one link, and describes it if it is broken. [`DNS_PORT`] stands for the lookup of the host's name.
    fn probe(&self, host: &str, port: u16, peers: &[String]) -> Option<BrokenLink> {
        let error = if port == DNS_PORT { check_name(host, peers) } else { connect(host, port) }.err()?;
        let mut link = BrokenLink::default();
        host.clone_into(&mut link.host);
        link.port = port;
        link.is_refused = error.kind() == ErrorKind::ConnectionRefused;
        link.is_for_clients = self.grpc_port == Some(port);
        link.error = match error.kind() {
            ErrorKind::TimedOut => format!("no response within {} s", LIMIT.as_secs()),
            ErrorKind::ConnectionRefused => "the connection is refused".to_owned(),
            _ => error.to_string(),
        };
        Some(link)
    }
}

/// Fails unless `host` resolves to addresses of its own. Nodes have fixed ports, so two cannot share an address, but
/// such a DNS record would pass the other probes, since all ports respond.
fn check_name(host: &str, peers: &[String]) -> io::Result<()> {
    let own = look_up_afresh(host)?;
    for other in peers.iter().filter(|other| *other != host) {
        let theirs = within(LIMIT, uringmq_resolve::look_up(other, DNS_PORT)).and_then(Result::ok);
        if let Some(shared) = theirs.and_then(|all| all.iter().copied().find(|it| own.contains(it))) {
            return Err(io::Error::other(format!("{other} has the same address, {}", shared.ip())));
        }
    }
    Ok(())
}

fn look_up_afresh(host: &str) -> io::Result<Vec<SocketAddr>> {
    Ok(within(LIMIT, uringmq_resolve::look_up_afresh(host, DNS_PORT)).ok_or(ErrorKind::TimedOut)??.to_vec())
}

/// Connects as the servers do: to the host's last addresses, if the resolver fails.
fn connect(host: &str, port: u16) -> io::Result<()> {
    let unknown = || io::Error::other("no address is known");
    let addresses = within(LIMIT, uringmq_resolve::look_up(host, port)).and_then(Result::ok).ok_or_else(unknown)?;
    let mut last_error = None;
    for address in addresses.iter() {
        match TcpStream::connect_timeout(address, LIMIT) {
            Ok(_) => return Ok(()),
            Err(error) => last_error = Some(error),
        }
    }
    Err(last_error.unwrap_or_else(unknown))
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Blocks until `future` completes, or returns `None` after `limit`.
fn within<T>(limit: Duration, future: impl Future<Output = T>) -> Option<T> {
    let deadline = Instant::now() + limit;
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return Some(output);
        }
        thread::park_timeout(deadline.checked_duration_since(Instant::now())?);
    }
}
