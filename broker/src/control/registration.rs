//! Registers this broker's topics with the NameServers, as part of the control role. The broker sends the full table at
//! startup and every `registerNameServerPeriod`, sends changes immediately, and unregisters at shutdown.
//!
//! Each NameServer has its own task ([`server`]), so an unreachable NameServer delays neither the others nor any
//! client. Changes are sent incrementally. A NameServer that missed a change, because it was down or rejected it, gets
//! the full table next time. A NameServer in the same process is contacted by its address like any other.
//!
//! Each request states the names that it covers, so that a UringMQ NameServer also removes the routes of the topics
//! that this broker no longer has.
mod address_server;
mod aliases;
pub(crate) mod discovery;
pub(crate) mod moving;
mod payload;
pub(crate) mod resolve;
mod server;
pub(crate) mod slaves;

use crate::control::{Control, REGISTRATION_WAIT_MAX, is_stopping};
use discovery::Discovery;
use futures_lite::future;
use hashbrown::HashMap;
use payload::{PART_TOPICS, Parts, Payload};
use server::{Health, LinkError, PendingChanges, Server};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tracing::{debug, info, warn};
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_rules::findings::Level;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::sharded::Remote;
use uringmq_proto::body::register::{Coverage, Part};
use uringmq_proto::body::route::{BrokerMemberGroup, BrokerMemberGroupBody, ClusterInfo, TopicRouteData};
use uringmq_proto::body::stats::KvTable;
use uringmq_proto::body::topic::DataVersion;
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::{OwnedCommand, Value};
use uringmq_proto::headers::route::{
    FORWARDING, NO_ALIASES, OUTSIDE_ADDRESS, OUTSIDE_CONFLICT, REPEATED, WANTS_WHOLE_TABLE,
};
use uringmq_proto::{fastjson, names, record};
use uringmq_remoting::Limits;
use uringmq_remoting::connection::{Conn, Conns};
use uringmq_runtime::{Timer, spawn_local, timeout};

const OUTSIDE_FINDING: &str = "outsideAddress";
const PERIOD_MIN_MS: u64 = 10_000;
const PERIOD_MAX_MS: u64 = 60_000;
/// The initial registration interval of a slave that does not know its master yet. It doubles up to the normal period.
const MASTER_PAUSE_FIRST: Duration = Duration::from_millis(500);
/// How long shutdown waits for the responses to `UNREGISTER_BROKER`.
const UNREGISTER_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a topic route from a NameServer is cached.
const ROUTE_TTL: Duration = Duration::from_secs(30);
/// How long the addresses of the cluster's brokers are cached.
const CLUSTER_TTL: Duration = Duration::from_secs(5);
const ROUTE_TIMEOUT: Duration = Duration::from_secs(1);

/// A cached topic route with its fetch time; `None` if the NameServer had no route.
type RouteSeen = (Instant, Option<Rc<TopicRouteData>>);

/// The registration state for all NameServers in use, and caches of their responses.
#[derive(Default)]
pub(crate) struct Registration {
    servers: RefCell<Vec<Rc<Server>>>,
    discovery: Discovery,
    aliases: aliases::Aliases,
    /// Whether NameServers are discovered by DNS or an address server. An empty list then means that none was found
    /// yet.
    uses_discovery: Cell<bool>,
    /// Whether [`start`] has been called. The broker registers with no NameServer before that.
    has_started: Cell<bool>,
    /// Whether any NameServer has accepted a registration since the start.
    has_registered: Cell<bool>,
    /// The time that startup already spent waiting for NameServers before the first registration.
    waited: Cell<Duration>,
    conns: Rc<Conns>,
    /// NameServer sockets inherited across a role change. They keep the broker's routes alive until it registers again.
    pub(crate) former: RefCell<Vec<OwnedFd>>,
    /// The sequence number of the latest change to register.
    ticket: Cell<u64>,
    /// The topic table's data version when the latest registration began.
    pub(super) sent_version: Cell<Option<DataVersion>>,
    /// On a slave, the master's last known addresses.
    master: RefCell<Option<Master>>,
    routes: RefCell<HashMap<String, RouteSeen>>,
    cluster: RefCell<Option<(Instant, ClusterInfo)>>,
}

/// The addresses at which a slave reaches its master.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Master {
    /// The replication address, `brokerIP2:haListenPort`.
    pub ha: String,
    /// The address for remoting requests.
    pub broker: String,
}

