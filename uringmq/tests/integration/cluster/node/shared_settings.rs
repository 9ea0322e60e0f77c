//! The settings that all nodes share outlast the loss of a file, and a change of them reaches all nodes or fails. Each
//! node has a file of its own here. [`super`] explains the hosts and the notation `@1`.
use super::members::FOUNDERS;
use super::{FIRST, Hosts, SMALL};
use crate::common::tool::Run;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use uringmq_kit::{Client, wait_for};
use uringmq_proto::codes::request::GET_BROKER_CONFIG;
use uringmq_proto::codes::response;

const SEGMENT_SIZE: &str = "mappedFileSizeCommitLog=1048576";

impl Hosts {
    fn with_own_files(name: &str) -> Hosts {
        let mut hosts = Hosts::new(name);
        for host in FIRST {
            hosts.write_file(host, &SMALL.replace("mappedFileSizeCommitLog=8388608", SEGMENT_SIZE));
            hosts.launch_with_own_file(host);
        }
        hosts.await_ready(&FIRST);
        hosts.send();
        hosts
    }

    fn write_file(&self, host: u8, text: &str) {
        fs::write(self.dir.join(format!("{host}.conf")), text).unwrap();
    }

    fn set_file_mode(&self, host: u8, mode: u32) {
        fs::set_permissions(self.dir.join(format!("{host}.conf")), Permissions::from_mode(mode)).unwrap();
    }

    fn launch_with_own_file(&mut self, host: u8) {
        self.launch_with(host, &format!("--address @{host} {FOUNDERS} -c {host}.conf"));
    }

    fn broker(&self, host: u8) -> Client {
        Client::connect(self.expand(&format!("@{host}:10911")).parse().unwrap())
    }

    fn runs_with(&self, host: u8, line: &str) -> bool {
        self.broker(host).text(GET_BROKER_CONFIG, &[]).lines().any(|shown| shown == line)
    }
}

#[test]
fn a_node_that_has_lost_its_file_takes_the_groups_settings_or_waits() {
    let mut hosts = Hosts::with_own_files("node-lost-file");
    hosts.elect(1);
    hosts.admin("updateBrokerConfig -k maxMessageSize -v 900000");
    hosts.wipe(3);
    hosts.write_file(3, "shards=1\nmappedFileSizeCommitLog=2097152\n");
    hosts.launch_with_own_file(3);
    hosts.await_failure(
        "doctor",
        "mappedFileSizeCommitLog is 2097152 in this node's settings, but 1048576 in its group",
    );
    assert!(!hosts.listens("@3:9877"));

    hosts.running.remove(&3);
    hosts.write_file(3, "shards=1\n");
    hosts.set_file_mode(3, 0o444);
    hosts.launch_with_own_file(3);
    assert!(hosts.await_failure("doctor", "cannot be added to").contains(SEGMENT_SIZE));
    hosts.set_file_mode(3, 0o644);
    hosts.await_ready(&[3]);
    assert!(hosts.runs_with(3, SEGMENT_SIZE) && hosts.runs_with(3, "maxMessageSize=900000"));

    let mut master = hosts.broker(1);
    for _ in 0..3 {
        wait_for("a send", || master.send("Filler", 0, "", &vec![1; 700_000]).code == response::SUCCESS);
    }
    hosts.stop(1);
    hosts.send();
}

#[test]
fn a_node_takes_the_groups_settings_while_there_is_no_master() {
    let mut hosts = Hosts::with_own_files("node-lost-file-all-down");
    hosts.running.clear();
    hosts.wipe(3);
    hosts.write_file(3, "shards=1\n");
    hosts.launch_with_own_file(3);
    hosts.await_log(3, "needs all peers");
    for host in [1, 2] {
        hosts.launch_with_own_file(host);
    }
    hosts.await_ready(&FIRST);
    assert!(hosts.runs_with(3, SEGMENT_SIZE));
    hosts.check();
}

#[test]
fn an_update_fails_unless_it_holds_on_every_node() {
    let mut hosts = Hosts::with_own_files("node-update");
    hosts.elect(1);
    hosts.check();
    let update =
        |hosts: &Hosts, change: &str| hosts.command(&format!("admin updateBrokerConfig -n @1 -k {change}")).run();
    hosts.set_file_mode(1, 0o444);
    update(&hosts, "maxMessageSize -v 5000")
        .fails_with(&hosts.expand("does not hold. @1:10911: the change was not saved"));
    assert!(FIRST.iter().all(|host| hosts.runs_with(*host, "maxMessageSize=5000")), "the nodes still agree");
    for change in ["maxMessageSize -v 6000 --untilRestart", "logLevel -v info", "fileReservedTime -v 500"] {
        update(&hosts, change).succeeds();
    }
    hosts.set_file_mode(1, 0o644);

    hosts.stop(3);
    hosts.await_failure("updateBrokerConfig -k maxMessageSize -v 7000", &hosts.expand("@3:10911 is down, and keeps"));
    update(&hosts, "maxMessageSize -v 7000 -a true").fails_with("is down, and keeps its value");
    hosts.admin("updateBrokerConfig -k fileReservedTime -v 600");
    hosts.launch_with_own_file(3);
    hosts.await_ready(&[3]);
    wait_for("the group's setting", || hosts.runs_with(3, "fileReservedTime=600"));
    hosts.admin("updateBrokerConfig -k maxMessageSize -v 7000");
    assert!(hosts.runs_with(3, "maxMessageSize=7000"));
}
