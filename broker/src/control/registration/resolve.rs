//! Resolves host names outside the shard's thread, because the system resolver can block for half a minute.
use super::off_shard;
use crate::config::HostPort;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use uringmq_net::client::Addresses;

/// The addresses of `at` in the resolver's order, IPv4 first; literals need no resolver.
#[expect(clippy::disallowed_methods, reason = "runs on a thread of its own")]
pub async fn look_up(at: &HostPort) -> io::Result<Addresses> {
    if let Ok(ip) = at.host.parse::<IpAddr>() {
        return Addresses::new([SocketAddr::new(ip, at.port)]);
    }
    let name = (at.host.clone(), at.port);
    let mut found = Vec::from_iter(off_shard::run("resolve", move || name.to_socket_addrs()).await??);
    found.sort_by_key(SocketAddr::is_ipv6);
    Addresses::new(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future::block_on;

    fn at(host: &str, port: u16) -> HostPort {
        HostPort { host: host.to_owned(), port }
    }

    #[test]
    fn literals_need_no_resolver() {
        assert_eq!(*block_on(look_up(&at("10.0.0.1", 9876))).unwrap(), ["10.0.0.1:9876".parse().unwrap()]);
        assert_eq!(*block_on(look_up(&at("::1", 9876))).unwrap(), ["[::1]:9876".parse().unwrap()]);
    }

    #[test]
    fn host_names_are_resolved_and_an_invalid_one_fails() {
        let found = block_on(look_up(&at("localhost", 1))).unwrap();
        assert!(found.iter().all(|addr| addr.ip().is_loopback() && addr.port() == 1), "{found:?}");
        assert!(block_on(look_up(&at("no such host", 1))).is_err());
    }
}
