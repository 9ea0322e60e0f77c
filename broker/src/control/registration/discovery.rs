//! Finds the NameServers by DNS (`fetchNameSrvAddrByDnsLookup`) or at an address server
//! (`fetchNamesrvAddrByAddressServer`). As in the Apache broker, `namesrvAddr` takes precedence over the address
//! server. The broker of a node adds those of the other groups. A failed lookup keeps the last list. Runs on shard 0.
use super::address_server::{self, FetchError};
use super::resolve::look_up_afresh;
use crate::control::{Control, is_stopping};
use futures_lite::future;
use futures_util::future::join_all;
use hashbrown::HashMap;
use std::cell::{Cell, RefCell};
use std::io;
use std::path::PathBuf;
use std::time::Duration;
use thiserror::Error;
use tracing::{debug, info, warn};
use uringmq_base::wake::Event;
use uringmq_base::wake::Progress;
use uringmq_broker_rules::config::{BrokerConfig, HostPort, NamesrvAddrs};
use uringmq_broker_rules::findings::Level;
use uringmq_broker_shard::base::sealed_file;
use uringmq_config::settings::ConfigValue;
use uringmq_proto::store_files;
use uringmq_runtime::{blocking, spawn_local};

/// The kind of a finding, and the file beside `more_namesrv_file` in which a node passes its text to the broker.
pub const TWO_CLUSTERS: &str = store_files::TWO_CLUSTERS.name();
/// Limits the discovered list, because each NameServer costs a connection, a task and a copy of every registration.
const SERVERS_MAX: usize = 64;
const FETCH_PERIOD_MIN: Duration = Duration::from_millis(100);
const FILE_PERIOD: Duration = Duration::from_secs(1);
/// The longest delay before a failed NameServer lookup is retried.
const RETRY: Duration = Duration::from_secs(2);

