//! A setting is either honoured or rejected, and changing one never hides stored data.
use crate::common::halves::{self, COMMIT, Half};
use crate::common::tool::{Ran, Run, command};
use crate::common::{Process, Server, clock, settings, test_dir};
use uringmq_controller::ControllerConfig;
use uringmq_kit::{Pop, free_port, props};
use uringmq_namesrv::NamesrvConfig;
use uringmq_proto::codes::{request, response};

/// A configuration line that asks for security but would not provide it, and the text that the error must contain.
type Promise = (&'static str, &'static str);

/// The lines that no server can read.
const UNREADABLE: [Promise; 5] = [
    ("AclEnable=true", "line 1: AclEnable"),
    ("tls.server.mode=\"enforcing\" # always", "line 1: tls.server.mode"),
    ("authorizationEnabled=TRUE", "line 1: authorizationEnabled"),
    ("useTls=true", "line 1: useTls"),
    ("NodeAddresses=10.0.0.1", "line 1: NodeAddresses"),
];
/// The lines that need users. A broker looks for those in its files, so the lines alone are valid there.
const WITHOUT_USERS: [Promise; 2] =
    [("aclEnable=true", "aclEnable"), ("authenticationEnabled=true", "authenticationEnabled")];
/// The lines with which TLS cannot be set up.
const WITHOUT_AUTHORITY: [Promise; 2] = [
    ("tls.server.authClient=true", "tls.server.authClient=true needs"),
    ("tls.server.need.client.auth=require", "tls.server.need.client.auth=require needs"),
];

fn assert_start_fails(server: &'static str, (line, named): Promise) {
    let mut process = Process::new(server, test_dir("settings-security"));
    let (port, namesrv) = (free_port(), free_port());
    let conf = format!(
        "{line}\nlistenPort={port}\nbindAddress=127.0.0.1\nnamesrvAddr=127.0.0.1:{namesrv}\nstorePathRootDir=store\n\
         controllerStorePath=store\nmetricsPromExporterPort=0\n"
    );
    let refusal = process.start(&conf).expect_err(&format!("the start must fail with {line}"));
    assert!(refusal.lines().last().unwrap().contains(named), "{server}: {refusal}");
}

#[test]
fn a_line_that_only_promises_security_is_refused_by_name() {
    for (line, named) in UNREADABLE {
        for why in settings::refusals(line) {
            assert!(why.contains(named), "{why}");
        }
    }
    for (line, named) in WITHOUT_USERS {
        for why in [settings::refusal::<NamesrvConfig>(line), settings::refusal::<ControllerConfig>(line)] {
            assert!(why.contains(named), "{why}");
        }
    }
    for (line, named) in WITHOUT_AUTHORITY {
        let why = settings::tls_refusal(line);
        assert!(why.contains(named), "{why}");
    }
}

#[test]
fn no_server_starts_open_when_its_configuration_promises_security() {
    for server in ["standalone", "broker", "namesrv", "controller"] {
        assert_start_fails(server, UNREADABLE[0]);
        assert_start_fails(server, WITHOUT_AUTHORITY[0]);
    }
    for server in ["standalone", "broker"] {
        for promise in WITHOUT_USERS {
            assert_start_fails(server, promise);
        }
    }
}

/// Runs `line` beside a file `my.conf` with `text`.
fn run_with_file(line: &str, text: &str) -> Ran {
    let dir = test_dir("settings-checked");
    std::fs::write(dir.join("my.conf"), text).unwrap();
    std::fs::write(dir.join("acl.yml"), "accounts: []").unwrap();
    let output = command(line).current_dir(&dir).env("HOME", &dir).env_remove("ROCKETMQ_HOME").run();
    assert_eq!(std::fs::read_dir(&dir).unwrap().count(), 2, "{line} has written a file");
    output
}

