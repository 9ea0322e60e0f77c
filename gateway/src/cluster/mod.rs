//! Connections to brokers and NameServers, and cached lookups of topic routes and consumer groups.
mod cache;
pub(crate) mod group;
mod home_group;
pub(crate) mod link;
pub(crate) mod links;
mod losses;
mod pauses;
pub(crate) mod route;
mod route_lookup;
pub(crate) mod template;
pub(crate) mod traces;

use crate::api::Code;
use crate::base::budget::Budgets;
use crate::base::fault::{Fault, Outcome};
use crate::base::settings::Settings;
use crate::base::{read, write};
use cache::Cache;
use group::Group;
use link::{Frame, Request};
use links::Links;
use losses::Losses;
use route::Route;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, RwLock};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use traces::Traces;
use uringmq_proto::body::{self, route::TopicRouteData, topic::TopicConfig};
use uringmq_proto::codes::request;
use uringmq_proto::command::Value;
use uringmq_proto::headers::route::ABSENT_QUEUES;
use uringmq_remoting::local::Party;

const LOOKUP_MAX: Duration = Duration::from_secs(2);
/// How long sends avoid a broker that has not responded.
const AVOIDED: Duration = Duration::from_secs(5);
/// How long a call waits for a new master, polling the route every `FAILOVER_POLL`.
const FAILOVER_MAX: Duration = Duration::from_secs(5);
const FAILOVER_POLL: Duration = Duration::from_millis(50);
/// A call with no more time left than this does not wait for a failover.
const FAILOVER_LEFT_MIN: Duration = FAILOVER_POLL.saturating_mul(4);
/// How often the local broker is asked which replicas are silent.
const LOST_POLL: Duration = Duration::from_millis(100);

fn names_all_masters(response: &Frame) -> bool {
    body::parse::<TopicRouteData>(&response.body).is_ok_and(|data| {
        let route = Route::new(&data);
        !route.groups.is_empty() && !route.lacks_master()
    })
}

fn group_key(address: &str, name: &str) -> String {
    format!("{address} {name}")
}

pub(crate) struct Cluster {
    pub settings: Arc<Settings>,
    pub budgets: Arc<Budgets>,
    /// Whether the gateway is stopping, and so begins no more pops.
    pub is_stopping: AtomicBool,
    /// See [`links::LostBrokers`].
    pub lost: watch::Sender<Vec<String>>,
    pub traces: Traces,
    /// The gateway's own connections for lookups and traces, which are signed with the broker's credentials.
    links: Links,
    routes: Cache<Route>,
    groups: Cache<Group>,
    /// The index of the NameServer that last returned a route. It is tried first.
    name_server: AtomicUsize,
    /// The address of each broker that has not responded, and when that was.
    avoided: RwLock<Vec<(Box<str>, Instant)>>,
}

impl Cluster {
    pub(crate) fn new(settings: Settings) -> Arc<Self> {
        let budgets = Arc::new(Budgets::new(settings.pools.clone()));
        let settings = Arc::new(settings);
        let lost = watch::Sender::new(Vec::new());
        let links = Links::new(&settings, &budgets, lost.subscribe(), Party::Server, None);
        let name_server = AtomicUsize::new(settings.local_name_server().unwrap_or(0));
        let traces = Traces::default();
        traces.configure(&*settings.broker);
        let (is_stopping, routes, groups, avoided) = Default::default();
        Arc::new(Cluster { settings, budgets, is_stopping, lost, traces, links, routes, groups, name_server, avoided })
    }

    /// Tells all links which replicas the local broker has lost.
    pub(crate) async fn watch_replicas(self: Arc<Self>) {
        let (broker, mut losses) = (&self.settings.broker, Losses::default());
        while let Some(silent) = broker.silent_replicas() {
            let lost = losses.among(silent, broker.master_address(), Instant::now());
            if *self.lost.borrow() != lost {
                self.lost.send_replace(lost);
            }
            tokio::time::sleep(LOST_POLL).await;
        }
    }

    pub(crate) async fn route(self: &Arc<Self>, topic: &str) -> Outcome<Arc<Route>> {
        self.routes.get(topic, |old| Box::pin(route_lookup::fetch(self.clone(), topic.to_owned(), old))).await
    }

    /// A route that passes `check`. A cached route that fails is fetched again, since the topic may have changed.
    pub(crate) async fn checked_route(
        self: &Arc<Self>,
        topic: &str,
        check: impl Fn(&Route) -> Outcome<()>,
    ) -> Outcome<Arc<Route>> {
        let cached = self.route(topic).await?;
        if check(&cached).is_ok() {
            return Ok(cached);
        }
        self.invalidate_route(topic);
        self.route(topic).await.and_then(|route| check(&route).map(|()| route))
    }

    /// Sleeps briefly and returns a refreshed route, for a retry during a failover. Returns `None` if the call should
    /// fail instead: it has waited too long since `since`, has too little time `left`, or the lookup failed.
    pub(crate) async fn await_failover(
        self: &Arc<Self>,
        topic: &str,
        since: Instant,
        left: Duration,
    ) -> Option<Arc<Route>> {
        if since.elapsed() >= FAILOVER_MAX || left <= FAILOVER_LEFT_MIN {
            return None;
        }
        self.invalidate_route(topic);
        tokio::time::sleep(FAILOVER_POLL).await;
        self.route(topic).await.ok()
    }

    pub(crate) fn invalidate_route(&self, topic: &str) {
        self.routes.invalidate(topic);
    }

