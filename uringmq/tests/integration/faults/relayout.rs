//! Changing a setting or the store's layout must not hide stored data.
use crate::common::disk::Disk;
use crate::common::halves::{COMMIT, end, send_half};
use crate::common::{Server, clock, test_dir};
use std::fs;
use std::process::Command;
use uringmq_kit::{Client, Pop, Pull, props};
use uringmq_proto::codes::{request, response};

/// The bodies of everything that a consumer gets from the start of a queue.
fn drain(client: &mut Client, topic: &str) -> Vec<Vec<u8>> {
    let (mut pull, mut bodies) = (Pull::at(topic, 0, 0).now(), Vec::new());
    for _ in 0..1000 {
        let pulled = client.pull(&pull);
        if pulled.code == response::PULL_NOT_FOUND {
            return bodies;
        }
        bodies.extend(pulled.messages.into_iter().map(|message| message.body));
        pull.offset = pulled.next;
    }
    panic!("no end of {topic}");
}

#[test]
fn a_missing_segment_costs_only_its_own_messages() {
    for lose_queues in [false, true] {
        let mut server = Server::start("relayout-gap", "mappedFileSizeCommitLog=1048576");
        let mut client = server.client();
        (0..35).for_each(|n| drop(client.sent("T", 0, "", &[n; 100_000])));
        assert!(server.stop().success());
        // A segment holds ten messages, so this third one has those from 20 to 29.
        fs::remove_file(server.store().join("commitlog/00000000000002097152")).unwrap();
        if lose_queues {
            fs::remove_dir_all(server.store().join("consumequeue")).unwrap();
        }
        let mut want: Vec<u8> = (0..20).chain(30..35).collect();
        for next in [35, 36] {
            let mut client = server.resume();
            assert_eq!(drain(&mut client, "T").iter().map(|body| body[0]).collect::<Vec<_>>(), want);
            assert_eq!(client.sent("T", 0, "", &[next]).queue_offset, i64::from(next));
            want.push(next);
            server.kill();
        }
        let modified =
            |name: &str| fs::metadata(server.store().join("commitlog").join(name)).unwrap().modified().unwrap();
        assert!(
            modified("00000000000002097152") <= modified("00000000000001048576"),
            "it expires with its predecessor"
        );
        assert!(server.log().contains("commitlog: segments from 2097152 to 3145728 are missing"), "{}", server.log());
    }
}

#[test]
fn a_log_that_was_moved_to_another_disk_is_found_through_its_symlink() {
    let Some(disk) = Disk::mount(&test_dir("relayout-moved-disk")) else { return };
    let mut server = Server::start("relayout-moved", "mappedFileSizeCommitLog=1048576");
    server.client().sent("T", 0, "", b"before");
    assert!(server.stop().success());
    for name in ["commitlog", "consumequeue"] {
        assert!(Command::new("mv").arg(server.store().join(name)).arg(&disk.0).status().unwrap().success());
        std::os::unix::fs::symlink(disk.0.join(name), server.store().join(name)).unwrap();
    }
    let mut client = server.resume();
    (0..30).for_each(|n| drop(client.sent("T", 0, "", &[n; 100_000])));
    server.restart();
    assert_eq!(drain(&mut server.client(), "T").len(), 31);
}

#[test]
fn a_pop_fits_a_frame_and_leaves_the_rest_visible() {
    let (_server, mut client) = Server::start("relayout-pop", "shards=2").with_topic("Wide", 8);
    for queue in 0..8 {
        client.sent("Wide", queue, "", &vec![7; 3 << 20]);
        client.await_end("Wide", queue, 1);
    }
    let peek = [("consumerGroup", "g"), ("topic", "Wide"), ("queueId", "-1"), ("maxMsgNums", "32")];
    assert!(client.ok(request::PEEK_MESSAGE, &peek, b"").body.len() < 16 << 20);
    for (group, attempt) in [("g", ""), ("ordered", "first")] {
        let first = client.pop(&Pop { attempt, ..Pop::of("Wide", group) });
        // A frame has at most 16 MiB, so one response cannot hold all eight messages. `rest` counts those that are
        // left.
        assert_eq!((first.code, first.messages.len(), first.rest), (response::SUCCESS, 4, 4), "{}", first.remark);
        let second =
            client.pop(&Pop { attempt: if attempt.is_empty() { "" } else { "second" }, ..Pop::of("Wide", group) });
        let mut queues: Vec<i32> = first.messages.iter().chain(&second.messages).map(|popped| popped.queue).collect();
        queues.sort_unstable();
        assert_eq!(queues, Vec::from_iter(0..8));
    }
}

