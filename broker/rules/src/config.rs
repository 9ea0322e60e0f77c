//! The broker's configuration. It uses Apache's properties file format and key names, and adds a few UringMQ
//! keys. All values are read at startup, validated together and passed down by value. A run-time update is applied to a
//! copy, completely or not at all.
//!
//! - `keys.rs` lists the supported keys, `grpc.rs` those of the gateway, and `tier.rs` the tier's location.
//! - `accepted.rs` lists the ignored keys and the rejected values.
//! - `values.rs` parses and formats values, and `addresses.rs` checks the advertised hosts.
//! - `machine.rs` provides the machine information that defaults depend on.
//! - `memory.rs` divides the memory ceiling, and `rates.rs` parses rate limits.
//! - `io_mode.rs` holds the I/O back end that was selected at startup.
//! - `system_properties.rs` applies Apache's system properties that stand for keys.
//! - `rules.rs` checks constraints between values, and `risks.rs` names those that can lose messages.
//! - `group/` holds the settings of the replica group, and `group_keys.rs` puts them in force.
mod accepted;
mod address_server;
mod addresses;
pub mod group;
pub mod group_ids;
mod group_keys;
mod grpc;
mod io_mode;
mod keys;
mod machine;
pub mod memory;
pub mod rates;
mod risks;
mod rules;
mod system_properties;
pub mod tier;

/// The maximum number of queues per topic. It is limited because routes, pops and statistics list every queue.
pub const QUEUES_MAX: i64 = 65_536;
/// The value of `transactionCheckMax` that sets no limit: the largest that Apache's tools can read.
pub const UNLIMITED_CHECKS: u32 = i32::MAX as u32;
/// The upper limit of `timerPrecisionMs`.
pub const TIMER_PRECISION_MAX_MS: i64 = 60_000;

#[cfg(test)]
mod tests;
pub mod values;

pub use addresses::check_host;
pub use group_ids::GroupIds;
pub use group_keys::GROUP_KEYS;
pub(crate) use grpc::GrpcConfig;
pub use io_mode::IoMode;
pub use keys::BrokerConfig;
pub use machine::Machine;
pub use tier::TierConfig;
pub use uringmq_config::settings::key::Effect;
pub use uringmq_config::settings::listed::UpdateError;
pub use uringmq_config::settings::{ConfigError, ConfigValue, ValueSource};
pub use values::{AsyncFlushAck, BrokerRole, CpuSet, FlushDiskType, HostPortError, NamesrvAddrs, RequestMode};
pub use values::{CleanForcibly, FileReservedTime, HostPort};

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;
use uringmq_config::log_dirs::LogDirs;
use uringmq_config::properties;
use uringmq_config::settings::file;
use uringmq_config::settings::listed::{ByCores, Fault, Listed, Settings};
use uringmq_config::settings::reader::{Loaded, Reader};
use uringmq_config::settings::refused::Refused;
use uringmq_config::settings::update::{Changes, Update};
use uringmq_proto::frame::{FRAME_BYTES_MAX, HEADER_ROOM_BYTES, LARGE_FRAME_BYTES_MAX};
use uringmq_proto::message::{self, prop};
use uringmq_proto::store_files;

/// The keys that the `-m` flag prints.
const IMPORTANT: [&str; 15] = [
    "namesrvAddr",
    "listenPort",
    "brokerIP1",
    "recoverConcurrently",
    "autoCreateTopicEnable",
    "autoCreateSubscriptionGroup",
    "msgTraceTopicName",
    "traceTopicEnable",
    "rejectTransactionMessage",
    "fetchNameSrvAddrByDnsLookup",
    "fetchNamesrvAddrByAddressServer",
    "transactionTimeOut",
    "transactionCheckMax",
    "transactionCheckInterval",
    "aclEnable",
];

/// The outcome of a run-time configuration update.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Updated {
    /// The updated keys in request order, each with when its new value takes effect.
    pub set: Vec<(String, Effect)>,
    /// Unknown keys, which were discarded.
    pub ignored: Vec<String>,
}

