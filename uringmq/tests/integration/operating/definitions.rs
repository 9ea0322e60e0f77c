//! Tests `uringmq admin dump` and `apply`. `bench-harness/interop/operations/test_definitions.py` adds Apache's cluster
//! and secured nodes.
use crate::common::routes::{master, name_servers, routed};
use crate::common::security::{ACL, SECRET, add_user, login, signing};
use crate::common::tool::{Ran, Run, admin_command};
use crate::common::{Server, test_dir};
use serde_json::{Value, json};
use std::fs;
use std::io::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use uringmq_kit::relay::Relay;
use uringmq_kit::{frames, wait_for};
use uringmq_proto::codes::{request, response};

const SHOP: &str = "\
settings:
  tieredStoreGraceHours: 48
  messageDelayLevel: 1s 2s 1m
topics:
  Orders:
    queues: 4
    attributes: {message.type: FIFO, reserve.time: 7d, max.age: 720, dedup.window: 5m}
  Ledger: {queues: 2, order: true}
  007:
groups:
  billing:
    retryMaxTimes: 5
    retryDelays: 10s, 1m
    consumeMessageOrderly: false
    forbiddenTopics: [Ledger]
    popTopics: {Orders: {popShareQueueNum: 2}}
    attributes: {consume.rate: 100}
  no:
    retryBackoff: {initial: 1s}
users:
  shop:
    passwordEnv: PASSWORD_SHOP
    policy:
    - {resources: [Topic:Orders, Group:billing], actions: 'pub,sub'}
    - {resources: Topic:Orders, actions: Delete, decision: deny, sourceIps: 10.0.0.0/8}
  ops:
    passwordEnv: PASSWORD_OPS
    userType: super
...
";

/// A cluster that has nothing in common with [`SHOP`] but a few names.
const OLD: &str = "\
settings: {tieredStoreGraceHours: 24, messageDelayLevel: 5s}
topics:
  Orders: {queues: 2, order: true, attributes: {max.bytes: 1GB}}
  Old: {queues: 1, order: true}
  007: {queues: 1}
groups:
  billing: {forbiddenTopics: [Orders], popTopics: {007: }}
  old:
users:
  shop:
    passwordEnv: PASSWORD_SHOP
    userStatus: disable
    policy: [{resources: Topic:Old, actions: Pub}]
  old: {passwordEnv: PASSWORD_OPS}
...
";

/// Runs the two subcommands as one user, with the file in a directory.
struct Operator {
    namesrv: String,
    dir: PathBuf,
    user: &'static str,
}

impl Operator {
    fn new(namesrv: SocketAddr, dir: &Path, user: &'static str) -> Self {
        Operator { namesrv: namesrv.to_string(), dir: dir.to_owned(), user }
    }

    fn command(&self, line: &str) -> Command {
        let credentials = self.dir.join(format!("{}.yml", self.user));
        fs::write(&credentials, format!("accessKey: {0}\nsecretKey: {0}{SECRET}\n", self.user)).unwrap();
        let mut command = crate::common::tool::command(&format!("admin {} -n {}", line.trim(), self.namesrv));
        command.arg("--credentials").arg(credentials).current_dir(&self.dir);
        command.env("PASSWORD_SHOP", format!("shop{SECRET}")).env("PASSWORD_OPS", format!("ops{SECRET}"));
        command
    }

    fn apply_command(&self, file: impl AsRef<[u8]>, flags: &str) -> Command {
        fs::write(self.dir.join("cluster.yml"), file).unwrap();
        self.command(&format!("apply cluster.yml {flags}"))
    }

    fn apply(&self, file: impl AsRef<[u8]>, flags: &str) -> Ran {
        let ran = self.apply_command(file, flags).run();
        assert!(!ran.said().contains(SECRET), "{ran:?}");
        ran
    }

    #[track_caller]
    fn assert_in_place(&self, file: impl AsRef<[u8]>) {
        assert_eq!(self.apply(file, "--prune --dry-run --json").json(), json!([]));
    }

    fn dump(&self) -> String {
        self.command("dump").run().succeeds()
    }

