//! The remoting client for threads that may block. It must not run on a shard.
use crate::client::{CallError, Exchange, Framing, Request};
use futures_lite::future::{block_on, ready};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};
use uringmq_proto::command::OwnedCommand;
use uringmq_resolve::addresses::Addresses;
use uringmq_security::Transport;
use uringmq_security::tls::Purpose;
use uringmq_security::tls::blocking::Stream;

/// The time limits for one connection attempt, one write and one read.
#[derive(Clone, Copy)]
pub struct Timeouts {
    pub connect: Duration,
    pub write: Duration,
    pub read: Duration,
}

/// Connects to the first address of `server` that accepts, by TLS if `transport` uses it.
pub fn connect(server: impl ToSocketAddrs, transport: &Transport, timeouts: Timeouts) -> io::Result<Stream> {
    let addresses = Addresses::new(server.to_socket_addrs()?)?;
    let socket = block_on(addresses.try_each(|address| ready(TcpStream::connect_timeout(&address, timeouts.connect))))?;
    socket.set_nodelay(true)?;
    socket.set_write_timeout(Some(timeouts.write))?;
    socket.set_read_timeout(Some(timeouts.read))?;
    Stream::handshake(socket, transport.client_tls(Purpose::Remoting))
}

/// As [`connect`], for a server's peer at `HOST:PORT`, whose last addresses are used while the resolver fails.
pub fn connect_peer(address: &str, transport: &Transport, timeouts: Timeouts) -> io::Result<Stream> {
    connect(&*block_on(uringmq_resolve::look_up_address(address))?, transport, timeouts)
}

/// A connection that carries one request, or one list of requests, at a time.
pub struct Client {
    stream: Stream,
    exchange: Exchange,
    response_timeout: Option<Duration>,
}

impl Client {
    pub fn new(stream: Stream, framing: Framing) -> Self {
        Client { stream, exchange: Exchange::new(framing), response_timeout: None }
    }

    /// Limits the time for a whole response, in place of the time for each read.
    pub fn with_response_timeout(self, timeout: Duration) -> Self {
        Client { response_timeout: Some(timeout), ..self }
    }

    /// As [`Client::with_response_timeout`], for a client in use.
    pub fn set_response_timeout(&mut self, timeout: Duration) {
        self.response_timeout = Some(timeout);
    }

    /// Whether an idle connection can take another request. Does not wait.
    pub fn is_reusable(&mut self) -> bool {
        // `is_open` discards input, which could be the rest of a partly received frame.
        !self.exchange.has_input() && self.stream.is_open()
    }

    /// Sends a request and returns its response, whatever the response code.
    pub fn call(&mut self, request: Request<'_>) -> Result<OwnedCommand, CallError> {
        self.stream.write_all(&self.exchange.start(request))?;
        self.read_response()
    }

    /// Sends all requests at once, and calls `each` with the index and the response of each, as they arrive. The server
    /// may run them in any order. The responses must fit into the socket's buffers, since none is read during the
    /// write.
    pub fn call_all(
        &mut self,
        requests: &[Request<'_>],
        mut each: impl FnMut(usize, OwnedCommand),
    ) -> Result<(), CallError> {
        let (frames, opaques) = self.exchange.start_all(requests);
        self.stream.write_all(&frames)?;
        for _ in requests {
            let response = self.exchange.next_response()?.map_or_else(|| self.read_response(), Ok)?;
            let index = opaques.iter().position(|opaque| *opaque == response.opaque);
            each(index.expect("only awaited responses are returned"), response);
        }
        Ok(())
    }

    /// Sends a request without waiting, and returns the opaque that its response will have. The requests that were sent
    /// this way stay pending together, until a call abandons them.
    pub fn send(&mut self, request: Request<'_>) -> Result<i32, CallError> {
        let (frame, opaque) = self.exchange.add(request);
        self.stream.write_all(&frame)?;
        Ok(opaque)
    }

    /// Returns the next response to a request of [`Client::send`], or `None` if none is complete within `timeout`. The
    /// connection stays usable then, and keeps `timeout` as its response timeout.
    pub fn receive(&mut self, timeout: Duration) -> Result<Option<OwnedCommand>, CallError> {
        if let Some(response) = self.exchange.next_response()? {
            return Ok(Some(response));
        }
        self.set_response_timeout(timeout);
        match self.read_response() {
            Err(CallError::Socket(error)) if error.kind() == ErrorKind::TimedOut => Ok(None),
            response => response.map(Some),
        }
    }

    fn read_response(&mut self) -> Result<OwnedCommand, CallError> {
        let sent = Instant::now();
        let mut buffer = [0; Exchange::READ_BYTES];
        loop {
            match self.response_timeout.map(|timeout| timeout.saturating_sub(sent.elapsed())) {
                Some(Duration::ZERO) => return Err(CallError::Socket(ErrorKind::TimedOut.into())),
                Some(left) => self.stream.socket().set_read_timeout(Some(left))?,
                None => {}
            }
            let bytes = match self.stream.read(&mut buffer) {
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                // A socket reports its timeout as `EAGAIN`, whose text would mislead.
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    return Err(CallError::Socket(ErrorKind::TimedOut.into()));
                }
                read => read?,
            };
            if let Some(response) = self.exchange.receive(&buffer[..bytes])? {
                return Ok(response);
            }
        }
    }
}
