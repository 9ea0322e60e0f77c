//! The machine information that configuration defaults depend on: host name, home directory, local address,
//! `NAMESRV_ADDR` and name resolution. It is held in one struct so that tests can substitute their own.
use std::ffi::CStr;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::path::PathBuf;

pub struct Machine {
    pub host_name: String,
    pub home: PathBuf,
    /// Addresses of interfaces that are up, loopback included. The source addresses of the default routes come first.
    pub addresses: Vec<Address>,
    /// The environment's `NAMESRV_ADDR`.
    pub namesrv_addr: Option<String>,
    pub cpus: usize,
    pub resolve: fn(&str) -> io::Result<IpAddr>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    pub interface: String,
    pub ip: IpAddr,
}

impl Machine {
    /// Describes the local machine from its environment and network interfaces. Called before the shards start.
    pub fn this() -> Self {
        Machine {
            host_name: host_name(),
            home: uringmq_config::settings::listed::home_for("store"),
            addresses: routed_first(addresses()),
            namesrv_addr: std::env::var("NAMESRV_ADDR").ok(),
            cpus: std::thread::available_parallelism().map_or(1, usize::from),
            resolve,
        }
    }

    /// The address to advertise when none is configured; `None` if there are only loopback and link-local addresses.
    /// Other hosts cannot reach a container bridge, and an address on `lo` is often shared behind a load balancer, so
    /// those rank last. Otherwise IPv4 is preferred to IPv6.
    pub fn own_address(&self) -> Option<IpAddr> {
        let rank = |Address { interface, ip }: &&Address| (is_loopback(interface), is_bridge(interface), ip.is_ipv6());
        self.addresses.iter().filter(|address| is_global(address.ip)).min_by_key(rank).map(|address| address.ip)
    }

    /// Whether `ip` leads other hosts to this one and to no other.
    pub(super) fn is_reached_at(&self, ip: IpAddr) -> bool {
        is_global(ip) && self.addresses.iter().any(|address| address.ip == ip && !is_loopback(&address.interface))
    }
}

/// Whether `interface` is `lo` or an alias of it.
fn is_loopback(interface: &str) -> bool {
    interface == "lo" || interface.starts_with("lo:")
}

/// Moves the source addresses of the default routes to the front.
fn routed_first(mut addresses: Vec<Address>) -> Vec<Address> {
    // These addresses are reserved for documentation, so only a default route covers them.
    let far: [IpAddr; 2] =
        [Ipv4Addr::new(203, 0, 113, 1).into(), Ipv6Addr::new(0x2001, 0xdb8, 0xffff, 0, 0, 0, 0, 1).into()];
    let sources = far.map(|far| source_towards(far).ok());
    addresses.sort_by_key(|address| !sources.contains(&Some(address.ip)));
    addresses
}

/// Asks the kernel which source address it would use for `far`. Connecting a UDP socket sends nothing.
fn source_towards(far: IpAddr) -> io::Result<IpAddr> {
    const DISCARD_PORT: u16 = 9;
    let any: IpAddr = if far.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect((far, DISCARD_PORT))?;
    Ok(socket.local_addr()?.ip())
}

fn is_bridge(interface: &str) -> bool {
    ["docker", "br-", "veth", "virbr", "cni", "flannel"].iter().any(|prefix| interface.starts_with(prefix))
}

/// Whether `ip` is neither a loopback, a link-local nor the unspecified address.
fn is_global(ip: IpAddr) -> bool {
    let narrow = match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    !narrow && !ip.is_loopback() && !ip.is_unspecified()
}

/// The first IPv4 address of a name or literal, else its first address.
#[expect(clippy::disallowed_methods, reason = "runs before the shards start")]
fn resolve(host: &str) -> io::Result<IpAddr> {
    let found = futures_lite::future::block_on(uringmq_resolve::look_up(host, 0))?;
    Ok(found.iter().find(|address| address.is_ipv4()).unwrap_or(&found[0]).ip())
}

fn host_name() -> String {
    let mut name = [0u8; 256];
    // SAFETY: the buffer is writable for its length less one, so its last byte stays 0.
    let failed = unsafe { libc::gethostname(name.as_mut_ptr().cast(), name.len() - 1) } != 0;
    match CStr::from_bytes_until_nul(&name) {
        Ok(name) if !failed && !name.is_empty() => name.to_string_lossy().into_owned(),
        _ => "DEFAULT_BROKER".to_owned(), // the Apache broker's fallback name
    }
}

