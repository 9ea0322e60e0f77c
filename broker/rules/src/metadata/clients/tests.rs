use super::*;
use crate::metadata::subscriptions::filter_of;
use uringmq_base::memory::Pool;
use uringmq_proto::body::heartbeat::{EXPRESSION_SQL92, SubscriptionData};
use uringmq_proto::message;

pub(in crate::metadata) fn conn(serial: u64) -> ConnId {
    ConnId { shard: (serial % 2) as u16, serial }
}

fn beat(client_id: &str, serial: u64) -> Beat<'_> {
    Beat {
        client_id,
        conn: conn(serial),
        peer: "10.0.0.5:4321".parse().unwrap(),
        language: 0,
        version: 513,
        fingerprint: 0,
        without_sub: false,
    }
}

pub(in crate::metadata) fn sub(topic: &str, text: &str, version: i64) -> SubscriptionData {
    let tags: Vec<String> = text.split("||").map(str::trim).filter(|t| *t != "*").map(str::to_owned).collect();
    SubscriptionData {
        topic: topic.into(),
        sub_string: text.into(),
        sub_version: version,
        code_set: tags.iter().map(|t| message::java_hash(t, 0)).collect(),
        tags_set: tags,
        ..SubscriptionData::default()
    }
}

fn consumer(group: &str, subs: &[SubscriptionData]) -> ConsumerData {
    ConsumerData { group_name: group.into(), subscription_data_set: subs.to_vec(), ..ConsumerData::default() }
}

fn register(clients: &mut Clients, beat: &Beat<'_>, data: &ConsumerData, now_ms: i64) -> HeartbeatOutcome {
    clients.register_consumer(beat, data, now_ms, &Account::new(Pool::new(usize::MAX))).unwrap()
}

#[test]
fn members_are_notified_when_one_joins_or_leaves() {
    let mut clients = Clients::default();
    let data = consumer("g", &[sub("t", "*", 1)]);
    assert!(register(&mut clients, &beat("b", 1), &data, 0).notify);
    assert!(register(&mut clients, &beat("a", 2), &data, 0).notify, "a new member");
    assert_eq!(register(&mut clients, &beat("b", 1), &data, 1), HeartbeatOutcome::default(), "the same again");
    assert_eq!(clients.group("g").unwrap().client_ids(), ["a", "b"]);
    let left = clients.close(conn(1));
    assert_eq!(left, [Left { group: "g".into(), model: MessageModel::Clustering, gone: false }]);
    assert_eq!(clients.close(conn(1)), [], "once");
    assert!(clients.close(conn(2))[0].gone);
    assert!(clients.group("g").is_none() && clients.by_conn.is_empty());
}

#[test]
fn a_client_on_two_connections_is_listed_once() {
    let mut clients = Clients::default();
    let data = consumer("g", &[]);
    register(&mut clients, &beat("a", 1), &data, 0);
    register(&mut clients, &beat("a", 2), &data, 0);
    let group = clients.group("g").unwrap();
    assert_eq!(group.client_ids(), ["a"]);
    assert!(!clients.close(conn(1))[0].gone);
}

#[test]
fn subscriptions_are_replaced_by_newer_ones_and_unnamed_topics_go() {
    let mut clients = Clients::default();
    let text = |clients: &Clients, topic: &str| {
        clients.group("g").unwrap().subscriptions.get(topic).map(|s| (s.sub_string.clone(), s.sub_version))
    };
    register(&mut clients, &beat("a", 1), &consumer("g", &[sub("t", "A", 5), sub("u", "*", 5)]), 0);
    let outcome = register(&mut clients, &beat("a", 1), &consumer("g", &[sub("t", "B", 4), sub("u", "*", 5)]), 1);
    assert!(!outcome.notify, "older than what is stored");
    assert_eq!(text(&clients, "t"), Some(("A".into(), 5)));
    let outcome = register(&mut clients, &beat("a", 1), &consumer("g", &[sub("t", "B", 6)]), 2);
    assert!(outcome.notify && outcome.visible);
    assert_eq!((text(&clients, "t"), text(&clients, "u")), (Some(("B".into(), 6)), None));
    let outcome = register(&mut clients, &beat("a", 1), &consumer("g", &[sub("t", "B", 7)]), 3);
    assert!(!outcome.notify && outcome.visible, "the shards check the version");
}

/// A pull with a newer version than the group's is refused.
#[test]
fn the_newest_version_of_the_others_returns_when_a_member_with_another_filter_leaves() {
    let mut clients = Clients::default();
    for (serial, id, text, version) in [(2, "a", "*", 1), (4, "b", "*", 2), (6, "c", "A", 3)] {
        register(&mut clients, &beat(id, serial), &consumer("g", &[sub("t", text, version)]), 0);
    }
    clients.close(conn(6));
    assert_eq!(clients.group("g").unwrap().online().subscriptions["t"].version, 2);
}

