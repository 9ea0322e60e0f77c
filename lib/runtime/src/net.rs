//! Stream sockets on the executor of this thread. Both back ends wait for readiness, and then make a non-blocking call.
use crate::Backend;
use crate::ring::socket::{self, RingStream, SEND_FLAGS};
use crate::ring::state::Ring;
use futures_lite::{AsyncRead, AsyncWrite};
use glommio::net::AcceptedTcpStream;
use nix::fcntl::{FcntlArg, FdFlag, fcntl};
use nix::sys::socket::{MsgFlags, recv, send};
use socket2::{SockRef, Socket};
use std::io::{self, ErrorKind};
use std::net::{Shutdown, SocketAddr};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, IntoRawFd, OwnedFd, RawFd};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::unix::AsyncFd;

/// A connected TCP or Unix stream socket.
pub struct Stream(StreamKind);

enum StreamKind {
    Ring(RingStream),
    IoUring(glommio::net::TcpStream),
    Epoll(AsyncFd<Socket>),
}

impl From<glommio::net::TcpStream> for Stream {
    fn from(stream: glommio::net::TcpStream) -> Self {
        Stream(StreamKind::IoUring(stream))
    }
}

impl Stream {
    /// Connects to `peer` within the timeout `limit`, which must not be zero.
    pub async fn connect(peer: SocketAddr, limit: Duration) -> io::Result<Self> {
        // An unreachable network fails at once. A new task would then run on while its spawner still borrows state.
        futures_lite::future::yield_now().await;
        let timed_out = || io::Error::new(ErrorKind::TimedOut, "connection timed out");
        if let Some(ring) = Ring::current() {
            return Self::adopt(crate::timeout(limit, socket::connect(ring, peer)).await.ok_or_else(timed_out)??);
        }
        match Backend::current() {
            Backend::IoUring => Ok(glommio::net::TcpStream::connect_timeout(peer, limit).await?.into()),
            Backend::Epoll => {
                let stream = crate::timeout(limit, tokio::net::TcpStream::connect(peer)).await;
                Self::adopt(stream.ok_or_else(timed_out)??.into_std()?.into())
            }
        }
    }

    /// Takes over a connected socket.
    pub fn adopt(socket: OwnedFd) -> io::Result<Self> {
        if let Some(ring) = Ring::current() {
            return Ok(Stream(StreamKind::Ring(RingStream::new(ring, socket.into()))));
        }
        Ok(Stream(match Backend::current() {
            // SAFETY: `into_raw_fd` gives up the only ownership of the socket, and the glommio stream takes it over.
            Backend::IoUring => StreamKind::IoUring(unsafe { FromRawFd::from_raw_fd(socket.into_raw_fd()) }),
            // SAFETY: the registration owns the socket, which stays open and unchanged until it is dropped.
            Backend::Epoll => StreamKind::Epoll(unsafe { AsyncFd::register(socket.into()) }?),
        }))
    }

    /// Takes `bytes`, to send them in one system call with the other requests of this event loop iteration. The result
    /// is how many the socket took without waiting, and the vector. Write nothing else until then.
    ///
    /// Returns `None`, and leaves `bytes` alone, if the executor has no ring of its own.
    pub fn queue_send(
        &self,
        bytes: &mut Vec<u8>,
    ) -> Option<impl Future<Output = (io::Result<usize>, Vec<u8>)> + use<>> {
        let StreamKind::Ring(stream) = &self.0 else { return None };
        Some(stream.queue_send(std::mem::take(bytes)))
    }

    /// The socket, for its options and addresses.
    pub fn socket(&self) -> SockRef<'_> {
        self.into()
    }

    pub fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.socket().peer_addr()?.as_socket().ok_or_else(|| ErrorKind::InvalidInput.into())
    }

    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket().local_addr()?.as_socket().ok_or_else(|| ErrorKind::InvalidInput.into())
    }
}

impl AsFd for Stream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match &self.0 {
            StreamKind::Ring(stream) => stream.socket.as_fd(),
            // SAFETY: the stream owns the descriptor, and is borrowed for as long as the result lives.
            StreamKind::IoUring(stream) => unsafe { BorrowedFd::borrow_raw(stream.as_raw_fd()) },
            StreamKind::Epoll(socket) => socket.as_fd(),
        }
    }
}

impl AsyncRead for Stream {
    #[inline]
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        match &mut self.0 {
            StreamKind::Ring(stream) => stream.poll_receive(cx, buf),
            StreamKind::IoUring(stream) => Pin::new(stream).poll_read(cx, buf),
            StreamKind::Epoll(socket) => poll_receive(socket, cx, buf),
        }
    }
}

impl AsyncWrite for Stream {
    #[inline]
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        match &mut self.0 {
            StreamKind::Ring(stream) => stream.poll_send(cx, buf),
            // glommio's send lacks `MSG_NOSIGNAL`, so it is called only to wait for a full socket.
            StreamKind::IoUring(stream) => {
                match send(stream.as_raw_fd(), buf, MsgFlags::from_bits_retain(SEND_FLAGS)) {
                    Err(nix::Error::EAGAIN) => Pin::new(stream).poll_write(cx, buf),
                    sent => Poll::Ready(Ok(sent?)),
                }
            }
            StreamKind::Epoll(socket) => poll_send(socket, cx, buf),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.socket().shutdown(Shutdown::Write))
    }
}

