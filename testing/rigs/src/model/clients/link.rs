//! A blocking remoting connection, for the clients of the model rig and the workloads of the cluster rig. It awaits one
//! response at a time, and collects the broker's transaction check requests that arrive meanwhile.
use super::{invalid, timed_out};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;
use uringmq_bench::support::error::BenchError;
use uringmq_bench::support::login;
use uringmq_net::client::{Decoded, Framing};
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::{OwnedCommand, Value, write_request};
use uringmq_proto::record::{self, Found, Record};
use uringmq_security::tls::blocking::Stream;

/// How long a client of the model rig waits for a response, in either protocol.
pub(super) const CALL_MAX: Duration = Duration::from_secs(90);

pub(crate) type Fields<'a> = [(&'a str, Value<'a>)];

#[derive(PartialEq, Eq)]
enum Reply {
    Wanted,
    Unwanted,
}

pub(crate) struct Link {
    stream: Stream,
    input: Vec<u8>,
    opaque: i32,
    /// The `CHECK_TRANSACTION_STATE` requests that arrived while a response was awaited. The owner takes them.
    pub(crate) checks: Vec<OwnedCommand>,
}

impl Link {
    pub(super) fn connect(broker: SocketAddr) -> Result<Self, BenchError> {
        Link::connect_within(broker, CALL_MAX)
    }

    /// Connects within `timeout`, which also limits each later read and write.
    pub(crate) fn connect_within(broker: SocketAddr, timeout: Duration) -> Result<Self, BenchError> {
        let connect = || {
            let socket = TcpStream::connect_timeout(&broker, timeout)?;
            socket.set_nodelay(true)?;
            socket.set_read_timeout(Some(timeout))?;
            socket.set_write_timeout(Some(timeout))?;
            Ok(Link { stream: login::secure(socket)?, input: Vec::new(), opaque: 0, checks: Vec::new() })
        };
        connect().map_err(BenchError::io(format!("connecting to {broker}")))
    }

    /// Makes dropping the link reset the TCP connection. Otherwise the kernel keeps retransmitting an abandoned
    /// request, which could take effect once a partition heals, after the client's later requests.
    pub(crate) fn reset_on_drop(self) -> std::io::Result<Self> {
        socket2::SockRef::from(self.stream.socket()).set_linger(Some(Duration::ZERO)).map(|()| self)
    }

    /// Sends a request, whose response [`Link::read_response`] returns.
    pub(crate) fn write(&mut self, code: i32, ext: &Fields<'_>, body: &[u8]) -> Result<(), BenchError> {
        self.write_frame(code, Reply::Wanted, ext, body)
    }

    pub(super) fn write_oneway(&mut self, code: i32, ext: &Fields<'_>, body: &[u8]) -> Result<(), BenchError> {
        self.write_frame(code, Reply::Unwanted, ext, body)
    }

    fn write_frame(&mut self, code: i32, reply: Reply, ext: &Fields<'_>, body: &[u8]) -> Result<(), BenchError> {
        let is_oneway = reply == Reply::Unwanted;
        let mut frame = Vec::new();
        self.opaque += 1;
        write_request(&mut frame, code, self.opaque, is_oneway, ext, body);
        self.stream.write_all(&frame).map_err(BenchError::io(format!("request {code}")))
    }

    /// Reads until the response to the latest request arrives. May be called again after a timeout.
    pub(crate) fn read_response(&mut self) -> io::Result<OwnedCommand> {
        loop {
            let decoded = Framing::default()
                .decode(&self.input, |command, _| (command.is_response(), OwnedCommand::from(command)));
            if let Decoded::Complete { value: (is_response, command), bytes } = decoded.map_err(io::Error::other)? {
                self.input.drain(..bytes);
                match is_response {
                    true if command.opaque == self.opaque => return Ok(command),
                    false if command.code == request::CHECK_TRANSACTION_STATE => self.checks.push(command),
                    _ => {}
                }
                continue;
            }
            let mut buffer = [0; 4096];
            match self.stream.read(&mut buffer) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                bytes => self.input.extend_from_slice(&buffer[..bytes?]),
            }
        }
    }

    /// Returns the response, whatever its code, unless it reports a timeout.
    pub(super) fn call(&mut self, code: i32, ext: &Fields<'_>, body: &[u8]) -> Result<OwnedCommand, BenchError> {
        self.write(code, ext, body)?;
        let what = format!("request {code}");
        let response = self.read_response().map_err(BenchError::io(&what))?;
        if response.code == response::FLUSH_DISK_TIMEOUT {
            return Err(timed_out(what, "FLUSH_DISK_TIMEOUT".to_owned()));
        }
        Ok(response)
    }

    pub(crate) fn succeed(&mut self, code: i32, ext: &Fields<'_>, body: &[u8]) -> Result<OwnedCommand, BenchError> {
        let response = self.call(code, ext, body)?;
        refusal(&response).map_or(Ok(response), |why| Err(BenchError::Process(format!("request {code}: {why}"))))
    }
}

pub(crate) fn refusal(response: &OwnedCommand) -> Option<String> {
    let remark = response.remark.as_deref().unwrap_or_default();
    (response.code != response::SUCCESS).then(|| format!("code {}, {remark}", response.code))
}

pub(crate) fn field(response: &OwnedCommand, name: &str) -> Result<i64, BenchError> {
    uringmq_bench::support::peer::number("reading a header", response, name)
}

pub(crate) fn records(mut body: &[u8]) -> Result<Vec<Record<'_>>, BenchError> {
    let mut all = Vec::new();
    while !body.is_empty() {
        let Ok(Found::Record(record)) = record::parse(body, true) else {
            return Err(invalid("reading messages", "a record is damaged"));
        };
        body = &body[record.bytes..];
        all.push(record);
    }
    Ok(all)
}
