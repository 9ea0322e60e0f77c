//! A master and its slave share one tier.
use super::*;
use crate::common::Pair;
use crate::common::findings::{await_finding, finding};
use crate::common::state::queue_count;
use uringmq_kit::{eventually, stays};
use uringmq_proto::codes::request;

pub(super) fn pair(name: &str) -> Pair {
    let mut pair =
        Pair::new(&format!("tiering-{name}"), &format!("{SETTINGS}metricsPromExporterPort=0\ngrpcPort=-1\nTIER"), "");
    let url = format!("tieredStoreUrl=file://{}", pair.master.dir.with_file_name("tier").display());
    for node in [&mut pair.master, &mut pair.slave] {
        node.set("TIER", &url);
    }
    pair
}

#[test]
fn a_new_slave_serves_the_history_and_continues_an_idle_queue_as_master() {
    let mut pair = pair("new-slave");
    pair.master.start();
    let mut master = pair.master.client();
    let mut sent = send(&mut master, "Idle", 0..50);
    expire_log_of(&mut master, &mut pair.master.client());
    pair.slave.start();
    let mut slave = pair.slave.client();
    assert!(eventually(|| slave.bounds("Idle", 0) == (0, 50) && slave.log_range().end == master.log_range().end));
    until("the topic at the slave", || queue_count(&mut slave, "Idle"));
    assert_replays(&mut slave, &sent);
    await_upload(&mut master);
    assert_eq!((&status(&mut slave)["traffic"]["puts"], &status(&mut slave)["isWriter"]), (&0.into(), &false.into()));
    pair.master.kill();
    // With the consume queue files deleted, the promoted slave can learn the queue's end offset only from the tier.
    pair.slave.kill();
    let _ = std::fs::remove_dir_all(pair.slave.store().join("consumequeue/Idle")); // it may have none yet
    let mut promoted = pair.slave.promote();
    sent.extend(send(&mut promoted, "Idle", 50..60));
    assert_eq!(sent[50].queue_offset, 50);
    expire_log_of(&mut promoted, &mut pair.slave.client());
    assert_replays(&mut promoted, &sent);
}

#[test]
fn a_slave_reports_a_damaged_pack_that_only_its_read_has_met() {
    let mut pair = pair("slave-loss");
    pair.master.start();
    send(&mut pair.master.client(), "T", 0..1);
    pair.master.client().create_group("g");
    await_upload(&mut pair.master.client());
    let pack = files_in(&pair.master.dir.with_file_name("tier").join("DefaultCluster/broker-a/pack")).remove(0);
    expire_log_of(&mut pair.master.client(), &mut pair.master.client());
    let intact = std::fs::read(&pack).unwrap();
    super::packs::damage_first_section(&pack);
    pair.slave.start();
    let pull = || pair.slave.client().call(request::PULL_MESSAGE, &pull_header("T"), b"");
    assert!(eventually(|| pull().remark.is_some_and(|text| text.contains("damaged"))));
    await_finding(pair.slave.addr, "tierObjects", "pack/");
    std::fs::write(&pack, intact).unwrap();
    assert!(eventually(|| finding(pair.slave.addr, "tierObjects").is_empty()));
}

#[test]
fn uploads_wait_for_a_slave_in_sync_and_a_rewind_follows_an_unclean_promotion() {
    let mut pair = pair("unclean");
    pair.master.start();
    pair.slave.start();
    let (mut master, mut slave) = (pair.master.client(), pair.slave.client());
    let mut sent = send(&mut master, "T", 0..10);
    assert!(eventually(|| slave.bounds("T", 0).1 == 10));
    await_upload(&mut master);
    pair.slave.signal("STOP");
    let lost = send(&mut master, "T", 100..120);
    assert!(stays(|| status(&mut master)["logEnd"].as_i64().unwrap() <= lost[0].phy_offset));
    pair.slave.kill();
    await_upload(&mut master);
    pair.master.kill();
    let mut promoted = pair.slave.promote();
    sent.extend(send(&mut promoted, "T", 10..15));
    assert!(eventually(|| status(&mut promoted)["problem"].as_str().is_some_and(|text| text.contains("tier rewind"))));
    assert_replays(&mut promoted, &sent);
    assert!(eventually(|| {
        let ran = run_admin(pair.namesrv.addr, "tier verify --json");
        !ran.is_success() && ran.stdout.contains("uploads have stopped")
    }));
    let rewind = || run_admin(pair.namesrv.addr, "tier rewind -b broker-a");
    assert!(eventually(|| rewind().is_success()), "{:?}", rewind());
    expire_log_of(&mut promoted, &mut pair.slave.client());
    assert_replays(&mut promoted, &sent);
}
