//! Tests the storage of batches and malformed properties, recovery from damaged files, and that reads create no queues.
//!
//! The labels of `check_healthy`, such as `S07`, only tell the tests apart in failure messages. Properties are text in
//! which byte 1 ends a name, and byte 2 ends a value.
use crate::common::files::{files_in, flip, open, zero};
use crate::common::{Server, Shared};
use std::path::{Path, PathBuf};
use uringmq_kit::{Client, Pull, props};
use uringmq_proto::codes::{request, response};

static SERVER: Shared = Shared::new("faults-store", "shards=2");

#[test]
fn batch_properties_may_lack_their_last_separator() {
    let server = SERVER.lease();
    let mut client = server.client();
    let ended = props(&[("K", "v"), ("TAGS", "TagX")]);
    let unended = ended.strip_suffix('\u{2}').expect("a separator");
    let only = "TAGS\u{1}TagX";
    let items: [(&[u8], &str); 5] =
        [(b"ended", &ended), (b"open", unended), (b"only", only), (b"other", "TAGS\u{1}TagY"), (b"bare", "")];
    let sent = client.send_batch("Unended", 0, &items);
    assert_eq!((sent.code, sent.queue_offset), (response::SUCCESS, 0), "{}", sent.remark);
    let pulled = client.pull(&Pull::at("Unended", 0, 0).of("TagX"));
    let got: Vec<_> = pulled.messages.iter().map(|m| m.body.as_slice()).collect();
    assert_eq!(got, [&b"ended"[..], b"open", b"only"]);
    assert!(pulled.messages.iter().all(|m| m.prop("TAGS") == Some("TagX")), "{pulled:?}");
    assert!(pulled.messages[..2].iter().all(|m| m.prop("K") == Some("v")), "{pulled:?}");
    // A single send may lack the last separator too. The broker appends its own properties to it.
    client.sent("Unended", 0, unended, b"single");
    let single = client.pull_all("Unended", 0, 5, 1).remove(0);
    assert_eq!((single.prop("TAGS"), single.prop("K")), (Some("TagX"), Some("v")), "{}", single.properties);
    assert!(single.prop("UNIQ_KEY").is_some_and(|key| key.len() == 32), "{}", single.properties);
    server.check_healthy("S07");
}

#[test]
fn malformed_properties_are_refused_or_stored_unchanged() {
    let server = SERVER.lease();
    let mut client = server.client_with_topic("Odd", 1);
    for (name, value, refused) in [
        ("DELAY", "4x", true),
        ("DELAY", "", false),
        ("DELAY", "4Pinpoint", true),
        ("DELAY", "99999999999", true),
        ("DELAY", "-1", false),
        ("DELAY", "0", false),
        ("RECONSUME_TIME", "abc", false),
        ("MAX_RECONSUME_TIMES", "abc", false),
        ("WAIT", "perhaps", false),
        ("WAIT", "", false),
        ("odd\u{1}name", "v", false),
        ("odd", "v\u{2}w", false),
        ("odd", "v\u{2}\u{1}\u{2}\u{2}", false),
        ("", "v", false),
    ] {
        // The tag after the malformed property shows that later properties are still parsed.
        let text = format!("{name}\u{1}{value}\u{2}TAGS\u{1}Behind\u{2}");
        let sent = client.send("Odd", 0, &text, text.as_bytes());
        assert_eq!(
            sent.code,
            if refused { response::MESSAGE_ILLEGAL } else { response::SUCCESS },
            "{text:?}: {}",
            sent.remark
        );
        if refused {
            assert!(sent.remark.contains(name), "{}", sent.remark);
            continue;
        }
        let pulled = client.pull(&Pull::at("Odd", 0, sent.queue_offset).of("Behind"));
        assert_eq!(pulled.messages.first().map(|m| m.body.as_slice()), Some(text.as_bytes()), "{pulled:?}");
        assert!(
            pulled.messages[0].properties.starts_with(&text),
            "stored otherwise: {}",
            pulled.messages[0].properties
        );
    }
    server.check_healthy("S08");
}

/// The `n`th body of batch `seed`: 0 to `most` bytes that repeat both numbers. Every seventh is empty, and the two
/// primes only scatter the other lengths.
fn mixed(seed: usize, n: usize, most: usize) -> Vec<u8> {
    let bytes = if n % 7 == 3 { 0 } else { (seed * 7919 + n * 104_729) % (most + 1) };
    format!("{seed}/{n} ").bytes().cycle().take(bytes).collect()
}

