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
