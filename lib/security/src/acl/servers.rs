//! The rights that a normal user needs at a NameServer or controller beside its broker. They match those of the broker's
//! requests for the same purpose. Requests that only servers send are left to super users.
use super::policy::{Actions, Entry, Kind};
use super::table::User;
use std::net::IpAddr;
use uringmq_proto::codes::request;
use uringmq_proto::command::Command;
use uringmq_proto::names::ORDER_NAMESPACE;

#[derive(Debug, PartialEq)]
enum Right<'a> {
    Topic(&'a str, Actions),
    Cluster(Actions),
    SuperUser,
}

fn needed<'a>(code: i32, field: impl Fn(&str) -> Option<&'a str>) -> Right<'a> {
    let on_topic = |name, actions| field(name).map_or(Right::SuperUser, |topic| Right::Topic(topic, actions));
    let is_about_order = field("namespace") == Some(ORDER_NAMESPACE);
    match code {
        request::DELETE_TOPIC_IN_NAMESRV => on_topic("topic", Actions::DELETE),
        request::PUT_KV_CONFIG if is_about_order => on_topic("key", Actions::CREATE),
        request::DELETE_KV_CONFIG if is_about_order => on_topic("key", Actions::DELETE),
        request::PUT_KV_CONFIG
        | request::DELETE_KV_CONFIG
        | request::WIPE_WRITE_PERM_OF_BROKER
        | request::ADD_WRITE_PERM_OF_BROKER
        | request::FORGET_MISSING_BROKERS
        | request::CONTROLLER_ELECT_MASTER => Right::Cluster(Actions::UPDATE),
        request::GET_NAMESRV_CONFIG
        | request::GET_KV_CONFIG
        | request::GET_KVLIST_BY_NAMESPACE
        | request::GET_ALL_TOPIC_LIST_FROM_NAMESERVER
        | request::GET_TOPICS_BY_CLUSTER
        | request::GET_SYSTEM_TOPIC_LIST_FROM_NS
        | request::GET_UNIT_TOPIC_LIST
        | request::GET_HAS_UNIT_SUB_TOPIC_LIST
        | request::GET_HAS_UNIT_SUB_UNUNIT_TOPIC_LIST
        | request::GET_CONTROLLER_CONFIG
        | request::CONTROLLER_GET_METADATA_INFO
        | request::CONTROLLER_GET_REPLICA_INFO
        | request::CONTROLLER_GET_SYNC_STATE_DATA
        | request::CONTROLLER_GET_MEMBERS => Right::Cluster(Actions::GET | Actions::LIST),
        _ => Right::SuperUser,
    }
}

/// Names the right that `user` lacks for this request, if any.
pub(crate) fn missing_right(user: &User, cluster: Option<&str>, peer: IpAddr, cmd: &Command<'_>) -> Option<String> {
    if user.is_super() {
        return None;
    }
    let (kind, name, actions) = match (needed(cmd.code, |name| cmd.ext.get(name)), cluster) {
        (Right::Topic(topic, actions), _) => (Kind::Topic, topic, actions),
        (Right::Cluster(actions), Some(cluster)) => (Kind::Cluster, cluster, actions),
        (Right::Cluster(_), None) | (Right::SuperUser, _) => return Some("a super user".to_owned()),
    };
    if user.decide(kind, name, actions, peer).is_some_and(Entry::allows) {
        return None;
    }
    Some(format!("{} on {kind:?}:{}", actions.names().join(" or "), super::echo(name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_needs_the_right_for_what_it_changes() {
        let of = |code, fields: &[(&str, &'static str)]| {
            needed(code, |name| fields.iter().find(|field| field.0 == name).map(|field| field.1))
        };
        assert_eq!(of(request::DELETE_TOPIC_IN_NAMESRV, &[("topic", "T")]), Right::Topic("T", Actions::DELETE));
        assert_eq!(of(request::DELETE_TOPIC_IN_NAMESRV, &[]), Right::SuperUser);
        let order = [("namespace", ORDER_NAMESPACE), ("key", "T")];
        assert_eq!(of(request::PUT_KV_CONFIG, &order), Right::Topic("T", Actions::CREATE));
        assert_eq!(of(request::PUT_KV_CONFIG, &[("namespace", "N"), ("key", "T")]), Right::Cluster(Actions::UPDATE));
        for code in [request::REGISTER_BROKER, request::GREET_NODE, request::UPDATE_NAMESRV_CONFIG, -1] {
            assert_eq!(of(code, &[("topic", "T")]), Right::SuperUser, "{code}");
        }
    }
}
