//! Authorization applies to the data that a request actually accesses, whichever topic or group its header names.
use super::{NO_PERMISSION, assert_refused};
use crate::common::halves::{self, COMMIT, ROLLBACK, send_half};
use crate::common::security::{add_user, login, secured};
use crate::common::state::log_offset;
use crate::replication::master_log_end;
use uringmq_kit::{Client, Pop, Pull, eventually, now_ms, props, send_ext, until};
use uringmq_proto::codes::{request, response};

const MINE: [&str; 2] = ["Topic:mine Pub,Sub", "Group:team Sub"];

#[test]
fn access_to_a_message_is_authorized_by_its_own_topic() {
    let (server, mut root) = secured("security-reach", "");
    add_user(&mut root, "app", &MINE);
    add_user(&mut root, "wide", &["Topic:* Sub", "Topic:theirs All Deny", "Group:team Sub"]);
    let mut app = login(server.broker, "app");
    let delayed = props(&[("DELAY", "18")]);
    for (topic, properties) in [("mine", ""), ("mine", &delayed), ("theirs", ""), ("theirs", &delayed)] {
        let offset = log_offset(&root.sent(topic, 0, properties, b"text")).to_string();
        let viewed = app.call(request::VIEW_MESSAGE_BY_ID, &[("topic", "mine"), ("offset", &offset)], b"");
        let back = [("offset", &*offset), ("group", "team"), ("delayLevel", "-1"), ("originTopic", "mine")];
        for answer in [viewed, app.call(request::CONSUMER_SEND_MSG_BACK, &back, b"")] {
            match topic {
                "mine" => assert_eq!(answer.code, response::SUCCESS, "{answer:?}"),
                _ => assert_refused(&answer, "Topic:(hidden)"),
            }
        }
    }
    let own = Pull { group: "team", ..Pull::at("%DLQ%team", 0, 0) };
    assert_eq!(app.pull(&own).code, response::SUCCESS);
    assert_eq!(root.bounds("%DLQ%team", 0).1, root.pull_all("%DLQ%team", 0, 0, 2).len() as i64);
    let mut wide = login(server.broker, "wide");
    for topic in ["%RETRY%others", "%DLQ%others", "%RETRY%team+theirs", "%RETRY%team_theirs", "SCHEDULE_TOPIC_XXXX"] {
        assert_eq!(wide.pull(&Pull { topic, ..own }.now()).code, NO_PERMISSION, "{topic}");
        assert_eq!(wide.pop(&Pop::of(topic, "team")).code, NO_PERMISSION, "{topic}");
    }
    assert_eq!(app.send("%RETRY%others", 0, "", b"x").code, NO_PERMISSION);
    assert_eq!(app.send("%RETRY%team", 0, "", b"x").code, response::SUCCESS);
}

#[test]
fn a_popped_message_is_retried_and_acknowledged_with_the_rights_of_its_topic() {
    let (server, mut root) = secured("security-reach-pop", "brokerName=broker-a");
    add_user(&mut root, "app", &MINE);
    let mut app = login(server.broker, "app");
    app.sent("mine", 0, "", b"again");
    app.pop_all(&Pop { invisible_ms: 100, ..Pop::of("mine", "team").held() }, 1);
    let retried = app.pop_all(&Pop::of("mine", "team").held(), 1);
    assert_eq!(retried[0].message.reconsume_times, 1);
    let renewed = app.change_invisible("team", &retried[0], 60_000);
    app.batch_ack("team", &[renewed]);
    let acks = r#"{"acks":[{"b":"AQ==","c":"team","t":"mine"},{"b":"AQ==","c":"others","t":"mine"}]}"#;
    assert_refused(&app.call(request::BATCH_ACK_MESSAGE, &[], acks.as_bytes()), "Group:others");
    let acks = r#"{"acks":[{"b":"AQ==","c":"team","t":"mine"}],"brokerName":"x\u0002TIMER_DEL_UNIQKEY\u0001key"}"#;
    assert!(
        app.call(request::BATCH_ACK_MESSAGE, &[], acks.as_bytes())
            .remark
            .unwrap()
            .contains("brokerName may not contain")
    );

    // `%RETRY%team_mine` is ambiguous: it is also the retry topic of a group named `team_mine`.
    add_user(&mut root, "prefixed", &["Group:team* Sub", "Topic:* Sub", "Topic:mine All Deny"]);
    let by_name = Pull { group: "team-2", ..Pull::at("%RETRY%team_mine", 0, 0) };
    assert!(login(server.broker, "prefixed").pull(&by_name).remark.contains("Topic:mine"));
    root.create_group("team_mine");
    assert!(eventually(|| app.pop(&Pop::of("mine", "team")).remark.contains("Group:team_mine")));
}

