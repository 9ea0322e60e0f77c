//! Topic and group names: allowed characters, length limits and built-in names.
use thiserror::Error;

/// Longest ordinary topic; retry and dead-letter topics may reach [`TOPIC_BYTES_MAX`].
pub const PLAIN_TOPIC_BYTES_MAX: usize = 127;
pub const TOPIC_BYTES_MAX: usize = crate::record::TOPIC_BYTES_MAX;
pub(crate) const GROUP_BYTES_MAX: usize = 120;

pub const RETRY_PREFIX: &str = "%RETRY%";
pub const DLQ_PREFIX: &str = "%DLQ%";
pub const LMQ_PREFIX: &str = "%LMQ%";
const LITE_PREFIX: &str = "%LMQ%$";
const AT_LIGHT_GROUP: &str = "@%LMQ%";
pub const SYSTEM_TOPIC_PREFIX: &str = "rmq_sys_";
pub const SYSTEM_GROUP_PREFIX: &str = "CID_RMQ_SYS_";

/// The template of auto-created topics.
pub const AUTO_CREATE_TOPIC: &str = "TBW102";
pub const SELF_TEST_TOPIC: &str = "SELF_TEST_TOPIC";
pub(crate) const BENCHMARK_TOPIC: &str = "BenchmarkTest";
pub(crate) const OFFSET_MOVED_EVENT: &str = "OFFSET_MOVED_EVENT";
pub const SCHEDULE_TOPIC: &str = "SCHEDULE_TOPIC_XXXX";
pub const TRACE_TOPIC: &str = "RMQ_SYS_TRACE_TOPIC";
pub const TRANS_HALF_TOPIC: &str = "RMQ_SYS_TRANS_HALF_TOPIC";
pub const TRANS_OP_HALF_TOPIC: &str = "RMQ_SYS_TRANS_OP_HALF_TOPIC";
pub const ROCKSDB_TRANS_HALF_TOPIC: &str = "RMQ_SYS_ROCKSDB_TRANS_HALF_TOPIC";
pub(crate) const ROCKSDB_TRANS_OP_HALF_TOPIC: &str = "RMQ_SYS_ROCKSDB_TRANS_OP_HALF_TOPIC";
pub const TRANS_CHECK_MAX_TIME_TOPIC: &str = "TRANS_CHECK_MAX_TIME_TOPIC";
pub(crate) const CHECKPOINT_TOPIC: &str = "CHECKPOINT_TOPIC";
pub const WHEEL_TIMER_TOPIC: &str = "rmq_sys_wheel_timer";
/// UringMQ only: the topic that replicates state from a master to its slaves. It is not in the topic table, so clients
/// cannot use it.
pub const STATE_LOG_TOPIC: &str = "rmq_sys_STATE_LOG";
/// UringMQ only. While this topic exists and is not writable, the broker takes no new sends.
pub const DRAIN_TOPIC: &str = "rmq_sys_DRAIN";
/// The namespace of a NameServer's key-value table that lists the queues of each ordered topic.
pub const ORDER_NAMESPACE: &str = "ORDER_TOPIC_CONFIG";
/// UringMQ only: the topic that records which dead letters were sent again.
pub const REDRIVEN_TOPIC: &str = "rmq_sys_REDRIVEN";
/// UringMQ only: the topic of the [audit trail](crate::audit).
pub const AUDIT_TOPIC: &str = "rmq_sys_AUDIT";
pub const REVIVE_LOG_PREFIX: &str = "rmq_sys_REVIVE_LOG_";
pub const SYNC_BROKER_MEMBER_PREFIX: &str = "rmq_sys_SYNC_BROKER_MEMBER_";
pub const REPLY_TOPIC_SUFFIX: &str = "_REPLY_TOPIC";

