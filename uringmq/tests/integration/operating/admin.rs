//! Tests `uringmq admin` against running servers, and other commands and flags that operators use.
use super::{admin, try_admin};
use crate::common::{Pull, Running, Server, eventually, free_port, test_dir, until, uringmq};
use crate::failover::group::{Group, NAME};
use std::io::ErrorKind;
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

fn text(bytes: Vec<u8>) -> String {
    String::from_utf8(bytes).unwrap()
}

#[test]
fn replicas_are_shown_and_a_master_is_elected() {
    let group = Group::start("admin-group", 2, "");
    group.in_sync(&[1, 2]);
    let (namesrv, controller, (master, epoch)) = (group.servers[1].addr, group.servers[0].addr, group.master());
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
    let elected = admin(
        namesrv,
        &format!("electMaster -a {controller} -b {} -bn {NAME} -c DefaultCluster", group.id_of(1 - master)),
    );
    assert!(
        elected["master"] == group.brokers[1 - master].addr.to_string() && elected["masterEpoch"] == epoch + 1,
        "{elected}"
    );
}

#[test]
fn standalone_takes_its_ports_from_flags_and_tells_systemd() {
    let (dir, [namesrv, broker, console]) = (test_dir("admin-standalone"), [(); 3].map(|()| free_port().to_string()));
    std::fs::write(dir.join("my.conf"), "bindAddress=127.0.0.1\nbrokerIP1=127.0.0.1\nstorePathRootDir=store\nmappedFileSizeCommitLog=1048576\nlistenport=1\n").unwrap();
    let flags = [
        "standalone",
        "-c",
        "my.conf",
        "--namesrv-port",
        &namesrv,
        "--broker-port",
        &broker,
        "--console-port",
        &console,
        "--grpc-port",
        "0",
    ];
    let printed = text(uringmq().args(flags).arg("-p").current_dir(&dir).output().unwrap().stdout);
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
        uringmq().args(flags).current_dir(&dir).env("NOTIFY_SOCKET", short.path().join("notify")),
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
        let said = text(try_admin(namesrv, line).stdout);
        assert!(
            said.contains("listenport is not a known key; did you mean listenPort?\n      Correct or remove"),
            "{said}"
        );
    }
    drop(server);
    let failed = try_admin(namesrv, "doctor");
    assert!(failed.status.code() == Some(1) && text(failed.stdout).starts_with("fail  NameServer"));
}

#[test]
fn a_mistyped_name_is_never_a_silent_success() {
    let server = Server::start("admin-typos", "");
    admin(server.namesrv, "produce -t T hello");
    for (line, status, words) in [
        ("wipeWritePerm -b nope", 1, "broker nope does not exist"),
        ("clusterList -c Nope", 1, "Nope"),
        ("consumerProgress -g nope", 1, "group nope does not exist"),
        ("consumerProgress -t Nope", 1, "topic Nope does not exist"),
        ("statsAll -t Nope", 1, "topic Nope does not exist"),
        ("cloneGroupOffset -s nope -d other -t T", 1, "group nope has no offsets on topic T"),
        ("updateBrokerConfig -c DefaultCluster -k nokey -v 1", 1, "nokey is not a known key"),
        ("updateNamesrvConfig -k nokey -v 1", 1, "nokey is not a known key"),
        ("updateTopicPerm -c DefaultCluster -t T -p 9", 1, "expected a number from 0 to 7"),
        ("produce -t T --whole", 1, "standard input is empty"),
        ("deleteTopic -c DefaultCluster -t Nope", 0, "warning: topic Nope does not exist"),
        ("deleteSubGroup -c DefaultCluster -g nope", 0, "warning: group nope does not exist"),
    ] {
        let output = try_admin(server.namesrv, line);
        let said = text(output.stderr);
        assert!(output.status.code() == Some(status) && said.contains(words), "{line}: {said}");
    }
    assert!(text(try_admin(server.broker, "topicList").stderr).contains("is not a NameServer"));
}

#[test]
fn a_group_without_offsets_and_a_held_pull_are_shown() {
    let server = Server::start("admin-pulls", "");
    let mut client = server.client();
    client.create_topic("T", 2);
    client.send_many("T", 0, "", 1);
    client.pull_all("T", 0, 0, 1);
    let view = || admin(server.namesrv, "lag -g test-group");
    assert!(eventually(|| try_admin(server.namesrv, "topicRoute -t T").status.success()));
    assert!(view()["findings"][0]["cause"].as_str().unwrap().contains("has no offsets there"));
    client.heartbeat("test-group", "T", ("TAG", "*"), "CONSUME_FROM_FIRST_OFFSET");
    client.ask_pull(&Pull { suspend_ms: 600_000, ..Pull::at("T", 1, 0) });
    let is_pulled = |queue: &serde_json::Value| queue["queue"] == 1 && queue["pulledBy"] == "client-of-test-group";
    assert!(eventually(|| view()["queues"].as_array().unwrap().iter().any(is_pulled)), "{}", view());
}

#[test]
fn completions_and_manual_pages_name_the_subcommands() {
    assert!(text(uringmq().args(["completions", "bash"]).output().unwrap().stdout).contains("consumerProgress"));
    assert!(text(uringmq().arg("man").output().unwrap().stdout).contains(".TH uringmq 1"));
    let dir = test_dir("admin-man");
    assert!(uringmq().args(["man", "--dir"]).arg(&dir).status().unwrap().success());
    assert!(std::fs::read_to_string(dir.join("uringmq-admin-consume.1")).unwrap().contains("follow"));
}