impl Settings for BrokerConfig {
    const NEVER_UPDATED: &'static [&'static str] = &["configBlackList", "brokerConfigPath", "rocketmqHome"];
    const ACCEPTED: &'static [(&'static str, &'static str)] = accepted::IGNORED_KEYS;
    const ACCEPTED_BY_CORES: &'static [ByCores] = accepted::POOLS;
    const CHECKS_IGNORED: bool = true;
    const REFUSED: &'static [Refused] = accepted::REFUSED;
    const MISSPELT: &'static [(&'static str, &'static str)] = accepted::MISSPELT;

    fn check(&self) -> Result<(), Fault> {
        self.check_identity().and_then(|()| self.check_store()).and_then(|()| self.check_memory())?;
        self.check_reach()?;
        system_properties::check(self)?;
        self.tier.check()?;
        self.acl.check(&self.security)
    }

    fn black_list(&self) -> &str {
        &self.config_black_list
    }

    fn read_from(&mut self, _: &Path, _: impl Fn(&str) -> bool) {}

    fn record_given_keys(&mut self, is_given: impl Fn(&str) -> bool) {
        self.given = Self::keys().iter().map(|key| key.name).filter(|key| is_given(key)).collect();
        self.security.record_given_keys(is_given);
    }

    fn has_data(&self) -> bool {
        // The Apache broker creates the commit log directory only with the first message, so check `config` too.
        let is_inside = self.commit_log_dir == store_files::COMMIT_LOG.path(&self.store_root);
        self.log_dirs().all().iter().any(|dir| file::has_entries(dir))
            || (is_inside && file::has_entries(&self.store_root.join("config")))
    }

    fn read_marked(path: Option<&Path>, text: &str) -> Result<Loaded<Self>, ConfigError> {
        let machine = Machine::this();
        Self::read(Reader::new(machine.cpus), path, text, None, &machine)
    }
}

/// The most shards that a broker starts unless `shards` or `cpuSet` asks for more. One writer appends for all of them,
/// and each holds its own copy of the topic table.
pub const DEFAULT_SHARDS_MAX: usize = 16;

impl BrokerConfig {
    /// Loads the configuration, and returns it with warnings for the caller to log. The file overrides the defaults,
    /// and `URINGMQ_` variables override the file. `NAMESRV_ADDR` applies if neither names a NameServer. The `-n` flag
    /// overrides all of them, whatever its position on the command line.
    pub fn load(
        file: Option<&Path>,
        namesrv_flag: Option<&str>,
        machine: &Machine,
    ) -> Result<(BrokerConfig, Vec<String>), ConfigError> {
        Self::load_marked(file, namesrv_flag, machine).map(Loaded::into_parts)
    }

    /// As [`BrokerConfig::load`], but also reports where each value came from.
    pub fn load_marked(
        file: Option<&Path>,
        namesrv_flag: Option<&str>,
        machine: &Machine,
    ) -> Result<Loaded<BrokerConfig>, ConfigError> {
        let text = file.map(file::read).transpose()?.unwrap_or_default();
        Self::read(Reader::new(machine.cpus), file, &text, namesrv_flag, machine)
    }

    /// As [`BrokerConfig::load`], for offline store tools. It accepts the unsupported settings that would stop a
    /// broker.
    pub fn load_offline(file: Option<&Path>, machine: &Machine) -> Result<(BrokerConfig, Vec<String>), ConfigError> {
        Self::load_for_tool(Reader::offline(machine.cpus), file, machine)
    }

    /// As [`BrokerConfig::load`], for a tool that needs the tier's keys.
    pub fn load_for_restore(file: &Path, machine: &Machine) -> Result<(BrokerConfig, Vec<String>), ConfigError> {
        Self::load_for_tool(Reader::new(machine.cpus), Some(file), machine)
    }

    /// No client connects to a tool, so it does not matter who could reach the broker.
    fn load_for_tool(
        reader: Reader<BrokerConfig>,
        file: Option<&Path>,
        machine: &Machine,
    ) -> Result<(BrokerConfig, Vec<String>), ConfigError> {
        let text = file.map(file::read).transpose()?.unwrap_or_default();
        let bind = |reader: &mut Reader<BrokerConfig>| {
            reader.config().bind_address.0.get_or_insert(Ipv4Addr::UNSPECIFIED.into());
            Ok(())
        };
        let (config, mut warnings) = Self::read_with(reader, file, &text, machine, &bind)?.into_parts();
        warnings.retain(|warning| *warning != config.unreachable_warning());
        Ok((config, warnings))
    }

    /// As [`BrokerConfig::load`], but parses `text` instead of reading the file.
    pub fn from_text(
        path: Option<&Path>,
        text: &str,
        namesrv_flag: Option<&str>,
        machine: &Machine,
    ) -> Result<(BrokerConfig, Vec<String>), ConfigError> {
        Self::read(Reader::new(machine.cpus), path, text, namesrv_flag, machine).map(Loaded::into_parts)
    }

    /// As [`BrokerConfig::load_marked`], but parses `text`. The callback `more` then runs, and can override keys or
    /// inspect which keys are set.
    pub fn load_with(
        path: Option<&Path>,
        text: &str,
        machine: &Machine,
        more: &dyn Fn(&mut Reader<BrokerConfig>) -> Result<(), ConfigError>,
    ) -> Result<Loaded<BrokerConfig>, ConfigError> {
        Self::read_with(Reader::new(machine.cpus), path, text, machine, more)
    }

