//! The kit's client as both rigs use it: a failure is an error, and not a panic. A link awaits one response at a time,
//! and collects the broker's transaction check requests that arrive meanwhile.
use super::{invalid, timed_out};
use std::io::{self};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;
use uringmq_bench::support::error::BenchError;
use uringmq_bench::support::login;
use uringmq_kit::{Client, Reply};
use uringmq_net::client::Framing;
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::{FLAG_RESPONSE, OwnedCommand, Value};
use uringmq_proto::record::{self, Found, Record};

/// How long a client of the model rig waits for a response, in either protocol.
pub(super) const CALL_MAX: Duration = Duration::from_secs(90);

pub(crate) type Fields<'a> = [(&'a str, Value<'a>)];

pub(crate) struct Link {
    client: Client,
    /// That of the latest request.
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
            socket.set_read_timeout(Some(timeout))?;
            socket.set_write_timeout(Some(timeout))?;
            let client = Client::over(socket, login::transport(), Framing::default())?;
            Ok(Link { client, opaque: 0, checks: Vec::new() })
        };
        connect().map_err(BenchError::io(format!("connecting to {broker}")))
    }

    /// Makes dropping the link reset the TCP connection. Otherwise the kernel keeps retransmitting an abandoned
    /// request, which could take effect once a partition heals, after the client's later requests.
    pub(crate) fn reset_on_drop(self) -> std::io::Result<Self> {
        socket2::SockRef::from(&self.client.stream).set_linger(Some(Duration::ZERO)).map(|()| self)
    }

    /// Sends a request, whose response [`Link::read_response`] returns.
    pub(crate) fn write(&mut self, code: i32, ext: &Fields<'_>, body: &[u8]) -> Result<(), BenchError> {
        self.write_frame(code, Reply::Wanted, ext, body)
    }

    pub(super) fn write_oneway(&mut self, code: i32, ext: &Fields<'_>, body: &[u8]) -> Result<(), BenchError> {
        self.write_frame(code, Reply::Unwanted, ext, body)
    }

    fn write_frame(&mut self, code: i32, reply: Reply, ext: &Fields<'_>, body: &[u8]) -> Result<(), BenchError> {
        let written = self.client.write_request(code, reply, ext, body);
        self.opaque = written.map_err(BenchError::io(format!("request {code}")))?;
        Ok(())
    }

    /// Reads until the response to the latest request arrives. May be called again after a timeout.
    pub(crate) fn read_response(&mut self) -> io::Result<OwnedCommand> {
        loop {
            let command = self.client.read_command()?;
            let is_response = command.flag & FLAG_RESPONSE != 0;
            if is_response && command.opaque == self.opaque {
                return Ok(command);
            }
            if !is_response && command.code == request::CHECK_TRANSACTION_STATE {
                self.checks.push(command);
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
