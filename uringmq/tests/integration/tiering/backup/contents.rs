//! Light queues are restored, and topics that opt out are not uploaded.
//!
//! A topic *opts out* with `reserve.time=0`. To see what was uploaded, the tests search the tier's files for the bodies
//! [`SECRET`] and [`PUBLIC`].
use crate::common::findings::finding;
use crate::common::halves::{COMMIT, end, join, next_check, send_half};
use crate::common::lite_consumer;
use crate::common::state::bodies;
use crate::tiering::*;
use uringmq_kit::{Pop, eventually};
use uringmq_proto::codes::request;

#[test]
fn light_queues_and_lite_topics_keep_their_backlog_through_two_restores() {
    let (mut server, _) = start("light", lite_consumer::SETTINGS);
    let mut client = lite_consumer::prepare(&server);
    let send_to = |client: &mut Client, topic, queues, body: &str| {
        client.sent(topic, 0, &props(&[("INNER_MULTI_DISPATCH", queues), ("KEYS", body)]), body.as_bytes());
    };
    send_to(&mut client, "T", "%LMQ%a", "expired");
    expire_log(&server);
    send_to(&mut client, "U", "%LMQ%a,%LMQ%deleted,%LMQ%again", "one");
    client.sent("U", 0, "", b"plain");
    send_to(&mut client, "T", "%LMQ%a,%LMQ%again", "two");
    for queue in ["%LMQ%deleted", "%LMQ%again"] {
        client.delete_topic(queue);
    }
    send_to(&mut client, "U", "%LMQ%a,%LMQ%again", "three");
    lite_consumer::subscribe(&mut client, lite_consumer::ME, "x,y");
    lite_consumer::send(&mut client, "x,y", 0);
    lite_consumer::consume(&mut client, &["x0", "y0"]);
    for offset in 1..=2 {
        lite_consumer::send(&mut client, "x,y", offset);
        await_snapshot(&mut client);
        lose_and_restore(&mut server);
        client = server.client();
        let backlog = client.pull_all("%LMQ%a", 0, 1, 3);
        let backlog = Vec::from_iter(backlog.iter().map(|it| (&*it.topic, str::from_utf8(&it.body).unwrap())));
        assert_eq!(backlog, [("U", "one"), ("T", "two"), ("U", "three")]);
        assert_eq!(bodies(&mut client, "%LMQ%again"), ["three"]);
        assert!(bodies(&mut client, "%LMQ%deleted").is_empty());
        assert_eq!(bodies(&mut client, "T"), ["expired", "two"]);
        assert_eq!(client.query("U", "one", &[]).1.len(), 1);
    }
    lite_consumer::subscribe(&mut client, lite_consumer::ME, "x,y");
    lite_consumer::consume(&mut client, &["x1", "x2", "y1", "y2"]);
    client.sent("U", 0, "", b"new");
    expire_log(&server);
    assert_eq!(bodies(&mut client, "U"), ["one", "plain", "three", "new"]);
}

/// Texts without repetitions, whose first occurrence in a block LZ4 leaves as it is.
pub(crate) const SECRET: &str = "q7Zk2VxW9pLm4RtY8bNc3HsJ";
pub(crate) const PUBLIC: &str = "f5Gd1KaE6uQo0XiB7wMz2CvT";

pub(crate) fn objects_with(server: &Server, text: &str) -> Vec<PathBuf> {
    let middle = &text.as_bytes()[4..20];
    let has_text = |path: &PathBuf| std::fs::read(path).unwrap_or_default().windows(16).any(|part| part == middle);
    objects(server, "").iter().flat_map(|folder| files_in(folder)).filter(has_text).collect()
}

/// Sends a message, and returns it as a consumer does. The level -1 makes it a dead letter.
pub(crate) fn send_back(client: &mut Client, topic: &str, body: &str, level: &str) {
    let offset = client.sent(topic, 0, "", body.as_bytes()).queue_offset;
    let phy = client.pull_all(topic, 0, offset, 1)[0].phy_offset.to_string();
    client.ok(
        request::CONSUMER_SEND_MSG_BACK,
        &[("offset", &phy), ("group", "g"), ("delayLevel", level), ("maxReconsumeTimes", "16")],
        b"",
    );
}