impl Registration {
    /// Returns the NameServer sockets that must stay open to keep this broker's routes alive.
    pub(super) fn sockets(&self) -> Vec<OwnedFd> {
        let own = Vec::from_iter(self.servers.borrow().iter().filter_map(|server| server.open_conn()?.duplicate()));
        if self.up().0 > 0 { own } else { self.former.take().into_iter().chain(own).collect() }
    }

    pub(crate) fn master(&self) -> Option<Master> {
        self.master.borrow().clone()
    }

    /// Sets the master's addresses in controller mode, where the NameServers' view is ignored.
    pub(crate) fn set_master(&self, master: Master) {
        *self.master.borrow_mut() = Some(master);
    }

    /// Records the master's addresses as reported by a NameServer or the master. Does nothing unless both are given.
    pub(crate) fn take_master(&self, ha: Option<&str>, broker: Option<&str>) {
        let [Some(ha), Some(broker)] = [ha, broker].map(|given| given.filter(|text| !text.is_empty())) else { return };
        let master = Some(Master { ha: ha.to_owned(), broker: broker.to_owned() });
        let previous = self.master.replace(master.clone());
        if previous != master {
            info!(ha, broker, "master address updated");
        }
    }

    pub(crate) fn master_ha_address(&self) -> Option<String> {
        self.master().map(|master| master.ha)
    }

    /// Schedules the registration of `topics` with every NameServer. Returns a ticket for [`Registration::settled`].
    pub(crate) fn announce(&self, topics: &[Arc<str>]) -> u64 {
        self.ticket.set(self.ticket.get() + 1);
        self.servers.borrow().iter().for_each(|server| server.queue(topics));
        self.ticket.get()
    }

    /// Schedules the registration of all topics with every NameServer. Returns a ticket for `settled`.
    pub(crate) fn announce_all(&self) -> u64 {
        self.ticket.set(self.ticket.get() + 1);
        self.servers.borrow().iter().for_each(|server| server.queue_all());
        self.ticket.get()
    }

    /// Waits up to `limit` until the change with `ticket` was sent to every healthy NameServer. A slower NameServer is
    /// marked down, and is not waited for again until a registration with it succeeds.
    pub(crate) async fn settled(&self, ticket: u64, limit: Duration) {
        let up = |server: &&Rc<Server>| server.health.get() == Health::Up;
        let waited: Vec<Rc<Server>> = self.servers.borrow().iter().filter(up).cloned().collect();
        wait_for(&waited, ticket, limit).await;
        for server in waited.iter().filter(|server| server.done.at() < ticket) {
            server.health.set(Health::Down);
        }
    }

    /// Waits up to `limit` until registration has been attempted once with every NameServer.
    pub(crate) async fn first(&self, limit: Duration) {
        let all = self.servers.borrow().clone();
        wait_for(&all, self.ticket.get(), limit).await;
    }

    /// Returns the numbers of healthy and of all NameServers. Discovery without a result counts as one NameServer that
    /// is down.
    pub(crate) fn up(&self) -> (usize, usize) {
        let servers = self.servers.borrow();
        let all = servers.len().max(self.uses_discovery.get().into());
        (servers.iter().filter(|server| server.health.get() == Health::Up).count(), all)
    }

    /// Returns the master's address for a broker name, cached for a few seconds. `None` if no NameServer responds or
    /// the master is unknown.
    pub(crate) async fn master_of(&self, broker: &str) -> Option<String> {
        self.replicas_of(broker).await?.remove(&0)
    }

    /// Returns the addresses of the replicas of a broker name, by broker id. The result is cached for `CLUSTER_TTL`.
    pub(crate) async fn replicas_of(&self, broker: &str) -> Option<BTreeMap<i64, String>> {
        let fresh = self.cluster.borrow().as_ref().is_some_and(|(at, _)| at.elapsed() < CLUSTER_TTL);
        if !fresh {
            let answer = self.ask(request::GET_BROKER_CLUSTER_INFO, &[]).await?;
            let cluster = fastjson::from_slice(&answer.body).ok()?;
            *self.cluster.borrow_mut() = Some((Instant::now(), cluster));
        }
        let cluster = self.cluster.borrow();
        let (_, cluster) = cluster.as_ref()?;
        Some(cluster.broker_addr_table.get(broker)?.broker_addrs.0.clone())
    }

    /// Returns a topic's route, cached for up to 30 s. `None` if no NameServer responds or the topic has no route.
    pub(crate) async fn route(&self, topic: &str) -> Option<Rc<TopicRouteData>> {
        self.route_within(topic, ROUTE_TTL).await
    }

