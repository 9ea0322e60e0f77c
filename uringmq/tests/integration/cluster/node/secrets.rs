//! Passwords and certificates change while a group of nodes serves. The operator works in `made`, and copies files from
//! there to `security`, which all nodes read. [`super`] explains the hosts and the notation `@1`.
use super::{FIRST, Hosts, next_host};
use crate::common::copy_dir;
use crate::common::tool::Run;
use std::fs;
use uringmq_kit::until;

const SECURED: &str = "--security security";
const ADMINISTRATOR: &str = "--tls-ca made/ca.pem --credentials made/tools.yml";
/// A read from each of the three servers of a host.
const READS: [&str; 3] =
    ["getBrokerConfig -b HOST:10911 -n HOST", "getNamesrvConfig -n HOST", "getControllerMetaData -a HOST:9877 -n HOST"];

impl Hosts {
    fn secured(name: &str, secure_flags: &str) -> Hosts {
        let mut hosts = Hosts::new(name);
        hosts.offline(&format!("secure {secure_flags}"));
        copy_dir(&hosts.dir.join("made"), &hosts.dir.join("security"));
        hosts.node_flags = SECURED;
        hosts.admin_flags = ADMINISTRATOR;
        hosts
    }

    /// Runs a command that only changes the files in `made`.
    #[track_caller]
    fn offline(&self, line: &str) -> String {
        self.command(&format!("admin {line} --dir made")).run().succeeds()
    }

    /// Copies files to where the nodes read them.
    fn deploy(&self, from: &str, files: &[&str]) {
        for file in files {
            fs::copy(self.dir.join(from).join(file), self.dir.join("security").join(file)).unwrap();
        }
    }

    /// Waits until `doctor` passes, and says these words about each of the three nodes.
    #[track_caller]
    fn await_all_say(&self, words: &str) -> String {
        until(words, || Some(self.admin("doctor")).filter(|said| said.matches(words).count() == 3))
    }

    /// Waits until all nine servers accept, or refuse, this user.
    #[track_caller]
    fn await_access(&self, credentials: &str, is_accepted: bool) {
        for (host, read) in FIRST.into_iter().flat_map(|host| READS.map(|read| (host, read))) {
            let line = format!(
                "admin {} --tls-ca made/ca.pem --credentials {credentials}",
                read.replace("HOST", &format!("@{host}"))
            );
            until(&line, || {
                let ran = self.command(&line).run();
                let is_refused = ran.said().contains("NO_PERMISSION");
                (if is_accepted { ran.is_success() } else { is_refused }).then_some(())
            });
        }
    }

    fn write_user(&self, file: &str, name: &str, password: &str) {
        fs::write(self.dir.join(file), format!("accessKey: {name}\nsecretKey: {password}\n")).unwrap();
    }

    /// Restarts the slaves and then the master, with a send after each.
    fn restart_in_turn(&mut self) {
        let master = self.master();
        for host in FIRST.into_iter().filter(|host| *host != master).chain([master]) {
            self.stop(host);
            self.start(&[host]);
            self.send();
        }
    }
}

#[test]
fn all_servers_of_a_node_share_its_users_and_their_rights() {
    let mut hosts = Hosts::secured("node-users", "--hosts @1,@2,@3");
    hosts.start(&FIRST);
    hosts.send();
    hosts.await_failure("createUser -u second -p a-long-password -t Super", "this user exists already");
    hosts.await_failure("createUser -u viewer -p a-long-password -t Normal", "this user exists already");
    hosts.write_user("second.yml", "second", "a-long-password");
    hosts.write_user("viewer.yml", "viewer", "a-long-password");
    hosts.await_access("second.yml", true);
    hosts.await_access("viewer.yml", false);
    hosts.admin("createAcl -s User:viewer -r Cluster:DefaultCluster -a Get -d Allow");
    hosts.await_access("viewer.yml", true);
    hosts.admin_flags = "--tls-ca made/ca.pem --credentials viewer.yml";
    hosts.await_failure("wipeWritePerm -b broker-a", "It needs Update on Cluster:DefaultCluster");

    hosts.admin_flags = "--tls-ca made/ca.pem --credentials second.yml";
    hosts.admin("updateTopic -t Brief");
    hosts.admin("deleteTopic -t Brief");
    assert!(!hosts.admin("topicList").contains("Brief"));
    hosts.admin("updateUser -u admin -p another-password");
    hosts.write_user("changed.yml", "admin", "another-password");
    hosts.await_access("made/tools.yml", false);
    hosts.await_access("changed.yml", true);

    hosts.admin("deleteUser -u admin");
    hosts.await_access("changed.yml", false);
    hosts.restart_in_turn();
    hosts.await_access("made/tools.yml", false);
    hosts.check();
}

