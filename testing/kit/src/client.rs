//! The blocking client of all integration tests, which sends and receives frames. The tests of other crates include
//! this file by its path.
#![allow(dead_code)] // Each crate uses only some of these helpers.
use std::cell::RefCell;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;
use uringmq_proto::command::{Command, Head, OwnedCommand, Value, write_frame};
use uringmq_proto::frame::{self, Split};
use uringmq_security::Transport;
use uringmq_security::tls::Purpose;
use uringmq_security::tls::blocking::Stream;

/// The timeout for a response.
const PATIENCE: Duration = Duration::from_secs(60);
/// The protocol version sent in binary headers: `V5_5_0`.
const VERSION: i16 = 513;

thread_local!(static LOGIN: RefCell<Arc<Transport>> = RefCell::default());

/// The guard returned by [`Client::log_in`]. Dropping it restores this thread's default transport.
pub(crate) struct Login;

impl Drop for Login {
    fn drop(&mut self) {
        LOGIN.take();
    }
}

pub(crate) struct Client {
    pub stream: TcpStream,
    tls: Option<Stream>,
    transport: Arc<Transport>,
    buffer: Vec<u8>,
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
    pub(crate) fn connect(addr: SocketAddr) -> Self {
        Client::connect_with(addr, &Client::login()).unwrap_or_else(|e| panic!("{addr}: {e}"))
    }

    /// Makes new clients on this thread use the credentials and TLS settings of `transport`, until the returned guard
    /// is dropped.
    #[must_use]
    pub(crate) fn log_in(transport: Arc<Transport>) -> Login {
        LOGIN.set(transport);
        Login
    }

    pub(crate) fn login() -> Arc<Transport> {
        LOGIN.with_borrow(Arc::clone)
    }

    pub(crate) fn connect_with(addr: SocketAddr, transport: &Arc<Transport>) -> std::io::Result<Self> {
        let mut client = Client::of(TcpStream::connect(addr)?);
        client.secure(transport).map(|()| client)
    }

    /// Signs later requests with the credentials of `transport`, and performs the TLS handshake if it enables TLS.
    pub(crate) fn secure(&mut self, transport: &Arc<Transport>) -> std::io::Result<()> {
        self.transport = transport.clone();
        if let Some(config) = transport.client_tls(Purpose::Remoting) {
            self.stream.set_read_timeout(Some(PATIENCE))?;
            self.tls = Some(Stream::handshake(self.stream.try_clone()?, Some(config))?);
        }
        Ok(())
    }

    fn write_all(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        match &mut self.tls {
            Some(tls) => tls.write_all(bytes),
            None => self.stream.write_all(bytes),
        }
    }

    fn of(stream: TcpStream) -> Self {
        stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
        stream.set_nodelay(true).expect("no delay");
        Client {
            stream,
            tls: None,
            transport: Arc::default(),
            buffer: Vec::new(),
            opaque: 0,
            binary: false,
            must_succeed: false,
            version: None,
            responses_only: false,
        }
    }

    /// Like `connect`, but returns `None` if the connection fails.
    pub(crate) fn try_connect(addr: SocketAddr) -> Option<Self> {
        Client::connect_with(addr, &Client::login()).ok()
    }

    /// Connects a client that sends ROCKETMQ binary headers if `binary` is set, and JSON headers otherwise.
    pub(crate) fn with_header_format(addr: SocketAddr, binary: bool) -> Self {
        Client { binary, ..Client::connect(addr) }
    }

