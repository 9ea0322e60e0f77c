//! Tests `uringmq node`, which runs a NameServer, a controller and a broker on each host of a group.
//!
//! Nodes use the usual ports, so each test has a random loopback network, `127.X.Y.0/24`, whose addresses are its
//! *hosts*. In flags, commands and expected texts, `@2:10911` stands for the broker port of host 2. A host's directory
//! is named by its number, and its `node.json` is the *card* that records its group.
//!
//! A node is *wiped* when it is killed and loses its directory. `hosts.running.clear()` kills all nodes. A file
//! `acceptLoss` in a node's directory is an operator's *consent* to go on with the data that is left.
mod broken_ports;
mod churn;
mod links;
mod lost_hosts;
mod members;
mod safe_changes;
mod secrets;
mod shared_settings;

use crate::common::findings::await_finding;
use crate::common::http::Http;
use crate::common::tool::Run;
use crate::common::{Server, binary, controllers, copy_dir, needs, test_dir, wrapped};
use nix::sys::signal::Signal;
use nix::unistd::{Pid, getpgid};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::net::{TcpStream, UdpSocket};
use std::path::PathBuf;
use std::process::Command;
use uringmq_kit::{Client, Running, eventually, send_ext, stays, until};
use uringmq_proto::codes::request::SEND_MESSAGE_V2;
use uringmq_proto::codes::response;

/// The configuration of all nodes: small files, and quick elections.
const SMALL: &str = "mappedFileSizeCommitLog=8388608\nmaxHashSlotNum=10000\nmaxIndexNum=40000\nwarmAheadBytes=0\n\
                     cleanFileForciblyEnable=false\nshards=1\nscanInactiveMasterInterval=1000\n";
/// The hosts of the first group, `broker-a`, and of a second group that joins its cluster.
const FIRST: [u8; 3] = [1, 2, 3];
const SECOND: [u8; 3] = [4, 5, 6];

const NAME_SERVER_PORT: u16 = 9876;
const CONTROLLER_PORT: u16 = 9877;
const FAST_PORT: u16 = 10909;
const BROKER_PORT: u16 = 10911;
const REPLICATION_PORT: u16 = 10912;
const GRPC_PORT: u16 = 8081;
const BROKER_HTTP_PORT: u16 = 5557;
const NODE_HTTP_PORT: u16 = 5558;

/// Another host of [`FIRST`].
fn next_host(host: u8) -> u8 {
    host % 3 + 1
}

/// Hosts with the numbers 1 to 9. In flags and commands, `@1` stands for the address of the first.
struct Hosts {
    dir: PathBuf,
    network: String,
    running: BTreeMap<u8, Running>,
    /// A wrapper for all commands.
    through: Vec<String>,
    node_flags: &'static str,
    admin_flags: &'static str,
    /// The bodies that [`Self::check`] expects.
    sent: Vec<String>,
}

impl Hosts {
    fn new(name: &str) -> Hosts {
        let dir = test_dir(name);
        fs::write(dir.join("small.conf"), SMALL).unwrap();
        let network = format!("127.{}.{}.", fastrand::u8(1..255), fastrand::u8(..));
        let running = BTreeMap::new();
        Hosts { dir, network, running, through: Vec::new(), node_flags: "", admin_flags: "", sent: Vec::new() }
    }

    fn expand(&self, text: &str) -> String {
        text.replace('@', &self.network)
    }

    fn command(&self, line: &str) -> Command {
        let mut command = wrapped(&self.through, binary());
        command.args(self.expand(line).split_whitespace()).current_dir(&self.dir);
        command
    }

    fn launch_with(&mut self, host: u8, flags: &str) {
        let dir = if flags.contains("--dir") { String::new() } else { format!("--dir {host}") };
        let file = if flags.contains("-c ") { "" } else { "-c small.conf" };
        let mut command = self.command(&format!("node {dir} {file} {} {flags}", self.node_flags));
        self.running.insert(host, Running::spawn(&mut command, &self.dir.join(format!("{host}.log"))));
    }

