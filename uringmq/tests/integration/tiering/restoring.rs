//! `uringmq store restore` brings a broker back after its store is lost.
use super::*;
use crate::common::files::tar;
use crate::common::halves::{COMMIT, end, join, next_check, send_half};
use crate::common::state::bodies;
use uringmq_kit::{Pop, eventually, now_ms, send_ext, stays};
use uringmq_proto::codes::{request, response};

fn send_timer(client: &mut Client, topic: &str, key: &str, due_ms: i64) -> String {
    let text = props(&[("UNIQ_KEY", key), ("TIMER_DELIVER_MS", &due_ms.to_string())]);
    client
        .ok(request::SEND_MESSAGE_V2, &send_ext(topic, "0", &text, "0"), key.as_bytes())
        .get("recallHandle")
        .unwrap()
        .to_owned()
}

#[test]
fn messages_topics_groups_and_offsets_come_back_twice() {
    let (mut server, mut client) = start("restore", "");
    client.create_topic_with("T", "3", "+reserve.time=8760");
    client.create_topic_with("Local", "1", "+reserve.time=0");
    client.ok(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], br#"{"groupName":"g","retryMaxTimes":3}"#);
    let mut sent = send(&mut client, "T", 0..100);
    expire_log(&server);
    send(&mut client, "Local", 0..5);
    for round in 1..=2 {
        sent.extend(send(&mut client, "T", round * 100..round * 100 + 100));
        client.commit("g", "T", 0, round * 40);
        await_snapshot(&mut client);
        assert!(lose_and_restore(&mut server).contains("messages: "));
        client = server.client();
        assert_replays(&mut client, &sent);
        assert_eq!((client.stored_offset("g", "T", 0), client.bounds("Local", 0)), (Some(round * 40), (5, 5)));
        assert!(client.text(request::GET_TOPIC_CONFIG, &[("topic", "T")]).contains(r#""reserve.time":"8760""#));
        assert!(client.text(request::GET_SUBSCRIPTIONGROUP_CONFIG, &[("group", "g")]).contains(r#""retryMaxTimes":3"#));
        assert!(client.log_range().start >= (round as u64) << 40);
        assert_eq!(client.query("T", "id7", &[]).1.len(), 1);
    }
    assert!(server.stop().success());
    tool::command("store check -c").arg(server.conf_path()).arg(server.store()).run().succeeds();
}

#[test]
fn waiting_messages_are_delivered_once_and_finished_ones_not_again() {
    let (mut server, clock, mut client) =
        start_with_clock("restore-waiting", "transactionTimeOut=1800000\ntransactionCheckInterval=100");
    for topic in ["T", "Gone", "Done"] {
        client.create_topic(topic, 1);
    }
    let due_ms = now_ms() + 3_600_000;
    send_timer(&mut client, "T", "carried", due_ms);
    expire_log(&server);
    send_timer(&mut client, "T", "timer", due_ms + 1);
    let recalled = send_timer(&mut client, "T", "recalled", due_ms + 2);
    client.ok(request::RECALL_MESSAGE, &[("producerGroup", "p"), ("topic", "T"), ("recallHandle", &recalled)], b"");
    client.sent("T", 0, &props(&[("DELAY", "2")]), b"delayed");
    send_half(&mut client, "T", 0, "p", "open", &[]);
    // The next three messages must not be delivered, because their topic is deleted and recreated.
    send_timer(&mut client, "Gone", "orphan", due_ms);
    client.sent("Gone", 0, &props(&[("DELAY", "2")]), b"orphan");
    send_half(&mut client, "Gone", 0, "p", "orphan", &[]);
    client.delete_topic("Gone");
    client.create_topic("Gone", 1);
    let committed = send_half(&mut client, "Done", 0, "p", "committed", &[]);
    end(&mut client, "p", &committed, COMMIT);
    client.sent("Done", 0, &props(&[("UNIQ_KEY", "early"), ("TIMER_DELAY_MS", "100")]), b"early");
    client.sent("Done", 0, &props(&[("DELAY", "1")]), b"soon");
    client.pull_all("Done", 0, 0, 3);
    wait_for("the op message", || client.bounds("RMQ_SYS_TRANS_OP_HALF_TOPIC", 0).1 > 0);
    until("a snapshot with the progress of timers and delays", || {
        await_snapshot(&mut client);
        let copy = server.dir.join("copy");
        let _ = std::fs::remove_dir_all(&copy); // from the last attempt
        // The copy fails if the broker deletes an object meanwhile.
        let copied = std::process::Command::new("cp").arg("-r").args([server.dir.join("tier"), copy.clone()]).status();
        copied.unwrap().success().then_some(())?;
        let mut trial = restore_command(&server, &copy.join("store"));
        trial.arg("--force").env("URINGMQ_TIERED_STORE_URL", format!("file://{}", copy.display()));
        trial.run().stdout.contains("5 timers, 2 delayed").then_some(())
    });
    lose_and_restore(&mut server);
    let (mut client, mut producer) = (server.client(), server.client());
    join(&mut producer, "p");
    clock.elapse(3700).unwrap();
    let (half, message) = next_check(&mut producer);
    assert_eq!(message.prop("REAL_TOPIC"), Some("T"));
    end(&mut producer, "p", &half, COMMIT);
    client.pull_all("T", 0, 0, 4);
    assert!(stays(|| [("T", 4), ("Gone", 0), ("Done", 3)]
        .iter()
        .all(|(topic, count)| client.bounds(topic, 0).1 == *count)));
    let mut delivered = bodies(&mut client, "T");
    delivered.sort();
    assert_eq!(delivered, ["carried", "delayed", "open", "timer"]);
}

#[test]
fn popped_messages_that_were_not_acknowledged_return() {
    let (mut server, clock, mut client) = start_with_clock("restore-pops", "");
    send(&mut client, "T", 0..6);
    // The checkpoint of the first pop is in the revive topic, and that of the second is a timer.
    for invisible_ms in [100_000, 1_000_000] {
        let popped = client.pop_all(&Pop { count: 3, invisible_ms, ..Pop::of("T", "g") }, 3);
        popped[1..].iter().for_each(|one| client.acked("g", one));
    }
    await_snapshot(&mut client);
    lose_and_restore(&mut server);
    clock.elapse(1100).unwrap();
    let mut client = server.client();
    let mut again = Vec::new();
    wait_for("both return", || {
        again.extend(client.pop(&Pop::of("T", "g")).messages.iter().map(|one| one.body()));
        again.len() >= 2
    });
    again.sort();
    assert_eq!(again, ["0", "3"]);
    assert!(stays(|| client.pop(&Pop::of("T", "g")).messages.is_empty()));
}

#[test]
fn a_compaction_topic_comes_back_compacted_although_the_master_lost_its_file() {
    let (mut server, mut client) = start("restore-compacted", "");
    client.create_topic_with("C", "1", "+cleanup.policy=COMPACTION");
    send(&mut client, "C", 0..30);
    expire_log(&server);
    assert!(eventually(|| client.pull(&uringmq_kit::Pull::at("C", 0, 0)).messages.len() == 10));
    send(&mut client, "C", 30..32);
    await_snapshot(&mut client);
    let file = server.store().join(format!("compacted/C/0/{:020}-{:020}", 0, 30));
    std::fs::File::options().write(true).open(&file).unwrap().set_len(100).unwrap();
    await_snapshot(&mut client);
    std::fs::remove_file(&file).unwrap();
    await_snapshot(&mut client);
    lose_and_restore(&mut server);
    // A broker without replicas repairs the file from the tier.
    server.kill();
    std::fs::remove_file(&file).unwrap();
    let mut client = server.resume();
    wait_for("the repair", || client.call(request::PULL_MESSAGE, &pull_header("C"), b"").code == response::SUCCESS);
    let offsets = Vec::from_iter(client.pull_all("C", 0, 0, 12).iter().map(|message| message.queue_offset));
    assert_eq!((offsets, send(&mut client, "C", 32..33)[0].queue_offset), (Vec::from_iter(20..32), 32));
}

#[test]
fn an_unsafe_restore_is_refused_and_a_master_with_an_empty_store_advises_a_restore() {
    let (mut server, mut client) = start("restore-refusals", "");
    let sent = send(&mut client, "T", 0..5);
    await_snapshot(&mut client);
    let refusal = |server: &Server, store: &Path| {
        let ran = restore_command(server, store).run();
        assert_eq!(ran.code, Some(2));
        ran.stderr
    };
    assert!(refusal(&server, &server.store()).contains("is not empty"));
    assert!(refusal(&server, &server.dir.join("other")).contains("--force"));
    assert!(!server.dir.join("other/restoring").exists());
    assert!(refusal(&server, &server.dir.join("other")).contains("--force"), "the directory is empty again");
    server.kill();
    std::fs::remove_dir_all(server.store()).unwrap();
    assert!(server.refusal().contains("uringmq store restore"));
    // An interrupted restore leaves this marker.
    std::fs::write(server.store().join("restoring"), "").unwrap();
    assert!(server.refusal().contains("has not finished"));
    std::fs::remove_dir_all(server.store()).unwrap();
    // The kill may have left a replaced or uncommitted snapshot beside the current one.
    let snapshots = server.dir.join("tier/DefaultCluster/broker-a/snapshot");
    let aside = server.dir.join("aside");
    std::fs::rename(&snapshots, &aside).unwrap();
    assert!(refusal(&server, &server.store()).contains("is missing"));
    std::fs::rename(&aside, &snapshots).unwrap();
    try_restore(&server, &[]).succeeds();
    server.start_stopped();
    assert_replays(&mut server.client(), &sent);
}

/// If `TIER_FIXTURE_OUTPUT` is set, the test first writes a new fixture from this build to that file.
#[test]
fn tier_format_1_is_restored_and_read() {
    const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/tier-format-1.tar.gz");
    if let Ok(output) = std::env::var("TIER_FIXTURE_OUTPUT") {
        let (server, clock, mut client) = start_with_clock("fixture-writer", "tieredStoreGroupCommitTimeout=1000");
        client.create_topic_with("T", "1", "+reserve.time=4000000");
        client.create_topic_with("Filler", "1", "+reserve.time=0");
        client.create_topic_with("C", "1", "+cleanup.policy=COMPACTION");
        let _ = (send(&mut client, "T", 0..30), send(&mut client, "C", 0..10));
        expire_log(&server);
        clock.elapse(5 * 3600).unwrap();
        assert!(eventually(|| !objects(&server, "summary").is_empty()));
        send(&mut client, "T", 30..40);
        client.create_group("g");
        client.commit("g", "T", 0, 12);
        client.sent("Later", 0, &props(&[("DELAY", "2")]), b"delayed");
        await_snapshot(&mut client);
        tar(&server.dir, "-czf", output.as_ref(), &["--owner=0", "--group=0", "tier"]);
    }
    let (mut server, clock, _) = start_with_clock("fixture", "");
    server.kill();
    std::fs::remove_dir_all(server.dir.join("tier")).unwrap();
    tar(&server.dir, "-xzf", FIXTURE.as_ref(), &[]);
    clock.elapse(7 * 3600).unwrap();
    std::fs::remove_dir_all(server.store()).unwrap();
    // Another test's server may listen at the address of the fixture's master.
    try_restore(&server, &["--force"]).succeeds();
    let mut client = server.resume();
    let replayed = client.pull_all("T", 0, 0, 40);
    assert!(replayed.iter().enumerate().all(|(number, message)| message.body == number.to_string().as_bytes()));
    assert_eq!((client.query("T", "k1", &[]).1.len(), client.stored_offset("g", "T", 0)), (4, Some(12)));
    assert_eq!(
        (client.pull_all("C", 0, 0, 10).len(), &*client.pull_all("Later", 0, 0, 1)[0].body),
        (10, &b"delayed"[..])
    );
}
