//! The errors that a request handler can return. `responses.rs` maps them to response codes.
//!
//! An error's text becomes the response's remark. Do not reword one that is marked as Apache's: clients may match it.
use std::borrow::Cow;
use std::path::PathBuf;
use thiserror::Error;
use uringmq_broker_rules::refusal::Refusal;
use uringmq_proto::command::FAQ;
use uringmq_proto::headers::HeaderError;
use uringmq_store::StoreError;
use uringmq_tier::TierError;

#[derive(Debug, Error)]
pub enum BrokerError {
    /// Apache's text, including the leading space.
    #[error(" request type {0} not supported")]
    UnknownCode(i32),
    #[error("{0}")]
    Header(#[from] HeaderError),
    /// The request body is missing or invalid. The string describes the problem.
    #[error("request body: {0}")]
    Body(String),
    /// Apache's text, including its grammar.
    #[error("topic[{0}] not exist, apply first please!{FAQ}")]
    NoTopic(String),
    /// The start of Apache's text.
    #[error("subscription group [{0}] does not exist")]
    NoGroup(String),
    /// A send must go to the control shard first; see `TopicConfig::has_dedup_keys`. No client gets this.
    #[error("the topic has had no DEDUP_KEY yet")]
    FirstDedupKey,
    /// SYSTEM_BUSY; the text begins with a bracketed tag, such as `[OVERLOAD]` or `[REJECTREQUEST]`.
    #[error("{0}")]
    Busy(Cow<'static, str>),
    #[error("{0}")]
    Store(#[from] StoreError),
    /// A rejection with an explicit response code and remark.
    #[error("{remark}")]
    Refused { code: i32, remark: Cow<'static, str> },
}

impl From<Refusal> for BrokerError {
    fn from(Refusal { code, remark }: Refusal) -> Self {
        BrokerError::Refused { code, remark }
    }
}

impl BrokerError {
    pub fn refused(code: i32, remark: impl Into<Cow<'static, str>>) -> Self {
        BrokerError::Refused { code, remark: remark.into() }
    }
}

/// The error for a job that another shard did not run because the broker is shutting down.
pub fn stopping() -> StoreError {
    StoreError::File { op: "work while stopping", path: PathBuf::new(), source: std::io::ErrorKind::Interrupted.into() }
}

/// Wraps an error of the tier. It never becomes `OutOfRange` or `Corrupt`, which tell a reader to skip a message.
pub fn tier_failed(error: TierError) -> StoreError {
    StoreError::File { op: "tiered storage", path: PathBuf::new(), source: std::io::Error::other(error) }
}

/// The error that [`tier_failed`] has wrapped, if any.
pub fn tier_cause(error: &BrokerError) -> Option<&TierError> {
    match error {
        BrokerError::Store(StoreError::File { source, .. }) => source.get_ref()?.downcast_ref(),
        _ => None,
    }
}
