use super::*;

fn map(pairs: &[(&str, &str)]) -> Attributes {
    pairs.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect()
}

#[test]
fn the_text_form() {
    assert_eq!(parse_changes("").unwrap(), map(&[]));
    assert_eq!(parse_changes("  ").unwrap(), map(&[]));
    assert_eq!(parse_changes("+a=b,-c").unwrap(), map(&[("+a", "b"), ("-c", "")]));
    assert_eq!(parse_changes("+a=b=c").unwrap(), map(&[("+a", "b=c")]));
    assert_eq!(parse_changes("+a=b,,").unwrap(), map(&[("+a", "b")]));
    assert_eq!(parse_changes(",").unwrap(), map(&[]));
    for bad in ["a=b", "-a=b", "+=b", "-"] {
        assert!(
            parse_changes(bad).unwrap_err().to_string().starts_with("add/alter attribute format is wrong: "),
            "{bad}"
        );
    }
    for bad in ["a", "+a", "+a=b,,-c"] {
        assert!(parse_changes(bad).unwrap_err().to_string().starts_with("delete attribute format is wrong: "), "{bad}");
    }
    assert!(parse_changes("+a=b,-a").unwrap_err().to_string().starts_with("key duplication: "));
}

#[test]
fn a_new_topic_takes_only_known_keys_with_known_values() {
    let given = map(&[("+queue.type", "BatchCQ"), ("+message.type", "FIFO"), ("+reserve.time", "-1")]);
    let made = map(&[("queue.type", "BatchCQ"), ("message.type", "FIFO"), ("reserve.time", "-1")]);
    assert_eq!(apply_to_topic(None, &given).unwrap(), made);
    for (key, value, begins) in [
        ("+nobody.knows", "1", "unsupported key: "),
        ("-message.type", "", "only add attribute is supported while creating topic. key: "),
        ("+message.type", "fifo", "value is not in set: "),
        ("+reserve.time", "-2", "value is not in range(-1, "),
        ("+reserve.time", "x", "reserve.time is 'x'; expected a number of hours"),
        ("message.type", "FIFO", "wrong format key: "),
    ] {
        assert!(
            apply_to_topic(None, &map(&[(key, value)])).unwrap_err().to_string().starts_with(begins),
            "{key}={value}"
        );
    }
}

#[test]
fn an_old_topic_keeps_what_cannot_change() {
    let old = map(&[("queue.type", "SimpleCQ"), ("message.type", "FIFO")]);
    let after = apply_to_topic(Some(&old), &map(&[("+message.type", "DELAY")])).unwrap();
    assert_eq!(after["message.type"], "DELAY");
    let after = apply_to_topic(Some(&old), &map(&[("-message.type", "")])).unwrap();
    assert!(!after.contains_key("message.type"));
    assert_eq!(apply_to_topic(Some(&old), &map(&[("+queue.type", "SimpleCQ")])).unwrap(), old, "the same value");
    for (key, value, begins) in [
        ("+queue.type", "BatchCQ", "attempt to update an unchangeable attribute. key: "),
        ("-queue.type", "", "attempt to update an unchangeable attribute. key: "),
        ("-reserve.time", "", "attempt to delete a nonexistent key: "),
    ] {
        assert!(
            apply_to_topic(Some(&old), &map(&[(key, value)])).unwrap_err().to_string().starts_with(begins),
            "{key}={value}"
        );
    }
}

#[test]
fn a_group_has_attributes_of_its_own() {
    let given =
        map(&[("+priority.factor", "50"), ("+lite.sub.reset.offset.exclusive", "TRUE"), ("+lite.sub.wildcard", "")]);
    let made = apply_to_group(None, &given).unwrap();
    assert_eq!((priority_factor(&made), priority_factor(&map(&[]))), (50, 100));
    for (key, value, begins) in [
        ("+priority.factor", "101", "value is not in range(0, 100)"),
        ("+lite.sub.client.max.event.cnt", "9", "value is not in range(10, "),
        ("+lite.sub.reset.offset.exclusive", "yes", "boolean attribute format is wrong"),
        ("+lite.sub.model", "exclusive", "value is not in set: "),
        ("+message.type", "FIFO", "unsupported key: "),
    ] {
        assert!(
            apply_to_group(None, &map(&[(key, value)])).unwrap_err().to_string().starts_with(begins),
            "{key}={value}"
        );
    }
}

