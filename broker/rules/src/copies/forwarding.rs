//! Chooses from a topic's route the broker that gets a message which this broker cannot store.
use uringmq_proto::body::route::TopicRouteData;
use uringmq_proto::message::java_hash;
use uringmq_proto::names::perm;

/// The broker id under which a route lists a master.
const MASTER_ID: i64 = 0;

/// A writable queue on another master.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Target<'r> {
    pub broker: &'r str,
    pub address: &'r str,
    pub queue: i32,
}

/// Lists, in order, the route's writable queues on masters in `cluster` with a broker name other than `own`.
pub fn targets<'r>(route: &'r TopicRouteData, cluster: &str, own: &str) -> Vec<Target<'r>> {
    let mut all = Vec::new();
    for queues in &route.queue_datas {
        if queues.perm & perm::WRITE == 0 || queues.broker_name == own {
            continue;
        }
        let broker = route.broker_datas.iter().find(|broker| broker.broker_name == queues.broker_name);
        let Some(broker) = broker else { continue };
        if broker.cluster != cluster {
            continue;
        }
        let Some(address) = broker.broker_addrs.0.get(&MASTER_ID) else { continue };
        all.extend((0..queues.write_queue_nums).map(|queue| Target { broker: &queues.broker_name, address, queue }));
    }
    all.sort();
    all
}

/// Picks a target by the hash of topic and store host. Each failure moves the choice to the next target.
pub fn pick<'t, T>(targets: &'t [T], topic: &str, store_host: &str, failures: usize) -> Option<&'t T> {
    let hash = java_hash(store_host, java_hash(topic, 0)) as u32 as usize;
    targets.get(hash.wrapping_add(failures).checked_rem(targets.len())?)
}

/// The name and address of the master that claims a logical queue of a static topic with the newest mapping.
pub fn leader_of(route: &TopicRouteData, queue: i32) -> Option<(&str, &str)> {
    let claims = route.topic_queue_mapping_by_broker.iter().flatten();
    let (name, _) =
        claims.filter(|(_, info)| info.curr_id_map.contains_key(&queue)).max_by_key(|(_, info)| info.epoch)?;
    let broker = route.broker_datas.iter().find(|broker| broker.broker_name == *name)?;
    Some((name, broker.broker_addrs.0.get(&MASTER_ID)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_proto::body::route::{BrokerData, QueueData};

    #[test]
    fn only_masters_of_other_names_in_the_cluster_are_targets() {
        let mut route = TopicRouteData::default();
        for (name, cluster, id, perm) in
            [("own", "c", 0, 6), ("b", "c", 0, 6), ("other", "d", 0, 6), ("slave", "c", 1, 6), ("acting", "c", 0, 4)]
        {
            let mut broker = BrokerData { broker_name: name.into(), cluster: cluster.into(), ..BrokerData::default() };
            broker.broker_addrs.0.insert(id, format!("{name}:1"));
            route.broker_datas.push(broker);
            let queues = QueueData { broker_name: name.into(), perm, write_queue_nums: 2, ..QueueData::default() };
            route.queue_datas.push(queues);
        }
        let all = targets(&route, "c", "own");
        assert_eq!(all, [0, 1].map(|queue| Target { broker: "b", address: "b:1", queue }));
        let of = |failures| pick(&all, "T", "127.0.0.1:1", failures).map(|target| target.queue);
        assert_eq!(of(0), of(2));
        assert_ne!(of(0), of(1), "a failure selects another target");
        assert_eq!(pick::<i32>(&[], "T", "h", 0), None);
    }

    #[test]
    fn the_newest_mapping_says_who_leads_a_logical_queue() {
        let route = r#"{
            "queueDatas": [],
            "brokerDatas": [
                {"cluster": "c", "brokerName": "old", "brokerAddrs": {"0": "old:1"}},
                {"cluster": "c", "brokerName": "new", "brokerAddrs": {"0": "new:1"}},
                {"cluster": "c", "brokerName": "down", "brokerAddrs": {"1": "down:1"}}
            ],
            "topicQueueMappingByBroker": {
                "old": {"epoch": 1, "currIdMap": {"0": 0, "1": 1, "2": 2}},
                "new": {"epoch": 2, "currIdMap": {"1": 0}},
                "down": {"epoch": 2, "currIdMap": {"2": 0}}
            }
        }"#;
        let route: TopicRouteData = uringmq_proto::fastjson::from_slice(route.as_bytes()).unwrap();
        for (queue, want) in [(0, Some(("old", "old:1"))), (1, Some(("new", "new:1"))), (2, None), (3, None)] {
            assert_eq!(leader_of(&route, queue), want, "queue {queue}");
        }
    }
}
