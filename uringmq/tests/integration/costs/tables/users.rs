//! A new user is appended to the file of users, which yet stays complete for a backup.
use crate::common::Server;
use crate::common::files::read_json;
use crate::common::security::{ACL, add_user, login};
use serde_json::json;
use std::fs;
use std::os::unix::fs::MetadataExt;
use uringmq_kit::Client;
use uringmq_proto::codes::request;

const USERS: &str = "accessControl.json";
/// A write to a file costs at least this much.
const BLOCK_BYTES: u64 = 4096;

/// Starts a server from a file with this many users.
fn start_with_users(name: &str, count: usize) -> (Server, Client) {
    let mut server = Server::stopped(name, ACL);
    let users = Vec::from_iter((0..count).map(|n| json!({"username": format!("user{n}"), "password": "password"})));
    fs::create_dir_all(server.store().join("config")).unwrap();
    fs::write(server.table(USERS), json!({"format": 1, "users": users, "acls": []}).to_string()).unwrap();
    server.start_stopped();
    let root = login(server.broker, "root");
    (server, root)
}

/// The bytes that 20 new users with a policy write to the main copy. A rewrite gives it another inode.
fn bytes_of_new_users(among: usize) -> u64 {
    let (server, mut root) = start_with_users(&format!("costs-users-{among}"), among);
    let add = |n| {
        // The open file keeps its inode from being reused.
        let file = fs::File::open(server.table(USERS)).unwrap();
        let before = file.metadata().unwrap();
        add_user(&mut root, &format!("new{n}"), &["Topic:T Pub"]);
        let after = fs::metadata(server.table(USERS)).unwrap();
        let kept = if after.ino() == before.ino() { before.len() } else { 0 };
        (after.len() - kept).next_multiple_of(BLOCK_BYTES)
    };
    (0..20).map(add).sum()
}

#[test]
fn adding_a_user_writes_no_more_among_ten_times_the_users() {
    let [among_few, among_many] = [150, 1500].map(bytes_of_new_users);
    println!("{among_few} bytes, then {among_many}");
    assert!(among_many <= 2 * among_few, "{among_few} bytes, then {among_many}");
}

#[test]
fn a_copy_of_the_file_alone_has_the_appended_users() {
    let (server, mut root) = start_with_users("costs-users-backup", 150);
    add_user(&mut root, "app", &["Topic:T Pub"]);
    let backup = fs::read_to_string(server.table(USERS)).unwrap();
    assert_eq!(backup.lines().count(), 3);

    let mut restored = Server::stopped("costs-users-restored", ACL);
    fs::create_dir_all(restored.store().join("config")).unwrap();
    fs::write(restored.table(USERS), backup).unwrap();
    restored.start_stopped();
    assert!(login(restored.broker, "root").text(request::AUTH_GET_ACL, &[("subject", "User:app")]).contains("Topic:T"));
}

#[test]
fn a_stop_leaves_the_users_as_one_object() {
    let (mut server, mut root) = start_with_users("costs-users-stop", 150);
    add_user(&mut root, "app", &[]);
    assert!(server.stop().success());
    assert!(read_json(&server.table(USERS))["users"].as_array().unwrap().iter().any(|user| user["username"] == "app"));
}
