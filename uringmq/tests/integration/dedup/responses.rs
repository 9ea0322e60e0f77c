//! The response to a resend promises no more than the first record has. [`super`] defines the terms.
use super::*;
use crate::common::disk::{Disk, Frozen};
use crate::common::group::{ALL_ACK, Group};
use crate::common::{Pair, test_dir};
use uringmq_kit::{stays, wait_for};
use uringmq_proto::codes::response;

const ID: (&str, &str) = (UNIQ_KEY, "A");

#[test]
fn twins_in_flight_on_several_connections_get_one_response() {
    let (server, mut client) = start("in-flight", &shards(8));
    let mut clients = [(); 4].map(|()| server.client());
    for number in 0..50 {
        let properties = props(&[(UNIQ_KEY, &number.to_string())]);
        for queue in [0, 1] {
            for client in &mut clients {
                client.ask_send(TOPIC, queue, &properties, b"x");
            }
        }
        let all = Vec::from_iter(clients.iter_mut().flat_map(|client| [(); 2].map(|()| client.receive().unwrap())));
        assert_eq!(all.iter().filter(|response| !is_duplicate(response)).count(), 1);
        assert!(all.iter().all(|response| response.get("msgId") == all[0].get("msgId")));
    }
    assert_eq!(client.bounds(TOPIC, 0).1 + client.bounds(TOPIC, 1).1, 50);
}

#[test]
fn a_resend_fails_until_the_slave_has_the_first_record() {
    let mut pair =
        Pair::start_master("dedup-unreplicated", "", "brokerRole=SYNC_MASTER\ninSyncReplicas=2\nslaveTimeout=300");
    let mut client = with_topic(pair.master.client());
    let first = try_send(&mut client, &[], &[ID], "x");
    assert_eq!(first.code, response::FLUSH_SLAVE_TIMEOUT);
    let second = try_send(&mut client, &[], &[ID], "x");
    assert_eq!(second.code, response::FLUSH_SLAVE_TIMEOUT);
    assert_eq!(second.get("msgId"), first.get("msgId"));
    pair.slave.start();
    wait_for("a confirmed resend", || try_send(&mut client, &[], &[ID], "x").code == response::SUCCESS);
    assert_eq!(bodies(&mut client, TOPIC), ["x"]);
    await_bodies(&mut pair.slave.client(), &["x"]);
}

#[test]
fn a_resend_waits_for_the_sync_of_the_first_record() {
    let Some(disk) = Disk::mount(&test_dir("dedup-unsynced-disk")) else { return };
    let settings = format!("{}\nflushDiskType=SYNC_FLUSH\nsyncFlushTimeout=3600000", disk.store_setting());
    let (server, mut client) = start("unsynced", &settings);
    stored(&mut client, &[ID], "before");
    let frozen = Frozen::of(&disk);
    let send = |mut client: Client| std::thread::spawn(move || try_send(&mut client, &[], &[ID], "x"));
    let twins = [server.client(), server.client()].map(send);
    assert!(stays(|| twins.iter().all(|twin| !twin.is_finished())));
    drop(frozen);
    let [one, other] = twins.map(|twin| is_duplicate(&twin.join().unwrap()));
    assert_ne!(one, other);
    assert_eq!(bodies(&mut client, TOPIC), ["before", "x"]);
}

#[test]
fn a_resend_through_a_slave_or_to_the_next_master_gets_the_first_response() {
    let mut group = Group::synced("dedup-next-master", 2, &format!("{ALL_ACK}\nslaveTimeout=60000"));
    let (master, _) = group.master();
    let first = stored(&mut with_topic(group.client_of_master()), &[ID], "x");
    let resend = |client: &mut Client| {
        wait_for("a resend", || try_send(client, &[], &[ID], "x").code == response::SUCCESS);
        resent(client, &[ID], "x", &first);
    };
    resend(&mut group.brokers[1 - master].client());
    group.brokers[master].kill();
    group.await_other_master(master);
    let mut client = group.client_of_master();
    resend(&mut client);
    await_bodies(&mut client, &["x"]);
}
