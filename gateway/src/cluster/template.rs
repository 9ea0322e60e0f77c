//! Where a first send creates its topic. The brokers with `autoCreateTopicEnable` are in the route of the *template*,
//! the topic `TBW102`.
//!
//! A topic is created on one broker group. On several, it would appear in steps, and a send between two of them would
//! give its message group another queue than later sends. All gateways rank the groups alike, so two that race meet at
//! one broker, which decides the topic's type.
use super::home_group::weight;
use super::route::{BrokerGroup, Route};
use super::{Cluster, route_lookup};
use crate::api::Code;
use crate::base::fault::{Fault, Outcome};
use std::sync::Arc;
use uringmq_proto::names;

/// The queues that a new topic gets, unless the template has fewer. Remoting producers ask for as many.
pub(crate) const NEW_TOPIC_QUEUES: usize = 4;

/// Whether a new topic must wait for the highest-ranked broker group.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Placement {
    /// For a topic with message groups, which would move if another gateway chose another broker group.
    FirstInRank,
    FirstWithMaster,
}

impl Cluster {
    /// The topic's route. If it is missing and a send would create it, the route that it would then have.
    pub(crate) async fn route_or_planned(self: &Arc<Self>, topic: &str) -> Outcome<Arc<Route>> {
        match self.route(topic).await {
            Ok(route) => Ok(route),
            Err(fault) => Box::pin(self.planned_route(topic, Placement::FirstWithMaster, fault)).await.map(Arc::new),
        }
    }

    /// The route that a first send would give `topic`. `failure` is the error of the topic's own lookup, and is
    /// returned unless the topic is missing and can be created.
    pub(crate) async fn planned_route(&self, topic: &str, placement: Placement, failure: Fault) -> Outcome<Route> {
        // Retry topics, dead-letter topics and light queues come into being in other ways.
        if failure.code != Code::TopicNotFound || !names::may_dispatch(topic) {
            return Err(failure);
        }
        // The template is not cached, because a cached route outlasts the end of `autoCreateTopicEnable`.
        match self.ask_name_servers(names::AUTO_CREATE_TOPIC).await {
            Ok(response) => plan(&route_lookup::listed_in(&response)?, topic, placement).unwrap_or(Err(failure)),
            Err(_) => Err(failure),
        }
    }
}

/// Returns `None` if no group takes new topics. The ranking includes groups that are down.
fn plan(template: &Route, topic: &str, placement: Placement) -> Option<Outcome<Route>> {
    let writer = |name: &str| template.masters().find(|(group, _)| group.name == name && group.write_queues > 0);
    let is_preferred = |name: &str| placement == Placement::FirstInRank || writer(name).is_some();
    let name = template.writable_groups().max_by_key(|name| (is_preferred(name), weight(name, topic)))?;
    let Some((group, _)) = writer(name) else { return Some(Err(template.no_writable_queue(name))) };
    let queues = group.write_queues.min(NEW_TOPIC_QUEUES);
    let group = BrokerGroup { read_queues: queues, write_queues: queues, ..group.clone() };
    Some(Ok(Route { is_planned: true, ..Route::of_groups(vec![group]) }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::route::Share;
    use std::time::Instant;

    /// A template on the `live` groups with their numbers of writable queues, and on the groups that are `down`.
    fn template(live: &[(&str, usize)], down: &[&str]) -> Route {
        let group = |&(name, queues): &(&str, usize)| BrokerGroup {
            name: name.to_owned(),
            addresses: [(0, name.to_owned())].into(),
            read_queues: 8,
            write_queues: queues,
        };
        let mut route = Route::of_groups(live.iter().map(group).collect());
        route.shares.extend(down.iter().map(|name| (name.to_string(), Share { queues: 8, listed: Instant::now() })));
        route
    }

    /// The group and the queues of six topics. `!` stands for one that must wait, and `-` for one that is not created.
    fn places(template: &Route, placement: Placement) -> String {
        let place = |topic: u8| match plan(template, &topic.to_string(), placement) {
            Some(Ok(route)) => format!("{}{}", route.groups[0].name, route.groups[0].write_queues),
            Some(Err(fault)) if fault.code == Code::HaNotAvailable => "!".to_owned(),
            _ => "-".to_owned(),
        };
        Vec::from_iter((0..6).map(place)).join(" ")
    }

    #[test]
    fn only_a_topic_without_message_groups_avoids_a_broker_group_that_is_down() {
        for (template, first_in_rank, first_with_master) in [
            (template(&[("a", 8), ("b", 2), ("c", 8)], &[]), "c4 b2 b2 b2 c4 b2", "c4 b2 b2 b2 c4 b2"),
            (template(&[("a", 8), ("c", 8)], &["b"]), "c4 ! ! ! c4 !", "c4 c4 a4 a4 c4 c4"),
            (template(&[("a", 8), ("b", 0), ("c", 8)], &[]), "c4 c4 a4 a4 c4 c4", "c4 c4 a4 a4 c4 c4"),
            (template(&[], &["b"]), "! ! ! ! ! !", "! ! ! ! ! !"),
            (template(&[("a", 0)], &[]), "- - - - - -", "- - - - - -"),
        ] {
            assert_eq!(places(&template, Placement::FirstInRank), first_in_rank);
            assert_eq!(places(&template, Placement::FirstWithMaster), first_with_master);
        }
    }
}