#[test]
fn mixed_is_seen_with_and_without_its_sign() {
    assert!(asks_mixed(&map(&[("+message.type", "MIXED")])) && asks_mixed(&map(&[("message.type", "MIXED")])));
    assert!(!asks_mixed(&map(&[("+message.type", "FIFO")])));
}

/// A topic that was created with these attribute changes.
fn topic(name: &str, changes: &str) -> TopicConfig {
    let attributes = apply_to_topic(None, &parse_changes(changes).unwrap()).unwrap();
    TopicConfig { attributes, ..TopicConfig::new(name, 4) }
}

/// The attributes of a group that was created with these changes.
fn group(changes: &str) -> Attributes {
    apply_to_group(None, &parse_changes(changes).unwrap()).unwrap()
}

#[test]
fn a_duration_is_stored_as_a_plain_number_of_its_unit() {
    for (key, typed, stored) in [
        ("reserve.time", "365d", "8760"),
        ("reserve.time", "1w", "168"),
        ("reserve.time", "1.5 days", "36"),
        ("reserve.time", "120m", "2"),
        ("reserve.time", "72", "72"),
        ("lite.topic.expiration", "2h", "120"),
        ("lite.topic.expiration", "1h30m", "90"),
        ("dedup.window", "5m", "300"),
        ("dedup.window", "2000ms", "2"),
        ("dedup.window", "1d", "86400"),
        ("dedup.window", "0", "0"),
    ] {
        assert_eq!(topic("T", &format!("+{key}={typed}")).attributes[key], stored, "{key}={typed}");
    }
}

#[test]
fn a_topic_refuses_a_value_that_would_be_rounded_or_guessed() {
    for (key, typed, begins) in [
        ("+reserve.time", "90m", "reserve.time is '90m'"),
        ("+reserve.time", "30M", "reserve.time is '30M'"),
        ("+reserve.time", "", "reserve.time is ''"),
        ("+reserve.time", "9223372036854775808", "value is not in range(-1, "),
        ("+lite.topic.expiration", "90s", "lite.topic.expiration is '90s'"),
        ("+dedup.window", "500ms", "dedup.window is '500ms'"),
        ("+dedup.window", "25h", "dedup.window is '25h'"),
        ("+dedup.window", "86401", "value is not in range(0, 86400)"),
        ("+dedup.window", "-1", "value is not in range(0, 86400)"),
        ("+dedup.by", "key", "value is not in set"),
        ("+cleanup.policy", "compact", "value is not in set"),
        ("+route.aliases", "1", "boolean attribute format is wrong"),
        ("+consume.rate", "500", "unsupported key: consume.rate"),
    ] {
        let refused = apply_to_topic(None, &map(&[(key, typed)])).expect_err(typed).to_string();
        assert!(refused.starts_with(begins), "{refused}");
    }
}

#[test]
fn a_topic_cannot_get_another_cleanup_policy_or_queue_type() {
    for (created, change) in [
        ("", "+cleanup.policy=COMPACTION"),
        ("+cleanup.policy=COMPACTION", "+cleanup.policy=DELETE"),
        ("+cleanup.policy=COMPACTION", "-cleanup.policy"),
        ("", "+queue.type=BatchCQ"),
        ("+queue.type=BatchCQ", "+queue.type=SimpleCQ"),
    ] {
        let changed = apply_to_topic(Some(&topic("T", created).attributes), &parse_changes(change).unwrap());
        assert!(matches!(changed, Err(AttributeError::Unchangeable(_))), "{created}, then {change}");
    }
}

#[test]
fn attributes_decide_the_kind_of_a_topic() {
    for (changes, kinds) in [
        ("", ""),
        ("+message.type=FIFO,+cleanup.policy=DELETE,+queue.type=SimpleCQ", ""),
        ("+message.type=PRIORITY", "priority"),
        ("+message.type=LITE", "lite"),
        ("+cleanup.policy=COMPACTION", "compaction"),
        ("+queue.type=BatchCQ", "batch"),
    ] {
        let topic = topic("T", changes);
        assert_eq!(is_priority(&topic), kinds == "priority", "{changes}");
        assert_eq!(is_lite(&topic), kinds == "lite", "{changes}");
        assert_eq!(is_compaction(&topic), kinds == "compaction", "{changes}");
        assert_eq!(form_of(&topic) == QueueType::Batch, kinds == "batch", "{changes}");
    }
}

