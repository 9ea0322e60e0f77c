//! After a restart or a failover, the first member to return does not get the queues of the others.
use super::{GRACE_S, Member, PATIENT, fill};
use crate::common::group::Group;
use crate::common::state::{json_of, shards};
use crate::common::{Server, clock};
use uringmq_kit::{Client, Pull, eventually, stays};
use uringmq_proto::codes::request;

#[test]
fn members_keep_their_queues_over_a_clean_restart() {
    let (mut server, clock) = clock::start("returning-clean", &format!("{PATIENT}{}", shards(8)));
    fill(&server, "");
    let _before = ["a", "b", "c", "d"].map(|id| Member::join(&server, id, "*"));
    Member::join(&server, "left", "*").leave();
    server.restart();
    let mut first = Member::join(&server, "a", "*");
    assert_eq!(first.sharers(), ["a", "b", "c", "d"]);
    let ask = br#"{"topic":"T","consumerGroup":"g","clientId":"a","strategyName":"AVG","messageModel":"CLUSTERING"}"#;
    let assigned = json_of(&first.client.ok(request::QUERY_ASSIGNMENT, &[], ask));
    assert_eq!(assigned["messageQueueAssignments"].as_array().unwrap().len(), 1);
    Member::join(&server, "b", "*").leave();
    clock.set(3600).unwrap();
    Member::new(server.client(), "c", "*").leave();
    // One task ends grace periods and then saves the members, once a second.
    server.await_saved("consumerMembers.json", r#"["a","d"]"#);
    assert_eq!(first.sharers(), ["a", "d"]);
    clock.elapse(GRACE_S).unwrap();
    first.await_request(request::NOTIFY_CONSUMER_IDS_CHANGED);
    assert_eq!(first.sharers(), ["a"]);
}

#[test]
fn after_a_kill_members_are_awaited_once_one_has_returned() {
    let mut server = Server::start("returning-kill", PATIENT);
    let _before = ["a", "b"].map(|id| Member::join(&server, id, "*"));
    server.await_saved("consumerMembers.json", r#"["a","b"]"#);
    server.kill_and_start();
    let mut newcomer = Member::join(&server, "new", "*");
    assert_eq!(newcomer.sharers(), ["new"]);
    assert_eq!(Member::join(&server, "a", "*").sharers(), ["a", "b", "new"]);
}

#[test]
fn a_replica_that_becomes_master_awaits_the_members() {
    let mut group = Group::synced("returning-failover", 2, PATIENT);
    let join = |client: Client, id| Member::new(client, id, "*").joined();
    let (master, _) = group.master();
    let slave = 1 - master;
    group.client_of_master().create_topic("T", 2);
    let direct = join(group.client_of_master(), "a");
    let [mut forwarded, _other] = ["a", "b"].map(|id| join(group.brokers[slave].client(), id));
    // The slave forwards this pull and the heartbeats, so the master has two connections with one client id.
    forwarded.client.pull(&Pull { group: "g", ..Pull::at("T", 0, 0).now() });
    let _both = [direct.joined(), forwarded.joined()];
    assert!(stays(|| !group.brokers[master].log().contains("disagree")));
    // The slave's connections end, as those with TLS do in any change of role.
    group.brokers[slave].await_saved("consumerMembers.json", r#"["a","b"]"#);
    group.brokers[slave].restart();
    group.in_sync(&[1, 2]);
    group.elect(slave);
    assert!(eventually(|| group.master().0 == slave));
    assert_eq!(join(group.client_of_master(), "a").sharers(), ["a", "b"]);
}
