//! Accepts connections, reads their PROXY protocol header and completes their TLS handshake. Each server sets its own
//! limits on the number of connections and on the time for these steps.
use super::Stream;
use std::io::{self, Cursor, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::{self, ContentType, ServerConfig};
use uringmq_security::Transport;
use uringmq_security::transport::Greeting;

const FIRST_READ_BYTES: usize = 512;

pub struct Acceptor {
    pub listener: TcpListener,
    /// The pause after a failure. Without free file descriptors, an immediate retry would fail again.
    pub pause: Duration,
    pub log_failure: fn(&io::Error),
}

impl Acceptor {
    /// Waits for the next connection, retrying after failures. Cancelling it loses no connection.
    pub async fn next(&self) -> (TcpStream, SocketAddr) {
        loop {
            match self.listener.accept().await {
                Ok((socket, peer)) => return (socket, crate::listen::canonical(peer)),
                Err(error) => (self.log_failure)(&error),
            }
            tokio::time::sleep(self.pause).await;
        }
    }
}

/// An accepted connection whose first bytes decide whether it uses TLS.
pub struct Incoming {
    socket: TcpStream,
    /// Bytes that were read ahead. The stream returns them first.
    received: Vec<u8>,
}

impl Incoming {
    pub fn new(socket: TcpStream) -> io::Result<Self> {
        socket.set_nodelay(true)?;
        Ok(Incoming { socket, received: Vec::with_capacity(FIRST_READ_BYTES) })
    }

    /// Applies the rules of `transport` to the first bytes, and consumes the PROXY protocol header if there is one.
    ///
    /// # Errors
    /// `InvalidData` if the peer is refused. The text names what it sent.
    pub async fn greet(&mut self, transport: &Transport, peer: SocketAddr) -> io::Result<Greeting> {
        let refused = |what| io::Error::new(ErrorKind::InvalidData, what);
        loop {
            if let Some(greeting) = transport.greet(peer, &self.received).map_err(refused)? {
                self.received.drain(..greeting.header_bytes);
                return Ok(greeting);
            }
            if self.socket.read_buf(&mut self.received).await? == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
        }
    }

    /// Whether the peer begins with a TLS handshake. Call it instead of [`Incoming::greet`] on a port that always
    /// accepts plain text and takes no PROXY protocol header.
    pub async fn starts_with_tls(&mut self) -> io::Result<bool> {
        if self.received.is_empty() {
            self.socket.read_buf(&mut self.received).await?;
        }
        Ok(self.received.first() == Some(&ContentType::Handshake.into()))
    }

    /// Completes the TLS handshake if `tls` is given.
    pub async fn into_stream(self, tls: Option<Arc<ServerConfig>>) -> io::Result<Stream> {
        let (reader, writer) = self.socket.into_split();
        let stream = tokio::io::join(Cursor::new(self.received).chain(reader), writer);
        let Some(config) = tls else { return Ok(Box::new(stream)) };
        Ok(Box::new(TlsAcceptor::from(config).accept(stream).await?))
    }
}

/// Whether an error of [`Incoming::into_stream`] means that the peer has refused the handshake with a TLS alert.
pub fn is_alert_of_peer(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
    matches!(cause, Some(rustls::Error::AlertReceived(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As `tokio_rustls` reports a failed handshake.
    fn failure(cause: rustls::Error) -> io::Error {
        io::Error::new(ErrorKind::InvalidData, cause)
    }

    #[test]
    fn an_alert_of_the_peer_is_recognized_by_its_type() {
        let alert = failure(rustls::Error::AlertReceived(rustls::AlertDescription::UnknownCA));
        assert!(is_alert_of_peer(&alert));

        let same_text = io::Error::new(ErrorKind::InvalidData, alert.to_string());
        assert!(!is_alert_of_peer(&same_text));
        assert!(!is_alert_of_peer(&failure(rustls::Error::NoCertificatesPresented)));
        assert!(!is_alert_of_peer(&ErrorKind::UnexpectedEof.into()));
    }
}