    /// As `route`, but uses a cached route only if it is younger than `max_age`.
    pub(crate) async fn route_within(&self, topic: &str, max_age: Duration) -> Option<Rc<TopicRouteData>> {
        if let Some((at, route)) = self.routes.borrow().get(topic)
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
        let mut routes = self.routes.borrow_mut();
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
        servers.sort_by_key(|server| server.health.get() != Health::Up);
        for server in servers {
            let Some(conn) = server.open_conn() else { continue };
            match conn.call(code, ext, &[], ROUTE_TIMEOUT).await {
                Ok(answer) => return Some(answer),
                Err(error) => {
                    debug!(namesrv = %server.at, code, %error, "NameServer request failed; trying the next one");
                    server.health.set(Health::Down);
                }
            }
        }
        None
    }
}

async fn wait_for(servers: &[Rc<Server>], ticket: u64, limit: Duration) {
    let all = async {
        for server in servers {
            server.done.reached(ticket).await;
        }
    };
    timeout(limit, all).await;
}

/// Starts a registration task for each NameServer, and the tasks that track changes of their list and addresses. Must
/// run on shard 0.
pub(crate) fn start(control: &'static Control) {
    control.registration.has_started.set(true);
    moving::follow_updates(&control.shard); // a broker that has restarted itself inherits the updates
    discovery::start(control);
    follow_list(control);
    spawn_local(async move {
        while !is_stopping(control) {
            Timer::new(resolve_period(&control.shard.config())).await;
            follow_list(control);
            let servers = control.registration.servers.borrow().clone();
            // Resolve concurrently, so that one slow lookup does not delay the others.
            let check = |server: Rc<Server>| spawn_local(async move { server.check_address().await });
            let checks: Vec<_> = servers.into_iter().map(check).collect();
            for check in checks {
                check.await;
            }
        }
    })
    .detach();
}

/// Waits until the NameServers are known and each was tried once. Time that startup already spent waiting for them
/// counts against `limit`.
pub(super) async fn wait_for_first(control: &'static Control, limit: Duration) {
    let registration = &control.registration;
    let tried = async {
        discovery::first(control).await;
        registration.first(limit).await;
    };
    future::or(tried, control.shard.sleep(limit.saturating_sub(registration.waited.get()))).await;
}

fn resolve_period(config: &BrokerConfig) -> Duration {
    Duration::from_millis(config.namesrv_resolve_ms.max(1_000))
}

/// Returns the configuration with `namesrvAddr` set to the NameServers in use. Must run on shard 0.
pub(crate) fn config_in_use(control: &Control) -> Arc<BrokerConfig> {
    let mut config = control.shard.config();
    if discovery::is_on(&config) {
        Arc::make_mut(&mut config).namesrv_addr = discovery::name_servers(control);
    }
    config
}

/// Applies a run-time update of `namesrvAddr`: registers with added NameServers and unregisters from removed ones.
pub(crate) fn reload(control: &'static Control) {
    control.registration.discovery.changed.set();
    follow_list(control);
}

/// Registers with the NameServers that are new in the list, and unregisters from those that have left it.
fn follow_list(control: &'static Control) {
    let registration = &control.registration;
    if is_stopping(control) || !registration.has_started.get() {
        return;
    }
    registration.uses_discovery.set(discovery::is_on(&control.shard.config()));
    let wanted = discovery::name_servers(control).0;
    let servers = &registration.servers;
    servers.borrow_mut().retain(|server| {
        let keep = wanted.contains(&server.at);
        if !keep {
            server.remove();
        }
        keep
    });
    for at in &wanted {
        if servers.borrow().iter().any(|server| server.at == *at) {
            continue;
        }
        let server = Server::new(at.clone());
        servers.borrow_mut().push(server.clone());
        if control.shard.config().slave_acting_master {
            spawn_local(keep_alive(control, server.clone())).detach();
        }
        spawn_local(keep_registered(control, server)).detach();
    }
}

/// Registers all topics again after a change of the broker's permission, which masks the registered topic permissions.
pub(crate) fn permission_changed(control: &Control) {
    control.topics.borrow_mut().step_version(control.shard.now_ms());
    control.registration.announce_all();
}

/// Adds or removes the route of the template of new topics, after a change of `autoCreateTopicEnable`.
pub(crate) async fn auto_creation_changed(control: &Control) {
    control.topics.borrow_mut().step_version(control.shard.now_ms());
    let ticket = control.registration.announce(&[names::AUTO_CREATE_TOPIC.into()]);
    control.registration.settled(ticket, REGISTRATION_WAIT_MAX).await;
}