#[test]
fn batches_and_concurrent_single_sends_get_contiguous_offsets() {
    let server = SERVER.lease();
    let mut client = server.client_with_topic("Batches", 1);
    let mut other = server.client();
    let singles = std::thread::spawn(move || {
        let send = |n: u32| (other.sent("Batches", 0, "", format!("single {n}").as_bytes()).queue_offset, n);
        (0..200).map(send).collect::<Vec<_>>()
    });
    let mut wanted: Vec<(i64, Vec<u8>)> = Vec::new();
    for (round, (count, most)) in
        [(1, 100 << 10), (2, 100 << 10), (31, 100 << 10), (32, 60 << 10), (1000, 3000), (1, 0), (32, 100), (1000, 0)]
            .into_iter()
            .enumerate()
    {
        let bodies: Vec<Vec<u8>> = (0..count).map(|n| mixed(round, n, most)).collect();
        let items: Vec<(&[u8], &str)> = bodies.iter().map(|body| (body.as_slice(), "")).collect();
        let sent = client.send_batch("Batches", 0, &items);
        assert_eq!(sent.code, response::SUCCESS, "{count}: {}", sent.remark);
        assert_eq!(sent.msg_id.split(',').count(), count, "an id each");
        wanted.extend(bodies.into_iter().enumerate().map(|(n, body)| (sent.queue_offset + n as i64, body)));
    }
    let singles = singles.join().expect("the singles");
    wanted.extend(singles.into_iter().map(|(offset, n)| (offset, format!("single {n}").into_bytes())));
    wanted.sort_unstable();
    let offsets: Vec<i64> = wanted.iter().map(|(offset, _)| *offset).collect();
    assert_eq!(offsets, Vec::from_iter(0..wanted.len() as i64), "offsets that answers named are contiguous");
    let all = client.pull_all("Batches", 0, 0, wanted.len());
    for (message, (offset, body)) in all.iter().zip(&wanted) {
        assert!(message.queue_offset == *offset && message.body == *body, "at {offset}: {message:?}");
    }
    for (offset, body) in &wanted {
        let one = client.pull(&Pull { count: 1, ..Pull::at("Batches", 0, *offset) });
        assert_eq!((one.code, one.messages.len(), one.next), (response::SUCCESS, 1, offset + 1), "at {offset}");
        assert!(one.messages[0].body == *body, "at {offset}");
    }
    server.check_healthy("S09");
}

#[test]
fn damaged_queue_files_are_rebuilt() {
    let mut server = Server::start("faults-store-queues", "shards=2\nmappedFileSizeConsumeQueue=2000");
    let mut client = server.client_with_topic("Damaged", 1);
    client.send_many("Damaged", 0, "", 250); // a queue file holds 100 entries
    let truncate = |file: &Path, bytes: u64| open(file).set_len(bytes).expect("truncated");
    type Damage<'a> = (&'a str, &'a dyn Fn(&[PathBuf]));
    let damages: [Damage; 7] = [
        ("a next file of zeros", &|files| {
            let last: u64 =
                files[files.len() - 1].file_name().and_then(|n| n.to_str()).expect("a name").parse().expect("a number");
            std::fs::write(files[0].with_file_name(format!("{:020}", last + 2000)), [0; 2000]).expect("written");
        }),
        ("the last one empty", &|files| truncate(&files[files.len() - 1], 0)),
        ("the last one of 7 bytes", &|files| truncate(&files[files.len() - 1], 7)),
        ("the last one zeroed", &|files| std::fs::write(&files[files.len() - 1], [0; 2000]).expect("written")),
        ("the first one gone", &|files| std::fs::remove_file(&files[0]).expect("removed")),
        ("the first one empty", &|files| truncate(&files[0], 0)),
        ("all gone", &|files| files.iter().for_each(|file| std::fs::remove_file(file).expect("removed"))),
    ];
    let mut count = 250;
    for clean in [true, false] {
        for (what, damage) in &damages {
            server.stop_or_kill(clean);
            let files = files_in(&server.store().join("consumequeue/Damaged/0"));
            assert!(!files.is_empty());
            damage(&files);
            let mut client = server.resume();
            let of = format!("{what}, stopped {}", if clean { "in order" } else { "by kill -9" });
            let all = client.pull_all("Damaged", 0, 0, count);
            assert!(all.iter().enumerate().all(|(n, m)| m.queue_offset == n as i64), "{of}");
            assert_eq!(client.bounds("Damaged", 0), (0, count as i64), "{of}");
            let sent = client.sent("Damaged", 0, "", b"one more");
            assert_eq!(sent.queue_offset, count as i64, "{of}");
            count += 1;
            assert_eq!(client.pull_all("Damaged", 0, count as i64 - 1, 1)[0].body, b"one more", "{of}");
            server.check_healthy(&of);
        }
    }
}

