//! Consume queue extensions (`enableConsumeQueueExt`) and filter bitmaps (`enableCalcFilterBitMap`) must not change
//! what consumers read.
use crate::common::Server;
use crate::common::extension::{FROM_FIRST, TOPIC, query_queue, subscribe};
use crate::common::tool::{Run, command};
use std::time::{Duration, Instant};
use uringmq_kit::{Client, Pull, props, texts};
use uringmq_proto::codes::response;

const ON: &str = "enablePropertyFilter=true\nenableConsumeQueueExt=true\nenableCalcFilterBitMap=true\n\
                  mappedFileSizeConsumeQueue=400\nmappedFileSizeConsumeQueueExt=40960";

/// Sends each number as the body and as property `n`, tagged `even` or `odd`.
fn send(client: &mut Client, queue: i32, numbers: std::ops::Range<i32>) {
    for n in numbers {
        let text = n.to_string();
        let tag = if n % 2 == 0 { "even" } else { "odd" };
        client.sent(TOPIC, queue, &props(&[("n", &text), ("TAGS", tag)]), text.as_bytes());
    }
}

/// The bodies that the group receives from a queue with its registered subscription.
fn received(client: &mut Client, group: &str, queue: i32) -> Vec<String> {
    pull_to_end(client, Pull { group, ..Pull::at(TOPIC, queue, 0).of("") })
}

/// Repeats `pull` up to the end of the queue, and returns all bodies.
fn pull_to_end(client: &mut Client, pull: Pull<'_>) -> Vec<String> {
    let (mut pull, mut all) = (Pull { count: 100, ..pull.now() }, Vec::new());
    loop {
        let pulled = client.pull(&pull);
        assert!(
            matches!(pulled.code, response::SUCCESS | response::PULL_RETRY_IMMEDIATELY) && pulled.next > pull.offset,
            "{pulled:?}"
        );
        all.extend(texts(&pulled.messages));
        pull.offset = pulled.next;
        if pulled.next == pulled.max {
            return all;
        }
    }
}

fn excluded_by_bitmap(client: &mut Client) -> u64 {
    client.statistic("filterBitsExcluded")
}

fn numbers(range: std::ops::Range<i32>) -> Vec<String> {
    range.map(|n| n.to_string()).collect()
}

/// Checks three kinds of pull on each queue: by the group's registered filter, by tag, and by an unregistered SQL92
/// expression.
fn check_reads(client: &mut Client, count: i32) {
    for queue in 0..3 {
        assert_eq!(received(client, "first", queue), numbers(0..3), "queue {queue}");
        let even: Vec<String> = numbers(0..count).into_iter().step_by(2).collect();
        assert_eq!(pull_to_end(client, Pull::at(TOPIC, queue, 0).of("even")), even, "queue {queue}");
        let last = format!("n = {}", count - 1);
        let found = pull_to_end(client, Pull::at(TOPIC, queue, 0).sql(&last));
        assert_eq!(found, [(count - 1).to_string()], "queue {queue}");
    }
}

