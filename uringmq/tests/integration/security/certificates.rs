//! Keys and certificates as OpenSSL writes them, their expiry and their host names. Each test generates its own.
use super::internal_ports::{serves_log, slave_showing};
use super::tls::answers;
use crate::common::http::{Http, PROM};
use crate::common::security::{SECRET, SecuritySetup};
use crate::common::tool::{Run, admin_command};
use crate::common::{Node, Process, Server, needs, test_dir, tool};
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::UNIX_EPOCH;
use uringmq_gateway::api::{QueryRouteRequest, QueryRouteResponse};
use uringmq_kit::{eventually, free_port};
use uringmq_security::Transport;

const P256: &str = "ec -pkeyopt ec_paramgen_curve:P-256";
const P521: &str = "ec -pkeyopt ec_paramgen_curve:P-521";
const ENCRYPT: &str = "-provider legacy -provider default -passout pass:key-s3cret";
const MUTUAL: &str = "tls.server.mode=enforcing\ntls.server.need.client.auth=require\ntls.server.trustCertPath=ca.pem\n\
                      tls.server.certPath=own.pem\ntls.server.keyPath=own.key\ntls.server.keyPassword=key-s3cret\n";
const SHOWS_OWN: &str = "--tls-ca ca.pem --tls-cert own.pem --tls-key own.key --tls-key-password-file password";

fn has_tools() -> bool {
    needs::tools(&["openssl", "setsid"])
}

/// Runs a shell script without a terminal, so that OpenSSL reads the passwords that it prompts for from standard input.
#[track_caller]
fn shell(dir: &Path, script: &str) {
    fs::write(dir.join("password"), "key-s3cret\n".repeat(3)).unwrap();
    let input = fs::File::open(dir.join("password")).unwrap();
    Command::new("setsid").args(["-w", "sh", "-ec", script]).current_dir(dir).stdin(input).run().succeeds();
}

/// Writes `ca.pem` and `ca.key`, and copies them to `own.pem` and `own.key`.
fn self_signed(dir: &Path, key: &str) {
    shell(dir, &format!("openssl req -x509 -days 90 -nodes -newkey {key} -subj /CN=test -keyout ca.key -out ca.pem"));
    shell(dir, "cp ca.pem own.pem; cp ca.key own.key");
}

/// Writes `own.pem` and `own.key`, signed by `ca.key`.
fn issue(dir: &Path, host: &str) {
    let request = format!("openssl req -new -nodes -newkey {P256} -subj /CN=own -keyout own.key");
    let sign = "openssl x509 -req -CA ca.pem -CAkey ca.key -copy_extensions copy -out own.pem";
    shell(dir, &format!("{request} -addext subjectAltName=DNS:{host} | {sign}"));
}

fn conf(port: u16, settings: &str) -> String {
    format!(
        "listenPort={port}\nbindAddress=127.0.0.1\nbrokerIP1=127.0.0.1\nstorePathRootDir=store\nkvConfigPath=kv.json\n\
         mappedFileSizeCommitLog=1048576\ncontrollerStorePath=store\n{settings}"
    )
}

fn node(server: &'static str, name: &str, settings: &str) -> Node {
    let port = free_port();
    Node::new(server, test_dir(name), conf(port, settings), port)
}

/// Asserts that a NameServer with these settings fails to start without logging a secret, and returns its last log
/// line.
fn refusal(dir: &Path, settings: &str) -> String {
    let said =
        Process::new("namesrv", dir.to_owned()).start(&conf(free_port(), settings)).expect_err("the start must fail");
    assert!(!said.contains(SECRET), "{said}");
    said.lines().last().unwrap().to_owned()
}

/// Runs `uringmq admin` against a NameServer. Returns its standard error if it fails.
fn admin(dir: &Path, namesrv: SocketAddr, flags: &str) -> Result<(), String> {
    let line = format!("getNamesrvConfig --timeout 60 {flags}");
    admin_command(namesrv, &line).current_dir(dir).run().into_result().map(drop)
}

