//! Sockets whose readiness the ring reports. They are read by plain calls, and no send waits in the kernel. So the ring
//! never holds bytes of a connection that is paused or handed over.
use super::request::Request;
use super::state::Ring;
use io_uring::{opcode, types};
use nix::sys::socket::{MsgFlags, recv};
use socket2::{Domain, Socket, Type};
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener};
use std::os::fd::{AsRawFd, OwnedFd};
use std::rc::Rc;
use std::task::{Context, Poll, ready};

/// The events after which a read never waits again.
const ENDED: i32 = (libc::POLLRDHUP | libc::POLLHUP | libc::POLLERR) as i32;
/// No send blocks or raises `SIGPIPE`.
pub(crate) const SEND_FLAGS: i32 = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;

pub(crate) struct RingStream {
    // The polls come first, so that they are dropped before the socket.
    readable: Option<Request>,
    writable: Option<Request>,
    pub(crate) socket: Socket,
    ring: Rc<Ring>,
    /// Whether the last read emptied the socket, so that the next one first waits for an event. The multishot poll
    /// reports only new input, so waiting while the socket still has some could last forever.
    is_drained: bool,
    /// Whether the poll has reported one of the events in `ENDED`.
    has_ended: bool,
}

impl RingStream {
    pub(crate) fn new(ring: Rc<Ring>, socket: Socket) -> Self {
        RingStream { readable: None, writable: None, socket, ring, is_drained: false, has_ended: false }
    }

    pub(crate) fn poll_receive(&mut self, cx: &Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        loop {
            if self.is_drained {
                ready!(self.poll_readable(cx));
            }
            match recv(self.socket.as_raw_fd(), buf, MsgFlags::MSG_DONTWAIT) {
                Err(nix::Error::EAGAIN) => self.is_drained = true,
                read => {
                    // A short read has emptied the socket. After the peer's end, no further event would come.
                    let is_short = read.is_ok_and(|bytes| (1..buf.len()).contains(&bytes));
                    self.is_drained = is_short && !self.has_ended;
                    return Poll::Ready(Ok(read?));
                }
            }
        }
    }

    fn poll_readable(&mut self, cx: &Context<'_>) -> Poll<()> {
        let start =
            || Request::poll_multishot(self.ring.clone(), self.socket.as_raw_fd(), libc::POLLIN | libc::POLLRDHUP);
        let poll = self.readable.get_or_insert_with(start);
        let events = ready!(poll.poll(cx));
        // A negative result is an error of the poll itself. That ends the poll, and the next wait starts another.
        self.has_ended |= events > 0 && events & ENDED != 0;
        if poll.is_finished() {
            self.readable = None;
        }
        Poll::Ready(())
    }

    /// Queues a send on the ring. The future gives the number of bytes sent, which is 0 for a full socket, and `bytes`.
    pub(crate) fn queue_send(&self, bytes: Vec<u8>) -> impl Future<Output = (io::Result<usize>, Vec<u8>)> + use<> {
        let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        let send = opcode::Send::new(types::Fd(self.socket.as_raw_fd()), bytes.as_ptr(), length).flags(SEND_FLAGS);
        // SAFETY: the request reads the vector's heap memory.
        let request = unsafe { Request::start(self.ring.clone(), send.build(), bytes) };
        async move {
            match request.finish().await {
                (Err(error), bytes) if error.kind() == ErrorKind::WouldBlock => (Ok(0), bytes),
                sent => sent,
            }
        }
    }

    /// Tries to send before it waits, because callers take `Pending` to mean that the socket is full.
    pub(crate) fn poll_send(&mut self, cx: &Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        loop {
            match self.socket.send_with_flags(buf, SEND_FLAGS) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                sent => return Poll::Ready(sent),
            }
            // Multishot, because the kernel also reports a peer's half-close to every poll. A new poll would report it
            // again at once, and the caller would spin until the peer reads.
            let start = || Request::poll_multishot(self.ring.clone(), self.socket.as_raw_fd(), libc::POLLOUT);
            let poll = self.writable.get_or_insert_with(start);
            ready!(poll.poll(cx));
            if poll.is_finished() {
                self.writable = None;
            }
        }
    }
}

impl Drop for RingStream {
    /// A send that is still queued must not reach the next socket that gets this descriptor's number.
    fn drop(&mut self) {
        self.ring.submit();
    }
}

pub(crate) async fn connect(ring: Rc<Ring>, peer: SocketAddr) -> io::Result<OwnedFd> {
    let socket = Socket::new(Domain::for_address(peer), Type::STREAM.nonblocking(), None)?;
    match socket.connect(&peer.into()) {
        Err(error) if error.raw_os_error() != Some(libc::EINPROGRESS) => return Err(error),
        _ => Request::poll_once(ring, socket.as_raw_fd(), libc::POLLOUT).result().await?,
    };
    socket.take_error()?.map_or(Ok(socket.into()), Err)
}

/// Accepts from a non-blocking listener. If the future is dropped, a waiting connection stays in the backlog.
pub(crate) async fn accept(ring: &Rc<Ring>, listener: &TcpListener) -> io::Result<OwnedFd> {
    loop {
        match listener.accept() {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            accepted => return Ok(accepted?.0.into()),
        }
        Request::poll_once(ring.clone(), listener.as_raw_fd(), libc::POLLIN).result().await?;
    }
}
