//! Decides whether a change can lose or hide messages, change their order, or lift a restriction of a user. Each function returns why.
use crate::cluster::attributes::message_type;
use crate::cluster::key_moves::{is_keyed, writable_queues};
use serde_json::Value;
use uringmq_broker_rules::config::GROUP_KEYS;
use uringmq_broker_rules::metadata::attributes::{shortens_reserve, tightens_limit};
use uringmq_config::settings::key::Keeps;
use uringmq_proto::body::topic::TopicConfig;
use uringmq_proto::names::perm;

pub(crate) const MOVES_KEYS: &str = "moves message groups to other queues";

/// `tier_hours` is the default retention of the broker's tier, or 0 without one.
pub(crate) fn of_topic(old: Option<&TopicConfig>, new: &TopicConfig, tier_hours: u32) -> Vec<&'static str> {
    let unread = |config: &TopicConfig| (config.write_queue_nums - config.read_queue_nums).max(0);
    let mut risks = vec![(unread(new) > old.map_or(0, unread), "lets producers write to queues that nobody reads")];
    if let Some(old) = old {
        let has_other_type = message_type(old) != message_type(new);
        risks.extend([
            (new.read_queue_nums < old.read_queue_nums, "hides the messages of the removed queues"),
            (old.perm & !new.perm & perm::READ != 0, "hides its messages from consumers"),
            (tightens_limit(old, new) || shortens_reserve(old, new, tier_hours), "can drop stored messages"),
            (is_keyed(old) && writable_queues(old) != writable_queues(new), MOVES_KEYS),
            (old.order != new.order || (has_other_type && is_keyed(old)), "changes the order of delivery"),
            (has_other_type && [old, new].map(message_type).contains(&"PRIORITY"), "changes the priorities"),
            (lite_minutes(new) < lite_minutes(old), "lets lite topics expire sooner"),
        ]);
    }
    holding(risks)
}

fn lite_minutes(config: &TopicConfig) -> i32 {
    Some(uringmq_broker_rules::metadata::attributes::lite_minutes(config)).filter(|it| *it > 0).unwrap_or(i32::MAX)
}

/// Takes the rows of an existing consumer group.
pub(crate) fn of_group(old: &Value, new: &Value) -> Vec<&'static str> {
    let differs = |name: &str| old[name] != new[name];
    let queues = |row: &Value| row["retryQueueNums"].as_i64();
    holding(vec![
        (differs("consumeEnable") && new["consumeEnable"] == false, "stops its consumers"),
        (differs("consumeBroadcastEnable") && new["consumeBroadcastEnable"] == false, "stops broadcasting consumers"),
        (differs("consumeMessageOrderly") || differs("ignoresOrder"), "changes the order of delivery"),
        (queues(new) < queues(old), "can drop retries"),
    ])
}

/// Takes the rows of a user's policy, which have the entries of each resource.
pub(crate) fn of_policy(old: &Value, new: &Value) -> Vec<&'static str> {
    let entries = |policy: &Value| policy["entries"].as_array().cloned().unwrap_or_default();
    let is_limited = |entry: &Value| entry["sourceIps"].as_array().is_some_and(|addresses| !addresses.is_empty());
    let (mut lifts_denial, mut lifts_limit) = (false, false);
    for (resource, policy) in old.as_object().into_iter().flatten() {
        let staying = entries(&new[resource]);
        let allows_anywhere = staying.iter().any(|entry| entry["decision"] == "Allow" && !is_limited(entry));
        for entry in entries(policy).iter().filter(|entry| !staying.contains(entry)) {
            lifts_denial |= entry["decision"] == "Deny";
            lifts_limit |= entry["decision"] == "Allow" && is_limited(entry) && allows_anywhere;
        }
    }
    holding(vec![(lifts_denial, "removes or changes a denial"), (lifts_limit, "allows access from any address")])
}

pub(crate) fn of_setting(key: &str, old: &str, new: &str) -> Vec<&'static str> {
    match GROUP_KEYS[key] {
        Keeps::Unordered => vec!["changes when delayed messages are due"],
        keeps if keeps.keeps_more(new, old) => Vec::new(),
        _ => vec!["can keep fewer messages, or fewer copies of them"],
    }
}