#[derive(Debug, Error)]
enum LookupError {
    #[error("{key} {why}")]
    Config { key: &'static str, why: String },
    #[error("{url}: {source}")]
    AddressServer { url: String, source: FetchError },
    #[error("{name} cannot be resolved: {source}")]
    Dns { name: HostPort, source: io::Error },
    #[error("{0} NameServers were found, and at most {SERVERS_MAX} are used")]
    TooMany(usize),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Method {
    Configured,
    Dns,
    AddressServer,
}

impl Method {
    fn of(config: &BrokerConfig) -> Self {
        match config.namesrv_addr.0.is_empty() {
            true if config.namesrv_by_address_server => Method::AddressServer,
            false if config.namesrv_by_dns => Method::Dns,
            _ => Method::Configured,
        }
    }
}

#[derive(Default)]
pub(super) struct Discovery {
    /// The NameServers from the last successful lookup.
    found: RefCell<Vec<HostPort>>,
    /// The number of completed lookups, successful or not.
    rounds: Progress,
    /// Set when `namesrvAddr` changes.
    pub(super) changed: Event,
    /// The NameServers of `more_namesrv_file`.
    more: RefCell<Vec<HostPort>>,
    is_running: Cell<bool>,
}

/// Whether the NameServer list comes from DNS or an address server, instead of directly from `namesrvAddr`.
pub(super) fn is_on(config: &BrokerConfig) -> bool {
    Method::of(config) != Method::Configured
}

fn state(control: &Control) -> &Discovery {
    &control.registration.discovery
}

/// The NameServers in use.
pub(crate) fn name_servers(control: &Control) -> NamesrvAddrs {
    let config = control.shard.config();
    let mut all = if is_on(&config) { state(control).found.borrow().clone() } else { config.namesrv_addr.0.clone() };
    all.extend_from_slice(&state(control).more.borrow());
    NamesrvAddrs(all)
}

/// Starts NameServer discovery unless it is running, and waits for its first lookup. The caller must apply a timeout.
pub(super) async fn first(control: &'static Control) {
    start(control);
    if is_on(&control.shard.config()) {
        state(control).rounds.reached(1).await;
    }
}

pub(super) fn start(control: &'static Control) {
    let config = control.shard.config();
    if state(control).is_running.replace(true) {
        return;
    }
    if config.namesrv_by_address_server || config.namesrv_by_dns {
        spawn_local(run(control)).detach();
    }
    if let Some(path) = &config.more_namesrv_file {
        spawn_local(follow_file(control, path.clone())).detach();
    }
}

async fn follow_file(control: &'static Control, path: PathBuf) {
    let shard = &control.shard;
    while !is_stopping(control) {
        let finding = path.with_file_name(TWO_CLUSTERS);
        match blocking::in_order(move || sealed_file::read::<Option<String>>(&finding)).await.flatten() {
            Some(text) => shard.findings.set(TWO_CLUSTERS, Level::Fault, text),
            None => shard.findings.clear(TWO_CLUSTERS),
        }
        let path = path.clone();
        if let Some(listed) = blocking::in_order(move || sealed_file::read::<Vec<String>>(&path)).await {
            let list = Vec::from_iter(listed.iter().filter_map(|address| address.parse().ok()));
            let previous = state(control).more.replace(list.clone());
            if previous != list {
                info!(namesrv = name_servers(control).show(), "NameServer list updated");
                super::follow_list(control);
            }
        }
        shard.sleep(FILE_PERIOD).await;
    }
}

async fn run(control: &'static Control) {
    let shard = &control.shard;
    let state = state(control);
    let mut resolved = HashMap::new();
    let mut failure = None;
    while !is_stopping(control) {
        let config = shard.config();
        let mut period = super::resolve_period(&shard.config());
        let (list, mut why) = match Method::of(&config) {
            Method::Configured => (config.namesrv_addr.0.clone(), None),
            Method::Dns => by_dns(&config.namesrv_addr.0, &mut resolved).await,
            Method::AddressServer => {
                period = Duration::from_millis(config.namesrv_fetch_ms).max(FETCH_PERIOD_MIN);
                by_address_server(&config).await.map_or_else(|why| (Vec::new(), Some(why)), |list| (list, None))
            }
        };
        match list.len() {
            0 => {}
            1..=SERVERS_MAX => adopt(control, list),
            count => why = Some(LookupError::TooMany(count)),
        }
        log_change(control, &mut failure, why.map(|error| error.to_string()));
        state.rounds.increment();
        let pause = if failure.is_some() { period.min(RETRY) } else { period };
        future::or(shard.sleep(pause), state.changed.wait()).await;
    }
}

fn adopt(control: &'static Control, mut list: Vec<HostPort>) {
    // Sort before comparing, because resolvers rotate their results.
    list.sort_by(|a, b| (&a.host, a.port).cmp(&(&b.host, b.port)));
    list.dedup();
    let previous = state(control).found.replace(list.clone());
    if previous != list && is_on(&control.shard.config()) {
        info!(namesrv = NamesrvAddrs(list).show(), "NameServer list updated");
        super::follow_list(control);
    }
}

/// Logs a lookup failure or recovery. A repeat of the same failure is logged at debug level only.
fn log_change(control: &Control, last: &mut Option<String>, now: Option<String>) {
    match &now {
        Some(error) if *last == now => debug!(error, "failed to look up the NameServers"),
        Some(error) => {
            warn!(
                error,
                namesrv = name_servers(control).show(),
                "failed to look up the NameServers; keeping the last list"
            )
        }
        None if last.is_some() => info!("NameServer lookup recovered"),
        None => {}
    }
    *last = now;
}

async fn by_address_server(config: &BrokerConfig) -> Result<Vec<HostPort>, LookupError> {
    let (at, path) = config.address_server_url().map_err(|(key, why)| LookupError::Config { key, why })?;
    let url = format!("http://{at}{path}");
    address_server::fetch(url.clone()).await.map_err(|source| LookupError::AddressServer { url, source })
}

/// Resolves all `names`, and returns their addresses and the last error, if any. A name that fails keeps its earlier
/// addresses from `resolved`.
async fn by_dns(
    names: &[HostPort],
    resolved: &mut HashMap<HostPort, Vec<HostPort>>,
) -> (Vec<HostPort>, Option<LookupError>) {
    resolved.retain(|name, _| names.contains(name));
    let mut failure = None;
    for (name, result) in names.iter().zip(join_all(names.iter().map(look_up_afresh)).await) {
        match result {
            Ok(addrs) => {
                let addrs = addrs.iter().map(|addr| HostPort { host: addr.ip().to_string(), port: addr.port() });
                resolved.insert(name.clone(), addrs.collect());
            }
            Err(source) => failure = Some(LookupError::Dns { name: name.clone(), source }),
        }
    }
    (resolved.values().flatten().cloned().collect(), failure)
}
