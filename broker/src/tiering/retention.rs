//! Decides whether, and for how long, tiered storage keeps a topic's messages.
//!
//! With `Hours(0)` a topic *opts out*, and is not uploaded. With `ForRestore` its records are uploaded only as a
//! backup, and consumers cannot read them there.
use uringmq_broker_rules::metadata::attributes;
use uringmq_broker_shard::Shard;
use uringmq_proto::body::topic::TopicConfig;
use uringmq_proto::names;
use uringmq_tier::Retention;

/// Whether this is a system topic of pending work: timer, delayed, half or op messages, or POP records.
pub(super) fn is_waiting_topic(name: &str) -> bool {
    [names::WHEEL_TIMER_TOPIC, names::SCHEDULE_TOPIC, names::TRANS_HALF_TOPIC, names::TRANS_OP_HALF_TOPIC]
        .contains(&name)
        || name.starts_with(names::REVIVE_LOG_PREFIX)
}

pub(super) fn of(shard: &Shard, name: &str) -> Retention {
    let topic = shard.topic(name);
    // The last messages of a deleted topic are uploaded too, so that it can be brought back.
    let remains = shard.generations.borrow().remains_of(name).last().cloned();
    let config = topic.as_ref().map(|topic| &topic.config).or(remains.as_ref().map(|remains| &remains.config));
    of_config(shard, name, config)
}

pub(super) fn of_config(shard: &Shard, name: &str, config: Option<&TopicConfig>) -> Retention {
    match config {
        _ if name == names::STATE_LOG_TOPIC => Retention::Hours(0),
        // This topic records which dead letters were resent. Its records must outlive those dead letters, which have
        // no time limit while an earlier one is owed.
        _ if name == names::REDRIVEN_TOPIC => Retention::Hours(u32::MAX),
        _ if is_waiting_topic(name) => Retention::ForRestore,
        Some(topic) if attributes::reserve_hours(topic) == Some(0) => Retention::Hours(0),
        // A compaction topic is not readable from the tier, because the tier still has the messages that compaction
        // removed.
        Some(topic) if attributes::is_compaction(topic) => Retention::ForRestore,
        Some(topic) => Retention::Hours(attributes::reserve_hours(topic).unwrap_or(shard.config.borrow().tier_hours)),
        None => Retention::Unknown,
    }
}

/// The time for which a removal from the tier can be undone. The group's recorded period counts while it is longer than
/// `tieredStoreGraceHours`, because a lower setting applies only after the former period.
pub(super) fn grace_hours(shard: &Shard) -> u32 {
    let config = shard.config();
    config.group.stored.load().table.tier_grace.unwrap_or_default().hours.max(config.tier_grace_hours)
}
