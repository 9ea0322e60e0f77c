//! Each flag is obeyed or refused, and whatever a command leaves out is counted.
use super::dead_letters::{add_letters, retries};
use super::*;
use crate::common::halves::send_half;
use uringmq_kit::Pop;
use uringmq_proto::codes::request;

fn send_tagged(client: &mut Client) {
    for tag in ["paid", "new", "shipped", "new"] {
        client.sent("T", 0, &props(&[("TAGS", tag)]), tag.as_bytes());
    }
    client.await_end("T", 0, 4);
}

#[test]
fn a_list_of_tags_selects_each_and_the_passed_messages_are_counted() {
    let (server, mut client) = start("tag-lists", "");
    send_tagged(&mut client);
    let consumed = run(&server, "consume -t T -g g --tag paid,shipped");
    assert_eq!(consumed.succeeds(), "paid\nshipped\n");
    assert_has(&consumed.stderr, "has also passed 2 messages");
    assert_eq!(run(&server, "export -t T --tag paid,shipped").succeeds().lines().count(), 2);
    assert_eq!(column(&admin(server.namesrv, "find -t T --tag paid|shipped")["messages"], "body"), ["shipped", "paid"]);
    assert_eq!(run(&server, "printMsg -t T -s paid,shipped --json").succeeds().lines().count(), 2);
    let (_, found) = Http::of(&server).get("/api/search?topic=T&tag=paid,shipped");
    assert_eq!(found.matches("\"offsetId\"").count(), 2, "{found}");
    assert_has(&misuse(&server, "consume -t T -g h --tag ||"), "the list of tags is empty");
    assert_eq!(client.stored_offset("h", "T", 0), None);
}

#[test]
fn a_start_position_is_refused_for_a_group_that_has_offsets() {
    let (server, mut client) = start("from-with-offsets", "");
    send_tagged(&mut client);
    assert_eq!(run(&server, "consume -t T -g g --from 1h -c 3").succeeds(), "paid\nnew\nshipped\n");
    assert_has(&refusal(&server, "consume -t T -g g --from 1h"), "has offsets on topic T");
    assert_eq!(client.committed("g", "T", 0), Some(3));
    assert_eq!(run(&server, "consume -t T -g g --from-if-new 1h").succeeds(), "new\n");
}

#[test]
fn a_reset_that_may_only_move_back_skips_nothing() {
    let (server, mut client) = start("reset-not-forced", "");
    send_tagged(&mut client);
    run(&server, "consume -t T -g g -c 2").succeeds();
    assert_has(&refusal(&server, "resetOffsetByTime -g g -t T -s now -f false"), "nothing was moved");
    assert_eq!(client.committed("g", "T", 0), Some(2));
    admin(server.namesrv, "resetOffsetByTime -g g -t T -s 0 -f false");
    assert_eq!(client.committed("g", "T", 0), Some(0));
}

#[test]
fn consume_names_the_queues_that_it_does_not_read() {
    let (server, mut client) = start("hidden-queues", "");
    client.create_topic("T", 2);
    client.sent("T", 1, "", b"hidden");
    client.create_topic("T", 1);
    assert!(eventually(|| notes(&server, "consume -t T").contains("has queues beyond readQueueNums")));
}

#[test]
fn a_letter_that_the_groups_filter_would_drop_stays_pending() {
    let (server, mut client) = start("redrive-filter", "");
    add_letters(&server, &mut client, 0..4);
    // As the gateway's heartbeat, this one has no subscription to the retry topic.
    let subscription = json!({"topic": "T", "subString": "odd", "tagsSet": ["odd"], "expressionType": "TAG"});
    let consumer = json!({"groupName": "g", "consumeType": "CONSUME_ACTIVELY", "messageModel": "CLUSTERING",
        "consumeFromWhere": "CONSUME_FROM_FIRST_OFFSET", "subscriptionDataSet": [subscription]});
    client.ok(request::HEART_BEAT, &[], json!({"clientID": "c", "consumerDataSet": [consumer]}).to_string().as_bytes());
    assert_has(&refusal(&server, "dlq redrive -g g"), "no longer subscribes to its tag");
    assert_eq!(retries(&mut client), [1, 3]);
    assert_eq!(column(&admin(server.namesrv, "dlq list -g g --pending")["messages"], "id"), ["m2", "m0"]);

    client.heartbeat("g", "T", ("TAG", "odd"), "CONSUME_FROM_FIRST_OFFSET");
    assert_eq!(admin(server.namesrv, "dlq redrive -g g")["redriven"], 2, "a group that pulls takes all its retries");
}

