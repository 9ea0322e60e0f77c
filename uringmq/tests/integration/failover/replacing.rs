//! Controllers and replicas are added, replaced and removed while the group serves.
use super::{QUEUES, TOPIC, served};
use crate::common::controllers::{Controllers, admin, state};
use crate::common::group::{ALL_ACK, CONTROLLER, Group, NAME};
use crate::common::isolated::{is_isolated, run};
use crate::common::test_dir;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use uringmq_kit::{Client, until, wait_for};
use uringmq_proto::codes::response;

const SCANS: &str = "scanNotActiveBrokerInterval=500\nscanInactiveMasterInterval=500";
/// Bounds the number of sends, so that the sender also stops in a failed test.
const SENDS_MAX: usize = 100_000;
const SEND_INTERVAL: Duration = Duration::from_millis(20);

/// Sends to the master during `work`, and every send must succeed. Returns the bodies, which are in queue 0.
fn while_sending(mut master: Client, work: impl FnOnce()) -> Vec<Vec<u8>> {
    struct End<'a>(&'a AtomicBool);
    impl Drop for End<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let sender = scope.spawn(|| {
            let numbers = (0..SENDS_MAX).take_while(|n| *n == 0 || !is_over.load(Ordering::Relaxed));
            let send = |n| {
                let body = format!("message {n}").into_bytes();
                master.sent(TOPIC, 0, "", &body);
                std::thread::sleep(SEND_INTERVAL);
                body
            };
            numbers.map(send).collect()
        });
        let end = End(&is_over);
        work();
        drop(end);
        sender.join().expect("the sender")
    })
}

fn start(name: &str) -> Group {
    let group = Group::synced(name, 2, &format!("{ALL_ACK}\ncheckSyncStateSetPeriod=300"));
    group.client_of_master().create_topic(TOPIC, QUEUES);
    group
}

#[test]
fn brokers_follow_the_controllers_until_none_of_the_configured_ones_is_left() {
    let mut group = start("replacing-controllers");
    let before = group.master();
    let mut all = Controllers::new("replacing-controllers-new", SCANS);
    all.addrs.insert(0, group.servers[CONTROLLER].addr);
    let sent = while_sending(group.client_of_master(), || {
        all.join(1, &[0], None);
        all.join(2, &[0, 1], None);
        all.join(3, &[1, 2], Some(0));
        group.servers[CONTROLLER].kill();
        group.ask_at(all.addrs[&all.leader(&[1, 2, 3])]);
    });
    assert_eq!(group.master(), before, "no change of the controllers costs the group its master");

    let (old, _) = before;
    group.brokers[old].kill();
    group.await_other_master(old);
    assert_eq!(served(&mut group.client_of_master(), 0), sent);
    group.brokers[old].start(); // its controllerAddr names only n0
    group.in_sync(&[1, 2]);
    group.same_logs();
    group.no_panic();
}

