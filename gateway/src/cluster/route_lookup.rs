//! Builds a topic's route from a NameServer's response and the previous route. A NameServer omits a broker that is
//! down, and after its own restart one that has not registered again. Neither may move a message group to another
//! queue, and a broker that still serves stays in use.
//!
//! A broker group is *absent* if the NameServer reports that its master has left, and *unlisted* if the NameServer does
//! not mention it at all.
use super::Cluster;
use super::link::Frame;
use super::route::{ANY_BROKER, Dedup, Route, Share, type_named};
use crate::api::{Code, MessageType};
use crate::base::fault::{Fault, Outcome};
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tracing::warn;
use uringmq_proto::body;
use uringmq_proto::codes::request;
use uringmq_proto::headers::route::{ABSENT_QUEUES, UPTIME_MS};

/// How long a broker group stays in a route while no NameServer knows what has become of it.
const UNLISTED_MAX: Duration = Duration::from_secs(600);

pub(super) async fn fetch(cluster: Arc<Cluster>, topic: String, old: Option<Arc<Route>>) -> Outcome<Route> {
    let response = cluster.ask_name_servers(&topic).await;
    let mut route = match &response {
        Ok(frame) => listed_in(frame)?,
        Err(fault) if fault.code == Code::TopicNotFound => Route::new(&Default::default()),
        Err(fault) => return Err(fault.clone()),
    };
    if let Some(old) = &old {
        let uptime_ms = response.as_ref().ok().and_then(|frame| frame.number(UPTIME_MS).ok());
        keep_unlisted(&cluster, &topic, &mut route, old, Duration::from_millis(uptime_ms.unwrap_or(0))).await;
        route.sends = old.sends.clone();
        route.outages = old.outages.clone();
    }
    if route.groups.is_empty() {
        // The topic exists, on brokers that are down. If it counted as missing, a send would create it elsewhere.
        if route.writable_groups().next().is_some() {
            return Err(route.no_writable_queue(ANY_BROKER));
        }
        // No broker of the old route serves the topic either, so a "topic not found" stands.
        response?;
    }
    match (cluster.fetch_config(&topic, &route).await, &old) {
        (Ok(config), _) => {
            route.kind = type_named(config.attributes.get("message.type").map(String::as_str));
            route.is_ordered = config.order || route.kind == Some(MessageType::Fifo);
            route.dedup = match config.dedup_window_s() {
                0 if !config.awaits_dedup_keys() => Dedup::None,
                1.. if config.dedups_by_id() => Dedup::All,
                _ => Dedup::WithKey,
            };
        }
        (Err(_), Some(old)) => {
            route.kind = old.kind;
            route.is_ordered = old.is_ordered;
            route.dedup = old.dedup;
        }
        (Err(fault), None) => return Err(fault),
    }
    if let Some(old) = &old {
        warn_of_moved_keys(&topic, old, &route);
    }
    Ok(route)
}

pub(super) fn listed_in(response: &Frame) -> Outcome<Route> {
    let mut route = Route::new(&body::parse(&response.body).map_err(Fault::internal)?);
    let absent = response.head.get(ABSENT_QUEUES).unwrap_or("{}");
    let absent: BTreeMap<String, u32> = serde_json::from_str(absent).map_err(Fault::internal)?;
    for (name, queues) in absent {
        route.shares.insert(name, Share { queues: queues as usize, listed: Instant::now() });
    }
    Ok(route)
}

/// Adds the broker groups of `old` that the NameServer may not know, because it has started since they were last
/// listed. `uptime` is zero if the NameServer does not report it.
async fn keep_unlisted(cluster: &Cluster, topic: &str, route: &mut Route, old: &Route, uptime: Duration) {
    let mut unlisted = old.shares.clone();
    unlisted.retain(|name, share| {
        let unlisted_for = share.listed.elapsed();
        let has_restarted_since = uptime <= unlisted_for;
        !route.shares.contains_key(name) && has_restarted_since && unlisted_for < UNLISTED_MAX
    });
    // Ask their masters directly. One that does not respond keeps its share of the keys, but gets no requests.
    let masters = Vec::from_iter(old.masters().filter(|(group, _)| unlisted.contains_key(&group.name)));
    let ext = [("topic", topic.into())];
    let responses = join_all(masters.iter().map(|master| cluster.look_up(master.1, request::GET_TOPIC_CONFIG, &ext)));
    for (response, (group, _)) in responses.await.into_iter().zip(masters) {
        match response {
            Ok(_) => route.groups.push(group.clone()),
            Err(fault) if fault.code == Code::TopicNotFound => _ = unlisted.remove(&group.name),
            Err(_) => {}
        }
    }
    route.shares.append(&mut unlisted);
    route.groups.sort_by(|one, other| one.name.cmp(&other.name));
}

fn warn_of_moved_keys(topic: &str, old: &Route, new: &Route) {
    let counts = |route: &Route| {
        let writable = route.shares.iter().filter(|(_, share)| share.queues > 0);
        BTreeMap::from_iter(writable.map(|(name, share)| (name.clone(), share.queues)))
    };
    let (before, now) = (counts(old), counts(new));
    if before != now && matches!(new.kind, None | Some(MessageType::Fifo | MessageType::Lite)) {
        warn!(topic, ?before, ?now, "writable queues changed; message groups move, and can lose their order");
    }
}
