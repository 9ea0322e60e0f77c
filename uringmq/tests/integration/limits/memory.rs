//! Tests clients that stall or flood the broker under the smallest `memoryLimitBytes`. That limit allows 4 MiB for
//! partly read requests, 6 MiB for responses, 4 MiB for sends, and 2 MiB each for requests in progress and held
//! requests.
//!
//! Each of those shares is a *pool*. The broker reports their use as `requestBytes`, `responseBytes`, `sendBytes`,
//! `workBytes` and `heldBytes`. A client's `ask` methods send a request without reading the response.
use crate::common::state::GroupQueue;
use crate::common::{Pair, Server};
use std::io::Write;
use uringmq_kit::frames::{binary_frame, json_frame};
use uringmq_kit::{Client, Message, Pop, Pull, eventually, props, send_ext, stays};
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::OwnedCommand;

/// 32 MiB.
const SMALLEST: &str = "memoryLimitBytes=33554432\nshards=2";
const MIB: usize = 1 << 20;

/// The value `memory.<name>` from `GET_BROKER_RUNTIME_INFO`.
fn memory(client: &mut Client, name: &str) -> usize {
    client.statistic(&format!("memory.{name}"))
}

/// Waits until a memory pool is nearly empty. It may not reach 0, because other shards report their usage in steps of
/// 64 KiB.
fn is_freed(client: &mut Client, name: &str) -> bool {
    eventually(|| memory(client, name) <= 128 << 10)
}

fn is_busy(answer: &OwnedCommand, resource: &str) -> bool {
    answer.code == response::SYSTEM_BUSY && answer.remark.as_ref().is_some_and(|remark| remark.contains(resource))
}

/// 24 consumers each request 16 MiB with `ask` and never read the responses. The broker must close stalled connections
/// and keep its memory bounded.
fn stalled_consumers(name: &str, ask: impl Fn(&mut Client, usize, &Message)) {
    let server = Server::start(name, SMALLEST);
    let (mut healthy, body) = (server.client(), vec![7; MIB]);
    (0..16).for_each(|_| drop(healthy.sent("Large", 0, "", &body)));
    let messages = healthy.pull_all("Large", 0, 0, 16);
    let (before, mut stalled) = (server.memory_kib("VmHWM"), [(); 24].map(|()| server.client()));
    for (nth, client) in stalled.iter_mut().enumerate() {
        for message in &messages {
            ask(client, nth, message);
        }
    }
    server.await_log("responses, and memory is short; connection closed");
    let mut newcomer = server.client();
    let sent = newcomer.sent("Large", 0, "", &body);
    assert!(newcomer.pull_all("Large", 0, sent.queue_offset, 1)[0].body == body);
    // `VmHWM` is the peak of the resident memory.
    let grown = (server.memory_kib("VmHWM") - before) >> 10;
    assert!(grown < 64, "{grown} MiB more for 384 MiB of unread responses");
    drop(stalled);
    assert!(is_freed(&mut newcomer, "responseBytes") && is_freed(&mut newcomer, "workBytes"));
}

#[test]
fn consumers_that_do_not_read_their_pulls_are_closed() {
    stalled_consumers("limits-pulls", |client, _, message| {
        _ = client.ask_pull(&Pull::at("Large", 0, message.queue_offset))
    });
}

#[test]
fn consumers_that_do_not_read_their_pops_are_closed() {
    stalled_consumers("limits-pops", |client, nth, _| _ = client.ask_pop(&Pop::of("Large", &format!("g{nth}")).held()));
}

#[test]
fn clients_that_do_not_read_their_view_message_responses_are_closed() {
    stalled_consumers("limits-views", |client, _, message| {
        _ = client.ask(
            request::VIEW_MESSAGE_BY_ID,
            0,
            &[("offset", &message.phy_offset.to_string()), ("topic", "Large")],
            b"",
        )
    });
}

#[test]
fn a_consumer_that_reads_late_gets_every_response() {
    let server = Server::start("limits-late-reader", "shards=2");
    let mut client = server.client();
    (0..24u8).for_each(|nth| drop(client.sent("Large", 0, "", &vec![nth; MIB])));
    client.pull_all("Large", 0, 0, 24);
    let opaques: Vec<i32> = (0..24).map(|offset| client.ask_pull(&Pull::at("Large", 0, offset))).collect();
    let mut other = server.client();
    assert!(eventually(|| memory(&mut other, "responseBytes") >= MIB / 2));
    assert!(stays(|| memory(&mut other, "responseBytes") <= 10 * MIB));
    let mut answers = opaques.iter().map(|_| client.receive().unwrap()).collect::<Vec<_>>();
    answers.sort_by_key(|answer| answer.opaque);
    // The middle of each response lies in its message's body, whose bytes are the message's number.
    assert!(answers.iter().map(|answer| (answer.opaque, answer.body[MIB / 2])).eq(opaques.into_iter().zip(0..)));
}

