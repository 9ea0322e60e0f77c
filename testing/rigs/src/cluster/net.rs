//! Network namespaces for the nodes of the cluster rig: a bridge on the host, where the clients run, and a link to each
//! node's namespace.
//!
//! All neighbour entries are permanent. To block one direction, the entry is pointed at an unused MAC address. Packets
//! in that direction are then dropped silently, as by a broken switch, while the other direction still works. This
//! needs neither netfilter nor netem.
pub(super) mod firewall;

use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::{Command, Stdio};
use uringmq_bench::support::error::BenchError;

/// Last byte of the host's address.
pub(super) const HOST: u8 = 1;
/// A MAC address that no interface has.
const UNUSED_MAC: &str = "02:75:71:ff:ff:fe";

/// The bridge and network namespaces of one run, removed on drop.
pub(super) struct Net {
    prefix: String,
    subnet: [u8; 3],
    /// Last bytes of the nodes' addresses.
    nodes: Vec<u8>,
}

/// A blocked direction of traffic: the last address bytes of the sender and of the receiver.
pub(super) type Cut = (u8, u8);

/// Moves this thread, and the threads and processes that it starts from now on, into a new network namespace. That then
/// is the host, so a run can filter its clients' packets and serve DNS without touching the machine's network.
pub(super) fn leave_machine() -> Result<(), BenchError> {
    unshare(CloneFlags::CLONE_NEWNET).map_err(|error| BenchError::io("creating a network namespace")(error.into()))?;
    batch(None, "link set lo up\n")
}

impl Net {
    /// Removes the leftovers of an earlier run, then creates the bridge and the namespaces.
    pub(super) fn make(prefix: &str, subnet: [u8; 3], nodes: &[u8]) -> Result<Net, BenchError> {
        if Command::new("ip").arg("-V").output().is_err() {
            return Err(BenchError::Process("'ip' is missing: install iproute2".to_owned()));
        }
        let net = Net { prefix: prefix.to_owned(), subnet, nodes: nodes.to_vec() };
        net.remove();
        let bridge = net.bridge();
        let host = net.address(HOST);
        let mut lines = format!(
            "link add {bridge} address {} type bridge\naddr add {host}/24 dev {bridge}\nlink set {bridge} up\n",
            mac(HOST)
        );
        for &node in nodes {
            let space = net.space(node);
            let outer = net.outer(node);
            batch(None, &format!("netns add {space}\n"))?;
            lines += &format!("link add {outer} type veth peer name eth0 address {} netns {space}\n", mac(node));
            lines += &format!("link set {outer} master {bridge} up\n");
        }
        batch(None, &lines)?;
        for &node in nodes {
            let lines = format!("addr add {}/24 dev eth0\nlink set lo up\nlink set eth0 up\n", net.address(node));
            batch(Some(&net.space(node)), &lines)?;
        }
        net.cut(&[])?;
        Ok(net)
    }

    fn bridge(&self) -> String {
        format!("{}br", self.prefix)
    }

    /// The interface of a node or of the host, in its own namespace.
    fn device(&self, node: u8) -> String {
        if node == HOST { self.bridge() } else { "eth0".to_owned() }
    }

    fn outer(&self, node: u8) -> String {
        format!("{}h{node}", self.prefix)
    }

    /// Name of a node's namespace.
    pub(super) fn space(&self, node: u8) -> String {
        format!("{}{node}", self.prefix)
    }

    pub(super) fn address(&self, node: u8) -> Ipv4Addr {
        let [a, b, c] = self.subnet;
        Ipv4Addr::new(a, b, c, node)
    }

    pub(super) fn at(&self, node: u8, port: u16) -> SocketAddr {
        SocketAddr::from((self.address(node), port))
    }

    /// Blocks traffic in the given directions, and restores it in all others.
    pub(super) fn cut(&self, cuts: &[Cut]) -> Result<(), BenchError> {
        let all: Vec<u8> = self.nodes.iter().copied().chain([HOST]).collect();
        for &from in &all {
            let device = self.device(from);
            let lines: String = all.iter().filter(|to| **to != from).fold(String::new(), |lines, to| {
                let lost = cuts.contains(&(from, *to));
                let mac = if lost { UNUSED_MAC.to_owned() } else { mac(*to) };
                lines + &format!("neigh replace {} lladdr {mac} dev {device} nud permanent\n", self.address(*to))
            });
            let space = self.space(from);
            batch((from != HOST).then_some(&space), &lines)?;
        }
        Ok(())
    }

