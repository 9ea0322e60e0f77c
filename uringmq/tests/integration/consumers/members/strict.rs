//! A strict group refuses members that differ from its first.
use super::{GRACE_S, Member, PATIENT, assert_named, assert_no_conflict, fill};
use crate::common::grpc::{self, Grpc};
use crate::common::{Server, clock};
use serde_json::json;
use uringmq_gateway::api::{Code, FilterExpression, FilterType, ReceiveMessageRequest};
use uringmq_kit::{Pop, Pull, eventually};
use uringmq_proto::codes::request::NOTIFY_CONSUMER_IDS_CHANGED;
use uringmq_proto::codes::response::NO_PERMISSION;

pub(super) fn set_strict(server: &Server, is_on: bool) {
    let attributes = json!({"+subscription.strict": is_on.to_string()});
    server.client().update_group(json!({"groupName": "g", "attributes": attributes}));
}

fn refused(server: &Server) -> Member {
    let mut member = Member::new(server.client(), "two", "b");
    let refusal = member.beat();
    assert_eq!(refusal.code, NO_PERMISSION);
    assert!(refusal.remark.unwrap().contains("subscribes to T (a), not to T (b); its members must agree"));
    member
}

#[test]
fn a_member_that_differs_gets_no_queues_and_no_messages() {
    let server = Server::start("strict-refuses", &format!("{PATIENT}shards=2"));
    fill(&server, "ab");
    set_strict(&server, true);
    let (mut one, mut two) = (Member::join(&server, "one", "a"), refused(&server));
    assert_eq!(one.sharers(), ["one"]);
    assert_eq!(two.pull(0), Err(NO_PERMISSION));
    assert_named(&server, "refused", "warn", "refuses other members: two subscribes to T (b).");
    let mut unregistered = server.client();
    assert_eq!(unregistered.pull(&Pull { group: "g", ..Pull::at("T", 0, 0).of("b") }).code, NO_PERMISSION);
    assert_eq!(unregistered.pop(&Pop { expression: "b", ..Pop::of("T", "g") }).code, NO_PERMISSION);
    assert_eq!(unregistered.pop(&Pop { queue: 1, expression: "a", ..Pop::of("T", "g") }).bodies(), ["a"]);
    let mut one = Member { topics: vec![("T", "a||b")], ..one }.joined();
    assert_eq!(one.pull(0).unwrap(), "ab", "the only admitted member may change its filter");
    set_strict(&server, false);
    one.await_request(NOTIFY_CONSUMER_IDS_CHANGED);
    assert_eq!(one.sharers(), ["one", "two"]);
    assert_eq!(two.joined().pull(0).unwrap(), "b");
}

#[test]
fn a_refused_member_takes_over_only_after_the_grace_period() {
    let (mut server, clock) = clock::start("strict-grace", PATIENT);
    fill(&server, "ab");
    set_strict(&server, true);
    let _before = Member::join(&server, "one", "a");
    server.restart();
    let mut two = refused(&server);
    Member::join(&server, "one", "a").leave();
    assert_eq!(two.pull(0), Err(NO_PERMISSION));
    clock.elapse(GRACE_S).unwrap();
    assert!(eventually(|| two.sharers() == ["two"]));
    assert_eq!(two.pull(0).unwrap(), "b");
}

#[test]
fn by_default_a_differing_member_waits_and_a_rolling_change_completes() {
    let (server, clock) = clock::start("strict-default", PATIENT);
    fill(&server, "ab");
    let (mut one, mut two) = (Member::join(&server, "one", "a"), refused(&server));
    assert_eq!(one.sharers(), ["one"]);
    assert_eq!(two.pull(0), Err(NO_PERMISSION));
    one.leave();
    clock.elapse(GRACE_S).unwrap();
    assert!(eventually(|| two.sharers() == ["two"]));
    assert_eq!(two.joined().pull(0).unwrap(), "b");
}

#[test]
fn by_default_grpc_members_may_differ_in_their_topics_but_not_in_a_filter() {
    let (server, one) = grpc::serve("strict-grpc", PATIENT, &["T", "U"]);
    let two = Grpc::connect(&server);
    let code = |member: &Grpc, topic: &str, tag: &str| {
        let filter_expression = Some(FilterExpression { kind: FilterType::Tag.into(), expression: tag.into() });
        member.try_receive(&ReceiveMessageRequest { filter_expression, ..grpc::ask("g", topic) }).0.code()
    };
    assert_eq!(code(&two, "U", "*"), Code::MessageNotFound);
    assert_no_conflict(&server);
    assert_eq!(code(&two, "U", "shipped"), Code::Forbidden);
    assert_eq!(code(&one, "U", "*"), Code::MessageNotFound);
    assert_eq!(code(&two, "U", "*"), Code::MessageNotFound, "the conflict is over");
}