#[test]
fn a_retention_of_minus_one_selects_the_default() {
    for (changes, hours) in [
        ("", None),
        ("+reserve.time=-1", None),
        ("+reserve.time=0", Some(0)),
        ("+reserve.time=30d", Some(720)),
        // Wrapping around would give 0, which keeps a topic out of the tier.
        ("+reserve.time=4294967296", Some(u32::MAX)),
    ] {
        assert_eq!(reserve_hours(&topic("T", changes)), hours, "{changes}");
    }
}

#[test]
fn lite_topics_expire_only_with_a_time() {
    assert_eq!(lite_minutes(&topic("T", "+message.type=LITE,+lite.topic.expiration=2h")), 120);
    assert!(lite_minutes(&topic("T", "+message.type=LITE")) <= 0);
}

#[test]
fn aliases_are_refused_where_a_send_is_not_retried_or_forwarded() {
    let aliased = |name, more: &str| topic(name, &format!("+route.aliases=true,{more}"));
    let plain = aliased("T", "");
    for (config, why) in [
        (TopicConfig { order: true, ..plain.clone() }, "ordered"),
        (aliased("T", "+message.type=FIFO"), "FIFO"),
        (aliased("T", "+message.type=LITE"), "LITE"),
        (aliased("%RETRY%g", ""), "retry topic"),
        (TopicConfig { perm: 7, ..plain.clone() }, "template"),
    ] {
        assert!(check_aliases(&config, false, true).expect_err(why).to_string().contains(why), "{why}");
    }
    assert!(check_aliases(&plain, true, true).unwrap_err().to_string().contains("static topic"));
    assert!(check_aliases(&plain, false, false).unwrap_err().to_string().contains("forwardToMaster=true"));
    for config in [plain, aliased("T", "+message.type=TRANSACTION"), aliased("T", "+message.type=DELAY")] {
        assert!(check_aliases(&config, false, true).is_ok(), "{config:?}");
    }
    assert!(check_aliases(&topic("T", "+route.aliases=false,+message.type=FIFO"), true, false).is_ok());
}

#[test]
fn aliases_without_a_dedup_window_cause_a_warning() {
    for (changes, warns) in [
        ("", false),
        ("+route.aliases=false", false),
        ("+route.aliases=true", true),
        ("+route.aliases=true,+dedup.window=0", true),
        ("+route.aliases=true,+dedup.window=300", false),
    ] {
        assert_eq!(aliases_warning(&topic("T", changes)).is_some(), warns, "{changes}");
    }
}

#[test]
fn a_group_is_strict_by_its_attribute_or_on_a_conflict() {
    for (name, changes, expected) in [
        ("billing", "", Strictness::OnConflict),
        ("billing", "+subscription.strict=true", Strictness::Always),
        ("billing", "+subscription.strict=TRUE", Strictness::Always),
        ("billing", "+subscription.strict=false", Strictness::Never),
        ("TOOLS_CONSUMER", "", Strictness::Never),
        ("CID_RMQ_SYS_any", "", Strictness::Never),
        ("CID_RMQ_SYS_any", "+subscription.strict=true", Strictness::Always),
    ] {
        assert_eq!(strictness(name, &group(changes)), expected, "{name} with {changes}");
    }
}

#[test]
fn a_rate_is_from_one_to_a_billion() {
    for (changes, rate) in [("", None), ("+consume.rate=1", Some(1)), ("+consume.rate=1000000000", Some(1_000_000_000))]
    {
        assert_eq!(consume_rate(&group(changes)), rate);
    }
    for typed in ["0", "-1", "1000000001", "1.5", "500/s", ""] {
        assert!(apply_to_group(None, &map(&[("+consume.rate", typed)])).is_err(), "{typed}");
    }
    let lifted = apply_to_group(Some(&group("+consume.rate=500")), &parse_changes("-consume.rate").unwrap());
    assert_eq!(consume_rate(&lifted.unwrap()), None);
}

