//! Strangers get nothing from a server, with or without users.
use crate::common::http::{self, Http, PROM, log_in};
use crate::common::isolated::{OTHER_ADDRESS, is_isolated};
use crate::common::security::{ACL, SECRET, SecuritySetup, add_user, as_acl_super_user, login, secured};
use crate::common::tool::run_admin;
use crate::common::{Node, Pair, Process, Server, test_dir};
use crate::security::internal_ports::serves_log;
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use uringmq_kit::{Client, eventually, free_port, until};
use uringmq_proto::codes::{request, response};
use uringmq_security::Transport;

const SMALL: &str = "mappedFileSizeCommitLog=8388608\nwarmAheadBytes=0\nshards=1\nstorePathRootDir=store\n";
const ONE_CONTROLLER: &str = "controllerDLegerGroup=c\ncontrollerDLegerSelfId=n0\ncontrollerStorePath=store\n";

/// The ports of this network namespace that accept a connection to `host`.
fn ports_open_at(host: &str) -> BTreeSet<u16> {
    let tables = ["tcp", "tcp6"].map(|name| std::fs::read_to_string(format!("/proc/net/{name}")).unwrap_or_default());
    let rows = tables.iter().flat_map(|table| table.lines().skip(1)).map(|row| Vec::from_iter(row.split_whitespace()));
    let ports = rows.filter(|row| row[3] == "0A").map(|row| u16::from_str_radix(&row[1][row[1].len() - 4..], 16));
    ports.map(Result::unwrap).filter(|port| TcpStream::connect((host, *port)).is_ok()).collect()
}

#[test]
fn a_server_without_users_serves_only_its_own_host() {
    if !is_isolated("defaults::closed::a_server_without_users_serves_only_its_own_host") {
        return;
    }
    let controller = format!("{ONE_CONTROLLER}controllerDLegerPeers=n0-127.0.0.1:9877\n");
    for (server, conf, port) in [
        ("standalone", SMALL, 10911),
        ("broker", SMALL, 10912),
        ("namesrv", "", 9876),
        ("controller", &controller, 9877),
    ] {
        for (more, is_open) in [("", false), ("bindAddress=0.0.0.0", true), (ACL, true)] {
            let mut process = Process::new(server, test_dir("defaults-loopback"));
            process.start(&format!("{conf}{more}")).unwrap();
            assert!(ports_open_at("127.0.0.1").contains(&port), "{server} {more}");
            let outside = ports_open_at(OTHER_ADDRESS);
            assert!(if is_open { outside.contains(&port) } else { outside.is_empty() }, "{server} {more}: {outside:?}");
            if server == "standalone" && !is_open {
                let mut names = Client::connect("127.0.0.1:9876".parse().unwrap());
                assert!(eventually(|| names.text(request::GET_BROKER_CLUSTER_INFO, &[]).contains("127.0.0.1:10911")));
            }
        }
    }
}

#[test]
fn a_file_for_other_hosts_is_refused_with_the_line_to_add() {
    let peers = format!("{ONE_CONTROLLER}controllerDLegerPeers=n0-192.0.2.1:9877");
    for (server, conf, key) in [
        ("standalone", "brokerIP1=192.0.2.1", "brokerIP1"),
        ("broker", "namesrvAddr=192.0.2.1:9876", "namesrvAddr"),
        ("namesrv", "nodeAddresses=192.0.2.0/24", "nodeAddresses"),
        ("controller", &peers, "controllerDLegerPeers"),
    ] {
        let why = Process::new(server, test_dir("defaults-refused")).start(conf).unwrap_err();
        assert!(why.contains(key) && why.contains("Add the line bindAddress=0.0.0.0"), "{why}");
    }
}

#[test]
fn with_logins_only_a_replica_can_copy_the_log() {
    let (server, _root) = secured("defaults-ha-stranger", "haSendHeartbeatInterval=100");
    assert!(!serves_log(&server, &Transport::default()));
    let mut forger = BufReader::new(TcpStream::connect((server.broker.ip(), server.broker.port() + 1)).unwrap());
    let mut said = String::new();
    forger.get_mut().write_all(&(-1i64).to_be_bytes()).unwrap();
    forger.read_line(&mut said).unwrap();
    assert!(said.contains("challenge"), "{said}");
    writeln!(forger.get_mut(), "{}", serde_json::json!({"user": "inner", "signature": vec![0; 20]})).unwrap();
    assert_eq!(forger.read_line(&mut said).unwrap(), 0, "{said}");
    server.await_log("must be those of a super user");

    let _login = as_acl_super_user();
    let mut pair = Pair::start_master("defaults-ha-pair", ACL, "");
    pair.master.client_with_topic("T", 1).sent("T", 0, "", b"private");
    let (right, wrong) = (format!("inner{SECRET}"), "a-wrong-password");
    pair.slave.set(&right, wrong);
    pair.slave.launch();
    pair.master.await_log("to the HA port: it did not log in");
    pair.slave.kill();
    assert_eq!(crate::common::state::count_in_log(&pair.slave, "private"), 0);
    pair.slave.set(wrong, &right);
    std::fs::remove_dir_all(pair.slave.store()).unwrap();
    pair.slave.start();
    pair.slave.client().await_end("T", 0, 1);
}