    fn definitions(&self) -> Value {
        self.command("dump --json").run().json()
    }
}

fn secured(name: &str) -> (Server, Operator) {
    let server = Server::start(name, &format!("shards=1\n{ACL}"));
    let operator = Operator::new(server.namesrv, &server.dir, "root");
    wait_for("the registration", || operator.command("dump").run().is_success());
    (server, operator)
}

fn names_in(section: &Value) -> Vec<&str> {
    section.as_object().unwrap().keys().map(String::as_str).collect()
}

#[test]
fn a_file_is_established_and_a_second_run_changes_nothing() {
    let (server, operator) = secured("apply-once");
    let before = operator.dump();
    operator.apply(SHOP, "--dry-run --exit-code").fails_with("the cluster differs from the file");
    assert_eq!(operator.dump(), before);
    assert!(operator.apply(SHOP, "--yes").succeeds().contains("topic Orders"));

    let mut root = login(server.broker, "root");
    let orders = root.json(request::GET_TOPIC_CONFIG, &[("topic", "Orders")]);
    let stored = json!({"dedup.window": "300", "max.age": "720h", "message.type": "FIFO", "reserve.time": "168"});
    assert_eq!((&orders["readQueueNums"], &orders["attributes"]), (&json!(4), &stored));
    let billing = root.json(request::GET_SUBSCRIPTIONGROUP_CONFIG, &[("group", "billing")]);
    assert_eq!(billing["groupRetryPolicy"]["customizedRetryPolicy"]["next"], json!([10_000, 60_000]));
    let mut shop = login(server.broker, "shop");
    assert_eq!(shop.send("Orders", 0, "", b"x").code, response::SUCCESS);
    assert_eq!(shop.send("Ledger", 0, "", b"x").code, response::NO_PERMISSION);

    assert!(operator.apply(SHOP, "").stderr.contains("nothing to change"));
    operator.apply(SHOP, "--dry-run --exit-code --prune").succeeds();
}

#[test]
fn a_dump_applied_to_another_cluster_gives_an_equal_dump() {
    let [(first, source), (_second, target)] = ["apply-source", "apply-target"].map(secured);
    source.apply(SHOP, "--yes").succeeds();
    let mut root = login(first.broker, "root");
    for topic in ["%RETRY%billing", "%DLQ%billing"] {
        root.create_topic(topic, 1);
    }
    let definitions = source.definitions();
    assert_eq!(names_in(&definitions["topics"]), ["007", "Ledger", "Orders"]);
    assert_eq!(names_in(&definitions["users"]), ["ops", "shop"]);
    // The first key is in the file of every test's server.
    let settings =
        json!({"cleanFileForciblyEnable": false, "messageDelayLevel": "1s 2s 1m", "tieredStoreGraceHours": 48});
    assert_eq!(definitions["settings"], settings);
    let billing = json!({
        "retryMaxTimes": 5, "consumeMessageOrderly": false, "retryDelays": "10s, 1m", "attributes": {"consume.rate": 100},
        "forbiddenTopics": ["Ledger"], "popTopics": {"Orders": {"popShareQueueNum": 2}},
    });
    assert_eq!(definitions["groups"]["billing"], billing);

    let dump = source.dump();
    assert!(!dump.contains(SECRET), "{dump}");
    source.assert_in_place(&dump);
    target.apply(&dump, "--prune --yes").succeeds();
    assert_eq!(target.dump(), dump);

    let windows = format!("\u{feff}{}", dump.replace('\n', "\r\n"));
    target.assert_in_place(&windows);
    target.assert_in_place(Vec::from_iter(windows.encode_utf16().flat_map(u16::to_le_bytes)));
}

