//! A broker's store with every kind of message, some delivered and some still pending, and its metadata tables.
use super::{check_store, fixtures, read_notes, rewind_clock, write_notes, write_store};
use crate::common::files::unpack;
use crate::common::halves::{self, COMMIT, Half, ROLLBACK};
use crate::common::{End, Server};
use serde_json::{Value, json};
use uringmq_kit::{Client, Pop, Popped, props, texts};
use uringmq_proto::codes::{request, response};

/// Files are small, so that the commit log and the queues span several. All pending messages are due in one hour.
const SETTINGS: &str = "storePathRootDir=store\nbrokerName=broker-a\nshards=2\nmappedFileSizeCommitLog=32768\n\
    mappedFileSizeConsumeQueue=400\nmapperFileSizeBatchConsumeQueue=460\nmappedFileSizeTimerLog=4096\nmaxHashSlotNum=100\n\
    maxIndexNum=400\nmessageDelayLevel=1s 1h\nflushConsumerOffsetInterval=100\ntransactionTimeOut=3600000\n\
    transactionCheckInterval=200\n";
pub(super) const HOUR_S: i64 = 3600;
const GROUP: &str = "readers";
const PRODUCERS: &str = "producers";
const KV: [(&str, &str); 2] = [("namespace", "ORDER_TOPIC_CONFIG"), ("key", "Plain")];
/// The number of messages in each of the two queues of the topic `Plain`.
const PLAIN_COUNT: usize = 40;

fn plain(queue: i32, number: usize) -> (String, String) {
    let key = format!("plain-{queue}-{number}");
    (props(&[("KEYS", &key), ("TAGS", "TagA"), ("colour", "grün")]), format!("{key:.<1000}"))
}

fn send_plain(client: &mut Client, numbers: std::ops::Range<usize>) {
    for number in numbers {
        for queue in 0..2 {
            let (properties, body) = plain(queue, number);
            client.sent("Plain", queue, &properties, body.as_bytes());
        }
    }
}

pub(super) fn send_named(client: &mut Client, topic: &str, name: &str, property: (&str, &str)) {
    client.sent(topic, 0, &props(&[("UNIQ_KEY", name), property]), name.as_bytes());
}

/// Waits until queue 0 of `topic` has `want.len()` messages, and asserts that their bodies are exactly `want`.
pub(super) fn expect(client: &mut Client, topic: &str, want: &[&str]) {
    client.await_end(topic, 0, want.len() as i64);
    assert_eq!(client.bounds(topic, 0), (0, want.len() as i64), "{topic}");
    assert_eq!(texts(&client.pull_all(topic, 0, 0, want.len())), want, "{topic}");
}

/// Writes metadata and completed deliveries. A clean stop follows, so that a later kill repeats none of those
/// deliveries.
fn write_history(server: &Server) {
    let mut client = server.client_with_topic("Plain", 2);
    client.create_batch_topic("Batched", "1");
    for topic in ["Delayed", "Timed", "Transactions", "Popped"] {
        client.create_topic(topic, 1);
    }
    client.ok(
        request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP,
        &[],
        json!({"groupName": GROUP, "retryMaxTimes": 7}).to_string().as_bytes(),
    );
    server.namesrv_client().ok(request::PUT_KV_CONFIG, &[KV[0], KV[1], ("value", "broker-a:2")], b"");
    send_plain(&mut client, 0..PLAIN_COUNT / 2);
    client.send_inner_batch("Batched", 0, "batch", 3);
    send_named(&mut client, "Delayed", "delivered", ("DELAY", "1"));
    send_named(&mut client, "Timed", "delivered", ("TIMER_DELAY_MS", "200"));
    for (key, how) in [("committed", COMMIT), ("rolled-back", ROLLBACK)] {
        let half = halves::send_half(&mut client, "Transactions", 0, PRODUCERS, key, &[]);
        halves::end(&mut client, PRODUCERS, &half, how);
    }
    expect(&mut client, "Delayed", &["delivered"]);
    expect(&mut client, "Timed", &["delivered"]);
}

fn write(server: &mut Server, end: End) {
    server.start_stopped();
    write_history(server);
    End::Stopped.apply(server);

    let mut client = server.resume();
    for (queue, offset) in [(0, 17), (1, 19)] {
        assert_eq!(client.commit(GROUP, "Plain", queue, offset).code, response::SUCCESS);
        server.await_saved("consumerOffset.json", &format!("{queue}:{offset}"));
    }
    send_named(&mut client, "Delayed", "waiting", ("DELAY", "2"));
    send_named(&mut client, "Timed", "waiting", ("TIMER_DELAY_SEC", "3600"));
    let open = halves::send_half(&mut client, "Transactions", 0, PRODUCERS, "open", &[]);
    halves::send_half(&mut client, "Transactions", 0, PRODUCERS, "abandoned", &[]);
    for name in ["acknowledged", "in-flight", "abandoned", "unread"] {
        send_named(&mut client, "Popped", name, ("TAGS", "TagA"));
    }
    client.await_end("Popped", 0, 4);
    let popped = client.pop(&Pop { count: 3, invisible_ms: HOUR_S * 1000, ..Pop::of("Popped", GROUP) });
    assert_eq!(popped.bodies(), ["abandoned", "acknowledged", "in-flight"]);
    client.acked(GROUP, &popped.messages[0]);
    send_plain(&mut client, PLAIN_COUNT / 2..PLAIN_COUNT); // After a kill, these messages exist only in the commit log.
    end.apply(server);

    write_notes(server, json!({"openHalf": [open.offset, open.phy], "handle": popped.messages[1].handle}));
}

