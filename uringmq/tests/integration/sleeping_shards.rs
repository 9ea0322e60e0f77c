//! A write batch does not wake shards that own none of its queues, yet those shards can still serve its records.
use crate::common::Server;
use crate::common::halves::{end, send_half};
use uringmq_kit::{Message, Pop, Pull, eventually, props, stays};
use uringmq_proto::codes::request;

const SHARDS: usize = 8;
const SENDS: u64 = 600;

/// How often each shard's thread has gone to sleep.
fn sleeps(server: &Server) -> Vec<u64> {
    let mut shards = std::collections::BTreeMap::new();
    for thread in std::fs::read_dir(format!("/proc/{}/task", server.pid())).unwrap() {
        let Ok(status) = std::fs::read_to_string(thread.unwrap().path().join("status")) else { continue };
        let field = |name| status.lines().find_map(|line| line.strip_prefix(name)).unwrap().trim().to_owned();
        if field("Name:").starts_with("shard-") {
            *shards.entry(field("Name:")).or_default() += field("voluntary_ctxt_switches:").parse::<u64>().unwrap();
        }
    }
    shards.into_values().collect()
}

#[test]
fn sends_to_one_queue_leave_most_shards_asleep() {
    let server = Server::start("sleeping-shards", &format!("shards={SHARDS}"));
    let mut client = server.client();
    client.sent("Quiet", 0, "", b"creates the topic");
    let before = sleeps(&server);
    let key = |n| format!("key-{n}");
    let sent: Vec<_> = (0..SENDS).map(|n| client.sent("Quiet", 0, &props(&[("KEYS", &key(n))]), b"x")).collect();
    let woken: Vec<u64> = sleeps(&server).iter().zip(before).map(|(after, before)| after - before).collect();
    // Four shards may wake often: the connection's, the writer, the queue's owner, and shard 0 for its timers.
    assert!(woken.len() == SHARDS && woken.iter().filter(|times| **times > SENDS / 2).count() <= 4, "{woken:?}");

    let offset = u64::from_str_radix(&sent[sent.len() - 1].msg_id[16..], 16).unwrap().to_string();
    for mut reader in (0..SHARDS).map(|_| server.client()).collect::<Vec<_>>() {
        assert_eq!(reader.query("Quiet", &key(SENDS - 1), &[]).1.len(), 1);
        assert_eq!(Message::all(&reader.ok(request::VIEW_MESSAGE_BY_ID, &[("offset", &offset)], b"").body).len(), 1);
        assert_eq!(reader.pull(&Pull::at("Quiet", 0, SENDS as i64).now()).messages.len(), 1);
    }
}

#[test]
fn a_full_pop_asks_no_further_shard_and_still_fixes_every_start() {
    let server = Server::start("sleeping-shards-pop", &format!("shards={SHARDS}\ninitPopOffsetByCheckMsgInMem=false"));
    let mut client = server.client_with_topic("T", 6);
    (0..6).for_each(|queue| client.send_many("T", queue, "", 2));
    let pop = Pop { count: 1, init_mode: 1, ..Pop::of("T", "g") };
    assert_eq!(client.pop(&pop).rest, 5);
    // The count of a shard that is not asked is up to a second old, and so lacks the newest messages.
    let mut left = 5;
    assert!(eventually(|| {
        (0..6).for_each(|queue| client.send_many("T", queue, "", 2));
        left += 12 - 1;
        client.pop(&pop).rest < left
    }));
    (0..left).for_each(|_| assert_eq!(client.pop(&pop).messages.len(), 1));
    assert_eq!(client.pop(&pop).rest, 0);
}

#[test]
fn what_other_shards_encode_for_shard_zero_arrives_once_and_in_order() {
    let (mut server, mut client) = Server::start("many-shards-copies", &format!("shards={SHARDS}")).with_topic("T", 3);
    client.send_many("T", 0, &props(&[("DELAY", "1")]), 1000);
    client.send_many("T", 1, &props(&[("TIMER_DELAY_MS", "1000")]), 1000);
    let half = send_half(&mut client, "T", 2, "producers", "key", &[]);
    (0..2).for_each(|_| end(&mut client, "producers", &half, "8"));
    for queue in 0..2 {
        let bodies = client.pull_all("T", queue, 0, 1000).into_iter().map(|message| message.body);
        assert!(bodies.eq((0..1000).map(|number| number.to_string().into_bytes())), "{queue}");
    }
    server.restart();
    assert!(stays(|| [0, 1, 2].map(|queue| server.client().bounds("T", queue).1) == [1000, 1000, 1]));
}

#[test]
fn the_index_survives_stops_and_kills_on_its_own_shard_and_on_shard_zero() {
    let mut server = Server::stopped("many-shards-index", "");
    for (round, shards) in [16, 16, 2, 16].into_iter().enumerate() {
        server.settings = format!("shards={shards}");
        let mut client = server.resume();
        client.sent("T", 0, &props(&[("KEYS", "key")]), b"x");
        assert_eq!(client.query("T", "key", &[]).1.len(), round + 1);
        server.stop_or_kill(round % 2 == 0);
    }
}
