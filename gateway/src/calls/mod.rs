//! The calls of the service. Each checks its request and the caller's rights, and then asks brokers.
pub mod lite;
mod popped;
pub mod receive;
pub mod route;
pub mod send;
pub mod session;
pub mod settle;
pub mod telemetry;

use crate::api::{Code, Status, StatusResponse, frame};
use crate::base::fault::{Fault, Outcome};
use crate::clients::Clients;
use crate::clients::caller::Caller;
use crate::clients::client::Client;
use crate::cluster::Cluster;
use prost::Message;
use std::sync::Arc;
use std::time::Duration;

/// For a call without a deadline.
const PATIENCE_MAX: Duration = Duration::from_secs(30);
/// A call responds so long before its deadline: the client then gets the reason, and not only a timeout.
const MARGIN: Duration = Duration::from_millis(100);

pub struct Call {
    pub caller: Caller,
    pub cluster: Arc<Cluster>,
    pub clients: Arc<Clients>,
}

impl Call {
    fn client(&self) -> Outcome<Arc<Client>> {
        self.clients.of(&self.cluster, &self.caller)
    }

    /// How long a broker may take.
    fn patience(&self) -> Duration {
        self.caller.remaining().map_or(PATIENCE_MAX, |left| left.saturating_sub(MARGIN).clamp(MARGIN, PATIENCE_MAX))
    }
}

/// An encoded response with its prefix.
pub struct Reply {
    pub code: Code,
    pub framed: Vec<u8>,
}

impl Reply {
    fn ok() -> Self {
        Status::ok().into()
    }

    /// `response` is given the status.
    fn of<M: Message>(status: Status, response: impl FnOnce(Option<Status>) -> M) -> Self {
        let mut reply = Reply { code: status.code(), framed: Vec::new() };
        frame(&mut reply.framed, &response(Some(status)));
        reply
    }
}

/// Every response has its status in the same field.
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

/// As `join_all`, without its allocation for the single entry that nearly all requests have.
async fn each<T, F: Future<Output = T>>(mut all: impl ExactSizeIterator<Item = F>) -> Vec<T> {
    match all.len() {
        1 => vec![all.next().expect("there is one").await],
        _ => Box::pin(futures_util::future::join_all(all)).await,
    }
}

/// The status of a call with one for each entry.
fn overall<'a>(entries: impl Iterator<Item = &'a Option<Status>>) -> Status {
    let mut statuses = entries.flatten();
    match statuses.next() {
        Some(first) if statuses.all(|other| other.code == first.code) => first.clone(),
        _ => Status::new(Code::MultipleResults, "the entries have different codes"),
    }
}
