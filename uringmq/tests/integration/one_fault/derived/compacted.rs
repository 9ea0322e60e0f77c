//! A damaged file of a compaction topic is corrected, fetched from a replica, or reported. Its records have left the
//! commit log, so the file is a broker's only copy of them.
use super::{SCRUB, bodies, first_file, numbers, restart};
use crate::common::Server;
use crate::common::compaction::{self, SETTINGS};
use crate::common::files::{flip, open, zero};
use crate::common::findings::{await_finding, finding};
use crate::common::group::Group;
use std::fs;
use std::path::{Path, PathBuf};
use uringmq_kit::{Client, eventually, props};

/// Leaves 50 keys in one compacted file.
fn fill(client: &mut Client, store: &Path) {
    compaction::create(client, "1");
    for key in numbers(50) {
        client.sent("State", 0, &props(&[("KEYS", &key)]), key.as_bytes());
    }
    compaction::expire(client, store);
}

/// Waits for the compacted file, which a repair first writes under another name.
fn file_in(store: &Path) -> PathBuf {
    let file = store.join(format!("compacted/State/0/{:020}-{:020}", 0, 50));
    assert!(eventually(|| file.exists() && !file.with_extension("new").exists()), "{}", file.display());
    file
}

#[test]
fn a_lone_broker_corrects_one_bit_and_reports_what_larger_damage_costs() {
    let mut server = Server::start("derived-compacted-lone", SETTINGS);
    fill(&mut server.client(), &server.store());
    let file = file_in(&server.store());
    for at in [1000, file.metadata().unwrap().len() - 1] {
        assert_eq!(bodies(&mut restart(&mut server, |_| flip(&file, at, 1)), "State"), numbers(50));
        assert_eq!(finding(server.broker, "compactedLosses"), "");
        file_in(&server.store());
    }
    assert_eq!(bodies(&mut restart(&mut server, |_| zero(&file, 0, 64)), "State"), numbers(50)[1..]);
    await_finding(server.broker, "compactedLosses", "lost from 1 compacted files");
    server.restart();
    await_finding(server.broker, "compactedLosses", ".damaged");
}

#[test]
fn a_replica_fetches_a_damaged_or_missing_compacted_file_in_either_role() {
    let settings = format!("{}\n{SCRUB}", SETTINGS.replace("brokerName=broker-a\n", ""));
    let mut group = Group::synced("derived-compacted-group", 2, &settings);
    let stores = [0, 1].map(|index| group.brokers[index].store());
    fill(&mut group.client_of_master(), &stores[0]);
    let cap = format!("commitLogBytesMax={}", 2 * compaction::SEGMENT_BYTES);
    group.client_of_master().update_config(&cap);
    let intact = fs::read(file_in(&stores[1])).unwrap();
    assert!(eventually(|| !first_file(&stores[1], "commitlog").ends_with(format!("{:020}", 0))));
    for store in &stores {
        let file = file_in(store);
        open(&file).set_len(1000).unwrap();
        assert!(eventually(|| fs::read(&file).is_ok_and(|bytes| bytes == intact)), "{}", file.display());
    }
    let damages: [fn(&Path); 2] = [|file| flip(file, 1000, 1), |file| fs::remove_file(file).unwrap()];
    for (slave, damage) in [1, 0].into_iter().zip(damages) {
        assert!(group.brokers[slave].stop().success());
        damage(&file_in(&stores[slave]));
        group.brokers[slave].start();
        group.in_sync(&[1, 2]);
        group.elect(slave);
        group.await_take_over();
        assert!(eventually(|| group.master().0 == slave));
        assert_eq!(bodies(&mut group.client_of_master(), "State"), numbers(50));
        assert_eq!(finding(group.brokers[slave].addr, "compactedLosses"), "");
        group.in_sync(&[1, 2]);
    }
    group.no_panic();
}
