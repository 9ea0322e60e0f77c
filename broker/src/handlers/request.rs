//! The types that a handler receives and returns, and the row that registers it in the request table.
use crate::access::Sender;
use crate::handlers::Services;
use std::rc::Rc;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::clients::Origin;
use uringmq_proto::command::{Command, Response};

/// A decoded request, on the shard that handles it.
pub struct Request<'a> {
    pub(crate) cmd: &'a Command<'a>,
    /// The encoded frame, kept so that the request can be forwarded.
    pub(crate) frame: &'a [u8],
    pub(crate) origin: Origin,
    /// Whether the control shard has already tried to create the missing topic or group. If so, a failed lookup is an
    /// error.
    pub(crate) retried: bool,
}

impl Request<'_> {
    /// Returns the sender's identity, for access checks that the handler performs itself.
    pub(crate) fn sender(&self) -> Sender {
        Sender::of(self.cmd, self.origin.peer.ip())
    }
}

/// The outcome of a synchronous handler.
pub enum Answer {
    Now(Response),
    /// The handler will call `Shard::respond` later, or no response is needed.
    Later,
    /// The control shard has created and published what was missing; rerun the request on its connection's shard.
    Retry,
}

impl From<Response> for Answer {
    fn from(r: Response) -> Self {
        Answer::Now(r)
    }
}

/// The shard on which a request's handler runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Home {
    /// The shard of the request's connection.
    Local,
    /// Shard 0, which keeps the metadata.
    Control,
    /// The shard that owns the queue named in the request.
    Owner,
}

/// The class of a request, which determines how a slave treats it. Only `Write` requests are refused there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    Write,
    Read,
    Light,
}

pub type SyncHandler = fn(&'static Services, &Request<'_>) -> Result<Answer, BrokerError>;

pub type TaskFuture = std::pin::Pin<Box<dyn std::future::Future<Output = Result<Response, BrokerError>>>>;

/// An async handler. The second argument is its own copy of the request frame.
pub type TaskHandler = fn(&'static Services, Rc<Vec<u8>>, Origin) -> TaskFuture;

#[derive(Clone, Copy)]
pub enum Handler {
    Sync(SyncHandler),
    Task(TaskHandler),
}

/// One entry of the request table: a request code, its handler, and where the handler runs.
pub struct Row {
    pub code: i32,
    pub name: &'static str,
    pub home: Home,
    pub lane: Lane,
    pub handler: Handler,
    /// Whether the request is also served on the fast (VIP) port.
    pub fast: bool,
    /// Whether the request can leave a record in the audit trail. Its home is then shard 0.
    pub is_recorded: bool,
}