pub const TOOLS_CONSUMER: &str = "TOOLS_CONSUMER";
pub const TRANS_CONSUMER: &str = "CID_RMQ_SYS_TRANS";
/// The subscription groups that a broker creates at startup. The flag says whether broadcast consumption is explicitly
/// enabled for the group.
pub const BOOT_GROUPS: &[(&str, bool)] = &[
    (TOOLS_CONSUMER, false),
    ("FILTERSRV_CONSUMER", false),
    ("SELF_TEST_C_GROUP", false),
    ("CID_ONS-HTTP-PROXY", true),
    ("CID_ONSAPI_PULL", true),
    ("CID_ONSAPI_PERMISSION", true),
    ("CID_ONSAPI_OWNER", true),
    (TRANS_CONSUMER, false),
];

pub const SYSTEM_TOPICS: &[&str] = &[
    AUTO_CREATE_TOPIC,
    SCHEDULE_TOPIC,
    BENCHMARK_TOPIC,
    TRANS_HALF_TOPIC,
    TRACE_TOPIC,
    TRANS_OP_HALF_TOPIC,
    ROCKSDB_TRANS_HALF_TOPIC,
    ROCKSDB_TRANS_OP_HALF_TOPIC,
    TRANS_CHECK_MAX_TIME_TOPIC,
    SELF_TEST_TOPIC,
    OFFSET_MOVED_EVENT,
    CHECKPOINT_TOPIC,
];

const SEND_FORBIDDEN: &[&str] = &[
    STATE_LOG_TOPIC,
    REDRIVEN_TOPIC,
    AUDIT_TOPIC,
    SCHEDULE_TOPIC,
    TRANS_HALF_TOPIC,
    TRANS_OP_HALF_TOPIC,
    ROCKSDB_TRANS_HALF_TOPIC,
    ROCKSDB_TRANS_OP_HALF_TOPIC,
    TRANS_CHECK_MAX_TIME_TOPIC,
    SELF_TEST_TOPIC,
    OFFSET_MOVED_EVENT,
];

