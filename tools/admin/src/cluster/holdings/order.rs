//! The NameServers' lists of the queues of ordered topics. Producers follow such a list even to a drained group.
use crate::cluster::{Cluster, Outcome, none_if_code};
use std::collections::BTreeMap;
use uringmq_proto::body::stats::KvTable;
use uringmq_proto::codes::{request, response};
use uringmq_proto::names::ORDER_NAMESPACE;

/// The number of queues by topic and broker name. Each NameServer keeps its own lists, so this joins them.
pub(super) fn lists(cluster: &Cluster) -> Outcome<BTreeMap<String, BTreeMap<String, i32>>> {
    let entry = |text: &str| {
        let (broker, queues) = text.split_once(':')?;
        Some((broker.to_owned(), queues.parse().ok()?))
    };
    let mut lists = BTreeMap::<_, BTreeMap<_, _>>::new();
    for address in &cluster.namesrv {
        let ext = [("namespace", ORDER_NAMESPACE.into())];
        let listed = match cluster.get::<KvTable>(address, request::GET_KVLIST_BY_NAMESPACE, &ext) {
            Err(failure) if failure.code.is_none() => {
                cluster.warn(format!("not checked: the lists of ordered topics: {}", failure.text));
                continue;
            }
            listed => none_if_code(response::QUERY_NOT_FOUND, listed)?,
        };
        for (topic, list) in listed.into_iter().flat_map(|listed| listed.table) {
            lists.entry(topic).or_default().extend(list.split(';').filter_map(entry));
        }
    }
    Ok(lists)
}