#[test]
fn both_passwords_are_replaced_without_a_stop() {
    let mut hosts = Hosts::secured("node-passwords", "--hosts @1,@2,@3");
    hosts.start(&FIRST);
    hosts.send();
    let settings = fs::read_to_string(hosts.dir.join("made/security.conf")).unwrap();
    let inner = settings.split_once("secretKey").unwrap().1.split('"').nth(2).unwrap();
    hosts.write_user("old-inner.yml", "cluster-node", inner);
    hosts.await_access("old-inner.yml", true);

    hosts.admin("replacePassword administrator --dir made");
    hosts.await_access("security/tools.yml", false);
    hosts.await_access("made/tools.yml", true);

    assert!(!hosts.admin("doctor").contains("old password"));
    hosts.admin("replacePassword nodes --dir made");
    assert!(hosts.admin("doctor").contains("old password is still valid: it signs as cluster-node, and also"));
    let repeated = hosts.command(&format!("admin replacePassword nodes --dir made -n @1 {ADMINISTRATOR}")).run();
    assert!(
        repeated.said().contains("deleteUser -u cluster-node; uringmq admin deleteUser -u cluster-node-"),
        "{repeated:?}"
    );
    hosts.deploy("made", &["security.conf"]);
    let master = hosts.master();
    hosts.stop(master);
    hosts.start(&[master]);
    hosts.elect(master);
    hosts.await_failure("deleteUser -u cluster-node", "still signs as cluster-node");
    hosts.restart_in_turn();
    hosts.admin("deleteUser -u cluster-node");
    hosts.await_access("old-inner.yml", false);
    hosts.await_access("security/tools.yml", false);
    hosts.check();
}

#[test]
fn certificates_are_renewed_and_their_authority_is_replaced_without_a_restart() {
    let mut hosts = Hosts::secured("node-certificates", "--hosts @1,@2");
    hosts.offline("renewCertificate --days 29");
    hosts.deploy("made", &["node.pem"]);
    hosts.start(&FIRST);
    let said = hosts.await_all_say("run uringmq admin renewCertificate");
    assert_eq!(said.matches(&hosts.expand("--addHosts @3")).count(), 1, "{said}");
    hosts.await_log(3, "its certificate is not valid for @3");
    hosts.offline("renewCertificate --addHosts @3");
    hosts.deploy("made", &["node.pem"]);
    hosts.await_all_say("its certificates are valid until");

    hosts.command("admin secure --dir other --hosts @1,@2,@3").run().succeeds();
    hosts.deploy("other", &["ca.pem", "node.key", "node.pem"]);
    hosts.await_all_say("its peers would refuse the new certificate");
    // An election restarts two brokers, which must go on with the former files.
    hosts.elect(next_host(hosts.master()));
    hosts.check();
    hosts.deploy("made", &["ca.pem", "node.key", "node.pem"]);
    hosts.await_all_say("its certificates are valid until");

    fs::copy(hosts.dir.join("made/ca.pem"), hosts.dir.join("old-ca.pem")).unwrap();
    hosts.command("admin replaceCa switch --dir made").run().fails_with("run replaceCa begin first");
    hosts.offline("replaceCa begin");
    hosts.command("admin replaceCa finish --dir made").run().fails_with("run replaceCa switch first");
    hosts.deploy("made", &["ca.pem"]);
    let said = hosts.await_all_say(", UringMQ cluster authority");
    let new_name = said.split_once(", UringMQ cluster authority").unwrap().1.lines().next().unwrap();
    hosts.offline("replaceCa switch");
    assert!(hosts.offline("replaceCa switch").contains("already"));
    hosts.deploy("made", &["node.key", "node.pem"]);
    let signed = format!("is signed by UringMQ cluster authority{new_name}");
    hosts.await_all_say(&signed);
    hosts.offline("replaceCa finish");
    hosts.deploy("made", &["ca.pem"]);
    hosts.await_all_say(&format!("{signed}, and trusts UringMQ cluster authority{new_name}\n"));
    hosts.stop(3);
    hosts.start(&[3]);
    hosts.check();
    hosts.admin_flags = "--tls-ca old-ca.pem --credentials made/tools.yml";
    hosts.await_failure("clusterList", "UnknownIssuer");
}