#[test]
fn a_fault_anywhere_in_the_file_changes_nothing() {
    let (_server, operator) = secured("apply-faults");
    operator.apply("topics: {Kept: {attributes: {cleanup.policy: COMPACTION}}}", "").succeeds();
    let before = operator.dump();
    for (old, new, cause) in [
        ("PASSWORD_OPS", "NOT_SET", "the new user ops needs a password, but the variable NOT_SET is not set"),
        ("passwordEnv: PASSWORD_OPS", "password: ops-s3cret", "has no passwords"),
        ("  ops:", "  inner:", "user inner: the servers' configuration defines this user"),
        ("  007:", "  Kept:", "topic Kept: cleanup.policy and queue.type cannot change"),
        ("  007:", "  007: {attributes: {route.aliases: true}}", "route.aliases=true is refused"),
        ("10.0.0.0/8", "10.0.0.0/80", "The source ip is invalid"),
    ] {
        operator.apply(SHOP.replace(old, new), "--yes").fails_with(cause);
    }
    operator.apply(SHOP.replace("PASSWORD_OPS", "NOT_SET"), "--dry-run").succeeds();
    assert_eq!(operator.dump(), before);
}

#[test]
fn a_password_file_lies_beside_the_definitions_and_serves_only_a_new_user() {
    let (server, operator) = secured("apply-password-file");
    let team = server.dir.join("team");
    fs::create_dir(&team).unwrap();
    fs::write(team.join("users.yml"), "users: {app: {passwordFile: app.txt, userType: Super}}").unwrap();
    for (password, warns) in [("first", false), ("second", true)] {
        fs::write(team.join("app.txt"), format!("{password}\r\n")).unwrap();
        let ran = operator.command("apply team/users.yml").run();
        assert!(ran.is_success() && ran.stderr.contains("updateUser changes it") == warns, "{ran:?}");
        signing(server.broker, "app", "first").ok(request::AUTH_LIST_USER, &[], b"");
    }
}

#[test]
fn a_plan_with_a_risk_changes_nothing_without_yes() {
    let (_server, operator) = secured("apply-risks");
    operator.apply(SHOP, "--yes").succeeds();
    let riskier = SHOP.replace("queues: 4", "queues: 8").replace("retryMaxTimes: 5", "retryMaxTimes: 6");
    let refused = operator.apply(&riskier, "");
    refused.fails_with("--yes confirms them");
    assert!(refused.stdout.contains("readQueueNums 4 -> 8") && refused.stdout.contains("moves message groups"));
    operator.assert_in_place(SHOP);
    operator.apply(&riskier, "--yes").succeeds();
    operator.assert_in_place(&riskier);
}

#[test]
fn only_prune_deletes_and_only_with_a_whole_file() {
    let (server, operator) = secured("apply-prune");
    operator.apply(SHOP, "--yes").succeeds();
    let mut root = login(server.broker, "root");
    root.create_topic("%DLQ%no", 1);
    root.sent("007", 0, "", b"x");
    let dump = operator.dump();
    for file in [SHOP, &dump] {
        let line_ends = file.trim_end().match_indices('\n').map(|(at, _)| at + 1);
        for bytes in [0].into_iter().chain(line_ends) {
            assert!(!operator.apply(&file[..bytes], "--prune --yes").is_success(), "{}", &file[..bytes]);
        }
    }
    let fewer =
        SHOP.replace("  007:\n", "").replace(", Group:billing", "").replace("    forbiddenTopics: [Ledger]\n", "");
    let fewer = fewer.replace("  no:\n    retryBackoff: {initial: 1s}\n", "");
    operator.apply(fewer.replace("...", ""), "--prune --yes").fails_with("end it with a line '...'");
    let kept = operator.apply(&fewer, "--yes").stderr;
    assert!(kept.contains("rights of shop on Group:billing") && kept.contains("topic 007"), "{kept}");
    let unconfirmed = operator.apply(&fewer, "--prune");
    assert!(!unconfirmed.is_success() && unconfirmed.stdout.contains("stored messages: 1"), "{unconfirmed:?}");
    assert_eq!(operator.dump(), dump);

    operator.apply(&fewer, "--prune --yes").succeeds();
    let left = operator.definitions();
    assert_eq!([names_in(&left["topics"]), names_in(&left["groups"])], [vec!["Ledger", "Orders"], vec!["billing"]]);
    assert_eq!(left["users"]["shop"]["policy"][0]["resources"], json!(["Topic:Orders"]));
    assert!(left["groups"]["billing"]["forbiddenTopics"].is_null() && !root.has_topic("%DLQ%no"));
    assert!(!operator.command("topicRoute -t 007").run().is_success());
}