/// Why a name is invalid. The error text is suitable as a response remark.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum NameError {
    #[error("The specified {0} is blank.")]
    Blank(&'static str),
    #[error("The specified {kind} is longer than {max} bytes: it has {bytes}.")]
    TooLong { kind: &'static str, bytes: usize, max: usize },
    #[error("The specified {kind} contains the illegal character {found:?}, allowing only %|a-zA-Z0-9_-")]
    Character { kind: &'static str, found: char },
}

/// Validates a topic name, by the same rule for creating and for sending. It must not be blank, have illegal
/// characters, or exceed 127 bytes (255 for retry and dead-letter topics). `+` is legal only in retry topics, because
/// V2 pop retry topic names contain it.
pub fn check_topic(topic: &str) -> Result<(), NameError> {
    let max = if is_retry_or_dlq(topic) { TOPIC_BYTES_MAX } else { PLAIN_TOPIC_BYTES_MAX };
    check("topic", topic, max, topic.starts_with(RETRY_PREFIX))
}

/// Validates a group name. It must not be blank, have illegal characters, or exceed 120 bytes.
pub fn check_group(group: &str) -> Result<(), NameError> {
    check("group", group, GROUP_BYTES_MAX, false)
}

fn check(kind: &'static str, name: &str, max: usize, plus: bool) -> Result<(), NameError> {
    if name.trim().is_empty() {
        return Err(NameError::Blank(kind));
    }
    if name.len() > max {
        return Err(NameError::TooLong { kind, bytes: name.len(), max });
    }
    let legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '%' | '|' | '-' | '_') || (plus && c == '+');
    match name.chars().find(|c| !legal(*c)) {
        Some(found) => Err(NameError::Character { kind, found }),
        None => Ok(()),
    }
}

/// Whether `topic` is a system topic on every broker. Topics named after the cluster or the broker are not covered; see
/// [`boot_topics`].
pub fn is_system_topic(topic: &str) -> bool {
    topic.starts_with(SYSTEM_TOPIC_PREFIX) || SYSTEM_TOPICS.contains(&topic)
}

/// A description of the names that [`is_light_queue`] accepts, for error remarks.
pub const LIGHT_QUEUE_RULE: &str = "%LMQ% followed by 1 to 250 bytes that do not begin with '$' and hold no '/', ',', \
                                    '@%LMQ%' or control character";

/// Whether `name` is a valid light message queue (LMQ) or LMQ consumer group under [`LIGHT_QUEUE_RULE`], or the queue
/// of a lite topic.
///
/// The name must be usable as a directory name, in a comma-separated list, and in [a `topic@group`
/// key](split_topic_group). A name that starts with `%LMQ%$` but is not a valid lite topic would stop Apache's
/// dispatcher.
pub fn is_light_queue(name: &str) -> bool {
    let Some(rest) = name.strip_prefix(LMQ_PREFIX) else { return false };
    if name.starts_with(LITE_PREFIX) {
        return lite_parts(name).is_some_and(|(parent, lite)| check_lite(parent, lite).is_ok());
    }
    let is_unsafe = |c: char| c.is_control() || matches!(c, '/' | ',');
    !rest.is_empty() && name.len() <= TOPIC_BYTES_MAX && !rest.contains(is_unsafe) && !rest.contains(AT_LIGHT_GROUP)
}

/// Splits a key of the form `topic@group`. The names of light queues and light groups may hold `@` themselves.
pub fn split_topic_group(key: &str) -> Option<(&str, &str)> {
    let at =
        if key.starts_with(LMQ_PREFIX) { key.find(AT_LIGHT_GROUP).or_else(|| key.rfind('@')) } else { key.find('@') }?;
    Some((&key[..at], &key[at + 1..]))
}

/// The name of the light message queue (LMQ) that backs a lite topic.
pub fn lite_queue(parent: &str, lite: &str) -> String {
    [LITE_PREFIX, parent, "$", lite].concat()
}

/// Splits the LMQ name of a lite topic into the parent topic and the lite topic name.
pub fn lite_parts(queue: &str) -> Option<(&str, &str)> {
    queue.strip_prefix(LITE_PREFIX)?.split_once('$')
}

/// Validates a lite topic and its parent. The name may have the same characters as a topic, and must be short enough
/// for its LMQ name to be a directory name.
pub fn check_lite(parent: &str, lite: &str) -> Result<(), NameError> {
    check_topic(parent)?;
    check("lite topic", lite, TOPIC_BYTES_MAX.saturating_sub(LITE_PREFIX.len() + parent.len() + 1), false)
}

/// Whether messages of this topic may also be dispatched to light message queues. The broker's internal topics are
/// excluded: a message that waits in one is dispatched when it reaches its real topic.
pub fn may_dispatch(topic: &str) -> bool {
    !is_retry_or_dlq(topic) && !topic.starts_with(LMQ_PREFIX) && !is_system_topic(topic)
}

/// Topics that no client may send to.
pub fn is_send_forbidden(topic: &str) -> bool {
    SEND_FORBIDDEN.contains(&topic)
}

pub fn is_system_group(group: &str) -> bool {
    group.starts_with(SYSTEM_GROUP_PREFIX) || BOOT_GROUPS.iter().any(|(name, _)| *name == group)
}

pub fn retry_topic(group: &str) -> String {
    [RETRY_PREFIX, group].concat()
}

pub fn dlq_topic(group: &str) -> String {
    [DLQ_PREFIX, group].concat()
}

/// What follows the prefix of a retry or dead-letter topic: its group's name, and for POP retries also the topic's.
pub fn strip_retry_or_dlq(topic: &str) -> Option<&str> {
    topic.strip_prefix(RETRY_PREFIX).or_else(|| topic.strip_prefix(DLQ_PREFIX))
}

/// Whether `topic` holds the retries or the dead letters of a group.
pub fn is_retry_or_dlq(topic: &str) -> bool {
    strip_retry_or_dlq(topic).is_some()
}

/// The retry topic of pop consumption: V1 joins group and topic by `_`, V2 by `+`.
pub fn pop_retry_topic(group: &str, topic: &str, v2: bool) -> String {
    [RETRY_PREFIX, group, if v2 { "+" } else { "_" }, topic].concat()
}

/// Whether `topic` is the [`retry_topic`] of this group.
pub fn is_retry_topic_of(group: &str, topic: &str) -> bool {
    topic.strip_prefix(RETRY_PREFIX) == Some(group)
}

/// The inverse of [`pop_retry_topic`]: the topic whose retries `retry` holds for this group.
pub fn retried_topic<'a>(group: &str, retry: &'a str) -> Option<&'a str> {
    retry.strip_prefix(RETRY_PREFIX)?.strip_prefix(group)?.strip_prefix(['+', '_'])
}

