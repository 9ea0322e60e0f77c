//! Kept files, limits and purges for the topics whose offsets are special: static topics, batch queues and lite
//! topics.
use super::topics::purge;
use crate::common::keeping::{SETTINGS, consume_to, expire};
use crate::common::tool::{Run, admin, command};
use crate::common::{Server, clock, lite_consumer, static_topic};
use uringmq_kit::{Client, Message, Pull, eventually, texts};
use uringmq_proto::codes::response;
use uringmq_proto::names::lite_queue;

fn start(name: &str) -> (Server, Client) {
    Server::start(name, &format!("{SETTINGS}\nbrokerName=broker-a\nshards=2")).with_topic("Filler", 1)
}

/// All that a consumer gets of queue 0 of the topic `T` if it begins at offset 0, and follows where it is sent.
fn replay(client: &mut Client) -> Vec<Message> {
    let mut all = Vec::new();
    let mut offset = 0;
    loop {
        let pulled = client.pull(&Pull::at("T", 0, offset).now());
        all.extend(pulled.messages);
        if pulled.next <= offset {
            return all;
        }
        offset = pulled.next;
    }
}

fn assert_sound(server: &mut Server) {
    assert!(server.stop().success());
    command("store check").arg(server.store()).run().succeeds();
}

#[test]
fn a_static_topic_keeps_and_drops_the_messages_of_all_its_parts() {
    let (mut server, mut client) = start("kinds-static");
    let moved: &[&[(&str, i32, i64, i64)]] = &[&[("broker-a", 3, 0, 3), ("broker-a", 5, 100, -1)]];
    assert_eq!(static_topic::create(&mut client, "T", 1, &[&[("broker-a", 3, 0, -1)]]), response::SUCCESS);
    for body in ["a", "b", "c"] {
        client.sent("T", 0, "", body.as_bytes());
    }
    consume_to(&mut client, "away", "T", 1);
    assert_eq!(static_topic::create(&mut client, "T", 2, moved), response::SUCCESS);
    for body in ["d", "e"] {
        client.sent("T", 0, "", body.as_bytes());
    }
    expire(&mut client);
    let mut client = server.kill_and_start();
    let kept = replay(&mut client);
    assert_eq!(texts(&kept), ["b", "c", "d", "e"]);

    client.create_topic_with("T", "8", &format!("+max.bytes={}", 3 * kept[0].record_bytes));
    assert!(eventually(|| texts(&replay(&mut client)) == ["c", "d", "e"]), "{:?}", texts(&replay(&mut client)));
    server.namesrv_client().await_route("T");
    assert_eq!(admin(server.namesrv, "purgeTopic -t T --yes")[0]["messages"], 3);
    assert_eq!(client.sent("T", 0, "", b"f").queue_offset, 102);
    assert_eq!(texts(&replay(&mut server.kill_and_start())), ["f"]);
    assert_sound(&mut server);
}

#[test]
fn limits_and_purges_reach_the_messages_that_only_lite_topics_have_kept() {
    let (server, clock) = clock::start("kinds-lite", &format!("{SETTINGS}\n{}\nshards=2", lite_consumer::SETTINGS));
    let mut client = lite_consumer::prepare(&server);
    client.create_topic("Filler", 1);
    let firsts = |client: &mut Client| ["a", "b"].map(|lite| client.bounds(&lite_queue("P", lite), 0).0);
    lite_consumer::send(&mut client, "a,b", 0);
    clock.elapse(300).unwrap();
    lite_consumer::send(&mut client, "a,b", 1);
    expire(&mut client);
    lite_consumer::send(&mut client, "a", 2);
    assert_eq!((client.bounds("P", 0), firsts(&mut client)), ((4, 5), [0, 0]));
    assert_eq!(purge(&mut client, "P", &[("dryRun", "true")]).0, 5);

    client.create_topic_with("P", "1", "+max.age=290s");
    assert!(eventually(|| firsts(&mut client) == [1, 1]), "{:?}", firsts(&mut client));
    let record_bytes = client.pull_all("P", 0, 4, 1)[0].record_bytes;
    client.create_topic_with("P", "1", &format!("-max.age,+max.bytes={}", 2 * record_bytes));
    assert!(eventually(|| firsts(&mut client) == [2, 1]), "{:?}", firsts(&mut client));
    assert_eq!(purge(&mut client, "P", &[]).0, 2);
}

#[test]
fn a_batch_queue_keeps_and_drops_whole_batches() {
    let (mut server, mut client) = start("kinds-batch");
    let firsts = |client: &mut Client| Vec::from_iter(replay(client).iter().map(|batch| batch.queue_offset));
    client.create_batch_topic("T", "1");
    for key in ["a", "b", "c", "d"] {
        client.send_inner_batch("T", 0, key, 3);
    }
    consume_to(&mut client, "away", "T", 4);
    expire(&mut client);
    let mut client = server.kill_and_start();
    assert_eq!((client.bounds("T", 0), firsts(&mut client)), ((3, 12), vec![3, 6, 9]));

    let batch_bytes = replay(&mut client)[0].record_bytes;
    client.create_topic_with("T", "1", &format!("+max.bytes={}", 3 * batch_bytes - 1));
    assert!(eventually(|| firsts(&mut client) == [6, 9]), "{:?}", firsts(&mut client));
    client.create_topic_with("T", "1", "-max.bytes");
    client.send_inner_batch("T", 0, "e", 2);
    assert_eq!(purge(&mut client, "T", &[]).0, 8);
    client.send_inner_batch("T", 0, "f", 2);
    let mut client = server.kill_and_start();
    assert_eq!((client.bounds("T", 0), firsts(&mut client)), ((14, 16), vec![14]));
    assert_sound(&mut server);
}
