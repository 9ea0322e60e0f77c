//! A change of hosts meets a failover, a small disk, a second operator, and steady sends. [`super`] explains the hosts
//! and the notation `@1`.
use super::members::FOUNDERS;
use super::{FIRST, Hosts, SMALL};
use crate::common::disk::Disk;
use crate::common::tool::Run;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, thread};
use uringmq_kit::{Client, pause, until, wait_for};
use uringmq_proto::codes::request::CONTROLLER_GET_METADATA_INFO;
use uringmq_proto::codes::response;

impl Hosts {
    fn client(&self, address: &str) -> Client {
        Client::connect(self.expand(address).parse().unwrap())
    }

    /// Starts a host that is no member yet, with these lines added to its own file.
    fn launch_candidate_with(&mut self, host: u8, lines: &str) {
        fs::write(self.dir.join(format!("{host}.conf")), format!("{SMALL}{lines}")).unwrap();
        self.launch_with(host, &format!("--address @{host} {FOUNDERS} -c {host}.conf"));
    }

    fn is_in_sync(&self, host: u8) -> bool {
        let address = self.expand(&format!("@{host}:10911"));
        self.replicas().iter().any(|replica| replica["address"] == address && replica["inSync"] == true)
    }

    fn leading_controller(&self) -> u8 {
        let leads = |host: &u8| {
            let metadata = self.client(&format!("@{host}:9877")).call(CONTROLLER_GET_METADATA_INFO, &[], b"");
            metadata.get("isLeader") == Some("true")
        };
        until("a leading controller", || self.running.keys().copied().find(leads))
    }
}

#[test]
fn a_member_is_elected_before_a_node_that_was_refused() {
    let mut hosts = Hosts::new("node-refused-leads");
    hosts.start(&FIRST);
    hosts.send();
    // Among equal logs, this priority would win.
    hosts.launch_candidate_with(4, "maxMessageSize=2000\nbrokerElectionPriority=0\n");
    wait_for("the refusal", || {
        hosts.change("addNode @4 --wait 1").run().stderr.contains("the nodes differ: maxMessage")
    });
    wait_for("all four in sync", || (1..=4).all(|host| hosts.is_in_sync(host)));
    let lost = hosts.master();
    hosts.running.remove(&lost);
    let successor = until("another master", || Some(hosts.master()).filter(|master| *master != lost));
    assert_ne!(successor, 4);
    hosts.send();
}

#[test]
fn an_addition_fails_and_names_a_disk_that_is_too_small() {
    let mut hosts = Hosts::new("node-small-disk");
    let Some(disk) = Disk::mount(&hosts.dir) else { return };
    hosts.start(&FIRST);
    hosts.send();
    let mut master = hosts.client(&format!("@{}:10911", hosts.master()));
    for _ in 0..70 {
        wait_for("a send", || master.send("Orders", 0, "", &vec![1; 1 << 20]).code == response::SUCCESS);
    }
    hosts.launch_with(4, &format!("--address @4 {FOUNDERS} --dir {}/4", disk.0.display()));
    let ran = hosts.change("addNode @4 --wait 10").run();
    let last_line = ran.stderr.lines().last().unwrap();
    assert!(!ran.is_success() && last_line.contains(&hosts.expand("@4 has no room")), "{ran:?}");
    assert!(last_line.contains(&format!("the disk of {}/4/commitlog", disk.0.display())), "{ran:?}");
    hosts.change("removeNode @4").run().succeeds();
}

#[test]
fn the_second_of_two_replacements_of_one_host_fails() {
    let mut hosts = Hosts::new("node-two-operators");
    hosts.start(&FIRST);
    hosts.send();
    hosts.launch_candidates(&[4, 5]);
    let runs = thread::scope(|scope| {
        let commands = [4, 5].map(|new| hosts.change(&format!("replaceNode @3 --with @{new}")));
        commands.map(|mut command| scope.spawn(move || command.run())).map(|operator| operator.join().unwrap())
    });
    let (winner, loser, failed) = if runs[0].is_success() { (4, 5, &runs[1]) } else { (5, 4, &runs[0]) };
    failed.fails_with("another change");
    hosts.await_exit_after_removal(3);
    hosts.change(&format!("replaceNode @3 --with @{loser}")).run().fails_with("another change has already removed");
    hosts.await_ready(&[winner]);
    hosts.running.remove(&loser);
    hosts.assert_members(&[1, 2, winner]);
}

#[test]
fn sends_succeed_while_two_of_five_nodes_leave_with_the_leading_controller() {
    let mut hosts = Hosts::new("node-two-leave");
    hosts.start_with(&[1, 2, 3, 4, 5], "--peers @1,@2,@3,@4,@5");
    hosts.send();
    let leader = hosts.leading_controller();
    let others = Vec::from_iter((1..=5).filter(|host| *host != leader));
    let (master, leavers) = (others[0], [leader, others[3]]);
    hosts.elect(master);
    hosts.check();
    let logged = hosts.log(master).len();
    let mut producer = hosts.client(&format!("@{master}:10911"));
    let mut removal = hosts.change(&format!("removeNode @{},@{}", leavers[0], leavers[1]));
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        let operator = scope.spawn(|| {
            let ran = removal.run();
            is_done.store(true, Ordering::Relaxed);
            ran
        });
        while !is_done.load(Ordering::Relaxed) {
            assert_eq!(producer.send("Orders", 0, "", b"steady").code, response::SUCCESS, "{}", hosts.log(master));
            pause();
        }
        operator.join().unwrap().succeeds();
    });
    let log = hosts.log(master).split_off(logged);
    assert!(log.contains("took the replicas of removed nodes out") && !log.contains("lease has ended"), "{log}");
    for host in leavers {
        hosts.await_exit_after_removal(host);
    }
    hosts.assert_members(&others[..3]);
}
