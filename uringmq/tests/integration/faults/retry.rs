//! Tests consumer retries, dead letters and delay levels.
//!
//! The last two arguments of `send_back` are the delay level and the limit of retries. The labels of `check_healthy`,
//! such as `R01`, only tell the tests apart in failure messages. Some groups are named after them.
use crate::common::{Server, Shared, clock};
use uringmq_kit::{Client, Message, Pull, number_field, props, send_ext};
use uringmq_proto::codes::{request, response};

static SERVER: Shared = Shared::new("faults-retry", "shards=2\nenablePropertyFilter=true");

/// Sends a message with `reconsumeTimes` set to `times`, and returns it as stored.
fn send_retried(client: &mut Client, topic: &str, properties: &str, times: &str) -> Message {
    let answer = client.ok(request::SEND_MESSAGE_V2, &send_ext(topic, "0", properties, times), b"undigested");
    client.pull(&Pull::at(topic, 0, number_field(&answer, "queueOffset"))).messages.remove(0)
}

/// After its last attempt, a message goes to the dead-letter queue at once. The requested delay level 18 would take two
/// hours.
#[test]
fn dead_letters_are_not_delayed() {
    let server = SERVER.lease();
    let mut client = server.client();
    for (limit, times) in [("0", "0"), ("1", "1"), ("16", "16"), ("1", "16"), ("-1", "0")] {
        let group = format!("R01-{limit}-{times}");
        client.subscribe(&group, "Undigested");
        let text = props(&[("UNIQ_KEY", &format!("UNIQ-{group}")), ("KEYS", "key"), ("DELAY", "0")]);
        let message = send_retried(&mut client, "Undigested", &text, times);
        client.send_back(&message, &group, "18", limit);
        let dead = client.pull_all(&format!("%DLQ%{group}"), 0, 0, 1).remove(0);
        assert_eq!(dead.body, b"undigested");
        let delay = dead.prop("DELAY").map_or(0, |text| text.parse::<i32>().expect("a number"));
        assert!(delay <= 0, "{}", dead.properties);
        assert_eq!(dead.prop("REAL_TOPIC"), None, "{}", dead.properties);
        assert_eq!(dead.prop("UNIQ_KEY"), message.prop("UNIQ_KEY"));
        assert_eq!(dead.prop("KEYS"), Some("key"));
        assert_eq!(dead.prop("RETRY_TOPIC"), Some("Undigested"));
        let origin = dead.prop("ORIGIN_MESSAGE_ID").expect("the first id");
        assert!(origin.ends_with(&format!("{:016X}", message.phy_offset)), "{origin}");
        let none_left = client.pull(&Pull::at(&format!("%RETRY%{group}"), 0, 0).now());
        assert_eq!((none_left.code, none_left.max), (response::PULL_NOT_FOUND, 0), "{none_left:?}");
    }
    server.check_healthy("R01");
}

#[test]
fn a_message_that_matched_a_filter_is_delivered_as_a_retry() {
    let server = SERVER.lease();
    let mut client = server.client_with_topic("Filtered", 1);
    for (group, expression) in
        [("R03-tag", ("TAG", "TagA")), ("R03-tags", ("TAG", "TagA || TagB")), ("R03-sql", ("SQL92", "a > 5"))]
    {
        client.heartbeat(group, "Filtered", expression, "CONSUME_FROM_FIRST_OFFSET");
        let message = send_retried(&mut client, "Filtered", &props(&[("TAGS", "TagA"), ("a", "6")]), "0");
        client.send_back(&message, group, "1", "16"); // delay level 1 is 1 s
        let retry = format!("%RETRY%{group}");
        // Pull with the group's registered subscription, as a push consumer does.
        let own = Pull { group, ..Pull::at(&retry, 0, 0).of("") };
        let pulled = client.pull(&own);
        assert_eq!((pulled.code, pulled.messages.len()), (response::SUCCESS, 1), "{group}: {pulled:?}");
        let back = &pulled.messages[0];
        assert_eq!((back.body.as_slice(), back.reconsume_times), (&b"undigested"[..], 1));
        assert_eq!(
            (back.prop("TAGS"), back.prop("a"), back.prop("RETRY_TOPIC")),
            (Some("TagA"), Some("6"), Some("Filtered"))
        );
        // A pull with an explicit tag expression also finds the retry.
        let tagged = client.pull(&Pull { group, ..Pull::at(&retry, 0, 0).of("TagA") });
        assert_eq!((tagged.code, tagged.messages.len()), (response::SUCCESS, 1), "{group}: {tagged:?}");
    }
    server.check_healthy("R03");
}