/// Reports a master's SyncStateSet to the NameServers, if a topic has aliases. Can be called on any shard.
pub(crate) fn report_members(control: &Remote<Control>, members: BTreeSet<i64>) {
    let report = move |control: &'static Control| {
        if let Some(topic) = control.registration.aliases.set_members(&control.shard, members) {
            control.registration.announce(&[topic]);
        }
    };
    control.post(report);
}

/// Unregisters the broker from the NameServers, waiting at most one second.
pub(crate) async fn stop(control: &Control) {
    let registration = &control.registration;
    let servers = registration.servers.borrow().clone();
    let leaving: Vec<_> =
        servers.into_iter().map(|server| spawn_local(unregister(control.shard.clone(), server))).collect();
    let all = async {
        for task in leaving {
            task.await;
        }
    };
    timeout(UNREGISTER_TIMEOUT, all).await;
}

async fn unregister(shard: Rc<Shard>, server: Rc<Server>) {
    let Some(conn) = server.open_conn() else { return };
    let ext = identity(&shard, &server);
    match conn.call(request::UNREGISTER_BROKER, &ext, &[], UNREGISTER_TIMEOUT).await {
        Ok(answer) => info!(namesrv = %conn.peer(), code = answer.code, "unregistered"),
        Err(e) => warn!(namesrv = %conn.peer(), error = %e, "failed to unregister from NameServer"),
    }
    conn.close("the broker is shutting down");
}

fn period(config: &BrokerConfig) -> Duration {
    Duration::from_millis(config.register_period_ms.clamp(PERIOD_MIN_MS, PERIOD_MAX_MS))
}

/// Whether this is a slave that still has to learn its master's address from a registration response.
fn lacks_master(control: &Control) -> bool {
    let config = control.shard.config.borrow();
    let needs_one = control.shard.is_slave() && !config.controller_mode && config.ha_master_address.is_empty();
    needs_one && control.registration.master.borrow().is_none()
}

/// Keeps the broker registered with one NameServer, until shutdown or until that NameServer leaves the list.
async fn keep_registered(control: &Control, server: Rc<Server>) {
    let shard = &control.shard;
    let registration = &control.registration;
    let mut due = Instant::now();
    let mut master_pause = MASTER_PAUSE_FIRST;
    loop {
        server.wait(due).await;
        if is_stopping(control) {
            return;
        }
        if server.is_removed() {
            if server.open_conn().is_some() {
                unregister(shard.clone(), server.clone()).await;
                // The list may still have the same NameServer under another name or address. Register again to restore
                // the routes that `unregister` has just removed there.
                registration.announce_all();
            }
            server.done.raise(u64::MAX);
            return;
        }
        let ticket = registration.ticket.get();
        let periodic = Instant::now() >= due;
        let pending = match server.take_pending() {
            PendingChanges::Nothing if !periodic => continue,
            _ if periodic => PendingChanges::Everything,
            pending => pending,
        };
        let everything = pending == PendingChanges::Everything;
        match register_pending(control, &server, pending).await {
            Ok(()) => {
                if everything {
                    let mut pause = period(&shard.config());
                    if lacks_master(control) && master_pause < pause {
                        if master_pause == MASTER_PAUSE_FIRST {
                            info!(namesrv = %server.at, "the NameServer knows no master for this slave yet; asking again");
                        }
                        pause = master_pause;
                        master_pause *= 2;
                    }
                    due = Instant::now() + pause;
                }
                registration.has_registered.set(true);
                if server.succeeded() {
                    info!(namesrv = %server.at, "registered");
                }
            }
            Err(e) if is_stopping(control) => {
                debug!(namesrv = %server.at, error = %e, "registration abandoned: shutting down")
            }
            Err(e) => {
                if server.failed(e.is_unreachable()) {
                    warn!(namesrv = %server.at, error = %e, "cannot register with NameServer; retrying");
                } else {
                    debug!(namesrv = %server.at, error = %e, "cannot register with NameServer");
                }
            }
        }
        registration.aliases.check(shard, &registration.servers.borrow());
        server.done.raise(ticket);
    }
}

