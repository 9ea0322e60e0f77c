//! Topics with queue.type=BatchCQ: multi-message records keep their offsets and are delivered whole. This holds across
//! shutdowns, kill -9 and the loss of queue files, which are rebuilt from the log.
//!
//! Such a record is an *inner batch*. It takes one queue offset for each of its messages, and its queue entry has 46
//! bytes. `INNER_NUM` is the number of messages, and `INNER_BASE` the offset of the first. The queues are in
//! `batchconsumequeue/`.
use crate::common::files::{files_in, open};
use crate::common::{End, Server};
use std::fs;
use std::path::{Path, PathBuf};
use uringmq_kit::{Client, Message, Pop, Pull, assert_remark, batch_of, props, send_ext, send_field, with_fields};
use uringmq_proto::codes::{request, response};
use uringmq_proto::message::sys_flag::{INNER_BATCH, NEED_UNWRAP};

const TOPIC: &str = "Batches";
/// A batch consume queue file holds ten entries.
const SETTINGS: &str =
    "mapperFileSizeBatchConsumeQueue=460\nmappedFileSizeConsumeQueue=400\nflushConsumerOffsetInterval=100";

/// The records stored in a queue: the first queue offset and the message count of each.
type Stored = Vec<(i64, usize)>;

/// Starts a server on which [`TOPIC`] has one batch queue.
fn start(name: &str, shards: usize, more: &str) -> (Server, Client) {
    let server =
        Server::start(&format!("inner-batch-{name}-{shards}"), &format!("{SETTINGS}\nshards={shards}\n{more}"));
    let mut client = server.client();
    client.create_batch_topic(TOPIC, "1");
    (server, client)
}

/// Appends `records` records: batches of 1 to 7 messages, with a single message as every fourth record.
fn fill(client: &mut Client, queue: i32, stored: &mut Stored, records: usize) {
    for _ in 0..records {
        let next = stored.last().map_or(0, |(at, count)| at + *count as i64);
        let n = stored.len();
        let (at, count) = match n % 4 {
            3 => (client.sent(TOPIC, queue, "", format!("q{queue}-{n}").as_bytes()).queue_offset, 1),
            _ => (client.send_inner_batch(TOPIC, queue, &format!("q{queue}-{n}"), 1 + n % 7), 1 + n % 7),
        };
        assert_eq!(at, next, "record {n} of queue {queue}");
        stored.push((at, count));
    }
}

fn count_of(message: &Message) -> usize {
    message.prop("INNER_NUM").map_or(1, |text| text.parse().expect("a number"))
}

/// All records of a queue from its first offset on, as a consumer gets them.
fn read_all(client: &mut Client, topic: &str, queue: i32) -> Vec<Message> {
    let (min, max) = client.bounds(topic, queue);
    let mut all = Vec::new();
    let mut pull = Pull { count: 10, ..Pull::at(topic, queue, min) };
    while pull.offset < max {
        let pulled = client.pull(&pull);
        match pulled.code {
            response::SUCCESS => {}
            // Retention has deleted more records meanwhile.
            response::PULL_RETRY_IMMEDIATELY | response::PULL_OFFSET_MOVED => all.clear(),
            _ => panic!("{pulled:?}"),
        }
        all.extend(pulled.messages);
        assert!(pulled.next > pull.offset);
        pull.offset = pulled.next;
    }
    assert_eq!(pull.offset, max);
    all
}

