//! Compares the keys that each broker sets for itself, but that should be equal within a group.
use super::Broker;
use super::settings::Config;
use std::collections::BTreeMap;

/// Replicas that differ in this key copy each other's log only up to the end of the smaller segment.
pub const SEGMENT_SIZE: &str = "mappedFileSizeCommitLog";

/// If one of these keys differs, a failover changes what clients can do, or what the group keeps.
const KEYS: &[&str] = &[
    "aclEnable",
    "authenticationEnabled",
    "authorizationEnabled",
    "autoCreateSubscriptionGroup",
    "autoCreateTopicEnable",
    "brokerClusterName",
    "diskCleanForciblyFreeBytes",
    "diskSpaceCleanForciblyRatio",
    "enableControllerMode",
    "enableLmq",
    "enableMultiDispatch",
    "enablePropertyFilter",
    "enableRetryTopicV2",
    "enableSlaveActingMaster",
    "enabledAppendPropCRC",
    "flushDiskType",
    "forceVerifyPropCRC",
    "lockInStrictMode",
    SEGMENT_SIZE,
    "maxMessageSize",
    "messageIndexEnable",
    "minLiteTTl",
    "recallMessageEnable",
    "recordChecksumEnable",
    "rejectTransactionMessage",
    "replicateState",
    "reviveQueueNum",
    "tieredStoreUrl",
    "timerMaxDelaySec",
    "timerPrecisionMs",
    "timerStopDequeue",
    "timerWheelEnable",
    "tls.server.mode",
    "transactionCheckMax",
];

/// The nodes of a group should agree on all keys but these, which describe one host or its present role.
const OF_HOST: &[&str] = &[
    "asyncFlushRingDir",
    "asyncLearner",
    "bindAddress",
    "brokerElectionPriority",
    "brokerIP1",
    "brokerIP2",
    "brokerId",
    "brokerPermission",
    "brokerRole",
    "consoleAllowedHosts",
    "cpuSet",
    "grpcPort",
    "grpcThreads",
    "haListenPort",
    "haMasterAddress",
    "ioBackend",
    "listenPort",
    "logLevel",
    "memoryLimitBytes",
    "metricsLabel",
    "metricsPromExporterHost",
    "metricsPromExporterPort",
    "namesrvOutsidePort",
    "outsideAddress",
    "readCacheBytes",
    "readOnlyCommitLogStorePaths",
    "rocketmqHome",
    "shards",
    "syncFromLastFile",
    "tailCacheBytes",
    "tls.config.file",
    "writerCpu",
];

pub fn is_of_host(key: &str) -> bool {
    OF_HOST.contains(&key) || key.starts_with("storePath") || key.ends_with("Path")
}

/// A broker that responds, with its running configuration.
pub struct Configured<'a> {
    pub broker: &'a Broker,
    pub config: Config,
}

/// Describes the keys on which the replicas of a group differ.
pub fn differences(replicas: &[Configured<'_>], are_nodes: bool) -> Vec<String> {
    differences_in(replicas, |key| if are_nodes { !is_of_host(key) } else { KEYS.contains(&key) })
}

/// Describes how the replicas differ in [`SEGMENT_SIZE`], if they do.
pub fn segment_sizes(replicas: &[Configured<'_>]) -> Option<String> {
    differences_in(replicas, |key| key == SEGMENT_SIZE).pop()
}

fn differences_in(replicas: &[Configured<'_>], should_agree: impl Fn(&str) -> bool) -> Vec<String> {
    let mut holders: BTreeMap<&str, BTreeMap<&str, Vec<&str>>> = BTreeMap::new();
    for Configured { broker, config } in replicas {
        for (key, value) in config.iter().filter(|(key, _)| should_agree(key)) {
            let addresses = holders.entry(key).or_default().entry(value).or_default();
            addresses.push(&broker.address);
            addresses.sort_unstable();
        }
    }
    holders.retain(|_, values| values.len() > 1);
    let describe = |(key, values): (&str, BTreeMap<&str, Vec<&str>>)| {
        let sides = Vec::from_iter(values.iter().map(|(value, at)| format!("{value:?} at {}", at.join(", "))));
        format!("{key} is {}", sides.join(", but "))
    };
    holders.into_iter().map(describe).collect()
}
