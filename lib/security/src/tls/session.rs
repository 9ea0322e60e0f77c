//! One TLS connection over a non-blocking socket that the caller owns.
//!
//! rustls reads 4 KiB at a time, and the usual adapters either make a system call per read or keep a buffer per
//! connection. This module makes one large read into a thread-local buffer, so an idle connection stays small. After
//! the handshake, reading never writes and writing never reads, so two tasks can share a session.
use futures_lite::{AsyncRead, AsyncWrite, ready};
use rustls::{ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection};
use std::cell::RefCell;
use std::io::{self, ErrorKind, Read, Write};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

const READ_BYTES_MIN: usize = 4096;
const READ_BYTES_MAX: usize = 256 * 1024;

pub trait Socket: AsyncRead + AsyncWrite + Unpin {}
impl<T: AsyncRead + AsyncWrite + Unpin> Socket for T {}

pub struct Session {
    tls: Box<Connection>,
    /// Ciphertext that has been received but not yet decrypted.
    unread: Vec<u8>,
    /// The number of plaintext bytes of the pending write that are encrypted but not yet fully sent.
    taken: usize,
}

impl Session {
    /// Creates a server session. `received` holds the bytes already read from the socket.
    pub fn server(config: Arc<ServerConfig>, received: Vec<u8>) -> io::Result<Self> {
        let tls = ServerConnection::new(config).map_err(io::Error::other)?;
        Ok(Session { tls: Box::new(tls.into()), unread: received, taken: 0 })
    }

    pub(crate) fn client(config: Arc<ClientConfig>, peer: IpAddr) -> io::Result<Self> {
        let tls = ClientConnection::new(config, peer.into()).map_err(io::Error::other)?;
        Ok(Session { tls: Box::new(tls.into()), unread: Vec::new(), taken: 0 })
    }

    /// Drives the handshake, which must complete before any read or write. `InvalidData` means that the peer or its
    /// certificate was rejected.
    pub fn poll_handshake(&mut self, cx: &mut Context<'_>, socket: &mut dyn Socket) -> Poll<io::Result<()>> {
        loop {
            ready!(self.poll_flush(cx, socket))?;
            if !self.tls.is_handshaking() {
                self.unread.shrink_to_fit();
                return Poll::Ready(Ok(()));
            }
            if self.unread.is_empty() {
                let mut piece = [0; READ_BYTES_MIN];
                let got = ready!(Pin::new(&mut *socket).poll_read(cx, &mut piece))?;
                self.unread.extend_from_slice(&piece[..got]);
            }
            match self.tls.read_tls(&mut &self.unread[..])? {
                0 => return Poll::Ready(Err(ErrorKind::UnexpectedEof.into())),
                used => drop(self.unread.drain(..used)),
            }
            if let Err(error) = self.tls.process_new_packets() {
                let _ = self.poll_flush(cx, socket); // Try to send the TLS alert.
                return Poll::Ready(Err(io::Error::new(ErrorKind::InvalidData, error)));
            }
        }
    }

    /// Reads until `buf` is full or the socket has no more data. Returns 0 at the end of the stream.
    pub fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        socket: &mut dyn Socket,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        thread_local!(static CIPHERTEXT: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_BYTES_MAX]));
        let mut got = 0;
        let unread = std::mem::take(&mut self.unread);
        let mut is_open = self.decrypt(&unread, buf, &mut got)?;
        CIPHERTEXT.with_borrow_mut(|ciphertext| {
            while is_open && got < buf.len() {
                let piece = &mut ciphertext[..(buf.len() - got).clamp(READ_BYTES_MIN, READ_BYTES_MAX)];
                let read = match Pin::new(&mut *socket).poll_read(cx, piece) {
                    Poll::Pending if got == 0 => return Poll::Pending,
                    Poll::Pending | Poll::Ready(Ok(0)) => break,
                    Poll::Ready(Err(_)) if got > 0 => break,
                    Poll::Ready(read) => read?,
                };
                is_open = self.decrypt(&piece[..read], buf, &mut got)?;
                if read < piece.len() && got > 0 {
                    break;
                }
            }
            Poll::Ready(Ok(got))
        })
    }

    /// Decrypts `input` into `buf` at position `got`, and buffers what does not fit. Returns false once the peer has
    /// closed the session.
    fn decrypt(&mut self, mut input: &[u8], buf: &mut [u8], got: &mut usize) -> io::Result<bool> {
        while *got < buf.len() {
            match self.tls.reader().read(&mut buf[*got..]) {
                Ok(0) => return Ok(false),
                Ok(bytes) => *got += bytes,
                Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
                Err(_) if input.is_empty() => break,
                Err(_) => {
                    self.tls.read_tls(&mut input)?;
                    self.tls.process_new_packets().map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
                }
            }
        }
        self.unread.extend_from_slice(input);
        Ok(true)
    }

    /// Encrypts and sends a prefix of `buf`, and returns its length. After `Pending`, the next call must pass the same
    /// bytes.
    pub fn poll_write(&mut self, cx: &mut Context<'_>, socket: &mut dyn Socket, buf: &[u8]) -> Poll<io::Result<usize>> {
        if self.taken == 0 {
            self.taken = self.tls.writer().write(buf)?;
        }
        ready!(self.poll_flush(cx, socket))?;
        Poll::Ready(Ok(std::mem::take(&mut self.taken)))
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>, socket: &mut dyn Socket) -> Poll<io::Result<()>> {
        while self.tls.wants_write() {
            match self.tls.write_tls(&mut Polled { cx, socket }) {
                Ok(0) => return Poll::Ready(Err(ErrorKind::WriteZero.into())),
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Poll::Pending,
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
        Poll::Ready(Ok(()))
    }
}

/// Adapts an async socket to `std::io::Write` for rustls, mapping `Pending` to `WouldBlock`.
struct Polled<'a, 'c> {
    cx: &'a mut Context<'c>,
    socket: &'a mut dyn Socket,
}

impl Write for Polled<'_, '_> {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        match Pin::new(&mut *self.socket).poll_write(self.cx, buf) {
            Poll::Ready(written) => written,
            Poll::Pending => Err(ErrorKind::WouldBlock.into()),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
