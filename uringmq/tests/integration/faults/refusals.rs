//! Requests with bad values are refused before anything is saved, and refusals are logged.
use crate::common::{Pull, Server, props, send_ext, with_fields};

#[test]
fn a_pull_whose_filter_does_not_compile_gets_nothing() {
    let server = Server::start("refusals-filter", "enablePropertyFilter=true");
    let mut client = server.client();
    client.sent("T", 0, &props(&[("a", "1")]), b"x");
    assert_eq!(client.pull(&Pull::at("T", 0, 0).sql("a = 1")).messages.len(), 1);
    let unknown = Pull { kind: "XPATH", ..Pull::at("T", 0, 0).of("a") };
    for pull in [Pull::at("T", 0, 0).sql("a ="), Pull::at("T", 0, 0).sql("a BETWEEN 1"), unknown] {
        let pulled = client.pull(&pull);
        assert_eq!((pulled.code, pulled.messages.len()), (23, 0), "{pull:?}");
    }
}

#[test]
fn unknown_words_and_numbers_out_of_range_change_nothing() {
    let (server, mut client) = Server::start("refusals-values", "").with_topic("T", 2);
    client.create_group("g");
    client.ok(401, &[], br#"{"topic":"T","consumerGroup":"g","mode":"POP"}"#);
    assert_eq!(client.commit("g", "T", 0, 1).code, 0);
    let tables = || [21, 201, 402, 43].map(|code| server.client().ok(code, &[], b"").body);
    let before = tables();
    let topic = |member: &str| format!(r#"{{"topicConfigList":[{{"topicName":"New"}},{{"topicName":"T",{member}}}]}}"#);
    let group = |member: &str| format!(r#"{{"groupName":"g",{member}}}"#);
    for (code, body, named) in [
        (401, r#"{"topic":"T","consumerGroup":"g","mode":"PUSH"}"#.to_owned(), "PULL, POP"),
        (401, r#"{"topic":"T","consumerGroup":"g","mode":""}"#.to_owned(), "PULL, POP"),
        (401, r#"{"topic":"T","consumerGroup":"g","mode":null}"#.to_owned(), "missing field `mode`"),
        (401, r#"{"topic":"T","consumerGroup":"g","mode":7}"#.to_owned(), "mode"),
        (200, group(r#""groupRetryPolicy":{"type":"LINEAR"}"#), "LINEAR"),
        (200, group(r#""retryQueueNums":-1"#), "retryQueueNums"),
        (200, group(r#""retryQueueNums":2000000000"#), "65536"),
        (200, group(r#""whichBrokerWhenConsumeSlowly":-1"#), "whichBrokerWhenConsumeSlowly"),
        (200, group(r#""groupRetryPolicy":{"customizedRetryPolicy":{"next":[-5]}}"#), "next"),
        (18, topic(r#""topicFilterType":"ANY_TAG""#), "topicFilterType"),
        (18, topic(r#""perm":99"#), "perm"),
        (18, topic(r#""readQueueNums":2147483647"#), "65536"),
    ] {
        let refused = client.call(code, &[], body.as_bytes());
        assert!(refused.code != 0 && refused.remark.as_ref().unwrap().contains(named), "{body}: {refused:?}");
    }
    assert!(client.commit("g", "T", 2, 1).remark.unwrap().contains("queueId is illegal: 2; it must be from 0 to 1"));
    assert!(client.commit("g", "T", 0, i64::MAX).remark.unwrap().contains("commitOffset"));
    assert_eq!(client.commit("g", "T", 0, -1).code, 0);
    let reset = [("topic", "T"), ("group", "g"), ("timestamp", "0"), ("isForce", "true"), ("queueId", "9")];
    assert!(client.call(222, &reset, b"").remark.unwrap().contains("queueId"));
    let clone = [("srcGroup", "g"), ("destGroup", "a@b"), ("topic", "T"), ("offline", "true")];
    assert!(client.call(314, &clone, b"").remark.unwrap().contains("destGroup"));
    assert_eq!(client.call(353, &[("group", "g"), ("topic", "no topic"), ("readable", "false")], b"").code, 29);
    assert!(tables() == before);
}

#[test]
fn refusals_are_logged_on_one_line_at_a_limited_rate() {
    let server = Server::start("refusals-log", "shards=1");
    let mut client = server.client();
    client.ask(310, 2, &[("b", "one-way")], b"x");
    for _ in 0..200 {
        assert_ne!(client.send("bad\nFORGED", 0, "", b"x").code, 0);
    }
    assert_ne!(server.namesrv_client().call(105, &[], b"").code, 0);
    assert_eq!(server.namesrv_client().call(105, &[("topic", "None")], b"").code, 17);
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
        client.ok(34, &[], format!(r#"{{"clientID":"c","consumerDataSet":[{said}]}}"#).as_bytes());
        client.await_end("T", 0, 2);
        let pulled = client.pull(&Pull { group, ..Pull::at("T", 0, 0).of("") });
        assert_eq!(pulled.messages.iter().map(|it| it.body.as_slice()).collect::<Vec<_>>(), [b"Wanted"], "{group}");
    }
    client.ok(35, &[], b"");
}

#[test]
fn no_built_in_template_creates_a_topic_when_automatic_creation_is_off() {
    for (enabled, code) in [(false, 17), (true, 0)] {
        let server = Server::start("refusals-templates", &format!("brokerName=b\nautoCreateTopicEnable={enabled}"));
        for template in ["TBW102", "DefaultCluster", "b"] {
            let topic = format!("From{template}");
            let ext = with_fields(send_ext(&topic, "0", "", "0"), &[("c", template)]);
            assert_eq!(server.client().call(310, &ext, b"x").code, code, "{template}");
        }
    }
}
