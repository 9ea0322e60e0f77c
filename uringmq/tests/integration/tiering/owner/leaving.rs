//! A group leaves its tier only on request.
use super::*;
use crate::common::findings::{await_finding, finding};

/// The setting by which an operator confirms that the group gives up this tier.
fn leave(server: &Server) -> String {
    format!("tieredStoreLeave=file://{}/tier/DefaultCluster/broker-a", server.dir.display())
}

#[test]
fn a_start_without_the_tier_is_refused_and_shows_what_would_be_skipped() {
    let (mut server, sent) = with_history("leaving-refused", "");
    server.kill();
    let settings = server.settings.clone();
    let other = format!("tieredStoreUrl=file://{}/other", server.dir.display());
    for line in ["tieredStoreUrl=", &other, "brokerName=renamed"] {
        server.settings = format!("{settings}\n{line}");
        let refusal = server.refusal();
        assert!(refusal.contains("10 of T") && refusal.contains(&leave(&server)), "{refusal}");
    }
    server.settings = format!("{settings}\n{}", leave(&server));
    assert!(server.refusal().contains("remove one of the two"));
    server.settings.clone_from(&settings);
    server.start_stopped();
    assert_owns(&mut server.client(), &sent);
    server.kill();
    copy_dir(&server.dir.join("tier"), &server.dir.join("other"));
    server.settings = format!("{settings}\n{other}\n{}", leave(&server));
    server.start_stopped();
    assert_owns(&mut server.client(), &sent);
}

#[test]
fn a_new_replica_without_the_url_is_reported_and_does_not_start_again() {
    let (mut group, _tier) = group_with_tier("leaving-replica", 1);
    send(&mut group.client_of_master(), "T", 0..1);
    group.set_more(ALL_ACK);
    group.add();
    let replica = &mut group.brokers[1];
    await_finding(replica.addr, "tierLocation", "has no tieredStoreUrl");
    assert!(replica.stop().success());
    replica.launch();
    replica.await_log("tieredStoreLeave=");
}

#[test]
fn a_store_that_finds_its_tier_empty_does_not_claim_it() {
    let (mut server, sent) = with_history("leaving-unmounted", "");
    let settings = server.table("groupSettings.json");
    wait_for("the group records its tier", || fs::read_to_string(&settings).is_ok_and(|text| text.contains("file://")));
    assert!(server.stop().success());
    std::fs::remove_file(server.table("tierState")).unwrap();
    let [tier, away] = ["tier", "away"].map(|name| server.dir.join(name));
    std::fs::rename(&tier, &away).unwrap();
    for _ in 0..2 {
        let refusal = server.refusal();
        assert!(refusal.contains("finds nothing there") && refusal.contains(&leave(&server)), "{refusal}");
    }
    std::fs::rename(&away, &tier).expect("nothing was written to the empty directory");
    server.start_stopped();
    assert_replays(&mut server.client(), &sent);
}

#[test]
fn a_replica_that_finds_the_tier_empty_is_reported_until_it_is_mounted() {
    // This URL gives each process a directory of its own.
    let settings = format!("{ALL_ACK}\ntieredStoreGroupCommitTimeout=200\ntieredStoreUrl=file:///proc/self/cwd/tier");
    let mut group = Group::start("tiering-leaving-empty", 1, &settings);
    send(&mut group.client_of_master(), "T", 0..1);
    group.add();
    let replica = group.brokers[1].addr;
    let reported = await_finding(replica, "tierLocation", "finds nothing there");
    assert!(reported.starts_with("Incomplete"), "the controllers would elect it: {reported}");
    let [real, empty] = [0, 1].map(|index| group.brokers[index].dir.join("tier"));
    fs::remove_dir(&empty).unwrap();
    std::os::unix::fs::symlink(real, empty).unwrap();
    assert!(eventually(|| finding(replica, "tierLocation").is_empty()));
}

#[test]
fn a_topic_that_is_recreated_while_the_tier_is_off_keeps_its_new_messages() {
    let (mut server, clock, mut client) = start_with_clock("leaving-recreated", "tieredStoreAllowGaps=true");
    client.create_topic_with("T", "1", "+reserve.time=8760");
    send(&mut client, "T", 0..10);
    await_snapshot(&mut client);
    assert!(server.stop().success());
    let settings = server.settings.clone();
    server.settings = format!("{settings}\ntieredStoreUrl=\n{}", leave(&server));
    server.start_stopped();
    server.client().delete_topic("T");
    // With a reserve.time, the queue would be read from kept files, and not from the tier.
    server.client().create_topic("T", 1);
    send(&mut server.client(), "T", 100..103);
    expire_log(&server);
    // A deletion makes the broker forget those that are this old.
    clock.elapse(60 * 86_400).unwrap();
    server.client().delete_topic("Filler");
    let sent = send(&mut server.client(), "T", 103..106);
    server.settings = settings;
    server.restart();
    await_snapshot(&mut server.client());
    expire_log(&server);
    assert_eq!(server.client().bounds("T", 0), (3, 6));
    assert_replays(&mut server.client(), &sent);
}
