//! Changes the controllers' Raft membership through `uringmq admin`. `failover/replacing.rs` does so with real brokers.
//!
//! A controller is known by its number: 3 is `n3`. `all` is a [`Controllers`], with these methods:
//!
//! - `start(n, peers)` starts a controller on its existing files. `peers` are the controllers that its configuration
//!   names.
//! - `join(new, peers, old)` starts `new`, and adds it to the Raft group, in place of `old` if that is given.
//! - `admin(n, line)` runs a command against controller `n`, and `refuses(n, line, why)` asserts that it fails.
//! - `members(n)` lists the members through controller `n`.
//! - `knows(among, group)` tells whether the leader of `among` has the broker group that `apply_id` created. The tests
//!   use such groups as markers of committed state.
use crate::common::Node;
use crate::common::controllers::{Controllers, apply_id, beat};
use serde_json::json;
use std::collections::BTreeMap;
use uringmq_controller::raft::journal::{Journal, Record};
use uringmq_kit::{Client, eventually, wait_for};
use uringmq_proto::codes::request;

#[test]
fn all_controllers_are_replaced_and_stale_configurations_do_not_undo_it() {
    let mut all = Controllers::three("members-replaced", "controllerSnapshotEntries=5");
    (0..20).for_each(|n| apply_id(&mut all.client_of_leader(&[0, 1, 2]), &format!("group-{n}"), 1, "h:1"));
    let first = all.leader(&[0, 1, 2]);
    let (dead, last) = ((first + 1) % 3, (first + 2) % 3);

    all.kill(dead);
    let listed = all.admin(last, "getControllerMembers").unwrap();
    let leads_and_responds = |n: u64| (listed[n as usize]["leader"] == true, listed[n as usize]["responds"] == true);
    assert_eq!([first, dead, last].map(leads_and_responds), [(true, true), (false, false), (false, true)], "{listed}");
    all.join(3, &[last, first, dead], Some(dead));
    all.join(4, &[last], Some(first)); // replaces the leader, whose process keeps running
    all.join(5, &[3, 4], Some(last));
    assert_eq!(all.members(5), [3, 4, 5]);
    assert!(all.knows(&[3, 4, 5], "group-19"));
    let metadata = Client::connect(all.addrs[&first]).ok(request::CONTROLLER_GET_METADATA_INFO, &[], b"");
    assert_eq!((metadata.get("isLeader"), metadata.get("controllerLeaderId")), (Some("false"), None));

    // The configuration of n3 names no other current member. The removed controllers run again, and one of them missed
    // every change.
    (0..6).for_each(|n| all.kill(n));
    (0..3).for_each(|n| all.start(n, &[0, 1, 2]));
    all.start(3, &[0, 1, 2, 3]);
    all.start(4, &[last, 4]);
    assert_eq!(all.members(3), [3, 4, 5]);
    apply_id(&mut all.client_of_leader(&[3, 4]), "later", 1, "h:1");
    assert!(all.nodes[&3].log().contains("names n0,n1,n2,n3, but the members are n3,n4,n5"));
    for n in 0..3 {
        assert_eq!(
            Client::connect(all.addrs[&n]).ok(request::CONTROLLER_GET_METADATA_INFO, &[], b"").get("isLeader"),
            Some("false"),
            "n{n}"
        );
    }
    let again = format!("addController -p {}", all.peer(dead));
    all.refuses(3, &again, "an id is never used twice");

    // A wiped member learns the membership from the log of the only member that it knows, and does not wait for removed
    // controllers.
    (0..3).for_each(|n| all.kill(n));
    std::fs::remove_dir_all(all.nodes[&5].store()).unwrap();
    all.start(5, &[0, 3, 5]);
    all.leader(&[3, 4, 5]);
    all.kill(3);
    assert!(all.knows(&[4, 5], "later"));
}

#[test]
fn a_replacement_may_take_the_address_of_the_dead_controller() {
    let mut all = Controllers::three("members-same-address", "");
    apply_id(&mut all.client_of_leader(&[0, 1, 2]), "before", 1, "h:1");
    all.kill(0);
    all.addrs.insert(3, all.addrs[&0]);
    all.join(3, &[1, 2], Some(0));
    all.kill(1);
    assert_eq!(all.members(3), [1, 2, 3]);
    assert!(all.knows(&[2, 3], "before"));
}