#[test]
fn producers_that_stop_in_a_frame_keep_nobody_waiting() {
    let server = Server::start("limits-frames", SMALLEST);
    let (mut healthy, frame) = (
        server.client(),
        json_frame(request::SEND_MESSAGE_V2, 1, 0, &send_ext("Large", "0", "", "0"), &vec![1; 4_000_000]),
    );
    let begun: Vec<Client> = (0..100).map(|_| server.client()).collect();
    for client in &begun {
        (&client.stream).write_all(&frame[..1000]).unwrap();
    }
    healthy.sent("Large", 0, "", &vec![2; MIB]);
    assert!(memory(&mut healthy, "requestBytes") < MIB, "only what has arrived takes memory");
    std::thread::scope(|scope| {
        for client in &begun[..4] {
            scope.spawn(|| (&client.stream).write_all(&frame[1000..frame.len() - 1]));
        }
        server.await_log("unread requests, and memory is short; connection closed");
        healthy.sent("Large", 0, "", &vec![3; MIB]);
        for client in &begun {
            _ = client.stream.shutdown(std::net::Shutdown::Both);
        }
    });
    assert!(is_freed(&mut healthy, "requestBytes"));
}

#[test]
fn frames_that_together_exceed_the_memory_all_arrive() {
    let server = Server::start("limits-many-frames", "memoryLimitBytes=33554432\nshards=1");
    server.client().create_topic("Large", 1);
    // Retry: the broker closes a sender that the machine stalls for too long, and rejects sends while the disk is
    // behind.
    let send = || {
        eventually(|| {
            server.client().try_send("Large", 0, &vec![4; 2 * MIB]).is_some_and(|sent| sent.code == response::SUCCESS)
        })
    };
    std::thread::scope(|scope| {
        assert!([(); 8].map(|()| scope.spawn(send)).into_iter().all(|sender| sender.join().unwrap()))
    });
}

#[test]
fn without_a_shortage_a_stalled_connection_lasts_until_the_idle_time() {
    let server = Server::start("limits-idle", "serverChannelMaxIdleTimeSeconds=2");
    // Each connection is opened just before its use, so that it is not closed as idle first. The send is retried,
    // because its connection is also idle while the broker waits for the disk.
    assert!(eventually(|| server
        .client()
        .try_send("Large", 0, &vec![5; 3 * MIB])
        .is_some_and(|sent| sent.code == response::SUCCESS)));
    let mut reader = server.client();
    (0..4).for_each(|_| _ = reader.ask_pull(&Pull::at("Large", 0, 0)));
    let mut writer = server.client();
    writer.write(&json_frame(request::SEND_MESSAGE_V2, 1, 0, &[], &[0; 500])[..100]);
    for line in ["has not read its responses for 2000 ms", "has not completed a frame in 2000 ms"] {
        server.await_log(line);
    }
}

/// A master whose sends wait for a stopped slave.
fn stuck_master(name: &str, settings: &str) -> (Pair, Client) {
    let pair =
        Pair::start(name, "", &format!("brokerRole=SYNC_MASTER\ninSyncReplicas=2\nslaveTimeout=3600000\n{settings}"));
    let mut client = pair.master.client();
    assert!(eventually(|| client.send("Flood", 0, "", b"first").code == response::SUCCESS));
    pair.slave.signal("STOP");
    (pair, client)
}

/// Floods a stalled master with `count` messages of 256 KiB. The excess must get `SYSTEM_BUSY` naming `resource`, while
/// other requests on that connection still succeed.
fn flood(name: &str, settings: &str, count: usize, resource: &str) {
    let (pair, mut client) = stuck_master(name, settings);
    (0..count).for_each(|_| client.ask_send("Flood", 0, "", &vec![6; MIB / 4]));
    // Accepted sends get no response while the slave is stopped, so all responses before this one's are refusals.
    let marker = client.ask(request::GET_MAX_OFFSET, 0, &[("topic", "Flood"), ("queueId", "0")], b"");
    let refused: Vec<OwnedCommand> =
        std::iter::from_fn(|| client.receive().filter(|answer| answer.opaque != marker)).collect();
    assert!(!refused.is_empty() && refused.iter().all(|answer| is_busy(answer, resource)), "{:?}", refused.first());
    client.heartbeat("g", "Flood", ("TAG", "*"), "CONSUME_FROM_LAST_OFFSET");
    // Commit one-way, because the response to a commit would wait for the paused slave.
    GroupQueue { group: "g", topic: "Flood", queue: 0 }.commit_one_way(&mut client, 1);
    assert!(eventually(|| client.committed("g", "Flood", 0) == Some(1)));
    assert_eq!(client.pull(&Pull::at("Flood", 0, 0)).code, response::SUCCESS);
    pair.slave.signal("CONT");
    (refused.len()..count).for_each(|_| assert_eq!(client.receive().unwrap().code, response::SUCCESS));
    client.sent("Flood", 0, "", b"and it takes sends again");
    assert!(is_freed(&mut client, "sendBytes"));
}

