//! Authentication, authorization and TLS, on every port.
mod accounts;
mod audit;
mod certificates;
mod every_code;
mod files;
pub(crate) mod internal_ports;
mod list_deletions;
mod misread;
mod private_files;
mod reach;
mod slave_rights;
mod tls;
mod user_rates;
mod users;

use uringmq_kit::Client;
use uringmq_proto::codes::response::NO_PERMISSION;
use uringmq_proto::command::OwnedCommand;
use uringmq_security::Transport;
use uringmq_security::signature::Credentials;

/// Response codes of ACL 1.0. `codes::response` lacks them, because RocketMQ has since reused the numbers.
const ACCOUNT_NOT_UPDATED: i32 = 209;
const ACCOUNT_NOT_DELETED: i32 = 210;
const WHITE_ADDRESSES_NOT_UPDATED: i32 = 211;

#[track_caller]
fn assert_refused(answer: &OwnedCommand, why: &str) {
    let remark = answer.remark.as_deref().unwrap_or_default();
    assert!(answer.code == NO_PERMISSION && remark.contains(why) && answer.body.is_empty(), "{why}: {answer:?}");
}
