//! Locks, held pulls, ages and filter bitmaps ignore steps of the wall clock. Apache's system properties apply.
use super::{Member, PATIENT, fill};
use crate::common::state::GroupQueue;
use crate::common::tool::admin;
use crate::common::{Server, clock};
use uringmq_kit::{Pull, eventually};
use uringmq_proto::codes::{request, response};

#[test]
fn a_lock_lasts_for_its_configured_time_whatever_the_clock_says() {
    let (server, clock) = clock::start("times-lock", "rocketmq.broker.rebalance.lockMaxLiveTime=1000000");
    let (mut client, queue) = (server.client(), GroupQueue { group: "g", topic: "T", queue: 0 });
    assert!(queue.lock(&mut client, "first"));
    clock.elapse(100).unwrap();
    assert!(!queue.lock(&mut client, "second"));
    clock.set(3600).unwrap();
    assert!(!queue.lock(&mut client, "second"));
    clock.set(-3600).unwrap();
    clock.elapse(1001).unwrap();
    assert!(queue.lock(&mut client, "second"));
}

#[test]
fn system_properties_set_their_keys_unless_those_are_given() {
    let settings = "rocketmq.broker.diskSpaceWarningLevelRatio=0.89\n\
                    rocketmq.broker.diskSpaceCleanForciblyRatio=0.5\ndiskSpaceCleanForciblyRatio=84\n\
                    rocketmq.namesrv.domain.subgroup=east";
    let server = Server::start("times-properties", settings);
    let config = server.client().text(request::GET_BROKER_CONFIG, &[]);
    for wanted in ["diskSpaceWarningLevelRatio=89", "diskSpaceCleanForciblyRatio=84", "rmqAddressServerSubGroup=east"] {
        assert!(config.lines().any(|line| line == wanted), "{wanted}");
    }
    let refusal = Server::stopped("times-percent", "rocketmq.broker.diskSpaceWarningLevelRatio=89").refusal();
    assert!(refusal.contains("is not a fraction from 0 to 1"), "{refusal}");
}

#[test]
fn ages_held_pulls_and_silent_members_follow_the_time_that_has_passed() {
    let (server, clock) = clock::start("times-ages", "shards=1\nchannelExpiredTimeout=2000000");
    fill(&server, "a");
    let (mut member, mut waiting) = (Member::join(&server, "one", "*"), server.client());
    member.pull(0).unwrap();
    let held = waiting.ask_pull(&Pull { group: "g", suspend_ms: 300_000, ..Pull::at("T", 1, 1) });
    let queue = |id: usize| admin(server.namesrv, "lag -g g -t T")["queues"][id].take();
    assert!(eventually(|| queue(1)["lastPullMs"].is_i64()));
    clock.set(-7200).unwrap();
    clock.elapse(1000).unwrap();
    let row = queue(0);
    for age in ["oldestMs", "lastPullMs"] {
        assert!((999_000..2_000_000).contains(&row[age].as_i64().unwrap()), "{row}");
    }
    assert_eq!(waiting.pulled(held).code, response::PULL_NOT_FOUND);
    clock.elapse(2001).unwrap();
    assert!(eventually(
        || waiting.call(request::GET_CONSUMER_LIST_BY_GROUP, &[("consumerGroup", "g")], b"").code != response::SUCCESS
    ));
}

#[test]
fn a_new_filter_sees_messages_from_before_the_clock_was_set_back() {
    let settings = format!("{PATIENT}enableConsumeQueueExt=true\nenableCalcFilterBitMap=true");
    let (server, clock) = clock::start("times-bitmaps", &settings);
    let member = Member::join(&server, "one", "TAGS = 'a'");
    server.await_saved("consumerFilter.json", "TAGS = 'a'");
    fill(&server, "ab");
    clock.set(-3600).unwrap();
    fill(&server, "a");
    let mut member = Member { topics: vec![("T", "TAGS = 'b'")], version: 2, ..member }.joined();
    server.await_saved("consumerFilter.json", "TAGS = 'b'");
    assert_eq!(member.pull(0).unwrap(), "b");
}