#[test]
fn a_change_that_would_lose_the_majority_is_refused() {
    let mut all = Controllers::three("members-majority", "");
    let leader = all.leader(&[0, 1, 2]);
    let (dead, other) = ((leader + 1) % 3, (leader + 2) % 3);
    all.kill(dead);
    let why = format!("no majority: 1 of 2 controllers respond; missing: n{dead} at {}", all.addrs[&dead]);
    all.refuses(leader, &format!("removeController -i n{other}"), &why);
    let absent = format!("addController --wait 1 -p {}", all.peer(3));
    all.refuses(leader, &absent, "n3 was not added: after 1 s, it does not respond");
    assert_eq!(all.members(leader), [0, 1, 2]);

    // Removing the dead controller is allowed, and may be repeated.
    for gone in [dead, dead, leader] {
        assert_eq!(all.admin(other, &format!("removeController -i n{gone}")).unwrap()["removed"], format!("n{gone}"));
    }
    all.kill(leader);
    assert_eq!(all.members(other), [other]);
    all.refuses(other, &format!("removeController -i n{other}"), "is the last controller");
    apply_id(&mut all.client_of_leader(&[other]), "alone", 1, "h:1");
}

#[test]
fn a_controller_is_added_only_when_it_gets_heartbeats_from_the_live_brokers() {
    let mut all = Controllers::new("members-heartbeats", "");
    all.start(0, &[0]);
    let mut broker = all.client_of_leader(&[0]);
    // Broker 7 of the group `deaf` stays alive for 10 minutes, and at first sends heartbeats only to n0.
    beat(&mut broker, "deaf", 7, 600_000, 0);
    all.start(1, &[0, 1]);
    let add = format!("addController -p {}", all.peer(1));
    let refusal = || all.admin(0, &format!("{add} --wait 1")).unwrap_err();
    wait_for("the refusal", || refusal().contains("no heartbeats from 1 of the live brokers (deaf id 7)"));
    assert_eq!(all.members(0), [0]);

    let mut second = Client::connect(all.addrs[&1]);
    beat(&mut second, "deaf", 7, 600_000, 0);
    all.admin(0, &add).unwrap();
    all.start(2, &[0, 1, 2]);
    let forced = format!("addController --force -p {}", all.peer(2));
    all.admin(0, &forced).unwrap();
    assert_eq!(all.members(0), [0, 1, 2]);
}

#[test]
fn adding_a_controller_with_another_group_name_reports_the_mismatch() {
    let mut all = Controllers::new("members-misnamed", "");
    all.start(0, &[0]);
    all.leader(&[0]);
    let new = all.peer(1);
    let ports = [0, 1].map(|n| all.addrs[&n].port());
    let mut misnamed = Node::controller(all.dir.join("n1"), 1, &ports, "controllerDLegerGroup=d");
    misnamed.launch();
    let refusal = || all.admin(0, &format!("addController --wait 1 -p {new}")).unwrap_err();
    assert!(eventually(|| refusal().contains("controllerDLegerGroup")), "{}", refusal());
}

#[test]
fn bad_changes_are_refused_with_their_reason() {
    let mut all = Controllers::new("members-bad", "");
    all.start(0, &[0]);
    // n1 founds a Raft group of its own, which is also named `c`.
    all.start(1, &[1]);
    all.leader(&[1]);
    let (own, other) = (all.addrs[&0], all.addrs[&1]);
    for (line, why) in [
        (format!("addController -p n1-{other}"), "n1 has the files of another group"),
        (format!("addController --wait 1 -p n2-{other}"), "this is not controller n2 of c"),
        (format!("addController -p n0-{other}"), "n0 is a member already"),
        (format!("addController -p n2-{own}"), "n0 is a member already"),
        (format!("addController -p {other}"), "not of the form n0-host:port"),
        (format!("addController -p n1-{other};n2-{own}"), "must name one controller"),
        (format!("addController -p n1-{}:1", "h".repeat(2000)), "limit 1024"),
        (format!("replaceController -i n1 -p n1-{other}"), "two different ones"),
        ("removeController -i 0".to_owned(), "expected an id such as n0"),
        ("removeController -i n9".to_owned(), "n9 is not a member"),
    ] {
        all.refuses(0, &line, why);
    }
    let mut client = all.client_of_leader(&[0]);
    for (fields, why) in [(&[][..], "add and remove"), (&[("remove", "n0"), ("waitSeconds", "0")], "expected 1 to 600")]
    {
        let remark = client.call(request::CONTROLLER_CHANGE_MEMBERS, fields, b"").remark.unwrap_or_default();
        assert!(remark.contains(why), "{remark}");
    }
    assert_eq!(all.members(0), [0]);
}

