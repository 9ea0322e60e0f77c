//! Requests with bad values are refused before anything is saved, and refusals are logged.
use crate::common::Server;
use crate::common::state::ONE_WAY;
use uringmq_kit::{Pull, props, send_ext, send_field, with_fields};
use uringmq_proto::codes::{request, response};

#[test]
fn a_pull_whose_filter_does_not_compile_gets_nothing() {
    let server = Server::start("refusals-filter", "enablePropertyFilter=true");
    let mut client = server.client();
    client.sent("T", 0, &props(&[("a", "1")]), b"x");
    assert_eq!(client.pull(&Pull::at("T", 0, 0).sql("a = 1")).messages.len(), 1);
    let unknown = Pull { kind: "XPATH", ..Pull::at("T", 0, 0).of("a") };
    for pull in [Pull::at("T", 0, 0).sql("a ="), Pull::at("T", 0, 0).sql("a BETWEEN 1"), unknown] {
        let pulled = client.pull(&pull);
        assert_eq!((pulled.code, pulled.messages.len()), (response::SUBSCRIPTION_PARSE_FAILED, 0), "{pull:?}");
    }
}

#[test]
fn unknown_words_and_numbers_out_of_range_change_nothing() {
    let (server, mut client) = Server::start("refusals-values", "").with_topic("T", 2);
    client.create_group("g");
    client.ok(request::SET_MESSAGE_REQUEST_MODE, &[], br#"{"topic":"T","consumerGroup":"g","mode":"POP"}"#);
    assert_eq!(client.commit("g", "T", 0, 1).code, response::SUCCESS);
    let tables = || {
        [
            request::GET_ALL_TOPIC_CONFIG,
            request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG,
            request::GET_ALL_MESSAGE_REQUEST_MODE,
            request::GET_ALL_CONSUMER_OFFSET,
        ]
        .map(|code| server.client().ok(code, &[], b"").body)
    };
    let before = tables();
    let topic = |member: &str| format!(r#"{{"topicConfigList":[{{"topicName":"New"}},{{"topicName":"T",{member}}}]}}"#);
    let group = |member: &str| format!(r#"{{"groupName":"g",{member}}}"#);
    for (code, body, named) in [
        (
            request::SET_MESSAGE_REQUEST_MODE,
            r#"{"topic":"T","consumerGroup":"g","mode":"PUSH"}"#.to_owned(),
            "PULL, POP",
        ),
        (request::SET_MESSAGE_REQUEST_MODE, r#"{"topic":"T","consumerGroup":"g","mode":""}"#.to_owned(), "PULL, POP"),
        (
            request::SET_MESSAGE_REQUEST_MODE,
            r#"{"topic":"T","consumerGroup":"g","mode":null}"#.to_owned(),
            "missing field `mode`",
        ),
        (request::SET_MESSAGE_REQUEST_MODE, r#"{"topic":"T","consumerGroup":"g","mode":7}"#.to_owned(), "mode"),
        (request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, group(r#""groupRetryPolicy":{"type":"LINEAR"}"#), "LINEAR"),
        (request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, group(r#""retryQueueNums":-1"#), "retryQueueNums"),
        (request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, group(r#""retryQueueNums":2000000000"#), "65536"),
        (
            request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP,
            group(r#""whichBrokerWhenConsumeSlowly":-1"#),
            "whichBrokerWhenConsumeSlowly",
        ),
        (
            request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP,
            group(r#""groupRetryPolicy":{"customizedRetryPolicy":{"next":[-5]}}"#),
            "next",
        ),
        (request::UPDATE_AND_CREATE_TOPIC_LIST, topic(r#""topicFilterType":"ANY_TAG""#), "topicFilterType"),
        (request::UPDATE_AND_CREATE_TOPIC_LIST, topic(r#""perm":99"#), "perm"),
        (request::UPDATE_AND_CREATE_TOPIC_LIST, topic(r#""readQueueNums":2147483647"#), "65536"),
    ] {
        let refused = client.call(code, &[], body.as_bytes());
        assert!(
            refused.code != response::SUCCESS && refused.remark.as_ref().unwrap().contains(named),
            "{body}: {refused:?}"
        );
    }
    assert!(client.commit("g", "T", 2, 1).remark.unwrap().contains("queueId is illegal: 2; it must be from 0 to 1"));
    assert!(client.commit("g", "T", 0, i64::MAX).remark.unwrap().contains("commitOffset"));
    assert_eq!(client.commit("g", "T", 0, -1).code, response::SUCCESS);
    let reset = [("topic", "T"), ("group", "g"), ("timestamp", "0"), ("isForce", "true"), ("queueId", "9")];
    assert!(client.call(request::INVOKE_BROKER_TO_RESET_OFFSET, &reset, b"").remark.unwrap().contains("queueId"));
    let clone = [("srcGroup", "g"), ("destGroup", "a@b"), ("topic", "T"), ("offline", "true")];
    assert!(client.call(request::CLONE_GROUP_OFFSET, &clone, b"").remark.unwrap().contains("destGroup"));
    let bad_topic = [("group", "g"), ("topic", "no topic"), ("readable", "false")];
    assert_eq!(client.call(request::UPDATE_AND_GET_GROUP_FORBIDDEN, &bad_topic, b"").code, response::INVALID_PARAMETER);
    assert!(tables() == before);
}

#[test]
fn refusals_are_logged_on_one_line_at_a_limited_rate() {
    let server = Server::start("refusals-log", "shards=1");
    let mut client = server.client();
    client.ask(request::SEND_MESSAGE_V2, ONE_WAY, &[("b", "one-way")], b"x");
    for _ in 0..200 {
        assert_ne!(client.send("bad\nFORGED", 0, "", b"x").code, response::SUCCESS);
    }
    assert_ne!(server.namesrv_client().call(request::GET_ROUTEINFO_BY_TOPIC, &[], b"").code, response::SUCCESS);
    assert_eq!(
        server.namesrv_client().call(request::GET_ROUTEINFO_BY_TOPIC, &[("topic", "None")], b"").code,
        response::TOPIC_NOT_EXIST
    );
    let log = server.log();
    assert!(
        log.contains("refused request SEND_MESSAGE_V2 (310) from 127.0.0.1:")
            && log.contains("a (producerGroup) is missing")
    );
    assert_eq!(log.matches("refused request GET_ROUTEINFO_BY_TOPIC").count(), 1, "a missing route is routine: {log}");
    assert!(log.matches("refused request").count() < 100 && !log.contains("\nFORGED"), "{log}");
}

#[test]
fn a_subscription_filters_by_its_tags_whatever_hash_codes_the_client_sends() {
    let server = Server::start("refusals-codes", "");
    let mut client = server.client();
    for tag in ["Other", "Wanted"] {
        client.sent("T", 0, &props(&[("TAGS", tag)]), tag.as_bytes());
    }
    for (group, codes) in [("cpp", r#","tagsSet":["Wanted"],"codeSet":[0]"#), ("dotnet", "")] {
        let said =
            format!(r#"{{"groupName":"{group}","subscriptionDataSet":[{{"topic":"T","subString":"Wanted"{codes}}}]}}"#);
        client.ok(request::HEART_BEAT, &[], format!(r#"{{"clientID":"c","consumerDataSet":[{said}]}}"#).as_bytes());
        client.await_end("T", 0, 2);
        let pulled = client.pull(&Pull { group, ..Pull::at("T", 0, 0).of("") });
        assert_eq!(pulled.messages.iter().map(|it| it.body.as_slice()).collect::<Vec<_>>(), [b"Wanted"], "{group}");
    }
    client.ok(request::UNREGISTER_CLIENT, &[], b"");
}

#[test]
fn no_built_in_template_creates_a_topic_when_automatic_creation_is_off() {
    for (enabled, code) in [(false, response::TOPIC_NOT_EXIST), (true, response::SUCCESS)] {
        let server = Server::start("refusals-templates", &format!("brokerName=b\nautoCreateTopicEnable={enabled}"));
        for template in ["TBW102", "DefaultCluster", "b"] {
            let topic = format!("From{template}");
            let ext = with_fields(send_ext(&topic, "0", "", "0"), &[(send_field::DEFAULT_TOPIC, template)]);
            assert_eq!(server.client().call(request::SEND_MESSAGE_V2, &ext, b"x").code, code, "{template}");
        }
    }
}
