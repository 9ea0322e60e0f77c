//! Tests access control for the web console's API, and its diagnosis of consumer groups.
use crate::common::Server;
use crate::common::http::{CSRF_HEADER, Http, log_in};
use crate::common::security::{SecuritySetup, add_user, secured};
use crate::common::tool::{admin, run_admin};
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt;
use uringmq_kit::{Client, Pull, eventually};
use uringmq_proto::codes::{request, response};
use uringmq_security::Transport;

/// Creates a dead letter for group `g`, and returns the form body for `POST /api/resend` that resends it.
pub(crate) fn create_dead_letter(server: &Server, client: &mut Client) -> String {
    client.create_topic("T", 1);
    client.sent("T", 0, "", b"secret body");
    let message = client.pull_all("T", 0, 0, 1).remove(0);
    client.dead_letter(&message, "g");
    client.pull_all("%DLQ%g", 0, 0, 1);
    for topic in ["%DLQ%g", "%RETRY%g"] {
        server.namesrv_client().await_route(topic);
    }
    format!("group=g&id={}", Http::of(server).result("/api/dead-letters?group=g")[0]["offsetId"].as_str().unwrap())
}

#[test]
fn bodies_from_another_host_and_every_change_need_a_login() {
    let server = Server::start("console-rights", "consoleAllowedHosts=mq.example.com");
    let (http, mut client) = (Http::of(&server), server.client());
    let (form, file) = (create_dead_letter(&server, &mut client), server.table("consolePassword"));
    assert!(http.addr.ip().is_loopback() && eventually(|| file.exists()));
    assert_eq!(std::fs::metadata(&file).unwrap().permissions().mode() & 0o077, 0);
    let password = std::fs::read_to_string(&file).unwrap();
    assert_eq!([log_in(&http, "admin", "guess"), log_in(&http, "root", password.trim())], [Err(403), Err(403)]);
    let session = log_in(&http, "admin", password.trim()).unwrap();
    for elsewhere in ["Host: mq.example.com", "X-Forwarded-For: 192.0.2.1"] {
        assert_eq!(http.call("GET /api/topics", &[elsewhere], "").0, 200);
        for line in ["GET /api/messages?topic=T", "GET /api/dead-letters?group=g"] {
            assert_eq!(http.call(line, &[elsewhere], "").0, 401, "{line}");
            assert!(http.call(line, &[elsewhere, &session], "").1.contains("secret body"), "{line}");
        }
    }
    assert_eq!(http.call("POST /api/resend", &[CSRF_HEADER], &form).0, 401);
    assert_eq!(http.call("POST /api/resend", &[&session], &form).0, 403);
    assert_eq!(http.call(&format!("GET /api/resend?{form}"), &[CSRF_HEADER, &session], "").0, 404);
    assert_eq!(client.bounds("%RETRY%g", 0), (0, 0));
    assert_eq!(http.call("POST /api/resend", &[CSRF_HEADER, &session], &form).0, 200);
    let again = client.pull_all("%RETRY%g", 0, 0, 1).remove(0);
    assert_eq!(
        (again.body.as_slice(), again.prop("RETRY_TOPIC"), again.reconsume_times),
        (&b"secret body"[..], Some("T"), 0)
    );
    assert_eq!(http.call("POST /api/resend", &[CSRF_HEADER, &session], &format!("{form}&to=topic")).0, 200);
    assert_eq!(client.pull_all("T", 0, 1, 1)[0].prop("RETRY_TOPIC"), None);

    std::fs::write(&file, "another\n").unwrap();
    assert_eq!(http.call("POST /api/resend", &[CSRF_HEADER, &session], &form).0, 401);
    assert!((0..10).any(|_| log_in(&http, "admin", "guess") == Err(429)));
    assert!(!server.log().contains(password.trim()));
}