#[test]
fn a_heartbeat_without_subscriptions_erases_none() {
    let mut clients = Clients::default();
    let full = Beat { fingerprint: 77, ..beat("a", 1) };
    let light = Beat { without_sub: true, ..full };
    let data = consumer("g", &[sub("t", "*", 1)]);
    let outcome = register(&mut clients, &light, &consumer("g", &[]), 0);
    assert!(outcome.send_all, "the broker was restarted and knows no subscription");
    assert!(!register(&mut clients, &full, &data, 1).send_all);
    let outcome = register(&mut clients, &light, &consumer("g", &[]), 2);
    assert_eq!(outcome, HeartbeatOutcome::default());
    assert_eq!(clients.group("g").unwrap().subscriptions.len(), 1);
    let other = Beat { fingerprint: 78, ..light };
    assert!(register(&mut clients, &other, &consumer("g", &[]), 3).send_all, "another set than the one stored");
    assert_eq!(clients.expire(120_000, 120_002).0, []);
    assert_eq!(clients.expire(120_000, 120_004).0.len(), 1, "it counted as a sign of life");
}

/// Unregistering twice, or without having registered, has no effect.
#[test]
fn leaving_twice_is_harmless() {
    let mut clients = Clients::default();
    register(&mut clients, &beat("a", 1), &consumer("g", &[]), 0);
    clients.register_producer(&beat("a", 1), "p", 0);
    assert!(clients.leave_consumer(conn(1), "g").is_some_and(|left| left.gone));
    assert_eq!(clients.leave_consumer(conn(1), "g"), None);
    assert_eq!(clients.leave_consumer(conn(9), "nobody"), None);
    clients.leave_producer(conn(1), "p");
    clients.leave_producer(conn(1), "p");
    clients.leave_producer(conn(9), "");
    assert!(clients.producers("p").is_none() && clients.by_conn.is_empty());
}

#[test]
fn a_client_without_heartbeats_is_removed_from_all_its_groups() {
    let mut clients = Clients::default();
    register(&mut clients, &beat("a", 1), &consumer("g", &[]), 0);
    clients.register_producer(&beat("a", 1), "p", 0);
    register(&mut clients, &beat("b", 2), &consumer("g", &[]), 50_000);
    assert_eq!(clients.expire(120_000, 120_000), (vec![], vec![]));
    let (left, conns) = clients.expire(120_000, 120_001);
    assert_eq!(left, [Left { group: "g".into(), model: MessageModel::Clustering, gone: false }]);
    assert_eq!(conns, [conn(1)]);
    assert!(clients.producers("p").is_none());
    assert_eq!(clients.group("g").unwrap().client_ids(), ["b"]);
}

#[test]
fn filters_go_by_hash_and_retry_topics_are_not_filtered() {
    let plain = filter_of(&sub("t", "Aa || C", 3));
    assert!(!plain.all && plain.matches(i64::from(message::java_hash("BB", 0))), "the same hash as Aa");
    assert!(!plain.matches(0));
    // A tag filter must not drop the group's retried messages.
    assert!(filter_of(&sub("%RETRY%g", "Aa", 3)).matches(0));
    assert!(filter_of(&sub("t", "*", 3)).all && filter_of(&SubscriptionData::default()).all);
    let sql = SubscriptionData { expression_type: "SQL92".into(), sub_string: "a > 5".into(), ..sub("t", "*", 3) };
    assert_eq!((filter_of(&sql).all, filter_of(&sql).expression_type.as_str()), (true, "SQL92"));
    assert!(filter_of(&sql).sql.is_some_and(|sql| sql.version == 3) && plain.sql.is_none());
    let no_codes = SubscriptionData { code_set: vec![], ..sub("t", "Aa", 3) };
    assert_eq!(filter_of(&no_codes).codes, [message::java_hash("Aa", 0)]);
}

