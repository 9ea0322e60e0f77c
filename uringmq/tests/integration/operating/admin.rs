//! Tests `uringmq admin` against running servers, and other commands and flags that operators use.
use crate::common::group::{CONTROLLER, Group, NAME, NAME_SERVER};
use crate::common::tool::{self, Run, admin, run_admin};
use crate::common::{Server, test_dir, uringmq};
use std::io::{ErrorKind, Write};
use std::os::unix::net::UnixDatagram;
use std::time::Duration;
use uringmq_kit::{Pull, Running, eventually, free_port, until};

#[test]
fn replicas_are_shown_and_a_master_is_elected() {
    let group = Group::synced("admin-group", 2, "");
    let (namesrv, controller, (master, epoch)) =
        (group.servers[NAME_SERVER].addr, group.servers[CONTROLLER].addr, group.master());
    assert!(eventually(|| admin(namesrv, "clusterList")[1]["state"] == "ready"));
    let status = admin(namesrv, "haStatus -c DefaultCluster");
    assert_eq!(status[group.brokers[master].addr.to_string()]["slaves"][0]["inSync"], true, "{status}");
    assert_eq!(
        admin(namesrv, &format!("getControllerMetaData -a {controller}"))["leaderAddress"],
        controller.to_string()
    );
    let replicas = admin(namesrv, &format!("getSyncStateSet -a {controller} -c DefaultCluster"));
    assert!(
        replicas[0]["inSync"] == true
            && replicas[1]["inSync"] == true
            && replicas[0]["master"] != replicas[1]["master"],
        "{replicas}"
    );
    let elect = format!("electMaster -a {controller} -b {} -bn {NAME} -c DefaultCluster", group.id_of(1 - master));
    let elected = admin(namesrv, &elect);
    assert!(
        elected["master"] == group.brokers[1 - master].addr.to_string() && elected["masterEpoch"] == epoch + 1,
        "{elected}"
    );
    assert_eq!(admin(namesrv, "updateTopic -t AfterElection")[0]["address"], elected["master"]);
}

#[test]
fn an_election_needs_only_the_address_of_the_replica() {
    let group = Group::synced("admin-by-host", 2, "");
    let (namesrv, slave) = (group.servers[NAME_SERVER].addr, group.brokers[1 - group.master().0].addr);
    assert!(eventually(|| admin(namesrv, "clusterList")[1]["state"] == "ready"));
    for line in ["getSyncStateSet", "getSyncStateSet localhost"] {
        assert_eq!(admin(namesrv, line).as_array().unwrap().len(), 2, "{line}");
    }
    assert_eq!(admin(namesrv, "getControllerMetaData")["leaderAddress"], group.servers[CONTROLLER].addr.to_string());
    run_admin(namesrv, "electMaster 127.0.0.1").fails_with("has several replicas, so give one as HOST:PORT");
    run_admin(namesrv, "electMaster 127.0.0.9").fails_with("no replica on 127.0.0.9");
    assert_eq!(admin(namesrv, &format!("electMaster {slave}"))["master"], slave.to_string());
}

#[test]
fn standalone_takes_its_ports_from_flags_and_tells_systemd() {
    let (dir, [namesrv, broker, console]) = (test_dir("admin-standalone"), [(); 3].map(|()| free_port().to_string()));
    std::fs::write(dir.join("my.conf"), "bindAddress=127.0.0.1\nbrokerIP1=127.0.0.1\nstorePathRootDir=store\nmappedFileSizeCommitLog=1048576\nlistenport=1\n").unwrap();
    let ports = format!("--namesrv-port {namesrv} --broker-port {broker} --console-port {console} --grpc-port 0");
    let standalone = || tool::command(&format!("standalone -c my.conf {ports}"));
    let printed = standalone().arg("-p").current_dir(&dir).run().stdout;
    assert!(
        printed.contains(&format!("source: flag --broker-port\nlistenPort={broker}\n")) && !dir.join("store").exists(),
        "{printed}"
    );
    assert!(printed.contains("\nmetricsPromExporterHost=127.0.0.1\n"));

    // A socket's path has at most 108 bytes.
    let short = tempfile::tempdir().unwrap();
    let systemd = UnixDatagram::bind(short.path().join("notify")).unwrap();
    systemd.set_read_timeout(Some(Duration::from_secs(90))).unwrap();
    let server = Running::spawn(
        standalone().current_dir(&dir).env("NOTIFY_SOCKET", short.path().join("notify")),
        &dir.join("log"),
    );
    let mut notice = [0; 64];
    let length = until("the notice", || match systemd.recv(&mut notice) {
        Err(error) if error.kind() == ErrorKind::Interrupted => None,
        received => Some(received.unwrap()),
    });
    assert_eq!(notice[..length].trim_ascii(), b"READY=1");
    let namesrv = format!("127.0.0.1:{namesrv}").parse().unwrap();
    assert_eq!(admin(namesrv, "clusterList")[0]["address"], format!("127.0.0.1:{broker}"));
    let server = server.ready().unwrap();
    assert!(server.said.contains(&format!("console  http://127.0.0.1:{console}/\n")), "{}", server.said);

    let conf = format!("doctor -c {}", dir.join("my.conf").display());
    for line in ["doctor", &conf] {
        let said = run_admin(namesrv, line).stdout;
        assert!(
            said.contains("listenport is not a known key; did you mean listenPort?\n      Correct or remove"),
            "{said}"
        );
    }
    drop(server);
    let failed = run_admin(namesrv, "doctor");
    assert!(failed.code == Some(1) && failed.stdout.contains("\nfail  NameServer"));
}

