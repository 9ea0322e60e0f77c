//! An outgoing connection for threads that may block, with or without TLS.
use rustls::{ClientConfig, ClientConnection, Stream as Tls};
use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

pub struct Stream {
    socket: TcpStream,
    tls: Option<Box<ClientConnection>>,
}

impl Stream {
    pub fn plain(socket: TcpStream) -> Self {
        Stream { socket, tls: None }
    }

    /// Completes the TLS handshake if `config` is given, within the socket's timeouts.
    pub fn handshake(mut socket: TcpStream, config: Option<Arc<ClientConfig>>) -> io::Result<Self> {
        let Some(config) = config else { return Ok(Stream::plain(socket)) };
        let mut tls = ClientConnection::new(config, socket.peer_addr()?.ip().into()).map_err(io::Error::other)?;
        tls.complete_io(&mut socket)?;
        Ok(Stream { socket, tls: Some(Box::new(tls)) })
    }

    pub fn socket(&self) -> &TcpStream {
        &self.socket
    }

    pub fn into_socket(self) -> TcpStream {
        self.socket
    }

    /// Returns false if the peer has closed the connection. Does not block, and may discard data that the peer has
    /// sent.
    pub fn is_open(&mut self) -> bool {
        if self.socket.set_nonblocking(true).is_err() {
            return false;
        }
        let is_open =
            self.read(&mut [0; 1024]).map_or_else(|error| error.kind() == ErrorKind::WouldBlock, |got| got > 0);
        self.socket.set_nonblocking(false).is_ok() && is_open
    }
}

impl Read for Stream {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        match &mut self.tls {
            Some(tls) => Tls::new(&mut **tls, &mut self.socket).read(buf),
            None => self.socket.read(buf),
        }
    }
}

impl Write for Stream {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else { return self.socket.write(buf) };
        let mut stream = Tls::new(&mut **tls, &mut self.socket);
        let written = stream.write(buf)?;
        stream.flush().map(|()| written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