#[test]
fn an_imitation_of_a_record_inside_a_message_is_no_message() {
    let (server, mut root) = secured("security-reach-imitation", "");
    add_user(&mut root, "app", &MINE);
    let mut app = login(server.broker, "app");
    let half = send_half(&mut app, "mine", 0, "payments", "k", &[]);
    let mut imitation = app.ok(request::VIEW_MESSAGE_BY_ID, &[("offset", &half.phy.to_string())], b"").body;
    // A body starts after its record's 88-byte header. A state record can take the offset that the send aims at.
    let inside = until("an imitation that names its own offset", || {
        let start = master_log_end(&mut root);
        imitation[28..36].copy_from_slice(&(start + 88).to_be_bytes());
        (log_offset(&app.sent("mine", 0, "", &imitation)) == start as u64).then_some(start + 88)
    });
    let offset = inside.to_string();
    assert_eq!(root.ok(request::VIEW_MESSAGE_BY_ID, &[("offset", &offset)], b"").body, imitation, "it is well formed");
    assert_eq!(app.call(request::VIEW_MESSAGE_BY_ID, &[("offset", &offset)], b"").code, response::SYSTEM_ERROR);
    assert_eq!(
        app.call(request::CONSUMER_SEND_MSG_BACK, &[("offset", &offset), ("group", "team"), ("delayLevel", "-1")], b"")
            .code,
        response::SYSTEM_ERROR
    );
    let forged = halves::Half { phy: inside, ..half };
    assert_eq!(halves::try_end(&mut app, "payments", &forged, ROLLBACK, true).code, response::SYSTEM_ERROR);
}

#[test]
fn a_recall_reaches_only_its_own_topic() {
    let (server, mut root) = secured("security-reach-recall", "recallMessageEnable=true\nbrokerName=b");
    add_user(&mut root, "app", &MINE);
    root.create_topic("mine", 1);
    root.create_topic("theirs", 1);
    let mut app = login(server.broker, "app");
    let due = (now_ms() + 3000).to_string();
    let timer = props(&[("UNIQ_KEY", "key"), ("TIMER_DELIVER_MS", &due)]);
    let sent = root.ok(request::SEND_MESSAGE_V2, &send_ext("theirs", "0", &timer, "0"), b"due");
    let theirs = uringmq_proto::recall::parse(sent.get("recallHandle").unwrap()).unwrap();
    let handle = uringmq_proto::recall::handle("mine", "b", theirs.time.parse().unwrap(), "key");
    let recalled = app.call(request::RECALL_MESSAGE, &[("topic", "mine"), ("recallHandle", &handle)], b"");
    // On a slow machine, the recall may fail because the message is already due.
    assert!(recalled.code == response::SUCCESS || now_ms() + 1000 > due.parse().unwrap(), "{recalled:?}");
    assert_eq!(root.pull_all("theirs", 0, 0, 1)[0].body, b"due");
}