    /// Sends a request without waiting for the response, and returns its `opaque`.
    pub(crate) fn ask(&mut self, code: i32, flag: i32, ext: &[(&str, &str)], body: &[u8]) -> i32 {
        self.opaque += 1;
        let frame = match self.binary {
            _ if self.transport.credentials().is_some() => {
                let (mut out, ext) =
                    (Vec::new(), Vec::from_iter(ext.iter().map(|(key, value)| (*key, Value::from(*value)))));
                self.transport.write_request(&mut out, (code, self.opaque, flag == 2), &ext, body);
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

    /// Writes all of `bytes`, and panics on any error.
    pub(crate) fn write(&mut self, bytes: &[u8]) {
        self.write_all(bytes).expect("the peer reads");
    }

    /// Writes `bytes`, tolerating a close by the peer. The next read detects the close.
    pub(crate) fn raw(&mut self, bytes: &[u8]) {
        match self.write_all(bytes) {
            Err(e) if !matches!(e.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe) => panic!("write: {e}"),
            _ => {}
        }
    }

    /// The next frame; `None` when the peer closed.
    pub(crate) fn receive(&mut self) -> Option<OwnedCommand> {
        self.receive_or(|e| panic!("no answer: {e}"))
    }

    /// As `receive`, calling `nudge` each time that no input arrives for 20 ms.
    pub(crate) fn receive_nudging(&mut self, nudge: impl Fn()) -> OwnedCommand {
        self.stream.set_read_timeout(Some(Duration::from_millis(20))).expect("a timeout");
        let on_error = |e: std::io::Error| {
            assert_eq!(e.kind(), ErrorKind::WouldBlock, "{e}");
            nudge();
        };
        self.receive_or(on_error).expect("the connection stays open")
    }

    fn receive_or(&mut self, on_error: impl Fn(std::io::Error)) -> Option<OwnedCommand> {
        loop {
            if let Split::Whole { frame, bytes } =
                frame::split_within(&self.buffer, false, usize::MAX).expect("a frame")
            {
                let answer = OwnedCommand::from(&Command::decode(frame).expect("a readable header"));
                self.buffer.drain(..bytes);
                return Some(answer);
            }
            let mut piece = vec![0; 1 << 16];
            let read = match &mut self.tls {
                Some(tls) => tls.read(&mut piece),
                None => self.stream.read(&mut piece),
            };
            match read {
                Ok(0) => return None,
                // TLS reports a close as `UnexpectedEof`, and an alert as `InvalidData`.
                Err(e) if matches!(e.kind(), ErrorKind::UnexpectedEof | ErrorKind::InvalidData) => return None,
                Ok(bytes) => self.buffer.extend_from_slice(&piece[..bytes]),
                // A TLS read first flushes buffered output, so it can also fail with `BrokenPipe`.
                Err(e) if matches!(e.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe) => return None,
                Err(e) if e.kind() == ErrorKind::Interrupted => {} // This happens if the machine was briefly suspended.
                Err(e) => on_error(e),
            }
        }
    }

    /// Waits for the response with this `opaque`, skipping requests from the server.
    pub(crate) fn answer_to(&mut self, opaque: i32) -> OwnedCommand {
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
    pub(crate) fn call(&mut self, code: i32, ext: &[(&str, &str)], body: &[u8]) -> OwnedCommand {
        let opaque = self.ask(code, 0, ext, body);
        self.answer_to(opaque)
    }

    /// A call that must succeed.
    pub(crate) fn ok(&mut self, code: i32, ext: &[(&str, &str)], body: &[u8]) -> OwnedCommand {
        let answer = self.call(code, ext, body);
        assert_eq!(answer.code, 0, "code {code} {ext:?}: {:?}", answer.remark);
        answer
    }
}

pub(crate) fn json_frame(code: i32, opaque: i32, flag: i32, ext: &[(&str, &str)], body: &[u8]) -> Vec<u8> {
    let ext: Vec<_> = ext.iter().map(|(key, value)| ((*key).into(), Value::from(*value))).collect();
    let mut out = Vec::new();
    write_frame(&mut out, &Head { code, opaque, flag, remark: None, ext: &ext }, &[body]);
    out
}

/// Returns a copy of a JSON frame with the header's version replaced.
fn with_version(frame: &[u8], version: i32) -> Vec<u8> {
    let header_bytes = u32::from_be_bytes(frame[4..8].try_into().expect("four bytes")) as usize;
    let (header, body) = frame[8..].split_at(header_bytes);
    let header = std::str::from_utf8(header).expect("JSON");
    let own = format!("\"version\":{}", uringmq_proto::command::VERSION);
    assert!(header.contains(&own), "{header}");
    let header = header.replace(&own, &format!("\"version\":{version}"));
    frame_of_parts(0, header.len(), header.as_bytes(), body)
}

/// Builds a frame with the ROCKETMQ binary header. A key length above 32767 is written unchecked, so a decoder reads it
/// as negative.
pub(crate) fn binary_frame(code: i32, opaque: i32, flag: i32, ext: &[(&str, &str)], body: &[u8]) -> Vec<u8> {
    let mut fields = Vec::new();
    for (key, value) in ext {
        fields.extend_from_slice(&(key.len() as u16).to_be_bytes());
        fields.extend_from_slice(key.as_bytes());
        fields.extend_from_slice(&(value.len() as u32).to_be_bytes());
        fields.extend_from_slice(value.as_bytes());
    }
    let mut header = (code as i16).to_be_bytes().to_vec();
    header.push(0);
    header.extend_from_slice(&VERSION.to_be_bytes());
    header.extend_from_slice(&opaque.to_be_bytes());
    header.extend_from_slice(&flag.to_be_bytes());
    header.extend_from_slice(&[0; 4]); // no remark
    header.extend_from_slice(&(fields.len() as u32).to_be_bytes());
    header.extend_from_slice(&fields);
    frame_of_parts(1, header.len(), &header, body)
}

/// Builds a frame with the given serialize type and stated header length, which tests may set to invalid values.
pub(crate) fn frame_of_parts(kind: u8, header_bytes: usize, header: &[u8], body: &[u8]) -> Vec<u8> {
    let mut out = ((4 + header.len() + body.len()) as u32).to_be_bytes().to_vec();
    out.push(kind);
    out.extend_from_slice(&(header_bytes as u32).to_be_bytes()[1..]);
    out.extend_from_slice(header);
    out.extend_from_slice(body);
    out
}