#[test]
fn a_loopback_console_refuses_foreign_host_names_unless_they_are_listed() {
    let mut server = Server::stopped("console-hosts", "");
    let hosts = ["localhost:1", "[::1]:1", "MQ.example.com.:8443", "localhost.example.org"];
    for (list, expected) in [
        ("", [200, 200, 403, 403]),
        ("other, https://mq.example.com/", [200, 200, 200, 403]),
        ("*.example.com", [200, 200, 200, 403]),
        ("*", [200; 4]),
    ] {
        server.settings = format!("consoleAllowedHosts={list}");
        server.kill_and_start();
        let http = Http::of(&server);
        let statuses = |line| hosts.map(|host| http.call(line, &[&format!("Host: {host}")], "").0);
        assert_eq!(["GET /", "GET /api/topics", "GET /metrics"].map(statuses), [expected; 3], "{list}");
        assert_eq!(statuses("GET /healthz"), [200; 4]);
    }
}

#[test]
fn a_session_works_beside_the_basic_login_of_a_proxy() {
    let (server, _) = secured("console-basic", "");
    let (http, basic) = (Http::of(&server), "Authorization: Basic dXNlcjpwYXNz");
    let session = log_in(&http, "root", "root-s3cret").unwrap().replace("Authorization: Bearer", "X-Console-Token:");
    assert_eq!(http.call("GET /api/topics", &[basic, &session], "").0, 200);
    assert_eq!(http.call("GET /api/topics", &[basic], "").0, 401);
    let script = http.get("/login.js").1;
    assert!(script.contains("X-Console-Token") && !script.contains("Authorization"));
}