#[test]
fn an_expression_that_does_not_compile_leaves_the_one_before() {
    let data = |text: &str, version| SubscriptionData {
        expression_type: EXPRESSION_SQL92.into(),
        sub_string: text.into(),
        ..sub("t", "*", version)
    };
    let mut clients = Clients::default();
    let mut compiled = |text: &str, version| {
        register(&mut clients, &beat("a", 1), &consumer("g", &[data(text, version)]), 0);
        let filter = clients.group("g").unwrap().online().subscriptions["t"].clone();
        (filter.version, filter.sql.as_ref().map(|sql| sql.version))
    };
    assert_eq!(compiled("a >", 1), (1, None));
    assert_eq!(compiled("a > 1", 2), (2, Some(2)));
    assert_eq!(compiled("a >", 3), (3, Some(2)));
    assert_eq!(compiled("a > 2", 4), (4, Some(4)));
    let outcome = register(&mut clients, &beat("a", 1), &consumer("g", &[sub("t", "*", 5)]), 0);
    assert!(outcome.visible && clients.group("g").unwrap().online().subscriptions["t"].sql.is_none());
    register(&mut clients, &beat("a", 1), &consumer("g", &[]), 0);
    assert!(clients.group("g").unwrap().online().subscriptions.is_empty());
}

#[test]
fn members_that_share_a_filter_keep_their_own_versions() {
    let mut clients = Clients::default();
    for version in [5, 3, 8] {
        let sql = SubscriptionData { expression_type: EXPRESSION_SQL92.into(), ..sub("t", "a > 1", version) };
        register(&mut clients, &beat("a", version as u64), &consumer("g", &[sql]), 0);
    }
    let group = clients.group("g").unwrap();
    let of_group = group.online().subscriptions["t"].sql.clone().unwrap();
    assert_eq!((of_group.version, group.subscriptions["t"].sub_version), (8, 8));
    for version in [5, 3, 8] {
        let filter = group.member(conn(version as u64)).unwrap().subscriptions.get("t").unwrap().filter();
        let sql = filter.sql.as_ref().unwrap();
        assert_eq!((filter.version, sql.version), (version, version));
        assert!(Arc::ptr_eq(&sql.expression, &of_group.expression));
    }
}

#[test]
fn without_memory_only_new_members_and_new_filters_are_refused() {
    let mut clients = Clients::default();
    let memory = Account::new(Pool::new(10_000));
    let mut is_accepted = |serial, group: &str, subs: &[SubscriptionData], now_ms| {
        clients.register_consumer(&beat("a", serial), &consumer(group, subs), now_ms, &memory).is_ok()
    };
    assert!(is_accepted(1, "g", &[sub("t", "A", 1), sub("u", "A", 1)], 0));
    let others = memory.pool().charge(10_000);
    assert!(!is_accepted(2, "g", &[], 0) && !is_accepted(2, "h", &[], 0));
    assert!(is_accepted(1, "g", &[sub("t", "A", 2)], 0));
    assert!(!is_accepted(1, "g", &[sub("t", "B", 3)], 50));
    assert_eq!(clients.expire(10, 55).0, [], "the refused heartbeat was a sign of life");
    assert_eq!(clients.group("g").unwrap().subscriptions["t"], sub("t", "A", 2));
    clients.close(conn(1));
    drop(others);
    assert_eq!((memory.used(), clients.consumers.len(), clients.by_conn.len()), (0, 0, 0));
}

#[test]
fn producers_are_listed_by_group() {
    let mut clients = Clients::default();
    clients.register_producer(&Beat { language: 9, ..beat("a", 1) }, "p", 42);
    clients.register_producer(&beat("b", 2), "p", 43);
    let infos = clients.producer_infos();
    let mut beats: Vec<i64> = infos["p"].iter().map(|info| info.last_update_timestamp).collect();
    beats.sort_unstable();
    assert_eq!(beats, [42, 43]);
    let names: Vec<&str> = infos["p"].iter().map(|info| info.language.as_str()).collect();
    assert!(names.contains(&"GO") && names.contains(&"JAVA"));
    assert_eq!(infos["p"][0].remote_ip, "/10.0.0.5:4321");
    assert_eq!(clients.producer_conns("b"), [conn(2)]);
    assert!(clients.producer_conns("c").is_empty());
}

/// The heartbeat of a member of the group `g`. `text` lists its filters, as in `A:x||y, B:*`. It may begin with
/// `broadcast` or with `grpc`, whose subscriptions have no version.
fn member(text: &str) -> ConsumerData {
    let version = if text.starts_with("grpc") { 0 } else { 1 };
    let message_model =
        if text.starts_with("broadcast") { MessageModel::Broadcasting } else { MessageModel::Clustering };
    let filters = text.trim_start_matches("grpc").trim_start_matches("broadcast").split(',');
    let filters = filters.filter_map(|filter| filter.trim().split_once(':'));
    let subs = Vec::from_iter(filters.map(|(topic, tags)| sub(topic, tags, version)));
    ConsumerData { message_model, ..consumer("g", &subs) }
}

