//! Hosts join and leave a group of nodes while it serves. Every node keeps the `--peers` of the first start. [`super`]
//! explains the hosts and the notation `@1`.
use super::{BROKER_PORT, FIRST, Hosts, NAME_SERVER_PORT, SECOND, SMALL};
use crate::common::copy_dir;
use crate::common::tool::Run;
use std::collections::BTreeSet;
use std::fs;
use uringmq_kit::{Client, until, wait_for};
use uringmq_proto::codes::request::{GET_KV_CONFIG, PUT_KV_CONFIG};
use uringmq_proto::codes::response;

pub(super) const FOUNDERS: &str = "--peers @1,@2,@3";

impl Hosts {
    /// Starts hosts that are not members yet, or start again, with the `--peers` of the founders.
    pub(super) fn launch_candidates(&mut self, hosts: &[u8]) {
        for host in hosts {
            self.launch_with(*host, &format!("--address @{host} {FOUNDERS}"));
        }
    }

    /// Runs the command once, through the NameServers of all running nodes.
    pub(super) fn change(&self, line: &str) -> std::process::Command {
        let name_servers = Vec::from_iter(self.running.keys().map(|host| format!("@{host}"))).join(";");
        self.command(&format!("admin {line} --routeWait 0 -n {name_servers} {}", self.admin_flags))
    }

    #[track_caller]
    pub(super) fn await_exit_after_removal(&mut self, host: u8) {
        let (status, log) = self.running.remove(&host).unwrap().wait();
        assert!(status.success() && log.contains(&self.expand(&format!("@{host} was removed from"))), "{log}");
    }

    /// Checks that the controllers, the routes and each broker have these hosts and no others.
    #[track_caller]
    pub(super) fn assert_members(&mut self, hosts: &[u8]) {
        self.check();
        let at = |port| Vec::from_iter(hosts.iter().map(|host| self.expand(&format!("@{host}:{port}"))));
        let replicas = BTreeSet::from_iter(self.replicas().iter().map(|it| it["address"].as_str().unwrap().to_owned()));
        assert_eq!(Vec::from_iter(replicas), at(BROKER_PORT));
        for broker in at(BROKER_PORT) {
            let config = self.admin(&format!("getBrokerConfig -b {broker} --json")).replace(['"', ' '], "");
            assert!(config.contains(&format!("namesrvAddr:{},", at(NAME_SERVER_PORT).join(";"))), "{config}");
            assert!(config.contains(&format!("totalReplicas:{},", hosts.len())), "{config}");
        }
    }
}

#[test]
fn a_lost_host_is_replaced_under_a_new_name() {
    let mut hosts = Hosts::new("node-replace");
    hosts.start(&FIRST);
    hosts.send();
    let name_server = |hosts: &Hosts, host| Client::connect(hosts.expand(&format!("@{host}:9876")).parse().unwrap());
    let entry = [("namespace", "ORDER_TOPIC_CONFIG"), ("key", "Orders"), ("value", "broker-a:4")];
    assert_eq!(name_server(&hosts, 2).call(PUT_KV_CONFIG, &entry, b"").code, response::SUCCESS);
    hosts.elect(3);
    hosts.check();
    hosts.running.remove(&3);
    hosts.send();
    let said = hosts.await_failure("doctor", "replaceNode");
    assert!(["cleanBrokerMetadata", "forgetBroker", "namesrvAddr"].iter().all(|word| !said.contains(word)), "{said}");

    hosts.change("replaceNode @3 --with @4 --wait 1").run().fails_with("Start `uringmq node");
    hosts.launch_candidates(&[4]);
    hosts.change("replaceNode @9 --with @4").run().fails_with("has never been a member");
    hosts.change("removeNode @3").run().fails_with("that would leave 2 nodes");
    hosts.change("replaceNode @2 --with @4 --wait 1").run().fails_with("is not in sync, so the group still needs");
    assert!(!hosts.listens("@4:9877"), "a refused change starts nothing");
    for _ in 0..2 {
        hosts.change("replaceNode @3 --with @4").run().succeeds();
    }
    hosts.await_ready(&[4]);
    hosts.assert_members(&[1, 2, 4]);
    assert_eq!(name_server(&hosts, 4).call(GET_KV_CONFIG, &entry[..2], b"").get("value"), Some("broker-a:4"));

    hosts.launch(3);
    hosts.await_exit_after_removal(3);
    hosts.assert_refused(3, "--address @3 --peers @1,@2,@3", "@3 was removed from broker-a");

    hosts.elect(4);
    hosts.check();
    hosts.running.clear();
    hosts.launch_candidates(&[2, 4]);
    hosts.await_ready(&[2, 4]);
    hosts.send();
    hosts.start(&[1]);
    hosts.assert_members(&[1, 2, 4]);
}

