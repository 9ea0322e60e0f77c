//! An import keeps each queue's order and can be resumed, whatever stops it.
use super::relay::Fault;
use super::*;
use crate::common::group::{ALL_ACK, Group, NAME_SERVER};
use crate::common::tool::run_admin;
use std::io::Write;
use std::path::Path;
use std::process::Stdio;
use uringmq_proto::body::bulk::push_copy;
use uringmq_proto::codes::{request, response};
use uringmq_proto::message::BatchItem;

const LINES: usize = 120;

/// Line `n + 1` has the body `n`, for the three queues of the topic `To` in turn.
fn lines() -> Vec<Value> {
    (0..LINES).map(|n| json!({"topic": "To", "queue": n % 3, "body": n.to_string(), "bornTimestamp": n})).collect()
}

fn text_of(lines: &[Value]) -> String {
    lines.iter().map(|line| line.to_string() + "\n").collect()
}

/// Writes the file, and returns the command that imports it.
fn write(dir: &Path, lines: &[Value]) -> String {
    std::fs::write(dir.join("in"), text_of(lines)).unwrap();
    format!("import {}", dir.join("in").display())
}

fn start_with_topic(name: &str, settings: &str) -> (Server, Client) {
    let (server, mut client) = start(name, settings);
    create(&server, &mut client, "To", 3);
    (server, client)
}

fn imported(client: &mut Client) -> [Vec<usize>; 3] {
    [0, 1, 2].map(|queue| numbers(client, "To", queue))
}

fn expected() -> [Vec<usize>; 3] {
    [0, 1, 2].map(|queue| (queue..LINES).step_by(3).collect())
}

/// The flags with which an interrupted import says that it can be resumed.
fn resume_flags(said: &str) -> &str {
    said.split_once("resume with ").and_then(|(_, rest)| rest.split_once(')')).expect(said).0
}

#[test]
fn tags_keys_and_ids_are_imported_as_consume_prints_them() {
    let (server, mut client) = start_with_topic("import-tags", "");
    let typed = json!({"topic": "T", "body": "1", "tags": "paid", "keys": "a b", "id": "m1", "bornTime": 77, "x": 1});
    admin(server.namesrv, &(write(&server.dir, &[typed]) + " --ignore-unknown"));
    let printed = serde_json::from_str(&run(&server, "consume -t T --json").succeeds()).unwrap();
    admin(server.namesrv, &(write(&server.dir, &[printed]) + " -t To"));
    for topic in ["T", "To"] {
        let copy = &client.stored_messages(topic, 0)[0];
        assert_eq!(["TAGS", "KEYS", "UNIQ_KEY"].map(|name| copy.prop(name)), ["paid", "a b", "m1"].map(Some));
        assert_eq!(copy.born_timestamp_ms, 77);
    }
}

#[test]
fn nothing_overtakes_a_refused_line_and_resuming_repeats_nothing() {
    let (server, mut client) = start_with_topic("import-refused", "");
    let mut bad = lines();
    // The broker refuses this property from a client.
    for n in [31, 61] {
        bad[n]["properties"] = json!({"INNER_NUM": "2"});
    }
    let said = refusal(&server, &write(&server.dir, &bad));
    assert!(said.contains("line 32: ") && said.contains("--from-line 32 --skip-lines 33-34,36-37,"), "{said}");
    assert_eq!(imported(&mut client)[1], expected()[1][..10]);
    bad[31]["properties"] = json!({});
    let said = refusal(&server, &format!("{} {}", write(&server.dir, &bad), resume_flags(&said)));
    admin(server.namesrv, &format!("{} {}", write(&server.dir, &lines()), resume_flags(&said)));
    assert_eq!(imported(&mut client), expected());
    let copies = client.stored_messages("To", 2);
    assert_eq!(Vec::from_iter(copies.iter().map(|copy| copy.born_timestamp_ms as usize)), expected()[2]);
    assert!(copies.iter().all(|copy| copy.prop("UNIQ_KEY").is_some()));
}

#[test]
fn an_import_adapts_to_the_size_limit_and_the_rate_limit() {
    let (server, mut client) = start_with_topic("import-limits", "maxMessageSize=1024\nsendRateByTopic=To:100");
    admin(server.namesrv, &write(&server.dir, &lines()));
    assert_eq!(imported(&mut client), expected());
}

