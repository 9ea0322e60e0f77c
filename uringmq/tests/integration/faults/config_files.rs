//! Configuration files as operators write and mount them, the servers' diagnostics about their keys, and changes at run
//! time.
use crate::common::files::{marked, utf16};
use crate::common::tool::Run;
use crate::common::{Node, Server, needs, test_dir, uringmq};
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_config::settings::listed::Settings;
use uringmq_controller::ControllerConfig;
use uringmq_kit::{Client, Pop};
use uringmq_namesrv::NamesrvConfig;
use uringmq_proto::codes::{request, response};

/// Runs `uringmq SERVER -p` on a configuration file with these bytes. Returns whether it succeeded, its standard output
/// and its standard error.
fn print(dir: &Path, server: &str, bytes: impl AsRef<[u8]>) -> (bool, String, String) {
    fs::write(dir.join("my.conf"), bytes).unwrap();
    let output = uringmq().args([server, "-p", "-c", "my.conf"]).current_dir(dir).env("HOME", dir).run();
    (output.is_success(), output.stdout, output.stderr)
}

/// A *doubtful* value is valid, but probably not what the operator meant, such as a name that includes a comment. The
/// broker's other cases are in the tests of its configuration.
#[test]
fn a_doubtful_or_refused_value_stops_the_first_start_and_names_its_cause() {
    let dir = test_dir("config-doubtful");
    for (server, line, cause) in [
        ("broker", "brokerName=broker-a #master", "the comment '#master'"),
        ("controller", "controllerStorePath=", "working directory"),
        ("namesrv", "kvConfigPath=~/kv.json", "'~'"),
        ("controller", "controllerStorePath=$HOME/c", "variable"),
    ] {
        let (ok, _, said) = print(&dir, server, line);
        let key = line.split_once('=').unwrap().0;
        assert!(!ok && said.contains(&format!("my.conf line 1: {key} = ")) && said.contains(cause), "{line}: {said}");
    }
}

#[test]
fn a_doubtful_name_only_warns_over_an_existing_store_and_its_pops_are_acknowledged() {
    let mut server = Server::start("config-doubtful-store", "");
    server.client().sent("Kept", 0, "", b"x");
    assert!(server.stop().success());
    server.settings = "brokerName=broker-a #master".to_owned();
    server.start_stopped();
    assert!(server.log().contains("includes the comment '#master'"), "{}", server.log());
    let mut client = server.client();
    let mut popped = client.pop_all(&Pop::of("Kept", "g"), 1).remove(0);
    popped.handle = popped.handle.replace("broker-a", "broker-a #master");
    client.acked("g", &popped);
}

const WITH_COMMENT: &str = "# 端口\nlistenPort=1234\n";

fn assert_reads_only_marked_encodings<C: Settings>(path: &Path) {
    let load = |bytes: &[u8]| {
        fs::write(path, bytes).unwrap();
        C::load(Some(path)).map(|(config, _)| config.rows()).map_err(|error| error.to_string())
    };
    let expected = load(WITH_COMMENT.as_bytes()).unwrap();
    assert!(expected.contains(&("listenPort", "1234".to_owned())));
    for bytes in marked(WITH_COMMENT) {
        assert_eq!(load(&bytes).unwrap(), expected);
    }
    let utf32 = Vec::from_iter(format!("\u{feff}{WITH_COMMENT}").chars().flat_map(|c| u32::from(c).to_le_bytes()));
    for bytes in [utf32, utf16(WITH_COMMENT, u16::to_le_bytes)] {
        let why = load(&bytes).unwrap_err();
        assert!(why.contains("my.conf") && why.contains("save it as UTF-8"), "{why}");
    }
}

#[test]
fn a_marked_file_gives_the_same_settings_and_any_other_encoding_is_refused() {
    let dir = test_dir("config-encodings");
    assert_reads_only_marked_encodings::<BrokerConfig>(&dir.join("my.conf"));
    assert_reads_only_marked_encodings::<NamesrvConfig>(&dir.join("my.conf"));
    assert_reads_only_marked_encodings::<ControllerConfig>(&dir.join("my.conf"));
    for server in ["broker", "namesrv", "controller"] {
        let (ok, printed, said) = print(&dir, server, utf16(&format!("\u{feff}{WITH_COMMENT}"), u16::to_le_bytes));
        assert!(ok && printed.contains("\nlistenPort=1234\n"), "{said}");
    }
}

