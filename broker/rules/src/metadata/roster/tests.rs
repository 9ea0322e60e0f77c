use super::*;
use crate::metadata::clients::tests::{conn, sub, with_members};
use crate::metadata::subscriptions::filter_of;

fn roster(members: &[&str]) -> Option<Roster> {
    Roster::of(with_members(members).group("g"), None)
}

/// The roster of a strict group, which requires the terms of its first member.
fn strict(members: &[&str]) -> Roster {
    let clients = with_members(members);
    let group = clients.group("g").unwrap();
    let required = group.member(conn(0)).unwrap().subscriptions.terms.clone();
    Roster::of(Some(group), Some(required)).unwrap()
}

fn filter(topic: &str, tags: &str) -> Subscription {
    filter_of(&sub(topic, tags, 1))
}

#[test]
fn members_that_share_their_offsets_and_agree_need_no_roster() {
    for members in [&[][..], &[""], &["A:x"], &["A:x||y", "A:y||x"], &["A:x", ""], &["A:x", "A:x, %RETRY%g:*"]] {
        assert!(roster(members).is_none(), "{members:?}");
    }
}

#[test]
fn members_that_all_broadcast_may_differ_freely() {
    for (members, is_uniform, disagrees) in [
        (["broadcast A:x", "broadcast A:x"], true, false),
        (["broadcast A:x", "broadcast A:y"], false, false),
        (["broadcast A:x", "A:x"], false, true),
        (["A:x", "A:y"], false, true),
        (["A:x", "B:x"], false, true),
    ] {
        let roster = roster(&members).unwrap();
        assert_eq!(roster.is_uniform, is_uniform, "{members:?}");
        assert_eq!(roster.disagrees(), disagrees, "{members:?}");
        assert_eq!(roster.member_refusal("g", conn(1)), None, "the group is not strict");
        assert_eq!(roster.filter_refusal("g", "C", &filter("C", "z")), None, "the group is not strict");
    }
}

#[test]
fn a_reader_skips_only_for_the_members_that_share_its_offsets() {
    let roster = roster(&["A:x, B:x, %RETRY%g:*", "A:y, B:x", "A:y, B:x", "broadcast A:z", "A:*"]).unwrap();
    for (reader, topic, tags, rivals) in [
        (0, "A", "x", vec!["y", "*"]),
        (1, "A", "y", vec!["x", "*"]),
        (0, "B", "x", vec![]),
        (0, "%RETRY%g", "x", vec![]),
        (3, "A", "z", vec![]),
        // This reader has sent no heartbeat.
        (9, "B", "w", vec!["x", "x"]),
    ] {
        let found = roster.rival_filters(conn(reader), topic, &filter("A", tags));
        assert_eq!(Vec::from_iter(found.iter().map(|rival| rival.expression.as_str())), rivals, "{reader} on {topic}");
    }
}

#[test]
fn a_strict_group_refuses_a_member_that_differs_with_both_subscriptions() {
    for (second, refused) in [
        ("A:y||x", None),
        ("A:x||y, %RETRY%g:*", None),
        ("", None),
        ("A:x", Some("A (x)")),
        ("A:x||y, B:*", Some("A (x || y), B (*)")),
        ("broadcast A:x||y", Some("A (x || y) by broadcast")),
    ] {
        let roster = strict(&["A:x||y", second]);
        let remark = refused.map(|asked| {
            format!(
                "the consumer group[g] subscribes to A (x || y), not to {asked}; its members must agree \
                 (subscription.strict)"
            )
        });
        assert_eq!(roster.member_refusal("g", conn(1)), remark, "{second}");
        assert_eq!(roster.member_refusal("g", conn(0)), None);
        assert!(roster.rival_filters(conn(0), "A", &filter("A", "x||y")).is_empty(), "a refused filter has no effect");
    }
}

#[test]
fn a_strict_group_checks_the_filter_of_a_request_even_without_members() {
    let roster = Roster::of(None, strict(&["A:x||y"]).required).unwrap();
    for (topic, tags, is_refused) in [
        ("A", "x||y", false),
        ("A", " y || x ", false),
        ("A", "x", true),
        ("A", "*", true),
        ("B", "x||y", true),
        ("%RETRY%g", "*", false),
    ] {
        assert_eq!(roster.filter_refusal("g", topic, &filter(topic, tags)).is_some(), is_refused, "{topic}: {tags}");
    }
}

#[test]
fn a_roster_copies_nothing_for_each_member() {
    let clients = with_members(&["A:x"; 100]);
    let group = clients.group("g").unwrap();
    let references = || group.subscribers().map(|member| Arc::strong_count(&member.subscriptions)).sum::<usize>();
    let before = references();
    let roster = Roster::of(Some(group), Some(group.member(conn(0)).unwrap().subscriptions.terms.clone())).unwrap();
    assert_eq!((roster.members.len(), references()), (100, before));
}

#[test]
fn a_member_that_has_left_is_only_in_earlier_rosters() {
    let mut clients = with_members(&["broadcast A:x", "broadcast A:y", ""]);
    let earlier = Roster::of(clients.group("g"), None).unwrap();
    clients.close(conn(0));
    let later = Roster::of(clients.group("g"), None).unwrap();
    assert_eq!(Vec::from_iter(earlier.members.keys().copied()), [conn(0), conn(1)]);
    assert_eq!(Vec::from_iter(later.members.keys().copied()), [conn(1)]);
}
