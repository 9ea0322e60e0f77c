//! The NameServers' lists of the queues of ordered topics. Producers follow such a list even to a drained group.
use crate::cluster::{Cluster, Outcome, none_if_code};
use std::collections::BTreeMap;
use uringmq_proto::body::stats::KvTable;
use uringmq_proto::codes::{request, response};
use uringmq_proto::names::ORDER_NAMESPACE;

/// The number of queues by topic and broker name.
pub(super) type Lists = BTreeMap<String, BTreeMap<String, i32>>;

/// Each NameServer keeps its own lists, so this joins them.
pub(super) fn lists(cluster: &Cluster) -> Outcome<Lists> {
    let mut lists = Lists::new();
    for (topic, list) in lists_of_each(cluster)?.into_iter().flatten() {
        lists.entry(topic).or_default().extend(list);
    }
    Ok(lists)
}

/// The lists of each NameServer that responds.
pub(super) fn lists_of_each(cluster: &Cluster) -> Outcome<Vec<Lists>> {
    let entry = |text: &str| {
        let (broker, queues) = text.split_once(':')?;
        Some((broker.to_owned(), queues.parse().ok()?))
    };
    let mut all = Vec::new();
    for address in &cluster.namesrv {
        let ext = [("namespace", ORDER_NAMESPACE.into())];
        let listed = match cluster.get::<KvTable>(address, request::GET_KVLIST_BY_NAMESPACE, &ext) {
            Err(failure) if failure.code.is_none() => {
                cluster.warn(format!("not checked: the lists of ordered topics: {}", failure.text));
                continue;
            }
            listed => none_if_code(response::QUERY_NOT_FOUND, listed)?,
        };
        let texts = listed.into_iter().flat_map(|listed| listed.table);
        all.push(texts.map(|(topic, list)| (topic, list.split(';').filter_map(entry).collect())).collect());
    }
    Ok(all)
}