#[test]
fn an_open_group_is_secured_by_two_rolling_restarts() {
    let mut hosts = Hosts::secured("node-securing", "--hosts @1,@2,@3");
    hosts.node_flags = "--insecure";
    hosts.admin_flags = "";
    hosts.start(&FIRST);
    hosts.send();

    hosts.node_flags = "--security security --insecure";
    hosts.restart_in_turn();
    hosts.check();
    hosts.await_failure("listUser", "Only a super user");
    hosts.admin_flags = ADMINISTRATOR;
    hosts.await_all_say("still admits anyone");
    hosts.await_failure("createUser -u orders -p a-long-password -t Normal", "this user exists already");
    hosts.admin("createAcl -s User:orders -r Topic:Orders -a Pub -d Allow");
    hosts.write_user("orders.yml", "orders", "a-long-password");

    hosts.node_flags = SECURED;
    hosts.restart_in_turn();
    hosts.check();
    let said = hosts.admin("doctor");
    assert!(!said.contains("admits anyone") && !said.contains("same values"), "{said}");
    hosts.admin_flags = "--tls-ca made/ca.pem --credentials orders.yml";
    hosts.send();
    hosts.admin_flags = "--tls-ca made/ca.pem";
    hosts.await_failure("produce -t Orders unsigned", "not signed");
    hosts.stop(3);
    hosts.node_flags = "--security security --insecure";
    hosts.assert_refused(3, "--address @3 --peers @1,@2,@3", "group is secured");
}

#[test]
fn a_replaced_password_does_not_return_with_a_file_that_has_it() {
    let mut hosts = Hosts::secured("node-stale-file", "--hosts @1,@2,@3");
    hosts.start(&FIRST);
    hosts.admin("replacePassword administrator --dir made");
    hosts.deploy("made", &["security.conf", "tools.yml"]);
    hosts.admin("replacePassword administrator --dir made");
    let next = next_host(hosts.master());
    hosts.stop(next);
    hosts.start(&[next]);
    hosts.elect(next);
    hosts.check();
    hosts.await_access("security/tools.yml", false);
}

#[test]
fn a_node_that_returns_empty_refuses_the_replaced_password() {
    let mut hosts = Hosts::secured("node-empty-password", "--hosts @1,@2,@3");
    hosts.start(&FIRST);
    hosts.send();
    hosts.admin("replacePassword administrator --dir made");
    hosts.await_access("security/tools.yml", false);
    hosts.stop(3);
    hosts.wipe(2);
    hosts.launch(2);
    let change =
        "admin updateNamesrvConfig -k logLevel -v info -n @2 --tls-ca made/ca.pem --credentials security/tools.yml";
    let said = until("an answer", || {
        let ran = hosts.command(change).run();
        assert!(!ran.is_success(), "{ran:?}");
        Some(ran.said()).filter(|said| said.contains("NO_PERMISSION"))
    });
    assert!(said.contains("no users yet"), "{said}");
    hosts.start(&[3]);
    hosts.await_ready(&[2]);
    hosts.await_access("made/tools.yml", true);
    hosts.await_access("security/tools.yml", false);
}

#[test]
fn two_nodes_serve_while_the_third_has_missed_the_new_authority() {
    let mut hosts = Hosts::secured("node-missed-ca", "--hosts @1,@2,@3");
    copy_dir(&hosts.dir.join("made"), &hosts.dir.join("late"));
    hosts.launch_all(&[1, 2]);
    hosts.node_flags = "--security late";
    hosts.launch(3);
    hosts.node_flags = SECURED;
    hosts.await_ready(&FIRST);
    hosts.elect(1);
    hosts.check();

    hosts.offline("replaceCa begin");
    hosts.deploy("made", &["ca.pem"]);
    until("the warning", || hosts.admin("doctor").contains("ca.pem is ").then_some(()));
    hosts.offline("replaceCa switch");
    hosts.deploy("made", &["node.key", "node.pem"]);
    for file in ["node.key", "node.pem"] {
        fs::copy(hosts.dir.join("made").join(file), hosts.dir.join("late").join(file)).unwrap();
    }
    hosts.await_log(3, "copy their ca.pem too, and restart this node");
    for host in [1, 2] {
        hosts.await_log(host, "certificates reloaded");
    }

    // Its old connections go on, but it can open no new one.
    let master = hosts.master();
    hosts.stop(master);
    hosts.start(&[master]);
    hosts.send();
    hosts.stop(3);
    hosts.start(&[3]);
    hosts.check();
}
