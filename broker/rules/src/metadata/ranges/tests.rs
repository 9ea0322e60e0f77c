use super::*;
use uringmq_config::settings::listed::Settings;

const PASSES: Result<(), i32> = Ok(());
const INVALID: Result<(), i32> = Err(code::INVALID_PARAMETER);
const TOO_MANY: Result<(), i32> = Err(code::SYSTEM_ERROR);

fn code_of(checked: Result<(), Refusal>) -> Result<(), i32> {
    checked.map_err(|refusal| refusal.code)
}

/// A table with the topics `A` and `B`, of four queues each.
fn two_topics() -> Topics {
    let (mut topics, _) = Topics::load(&[], None, [], 0);
    for name in ["A", "B"] {
        topics.store(TopicConfig::new(name, 4), 0);
    }
    topics
}

#[test]
fn a_topic_has_at_most_65536_queues() {
    for (read_queue_nums, write_queue_nums, perm, expected) in [
        (0, 0, 0, PASSES),
        (65_536, 65_536, 7, PASSES),
        (65_537, 1, 6, INVALID),
        (1, 65_537, 6, INVALID),
        (-1, 1, 6, INVALID),
        (1, -1, 6, INVALID),
        (1, 1, -1, INVALID),
        (1, 1, 16, INVALID),
    ] {
        let topic = TopicConfig { read_queue_nums, write_queue_nums, perm, ..TopicConfig::new("T", 1) };
        assert_eq!(code_of(check_topic(&topic)), expected, "{topic:?}");
    }
}

#[test]
fn retry_and_dead_letter_topics_and_light_queues_may_exceed_the_topic_length() {
    for (name, has_light_queues, expected) in [
        ("12345678", false, PASSES),
        ("123456789", false, INVALID),
        ("123456789", true, INVALID),
        ("%RETRY%123456789", false, PASSES),
        ("%DLQ%123456789", false, PASSES),
        ("%LMQ%123456789", true, PASSES),
        ("%LMQ%123456789", false, INVALID),
    ] {
        let mut config = BrokerConfig::default();
        config.put("maxTopicLength", "8").unwrap();
        config.put("enableMultiDispatch", "true").unwrap();
        config.put("enableLmq", &has_light_queues.to_string()).unwrap();
        assert_eq!(code_of(check_new_topic(&config, name)), expected, "{name}");
    }
}

#[test]
fn another_name_has_at_most_1024_bytes() {
    for (name, expected) in [("a".repeat(1024), PASSES), ("a".repeat(1025), INVALID), ("é".repeat(513), INVALID)] {
        assert_eq!(code_of(check_length("clientID", &name)), expected, "{} bytes", name.len());
    }
}

#[test]
fn a_full_table_of_groups_or_locks_refuses_only_new_entries() {
    let config = BrokerConfig::default();
    for (count, new, expected) in [(199_999, 1, PASSES), (199_999, 2, TOO_MANY), (250_000, 0, PASSES)] {
        assert_eq!(code_of(check_group_count(&config, count, new)), expected, "{count} and {new}");
    }
    for (total, new, expected) in [(1_000_000, 1, PASSES), (1_000_001, 1, TOO_MANY), (1_000_001, 0, PASSES)] {
        assert_eq!(code_of(check_lock_count((total, new))), expected, "{new} of {total}");
    }
    assert!(check_group_count(&config, 200_000, 1).unwrap_err().remark.contains("maxGroups"));
}