    /// Starts a host of [`FIRST`] or [`SECOND`], without waiting. The order of `--peers` differs, because it must not
    /// matter.
    fn launch(&mut self, host: u8) {
        let group = match host {
            1 => "--peers @1,@2,@3",
            2 | 3 => "--peers @3,@1,@2",
            _ => "--peers @4,@5,@6 --join @1",
        };
        self.launch_with(host, &format!("--address @{host} {group}"));
    }

    fn await_ready(&mut self, hosts: &[u8]) {
        for host in hosts {
            let ready = self.running.remove(host).unwrap().ready();
            self.running.insert(*host, ready.unwrap_or_else(|why| panic!("node {host}: {why}")));
        }
    }

    fn launch_all(&mut self, hosts: &[u8]) {
        for host in hosts {
            self.launch(*host);
        }
    }

    fn stop_all(&mut self, hosts: &[u8]) {
        for host in hosts {
            self.stop(*host);
        }
    }

    fn start(&mut self, hosts: &[u8]) {
        self.launch_all(hosts);
        self.await_ready(hosts);
    }

    #[track_caller]
    fn assert_refused(&mut self, host: u8, flags: &str, reason: &str) {
        self.launch_with(host, flags);
        let why = self.running.remove(&host).unwrap().ready().err().expect("the node must refuse to start");
        let last_line = why.lines().rfind(|line| line.contains("uringmq node:") || line.starts_with("error:"));
        assert!(why.starts_with("the server exited") && last_line.unwrap().contains(&self.expand(reason)), "{why}");
    }

    fn log(&self, host: u8) -> String {
        fs::read_to_string(self.dir.join(format!("{host}.log"))).unwrap()
    }

    #[track_caller]
    fn await_log(&self, host: u8, text: &str) {
        assert!(eventually(|| self.log(host).contains(&self.expand(text))), "{}", self.log(host));
    }

    fn stop(&mut self, host: u8) {
        let (status, log) = self.running.remove(&host).unwrap().stop(Signal::SIGTERM);
        assert!(status.success(), "{log}");
    }

    /// Kills the node, and deletes its directory once its broker has ended too.
    fn wipe(&mut self, host: u8) {
        self.running.remove(&host);
        let dir = self.dir.join(host.to_string());
        assert!(eventually(|| fs::File::open(dir.join("node.lock")).unwrap().try_lock().is_ok()));
        fs::remove_dir_all(dir).unwrap();
    }

    /// Stops the nodes, and makes them forget their group.
    fn dissolve(&mut self, hosts: &[u8]) {
        for host in hosts {
            self.stop(*host);
            fs::remove_file(self.dir.join(format!("{host}/node.json"))).unwrap();
        }
    }

    fn start_with(&mut self, hosts: &[u8], flags: &str) {
        for host in hosts {
            self.launch_with(*host, &format!("--address @{host} {flags}"));
        }
        self.await_ready(hosts);
    }

    fn broker_pid(&self, host: u8) -> u32 {
        let children = fs::read_to_string(format!("/proc/{0}/task/{0}/children", self.running[&host].pid())).unwrap();
        children.trim().parse().unwrap()
    }

    fn listens(&self, address: &str) -> bool {
        TcpStream::connect(self.expand(address)).is_ok()
    }

    /// Repeats a command against the NameServer of the first running node until it succeeds.
    #[track_caller]
    fn admin(&self, line: &str) -> String {
        let host = self.running.keys().next().unwrap();
        let mut last = None;
        let mut command = self.command(&format!("admin {line} -n @{host} {}", self.admin_flags));
        assert!(eventually(|| last.insert(command.output().unwrap()).status.success()), "{line}: {last:?}");
        String::from_utf8(last.unwrap().stdout).unwrap()
    }

    /// Repeats a command until it fails with these words, and returns all that it printed.
    #[track_caller]
    fn await_failure(&self, line: &str, words: &str) -> String {
        let host = self.running.keys().next().unwrap();
        until(words, || {
            let ran = self.command(&format!("admin {line} -n @{host} {}", self.admin_flags)).run();
            Some(ran.said()).filter(|said| !ran.is_success() && said.contains(words))
        })
    }

