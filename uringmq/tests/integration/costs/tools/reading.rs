//! `find`, `consume` and the console read little more than they show.
use super::meter::{Meter, Traffic};
use super::start;
use crate::common::http::Http;
use crate::common::tool::{Run, admin};
use flate2::Compression;
use flate2::write::ZlibEncoder;
use serde_json::Value;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Stdio};
use uringmq_kit::{Client, batch_of, number_field, props, send_ext, send_field, wait_for, with_fields};
use uringmq_proto::codes::{request, response};
use uringmq_proto::headers::pull::pull_flag;

const MIB: usize = 1 << 20;

fn measure(meter: &Meter, line: &str) -> (String, Traffic) {
    (meter.command(line).run().succeeds(), meter.take())
}

fn keys_of(messages: &Value) -> Vec<usize> {
    messages.as_array().unwrap().iter().map(|message| message["keys"].as_str().unwrap().parse().unwrap()).collect()
}

fn send_keyed(client: &mut Client, queue: usize, key: usize, bytes: usize) {
    client.sent("T", queue as i32, &props(&[("KEYS", &key.to_string())]), &vec![b'x'; bytes]);
}

/// Sends `thousands` of messages with the tag `usual` to each of the first `queues` queues.
fn send_small(client: &mut Client, queues: i32, thousands: usize) {
    let properties = props(&[("TAGS", "usual")]);
    let items = vec![(&[b'x'; 100][..], properties.as_str()); 1000];
    for queue in (0..thousands).flat_map(|_| 0..queues) {
        assert_eq!(client.send_batch("T", queue, &items).code, response::SUCCESS);
    }
}

#[test]
fn the_console_stays_within_the_ceiling_for_a_body_that_expands() {
    let (server, mut client) = start("expands", "memoryLimitBytes=268435456", 1);
    let mut path_of = |bytes: usize| {
        let mut encoder = ZlibEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(&vec![b'x'; bytes]).unwrap();
        let ext = with_fields(send_ext("T", "0", "", "0"), &[(send_field::SYS_FLAG, "1")]);
        let sent = client.ok(request::SEND_MESSAGE_V2, &ext, &encoder.finish().unwrap());
        format!("/api/body?topic=T&id={}", sent.get("msgId").unwrap())
    };
    let (usual, huge) = (path_of(3000), path_of(64 * MIB));
    let http = Http::of(&server);
    assert_eq!(http.result(&usual), "eHh4".repeat(1000));
    let before_kib = server.memory_kib("VmHWM");
    for path in [huge.as_str(), "/api/search?topic=T", "/api/search?topic=T&body=x"] {
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| assert!(http.get(path).1.contains("expands to more than 8 MiB"), "{path}"));
            }
        });
    }
    let grown_mib = (server.memory_kib("VmHWM") - before_kib) >> 10;
    assert!(grown_mib < 128, "{grown_mib} MiB");
    assert_eq!(http.get(&huge).0, 422, "a download must not be the compressed bytes");
}

#[test]
fn the_newest_large_message_costs_no_more_than_the_oldest() {
    let (server, mut client) = start("newest-large", "", 2);
    for key in 0..36 {
        send_keyed(&mut client, key % 2, key, 300 << 10);
    }
    let meter = Meter::before(&server);
    let [newest, oldest] =
        ["find -t T -l 1", "find -t T -l 1 --oldest-first"].map(|line| measure(&meter, line).1.bytes);
    assert!(newest <= 3 * oldest, "{newest} bytes against {oldest}");

    // Small messages let the windows grow, until one meets the large ones and is given up.
    for key in 36..60 {
        send_keyed(&mut client, key % 2, key, 10);
    }
    assert_eq!(keys_of(&Http::of(&server).result("/api/messages?topic=T")), Vec::from_iter((0..60).rev()));
}

#[test]
fn a_console_page_does_not_keep_a_large_message_of_every_queue() {
    const QUEUES: usize = 128;
    let (server, mut client) = start("page-large", "memoryLimitBytes=268435456", QUEUES as i32);
    for key in 0..QUEUES {
        send_keyed(&mut client, key * 5 % QUEUES, key, MIB);
    }
    let before_kib = server.memory_kib("VmHWM");
    // A page ends at 4 MiB. On a busy machine its time limit ends it sooner, and the next page has the rest.
    let mut keys = Vec::new();
    let mut path = "/api/search?topic=T".to_owned();
    wait_for("four messages", || {
        let page = Http::of(&server).result(&path);
        let found = keys_of(&page["messages"]);
        assert!(found.len() <= 4, "{found:?}");
        keys.extend(found);
        path = format!("/api/search?topic=T&cursor={}", page["cursor"].as_str().unwrap());
        keys.len() >= 4
    });
    assert_eq!(keys[..4], [127, 126, 125, 124]);
    let grown_mib = (server.memory_kib("VmHWM") - before_kib) >> 10;
    assert!(grown_mib < 100, "{grown_mib} MiB");
}

