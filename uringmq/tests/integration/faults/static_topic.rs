//! Static topics: a logical queue made of several physical queues, across kill -9 and from any of four shards. Requests
//! for data on another broker are forwarded to it.
//!
//! `create` takes an epoch, which numbers the versions of the mapping, and a list of *mapping items* for each logical
//! queue. An item is `(broker, physical queue, first logical offset, physical end offset)`. An end of -1 marks the item
//! that is still written to.
use crate::common::static_topic::create;
use crate::common::{Pair, Server};
use uringmq_kit::{Client, Pull, eventually, now_ms, number_field, pause, texts};
use uringmq_proto::codes::{request, response};

/// The group that `Pull::at` uses. Its first pull creates it.
const GROUP: &str = "test-group";

fn offset(client: &mut Client, code: i32, ext: &[(&str, &str)]) -> Option<i64> {
    let answer = client.call(code, ext, b"");
    (answer.code == response::SUCCESS).then(|| number_field(&answer, "offset"))
}

fn bounds(client: &mut Client, topic: &str) -> (Option<i64>, Option<i64>) {
    let ext = [("topic", topic), ("queueId", "0")];
    (offset(client, request::GET_MIN_OFFSET, &ext), offset(client, request::GET_MAX_OFFSET, &ext))
}

/// Pulls logical queue 0, and returns the response code, the next offset and the bodies.
fn pull(client: &mut Client, topic: &str, from: i64) -> (i32, i64, Vec<String>) {
    let pulled = client.pull(&Pull::at(topic, 0, from));
    (pulled.code, pulled.next, texts(&pulled.messages))
}

fn survives(shards: usize) {
    let settings = format!("brokerName=broker-a\nshards={shards}\nflushConsumerOffsetInterval=100");
    let mut server = Server::start(&format!("static-{shards}"), &settings);
    let mut client = server.client();
    let topic = "mapped";
    assert_eq!(
        create(&mut client, topic, 1, &[&[("broker-a", 3, 0, -1)], &[("broker-a", 6, 0, -1)]]),
        response::SUCCESS
    );
    for n in 0..5 {
        let sent = client.sent(topic, 0, "", format!("old{n}").as_bytes());
        assert_eq!((sent.queue_id, sent.queue_offset), (0, n), "the client is told of the logical queue");
    }
    assert!(eventually(|| pull(&mut client, topic, 0).2.len() == 5));
    // Remap logical queue 0 to another physical queue, starting at logical offset 100.
    let moved: &[&[(&str, i32, i64, i64)]] =
        &[&[("broker-a", 3, 0, 5), ("broker-a", 5, 100, -1)], &[("broker-a", 6, 0, -1)]];
    assert_eq!(create(&mut client, topic, 2, moved), response::SUCCESS);
    assert_eq!(create(&mut client, topic, 1, moved), response::SYSTEM_ERROR, "an older epoch");
    for n in 100..103 {
        assert_eq!(client.sent(topic, 0, "", format!("new{n}").as_bytes()).queue_offset, n);
    }
    assert_eq!(client.sent(topic, 1, "", b"other").queue_offset, 0);
    assert!(eventually(|| bounds(&mut client, topic).1 == Some(103)));
    let stored = |client: &mut Client| {
        offset(client, request::QUERY_CONSUMER_OFFSET, &[("consumerGroup", GROUP), ("topic", topic), ("queueId", "0")])
    };
    for round in 0..2 {
        assert_eq!(
            pull(&mut client, topic, 2),
            (response::SUCCESS, 5, ["old2", "old3", "old4"].map(String::from).to_vec())
        );
        assert_eq!(pull(&mut client, topic, 5), (response::PULL_OFFSET_MOVED, 100, vec![]), "round {round}");
        assert_eq!(
            pull(&mut client, topic, 100),
            (response::SUCCESS, 103, ["new100", "new101", "new102"].map(String::from).to_vec())
        );
        assert_eq!(bounds(&mut client, topic), (Some(0), Some(103)));
        assert_eq!(client.commit(GROUP, topic, 0, 3).code, response::SUCCESS);
        assert_eq!(stored(&mut client), Some(3), "round {round}");
        if round == 0 {
            client = server.kill_and_start();
        }
    }
    assert_eq!(client.commit(GROUP, topic, 0, 102).code, response::SUCCESS);
    assert_eq!(stored(&mut client), Some(102), "the newer queue's offset counts");
    // Another broker takes the queue over.
    let taken: &[&[(&str, i32, i64, i64)]] = &[&[("broker-a", 5, 100, 3), ("broker-b", 0, 200, -1)]];
    assert_eq!(create(&mut client, topic, 3, taken), response::SUCCESS);
    assert_eq!(client.send(topic, 0, "", b"x").code, response::NOT_LEADER_FOR_QUEUE);
    assert_eq!(pull(&mut client, topic, 250).0, response::NOT_LEADER_FOR_QUEUE);
    assert_eq!(
        pull(&mut client, topic, 101),
        (response::SUCCESS, 103, ["new101", "new102"].map(String::from).to_vec())
    );
    assert_eq!(bounds(&mut client, topic), (None, None));
    server.check_healthy("static topics");
}

