//! One TLS connection over a non-blocking socket that the caller owns.
//!
//! rustls reads 4 KiB at a time, and the usual adapters make a system call for each of them, or keep a buffer for each connection. Here one
//! large read goes to a buffer of the thread, so an idle connection stays small. After the handshake, reading never writes and writing
//! never reads, so two tasks can share a session.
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
    /// Received, and not decrypted yet.
    unread: Vec<u8>,
    /// Of the caller's bytes, how many are encrypted and not sent yet.
    taken: usize,
}

impl Session {
    /// `received` is what was already read from the socket.
    pub fn server(config: Arc<ServerConfig>, received: Vec<u8>) -> io::Result<Self> {
        let tls = ServerConnection::new(config).map_err(io::Error::other)?;
        Ok(Session { tls: Box::new(tls.into()), unread: received, taken: 0 })
    }

    pub fn client(config: Arc<ClientConfig>, peer: IpAddr) -> io::Result<Self> {
        let tls = ClientConnection::new(config, peer.into()).map_err(io::Error::other)?;
        Ok(Session { tls: Box::new(tls.into()), unread: Vec::new(), taken: 0 })
    }

    /// Must be complete before anything is read or written. `InvalidData` means that the peer or its certificate was refused.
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
                let _ = self.poll_flush(cx, socket); // the alert, if the socket takes it
                return Poll::Ready(Err(io::Error::new(ErrorKind::InvalidData, error)));
            }
        }
    }

    /// Fills `buf`, unless the socket runs dry first. 0 is the end of the stream.
    pub fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        socket: &mut dyn Socket,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        thread_local!(static CIPHERTEXT: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_BYTES_MAX]));
        let (mut got, unread) = (0, std::mem::take(&mut self.unread));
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

    /// Decrypts into `buf` from `got` on, and keeps what does not fit. False once the peer has closed the session.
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

    /// Returns how many bytes of `buf` are in the socket. After `Pending`, the next call must have the same bytes.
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

/// A socket as the writer that rustls wants.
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
