//! No queue starves, and a filter passes over a backlog without pauses.
use super::{fill, pop, settings};
use crate::common::Server;
use std::collections::{BTreeMap, BTreeSet};
use uringmq_kit::{Pop, props};
use uringmq_proto::codes::{request, response};

#[test]
fn a_consumer_of_two_topics_reads_all_their_queues_equally() {
    for shards in [1, 4] {
        let server = Server::start(&format!("popping-two-topics-{shards}"), &settings(shards));
        let mut client = server.client();
        for (topics, is_ordered) in [(["A", "B"], false), (["C", "D"], true)] {
            for topic in &topics {
                fill(&mut client, topic, 8, 8);
            }
            let mut served = BTreeMap::new();
            for (number, topic) in topics.into_iter().cycle().take(48).enumerate() {
                let attempt = if is_ordered { number.to_string() } else { String::new() };
                let popped = client.pop(&Pop { attempt: &attempt, ..pop(topic, 1) }).messages.remove(0);
                client.acked("g", &popped);
                let peek = [("consumerGroup", "g"), ("topic", topic), ("queueId", "-1"), ("maxMsgNums", "1")];
                client.ok(request::PEEK_MESSAGE, &peek, b"");
                *served.entry((topic, popped.queue)).or_insert(0) += 1;
            }
            assert_eq!(Vec::from_iter(served.into_values()), [3; 16], "{topics:?}");
        }
    }
}

#[test]
fn a_topic_and_its_two_retry_topics_do_not_starve_each_other() {
    let server = Server::start("popping-retries", &format!("{}\nenableRetryTopicV2=true", settings(2)));
    let mut client = server.client();
    fill(&mut client, "T", 8, 32);
    client.create_topic("%RETRY%g_T", 1);
    client.pop_all(&Pop { invisible_ms: 0, ..pop("T", 32) }, 32);
    client.await_end("%RETRY%g+T", 0, 32);
    client.send_many("T", 0, "", 32);
    client.send_many("%RETRY%g_T", 0, "", 32);
    let popped = (0..30).map(|_| client.pop(&pop("T", 1)).messages.remove(0));
    let served = BTreeSet::from_iter(popped.map(|popped| (popped.topic, popped.queue)));
    assert_eq!(served.len(), 8 + 2, "{served:?}");
}

/// One read covers 800 messages. A pop that stopped after each would have to be sent 21 times.
#[test]
fn a_filtered_pop_goes_on_reading_until_it_finds_a_match() {
    let (_server, mut client) = Server::start("popping-rare", &settings(2)).with_topic("T", 1);
    let common = props(&[("TAGS", "common")]);
    for _ in 0..20 {
        assert_eq!(client.send_batch("T", 0, &[(&b"x"[..], common.as_str()); 800]).code, response::SUCCESS);
    }
    client.sent("T", 0, &props(&[("TAGS", "rare")]), b"rare");
    for (group, kind, expression, order) in
        [("tag", "TAG", "rare", "false"), ("fifo", "TAG", "rare", "true"), ("sql", "SQL92", "TAGS = 'rare'", "false")]
    {
        let fixed = [("topic", "T"), ("queueId", "-1"), ("maxMsgNums", "1"), ("invisibleTime", "60000")];
        let filter = [("consumerGroup", group), ("expType", kind), ("exp", expression), ("order", order)];
        let ext = [&fixed[..], &filter, &[("pollTime", "0"), ("initMode", "0")]].concat();
        let found = (0..20)
            .map(|_| client.call(request::POP_MESSAGE, &ext, b""))
            .find(|answer| answer.code == response::SUCCESS);
        assert_eq!(found.expect(group).get("msgOffsetInfo"), Some("0 0 16000"));
    }
    // With no room for waiting pops, a long poll finds the message only if it never waits.
    client.update_config("maxPopPollingSize=0");
    assert_eq!(client.pop(&Pop { expression: "rare", ..pop("T", 1) }.held()).bodies(), ["rare"]);
}
