//! The audit trail: what leaves a record, what a record says, and who can read or change the trail.
use super::NO_PERMISSION;
use super::every_code::{ask, prepare, tables};
use crate::common::Server;
use crate::common::audit::{await_record, trail};
use crate::common::http::{CSRF_HEADER, Http, PROM, log_in};
use crate::common::security::{SECRET, add_user, login, secured, signing};
use crate::common::served::SERVED;
use crate::common::tool::{self, Run};
use crate::faults::fields::{BROKER, NAMESRV};
use serde_json::{Value, json};
use uringmq_broker::handlers::request::Home;
use uringmq_kit::{Client, Pull, topic_ext, wait_for};
use uringmq_namesrv::requests::{Who, who};
use uringmq_proto::audit::is_recorded;
use uringmq_proto::body::offset::ConsumerOffsetTable;
use uringmq_proto::codes::{request, response};
use uringmq_proto::fastjson;
use uringmq_proto::names::{AUDIT_TOPIC, is_system_group};

/// What consumers do all day. It moves their offsets, or creates their group and its retry topic, perhaps much later.
const CONSUMING: &[i32] = &[
    request::UPDATE_CONSUMER_OFFSET,
    request::HEART_BEAT,
    request::CONSUMER_SEND_MSG_BACK,
    request::POP_MESSAGE,
    request::PULL_MESSAGE,
    request::LITE_PULL_MESSAGE,
];
/// The valid request of these only asks, so this field makes it a change.
const CONFIRMATIONS: [(i32, (&str, &str)); 2] =
    [(request::PURGE_TOPIC, ("topic", "P")), (request::PURGE_TIER, ("confirmed", "true"))];

fn as_user(server: &Server, user: &str, line: &str) -> tool::Ran {
    let file = server.dir.join(user);
    std::fs::write(&file, format!("{user}{SECRET}")).unwrap();
    tool::admin_command(server.namesrv, &format!("{line} --user {user}")).arg("--user-password-file").arg(file).run()
}

/// The broker's tables, without the offsets of its own groups, which move in the background.
fn users_tables(root: &mut Client) -> Vec<String> {
    let without_own = |table: String| {
        if !table.contains("offsetTable") {
            return table;
        }
        let mut offsets = fastjson::from_slice::<ConsumerOffsetTable>(table.as_bytes()).unwrap().offset_table;
        offsets.retain(|key, _| !is_system_group(key.split_once('@').unwrap().1));
        format!("{offsets:?}")
    };
    tables(root).map(without_own).into()
}

#[test]
fn every_request_that_changes_a_table_or_needs_the_right_to_leaves_a_record() {
    let (_server, mut root) = secured("audit-codes", "transactionTimeOut=600000");
    let half_at = prepare(&mut root);
    for row in SERVED.iter().filter(|row| !CONSUMING.contains(&row.code)) {
        let request = BROKER.iter().find(|request| request.code == row.code).unwrap();
        let (before, known) = (users_tables(&mut root), trail(&mut root).len());
        match CONFIRMATIONS.iter().find(|(code, _)| *code == row.code) {
            Some((_, field)) => root.call(row.code, &[*field], b""),
            None => ask(&mut root, request, &half_at),
        };
        let added = trail(&mut root).split_off(known);
        let needs_right = ["Create", "Update", "Delete"].iter().any(|action| row.needs.contains(action));
        let after = users_tables(&mut root);
        if needs_right || after != before {
            let changed = Vec::from_iter(before.iter().zip(&after).filter(|(old, new)| old != new));
            assert_eq!(added.len(), 1, "{}: {added:?} for {changed:?}", row.name);
            assert_eq!([&added[0]["action"], &added[0]["user"]], [row.name, "root"]);
        }
        assert!(!is_recorded(row.code) || row.home == Home::Control, "{}", row.name);
    }
    let all = json!(trail(&mut root)).to_string();
    assert!(!all.contains(SECRET) && !all.contains("another"), "{all}");
}

