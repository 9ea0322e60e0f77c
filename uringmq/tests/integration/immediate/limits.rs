//! Tests runtime changes of the limits on topics, groups, queues and sends, and of the properties that the broker adds
//! to a message.
use super::Key;
use crate::common::disk::Frozen;
use crate::common::security::{ACL, as_acl_super_user};
use crate::common::{Pair, Server};
use serde_json::json;
use uringmq_kit::{Client, Pop, Pull, eventually, free_port, send_ext, stays, until};
use uringmq_proto::codes::{request, response};

probes! { BROKER:
    message_size => "maxMessageSize",
    topic_length => "maxTopicLength",
    region => "regionId",
    trace => "traceOn",
    flush_timeout => "syncFlushTimeout",
    topic_count => "maxTopics",
    group_count => "maxGroups",
    queue_count => "maxQueues",
    topic_rate => "sendRateByTopic",
    client_rate => "sendRateByClient",
    user_rate => "sendRateByUser",
    slow_requests => "slowRequestMillis",
    log_level => "logLevel",
    outside_address => "outsideAddress",
}

fn outside_address(key: &Key) {
    let port = free_port();
    let server = Server::start(&key.dir(), &format!("namesrvOutsidePort={port}\nforceRegister=false"));
    let mut outside = Client::connect(([127, 0, 0, 1], port).into());
    let mut is_listed = || outside.text(request::GET_BROKER_CLUSTER_INFO, &[]).contains("mq.test:1");
    key.set(&mut server.client(), "mq.test:1");
    assert!(eventually(&mut is_listed));
    key.set(&mut server.client(), "");
    assert!(eventually(|| !is_listed()));
}

fn assert_names(key: &Key, remark: Option<String>) {
    assert!(remark.as_ref().is_some_and(|remark| remark.contains(&format!("({})", key.name))), "{remark:?}");
}

