//! Interprets the attributes in a topic's settings, and the changes of attributes that people type.
use std::collections::BTreeMap;
use uringmq_config::typed;
use uringmq_proto::body::topic::TopicConfig;

pub(super) const CLEANUP_POLICY: &str = "cleanup.policy";
pub(super) const MESSAGE_TYPE: &str = "message.type";

/// Whether this is a compaction topic: each of its queues keeps the newest message of each key.
pub(crate) fn is_compacted(config: &TopicConfig) -> bool {
    config.attributes.get(CLEANUP_POLICY).is_some_and(|policy| policy == "COMPACTION")
}

/// The kind of message that gRPC producers must send to the topic, such as `FIFO`. Remoting producers are not checked.
pub(crate) fn message_type(config: &TopicConfig) -> &str {
    config.attributes.get(MESSAGE_TYPE).map_or("NORMAL", String::as_str)
}

/// Splits typed changes of attributes, and gives each the form that brokers need. `a=b` can only mean `+a=b`.
pub(crate) fn changes(text: &str) -> impl Iterator<Item = String> {
    typed::items(text).map(|change| match change.strip_prefix('+').unwrap_or(change).split_once('=') {
        Some((key, value)) if !key.starts_with('-') => format!("+{}={}", key.trim(), spelled(key.trim(), value.trim())),
        _ => change.to_owned(),
    })
}

/// As [`changes`], by their signed names.
pub(crate) fn signed(text: Option<&str>) -> BTreeMap<String, String> {
    let pair = |change: String| {
        let (name, value) = change.split_once('=').unwrap_or((&change, ""));
        (name.trim().to_owned(), value.to_owned())
    };
    text.into_iter().flat_map(changes).map(pair).collect()
}

/// Brokers take the name of a choice, such as `FIFO`, only in one case.
pub(crate) fn spelled(key: &str, value: &str) -> String {
    let choices: &[&str] = match key {
        MESSAGE_TYPE | CLEANUP_POLICY | "dedup.by" => return value.to_ascii_uppercase(),
        "queue.type" => &["BatchCQ", "SimpleCQ"],
        "lite.sub.model" => &["Shared", "Exclusive"],
        _ => &[],
    };
    choices.iter().copied().find(|choice| choice.eq_ignore_ascii_case(value)).unwrap_or(value).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_choice_may_be_typed_in_any_case_and_other_text_stays() {
        let typed = "message.type = fifo; +queue.type=batchcq,lite.bind.topic=orders,-max.age,-a=b,queue.type=x";
        let meant = ["+message.type=FIFO", "+queue.type=BatchCQ", "+lite.bind.topic=orders", "-max.age", "-a=b"];
        assert_eq!(Vec::from_iter(changes(typed)), [&meant[..], &["+queue.type=x"]].concat());
    }

    #[test]
    fn only_the_policy_compaction_makes_a_compaction_topic() {
        let mut config = TopicConfig::new("T", 1);
        assert!(!is_compacted(&config));
        config.attributes.insert(CLEANUP_POLICY.to_owned(), "DELETE".to_owned());
        assert!(!is_compacted(&config));
        config.attributes.insert(CLEANUP_POLICY.to_owned(), "COMPACTION".to_owned());
        assert!(is_compacted(&config));
    }
}