#[test]
fn every_change_of_the_name_server_leaves_a_record() {
    const OF_SERVERS: [i32; 7] = [
        request::REGISTER_BROKER,
        request::UNREGISTER_BROKER,
        request::QUERY_DATA_VERSION,
        request::BROKER_HEARTBEAT,
        request::GREET_NODE,
        request::GET_ALL_KV_CONFIG,
        request::GET_NAMESRV_CONFIG,
    ];
    let (server, mut root) = secured("audit-namesrv", "");
    add_user(&mut root, "app", &[]);
    server.await_registration();
    let list_topics = || login(server.namesrv, "app").call(request::GET_ALL_TOPIC_LIST_FROM_NAMESERVER, &[], b"");
    wait_for("the NameServer knows the user", || list_topics().remark.unwrap().contains("has no permission"));
    for change in NAMESRV.iter().filter(|it| who(it.code) == Who::Nodes && !OF_SERVERS.contains(&it.code)) {
        for (user, is_refused) in [("root", false), ("app", true)] {
            login(server.namesrv, user).call(change.code, &change.good(), change.body.as_bytes());
            let is_it = |it: &Value| it["action"] == request::name(change.code) && it["user"] == user;
            wait_for(request::name(change.code), || trail(&mut root).iter().any(is_it));
            let record = trail(&mut root).into_iter().find(is_it).unwrap();
            assert_eq!(record["outcome"] == "refused", is_refused, "{record}");
            assert!(record["server"].as_str().unwrap().starts_with("NameServer"), "{record}");
        }
    }
}

#[test]
fn a_record_says_who_changed_what_from_which_value_to_which() {
    let (server, mut root) = secured("audit-values", "");
    let mut change = |line: &str, wanted: [&str; 2]| {
        as_user(&server, "root", line).succeeds();
        let record = await_record(&mut root, [wanted[0], wanted[1], "done"]);
        assert_eq!([&record["user"], &record["address"]], ["root", "127.0.0.1"]);
        assert!(record["via"].as_str().unwrap().starts_with("admin "), "{record}");
        json!([record["before"], record["after"]])
    };
    let topic = ["UPDATE_AND_CREATE_TOPIC", "topic T"];
    assert_eq!(change("updateTopic -t T -r 1 -w 1", topic)[1]["readQueueNums"], 1);
    assert_eq!(
        change("updateTopic -t T -a max.age=7d", topic),
        json!([{"attributes": {}}, {"attributes": {"max.age": "7d"}}])
    );
    change("updateSubGroup -g g", ["UPDATE_AND_CREATE_SUBSCRIPTIONGROUP", "group g"]);
    assert_eq!(
        change("updateSubGroup -g g -r 3", ["UPDATE_AND_CREATE_SUBSCRIPTIONGROUP", "group g"]),
        json!([{"retryMaxTimes": 16}, {"retryMaxTimes": 3}])
    );
    assert_eq!(
        change(
            "updateBrokerConfig -k defaultTopicQueueNums -v 3",
            ["UPDATE_BROKER_CONFIG", "setting defaultTopicQueueNums"]
        ),
        json!([{"defaultTopicQueueNums": "8"}, {"defaultTopicQueueNums": "3"}])
    );
    change(&format!("createUser -u ann -p ann{SECRET}"), ["AUTH_CREATE_USER", "user ann"]);
    let granted = change("createAcl -s User:ann -r Topic:T -a Pub -d Allow", ["AUTH_CREATE_ACL", "user ann"]);
    assert_eq!(granted[1]["policies"]["Custom Topic:T"][0]["actions"], json!(["Pub"]));
    change("getUser -u ann", ["AUTH_GET_USER", "user ann"]);

    let mut sender = login(server.broker, "root");
    sender.send_many("T", 0, "", 3);
    assert_eq!(sender.commit("g", "T", 0, 1).code, response::SUCCESS);
    assert_eq!(
        change("resetOffsetByTime -g g -t T -s now", ["INVOKE_BROKER_TO_RESET_OFFSET", "group g on topic T"]),
        json!([{"offsets": {"T:0": 1}}, {"offsets": {"T:0": 3}}])
    );
    change("export -t T", ["export", "topic T"]);
    assert_eq!(
        change("purgeTopic -t T --yes", ["PURGE_TOPIC", "topic T"]),
        json!([{"firstOffsets": {"0": 0}}, {"firstOffsets": {"0": 3}}])
    );
    let deleted = change("deleteTopic -t T", ["DELETE_TOPIC_IN_BROKER", "topic T"]);
    assert!(deleted[0]["topicName"] == "T" && deleted[1].is_null(), "{deleted}");

    // Neither a list of users nor a dry run is a record.
    await_record(&mut root, ["DELETE_TOPIC_IN_NAMESRV", "topic T", "done"]);
    let known = trail(&mut root).len();
    as_user(&server, "root", "listUser").succeeds();
    root.call(request::PURGE_TOPIC, &[("topic", "T"), ("dryRun", "true")], b"");
    assert_eq!(trail(&mut root).len(), known);
    // A field of another request does not hide a change.
    root.ok(request::DELETE_SUBSCRIPTIONGROUP, &[("groupName", "g"), ("dryRun", "true")], b"");
    assert_eq!(trail(&mut root).len(), known + 1);

    let found = as_user(&server, "root", "audit ann --by root --text create_user --json").json();
    assert_eq!((found.as_array().unwrap().len(), &found[0]["request"]["password"]), (1, &json!("******")));
    let shown = as_user(&server, "root", "audit g -l 1");
    assert!(shown.succeeds().contains("root from 127.0.0.1  DELETE_SUBSCRIPTIONGROUP  group g  done"), "{shown:?}");
    assert!(shown.stderr.contains("older records were not searched"), "{shown:?}");
}