#[test]
fn a_search_by_tag_moves_about_the_bytes_of_a_consumer() {
    let (server, mut client) = start("tag", "", 2);
    send_small(&mut client, 2, 5);
    client.sent("T", 1, &props(&[("TAGS", "rare")]), b"wanted");
    send_small(&mut client, 2, 5);
    let meter = Meter::before(&server);
    let (body, consumed) = measure(&meter, "consume -t T --tag rare");
    assert_eq!(body, "wanted\n");
    for line in ["find -t T --tag rare --json", "find -t T --tag rare --json --oldest-first"] {
        let (page, found) = measure(&meter, line);
        let page: Value = serde_json::from_str(&page).unwrap();
        assert_eq!(page["messages"][0]["body"], "wanted");
        assert_eq!((&page["scanned"], &page["cursor"]), (&20_001.into(), &Value::Null));
        assert!(found.bytes <= 5 * consumed.bytes, "{line}: {} bytes against {}", found.bytes, consumed.bytes);
    }
    let (lines, exported) = measure(&meter, "export -t T --tag rare");
    assert_eq!(lines.lines().count(), 1);
    assert!(exported.bytes <= 5 * consumed.bytes, "{} bytes against {}", exported.bytes, consumed.bytes);

    client.sent("T", 1, &props(&[("TAGS", "rare")]), b"newest");
    let page = admin(server.namesrv, "find -t T --tag rare --scan 1");
    assert_eq!(page["messages"][0]["body"], "newest", "the queue without a match must not hold it up");
}

#[test]
fn a_search_by_tag_looks_into_stored_batches() {
    let (server, mut client) = start("tag-batch", "", 1);
    client.create_batch_topic("Batches", "1");
    server.namesrv_client().await_route("Batches");
    let (whole, tagged) = (props(&[("UNIQ_KEY", "whole")]), props(&[("TAGS", "rare")]));
    let ext = with_fields(send_ext("Batches", "0", &whole, "0"), &[(send_field::BATCH, "true")]);
    client.ok(request::SEND_BATCH_MESSAGE, &ext, &batch_of(&[(b"wanted", &tagged), (b"other", ""), (b"last", "")]));
    assert_eq!(admin(server.namesrv, "find -t Batches --tag rare")["messages"][0]["body"], "wanted");
}

#[test]
fn reading_a_topic_takes_few_requests_in_any_order() {
    let (server, mut client) = start("whole-topic", "", 2);
    send_small(&mut client, 2, 4);
    let meter = Meter::before(&server);
    let pulls = |line| measure(&meter, line).1.with_code(request::PULL_MESSAGE).count();
    let oldest_first = pulls("find -t T --body none --oldest-first");
    assert!(oldest_first < 30, "{oldest_first} pulls");
    for line in ["find -t T --body none", "consume -t T"] {
        let count = pulls(line);
        assert!(count <= 2 * oldest_first, "{line}: {count} pulls against {oldest_first}");
    }
}

/// A command that runs until it is dropped.
struct Follower(Child);

impl Drop for Follower {
    fn drop(&mut self) {
        _ = self.0.kill();
        _ = self.0.wait();
    }
}

#[test]
fn an_idle_follower_leaves_one_pull_with_each_queue() {
    const QUEUES: usize = 4;
    let (server, mut client) = start("follow", "", QUEUES as i32);
    for line in ["consume -t T -f --from now", "find -t T -f --view raw"] {
        let meter = Meter::before(&server);
        let mut follower = Follower(meter.command(line).stdout(Stdio::piped()).spawn().unwrap());
        let mut printed = BufReader::new(follower.0.stdout.take().unwrap()).lines().map(Result::unwrap);
        let pulls = |is_held: bool| {
            let traffic = meter.so_far();
            let flags = traffic.with_code(request::PULL_MESSAGE).map(|pull| number_field(pull, "sysFlag") as i32);
            flags.filter(|flags| (flags & pull_flag::SUSPEND != 0) == is_held).count()
        };
        let mut passes = |queue, body: &str| {
            client.sent("T", queue, "", format!("{body}\n").as_bytes());
            assert_eq!(printed.find(|line| !line.is_empty()).unwrap(), body, "{line}");
        };
        wait_for("the held pulls", || pulls(true) >= QUEUES);
        passes(1, "first");
        wait_for("the next held pull", || pulls(true) > QUEUES);
        passes(2, "second");
        // Each queue was read to its end once at the start, and once after each of its messages.
        assert!(pulls(false) <= QUEUES + 2, "{line}: {} pulls that do not wait", pulls(false));
        wait_for("the next held pull", || pulls(true) > QUEUES + 1);
        if line.starts_with("consume") {
            meter.broker.cut();
            meter.broker.restore();
            passes(3, "after a lost connection");
        }
    }
}
