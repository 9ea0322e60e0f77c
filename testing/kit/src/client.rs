//! The blocking remoting client of the tests and rigs. This file sends and receives frames, and the submodules add the
//! requests of a broker and a NameServer.
//!
//! The methods that return an `io::Result` serve the rigs, which expect failures. All others panic on an error.
pub(crate) mod messages;
pub(crate) mod pop;
mod requests;

use crate::frames::{binary_frame, json_frame, with_version};
use std::cell::RefCell;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;
use uringmq_net::client::{Decoded, Framing};
use uringmq_proto::command::{FLAG_ONEWAY, OwnedCommand, Value, write_request};
use uringmq_security::Transport;
use uringmq_security::tls::Purpose;
use uringmq_security::tls::blocking::Stream;

/// The timeout for a response.
const PATIENCE: Duration = Duration::from_secs(60);

thread_local!(static LOGIN: RefCell<Arc<Transport>> = RefCell::default());

/// The guard returned by [`Client::log_in`]. Dropping it restores this thread's default transport.
pub struct Login;

impl Drop for Login {
    fn drop(&mut self) {
        LOGIN.take();
    }
}

/// Whether a request asks for a response.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Reply {
    Wanted,
    Unwanted,
}

pub struct Client {
    pub stream: TcpStream,
    tls: Option<Stream>,
    transport: Arc<Transport>,
    buffer: Vec<u8>,
    framing: Framing,
    opaque: i32,
    /// Requests carry the ROCKETMQ binary header.
    binary: bool,
    /// If set, the send and pull helpers panic on any response code but `SUCCESS`.
    pub must_succeed: bool,
    /// Overrides the protocol version in JSON headers.
    pub version: Option<i32>,
    /// If set, a call panics when the server sends any frame that is not a response.
    pub responses_only: bool,
}

impl Client {
    pub fn connect(addr: SocketAddr) -> Self {
        Client::connect_with(addr, &Client::login()).unwrap_or_else(|e| panic!("{addr}: {e}"))
    }

    /// Makes new clients on this thread use the credentials and TLS settings of `transport`, until the returned guard
    /// is dropped.
    #[must_use]
    pub fn log_in(transport: Arc<Transport>) -> Login {
        LOGIN.set(transport);
        Login
    }

    pub fn login() -> Arc<Transport> {
        LOGIN.with_borrow(Arc::clone)
    }

    pub fn connect_with(addr: SocketAddr, transport: &Arc<Transport>) -> io::Result<Self> {
        let socket = TcpStream::connect(addr)?;
        socket.set_read_timeout(Some(PATIENCE))?;
        Client::over(socket, transport, Framing { bytes_max: usize::MAX, ..Framing::default() })
    }

    /// A client on a connected socket, whose timeouts it keeps.
    pub fn over(socket: TcpStream, transport: &Arc<Transport>, framing: Framing) -> io::Result<Self> {
        socket.set_nodelay(true)?;
        let mut client = Client {
            stream: socket,
            tls: None,
            transport: Arc::default(),
            buffer: Vec::new(),
            framing,
            opaque: 0,
            binary: false,
            must_succeed: false,
            version: None,
            responses_only: false,
        };
        client.secure(transport)?;
        Ok(client)
    }