#[test]
fn refusals_are_recorded_under_a_name_only_if_it_was_verified() {
    let (server, mut root) = secured("audit-refusals", "");
    add_user(&mut root, "app", &["Topic:Own All"]);
    for (mut client, topic, user) in [
        (login(server.broker, "app"), "A", json!("app")),
        (signing(server.broker, "root", "a guess"), "B", Value::Null),
    ] {
        assert_eq!(client.try_create_topic(topic, 1).code, NO_PERMISSION);
        let record = await_record(&mut root, ["UPDATE_AND_CREATE_TOPIC", &format!("topic {topic}"), "refused"]);
        assert_eq!(record["user"], user);
    }
    root.call(request::UPDATE_AND_CREATE_TOPIC, &topic_ext("C", "1", &[("attributes", "+no=such")]), b"");
    let failed = await_record(&mut root, ["UPDATE_AND_CREATE_TOPIC", "topic C", "failed"]);
    assert!(failed["remark"].as_str().unwrap().contains("unsupported key") && failed["after"].is_null(), "{failed}");
}

#[test]
fn no_secret_reaches_the_trail_or_the_log() {
    let (server, mut root) = secured("audit-secrets", "");
    add_user(&mut root, "app", &[]);
    for line in [
        "objectStoreSecretKey=hush-1",
        "consolePassword=hush-2",
        r#"initAuthenticationUser={"username":"x","password":"hush-3"}"#,
        "tieredStoreUrl=s3://key:hush-4@bucket",
        "innerClientAuthenticationCredentials=hush-5",
    ] {
        for (address, code) in
            [(server.broker, request::UPDATE_BROKER_CONFIG), (server.namesrv, request::UPDATE_NAMESRV_CONFIG)]
        {
            login(address, "root").call(code, &[], line.as_bytes());
            login(address, "app").call(code, &[], line.as_bytes());
        }
    }
    root.call(request::UPDATE_AND_CREATE_ACL_CONFIG, &[("accessKey", "account"), ("secretKey", "hush-6")], b"");
    root.call(request::AUTH_UPDATE_USER, &[], br#"{"username":"app","password":"hush-7"}"#);
    root.call(request::AUTH_UPDATE_USER, &[], br#"{"username":"app","password":["hush-8"]}"#);
    wait_for("all records", || trail(&mut root).len() == 1 + 20 + 3);
    for text in [json!(trail(&mut root)).to_string(), server.log()] {
        assert!(!text.contains("hush") && !text.contains(SECRET), "{text}");
    }
}

#[test]
fn no_client_can_change_the_trail_and_only_named_readers_get_it() {
    let (server, mut root) = secured("audit-guard", "validateSystemTopicWhenUpdateTopic=false");
    add_user(&mut root, "all", &["Topic:* All", "Group:* All", "Cluster:* All"]);
    add_user(&mut root, "auditor", &[&format!("Topic:{AUDIT_TOPIC} Sub"), "Group:* Sub"]);
    let pull = Pull { group: "auditors", ..Pull::at(AUDIT_TOPIC, 0, 0).now() };
    assert_eq!(login(server.broker, "all").pull(&pull).code, NO_PERMISSION);
    assert_eq!(login(server.broker, "auditor").pull(&pull).messages.len(), 4);
    assert_eq!(as_user(&server, "auditor", "audit --json").json().as_array().unwrap().len(), 4);

    let forged = json!([trail(&mut root)[0]]).to_string();
    assert_eq!(
        login(server.broker, "all").call(request::RELAY_AUDIT_RECORDS, &[], forged.as_bytes()).code,
        NO_PERMISSION
    );
    let config = root.json(request::GET_TOPIC_CONFIG, &[("topic", AUDIT_TOPIC)]);
    assert_eq!(config["attributes"], json!({"reserve.time": "2160"}));
    assert_ne!(root.send(AUDIT_TOPIC, 0, "", b"x").code, response::SUCCESS);
    for line in [
        "purgeTopic --yes",
        "deleteTopic",
        "updateTopic -a max.age=1s --yes",
        "updateTopic -r 0 -w 0",
        "updateTopic -p 6",
    ] {
        assert!(!as_user(&server, "root", &format!("{line} -t {AUDIT_TOPIC}")).is_success(), "{line}");
    }
    let shorten = format!("updateTopic -t {AUDIT_TOPIC} -a reserve.time=30d --yes");
    as_user(&server, "all", &shorten).fails_with("super user");
    assert_eq!(root.json(request::GET_TOPIC_CONFIG, &[("topic", AUDIT_TOPIC)]), config);
    as_user(&server, "root", &shorten).succeeds();
    let record = await_record(&mut root, ["UPDATE_AND_CREATE_TOPIC", &format!("topic {AUDIT_TOPIC}"), "done"]);
    assert_eq!(record["after"], json!({"attributes": {"reserve.time": "720"}}));
}

#[test]
fn the_console_records_its_users_changes_and_exports_and_searches_them() {
    let (server, mut root) = secured("audit-console", PROM);
    server.await_registration();
    let http = Http::of(&server).from([127, 0, 0, 9].into());
    let session = log_in(&http, "root", &format!("root{SECRET}")).unwrap();
    let post = |call: &str, form| http.call(&format!("POST /api/{call}"), &[CSRF_HEADER, &session], form).0;
    assert_eq!([post("save-topic", "name=T&create=true"), post("send", "topic=T&body=confidential")], [200; 2]);
    assert_eq!(http.call("GET /api/export?topic=T", &[&session], "").0, 200);
    for action in ["UPDATE_AND_CREATE_TOPIC", "send", "export"] {
        let record = await_record(&mut root, [action, "topic T", "done"]);
        assert_eq!(
            [&record["user"], &record["address"], &record["via"]],
            ["root", "127.0.0.9", "console, root at 127.0.0.9"]
        );
    }
    assert_eq!(http.call("POST /api/delete-topic", &[CSRF_HEADER], "name=T").0, 401);
    assert_eq!(await_record(&mut root, ["change", "broker", "refused"])["address"], "127.0.0.9");

    let (status, body) = http.call("GET /api/audit?name=T&text=EXPORT", &[&session], "");
    let found: Value = serde_json::from_str(&body).unwrap();
    assert_eq!((status, found["result"]["records"].as_array().unwrap().len()), (200, 1), "{body}");
    assert!(!json!(trail(&mut root)).to_string().contains("confidential"));
}

#[test]
fn a_failed_export_and_a_clone_by_commits_are_recorded() {
    let (server, mut root) = secured("audit-tools", "");
    root.create_topic("T", 1);
    root.sent("T", 0, "", b"x");
    assert!(!as_user(&server, "root", "export -t T -o /missing/file").is_success());
    let record = await_record(&mut root, ["export", "topic T", "failed"]);
    assert!(record["remark"].as_str().unwrap().contains("/missing/file"), "{record}");

    root.create_group("source");
    root.create_group("clone");
    root.commit("source", "T", 0, 1);
    as_user(&server, "root", "cloneGroupOffset -s source -d clone -t T").succeeds();
    let record = await_record(&mut root, ["change", "topic T", "done"]);
    assert!(record.to_string().contains("group source to group clone"), "{record}");
}

#[test]
fn a_command_that_is_refused_while_it_still_reads_leaves_one_record() {
    let (server, mut root) = secured("audit-early", "");
    add_user(&mut root, "app", &[]);
    as_user(&server, "root", "updateTopic -t T").succeeds();
    let changes = ["purgeTopic -t T --yes", "export -t T", "getUser -u root", "updateBrokerConfig -k traceOn -v false"];
    let others = ["updateTopic -t T -w 1", "deleteTopic -t T"];
    let reads = ["getBrokerConfig", "topicStatus -t T", "purgeTopic -t T --dry-run"];
    for line in changes.into_iter().chain(others).chain(reads) {
        let known = trail(&mut root).len();
        as_user(&server, "app", line);
        // A refusal is recorded after its response, so a later record shows that it has arrived.
        as_user(&server, "root", "updateSubGroup -g g").succeeds();
        let added = Vec::from_iter(trail(&mut root).split_off(known).into_iter().filter(|it| it["user"] == "app"));
        assert_eq!(added.len(), usize::from(!reads.contains(&line)), "{line}: {added:?}");
        for record in added {
            assert_eq!(record["outcome"], "refused");
            assert!(record["via"].as_str().unwrap().contains(line.split(' ').next().unwrap()), "{record}");
        }
    }
}