#[test]
fn print_marks_state_and_source_and_ignored_keys_warn_unless_at_their_default() {
    let dir = test_dir("config-marks");
    let ignored = [
        "metricsInDelta=true",
        "messageStorePlugIn=a.Secret",
        "serverLoadBalancerEnable=false",
        "storePathEpochFile=/epochs",
        "enableSplitRegistration=true",
        "waitTimeMillsInSendQueue=1",
        "checkCRCOnRecover=false",
    ];
    let text = format!("traceOn=false\n{}\nuseABSLock=FALSE\nListenport=1\naclEnabled=false\n", ignored.join("\n"));
    let (ok, printed, said) = print(&dir, "broker", text);
    assert!(ok && !said.contains("useABSLock") && !said.contains("Secret"), "{said}");
    assert!(said.contains("Listenport is not a known key; did you mean listenPort?"), "{said}");
    assert!(said.contains("aclEnabled is not a known key; did you mean aclEnable?"), "{said}");
    for line in ignored {
        assert!(said.contains(&format!("{} is ignored: ", line.split_once('=').unwrap().0)), "{line}: {said}");
    }
    for marked in [
        "# honoured at once; source: my.conf line 1\ntraceOn=false\n",
        "# honoured at restart; source: default\nlistenPort=10911\n",
        "# ignored; source: my.conf line 2\nmetricsInDelta=true\n",
        "# refused if true; source: default\nenableDLegerCommitLog=false\n",
        "# unknown, ignored; source: my.conf line 10\nListenport=1\n",
    ] {
        assert!(printed.contains(marked), "{marked}");
    }
    let values = |text: &str| text.lines().filter(|line| !line.starts_with('#')).collect::<Vec<_>>().join("\n");
    assert_eq!(values(&print(&dir, "broker", &printed).1), values(&printed), "the output is a configuration file");
    for server in ["namesrv", "controller"] {
        let (_, printed, said) = print(&dir, server, "serverWorkerThreads=99");
        assert!(printed.contains("# ignored; source: my.conf line 1\nserverWorkerThreads=99\n"), "{printed}");
        assert!(said.contains("serverWorkerThreads is ignored"), "{said}");
        let (loads, _, said) = print(&dir, server, "serverWorkerThreads=8 # tuned\nserverSocketSndBufSize=");
        assert!(loads && said.contains("serverSocketSndBufSize is ignored"), "{said}");
    }
}

/// For each server: its subcommand, the request codes that update and get its configuration, a boolean key that
/// defaults to true, and a key that holds a path.
const SERVERS: [(&str, i32, i32, &str, &str); 3] = [
    ("broker", request::UPDATE_BROKER_CONFIG, request::GET_BROKER_CONFIG, "traceOn", "operationLogPath"),
    ("namesrv", request::UPDATE_NAMESRV_CONFIG, request::GET_NAMESRV_CONFIG, "enableTopicList", "kvConfigPath"),
    (
        "controller",
        request::UPDATE_CONTROLLER_CONFIG,
        request::GET_CONTROLLER_CONFIG,
        "notifyBrokerRoleChanged",
        "controllerStorePath",
    ),
];

fn node(name: &str, server: &'static str) -> Node {
    let settings = "# my comment\nbrokerIP1=127.0.0.1\nstorePathRootDir=store\nmappedFileSizeCommitLog=1048576\n\
                    kvConfigPath=kv.json\ncontrollerStorePath=store";
    Node::on_free_port(server, test_dir(&format!("{name}-{server}")), settings)
}

fn shows(client: &mut Client, request: i32, line: &str) -> bool {
    client.text(request, &[]).lines().any(|shown| shown == line)
}

#[test]
fn an_update_keeps_the_mode_owner_links_and_comments_of_the_file() {
    for (server, update, _, switch, _) in SERVERS {
        let mut node = node("config-saved", server);
        let (target, twin) = (node.dir.join("target.conf"), node.dir.join("twin.conf"));
        std::os::unix::fs::symlink(&target, node.conf_path()).unwrap();
        node.start();
        fs::set_permissions(&target, fs::Permissions::from_mode(0o600)).unwrap();
        let _ = std::os::unix::fs::chown(&target, Some(1234), Some(1234)); // fails unless run as root
        fs::hard_link(&target, &twin).unwrap();
        let about = || fs::metadata(&target).map(|it| (it.ino(), it.mode(), it.uid(), it.gid())).unwrap();
        let (before, text) = (about(), fs::read_to_string(&target).unwrap());
        assert_eq!(node.client().ok(update, &[], format!("{switch}=false").as_bytes()).remark, None);
        assert_eq!(fs::read_to_string(&twin).unwrap(), format!("{text}{switch}=false\n"));
        assert!(about() == before && node.conf_path().is_symlink(), "{server}");
        assert_eq!(fs::metadata(node.dir.join("broker.conf.bak")).unwrap().mode() & 0o777, 0o600);
    }
}

