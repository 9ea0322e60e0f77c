//! Tests offset resets, updates of topics and groups, and the connection profiles of `uringmq admin`.
use super::*;
use crate::common::tool;
use crate::common::tool::run_admin;
use uringmq_kit::now_ms;
use uringmq_proto::codes::{request, response};

#[test]
fn a_reset_takes_any_form_of_time_and_shows_before_and_after() {
    let (server, mut client) = start("reset", "");
    client.send_many("T", 0, "", 10);
    run(&server, "consume -t T -g g -c 4").succeeds();
    let reset = |flags: &str| admin(server.namesrv, &format!("resetOffsetByTime -g g -t T -s {flags}"))[0].clone();
    let next_second = (now_ms() / 1000 + 1).to_string();
    for (time, offset) in
        [("20260101000000", 0), ("1h", 0), ("2026-01-01T00:00:00+08:00", 0), (&next_second, 10), ("now", 10)]
    {
        let row = reset(&format!("{time} --dry-run"));
        assert_eq!([&row["before"], &row["offset"]], [4, offset], "{time}");
    }
    assert_eq!(admin(server.namesrv, "skipAccumulatedMessage -g g -t T --dry-run")[0]["skipped"], 6);
    assert!(run(&server, "resetOffsetByTime -g g -t T -s 2200-01-01 --dry-run").stderr.contains("in the future"));
    assert_eq!(client.committed("g", "T", 0), Some(4));
    assert_eq!(
        reset("2d"),
        json!({"broker": "broker-a", "queue": 0, "before": 4, "offset": 0, "repeated": 4, "skipped": 0})
    );
    assert_eq!(run(&server, "consume -t T -g g").succeeds().lines().count(), 10);
}

#[test]
fn an_update_keeps_the_other_settings_and_a_replacement_lists_what_it_reset() {
    let (server, mut client) = start("merge", "");
    let warnings = |line: &str| run_admin(server.namesrv, line).stderr;
    let group = || admin(server.namesrv, "getConsumerConfig -g g")[0]["config"].clone();
    assert_eq!(warnings("updateSubGroup -g g -s false -o true -r 3 --attributes +priority.factor=5"), "");
    let mut expected = group();
    assert!(column(&admin(server.namesrv, "lag -g g")["findings"], "remedy")[0].contains("updateSubGroup -s true"));
    expected["consumeEnable"] = true.into();
    assert_eq!((warnings("updateSubGroup -g g -s true"), group()), (String::new(), expected));
    assert!(
        warnings("updateSubGroup -g g --replace -s true")
            .contains("reset consumeMessageOrderly from true to false, retryMaxTimes from 3 to 16\n")
    );

    let mut topic = || client.json(request::GET_TOPIC_CONFIG, &[("topic", "Wide")]);
    assert_eq!(
        warnings("updateTopic -t Wide -r 16 -w 16 -u true")
            + &warnings("updateTopic -t Wide -s true -a +reserve.time=0"),
        ""
    );
    let merged = topic();
    assert_eq!([&merged["readQueueNums"], &merged["writeQueueNums"], &merged["topicSysFlag"]], [16, 16, 3]);
    assert!(
        warnings("updateTopic -t Wide --replace -w 16")
            .contains("reset readQueueNums from 16 to 8, topicSysFlag from 3 to 0\n")
    );
    assert_eq!((&topic()["readQueueNums"], &topic()["attributes"]), (&json!(8), &json!({"reserve.time": "0"})));
}

#[test]
fn a_profile_saves_the_connection_and_help_has_sections() {
    let (server, _) = start("profiles", "");
    let run = |line: &str| tool::command(&format!("admin {line}")).env("XDG_CONFIG_HOME", &server.dir).run().said();
    for name in ["prod", "default"] {
        drop(run(&format!("profile save {name} -n {}", server.namesrv)));
    }
    assert!(["clusterList --profile prod", "clusterList"].map(run).iter().all(|said| said.contains("broker-a")));
    assert!(
        !run("profile delete prod").contains("prod")
            && run("lag --profile prod").contains("profile prod does not exist")
    );
    let saved: serde_json::Value = serde_json::from_str(&run("profile save secured --tls-ca ca.pem --json")).unwrap();
    assert!(saved["secured"]["tls"] == true && saved["default"]["tls"] == false, "{saved}");
    let help = run("--help");
    assert!(
        help.contains("\nTopics:\n  topicList ") && help.contains("\n  secure ") && help.contains("--profile"),
        "{help}"
    );
}

#[test]
fn saving_a_profile_changes_only_what_is_given() {
    let dir = crate::common::test_dir("profiles-again");
    let save = |flags: &str| {
        let printed = tool::command(&format!("admin profile save p {flags} --json")).env("XDG_CONFIG_HOME", &dir).run();
        serde_json::from_str::<serde_json::Value>(&printed.said()).unwrap()["p"].clone()
    };
    let mut expected = save("-n a --tls-ca /ca.pem --tls-hosts a,b --credentials /tools.yml");
    assert_eq!([&expected["tlsHosts"], &expected["credentials"]], ["a,b", "/tools.yml"]);
    expected["namesrvAddr"] = "b".into();
    assert_eq!(save("-n b"), expected);
    expected["tlsCa"] = "/new.pem".into();
    assert_eq!(save("--tls-ca /new.pem"), expected);
    let replaced = save("-n c --replace");
    assert!(replaced["tls"] == false && replaced["credentials"].is_null(), "{replaced}");
}

#[test]
fn a_topics_settings_are_shown_with_its_attributes() {
    let (server, _client) = start("topic-config", "");
    admin(server.namesrv, "updateTopic -t Kept -r 3 -w 3 -a +reserve.time=8760");
    await_route(&server, "Kept");
    let config = &admin(server.namesrv, "getTopicConfig -t Kept")[0]["config"];
    assert_eq!((&config["readQueueNums"], &config["attributes"]["reserve.time"]), (&json!(3), &json!("8760")));
    assert!(refusal(&server, "getTopicConfig -t Unknown").contains("Unknown"));
}

#[test]
fn a_clone_replaces_a_pending_reset_and_a_merge_reports_a_new_group() {
    let (server, mut client) = start("clone-reset", "");
    client.send_many("T", 0, "", 10);
    for group in ["saved", "g"] {
        let said = run_admin(server.namesrv, &format!("updateSubGroup -g {group} --merge")).stderr;
        assert!(said.contains(&format!("group {group} did not exist, and was created")), "{said}");
        assert_eq!(client.commit(group, "T", 0, 3).code, response::SUCCESS);
    }
    admin(server.namesrv, "skipAccumulatedMessage -g g -t T");
    assert_eq!(client.committed("g", "T", 0), Some(10));
    admin(server.namesrv, "cloneGroupOffset -s saved -d g -t T");
    assert_eq!(client.pop(&uringmq_kit::Pop::of("T", "g")).messages.len(), 7);
}
