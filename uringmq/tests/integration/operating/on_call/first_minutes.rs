//! What a newcomer types works, and a healthy server raises no alarm.
use super::*;
use crate::common::tool;
use uringmq_kit::Pop;

#[test]
fn a_group_that_has_left_holds_nothing_and_has_no_dead_letters() {
    let (server, mut client) = start("left-group", "");
    client.send_many("T", 0, "", 2);
    client.await_end("T", 0, 2);
    run(&server, "consume -t T -g g -c 1").succeeds();
    let row = &admin(server.namesrv, "lag")[0];
    assert_eq!((&row["lag"], &row["inFlight"]), (&json!(1), &json!(0)));
    assert_eq!(admin(server.namesrv, "dlq list -g g")["messages"], json!([]));
    assert_eq!(admin(server.namesrv, "dlq redrive -g g")["redriven"], 0);
}

#[test]
fn the_users_topics_can_be_listed_alone() {
    let (server, mut client) = start("own-topics", "");
    create(&server, &mut client, "%DLQ%g", 1);
    assert_eq!(admin(server.namesrv, "topicList --no-system"), json!(["T"]));
    assert_eq!(column(&admin(server.namesrv, "topicList -c --no-system"), "topic"), ["T"]);
    assert!(admin(server.namesrv, "topicList").as_array().unwrap().contains(&json!("TBW102")));
}

#[test]
fn an_attribute_needs_no_sign_and_an_error_lists_the_keys() {
    let (server, _) = start("attribute-forms", "");
    admin(server.namesrv, "updateTopic -t T --merge -a dedup.window=10m");
    assert_has(&admin(server.namesrv, "getTopicConfig -t T").to_string(), r#""dedup.window":"600""#);
    admin(server.namesrv, "updateSubGroup -g g --attributes consume.rate=5");
    assert_has(&admin(server.namesrv, "getConsumerConfig -g g").to_string(), r#""consume.rate":"5""#);
    for typed in ["window=10m", "dedup.window"] {
        assert_has(&refusal(&server, &format!("updateTopic -t T --merge -a {typed}")), "dedup.window=SECONDS|DURATION");
    }
}

#[test]
fn a_command_line_is_read_as_it_was_meant() {
    let (server, mut client) = start("as-meant", "");
    client.sent("T", 0, "", b"only");
    client.await_end("T", 0, 1);
    assert_eq!(tool::run(&format!("consume -t T -n {}", server.namesrv)).succeeds(), "only\n");
    run(&server, "updatetopic -t Lower").succeeds();
    assert!(client.has_topic("Lower"));
    let exported = run(&server, "export -t T -o - --from 2020-01-03T09:00+08:00").succeeds();
    assert!(exported.contains("only") && !server.dir.join("-").exists());
    tool::run("doctr").fails_with("unrecognized subcommand");
}

#[test]
fn a_topics_page_has_one_row_for_a_group_with_retries() {
    let (server, mut client) = start("pop-rows", "");
    client.create_group("g");
    client.sent("T", 0, "", b"twice");
    let first = client.pop_all(&Pop::of("T", "g"), 1);
    client.change_invisible("g", &first[0], 100);
    assert_eq!(client.pop_all(&Pop::of("T", "g"), 1)[0].message.reconsume_times, 1);
    let page: Value = serde_json::from_str(&Http::of(&server).get("/api/topic?name=T").1).unwrap();
    assert_eq!(column(&page["result"]["groups"], "group"), ["g"]);
}