fn basic(user: &str) -> String {
    http::basic(user, &format!("{user}{SECRET}"))
}

#[test]
fn names_need_a_login_but_probes_and_routes_need_none() {
    let (server, mut root) = secured("defaults-names", PROM);
    root.create_topic("Payroll", 1);
    add_user(&mut root, "app", &["Topic:Payroll Pub"]);
    add_user(&mut root, "viewer", &["Cluster:DefaultCluster Get"]);
    let http = Http::of(&server);
    let scrape = |user| http.call("GET /metrics", &[&basic(user)], "").0;
    assert_eq!(["nobody", "app", "viewer", "root"].map(scrape), [401, 401, 200, 200]);
    assert_eq!(["/metrics", "/healthz"].map(|path| http.get(path).0), [401, 200]);

    let mut stranger = server.namesrv_client();
    stranger.await_route("Payroll");
    let lists = [request::GET_ALL_TOPIC_LIST_FROM_NAMESERVER, request::GET_TOPICS_BY_CLUSTER];
    let codes = |mut client: Client| lists.map(|code| client.call(code, &[("cluster", "DefaultCluster")], b"").code);
    assert!(eventually(|| codes(login(server.namesrv, "viewer")) == [response::SUCCESS; 2]));
    assert_eq!([stranger, login(server.namesrv, "app")].map(codes), [[response::NO_PERMISSION; 2]; 2]);
}

#[test]
fn a_separate_name_server_keeps_its_metrics_from_strangers() {
    let names = Node::on_free_port("namesrv", test_dir("defaults-names-metrics"), &format!("{ACL}{PROM}")).started();
    let http = Http::of(&names);
    assert_eq!(["nobody", "root"].map(|user| http.call("GET /metrics", &[&basic(user)], "").0), [401, 200]);
}

#[test]
fn admin_sends_nothing_to_a_server_that_it_cannot_verify() {
    let mut server = Server::stopped("defaults-tls", "");
    let setup = SecuritySetup::make(&server.dir, "keys");
    server.settings.clone_from(&setup.settings);
    server.start_stopped();
    let keys = setup.dir.display();
    let create = |name: &str, flag: &str| {
        run_admin(
            server.namesrv,
            &format!("createUser -u {name} -p a-long-password {flag} --credentials {keys}/tools.yml"),
        )
    };
    until("a user", || create("first", &format!("--tls-ca {keys}/ca.pem")).into_result().ok());
    create("second", "--tls").fails_with("has a certificate that is not trusted");
    create("second", "--tls-insecure").succeeds();
}

#[test]
fn a_server_signs_no_request_for_one_that_it_cannot_verify() {
    if !is_isolated("defaults::closed::a_server_signs_no_request_for_one_that_it_cannot_verify") {
        return;
    }
    let mut broker = Process::new("broker", test_dir("defaults-tls-outgoing"));
    let conf =
        format!("{SMALL}{ACL}tls.enable=true\nnamesrvAddr={}\n", SocketAddr::from(([127, 0, 0, 1], free_port())));
    assert!(broker.start(&conf).unwrap_err().contains("tls.client.trustCertPath"));
    broker.start(&format!("{conf}tls.client.authServer=false")).unwrap();
}

#[test]
fn the_session_of_a_deleted_user_stays_dead() {
    let (server, mut root) = secured("defaults-session", PROM);
    add_user(&mut root, "tenant", &["Cluster:DefaultCluster Get"]);
    let http = Http::of(&server);
    let session = || log_in(&http, "tenant", &format!("tenant{SECRET}")).unwrap();
    let status = |session: &str| http.call("GET /api/topics", &[session], "").0;
    let old = session();
    assert_eq!(status(&old), 200);
    root.ok(request::AUTH_DELETE_USER, &[("username", "tenant")], b"");
    add_user(&mut root, "tenant", &["Cluster:DefaultCluster Get"]);
    assert_eq!([status(&old), status(&session())], [401, 200]);
}

#[test]
fn a_new_group_cannot_take_the_name_of_another_groups_retries() {
    let (server, mut root) = secured("defaults-group-name", "");
    for topic in ["Secret", "%RETRY%billing_Secret"] {
        root.create_topic(topic, 1);
    }
    root.create_group("billing");
    add_user(&mut root, "app", &["Group:billing* All"]);
    let create = |name: &str| {
        let config = serde_json::json!({"groupName": name}).to_string();
        login(server.broker, "app").call(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], config.as_bytes()).code
    };
    assert_eq!(["billing_Secret", "billing_eu"].map(create), [response::NO_PERMISSION, response::SUCCESS]);
}
