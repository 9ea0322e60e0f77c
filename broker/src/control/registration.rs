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
mod lookup;
pub(crate) mod moving;
mod payload;
mod requests;
pub(crate) mod resolve;
mod server;
pub(crate) mod slaves;

use crate::control::{Control, REGISTRATION_WAIT_MAX, is_stopping};
use discovery::Discovery;
use futures_lite::future;
use requests::{UNREGISTER_TIMEOUT, identity, lacks_master, register_pending, unregister};
use server::{Health, PendingChanges, Server};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tracing::{debug, info, warn};
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_shard::sharded::Remote;
use uringmq_proto::body::topic::DataVersion;
use uringmq_proto::codes::request;
use uringmq_proto::names;
use uringmq_remoting::connection::Conns;
use uringmq_runtime::{Timer, spawn_local, timeout};

const PERIOD_MIN_MS: u64 = 10_000;
const PERIOD_MAX_MS: u64 = 60_000;
/// The initial registration interval of a slave that does not know its master yet. It doubles up to the normal period.
const MASTER_PAUSE_FIRST: Duration = Duration::from_millis(500);

/// The registration state for all NameServers in use.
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
    former: RefCell<Vec<OwnedFd>>,
    /// The sequence number of the latest change to register.
    ticket: Cell<u64>,
    /// The topic table's data version when the latest registration began.
    sent_version: Cell<Option<DataVersion>>,
    /// On a slave, the master's last known addresses.
    master: RefCell<Option<Master>>,
    lookups: lookup::Lookups,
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
        let (healthy, _) = self.up();
        if healthy > 0 { own } else { self.former.take().into_iter().chain(own).collect() }
    }

    /// Holds the NameServer sockets of the former role open, until [`Self::close_former`].
    pub(crate) fn hold_former(&self, sockets: Vec<OwnedFd>) {
        self.former.replace(sockets);
    }

    pub(crate) fn close_former(&self) {
        self.former.take();
    }

    pub(super) fn has_sent(&self, version: DataVersion) -> bool {
        self.sent_version.get() == Some(version)
    }

    fn record_sent(&self, version: DataVersion) {
        self.sent_version.set(Some(version));
    }

    fn record_startup_wait(&self, waited: Duration) {
        self.waited.set(waited);
    }

    pub(crate) fn master(&self) -> Option<Master> {
        self.master.borrow().clone()
    }

    /// Sets the master's addresses in controller mode, where the NameServers' view is ignored.
    pub(crate) fn set_master(&self, master: Master) {
        *self.master.borrow_mut() = Some(master);
    }

    /// Records the master's addresses as reported by a NameServer or the master. Does nothing unless both are given.
    pub(crate) fn record_master(&self, ha: Option<&str>, broker: Option<&str>) {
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
        let up = |server: &&Rc<Server>| server.health() == Health::Up;
        let waited: Vec<Rc<Server>> = self.servers.borrow().iter().filter(up).cloned().collect();
        wait_for(&waited, ticket, limit).await;
        for server in waited.iter().filter(|server| server.done.at() < ticket) {
            server.mark_down();
        }
    }

    /// Waits up to `limit` until registration has been attempted once with every NameServer.
    pub(crate) async fn await_first_attempts(&self, limit: Duration) {
        let all = self.servers.borrow().clone();
        wait_for(&all, self.ticket.get(), limit).await;
    }

    /// Returns the numbers of healthy and of all NameServers. Discovery without a result counts as one NameServer that
    /// is down.
    pub(crate) fn up(&self) -> (usize, usize) {
        let servers = self.servers.borrow();
        let all = servers.len().max(self.uses_discovery.get().into());
        (servers.iter().filter(|server| server.health() == Health::Up).count(), all)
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
        registration.await_first_attempts(limit).await;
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
    control.topics.step_version();
    control.registration.announce_all();
}

/// Adds or removes the route of the template of new topics, after a change of `autoCreateTopicEnable`.
pub(crate) async fn auto_creation_changed(control: &Control) {
    control.topics.step_version();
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

fn period(config: &BrokerConfig) -> Duration {
    Duration::from_millis(config.register_period_ms.clamp(PERIOD_MIN_MS, PERIOD_MAX_MS))
}

/// Returns the time until the next full registration. A slave that lacks its master's address waits only
/// `master_pause`, which this doubles.
fn next_pause(control: &Control, server: &Server, master_pause: &mut Duration) -> Duration {
    let period = period(&control.shard.config());
    if !lacks_master(control) || *master_pause >= period {
        return period;
    }
    let pause = *master_pause;
    if pause == MASTER_PAUSE_FIRST {
        info!(namesrv = %server.at, "the NameServer knows no master for this slave yet; asking again");
    }
    *master_pause *= 2;
    pause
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
                    let pause = next_pause(control, &server, &mut master_pause);
                    due = Instant::now() + pause;
                }
                registration.has_registered.set(true);
                let has_come_up = server.record_success();
                if has_come_up {
                    info!(namesrv = %server.at, "registered");
                }
            }
            Err(e) if is_stopping(control) => {
                debug!(namesrv = %server.at, error = %e, "registration abandoned: shutting down")
            }
            Err(e) => {
                let is_first_failure = server.record_failure(e.is_unreachable());
                if is_first_failure {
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
        if server.health() == Health::Up
            && let Some(conn) = server.open_conn()
        {
            conn.oneway(request::BROKER_HEARTBEAT, &identity(&control.shard, &server), &[]);
        }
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
}