#[test]
fn no_copy_of_a_message_that_opts_out_is_uploaded_and_the_others_are_restored() {
    let (mut server, clock, mut client) =
        start_with_clock("opt-out", "transactionTimeOut=1800000\ntransactionCheckInterval=100");
    client.create_group("g");
    client.create_topic("T", 1);
    client.create_topic_with("Out", "1", "+reserve.time=0");
    client.create_topic_with("Compacted", "1", "+reserve.time=0,+cleanup.policy=COMPACTION");
    client.sent("Compacted", 0, &props(&[("KEYS", "k")]), SECRET.as_bytes());
    expire_log(&server);
    for (topic, body, key) in [("T", PUBLIC, "a"), ("Out", SECRET, "b"), ("T", PUBLIC, "c"), ("Out", SECRET, "d")] {
        for level in ["-1", "1", "2"] {
            send_back(&mut client, topic, body, level);
        }
        client.sent(topic, 0, &props(&[("DELAY", "2")]), body.as_bytes());
        client.sent(topic, 0, &props(&[("TIMER_DELAY_SEC", "3600")]), body.as_bytes());
        send_half(&mut client, topic, 0, "p", key, &[("note", body)]);
    }
    let ended = send_half(&mut client, "Out", 0, "p", "ended", &[("note", SECRET)]);
    end(&mut client, "p", &ended, COMMIT);
    client.pop_all(&Pop { count: 1, invisible_ms: 60_000, ..Pop::of("Out", "popper") }, 1);
    clock.elapse(100).unwrap();
    assert!(eventually(|| client.bounds("%RETRY%popper_Out", 0).1 == 1 && client.bounds("%RETRY%g", 0).1 == 4));
    await_snapshot(&mut client);
    assert!(!objects_with(&server, PUBLIC).is_empty());
    assert_eq!(objects_with(&server, SECRET), [] as [PathBuf; 0]);

    lose_and_restore(&mut server);
    let mut client = server.client();
    for topic in ["%DLQ%g", "%RETRY%g"] {
        assert_eq!(client.sent(topic, 0, "", b"new").queue_offset, 4);
        let offsets = Vec::from_iter(client.pull_all(topic, 0, 0, 3).iter().map(|message| message.queue_offset));
        assert_eq!(offsets, [0, 2, 4], "{topic}");
    }
    send_half(&mut client, "T", 0, "p", "after the restore", &[]);
    let mut producer = server.client();
    join(&mut producer, "p");
    clock.elapse(3700).unwrap();
    let mut checked = std::collections::BTreeSet::new();
    wait_for("a check of each open transaction", || {
        let (half, message) = next_check(&mut producer);
        assert_eq!(message.prop("REAL_TOPIC"), Some("T"));
        if checked.insert(message.prop("UNIQ_KEY").unwrap().to_owned()) {
            end(&mut producer, "p", &half, COMMIT);
        }
        checked.len() == 3
    });
    // Six plain, two delayed, two timer and three transactional messages.
    assert!(eventually(|| client.bounds("T", 0).1 == 13));
    assert_eq!(client.bounds("TRANS_CHECK_MAX_TIME_TOPIC", 0).1, 0);
    assert_eq!(client.sent("Compacted", 0, &props(&[("KEYS", "k")]), b"new").queue_offset, 1);
    assert_eq!(client.pull_all("Compacted", 0, 0, 1)[0].body, b"new");
    assert_eq!(["compactedFiles", "compactedLosses"].map(|kind| finding(server.broker, kind)), ["", ""]);
}

#[test]
fn a_topic_that_opted_out_is_not_uploaded_after_its_deletion() {
    let (mut server, mut client) = start("opt-out-deleted", "tieredStoreGroupCommitTimeout=3600000");
    client.create_group("g");
    for topic in ["Gone", "Again"] {
        client.create_topic_with(topic, "1", "+reserve.time=0");
        send_back(&mut client, topic, SECRET, "-1");
        client.delete_topic(topic);
    }
    client.create_topic("Again", 1);
    client.sent("Again", 0, "", PUBLIC.as_bytes());
    server.kill_and_start();
    assert!(server.stop().success());
    assert!(!objects_with(&server, PUBLIC).is_empty());
    assert_eq!(objects_with(&server, SECRET), [] as [PathBuf; 0]);
}
