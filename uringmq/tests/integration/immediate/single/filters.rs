//! Tests runtime changes of the keys for SQL92 filters.
use super::{Key, TOPIC, fill, start};
use crate::common::extension;
use crate::common::http::Http;
use uringmq_kit::{Client, Pull, props};
use uringmq_proto::codes::request;

probes! { BROKER:
    estimated_lag => "estimateAccumulation",
    property_filter => "enablePropertyFilter",
    filter_retries => "filterSupportRetry",
    bit_maps => "enableCalcFilterBitMap",
    filter_retention => "filterDataCleanTimeSpan",
}

fn subscribe(client: &mut Client, group: &str) {
    client.heartbeat(group, TOPIC, ("SQL92", "n > 5"), "CONSUME_FROM_FIRST_OFFSET");
}

fn property_filter(key: &Key) {
    let (_server, mut client) = start(key, "enablePropertyFilter=false");
    fill(&mut client, TOPIC, &props(&[("n", "4")]), "excluded", 1);
    fill(&mut client, TOPIC, &props(&[("n", "6")]), "matching", 1);
    let pull = Pull::at(TOPIC, 0, 0).sql("n > 5").now();
    assert_eq!(client.pull(&pull).remark, "The broker does not support consumer to filter message by SQL92");
    key.set(&mut client, "true");
    assert_eq!(offsets(&mut client, &pull), [1]);
}

fn offsets(client: &mut Client, pull: &Pull<'_>) -> Vec<i64> {
    client.pull(pull).messages.iter().map(|message| message.queue_offset).collect()
}

fn filter_retries(key: &Key) {
    let (_server, mut client) = start(key, "enablePropertyFilter=true\nfilterSupportRetry=false");
    subscribe(&mut client, "g");
    for n in ["4", "6"] {
        fill(&mut client, "%RETRY%g", &props(&[("n", n), ("RETRY_TOPIC", TOPIC)]), "retried", 1);
    }
    let pull = Pull { group: "g", ..Pull::at("%RETRY%g", 0, 0).of("").now() };
    assert_eq!(offsets(&mut client, &pull), [0, 1]);
    key.set(&mut client, "true");
    assert_eq!(offsets(&mut client, &pull), [1]);
}

fn bit_maps(key: &Key) {
    let settings = "enablePropertyFilter=true\nenableConsumeQueueExt=true\nmappedFileSizeConsumeQueueExt=40960\n\
                    enableCalcFilterBitMap=false";
    let (_server, mut client) = start(key, settings);
    let send = |client: &mut Client| fill(client, extension::TOPIC, &props(&[("n", "6")]), "matching", 1);
    // QUERY_CONSUME_QUEUE, which reports the filter, needs a queue with an entry.
    send(&mut client);
    extension::subscribe(&mut client, "g", "n > 5");
    let has_bit_map = |client: &mut Client, offset: usize| {
        send(client);
        extension::query_queue(client, "g")["queueData"].get(offset).expect("an entry")["bitMap"].is_string()
    };
    assert!(!has_bit_map(&mut client, 1));
    key.set(&mut client, "true");
    assert!(has_bit_map(&mut client, 2));
}

fn filter_retention(key: &Key) {
    let (server, mut client) = start(key, "enablePropertyFilter=true\nfilterDataCleanTimeSpan=86400000");
    // A new filter triggers the cleanup, and is persisted after it.
    let file_after_subscribing = |client: &mut Client, group: &str| {
        subscribe(client, group);
        server.await_saved("consumerFilter.json", group)
    };
    file_after_subscribing(&mut client, "departed");
    client.ok(request::UNREGISTER_CLIENT, &[("clientID", "client-of-departed"), ("consumerGroup", "departed")], b"");
    assert!(file_after_subscribing(&mut client, "before").contains("departed"));
    key.set(&mut client, "0");
    assert!(!file_after_subscribing(&mut client, "after").contains("departed"));
}

fn estimated_lag(key: &Key) {
    let (server, mut client) = start(key, "");
    for number in 0..200 {
        client.sent(TOPIC, 0, &props(&[("TAGS", if number % 20 == 0 { "A" } else { "B" })]), b"x");
    }
    client.heartbeat("g", TOPIC, ("TAG", "A"), "CONSUME_FROM_FIRST_OFFSET");
    client.commit("g", TOPIC, 0, 0);
    let http = Http::of(&server);
    let of_group = |name| http.metric(name, &[("topic", TOPIC), ("consumer_group", "g")]);
    assert_eq!(["rocketmq_consumer_lag_messages", "rocketmq_consumer_ready_messages"].map(of_group), [Some(10.0); 2]);
    assert!(of_group("rocketmq_consumer_queueing_latency").is_some());
    key.set(&mut client, "false");
    assert_eq!(of_group("rocketmq_consumer_lag_messages"), Some(200.0));
}