#[test]
fn a_check_without_a_start_refuses_the_security_that_a_start_refuses() {
    let node = "node --peers 127.0.0.1,127.0.0.2,127.0.0.3 --address 127.0.0.1 --dir data --insecure -p";
    let brokers = ["standalone -p", "broker -p", "admin doctor", node];
    let all = [&brokers[..], &["namesrv -p", "controller -p"]].concat();
    let unverified = "bindAddress=0.0.0.0\ntls.enable=true";
    let without_mode = "tls.server.need.client.auth=require\ntls.server.trustCertPath=ca.pem";
    for (commands, text, cause) in [
        (&all[..], unverified, "would accept any certificate"),
        (&all[..], without_mode, "or tls.server.mode=permissive"),
        (&all[..], "tls.server.mode=enforcing\ntls.server.certPath=a.pem\ntls.server.keyPath=a.key", "cannot read 'a."),
        (&brokers[..3], "bindAddress=127.0.0.1\naclEnable=true", "need aclFilePath"),
        (&brokers[..3], "bindAddress=127.0.0.1\nauthenticationEnabled=true", "needs a first user"),
        (&brokers[..1], "aclEnable=true\naclFilePath=acl.yml", "its NameServer can have none"),
        (
            &["node --peers 192.0.2.1,192.0.2.2,192.0.2.3 --address 192.0.2.1 --dir data -p"],
            "",
            "accept that with --insecure",
        ),
    ] {
        for line in commands {
            let output = run_with_file(&format!("{line} -c my.conf"), text);
            assert!(output.code == Some(1) && output.said().contains(cause), "{line}: {text}: {}", output.said());
        }
    }
    for line in all {
        let output =
            run_with_file(&format!("{line} -c my.conf"), &format!("{unverified}\ntls.client.authServer=false"));
        assert!(output.is_success(), "{line}: {}", output.said());
    }
    assert!(run_with_file("broker -p -c my.conf", "aclEnable=true\naclFilePath=acl.yml").is_success());
}

#[test]
fn security_cannot_be_promised_at_run_time_and_does_not_concern_the_store_tools() {
    let mut server = Server::start("settings-security-update", "aclEnable=false");
    let refused = server.client().call(request::UPDATE_BROKER_CONFIG, &[], b"aclEnable=true");
    assert!(
        refused.code != response::SUCCESS && refused.remark.as_ref().is_some_and(|why| why.contains("aclEnable")),
        "{refused:?}"
    );
    server.check_healthy("a refused update");
    assert!(server.stop().success());
    let conf = server.dir.join("broker.conf");
    let promises = UNREADABLE.iter().chain(&WITHOUT_USERS).chain(&WITHOUT_AUTHORITY);
    let lines = Vec::from_iter(promises.map(|(line, _)| *line));
    std::fs::write(&conf, std::fs::read_to_string(&conf).unwrap() + &lines.join("\n")).unwrap();
    command("store check").arg(server.store()).arg("-c").arg(conf).run().succeeds();
}

#[test]
fn lowering_max_message_size_loses_no_stored_message() {
    let (mut server, clock) = clock::start("settings-smaller", "shards=2\nmessageDelayLevel=1h");
    let body = vec![7; 200_000];
    let mut client = server.client();
    let waiting = [("Plain", "TAGS", "TagA"), ("Delayed", "DELAY", "1"), ("Timed", "TIMER_DELAY_SEC", "3600")];
    for (topic, property, value) in waiting {
        client.create_topic(topic, 1);
        client.sent(topic, 0, &props(&[("KEYS", "large"), (property, value)]), &body);
    }
    client.create_topic("Half", 1);
    let sent =
        client.sent("Half", 0, &props(&[("UNIQ_KEY", "k"), ("TRAN_MSG", "true"), ("PGROUP", "producers")]), &body);
    let half =
        Half { offset: sent.queue_offset, phy: i64::from_str_radix(&sent.msg_id[16..], 16).unwrap(), key: "k".into() };
    client.pop_all(&Pop { invisible_ms: 3_600_000, ..Pop::of("Plain", "g") }, 1);
    assert!(server.stop().success());

    server.settings += "\nmaxMessageSize=65536";
    let mut client = server.resume();
    assert_eq!(client.send("Plain", 0, "", &body).code, response::MESSAGE_ILLEGAL, "the limit holds for new messages");
    halves::end(&mut client, "producers", &half, COMMIT);
    clock.elapse(3610).expect("the clock moves");
    for topic in ["Plain", "Delayed", "Timed", "Half", "%RETRY%g_Plain"] {
        client.await_end(topic, 0, 1);
        assert!(client.pull_all(topic, 0, 0, 1)[0].body == body, "{topic}");
    }
    assert!(client.query("Plain", "large", &[]).1[0].body == body);
}
