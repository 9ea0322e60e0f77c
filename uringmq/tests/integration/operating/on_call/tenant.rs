//! A user with rights on one topic and one group sees their lag and messages, and nothing else.
use super::*;
use crate::common::http::log_in;
use crate::common::security::{add_user, login, secured};
use uringmq_proto::codes::request;
use uringmq_proto::codes::response::{NO_PERMISSION, SUCCESS};

/// The `sysFlag` of a pull that carries its subscription, and of one that also commits an offset.
const READ: &str = "4";
const READ_AND_COMMIT: &str = "5";

/// Starts a broker on which two groups each read two topics. All that the user `tenant` may not see has "foreign" in
/// its name. Also returns the offset ids of a message of `Mine` and of one of `foreign-topic`.
fn shared_broker(name: &str) -> (Server, Client, [String; 2]) {
    let (server, mut root) = secured(name, "traceTopicEnable=true");
    add_user(&mut root, "tenant", &["Topic:Mine Sub", "Group:team Sub"]);
    let ids = [("Mine", "team"), ("foreign-topic", "foreign-group")].map(|(topic, group)| {
        create(&server, &mut root, topic, 1);
        root.create_group(group);
        let sent = [(); 3].map(|()| root.sent(topic, 0, "", format!("for {group}").as_bytes()));
        let first = root.pull_all(topic, 0, 0, 3).remove(0);
        root.dead_letter(&first, group);
        root.pull_all(&format!("%DLQ%{group}"), 0, 0, 1);
        await_route(&server, &format!("%DLQ%{group}"));
        sent[0].msg_id.clone()
    });
    for group in ["team", "foreign-group"] {
        for topic in ["Mine", "foreign-topic"] {
            assert_eq!(root.commit(group, topic, 0, 1).code, SUCCESS);
        }
    }
    root.subscribe("foreign-group", "Mine");
    (server, root, ids)
}

#[test]
fn the_console_and_lag_show_a_user_only_their_topic_and_group() {
    let (server, mut root, [own_id, foreign_id]) = shared_broker("tenant-console");
    let http = Http::of(&server);
    let [tenant, boss] = ["tenant", "root"].map(|name| log_in(&http, name, &format!("{name}-s3cret")).unwrap());
    let get = |session: &str, call: &str| http.call(&format!("GET /api/{call}"), &[session], "");
    let shown = |call: &str| {
        // The super user goes first, so that a shared cache would be filled.
        assert_eq!(get(&boss, call).0, 200, "{call}");
        let (status, body) = get(&tenant, call);
        assert!(status == 200 && !body.contains("foreign") && !body.contains("NO_PERMISSION"), "{call}: {body}");
        serde_json::from_str::<Value>(&body).unwrap()["result"].take()
    };
    let overview = shown("overview");
    assert_eq!([&overview["lag"], &overview["brokers"], &overview["checks"]], [&json!(2), &json!([]), &json!([])]);
    assert!(column(&shown("topics"), "topic").iter().all(|name| ["Mine", "%DLQ%team", "%RETRY%team"].contains(name)));
    assert_eq!(column(&shown("groups"), "group"), ["team"]);
    assert_eq!(shown("groups")[0]["notRedriven"], 1);
    assert_eq!(shown("topic?name=Mine")["total"]["lag"], 2);
    assert_eq!(column(&shown("group?name=team")["topics"], "topic"), ["Mine"]);
    assert_eq!(column(&shown("search?topic=Mine")["messages"], "body"), ["for team"; 3]);
    assert_eq!(column(&shown("dead-letters?group=team"), "body"), ["for team"]);
    assert_eq!(column(&shown(&format!("trace?topic=Mine&id={own_id}"))["groups"], "group"), ["team"]);
    for call in ["history?topic=Mine", "history?group=team", "waiting?topic=Mine", "export?topic=Mine"] {
        shown(call);
    }
    for call in [
        "latency",
        "controllers",
        "tier",
        "users",
        &format!("broker-settings?address={}", server.broker),
        "producers?name=foreign-topic",
        "topic-storage?name=foreign-topic",
        "history",
        "topic?name=foreign-topic",
        "group?name=foreign-group",
        "history?topic=foreign-topic",
        "history?group=foreign-group",
        "settings?topic=foreign-topic",
        "settings?group=foreign-group",
        "lag-history?group=foreign-group",
        "search?topic=foreign-topic",
        "search?group=foreign-group",
        "export?topic=foreign-topic",
        "waiting?topic=foreign-topic",
        "redrive-preview?group=foreign-group",
        &format!("messages?topic=Mine&id={foreign_id}"),
        &format!("body?topic=Mine&id={foreign_id}"),
    ] {
        let (status, body) = get(&tenant, call);
        assert!(status == 403 && (call.contains("foreign") || !body.contains("foreign")), "{call}: {body}");
    }

    add_user(&mut root, "owner", &["Topic:Mine All", "Group:team All"]);
    let owner = log_in(&http, "owner", "owner-s3cret").unwrap();
    for call in [
        "delete-topic-preview?name=Mine",
        "delete-group-preview?name=team",
        "topic-storage?name=Mine",
        "producers?name=Mine",
    ] {
        let (status, body) = get(&owner, call);
        assert!(status == 200 && !body.contains("foreign"), "{call}: {body}");
    }

    std::fs::write(server.dir.join("password"), "tenant-s3cret\n").unwrap();
    let lag = run(&server, "lag --json --user tenant --user-password-file password");
    assert!(lag.stderr.contains("that this user has rights on"), "{lag:?}");
    let rows = lag.json();
    assert_eq!((column(&rows, "group"), &rows[0]["lag"]), (vec!["team"], &json!(2)));

    let mut member = login(server.broker, "tenant");
    member.subscribe("team", "Mine");
    assert_eq!(column(&shown("group?name=team")["members"], "subscribes"), ["Mine (*)"]);
    root.update_group(serde_json::json!({"groupName": "team", "attributes": {"+subscription.strict": "false"}}));
    root.subscribe("team", "foreign-topic");
    assert_eq!(column(&shown("group?name=team")["members"], "subscribes"), ["(hidden)"; 2]);

    root.ok(request::AUTH_DELETE_ACL, &[("subject", "User:tenant")], b"");
    assert_eq!(["overview", "groups", "search?topic=Mine"].map(|call| get(&tenant, call).0), [403; 3]);
}

