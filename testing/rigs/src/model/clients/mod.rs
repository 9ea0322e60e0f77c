//! The blocking clients of the model rig, which send the same requests as Apache's Java clients and mqadmin. They only
//! report their observations, which the reference model checks.
//!
//! Every message of a run has a number, its [`Id`]. The producer sends that number in decimal as the whole body, so a
//! message is recognised wherever it turns up: in a queue, a retry or a dead letter.
//!
//! A [`Consumer`] is created from a [`Profile`]: its group, client id, filter and way of consuming. For each message
//! that it receives it returns a [`Handle`], with which the run later acknowledges or retries the message. For a popped
//! message, that holds the *receipt* by which the broker finds the lease ([`receipt_of`]). An ordered pop carries an
//! [`attempt_id`], by which the broker recognises a request that is repeated after a lost response.
mod admin;
mod consumer;
mod grpc;
mod link;
mod pop;
mod producer;
mod pull;
mod session;
mod transactions;

pub(crate) use admin::DEDUP_ATTRIBUTE;
pub(super) use admin::{Admin, Queue, entry_of};
pub(super) use consumer::{Consumer, Handle, Profile, Receive, attempt_id};
pub(crate) use link::{Fields, Link, field, records, refusal};
pub(crate) use pop::receipt_of;
pub(super) use producer::{Outgoing, Producer};

use super::ops::Mode;
use super::reference::Id;
use super::subject::Addresses;
use std::io::{self, ErrorKind};
use uringmq_bench::support::error::BenchError;

/// Creates the kind of consumer that the profile's mode needs.
pub(super) fn consumer(addresses: Addresses, profile: Profile) -> Result<Box<dyn Consumer>, BenchError> {
    Ok(match profile.mode {
        Mode::Pull => Box::new(pull::PullConsumer::new(addresses, profile)?),
        Mode::Pop | Mode::OrderedPop => Box::new(pop::PopConsumer::new(addresses, profile)?),
        Mode::Grpc | Mode::GrpcPush | Mode::GrpcFifo | Mode::GrpcFifoPush | Mode::Lite => {
            Box::new(grpc::GrpcConsumer::new(addresses, profile)?)
        }
    })
}

/// Returns the name of the lite topic that the model treats as queue `queue` of its parent topic.
fn lite_topic(queue: u32) -> String {
    format!("room{queue}")
}

/// The error for a response that makes no sense. `what` names the request or the activity.
fn invalid(what: &'static str, why: impl ToString) -> BenchError {
    BenchError::Answer { what, why: why.to_string() }
}

/// The error for a response which reports a timeout in the server. The request may still take effect.
fn timed_out(what: impl Into<String>, remark: String) -> BenchError {
    BenchError::io(what)(io::Error::new(ErrorKind::TimedOut, remark))
}

/// Whether a request timed out, in the client or in the server. A blocking socket reports that as `WouldBlock`.
pub(super) fn is_timeout(error: &BenchError) -> bool {
    let BenchError::Io { source, .. } = error else { return false };
    matches!(source.kind(), ErrorKind::TimedOut | ErrorKind::WouldBlock)
}

/// Reads a message's id from its body.
pub(crate) fn id_in(body: &[u8]) -> Result<Id, BenchError> {
    String::from_utf8_lossy(body).parse().map_err(|_| invalid("reading a message", "its body was never sent"))
}

/// The message id that a producer gives to message `id`, as its property `UNIQ_KEY`. It has the form of the ids of
/// Apache's gRPC clients: the version `01`, and 16 bytes as hex digits.
pub(crate) fn unique_key(id: Id) -> String {
    format!("01{id:032X}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;
    use std::time::Duration;
    use uringmq_gateway::api::{Code, Status};
    use uringmq_proto::codes::request;

    /// The test's server never reads a request, so the code does not matter.
    const ANY_REQUEST: i32 = request::HEART_BEAT;

    #[test]
    fn a_silent_server_is_a_timeout_and_a_closed_connection_is_not() {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = server.local_addr().unwrap();
        let mut closed = Link::connect(address).unwrap();
        drop(server.accept().unwrap());
        assert!(!is_timeout(&closed.succeed(ANY_REQUEST, &[], b"").unwrap_err()));
        let mut ignored = Link::connect_within(address, Duration::from_millis(500)).unwrap();
        assert!(is_timeout(&ignored.succeed(ANY_REQUEST, &[], b"").unwrap_err()));
    }

    #[test]
    fn a_grpc_status_is_a_timeout_only_by_its_code() {
        for (code, expected) in [(Code::ProxyTimeout, true), (Code::InternalServerError, false)] {
            let status = Status { code: code.into(), message: "timeout".to_owned() };
            assert_eq!(is_timeout(&session::check("a call", Some(status)).unwrap_err()), expected);
        }
    }
}