fn holding(risks: Vec<(bool, &'static str)>) -> Vec<&'static str> {
    risks.into_iter().filter_map(|(holds, why)| holds.then_some(why)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Takes `READ WRITE PERM`, and then attributes.
    fn topic(text: &str) -> TopicConfig {
        let words = Vec::from_iter(text.split(' '));
        let [read_queue_nums, write_queue_nums, perm] = [0, 1, 2].map(|index| words[index].parse().unwrap());
        let pairs = words.iter().filter_map(|word| word.split_once('='));
        let attributes = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        let order = words.contains(&"order");
        TopicConfig { read_queue_nums, write_queue_nums, perm, attributes, order, ..TopicConfig::default() }
    }

    #[test]
    fn a_change_of_a_topic_is_a_risk_only_if_messages_can_suffer() {
        for (old, new, risk) in [
            ("4 4 6", "8 8 6", ""),
            ("4 4 6", "4 2 6", ""),
            ("4 4 6", "4 4 4", ""),
            ("4 4 6 max.age=1h", "4 4 6", ""),
            ("4 4 6 reserve.time=24", "4 4 6 reserve.time=48", ""),
            ("4 4 6", "2 2 6", "hides the messages of the removed queues"),
            ("4 4 6", "4 8 6", "lets producers write to queues that nobody reads"),
            ("4 4 6", "4 4 2", "hides its messages from consumers"),
            ("4 4 6", "4 4 6 max.bytes=1GB", "can drop stored messages"),
            ("4 4 6 reserve.time=24", "4 4 6", "can drop stored messages"),
            ("4 4 6 message.type=FIFO", "8 8 6 message.type=FIFO", MOVES_KEYS),
            ("4 4 6 order", "4 4 4 order", MOVES_KEYS),
            ("4 4 6 message.type=FIFO", "4 4 6", "changes the order of delivery"),
            ("4 4 6 order", "4 4 6", "changes the order of delivery"),
            ("4 4 6", "4 4 6 message.type=PRIORITY", "changes the priorities"),
            ("4 4 6", "4 4 6 lite.topic.expiration=5", "lets lite topics expire sooner"),
        ] {
            assert_eq!(of_topic(Some(&topic(old)), &topic(new), 0).join("; "), risk, "{old} to {new}");
        }
        assert!(of_topic(None, &topic("4 4 2 order max.age=1h"), 0).is_empty());
    }

    #[test]
    fn stopping_a_group_is_a_risk_and_resuming_it_is_not() {
        let [on, off] = [true, false].map(|it| json!({"consumeEnable": it}));
        assert_eq!([of_group(&on, &off), of_group(&off, &on)], [vec!["stops its consumers"], vec![]]);
    }

    #[test]
    fn a_policy_is_a_risk_if_it_loses_a_denial_or_its_addresses() {
        let policy = |entries: &[&Value]| json!({"Custom Topic:T": {"entries": entries}});
        let allow = &json!({"decision": "Allow"});
        let [local, deny] = &["Allow", "Deny"].map(|it| json!({"decision": it, "sourceIps": ["10.0.0.1"]}));
        assert_eq!(of_policy(&policy(&[allow, deny]), &policy(&[allow])), ["removes or changes a denial"]);
        assert_eq!(of_policy(&policy(&[deny]), &Value::Null), ["removes or changes a denial"]);
        assert_eq!(of_policy(&policy(&[local]), &policy(&[allow])), ["allows access from any address"]);
        assert!(of_policy(&policy(&[allow]), &policy(&[local, deny])).is_empty());
        assert!(of_policy(&policy(&[local]), &Value::Null).is_empty());
    }

    #[test]
    fn a_setting_is_a_risk_unless_it_keeps_more() {
        for (key, old, new, is_risk) in [
            ("fileReservedTime", "72", "168", false),
            ("fileReservedTime", "168", "72", true),
            ("fileReservedTime", "auto", "168", true),
            ("minInSyncReplicas", "2", "1", true),
            ("messageDelayLevel", "1s", "2s", true),
        ] {
            assert_eq!(!of_setting(key, old, new).is_empty(), is_risk, "{key} {old} {new}");
        }
    }
}
