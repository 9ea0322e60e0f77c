//! Compares the keys that each broker sets for itself, but that should be equal within a group.
use super::{Broker, Cluster, Outcome};
use std::collections::{BTreeMap, BTreeSet};
use uringmq_proto::codes::request;
use uringmq_proto::properties;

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
    "mappedFileSizeCommitLog",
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

/// For each group of several brokers, describes the keys on which they differ.
pub(super) fn compare<'a>(cluster: &Cluster, brokers: &[&'a Broker]) -> Vec<(&'a str, Outcome<Vec<String>>)> {
    let mut groups: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for broker in brokers {
        groups.entry(&broker.name).or_default().insert(&broker.address);
    }
    groups.retain(|_, addresses| addresses.len() > 1);
    groups.into_iter().map(|(name, addresses)| (name, differences(cluster, &addresses))).collect()
}

fn differences(cluster: &Cluster, addresses: &BTreeSet<&str>) -> Outcome<Vec<String>> {
    let mut holders: BTreeMap<String, BTreeMap<String, Vec<&str>>> = BTreeMap::new();
    for address in addresses {
        let body = cluster.ok(address, request::GET_BROKER_CONFIG, &[], b"")?.body;
        let pairs = properties::parse(&String::from_utf8_lossy(&body)).map_err(|why| format!("{address}: {why}"))?;
        for pair in pairs.into_iter().filter(|pair| KEYS.contains(&pair.key.as_str())) {
            holders.entry(pair.key).or_default().entry(pair.value).or_default().push(address);
        }
    }
    holders.retain(|_, values| values.len() > 1);
    let describe = |(key, values): (String, BTreeMap<String, Vec<&str>>)| {
        let sides = Vec::from_iter(values.iter().map(|(value, at)| format!("{value:?} at {}", at.join(", "))));
        format!("{key} is {}", sides.join(", but "))
    };
    Ok(holders.into_iter().map(describe).collect())
}
