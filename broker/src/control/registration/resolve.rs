//! The addresses of peers' names, and connections whose name has moved.
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;
use uringmq_broker_rules::config::HostPort;
use uringmq_remoting::connection::Conn;
use uringmq_resolve::addresses::Addresses;
use uringmq_runtime::{Timer, spawn_local};

const FOLLOW_PERIOD: Duration = Duration::from_secs(5);
/// A connection ends once the peer's host has acknowledged nothing for this long, even if it is idle. A firewall that
/// has forgotten it, or a host that has lost power, sends no reset.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(10);

/// The addresses of `at` in the resolver's order, IPv4 first; literals need no resolver.
pub(crate) async fn look_up(at: &HostPort) -> io::Result<Addresses> {
    ipv4_first(&uringmq_resolve::look_up(&at.host, at.port).await?)
}

/// As [`look_up`], but never returns a name's last addresses.
pub(super) async fn look_up_afresh(at: &HostPort) -> io::Result<Addresses> {
    ipv4_first(&uringmq_resolve::look_up_afresh(&at.host, at.port).await?)
}

fn ipv4_first(found: &[SocketAddr]) -> io::Result<Addresses> {
    let mut found = found.to_vec();
    found.sort_by_key(SocketAddr::is_ipv6);
    Addresses::new(found)
}

/// Closes a connection to `at` if that name now stands for other addresses. A host that has vanished closes nothing.
pub(super) async fn close_if_moved(conn: &Conn, at: &HostPort) {
    if look_up(at).await.is_ok_and(|addrs| !includes_peer(&addrs, conn.peer())) {
        conn.close("the host name now resolves to a different address");
    }
}

/// Repeats [`close_if_moved`] while the connection is open, if `at` has a name.
pub(crate) fn follow_name(conn: Rc<Conn>, at: HostPort) {
    if at.host.parse::<IpAddr>().is_ok() {
        return;
    }
    spawn_local(async move {
        while conn.is_open() {
            Timer::new(FOLLOW_PERIOD).await;
            close_if_moved(&conn, &at).await;
        }
    })
    .detach();
}

fn includes_peer(addrs: &[SocketAddr], peer: SocketAddr) -> bool {
    addrs.iter().any(|addr| addr.port() == peer.port() && addr.ip().to_canonical() == peer.ip().to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mapped_addresses_are_the_same_peer() {
        let peer = "10.0.0.1:9876".parse().unwrap();
        assert!(includes_peer(&["[::ffff:10.0.0.1]:9876".parse().unwrap()], peer));
        assert!(!includes_peer(&["10.0.0.1:9877".parse().unwrap(), "10.0.0.2:9876".parse().unwrap()], peer));
    }
}
