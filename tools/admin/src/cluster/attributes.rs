//! Interprets the attributes in a topic's settings.
use uringmq_proto::body::topic::TopicConfig;

pub(super) const CLEANUP_POLICY: &str = "cleanup.policy";
pub(super) const MESSAGE_TYPE: &str = "message.type";

/// Whether this is a compaction topic: each of its queues keeps the newest message of each key.
pub(crate) fn is_compacted(config: &TopicConfig) -> bool {
    config.attributes.get(CLEANUP_POLICY).is_some_and(|policy| policy == "COMPACTION")
}

/// The kind of message that gRPC producers must send to the topic, such as `FIFO`. Remoting producers are not checked.
pub(super) fn message_type(config: &TopicConfig) -> &str {
    config.attributes.get(MESSAGE_TYPE).map_or("NORMAL", String::as_str)
}

#[cfg(test)]
mod tests {
    use super::*;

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
