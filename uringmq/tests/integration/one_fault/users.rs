//! A change of users that is sent to a slave takes effect in the whole group, or is refused.
use crate::common::Pair;
use crate::common::group::{ALL_ACK, Group};
use crate::common::security::{ACL, add_user, login};
use std::net::SocketAddr;
use uringmq_kit::{Client, wait_for};
use uringmq_proto::codes::request::{AUTH_CREATE_USER, AUTH_DELETE_USER};
use uringmq_proto::codes::response::{NO_PERMISSION, SLAVE_NOT_AVAILABLE, SUCCESS};

fn delete(root: &mut Client, name: &str) -> i32 {
    root.call(AUTH_DELETE_USER, &[("username", name)], b"").code
}

fn change_users_at(slave: SocketAddr, master: SocketAddr) {
    let send = || login(master, "app").send("T", 0, "", b"x").code;
    let mut root = login(slave, "root");
    wait_for("a slave that knows its master", || delete(&mut root, "nobody") == SUCCESS);
    add_user(&mut root, "app", &["Topic:* Pub"]);
    // `mqadmin -c` may reach the master after the slave.
    add_user(&mut login(master, "root"), "app", &["Topic:* Pub"]);
    let other = br#"{"username":"app","password":"another","userType":"Normal"}"#;
    assert_eq!(root.call(AUTH_CREATE_USER, &[("username", "app")], other).code, NO_PERMISSION);
    login(master, "root").create_topic("T", 1);
    assert_eq!(send(), SUCCESS);
    assert_eq!(delete(&mut root, "app"), SUCCESS);
    assert_eq!(send(), NO_PERMISSION);
}

#[test]
fn the_slave_of_a_pair_relays_changes_and_refuses_them_without_its_master() {
    let mut pair = Pair::start("relayed-users-pair", ACL, "");
    change_users_at(pair.slave.addr, pair.master.addr);
    pair.master.kill();
    assert_eq!(delete(&mut login(pair.slave.addr, "root"), "app"), SLAVE_NOT_AVAILABLE);
}

#[test]
fn a_demoted_master_relays_changes() {
    let group = Group::synced("relayed-users-group", 2, &format!("{ALL_ACK}\n{ACL}"));
    let starts = || group.brokers[0].log().matches("broker is accepting requests").count();
    let before = starts();
    group.elect(1);
    wait_for("the restart as a slave", || starts() > before);
    group.in_sync(&[1, 2]);
    change_users_at(group.brokers[0].addr, group.brokers[1].addr);
}
