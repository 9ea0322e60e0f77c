//! The tools take what people type, refuse what is ambiguous, and say how many messages a change affects.
use super::*;
use crate::common::group::{Group, NAME_SERVER};
use crate::common::security::{acl, add_user, login, secured, signing};
use crate::common::tool::run_admin;
use crate::common::{http, tiering, tool};
use std::io::Write;
use uringmq_kit::{Pop, assert_remark, free_port, wait_for};
use uringmq_proto::codes::{request, response};

/// Stores 10 messages in `T`, of which the group `g` has consumed 4.
fn add_backlog(client: &mut Client) {
    client.send_many("T", 0, "", 10);
    client.create_group("g");
    assert_eq!(client.commit("g", "T", 0, 4).code, response::SUCCESS);
}

/// Returns the flags that sign as this user.
fn as_user(server: &Server, name: &str) -> String {
    std::fs::write(server.dir.join(name), format!("{name}-s3cret\n")).unwrap();
    format!("--user {name} --user-password-file {name}")
}

#[test]
fn a_reset_refuses_an_ambiguous_time_and_says_what_it_understood() {
    let (server, mut client) = start("typed-reset", "");
    add_backlog(&mut client);
    let reset = |flags: &str| format!("resetOffsetByTime -g g -t T -s {flags}");
    for (flags, why) in [
        ("-3600", "no unit; write 0 for the start, 3600s"),
        ("3600", "no unit; write 0 for the start, 3600s"),
        ("30M", "write 30m or 30months"),
        ("2096123119", "write 209612311900 for the date"),
        ("1790000000000000", "number of digits"),
        ("2096123108000", "number of digits"),
        ("17988200000", "number of digits"),
        ("179882000000", "number of digits"),
        ("202613311916", "expected now"),
        ("26-01-31", "expected now"),
    ] {
        assert_has(&misuse(&server, &reset(flags)), why);
    }
    let beyond_the_end = format!("0 -b {} -q 0 -o 99 --dry-run", server.broker);
    assert_has(&refusal(&server, &reset(&beyond_the_end)), "from 0 to 10");
    assert_has(&refusal(&server, "resetOffsetByTime -g nope -t T -s 1h --dry-run"), "group nope does not exist");
    assert_has(&misuse(&server, "export -t T --from 1h --to 2h"), "from is later than to");
    assert_has(&notes(&server, "export -t T --from 2026-01-01 --to 2026-01-01"), "the same instant");
    assert_has(&notes(&server, "export -t T --from 1000"), "1000 has no unit, and means 1970-01-01 08:00:01");
    assert_eq!(Http::of(&server).get("/api/search?topic=T&from=1000").0, 200);
    assert_has(&Http::of(&server).get("/api/search?topic=T&from=1000&zone=0").1, "no unit");
    for (time, understood) in [
        ("202612311916", "would move group g on topic T to 2026-12-31 19:16:00 +08:00"),
        ("2026-12-31#19:16:00:000", "to 2026-12-31 19:16:00 +08:00"),
        ("-3h", "(3 h ago); at most, messages skipped: 0, delivered again: 4"),
        ("1970-01-01", "to the start; at most, messages skipped: 0, delivered again: 4"),
        ("-1", "to the end; at most, messages skipped: 6, delivered again: 0"),
    ] {
        assert_has(&notes(&server, &reset(&format!("{time} --dry-run --timeout 1m"))), understood);
    }
    assert_eq!(client.committed("g", "T", 0), Some(4));
    client.create_group("h");
    assert_has(&notes(&server, "cloneGroupOffset -s g -d h -t T"), "offsets of g; at most, messages skipped: 4,");
}

#[test]
fn a_preview_counts_pop_retries_pops_in_flight_and_removed_queues() {
    let (server, mut client) = start("typed-retries", "");
    client.create_topic("T", 2);
    client.send_many("T", 1, "", 5);
    client.create_topic("T", 1);
    add_backlog(&mut client);
    let popped = client.pop_all(&Pop { count: 3, invisible_ms: 3_600_000, queue: 0, ..Pop::of("T", "g") }, 3);
    for message in &popped[..2] {
        client.change_invisible("g", message, 1);
    }
    let effect = "messages skipped: 9, delivered again: 0, POP retries dropped: 2\n";
    let skip = "skipAccumulatedMessage -g g -t T";
    await_route(&server, "%RETRY%g_T");
    wait_for(effect, || notes(&server, &format!("{skip} --dry-run")).ends_with(effect));
    assert!(!notes(&server, "resetOffsetByTime -g g -t T -s 0 --dry-run").contains("retries"));
    assert_has(&notes(&server, skip), effect);
    assert_has(&notes(&server, skip), "messages skipped: 0, delivered again: 0\n");
}

