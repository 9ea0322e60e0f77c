//! `doctor` names the node whose ports or resolver fail. The rule has its own tests in the admin crate. [`super`]
//! explains the hosts and the notation `@1`.
use super::{BROKER_PORT, FIRST, Hosts, NAME_SERVER_PORT, REPLICATION_PORT};
use crate::common::tool::Run;
use crate::common::{needs, wrapped};
use std::fs;
use uringmq_kit::{Running, until};

impl Hosts {
    /// Runs `ip` in the network namespace of the nodes.
    fn ip(&self, line: &str) {
        wrapped(&self.through, "ip").args(self.expand(line).split(' ')).run().succeeds();
    }

    /// Waits until `doctor` fails with these words, and names no other node as the subject of a failure.
    #[track_caller]
    fn await_blame(&self, words: &str, sound: &[&str]) {
        let words = self.expand(words);
        let said = self.await_failure("doctor", &words);
        for subject in said.lines().filter_map(|line| line.strip_prefix("fail ")?.split(": ").next()) {
            assert!(sound.iter().all(|host| !subject.contains(&self.expand(host))), "{said}");
        }
    }
}

#[test]
fn doctor_names_the_host_and_the_port_whose_packets_are_dropped() {
    if !needs::root("enter a network namespace") || !needs::tools(&["ip", "nsenter"]) {
        return;
    }
    let Some(unshare) = needs::namespaces("--net") else { return };
    let mut hosts = Hosts::new("node-dropped-ports");
    let holder = Running::spawn(wrapped(&unshare, "sleep").arg("3600"), &hosts.dir.join("holder.log"));
    let process = format!("/proc/{}", holder.pid());
    until("the namespace", || (fs::read_to_string(format!("{process}/comm")).ok()? == "sleep\n").then_some(()));
    hosts.through = vec!["nsenter".to_owned(), format!("--net={process}/ns/net")];
    // The rules that drop packets must precede that of the local addresses.
    for line in ["link set lo up", "rule add pref 100 lookup local", "rule del pref 0"] {
        hosts.ip(line);
    }
    hosts.start(&FIRST);
    assert_eq!(hosts.admin("doctor").matches("resolves its peers, and reaches their ports").count(), 3);
    let master = hosts.master();

    let slave = if master == 3 { 2 } else { 3 };
    let sound = Vec::from_iter(FIRST.iter().filter(|host| **host != slave).map(|host| format!("@{host}")));
    for port in [BROKER_PORT, REPLICATION_PORT, NAME_SERVER_PORT] {
        hosts.ip(&format!("rule add pref 1 from @{slave} ipproto tcp sport {port} blackhole"));
        let words = format!("fail  node @{slave}: @{slave}:{port} cannot be reached from its peers: no response");
        hosts.await_blame(&words, &[&sound[0], &sound[1]]);
        hosts.ip("rule del pref 1");
    }
    hosts.admin("doctor");
}

#[test]
fn doctor_names_the_host_whose_resolver_fails() {
    let mut hosts = Hosts::new("node-one-resolver");
    let with_names =
        |file| needs::mounts(&format!("mount --bind {file} /etc/hosts; mount --bind nsswitch.conf /etc/nsswitch.conf"));
    let Some((faulty, sound)) = with_names("hosts-of-mq3").zip(with_names("hosts")) else { return };
    fs::write(hosts.dir.join("nsswitch.conf"), "hosts: files\n").unwrap();
    for file in ["hosts", "hosts-of-mq3"] {
        fs::write(hosts.dir.join(file), hosts.expand("@1 mq1\n@2 mq2\n@3 mq3\n")).unwrap();
    }
    for (host, through) in [(3, &faulty), (2, &sound), (1, &sound)] {
        hosts.through.clone_from(through);
        hosts.launch_with(host, &format!("--address mq{host} --peers mq1,mq2,mq3"));
    }
    hosts.await_ready(&FIRST);
    hosts.admin("doctor");
    fs::write(hosts.dir.join("hosts-of-mq3"), "").unwrap();
    hosts.await_blame("fail  node mq3: cannot resolve its peers (DNS, port 53)", &["mq1", "mq2"]);
    fs::write(hosts.dir.join("hosts-of-mq3"), hosts.expand("@1 mq1\n@1 mq2\n@3 mq3\n")).unwrap();
    hosts.await_blame("mq1 has the same address, @1", &["mq1", "mq2"]);
}