#[test]
fn a_mistyped_name_is_never_a_silent_success() {
    let server = Server::start("admin-typos", "");
    server.await_registration();
    admin(server.namesrv, "produce -t T hello");
    server.namesrv_client().await_route("T");
    for (line, status, words) in [
        ("wipeWritePerm -b nope", 1, "broker nope does not exist"),
        ("clusterList -c Nope", 1, "Nope"),
        ("consumerProgress -g nope", 1, "group nope does not exist"),
        ("consumerProgress -t Nope", 1, "topic Nope does not exist"),
        ("statsAll -t Nope", 1, "topic Nope does not exist"),
        ("cloneGroupOffset -s nope -d other -t T", 1, "group nope has no offsets on topic T"),
        ("updateBrokerConfig -c DefaultCluster -k nokey -v 1", 1, "nokey is not a known key"),
        ("updateNamesrvConfig -k nokey -v 1", 1, "nokey is not a known key"),
        ("updateTopicPerm -c DefaultCluster -t T -p 9", 2, "expected a number from 0 to 7"),
        ("produce -t T --whole", 1, "standard input is empty"),
        ("deleteTopic -c DefaultCluster -t Nope", 0, "warning: topic Nope does not exist"),
        ("deleteSubGroup -c DefaultCluster -g nope", 0, "warning: group nope does not exist"),
    ] {
        let output = run_admin(server.namesrv, line);
        assert!(output.code == Some(status) && output.stderr.contains(words), "{output:?}");
    }
    assert!(run_admin(server.broker, "topicList").stderr.contains("is not a NameServer"));
}

#[test]
fn a_group_without_offsets_and_a_held_pull_are_shown() {
    let server = Server::start("admin-pulls", "");
    let mut client = server.client_with_topic("T", 2);
    client.send_many("T", 0, "", 1);
    client.pull_all("T", 0, 0, 1);
    let view = || admin(server.namesrv, "lag -g test-group");
    assert!(eventually(|| run_admin(server.namesrv, "topicRoute -t T").is_success()));
    assert!(view()["findings"][0]["cause"].as_str().unwrap().contains("has no offsets there"));
    client.subscribe("test-group", "T");
    client.ask_pull(&Pull { suspend_ms: 600_000, ..Pull::at("T", 1, 0) });
    let is_pulled = |queue: &serde_json::Value| queue["queue"] == 1 && queue["pulledBy"] == "client-of-test-group";
    assert!(eventually(|| view()["queues"].as_array().unwrap().iter().any(is_pulled)), "{}", view());
}

#[test]
fn a_closed_output_neither_aborts_a_command_nor_hides_its_failure() {
    let mut server = Server::start("admin-closed", "brokerName=broker-a");
    server.await_registration();
    admin(server.namesrv, "produce -t T -q 0 hello");
    server.namesrv_client().await_route("T");
    let namesrv = server.namesrv;
    let status = |line: String| {
        let (_, closed) = std::io::pipe().unwrap();
        // A child that another test is starting may hold the other end for a moment.
        assert!(eventually(|| (&closed).write(b"-").is_err()));
        uringmq().args(line.split(' ')).stdout(closed).output().unwrap().status.code()
    };
    assert_eq!(status(format!("admin consume -t T --follow -n {namesrv}")), Some(0));
    assert_eq!(status(format!("admin drain -b broker-a --wait --ignoreUnread -n {namesrv}")), Some(1));
    assert_eq!(status("admin doctor -c missing.conf".to_owned()), Some(1));
    assert_eq!(status(format!("admin secure --dir {}/keys", server.store().display())), Some(141));
    assert!(server.stop().success());
    std::fs::write(server.store().join("consumequeue/T/0/00000000000000000000"), [7; 20]).unwrap();
    assert_eq!(status(format!("store check {}", server.store().display())), Some(1));
}

#[test]
fn standalone_keeps_the_updates_of_its_name_server() {
    let mut server = Server::start("admin-namesrv", "");
    admin(server.namesrv, "updateNamesrvConfig -k orderMessageEnable -v true");
    server.kill_and_start();
    assert_eq!(admin(server.namesrv, "getNamesrvConfig")[server.namesrv.to_string()]["orderMessageEnable"], "true");
}

#[test]
fn manual_pages_name_the_subcommands() {
    assert!(tool::run("man").stdout.contains(".TH uringmq 1"));
    let dir = test_dir("admin-man");
    tool::command("man --dir").arg(&dir).run().succeeds();
    assert!(std::fs::read_to_string(dir.join("uringmq-admin-consume.1")).unwrap().contains("follow"));
}