#[test]
fn the_console_reads_a_date_in_the_zone_of_the_browser() {
    let (server, mut client) = start("typed-zone", "");
    add_backlog(&mut client);
    let http = Http::of(&server);
    // The offset from UTC in minutes, and then each change of it as `TIME_MS:MINUTES`.
    let berlin = "60,1774746000000:120,1792890000000:60";
    for (time, part) in [
        ("202601010100", r#""time":1767225600000"#),
        ("2026-07-01T02:00", r#""time":1782864000000"#),
        ("2026-03-29T02:30", "skips or repeats"),
        ("2026-10-25T02:30", "skips or repeats"),
        ("30M", "write 30m or 30months"),
        ("now", r#""skipped":6,"repeated":0,"retries":0"#),
    ] {
        let line = format!("GET /api/reset-preview?group=g&topic=T&time={time}&zone={berlin}");
        assert_has(&http.call(&line, &[http::CSRF_HEADER], "").1, part);
    }
}

#[test]
fn a_deletion_counts_what_it_loses() {
    let (server, mut client) = start("typed-deletion", "");
    client.create_topic("T", 2);
    client.send_many("T", 1, "", 5);
    client.create_topic("T", 1);
    add_backlog(&mut client);
    for (topic, count) in [("%DLQ%g", 3), ("%RETRY%g", 2)] {
        client.create_topic(topic, 1);
        client.send_many(topic, 0, "", count);
    }
    client.create_group("h");
    client.commit("h", "T", 0, 9);
    for line in ["deleteTopic -t T,U", "deleteSubGroup -g g;h"] {
        assert_has(&misuse(&server, line), "one name, not a list");
    }
    assert_has(&notes(&server, "deleteSubGroup -g g -r true"), "unconsumed messages: 11, retries: 2, dead letters: 3");
    client.sent("T", 0, &props(&[("DELAY", "18")]), b"later");
    assert_has(&notes(&server, "deleteTopic -t T"), "stored messages: 15, waiting: 1, unconsumed by h: 6\n");
}

#[test]
fn a_count_that_cannot_be_read_is_unknown_and_does_not_stop_the_command() {
    let (server, mut root) = secured("typed-unknown", "");
    create(&server, &mut root, "T", 1);
    add_backlog(&mut root);
    add_user(&mut root, "cleaner", &["Topic:T Update,Delete", "Group:g Update,Delete"]);
    let user = as_user(&server, "cleaner");
    for (line, counts) in [
        (
            "skipAccumulatedMessage -g g -t T",
            "skipped: unknown, delivered again: unknown, POP retries dropped: unknown",
        ),
        ("deleteSubGroup -g g", "unconsumed messages: unknown, retries: unknown, dead letters: unknown"),
        ("deleteTopic -t T", "stored messages: unknown, waiting: unknown, unconsumed: unknown"),
    ] {
        assert_has(&run(&server, &format!("{line} {user}")).stderr, counts);
    }
    assert_eq!(root.call(request::GET_TOPIC_CONFIG, &[("topic", "T")], b"").code, response::TOPIC_NOT_EXIST);
}

#[test]
fn attributes_take_durations_and_store_plain_numbers() {
    let (server, mut client) = start("typed-attributes", "");
    let stored = || admin(server.namesrv, "getTopicConfig -t T")[0]["config"]["attributes"].clone();
    client.create_topic_with("T", "1", "+reserve.time=365d,+dedup.window=5m");
    assert_eq!(stored(), json!({"dedup.window": "300", "reserve.time": "8760"}));
    assert_has(&refusal(&server, "updateSubGroup -g g --attributes +consume.rate=500/s"), "without a unit");
    for (change, why) in [
        ("reserve.time=30M", "reserve.time is '30M'; M could mean minutes or months"),
        ("reserve.time=30m", "not a whole number of hours"),
        ("dedup.window=10y", "expected from 0 to"),
    ] {
        assert_has(&refusal(&server, &format!("updateTopic -t T --merge -a +{change}")), why);
    }
    admin(server.namesrv, "updateTopic -t T --merge -a +reserve.time=72;-dedup.window;+lite.topic.expiration=2h");
    assert_eq!(stored(), json!({"lite.topic.expiration": "120", "reserve.time": "72"}));
}

#[test]
fn a_policy_that_can_never_match_is_refused_and_a_typed_list_denies_each_topic() {
    let (server, mut root) = secured("typed-policies", "");
    for topic in ["C", "D"] {
        create(&server, &mut root, topic, 1);
    }
    add_user(&mut root, "app", &["Topic:* Pub"]);
    for (user, entry, why) in [
        ("app", "Topic:C;Topic:D Pub Deny", "separate them with commas"),
        ("app", "Cluster:DefaultCluster;Topic:* All Deny", "separate them with commas"),
        ("app", "Topic:orders.* Pub", "no name contains '.'"),
        ("app", "Topic:%RETRY%g Sub Deny", "write Group:NAME"),
        ("app", "Namespace:shop All Deny", "namespace"),
        ("app", "Cluster:Default All Deny", "this cluster is named DefaultCluster"),
        ("app", "Group:g Pub Deny", "are Sub, Create"),
        ("app", "Topic:C Pub Deny 0.0.0.0", "no client has the address"),
        ("app", "Topic:C Pub Deny ::ffff:10.0.0.0/104", "no client has the address"),
        ("app;User:root", "Topic:C Pub Deny", "is not exist"),
    ] {
        for code in [request::AUTH_CREATE_ACL, request::AUTH_UPDATE_ACL] {
            assert_remark(&root.call(code, &[], &acl(user, &[entry])), response::NO_PERMISSION, why);
        }
    }
    for entries in [&["Topic:E Pub Deny", "Group:g Pub Deny"][..], &["Group:g Pub"], &["Topic:%RETRY%g Sub"]] {
        assert_has(&root.ok(request::AUTH_CREATE_ACL, &[], &acl("app", entries)).remark.unwrap(), "g' can never match");
    }
    assert_has(
        &root.ok(request::AUTH_CREATE_ACL, &[], &acl("root", &["Topic:C Pub Deny"])).remark.unwrap(),
        "super user",
    );

    let sends = || ["C", "D"].map(|topic| login(server.broker, "app").send(topic, 0, "", b"x").code);
    let flags = format!("-s User:app {}", as_user(&server, "root"));
    notes(&server, &format!("createAcl -r Topic:C;Topic:D -a Pub;Sub -d Deny {flags}"));
    assert_has(&refusal(&server, &format!("deleteAcl --resources= {flags}")), "resource is empty");
    assert_has(&refusal(&server, &format!("deleteAcl -r Topic:C;Topic:D {flags}")), "separate them with commas");
    assert_has(&refusal(&server, "updateUser -u app --password="), "password is empty");
    assert_eq!(sends(), [response::NO_PERMISSION, response::NO_PERMISSION]);
    notes(&server, &format!("deleteAcl -r Topic:C,Topic:D {flags}"));
    assert_eq!(sends(), [response::SUCCESS, response::SUCCESS]);
}

#[test]
fn a_policy_change_names_its_unexpected_effects() {
    let (_server, mut root) = secured("typed-surprises", "");
    add_user(&mut root, "app", &["Topic:U Pub Deny"]);
    for (entry, code, remark) in [
        ("Topic:U Sub Deny", response::SUCCESS, "replaces the earlier Deny of Pub on Topic:U"),
        ("Group:U Update Deny", response::SUCCESS, "deny Create as well"),
        ("Group:%DLQ%U Get", response::SUCCESS, "Deny of Update on Group:U. Group:%DLQ%U is stored as Group:U"),
        ("Group:%DLQ%* Sub", response::NO_PERMISSION, "write Topic:%DLQ%*"),
    ] {
        assert_remark(&root.call(request::AUTH_CREATE_ACL, &[], &acl("app", &[entry])), code, remark);
    }
    assert_eq!(root.ok(request::AUTH_CREATE_ACL, &[], &acl("app", &["Topic:U All Deny"])).remark, None);
}

#[test]
fn a_stored_policy_that_can_never_match_loads_and_is_named_until_it_is_deleted() {
    let (mut server, mut root) = secured("typed-stored-policy", "");
    add_user(&mut root, "app", &[]);
    root.create_topic("T", 1);
    root.ok(request::AUTH_CREATE_ACL, &[("uringmqCopy", "true")], &acl("app", &["Topic:C;Topic:D Pub Deny"]));
    server.kill_and_start();
    await_route(&server, "T");
    let finding = "User:app: The entry for 'Topic:C;Topic:D' can never match";
    server.await_log(finding);
    let user = as_user(&server, "root");
    let doctor = || run(&server, &format!("doctor {user}")).stdout;
    assert_has(&doctor(), finding);
    notes(&server, &format!("deleteAcl -s User:app -r Topic:C;Topic:D {user}"));
    assert!(!doctor().contains(finding));
}

#[test]
fn a_pattern_in_an_acl_1_account_is_logged_from_a_file_and_refused_in_a_request() {
    let mut server = Server::stopped("typed-accounts", "");
    let file = server.dir.join("plain_acl.yml");
    let accounts = "accounts:\n- {accessKey: operator, secretKey: operator, admin: true}\n\
                    - {accessKey: shop-app, secretKey: shop-app, topicPerms: ['pay*=DENY'], groupPerms: [g=SUB]}\n";
    std::fs::write(&file, accounts).unwrap();
    server.settings = format!("aclEnable=true\naclFilePath={}\n", file.display());
    server.start_stopped();
    server.await_log("'Topic:pay*' can never match");
    let fields = [("accessKey", "shop-app"), ("topicPerms", "C;D=DENY")];
    let response =
        signing(server.broker, "operator", "operator").call(request::UPDATE_AND_CREATE_ACL_CONFIG, &fields, b"");
    assert_has(&response.remark.unwrap(), "no name contains ';'");
    assert_eq!(std::fs::read_to_string(&file).unwrap(), accounts);
    assert!(!server.log().contains("Group:g"));
}

#[test]
fn json_output_escapes_every_control_character() {
    let (mut server, mut client) = start("typed-json", "");
    let odd = "\u{9b}2J\u{7f}\u{85}°";
    client.sent("T", 0, &props(&[("TAGS", odd)]), odd.as_bytes());
    let lines = ["consume -t T --json", "find -t T --json", "export -t T"];
    let mut outputs = Vec::from(lines.map(|line| run(&server, line).succeeds()));
    assert_eq!(serde_json::from_str::<Value>(&outputs[0]).unwrap()["body"], odd);
    server.stop();
    outputs.push(tool::command("store dump --topic T --from 1d").arg(server.store()).run().stdout);
    for output in outputs {
        assert_has(&output, r"\u009b2J\u007f\u0085°");
        assert!(!output.trim_end().contains(char::is_control), "{output:?}");
    }
}

#[test]
fn an_empty_slave_of_a_restored_master_lacks_only_the_bytes_that_exist() {
    let port = free_port();
    let (mut server, mut client) = tiering::start("typed-restored", &format!("haListenPort={port}\n"));
    client.create_topic("Filler", 1);
    tiering::await_snapshot(&mut client);
    tiering::lose_and_restore(&mut server);
    await_route(&server, "Filler");
    // A real slave stays at its first report for too short a time.
    let mut slave = std::net::TcpStream::connect(("127.0.0.1", port)).unwrap();
    let behind: u64 = until("the slave in doctor", || {
        slave.write_all(&[0; 8]).unwrap();
        let report = run(&server, "doctor").stdout;
        report.split_once(" bytes behind")?.0.rsplit(' ').next()?.parse().ok()
    });
    let log = server.client().log_range();
    assert!(log.start >= 1 << 40 && behind <= log.end - log.start, "{behind} of {log:?}");
}

#[test]
fn slaves_on_one_host_are_named_by_their_own_addresses() {
    let group = Group::synced("typed-slaves", 3, "");
    let namesrv = group.servers[NAME_SERVER].addr;
    let mut slaves = Vec::from_iter(group.brokers.iter().map(|broker| broker.addr.to_string()));
    let master = slaves.remove(group.master().0);
    wait_for("both slaves by name", || {
        let status = admin(namesrv, &format!("haStatus -b {master}"));
        let report = run_admin(namesrv, "doctor").stdout;
        let named = column(&status[&master]["slaves"], "slave");
        let is_named =
            |slave: &String| named.contains(&slave.as_str()) && report.contains(&format!("slave {slave} is"));
        slaves.iter().all(is_named)
    });
}
