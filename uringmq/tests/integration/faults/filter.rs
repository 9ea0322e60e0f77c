//! Tests how the broker applies tag and SQL92 filters. The `filter` crate tests expression evaluation.
//!
//! A pull with `.of("")` carries no expression, so the broker uses the one from the group's heartbeat. The labels of
//! `check_healthy`, such as `L01`, only tell the tests apart in failure messages.
use crate::common::{Server, Shared};
use uringmq_kit::{Client, Pull, assert_remark, props, texts};
use uringmq_proto::codes::response;

static SERVER: Shared = Shared::new("faults-filter", "shards=2\nenablePropertyFilter=true\nfilterSupportRetry=true");
const FROM_FIRST: &str = "CONSUME_FROM_FIRST_OFFSET";

/// Sends the numbers from 0 on, each with itself as property `n`.
fn send_numbers(client: &mut Client, topic: &str, queue: i32, count: i32) {
    for n in 0..count {
        let text = n.to_string();
        let tag = if n % 2 == 0 { "even" } else { "odd" };
        client.sent(topic, queue, &props(&[("n", &text), ("TAGS", tag)]), text.as_bytes());
    }
}

#[test]
fn sql_expressions_are_refused_when_property_filters_are_disabled() {
    let (server, mut client) = Server::start("faults-filter-off", "shards=2").with_topic("Plain", 1);
    client.sent("Plain", 0, &props(&[("TAGS", "A"), ("a", "6")]), b"x");
    let off = "The broker does not support consumer to filter message by SQL92";
    for text in ["a > 5", "a >"] {
        let checked = client.check_subscription("Plain", ("SQL92", text));
        assert_eq!((checked.code, checked.remark.as_deref()), (response::SYSTEM_ERROR, Some(off)), "{text}");
        let pulled = client.pull(&Pull::at("Plain", 0, 0).sql(text));
        assert_eq!((pulled.code, pulled.remark.as_str()), (response::SYSTEM_ERROR, off), "{text}");
    }
    client.heartbeat("L03", "Plain", ("SQL92", "a > 5"), FROM_FIRST);
    let pulled = client.pull(&Pull { group: "L03", ..Pull::at("Plain", 0, 0).of("") });
    assert_eq!((pulled.code, pulled.remark.as_str()), (response::SYSTEM_ERROR, off));
    assert_eq!(client.check_subscription("Plain", ("TAG", "A")).code, response::SUCCESS);
    assert_eq!(client.pull(&Pull::at("Plain", 0, 0).of("A")).messages.len(), 1);
    server.check_healthy("L03");
}

#[test]
fn bad_expressions_are_refused_when_they_are_checked() {
    let server = SERVER.lease();
    let mut client = server.client_with_topic("Checked", 1);
    client.sent("Checked", 0, &props(&[("a", "6")]), b"x");
    for good in ["a > 5", "TRUE", "a IS NOT NULL AND (b BETWEEN 1 AND 2 OR c NOT IN ('x', 'y'))"] {
        assert_eq!(client.check_subscription("Checked", ("SQL92", good)).code, response::SUCCESS, "{good}");
    }
    let long = format!("a = '{}'", "x".repeat(10 << 10));
    let deep = format!("{}a = 1{}", "(".repeat(1000), ")".repeat(1000));
    for (kind, bad, why) in [
        ("SQL92", "a >", "the expression ends"),
        ("SQL92", "a > 'x'", "only numbers have an order"),
        ("SQL92", "", "the expression ends"),
        ("SQL92", "5", "a condition is expected"),
        ("SQL92", &long, "limit 8192"),
        ("SQL92", &deep, "nested deeper than 100"),
        ("XPATH", "a = 1", "expression type XPATH is unknown"),
    ] {
        let checked = client.check_subscription("Checked", (kind, bad));
        assert_remark(&checked, response::SUBSCRIPTION_PARSE_FAILED, why);
        // A push consumer that subscribes anyway gets `FILTER_DATA_NOT_EXIST` for each pull, and the broker keeps
        // running.
        client.heartbeat("L01", "Checked", (kind, bad), FROM_FIRST);
        let pulled = client.pull(&Pull { group: "L01", ..Pull::at("Checked", 0, 0).of("") });
        assert_eq!(pulled.code, response::FILTER_DATA_NOT_EXIST, "{bad}: {}", pulled.remark);
        // A pull that carries its subscription is refused; Apache's broker would deliver every message.
        if !bad.is_empty() {
            let pulled = client.pull(&Pull { kind, ..Pull::at("Checked", 0, 0).of(bad) });
            assert_eq!((pulled.code, pulled.messages.len()), (response::SUBSCRIPTION_PARSE_FAILED, 0), "{bad}");
        }
    }
    server.check_healthy("L01");
}

