//! ACL files, credentials and the input of `admin produce`, as editors save them and containers mount them.
use super::ACCOUNT_NOT_UPDATED;
use super::accounts::ACCOUNTS;
use crate::common::files::{marked, utf16};
use crate::common::http::{Http, log_in};
use crate::common::security::{login, signing};
use crate::common::tool::{Run, admin_command};
use crate::common::{Server, needs};
use std::fs::{self, File};
use std::process::Command;
use uringmq_kit::eventually;
use uringmq_proto::codes::{request, response};

const NEWCOMER: [(&str, &str); 3] = [("accessKey", "newcomer"), ("secretKey", "newcomer-s3cret"), ("admin", "true")];

fn yaml_forms(text: &str) -> impl Iterator<Item = Vec<u8>> {
    marked(text).into_iter().chain([[&b"# \xd6\xd0\xce\xc4\n"[..], text.as_bytes()].concat()])
}

fn with_accounts(name: &str) -> Server {
    let server = Server::stopped(name, "aclEnable=true\nrocketmqHome=.");
    fs::create_dir_all(server.dir.join("conf/acl")).unwrap();
    fs::write(server.dir.join("conf/plain_acl.yml"), ACCOUNTS).unwrap();
    server
}

/// `admin produce` to queue 0 of topic T.
fn produce(server: &Server) -> Command {
    server.namesrv_client().await_route("T");
    let mut command = admin_command(server.namesrv, "produce -t T -q 0");
    command.env("ROCKETMQ_HOME", &server.dir);
    command
}

#[test]
fn yaml_files_may_be_utf16_or_have_gbk_comments_but_no_gbk_values() {
    let mut server = with_accounts("security-files-yaml");
    let [acl, tools] = ["conf/plain_acl.yml", "conf/tools.yml"].map(|name| server.dir.join(name));
    fs::write(&acl, b"accounts:\n- accessKey: operator\n  secretKey: secret-\xd6\xd0\n").unwrap();
    assert!(server.refusal().contains("not UTF-8"));
    // The first character of this GBK comment is a line break in UTF-8.
    fs::write(&acl, [&b"# \xc2\x85\xd6\xd0\n"[..], ACCOUNTS.as_bytes()].concat()).unwrap();
    assert!(server.refusal().contains("not UTF-8"));
    fs::write(&acl, utf16(ACCOUNTS, u16::to_le_bytes)).unwrap();
    assert!(server.refusal().contains("save it as UTF-8"));
    fs::write(&acl, ACCOUNTS.replace("admin: ", "admin:\u{a0}")).unwrap();
    assert!(server.refusal().contains("line 4 has U+00A0"));
    for (accounts, keys) in yaml_forms(ACCOUNTS).zip(yaml_forms("accessKey: newcomer\nsecretKey: newcomer-s3cret\n")) {
        server.kill();
        fs::write(&acl, accounts).unwrap();
        fs::write(&tools, keys).unwrap();
        server.start_stopped();
        let mut operator = login(server.broker, "operator");
        operator.create_topic("T", 1);
        operator.ok(request::UPDATE_AND_CREATE_ACL_CONFIG, &NEWCOMER, b"");
        assert!(
            operator
                .ok(request::GET_BROKER_CLUSTER_ACL_INFO, &[], b"")
                .get("version")
                .unwrap()
                .contains("\"counter\":1")
        );
        produce(&server).arg("x").run().succeeds();
    }
    fs::write(&tools, b"accessKey: operator\nsecretKey: secret-\xd6\xd0\n").unwrap();
    produce(&server).arg("x").run().fails_with("tools.yml: accessKey or secretKey is not UTF-8");
    fs::write(&tools, "accessKey: operator\nsecretKey：operator-s3cret\n").unwrap();
    produce(&server).arg("x").run().fails_with("tools.yml: line 2 has U+FF1A");
}