    /// Signs later requests with the credentials of `transport`, and performs the TLS handshake if it enables TLS.
    pub fn secure(&mut self, transport: &Arc<Transport>) -> io::Result<()> {
        self.transport = transport.clone();
        if let Some(config) = transport.client_tls(Purpose::Remoting) {
            self.tls = Some(Stream::handshake(self.stream.try_clone()?, Some(config))?);
        }
        Ok(())
    }

    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        match &mut self.tls {
            Some(tls) => tls.write_all(bytes),
            None => self.stream.write_all(bytes),
        }
    }

    /// Like `connect`, but returns `None` if the connection fails.
    pub fn try_connect(addr: SocketAddr) -> Option<Self> {
        Client::connect_with(addr, &Client::login()).ok()
    }

    /// Connects a client that sends ROCKETMQ binary headers if `binary` is set, and JSON headers otherwise.
    pub fn with_header_format(addr: SocketAddr, binary: bool) -> Self {
        Client { binary, ..Client::connect(addr) }
    }

    /// Sends a request without waiting for the response, and returns its `opaque`.
    pub fn ask(&mut self, code: i32, flag: i32, ext: &[(&str, &str)], body: &[u8]) -> i32 {
        self.opaque += 1;
        let frame = match self.binary {
            _ if self.transport.credentials().is_some() => {
                let (mut out, ext) =
                    (Vec::new(), Vec::from_iter(ext.iter().map(|(key, value)| (*key, Value::from(*value)))));
                self.transport.write_request(&mut out, (code, self.opaque, flag == FLAG_ONEWAY), &ext, body);
                out
            }
            true => binary_frame(code, self.opaque, flag, ext, body),
            false => json_frame(code, self.opaque, flag, ext, body),
        };
        let frame = match self.version {
            Some(version) => with_version(&frame, version),
            None => frame,
        };
        self.raw(&frame);
        self.opaque
    }

    /// Sends a request with exactly these fields, so without a signature of its own. Returns its `opaque`.
    pub fn write_request(
        &mut self,
        code: i32,
        reply: Reply,
        ext: &[(&str, Value<'_>)],
        body: &[u8],
    ) -> io::Result<i32> {
        self.opaque += 1;
        let mut frame = Vec::new();
        write_request(&mut frame, code, self.opaque, reply == Reply::Unwanted, ext, body);
        self.write_all(&frame)?;
        Ok(self.opaque)
    }

    /// Writes all of `bytes`, and panics on any error.
    pub fn write(&mut self, bytes: &[u8]) {
        self.write_all(bytes).expect("the peer reads");
    }

    /// Writes `bytes`, tolerating a close by the peer. The next read detects the close.
    pub fn raw(&mut self, bytes: &[u8]) {
        match self.write_all(bytes) {
            Err(e) if !matches!(e.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe) => panic!("write: {e}"),
            _ => {}
        }
    }

    /// The next frame; `None` when the peer closed.
    pub fn receive(&mut self) -> Option<OwnedCommand> {
        self.receive_or(|e| panic!("no answer: {e}"))
    }

    /// As `receive`, calling `nudge` each time that no input arrives for 20 ms.
    pub fn receive_nudging(&mut self, nudge: impl Fn()) -> OwnedCommand {
        self.stream.set_read_timeout(Some(Duration::from_millis(20))).expect("a timeout");
        let on_error = |e: io::Error| {
            assert_eq!(e.kind(), ErrorKind::WouldBlock, "{e}");
            nudge();
        };
        self.receive_or(on_error).expect("the connection stays open")
    }

    fn receive_or(&mut self, on_error: impl Fn(io::Error)) -> Option<OwnedCommand> {
        loop {
            match self.read_command() {
                Ok(command) => return Some(command),
                Err(error) if is_close(&error) => return None,
                Err(error) => on_error(error),
            }
        }
    }

    /// The next frame. A close by the peer is `UnexpectedEof`. May be called again after a timeout.
    pub fn read_command(&mut self) -> io::Result<OwnedCommand> {
        loop {
            let decoded = self.framing.decode(&self.buffer, |command, _| OwnedCommand::from(command));
            if let Decoded::Complete { value, bytes } = decoded.map_err(io::Error::other)? {
                self.buffer.drain(..bytes);
                return Ok(value);
            }
            let mut piece = [0; 1 << 16];
            let read = match &mut self.tls {
                Some(tls) => tls.read(&mut piece),
                None => self.stream.read(&mut piece),
            };
            match read {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(bytes) => self.buffer.extend_from_slice(&piece[..bytes]),
                Err(e) if e.kind() == ErrorKind::Interrupted => {} // This happens if the machine was briefly suspended.
                Err(e) => return Err(e),
            }
        }
    }

    /// Waits for the response with this `opaque`, skipping requests from the server.
    pub fn answer_to(&mut self, opaque: i32) -> OwnedCommand {
        loop {
            let got = self.receive().unwrap_or_else(|| panic!("closed instead of an answer to {opaque}"));
            assert!(!self.responses_only || got.flag == 1, "not a response: {got:?}");
            if got.flag & 1 != 0 {
                assert_eq!(got.opaque, opaque, "the answer of another request: {got:?}");
                return got;
            }
        }
    }

    /// Sends a request and returns its response.
    pub fn call(&mut self, code: i32, ext: &[(&str, &str)], body: &[u8]) -> OwnedCommand {
        let opaque = self.ask(code, 0, ext, body);
        self.answer_to(opaque)
    }

    /// A call that must succeed.
    pub fn ok(&mut self, code: i32, ext: &[(&str, &str)], body: &[u8]) -> OwnedCommand {
        let answer = self.call(code, ext, body);
        assert_eq!(answer.code, 0, "code {code} {ext:?}: {:?}", answer.remark);
        answer
    }
}

/// TLS reports an alert as `InvalidData`. A TLS read first flushes buffered output, so it can fail with `BrokenPipe`.
fn is_close(error: &io::Error) -> bool {
    use ErrorKind::{BrokenPipe, ConnectionReset, InvalidData, UnexpectedEof};
    matches!(error.kind(), UnexpectedEof | InvalidData | ConnectionReset | BrokenPipe)
}