#[test]
fn a_broker_that_reorders_requests_keeps_the_order_of_each_queue() {
    let (server, mut client) = start_with_topic("import-reordered", "");
    admin(relay::start(&server, Fault::LikeApache).namesrv(), &write(&server.dir, &lines()));
    assert_eq!(imported(&mut client), expected());
}

#[test]
fn an_import_resumes_after_a_lost_response() {
    let (server, mut client) = start_with_topic("import-broken", "");
    let import = write(&server.dir, &lines());
    let said = run_admin(relay::start(&server, Fault::LosesResponse).namesrv(), &import).stderr;
    assert!(said.contains("unconfirmed lines may have been stored"), "{said}");
    admin(server.namesrv, &format!("{import} {}", resume_flags(&said)));
    assert_eq!(imported(&mut client).map(without_repeats), expected());
}

#[test]
fn a_pipe_is_imported_as_it_arrives_and_resumed_after_a_failover() {
    let mut group = Group::synced("import-failover", 2, ALL_ACK);
    let mut client = group.client_with_topic("To", 3);
    let await_master = |group: &Group, index: usize| {
        let master = format!("\"0\":\"{}\"", group.brokers[index].addr);
        let ext = [("topic", "To"), ("acceptStandardJsonOnly", "true")];
        assert!(eventually(|| text(
            &group.servers[NAME_SERVER].client().call(request::GET_ROUTEINFO_BY_TOPIC, &ext, b"").body
        )
        .contains(&master)));
    };
    let master = group.master().0;
    await_master(&group, master);
    let mut first = admin_command(group.servers[NAME_SERVER].addr, "import -")
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut feed = |lines: &[Value]| first.stdin.as_mut().unwrap().write_all(text_of(lines).as_bytes());
    feed(&lines()[..60]).unwrap();
    assert!(eventually(|| client.bounds("To", 2).1 == 20));
    feed(&lines()[60..90]).unwrap();
    group.brokers[master].kill();
    // The import may have failed already.
    _ = feed(&lines()[90..]);
    let said = text(&first.wait_with_output().unwrap().stderr);
    await_master(&group, 1 - master);
    until("a send", || {
        group.client_of_master().try_send("Probe", 0, b"x").filter(|sent| sent.code == response::SUCCESS)
    });
    admin(
        group.servers[NAME_SERVER].addr,
        &format!("{} {}", write(&group.brokers[master].dir, &lines()), resume_flags(&said)),
    );
    assert_eq!(imported(&mut group.client_of_master()).map(without_repeats), expected());
}

#[test]
fn copies_that_would_leave_their_queue_are_refused_with_their_whole_request() {
    let (_server, mut client) = start("copies-refused", "enableLmq=true\nenableMultiDispatch=true");
    let mut send = |second: (&str, &str)| {
        let mut body = Vec::new();
        for properties in ["", props(&[second]).as_str()] {
            push_copy(&mut body, 1, 0, &BatchItem { flag: 0, body: b"1", properties });
        }
        let mut ext = vec![("producerGroup", "p"), ("topic", "T")];
        ext.extend(["defaultTopicQueueNums", "queueId", "sysFlag", "bornTimestamp", "flag"].map(|name| (name, "0")));
        client.call(request::SEND_COPIES, &ext, &body).code
    };
    for property in
        [("INNER_MULTI_DISPATCH", "%LMQ%a"), ("TIMER_DEL_UNIQKEY", "U+1"), ("DELAY", "1"), ("TRAN_MSG", "true")]
    {
        assert_eq!(send(property), response::MESSAGE_ILLEGAL, "{property:?}");
    }
    assert_eq!(send(("TAGS", "a")), response::SUCCESS);
    assert_eq!(client.bounds("T", 0).1, 2);
}

#[test]
fn a_terminated_import_says_where_to_resume() {
    let (server, mut client) = start_with_topic("import-terminated", "");
    let mut first =
        admin_command(server.namesrv, "import -").stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    first.stdin.as_mut().unwrap().write_all(text_of(&lines()[..60]).as_bytes()).unwrap();
    assert!(eventually(|| client.bounds("To", 2).1 == 20));
    let said = terminate(first);
    assert_eq!(resume_flags(&said), "--from-line 61");
    admin(server.namesrv, &(write(&server.dir, &lines()) + " --from-line 61"));
    assert_eq!(imported(&mut client), expected());
}
