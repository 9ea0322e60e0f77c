//! The socket through which the front passes connections to its broker, and the messages on those connections. Both
//! sides are the same binary, so no format has a version.
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{self, AddressFamily, ControlMessage, ControlMessageOwned, MsgFlags, SockFlag, SockType};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io::{self, BufRead, BufReader, BufWriter, IoSlice, IoSliceMut, Write};
use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::net::UnixStream;
use std::sync::{Arc, mpsc};
use std::time::Duration;
use uringmq_remoting::local::LocalConnector;

/// More than the JSON of any [`Opening`].
const OPENING_BYTES_MAX: usize = 256;
/// The most links that wait for room in the door.
const QUEUED_LINKS_MAX: usize = 4096;

/// What a socket is for. See the table in `mod.rs`.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Opening {
    /// For the client at this address, or for the gateway itself.
    Link(Option<SocketAddr>),
    Mirror,
    /// `server` is 0 for the broker, and counts on through the servers inside its process.
    Status {
        server: usize,
    },
}

/// One end of the door. Each packet is an [`Opening`] with its socket.
pub(super) struct Door(pub OwnedFd);

impl Door {
    pub(super) fn pair() -> io::Result<(Door, Door)> {
        let (one, other) = socket::socketpair(AddressFamily::Unix, SockType::SeqPacket, None, SockFlag::SOCK_CLOEXEC)?;
        Ok((Door(one), Door(other)))
    }

    /// Opens a connection to the broker. Its first response comes only once the broker serves.
    pub(super) fn open(&self, opening: &Opening) -> io::Result<Messages> {
        let (ours, theirs) = UnixStream::pair()?;
        self.send(opening, theirs.as_fd())?;
        Ok(ours.into())
    }

    /// Blocks while the door is full. Fails with `BrokenPipe` once the broker has ended.
    fn send(&self, opening: &Opening, socket: BorrowedFd<'_>) -> io::Result<()> {
        let text = serde_json::to_vec(opening)?;
        let sockets = [socket.as_raw_fd()];
        let (parts, rights) = ([IoSlice::new(&text)], [ControlMessage::ScmRights(&sockets)]);
        socket::sendmsg::<()>(self.0.as_raw_fd(), &parts, &rights, MsgFlags::MSG_NOSIGNAL, None)?;
        Ok(())
    }

    /// Waits until [`Door::receive`] would not block.
    pub(super) fn await_opening(&self) {
        is_readable(self.0.as_fd(), PollTimeout::NONE);
    }

    /// Returns `None` once the front has ended. Fails if this process can open no more descriptors.
    pub(super) fn receive(&self) -> io::Result<Option<(Opening, OwnedFd)>> {
        let mut text = [0; OPENING_BYTES_MAX];
        let mut rights = nix::cmsg_space!(RawFd);
        let mut parts = [IoSliceMut::new(&mut text)];
        let received =
            socket::recvmsg::<()>(self.0.as_raw_fd(), &mut parts, Some(&mut rights), MsgFlags::MSG_CMSG_CLOEXEC)?;
        let bytes = received.bytes;
        let Some(ControlMessageOwned::ScmRights(sockets)) = received.cmsgs()?.next() else { return Ok(None) };
        // SAFETY: the kernel has just created this descriptor, and nothing else knows it.
        let socket = unsafe { OwnedFd::from_raw_fd(sockets[0]) };
        Ok(Some((serde_json::from_slice(&text[..bytes])?, socket)))
    }
}

/// A closed socket counts as readable.
fn is_readable(socket: BorrowedFd<'_>, timeout: PollTimeout) -> bool {
    loop {
        match poll(&mut [PollFd::new(socket, PollFlags::POLLIN)], timeout) {
            Err(Errno::EINTR) => {}
            ready => return ready != Ok(0),
        }
    }
}

/// The gateway's way to the broker's shards. A thread sends the links, because the gateway must not block.
pub(super) fn connector(door: Arc<Door>) -> io::Result<LocalConnector> {
    let (queue, queued) = mpsc::sync_channel::<(Opening, OwnedFd)>(QUEUED_LINKS_MAX);
    super::spawn("links", move || {
        for (opening, socket) in queued {
            let _ = door.send(&opening, socket.as_fd()); // After a failure the gateway finds its link closed.
        }
    })?;
    Ok(LocalConnector::through(move |socket, party| {
        let queued = queue.try_send((Opening::Link(party.address()), socket));
        queued.map_err(|_| io::Error::other("too many connections wait for the broker"))
    }))
}

/// A blocking connection with one JSON value on each line. Its two ends send in turn.
pub(super) struct Messages(BufReader<UnixStream>);

impl From<UnixStream> for Messages {
    fn from(socket: UnixStream) -> Self {
        Messages(BufReader::new(socket))
    }
}

impl Messages {
    pub(super) fn send(&mut self, message: &impl Serialize) -> io::Result<()> {
        let mut out = BufWriter::new(self.0.get_ref());
        serde_json::to_writer(&mut out, message)?;
        out.write_all(b"\n")?;
        out.flush()
    }

    /// Fails once the other end is closed.
    pub(super) fn receive<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        let mut line = Vec::new();
        self.0.read_until(b'\n', &mut line)?;
        if !line.ends_with(b"\n") {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(serde_json::from_slice(&line).expect("the same binary wrote it"))
    }

    /// Waits up to `limit` for the beginning of a message, or for the end of the connection.
    pub(super) fn has_news_within(&self, limit: Duration) -> bool {
        is_readable(self.0.get_ref().as_fd(), limit.try_into().unwrap_or(PollTimeout::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_opening_waits_in_the_door_with_its_first_message() {
        let (front, broker) = Door::pair().unwrap();
        let opening = Opening::Link("[ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff]:65535".parse().ok());
        let mut ours = front.open(&opening).unwrap();
        ours.send(&"early").unwrap();
        drop((front, ours));
        let (received, socket) = broker.receive().unwrap().unwrap();
        let mut theirs = Messages::from(UnixStream::from(socket));
        assert_eq!((received, theirs.receive::<String>().unwrap().as_str()), (opening, "early"));
        assert!(theirs.receive::<String>().is_err());
        assert!(broker.receive().unwrap().is_none());
    }
}