/// Updates a configuration file that is bind-mounted with the option `mount`, or else has a read-only mode.
fn update_restricted_file(mount: Option<&str>) {
    for (server, update, show, switch, _) in SERVERS {
        let mut node = node(&format!("config-restricted-{}", mount.unwrap_or("mode")), server);
        if let Some(option) = mount {
            let script = format!("mount --bind -o {option} broker.conf broker.conf");
            let Some(mounted) = needs::mounts(&script) else { return };
            node.through = mounted;
        }
        node.start();
        if mount.is_none() {
            fs::set_permissions(node.conf_path(), fs::Permissions::from_mode(0o444)).unwrap();
        }
        let (mut client, line) = (node.client(), format!("{switch}=false"));
        let remark = client.ok(update, &[], line.as_bytes()).remark.unwrap_or_default();
        assert!(shows(&mut client, show, &line), "{server} {mount:?}");
        let is_saved = fs::read_to_string(node.conf_path()).unwrap().contains(&line);
        assert_eq!(is_saved, mount == Some("rw"));
        assert_eq!([remark.contains("not saved"), node.log().contains("not saved")], [!is_saved; 2], "{remark}");
    }
}

#[test]
fn an_update_applies_when_the_file_is_read_only_and_says_that_it_was_not_saved() {
    update_restricted_file(None);
}

#[test]
fn an_update_of_a_mounted_file_is_saved_unless_the_mount_is_read_only() {
    update_restricted_file(Some("ro"));
    update_restricted_file(Some("rw"));
}

#[test]
fn running_values_are_shown_and_paths_are_never_changed_by_a_request() {
    for (server, update, show, switch, path) in SERVERS {
        let node = node("config-running", server).started();
        let (mut client, text) = (node.client(), fs::read_to_string(node.conf_path()).unwrap());
        for key in [path, "storePathRootDir", "storePathEpochFile"] {
            let refused = client.call(update, &[], format!("{switch}=false\n{key}=/elsewhere").as_bytes());
            assert_eq!(refused.code, response::NO_PERMISSION, "{server} {key}");
        }
        assert!(shows(&mut client, show, &format!("{switch}=true")));
        assert_eq!(fs::read_to_string(node.conf_path()).unwrap(), text);

        let waiting = Some("waiting for a restart: serverChannelMaxIdleTimeSeconds".to_owned());
        assert_eq!(client.ok(update, &[], b"serverChannelMaxIdleTimeSeconds=77").remark, waiting);
        assert!(shows(&mut client, show, "serverChannelMaxIdleTimeSeconds=120"));
        assert_eq!(client.ok(show, &[], b"").remark, waiting);
        assert_eq!(client.ok(update, &[], b"serverChannelMaxIdleTimeSeconds=120").remark, None);
    }
}

#[test]
fn an_update_is_refused_if_the_next_start_would_be() {
    let server = Server::start("config-next-start", "");
    let mut client = server.client();
    assert_eq!(client.update_config("flushDiskType=ASYNC_FLUSH"), "waiting for a restart: flushDiskType");
    assert!(shows(&mut client, request::GET_BROKER_CONFIG, "flushDiskType=SYNC_FLUSH"));
    for line in [
        "brokerRole=SLAVE",
        "brokerName=a #b",
        "enableControllerMode=true",
        "listenPort=65535",
        "mappedFileSizeCommitLog=16777216",
        "cpuSet=1000",
        "writerCpu=1000",
        "brokerIP1=no such host",
    ] {
        assert_eq!(
            client.call(request::UPDATE_BROKER_CONFIG, &[], line.as_bytes()).code,
            response::SYSTEM_ERROR,
            "{line}"
        );
    }
    client.update_config("brokerRole=SLAVE\nbrokerId=1");
    assert_eq!(
        client.call(request::UPDATE_BROKER_CONFIG, &[], b"brokerId=0").code,
        response::SYSTEM_ERROR,
        "with the role that waits"
    );
    let refused = server.namesrv_client().call(request::UPDATE_NAMESRV_CONFIG, &[], b"enableControllerInNamesrv=true");
    assert!(refused.remark.is_some_and(|remark| remark.contains("needs controllerDLegerPeers")));
}

#[test]
fn a_black_list_may_be_separated_by_commas() {
    let server = Server::start("config-black-list", "configBlackList=traceOn,regionId");
    assert_eq!(
        server.client().call(request::UPDATE_BROKER_CONFIG, &[], b"traceOn=false").code,
        response::NO_PERMISSION
    );
}

#[test]
fn a_core_that_the_machine_lacks_stops_the_start_and_names_its_key() {
    for key in ["cpuSet", "writerCpu"] {
        let said = Server::stopped("config-no-core", &format!("shards=1\n{key}=1000")).refusal();
        assert!(said.contains(&format!("{key} names core 1000")), "{said}");
    }
}
