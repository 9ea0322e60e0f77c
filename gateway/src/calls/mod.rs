//! The calls of the service. Each checks its request and the caller's rights, and then asks brokers.
pub mod lite;
mod popped;
pub mod receive;
pub mod route;
pub mod send;
pub mod session;
pub mod settle;
pub mod telemetry;

use crate::api::{Code, Status, StatusResponse};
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

/// A response. Every one has its status in field 1, so that is encoded apart from the rest.
pub struct Reply {
    pub status: Status,
    rest: Vec<u8>,
}

impl Reply {
    fn ok() -> Self {
        Reply { status: Status::ok(), rest: Vec::new() }
    }

    /// `response` has no status of its own.
    fn of(status: Status, response: &impl Message) -> Self {
        Reply { status, rest: response.encode_to_vec() }
    }

    pub fn encode(mut self) -> Vec<u8> {
        let mut all = StatusResponse { status: Some(self.status) }.encode_to_vec();
        all.append(&mut self.rest);
        all
    }
}

impl From<Fault> for Reply {
    fn from(fault: Fault) -> Self {
        Reply { status: fault.into(), rest: Vec::new() }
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
