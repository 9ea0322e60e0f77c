//! The settings and broker resources that the gateway is started with.
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use uringmq_base::memory::Pool;
use uringmq_remoting::local::LocalConnector;
use uringmq_security::Transport;
use uringmq_security::acl::AclStore;

/// The broker that hosts the gateway, with its settings that can change at run time.
pub trait Broker: Send + Sync {
    fn name_servers(&self) -> Vec<String>;
    fn message_bytes_max(&self) -> usize;
    fn delay_max_ms(&self) -> i64;
    fn has_light_queues(&self) -> bool;
    /// The broker's address in routes, if that has changed since [`Settings::address`].
    fn moved_address(&self) -> Option<String> {
        None
    }
    /// Whether the broker is a slave in controller mode that has had no connection to a master for several seconds.
    fn is_cut_off(&self) -> bool {
        false
    }
    /// The addresses of the group's other replicas that do not respond. `None` if the broker never knows.
    fn silent_replicas(&self) -> Option<Vec<String>> {
        None
    }
    /// The address of the master of the broker's own group. `None` during an election, and outside controller mode.
    fn master_address(&self) -> Option<String> {
        None
    }
    /// `None` unless the gateway traces messages.
    fn tracing(&self) -> Option<Tracing> {
        None
    }
    /// The file in which a stopping gateway lists the messages that push consumers hold, for its next start.
    fn holders_path(&self) -> Option<PathBuf> {
        None
    }
    /// Called when a stopping gateway no longer needs the broker.
    fn on_gateway_stopped(&self) {}
}

#[derive(Default)]
pub struct Tracing {
    pub topic: String,
    /// The broker's `regionId`.
    pub region: String,
}

pub struct Settings {
    pub broker: Box<dyn Broker>,
    pub cluster_name: String,
    pub broker_name: String,
    /// The local broker's address as it appears in routes. Requests to it use the in-process `entrance` instead of TCP.
    pub address: String,
    pub entrance: LocalConnector,
    pub transport: Arc<Transport>,
    pub users: Arc<AclStore>,
    /// The broker's memory pools for requests, responses and waiting consumers. The gateway uses at most half of each.
    pub pools: [Arc<Pool>; 3],
    pub threads: usize,
    /// The CPUs that the gateway's threads may run on.
    pub cpus: Vec<usize>,
    pub checks_message_type: bool,
    /// Whether a client's namespace is left out of the names of its topics and groups.
    pub ignores_namespaces: bool,
    /// The invisible time that the gateway sets, and keeps renewing, for a push consumer's messages.
    pub renewed_invisible_ms: i64,
    pub renew_max_ms: i64,
    /// The minimum invisible time that a simple consumer may request.
    pub invisible_min_ms: i64,
}

impl Settings {
    pub(crate) fn is_local(&self, address: &str) -> bool {
        address == self.address || self.broker.moved_address().is_some_and(|moved| moved == address)
    }

    /// The index of a NameServer on the local broker's host. It stays in reach whichever other host fails.
    pub(crate) fn local_name_server(&self) -> Option<usize> {
        let (host, _) = self.address.rsplit_once(':')?;
        self.broker.name_servers().iter().position(|server| server.rsplit_once(':').is_some_and(|(of, _)| of == host))
    }

    /// The local broker's host, unless that is an IP address.
    pub(crate) fn host_name(&self) -> Option<&str> {
        let (host, _) = self.address.rsplit_once(':')?;
        self.address.parse::<SocketAddr>().is_err().then_some(host)
    }
}
