//! Keeps a copy of the broker's [`Host`] in the front, so that the gateway runs there as it would in the broker's process.
//!
//! The broker's [`Feeder`] sends an [`Update`] every [`PERIOD`], and the front's [`Session`] responds with a [`Report`].
//! A change of users is sent at once, and its author gets a response only after that report. So a client can use a new
//! user as soon as it exists.
use super::door::{Door, Messages, Opening};
use crate::ports::Addresses;
use arc_swap::ArcSwap;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::io;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, mpsc};
use std::time::Duration;
use tracing::debug;
use uringmq_base::memory::{Account, Pool};
use uringmq_broker::server::embedded::{GroupState, Host};
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_shard::base::stop_signal::StopHandle;
use uringmq_config::settings::listed::Listed;
use uringmq_monitor::{Watch, logs};
use uringmq_remoting::local::LocalConnector;
use uringmq_security::Transport;
use uringmq_security::acl::{AclStore, Feed, Snapshot};

const PERIOD: Duration = Duration::from_millis(100);
/// The period while the broker waits for the gateway to stop.
const STOPPING_PERIOD: Duration = Duration::from_millis(5);
/// How long a change of users waits for the front.
const REPORT_WAIT_MAX: Duration = Duration::from_secs(1);
/// How long the HTTP port's requests wait for a restarting broker. Later ones learn at once that it is starting.
const RESTART_WAIT_MAX: Duration = Duration::from_secs(3);
/// The pause before the front tries again to reach a broker, for example for lack of descriptors.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The first of a session has every field. Later ones leave out what has not changed.
#[derive(Serialize, Deserialize)]
pub(super) struct Update {
    resources: Option<Resources>,
    /// Every key of the running configuration.
    keys: Option<Vec<(String, String)>>,
    users: Option<Snapshot>,
    /// The broker's address in routes.
    address: String,
    group: GroupState,
    /// The broker is about to exit, so the gateway must stop.
    must_stop: bool,
}

/// The gateway's share of the host, which the broker's first role decides.
#[derive(Serialize, Deserialize)]
struct Resources {
    cpus: Vec<usize>,
    parallelism: usize,
    pool_limits: [usize; 3],
}

#[derive(Serialize, Deserialize)]
struct Report {
    addresses: Result<Addresses, String>,
    /// What the gateway uses of each of [`Host::pools`].
    memory_bytes: [usize; 3],
    needs_broker: bool,
}

/// The broker's side of a session.
pub(super) struct Feeder {
    host: Host,
    users: Feed,
    last_config: Option<Arc<BrokerConfig>>,
    /// Each message asks for an update at once. The feeder drops it after the report.
    wake: mpsc::Sender<mpsc::Sender<()>>,
    woken: mpsc::Receiver<mpsc::Sender<()>>,
}

impl Feeder {
    pub(super) fn new(host: &Host) -> Self {
        let (wake, woken) = mpsc::channel();
        let users = Feed::new(host.users.clone(), Self::waker_of(wake.clone()));
        Feeder { host: host.clone(), users, last_config: None, wake, woken }
    }

    /// Returns a function that has an update sent, and waits for its report.
    pub(super) fn waker(&self) -> impl Fn() + Send + Sync + use<> {
        Self::waker_of(self.wake.clone())
    }

    fn waker_of(wake: mpsc::Sender<mpsc::Sender<()>>) -> impl Fn() + Send + Sync {
        move || {
            let (waiter, is_done) = mpsc::channel();
            if wake.send(waiter).is_ok() {
                let _ = is_done.recv_timeout(REPORT_WAIT_MAX); // A front that hangs gets the update when it resumes.
            }
        }
    }

    /// Feeds the front until that has ended. `outcome` gets the addresses of the first report.
    pub(super) fn run(
        mut self,
        socket: UnixStream,
        outcome: &mpsc::Sender<Result<Addresses, String>>,
    ) -> io::Result<()> {
        let mut front = Messages::from(socket);
        let mut outcome = Some(outcome);
        let mut waiters = Vec::new();
        // The broker's other clients get only what the gateway leaves of the memory.
        let mut charges = Vec::new();
        loop {
            waiters.extend(self.woken.try_iter());
            let update = self.next_update();
            front.send(&update)?;
            let report: Report = front.receive()?;
            waiters.clear();
            let earlier = charges.len();
            charges.extend(self.host.pools.iter().zip(report.memory_bytes).map(|(pool, bytes)| pool.charge(bytes)));
            charges.drain(..earlier);
            if let Some(outcome) = outcome.take() {
                let _ = outcome.send(report.addresses); // The start waits for it.
            }
            let is_stopping = update.must_stop && report.needs_broker;
            if update.must_stop && !is_stopping {
                self.host.delay_shutdown(false);
            }
            waiters.extend(self.woken.recv_timeout(if is_stopping { STOPPING_PERIOD } else { PERIOD }));
        }
    }

