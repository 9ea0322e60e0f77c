//! A new group receives the messages that are sent after its first request.
//!
//! A pop with `init_mode: 1` asks a new group to start at the end of each queue. With
//! `initPopOffsetByCheckMsgInMem=false`, that is at its last message, however recent the older ones are.
use super::lifecycle::SETTINGS;
use crate::common::state::queue_count;
use crate::common::{Server, static_topic};
use uringmq_kit::{Client, Pop, Pull, eventually, topic_ext};
use uringmq_proto::codes::{request, response};

#[test]
fn the_first_pop_fixes_the_start_in_queues_from_which_it_takes_nothing() {
    let server = Server::start("faults-group-start-pop", "shards=4\ninitPopOffsetByCheckMsgInMem=false");
    let mut client = server.client_with_topic("T", 8);
    let send_to_each = |count, end| {
        let mut client = server.client();
        for queue in 0..8 {
            client.send_many("T", queue, "", count);
            assert!(eventually(|| client.bounds("T", queue).1 == end));
        }
    };
    send_to_each(3, 3);
    let pops =
        [("plain", ""), ("ordered", "a")].map(|(group, attempt)| Pop { init_mode: 1, attempt, ..Pop::of("T", group) });
    for pop in pops {
        let first = client.pop_all(&Pop { count: 1, ..pop }, 1).remove(0);
        client.acked(pop.group, &first);
    }
    send_to_each(10, 13);
    for pop in pops {
        let mut offsets = Vec::new();
        for _ in 0..8 {
            for popped in client.pop(&pop).messages {
                client.acked(pop.group, &popped);
                offsets.push(popped.offset);
            }
        }
        offsets.sort_unstable();
        // The group starts at the last message of each queue, and its first pop took one of those.
        assert_eq!(offsets, Vec::from_iter((2..13).flat_map(|offset| [offset; 8]).skip(1)), "{}", pop.group);
    }
}

#[test]
fn a_queue_that_was_never_written_starts_at_zero() {
    let (_server, mut client) = Server::start("faults-group-start-empty", "shards=2").with_topic("T", 2);
    assert_eq!([0, 1, 2].map(|queue| client.committed("g", "T", queue)), [Some(0), Some(0), None]);
    assert_eq!((client.stored_offset("g", "T", 0), client.committed("g", "Missing", 0)), (None, None));
}

/// Starts a server on which a new POP group with `initMode` 1 begins at the last message of a queue.
fn start(name: &str) -> Server {
    Server::start(name, &format!("{SETTINGS}\ninitPopOffsetByCheckMsgInMem=false"))
}

fn from_last(group: &str) -> Pop<'_> {
    Pop { init_mode: 1, ..Pop::of("T", group) }
}

fn fill(client: &mut Client, queue: i32) {
    client.send_many("T", queue, "", 5);
    assert!(eventually(|| client.bounds("T", queue).1 == 5));
}

#[test]
fn a_groups_start_offset_survives_a_kill() {
    let (mut server, mut client) = start("faults-group-start-kill").with_topic("T", 1);
    assert!(client.pop(&from_last("pops")).messages.is_empty());
    let mut client = server.kill_and_start();
    fill(&mut client, 0);
    assert_eq!(client.pop(&from_last("pops")).messages.len(), 5);
    client.create_group("pulls");
    assert_eq!(client.commit("pulls", "T", 0, 5).code, response::SUCCESS);
    assert_eq!(server.kill_and_start().stored_offset("pulls", "T", 0), Some(5));
}

#[test]
fn added_queues_are_consumed_from_their_start() {
    let (mut server, mut client) = start("faults-group-start-resize").with_topic("T", 1);
    client.create_group("pulls");
    assert!(
        client.pop(&from_last("pops")).messages.is_empty()
            && client.commit("pulls", "T", 0, 0).code == response::SUCCESS
    );
    client.create_topic("T", 3);
    let mut client = server.kill_and_start();
    (1..3).for_each(|queue| fill(&mut client, queue));
    assert_eq!(["pops", "new"].map(|group| client.pop(&from_last(group)).messages.len()), [10, 2]);
    assert_eq!([1, 2].map(|queue| client.stored_offset("pulls", "T", queue)), [Some(0); 2]);
}