#[test]
fn pulls_use_the_filter_bitmaps_and_miss_no_match() {
    for shards in [1, 2, 4] {
        let mut server = Server::start(&format!("faults-extension-{shards}"), &format!("{ON}\nshards={shards}"));
        let mut client = server.client_with_topic(TOPIC, 3);
        send(&mut client, 0, 0..1); // `subscribe` needs a non-empty queue for `QUERY_CONSUME_QUEUE`
        subscribe(&mut client, "first", "n < 3");
        send(&mut client, 0, 1..100);
        (1..3).for_each(|queue| send(&mut client, queue, 0..100));
        check_reads(&mut client, 100);
        let excluded = excluded_by_bitmap(&mut client);
        assert!(excluded >= 3 * 97, "{excluded} of those that do not match");
        let data = &query_queue(&mut client, "first")["queueData"];
        assert!(data[0]["bitMap"].is_null() && data[1]["bitMap"].as_str().expect("bits").contains('1'), "{data}");
        assert_eq!((&data[2]["eval"], &data[3]["eval"]), (&true.into(), &false.into()), "{data}");
        // A filter also matches messages that were stored before it was registered.
        subscribe(&mut client, "later", "n > 97");
        assert_eq!(received(&mut client, "later", 1), numbers(98..100));
        subscribe(&mut client, "later", "n > 98");
        assert_eq!(received(&mut client, "later", 1), numbers(99..100), "another expression than its bits say");
        // Restart after a clean stop, and then after a kill.
        for (round, count) in [(0, 110), (1, 120)] {
            server.stop_or_kill(round == 0);
            client = server.resume();
            client.heartbeat("first", TOPIC, ("SQL92", "n < 3"), FROM_FIRST);
            let before = excluded_by_bitmap(&mut client);
            check_reads(&mut client, count - 10);
            assert!(round == 1 || excluded_by_bitmap(&mut client) > before, "the saved filter still applies");
            (0..3).for_each(|queue| send(&mut client, queue, count - 10..count));
            check_reads(&mut client, count);
        }
        assert!(server.stop().success());
        command("store check").arg(server.store()).run().succeeds();
        server.start_stopped();
        server.check_healthy("bit maps");
    }
}

#[test]
fn a_store_with_extensions_is_read_without_them_too() {
    let mut server = Server::start("faults-extension-off", &format!("{ON}\nshards=2\nmessageDelayLevel=1s 3s"));
    let mut client = server.client_with_topic(TOPIC, 3);
    send(&mut client, 0, 0..1);
    subscribe(&mut client, "first", "n < 3");
    send(&mut client, 0, 1..60);
    (1..3).for_each(|queue| send(&mut client, queue, 0..60));
    client.create_topic("Delayed", 1);
    let sent = Instant::now();
    client.sent("Delayed", 0, &props(&[("DELAY", "2")]), b"later");
    assert!(server.stop().success());
    command("store check").arg(server.store()).run().succeeds();
    server.settings = server.settings.replace("enableConsumeQueueExt=true", "enableConsumeQueueExt=false");
    client = server.resume();
    client.heartbeat("first", TOPIC, ("SQL92", "n < 3"), FROM_FIRST);
    check_reads(&mut client, 60);
    (0..3).for_each(|queue| send(&mut client, queue, 60..70));
    check_reads(&mut client, 70);
    assert_eq!(client.await_body("Delayed", 0, 0, b"later"), 0);
    assert!(sent.elapsed() >= Duration::from_secs(3), "{:?}", sent.elapsed());
    // Without the extension files, every match is still delivered, but a tag pull may also return non-matching
    // messages.
    server.kill();
    std::fs::remove_dir_all(server.store().join("consumequeue_ext")).expect("the extensions");
    client = server.resume();
    client.heartbeat("first", TOPIC, ("SQL92", "n < 3"), FROM_FIRST);
    for queue in 0..3 {
        assert_eq!(received(&mut client, "first", queue), numbers(0..3));
        let even = pull_to_end(&mut client, Pull::at(TOPIC, queue, 0).of("even"));
        assert!(numbers(0..70).iter().step_by(2).all(|n| even.contains(n)), "{even:?}");
    }
    server.check_healthy("lost extensions");
}

/// If a delayed message's consume queue extension entry is lost, its due time comes from its commit log record.
#[test]
fn a_delayed_message_without_its_extension_entry_is_not_early() {
    let mut server = Server::start("faults-extension-delay", &format!("{ON}\nshards=2\nmessageDelayLevel=1s 8s"));
    let mut client = server.client_with_topic("Delayed", 1);
    let sent = Instant::now();
    client.sent("Delayed", 0, &props(&[("DELAY", "2")]), b"later");
    assert!(server.stop().success());
    std::fs::remove_dir_all(server.store().join("consumequeue_ext")).expect("the extensions");
    client = server.resume();
    assert_eq!(client.await_body("Delayed", 0, 0, b"later"), 0);
    assert!(sent.elapsed() >= Duration::from_secs(8), "{:?}", sent.elapsed());
    server.check_healthy("a delay without its unit");
}