fn poll_receive(socket: &AsyncFd<Socket>, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
    loop {
        let mut readable = ready!(socket.poll_read_ready(cx))?;
        if let Ok(read) = readable.try_io(|socket| Ok(recv(socket.as_raw_fd(), buf, MsgFlags::MSG_DONTWAIT)?)) {
            // A short read has emptied the socket, so the next read would return `WouldBlock` until epoll reports more
            // input.
            if read.as_ref().is_ok_and(|bytes| (1..buf.len()).contains(bytes)) {
                readable.clear_ready();
            }
            return Poll::Ready(read);
        }
    }
}

/// Tries to send before it polls for readiness, because callers take `Pending` to mean that the socket is full.
fn poll_send(socket: &AsyncFd<Socket>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
    loop {
        match socket.get_ref().send_with_flags(buf, SEND_FLAGS) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => ready!(socket.poll_write_ready(cx))?.clear_ready(),
            sent => return Poll::Ready(sent),
        }
    }
}

/// A listening TCP socket.
pub struct Listener(ListenerKind);

enum ListenerKind {
    Ring(Rc<Ring>, std::net::TcpListener),
    IoUring(glommio::net::TcpListener),
    Epoll(tokio::net::TcpListener),
}

impl Listener {
    /// Takes over a listening socket.
    pub fn adopt(socket: std::net::TcpListener) -> io::Result<Self> {
        if let Some(ring) = Ring::current() {
            socket.set_nonblocking(true)?;
            return Ok(Listener(ListenerKind::Ring(ring, socket)));
        }
        // Set the blocking mode for both back ends, because the socket may be inherited from a process with the other
        // back end.
        socket.set_nonblocking(Backend::current() == Backend::Epoll)?;
        Ok(Listener(match Backend::current() {
            // SAFETY: `into_raw_fd` gives up the only ownership of the socket, and the glommio listener takes it over.
            Backend::IoUring => ListenerKind::IoUring(unsafe { FromRawFd::from_raw_fd(socket.into_raw_fd()) }),
            Backend::Epoll => ListenerKind::Epoll(tokio::net::TcpListener::from_std(socket)?),
        }))
    }

    /// If the future is dropped, a waiting connection stays in the backlog. Only on glommio's own rings can the kernel
    /// have accepted it already, and then it is never served.
    pub async fn accept(&self) -> io::Result<Accepted> {
        Ok(match &self.0 {
            ListenerKind::Ring(ring, listener) => {
                let descriptor = socket::accept(ring, listener).await?.into_raw_fd();
                // SAFETY: as in `descriptor_of`.
                Accepted::IoUring(unsafe { std::mem::transmute::<RawFd, AcceptedTcpStream>(descriptor) })
            }
            ListenerKind::IoUring(listener) => Accepted::IoUring(close_on_exec(listener.shared_accept().await?)),
            ListenerKind::Epoll(listener) => Accepted::Epoll(listener.accept().await?.0.into_std()?.into()),
        })
    }
}

/// Sets `FD_CLOEXEC`, because glommio accepts a waiting connection without `SOCK_CLOEXEC`. A broker that restarts
/// itself would keep such a socket open and never serve it, so its client would wait instead of reconnecting.
fn close_on_exec(accepted: AcceptedTcpStream) -> AcceptedTcpStream {
    // SAFETY: `accepted` owns the descriptor, and outlives this borrow.
    let socket = unsafe { BorrowedFd::borrow_raw(descriptor_of(accepted)) };
    fcntl(socket, FcntlArg::F_SETFD(FdFlag::FD_CLOEXEC)).expect("the descriptor is open");
    accepted
}

fn descriptor_of(accepted: AcceptedTcpStream) -> RawFd {
    // SAFETY: in the pinned version of glommio, the type is `Copy` and its only field is the descriptor, which it
    // offers no way to read. `transmute` checks that the sizes are equal.
    unsafe { std::mem::transmute::<AcceptedTcpStream, RawFd>(accepted) }
}

/// An accepted socket that can still move to another thread. Call [`Accepted::bind_to_executor`] even to discard it,
/// because dropping the `IoUring` variant does not close the descriptor.
pub enum Accepted {
    IoUring(AcceptedTcpStream),
    Epoll(OwnedFd),
}

impl Accepted {
    /// Attaches the socket to this thread's executor, which must have the listener's back end.
    pub fn bind_to_executor(self) -> io::Result<Stream> {
        match self {
            // SAFETY: this value is the descriptor's owner, and is consumed.
            Accepted::IoUring(accepted) => Stream::adopt(unsafe { OwnedFd::from_raw_fd(descriptor_of(accepted)) }),
            Accepted::Epoll(socket) => Stream::adopt(socket),
        }
    }
}