/// Asserts that the queue has exactly the `stored` records, and that a pull from within a record returns all of it.
fn check(client: &mut Client, queue: i32, stored: &Stored) {
    let end = stored.last().map_or(0, |(at, count)| at + *count as i64);
    client.await_end(TOPIC, queue, end);
    assert_eq!(client.bounds(TOPIC, queue), (0, end));
    let all = read_all(client, TOPIC, queue);
    let found: Stored = all.iter().map(|m| (m.queue_offset, count_of(m))).collect();
    assert_eq!(&found, stored, "queue {queue}");
    for (n, message) in all.iter().enumerate().filter(|(_, m)| m.prop("INNER_NUM").is_some()) {
        assert_eq!(message.sys_flag & (INNER_BATCH | NEED_UNWRAP), INNER_BATCH | NEED_UNWRAP);
        assert_eq!(message.prop("INNER_BASE"), Some(&*message.queue_offset.to_string()));
        assert!(String::from_utf8_lossy(&message.body).contains(&format!("q{queue}-{n}/0")), "record {n}");
    }
    for (at, count) in stored.iter().filter(|(_, count)| *count > 2) {
        let inside = client.pull(&Pull { count: 1, ..Pull::at(TOPIC, queue, at + 1) });
        let got: Vec<i64> = inside.messages.iter().map(|m| m.queue_offset).collect();
        assert_eq!((got, inside.next), (vec![*at], at + *count as i64), "from inside of a record");
    }
}

fn survives(end: End, shards: usize) {
    let mut server = Server::start(&format!("inner-batch-{end:?}-{shards}"), &format!("{SETTINGS}\nshards={shards}"));
    let mut client = server.client();
    client.create_batch_topic(TOPIC, "2");
    let mut stored = [Stored::new(), Stored::new()];
    for _ in 0..3 {
        for (queue, stored) in (0..).zip(&mut stored) {
            fill(&mut client, queue, stored, 25);
            check(&mut client, queue, stored);
        }
        end.apply(&mut server);
        client = server.resume();
        (0..).zip(&stored).for_each(|(queue, stored)| check(&mut client, queue, stored));
    }
    assert!(server.store().join("batchconsumequeue").join(TOPIC).join("1").is_dir());
    assert!(!server.store().join("consumequeue").join(TOPIC).exists());
    server.check_healthy("restarts with batch queues");
}

#[test]
fn batches_survive_a_stop() {
    survives(End::Stopped, 1);
    survives(End::Stopped, 2);
}

#[test]
fn batches_survive_kill_9() {
    survives(End::Killed, 1);
    survives(End::Killed, 2);
}

/// After a kill and after a clean stop, removes all batch queues or all plain queues, or deletes, truncates or zeroes a
/// single file.
#[test]
fn lost_and_damaged_queue_files_are_built_again() {
    for shards in [1, 2] {
        let (mut server, mut client) = start("lost", shards, "");
        client.create_topic("Plain", 1);
        let (mut stored, mut plain) = (Stored::new(), 0);
        let damages: [fn(&Path); 6] = [
            |store| fs::remove_dir_all(store.join("batchconsumequeue")).expect("the batch queues"),
            |store| fs::remove_dir_all(store.join("consumequeue")).expect("the plain queues"),
            |store| fs::remove_file(first_file(store)).expect("the first file"),
            |store| open(&first_file(store)).set_len(100).expect("cut"),
            |store| {
                let path = last_file(store);
                let bytes = fs::metadata(&path).expect("a file").len() as usize;
                fs::write(path, vec![0; bytes]).expect("zeros");
            },
            |store| fs::remove_dir_all(store.join("batchconsumequeue").join(TOPIC)).expect("the topic's queues"),
        ];
        for (n, damage) in damages.iter().enumerate() {
            for clean in [false, true] {
                fill(&mut client, 0, &mut stored, 13);
                client.send_many("Plain", 0, "", 30);
                plain += 30;
                if clean {
                    assert!(server.stop().success());
                } else {
                    // Stop cleanly first, so that recovery takes the synced entries from the checkpoint instead of
                    // scanning the log for them.
                    client = server.restart();
                    fill(&mut client, 0, &mut stored, 2);
                    server.kill();
                }
                // Zero a queue's last file only after a clean stop, which records where the queue ended.
                let zeroes_last_file = n == 4;
                if clean || !zeroes_last_file {
                    damage(&server.store());
                }
                client = server.resume();
                check(&mut client, 0, &stored);
                assert_eq!(client.pull_all("Plain", 0, 0, plain).len(), plain, "damage {n}, clean {clean}");
            }
        }
        server.check_healthy("lost batch queues");
    }
}