/// Clients with these members of the group `g`, on the connections from 0 on. See [`member`] for their texts.
pub(in crate::metadata) fn with_members(members: &[&str]) -> Clients {
    let mut clients = Clients::default();
    for (serial, text) in (0..).zip(members) {
        register(&mut clients, &beat(&format!("client{serial}"), serial), &member(text), 0);
    }
    clients
}

#[test]
fn members_disagree_if_they_differ_in_topics_filters_or_model() {
    for (members, disagrees) in [
        (["A:x", "A:x"], false),
        (["A:x", "A:y"], true),
        (["A:x", "A:*"], true),
        (["A:x", "B:x"], true),
        (["A:x", "A:x, B:x"], true),
        (["A:x", "broadcast A:x"], true),
        (["A:x||y", "A:y || x"], false),
        (["A:x, B:y", "B:y, A:x"], false),
        (["A:x", "A:x, %RETRY%g:*"], false),
        (["A:x", ""], false),
        (["broadcast A:x", "broadcast B:y"], false),
        (["grpc A:x", "grpc A:x, B:y"], false),
        (["grpc A:x", "grpc A:y, B:y"], true),
        (["grpc A:x", "A:x, B:y"], true),
    ] {
        assert_eq!(with_members(&members).group("g").unwrap().disagrees(), disagrees, "{members:?}");
    }
}

#[test]
fn long_subscriptions_that_differ_only_at_their_end_disagree() {
    let tags = Vec::from_iter((0..100).map(|number| format!("tag{number}"))).join("||");
    for (last, disagrees) in [("x", false), ("y", true)] {
        let clients = with_members(&[&format!("A:{tags}, B:x"), &format!("A:{tags}, B:{last}")]);
        assert_eq!(clients.group("g").unwrap().disagrees(), disagrees);
    }
}

#[test]
fn a_group_broadcasts_only_if_all_its_members_do() {
    let mut clients = with_members(&["broadcast A:x", "A:x", "broadcast A:x"]);
    assert!(!clients.group("g").unwrap().online().broadcasting);
    clients.leave_consumer(conn(1), "g");
    assert!(clients.group("g").unwrap().online().broadcasting);
}

#[test]
fn a_heartbeat_tells_the_members_only_of_other_terms() {
    for (data, notify, visible) in [
        (member("A:x"), false, false),
        (consumer("g", &[sub("A", "x", 2)]), false, true),
        (consumer("g", &[sub("A", "y", 0)]), false, false),
        (member("A:x, %RETRY%g:*"), false, true),
        (member("A:y"), true, true),
        (member("A:x, B:x"), true, true),
        (member("broadcast A:x"), true, true),
    ] {
        let outcome = register(&mut with_members(&["A:x"]), &beat("client0", 0), &data, 1);
        assert_eq!(outcome, HeartbeatOutcome { notify, visible, send_all: false }, "{data:?}");
    }
}

#[test]
fn one_client_id_is_reported_when_two_connections_take_turns() {
    for (text, turns, is_shared) in [
        ("A:x", [0, 0, 0, 0], false),
        ("A:x", [0, 0, 1, 1], false),
        ("A:x", [0, 1, 0, 1], true),
        ("broadcast A:x", [0, 1, 0, 1], false),
        ("grpc A:x", [0, 1, 0, 1], false),
    ] {
        let mut clients = Clients::default();
        let mut reports = 0;
        for serial in turns {
            register(&mut clients, &beat("same", serial), &member(text), 0);
            reports += usize::from(clients.group_mut("g").unwrap().record_direct_beat(conn(serial)));
        }
        assert_eq!(reports, usize::from(is_shared), "{text} on {turns:?}");
        assert_eq!(clients.group("g").unwrap().namesakes().count(), reports);
        clients.close(conn(1));
        assert_eq!(clients.group("g").unwrap().namesakes().count(), 0, "one connection is left");
    }
}

#[test]
fn members_that_are_alike_count_once_in_what_a_join_reads() {
    let mut clients = with_members(&["grpc A:x"; 1000]);
    let kinds = |clients: &Clients| {
        Vec::from_iter(clients.group("g").unwrap().one_of_each_kind().map(|member| member.client.conn.serial))
    };
    assert_eq!(kinds(&clients), [0]);
    for (serial, text) in [(2, "A:x"), (4, "grpc A:y"), (6, "broadcast A:x"), (8, "A:x, %RETRY%g:*"), (10, "A:x")] {
        register(&mut clients, &beat(&format!("client{serial}"), serial), &member(text), 0);
    }
    assert_eq!(kinds(&clients), [0, 2, 4, 6, 8]);
    for serial in [0, 2, 4, 6, 8] {
        clients.close(conn(serial));
    }
    assert_eq!(kinds(&clients), [10, 12]);
}
