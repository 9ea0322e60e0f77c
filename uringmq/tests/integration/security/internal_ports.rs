//! Tests access control on the HA port and the controller, and failover in a fully secured cluster.
use super::assert_refused;
use super::tls::answers;
use crate::common::group::{ALL_ACK, CONTROLLER, Group};
use crate::common::security::{SecuritySetup, add_user};
use crate::common::{Node, Server, controllers, needs, test_dir};
use crate::failover::kill_masters_under_load;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use uringmq_kit::{Client, until, wait_for};
use uringmq_proto::codes::{request, response};
use uringmq_security::signature::Credentials;
use uringmq_security::tls::Purpose;
use uringmq_security::tls::blocking::Stream;
use uringmq_security::{SecurityConfig, Transport};

/// Whether the HA port answers a slave's first report.
pub(crate) fn serves_log(server: &Server, transport: &Transport) -> bool {
    let socket = TcpStream::connect((server.broker.ip(), server.broker.port() + 1)).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    Stream::handshake(socket, transport.client_tls(Purpose::Replication))
        .and_then(|mut stream| stream.write_all(&[0; 8]).and_then(|()| stream.read_exact(&mut [0; 12])))
        .is_ok()
}

/// The transport of a slave that trusts the authority in `dir`. `stem` is the path of its certificate and key, without
/// extension.
pub(super) fn slave_showing(stem: &Path, dir: &Path) -> Arc<Transport> {
    let mut config = SecurityConfig::default();
    config.ha_tls = true;
    config.server_chain = stem.with_extension("pem");
    config.server_key = stem.with_extension("key");
    config.trusted_for_servers = dir.join("ca.pem");
    Transport::load(&config).unwrap()
}

#[test]
fn the_ha_port_gives_the_log_to_nodes_only() {
    let mut server = Server::stopped("security-ha", "");
    let (ours, theirs) = (SecuritySetup::make(&server.dir, "ours"), SecuritySetup::make(&server.dir, "theirs"));
    let restart = |server: &mut Server, settings: &str| {
        server.settings = format!("haSendHeartbeatInterval=100\n{settings}");
        server.kill_and_start();
        // The first slave uses no TLS. If the port does, three more show a certificate each.
        let mut slaves = vec![Arc::default()];
        if settings.contains("haTls") {
            let shown = [ours.dir.join("node"), ours.dir.join("client"), theirs.dir.join("node")];
            slaves.extend(shown.map(|stem| slave_showing(&stem, &ours.dir)));
        }
        Vec::from_iter(slaves.iter().map(|transport| serves_log(server, transport)))
    };
    assert_eq!(restart(&mut server, "nodeAddresses=127.0.0.1"), [true]);
    assert_eq!(restart(&mut server, "nodeAddresses=10.0.0.0/8"), [false]);
    server.await_log("127.0.0.1 is not in nodeAddresses"); // it is logged after the connection is closed
    assert_eq!(restart(&mut server, &ours.settings), [false, true, false, false]);

    server.kill();
    server.settings.clear();
    server.start_stopped();
    assert!(!serves_log(&server, &slave_showing(&ours.dir.join("node"), &ours.dir)));
    server.await_log("set haTlsEnable on the master");
}

#[test]
fn a_secured_group_fails_over_and_loses_nothing() {
    let setup = SecuritySetup::make(&test_dir("security-failover-keys"), "keys");
    let _login = Client::log_in(setup.client(None));
    let mut group = Group::start_with("security-failover", 3, ALL_ACK, &setup.settings);
    add_user(&mut group.client_of_master(), "app", &["Topic:failover Get"]);
    let app = Transport::for_client(Some(Credentials::new("app", "app-s3cret")), true).unwrap();
    for broker in &group.brokers {
        let has_user = || {
            Client::connect_with(broker.addr, &app).unwrap().call(
                request::GET_MAX_OFFSET,
                &[("topic", "failover"), ("queueId", "0")],
                b"",
            )
        };
        wait_for("the user on each broker", || has_user().code == response::SUCCESS);
    }
    kill_masters_under_load(&mut group);
    Client::connect_with(group.master_address().unwrap(), &app).unwrap().bounds("failover", 0);

    let controller = group.servers[CONTROLLER].addr;
    assert!(!answers(controller, &Arc::default()));
    let peer_codes = [61_001, 61_002, 61_003, 61_004, 61_005];
    for code in uringmq_controller::requests::ROWS.iter().map(|row| row.code).chain(peer_codes) {
        for transport in [&app, &Transport::for_client(None, true).unwrap()] {
            assert_refused(&Client::connect_with(controller, transport).unwrap().call(code, &[], b""), "not signed");
        }
    }
}

#[test]
fn secured_controllers_elect_a_leader() {
    let dir = test_dir("security-controllers");
    let setup = SecuritySetup::make(&dir, "keys");
    let _login = Client::log_in(setup.client(None));
    let nodes = controllers::start_all(&dir, 3, &format!("nodeAddresses=127.0.0.1\n{}", setup.settings));
    for node in &nodes {
        until("a leader", || {
            node.client().ok(request::CONTROLLER_GET_METADATA_INFO, &[], b"").get("controllerLeaderAddress").map(drop)
        });
    }
}

#[test]
fn an_allow_list_closes_the_name_server_and_the_controller() {
    for (server, code) in [("namesrv", request::GET_NAMESRV_CONFIG), ("controller", request::GET_CONTROLLER_CONFIG)] {
        let settings = "controllerStorePath=store\nnodeAddresses=10.0.0.0/8";
        let node = Node::on_free_port(server, test_dir("security-allow-list"), settings).started();
        assert_refused(&node.client().call(code, &[], b""), "127.0.0.1 is not in nodeAddresses");
    }
}

#[test]
fn an_unsecured_server_that_other_hosts_can_reach_warns_once() {
    let mut server = Server::stopped("security-open", "");
    let setup = SecuritySetup::make(&server.dir, "keys");
    // Run the server in its own network namespace, so that binding 0.0.0.0 exposes nothing.
    let Some(isolated) = needs::namespaces("--net") else { return };
    server.through = isolated;
    let mut warnings = |settings: &str| {
        let before = if server.dir.join("log").exists() { server.log().len() } else { 0 };
        settings.clone_into(&mut server.settings);
        server.start_stopped();
        server.kill();
        Vec::from_iter(server.log()[before..].lines().filter(|line| line.contains("any host")).map(str::to_owned))
    };
    let open = warnings("bindAddress=0.0.0.0");
    assert!(open.len() == 2 && open.iter().all(|line| line.contains("uringmq admin secure")), "{open:?}");
    assert_eq!(warnings(&format!("bindAddress=0.0.0.0\n{}", setup.settings)), [""; 0]);
}