pub fn reply_topic(cluster: &str) -> String {
    [cluster, REPLY_TOPIC_SUFFIX].concat()
}

pub fn revive_topic(cluster: &str) -> String {
    [REVIVE_LOG_PREFIX, cluster].concat()
}

/// Permission bits of a topic.
pub mod perm {
    pub const READ: i32 = 4;
    pub const WRITE: i32 = 2;
    pub const INHERIT: i32 = 1;
}

/// The configuration that determines a broker's built-in topics.
#[derive(Clone, Copy, Debug)]
pub struct BootNames<'a> {
    pub cluster: &'a str,
    pub broker: &'a str,
    /// `autoCreateTopicEnable`: whether to create the template topic `TBW102`.
    pub auto_create: bool,
    /// `clusterTopicEnable`: whether the topic named after the cluster is readable and writable. `broker_topic`
    /// (`brokerTopicEnable`) does the same for the topic named after the broker.
    pub cluster_topic: bool,
    pub broker_topic: bool,
    /// The value of `msgTraceTopicName`, if `traceTopicEnable` is set.
    pub trace_topic: Option<&'a str>,
    /// `timerWheelEnable`: whether to create the timer topic.
    pub timer_wheel: bool,
    pub default_queues: u32,
    pub revive_queues: u32,
}

/// A topic created at startup. `queues` is the number of both its read and its write queues.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BootTopic {
    pub name: String,
    pub queues: u32,
    pub perm: i32,
}