    fn next_update(&mut self) -> Update {
        let host = &self.host;
        let config = host.config.load_full();
        let last = self.last_config.replace(config.clone());
        let resources = || Resources {
            cpus: host.cpus.clone(),
            parallelism: host.parallelism,
            pool_limits: host.pools.each_ref().map(|pool| pool.limit()),
        };
        let keys = || config.rows().into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
        Update {
            resources: last.is_none().then(resources),
            keys: last.is_none_or(|last| !Arc::ptr_eq(&last, &config)).then(keys),
            users: self.users.take_snapshot(),
            address: config.moved_address().unwrap_or_else(|| host.address.clone()),
            group: GroupState::clone(&host.group.load()),
            must_stop: host.shutdown.requested() && !host.shutdown.should_restart(),
        }
    }
}

/// Creates the front's copy of the broker's `Host`, from the front's own `config` and the `first` update.
pub(super) fn create_host(
    mut first: Update,
    config: BrokerConfig,
    transport: Arc<Transport>,
    entrance: LocalConnector,
) -> Host {
    let (resources, users) = first.resources.take().zip(first.users.take()).expect("a first update has every field");
    let host = Host {
        entrance,
        address: first.address.clone(),
        config: Arc::new(ArcSwap::from_pointee(config)),
        group: Arc::default(),
        transport,
        users: Arc::new(AclStore::mirror(users)),
        cpus: resources.cpus,
        parallelism: resources.parallelism,
        pools: resources.pool_limits.map(Pool::new),
        shutdown: StopHandle::new(),
    };
    first.apply_to(&host);
    host
}

impl Update {
    pub(super) fn apply_to(self, host: &Host) {
        if let Some(keys) = self.keys {
            let old = host.config.load_full();
            let new = with_keys(&old, &keys);
            logs::follow(&old.monitor, &new.monitor);
            host.config.store(Arc::new(new));
        }
        if let Some(users) = self.users {
            host.users.follow(users);
        }
        let moved_to = if self.address == host.address { None } else { self.address.parse().ok() };
        host.config.load().moved_to.store(moved_to.map(Arc::new));
        host.group.store(Arc::new(self.group));
        if self.must_stop {
            host.shutdown.request();
        }
    }
}

/// Sets only the keys that differ. Secrets are shown alike on both sides, so they keep their values.
fn with_keys(old: &BrokerConfig, keys: &[(String, String)]) -> BrokerConfig {
    let values = HashMap::<_, _>::from_iter(old.rows());
    let mut new = old.clone();
    for (key, value) in keys.iter().filter(|(key, value)| values.get(key.as_str()) != Some(value)) {
        if let Some(Err(why)) = new.assign(key, value) {
            debug!(key, why, "the front keeps its own value of a key");
        }
    }
    new
}

/// The front's side of a session, which lasts for one role of the broker.
pub(super) struct Session(Messages);

impl Session {
    /// Waits for the broker's next start, and returns its first update. Returns `None` if the broker has ended instead.
    /// If the start takes long, the `servers` count as starting.
    pub(super) fn open(door: &Door, servers: &[Watch]) -> Option<(Session, Update)> {
        loop {
            let opened = door.open(&Opening::Mirror).and_then(|mut broker| {
                if !broker.has_news_within(RESTART_WAIT_MAX) {
                    servers.iter().for_each(Watch::await_restart);
                }
                let first = broker.receive()?;
                Ok((Session(broker), first))
            });
            match opened {
                Ok(opened) => return Some(opened),
                Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return None,
                Err(_) => std::thread::sleep(RETRY_PAUSE),
            }
        }
    }

    /// Responds to the first update, and applies the others until the broker's process ends or executes itself.
    pub(super) fn follow(&mut self, host: &Host, addresses: &Result<Addresses, String>) {
        loop {
            let needs_broker = host.delays_shutdown();
            if host.shutdown.requested() && !needs_broker {
                logs::summarise(); // The broker kills this process.
            }
            let memory_bytes = host.pools.clone().map(|pool| Account::new(pool).used());
            let report = Report { addresses: addresses.clone(), memory_bytes, needs_broker };
            match self.0.send(&report).and_then(|()| self.0.receive::<Update>()) {
                Ok(update) => update.apply_to(host),
                Err(_) => return,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_broker_rules::config::Machine;

    #[test]
    fn the_front_takes_the_brokers_keys_and_keeps_its_secrets() {
        let config = |more: &str| {
            let text = format!("consolePassword=secret\n{more}");
            BrokerConfig::from_text(None, &text, None, &Machine::this()).unwrap().0
        };
        let of_broker = config("maxMessageSize=70000\nnamesrvAddr=127.0.0.1:1;127.0.0.1:2\ntraceTopicEnable=true");
        let keys = Vec::from_iter(of_broker.rows().into_iter().map(|(key, value)| (key.to_owned(), value)));
        let of_front = with_keys(&config(""), &keys);
        assert_eq!(of_front.rows(), of_broker.rows());
        assert_eq!(of_front.console.password.of_user("admin").unwrap().secret(), "secret");
    }
}