fn queue_files(store: &Path) -> Vec<PathBuf> {
    files_in(&store.join("batchconsumequeue").join(TOPIC).join("0"))
}

fn first_file(store: &Path) -> PathBuf {
    queue_files(store).swap_remove(0)
}

fn last_file(store: &Path) -> PathBuf {
    queue_files(store).pop().expect("a file")
}

/// After retention deletes old segments, the minimum offset is the start of an existing batch record, also after a
/// restart.
#[test]
fn a_queue_begins_at_a_whole_record_when_old_segments_go() {
    for shards in [1, 2] {
        let settings = "mappedFileSizeCommitLog=1048576\ncommitLogBytesMax=3145728\ncleanResourceInterval=100\n\
                        deleteCommitLogFilesInterval=0";
        let (mut server, mut client) = start("retention", shards, settings);
        client.create_topic("Filler", 1);
        let mut stored = Stored::new();
        while client.bounds(TOPIC, 0).0 == 0 {
            fill(&mut client, 0, &mut stored, 5);
            client.sent("Filler", 0, "", &vec![b'x'; 100_000]);
            assert!(stored.len() < 5000, "nothing is removed");
        }
        for clean in [true, false] {
            server.stop_or_kill(clean);
            client = server.resume();
            let mut all = read_all(&mut client, TOPIC, 0);
            while client.bounds(TOPIC, 0).0 != all[0].queue_offset {
                all = read_all(&mut client, TOPIC, 0);
            }
            let first = stored.iter().position(|(at, _)| *at == all[0].queue_offset).expect("a record's offset");
            assert!(first > 0);
            let found: Stored = all.iter().map(|m| (m.queue_offset, count_of(m))).collect();
            assert_eq!(found, stored[first..]);
            let too_small = client.pull(&Pull::at(TOPIC, 0, 0).now());
            assert_eq!((too_small.code, too_small.next), (response::PULL_OFFSET_MOVED, too_small.min));
            assert!(stored.iter().any(|(at, _)| *at == too_small.min), "inside of a record: {}", too_small.min);
            fill(&mut client, 0, &mut stored, 3);
        }
        server.check_healthy("retention with batch queues");
    }
}

/// A topic that is recreated with the other queue type starts at offset 0 without old messages, even after kill -9.
#[test]
fn a_deleted_topic_may_come_back_with_the_other_kind_of_queues() {
    for shards in [1, 2] {
        let (mut server, mut client) = start("delete", shards, "");
        fill(&mut client, 0, &mut Stored::new(), 12);
        client.delete_topic(TOPIC);
        let (batch, plain) = (server.store().join("batchconsumequeue"), server.store().join("consumequeue"));
        assert!(!batch.join(TOPIC).exists());
        client.create_topic(TOPIC, 1);
        client.send_many(TOPIC, 0, "", 7);
        client = server.kill_and_start();
        assert_eq!(client.pull_all(TOPIC, 0, 0, 7).len(), 7);
        assert!(!batch.join(TOPIC).exists() && plain.join(TOPIC).exists());
        client.delete_topic(TOPIC);
        client.create_batch_topic(TOPIC, "1");
        let mut stored = Stored::new();
        fill(&mut client, 0, &mut stored, 12);
        server.kill_and_start();
        check(&mut server.client(), 0, &stored);
        assert!(batch.join(TOPIC).exists() && !plain.join(TOPIC).exists());
        server.check_healthy("a topic of another kind");
    }
}

