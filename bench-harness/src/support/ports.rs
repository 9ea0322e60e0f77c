//! Allocates ports for the servers that a benchmark or a test starts.
//!
//! Probing a port is not enough: it looks free until its server starts, and again whenever a test kills that server. So
//! a process first claims a range of [`RANGE_PORTS`] ports by binding the first one for UDP, and hands out each port of
//! its ranges once. The kernel releases the claim when the process exits. `scripts/ports.py` claims ranges in the same
//! way.
use std::io;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::sync::Mutex;

/// The kernel's ephemeral port range, used for outgoing connections; see ip(7). procfs does not parse this file.
const EPHEMERAL: &str = "/proc/sys/net/ipv4/ip_local_port_range";
/// The lowest port handed out. Lower ones are left to well-known services, and to nodes on their default ports.
const FIRST: u16 = 11_000;
const RANGE_PORTS: u16 = 128;
/// Ports reserved per server: its main port and three neighbours.
const BLOCK_PORTS: u16 = 4;
const RANGE_BLOCKS: usize = (RANGE_PORTS / BLOCK_PORTS) as usize;

/// The ranges that one process holds.
struct Claims {
    /// The first port of each range, and the socket that claims it.
    ranges: Vec<(u16, UdpSocket)>,
    /// The index of the next block of ports to hand out, counted over all ranges.
    next: usize,
}

impl Claims {
    const fn new() -> Self {
        Claims { ranges: Vec::new(), next: 0 }
    }

    /// Returns the main port of a free block below `end`. Blocks are reused only when no range is left to claim.
    fn port(&mut self, end: u16) -> io::Result<u16> {
        for _ in 0..(end - FIRST) / BLOCK_PORTS {
            if self.next == self.ranges.len() * RANGE_BLOCKS {
                let claim = |first| Some((first, UdpSocket::bind((Ipv4Addr::LOCALHOST, first)).ok()?));
                match (FIRST..=end - RANGE_PORTS).step_by(RANGE_PORTS.into()).find_map(claim) {
                    Some(range) => self.ranges.push(range),
                    None if self.ranges.is_empty() => break,
                    None => self.next = 0,
                }
            }
            let block = self.ranges[self.next / RANGE_BLOCKS].0 + (self.next % RANGE_BLOCKS) as u16 * BLOCK_PORTS;
            self.next += 1;
            if (block..block + BLOCK_PORTS).all(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()) {
                return Ok(block + 2);
            }
        }
        Err(io::Error::other(format!("no free port with free neighbours from {FIRST} to {end}")))
    }
}

/// Returns a free loopback port whose neighbours are free too: a broker also listens on `port - 2`, its slaves connect
/// to `port + 1`, and the Apache broker binds `port - 1`. No other caller on this machine gets these ports while this
/// process lives.
///
/// The port is outside the ephemeral range where possible. Otherwise a client that reconnects while the server is down
/// could be assigned that very port, and the server could not restart.
pub fn free_port() -> io::Result<u16> {
    static CLAIMS: Mutex<Claims> = Mutex::new(Claims::new());
    let range = std::fs::read_to_string(EPHEMERAL)?;
    let first_ephemeral = range.split_whitespace().next().and_then(|low| low.parse().ok()).unwrap_or(u16::MAX);
    let end = match first_ephemeral {
        low if low > 2 * FIRST => low,
        _ => u16::MAX, // The ephemeral range leaves too few ports below it.
    };
    CLAIMS.lock().expect("nothing panics under this lock").port(end)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;
    use std::time::Duration;
    use uringmq_remoting::listener::bind_within;

    #[test]
    fn a_free_port_is_outside_the_ephemeral_range() {
        let range = std::fs::read_to_string(EPHEMERAL).unwrap();
        let bounds: Vec<u16> = range.split_whitespace().map(|n| n.parse().unwrap()).collect();
        for _ in 0..100 {
            let port = free_port().unwrap();
            assert!(port >= FIRST);
            assert!(bounds[0] <= 2 * FIRST || !(bounds[0]..=bounds[1]).contains(&port), "{port}");
            // A process that another test is starting holds a copy of the probe's socket until its `exec`.
            bind_within((Ipv4Addr::LOCALHOST, port).into(), Duration::from_secs(20)).unwrap();
        }
    }

    #[test]
    fn two_callers_never_share_a_port_although_nobody_listens() {
        let mut callers = [Claims::new(), Claims::new()];
        let mut given = HashSet::new();
        for n in 0..6 * RANGE_BLOCKS {
            let port = callers[n % 2].port(32_768).unwrap();
            assert!((port - 2..=port + 1).all(|port| given.insert(port)), "{port} or a neighbour was given before");
        }
    }
}