#[test]
fn queues_are_not_added_until_their_start_offsets_are_saved() {
    // Without the state log, only the file makes them durable.
    let settings = format!("{SETTINGS}\ninitPopOffsetByCheckMsgInMem=false\nreplicateState=false");
    let (mut server, mut client) = Server::start("faults-group-start-unsaved", &settings).with_topic("T", 1);
    assert!(client.pop(&from_last("pops")).messages.is_empty());
    // A save writes this temporary file first, so a directory in its place makes it fail.
    let obstacle = server.table("consumerOffset.json.tmp");
    assert!(eventually(|| std::fs::create_dir(&obstacle).is_ok()));
    let resize = client.ask(request::UPDATE_AND_CREATE_TOPIC, 0, &topic_ext("T", "3", &[]), b"");
    assert_eq!(client.answer_to(resize).code, response::SYSTEM_ERROR);
    assert_eq!(queue_count(&mut client, "T"), Some(1));
    server.kill();
    std::fs::remove_dir(obstacle).unwrap();
    server.resume().create_topic("T", 3);
    let mut client = server.kill_and_start();
    (1..3).for_each(|queue| fill(&mut client, queue));
    assert_eq!(client.pop(&from_last("pops")).messages.len(), 10);
}

#[test]
fn a_recreated_topic_is_consumed_from_its_start() {
    let (mut server, mut client) = start("faults-group-start-recreated").with_topic("T", 1);
    fill(&mut client, 0);
    for group in ["pops", "deleted", "cleaned", "pulls", "commits"] {
        client.create_group(group);
        assert_eq!(client.commit(group, "T", 0, 3).code, response::SUCCESS);
    }
    client.delete_topic("T");
    client.delete_group("deleted");
    client.ok(request::DELETE_SUBSCRIPTIONGROUP, &[("groupName", "cleaned"), ("cleanOffset", "true")], b"");
    let mut client = server.kill_and_start();
    client.create_topic("T", 1);
    fill(&mut client, 0);
    let popped = ["pops", "deleted", "cleaned", "new"].map(|group| client.pop(&from_last(group)).messages.len());
    assert_eq!(popped, [5, 5, 1, 1]);
    // These consumers have kept running, with their offsets of the deleted topic.
    assert_eq!(client.commit("commits", "T", 0, 3).code, response::SUCCESS);
    for group in ["pulls", "commits"] {
        let pulled = [3, 0, 3].map(|offset| client.pull(&Pull { group, ..Pull::at("T", 0, offset) }));
        assert_eq!(
            pulled.map(|pulled| (pulled.code, pulled.next)),
            [(response::PULL_OFFSET_MOVED, 0), (response::SUCCESS, 5), (response::SUCCESS, 5)],
            "{group}"
        );
    }
}

#[test]
fn a_logical_queue_starts_at_its_oldest_part() {
    let server = Server::start("faults-group-start-static", "brokerName=broker-a\nshards=2");
    let mut client = server.client();
    // Each logical queue of a static topic is a list of parts: broker, physical queue, first logical offset, and
    // physical end offset or -1.
    let queues: [&[_]; 2] = [&[("broker-a", 2, 0, -1)], &[("broker-a", 3, 50, 0), ("broker-a", 5, 100, -1)]];
    assert_eq!(static_topic::create(&mut client, "T", 1, &queues), response::SUCCESS);
    assert_eq!([0, 1].map(|queue| client.committed("g", "T", queue)), [Some(0), Some(50)]);
    assert_eq!(client.stored_offset("g", "T", 1), None);
}
