//! ACL 1.0: `plain_acl.yml`, its reload, and the requests that edit it.
use super::{ACCOUNT_NOT_DELETED, ACCOUNT_NOT_UPDATED, NO_PERMISSION, WHITE_ADDRESSES_NOT_UPDATED};
use crate::common::Server;
use crate::common::security::{ACL, SECRET, login, signing};
use std::path::PathBuf;
use uringmq_kit::{Pull, eventually};
use uringmq_proto::codes::{request, response};

pub(super) const ACCOUNTS: &str = "\
accounts:
- accessKey: operator
  secretKey: operator-s3cret
  admin: true
- accessKey: orders-app
  secretKey: orders-app-s3cret
  defaultGroupPerm: SUB
  topicPerms:
  - orders=PUB|SUB
  - prices=SUB
";

fn start(name: &str, settings: &str) -> (Server, PathBuf) {
    let mut server = Server::stopped(name, "");
    server.settings = format!("{settings}\nrocketmqHome={}", server.dir.display());
    let file = server.dir.join("conf/plain_acl.yml");
    assert!(server.refusal().contains("plain_acl.yml"));
    std::fs::create_dir_all(server.dir.join("conf/acl")).unwrap();
    std::fs::write(&file, ACCOUNTS).unwrap();
    server.start_stopped();
    (server, file)
}

#[test]
fn the_file_is_reloaded_and_a_broken_one_changes_nothing() {
    let (server, file) = start("security-accounts", "aclEnable=true");
    let mut app = login(server.broker, "orders-app");
    app.sent("orders", 0, "", b"x");
    let refused = app.send("prices", 0, "", b"x");
    assert!(
        refused.code == response::SYSTEM_ERROR
            && refused.remark.contains("AclException: User:orders-app has no permission"),
        "{refused:?}"
    );
    assert_eq!(app.send_batch("prices", 0, &[(b"x", "")]).code, response::SYSTEM_ERROR);
    assert_eq!(server.client().send("orders", 0, "", b"x").code, response::SYSTEM_ERROR);
    assert_eq!(app.try_create_topic("orders", 1).code, response::SYSTEM_ERROR);
    assert_eq!(
        app.call(request::UPDATE_AND_CREATE_ACL_CONFIG, &[("accessKey", "orders-app"), ("admin", "true")], b"").code,
        response::SYSTEM_ERROR
    );

    let mut consumer = login(server.broker, "orders-app");
    consumer.pull_all("orders", 0, 0, 1);
    consumer.ask_pull(&Pull { suspend_ms: 50_000, ..Pull::at("orders", 0, 1) });
    let replace = |text: &str| {
        std::fs::write(file.with_extension("tmp"), text).unwrap();
        std::fs::rename(file.with_extension("tmp"), &file).unwrap();
    };
    replace(&ACCOUNTS.replace("topicPerms:", "topicPerms: ["));
    server.await_log("previous ACL rules stay in force");
    app.sent("orders", 1, "", b"x");
    replace(&ACCOUNTS.replace("orders=PUB|SUB", "orders=DENY"));
    assert_eq!(consumer.receive(), None);
    assert_eq!(app.send("orders", 0, "", b"x").code, response::SYSTEM_ERROR);

    let more = "accounts:\n- {accessKey: newcomer, secretKey: newcomer-s3cret, defaultTopicPerm: PUB}";
    std::fs::write(server.dir.join("conf/acl/more.yaml"), more).unwrap();
    assert!(eventually(|| login(server.broker, "newcomer").send("any", 0, "", b"x").code == response::SUCCESS));
    assert!(!server.log().contains(SECRET));
}

#[test]
fn an_administrator_edits_accounts_and_white_addresses() {
    let (mut server, _) = start("security-accounts-edit", "aclEnable=true");
    let mut operator = login(server.broker, "operator");
    let account = [("accessKey", "newcomer"), ("secretKey", "newcomer-s3cret"), ("topicPerms", "a=PUB,b=SUB")];
    operator.ok(request::UPDATE_AND_CREATE_ACL_CONFIG, &account, b"");
    operator.ok(request::UPDATE_AND_CREATE_ACL_CONFIG, &[account[0], ("whiteRemoteAddress", "127.0.0.{1,2}")], b"");
    assert_eq!(
        operator.call(request::UPDATE_AND_CREATE_ACL_CONFIG, &[account[0], ("topicPerms", "a=WRITE")], b"").code,
        ACCOUNT_NOT_UPDATED
    );
    operator.ok(request::DELETE_ACL_CONFIG, &[("accessKey", "orders-app")], b"");
    assert_eq!(
        operator.call(request::DELETE_ACL_CONFIG, &[("accessKey", "orders-app")], b"").code,
        ACCOUNT_NOT_DELETED
    );
    let other_file = [("globalWhiteAddrs", "*"), ("aclFileFullPath", "other.yml")];
    assert_eq!(
        operator.call(request::UPDATE_GLOBAL_WHITE_ADDRS_CONFIG, &other_file, b"").code,
        WHITE_ADDRESSES_NOT_UPDATED
    );
    assert!(
        operator.ok(request::GET_BROKER_CLUSTER_ACL_INFO, &[], b"").get("version").unwrap().contains("\"counter\":3")
    );
    server.kill_and_start();
    let mut unsigned = signing(server.broker, "newcomer", "no secret is needed from here");
    assert_eq!(
        ["a", "b"].map(|topic| unsigned.send(topic, 0, "", b"x").code),
        [response::SUCCESS, response::SYSTEM_ERROR]
    );
    assert_eq!(login(server.broker, "orders-app").send("orders", 0, "", b"x").code, response::SYSTEM_ERROR);
    login(server.broker, "operator").ok(
        request::UPDATE_GLOBAL_WHITE_ADDRS_CONFIG,
        &[("globalWhiteAddrs", "10.0.0.{1,2},127.*.*.*")],
        b"",
    );
    server.client().sent("b", 0, "", b"x");
}

#[test]
fn accounts_become_users() {
    let (server, _) = start("security-accounts-migrated", &format!("{ACL}migrateAuthFromV1Enabled=true"));
    let mut app = login(server.broker, "orders-app");
    assert_eq!(["orders", "prices"].map(|topic| app.send(topic, 0, "", b"x").code), [response::SUCCESS, NO_PERMISSION]);
    login(server.broker, "operator").ok(request::AUTH_DELETE_USER, &[("username", "orders-app")], b"");
}
