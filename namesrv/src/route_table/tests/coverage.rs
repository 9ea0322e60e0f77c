use super::*;

const EVERYTHING: Coverage = Coverage::Range { after: None, through: None };

fn whole(table: &mut RouteTable, reg: &Registration<'_>) {
    table.register_covering(reg, None, Some(&EVERYTHING), 0);
}

fn change(table: &mut RouteTable, reg: &Registration<'_>, deleted: &[&str]) {
    let names = Coverage::Names(deleted.iter().map(|name| (*name).to_owned()).collect());
    table.register_covering(reg, Some(Part::Changed), Some(&names), 0);
}

fn with_topics(topics: &[&str]) -> RouteTable {
    let mut table = table(Rules::default());
    whole(&mut table, &from(0, "m:1", A, &body(1, topics)));
    table
}

fn routed(table: &RouteTable) -> Vec<String> {
    table.all_topics().topic_list
}

/// A table with the one static topic `S`.
fn mapped(group: &str, counter: i64) -> RegisterBrokerBody {
    let mut body = body(counter, &["S"]);
    let info = TopicQueueMappingInfo { bname: group.to_owned(), topic: "S".to_owned(), ..Default::default() };
    body.topic_config_serialize_wrapper.topic_queue_mapping_info_map = Some([("S".to_owned(), info)].into());
    body
}

fn mapped_groups(table: &RouteTable) -> Vec<String> {
    table.route("S").unwrap().topic_queue_mapping_by_broker.unwrap_or_default().into_keys().collect()
}

#[test]
fn a_whole_table_of_one_topic_removes_the_other_routes_of_its_group_only() {
    let mut table = with_topics(&["T1", "T2", "T3"]);
    table.register(&Registration { name: "other", ..from(0, "o:1", B, &body(1, &["T3", "T4"])) }, 0);
    whole(&mut table, &from(0, "m:1", A, &body(2, &["T1"])));
    assert_eq!(routed(&table), ["T1", "T3", "T4"]);
    assert_eq!(table.route("T3").unwrap().queue_datas.len(), 1);
}

#[test]
fn each_part_removes_routes_only_in_its_range() {
    let mut table = with_topics(&["a", "b", "c", "d", "e", "f"]);
    let mut after_part = |part, ends: [Option<&str>; 2], topic| {
        let [after, through] = ends.map(|end| end.map(str::to_owned));
        let range = Coverage::of(&Coverage::Range { after, through }.encode());
        table.register_covering(&from(0, "m:1", A, &body(2, &[topic])), Some(part), Some(&range), 0);
        routed(&table).concat()
    };
    assert_eq!(after_part(Part::Middle, [Some("e"), Some("a")], "c"), "abcdef", "an inverted range is empty");
    assert_eq!(after_part(Part::Middle, [Some("b"), Some("d")], "c"), "abcef");
    assert_eq!(after_part(Part::Last, [Some("d"), None], "e"), "abce");
    assert_eq!(after_part(Part::First, [None, Some("b")], "b"), "bce");
}

#[test]
fn an_unknown_form_of_coverage_removes_nothing() {
    let mut table = with_topics(&["T1", "T2"]);
    table.register_covering(&from(0, "m:1", A, &body(2, &[])), None, Some(&Coverage::of(r#"{"hash":7}"#)), 0);
    assert_eq!(routed(&table), ["T1", "T2"]);
}

#[test]
fn a_deleted_name_is_in_no_table() {
    let mut table = with_topics(&["T"]);
    let mut created = mapped("b", 2);
    let topic = created.topic_config_serialize_wrapper.topic_config_table.get_mut("S").unwrap();
    topic.attributes.insert("route.aliases".to_owned(), "true".to_owned());
    assert!(topic.has_aliases());
    change(&mut table, &from(0, "m:1", A, &created), &[]);
    assert!(format!("{table:?}").contains("\"S\""));
    change(&mut table, &from(0, "m:1", A, &body(3, &[])), &["S"]);
    assert!(!format!("{table:?}").contains("\"S\""), "{table:?}");
    assert_eq!(routed(&table), ["T"]);
}

#[test]
fn a_mapping_goes_when_its_group_no_longer_registers_it() {
    let mut table = table(Rules::default());
    whole(&mut table, &Registration { name: "other", ..from(0, "o:1", B, &mapped("other", 1)) });
    for remaining in [&[][..], &["S"]] {
        whole(&mut table, &from(0, "m:1", A, &mapped("b", 1)));
        assert_eq!(mapped_groups(&table), ["b", "other"]);
        whole(&mut table, &from(0, "m:1", A, &body(2, remaining)));
        assert_eq!(mapped_groups(&table), ["other"]);
    }
}

#[test]
fn a_deletion_on_a_slave_counts_only_without_a_master() {
    let mut table = with_topics(&["T1", "T2"]);
    change(&mut table, &acting(1, "s:1", B, &body(2, &[])), &["T1"]);
    table.connection_closed(A);
    change(&mut table, &acting(1, "s:1", B, &body(3, &[])), &["T2"]);
    assert_eq!(routed(&table), ["T1"]);
}

#[test]
fn a_deposed_master_changes_no_route() {
    let mut table = with_topics(&["old"]);
    let mut elected = body(1, &["new"]);
    elected.topic_config_serialize_wrapper.data_version.state_version = 1;
    whole(&mut table, &from(0, "s:1", B, &elected));
    whole(&mut table, &from(0, "m:1", A, &body(9, &["old"])));
    assert_eq!(routed(&table), ["new"]);
}

#[test]
fn a_late_registration_on_an_abandoned_connection_changes_no_route() {
    let mut table = with_topics(&["old"]);
    whole(&mut table, &from(0, "m:1", B, &body(3, &["new"])));
    whole(&mut table, &from(0, "m:1", A, &body(2, &["old"])));
    table.connection_closed(A);
    assert_eq!(routed(&table), ["new"]);
    whole(&mut table, &from(0, "m:1", C, &body(1, &["restored"])));
    assert_eq!(routed(&table), ["restored"], "a restarted broker may have an earlier version");
}

#[test]
fn any_other_change_of_a_groups_routes_calls_for_its_whole_table() {
    let changes: [fn(&mut RouteTable); 4] = [
        |table| table.delete_topic("T", None),
        |table| table.register_topic("stray", &table.route("T").unwrap()),
        |table| drop(table.expire(BROKER_EXPIRY_MS + 1)),
        |table| whole(table, &from(0, "twin:1", B, &body(1, &["stray"]))),
    ];
    for other_change in changes {
        let mut table = with_topics(&["T"]);
        other_change(&mut table);
        change(&mut table, &from(0, "m:1", A, &body(2, &["U", "V"])), &[]);
        assert!(table.wants_whole_table("c", "m:1") && table.query_data_version("c", "m:1", version(2), 0).changed);
        whole(&mut table, &from(0, "m:1", A, &body(2, &["T", "U", "V"])));
        assert_eq!(routed(&table), ["T", "U", "V"]);
        assert!(!table.wants_whole_table("c", "m:1"));
    }
}

#[test]
fn a_static_topic_that_was_deleted_here_alone_returns_with_its_mapping() {
    let mut table = table(Rules::default());
    table.register(&from(0, "m:1", A, &mapped("b", 1)), 0);
    table.delete_topic("S", Some("c"));
    table.register(&from(0, "m:1", A, &mapped("b", 1)), 0);
    assert_eq!(mapped_groups(&table), ["b"]);
}