/// `Aa` and `BB` have the same hash, so the broker returns both and leaves the exact match to the client. Also covers
/// unusual tag expressions.
#[test]
fn tags_with_the_same_hash_reach_the_client_and_the_offset_advances() {
    let server = SERVER.lease();
    let mut client = server.client_with_topic("OneHash", 1);
    for tag in ["BB", "Cc", "Aa"] {
        client.sent("OneHash", 0, &props(&[("TAGS", tag)]), tag.as_bytes());
    }
    client.sent("OneHash", 0, "", b"none");
    for (text, want) in [
        ("Aa", vec!["BB", "Aa"]),
        (" Aa || Cc ", vec!["BB", "Cc", "Aa"]),
        ("*", vec!["BB", "Cc", "Aa", "none"]),
        ("Dd", vec![]),
    ] {
        let pulled = client.pull(&Pull::at("OneHash", 0, 0).of(text));
        assert_eq!(texts(&pulled.messages), want, "{text}");
        assert_eq!(
            (pulled.next, pulled.code),
            (4, if want.is_empty() { response::PULL_RETRY_IMMEDIATELY } else { response::SUCCESS }),
            "{text}"
        );
    }
    assert_eq!(client.pull(&Pull::at("OneHash", 0, 0).of("||")).code, response::SUBSCRIPTION_PARSE_FAILED);
    server.check_healthy("L02");
}

/// Covers expressions from the pull header and from the group's heartbeat, with 1, 2 and 4 shards. "Hot" reads come
/// from the cache, and "cold" reads from disk after a restart.
#[test]
fn sql_expressions_filter_by_properties_from_the_cache_and_from_disk() {
    for shards in [1, 2, 4] {
        let settings = format!("shards={shards}\nenablePropertyFilter=true");
        let mut server = Server::start(&format!("faults-filtered-by-{shards}"), &settings);
        let mut client = server.client_with_topic("Numbers", 4);
        (0..4).for_each(|queue| send_numbers(&mut client, "Numbers", queue, 40));
        for round in ["hot", "cold"] {
            for queue in 0..4 {
                let pull = Pull::at("Numbers", queue, 0);
                let pulled = client.pull(&pull.sql("n BETWEEN 7 AND 9 OR (n > 36 AND TAGS = 'even')"));
                assert_eq!(
                    (texts(&pulled.messages), pulled.next),
                    (vec!["7".into(), "8".into(), "9".into(), "38".into()], 40)
                );
                let pulled = client.pull(&pull.sql("n > 100").now());
                assert_eq!(
                    (pulled.code, pulled.next, pulled.max),
                    (response::PULL_RETRY_IMMEDIATELY, 40, 40),
                    "{round}"
                );
                let pulled = client.pull(&Pull { count: 2, ..pull.sql("n >= 10") });
                assert_eq!((texts(&pulled.messages), pulled.next), (vec!["10".into(), "11".into()], 12), "{round}");
                client.heartbeat("by-beat", "Numbers", ("SQL92", "n < 2"), FROM_FIRST);
                let own = Pull { group: "by-beat", ..pull.of("") };
                assert_eq!(texts(&client.pull(&own).messages), ["0", "1"], "{round}, {shards} shards");
            }
            if round == "hot" {
                client = server.restart();
            }
        }
        server.check_healthy("filtered pulls");
    }
}

