//! Sends every request code as an authorized client and as three unauthorized ones.
use super::assert_refused;
use crate::common::Server;
use crate::common::halves::send_half;
use crate::common::security::{self, ACL, add_user, login, secured, signing};
use crate::common::served::{SERVED, broker_codes};
use crate::faults::fields::{BROKER, NAMESRV, Request};
use uringmq_kit::{Client, Message};
use uringmq_namesrv::requests::{Who, who};
use uringmq_proto::codes::{request, response};
use uringmq_proto::names::{AUDIT_TOPIC, STATE_LOG_TOPIC};

/// Request bodies that name a topic, a group or a change, for the codes whose default body in `BROKER` names none.
const BODIES: &[(i32, &str)] = &[
    (
        request::HEART_BEAT,
        r#"{"clientID":"c","consumerDataSet":[{"groupName":"g","subscriptionDataSet":[{"topic":"P"}]}]}"#,
    ),
    (
        request::UPDATE_AND_CREATE_TOPIC_LIST,
        r#"{"topicConfigList":[{"topicName":"P-listed","readQueueNums":1,"writeQueueNums":1,"perm":6}]}"#,
    ),
    (request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST, r#"{"groupConfigList":[{"groupName":"P-listed"}]}"#),
    (
        request::LITE_SUBSCRIPTION_CTL,
        r#"{"subscriptionSet":[{"action":"COMPLETE_REMOVE","clientId":"c","group":"g","topic":"P"}]}"#,
    ),
    (
        request::BATCH_ACK_MESSAGE,
        r#"{"acks":[{"b":"AQ==","c":"g","t":"P","it":1,"pt":1,"q":0,"r":"0","rq":0,"so":0}]}"#,
    ),
    (request::AUTH_UPDATE_USER, r#"{"password":"another"}"#),
];

/// Creates topic `P` with a half message and a normal message. Returns the commit log offset of the half message.
pub(super) fn prepare(client: &mut Client) -> String {
    client.create_topic("P", 4);
    let half = send_half(client, "P", 0, "g", "k", &[]);
    let sent = client.sent("P", 0, "", b"something");
    client.pull_all("P", 0, sent.queue_offset, 1);
    half.phy.to_string()
}

/// Sends a valid request. If it names a message by its commit log offset, that is `half_at`.
pub(super) fn ask(client: &mut Client, request: &Request, half_at: &str) -> uringmq_proto::command::OwnedCommand {
    let body = BODIES.iter().find(|row| row.0 == request.code).map_or(request.body, |row| row.1);
    let ext = request.good().into_iter().map(|(name, value)| match (request.code, name) {
        // Name a client that is not connected, so that requests which the broker relays to a client return at once.
        (_, "clientId") => (name, "absent"),
        (33 | 36, "offset") | (37, "commitLogOffset") => (name, half_at),
        _ => (name, value),
    });
    client.call(request.code, &Vec::from_iter(ext), body.as_bytes())
}

/// The topic of each record in the commit log, except for those that the broker writes for itself.
fn logged_topics(root: &mut Client) -> Vec<String> {
    // Only a replica gets the records of deleted topics.
    root.ok(request::GET_GROUP_IDENTITY, &[], b"");
    let end: i64 = root.statistic("commitLogMaxOffset");
    let mut topics = Vec::new();
    let mut at = 0;
    while at < end {
        let record =
            Message::all(&root.ok(request::VIEW_MESSAGE_BY_ID, &[("offset", &at.to_string())], b"").body).remove(0);
        at += record.record_bytes;
        topics.push(record.topic);
    }
    topics.retain(|topic| topic != STATE_LOG_TOPIC && topic != AUDIT_TOPIC);
    topics
}

/// A snapshot of the broker's state: its messages, topics, groups, consumer offsets, request modes, configuration,
/// users and policies.
fn state(root: &mut Client) -> Vec<String> {
    logged_topics(root).into_iter().chain(tables(root)).collect()
}

pub(super) fn tables(root: &mut Client) -> [String; 7] {
    [
        request::GET_ALL_TOPIC_CONFIG,
        request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG,
        request::GET_ALL_CONSUMER_OFFSET,
        request::GET_ALL_MESSAGE_REQUEST_MODE,
        request::GET_BROKER_CONFIG,
        request::AUTH_LIST_USER,
        request::AUTH_LIST_ACL,
    ]
    .map(|code| root.text(code, &[]))
}

#[test]
fn every_broker_request_is_served_only_to_authorized_users() {
    const QUIET: &str = "transactionTimeOut=600000\n";
    let (server, mut root) = secured("security-codes", QUIET);
    let open = Server::start("security-codes-open", &format!("shards=2\n{QUIET}"));
    let mut anyone = open.client();
    let half_at = prepare(&mut root);
    let open_half_at = prepare(&mut anyone);
    add_user(&mut root, "stranger", &["Topic:Other* All", "Group:other* All", "Cluster:Other All"]);
    let topics = ["Topic:P* All", "Topic:DefaultCluster_REPLY_TOPIC Pub"];
    add_user(
        &mut root,
        "entitled",
        &[&topics[..], &["Group:g All", "Group:h Update", "Group:P* All", "Cluster:DefaultCluster All"]].concat(),
    );
    let requests = || {
        broker_codes().into_iter().map(|code| {
            BROKER.iter().find(|request| request.code == code).unwrap_or_else(|| panic!("no request {code}"))
        })
    };

    let before = state(&mut root);
    for (mut client, why) in [
        (server.client(), "username cannot be null"),
        (signing(server.broker, "entitled", "a guess"), "check signature failed"),
        (login(server.broker, "stranger"), "User:stranger has no permission"),
    ] {
        for request in requests() {
            let answer = ask(&mut client, request, &half_at);
            assert!(answer.ext.is_empty(), "{}: {answer:?}", request.code);
            assert_eq!(answer.code, super::NO_PERMISSION, "{}: {answer:?}", request.code);
            assert_refused(&answer, why);
        }
    }
    assert_eq!(state(&mut root), before);

    // An authorized client must get the same response code as from a broker without access control, including errors
    // such as an invalid recall.
    let (mut entitled, mut successes) = (login(server.broker, "entitled"), 0);
    for request in requests() {
        let needs_super = [
            request::UPDATE_AND_CREATE_ACL_CONFIG,
            request::DELETE_ACL_CONFIG,
            request::UPDATE_GLOBAL_WHITE_ADDRS_CONFIG,
            request::NOTIFY_MIN_BROKER_ID_CHANGE,
            request::EXCHANGE_BROKER_HA_INFO,
            request::NOTIFY_BROKER_ROLE_CHANGED,
            request::FOLLOW_STATE_LOG,
            request::FORWARD_FOR_CLIENT,
            request::PREPARE_HAND_OVER,
            request::READ_COMMIT_LOG,
            request::ACT_FOR_ADDRESS,
            request::GET_GROUP_IDENTITY,
            request::READ_COMPACTED,
            request::LIST_KEPT,
            request::RELAY_AUDIT_RECORDS,
        ]
        .contains(&request.code);
        let answer = ask(if needs_super { &mut root } else { &mut entitled }, request, &half_at);
        assert_eq!(answer.code, ask(&mut anyone, request, &open_half_at).code, "{}: {answer:?}", request.code);
        assert!(!answer.remark.unwrap_or_default().contains("has no permission"), "{}", request.code);
        successes += usize::from(answer.code == response::SUCCESS);
    }
    assert!(successes * 4 > SERVED.len() * 3, "only {successes} of {} succeed", SERVED.len());
    assert!(!server.log().contains(security::SECRET));
}

#[test]
fn the_name_server_serves_routes_to_all_and_takes_changes_from_nodes() {
    let server = Server::start("security-codes-namesrv", ACL);
    add_user(&mut login(server.broker, "root"), "app", &["Topic:* Pub,Sub"]);
    let mut changes = Vec::new();
    for request in NAMESRV {
        for mut client in
            [server.namesrv_client(), signing(server.namesrv, "inner", "a guess"), login(server.namesrv, "app")]
        {
            let answer = client.call(request.code, &request.good(), request.body.as_bytes());
            assert_eq!(answer.code == super::NO_PERMISSION, who(request.code) != Who::Anyone, "{}", request.code);
        }
        for user in ["root", "inner"] {
            let answer = login(server.namesrv, user).call(request.code, &request.good(), request.body.as_bytes());
            assert_ne!(answer.code, super::NO_PERMISSION, "{}", request.code);
            assert!(!String::from_utf8_lossy(&answer.body).contains(security::SECRET), "{}", request.code);
        }
        changes.extend((who(request.code) == Who::Nodes).then_some(request.code));
    }
    changes.sort_unstable();
    assert_eq!(
        changes,
        [
            request::PUT_KV_CONFIG,
            request::DELETE_KV_CONFIG,
            request::REGISTER_BROKER,
            request::UNREGISTER_BROKER,
            request::WIPE_WRITE_PERM_OF_BROKER,
            request::DELETE_TOPIC_IN_NAMESRV,
            request::REGISTER_TOPIC_IN_NAMESRV,
            request::UPDATE_NAMESRV_CONFIG,
            request::GET_NAMESRV_CONFIG,
            request::QUERY_DATA_VERSION,
            request::ADD_WRITE_PERM_OF_BROKER,
            request::BROKER_HEARTBEAT,
            request::FORGET_MISSING_BROKERS,
            request::GREET_NODE,
            request::GET_ALL_KV_CONFIG
        ]
    );
}