#[test]
fn a_redriven_letter_arrives_though_the_group_returns_with_another_tag() {
    let (server, mut client) = start("redrive-absent", "");
    add_letters(&server, &mut client, 0..0);
    client.sent("%DLQ%g", 0, &props(&[("RETRY_TOPIC", "T"), ("TAGS", "paid"), ("1ST_POP_TIME", "1")]), b"letter");
    client.await_end("%DLQ%g", 0, 1);
    assert_eq!(admin(server.namesrv, "dlq redrive -g g")["redriven"], 1);
    let retrying = || admin(server.namesrv, "lag -g g")["failures"]["retrying"].clone();
    assert!(eventually(|| retrying() == 1), "the copy waits for the group, which has no offset for it");
    let popped = client.pop_all(&Pop { expression: "shipped", ..Pop::of("T", "g") }, 1);
    assert_eq!(popped[0].body(), "letter");
    client.acked("g", &popped[0]);
    assert!(eventually(|| retrying() == 0));
}

#[test]
fn an_export_counts_the_waiting_messages_that_it_leaves_out() {
    let (server, mut client) = start("export-notes", "messageDelayLevel=1h\ntransactionTimeOut=3600000");
    for delay in [("TIMER_DELAY_SEC", "600"), ("DELAY", "1")] {
        client.sent("T", 0, &props(&[delay]), b"later");
    }
    send_half(&mut client, "T", 0, "p", "open", &[]);
    assert!(eventually(|| notes(&server, "export -t T").contains("still wait were left out: 2")));
    let said = notes(&server, "export -t T --waiting");
    assert!(said.contains("not committed were left out: 1") && !said.contains("still wait"), "{said}");
    assert_has(&Http::of(&server).get("/api/export?topic=T").1, "still wait were left out: 2");
}

#[test]
fn an_import_into_a_missing_topic_warns_and_its_dry_run_fails() {
    let (server, mut client) = start("import-missing", "");
    std::fs::write(server.dir.join("in"), "{\"body\":\"a\"}\n").unwrap();
    assert_has(&refusal(&server, "import in -t Ordres --dry-run"), "topic Ordres does not exist");
    assert!(!client.has_topic("Ordres"));
    assert_has(&notes(&server, "import in -t Ordres"), "topic Ordres did not exist");
    client.create_topic_with("State", "1", "+cleanup.policy=COMPACTION");
    await_route(&server, "State");
    assert_has(&refusal(&server, "import in -t State --dry-run"), "each message needs a key");
    assert_has(&refusal(&server, "import in -t SCHEDULE_TOPIC_XXXX --dry-run"), "takes no sends");
}

#[test]
fn a_query_that_reaches_the_brokers_limit_says_so() {
    let (server, mut client) = start("query-limit", "");
    client.send_many("T", 0, &props(&[("KEYS", "many")]), 100);
    client.sent("T", 0, &props(&[("KEYS", "one")]), b"one");
    assert!(eventually(|| client.query("T", "one", &[]).1.len() == 1));
    assert_has(&notes(&server, "queryMsgByKey -t T -k many -m 200"), "only its newest 64 matches");
    assert_eq!(notes(&server, "queryMsgByKey -t T -k one -m 200"), "");
}

#[test]
fn flags_that_exclude_each_other_are_refused_or_named() {
    let (server, mut client) = start("exclusive-flags", "");
    let id = admin(server.namesrv, "produce -t T only")["id"].as_str().unwrap().to_owned();
    assert!(eventually(|| run(&server, &format!("queryMsgById -t T -i {id}")).is_success()));
    assert_has(&misuse(&server, &format!("queryMsgById -t T -i {id} -s true -g g -d c")), "give only one");
    assert_has(&refusal(&server, &format!("queryMsgById -t T -i {id},typo -s true")), "typo");
    assert_eq!(client.bounds("T", 0), (0, 1), "nothing is resent unless all ids are found");
    assert_has(&refusal(&server, "consumerProgress -c Nowhere"), "Nowhere");
    for (line, note) in [
        ("consumerProgress -s true", "-s has no effect"),
        ("consumeMessage -t T -b broker-a -i 0 -o 0 -s 1h", "-s has no effect"),
        ("consume -t T --from 2999-01-01", "lies in the future"),
        ("find -t T --view hex --json", "--view has no effect"),
        ("printMsg -t T -b 1h -e 2h", "nothing can match"),
    ] {
        assert_has(&notes(&server, line), note);
    }
    assert_has(&Http::of(&server).get("/api/redrive-preview?group=g&target=Topic").1, "group or topic");
}