    fn send(&mut self) {
        let body = format!("message-{}.", self.sent.len());
        self.admin(&format!("produce -t Orders {body}"));
        self.sent.push(body);
    }

    /// Sends one more message, and checks that all are there and that `doctor` passes.
    #[track_caller]
    fn check(&mut self) {
        self.send();
        self.admin("doctor");
        let read = self.admin("consume -t Orders");
        assert!(self.sent.iter().all(|body| read.contains(body)), "{read}");
    }

    /// The rows of `getSyncStateSet`, one for each replica.
    fn replicas(&self) -> Vec<Value> {
        let host = self.running.keys().next().unwrap();
        serde_json::from_str(&self.admin(&format!("getSyncStateSet -a @{host}:9877 -c DefaultCluster --json"))).unwrap()
    }

    fn master(&self) -> u8 {
        let master = until("a master", || self.replicas().into_iter().find(|replica| replica["master"] == true));
        (1..=9).find(|host| master["address"] == self.expand(&format!("@{host}:10911"))).unwrap()
    }

    fn elect(&self, host: u8) {
        if self.master() == host {
            return;
        }
        let address = self.expand(&format!("@{host}:10911"));
        let replica = self.replicas().into_iter().find(|replica| replica["address"] == address).unwrap();
        self.admin(&format!("electMaster -a @{host}:9877 -bn broker-a -c DefaultCluster -b {}", replica["id"]));
    }

    #[track_caller]
    fn assert_safe_settings(&self) {
        let all: Value =
            serde_json::from_str(&self.admin(&format!("getBrokerConfig -b @{}:10911 --json", self.master()))).unwrap();
        let all = all.to_string().replace('"', "");
        for row in ["allAckInSyncStateSet:true", "minInSyncReplicas:2", "flushDiskType:SYNC_FLUSH"] {
            assert!(all.contains(row), "{row}: {all}");
        }
    }
}

#[test]
fn a_node_fails_its_liveness_probe_once_its_brokers_writes_have_stopped() {
    let mut hosts = Hosts::new("node-halted");
    let settings = SMALL.replace("8388608", "1048576") + "ioBackend=epoll\ndiskStallTimeoutMillis=0\n";
    fs::write(hosts.dir.join("small.conf"), settings).unwrap();
    let segment = hosts.dir.join("3/commitlog/00000000000001048576");
    let failing = format!("-P {} -e inject=fdatasync,pwrite64,pwritev,pwritev2:error=EIO", segment.display());
    let Some(through) = needs::tampering("fdatasync,pwrite64,pwritev,pwritev2", &failing) else { return };
    hosts.launch_all(&[1, 2]);
    hosts.through = through;
    hosts.launch(3);
    hosts.through.clear();
    hosts.await_ready(&FIRST);
    hosts.elect(1);
    hosts.send();
    let liveness = |host: u8| Http::at(hosts.expand(&format!("@{host}:5558")).parse().unwrap()).get("/healthz");
    assert_eq!(liveness(3).0, 200);

    let mut client = Client::connect(hosts.expand("@1:10911").parse().unwrap());
    (0..2).for_each(|_| drop(client.send("Orders", 0, "", &vec![1; 700_000])));
    assert!(eventually(|| liveness(3).1.contains("stopped until a restart")), "{}", hosts.log(3));
    assert_eq!([liveness(1).0, liveness(3).0], [200, 503]);
}