/// Sends `BROKER_HEARTBEAT` to one NameServer periodically. With `enableSlaveActingMaster`, the NameServer drops a
/// broker after `brokerNotActiveTimeoutMillis` without a heartbeat.
async fn keep_alive(control: &Control, server: Rc<Server>) {
    while !is_stopping(control) && !server.is_removed() {
        Timer::new(Duration::from_millis(control.shard.config().broker_heartbeat_ms)).await;
        if server.health.get() == Health::Up
            && let Some(conn) = server.open_conn()
        {
            conn.oneway(request::BROKER_HEARTBEAT, &identity(&control.shard, &server), &[]);
        }
    }
}

/// Registers pending changes with one NameServer. The whole table is sent if it asks for that, or rejects an
/// incremental registration, as Apache's does for an unknown broker.
async fn register_pending(control: &Control, server: &Rc<Server>, pending: PendingChanges) -> Result<(), LinkError> {
    let shard = &control.shard;
    let config = shard.config();
    let registration = &control.registration;
    let address = shard.address();
    let limits = Limits { idle_ms: config.idle_seconds * 1000, ..Limits::default() };
    let connect_timeout = Duration::from_millis(config.connect_timeout_ms);
    registration.conns.secure(&shard.config.borrow().transport);
    let conn = server.connect(&registration.conns, &limits, connect_timeout).await?;
    let timeout = Duration::from_millis(config.register_timeout_ms);
    if !["", address.as_str()].contains(&server.address.borrow().as_str()) {
        // The old address would time out at the NameServer, which then closes the connection. This comes first, because
        // a NameServer may remove a broker by its id.
        conn.call(request::UNREGISTER_BROKER, &identity(shard, server), &[], timeout).await?;
    }
    server.address.replace(address);
    let is_incremental = matches!(pending, PendingChanges::Topics(_));
    if let PendingChanges::Topics(topics) = pending
        && takes_changes(control, server, &topics)
    {
        match register(control, server, &conn, Parts::new(control, Some(topics)), timeout).await {
            Err(LinkError::Refused { code, remark }) => {
                debug!(namesrv = %server.at, code, remark, "incremental registration rejected; sending all topics");
            }
            Ok(()) if server.wants_whole_table.get() == Some(true) => {}
            other => return other,
        }
    }
    let mut all = Parts::new(control, None);
    if !is_incremental && (!config.force_register || control.topics.borrow().count() > PART_TOPICS) {
        all.is_new = is_changed(control, server, &conn, timeout).await?;
    }
    let is_outside_due =
        *server.outside_address.borrow() != config.outside_address || shard.findings.level(OUTSIDE_FINDING).is_some();
    // The NameServer may have this version from before a restart, when another role or settings gave other routes.
    let is_unconfirmed = server.health.get() != Health::Up;
    if all.is_new || is_unconfirmed || config.force_register || lacks_master(control) || is_outside_due {
        register(control, server, &conn, all, timeout).await
    } else {
        Ok(())
    }
}

/// Whether a registration of only `names` brings `server` up to date. A NameServer that ignores coverage can notice a
/// deletion only in a whole table (`deleteTopicWithBrokerRegistration`).
fn takes_changes(control: &Control, server: &Server, names: &BTreeSet<Arc<str>>) -> bool {
    if server.wants_whole_table.get().is_some() {
        return true;
    }
    let config = control.shard.config();
    let topics = control.topics.borrow();
    !names.is_empty() && names.iter().all(|name| payload::routed(&topics, &config, name).is_some())
}

async fn register(
    control: &Control,
    server: &Server,
    conn: &Conn,
    mut parts: Parts,
    timeout: Duration,
) -> Result<(), LinkError> {
    // Stop sending parts of the topic table at shutdown, because they would undo `UNREGISTER_BROKER`.
    while !is_stopping(control)
        && let Some(payload) = parts.next(control)
    {
        register_part(control, server, conn, &payload, timeout).await?;
    }
    Ok(())
}

