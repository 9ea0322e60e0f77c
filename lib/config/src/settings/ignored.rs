//! Apache configuration keys that a server recognizes but ignores, with their value types and the reason why they have
//! no effect.

/// The keys with which Apache's broker changes what a client sees, and what happens instead.
const INSTEAD: &[(&[&str], &str)] = &[
    (
        &["disableConsumeIfConsumerReadSlowly", "consumerFallbehindThreshold"],
        "a group that falls behind is never disabled; alert on its lag",
    ),
    (
        &["enableBroadcastOffsetStore", "broadcastOffsetExpireSecond", "broadcastOffsetExpireMaxSecond"],
        "the broker keeps no offsets for members that broadcast",
    ),
    (&["enableCleanExpiredOffset"], "a group's offsets stay until the group or the topic is deleted"),
    (&["enableNetWorkFlowControl"], "consumers are limited only by their group's consume.rate"),
    (&["enableRegisterProducer"], "every producer's heartbeat is registered"),
    (&["indexFileReadEnable", "indexFileWriteEnable"], "messageIndexEnable alone decides whether keys can be queried"),
    (
        &["maxFilterMessageSize", "maxMessageFilterNumForNotification"],
        "a filtered read skips a fixed number of messages",
    ),
    (&["readUnCommitted"], "consumers never get a message that the broker has not confirmed"),
    (&["realTimeNotifyConsumerChange"], "members are always told at once that their group has changed"),
    (&["serverLoadBalancerEnable"], "the broker always divides the queues among the members that ask it to"),
    (
        &["skipWhenCKRePutReachMaxTimes", "enableSkipLongAwaitingAck"],
        "a popped message is retried until it is acknowledged",
    ),
    (&["timerInterceptDelayLevel"], "a delay level is never turned into a timer"),
    (&["timerSkipUnknownError"], "a timer that cannot be stored is retried, and never skipped"),
    (&["useStaticSubscription"], "lags follow the subscriptions of a group's members"),
];

/// Maps lower-case fragments of key names to the reason why such keys are ignored. The first match wins.
const REASONS: &[(&[&str], &str)] = &[
    (&["rocketmqhome", "brokerconfigpath", "inbrokercontainer", "isolatelog"], "it concerns Apache's installation"),
    (&["dleger", "dledger", "preferredleader", "batchpush"], "there is no DLedger log"),
    (
        &["rocksdb", "combine", "kvservice", "memtable", "compressiontype", "storetype", "configmanager"],
        "nothing is stored in RocksDB",
    ),
    (&["auth", "acl", "usercache"], "users and policies have one built-in provider, and every request is checked"),
    (&["metric", "stat", "commercial", "diskfall", "samplecount"], "it tunes Apache's statistics and exporters"),
    (&["cold"], "reads of cold data are not limited"),
    (&["compaction", "offsetmapsize"], "compaction topics are always compacted, when their segments are deleted"),
    (&["plugin"], "store plug-ins are not loaded; for tiered storage, set tieredStoreUrl"),
    (&["path"], "the store has a fixed layout below its directory"),
    (&["split", "singletopicregister"], "tables are registered and copied in parts of a fixed size"),
    (
        &["thread", "pool", "queuecapacity", "waittimemills", "fastfail", "semaphore"],
        "there are no thread pools or request queues",
    ),
    (
        &["pop", "revive", "appendack", "appendck", "awaitingack", "ckreput", "notification"],
        "it tunes Apache's implementation of POP",
    ),
    (&["lite"], "it tunes Apache's implementation of lite topics"),
    (&["filechannel"], NO_MAPPED_FILES),
    (
        &["socket", "netty", "epoll", "watermark", "socks", "channel", "executor"],
        "it configures Apache's network layer",
    ),
    (&["pullbatchmax"], "the maxTransfer keys limit every pull"),
    (&["subscriptionexpired"], "a subscription ends with its group's last client"),
    (&["shutdown"], "a stop is always orderly"),
    (&["mapped", "maped", "swap", "page", "mmap", "flush", "commit", "heap", "lock", "readahead"], NO_MAPPED_FILES),
    (&["recover", "reput", "dispatch", "consumequeue"], "recovery and dispatch work differently and need no tuning"),
    (&["timer", "schedule"], "it tunes Apache's delivery of delayed and timer messages"),
];
const NO_MAPPED_FILES: &str = "no file is memory-mapped, and one thread appends to the log";
const OTHER_REASON: &str = "the feature or mechanism that it configures does not exist here";

/// Why an ignored key has no effect.
pub(crate) fn reason(key: &str) -> &'static str {
    if let Some((_, instead)) = INSTEAD.iter().find(|(keys, _)| keys.contains(&key)) {
        return instead;
    }
    // A match must start at a word of the camel-case name, so that "lock" is not found in "Block".
    let lower = key.to_ascii_lowercase();
    let starts_word = |at: usize| at == 0 || key.as_bytes()[at].is_ascii_uppercase();
    let has = |part: &&str| lower.match_indices(part).any(|(at, _)| starts_word(at));
    REASONS.iter().find(|(parts, _)| parts.iter().any(has)).map_or(OTHER_REASON, |(_, reason)| reason)
}

fn is_flag(text: &str) -> bool {
    text.eq_ignore_ascii_case("true") || text.eq_ignore_ascii_case("false")
}

fn is_number(text: &str) -> bool {
    let digits = text.strip_prefix(['-', '+']).unwrap_or(text);
    digits.starts_with(|c: char| c.is_ascii_digit()) && digits.bytes().all(|b| b.is_ascii_digit() || b == b'.')
}

/// Whether a key with this default accepts only numbers. A default with a leading zero, such as `05`, is a list of
/// hours instead.
fn takes_numbers(default: &str) -> bool {
    is_number(default) && !(default.len() > 1 && default.starts_with('0') && !default.contains('.'))
}

/// Checks that `text` is a boolean or a number if the default is one. With any other default, all text is accepted.
pub(crate) fn check_kind(default: &str, text: &str) -> Result<(), String> {
    if is_flag(default) && !is_flag(text) {
        return Err("is neither true nor false".to_owned());
    }
    if takes_numbers(default) && !is_number(text) {
        return Err("is not a number".to_owned());
    }
    Ok(())
}

/// Whether `text` is the default, however it is spelled.
pub(crate) fn is_default(default: &str, text: &str) -> bool {
    text.eq_ignore_ascii_case(default) || (takes_numbers(default) && text.parse::<f64>() == default.parse())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_must_have_the_type_of_its_default() {
        for (default, good, bad) in [
            ("true", "False", "yes"),
            ("10", "-7", "1 0"),
            ("0.8", "0.5", "x"),
            ("10", "12", "１２"),
            ("10", "1", "1_0"),
            ("10", "1", ""),
        ] {
            assert_eq!(check_kind(default, good), Ok(()), "{good}");
            assert!(check_kind(default, bad).is_err(), "{bad}");
        }
        assert_eq!(check_kind("05", "05;17"), Ok(()));
        assert_eq!(check_kind("", "anything"), Ok(()));
    }

    #[test]
    fn a_default_may_be_spelled_differently() {
        assert!(is_default("8000.0", "8000") && is_default("false", "FALSE"));
        assert!(!is_default("8000.0", "8001") && !is_default("", "x"));
    }

    #[test]
    fn reasons_match_whole_words() {
        assert!(reason("appendAckAsync").contains("POP"));
        assert!(reason("readUnCommitted").starts_with("consumers never get"));
        assert_eq!(reason("myBlock"), OTHER_REASON);
    }
}