#[test]
fn a_replica_is_added_replaces_the_master_and_the_old_ones_are_removed() {
    let mut group = start("replacing-replicas");
    let controller = group.servers[CONTROLLER].addr;
    let clean = |ids: &str| admin(&format!("cleanBrokerMetadata -a {controller} -bn {NAME} -b {ids}"));
    let mut client = group.client_of_master();
    let large = vec![b'x'; 400_000];
    (0..8).for_each(|_| drop(client.sent(TOPIC, 1, "", &large))); // several segments
    client.create_group("billing");
    assert_eq!(client.commit("billing", TOPIC, 1, 5).code, response::SUCCESS);
    let sent = while_sending(client, || {
        group.add();
        group.in_sync(&[1, 2, 3]);
        assert!(clean("2").unwrap_err().contains("is alive"));
        group.brokers[1].stop();
        group.await_dead(2);
        until("the removal of replica 2", || clean("2").ok());
        group.in_sync(&[1, 3]);
    });
    wait_for("the offsets", || group.brokers[2].client().committed("billing", TOPIC, 1) == Some(5));

    admin(&format!("electMaster -a {controller} -b 3 -bn {NAME} -c DefaultCluster")).unwrap();
    group.in_sync(&[1, 3]);
    group.brokers[0].stop();
    group.in_sync(&[3]);
    let mut client = group.client_of_master();
    assert_eq!((served(&mut client, 0), served(&mut client, 1)), (sent, vec![large; 8]));
    assert_eq!(client.committed("billing", TOPIC, 1), Some(5));

    group.brokers[2].kill();
    group.await_dead(1);
    group.await_dead(3);
    assert!(clean("3").unwrap_err().contains("no other replica of group is in the SyncStateSet"));
    assert!(clean(";").unwrap_err().contains("expected numbers"));
    clean("1").unwrap();
    group.brokers[2].start();
    let left = admin(&format!("getSyncStateSet -a {controller} -b {NAME}")).unwrap();
    assert!(left.as_array().unwrap().len() == 1 && left[0]["id"] == 3, "{left}");

    // A removed replica returns under a new id.
    group.brokers[1].launch();
    group.brokers[1].await_log("do not know broker id 2");
    group.brokers[1].kill();
    std::fs::remove_file(group.brokers[1].store().join("brokerIdentity")).unwrap();
    group.brokers[1].start();
    group.in_sync(&[3, 4]);
    group.no_panic();
}

#[test]
fn every_address_of_a_name_gets_heartbeats_and_the_name_is_looked_up_again() {
    if !is_isolated("failover::replacing::every_address_of_a_name_gets_heartbeats_and_the_name_is_looked_up_again") {
        return;
    }
    let etc = test_dir("replacing-dns-etc");
    for (file, text) in [("nsswitch.conf", "hosts: files\n"), ("host.conf", "multi on\n"), ("hosts", "")] {
        std::fs::write(etc.join(file), text).unwrap();
        if std::path::Path::new("/etc").join(file).exists() {
            run(&["mount", "--bind", etc.join(file).to_str().unwrap(), &format!("/etc/{file}")]);
        }
    }
    let resolve = |hosts: &[u8]| {
        let lines = hosts.iter().map(|host| format!("127.0.0.{host} controllers.test\n"));
        std::fs::write(etc.join("hosts"), String::from_iter(lines)).unwrap();
    };

    let mut group = Group::start("replacing-dns", 0, "");
    let port = group.servers[CONTROLLER].addr.port();
    group.servers[CONTROLLER].kill();
    let mut all = Controllers::new("replacing-dns-controllers", "");
    all.addrs.extend((0..3).map(|n| (n, ([127, 0, 0, 10 + n as u8], port).into())));
    (0..3).for_each(|n| all.start(n, &[0, 1, 2]));
    let first = all.leader(&[0, 1, 2]);
    let others = [(first + 1) % 3, (first + 2) % 3];
    resolve(&[10 + first as u8]);
    group.set_more(&format!(
        "controllerAddr=controllers.test:{port}\nfetchControllerAddrByDnsLookup=true\nsyncControllerMetadataPeriod=200"
    ));
    group.add();

    resolve(&[10, 11, 12]);
    let listed = format!("127.0.0.10:{port};127.0.0.11:{port};127.0.0.12:{port}");
    group.brokers[0].await_log(&listed);
    resolve(&[]);
    group.brokers[0].await_log("using the last addresses of a name");
    all.kill(first);
    let next = all.leader(&others);
    let await_heartbeat = |leader| {
        let mut client = Client::connect(leader);
        wait_for(&format!("a heartbeat at {leader}"), || state(&mut client, NAME).in_sync_replicas[0].alive);
    };
    await_heartbeat(all.addrs[&next]);

    // If the broker had only one connection per host name, one of two successive leaders would miss its heartbeats.
    all.start(first, &[0, 1, 2]);
    all.leader(&[0, 1, 2]);
    all.kill(next);
    let last = all.leader(&Vec::from_iter((0..3).filter(|n| *n != next)));
    await_heartbeat(all.addrs[&last]);
}