async fn register_part(
    control: &Control,
    server: &Server,
    conn: &Conn,
    Payload { body, part, coverage }: &Payload,
    timeout: Duration,
) -> Result<(), LinkError> {
    let shard = &control.shard;
    let config = shard.config();
    let mut ext = identity(shard, server);
    ext.extend([
        ("haServerAddr", Value::from(config.ha_addr())),
        ("enableActingMaster", Value::from(config.slave_acting_master)),
        ("compressed", Value::from(config.compressed_register)),
        ("bodyCrc32", Value::from(record::body_crc(body))),
        (Coverage::FIELD, Value::from(coverage.encode())),
    ]);
    ext.extend(part.map(|part| (Part::FIELD, Value::from(part.name()))));
    ext.extend(control.registration.has_registered.get().then(|| (REPEATED, Value::from(true))));
    ext.extend(control.registration.aliases.field(&config));
    if config.slave_acting_master {
        ext.push(("heartbeatTimeoutMillis", Value::from(config.broker_not_active_ms)));
    }
    if !config.outside_address.is_empty() {
        ext.push((OUTSIDE_ADDRESS, Value::from(config.outside_address.clone())));
    }
    let answer = expect_ok(conn.call(request::REGISTER_BROKER, &ext, body, timeout).await?)?;
    server.wants_whole_table.set(answer.get(WANTS_WHOLE_TABLE).map(|wanted| wanted == "true"));
    server.outside_address.replace(config.outside_address.clone());
    server.alias_obstacle.set(aliases::obstacle(&config, answer.get(FORWARDING)));
    report_conflict(shard, &config.outside_address, answer.get(OUTSIDE_CONFLICT));
    if shard.is_slave() && !config.controller_mode {
        control.registration.take_master(answer.get("haServerAddr"), answer.get("masterAddr"));
    }
    if !answer.body.is_empty() {
        take_order_config(control, &answer.body);
    }
    Ok(())
}

fn report_conflict(shard: &Shard, outside: &str, other: Option<&str>) {
    match other {
        None if !outside.is_empty() => {} // this NameServer knows no outside addresses
        None | Some("") => shard.findings.clear(OUTSIDE_FINDING),
        Some(other) => {
            let text = format!("the broker at {other} has outsideAddress={outside} too; give each broker its own");
            shard.findings.set(OUTSIDE_FINDING, Level::Fault, text);
        }
    }
}

/// Whether the NameServer's data version for this broker's topics differs from the local version.
async fn is_changed(control: &Control, server: &Server, conn: &Conn, timeout: Duration) -> Result<bool, LinkError> {
    let version: DataVersion = control.topics.borrow().version();
    let body = fastjson::to_vec(&version);
    let answer =
        expect_ok(conn.call(request::QUERY_DATA_VERSION, &identity(&control.shard, server), &body, timeout).await?)?;
    Ok(answer.get("changed") != Some("false"))
}

fn expect_ok(answer: OwnedCommand) -> Result<OwnedCommand, LinkError> {
    match answer.code {
        response::SUCCESS => Ok(answer),
        code => Err(LinkError::Refused { code, remark: answer.remark.unwrap_or_default() }),
    }
}

/// The request header fields that identify this broker to `server`.
fn identity(shard: &Shard, server: &Server) -> Vec<(&'static str, Value<'static>)> {
    let config = shard.config();
    vec![
        ("brokerName", Value::from(config.broker_name.clone())),
        ("brokerAddr", Value::from(server.address.borrow().clone())),
        ("clusterName", Value::from(config.cluster_name.clone())),
        ("brokerId", Value::from(config.broker_id)),
    ]
}

/// Marks local topics as ordered if the NameServer's order topic configuration lists them. A malformed body is ignored,
/// so that it cannot fail the registration.
fn take_order_config(control: &Control, body: &[u8]) {
    let table = match fastjson::from_slice::<KvTable>(body) {
        Ok(table) => table.table,
        Err(e) => return debug!(error = %e, "failed to parse the order topic configuration; ignoring it"),
    };
    let names = table.keys().map(String::as_str);
    let changed = control.topics.borrow_mut().set_order(names, control.shard.now_ms());
    if !changed.is_empty() {
        let names: Vec<Arc<str>> = changed.iter().map(|topic| topic.name.clone()).collect();
        info!(topics = ?names, "topics marked as ordered by the NameServer's configuration");
        // Do not wait for the change to be registered: this is the registration task, which would wait for itself.
        let _ = control.topics_changed(&names);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_period_is_clamped() {
        let with = |ms| {
            let mut config = BrokerConfig::default();
            config.register_period_ms = ms;
            period(&config).as_millis()
        };
        assert_eq!((with(1), with(30_000), with(99_999)), (10_000, 30_000, 60_000));
    }

    #[test]
    fn a_refusal_includes_the_name_servers_remark() {
        let refused =
            OwnedCommand { code: 1, remark: Some("register broker failed".into()), ..OwnedCommand::default() };
        let error = expect_ok(refused).unwrap_err().to_string();
        assert_eq!(error, "NameServer returned code 1: register broker failed");
        assert!(expect_ok(OwnedCommand::default()).is_ok());
    }
}
