//! Tests ACL 2.0: managing and persisting users, and revoking their permissions.
//!
//! Every password is the user's name followed by [`SECRET`], and `login` signs with it. The settings [`ACL`] create the
//! super user `root`, and `inner`, as which servers call each other. An entry of `add_user` or `acl` is a resource, its
//! actions, and optionally `Deny` or source addresses.
use super::{NO_PERMISSION, assert_refused};
use crate::common::files::edit_json;
use crate::common::security::{ACL, SECRET, SecuritySetup, acl, add_user, login, secured, signing};
use crate::common::tool::Run;
use crate::common::{Pair, Server, tool};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use uringmq_kit::{Pull, eventually};
use uringmq_proto::codes::request::{
    AUTH_CREATE_ACL, AUTH_CREATE_USER, AUTH_DELETE_ACL, AUTH_DELETE_USER, AUTH_GET_ACL, AUTH_GET_USER, AUTH_LIST_USER,
    AUTH_UPDATE_ACL, AUTH_UPDATE_USER, GET_BROKER_CONFIG, GET_BROKER_RUNTIME_INFO, GET_SUBSCRIPTIONGROUP_CONFIG,
    UPDATE_BROKER_CONFIG,
};
use uringmq_proto::codes::response;

#[test]
fn users_and_policies_survive_kill_9_in_a_private_file() {
    let (mut server, mut root) = secured("security-kept", "");
    add_user(&mut root, "app", &["Topic:a* Pub", "Topic:ab Pub Deny", "Topic:far Pub 10.0.0.0/8", "Topic:gone Pub"]);
    root.ok(AUTH_DELETE_ACL, &[("subject", "User:app"), ("resource", "Topic:gone")], b"");
    root.ok(AUTH_UPDATE_USER, &[("username", "root")], br#"{"password":"changed"}"#);
    server.kill_and_start();
    let mut app = login(server.broker, "app");
    let codes = ["a", "abc", "ab", "far", "gone"].map(|topic| app.send(topic, 0, "", b"x").code);
    assert_eq!(codes, [response::SUCCESS, response::SUCCESS, NO_PERMISSION, NO_PERMISSION, NO_PERMISSION]);
    assert_refused(&login(server.broker, "root").call(GET_BROKER_RUNTIME_INFO, &[], b""), "signature");
    signing(server.broker, "root", "changed").ok(GET_BROKER_RUNTIME_INFO, &[], b"");
    let file = server.table("accessControl.json");
    assert_eq!(std::fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);

    server.kill();
    // Truncate the table, and remove its second copy in the store's root, from which it could be repaired.
    std::fs::write(&file, &std::fs::read(&file).unwrap()[..90]).unwrap();
    std::fs::remove_file(server.store().join("accessControl.json")).unwrap();
    assert!(server.refusal().contains("accessControl.json: it is damaged"));
}

#[test]
fn the_table_of_format_1_opens() {
    let mut server = Server::stopped("security-format-1", "authenticationEnabled=true\nauthorizationEnabled=true");
    assert!(server.refusal().contains("needs a first user"));
    std::fs::create_dir_all(server.store().join("config")).unwrap();
    let fixture = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/access-control-format-1.json");
    std::fs::copy(fixture, server.table("accessControl.json")).unwrap();
    server.start_stopped();
    let mut app = login(server.broker, "app");
    assert_eq!(
        ["a", "ab", "other"].map(|topic| app.send(topic, 0, "", b"x").code),
        [response::SUCCESS, NO_PERMISSION, response::SUCCESS]
    );
    assert_refused(&login(server.broker, "former").call(GET_BROKER_RUNTIME_INFO, &[], b""), "disabled");
    login(server.broker, "root").ok(GET_BROKER_RUNTIME_INFO, &[], b"");
}

#[test]
fn a_revocation_ends_a_held_pull_and_a_grant_does_not() {
    let (server, mut root) = secured("security-revoked", "");
    root.create_topic("T", 1);
    let revocations: [(i32, &[_], Vec<u8>); 5] = [
        (AUTH_UPDATE_ACL, &[], acl("app", &["Topic:T Sub Deny"])),
        (AUTH_DELETE_ACL, &[("subject", "User:app")], Vec::new()),
        (AUTH_UPDATE_USER, &[("username", "app")], br#"{"userStatus":"disable"}"#.to_vec()),
        (AUTH_UPDATE_USER, &[("username", "app")], br#"{"password":"another"}"#.to_vec()),
        (AUTH_DELETE_USER, &[("username", "app")], Vec::new()),
    ];
    for (round, (code, ext, body)) in revocations.into_iter().enumerate() {
        add_user(&mut root, "app", &["Topic:T Pub,Sub", "Group:* Sub"]);
        let [mut consumer, mut producer] = [(); 2].map(|()| login(server.broker, "app"));
        let pull = Pull { suspend_ms: 50_000, ..Pull::at("T", 0, 2 * round as i64) };
        let held = consumer.ask_pull(&pull);
        consumer.bounds("T", 0); // this round trip ensures that the pull has arrived
        root.ok(AUTH_CREATE_ACL, &[], &acl("app", &["Topic:More Sub"]));
        producer.sent("T", 0, "", b"before");
        assert_eq!(consumer.pulled(held).messages.len(), 1);

        consumer.ask_pull(&Pull { offset: pull.offset + 1, ..pull });
        consumer.bounds("T", 0);
        root.ok(code, ext, &body);
        root.sent("T", 0, "", b"after");
        assert_eq!(consumer.receive(), None, "round {round}");
        assert_eq!(producer.send("T", 0, "", b"x").code, NO_PERMISSION, "round {round}");
        root.ok(AUTH_DELETE_USER, &[("username", "app")], b"");
    }
}

#[test]
fn a_normal_user_sees_no_secret_and_cannot_create_a_super_user() {
    let (server, mut root) =
        secured("security-secrets", "tls.server.keyPassword=key-s3cret\nformerAuthenticationUser=x-s3cret");
    add_user(&mut root, "operator", &["Cluster:* All"]);
    let mut operator = login(server.broker, "operator");
    assert!(root.text(AUTH_LIST_USER, &[]).contains("root-s3cret"));
    let config = root.text(GET_BROKER_CONFIG, &[]);
    for shown in [
        operator.text(AUTH_LIST_USER, &[]),
        operator.text(AUTH_GET_USER, &[("username", "root")]),
        tool::command("broker -p -c").arg(server.conf_path()).run().said(),
        config.clone(),
    ] {
        assert!(!shown.contains(SECRET) && (shown.contains("root") || shown.contains("User=******")), "{shown}");
    }
    root.update_config(&config.lines().filter(|line| line.contains("uthentication")).collect::<Vec<_>>().join("\n"));
    for line in ["authorizationEnabled=false", "initAuthenticationUser=y-s3cret", "tls.server.mode=disabled"] {
        assert_refused(&root.call(UPDATE_BROKER_CONFIG, &[], line.as_bytes()), "only the configuration file");
    }
    assert_refused(&operator.call(AUTH_UPDATE_USER, &[("username", "root")], br#"{"password":"mine"}"#), "super user");
    assert_refused(&operator.call(AUTH_DELETE_USER, &[("username", "root")], b""), "super user");
    assert_refused(&operator.call(UPDATE_BROKER_CONFIG, &[], b"traceOn=false\nnamesrvAddr=127.0.0.1:1"), "super user");
    assert_refused(&root.call(AUTH_DELETE_USER, &[("username", "inner")], b""), "innerClientAuthenticationCredentials");
    for (code, name) in [(AUTH_CREATE_USER, "new"), (AUTH_UPDATE_USER, "operator")] {
        let answer = operator.call(code, &[("username", name)], br#"{"password":"x-s3cret","userType":"Super"}"#);
        assert!(answer.code != response::SUCCESS && answer.remark.unwrap().contains("super user"));
    }
    assert_ne!(
        root.call(AUTH_CREATE_USER, &[("username", "bad")], br#"{"password":["x-s3cret"]}"#).code,
        response::SUCCESS
    );
    assert!(!server.log().contains(SECRET), "{}", server.log());
}

#[test]
fn a_change_that_was_computed_from_other_policies_is_refused() {
    let server = Server::start("security-based-on", ACL);
    let mut root = login(server.broker, "root");
    add_user(&mut root, "app", &["Topic:T Pub"]);
    let read = root.ok(AUTH_GET_ACL, &[("subject", "User:app")], b"");
    let based_on = uringmq_security::acl::fingerprint(&serde_json::from_slice(&read.body).unwrap());
    let codes = ["Topic:T Pub,Sub", "Topic:T Pub,Get"]
        .map(|entry| root.call(AUTH_CREATE_ACL, &[("uringmqBasedOn", &based_on)], &acl("app", &[entry])).code);
    assert_eq!(codes, [response::SUCCESS, response::SYSTEM_BUSY]);
}

#[test]
fn authentication_alone_applies_the_policies() {
    let server = Server::start("security-implied", &ACL.replace("authorizationEnabled=true\n", ""));
    add_user(&mut login(server.broker, "root"), "app", &["Topic:* Pub", "Topic:Denied Pub Deny"]);
    let mut app = login(server.broker, "app");
    let codes = ["T", "Denied"].map(|topic| app.send(topic, 0, "", b"x").code);
    assert_eq!(codes, [response::SUCCESS, response::NO_PERMISSION]);
}

#[test]
fn without_policies_any_user_passes_but_only_a_super_user_manages_users() {
    // The request 28, `GET_BROKER_RUNTIME_INFO`, needs no signature.
    let settings =
        format!("{}authenticationWhitelist=28", ACL.replace("authorizationEnabled=true", "authorizationEnabled=false"));
    let server = Server::start("security-authentication", &settings);
    add_user(&mut login(server.broker, "root"), "app", &[]);
    let mut app = login(server.broker, "app");
    app.sent("T", 0, "", b"x");
    assert_refused(&app.call(AUTH_DELETE_USER, &[("username", "root")], b""), "super user");
    server.client().ok(GET_BROKER_RUNTIME_INFO, &[], b"");
    assert_refused(&server.client().call(GET_BROKER_CONFIG, &[], b""), "username");
    assert_refused(&signing(server.broker, "root", "a guess").call(GET_BROKER_RUNTIME_INFO, &[], b""), "signature");
}

#[test]
fn a_slave_gets_users_and_loses_them() {
    let mut pair = Pair::start("security-slave", ACL, "");
    let (mut root, slave) = (login(pair.master.addr, "root"), pair.slave.addr);
    add_user(&mut root, "app", &["Cluster:* Get"]);
    let slave_says = |code| eventually(|| login(slave, "app").call(GET_BROKER_RUNTIME_INFO, &[], b"").code == code);
    assert!(slave_says(response::SUCCESS), "{}", pair.slave.log());
    // `mqadmin -c` also sends the request to the slave, which must accept it although it already has the user.
    add_user(&mut login(slave, "root"), "app", &["Cluster:* Get"]);
    pair.master.kill();
    pair.slave.kill_and_start();
    login(slave, "app").ok(GET_BROKER_RUNTIME_INFO, &[], b"");
    pair.master.start();
    login(pair.master.addr, "root").ok(AUTH_DELETE_USER, &[("username", "app")], b"");
    assert!(slave_says(NO_PERMISSION), "{}", pair.slave.log());
}

#[test]
fn a_slave_that_is_refused_the_state_log_says_so_and_returns_to_it() {
    // The list lets the slave copy the log. Without it, the HA port would refuse its user too.
    let mut pair = Pair::start_master("security-refused-state-log", ACL, "nodeAddresses=127.0.0.1");
    let mut root = login(pair.master.addr, "root");
    add_user(&mut root, "other", &["Cluster:* Get"]);
    pair.slave.set(r#""inner","secretKey":"inner-s3cret""#, r#""other","secretKey":"other-s3cret""#);
    pair.slave.start();
    pair.slave.await_log("finding stateLog text=\"the master refuses its state log");

    root.ok(AUTH_UPDATE_USER, &[("username", "other")], br#"{"userType":"Super"}"#);
    pair.slave.await_log("installed the master's snapshot");
    pair.slave.await_log("finding stateLog is settled");
}

#[test]
fn a_returning_master_takes_its_slaves_offsets_with_credentials_over_tls() {
    let mut pair = Pair::start("security-offsets", &format!("{ACL}tls.server.mode=enforcing\ntls.enable=true"), "");
    let transport = super::Transport::for_client(Some(super::Credentials::new("root", "root-s3cret")), true).unwrap();
    let root = |addr| super::Client::connect_with(addr, &transport).unwrap();
    (0..3).for_each(|_| drop(root(pair.master.addr).sent("T", 0, "", b"x")));
    let mut slave = root(pair.slave.addr);
    assert!(eventually(|| slave.bounds("T", 0).1 == 3), "{}", pair.slave.log());
    assert!(eventually(|| slave.has_topic("T")), "{}", pair.slave.log());
    pair.master.kill();
    slave.ok(GET_SUBSCRIPTIONGROUP_CONFIG, &[("group", "g")], b"");
    assert_eq!(slave.commit("g", "T", 0, 2).code, response::SUCCESS);
    pair.master.start();
    assert_eq!(root(pair.master.addr).committed("g", "T", 0), Some(2), "{}", pair.master.log());
    root(pair.master.addr).ok(GET_SUBSCRIPTIONGROUP_CONFIG, &[("group", "g")], b"");
    assert!(eventually(|| slave.commit("g", "T", 0, 3).code == response::SUCCESS
        && root(pair.master.addr).committed("g", "T", 0) == Some(3)));
}

fn accepts(broker: SocketAddr, name: &str, secret: &str) -> bool {
    signing(broker, name, secret).call(GET_BROKER_RUNTIME_INFO, &[], b"").code == response::SUCCESS
}

#[test]
fn new_secrets_revoke_the_old_ones_for_good() {
    for is_of_earlier_release in [false, true] {
        let (mut server, _) = secured(&format!("security-new-secrets-{is_of_earlier_release}"), "");
        server.kill();
        // Keep only the members of a table that does not remember replaced secrets.
        if is_of_earlier_release {
            edit_json(&server.table("accessControl.json"), |table| {
                table.as_object_mut().unwrap().retain(|key, _| ["format", "users", "acls"].contains(&key.as_str()));
            });
        }
        let old = server.settings.clone();
        server.settings = old.replace(SECRET, "-new");
        server.start_stopped();
        assert!(!accepts(server.broker, "root", "root-s3cret") && !accepts(server.broker, "inner", "inner-s3cret"));
        signing(server.broker, "root", "root-new").ok(
            AUTH_UPDATE_USER,
            &[("username", "root")],
            br#"{"password":"changed"}"#,
        );
        server.kill();
        let new = std::mem::replace(&mut server.settings, old);
        assert!(server.refusal().contains("secrets that were replaced"));
        server.settings = new;
        server.start_stopped();
        assert!(accepts(server.broker, "root", "changed") && !accepts(server.broker, "root", "root-new"));
    }
}

#[test]
fn a_replica_with_an_old_file_does_not_bring_a_password_back() {
    let mut pair = Pair::new("security-old-file", ACL, "");
    for (old, new) in [("root-s3cret", "root-first"), ("root-first", "root-last")] {
        pair.master.set(old, new);
        pair.master.kill_and_start();
    }
    pair.slave.start();
    let slave = pair.slave.addr;
    assert!(eventually(|| accepts(slave, "root", "root-last")), "{}", pair.slave.log());
    pair.master.kill();
    pair.slave.kill();
    // Only the master has ever had this value.
    pair.slave.set("root-s3cret", "root-first");
    pair.slave.start();
    assert!(accepts(slave, "root", "root-last") && !accepts(slave, "root", "root-first"));
    pair.slave.await_log("a newer value has replaced it");
}

#[test]
fn the_tool_says_that_a_separate_name_server_keeps_the_old_password() {
    let mut server = Server::stopped("security-fixed-user", "");
    let setup = SecuritySetup::make(&server.dir, "keys");
    server.settings += &setup.settings;
    server.start_stopped();
    let admin = |line: &str| {
        let keys = setup.dir.display();
        tool::run_admin(
            server.namesrv,
            &format!("{line} --dir {keys} --tls-ca {keys}/ca.pem --credentials {keys}/tools.yml"),
        )
    };
    admin("replacePassword nodes").fails_with("is not a node");
    admin("replacePassword administrator").fails_with("is not a node");
    let update = format!(
        "updateUser -u admin -p another-password --tls-ca {0}/ca.pem --credentials {0}/tools.yml",
        setup.dir.display()
    );
    let ran = tool::run_admin(server.namesrv, &update);
    assert!(ran.is_success() && ran.stderr.contains("cannot learn of this change"), "{ran:?}");
}
