//! A request that could not save its change does not succeed when it is repeated, until the change is saved.
use crate::common::Server;
use std::fs;
use uringmq_kit::{Client, topic_ext};
use uringmq_proto::codes::request::*;
use uringmq_proto::codes::response::{SUCCESS, SYSTEM_ERROR};

/// Without a state log, only the files hold the tables.
const SETTINGS: &str = "shards=2\nreplicateState=false\nautoCreateSubscriptionGroup=false";

/// Runs `during` while no table can be saved.
fn without_tables(server: &Server, during: impl FnOnce()) {
    let (config, away) = (server.store().join("config"), server.store().join("away"));
    // A link that leads nowhere keeps the broker from creating the directory again.
    fs::rename(&config, &away).unwrap();
    std::os::unix::fs::symlink("nowhere", &config).unwrap();
    during();
    fs::remove_file(&config).unwrap();
    fs::rename(away, config).unwrap();
}

/// Returns a client of a server that was killed just after the request had succeeded.
fn repeat_and_kill(server: &mut Server, code: i32, ext: &[(&str, &str)], body: &[u8]) -> Client {
    let mut client = server.restart(); // closes the journals
    without_tables(server, || {
        for attempt in 0..2 {
            let answer = client.call(code, ext, body);
            assert_eq!(answer.code, SYSTEM_ERROR, "request {code}, attempt {attempt}: {:?}", answer.remark);
        }
    });
    client.ok(code, ext, body);
    server.kill_and_start()
}

#[test]
fn changes_of_topics() {
    let mut server = Server::start("unsaved-topics", SETTINGS);
    let mut client = repeat_and_kill(&mut server, UPDATE_AND_CREATE_TOPIC, &topic_ext("T", "1", &[]), b"");
    assert!(client.has_topic("T"));
    client.sent("T", 0, "", b"deleted");
    let mut client = repeat_and_kill(&mut server, DELETE_TOPIC_IN_BROKER, &[("topic", "T")], b"");
    assert!(!client.has_topic("T"));
    client.create_topic("T", 1);
    server.kill();
    fs::remove_dir_all(server.store().join("consumequeue")).unwrap();
    assert_eq!(server.resume().bounds("T", 0), (0, 0));
}

#[test]
fn changes_of_groups() {
    let (mut server, _) = Server::start("unsaved-groups", SETTINGS).with_topic("T", 1);
    let has_group =
        |mut client: Client| client.call(GET_SUBSCRIPTIONGROUP_CONFIG, &[("group", "g")], b"").code == SUCCESS;
    assert!(has_group(repeat_and_kill(&mut server, UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], br#"{"groupName":"g"}"#)));
    let ban = [("group", "g"), ("topic", "T"), ("readable", "false")];
    let mut client = repeat_and_kill(&mut server, UPDATE_AND_GET_GROUP_FORBIDDEN, &ban, b"");
    assert!(client.text(UPDATE_AND_GET_GROUP_FORBIDDEN, &ban[..2]).contains(r#""readable":false"#));
    assert!(!has_group(repeat_and_kill(&mut server, DELETE_SUBSCRIPTIONGROUP, &[("groupName", "g")], b"")));
}
