//! One HA protocol socket, read and written by different futures on the same executor. It is closed when dropped.
use futures_lite::{AsyncRead, AsyncWrite};
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::net::{Shutdown, SocketAddr};
use std::pin::Pin;
use std::time::Duration;
use uringmq_remoting::greeting;
use uringmq_runtime::net::Stream;
use uringmq_security::Transport;
use uringmq_security::tls::{Purpose, Session};
use uringmq_security::transport::{HANDSHAKE_MAX, TLS_HANDSHAKE};

pub(crate) struct Link {
    pub peer: SocketAddr,
    /// Borrowed only within a single poll, so that the reading and writing futures can share it.
    stream: RefCell<Stream>,
    tls: Option<RefCell<Session>>,
    /// The byte that was read to tell plain text from TLS.
    first_byte: Cell<Option<u8>>,
}

impl Link {
    pub(crate) fn over(stream: Stream) -> io::Result<Self> {
        stream.socket().set_tcp_nodelay(true)?;
        let peer = uringmq_net::listen::canonical(stream.peer_addr()?);
        Ok(Link { peer, stream: RefCell::new(stream), tls: None, first_byte: Cell::new(None) })
    }

    pub(crate) async fn connect(peer: SocketAddr, timeout: Duration) -> io::Result<Self> {
        Link::over(Stream::connect(peer, timeout).await?)
    }

    /// Performs a slave's TLS handshake with its master, if `haTlsEnable` is set.
    pub(crate) async fn secure_as_slave(self, transport: &Transport) -> io::Result<Self> {
        let session = transport.client_session(Purpose::Replication, self.peer.ip())?;
        self.secure(session).await
    }

    /// Performs a master's TLS handshake with a slave, if `haTlsEnable` is set. A node that is being secured also
    /// admits a slave without TLS.
    pub(crate) async fn secure_as_master(self, transport: &Transport) -> io::Result<Self> {
        let mut received = Vec::new();
        if transport.is_being_secured() {
            let mut first = [0];
            uringmq_runtime::timeout(HANDSHAKE_MAX, self.read(&mut first)).await.ok_or(io::ErrorKind::TimedOut)??;
            if first != [TLS_HANDSHAKE] {
                self.first_byte.set(Some(first[0]));
                return Ok(self);
            }
            received.extend(first);
        }
        let session = transport.server_tls(Purpose::Replication).map(|config| Session::server(config, received));
        self.secure(session.transpose()?).await
    }

    async fn secure(mut self, session: Option<Session>) -> io::Result<Self> {
        if let Some(mut session) = session {
            let explain = |e: io::Error| io::Error::new(e.kind(), format!("{e}; is haTlsEnable set at both ends?"));
            greeting::secure(&mut session, self.stream.get_mut()).await.map_err(explain)?;
            self.tls = Some(RefCell::new(session));
        }
        Ok(self)
    }

    /// Lets the peer read the end of the stream, unless the connection uses TLS.
    pub(crate) fn end_plain_writes(&self) {
        if self.tls.is_none() {
            let _ = self.stream.borrow().socket().shutdown(Shutdown::Write); // fails if the peer has closed already
        }
    }

    /// Reads at least one byte. Fails with `UnexpectedEof` if the peer has closed the connection.
    pub(crate) async fn read(&self, buf: &mut [u8]) -> io::Result<usize> {
        if let Some(first) = buf.first_mut()
            && let Some(byte) = self.first_byte.take()
        {
            *first = byte;
            return Ok(1);
        }
        let read = poll_fn(|cx| match (&self.tls, &mut *self.stream.borrow_mut()) {
            (Some(tls), stream) => tls.borrow_mut().poll_read(cx, stream, buf),
            (None, stream) => Pin::new(stream).poll_read(cx, buf),
        });
        match read.await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            bytes => Ok(bytes),
        }
    }

    pub(crate) async fn write_all(&self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let written = poll_fn(|cx| match (&self.tls, &mut *self.stream.borrow_mut()) {
                (Some(tls), stream) => tls.borrow_mut().poll_write(cx, stream, bytes),
                (None, stream) => Pin::new(stream).poll_write(cx, bytes),
            });
            match written.await? {
                0 => return Err(io::ErrorKind::WriteZero.into()),
                wrote => bytes = &bytes[wrote..],
            }
        }
        Ok(())
    }
}