#[test]
fn light_queue_names_create_no_directory_when_light_queues_are_disabled() {
    let (mut server, mut client) = Server::start("faults-store-light", "shards=2").with_topic("Plain", 1);
    let before = names_below(&server.dir.join("store/consumequeue"));
    let long = "%LMQ%".to_owned() + &"x".repeat(300);
    // Light queues are disabled here, so `INNER_MULTI_DISPATCH` is an ordinary property. `lmq.rs` tests the enabled
    // case.
    for name in ["%LMQ%a/1", "%LMQ%../../x", "%LMQ%", "%LMQ%a,%LMQ%a", &long] {
        client.sent("Plain", 0, &props(&[("INNER_MULTI_DISPATCH", name)]), b"to light queues");
        // When used as a topic, the name is subject to the ordinary rules for topic names.
        let made = client.try_create_topic(name, 1);
        assert_eq!(
            made.code == response::SUCCESS,
            !name.contains(['/', ',', '.']) && name.len() < 128,
            "{name}: {:?}",
            made.remark
        );
    }
    let after = names_below(&server.dir.join("store/consumequeue"));
    assert!(after.iter().all(|name| before.contains(name) || !name.contains("LMQ")), "{after:?}");
    assert!(!server.dir.join("x").exists() && !server.dir.join("store/x").exists());
    assert_eq!(client.sent("Plain", 0, "", b"after").queue_offset, 5);
    assert_eq!(server.kill_and_start().pull_all("Plain", 0, 0, 6)[5].body, b"after");
    server.check_healthy("S14");
}

/// The segment file that holds commit log offset `at`, and the position within that file.
fn in_log(store: &Path, at: u64) -> (PathBuf, u64) {
    const SEGMENT_BYTES: u64 = 8 << 20; // the default of `Server`
    (store.join("commitlog").join(format!("{:020}", at - at % SEGMENT_BYTES)), at % SEGMENT_BYTES)
}

/// If the last record is damaged after a kill, recovery truncates the log there. Messages that are sent afterwards must
/// all be readable.
#[test]
fn messages_sent_after_recovery_from_a_damaged_tail_are_kept() {
    let mut server = Server::start("faults-store-tail", "shards=2");
    server.client().create_topic("Tail", 1);
    let mut kept: Vec<Vec<u8>> = Vec::new();
    for round in 0..12_u64 {
        let mut client = server.client();
        for n in 0..20 {
            let body = format!("{round}-{n}-{}", "x".repeat(200)).into_bytes();
            assert_eq!(client.sent("Tail", 0, "", &body).queue_offset, kept.len() as i64, "round {round}");
            kept.push(body);
        }
        let last = client.pull_all("Tail", 0, kept.len() as i64 - 1, 1)[0].phy_offset as u64;
        server.kill();
        let (path, at) = in_log(&server.store(), last);
        // The body, which has a checksum, starts at byte 88 of the record and has over 200 bytes. The prime scatters
        // the position within it.
        let inside = at + 90 + round * 7919 % 190;
        // Flip a bit, zero the whole record, or end the file within it.
        match round % 3 {
            0 => flip(&path, inside, 1 << (round % 8)),
            1 => zero(&path, at, 4096),
            _ => open(&path).set_len(inside).expect("cut"),
        }
        server.start_stopped();
        kept.pop();
        let mut client = server.client();
        assert_eq!(client.bounds("Tail", 0), (0, kept.len() as i64), "round {round}: {}", server.log());
        for n in 0..100 {
            let body = format!("{round} after {n}").into_bytes();
            assert_eq!(client.sent("Tail", 0, "", &body).queue_offset, kept.len() as i64, "round {round}");
            kept.push(body);
        }
        let all = client.pull_all("Tail", 0, 0, kept.len());
        assert!(all.iter().map(|m| &m.body).eq(&kept), "round {round}");
    }
    server.check_healthy("S15");
}

