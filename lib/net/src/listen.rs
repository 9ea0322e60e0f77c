//! Opens the listening sockets of all servers.
use socket2::{Domain, Protocol, Socket, Type};
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};

const BACKLOG: i32 = 1024;

/// Listens on `addr`, with `SO_REUSEADDR`. `0.0.0.0` stands for every address of both families, as it does for Apache's
/// servers. On a kernel without IPv6 that leaves IPv4. Also returns the [`address`] to report.
///
/// # Errors
/// The error of socket(2), bind(2) or listen(2).
pub fn on(addr: SocketAddr) -> io::Result<(TcpListener, SocketAddr)> {
    let listener = on_one_or_both_families(addr)?;
    let reported = address(&listener, addr)?;
    Ok((listener, reported))
}

fn on_one_or_both_families(addr: SocketAddr) -> io::Result<TcpListener> {
    if addr.ip() != Ipv4Addr::UNSPECIFIED {
        return listen(open(addr)?, addr);
    }
    match on_both_families(addr.port()) {
        Err(error) if error.kind() != ErrorKind::AddrInUse => listen(open(addr)?, addr),
        opened => opened,
    }
}

/// The address to report for a listener that was opened [`on`] `wanted`: that address, with the port that it got.
///
/// # Errors
/// The error of getsockname(2).
pub fn address(listener: &TcpListener, mut wanted: SocketAddr) -> io::Result<SocketAddr> {
    wanted.set_port(listener.local_addr()?.port());
    Ok(wanted)
}

/// Converts an IPv4-mapped IPv6 address, which a listener of both families reports for IPv4, to plain IPv4.
pub fn canonical(addr: SocketAddr) -> SocketAddr {
    SocketAddr::new(addr.ip().to_canonical(), addr.port())
}

fn on_both_families(port: u16) -> io::Result<TcpListener> {
    let addr = SocketAddr::from((Ipv6Addr::UNSPECIFIED, port));
    let socket = open(addr)?;
    socket.set_only_v6(false)?;
    listen(socket, addr)
}

fn open(addr: SocketAddr) -> io::Result<Socket> {
    Socket::new(Domain::for_address(addr), Type::STREAM, Some(Protocol::TCP))
}

fn listen(socket: Socket, addr: SocketAddr) -> io::Result<TcpListener> {
    socket.set_reuse_address(true)?;
    socket.bind(&addr.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}