#[test]
fn a_single_controller_grows_once_it_has_an_address() {
    let mut all = Controllers::new("members-single", "");
    let (_, new) = (all.peer(0), all.peer(1));
    let port = all.addrs[&0].port();
    let conf = format!("bindAddress=127.0.0.1\nlistenPort={port}\ncontrollerStorePath=store\n");
    let mut single = Node::new("controller", all.dir.join("n0"), conf, port).started();
    apply_id(&mut all.client_of_leader(&[0]), "early", 1, "h:1");
    all.refuses(0, &format!("addController -p {new}"), "restart it with controllerDLegerGroup");
    single.kill();
    all.start(0, &[0]);
    all.join(1, &[0], Some(0));
    all.kill(0);
    assert!(all.knows(&[1], "early"));
}

/// Appends a membership with these sets of voters to the log of the stopped controller `n`.
fn append_membership(all: &Controllers, n: u64, configs: &[&[u64]]) {
    let (mut journal, found) = Journal::open(&all.nodes[&n].store().join(format!("uringmq-n{n}"))).unwrap();
    let last_log_id = found.records.iter().rev().find_map(|record| match record {
        Record::Append(entries) => entries.last().map(|entry| entry.log_id),
        _ => None,
    });
    let mut next_log_id = last_log_id.unwrap();
    next_log_id.index += 1;
    let nodes = BTreeMap::from_iter(configs.concat().iter().map(|n| (n.to_string(), json!({"addr": all.addrs[n]}))));
    let membership = json!({"configs": configs, "nodes": nodes});
    let record = json!({"Append": [{"log_id": next_log_id, "payload": {"Membership": membership}}]});
    journal.append(&serde_json::from_str(&record.to_string()).unwrap()).unwrap();
}

#[test]
fn a_leader_that_died_while_removing_itself_from_a_pair_passes_that_on() {
    let mut all = Controllers::new("members-leaving", "");
    all.start(0, &[0]);
    apply_id(&mut all.client_of_leader(&[0]), "before", 1, "h:1");
    all.join(1, &[0], None);
    (0..2).for_each(|n| all.kill(n));
    (0..2).for_each(|n| append_membership(&all, n, &[&[0, 1], &[1]]));
    // n1 cannot win: it needs the vote of n0, whose log is longer.
    append_membership(&all, 0, &[&[1]]);
    (0..2).for_each(|n| all.start(n, &[0, 1]));
    assert!(all.knows(&[1], "before"));
    assert_eq!(all.members(1), [1]);
}

#[test]
fn the_next_leader_completes_an_interrupted_change() {
    let mut all = Controllers::three("members-joint", "");
    let leader = all.leader(&[0, 1, 2]);
    apply_id(&mut all.client_of_leader(&[leader]), "before", 1, "h:1");
    (0..3).for_each(|n| all.kill(n));
    // Raft changes its members with two log entries. The first, the joint configuration, has both the old and the new
    // members. Append only that one to the leader's log, as if the leader had died before the second.
    let (stays, goes) = ((leader + 1) % 3, (leader + 2) % 3);
    append_membership(&all, leader, &[&[0, 1, 2], &[leader, stays]]);

    for n in [leader, stays] {
        all.start(n, &[0, 1, 2]);
    }
    wait_for("the end of the change", || !all.members(stays).contains(&goes));
    assert!(all.knows(&[leader, stays], "before"));
}