#[test]
fn each_lite_attribute_turns_on_one_rule() {
    for (changes, rule) in [
        ("+lite.sub.model=Shared,+lite.sub.reset.offset.exclusive=false", ""),
        ("+lite.sub.model=Exclusive", "exclusive"),
        ("+lite.sub.reset.offset.exclusive=true", "eviction"),
        ("+lite.sub.reset.offset.unsubscribe=TRUE", "leaving"),
        ("+lite.sub.wildcard=", "wildcard"),
    ] {
        let attributes = group(&format!("+lite.bind.topic=Parent,{changes}"));
        let rules = LiteRules::of(&attributes);
        assert_eq!(lite_parent(&attributes), Some("Parent"));
        assert_eq!(rules.exclusive, rule == "exclusive", "{changes}");
        assert_eq!(rules.reset_on_eviction, rule == "eviction", "{changes}");
        assert_eq!(rules.reset_on_leaving, rule == "leaving", "{changes}");
        assert_eq!(rules.wildcard, rule == "wildcard", "{changes}");
    }
}

#[test]
fn a_limit_is_stored_as_typed() {
    for (key, typed, stored, amount) in [
        ("max.age", "7d", "7d", 604_800_000),
        ("max.age", " 1h30m ", "1h30m", 5_400_000),
        ("max.age", "2s", "2s", 2000),
        ("max.age", "72", "72h", 259_200_000),
        ("max.age", "0.5", "0.5h", 1_800_000),
        ("max.bytes", "10GiB", "10GiB", 10 << 30),
        ("max.bytes", "1.5 MB", "1.5 MB", 1_500_000),
        ("max.bytes", "2048", "2048", 2048),
    ] {
        let mut topic = TopicConfig::new("T", 1);
        assert!(!has_limit(&topic));
        topic.attributes = apply_to_topic(None, &map(&[(&format!("+{key}"), typed)])).unwrap();
        let parsed = max_age_ms(&topic).map(|ms| ms as u64).or(max_bytes(&topic));
        assert_eq!((topic.attributes[key].as_str(), parsed, has_limit(&topic)), (stored, Some(amount), true));
    }
}

#[test]
fn only_a_new_or_lower_limit_tightens() {
    let mut before = TopicConfig::new("T", 1);
    before.attributes = map(&[("max.age", "2d")]);
    for (key, value, tightens) in [
        ("+max.age", "47", true),
        ("+max.age", "48", false),
        ("+max.age", "3d", false),
        ("-max.age", "", false),
        ("+max.bytes", "10GiB", true),
        ("+reserve.time", "1", false),
    ] {
        let attributes = apply_to_topic(Some(&before.attributes), &map(&[(key, value)])).unwrap();
        assert_eq!(tightens_limit(&before, &TopicConfig { attributes, ..before.clone() }), tightens, "{key}={value}");
    }
}

#[test]
fn a_reserve_is_shortened_on_disk_or_in_the_tier() {
    let topic = |hours| TopicConfig { attributes: map(&[(RESERVE_TIME, hours)]), ..TopicConfig::new("T", 1) };
    for (before, after, tier_hours, shortens) in [
        ("100", "99", 0, true),
        ("100", "100", 72, false),
        ("100", "0", 0, true),
        ("5", "-1", 72, true),
        ("0", "-1", 72, false),
        ("-1", "5", 0, false),
        ("-1", "5", 72, true),
        ("-1", "72", 72, false),
    ] {
        assert_eq!(shortens_reserve(&topic(before), &topic(after), tier_hours), shortens, "{before} to {after}");
    }
}

/// Other systems take 0 or -1 for no limit. Here they must not empty the topic.
#[test]
fn a_limit_that_could_be_misread_is_refused() {
    for (key, typed, why) in [
        ("max.age", "0", "expected from 1 to"),
        ("max.age", "-1", "expected from 1 to"),
        ("max.age", "500ms", "not a whole number of seconds"),
        ("max.age", "3M", "minutes or months"),
        ("max.age", "", "expected a number of hours"),
        ("max.age", "+5", "expected a number of hours"),
        ("max.age", "10GiB", "expected a number of hours"),
        ("max.bytes", "0", "expected from 1 to"),
        ("max.bytes", "-1", "expected from 1 to"),
        ("max.bytes", "7d", "expected a number of bytes"),
    ] {
        let text = apply_to_topic(None, &map(&[(&format!("+{key}"), typed)])).unwrap_err().to_string();
        assert!(text.contains(why) && text.ends_with(&format!("or -{key} for no limit")), "{text}");
    }
}
