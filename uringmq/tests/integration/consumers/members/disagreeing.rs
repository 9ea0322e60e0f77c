//! Each member has its own subscriptions. In a group that is not strict, members that disagree are named, and what they skip is counted.
use super::strict::set_strict;
use super::{Member, PATIENT, assert_named, assert_no_conflict, conflicts, fill, findings, skipped};
use crate::common::Server;
use crate::common::grpc::{self, Grpc};
use crate::common::state::shards;
use crate::common::tool::admin;
use uringmq_gateway::api::{Code, FilterExpression, FilterType, ReceiveMessageRequest};
use uringmq_kit::Pop;
use uringmq_proto::codes::response;

#[test]
fn members_on_different_tags_are_named_and_their_skips_counted() {
    for count in [1, 8] {
        let server = Server::start(&format!("members-tags-{count}"), &format!("{PATIENT}{}", shards(count)));
        set_strict(&server, false);
        fill(&server, "abcbb");
        let (mut one, mut two) = (Member::join(&server, "one", "a"), Member::join(&server, "two", "b"));
        for _ in 0..2 {
            assert_eq!([one.pull(0).unwrap(), two.pull(1).unwrap()], ["a", "bbb"]);
            assert_eq!(skipped(&server), Some(4.0), "each message counts once, and nobody wants c");
        }
        assert_named(&server, "subscriptions", "fail", "one subscribes to T (a); two subscribes to T (b).");
        two.leave();
        assert_no_conflict(&server);
        assert!(findings(&server).contains("started: 4."));
        server.client().delete_group("g");
        assert_eq!(skipped(&server), None);
    }
}

#[test]
fn sql_filters_and_pops_count_their_skips_too() {
    let server = Server::start("members-sql", PATIENT);
    set_strict(&server, false);
    fill(&server, "abcbb");
    let (mut one, mut two) = (Member::join(&server, "one", "a"), Member::join(&server, "two", "TAGS='b'"));
    assert_eq!(one.client.pop(&Pop { queue: 0, expression: "a", ..Pop::of("T", "g") }).bodies(), ["a"]);
    assert_eq!(skipped(&server), Some(3.0));
    assert_eq!(two.pull(1).unwrap(), "bbb");
    assert_eq!(skipped(&server), Some(4.0));
    assert_named(&server, "subscriptions", "fail", "two subscribes to T (SQL92: TAGS = 'b'); one subscribes to T (a).");
}

#[test]
fn grpc_members_on_different_tags_are_named_and_can_be_refused() {
    let (server, one) = grpc::serve("members-grpc", PATIENT, &["T"]);
    set_strict(&server, false);
    let two = Grpc::connect(&server);
    let of_tag = |tag: &str| ReceiveMessageRequest {
        filter_expression: Some(FilterExpression { kind: FilterType::Tag.into(), expression: tag.into() }),
        ..grpc::ask("g", "T")
    };
    assert!(one.receive(&of_tag("a")).is_empty() && two.receive(&of_tag("b")).is_empty());
    fill(&server, "bbca");
    one.receive_all(&of_tag("a"), 2);
    assert_eq!(skipped(&server), Some(4.0));
    assert_named(&server, "subscriptions", "fail", " subscribes to T (a); ");
    admin(server.namesrv, "updateSubGroup -c DefaultCluster -g g --merge --attributes +subscription.strict=true");
    fill(&server, "ab");
    let (status, _) = two.try_receive(&of_tag("b"));
    assert_eq!(status.code(), Code::Forbidden);
    assert!(status.message.contains("subscribes to T (a), not to T (b)"), "{}", status.message);
    one.receive_all(&of_tag("a"), 2);
}

#[test]
fn members_with_other_topics_or_another_model_are_named() {
    let server = Server::start("members-topics", PATIENT);
    set_strict(&server, false);
    fill(&server, "a");
    let mut one = Member::join(&server, "one", "*");
    let two = Member { topics: vec![("U", "*")], ..Member::new(server.client(), "two", "") }.joined();
    assert_eq!(one.pull(0).unwrap(), "a");
    assert_named(&server, "subscriptions", "fail", "one subscribes to T (*); two subscribes to U (*).");
    let _two = Member { topics: vec![("T", "*")], ..two }.broadcasting().joined();
    assert_named(&server, "subscriptions", "fail", "one subscribes to T (*); two subscribes to T (*) by broadcast.");
}

#[test]
fn spelling_retry_topics_and_reconnects_are_no_conflict() {
    let server = Server::start("members-agree", PATIENT);
    let join = |id, topics| Member { topics, ..Member::new(server.client(), id, "") }.joined().joined();
    let _members = [
        join("one", vec![("T", "a||b"), ("U", "n=1 and m=2"), ("V", "")]),
        join("two", vec![("V", "*"), ("U", "n = 1 AND m = 2"), ("T", "b || a"), ("%RETRY%g", "*")]),
        join("one", vec![("T", "a||b"), ("U", "n=1 and m=2"), ("V", "")]),
        join("undecided", vec![]),
    ];
    assert_no_conflict(&server);
    assert!(!server.log().contains("disagree"));
}

#[test]
fn each_broadcasting_member_keeps_its_own_filter() {
    let server = Server::start("members-broadcast", &format!("{PATIENT}shards=2"));
    fill(&server, "abc");
    let mut wide = Member::new(server.client(), "wide", "a||b").broadcasting().joined();
    let mut narrow = Member { version: 2, ..Member::new(server.client(), "narrow", "a") }.broadcasting().joined();
    assert_eq!([wide.pull(0).unwrap(), narrow.pull(0).unwrap()], ["ab", "a"]);
    assert_no_conflict(&server);
    assert_eq!(skipped(&server), None);
    let mut reconnected = Member::new(server.client(), "wide", "a||b").broadcasting();
    assert_eq!(reconnected.pull(0), Err(response::SUBSCRIPTION_NOT_EXIST), "not with the filter of another");
    narrow.leave();
    assert_eq!([wide.pull(0).unwrap(), reconnected.joined().pull(0).unwrap()], ["ab", "ab"]);
}

#[test]
fn a_newer_filter_leaves_with_its_member() {
    let server = Server::start("members-newer", PATIENT);
    set_strict(&server, false);
    fill(&server, "abc");
    let mut wide = Member::join(&server, "wide", "a||b");
    Member { version: 2, ..Member::new(server.client(), "narrow", "a") }.joined().leave();
    assert_eq!(wide.pull(0).unwrap(), "ab");
}

#[test]
fn two_live_connections_with_one_client_id_are_named() {
    let server = Server::start("members-id", PATIENT);
    let (first, second) = (Member::join(&server, "same", "*"), Member::join(&server, "same", "*"));
    assert_eq!(conflicts(&server, &[]), None, "it may have reconnected");
    let first = first.joined();
    let [a, b] = [&first, &second].map(|member| member.client.stream.local_addr().unwrap());
    assert_named(&server, "client_id", "fail", &format!("same at {a} and {b}."));
    second.leave();
    assert_no_conflict(&server);
}