#[test]
fn prune_spares_other_sections_the_caller_and_the_servers_users() {
    let (server, root) = secured("apply-caller");
    root.apply(SHOP, "--yes").succeeds();
    let ops = Operator::new(server.namesrv, &server.dir, "ops");
    ops.apply("users: {ops: }", "").fails_with("cannot change its own type");
    ops.apply("users: {}\n...", "--prune").fails_with("--yes");
    let ran = ops.apply("users: {}\n...", "--prune --yes");
    assert!(ran.is_success() && ran.stderr.contains("user ops stays"), "{ran:?}");
    let users = login(server.broker, "root").json(request::AUTH_LIST_USER, &[]);
    assert_eq!(Vec::from_iter(users.as_array().unwrap().iter().map(|it| &it["username"])), ["inner", "ops", "root"]);
    assert_eq!(names_in(&root.definitions()["topics"]).len(), 3);
}

#[test]
fn a_user_who_may_not_list_users_manages_the_rest() {
    // Without authorization, only a super user lists users.
    let server = Server::start("apply-limited", &format!("shards=1\n{ACL}authorizationEnabled=false"));
    add_user(&mut login(server.broker, "root"), "team", &[]);
    let team = Operator::new(server.namesrv, &server.dir, "team");
    wait_for("the registration", || team.command("dump").run().is_success());
    team.apply("topics: {T: }\ngroups: {g: }", "").succeeds();
    let dump = team.command("dump").run();
    assert!(dump.stderr.contains("the dump has no section users") && !dump.stdout.contains("users"), "{dump:?}");
    assert_eq!(team.definitions()["topics"], json!({"T": {"queues": 8}}));
    team.assert_in_place(dump.stdout);
    team.apply("users: {}\n...", "--prune").fails_with("the file has users, but this was not read");
}

#[test]
fn each_broker_group_gets_its_own_variant() {
    let dir = test_dir("apply-groups");
    let names = name_servers(&dir);
    let addresses = names.each_ref().map(|it| it.addr.to_string());
    let [a, mut b] = ["a", "b"].map(|name| master(&dir, name, &addresses, "shards=1").started());
    routed(&names[0], "TBW102", &["a", "b"]);
    let operator = Operator { namesrv: addresses.join(";"), dir, user: "root" };
    let file = "topics:\n  All:\n  One: {brokers: a, order: true}\n  Uneven:\n  - {brokers: a, queues: 2, order: true}\n  \
                - {queues: 3, order: true}\n...";
    operator.apply(file, "").succeeds();
    let uneven =
        json!([{"brokers": ["a"], "queues": 2, "order": true}, {"brokers": ["b"], "queues": 3, "order": true}]);
    let topics = json!({"All": {"queues": 8}, "One": {"brokers": ["a"], "queues": 8, "order": true}, "Uneven": uneven});
    assert_eq!(operator.definitions()["topics"], topics);
    operator.assert_in_place(operator.dump());

    // A run that was killed between two NameServers.
    let list = [("namespace", "ORDER_TOPIC_CONFIG"), ("key", "Uneven")];
    names[1].client().ok(request::DELETE_KV_CONFIG, &list, b"");
    operator.apply(file, "").succeeds();
    assert_eq!(names[1].client().ok(request::GET_KV_CONFIG, &list, b"").get("value"), Some("a:2;b:3"));

    a.client().sent("One", 0, "", b"x");
    operator.apply(file.replace("brokers: a, order", "order"), "").fails_with("--yes");
    operator.apply(file.replace("All:", "All: {brokers: b}"), "--prune --yes").succeeds();
    routed(&names[0], "All", &["b"]);

    b.kill();
    assert!(!operator.apply(file, "").is_success() && !a.client().has_topic("All"));
    let partial = admin_command(names[0].addr, "dump").run();
    assert!(!partial.is_success() && partial.stdout.is_empty(), "{partial:?}");
}

/// Stands between the tool and both servers, and counts what passes.
struct Watch {
    namesrv: Relay,
    _broker: Relay,
    counts: Arc<Counts>,
}