/// The topics that a broker creates at startup, in the same order as the Apache broker.
pub fn boot_topics(names: &BootNames<'_>) -> Vec<BootTopic> {
    const RW: i32 = perm::READ | perm::WRITE;
    let mut topics = Vec::new();
    let mut add = |name: &str, queues, perm| topics.push(BootTopic { name: name.to_owned(), queues, perm });
    let shared = |enabled| if enabled { RW | perm::INHERIT } else { perm::INHERIT };
    add(SELF_TEST_TOPIC, 1, RW);
    if names.auto_create {
        add(AUTO_CREATE_TOPIC, names.default_queues, RW | perm::INHERIT);
    }
    add(BENCHMARK_TOPIC, 1024, RW);
    add(names.cluster, 16, shared(names.cluster_topic));
    add(names.broker, 1, shared(names.broker_topic));
    add(OFFSET_MOVED_EVENT, 1, RW);
    add(SCHEDULE_TOPIC, 18, RW);
    if let Some(trace) = names.trace_topic {
        add(trace, 1, RW);
    }
    add(&reply_topic(names.cluster), 1, RW);
    add(&revive_topic(names.cluster), names.revive_queues, RW);
    add(&[SYNC_BROKER_MEMBER_PREFIX, names.broker].concat(), 1, perm::INHERIT);
    for half in [TRANS_HALF_TOPIC, TRANS_OP_HALF_TOPIC, ROCKSDB_TRANS_HALF_TOPIC, ROCKSDB_TRANS_OP_HALF_TOPIC] {
        add(half, 1, RW);
    }
    if names.timer_wheel {
        add(WHEEL_TIMER_TOPIC, 1, RW);
    }
    topics
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn odd_topic_names_are_refused_with_a_reason() {
        for bad in [
            "",
            " ",
            " a",
            "a b",
            "中",
            "a.b",
            "../x",
            "a+b",
            "a\0",
            &"x".repeat(128),
            &format!("%RETRY%{}", "x".repeat(249)),
        ] {
            let error = check_topic(bad).expect_err(bad);
            assert!(error.to_string().starts_with("The specified topic "), "{error}");
        }
        for good in ["a%", "a|b-c_D9", &"x".repeat(127), "%RETRY%g+t", &format!("%DLQ%{}", "x".repeat(250))] {
            assert_eq!(check_topic(good), Ok(()), "{good}");
        }
    }

    #[test]
    fn groups_are_shorter_and_never_hold_a_plus() {
        assert_eq!(check_group(&"g".repeat(120)), Ok(()));
        assert_eq!(check_group(&"g".repeat(121)), Err(NameError::TooLong { kind: "group", bytes: 121, max: 120 }));
        assert_eq!(check_group("%RETRY%a+b"), Err(NameError::Character { kind: "group", found: '+' }));
        assert_eq!(check_group("CID_ONS-HTTP-PROXY"), Ok(()));
    }

    #[test]
    fn built_in_names() {
        assert!(is_system_topic("rmq_sys_anything") && is_system_topic("TBW102") && !is_system_topic("T"));
        assert!(is_send_forbidden("SCHEDULE_TOPIC_XXXX") && !is_send_forbidden("TBW102"));
        assert!(is_system_group("CID_RMQ_SYS_x") && is_system_group("TOOLS_CONSUMER") && !is_system_group("g"));
        assert_eq!((retry_topic("g").as_str(), dlq_topic("g").as_str()), ("%RETRY%g", "%DLQ%g"));
        assert_eq!(pop_retry_topic("g", "t", true), "%RETRY%g+t");
        let stripped = ["%RETRY%g", "%DLQ%g", "%LMQ%g", "g%DLQ%"].map(strip_retry_or_dlq);
        assert_eq!(stripped, [Some("g"), Some("g"), None, None]);
    }

    #[test]
    fn a_key_splits_where_it_was_joined() {
        for topic in ["", "T", "%LMQ%a", "%LMQ%a@b", "%LMQ%@", "%LMQ%a@%LMQ"] {
            for group in ["g", "%LMQ%g", "%LMQ%GID@@@1", "%LMQ%@"] {
                assert_eq!(split_topic_group(&format!("{topic}@{group}")), Some((topic, group)));
            }
        }
    }

    #[test]
    fn light_queues_have_safe_file_names() {
        let longest = format!("%LMQ%{}", "x".repeat(250));
        for name in ["%LMQ%a|b-1", "%LMQ%a%+%", "%LMQ%..", "%LMQ%温度 #:@$", "%LMQ%$P$a", &longest] {
            assert!(is_light_queue(name), "{name}");
        }
        for none in ["%LMQ%", "a", "LMQ%a", "%LMQ%a/1", "%LMQ%a\0", "%LMQ%$a", "%LMQ%a@%LMQ%b", &(longest + "x")] {
            assert!(!is_light_queue(none), "{none}");
        }
        assert!(
            may_dispatch("T") && !may_dispatch("%DLQ%g") && !may_dispatch("%LMQ%a") && !may_dispatch(SCHEDULE_TOPIC)
        );
    }

    #[test]
    fn boot_topics_follow_their_switches() {
        let all = BootNames {
            cluster: "C",
            broker: "b",
            auto_create: true,
            cluster_topic: true,
            broker_topic: false,
            trace_topic: Some(TRACE_TOPIC),
            timer_wheel: true,
            default_queues: 8,
            revive_queues: 8,
        };
        let find = |names: &BootNames<'_>, name: &str| {
            boot_topics(names).into_iter().find(|t| t.name == name).map(|t| (t.queues, t.perm))
        };
        assert_eq!(find(&all, "TBW102"), Some((8, 7)));
        assert_eq!(find(&all, "C"), Some((16, 7)));
        assert_eq!(find(&all, "b"), Some((1, 1)));
        assert_eq!(find(&all, "C_REPLY_TOPIC"), Some((1, 6)));
        assert_eq!(find(&all, "rmq_sys_SYNC_BROKER_MEMBER_b"), Some((1, 1)));
        let none = BootNames { auto_create: false, trace_topic: None, timer_wheel: false, ..all };
        assert_eq!(boot_topics(&all).len() - boot_topics(&none).len(), 3);
        assert!(boot_topics(&all).iter().all(|t| check_topic(&t.name).is_ok()));
    }
}
