//! Starts the gRPC gateway, in a broker's process or in its [front](crate::front).
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::path::PathBuf;
use tracing::{info, warn};
use uringmq_broker::server::embedded::Host;
use uringmq_broker_rules::config::{BrokerConfig, HostPort};
use uringmq_gateway::{Broker, Settings, Tracing};
use uringmq_monitor::Watch;
use uringmq_proto::store_files;
use uringmq_remoting::listener;

/// What happens if the gRPC port cannot be bound.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) enum IfUnbound {
    FailStart,
    RunWithoutGrpc,
}

/// A gRPC gateway that is started together with its broker.
pub(crate) struct Gateway {
    pub watch: Watch,
    wanted: SocketAddr,
    if_unbound: IfUnbound,
}

struct Hosted(Host);

impl Broker for Hosted {
    fn name_servers(&self) -> Vec<String> {
        self.0.config.load().namesrv_addr.0.iter().map(HostPort::to_string).collect()
    }

    fn message_bytes_max(&self) -> usize {
        self.0.config.load().message_bytes_max
    }

    fn delay_max_ms(&self) -> i64 {
        self.0.config.load().timer_max_delay_sec * 1000
    }

    fn has_light_queues(&self) -> bool {
        self.0.config.load().light_queues()
    }

    fn moved_address(&self) -> Option<String> {
        self.0.config.load().moved_address()
    }

    fn is_cut_off(&self) -> bool {
        self.0.group.load().is_cut_off
    }

    fn silent_replicas(&self) -> Option<Vec<String>> {
        self.0.config.load().controller_mode.then(|| self.0.group.load().silent_replicas.clone())
    }

    fn master_address(&self) -> Option<String> {
        self.0.group.load().master_address.clone()
    }

    fn tracing(&self) -> Option<Tracing> {
        let config = self.0.config.load();
        let tracing = || Tracing { topic: config.trace_topic_name.clone(), region: config.region_id.clone() };
        (config.trace_topic && config.trace_on).then(tracing)
    }

    fn holders_path(&self) -> Option<PathBuf> {
        Some(store_files::GRPC_HOLDERS.path(&self.0.config.load().store_root))
    }

    fn on_gateway_stopped(&self) {
        self.0.delay_shutdown(false);
    }
}

impl Gateway {
    /// Prepares the gateway, or returns `None` if `grpcPort` is not set.
    pub(crate) fn of(config: &BrokerConfig, if_unbound: IfUnbound) -> Option<Self> {
        let wanted = SocketAddr::new(config.listen_addr().ip(), config.grpc.grpc_port.try_into().ok()?);
        Some(Gateway { watch: Watch::default(), wanted, if_unbound })
    }

    /// Opens the port and starts the threads. Returns the bound address, or `None` if the broker runs without gRPC.
    ///
    /// Call it only once the broker is serving, so that a client with several endpoints does not wait on this broker
    /// during recovery.
    pub(crate) fn start(self, host: Host) -> Result<Option<SocketAddr>, String> {
        let bound = listener::bind(self.wanted);
        let (addr, socket) = match bound.map_err(|e| format!("cannot listen on {}: {e} (grpcPort)", self.wanted)) {
            Ok(bound) => {
                info!(addr = %bound.addr, "gRPC port is open");
                (Some(bound.addr), Some(bound.into_socket()))
            }
            Err(why) if self.if_unbound == IfUnbound::FailStart => return Err(why),
            Err(why) => {
                warn!("running without gRPC: {why}");
                (None, None)
            }
        };
        // A stopping gateway still needs the broker. `on_gateway_stopped` lifts this.
        host.delay_shutdown(true);
        let stop = host.shutdown.clone();
        uringmq_gateway::start(settings_of(host), socket, self.watch, Box::pin(async move { stop.wait().await }))
            .map_err(|error| format!("failed to start the gRPC gateway: {error}"))?;
        Ok(addr)
    }
}

/// The most threads that the gateway starts unless `grpcThreads` asks for more.
const DEFAULT_THREADS_MAX: usize = 16;

/// `parallelism` is the number of CPUs that the process can keep busy, within its quota.
fn threads(configured: usize, parallelism: usize) -> usize {
    match configured {
        0 => parallelism.div_ceil(2).min(DEFAULT_THREADS_MAX),
        given => given,
    }
}

fn settings_of(host: Host) -> Settings {
    let config = host.config.load_full();
    Settings {
        cluster_name: config.cluster_name.clone(),
        broker_name: config.broker_name.clone(),
        address: host.address.clone(),
        entrance: host.entrance.clone(),
        transport: host.transport.clone(),
        users: host.users.clone(),
        pools: host.pools.clone(),
        threads: threads(config.grpc.grpc_threads, host.parallelism),
        cpus: host.cpus.clone(),
        checks_message_type: config.grpc.checks_message_type,
        ignores_namespaces: config.grpc.ignores_namespaces,
        renewed_invisible_ms: config.grpc.renewed_invisible_ms,
        renew_max_ms: config.grpc.renew_max_ms,
        invisible_min_ms: config.grpc.invisible_min_ms,
        broker: Box::new(Hosted(host)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_is_a_thread_for_two_cpus_up_to_a_limit() {
        assert_eq!([1, 2, 3, 32, 256].map(|parallelism| threads(0, parallelism)), [1, 1, 2, 16, 16]);
        assert_eq!(threads(40, 2), 40);
    }
}