#[derive(Default)]
struct Counts {
    requests: AtomicUsize,
    bytes: AtomicUsize,
    changes: AtomicUsize,
}

impl Watch {
    /// The server carries out change number `last_change`, but its response is withheld.
    fn of(server: &Server, last_change: usize) -> Self {
        let counts = Arc::new(Counts::default());
        let relay = |to: SocketAddr, broker_relay: Option<SocketAddr>| {
            let (counts, broker) = (counts.clone(), server.broker);
            Relay::with(to, move |passage| {
                let (mut client, mut server) = (&passage.client, &passage.server);
                while let Ok(asked) = frames::read(client) {
                    server.write_all(&asked)?;
                    let answer = frames::read(server)?;
                    counts.requests.fetch_add(1, SeqCst);
                    counts.bytes.fetch_add(asked.len() + answer.len(), SeqCst);
                    let name = request::name(frames::decode(&asked).code).to_string();
                    let is_change =
                        ["UPDATE", "CREATE", "DELETE", "PUT_", "SET_MESSAGE"].iter().any(|it| name.contains(it));
                    if !is_change || counts.changes.fetch_add(1, SeqCst) + 1 != last_change {
                        let shown = broker_relay.map(|shown| frames::with_address(&answer, broker, shown));
                        client.write_all(&shown.unwrap_or(answer))?;
                    }
                }
                Ok(())
            })
        };
        let broker = relay(server.broker, None);
        Watch { namesrv: relay(server.namesrv, Some(broker.address)), _broker: broker, counts }
    }
}

#[test]
fn a_second_run_finishes_one_that_was_killed_at_any_step() {
    let (server, operator) = secured("apply-killed");
    operator.apply(SHOP, "--yes").succeeds();
    let wanted = operator.dump();
    for last_change in 1..100 {
        operator.apply(OLD, "--prune --yes").succeeds();
        let mut root = login(server.broker, "root");
        root.create_topic("%DLQ%old", 1);
        let watch = Watch::of(&server, last_change);
        let mut command =
            Operator::new(watch.namesrv.address, &server.dir, "root").apply_command(SHOP, "--prune --yes");
        let mut run = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        let has_arrived = || watch.counts.changes.load(SeqCst) == last_change;
        wait_for("the step, or the end", || has_arrived() || run.try_wait().unwrap().is_some());
        run.kill().unwrap();
        let status = run.wait().unwrap();
        if has_arrived() {
            operator.apply(SHOP, "--prune --yes").succeeds();
        }
        operator.assert_in_place(SHOP);
        assert_eq!(operator.dump(), wanted, "change {last_change}");
        let routed = operator.command("topicList").run().succeeds();
        assert!(
            !routed.to_lowercase().contains("old") && !root.has_topic("%DLQ%old"),
            "change {last_change}: {routed}"
        );
        if !has_arrived() {
            assert!(status.success() && last_change > 15, "{status} after {last_change} changes");
            return;
        }
    }
    panic!("the run never ended");
}

#[test]
fn the_cost_grows_in_line_with_the_topics_and_groups() {
    let cost = |count: usize| {
        let (server, operator) = secured(&format!("apply-cost-{count}"));
        let lines =
            |prefix: &str, entry: &str| String::from_iter((0..count).map(|n| format!("  {prefix}{n:04}: {entry}\n")));
        let file = format!("topics:\n{}groups:\n{}...", lines("T", "{queues: 1}"), lines("g", ""));
        let watch = Watch::of(&server, usize::MAX);
        let watched = Operator::new(watch.namesrv.address, &server.dir, "root");
        watched.apply(&file, "--timeout 60").succeeds();
        watched.assert_in_place(&file);
        let all = operator.definitions();
        assert_eq!([names_in(&all["topics"]).len(), names_in(&all["groups"]).len()], [count; 2]);
        [&watch.counts.requests, &watch.counts.bytes].map(|count| count.load(SeqCst))
    };
    let [[_, few_bytes], [requests, bytes]] = [500, 5000].map(cost);
    assert!(requests < 100 && bytes < 10 * few_bytes, "{requests} requests; {few_bytes} and {bytes} bytes");
}