#[test]
fn three_nodes_survive_a_wiped_master_and_a_kill_of_all() {
    let mut hosts = Hosts::new("node-faults");
    hosts.start(&[3, 1, 2]);
    hosts.check();
    hosts.assert_safe_settings();
    for port in [NAME_SERVER_PORT, CONTROLLER_PORT, FAST_PORT, BROKER_PORT, GRPC_PORT, BROKER_HTTP_PORT, NODE_HTTP_PORT]
    {
        assert!(eventually(|| hosts.listens(&format!("@1:{port}"))), "{port}");
    }
    assert!(!hosts.listens("@4:9877"));
    let broker = Pid::from_raw(hosts.broker_pid(1) as i32);
    assert_eq!(getpgid(Some(broker)), Ok(broker), "Ctrl-C must not reach the broker");
    assert!(!hosts.log(1).contains("scanInactiveMasterInterval"), "a controller's key is not unknown");
    hosts.await_failure("removeController -a @1:9877 -i n2", "use uringmq admin addNode");
    for change in ["namesrvAddr -v @1:9876", "brokerName -v other", "enableControllerMode -v false"] {
        hosts.await_failure(&format!("updateBrokerConfig -b @1:10911 -k {change}"), "a node takes it from --peers");
    }
    hosts.await_failure("updateBrokerConfig -b @1:10911 -k minInSyncReplicas -v 4", "exceeds the group's 3 nodes");

    let master = hosts.master();
    hosts.wipe(master);
    hosts.send();
    assert!(!hosts.await_failure("doctor", "Start its node").contains("removeController"));
    let log = hosts.log(hosts.master());
    assert!(log.contains("restarting the broker"), "{log}");
    for started in ["name server listening", "of group broker-a"] {
        assert_eq!(log.matches(started).count(), 1, "{log}");
    }
    hosts.start(&[master]);
    hosts.check();
    assert_eq!(hosts.replicas().len(), 3);

    // The empty node is still a member of the SyncStateSet, and its last master.
    let master = hosts.master();
    hosts.running.clear();
    hosts.wipe(master);
    fs::write(hosts.dir.join(format!("{}/node.json", next_host(master))), "damaged").unwrap();
    hosts.start(&FIRST);
    hosts.check();
    assert_eq!(hosts.replicas().len(), 3);
}

#[test]
fn two_empty_nodes_wait_for_the_one_with_the_data_and_for_consent() {
    let mut hosts = Hosts::new("node-two-wiped");
    hosts.start(&FIRST);
    hosts.send();
    hosts.running.clear();
    for host in [1, 2] {
        let card = hosts.dir.join(format!("{host}/node.json"));
        let saved = fs::read(&card).unwrap();
        hosts.wipe(host);
        // This node has lost only its store.
        if host == 2 {
            fs::create_dir(hosts.dir.join("2")).unwrap();
            fs::write(card, saved).unwrap();
        }
        fs::remove_file(hosts.dir.join(format!("{host}.log"))).unwrap();
        hosts.launch(host);
    }
    hosts.await_log(1, "needs all peers: @3:9876");
    hosts.launch(3);
    hosts.await_log(1, "@1 and @2 are empty");
    assert!(!hosts.listens("@1:9877") && !hosts.listens("@2:9877"));
    let said = hosts.await_failure("doctor", &hosts.expand("fail  node @2: runs, but waits: @1 and @2 are empty"));
    assert!(
        said.contains("store restore") && said.contains("acceptLoss") && !said.contains("start an empty one"),
        "{said}"
    );
    for host in [1, 2] {
        fs::write(hosts.dir.join(format!("{host}/acceptLoss")), "").unwrap();
    }
    hosts.await_ready(&FIRST);
    assert!(!hosts.dir.join("1/acceptLoss").exists());
    hosts.check();
}

#[test]
fn consent_does_not_cover_what_the_tier_could_bring_back() {
    let mut hosts = Hosts::new("node-tier-ahead");
    let tier = hosts.dir.join("tier");
    fs::create_dir(&tier).unwrap();
    let settings = format!("{SMALL}tieredStoreUrl=file://{}\ntieredStoreGroupCommitTimeout=200\n", tier.display());
    fs::write(hosts.dir.join("small.conf"), settings).unwrap();
    hosts.start(&FIRST);
    hosts.send();
    hosts.stop(3);
    hosts.send();
    hosts.admin("produce -t Orders only-in-the-tier");
    until("the upload", || hosts.admin("tier status --json").contains("\"lagBytes\":0").then_some(()));
    for host in [1, 2] {
        hosts.wipe(host);
        fs::create_dir(hosts.dir.join(host.to_string())).unwrap();
        fs::write(hosts.dir.join(format!("{host}/acceptLoss")), "").unwrap();
    }
    hosts.launch_all(&FIRST);
    let said = hosts.await_failure("doctor", &hosts.expand("@3 reports that the tier has messages up to"));
    assert!(said.contains("uringmq store restore") && !hosts.listens("@1:9877"), "{said}");
    for host in [1, 2] {
        fs::write(hosts.dir.join(format!("{host}/acceptLoss")), "tier\n").unwrap();
    }
    hosts.await_ready(&FIRST);
}