#[test]
fn with_acl_only_an_enabled_user_sees_anything() {
    let (server, mut root) = secured("console-acl", "consolePassword=unused");
    let http = Http::of(&server);
    add_user(&mut root, "app", &["* All"]);
    root.ok(
        request::AUTH_CREATE_USER,
        &[("username", "boss")],
        br#"{"username":"boss","password":"pw","userType":"Super"}"#,
    );
    assert_eq!(["/api/topics", "/", "/metrics"].map(|path| http.get(path).0), [401, 200, 401]);
    assert_eq!([log_in(&http, "admin", "unused"), log_in(&http, "app", "guess")], [Err(403), Err(403)]);
    let session = log_in(&http, "boss", "pw").unwrap();
    assert_eq!(http.call("GET /api/topics", &[&session], "").0, 200);
    root.ok(request::AUTH_UPDATE_USER, &[("username", "boss")], br#"{"username":"boss","userStatus":"disable"}"#);
    assert_eq!(http.call("GET /api/topics", &[&session], "").0, 401);
}

#[test]
fn a_secured_cluster_serves_the_console_by_tls_and_admin_with_its_credentials() {
    let mut server = Server::stopped("console-closed", "");
    let setup = SecuritySetup::make(&server.dir, "security");
    server.settings = setup.settings.clone();
    server.start_stopped();
    let tools = setup.dir.join("tools.yml");
    let password = uringmq_security::signature::Credentials::from_file(&tools).unwrap().secret().to_owned();
    let http = Http::of(&server).through(Transport::for_client(None, true).unwrap());
    let session = log_in(&http, "admin", &password).unwrap();
    assert!(http.call("GET /api/overview", &[&session], "").1.contains(r#""state":"ready""#));

    let tls = format!("--tls-ca {}", setup.dir.join("ca.pem").display());
    let refusal = |line: &str| run_admin(server.namesrv, line).stderr;
    assert!(refusal("lag").contains("--tls") && refusal(&format!("lag {tls}")).contains("--credentials"));
    let other = SecuritySetup::make(&server.dir, "other").dir.join("ca.pem");
    assert!(refusal(&format!("topicList --tls-ca {}", other.display())).contains("certificate"));
    let run = |line: &str| admin(server.namesrv, &format!("{line} {tls} --credentials {}", tools.display()));
    run("createUser -c DefaultCluster -u app -p first -t Normal");
    run("updateUser -c DefaultCluster -u app -s disable");
    assert_eq!(run("getUser -c DefaultCluster -u app")[0]["userStatus"], "disable");
    assert_eq!(run("listUser -c DefaultCluster -f ap").as_array().unwrap().len(), 1);
    run("createAcl -c DefaultCluster -s User:app -r Topic:a,Group:b -a Pub,Sub -d Allow -i 10.0.0.0/8");
    run("createAcl -c DefaultCluster -s User:app -r Group:b -a Get -d Allow -i 10.0.0.0/8");
    assert_eq!(run("listAcl -c DefaultCluster -r Group")[0]["actions"], json!(["Pub", "Sub", "Get"]));
    run("updateAcl -c DefaultCluster -s User:app -r Topic:a -a Pub -d Deny --replace");
    run("deleteAcl -c DefaultCluster -s User:app -r Group:b");
    let entries = run("getAcl -c DefaultCluster -s User:app");
    assert!(
        entries == run("listAcl -c DefaultCluster -r Topic")
            && entries[0]["decision"] == "Deny"
            && entries[1].is_null(),
        "{entries}"
    );
    run("deleteUser -c DefaultCluster -u app");
    for line in ["getUser", "deleteUser"] {
        let said = refusal(&format!("{line} -c DefaultCluster -u app {tls} --credentials {}", tools.display()));
        assert!(said.contains("user app does not exist"), "{said}");
    }
    assert!(!run("listUser -c DefaultCluster").to_string().contains(&password));
    assert_eq!(run_admin(server.namesrv, &format!("clusterList {tls}")).code, Some(1));
    assert_eq!(run("produce -t Closed hello")["status"], "SEND_OK");
}

#[test]
fn the_idle_queue_the_lock_and_the_differing_member_are_named() {
    let server = Server::start("console-findings", "shards=2\nbrokerName=b");
    let (http, mut first, mut second) = (Http::of(&server), server.client(), server.client());
    first.create_topic("T", 3);
    (0..3).for_each(|queue| first.send_many("T", queue, "", 2));
    (0..3).for_each(|queue| drop(first.pull_all("T", queue, 0, 2)));
    first.update_group(serde_json::json!({"groupName": "g", "attributes": {"+subscription.strict": "false"}}));
    first.subscribe("g", "T");
    assert_eq!(first.commit("g", "T", 0, 1).code, response::SUCCESS);
    first.pull(&Pull { group: "g", ..Pull::at("T", 0, 1) });
    let lock = br#"{"clientId":"gone","consumerGroup":"g","mqSet":[{"topic":"T","brokerName":"b","queueId":2}]}"#;
    second.ok(request::LOCK_BATCH_MQ, &[], lock);
    second.heartbeat("g", "T", ("TAG", "A"), "CONSUME_FROM_FIRST_OFFSET");
    let view = http.result("/api/group?name=g");
    let causes = |view: &Value| {
        Vec::from_iter(
            view["findings"].as_array().unwrap().iter().map(|found| found["cause"].as_str().unwrap().to_owned()),
        )
    };
    let expected = [
        "The members' subscriptions differ: client-of-g subscribes to T (*); client-of-g subscribes to T (A).",
        "Queue 2 of T on b: locked by gone, which is not a member of the group.",
        "Queue 1 of T on b: no consumer is pulling.",
    ];
    assert_eq!(causes(&view)[..3], expected);
    assert_eq!(causes(&admin(server.namesrv, "lag -g g"))[..3], expected);
    let pulled = view["queues"].as_array().unwrap().iter().find(|queue| queue["topic"] == "T").unwrap();
    assert_eq!(
        [&pulled["lag"], &pulled["inFlight"], &pulled["pulledBy"]],
        [&Value::from(1), &1.into(), &"client-of-g".into()]
    );
}

#[test]
fn the_console_can_be_turned_off_and_no_request_turns_it_on() {
    let server = Server::start("console-off", "consoleEnable=false");
    assert_eq!(["/", "/api/session", "/healthz"].map(|path| Http::of(&server).get(path).0), [404, 404, 200]);
    assert_eq!(
        server.client().call(request::UPDATE_BROKER_CONFIG, &[], b"consoleEnable=true").code,
        response::NO_PERMISSION
    );
}
