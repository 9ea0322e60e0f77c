//! Where a redrive sends each letter, and that it sends it once.
//!
//! A *redrive* sends a group's dead letters, or *letters*, to it again. A letter is *pending* until a redrive has
//! marked it as sent. `add_letters` gives the group `g` numbered letters, and `retries` lists the numbers in its retry
//! topic.
use super::super::dead_letters::{add_letters, retries};
use super::relay::Fault;
use super::*;
use crate::common::tool::run_admin;
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use uringmq_proto::codes::request;

#[test]
fn a_second_redrive_waits_for_the_first_and_no_letter_is_sent_twice() {
    let (server, mut client) = start("two-redrives", "");
    add_letters(&server, &mut client, 0..300);
    // This connection acts as a redrive that has sent the first ten letters by the time it ends.
    let mut first = server.client();
    let ext = [("group", "g"), ("queueId", "0"), ("claim", "true")];
    assert_eq!(first.ok(request::MARK_REDRIVEN, &ext, b"{}").get("claim"), Some("granted"));
    let mut waiting = [(); 2].map(|()| {
        let mut redrive = admin_command(server.namesrv, "dlq redrive -g g --rate 500");
        redrive.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap()
    });
    for redrive in &mut waiting {
        let said = BufReader::new(redrive.stderr.as_mut().unwrap()).lines().next().unwrap().unwrap();
        assert!(said.starts_with("another redrive of group g is running, from 127.0.0.1:"), "{said}");
    }
    assert_eq!(admin(server.namesrv, "dlq redrive -g g --dry-run")["redriven"], 300);
    assert_eq!(first.ok(request::MARK_REDRIVEN, &ext, br#"{"ranges":[[0,10]]}"#).get("claim"), Some("renewed"));
    drop(first);
    for mut redrive in waiting {
        assert!(redrive.wait().unwrap().success());
    }
    assert_eq!(retries(&mut client), Vec::from_iter(10..300));
}

#[test]
fn a_lost_response_repeats_one_batch_in_order() {
    let (server, mut client) = start("redrive-broken", "");
    add_letters(&server, &mut client, 0..250);
    let broken = run_admin(relay::start(&server, Fault::LosesResponse).namesrv(), "dlq redrive -g g");
    assert!(broken.stderr.contains("redriven so far"), "{broken:?}");
    admin(server.namesrv, "dlq redrive -g g");
    let all = retries(&mut client);
    // The batch whose response was lost is sent twice, and has at most 100 letters.
    assert!((251..=350).contains(&all.len()), "{}", all.len());
    assert_eq!(without_repeats(all), Vec::from_iter(0..250));
}

#[test]
fn a_refused_letter_stays_pending_and_the_others_keep_their_order() {
    let (server, mut client) = start("redrive-refused", "");
    add_letters(&server, &mut client, 0..20);
    client.sent("%DLQ%g", 0, &props(&[("RETRY_TOPIC", "T"), ("UNIQ_KEY", "bad")]), &vec![b'x'; 200_000]);
    add_letters(&server, &mut client, 20..40);
    client.ok(uringmq_proto::codes::request::UPDATE_BROKER_CONFIG, &[], b"maxMessageSize=100000");
    assert!(refusal(&server, "dlq redrive -g g").contains("1 dead letters could not be sent"));
    assert_eq!(retries(&mut client), Vec::from_iter(0..40));
    assert_eq!(column(&admin(server.namesrv, "dlq list -g g --pending")["messages"], "id"), ["bad"]);
}

#[test]
fn to_topic_returns_each_letter_to_the_queue_of_its_original() {
    let (server, mut client) = start("redrive-to-topic", "");
    create(&server, &mut client, "Wide", 4);
    client.create_group("g");
    for n in 0..12 {
        let sent = client.sent("Wide", n % 4, "", n.to_string().as_bytes());
        let offset = client.pull_all("Wide", n % 4, sent.queue_offset, 1)[0].phy_offset.to_string();
        client.ok(request::CONSUMER_SEND_MSG_BACK, &[("group", "g"), ("offset", &offset), ("delayLevel", "-1")], b"");
    }
    await_route(&server, "%DLQ%g");
    assert!(eventually(|| client.bounds("%DLQ%g", 0).1 == 12));
    admin(server.namesrv, "dlq redrive -g g --to-topic");
    admin(relay::start(&server, Fault::LikeApache).namesrv(), "dlq redrive -g g --to-topic --again");
    for queue in 0..4 {
        assert_eq!(numbers(&mut client, "Wide", queue as i32), [queue, queue + 4, queue + 8].repeat(3));
    }

    // These have no original, as after its expiry.
    let key = ["a", "b", "c", "d"].into_iter().find(|key| uringmq_proto::sharding::queue_of(key, 4) != 0).unwrap();
    client.sent("%DLQ%g", 0, &props(&[("RETRY_TOPIC", "Wide"), ("__SHARDINGKEY", key)]), b"20");
    client.sent("%DLQ%g", 0, &props(&[("RETRY_TOPIC", "Wide")]), b"21");
    let said = run(&server, "dlq redrive -g g --to-topic").stderr;
    assert!(said.contains("not found in topic Wide go to queue 0 of broker-a"), "{said}");
    assert_eq!(numbers(&mut client, "Wide", uringmq_proto::sharding::queue_of(key, 4) as i32)[9..], [20]);
    assert_eq!(numbers(&mut client, "Wide", 0)[9..], [21]);
}

#[test]
fn a_terminated_redrive_marks_what_it_has_sent() {
    let (server, mut client) = start("redrive-terminated", "");
    add_letters(&server, &mut client, 0..500);
    let mut slow = admin_command(server.namesrv, "dlq redrive -g g --rate 5");
    let first = slow.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    assert!(eventually(|| client.bounds("%RETRY%g", 0).1 > 0));
    assert!(terminate(first).contains("run the command again"));
    admin(server.namesrv, "dlq redrive -g g");
    assert_eq!(retries(&mut client), Vec::from_iter(0..500));
}
