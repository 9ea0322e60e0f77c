//! Passes sockets across the `exec` by which the broker restarts itself. The socket list and the pending requests are
//! written to a memfd. Both sides are the same binary, so the format has no version.
use crate::across_exec::{adopt, keep_across_exec};
use crate::replication::election::controller::HeartbeatSockets;
use nix::sys::memfd::{MFdFlags, memfd_create};
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write};
use std::net::SocketAddr;
use std::os::fd::{OwnedFd, RawFd};
use tracing::warn;
use uringmq_net::listen;
use uringmq_remoting::listener::Bound;

/// The prefix of the memfd's descriptor number, at the end of the environment variable [`HeartbeatSockets::VARIABLE`].
const ENTRY: &str = ",sockets=";

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Kind {
    /// A listening socket, identified by its configured address.
    Listener(SocketAddr),
    Client {
        peer: SocketAddr,
        fast: bool,
    },
    /// A connection of the gateway, for the client at this address or for the gateway itself.
    Local(Option<SocketAddr>),
    /// A NameServer connection, kept open because the NameServer drops a broker's routes when it closes.
    NameServer,
}

pub(crate) struct Socket {
    pub kind: Kind,
    pub fd: OwnedFd,
    /// Complete frames that were read from the socket but not yet handled.
    pub unread: Vec<u8>,
}

/// A channel that collects, from any thread, the sockets to keep across a restart.
pub(crate) type RestartSockets = flume::Sender<Socket>;

/// Opens listeners, or reuses those inherited across a restart.
pub(crate) struct Ports {
    pub inherited: Vec<Socket>,
    /// Receives a duplicate of each listener for the next restart. `None` outside controller mode.
    pub restart_tx: Option<RestartSockets>,
}

impl Ports {
    pub(crate) fn listen(&mut self, addr: SocketAddr, bind: impl FnOnce() -> io::Result<Bound>) -> io::Result<Bound> {
        let kind = Kind::Listener(addr);
        let inherited = self.inherited.extract_if(.., |socket| socket.kind == kind).next();
        let listener = match inherited {
            Some(socket) => socket.fd.into(),
            None => bind()?.into_socket(),
        };
        if let Some(restart_tx) = &self.restart_tx {
            // The send cannot fail, because the receiver lives as long as the broker.
            let _ = restart_tx.send(Socket { kind, fd: listener.try_clone()?.into(), unread: Vec::new() });
        }
        let addr = listen::address(&listener, addr)?;
        let mut bound = Bound::from_socket(listener)?;
        bound.addr = addr;
        Ok(bound)
    }
}

/// Keeps the sockets open across `exec`. Returns the text to append to [`HeartbeatSockets::VARIABLE`].
pub(crate) fn hand_on(sockets: Vec<Socket>) -> String {
    match write(sockets) {
        Ok(fd) => format!("{ENTRY}{fd}"),
        Err(error) => {
            warn!(%error, "failed to keep the connections for the restart; clients will reconnect");
            String::new()
        }
    }
}

fn write(sockets: Vec<Socket>) -> io::Result<RawFd> {
    let mut out = BufWriter::new(File::from(memfd_create(c"uringmq-sockets", MFdFlags::MFD_CLOEXEC)?));
    for Socket { kind, fd, unread } in &sockets {
        serde_json::to_writer(&mut out, &(kind, std::os::fd::AsRawFd::as_raw_fd(fd), unread.len()))?;
        out.write_all(b"\n")?;
        out.write_all(unread)?;
    }
    out.rewind()?;
    sockets.into_iter().try_for_each(|socket| keep_across_exec(socket.fd).map(drop))?;
    keep_across_exec(out.into_inner()?.into())
}

/// Takes ownership of the sockets inherited across `exec`. Call it only once.
pub(crate) fn take_over() -> Vec<Socket> {
    let variable = std::env::var(HeartbeatSockets::VARIABLE).unwrap_or_default();
    let Some(file) = variable.rsplit_once(ENTRY).and_then(|(_, fd)| adopt(fd.parse().ok()?)) else { return Vec::new() };
    read(file.into()).inspect_err(|error| warn!(%error, "failed to take over the connections")).unwrap_or_default()
}

fn read(file: File) -> io::Result<Vec<Socket>> {
    let mut input = BufReader::new(file);
    let mut line = String::new();
    let mut sockets = Vec::new();
    while input.read_line(&mut line)? > 0 {
        let (kind, fd, bytes): (Kind, RawFd, usize) = serde_json::from_str(&std::mem::take(&mut line))?;
        let mut unread = vec![0; bytes];
        input.read_exact(&mut unread)?;
        sockets.extend(adopt(fd).map(|fd| Socket { kind, fd, unread }));
    }
    Ok(sockets)
}