    /// Starts or stops dropping the packets that a node sends from TCP `ports` to `peers`. Its other ports still work.
    pub(super) fn block(&self, node: u8, ports: &[u16], peers: &[u8], is_blocked: bool) -> Result<(), BenchError> {
        let (verb, mut lines) = (if is_blocked { "add" } else { "del" }, String::new());
        for peer in peers.iter().map(|peer| self.address(*peer)) {
            lines.extend(ports.iter().map(|port| format!("rule {verb} to {peer} ipproto 6 sport {port} blackhole\n")));
        }
        batch(Some(&self.space(node)), &lines)
    }

    /// Limits a node's bandwidth to `kbit` kbit/s in each direction. `None` removes the limit.
    pub(super) fn slow(&self, node: u8, kbit: Option<u32>) -> Result<(), BenchError> {
        let space = self.space(node);
        let outer = self.outer(node);
        for (space, device) in [(Some(&space[..]), "eth0"), (None, &outer[..])] {
            let mut command = Command::new("tc");
            if let Some(space) = space {
                command.args(["-n", space]);
            }
            match kbit {
                Some(kbit) => {
                    let rate = format!("{kbit}kbit");
                    command.args(["qdisc", "replace", "dev", device, "root", "tbf", "rate", &rate]);
                    command.args(["burst", "16kb", "latency", "500ms"]);
                }
                None => {
                    command.args(["qdisc", "del", "dev", device, "root"]);
                }
            }
            succeed(command, kbit.is_some())?;
        }
        Ok(())
    }

    /// Kills any processes left in the namespaces, and removes the namespaces, links and bridge.
    fn remove(&self) {
        for &node in &self.nodes {
            let space = self.space(node);
            let Ok(pids) = Command::new("ip").args(["netns", "pids", &space]).stderr(Stdio::null()).output() else {
                return;
            };
            for pid in String::from_utf8_lossy(&pids.stdout).lines().filter_map(|pid| pid.trim().parse().ok()) {
                let _ = kill(Pid::from_raw(pid), Signal::SIGKILL); // The process may have exited already.
            }
            quiet(&["netns", "del", &space]);
            quiet(&["link", "del", &self.outer(node)]);
        }
        quiet(&["link", "del", &self.bridge()]);
    }
}

impl Drop for Net {
    fn drop(&mut self) {
        self.remove();
    }
}

fn mac(node: u8) -> String {
    format!("02:75:71:00:00:{node:02x}")
}

fn quiet(args: &[&str]) {
    let _ = Command::new("ip").args(args).stdout(Stdio::null()).stderr(Stdio::null()).status();
}

/// Runs `lines` through `ip -batch`, inside the namespace `space` if one is given.
fn batch(space: Option<&String>, lines: &str) -> Result<(), BenchError> {
    let mut command = Command::new("ip");
    if let Some(space) = space {
        command.args(["-n", space]);
    }
    command.args(["-batch", "-"]).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let failed = || BenchError::io("running ip");
    let mut child = command.spawn().map_err(failed())?;
    child.stdin.take().expect("piped").write_all(lines.as_bytes()).map_err(failed())?;
    let output = child.wait_with_output().map_err(failed())?;
    if output.status.success() {
        return Ok(());
    }
    Err(BenchError::Process(format!("ip: {}; of:\n{lines}", String::from_utf8_lossy(&output.stderr).trim())))
}

/// Runs a command. A non-zero exit status is an error only if `must` is set.
pub(super) fn succeed(mut command: Command, must: bool) -> Result<(), BenchError> {
    let shown = format!("{command:?}");
    let output = command.stdin(Stdio::null()).output().map_err(BenchError::io(shown.clone()))?;
    if output.status.success() || !must {
        return Ok(());
    }
    Err(BenchError::Process(format!("{shown}: {}", String::from_utf8_lossy(&output.stderr).trim())))
}