    fn read(
        reader: Reader<BrokerConfig>,
        path: Option<&Path>,
        text: &str,
        namesrv_flag: Option<&str>,
        machine: &Machine,
    ) -> Result<Loaded<BrokerConfig>, ConfigError> {
        Self::read_with(reader, path, text, machine, &|reader| {
            namesrv_flag.map_or(Ok(()), |addr| reader.set("namesrvAddr", addr, ValueSource::Flag("-n")))
        })
    }

    fn read_with(
        mut reader: Reader<BrokerConfig>,
        path: Option<&Path>,
        text: &str,
        machine: &Machine,
        more: &dyn Fn(&mut Reader<BrokerConfig>) -> Result<(), ConfigError>,
    ) -> Result<Loaded<BrokerConfig>, ConfigError> {
        reader.file(path.unwrap_or(Path::new("-")), text)?;
        reader.environment()?;
        system_properties::apply(&mut reader)?;
        reader.config().path = path.map(Path::to_owned);
        if let Some(addr) = machine.namesrv_addr.as_deref().filter(|text| !text.trim().is_empty())
            && reader.config().namesrv_addr.0.is_empty()
        {
            reader.set("namesrvAddr", addr, ValueSource::Environment("NAMESRV_ADDR"))?;
        }
        more(&mut reader)?;
        reader.finish(|config, warnings| config.complete(machine, warnings))
    }

    /// Whether the file, the environment or a flag sets `key`.
    pub fn is_given(&self, key: &str) -> bool {
        self.given.contains(&key)
    }

    /// Applies the body of an `UPDATE_BROKER_CONFIG` request to a copy of the configuration. One invalid value fails
    /// the whole update.
    pub fn update(&self, text: &str) -> Result<(BrokerConfig, Updated), UpdateError> {
        let update = Update::of_request(self, &self.pending, text)?;
        let set = update.set.iter().map(|(key, _, effect)| (key.clone(), *effect)).collect();
        let updated = Updated { set, ignored: update.unknown.clone() };
        Ok((Self::after(update).0, updated))
    }

    /// Returns the running configuration after `update`, and the changes to write to the configuration file.
    pub fn after(update: Update<BrokerConfig>) -> (BrokerConfig, Changes) {
        let changes = update.changes();
        let mut config = update.running;
        config.pending = update.pending;
        config.rebuild_added_properties();
        (config, changes)
    }

    /// Rebuilds `stamp`, the encoded region, trace and cluster properties that are added to sent messages.
    pub fn rebuild_added_properties(&mut self) {
        self.stamp.clear();
        message::push_property(&mut self.stamp, prop::MSG_REGION, &self.region_id);
        message::push_property(&mut self.stamp, prop::TRACE_ON, if self.trace_on { "true" } else { "false" });
        message::push_property(&mut self.stamp, prop::CLUSTER, &self.cluster_name);
    }

    /// Returns every known key, and the file's unknown keys, with their values, sorted by key. A change that awaits a
    /// restart shows its new value.
    pub fn effective(&self, cpus: usize) -> Vec<(String, String)> {
        let mut all = self.values(cpus);
        all.extend(self.pending.clone());
        all.into_iter().collect()
    }

    /// The number of replicas, the master included, that this configuration requires.
    pub fn wanted_replicas(&self) -> usize {
        let for_acknowledgements = match self.role {
            _ if self.controller_mode => self.min_in_sync_replicas,
            BrokerRole::SyncMaster => self.in_sync_replicas.max(2),
            _ if self.counts_copies() => self.in_sync_replicas,
            _ => 1,
        };
        self.total_replicas.max(for_acknowledgements as usize)
    }

    /// Returns the value that `effective` lists for `key`.
    pub fn get(&self, key: &str, cpus: usize) -> Option<String> {
        self.effective(cpus).into_iter().find(|row| row.0 == key).map(|row| row.1)
    }

    /// Formats [`BrokerConfig::effective`] as `key=value` lines. `important` selects only the keys that `-m` prints.
    pub fn to_text(&self, cpus: usize, important: bool) -> String {
        let mut rows = self.effective(cpus);
        rows.retain(|row| !important || IMPORTANT.contains(&row.0.as_str()));
        properties::write(&mut rows)
    }

    /// The maximum request frame size in bytes: Apache's limit, or more if `maxMessageSize` requires it.
    pub fn frame_bytes_max(&self) -> usize {
        self.message_bytes_max.saturating_add(HEADER_ROOM_BYTES).clamp(FRAME_BYTES_MAX, LARGE_FRAME_BYTES_MAX)
    }

    /// Returns `brokerIP1:port` without resolving the host. An IPv6 literal is enclosed in brackets.
    pub fn broker_addr(&self, port: u16) -> String {
        bracketed(&self.broker_ip1, port)
    }

    /// The replication address that slaves connect to: `brokerIP2:haListenPort`.
    pub fn ha_addr(&self) -> String {
        bracketed(&self.broker_ip2, self.ha_listen_port)
    }