/// POP advances by whole batch records, and redelivers an unacknowledged record as a whole.
#[test]
fn pops_advance_by_whole_records() {
    for shards in [1, 2] {
        let (mut server, mut client) = start("pop", shards, "");
        for n in 0..6 {
            client.send_inner_batch(TOPIC, 0, &format!("b{n}"), 5);
        }
        let mut offsets = Vec::new();
        for _ in 0..3 {
            let pop = Pop { count: 9, ..Pop::of(TOPIC, "poppers").held() };
            let answer = client.pop(&pop);
            assert_eq!(answer.messages.len(), 1, "two records are more than is wanted");
            offsets.push(answer.messages[0].message.queue_offset);
            client.acked("poppers", &answer.messages[0]);
        }
        assert_eq!(offsets, [0, 5, 10]);
        let short = Pop { count: 5, invisible_ms: 1000, ..Pop::of(TOPIC, "poppers").held() };
        let lost = client.pop(&short);
        assert_eq!(lost.messages[0].message.queue_offset, 15);
        client = server.kill_and_start();
        let rest = client.pop_all(&Pop { count: 32, invisible_ms: 60_000, ..Pop::of(TOPIC, "poppers").held() }, 3);
        let mut bodies: Vec<String> = rest.iter().map(|p| p.body()).collect();
        bodies.sort();
        for (body, key) in bodies.iter().zip(["b3/0", "b4/0", "b5/0"]) {
            assert!(body.contains(key), "{bodies:?}");
        }
        server.check_healthy("pops of batches");
    }
}

#[test]
fn invalid_inner_batches_are_refused() {
    let (server, mut client) = start("refused", 2, "");
    client.create_topic("Plain", 1);
    // A `sysFlag` of 128 is `INNER_BATCH`.
    for (topic, flag, properties, what) in [
        ("Plain", "128", &[("INNER_NUM", "2")][..], "queue.type"),
        ("Plain", "0", &[("INNER_NUM", "2")], "INNER_NUM"),
        (TOPIC, "0", &[("INNER_NUM", "2")], "INNER_NUM"),
        (TOPIC, "128", &[("INNER_NUM", "0")], "INNER_NUM"),
        (TOPIC, "128", &[("INNER_NUM", "32768")], "32767"),
        (TOPIC, "128", &[("INNER_NUM", "two")], "INNER_NUM"),
        (TOPIC, "128", &[("INNER_NUM", "2"), ("DELAY", "3")], "delayed"),
        (TOPIC, "128", &[("INNER_NUM", "2"), ("TIMER_DELAY_SEC", "3")], "delayed"),
        (TOPIC, "128", &[("INNER_NUM", "2"), ("TRAN_MSG", "true")], "transactional"),
    ] {
        let text = props(properties);
        let ext = with_fields(send_ext(topic, "0", &text, "0"), &[(send_field::SYS_FLAG, flag)]);
        assert_remark(&client.call(request::SEND_MESSAGE_V2, &ext, b"body"), response::MESSAGE_ILLEGAL, what);
    }
    // A queue entry has the count in a signed 16-bit field.
    let too_many: Vec<(&[u8], &str)> = vec![(b"x", ""); 32_768];
    let ext = with_fields(send_ext(TOPIC, "0", "UNIQ_KEY\u{1}k\u{2}", "0"), &[(send_field::BATCH, "true")]);
    assert_eq!(client.call(request::SEND_BATCH_MESSAGE, &ext, &batch_of(&too_many)).code, response::MESSAGE_ILLEGAL);
    assert_eq!(
        client.call(request::SEND_BATCH_MESSAGE, &ext, &batch_of(&too_many[1..])).code,
        response::SUCCESS,
        "as many as the entry's field can say"
    );
    client.sent(TOPIC, 0, "", b"behind");
    assert_eq!(client.bounds(TOPIC, 0), (0, 32_768));
    assert_eq!(client.bounds("Plain", 0), (0, 0));
    server.check_healthy("refused batches");
}
