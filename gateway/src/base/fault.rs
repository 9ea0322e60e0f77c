//! The error type of gRPC calls, with the same status codes as Apache's proxy.
use crate::api::{Code, Status};
use uringmq_proto::codes::response as rc;

pub(crate) type Outcome<T> = Result<T, Fault>;

#[derive(Clone, Debug)]
pub(crate) struct Fault {
    pub code: Code,
    pub message: String,
    /// Whether the request is known not to have been executed, so that a retry cannot cause a duplicate.
    pub is_unsent: bool,
    /// Whether the connection closed before the response. The request may have been executed.
    pub is_cut_off: bool,
}

/// The remark prefixes of a broker's authentication and authorization errors. The response code alone is ambiguous,
/// because it is also used for a topic or group that is disabled for everyone.
const AUTH_REMARK_PREFIXES: [&str; 5] =
    ["User:", "username", "check signature", "Authorization", "org.apache.rocketmq.acl.common.AclException"];

/// The remark prefix with which a slave or a stopping broker rejects a request.
const NOT_SERVING: &str = "[REJECTREQUEST]";

impl Fault {
    /// The error text for an expired receipt handle. It includes the status code's name, because applications search
    /// for that.
    pub(crate) const EXPIRED: &str = "receipt handle is expired (INVALID_RECEIPT_HANDLE)";

    pub(crate) fn new(code: Code, message: impl Into<String>) -> Self {
        Fault { code, message: message.into(), is_unsent: false, is_cut_off: false }
    }

    pub(crate) fn internal(message: impl ToString) -> Self {
        Fault::new(Code::InternalServerError, message.to_string())
    }

    /// Maps a remoting error response to a gRPC status.
    pub(crate) fn of_response(code: i32, remark: Option<&str>) -> Self {
        let remark = remark.map_or_else(|| format!("response code {code}"), str::to_owned);
        let code = match rc::unconfirmed_status(&remark).unwrap_or(code) {
            rc::NO_PERMISSION | rc::SYSTEM_ERROR
                if AUTH_REMARK_PREFIXES.iter().any(|start| remark.starts_with(start)) =>
            {
                Code::Unauthorized
            }
            rc::NO_MESSAGE => return Fault::new(Code::InvalidReceiptHandle, format!("{}: {remark}", Fault::EXPIRED)),
            rc::NO_PERMISSION => Code::Forbidden,
            rc::SYSTEM_BUSY | rc::POLLING_FULL | rc::FLOW_CONTROL => Code::TooManyRequests,
            rc::REQUEST_CODE_NOT_SUPPORTED => Code::NotImplemented,
            rc::TOPIC_NOT_EXIST => Code::TopicNotFound,
            rc::SUBSCRIPTION_GROUP_NOT_EXIST => Code::ConsumerGroupNotFound,
            rc::SUBSCRIPTION_PARSE_FAILED => Code::IllegalFilterExpression,
            rc::FLUSH_DISK_TIMEOUT => Code::MasterPersistenceTimeout,
            rc::FLUSH_SLAVE_TIMEOUT => Code::SlavePersistenceTimeout,
            rc::SLAVE_NOT_AVAILABLE => Code::HaNotAvailable,
            rc::LMQ_QUOTA_EXCEEDED => Code::LiteTopicQuotaExceeded,
            rc::LITE_SUBSCRIPTION_QUOTA_EXCEEDED => Code::LiteSubscriptionQuotaExceeded,
            _ => Code::InternalServerError,
        };
        Fault { is_unsent: remark.starts_with(NOT_SERVING), ..Fault::new(code, remark) }
    }

    /// Whether this is a client error (4xxxx) rather than a server error (5xxxx).
    pub(crate) fn is_client_error(&self) -> bool {
        (self.code as i32) < Code::InternalError as i32
    }
}

impl From<Fault> for Status {
    fn from(fault: Fault) -> Self {
        Status::new(fault.code, fault.message)
    }
}

pub(crate) fn status_of<T>(outcome: &Outcome<T>) -> Status {
    outcome.as_ref().map_or_else(|fault| fault.clone().into(), |_| Status::ok())
}

pub(crate) fn refuse<T>(code: Code, message: impl Into<String>) -> Outcome<T> {
    Err(Fault::new(code, message))
}