#[test]
fn properties_of_a_send_reach_no_other_topic() {
    let (server, mut root) =
        secured("security-reach-send", "enableLmq=true\nenableMultiDispatch=true\nmessageDelayLevel=1s");
    add_user(&mut root, "app", &[MINE[0], "Topic:%LMQ%mine* Pub"]);
    root.create_topic("theirs", 1);
    let mut app = login(server.broker, "app");
    let mut send = |pairs: &[(&str, &str)]| app.send("mine", 0, &props(pairs), b"x").code;
    assert_eq!(send(&[("DELAY", "1"), ("REAL_TOPIC", "theirs"), ("REAL_QID", "0")]), response::SUCCESS);
    assert_eq!(send(&[("INNER_MULTI_DISPATCH", "%LMQ%mine-1")]), response::SUCCESS);
    for pair in [
        ("INNER_MULTI_DISPATCH", "%LMQ%mine-1,%LMQ%theirs"),
        ("INNER_MULTI_DISPATCH", "%LMQ%$theirs$lite"),
        ("TIMER_DEL_UNIQKEY", "theirs+key"),
        ("TIMER_DEL_UNIQKEY", "key"),
    ] {
        assert_eq!(send(&[pair]), NO_PERMISSION, "{pair:?}");
    }
    root.pull_all("mine", 0, 0, 2);
    assert_eq!(root.bounds("theirs", 0), (0, 0));
    let both_names = [&send_ext("theirs", "0", "", "0")[..], &[("topic", "mine")]].concat();
    assert_refused(&app.call(request::SEND_MESSAGE_V2, &both_names, b"x"), "Topic:theirs");
    assert_refused(&app.call(request::SEND_REPLY_MESSAGE_V2, &send_ext("mine", "0", "", "0"), b"x"), "REPLY_TOPIC");
}

/// Sends a harmless request and returns the code of the next frame: 0 for its response, or the code of a request that
/// the broker pushed earlier.
fn next_code(client: &mut Client) -> i32 {
    client.ask(request::UNREGISTER_CLIENT, 0, &[], b"");
    client.receive().unwrap().code
}

#[test]
fn a_member_of_the_producer_group_neither_sees_nor_ends_another_topics_transaction() {
    let (server, mut root) = secured(
        "security-reach-half",
        "transactionTimeOut=100\ntransactionCheckInterval=100\ntransactionCheckMax=100000",
    );
    add_user(&mut root, "app", &MINE);
    add_user(&mut root, "owner", &["Topic:theirs Pub"]);
    let (mut app, mut owner) = (login(server.broker, "app"), login(server.broker, "owner"));
    halves::join(&mut app, "payments");
    halves::join(&mut owner, "payments");
    let mut half = send_half(&mut login(server.broker, "owner"), "theirs", 0, "payments", "k", &[]);
    for _ in 0..3 {
        for how in [COMMIT, ROLLBACK] {
            assert_refused(
                &halves::try_end(&mut login(server.broker, "app"), "payments", &half, how, true),
                "Topic:theirs",
            );
        }
        half = halves::next_check(&mut owner).0;
    }
    assert_eq!(next_code(&mut app), response::SUCCESS);
    assert_eq!(halves::try_end(&mut owner, "payments", &half, COMMIT, true).code, response::SUCCESS);
    assert_eq!(root.pull_all("theirs", 0, 0, 1)[0].body, b"k");
}

#[test]
fn a_reply_goes_to_the_user_who_asked() {
    let (server, mut root) = secured("security-reach-reply", "");
    add_user(&mut root, "asker", &[]);
    add_user(&mut root, "copycat", &[]);
    let [mut older, mut asker, mut newer] = ["copycat", "asker", "copycat"].map(|name| {
        let mut client = login(server.broker, name);
        client.ok(request::HEART_BEAT, &[], br#"{"clientID":"its own"}"#);
        client
    });
    for client in [&mut asker, &mut older, &mut newer] {
        halves::join(client, "requests");
    }
    let to = props(&[("REPLY_TO_CLIENT", "producer-of-requests")]);
    root.ask(request::SEND_REPLY_MESSAGE_V2, 0, &send_ext("DefaultCluster_REPLY_TOPIC", "0", &to, "0"), b"the reply");
    assert_eq!(asker.receive().unwrap().body, b"the reply");
    assert_eq!([next_code(&mut older), next_code(&mut newer)], [response::SUCCESS, response::SUCCESS]);
}