#[test]
fn static_topics_survive_kill_9_on_one_shard() {
    survives(1);
}

#[test]
fn static_topics_survive_kill_9_on_four_shards() {
    survives(4);
}

/// After a logical queue has moved to another broker, that broker also serves the offsets that are stored on the old
/// one.
#[test]
fn reads_of_an_older_mapping_item_are_forwarded_to_its_broker() {
    let mut pair = Pair::new("static-two", "flushConsumerOffsetInterval=100\nforwardTimeout=30000", "");
    // Turn the pair into two independent masters: `pair.master` is broker-a, and `pair.slave` is broker-b.
    pair.slave.set("brokerRole=SLAVE\nbrokerId=1\nslaveReadEnable=true", "");
    for (node, name) in [(&mut pair.master, "broker-a"), (&mut pair.slave, "broker-b")] {
        node.set("brokerName=pair", &format!("brokerName={name}"));
        node.start();
    }
    let (mut a, mut b) = (pair.master.client(), pair.slave.client());
    let topic = "moved";
    assert_eq!(create(&mut a, topic, 1, &[&[("broker-a", 3, 0, -1)]]), response::SUCCESS);
    for n in 0..5 {
        assert_eq!(a.sent(topic, 0, "", format!("old{n}").as_bytes()).queue_offset, n);
    }
    assert_eq!(pull(&mut a, topic, 0).2.len(), 5);
    assert_eq!(a.commit(GROUP, topic, 0, 3).code, response::SUCCESS);
    let moved_ms = now_ms() + 1;
    let moved: &[&[(&str, i32, i64, i64)]] = &[&[("broker-a", 3, 0, 5), ("broker-b", 1, 100, -1)]];
    assert_eq!(
        (create(&mut a, topic, 2, moved), create(&mut b, topic, 2, moved)),
        (response::SUCCESS, response::SUCCESS)
    );
    while now_ms() <= moved_ms {
        pause();
    }
    assert_eq!(a.send(topic, 0, "", b"x").code, response::NOT_LEADER_FOR_QUEUE);
    for n in 100..103 {
        assert_eq!(b.sent(topic, 0, "", format!("new{n}").as_bytes()).queue_offset, n);
    }
    let old: Vec<String> = (0..5).map(|n| format!("old{n}")).collect();
    let new: Vec<String> = (100..103).map(|n| format!("new{n}")).collect();
    for round in 0..2 {
        // A list of brokers that was fetched while the old one was down stays cached for 5 s.
        assert!(eventually(|| !b.pull(&Pull::at(topic, 0, 0)).remark.contains("cannot find addr")));
        assert_eq!(pull(&mut b, topic, 0), (response::SUCCESS, 5, old.clone()), "round {round}");
        assert_eq!(pull(&mut b, topic, 3), (response::SUCCESS, 5, old[3..].to_vec()));
        assert_eq!(pull(&mut b, topic, 5), (response::PULL_OFFSET_MOVED, 100, vec![]));
        assert_eq!(pull(&mut b, topic, 100), (response::SUCCESS, 103, new.clone()));
        assert_eq!(bounds(&mut b, topic), (Some(0), Some(103)));
        assert_eq!(bounds(&mut a, topic), (None, None));
        assert_eq!((b.search(topic, 0, 0, "lower"), b.search(topic, 0, moved_ms, "lower")), (0, 100));
        let stored = [("consumerGroup", GROUP), ("topic", topic), ("queueId", "0")];
        assert_eq!(
            offset(&mut b, request::QUERY_CONSUMER_OFFSET, &stored),
            Some(3),
            "as its older part's broker has it"
        );
        let earliest = |client: &mut Client, queue: &str, more: &[(&str, &str)]| {
            let ext: Vec<(&str, &str)> = [("topic", topic), ("queueId", queue)].iter().chain(more).copied().collect();
            client.ok(request::GET_EARLIEST_MSG_STORETIME, &ext, b"").get("timestamp").map(str::to_owned)
        };
        // `lo=false` makes the queue id a physical one.
        let of_a = earliest(&mut a, "3", &[("lo", "false")]);
        assert!(of_a.is_some() && earliest(&mut b, "0", &[]) == of_a, "{of_a:?}");
        if round == 0 {
            // While the old broker is down, new offsets are still served, and pulls of old offsets fail with a remark
            // that names it.
            assert!(pair.master.stop().success());
            let pulled = b.pull(&Pull::at(topic, 0, 0));
            assert!(pulled.code == response::SYSTEM_ERROR && pulled.remark.contains("broker broker-a"), "{pulled:?}");
            assert_eq!(pull(&mut b, topic, 100), (response::SUCCESS, 103, new.clone()));
            pair.master.start();
            a = pair.master.client();
        }
    }
}
