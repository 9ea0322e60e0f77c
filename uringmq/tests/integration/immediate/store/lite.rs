//! Quotas, expiry and lag reports of light queues and lite topics.
use crate::common::lite_consumer::{ME, SETTINGS, broker_info, change, consume, of_lite, prepare, send, subscribe};
use crate::common::{Server, clock};
use crate::immediate::Key;
use crate::immediate::cluster::goes_idle;
use uringmq_kit::{Client, Clock, eventually, stays};
use uringmq_proto::codes::{request, response};

/// Longer than the 10 minutes after which the lite topics of these probes expire.
const EXPIRED_S: i64 = 660;

probes! { BROKER:
    max_light_queues => "maxLmqConsumeQueueNum",
    light_queue_quota => "enableLmqQuota",
    max_subscriptions => "maxLiteSubscriptionCount",
    subscription_timeout => "liteSubscriptionCheckTimeoutMills",
    subscription_check_interval => "liteSubscriptionCheckInterval",
    min_ttl => "minLiteTTl",
    ttl_check_interval => "liteTtlCheckInterval",
    lag_latency => "liteLagLatencyCollectEnable",
}

fn settings(more: &str) -> String {
    format!("{SETTINGS}\nbindAddress=127.0.0.1\nshards=2\n{more}")
}

fn start(key: &Key, more: &str) -> (Server, Client) {
    let server = Server::start(&key.dir(), &settings(more));
    let client = prepare(&server);
    (server, client)
}

fn start_with_clock(key: &Key, more: &str) -> (Server, Client, Clock) {
    let (server, clock) = clock::start(&key.dir(), &settings(more));
    let client = prepare(&server);
    (server, client, clock)
}

fn light_queues(client: &mut Client) -> u64 {
    broker_info(client)["currentLmqNum"].as_u64().expect("a count")
}

fn subscriptions(client: &mut Client) -> u64 {
    broker_info(client)["liteSubscriptionCount"].as_u64().expect("a count")
}

fn assert_over_quota(client: &mut Client, lite: &str) {
    let sent = client.send("P", 0, &of_lite(lite), b"x");
    assert!(sent.code == response::SYSTEM_ERROR && sent.remark.contains("maxLmqConsumeQueueNum"), "{sent:?}");
}

fn max_light_queues(key: &Key) {
    let (_server, mut client) = start(key, "enableLmqQuota=true\nmaxLmqConsumeQueueNum=1");
    send(&mut client, "a", 0);
    assert_over_quota(&mut client, "b");
    key.set(&mut client, "2");
    send(&mut client, "b", 0);
}

fn light_queue_quota(key: &Key) {
    let (_server, mut client) = start(key, "enableLmqQuota=false\nmaxLmqConsumeQueueNum=1");
    send(&mut client, "a,b", 0);
    key.set(&mut client, "true");
    assert_over_quota(&mut client, "c");
}

fn max_subscriptions(key: &Key) {
    let (_server, mut client) = start(key, "maxLiteSubscriptionCount=1");
    assert_eq!(change(&mut client, ME, "COMPLETE_ADD", "a,b").code, response::LITE_SUBSCRIPTION_QUOTA_EXCEEDED);
    key.set(&mut client, "2");
    subscribe(&mut client, ME, "a,b");
}

fn subscription_timeout(key: &Key) {
    let (_server, mut client) =
        start(key, "liteSubscriptionCheckInterval=20\nliteSubscriptionCheckTimeoutMills=3600000");
    subscribe(&mut client, ME, "a");
    assert!(stays(|| subscriptions(&mut client) == 1));
    key.set(&mut client, "1");
    assert!(eventually(|| subscriptions(&mut client) == 0));
}

fn subscription_check_interval(key: &Key) {
    let (_server, mut client) = start(key, "liteSubscriptionCheckInterval=20\nliteSubscriptionCheckTimeoutMills=1");
    subscribe(&mut client, ME, "a");
    assert!(eventually(|| subscriptions(&mut client) == 0));
    key.set(&mut client, "3600000");
    assert!(goes_idle(|_| {
        subscribe(&mut client, ME, "a");
        stays(|| subscriptions(&mut client) == 1)
    }));
}

/// The key also delays the first check after the start, so lowering it has to end that delay.
fn min_ttl(key: &Key) {
    let (_server, mut client, clock) = start_with_clock(key, "minLiteTTl=3600000\nliteTtlCheckInterval=20");
    send(&mut client, "a", 0);
    clock.elapse(EXPIRED_S).expect("set");
    assert!(stays(|| light_queues(&mut client) == 1));
    key.set(&mut client, "0");
    assert!(eventually(|| light_queues(&mut client) == 0), "the lite topic outlives the lowered minimum");
}

fn ttl_check_interval(key: &Key) {
    let (_server, mut client, clock) = start_with_clock(key, "minLiteTTl=0\nliteTtlCheckInterval=20");
    send(&mut client, "old", 0);
    clock.elapse(EXPIRED_S).expect("set");
    assert!(eventually(|| light_queues(&mut client) == 0));
    key.set(&mut client, "86400000");
    assert!(goes_idle(|n| {
        send(&mut client, &format!("new{n}"), 0);
        clock.elapse((n + 1) * EXPIRED_S).expect("set");
        stays(|| light_queues(&mut client) == 1)
    }));
}

fn lag_latency(key: &Key) {
    let (_server, mut client) = start(key, "");
    subscribe(&mut client, ME, "a");
    send(&mut client, "a", 0);
    consume(&mut client, &["a0"]);
    send(&mut client, "a", 1);
    let listed = |client: &mut Client| {
        let info = client.json(request::GET_LITE_GROUP_INFO, &[("group", "g"), ("topK", "5")]);
        ["lagCountTopK", "lagTimestampTopK"].map(|list| info[list].as_array().expect(list).len())
    };
    assert_eq!(listed(&mut client), [1, 0]);
    key.set(&mut client, "true");
    assert_eq!(listed(&mut client), [1, 1]);
}