fn beat(client: &mut Client, role: &str, group: &str) -> Option<String> {
    client
        .call(
            request::HEART_BEAT,
            &[],
            format!(r#"{{"clientID":"c","{role}DataSet":[{{"groupName":"{group}"}}]}}"#).as_bytes(),
        )
        .remark
}

fn topic_count(key: &Key) {
    let (_server, mut client) = Server::start(&key.dir(), "").with_topic("Before", 1);
    let count: usize =
        client.ok(request::GET_ALL_TOPIC_CONFIG, &[], b"").get("totalTopicNum").unwrap().parse().unwrap();
    key.set(&mut client, &(count + 1).to_string());
    client.create_topic("Last", 1);
    assert_names(key, client.try_create_topic("After", 1).remark);
    assert_names(key, Some(client.send("After", 0, "", b"x").remark));
    assert_names(key, beat(&mut client, "consumer", "needs-a-retry-topic"));
    client.create_topic("Before", 2);
    client.delete_topic("Last");
    client.sent("After", 0, "", b"x");
}

fn group_count(key: &Key) {
    let (_server, mut client) = Server::start(&key.dir(), "").with_topic("Read", 1);
    assert_eq!([beat(&mut client, "consumer", "before"), beat(&mut client, "producer", "before")], [None, None]);
    key.set(&mut client, "1");
    assert_eq!([beat(&mut client, "consumer", "before"), beat(&mut client, "producer", "before")], [None, None]);
    assert_names(key, beat(&mut client, "consumer", "after"));
    assert_names(key, beat(&mut client, "producer", "after"));
    assert_names(
        key,
        client.call(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], br#"{"groupName":"after"}"#).remark,
    );
    let pull = client.ask_pull(&Pull::at("Read", 0, 0));
    assert_names(key, client.answer_to(pull).remark);
    client.update_group(json!({"groupName": "before", "retryMaxTimes": 3}));
}

fn queue_count(key: &Key) {
    let server = Server::start(&key.dir(), "enableLmq=true\nenableMultiDispatch=true");
    let mut client = server.client_with_topic("Wide", 5000);
    key.set(&mut client, "5000");
    assert_names(key, client.try_create_topic("More", 1).remark);
    assert_names(key, client.try_create_topic("Wide", 5001).remark);
    let light = |client: &mut Client| client.send("Wide", 0, "INNER_MULTI_DISPATCH\u{1}%LMQ%a\u{2}", b"x");
    assert_names(key, Some(light(&mut client).remark));
    client.create_topic("Wide", 1);
    assert_eq!(light(&mut client).code, response::SUCCESS);
}

/// At a limit of one message per second, a batch of 1,000 exhausts the quota on all shards for the rest of the test.
fn is_limited(key: &Key, settings: &str, value: &str, other_topic_code: i32) {
    let server = Server::start(&key.dir(), &format!("shards=2\n{settings}"));
    let (mut client, mut other, batch) = (server.client(), server.client(), vec![(&b"x"[..], ""); 1000]);
    assert_eq!([(); 2].map(|()| client.send_batch("Limited", 0, &batch).code), [response::SUCCESS, response::SUCCESS]);
    key.set(&mut client, value);
    assert_eq!(client.send_batch("Limited", 0, &batch).code, response::SUCCESS);
    let refused = other.send("Limited", 0, "", b"x");
    assert_eq!((refused.code, other.send("Other", 0, "", b"x").code), (response::SYSTEM_BUSY, other_topic_code));
    assert_names(key, Some(refused.remark));
    key.set(&mut client, "");
    other.sent("Limited", 0, "", b"x");
}

fn topic_rate(key: &Key) {
    is_limited(key, "", "Limited:1", 0);
}

fn client_rate(key: &Key) {
    is_limited(key, "", "127.0.0.1:1", 2);
}

fn user_rate(key: &Key) {
    let _root = as_acl_super_user();
    is_limited(key, ACL, "root:1", response::SYSTEM_BUSY);
}

fn message_size(key: &Key) {
    let mut server = Server::start(&key.dir(), "maxMessageSize=65536\nmappedFileSizeCommitLog=67108864\nshards=2");
    let (mut client, body, huge) = (server.client(), vec![7; 200_000], vec![8; 17 << 20]);
    client.create_topic("Large", 1);
    assert_eq!(client.send("Large", 0, "", &body).code, response::MESSAGE_ILLEGAL);
    key.set(&mut client, "1048576");
    client.sent("Large", 0, "", &body);
    assert!(client.pull_all("Large", 0, 0, 1)[0].body == body);
    // This message exceeds Apache's frame limit. The topic is new, so the request also passes through the control
    // shard.
    key.set(&mut client, "134217728");
    client.sent("Huge", 0, "", &huge);
    let mut client = server.restart(); // `maxMessageSize` is 65536 again
    assert!(client.pull_all("Huge", 0, 0, 1)[0].body == huge);
    assert!(client.pop_all(&Pop::of("Huge", "g"), 1)[0].message.body == huge);
}

fn topic_length(key: &Key) {
    let (_server, mut client) = Server::start(&key.dir(), "").with_topic("ElevenChars", 1);
    key.set(&mut client, "5");
    let (created, sent) = (client.try_create_topic("Twelve-Chars", 1), client.send("Twelve-Chars", 0, "", b"x"));
    assert!(created.code == response::INVALID_PARAMETER && created.remark.unwrap().contains("5 (maxTopicLength)"));
    assert!(sent.code == response::INVALID_PARAMETER && sent.remark.contains("5 (maxTopicLength)"), "{sent:?}");
    client.create_topic("Short", 1);
    client.create_topic("ElevenChars", 2);
    client.sent("ElevenChars", 0, "", b"an existing topic stays usable");
}

fn is_stamped(key: &Key, property: &str, values: [&str; 2]) {
    let server = Server::start(&key.dir(), "");
    let mut client = server.client();
    client.sent("Stamped", 0, "", b"before");
    key.set(&mut client, values[1]);
    assert_eq!(
        client.ok(request::SEND_MESSAGE_V2, &send_ext("Stamped", "0", "", "0"), b"after").get(property),
        Some(values[1])
    );
    let stored = client.pull_all("Stamped", 0, 0, 2);
    assert_eq!([stored[0].prop(property), stored[1].prop(property)], values.map(Some));
}

fn region(key: &Key) {
    is_stamped(key, "MSG_REGION", ["DefaultRegion", "north"]);
}

fn trace(key: &Key) {
    is_stamped(key, "TRACE_ON", ["true", "false"]);
}

fn flush_timeout(key: &Key) {
    let Some(disk) = key.disk() else { return };
    let settings = format!(
        "{}\nflushDiskType=SYNC_FLUSH\nsyncFlushTimeout=3600000\n\
         brokerRole=SYNC_MASTER\ninSyncReplicas=1\nslaveTimeout=3600000",
        disk.store_setting()
    );
    let server = Server::start(&key.dir(), &settings);
    let (mut client, mut admin) = (server.client(), server.client());
    client.sent("Frozen", 0, "", b"before");
    let frozen = Frozen::of(&disk);
    let waiting = std::thread::spawn(move || (client.send("Frozen", 0, "", b"late"), client));
    assert!(stays(|| !waiting.is_finished()));
    // Do not wait for the response yet: the update may block behind the store's operations on the frozen disk.
    let update = admin.ask(request::UPDATE_BROKER_CONFIG, 0, &[], b"syncFlushTimeout=500");
    assert!(eventually(|| waiting.is_finished()), "no response from a frozen disk");
    drop(frozen);
    let (sent, mut client) = waiting.join().unwrap();
    assert_eq!((sent.code, sent.queue_id, sent.msg_id.len()), (response::FLUSH_DISK_TIMEOUT, 0, 32), "{sent:?}");
    assert_eq!(admin.answer_to(update).code, response::SUCCESS);
    key.set(&mut admin, "3600000");
    assert_eq!(client.sent("Frozen", 0, "", b"after").queue_offset, 2, "stored, and no second response came");
}

fn slow_requests(key: &Key) {
    let of_master = "brokerRole=SYNC_MASTER\ntotalReplicas=2\ninSyncReplicas=2\nslaveTimeout=300";
    let pair = Pair::start(&key.dir(), "slowRequestMillis=0", of_master);
    let mut client = pair.master.client();
    assert!(eventually(|| client.send("Slow", 0, "", b"x").code == response::SUCCESS));
    pair.slave.signal("STOP");
    assert_eq!(client.send("Slow", 0, "", b"x").code, response::FLUSH_SLAVE_TIMEOUT);
    assert!(stays(|| !pair.master.log().contains("slow send")));
    key.set(&mut client, "200");
    assert_eq!(client.send("Slow", 0, "", b"x").code, response::FLUSH_SLAVE_TIMEOUT);
    let is_wanted = |line: &&str| line.contains("slow send") && line.contains("response_ms");
    let line = until("a slow send is logged", || pair.master.log().lines().find(is_wanted).map(str::to_owned));
    let part = |name: &str| line.split(' ').find_map(|word| word.strip_prefix(name)?.parse::<u64>().ok()).expect(name);
    assert!(line.contains("topic=Slow") && (300..=part("total_ms=")).contains(&part("slaves_ms=")), "{line}");
}

fn log_level(key: &Key) {
    let server = Server::start(&key.dir(), "");
    super::follows_log_level(key, &server, &mut server.client());
}