fn addresses() -> Vec<Address> {
    let mut found = Vec::new();
    let mut head: *mut libc::ifaddrs = std::ptr::null_mut();
    // SAFETY: `head` is a valid place for the list's address; on success the list stays until freeifaddrs below.
    if unsafe { libc::getifaddrs(&mut head) } != 0 {
        return found;
    }
    let mut next = head;
    while !next.is_null() {
        // SAFETY: `next` is a non-null element of the list from `getifaddrs`, which has not been freed yet.
        let entry = unsafe { &*next };
        next = entry.ifa_next;
        if entry.ifa_flags & libc::IFF_UP as libc::c_uint == 0 || entry.ifa_addr.is_null() {
            continue;
        }
        // SAFETY: `ifa_addr` is non-null and points to a socket address of the family that it states; the name is a C
        // string.
        let (ip, interface) = unsafe { (ip_of(entry.ifa_addr), CStr::from_ptr(entry.ifa_name)) };
        if let Some(ip) = ip {
            found.push(Address { interface: interface.to_string_lossy().into_owned(), ip });
        }
    }
    // SAFETY: `head` came from getifaddrs and no reference into the list is left.
    unsafe { libc::freeifaddrs(head) };
    found
}

/// # Safety
/// `addr` points to a socket address whose size is that of its family.
unsafe fn ip_of(addr: *const libc::sockaddr) -> Option<IpAddr> {
    // SAFETY: as the caller promises; every socket address starts with its family.
    match i32::from(unsafe { (*addr).sa_family }) {
        libc::AF_INET => {
            // SAFETY: the family says that it is a sockaddr_in.
            let v4 = unsafe { (*addr.cast::<libc::sockaddr_in>()).sin_addr };
            Some(Ipv4Addr::from(u32::from_be(v4.s_addr)).into())
        }
        libc::AF_INET6 => {
            // SAFETY: the family says that it is a sockaddr_in6.
            let v6 = unsafe { (*addr.cast::<libc::sockaddr_in6>()).sin6_addr };
            Some(Ipv6Addr::from(v6.s6_addr).into())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A machine with `interface=address` pairs.
    fn machine(addresses: &str) -> Machine {
        let address = |pair: &str| {
            let (interface, ip) = pair.split_once('=').unwrap();
            Address { interface: interface.to_owned(), ip: ip.parse().unwrap() }
        };
        Machine { addresses: addresses.split(' ').map(address).collect(), ..Machine::this() }
    }

    #[test]
    fn never_loopback_when_another_address_exists() {
        let cases = [
            ("lo=127.0.0.1 eth0=10.0.0.5", Some("10.0.0.5")),
            ("lo=127.0.0.1 docker0=172.17.0.1 eth0=192.168.1.9", Some("192.168.1.9")),
            ("lo=127.0.0.1 lo=10.9.9.9 lo:vip=10.9.9.8 eth0=10.0.0.5", Some("10.0.0.5")),
            ("lo=127.0.0.1 lo=10.9.9.9 eth0=fe80::1", Some("10.9.9.9")),
            ("docker0=172.17.0.1", Some("172.17.0.1")),
            ("lo=::1 eth0=fe80::1 eth0=2001:db8::7", Some("2001:db8::7")),
            ("eth0=2001:db8::7 eth0=10.0.0.5", Some("10.0.0.5")),
            ("eth0=169.254.3.3 lo=127.0.0.1 lo=::1", None),
        ];
        for (addresses, want) in cases {
            assert_eq!(machine(addresses).own_address(), want.map(|ip| ip.parse().unwrap()), "{addresses}");
        }
    }

    #[test]
    fn this_machine_has_a_name_and_a_loopback() {
        let machine = Machine::this();
        assert!(!machine.host_name.is_empty());
        assert!(machine.addresses.iter().any(|address| address.ip.is_loopback()), "{:?}", machine.addresses);
    }

    #[test]
    fn literals_resolve_without_a_name_server() {
        assert_eq!(resolve("10.1.2.3").unwrap(), "10.1.2.3".parse::<IpAddr>().unwrap());
        assert_eq!(resolve("[::1]").unwrap(), "::1".parse::<IpAddr>().unwrap());
        assert_eq!(resolve("::1").unwrap(), "::1".parse::<IpAddr>().unwrap());
        assert!(resolve("no such name").is_err());
    }
}