/// The names of all files and directories under `dir`, recursively.
fn names_below(dir: &Path) -> Vec<String> {
    let mut names = Vec::new();
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        names.push(entry.file_name().to_string_lossy().into_owned());
        if entry.path().is_dir() {
            names.extend(names_below(&entry.path()));
        }
    }
    names
}

#[test]
fn queries_for_unknown_topics_create_nothing() {
    let (server, mut client) = Server::start("faults-store-unknown", "shards=2").with_topic("Known", 4);
    server.check_healthy("the start");
    let topics = std::fs::read(server.table("topics.json")).expect("the table");
    for n in 0..2000 {
        let topic = format!("Nobody-{n}-{}", n * 7919 % 1000);
        for code in [
            request::SEARCH_OFFSET_BY_TIMESTAMP,
            request::GET_MAX_OFFSET,
            request::GET_MIN_OFFSET,
            request::GET_EARLIEST_MSG_STORETIME,
        ] {
            ask_about(&mut client, code, &topic);
        }
        let pulled = client.pull(&Pull::at(&topic, 0, n).of("*"));
        assert_eq!(pulled.code, response::TOPIC_NOT_EXIST, "{pulled:?}");
    }
    // Pull from an empty queue of a known topic, and from queue ids that the topic does not have.
    for queue in [3, 4, 1000, -1, i32::MAX] {
        let pulled = client.pull(&Pull { suspend_ms: 100, ..Pull::at("Known", queue, 0) });
        let wanted = if queue == 3 { response::PULL_NOT_FOUND } else { response::INVALID_PARAMETER };
        assert_eq!(pulled.code, wanted, "{pulled:?}");
    }
    assert_eq!(client.bounds("Known", 3), (0, 0));
    let names = names_below(&server.store());
    assert!(!names.iter().any(|name| name.contains("Nobody") || name == "Known"), "{names:?}");
    let now = std::fs::read(server.table("topics.json")).expect("the table");
    assert!(topics == now, "the table of topics changed");
    assert!(!client.text(request::GET_ALL_TOPIC_CONFIG, &[]).contains("Nobody"));
    assert!(!client.text(request::GET_BROKER_RUNTIME_INFO, &[]).contains("Nobody"));
    server.check_healthy("S16");
}

/// Sends an offset or store-time query for an unknown topic. The response must be `TOPIC_NOT_EXIST`, or success with 0
/// or -1.
fn ask_about(client: &mut Client, code: i32, topic: &str) {
    let ext = [("topic", topic), ("queueId", "0"), ("timestamp", "1")];
    let answer = client.call(code, &ext, b"");
    match answer.code {
        response::TOPIC_NOT_EXIST => assert!(answer.remark.is_some_and(|remark| remark.contains(topic)), "{code}"),
        response::SUCCESS => {
            assert!(matches!(answer.get("offset").or(answer.get("timestamp")), Some("0" | "-1")), "{code}: {answer:?}")
        }
        other => panic!("{code}: {other} {:?}", answer.remark),
    }
}

#[test]
fn deleting_a_topic_wakes_its_held_pulls_and_removes_its_queues() {
    let server = SERVER.lease();
    let (mut client, mut waiting) = (server.client(), server.client());
    client.create_topic("Leaving", 2);
    client.sent("Leaving", 0, "", b"x");
    assert_eq!(client.pull_all("Leaving", 0, 0, 1).len(), 1);
    // The suspend time exceeds the client's timeout, so the deletion must wake these pulls.
    let ask = |(queue, at)| Pull { suspend_ms: 600_000, ..Pull::at("Leaving", queue, at) };
    let mut open: Vec<i32> = [(0, 1), (1, 0)].map(|place| waiting.ask_pull(&ask(place))).to_vec();
    client.delete_topic("Leaving");
    while !open.is_empty() {
        let answer = waiting.receive().expect("an answer to a held pull");
        assert_ne!(answer.code, response::SUCCESS, "{answer:?}");
        open.retain(|opaque| *opaque != answer.opaque);
    }
    let pulled = client.pull(&Pull::at("Leaving", 0, 1));
    assert_eq!(pulled.code, response::TOPIC_NOT_EXIST, "{pulled:?}");
    ask_about(&mut client, request::GET_MAX_OFFSET, "Leaving");
    let names = names_below(&server.store().join("consumequeue"));
    assert!(!names.iter().any(|name| name == "Leaving"), "{names:?}");
    server.check_healthy("S16 deletion");
}