#[test]
fn topics_and_queues_are_refused_by_the_limit_that_they_would_exceed() {
    for (topics_max, queues_max, wanted, limit) in [
        (3, 12, vec![("C", 4)], None),
        (3, 12, vec![("C", 5)], Some("maxQueues")),
        (3, 12, vec![("C", 1), ("D", 1)], Some("maxTopics")),
        (2, 12, vec![("A", 8)], None),
        (2, 12, vec![("A", 7), ("B", 6)], Some("maxQueues")),
        // The entries of a table that is already larger can be changed.
        (1, 1, vec![("A", 4)], None),
        (1, 1, vec![("A", 2)], None),
        (1, 1, vec![("A", 5)], Some("maxQueues")),
    ] {
        let mut config = BrokerConfig::default();
        config.put("maxTopics", &topics_max.to_string()).unwrap();
        config.put("maxQueues", &queues_max.to_string()).unwrap();
        let refusal = check_topic_count(&config, &two_topics(), wanted.iter().copied()).err();
        assert_eq!(refusal.is_some(), limit.is_some(), "{wanted:?}: {refusal:?}");
        if let Some((refusal, limit)) = refusal.zip(limit) {
            assert_eq!(refusal.code, code::SYSTEM_ERROR);
            assert!(refusal.remark.contains(limit), "{refusal}");
        }
    }
}

#[test]
fn a_number_of_a_group_is_refused_by_its_field() {
    for (fields, refused) in [
        ("", None),
        (r#""retryQueueNums":65536,"retryMaxTimes":-1,"consumeTimeoutMinute":0"#, None),
        (r#""retryQueueNums":65537"#, Some("retryQueueNums")),
        (r#""retryQueueNums":-1"#, Some("retryQueueNums")),
        (r#""retryMaxTimes":-2"#, Some("retryMaxTimes")),
        (r#""consumeTimeoutMinute":-1"#, Some("consumeTimeoutMinute")),
        (r#""brokerId":-1"#, Some("brokerId")),
        (r#""whichBrokerWhenConsumeSlowly":-1"#, Some("whichBrokerWhenConsumeSlowly")),
        (r#""groupRetryPolicy":{"customizedRetryPolicy":{"next":[0,1000]}}"#, None),
        (r#""groupRetryPolicy":{"customizedRetryPolicy":{"next":[1000,-1]}}"#, Some("groupRetryPolicy: next")),
        (r#""groupRetryPolicy":{"exponentialRetryPolicy":{"initial":-1}}"#, Some("groupRetryPolicy: initial")),
        (r#""groupRetryPolicy":{"exponentialRetryPolicy":{"max":-1}}"#, Some("groupRetryPolicy: max")),
        (r#""groupRetryPolicy":{"exponentialRetryPolicy":{"multiplier":-1}}"#, Some("groupRetryPolicy: multiplier")),
    ] {
        let group: SubscriptionGroupConfig = serde_json::from_str(&format!("{{{fields}}}")).unwrap();
        let remark = check_group(&group).err().map(|refusal| refusal.remark);
        let field = remark.as_deref().and_then(|remark| remark.split(" is illegal").next());
        assert_eq!(field, refused, "{fields}");
    }
}

#[test]
fn a_row_beyond_its_size_limit_may_change_but_not_grow() {
    // The sizes are in sixteenths of the limit.
    for (wanted, stored, expected) in [
        (15, None, PASSES),
        (17, None, INVALID),
        (17, Some(15), INVALID),
        (18, Some(18), PASSES),
        (17, Some(18), PASSES),
        (19, Some(18), INVALID),
    ] {
        let attributes = |size: usize| [("key".to_owned(), "x".repeat(size << 12))].into();
        let topic = |size| TopicConfig { attributes: attributes(size), ..TopicConfig::new("T", 1) };
        let group = |size| SubscriptionGroupConfig { attributes: attributes(size), ..Default::default() };
        let mapping = |size: usize| TopicQueueMappingDetail { scope: "x".repeat(size << 16), ..Default::default() };
        let checked = [
            check_topic_size(&topic(wanted), stored.map(topic).as_ref()),
            check_group_size(&group(wanted), stored.map(group).as_ref()),
            check_mapping_size(&mapping(wanted), stored.map(mapping).as_ref()),
        ];
        assert_eq!(checked.map(code_of), [expected; 3], "{wanted} after {stored:?}");
    }
}

#[test]
fn a_group_is_forbidden_at_most_10000_topics() {
    assert_eq!([9_999, 10_000].map(|count| code_of(check_forbidden_count(count))), [PASSES, TOO_MANY]);
}