#[test]
fn the_broker_restricts_reports_statistics_and_browsing() {
    let (server, mut root, _) = shared_broker("tenant-requests");
    let mut tenant = login(server.broker, "tenant");
    let accepts = ("acceptsRestricted", "true");
    let report = tenant.text(request::GET_BROKER_REPORT, &[accepts]);
    assert!(report.contains("team") && !report.contains("foreign") && report.contains(r#""disks":[]"#), "{report}");
    for fields in [&[][..], &[accepts, ("nodeOnly", "true")], &[accepts, ("topic", "foreign-topic")]] {
        assert_eq!(tenant.call(request::GET_BROKER_REPORT, fields, b"").code, NO_PERMISSION, "{fields:?}");
    }
    for (name, key, code) in [
        ("TOPIC_PUT_NUMS", "Mine", SUCCESS),
        ("GROUP_GET_NUMS", "Mine@team", SUCCESS),
        ("TOPIC_PUT_NUMS", "foreign-topic", NO_PERMISSION),
        ("GROUP_GET_NUMS", "Mine@foreign-group", NO_PERMISSION),
        ("SNDBCK_PUT_NUMS", "foreign-topic@team", NO_PERMISSION),
        ("BROKER_PUT_NUMS", "DefaultCluster", NO_PERMISSION),
        ("LAG_OF_GROUP", "Mine@team", SUCCESS),
        ("LAG_OF_GROUP", "foreign-topic@team", NO_PERMISSION),
        ("LAG_OF_GROUP", "team", NO_PERMISSION),
    ] {
        assert_eq!(
            tenant.call(request::GET_TRAFFIC_HISTORY, &[("statsName", name), ("statsKey", key)], b"").code,
            code,
            "{name} {key}"
        );
    }
    let browse = |client: &mut Client, group, sys_flag| {
        let zeros = ["queueId", "queueOffset", "commitOffset", "suspendTimeoutMillis", "subVersion"];
        let mut fields = vec![("consumerGroup", group), ("topic", "Mine"), ("sysFlag", sys_flag), ("maxMsgNums", "1")];
        fields.extend(zeros.map(|name| (name, "0")));
        client.call(request::PULL_MESSAGE, &fields, b"").code
    };
    assert_eq!(browse(&mut tenant, "TOOLS_CONSUMER", READ), SUCCESS);
    assert_eq!(browse(&mut tenant, "TOOLS_CONSUMER", READ_AND_COMMIT), NO_PERMISSION, "a commit");
    assert_eq!(browse(&mut tenant, "foreign-group", READ), NO_PERMISSION);
    add_user(&mut root, "denied", &["Topic:Mine Sub", "Group:TOOLS_CONSUMER Sub Deny"]);
    assert_eq!(browse(&mut login(server.broker, "denied"), "TOOLS_CONSUMER", READ), NO_PERMISSION);
}

#[test]
fn with_a_metrics_token_a_console_user_cannot_scrape() {
    let (server, mut root) = secured("tenant-metrics", "metricsToken=scraper-s3cret");
    add_user(&mut root, "tenant", &["Topic:Mine Sub"]);
    let http = Http::of(&server);
    let session = log_in(&http, "tenant", "tenant-s3cret").unwrap();
    let scrape = |header: &str| http.call("GET /metrics", &[header], "").0;
    assert_eq!(["Accept: */*", &session, "Authorization: Bearer scraper-s3cret"].map(scrape), [401, 401, 200]);
    assert_eq!(http.get("/healthz").0, 200);
    assert!(!root.text(request::GET_BROKER_CONFIG, &[]).contains("scraper-s3cret"));
    assert_eq!(root.call(request::UPDATE_BROKER_CONFIG, &[], b"metricsToken=another").code, NO_PERMISSION);
}
