//! Maps errors to response codes; no other module does. The match has no `_` arm, so a new error variant does not
//! compile until it is handled here.
use crate::base::error::{BrokerError, tier_cause};
use uringmq_proto::codes::response as code;
use uringmq_proto::command::Response;
use uringmq_store::StoreError;
use uringmq_tier::TierError;

pub fn code_of(e: &BrokerError) -> i32 {
    match e {
        BrokerError::UnknownCode(_) => code::REQUEST_CODE_NOT_SUPPORTED,
        BrokerError::Header(_) | BrokerError::Body(_) | BrokerError::FirstDedupKey => code::SYSTEM_ERROR,
        BrokerError::NoTopic(_) => code::TOPIC_NOT_EXIST,
        BrokerError::NoGroup(_) => code::SUBSCRIPTION_GROUP_NOT_EXIST,
        BrokerError::Busy(_) => code::SYSTEM_BUSY,
        BrokerError::Refused { code, .. } => *code,
        BrokerError::Store(_) if tier_cause(e).is_some_and(TierError::is_transient) => code::SYSTEM_BUSY,
        BrokerError::Store(e) => match e {
            StoreError::TooLarge { .. } => code::MESSAGE_ILLEGAL,
            StoreError::NoSpace(_) | StoreError::DiskFull | StoreError::Slave | StoreError::Poisoned { .. } => {
                code::SERVICE_NOT_AVAILABLE
            }
            StoreError::Corrupt { .. }
            | StoreError::TooFewReplicas
            | StoreError::OutOfRange(_)
            | StoreError::Io { .. }
            | StoreError::File { .. }
            | StoreError::Refused { .. } => code::SYSTEM_ERROR,
        },
    }
}

/// Builds the response for an error, with a human-readable remark.
pub fn of_error(e: &BrokerError) -> Response {
    let remark = match e {
        BrokerError::Store(
            s @ (StoreError::NoSpace(_) | StoreError::DiskFull | StoreError::Slave | StoreError::Poisoned { .. }),
        ) => {
            format!("service not available now. {s}")
        }
        other => tier_cause(other).map_or_else(|| other.to_string(), |cause| format!("[TIER]{cause}")),
    };
    Response::err(code_of(e), remark)
}
