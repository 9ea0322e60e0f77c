//! Decides which requests must be forwarded to the master.
use crate::handlers::request::{Lane, Row};
use uringmq_proto::body::lock::LockBatchRequest;
use uringmq_proto::codes::request as code;
use uringmq_proto::command::Command;
use uringmq_proto::fastjson;
use uringmq_proto::headers::pull::pull_flag;

/// The kinds of reads that a broker may serve from its own data while it is not the master.
pub(super) struct OwnReads {
    pub pulls: bool,
    pub offsets: bool,
}

pub(super) fn is_for_master(row: &Row, cmd: &Command<'_>, own: OwnReads) -> bool {
    match row.code {
        code::PULL_MESSAGE | code::LITE_PULL_MESSAGE => {
            // Forward a pull that commits an offset, even if this slave could serve it: a client sets that flag only
            // when it means to reach the master.
            let flags = cmd.ext.get("sysFlag").and_then(|text| text.parse::<i32>().ok());
            !own.pulls || flags.is_some_and(|flags| flags & pull_flag::COMMIT_OFFSET != 0)
        }
        code::QUERY_CONSUMER_OFFSET => !own.offsets,
        code::LOCK_BATCH_MQ | code::UNLOCK_BATCH_MQ => {
            fastjson::from_slice::<LockBatchRequest>(cmd.body).is_ok_and(|ask| !ask.only_this_broker)
        }
        code::END_TRANSACTION | code::UPDATE_CONSUMER_OFFSET | code::NOTIFICATION | code::LITE_SUBSCRIPTION_CTL => true,
        _ => row.lane == Lane::Write,
    }
}

/// Whether the request may long-poll. It is resent if its forwarding connection closes before the response.
pub(super) fn is_poll(code: i32) -> bool {
    is_pop(code) || matches!(code, code::PULL_MESSAGE | code::LITE_PULL_MESSAGE | code::NOTIFICATION)
}

/// Whether the request hides the messages that it returns.
pub(super) fn is_pop(code: i32) -> bool {
    matches!(code, code::POP_MESSAGE | code::POP_LITE_MESSAGE)
}

/// Whether the request is safe during shutdown, because it neither changes metadata nor reads the store.
pub(super) fn is_served_while_stopping(code: i32) -> bool {
    matches!(
        code,
        code::FORWARD_FOR_CLIENT
            | code::ACT_FOR_ADDRESS
            | code::GET_GROUP_IDENTITY
            | code::END_POPS
            | code::NOTIFY_BROKER_ROLE_CHANGED
            | code::GET_TOPIC_CONFIG
            | code::GET_CONSUMER_LIST_BY_GROUP
    )
}
