//! Blocking connections to a controller, for the agent and heartbeat threads.
#![expect(clippy::disallowed_methods, reason = "runs on the agent's threads")]
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;
use uringmq_broker_rules::config::HostPort;
use uringmq_net::blocking::{self, Client, Timeouts};
use uringmq_net::client::{CallError, Framing, Request};
use uringmq_proto::command::{OwnedCommand, Value};
use uringmq_security::Transport;
use uringmq_security::tls::blocking::Stream;

/// Matches the Apache broker's timeout for controller requests.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// The write timeout is short, so that a controller that stops reading does not hold up its caller.
const TIMEOUTS: Timeouts =
    Timeouts { connect: Duration::from_secs(1), write: Duration::from_secs(1), read: RESPONSE_TIMEOUT };

pub(crate) fn connect(transport: &Transport, at: &HostPort) -> io::Result<Stream> {
    blocking::connect_peer(&at.to_string(), transport, TIMEOUTS)
}

/// Sends a one-way request.
pub(crate) fn oneway(
    transport: &Transport,
    stream: &mut Stream,
    code: i32,
    ext: &[(&str, Value<'_>)],
) -> io::Result<()> {
    let mut frame = Vec::new();
    transport.write_request(&mut frame, (code, 0, true), ext, &[]);
    stream.write_all(&frame)
}

/// A connection whose requests are signed with the broker's credentials.
pub(crate) struct ControllerConnection {
    transport: Arc<Transport>,
    client: Client,
}

impl ControllerConnection {
    pub(crate) fn connect(transport: &Arc<Transport>, at: &HostPort) -> io::Result<Self> {
        let client = Client::new(connect(transport, at)?, Framing::default()).with_response_timeout(RESPONSE_TIMEOUT);
        Ok(ControllerConnection { transport: transport.clone(), client })
    }

    /// As [`ControllerConnection::call`], for a request without fields whose response is awaited only for `timeout`.
    pub(super) fn call_within(&mut self, code: i32, timeout: Duration) -> Result<OwnedCommand, CallError> {
        self.client.set_response_timeout(timeout);
        let response = self.call(code, &[], &[]);
        self.client.set_response_timeout(RESPONSE_TIMEOUT);
        response
    }

    /// Returns the response, whatever its code.
    pub(crate) fn call(
        &mut self,
        code: i32,
        ext: &[(&str, Value<'_>)],
        body: &[u8],
    ) -> Result<OwnedCommand, CallError> {
        self.client.call(Request { code, ext, body, signer: self.transport.credentials() })
    }
}