#[test]
fn a_group_grows_to_five_and_moves_to_three_other_hosts() {
    let mut hosts = Hosts::new("node-move");
    hosts.start(&FIRST);
    hosts.send();
    hosts.launch_candidates(&[4, 5]);
    hosts.change("addNode @4,@5").run().succeeds();
    hosts.await_ready(&[4, 5]);
    hosts.assert_members(&[1, 2, 3, 4, 5]);

    hosts.admin("updateBrokerConfig -c DefaultCluster -k minInSyncReplicas -v 4");
    hosts.change("removeNode @4,@5").run().fails_with("minInSyncReplicas is 4");
    hosts.admin("updateBrokerConfig -c DefaultCluster -k minInSyncReplicas -v 2");
    hosts.stop(5);
    copy_dir(&hosts.dir.join("5"), &hosts.dir.join("copy"));
    hosts.start_with(&[5], FOUNDERS);
    hosts.launch_candidates(&[6, 7, 8]);
    hosts.change("replaceNode @1,@2,@3,@4,@5 --with @6,@7,@8").run().succeeds();
    for host in 1..=5 {
        hosts.await_exit_after_removal(host);
    }
    hosts.await_ready(&[6, 7, 8]);
    hosts.assert_members(&[6, 7, 8]);

    // This copy knows no host that still runs.
    fs::remove_file(hosts.dir.join("5.log")).unwrap();
    hosts.launch_with(5, &format!("--address @5 --dir copy {FOUNDERS}"));
    hosts.await_exit_after_removal(5);

    // No host of its --peers runs any more.
    hosts.wipe(8);
    hosts.launch_candidates(&[8]);
    hosts.await_ready(&[8]);
    for host in FIRST {
        hosts.wipe(host);
    }
    hosts.launch_all(&FIRST);
    for host in FIRST {
        hosts.await_log(host, &format!("@{host} is not a member of broker-a, whose nodes are @6,@7,@8"));
        assert!(!hosts.listens(&format!("@{host}:9877")), "the former hosts must not found a second group");
    }
    hosts.stop_all(&[2, 3]);
    hosts.command("admin replaceNode @6 --with @1 --routeWait 0 -n @7").run().succeeds();
    hosts.await_exit_after_removal(6);
    hosts.assert_members(&[1, 7, 8]);
}

#[test]
fn a_node_with_other_settings_does_not_count_and_its_addition_can_be_cancelled() {
    let mut hosts = Hosts::new("node-cancel");
    hosts.start(&FIRST);
    hosts.send();
    fs::write(hosts.dir.join("small.conf"), format!("{SMALL}metricsToken=secret\n")).unwrap();
    hosts.launch_candidates(&[4]);
    until("the refusal", || {
        let said = hosts.change("addNode @4 --wait 2").run().said();
        (said.contains("metricsToken") && said.contains("to cancel the addition")).then_some(())
    });
    hosts.await_failure("doctor", &hosts.expand("@4 is being added, and does not count yet"));
    assert!(!hosts.running[&4].said.contains("ready"));
    hosts.change("removeNode @4").run().succeeds();
    hosts.await_exit_after_removal(4);
    hosts.assert_members(&FIRST);
}

#[test]
fn another_group_follows_a_change_of_hosts() {
    let mut hosts = Hosts::new("node-move-beside");
    hosts.start(&FIRST);
    hosts.start(&SECOND);
    hosts.launch_candidates(&[7]);
    hosts.change("replaceNode @3 --with @7").run().fails_with("name one with -b");
    hosts.change("replaceNode @3 --with @4 -b broker-a --wait 1").run().fails_with("is a node of the group on");
    hosts.change("replaceNode @3 --with @7 -b broker-a").run().succeeds();
    hosts.await_exit_after_removal(3);
    let mut list = hosts.command("admin clusterList -n @7");
    wait_for("both groups at the new NameServer", || list.run().stdout.matches(":10911").count() == 6);
    wait_for("doctor in the other group", || hosts.command("admin doctor -n @4").run().is_success());
    hosts.check();
}
