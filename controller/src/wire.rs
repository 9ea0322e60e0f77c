//! The controller's connections as streams of bytes, behind their PROXY protocol header and inside their TLS.
use std::io::{self, Cursor, ErrorKind};
use std::net::SocketAddr;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsConnector};
use uringmq_security::Transport;
use uringmq_security::tls::Purpose;
use uringmq_security::transport::HANDSHAKE_MAX;

pub trait Bytes: AsyncRead + AsyncWrite + Send + Sync + Unpin + std::fmt::Debug {}
impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin + std::fmt::Debug> Bytes for T {}

/// What is written must be flushed.
pub type Stream = Box<dyn Bytes>;

/// The stream of an accepted socket, and its client. `InvalidData` names what the peer sent.
pub async fn accept(
    transport: &Transport,
    mut socket: TcpStream,
    peer: SocketAddr,
) -> io::Result<(Stream, SocketAddr)> {
    socket.set_nodelay(true)?;
    let mut bytes = Vec::with_capacity(512);
    let greeting = loop {
        if socket.read_buf(&mut bytes).await? == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        if let Some(greeting) =
            transport.greet(peer, &bytes).map_err(|what| io::Error::new(ErrorKind::InvalidData, what))?
        {
            break greeting;
        }
    };
    let (reader, writer) = socket.into_split();
    let stream = tokio::io::join(Cursor::new(bytes.split_off(greeting.header_bytes)).chain(reader), writer);
    let Some(config) = greeting.tls else { return Ok((Box::new(stream), greeting.peer)) };
    let failed = |error: io::Error| io::Error::new(error.kind(), format!("a TLS handshake that failed: {error}"));
    let stream = timeout(HANDSHAKE_MAX, TlsAcceptor::from(config).accept(stream)).await?.map_err(failed)?;
    Ok((Box::new(stream), greeting.peer))
}

pub async fn connect(transport: &Transport, address: &str) -> io::Result<Stream> {
    let socket = TcpStream::connect(address).await?;
    socket.set_nodelay(true)?;
    let Some(config) = transport.client_tls(Purpose::Remoting) else { return Ok(Box::new(socket)) };
    let name = socket.peer_addr()?.ip().into();
    Ok(Box::new(timeout(HANDSHAKE_MAX, TlsConnector::from(config).connect(name, socket)).await??))
}