#[test]
fn usual_keys_and_trusted_self_signed_certificates_work_on_both_ends() {
    if !has_tools() {
        return;
    }
    for (key, conversion) in [
        (P256, "true"),
        ("ed25519", "true"),
        ("rsa:2048", &format!("openssl pkcs8 -topk8 {ENCRYPT} -in ca.key -out own.key")),
        (P256, &format!("openssl pkcs8 -topk8 -v2 des3 -v2prf hmacWithSHA1 {ENCRYPT} -in ca.key -out own.key")),
        // An EC key without its public part, as Java's keytool writes it.
        (P256, "openssl ec -no_public -in ca.key | openssl pkcs8 -topk8 -nocrypt -out own.key"),
        (P256, "openssl pkey -in ca.key -outform DER -out own.key; openssl x509 -in ca.pem -outform DER -out own.pem"),
        (P256, r"(printf '\357\273\277'; cat ca.pem) >own.pem; sed 's/^/  /' ca.key >own.key"),
        (P521, "true"),
    ] {
        let mut node = node("namesrv", "security-keys", MUTUAL);
        self_signed(&node.dir, key);
        shell(&node.dir, conversion);
        node.start();
        assert_eq!(admin(&node.dir, node.addr, SHOWS_OWN), Ok(()), "{key}: {conversion}");
    }
}

#[test]
fn a_p521_authority_is_verified() {
    if !has_tools() {
        return;
    }
    let mut node = node("namesrv", "security-keys-p521", MUTUAL);
    self_signed(&node.dir, P521);
    shell(&node.dir, "mv ca.pem namesake.pem");
    self_signed(&node.dir, P521);
    issue(&node.dir, "mq1");
    node.start();
    assert_eq!(admin(&node.dir, node.addr, SHOWS_OWN), Ok(()));
    assert!(admin(&node.dir, node.addr, "--tls-ca namesake.pem").unwrap_err().contains("BadSignature"));
}

#[test]
fn the_conversion_command_of_each_error_works() {
    if !has_tools() {
        return;
    }
    for (script, cause) in [
        ("openssl pkcs8 -topk8 -v1 PBE-SHA1-RC4-128 -in ca.key", "obsolete encryption"),
        ("openssl pkcs8 -topk8 -v1 PBE-MD5-DES -in ca.key", "obsolete encryption"),
        ("openssl ec -aes256 -in ca.key", "obsolete encryption"),
        ("openssl pkcs12 -export -in ca.pem -inkey ca.key", "PKCS#12"),
    ] {
        let mut node = node("namesrv", "security-keys-converted", &MUTUAL.replace("own.key", "it's old.pem"));
        self_signed(&node.dir, P256);
        shell(&node.dir, &format!("{script} {ENCRYPT} -out \"it's old\""));
        let said = refusal(&node.dir, &MUTUAL.replace("own.key", "it's old"));
        assert!(said.contains("tls.server.keyPath") && said.contains(cause), "{said}");
        shell(&node.dir, said.split('`').nth(1).unwrap());
        node.start();
        assert_eq!(admin(&node.dir, node.addr, SHOWS_OWN), Ok(()), "{script}");
    }
}

#[test]
fn an_unusable_key_is_refused_with_its_cause() {
    if !has_tools() {
        return;
    }
    for (script, cause) in [
        ("openssl pkcs8 -topk8 -passout pass:other -in ca.key", "tls.server.keyPassword does not decrypt own.key"),
        ("openssl genrsa 1024", "2048 to 4096 bits"),
        ("openssl ecparam -genkey -name P-256 | openssl ec -no_public", "does not match"),
        ("openssl ecparam -genkey -name P-521", "does not match"),
        ("cat ca.pem", "has no private key"),
    ] {
        let dir = test_dir("security-keys-unusable");
        self_signed(&dir, P256);
        shell(&dir, &format!("{script} >own.key"));
        let said = refusal(&dir, MUTUAL);
        assert!(said.contains(cause), "{script}: {said}");
    }
}