    /// Returns a consumer group's configuration from the broker at `address`, or from the cache. The lookup may
    /// auto-create the group, so check the client's permissions first.
    pub(crate) async fn group(self: &Arc<Self>, address: &str, name: &str) -> Outcome<Arc<Group>> {
        let key = group_key(address, name);
        self.groups.get(&key, |_| Box::pin(self.clone().fetch_group(address.to_owned(), name.to_owned()))).await
    }

    /// As [`Cluster::group`], but first invalidates the cached configuration.
    pub(crate) async fn refreshed_group(self: &Arc<Self>, address: &str, name: &str) -> Outcome<Arc<Group>> {
        self.groups.invalidate(&group_key(address, name));
        self.group(address, name).await
    }

    /// Records a failed request. An unreachable broker is avoided for a while, and the topic's route is invalidated if
    /// the error suggests that it has changed.
    pub(crate) fn record_fault(&self, topic: &str, address: &str, fault: &Fault) {
        if fault.is_unsent || fault.code == Code::ProxyTimeout {
            let mut avoided = write(&self.avoided);
            avoided.retain(|(known, _)| &**known != address);
            avoided.push((address.into(), Instant::now()));
        }
        if fault.is_unsent || !fault.is_client_error() || matches!(fault.code, Code::TopicNotFound | Code::Forbidden) {
            self.invalidate_route(topic);
        }
    }

    pub(crate) fn is_avoided(&self, address: &str) -> bool {
        read(&self.avoided).iter().any(|(known, since)| &**known == address && since.elapsed() < AVOIDED)
    }

    pub(crate) fn sweep(&self) {
        self.routes.sweep();
        self.groups.sweep();
        write(&self.avoided).retain(|(_, since)| since.elapsed() < AVOIDED);
    }

    async fn look_up(&self, address: &str, code: i32, ext: &[(&str, Value<'_>)]) -> Outcome<Frame> {
        self.ask_as_gateway(address, Request::new(code, ext, LOOKUP_MAX)).await
    }

    async fn ask_as_gateway(&self, address: &str, request: Request<'_>) -> Outcome<Frame> {
        let asked = self.links.to(address).ask(request, self.settings.transport.credentials()).await;
        // A refusal of the gateway's credentials is not the client's fault.
        asked?.ok().map_err(|fault| match fault.code {
            Code::Unauthorized => Fault::internal(format!("{address} refuses this gateway: {}", fault.message)),
            _ => fault,
        })
    }

    async fn fetch_group(self: Arc<Self>, address: String, name: String) -> Outcome<Group> {
        match self.look_up(&address, request::GET_SUBSCRIPTIONGROUP_CONFIG, &[("group", name.as_str().into())]).await {
            Ok(found) => body::parse(&found.body).map(Group::new).map_err(Fault::internal),
            Err(fault) if fault.code == Code::ConsumerGroupNotFound => Err(Fault::new(
                fault.code,
                format!("the group {name} does not exist on {address}; `uringmq admin updateSubGroup` creates it"),
            )),
            Err(fault) => Err(fault),
        }
    }

    /// Fetches a topic's route. All NameServers are tried before the topic or a master counts as missing, because a
    /// NameServer may have just restarted, or be out of that master's reach.
    async fn ask_name_servers(&self, topic: &str) -> Outcome<Frame> {
        let servers = self.settings.broker.name_servers();
        let first = self.name_server.load(Relaxed);
        let mut why = Fault::internal("this broker has no NameServer (namesrvAddr)");
        let mut without_master = None;
        let ext = [("topic", topic.into()), (ABSENT_QUEUES, true.into())];
        for index in (0..servers.len()).map(|step| (first + step) % servers.len()) {
            match self.look_up(&servers[index], request::GET_ROUTEINFO_BY_TOPIC, &ext).await {
                Ok(found) if names_all_masters(&found) => {
                    self.name_server.store(index, Relaxed);
                    return Ok(found);
                }
                Ok(found) => without_master = without_master.or(Some(found)),
                Err(fault) if fault.code == Code::TopicNotFound => {
                    let text = format!(
                        "the topic {topic} has no route; `uringmq admin updateTopic -a +message.type=TYPE` creates it"
                    );
                    why = Fault::new(fault.code, text);
                }
                Err(fault) if why.code != Code::TopicNotFound => why = fault,
                Err(_) => {}
            }
        }
        without_master.ok_or(why)
    }

    /// Fetches the topic's settings from the local broker if it is a master of the topic, and otherwise from the
    /// first master that responds. If none responds and the local broker is a slave, its copy is used.
    async fn fetch_config(&self, topic: &str, route: &Route) -> Outcome<TopicConfig> {
        // A group's addresses are sorted by broker id, so the first is its master's if it has one.
        let mut addresses = Vec::from_iter(route.groups.iter().filter_map(|group| group.addresses.values().next()));
        // `false` sorts first: the local broker, and then those that are not avoided.
        addresses.sort_by_key(|address| (**address != self.settings.address, self.is_avoided(address)));
        let mut slaves = route.groups.iter().flat_map(|group| group.addresses.values().skip(1));
        addresses.extend(slaves.find(|address| **address == self.settings.address));
        let mut why = Fault::new(Code::TopicNotFound, format!("the topic {topic} has no broker"));
        for address in addresses {
            match self.look_up(address, request::GET_TOPIC_CONFIG, &[("topic", topic.into())]).await {
                Ok(found) => return body::parse(&found.body).map_err(Fault::internal),
                Err(fault) => {
                    // No topic is named, so that the route which is being fetched is not invalidated.
                    self.record_fault("", address, &fault);
                    why = fault;
                }
            }
        }
        Err(why)
    }
}