/// Stores plain, delayed, timer, half and popped messages and a consumer offset under the settings `before`. Then
/// restarts with `change` applied, and asserts that all of them still take effect.
fn nothing_is_hidden(name: &str, before: &str, change: &str) {
    let base = "messageDelayLevel=1s 2s 1h\nbrokerName=broker-a";
    let (mut server, clock) = clock::start(&format!("relayout-{name}"), &format!("{base}\n{before}"));
    let mut client = server.client();
    for (topic, property, value) in [("Delayed", "DELAY", "3"), ("Timed", "TIMER_DELAY_SEC", "3600")] {
        client.create_topic(topic, 1);
        client.sent(topic, 0, &props(&[(property, value)]), b"waits");
    }
    client.create_topic("Plain", 1);
    client.send_many("Plain", 0, &props(&[("KEYS", "key"), ("TAGS", "Tag")]), 30);
    // Each pop takes the next revive queue.
    let pop = Pop { count: 1, invisible_ms: 3_600_000, ..Pop::of("Plain", "g") };
    let mut popped = client.pop_all(&pop, 4);
    popped[1].handle += " 987654"; // Apache's proxy appends a field to the handle
    let half = send_half(&mut client, "Timed", 0, "p", "half", &[("TIMER_DELAY_SEC", "3600")]);
    assert_eq!(client.commit("g", "Delayed", 0, 1).code, response::SUCCESS);
    assert!(server.stop().success());

    server.settings += &format!("\n{change}");
    let mut client = server.resume();
    assert_eq!(drain(&mut client, "Plain").len(), 30);
    assert_eq!(client.pull(&Pull::at("Plain", 0, 29).of("Tag")).messages.len(), 1);
    assert_eq!(client.query("Plain", "key", &[]).1.len(), 30);
    assert_eq!(client.committed("g", "Delayed", 0), Some(1));
    end(&mut client, "p", &half, COMMIT);
    // The name of the revive topic contains the cluster's. After a renaming, this test acknowledges nothing, and all
    // four popped messages must be revived.
    let is_renamed = change.contains("brokerClusterName");
    if !is_renamed {
        client.ack_each("g", &popped[1..]);
    }
    assert_eq!([client.bounds("Delayed", 0).1, client.bounds("Timed", 0).1], [0, 0], "not before their time");
    clock.elapse(3610).expect("the clock moves");
    let retry = if server.settings.ends_with("V2=true") { "%RETRY%g+Plain" } else { "%RETRY%g_Plain" };
    for (topic, count) in [("Delayed", 1), ("Timed", 2), (retry, if is_renamed { 4 } else { 1 })] {
        client.await_end(topic, 0, count);
        assert_eq!(client.bounds(topic, 0).1, count, "{topic}");
    }
}

/// Defines a test of [`nothing_is_hidden`] for each line `name: settings before => change;`.
macro_rules! changes {
    ($($name:ident: $before:literal => $change:literal;)*) => {$(
        #[test]
        fn $name() {
            nothing_is_hidden(stringify!($name), $before, $change);
        }
    )*};
}

changes! {
    fewer_delay_levels: "" => "messageDelayLevel=1s";
    timers_switched_off: "" => "timerWheelEnable=false";
    shorter_timers: "" => "timerMaxDelaySec=10";
    finer_timer_precision: "" => "timerPrecisionMs=100";
    coarser_timer_precision: "timerPrecisionMs=100" => "timerPrecisionMs=1000";
    smaller_timer_log_files: "" => "mappedFileSizeTimerLog=120";
    fewer_revive_queues: "" => "reviveQueueNum=1";
    another_cluster_name: "" => "brokerClusterName=Renamed";
    retry_topics_of_the_second_form: "" => "enableRetryTopicV2=true";
    smaller_queue_files: "" => "mappedFileSizeConsumeQueue=200";
    larger_queue_files: "mappedFileSizeConsumeQueue=200" => "mappedFileSizeConsumeQueue=600";
    another_index_size: "" => "maxHashSlotNum=77\nmaxIndexNum=500";
    extension_switched_off: "enableConsumeQueueExt=true" => "enableConsumeQueueExt=false";
    smaller_extension_files: "enableConsumeQueueExt=true" => "mappedFileSizeConsumeQueueExt=65536";
    light_queues_switched_off: "enableLmq=true\nenableMultiDispatch=true" => "enableLmq=false";
    more_shards: "shards=1" => "shards=3";
}

#[test]
fn retries_are_still_read_after_v2_retry_topics_are_disabled() {
    let server = Server::start("relayout-retries", "enableRetryTopicV2=true\nbrokerName=broker-a");
    let mut client = server.client();
    client.sent("T", 0, "", b"x");
    client.pop_all(&Pop { invisible_ms: 1, ..Pop::of("T", "g") }, 1);
    client.await_end("%RETRY%g+T", 0, 1);
    client.update_config("enableRetryTopicV2=false");
    assert_eq!(client.pop(&Pop::of("T", "g")).bodies(), ["x"]);
}

#[test]
fn the_newest_offsets_count_however_often_light_queues_are_switched() {
    let mut server = Server::stopped("relayout-offsets", "");
    for (round, on) in [false, true, false, true].into_iter().enumerate() {
        server.settings = format!("enableLmq={on}\nenableMultiDispatch=true");
        let mut client = server.resume();
        client.create_topic("T", 1);
        client.create_group("g");
        assert_eq!(client.stored_offset("g", "T", 0), (round as i64).checked_sub(1).filter(|before| *before >= 0));
        assert_eq!(client.commit("g", "T", 0, round as i64).code, response::SUCCESS);
        assert!(server.stop().success());
    }
}

#[test]
fn the_timer_precision_changes_once_no_timer_is_pending() {
    let (mut server, clock) = clock::start("relayout-precision", "timerPrecisionMs=100");
    for (round, precision) in [(1, "1000"), (2, "10")] {
        let mut client = server.client();
        client.sent("T", 0, &props(&[("TIMER_DELAY_MS", "50")]), b"x");
        client.await_end("T", 0, round);
        clock.elapse(60 * round).expect("the clock moves");
        client.sent("Later", 0, &props(&[("DELAY", "1")]), b"x");
        client.await_end("Later", 0, round);
        assert!(server.stop().success());
        server.settings = format!("timerPrecisionMs={precision}");
        server.start_stopped();
        let shown = server.client().text(request::GET_BROKER_CONFIG, &[]);
        assert!(shown.contains(&format!("timerPrecisionMs={precision}\n")), "{}", server.log());
        assert_eq!(server.client().bounds("T", 0).1, round, "nothing is delivered again");
    }
}
