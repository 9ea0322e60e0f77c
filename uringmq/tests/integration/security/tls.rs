//! TLS on the remoting ports, and the PROXY protocol.
use super::NO_PERMISSION;
use crate::common::security::{SecuritySetup, add_user, login, secured};
use crate::common::{Server, settings};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use uringmq_kit::frames::json_frame;
use uringmq_kit::{Client, eventually, send_ext};
use uringmq_proto::codes::{request, response};
use uringmq_security::Transport;

/// Whether the server responds to a request over this transport, with any response code.
pub(super) fn answers(addr: SocketAddr, transport: &Arc<Transport>) -> bool {
    Client::connect_with(addr, transport).is_ok_and(|mut client| {
        client.ask(request::GET_BROKER_CLUSTER_INFO, 0, &[], b"");
        client.receive().is_some()
    })
}

#[test]
fn each_tls_mode_accepts_only_its_kinds_of_connection() {
    let tls = Transport::for_client(None, true).unwrap();
    for (mode, takes) in [("permissive", [true, true]), ("disabled", [true, false]), ("enforcing", [false, true])] {
        let server = Server::start("security-tls-modes", &format!("tls.server.mode={mode}"));
        let fast = SocketAddr::new(server.broker.ip(), server.broker.port() - 2);
        for addr in [server.broker, fast, server.namesrv] {
            assert_eq!([answers(addr, &Arc::default()), answers(addr, &tls)], takes, "{mode} at {addr}");
        }
        if mode == "enforcing" {
            let mut plain = server.client();
            plain.raw(&json_frame(request::SEND_MESSAGE_V2, 1, 0, &send_ext("Smuggled", "0", "", "0"), b"x"));
            assert_eq!(plain.receive(), None);
            let mut client = Client::connect_with(server.broker, &tls).unwrap();
            assert_ne!(client.call(request::GET_TOPIC_CONFIG, &[("topic", "Smuggled")], b"").code, response::SUCCESS);
            let mut routes = Client::connect_with(server.namesrv, &tls).unwrap();
            assert!(eventually(|| routes.has_route("TBW102")), "it registers by TLS");
        }
    }
}

#[test]
fn messages_of_every_size_pass_whole() {
    let server = Server::start("security-tls-sizes", "shards=2");
    let mut client = Client::connect_with(server.broker, &Transport::for_client(None, true).unwrap()).unwrap();
    let sizes = [1, 4095, 16_384, 16_385, 70_000, 300_000, 4_000_000];
    let bodies = sizes.map(|size| Vec::from_iter(std::iter::repeat_with(|| fastrand::u8(..)).take(size)));
    for body in &bodies {
        client.sent("T", 0, "", body);
    }
    let pulled = client.pull_all("T", 0, 0, sizes.len());
    assert!(pulled.iter().map(|message| &message.body).eq(&bodies));
    client.send_many("T", 1, "", 5000);
    assert_eq!(client.pull_all("T", 1, 0, 5000)[4999].body, b"4999");
}

#[test]
fn certificates_are_verified_on_both_ends_and_reloaded() {
    let mut server = Server::stopped("security-tls-certificates", "");
    let (ours, theirs) = (SecuritySetup::make(&server.dir, "ours"), SecuritySetup::make(&server.dir, "theirs"));
    for entry in std::fs::read_dir(&ours.dir).unwrap() {
        assert_eq!(entry.unwrap().metadata().unwrap().permissions().mode() & 0o077, 0);
    }
    server.settings = format!("{}tls.server.need.client.auth=require", ours.settings);
    server.start_stopped();
    let own = ours.client(Some(ours.dir.join("client")));
    let mut earlier = Client::connect_with(server.broker, &own).unwrap();
    earlier.sent("T", 0, "", b"x");
    for addr in [server.broker, server.namesrv] {
        assert!(answers(addr, &own));
        assert!(!answers(addr, &ours.client(None)));
        assert!(!answers(addr, &ours.client(Some(theirs.dir.join("client")))));
        assert!(Client::connect_with(addr, &theirs.client(Some(ours.dir.join("client")))).is_err());
    }
    let renewed = theirs.client(Some(theirs.dir.join("client")));
    let replace = |name| std::fs::copy(theirs.dir.join(name), ours.dir.join(name)).unwrap();
    replace("node.pem");
    server.await_log("previous TLS certificates stay in use");
    assert!(answers(server.broker, &own));
    replace("node.key");
    replace("ca.pem");
    assert!(eventually(|| answers(server.broker, &renewed) && answers(server.namesrv, &renewed)));
    earlier.sent("T", 0, "", b"x");
}

#[test]
fn incomplete_tls_settings_are_refused_with_their_cause() {
    for (lines, cause) in [
        ("tls.server.mode=enforcing\ntls.test.mode.enable=false", "needs tls.server.certPath"),
        ("tls.server.mode=enforcing\ntls.server.certPath=absent.pem", "cannot read 'absent.pem'"),
        ("tls.server.mode=enforcing\ntls.protocols=TLSv1", "tls.protocols"),
        ("haTlsEnable=true", "needs tls.server.certPath"),
        ("tls.config.file=absent.properties", "absent.properties"),
    ] {
        let why = settings::tls_refusal(lines);
        assert!(why.contains(cause), "{lines}: {why}");
    }
    for why in settings::refusals("tls.server.mode=enforce") {
        assert!(why.contains("none of disabled, permissive, enforcing"), "{why}");
    }
}

#[test]
fn the_tls_file_is_read_and_its_absence_stops_the_start() {
    let mut server = Server::stopped("security-tls-file", "tls.config.file=tls.properties");
    assert!(server.refusal().contains("tls.properties"), "{}", server.log());
    std::fs::write(server.dir.join("tls.properties"), "tls.server.mode=enforcing\ntls.protocols=TLSv1.2").unwrap();
    server.start_stopped();
    assert!(
        !answers(server.broker, &Arc::default()) && answers(server.broker, &Transport::for_client(None, true).unwrap())
    );
}

#[test]
fn a_proxy_header_counts_only_from_a_listed_address() {
    const V1: &[u8] = b"PROXY TCP4 10.1.2.3 10.0.0.1 4000 10911\r\n";
    const V2: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\x0a\x01\x02\x03\x0a\0\0\x01\x0f\xa0\0\x01";
    let (mut server, mut root) = secured("security-proxy", "proxyProtocolAddresses=127.0.0.0/8");
    add_user(&mut root, "app", &["Topic:T Pub 10.1.0.0/16"]);
    assert_eq!(login(server.broker, "app").send("T", 0, "", b"x").code, NO_PERMISSION);
    let credentials = || Some(uringmq_security::signature::Credentials::new("app", "app-s3cret"));
    for (header, tls) in [(V1, false), (V2, false), (V1, true), (V2, true)] {
        let mut client = server.client();
        client.write(header);
        client.secure(&Transport::for_client(credentials(), tls).unwrap()).unwrap();
        client.sent("T", 0, "", b"x");
    }
    server.settings = server.settings.replace("127.0.0.0/8", "10.0.0.1");
    server.kill_and_start();
    for header in [V1, V2] {
        let mut client = login(server.broker, "app");
        client.raw(header);
        client.ask(request::SEND_MESSAGE_V2, 0, &send_ext("T", "0", "", "0"), b"x");
        assert_eq!(client.receive(), None);
    }
}
