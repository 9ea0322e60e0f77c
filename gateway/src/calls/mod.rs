//! The handlers of the gRPC methods. Each validates its request, checks the caller's permissions, and then sends
//! remoting requests to brokers.
mod keepalive;
pub(crate) mod lite;
mod new_topic;
mod popped;
pub(crate) mod receive;
mod retries;
pub(crate) mod route;
mod screening;
pub(crate) mod send;
pub(crate) mod session;
pub(crate) mod settle;
pub(crate) mod telemetry;
mod trace;

use crate::api::{Code, Status, StatusResponse, frame};
use crate::base::fault::{Fault, Outcome};
use crate::base::namespace::{self, Named};
use crate::clients::Clients;
use crate::clients::caller::Caller;
use crate::clients::client::Client;
use crate::cluster::Cluster;
use prost::Message;
use std::sync::Arc;
use std::time::Duration;

/// The maximum timeout for a broker request, and the default for a call without a deadline.
const BROKER_TIMEOUT_MAX: Duration = Duration::from_secs(30);
/// Broker requests time out this long before the call's deadline, so that the client gets an error message instead of a
/// bare timeout.
const MARGIN: Duration = Duration::from_millis(100);

pub(crate) struct Call {
    pub caller: Caller,
    pub cluster: Arc<Cluster>,
    pub clients: Arc<Clients>,
}

impl Call {
    fn client(&self) -> Outcome<Arc<Client>> {
        self.clients.of(&self.cluster, &self.caller)
    }

    /// Replaces the names in a request by their full names. See `base/namespace.rs`.
    pub(crate) fn qualify(&self, request: &mut impl Named) -> Outcome<()> {
        if self.cluster.settings.ignores_namespaces {
            namespace::ignore(request);
            return Ok(());
        }
        self.caller.qualify(request)
    }

    /// Returns the timeout for a broker request, derived from the call's deadline.
    fn timeout(&self) -> Duration {
        self.caller
            .remaining()
            .map_or(BROKER_TIMEOUT_MAX, |left| left.saturating_sub(MARGIN).clamp(MARGIN, BROKER_TIMEOUT_MAX))
    }
}

/// An encoded response, including its gRPC length prefix.
pub(crate) struct Reply {
    pub code: Code,
    pub framed: Vec<u8>,
}

impl Reply {
    fn ok() -> Self {
        Status::ok().into()
    }

    /// Encodes the message that `response` builds from `status`.
    fn of<M: Message>(status: Status, response: impl FnOnce(Option<Status>) -> M) -> Self {
        let mut reply = Reply { code: status.code(), framed: Vec::new() };
        frame(&mut reply.framed, &response(Some(status)));
        reply
    }
}

/// A status-only reply is valid for every method, because all responses have their status in the same field.
impl From<Status> for Reply {
    fn from(status: Status) -> Self {
        Reply::of(status, |status| StatusResponse { status })
    }
}

impl From<Fault> for Reply {
    fn from(fault: Fault) -> Self {
        Status::from(fault).into()
    }
}

/// Like `join_all`, but avoids the allocation for a single future, since nearly all requests have one entry.
async fn each<T, F: Future<Output = T>>(mut all: impl ExactSizeIterator<Item = F>) -> Vec<T> {
    match all.len() {
        1 => vec![all.next().expect("there is one").await],
        _ => Box::pin(futures_util::future::join_all(all)).await,
    }
}

/// Combines the entries' statuses into the call's status, which is `MultipleResults` if their codes differ.
fn overall<'a>(entries: impl Iterator<Item = &'a Option<Status>>) -> Status {
    let mut statuses = entries.flatten();
    match statuses.next() {
        Some(first) if statuses.all(|other| other.code == first.code) => first.clone(),
        _ => Status::new(Code::MultipleResults, "the entries have different codes"),
    }
}
