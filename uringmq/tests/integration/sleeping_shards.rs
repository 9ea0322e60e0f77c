//! Shards that have no work in a batch are not woken for it, and still know its records when they are asked.
use crate::common::{Message, Pull, Server, props};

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
    // Those of the connection, the writer, the queue, and shard 0 with its timers.
    assert!(woken.len() == SHARDS && woken.iter().filter(|times| **times > SENDS / 2).count() <= 4, "{woken:?}");

    let offset = u64::from_str_radix(&sent[sent.len() - 1].msg_id[16..], 16).unwrap().to_string();
    for mut reader in (0..SHARDS).map(|_| server.client()).collect::<Vec<_>>() {
        assert_eq!(reader.query("Quiet", &key(SENDS - 1), &[]).1.len(), 1);
        assert_eq!(Message::all(&reader.ok(33, &[("offset", &offset)], b"").body).len(), 1);
        assert_eq!(reader.pull(&Pull::at("Quiet", 0, SENDS as i64).now()).messages.len(), 1);
    }
}