    /// The value of `namesrvAddr` as text; empty if no NameServer is configured.
    pub fn to_namesrv_text(&self) -> String {
        self.namesrv_addr.show()
    }

    /// The store host written to records and offset message ids. `port` is the port that the broker actually listens
    /// on.
    pub fn store_host(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.store_ip, port)
    }

    /// The bind address of the main listener.
    pub fn listen_addr(&self) -> SocketAddr {
        SocketAddr::new(self.bind_ip(), self.listen_port)
    }

    /// The bind address of the fast (VIP) listener, on `listenPort - 2`.
    pub fn fast_listen_addr(&self) -> SocketAddr {
        SocketAddr::new(self.bind_ip(), self.listen_port.saturating_sub(2))
    }

    fn bind_ip(&self) -> IpAddr {
        self.bind_address.ip(self.has_users(), &self.broker_ip1)
    }

    /// Whether clients log in.
    pub fn has_users(&self) -> bool {
        self.security.authentication || self.acl.plain
    }

    /// The number of shards (executor threads) to start. On two cores the default is one, leaving a core for kernel I/O
    /// and other processes. A second shard would add a cross-core hop to half of the messages for little gain.
    pub fn shard_count(&self, cpus: usize) -> usize {
        match (self.shards, self.cpu_set.0.len()) {
            (0, 0) => {
                if cpus <= 2 {
                    1
                } else {
                    cpus.min(DEFAULT_SHARDS_MAX)
                }
            }
            (0, set) => set,
            (shards, _) => shards,
        }
    }

    /// Whether light message queues (LMQ) are enabled, so that a message can be dispatched to additional queues.
    pub fn light_queues(&self) -> bool {
        self.lmq && self.multi_dispatch
    }

    /// The time between heartbeats on an idle replication connection. Three must fit into each timeout, or a healthy
    /// slave would count as silent or lagging.
    pub fn ha_heartbeat(&self) -> Duration {
        const SHORTENED_MS_MIN: u64 = 10;
        let timeout_ms = self.ha_housekeeping_ms.min(self.ha_not_caught_up_ms);
        Duration::from_millis(self.ha_heartbeat_ms.min(SHORTENED_MS_MIN.max(timeout_ms / 3)))
    }

    /// Whether an acknowledgement waits for slaves when `in_sync` replicas, including the master, are in sync.
    pub fn awaits_slaves(&self, in_sync: u32) -> bool {
        self.counts_copies() && (self.copies(in_sync) > 1 || self.all_in_sync())
    }

    /// Whether `inSyncReplicas` applies: on any master but a written `ASYNC_MASTER`.
    fn counts_copies(&self) -> bool {
        self.role == BrokerRole::SyncMaster || (self.role == BrokerRole::AsyncMaster && !self.is_given("brokerRole"))
    }

    /// The number of copies, including the master's, that an acknowledgement waits for when `in_sync` replicas are in
    /// sync.
    pub fn copies(&self, in_sync: u32) -> u32 {
        if self.auto_in_sync_replicas && self.slave_acting_master && !self.controller_mode {
            self.in_sync_replicas.min(in_sync).max(self.min_in_sync_replicas)
        } else {
            self.in_sync_replicas
        }
    }

    /// Whether writes must be refused because only `in_sync` replicas are in sync.
    pub fn too_few(&self, in_sync: u32) -> bool {
        if self.controller_mode {
            in_sync < self.min_in_sync_replicas
        } else {
            self.slave_acting_master && self.awaits_slaves(in_sync) && in_sync < self.copies(in_sync)
        }
    }

    /// Whether a message must reach every member of the SyncStateSet before it is acknowledged or visible to consumers.
    pub fn all_in_sync(&self) -> bool {
        self.controller_mode && self.all_ack_in_sync_state_set
    }

    /// Whether consumers can read only up to the confirm offset, which the whole SyncStateSet has reached.
    pub fn confirms(&self) -> bool {
        self.controller_mode && (self.role == BrokerRole::Slave || self.all_ack_in_sync_state_set)
    }

    /// Whether sends are acknowledged once they are in the shared-memory ring, before the disk write.
    pub fn uses_ring(&self) -> bool {
        self.flush_disk_type == FlushDiskType::AsyncFlush && self.async_flush_ack == AsyncFlushAck::Memory
    }

    /// The directories of the commit log.
    pub fn log_dirs(&self) -> LogDirs {
        LogDirs::parse(&self.commit_log_dir, &self.read_only_log_dirs)
    }
}

fn bracketed(host: &str, port: u16) -> String {
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    // Addresses are compared as text, and an IPv6 address has several spellings.
    let host = bare.parse::<IpAddr>().map_or_else(|_| bare.to_owned(), |ip| ip.to_string());
    HostPort { host, port }.to_string()
}