#[test]
fn every_server_reports_an_expired_certificate() {
    if !has_tools() {
        return;
    }
    for server in ["broker", "namesrv", "controller"] {
        let mut node = node(server, "security-expiry", &format!("{PROM}{MUTUAL}"));
        self_signed(&node.dir, P256);
        node.start();
        let days_left = || {
            let labels = [("tls_setting", "tls.server.certPath")];
            let expiry = Http::of(&node).metric("uringmq_tls_certificate_expiry_timestamp_seconds", &labels).unwrap();
            ((expiry - UNIX_EPOCH.elapsed().unwrap().as_secs_f64()) / 86_400.0).round() as i64
        };
        assert!(days_left() == 90 && !node.log().contains("the certificate in"), "{}", node.log());
        for (days, warning) in [(29, "expires at"), (0, "expired at")] {
            shell(&node.dir, &format!("openssl x509 -in ca.pem -key ca.key -days {days} -out new; mv new own.pem"));
            let line = format!("tls.server.certPath: the certificate in own.pem {warning}");
            node.await_log(&line);
            assert_eq!(days_left(), days);
        }
        assert!(eventually(|| admin(&node.dir, node.addr, "--tls-ca own.pem").unwrap_err().contains("Expired")));
    }
}

#[test]
fn a_certificate_of_the_authority_for_another_host_is_not_a_node() {
    if !has_tools() {
        return;
    }
    let mut foreign =
        node("namesrv", "security-hosts-foreign", &MUTUAL.replace("own.", "tls/own.").replace("=ca.", "=tls/ca."));
    let dir = foreign.dir.join("tls");
    let hosts = "mq1.example.com,*.mq.example.com";
    tool::command(&format!("admin secure --hosts {hosts} --dir")).arg(&dir).run().succeeds();
    let settings = fs::read_to_string(dir.join("security.conf")).unwrap();
    let server = Server::start("security-hosts", &format!("haSendHeartbeatInterval=100\n{settings}"));
    for (host, is_node) in [("mq1.example.com", true), ("b.mq.example.com", true), ("www.example.com", false)] {
        foreign.kill();
        issue(&dir, host);
        assert_eq!(serves_log(&server, &slave_showing(&dir.join("own"), &dir)), is_node, "{host}");
        foreign.start();
        assert_eq!(admin(&dir, foreign.addr, SHOWS_OWN), Ok(()));
        assert_eq!(admin(&dir, foreign.addr, &format!("{SHOWS_OWN} --tls-hosts {hosts}")).is_ok(), is_node, "{host}");
    }
    let mut broker = node("broker", "security-hosts-broker", &format!("namesrvAddr={}\n{settings}", foreign.addr));
    broker.launch();
    broker.await_log("valid for none of the hosts");
}

#[test]
fn the_grpc_port_has_its_own_rule_for_client_certificates() {
    let mut server = Server::stopped("security-grpc-certificates", "");
    let (setup, port) = (SecuritySetup::make(&server.dir, "tls"), free_port());
    let (anonymous, known) = (setup.client(None), setup.client(Some(setup.dir.join("client"))));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let serves_grpc = |transport: &Transport| {
        let call = async {
            let client =
                uringmq_gateway::client::Client::connect(([127, 0, 0, 1], port).into(), "c", transport).await?;
            client.call::<QueryRouteResponse>("QueryRoute", &QueryRouteRequest::default()).await
        };
        runtime.block_on(call).is_ok()
    };
    for (remoting, grpc, admits) in
        [("require", "inherit", [false, false]), ("require", "none", [false, true]), ("none", "require", [true, false])]
    {
        server.kill();
        let rules = format!("tls.server.need.client.auth={remoting}\ntls.grpc.need.client.auth={grpc}");
        server.settings = format!("{}grpcPort={port}\n{rules}", setup.settings);
        server.start_stopped();
        assert!(serves_grpc(&known));
        assert_eq!([answers(server.broker, &anonymous), serves_grpc(&anonymous)], admits, "{rules}");
        let is_about_it = |line: &str| line.contains("TLS handshake") && line.contains("tls.grpc.need.client.auth");
        assert!(eventually(|| server.log().lines().any(is_about_it)), "{}", server.log());
    }
}
