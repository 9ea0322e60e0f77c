//! Asks the NameServers for routes and for the addresses of brokers, on the connections of the registration.
use super::Registration;
use super::server::Health;
use hashbrown::HashMap;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tracing::debug;
use uringmq_proto::body::route::{BrokerMemberGroup, BrokerMemberGroupBody, ClusterInfo, TopicRouteData};
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::{OwnedCommand, Value};
use uringmq_proto::fastjson;
use uringmq_proto::headers::route::NO_ALIASES;

/// How long a topic route from a NameServer is cached.
const ROUTE_TTL: Duration = Duration::from_secs(30);

/// How long the addresses of the cluster's brokers are cached.
const CLUSTER_TTL: Duration = Duration::from_secs(5);

const ROUTE_TIMEOUT: Duration = Duration::from_secs(1);

/// A cached topic route with its fetch time; `None` if the NameServer had no route.
type RouteSeen = (Instant, Option<Rc<TopicRouteData>>);

/// The NameServers' recent responses.
#[derive(Default)]
pub(super) struct Lookups {
    routes: RefCell<HashMap<String, RouteSeen>>,
    cluster: RefCell<Option<(Instant, ClusterInfo)>>,
}

impl Registration {
    /// Returns the master's address for a broker name, cached for a few seconds. `None` if no NameServer responds or
    /// the master is unknown.
    pub(crate) async fn master_of(&self, broker: &str) -> Option<String> {
        self.replicas_of(broker).await?.remove(&0)
    }

    /// Returns the addresses of the replicas of a broker name, by broker id. The result is cached for `CLUSTER_TTL`.
    pub(crate) async fn replicas_of(&self, broker: &str) -> Option<BTreeMap<i64, String>> {
        let fresh = self.lookups.cluster.borrow().as_ref().is_some_and(|(at, _)| at.elapsed() < CLUSTER_TTL);
        if !fresh {
            let answer = self.ask(request::GET_BROKER_CLUSTER_INFO, &[]).await?;
            let cluster = fastjson::from_slice(&answer.body).ok()?;
            *self.lookups.cluster.borrow_mut() = Some((Instant::now(), cluster));
        }
        let cluster = self.lookups.cluster.borrow();
        let (_, cluster) = cluster.as_ref()?;
        Some(cluster.broker_addr_table.get(broker)?.broker_addrs.0.clone())
    }

    /// Returns a topic's route, cached for up to 30 s. `None` if no NameServer responds or the topic has no route.
    pub(crate) async fn route(&self, topic: &str) -> Option<Rc<TopicRouteData>> {
        self.route_within(topic, ROUTE_TTL).await
    }

    /// As `route`, but uses a cached route only if it is younger than `max_age`.
    pub(crate) async fn route_within(&self, topic: &str, max_age: Duration) -> Option<Rc<TopicRouteData>> {
        if let Some((at, route)) = self.lookups.routes.borrow().get(topic)
            && at.elapsed() < max_age
        {
            return route.clone();
        }
        let ext = [
            ("topic", Value::from(topic.to_owned())),
            ("acceptStandardJsonOnly", Value::from(true)),
            (NO_ALIASES, Value::from(true)),
        ];
        let answer = self.ask(request::GET_ROUTEINFO_BY_TOPIC, &ext).await?;
        let route = match answer.code {
            response::SUCCESS => Some(Rc::new(fastjson::from_slice(&answer.body).ok()?)),
            _ => None,
        };
        let mut routes = self.lookups.routes.borrow_mut();
        routes.retain(|_, (at, _)| at.elapsed() < ROUTE_TTL);
        routes.insert(topic.to_owned(), (Instant::now(), route.clone()));
        route
    }

    /// Returns each responding NameServer's list of the live replicas of a broker name.
    pub(crate) async fn groups(&self, cluster: &str, broker: &str) -> Vec<BrokerMemberGroup> {
        let ext = [("clusterName", Value::from(cluster)), ("brokerName", Value::from(broker))];
        let servers = self.servers.borrow().clone();
        let mut groups = Vec::with_capacity(servers.len());
        for conn in servers.iter().filter_map(|server| server.open_conn()) {
            match conn.call(request::GET_BROKER_MEMBER_GROUP, &ext, &[], ROUTE_TIMEOUT).await {
                Ok(answer) => {
                    let body = fastjson::from_slice::<BrokerMemberGroupBody>(&answer.body);
                    groups.extend(body.ok().map(|body| body.broker_member_group));
                }
                Err(error) => {
                    debug!(namesrv = %conn.peer(), %error, "failed to get the broker member group from NameServer")
                }
            }
        }
        groups
    }

    /// Tries the NameServers in turn, healthy ones first, and returns the first response. A NameServer that does not
    /// respond is marked down until its next successful registration.
    async fn ask(&self, code: i32, ext: &[(&'static str, Value<'static>)]) -> Option<OwnedCommand> {
        let mut servers = self.servers.borrow().clone();
        servers.sort_by_key(|server| server.health() != Health::Up);
        for server in servers {
            let Some(conn) = server.open_conn() else { continue };
            match conn.call(code, ext, &[], ROUTE_TIMEOUT).await {
                Ok(answer) => return Some(answer),
                Err(error) => {
                    debug!(namesrv = %server.at, code, %error, "NameServer request failed; trying the next one");
                    server.mark_down();
                }
            }
        }
        None
    }
}
