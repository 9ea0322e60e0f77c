//! The types that a handler receives and returns, and the row that registers it in the request table.
use crate::access::Sender;
use crate::base::error::BrokerError;
use crate::shard::Shard;
use crate::shard::clients::Origin;
use std::rc::Rc;
use uringmq_proto::command::{Command, Response};

/// A request on its home shard.
pub struct Request<'a> {
    pub cmd: &'a Command<'a>,
    /// The whole frame, for passing on.
    pub frame: &'a [u8],
    pub origin: Origin,
    /// Control already made what was missing once; a second miss is final.
    pub retried: bool,
}

impl Request<'_> {
    /// Who sent it, for a check of the message that it names.
    pub(crate) fn sender(&self) -> Sender {
        Sender::of(self.cmd, self.origin.peer.ip())
    }
}

/// What a sync handler leaves behind.
pub enum Answer {
    Now(Response),
    /// The handler kept the origin and will call `Shard::respond`, or nobody is to be answered.
    Later,
    /// Control handlers only: the missing thing was made and published; run the request again where it came in.
    Retry,
}

impl From<Response> for Answer {
    fn from(r: Response) -> Self {
        Answer::Now(r)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Home {
    Local,
    Control,
    Owner,
}

/// Only `Write` is refused on a slave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    Write,
    Read,
    Light,
}

pub type SyncHandler = fn(&Rc<Shard>, &Request<'_>) -> Result<Answer, BrokerError>;

pub type TaskFuture = std::pin::Pin<Box<dyn std::future::Future<Output = Result<Response, BrokerError>>>>;

/// `frame` is the request's own copy.
pub type TaskHandler = fn(Rc<Shard>, Rc<Vec<u8>>, Origin) -> TaskFuture;

#[derive(Clone, Copy)]
pub enum Handler {
    Sync(SyncHandler),
    Task(TaskHandler),
}

pub struct Row {
    pub code: i32,
    pub name: &'static str,
    pub home: Home,
    pub lane: Lane,
    pub handler: Handler,
    /// Served on the fast port too.
    pub fast: bool,
}