/// A message just under `maxMessageSize` grows when it is delayed or sent back. It must neither block its delay level
/// nor be copied in an endless loop.
#[test]
fn a_message_near_the_size_limit_blocks_no_delay_level() {
    let mut server =
        Server::start("faults-retry-large", "shards=2\nmaxMessageSize=65536\nmessageDelayLevel=1s 2s 3s 4s");
    let mut client = server.client_with_topic("Large", 1);
    let filler = "p".repeat(480);
    let (mut refused, mut stored) = (0, 0);
    for bytes in [64_000, 64_700, 65_000, 65_400, 65_536] {
        let text = props(&[("filler", &filler), ("DELAY", "1")]);
        let sent = client.send("Large", 0, &text, &vec![b'L'; bytes]);
        match sent.code {
            response::SUCCESS => stored += 1,
            _ => refused += 1,
        }
    }
    assert!(stored > 0, "{refused} refused");
    let small = props(&[("DELAY", "1")]);
    client.sent("Large", 0, &small, b"small behind the large");
    client.await_body("Large", 0, 0, b"small behind the large");
    let (_, delivered) = client.bounds("Large", 0);
    assert_eq!(delivered, stored + 1, "each that was accepted is delivered, once");

    // The same holds for a large message that a consumer sends back.
    let group = "S11";
    client.subscribe(group, "Large");
    let large = client.pull(&Pull::at("Large", 0, 0)).messages.remove(0);
    client.send_back(&large, group, "1", "16");
    let retry = format!("%RETRY%{group}");
    client.await_body(&retry, 0, 0, &large.body);
    client.sent("Large", 0, &small, b"small behind the retry");
    client.await_body("Large", 0, delivered, b"small behind the retry");
    let mut client = server.kill_and_start();
    client.sent("Large", 0, &small, b"small after a restart");
    let at = client.await_body("Large", 0, delivered, b"small after a restart");
    // Delay offsets are saved periodically, so messages delivered before the kill may be delivered once more.
    assert!(at <= 2 * (delivered + 1), "no endless redelivery: offset {at} of {delivered}");
    server.check_healthy("S11");
}

/// `messageDelayLevel` sets the number of levels and their delays. A higher level is clamped to the last one.
#[test]
fn custom_delay_levels() {
    let (server, clock) = clock::start("faults-retry-levels", "shards=2\nmessageDelayLevel=1s 9m 5m");
    let mut client = server.client_with_topic("Levels", 1);
    for (level, body) in [("2", "nine minutes"), ("3", "five minutes"), ("18", "the last"), ("1", "soon")] {
        client.sent("Levels", 0, &props(&[("DELAY", level)]), body.as_bytes());
    }
    // Each step leaves the last seconds of a delay to real time, so that an early delivery shows.
    for (seconds, count) in [(0, 1), (297, 3), (535, 4)] {
        clock.elapse(seconds).expect("the clock moves");
        client.await_end("Levels", 0, count);
    }
    let all = client.pull_all("Levels", 0, 0, 4);
    let bodies: Vec<&[u8]> = all.iter().map(|message| message.body.as_slice()).collect();
    assert_eq!(bodies, [&b"soon"[..], b"five minutes", b"the last", b"nine minutes"]);
    for (message, (level, delay_ms)) in all.iter().zip([("1", 1000), ("3", 300_000), ("3", 300_000), ("2", 540_000)]) {
        let queue = level.parse::<i32>().expect("a number") - 1;
        let max = client.bounds("SCHEDULE_TOPIC_XXXX", queue).1 as usize;
        let waited = client.pull_all("SCHEDULE_TOPIC_XXXX", queue, 0, max);
        let waited = waited.iter().find(|waited| waited.body == message.body).expect("it waited there");
        assert_eq!(message.prop("DELAY"), Some(level));
        assert!(message.store_timestamp_ms - waited.store_timestamp_ms >= delay_ms, "early: {message:?}");
    }
    server.check_healthy("custom levels");
}

/// A group's retry policy is persisted and reported. `CONSUMER_SEND_MSG_BACK` still uses the delay levels, as in the
/// Apache broker.
#[test]
fn retry_policies_of_groups_are_kept() {
    let mut server = Server::start("faults-retry-policies", "shards=2\nmessageDelayLevel=1s 1s 1s 1s");
    let policies = [
        ("customised", r#"{"type":"CUSTOMIZED","customizedRetryPolicy":{"next":[3600000,7200000]}}"#),
        (
            "exponential",
            r#"{"type":"EXPONENTIAL","exponentialRetryPolicy":{"initial":3600000,"max":7200000,"multiplier":3}}"#,
        ),
    ];
    let mut client = server.client();
    for (group, policy) in policies {
        client.ok(
            request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP,
            &[],
            format!(r#"{{"groupName":"{group}","groupRetryPolicy":{policy}}}"#).as_bytes(),
        );
    }
    for restarted in [false, true] {
        if restarted {
            server.kill_and_start();
        }
        let mut client = server.client();
        for (group, policy) in policies {
            let config = client.json(request::GET_SUBSCRIPTIONGROUP_CONFIG, &[("group", group)]);
            let want: serde_json::Value = serde_json::from_str(policy).expect("JSON");
            assert_eq!(config["groupRetryPolicy"], want, "{group}, restarted: {restarted}");
        }
    }
    let mut client = server.client_with_topic("Policies", 1);
    for (group, _) in policies {
        client.subscribe(group, "Policies");
        let message = send_retried(&mut client, "Policies", "", "0");
        client.send_back(&message, group, "0", "16"); // the policy would delay this by an hour
        client.await_body(&format!("%RETRY%{group}"), 0, 0, b"undigested");
    }
    server.check_healthy("retry policies");
}
