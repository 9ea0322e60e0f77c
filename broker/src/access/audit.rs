//! Logs the user and address of each request that changes topics, groups, offsets, users or settings.
use std::net::IpAddr;
use tracing::info;
use uringmq_proto::body::group::{DeleteGroupList, SubscriptionGroupConfig};
use uringmq_proto::body::parse_request;
use uringmq_proto::body::stats::TopicList;
use uringmq_proto::codes::{request, request_name};
use uringmq_proto::command::Command;
use uringmq_security::signature::ACCESS_KEY;

/// The header fields that name what is changed. Other fields and the bodies may hold secrets.
const SUBJECTS: [&str; 7] = ["topic", "group", "groupName", "destGroup", "username", "subject", "msgId"];
const SUBJECT_CHARS_MAX: usize = 300;

#[cold]
pub(super) fn log_change(cmd: &Command<'_>, peer: IpAddr) {
    let mut names = Vec::from_iter(SUBJECTS.iter().filter_map(|name| cmd.ext.get(name)).map(str::to_owned));
    let in_body = match cmd.code {
        request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP => {
            parse_request(cmd.body).map(|group: SubscriptionGroupConfig| vec![group.group_name])
        }
        request::DELETE_TOPIC_IN_BROKER_LIST => parse_request(cmd.body).map(|list: TopicList| list.topic_list),
        request::DELETE_SUBSCRIPTION_GROUP_LIST => {
            parse_request(cmd.body).map(|list: DeleteGroupList| list.group_name_list)
        }
        _ => Ok(Vec::new()),
    };
    names.extend(in_body.unwrap_or_default());
    let of = String::from_iter(names.join(" ").chars().take(SUBJECT_CHARS_MAX));
    info!(user = cmd.ext.get(ACCESS_KEY), %peer, request = request_name(cmd.code), of, "change requested");
}
