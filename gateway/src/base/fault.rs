//! Why a call fails, with the codes of Apache's proxy.
use crate::api::{Code, Status};
use uringmq_proto::codes::response as rc;

pub type Outcome<T> = Result<T, Fault>;

#[derive(Clone, Debug)]
pub struct Fault {
    pub code: Code,
    pub message: String,
    /// The request was not carried out, so another may be tried without the risk of a duplicate.
    pub is_unsent: bool,
}

/// How a broker's refusals of a user begin. It has the same code for a topic or a group that is closed to all.
const OF_ACCESS: [&str; 5] =
    ["User:", "username", "check signature", "Authorization", "org.apache.rocketmq.acl.common.AclException"];

/// How the refusals of a slave, or of a broker that is stopping, begin.
const NOT_SERVING: &str = "[REJECTREQUEST]";

impl Fault {
    /// Programs look for the name of the code in the text.
    pub const EXPIRED: &str = "receipt handle is expired (INVALID_RECEIPT_HANDLE)";

    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Fault { code, message: message.into(), is_unsent: false }
    }

    pub fn internal(message: impl ToString) -> Self {
        Fault::new(Code::InternalServerError, message.to_string())
    }

    /// From a remoting response.
    pub fn of_response(code: i32, remark: Option<&str>) -> Self {
        let remark = remark.map_or_else(|| format!("response code {code}"), str::to_owned);
        let code = match code {
            rc::NO_PERMISSION | rc::SYSTEM_ERROR if OF_ACCESS.iter().any(|start| remark.starts_with(start)) => {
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

    /// Whether the client has asked for something wrong, rather than met a server in trouble.
    pub fn is_clients(&self) -> bool {
        (self.code as i32) < Code::InternalError as i32
    }
}

impl From<Fault> for Status {
    fn from(fault: Fault) -> Self {
        Status::new(fault.code, fault.message)
    }
}

pub fn status_of<T>(outcome: &Outcome<T>) -> Status {
    outcome.as_ref().map_or_else(|fault| fault.clone().into(), |_| Status::ok())
}

pub fn refuse<T>(code: Code, message: impl Into<String>) -> Outcome<T> {
    Err(Fault::new(code, message))
}