#[test]
fn an_account_in_two_files_comes_from_the_acl_directory_and_is_deleted_from_both() {
    let mut server = with_accounts("security-files-twice");
    fs::write(server.dir.join("conf/acl/plain_acl.yml"), ACCOUNTS.replace("orders-app-s3cret", "preferred")).unwrap();
    server.start_stopped();
    assert!(server.log().contains("an account is in two ACL files"));
    let codes = |server: &Server| {
        ["orders-app-s3cret", "preferred", "updated"]
            .map(|secret| signing(server.broker, "orders-app", secret).send("orders", 0, "", b"x").code)
    };
    assert_eq!(codes(&server), [response::SYSTEM_ERROR, response::SUCCESS, response::SYSTEM_ERROR]);
    login(server.broker, "operator").ok(
        request::UPDATE_AND_CREATE_ACL_CONFIG,
        &[("accessKey", "orders-app"), ("secretKey", "updated")],
        b"",
    );
    assert_eq!(codes(&server), [response::SYSTEM_ERROR, response::SYSTEM_ERROR, response::SUCCESS]);
    login(server.broker, "operator").ok(request::DELETE_ACL_CONFIG, &[("accessKey", "orders-app")], b"");
    server.kill_and_start();
    assert_eq!(codes(&server), [response::SYSTEM_ERROR, response::SYSTEM_ERROR, response::SYSTEM_ERROR]);
}

#[test]
fn a_bind_mounted_acl_file_is_saved_unless_it_is_read_only() {
    for (option, code) in [("rw", response::SUCCESS), ("ro", ACCOUNT_NOT_UPDATED)] {
        let mut server = with_accounts("security-files-mounted");
        let script = format!("mount --bind -o {option} conf/plain_acl.yml conf/plain_acl.yml");
        let Some(mounted) = needs::mounts(&script) else { return };
        server.through = mounted;
        server.start_stopped();
        assert_eq!(
            login(server.broker, "operator").call(request::UPDATE_AND_CREATE_ACL_CONFIG, &NEWCOMER, b"").code,
            code
        );
        server.kill_and_start();
        assert_eq!(
            login(server.broker, "newcomer").send("T", 0, "", b"x").code == response::SUCCESS,
            code == response::SUCCESS
        );
    }
}

#[test]
fn the_console_password_may_have_a_byte_order_mark() {
    let server = Server::start("security-files-password", "");
    let file = server.table("consolePassword");
    assert!(eventually(|| file.exists()));
    for bytes in marked("typed\n") {
        fs::write(&file, bytes).unwrap();
        log_in(&Http::of(&server), "admin", "typed").unwrap();
    }
}

#[test]
fn produce_decodes_marked_lines_and_keeps_other_bytes() {
    let server = Server::start("security-files-produce", "");
    let (mut client, mut offset) = (server.client(), 0);
    client.create_topic("T", 1);
    let input = |bytes: &[u8]| {
        fs::write(server.dir.join("input"), bytes).unwrap();
        File::open(server.dir.join("input")).unwrap()
    };
    let mut assert_sends = |bytes: &[u8], flags: &[&str], bodies: &[&[u8]]| {
        produce(&server).args(flags).stdin(input(bytes)).run().succeeds();
        let pulled = client.pull_all("T", 0, offset, bodies.len());
        assert_eq!(Vec::from_iter(pulled.iter().map(|message| message.body.as_slice())), bodies);
        offset += bodies.len() as i64;
    };
    // In UTF-16, the second line has the bytes of a line feed across two characters.
    let lines = ["first", "上一\u{a05}一😀", "last"];
    for bytes in marked(&lines.join("\n\n")) {
        assert_sends(&bytes, &[], &lines.map(str::as_bytes));
        assert_sends(&bytes, &["--whole"], &[&bytes]);
    }
    for bytes in [&utf16("order\n", u16::to_le_bytes)[..], b"\xff\xfe\0\0a\0\0\0"] {
        produce(&server).stdin(input(bytes)).run().fails_with("line 1: it has a zero byte");
    }
    let appended = [&marked("")[0], &b"one\n"[..]].concat();
    produce(&server).stdin(input(&appended)).run().fails_with("line 1: it starts as UTF-16, but not all");
    assert_sends(b"a\xd6\xd0\n", &[], &[b"a\xd6\xd0"]);
    assert_sends(b"a\0\n", &["--whole"], &[b"a\0\n"]);
}
