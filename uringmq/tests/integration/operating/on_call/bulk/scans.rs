//! Exports read every queue, and a search by key finds with the index what it finds without.
use super::relay::Fault;
use super::*;
use crate::common::tiering;
use crate::common::tool::run_admin;
use uringmq_kit::{Pull, batch_of, send_ext, send_field, with_fields};
use uringmq_proto::codes::{request, response};

/// Returns the number of matches and the number of messages that were read for them.
#[track_caller]
fn find(server: &Server, topic: &str, key: &str) -> (usize, u64) {
    let page = |flags: &str| admin(server.namesrv, &format!("find -t {topic} -k {key} -l 5000{flags}"));
    let scanned = page(" --no-index");
    let mut wanted = column(&scanned["messages"], "id");
    let indexed = page("");
    assert_eq!(column(&indexed["messages"], "id"), wanted);
    wanted.reverse();
    assert_eq!(column(&page(" --oldest-first")["messages"], "id"), wanted);
    (wanted.len(), indexed["scanned"].as_u64().unwrap())
}

#[test]
fn an_export_includes_the_queues_beyond_read_queue_nums() {
    let (server, mut client) = start("export-hidden", "");
    create(&server, &mut client, "Shrunk", 6);
    for queue in [0, 2, 5] {
        client.sent("Shrunk", queue, "", b"x");
    }
    client.create_topic("Shrunk", 1);
    let route = || server.namesrv_client().text(request::GET_ROUTEINFO_BY_TOPIC, &[("topic", "Shrunk")]);
    assert!(eventually(|| route().contains("\"readQueueNums\":1")));
    let lines = run(&server, "export -t Shrunk").succeeds();
    let queues = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()["queue"].clone());
    assert_eq!(Vec::from_iter(queues), [0, 2, 5]);
    let partial = run_admin(relay::start(&server, Fault::LikeApache).namesrv(), "export -t Shrunk");
    assert!(partial.stderr.contains("queue 5 of broker-a has messages, but is left out"), "{partial:?}");
}

#[test]
fn a_search_by_key_reads_only_its_matches_and_survives_a_time_without_the_index() {
    let (mut server, mut client) = start("find-key", "");
    tiering::send(&mut client, "T", 0..30);
    assert_eq!(["k3", "id7", "none"].map(|key| find(&server, "T", key)), [(3, 3), (1, 1), (0, 0)]);
    let newest = admin(server.namesrv, "find -t T -l 1");
    assert_eq!(find(&server, "T", column(&newest["messages"], "offsetId")[0]), (1, 1));
    let cursor = admin(server.namesrv, "find -t T -k k3 -l 1")["cursor"].clone();
    let rest = admin(server.namesrv, &format!("find -t T -k k3 --cursor {}", cursor.as_str().unwrap()));
    assert_eq!(column(&rest["messages"], "body"), ["13", "3"]);
    let later = admin(server.namesrv, &format!("find -t T -k k3 --from now --cursor {}", cursor.as_str().unwrap()));
    assert_eq!(column(&later["messages"], "body"), ["3", "13"], "a cursor replaces the start time");
    assert_eq!(admin(relay::start(&server, Fault::LikeApache).namesrv(), "find -t T -k k3")["scanned"], 30);
    let settings = server.settings.clone();
    for (is_on, numbers, expected) in [(false, 30..40, (4, 40)), (true, 40..50, (5, 5))] {
        server.settings = format!("{settings}\nmessageIndexEnable={is_on}");
        server.restart();
        await_route(&server, "T");
        tiering::send(&mut server.client(), "T", numbers);
        assert_eq!(find(&server, "T", "k3"), expected);
    }
}

#[test]
fn a_search_by_key_scans_what_the_index_does_not_list() {
    let (server, mut client) = start("find-unlisted", "");
    let keyed = props(&[("KEYS", "hot")]);
    let items = vec![(&b"x"[..], keyed.as_str()); 1030];
    assert_eq!(client.send_batch("T", 0, &items).code, response::SUCCESS);
    assert_eq!(find(&server, "T", "hot").0, 1030, "more than one response lists");
    let newest = admin(server.namesrv, "find -t T -l 1");
    assert_eq!(find(&server, "T", column(&newest["messages"], "offsetId")[0]), (1, 1), "it has no other id");

    client.create_batch_topic("Batches", "1");
    await_route(&server, "Batches");
    let whole = props(&[("UNIQ_KEY", "whole")]);
    let ext = with_fields(send_ext("Batches", "0", &whole, "0"), &[(send_field::BATCH, "true")]);
    client.ok(request::SEND_BATCH_MESSAGE, &ext, &batch_of(&items[..2]));
    assert_eq!(client.pull(&Pull::at("Batches", 0, 0)).messages.len(), 1);
    assert_eq!(find(&server, "Batches", "hot"), (2, 2));
}

#[test]
fn a_search_by_key_scans_the_messages_that_are_only_in_the_tier() {
    let (server, mut client) = tiering::start("find-key", "");
    create(&server, &mut client, "T", 1);
    tiering::send(&mut client, "T", 0..20);
    tiering::expire_log(&server);
    tiering::send(&mut client, "T", 20..40);
    assert_eq!(find(&server, "T", "k3"), (4, 22));
}