/// `nextBeginOffset` must advance with every pull, so that a single match far into the queue is found.
#[test]
fn a_rare_match_is_found_by_following_the_offset() {
    let mut server = Server::start("faults-filter-rare", "shards=2\nenablePropertyFilter=true");
    let mut client = server.client_with_topic("Rare", 1);
    client.send_many("Rare", 0, &props(&[("n", "1")]), 3000);
    client.sent("Rare", 0, &props(&[("n", "2")]), b"the one");
    // A pull also ends where the queue's file does. Only a stop writes all entries at a known time.
    client = server.restart();
    let (mut pull, mut rounds) = (Pull::at("Rare", 0, 0).sql("n = 2").now(), 0);
    let found = loop {
        let pulled = client.pull(&pull);
        assert!(
            matches!(pulled.code, response::SUCCESS | response::PULL_RETRY_IMMEDIATELY) && pulled.next > pull.offset,
            "{pulled:?}"
        );
        pull.offset = pulled.next;
        rounds += 1;
        if pulled.code == response::SUCCESS {
            break pulled;
        }
    };
    // A filtered pull looks at no more than 800 entries, so 3,001 take four pulls.
    assert_eq!((texts(&found.messages), found.next, rounds), (vec!["the one".into()], 3001, 4));
    server.check_healthy("F07");
}

/// A held pull skips non-matching messages and returns when the first match arrives.
#[test]
fn a_held_pull_waits_for_a_match() {
    let server = SERVER.lease();
    let (mut client, mut puller) = (server.client(), server.client());
    client.create_topic("Held", 2);
    client.heartbeat("held", "Held", ("SQL92", "n > 5"), FROM_FIRST);
    for (queue, own) in [(0, true), (1, false)] {
        let mut pull = Pull::at("Held", queue, 0).sql("n > 5");
        if own {
            pull = Pull { group: "held", ..pull.of("") };
        }
        let mut asked = puller.ask_pull(&pull);
        for n in [1, 2, 3, 6, 7] {
            client.sent("Held", queue, &props(&[("n", &n.to_string())]), n.to_string().as_bytes());
        }
        // If non-matching messages arrive before the pull, it gets `PULL_RETRY_IMMEDIATELY` and is repeated from the
        // next offset.
        let pulled = loop {
            let pulled = puller.pulled(asked);
            if pulled.code != response::PULL_RETRY_IMMEDIATELY {
                break pulled;
            }
            assert!(pulled.next > pull.offset && pulled.next <= 3, "{pulled:?}");
            pull.offset = pulled.next;
            asked = puller.ask_pull(&pull);
        };
        assert_eq!((pulled.code, texts(&pulled.messages)[0].as_str()), (response::SUCCESS, "6"), "{pulled:?}");
        assert!(pulled.next == 4 || pulled.next == 5, "{pulled:?}");
    }
    server.check_healthy("held pulls");
}

/// With `filterSupportRetry`, a retried message is filtered by the group's subscription to its original topic.
#[test]
fn retried_messages_are_filtered_with_filter_support_retry() {
    let server = SERVER.lease();
    let mut client = server.client_with_topic("Origin", 1);
    client.heartbeat("retrying", "Origin", ("SQL92", "n > 5"), FROM_FIRST);
    for n in ["4", "6"] {
        client.sent("%RETRY%retrying", 0, &props(&[("n", n), ("RETRY_TOPIC", "Origin")]), n.as_bytes());
    }
    let own = Pull { group: "retrying", ..Pull::at("%RETRY%retrying", 0, 0).of("") };
    assert_eq!(texts(&client.pull(&own).messages), ["6"]);
    server.check_healthy("filtered retries");
}