#[test]
fn two_empty_nodes_of_five_join_while_the_others_serve() {
    let mut hosts = Hosts::new("node-five");
    let flags = "--peers @1,@2,@3,@4,@5";
    hosts.start_with(&[1, 2, 3, 4, 5], flags);
    hosts.send();
    hosts.wipe(4);
    hosts.wipe(5);
    hosts.send();
    hosts.start_with(&[4, 5], flags);
    hosts.check();
    assert_eq!(hosts.replicas().len(), 5);
}

#[test]
fn a_setting_reaches_every_node_and_doctor_names_one_that_differs() {
    let mut hosts = Hosts::new("node-settings");
    hosts.start(&FIRST);
    assert!(hosts.admin("doctor").contains("3 of its replicas agree"));
    hosts.admin("updateBrokerConfig -c DefaultCluster -k enablePropertyFilter -v true");
    let all = hosts.admin("getBrokerConfig -b @1:10911 --json") + &hosts.admin("getBrokerConfig -b @2:10911 --json");
    let all = (all + &hosts.admin("getBrokerConfig -b @3:10911 --json")).replace(['"', ' '], "");
    assert_eq!(all.matches("enablePropertyFilter:true").count(), 3, "{all}");

    hosts.stop(3);
    fs::write(hosts.dir.join("small.conf"), format!("{SMALL}enablePropertyFilter=true\nmetricsToken=secret\n"))
        .unwrap();
    hosts.assert_refused(3, "--address @3 --peers @1,@2,@3 --dir 3/store", "Start with --dir");
    hosts.start(&[3]);
    let said = hosts.admin("doctor");
    assert!(
        said.contains(&hosts.expand(r#"metricsToken is "" at @1:10911, @2:10911, but "******" at @3:10911"#)),
        "{said}"
    );
}

#[test]
fn different_peers_never_form_a_cluster() {
    let mut hosts = Hosts::new("node-peers");
    hosts.launch(1);
    hosts.launch(2);
    hosts.launch_with(3, "--address @3 --peers @2,@3,@4");
    hosts.launch_with(4, "--address @4 --peers @2,@3,@4");
    hosts.await_log(1, "@3 has --peers @2,@3,@4, but this node has --peers @1,@2,@3");
    hosts.await_log(4, "@2 has --peers @1,@2,@3, but");
    assert!(stays(|| (1..=4).all(|host| !hosts.listens(&format!("@{host}:9877")))));
    hosts.stop(3);
    hosts.stop(4);
    hosts.launch(3);
    hosts.await_ready(&FIRST);
    hosts.send();

    hosts.launch_with(4, "--address @4 --peers @1,@2,@4");
    hosts.await_log(4, "@4 is not a member of broker-a, whose nodes are @1,@2,@3");
    assert!(!hosts.listens("@4:9877"));
    hosts.stop(4);
    hosts.stop(3);
    hosts.start_with(&[3], "--peers @3,@4,@5");
    hosts.await_log(3, "--peers counts only at a group's first start");
    hosts.stop(3);
    for (flags, reason) in [
        ("--address @3 --peers @1,@2,@3 --group other", "but broker-a in its group"),
        ("--address @3 --peers @1,@2,@3 --join @4", "a cluster of its own"),
        ("--address @2 --peers @1,@2,@3", "--address @3"),
    ] {
        hosts.assert_refused(3, flags, reason);
    }

    // A stopped group is founded again at other addresses.
    hosts.dissolve(&[1, 2]);
    fs::remove_file(hosts.dir.join("3/node.json")).unwrap();
    fs::remove_dir_all(hosts.dir.join("4")).unwrap();
    fs::rename(hosts.dir.join("1"), hosts.dir.join("4")).unwrap();
    hosts.start_with(&[2, 3, 4], "--peers @2,@3,@4");
    hosts.check();
}

#[test]
fn bad_flags_are_refused() {
    let mut hosts = Hosts::new("node-flags");
    for (flags, reason) in [
        ("--peers @1,@2", "needs 3 to 15 hosts"),
        ("--peers @1,@2,@2", "names @2 twice"),
        ("--peers @1,@2,@3:9876", "leave out the port"),
        ("--peers @1,@2,@3 --join @2", "a node of another group"),
        ("--peers @1,@2,@3 --security nowhere", "nowhere/security.conf"),
    ] {
        hosts.assert_refused(1, &format!("--address @1 {flags}"), reason);
    }
    // No host has this address, so nothing could listen even without the check.
    fs::write(hosts.dir.join("small.conf"), "bindAddress=192.0.2.1").unwrap();
    hosts.assert_refused(1, "--address @1 --peers @1,@2,@3", "--insecure");
    assert!(!hosts.dir.join("1").exists());
}

#[test]
fn a_standalone_store_becomes_the_first_master_even_if_it_starts_last() {
    let mut hosts = Hosts::new("node-from-standalone");
    let mut lone = Server::start("node-standalone", "brokerName=old-name");
    controllers::admin(&format!("produce -t Orders from-standalone -n {}", lone.namesrv)).unwrap();
    hosts.sent.push("from-standalone".to_owned());
    assert!(lone.stop().success());
    fs::write(lone.store().join("node.json"), "").unwrap();
    assert!(lone.refusal().contains("start it with `uringmq node`"));
    fs::remove_file(lone.store().join("node.json")).unwrap();
    for host in ["2", "3"] {
        copy_dir(&lone.store(), &hosts.dir.join(host));
    }
    hosts.launch_all(&FIRST);
    hosts.await_log(1, "@2 and @3 each have a store");
    hosts.stop(3);
    hosts.wipe(2);
    hosts.launch(2);
    hosts.await_log(2, "needs all peers: @3:9876");
    hosts.launch(3);
    hosts.await_ready(&FIRST);
    assert!(hosts.running[&1].said.ends_with("of old-name\n"));
    hosts.assert_safe_settings();

    hosts.wipe(3);
    fs::rename(lone.store(), hosts.dir.join("3")).unwrap();
    hosts.assert_refused(3, "--address @3 --peers @1,@2,@3", "already has a group with other data");
    hosts.wipe(3);
    hosts.start(&[3]);
    hosts.check();
    hosts.assert_safe_settings();
}

#[test]
fn a_joined_group_has_the_users_and_outlives_the_first() {
    let mut hosts = Hosts::new("node-join");
    hosts.command("admin secure --dir made --hosts @1 --nodes 127.0.0.0/8").run().succeeds();
    fs::rename(hosts.dir.join("made"), hosts.dir.join("security")).unwrap();
    hosts.node_flags = "--security security";
    hosts.admin_flags = "--tls-ca security/ca.pem --tls-hosts @1 --credentials security/tools.yml";
    hosts.start(&FIRST);
    // An attempt that times out may have created the user, so a repeat cannot be expected to succeed.
    hosts.await_failure("createUser -u orders -p a-long-password -t Normal", "this user exists already");
    hosts.admin("createAcl -s User:orders -r Topic:Orders -a Pub -d Allow");
    hosts.admin("updateSubGroup -g billing");
    hosts.admin("updateBrokerConfig -c DefaultCluster -k fileReservedTime -v 999");
    fs::write(hosts.dir.join("small.conf"), SMALL).unwrap();

    hosts.node_flags = "";
    hosts.launch_all(&SECOND);
    hosts.await_log(4, "all nodes need the same --security");
    assert!(!hosts.listens("@4:10911"));
    hosts.stop_all(&SECOND);
    hosts.node_flags = "--security security";
    hosts.launch_all(&SECOND);
    hosts.await_log(4, "controller assigned a role");
    let log = hosts.log(4);
    let (before_copy, _) = log.split_once("copied the cluster's users").unwrap();
    assert!(!before_copy.contains("registered namesrv"), "{log}");
    hosts.await_log(5, "controller assigned a role");
    hosts.await_ready(&SECOND);
    for namesrv in [1, 6] {
        let mut list = hosts.command(&format!("admin clusterList -n @{namesrv} {}", hosts.admin_flags));
        assert!(eventually(|| list.run().stdout.matches(":10911").count() == 6));
    }
    hosts.admin("doctor");

    hosts.stop_all(&FIRST);
    hosts.node_flags = "--insecure";
    hosts.assert_refused(1, "--address @1 --peers @1,@2,@3", "group is secured");
    hosts.node_flags = "--security security";

    // The first group loses all disks, and returns with its unchanged command.
    for host in FIRST {
        hosts.wipe(host);
    }
    hosts.launch(1);
    hosts.await_log(1, "a running cluster knows this host");
    hosts.launch(2);
    hosts.launch(3);
    hosts.await_log(1, "copied the cluster's users");
    assert!(hosts.log(1).matches("founding the group name=\"broker-a\"").count() == 2);
    hosts.stop_all(&FIRST);
    assert!(eventually(|| fs::read_to_string(hosts.dir.join("5/nameServers")).unwrap().starts_with("[]")));
    let forget = format!("admin forgetBroker -b broker-a -n @4;@5;@6 {}", hosts.admin_flags);
    hosts.command(&forget).run().succeeds();
    hosts.running.clear();
    hosts.wipe(4);
    hosts.start(&SECOND);
    hosts.check();
    let settings = hosts.admin("getBrokerConfig -b @5:10911 --json").replace(['"', ' '], "");
    assert!(settings.contains("fileReservedTime:999"), "{settings}");
    assert!(eventually(|| !fs::read_to_string(hosts.dir.join("5/node.json")).unwrap().contains("\"broker-a\"")));
    assert!(hosts.admin("listAcl").contains("User:orders"));
    assert!(hosts.admin("getConsumerConfig -g billing").contains("billing"));
}

#[test]
fn a_failover_uses_the_last_addresses_while_the_dns_server_is_silent() {
    let mut hosts = Hosts::new("node-silent-dns");
    let script = "for file in hosts nsswitch.conf resolv.conf; do mount --bind $file /etc/$file; done";
    let Some(through) = needs::mounts(script) else { return };
    if !needs::root("listen on port 53") {
        return;
    }
    hosts.through = through;
    let _silent = UdpSocket::bind(hosts.expand("@9:53")).unwrap();
    let write = |hosts: &Hosts, file, text: &str| fs::write(hosts.dir.join(file), hosts.expand(text)).unwrap();
    write(&hosts, "nsswitch.conf", "hosts: files dns\n");
    write(&hosts, "resolv.conf", "nameserver @9\noptions timeout:30 attempts:5\n");
    write(&hosts, "hosts", "@1 mq1\n@2 mq2\n@3 mq3\n");
    for host in FIRST {
        hosts.launch_with(host, &format!("--address mq{host} --peers mq1,mq2,mq3"));
    }
    hosts.await_ready(&FIRST);
    hosts.check();
    let master = hosts.replicas().into_iter().find(|replica| replica["master"] == true).unwrap();
    let master = FIRST.into_iter().find(|host| master["address"] == format!("mq{host}:10911")).unwrap();

    write(&hosts, "hosts", "");
    hosts.running.remove(&master);
    let survivor = hosts.expand(&format!("@{}:10911", hosts.running.keys().next().unwrap())).parse().unwrap();
    until("a send", || {
        let response =
            Client::try_connect(survivor)?.try_call(SEND_MESSAGE_V2, &send_ext("Orders", "0", "", "0"), b"x")?;
        (response.code == response::SUCCESS).then_some(())
    });
}

#[test]
fn names_may_resolve_late_and_change_their_address() {
    let mut hosts = Hosts::new("node-names");
    let script = "mount --bind hosts /etc/hosts; mount --bind nsswitch.conf /etc/nsswitch.conf";
    let Some(through) = needs::mounts(script) else { return };
    hosts.through = through;
    let publish = |hosts: &Hosts, lines: &str| fs::write(hosts.dir.join("hosts"), hosts.expand(lines)).unwrap();
    let launch = |hosts: &mut Hosts, host| hosts.launch_with(host, &format!("--address mq{host} --peers mq1,MQ2,mq3"));
    fs::write(hosts.dir.join("nsswitch.conf"), "hosts: files\n").unwrap();
    publish(&hosts, "@1 mq1\n");
    for host in FIRST {
        launch(&mut hosts, host);
    }
    hosts.await_log(2, "--address mq2 does not resolve");
    publish(&hosts, "@1 mq1\n@2 mq2\n@3 mq3\n");
    hosts.await_ready(&FIRST);
    hosts.send();

    hosts.wipe(3);
    hosts.launch_with(3, "--address @3 --peers @1,@2,@3");
    hosts.await_log(3, "the node at @1 has --address mq1");
    hosts.stop(3);
    hosts.running.remove(&2);
    publish(&hosts, "@1 mq1\n@5 mq2\n@2 mq3\n");
    for host in [2, 3] {
        launch(&mut hosts, host);
    }
    hosts.await_ready(&[2, 3]);
    hosts.check();
    assert_eq!(hosts.replicas().len(), 3);
}

#[test]
fn a_group_leaves_a_host_out_twice() {
    let mut hosts = Hosts::new("node-two-moves");
    hosts.start(&FIRST);
    hosts.send();
    hosts.dissolve(&FIRST);
    hosts.start_with(&[2, 3, 4], "--peers @2,@3,@4");
    assert_eq!(hosts.replicas().len(), 3);
    hosts.send();
    hosts.dissolve(&[2, 3, 4]);
    hosts.start_with(&[3, 4, 5], "--peers @3,@4,@5");
    assert_eq!(hosts.replicas().len(), 3);
    hosts.check();
}

#[test]
fn doctor_names_a_group_that_has_become_a_second_cluster() {
    let mut hosts = Hosts::new("node-two-clusters");
    hosts.start(&FIRST);
    hosts.start(&SECOND);
    hosts.running.clear();
    for host in FIRST {
        hosts.wipe(host);
    }
    hosts.start(&FIRST);
    hosts.send();
    hosts.start(&SECOND);
    let words = hosts.expand("broker-a on @1,@2,@3 runs as a second cluster");
    hosts.await_failure("doctor", &words);
    await_finding(hosts.expand("@4:10911").parse().unwrap(), "twoClusters", &words);

    hosts.dissolve(&FIRST);
    hosts.start_with(&FIRST, "--peers @1,@2,@3 --join @4");
    assert!(eventually(|| hosts.admin("clusterList").matches(":10911").count() == 6));
    hosts.check();
}

#[test]
fn a_new_security_directory_revokes_the_old_one() {
    let mut hosts = Hosts::new("node-new-secrets");
    for dir in ["old", "new"] {
        hosts.command(&format!("admin secure --dir {dir} --hosts @1")).run().succeeds();
    }
    // The file of a former `standalone` has a copy of the secrets.
    let old = fs::read_to_string(hosts.dir.join("old/security.conf")).unwrap();
    let copy = old.lines().find(|line| line.starts_with("initAuthenticationUser")).unwrap();
    fs::write(hosts.dir.join("small.conf"), format!("{SMALL}{copy}")).unwrap();
    hosts.start_with(&FIRST, "--peers @1,@2,@3 --security old");
    hosts.running.clear();
    hosts.start_with(&FIRST, "--peers @1,@2,@3 --security new");
    hosts.admin_flags = "--tls-ca new/ca.pem --tls-hosts @1 --credentials new/tools.yml";
    hosts.check();
    hosts.admin_flags = "--tls-ca new/ca.pem --tls-hosts @1 --credentials old/tools.yml";
    for host in FIRST {
        hosts.await_failure(&format!("getBrokerConfig -b @{host}:10911"), "has another password");
    }
    hosts.stop(3);
    hosts.assert_refused(3, "--address @3 --peers @1,@2,@3 --security old", "the broker has ended");
    hosts.await_log(3, "secrets that were replaced");
}
