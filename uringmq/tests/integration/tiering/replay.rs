//! What the replay of many or quiet queues fetches from a bucket that is 30 ms away.
use super::*;
use crate::tiering::s3::start_behind_proxy;
use std::collections::HashMap;
use std::time::{Duration, Instant};
use uringmq_kit::{Pull, send_ext};
use uringmq_proto::codes::{request, response};

const MEMORY: &str = "memoryLimitBytes=268435456";
const QUEUES: i32 = 800;
const QUEUES_PER_CLIENT: i32 = 100;
const DISTANCE: Duration = Duration::from_millis(30);

/// The restart empties the caches of the commit log.
fn leave_only_in_tier(server: &mut Server) -> Client {
    expire_log(server);
    server.kill_and_start()
}

fn traffic(client: &mut Client, name: &str) -> u64 {
    status(client)["traffic"][name].as_u64().unwrap()
}

/// Keeps one pull open on each queue until all are read. Returns the number of messages.
fn drain(mut client: Client, queues: Range<i32>) -> usize {
    let ask = |client: &mut Client, queue, offset| (client.ask_pull(&Pull::at("T", queue, offset)), (queue, offset));
    let mut open: HashMap<_, _> = queues.map(|queue| ask(&mut client, queue, 0)).collect();
    let mut count = 0;
    let begun = Instant::now();
    while !open.is_empty() {
        assert!(begun.elapsed() < Duration::from_secs(1200), "{} queues are left", open.len());
        let answer = client.receive().unwrap();
        let (queue, mut offset) = open.remove(&answer.opaque).unwrap();
        assert!(
            [response::SUCCESS, response::SYSTEM_BUSY, response::PULL_RETRY_IMMEDIATELY].contains(&answer.code),
            "{:?}",
            answer.remark
        );
        for message in Message::all(&answer.body) {
            assert_eq!((message.queue_offset, &message.body[..4]), (offset, &queue.to_be_bytes()[..]));
            offset += 1;
            count += 1;
        }
        if answer.get("maxOffset") != Some(&offset.to_string()) {
            open.extend([ask(&mut client, queue, offset)]);
        }
    }
    count
}

/// Stores four times as much as the cache holds, in random bytes. `queue_of` maps a message's number to its queue.
fn assert_replay_fetches_little(name: &str, mut queue_of: impl FnMut(i32) -> i32) {
    let settings = "tieredStoreGroupCommitTimeout=20000\nmappedFileSizeConsumeQueue=20000\ndeleteFileBatchMax=200";
    let (mut server, _minio, proxy) = start_behind_proxy(name, &format!("{MEMORY}\n{settings}"));
    let mut client = server.client_with_topic("T", QUEUES);
    // Compression finds no repeats that are over 64 KiB apart.
    let mut noise = vec![0; 4 << 20];
    fastrand::fill(&mut noise);
    for number in 0..30 * QUEUES {
        let queue = queue_of(number);
        let mut body = noise[fastrand::usize(..noise.len() - 4000)..][..4000].to_vec();
        body[..4].copy_from_slice(&queue.to_be_bytes());
        client.ask(request::SEND_MESSAGE_V2, 0, &send_ext("T", &queue.to_string(), "", "0"), &body);
        if number % 200 == 199 {
            (0..200).for_each(|_| assert_eq!(client.receive().unwrap().code, response::SUCCESS));
        }
    }
    // Each removal visits all queues, so a busy host needs more than one wait for a hundred segments.
    client.update_config(&format!("commitLogBytesMax={}", 2 * SEGMENT_BYTES));
    for segments in (10..=90).step_by(10) {
        wait_for("ten more removals", || client.log_range().start >= segments * SEGMENT_BYTES);
    }
    client = leave_only_in_tier(&mut server);
    proxy.delay(DISTANCE);
    let before = traffic(&mut client, "fetchedBytes");
    let begun = Instant::now();
    let readers = Vec::from_iter((0..QUEUES).step_by(QUEUES_PER_CLIENT as usize).map(|first| {
        let client = server.client();
        std::thread::spawn(move || drain(client, first..first + QUEUES_PER_CLIENT))
    }));
    assert_eq!(readers.into_iter().map(|reader| reader.join().unwrap()).sum::<usize>(), 30 * QUEUES as usize);
    let stored = status(&mut client)["storedBytes"].as_f64().unwrap();
    let ratio = (traffic(&mut client, "fetchedBytes") - before) as f64 / stored;
    println!("{name}: fetched {ratio:.2} times the {stored} stored bytes in {:?}", begun.elapsed());
    assert!((0.9..=1.3).contains(&ratio), "fetched {ratio:.2} times the stored bytes");
}

#[test]
#[ignore = "needs MinIO and a network namespace"]
fn many_queues_that_share_blocks_are_fetched_once() {
    let mut random = fastrand::Rng::with_seed(1);
    assert_replay_fetches_little("replay-shared", |_| random.i32(0..QUEUES));
}

#[test]
#[ignore = "needs MinIO and a network namespace"]
fn many_queues_with_blocks_of_their_own_are_fetched_once() {
    assert_replay_fetches_little("replay-own", |number| number / 30);
}

#[test]
#[ignore = "needs MinIO and a network namespace"]
fn a_quiet_queue_is_fetched_ahead_with_one_request_for_each_pack() {
    let settings = format!("{MEMORY}\ntieredStoreGroupCommitTimeout=100");
    let (mut server, _minio, proxy) = start_behind_proxy("replay-quiet", &settings);
    let mut client = server.client();
    let mut sent = Vec::new();
    for round in 0..120 {
        sent.extend(send(&mut client, "T", round..round + 1));
        await_upload(&mut client);
    }
    client = leave_only_in_tier(&mut server);
    proxy.delay(DISTANCE);
    let gets = || proxy.requests().iter().filter(|line| line.starts_with("GET") && line.contains("/pack/")).count();
    let before = gets();
    let begun = Instant::now();
    let mut replayed = Vec::new();
    let mut pulls = 0;
    while replayed.len() < sent.len() && pulls < sent.len() {
        replayed.extend(client.pull(&Pull::at("T", 0, replayed.len() as i64)).messages);
        pulls += 1;
    }
    println!("120 rounds: {pulls} pulls and {} GETs in {:?}", gets() - before, begun.elapsed());
    assert_eq!(identities(&replayed), identities(&sent));
    assert_eq!(gets() - before, 120);
    assert!(pulls < 120, "no pull found a later pack in the cache");
}