fn verify_tables_and_plain_messages(server: &Server, client: &mut Client) {
    for queue in 0..2 {
        assert_eq!(client.bounds("Plain", queue), (0, PLAIN_COUNT as i64));
        for (number, message) in client.pull_all("Plain", queue, 0, PLAIN_COUNT).iter().enumerate() {
            let body = plain(queue, number).1;
            assert_eq!((message.queue_offset, &message.body[..]), (number as i64, body.as_bytes()));
            assert_eq!((message.prop("TAGS"), message.prop("colour")), (Some("TagA"), Some("grün")));
            assert_eq!(texts(&client.query("Plain", &format!("plain-{queue}-{number}"), &[]).1), [body]);
        }
    }
    assert_eq!(client.bounds("Batched", 0), (0, 3));
    assert_eq!(client.pull_all("Batched", 0, 0, 1)[0].prop("INNER_NUM"), Some("3"));
    assert_eq!([0, 1].map(|queue| client.committed(GROUP, "Plain", queue)), [Some(17), Some(19)]);
    assert_eq!(client.json(request::GET_TOPIC_CONFIG, &[("topic", "Plain")])["writeQueueNums"], 2);
    assert_eq!(client.json(request::GET_SUBSCRIPTIONGROUP_CONFIG, &[("group", GROUP)])["retryMaxTimes"], 7);
    assert_eq!(server.namesrv_client().ok(request::GET_KV_CONFIG, &KV, b"").get("value"), Some("broker-a:2"));
}

fn verify(server: &mut Server) {
    let notes = read_notes(server);
    let number = |value: &Value| value.as_i64().expect("a number");
    let (clock, shift_s) = rewind_clock(server);
    let mut client = server.resume();
    verify_tables_and_plain_messages(server, &mut client);

    // No message is delivered early or twice, and clients can finish the transactions and pops that they began with the
    // old release.
    expect(&mut client, "Delayed", &["delivered"]);
    expect(&mut client, "Timed", &["delivered"]);
    let open = Half { offset: number(&notes["openHalf"][0]), phy: number(&notes["openHalf"][1]), key: "open".into() };
    halves::end(&mut client, PRODUCERS, &open, COMMIT);
    expect(&mut client, "Transactions", &["committed", "open"]);
    let unread = client.pop(&Pop::of("Popped", GROUP));
    assert_eq!(unread.bodies(), ["unread"]);
    client.acked(GROUP, &unread.messages[0]);
    let handle = notes["handle"].as_str().expect("a handle").to_owned();
    client.acked(GROUP, &Popped { handle, offset: 1, ..unread.messages[0].clone() });

    // Advance the clock: every pending message must be delivered or checked.
    let mut producer = server.client();
    halves::join(&mut producer, PRODUCERS);
    clock.elapse(shift_s + HOUR_S + 10).expect("set");
    let (abandoned, _) = halves::next_check(&mut producer);
    assert_eq!(abandoned.key, "abandoned");
    let mut client = server.client();
    assert_eq!(halves::try_end(&mut client, PRODUCERS, &abandoned, COMMIT, true).code, response::SUCCESS);
    expect(&mut client, "Transactions", &["committed", "open", "abandoned"]);
    expect(&mut client, "Delayed", &["delivered", "waiting"]);
    expect(&mut client, "Timed", &["delivered", "waiting"]);
    expect(&mut client, &format!("%RETRY%{GROUP}_Popped"), &["abandoned"]);
    assert_eq!(client.pop(&Pop::of("Popped", GROUP)).bodies(), ["abandoned"]);

    assert_eq!(client.sent("Plain", 0, "", b"new").queue_offset, PLAIN_COUNT as i64);
    check_store(server);
}

fn opens_whole(end: End) {
    let name = format!("store-{}", end.name());
    for archive in fixtures(1, &format!("{name}.tar.gz")) {
        let mut server = Server::stopped(&format!("release-{name}"), SETTINGS);
        unpack(&archive, &server.dir);
        verify(&mut server);
    }
}

#[test]
fn the_store_of_a_stopped_release_opens_whole() {
    opens_whole(End::Stopped);
}

#[test]
fn the_store_of_a_killed_release_opens_whole() {
    opens_whole(End::Killed);
}

#[test]
fn a_newly_written_store_passes_the_same_checks() {
    for end in [End::Stopped, End::Killed] {
        let name = format!("store-{}", end.name());
        let mut server = Server::stopped(&format!("release-new-{name}"), SETTINGS);
        write_store(&mut server, &name, |server| write(server, end));
        verify(&mut server);
    }
}