#[test]
fn sends_beyond_the_memory_are_refused_while_other_requests_pass() {
    flood("limits-flood", SMALLEST, 32, "messages that wait for the disk or for slaves take");
}

#[test]
fn unwritten_index_items_count_as_sends_until_they_are_written() {
    let server = Server::start("limits-unwritten", SMALLEST);
    let (mut client, mut most) = (server.client(), 0);
    let keys = props(&[("KEYS", &Vec::from_iter((0..2000).map(|key| format!("k{key}"))).join(" "))]);
    for _ in 0..100 {
        assert!(eventually(|| client.send("T", 0, &keys, b"x").code == response::SUCCESS));
        most = most.max(memory(&mut client, "sendBytes"));
    }
    assert!(most > 192 << 10 && is_freed(&mut client, "sendBytes"), "{most}");
}

#[test]
fn a_connection_with_too_many_sends_still_gets_its_other_requests_through() {
    flood("limits-congested", "memoryLimitBytes=1073741824", 140, "too many messages of this connection");
}

#[test]
fn the_connection_that_holds_the_most_pulls_is_refused_first() {
    let server = Server::start("limits-held", SMALLEST);
    let (mut greedy, mut modest, mut admin) = (server.client(), server.client(), server.client());
    admin.create_topic("Quiet", 1);
    admin.pull(&Pull::at("Quiet", 0, 0).now());
    let tags = "a||".repeat(10_000) + "last";
    let pull = Pull { suspend_ms: 3_600_000, ..Pull::at("Quiet", 0, 0).of(&tags) };
    (0..30).for_each(|_| _ = greedy.ask_pull(&pull));
    assert!(is_busy(&greedy.receive().unwrap(), "held pulls and pops take"));
    let held = modest.ask_pull(&pull);
    assert!(stays(|| memory(&mut admin, "heldBytes") < 3 * MIB / 2));
    admin.sent("Quiet", 0, "TAGS\u{1}last\u{2}", b"x");
    assert_eq!(modest.pulled(held).code, response::SUCCESS);
    assert!(is_freed(&mut admin, "heldBytes"));
}

#[test]
fn connections_beyond_the_limit_are_closed() {
    let server = Server::start("limits-connections", "maxConnections=4");
    // The broker's connection to the NameServer in the same process counts toward the limit. So would that of
    // `await_registration`.
    server.await_log(" registered");
    let mut clients = [(); 4].map(|()| server.client());
    let served = clients.each_mut().map(|client| client.try_call(request::GET_BROKER_CONFIG, &[], b"").is_some());
    assert_eq!(served, [true, true, true, false]);
    server.await_log("maxConnections allows 4 connections");
}

#[test]
fn oversized_json_is_refused_by_name() {
    let server = Server::start("limits-json", "");
    let mut client = server.client();
    let long = format!("{{\"clientID\":\"c\",\"x\":[{}0]}}", "0,".repeat(500_000));
    let deep = format!("{{\"x\":{}{}}}", "[".repeat(100), "]".repeat(100));
    let id = format!("{{\"clientID\":\"{}\"}}", "c".repeat(1025));
    for (body, part) in [(long, "more than 500000 values"), (deep, "more than 100 levels"), (id, "length of clientID")]
    {
        let remark = client.call(request::HEART_BEAT, &[], body.as_bytes()).remark.unwrap();
        assert!(remark.contains(part), "{remark}");
    }
    client.ok(
        request::HEART_BEAT,
        &[],
        format!("{{\"clientID\":\"c\",\"x\":\"\\\"{}\"}}", "[,".repeat(600_000)).as_bytes(),
    );
    for frame in [json_frame, binary_frame] {
        for (fields, is_read) in [(10_000, true), (10_001, false)] {
            let mut client = server.client();
            client.raw(&frame(request::GET_BROKER_CONFIG, 1, 0, &vec![("k", "v"); fields], b""));
            assert_eq!(client.receive().is_some(), is_read);
        }
    }
    server.await_log("more than 10000 extFields");
}
