//! The controller's configuration, with Apache's keys and defaults. It is read once at startup.
//! `UPDATE_CONTROLLER_CONFIG` changes it and `GET_CONTROLLER_CONFIG` returns it.
use crate::peers::Peers;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use uringmq_config::listed_config;
use uringmq_config::settings::listed::{Settings, home_for};
use uringmq_config::settings::{ConfigError, ValueSource};
use uringmq_monitor::MonitorConfig;
use uringmq_security::binding::{self, BindAddress};
use uringmq_security::{SecurityConfig, Transport};

/// Apache's keys that are accepted but have no effect, with their defaults. Most configure the Java server's thread
/// pools, sockets, Raft log files and metrics exporters.
const ACCEPTED: &[(&str, &str)] = &[
    ("controllerRequestThreadPoolQueueCapacity", "50000"),
    ("controllerThreadPoolNums", "16"),
    ("electMasterMaxRetryCount", "3"),
    ("enableShutdownGracefully", "false"),
    ("isProcessReadEvent", "false"),
    ("mappedFileSize", "1073741824"),
    ("metricGrpcExporterIntervalInMills", "60000"),
    ("metricGrpcExporterTimeOutInMills", "3000"),
    ("metricLoggingExporterIntervalInMills", "10000"),
    ("metricsGrpcExporterHeader", ""),
    ("metricsGrpcExporterTarget", ""),
    ("metricsInDelta", "false"),
    ("rocketmqHome", ""),
    ("serverAsyncSemaphoreValue", "64"),
    ("serverCallbackExecutorThreads", "0"),
    ("serverNettyWorkerGroupEnable", "true"),
    ("serverOnewaySemaphoreValue", "256"),
    ("serverPooledByteBufAllocatorEnable", "true"),
    ("serverSelectorThreads", "3"),
    ("serverSocketBacklog", "1024"),
    ("serverSocketRcvBufSize", "0"),
    ("serverSocketSndBufSize", "0"),
    ("serverWorkerThreads", "8"),
    ("shutdownWaitTimeSeconds", "30"),
    ("useEpollNativeSelector", "false"),
    ("writeBufferHighWaterMark", "0"),
    ("writeBufferLowWaterMark", "0"),
];

listed_config! {
    /// The configuration with every default filled in.
    ControllerConfig own {
        /// Whether `listenPort` is set explicitly.
        listen_port_given: bool = false;
        /// Whether the controller runs inside a NameServer and shares its configuration file.
        embedded: bool = false;
        /// Whether `uringmq node` runs this controller, so that its members change only together with their brokers.
        pub is_of_node: bool = false;
        /// The TLS and signing state, built from `security` when the server starts.
        pub(crate) transport: Arc<Transport> = Arc::default();
    }
    shared { monitor: MonitorConfig; }
    guarded { security: SecurityConfig; }

    ["Honoured keys"]
    /// The port of a single controller. With peers, a second port if the file names it. 0 takes a free port.
    "listenPort" => listen_port: u16 = 19876, Restart;
    /// The IP address that all ports are bound to. Empty: all with `authenticationEnabled`, and otherwise loopback.
    "bindAddress" => bind_address: BindAddress = BindAddress::default(), Restart;
    /// Must be `DLedger`: peers are named by the `controllerDLeger` keys.
    "controllerType" => controller_type: String = "DLedger".to_owned(), Restart;
    /// The name that the controllers share; a controller of another group is refused.
    "controllerDLegerGroup" => group: String = String::new(), Restart;
    /// All controllers, as `n0-host:port;n1-host:port`. Empty: a single controller. After the first start it only gives
    /// their addresses.
    "controllerDLegerPeers" => peers: String = String::new(), Restart;
    /// This controller's id among the peers.
    "controllerDLegerSelfId" => self_id: String = String::new(), Restart;
    /// Each controller has a directory `uringmq-nN` in it.
    "controllerStorePath" => store_dir: PathBuf = home_for("DLedgerController").join("DLedgerController"), Restart;
    /// A replica outside the SyncStateSet may become master when no member is left. Messages that it lacks are lost.
    "enableElectUncleanMaster" => unclean: bool = false, AtOnce;
    /// Notifies the live brokers of a new master; otherwise they find out by polling.
    "notifyBrokerRoleChanged" => notify: bool = true, AtOnce;
    /// How often brokers are checked for missing heartbeats, in ms.
    "scanNotActiveBrokerInterval" => scan_ms: u64 = 5_000, AtOnce, 1..;
    /// How often groups are checked for needing a master, in ms.
    "scanInactiveMasterInterval" => scan_master_ms: u64 = 5_000, AtOnce, 1..;
    /// More keys, separated by `;`, that a request may not change.
    "configBlackList" => config_black_list: String = "configBlackList;configStorePath".to_owned(), Restart;
    /// Where run-time updates are saved without a `-c` file.
    "configStorePath" => store_path: PathBuf = home_for("controller").join("controller/controller.properties"), Restart;
    /// A connection without traffic for this long is closed.
    "serverChannelMaxIdleTimeSeconds" => idle_seconds: u64 = 120, Restart, 1..;
    /// UringMQ only. After this many changes a snapshot replaces the log.
    "controllerSnapshotEntries" => snapshot_entries: u64 = 1_000, Restart, 1..;
}

impl Settings for ControllerConfig {
    /// Keys that `UPDATE_CONTROLLER_CONFIG` may not change. The peers, addresses and paths are read only at startup.
    const NEVER_UPDATED: &'static [&'static str] = &[
        "bindAddress",
        "configBlackList",
        "configStorePath",
        "controllerDLegerGroup",
        "controllerDLegerPeers",
        "controllerDLegerSelfId",
        "controllerStorePath",
        "controllerType",
        "listenPort",
        "rocketmqHome",
    ];
    const ACCEPTED: &'static [(&'static str, &'static str)] = ACCEPTED;

    fn check(&self) -> Result<(), (&'static str, String)> {
        if self.controller_type != "DLedger" {
            let why = "is not supported: list the controllers in controllerDLegerPeers and do not set controllerType";
            return Err(("controllerType", why.to_owned()));
        }
        self.check_peers()?;
        let has_remote_peer = self.all_peers().iter().any(|(_, address)| binding::is_for_others(host_of(address)));
        let signs = self.security.signs_of_other_hosts().into_iter();
        let signs = signs.chain([("controllerDLegerPeers", has_remote_peer)]);
        self.bind_address.check(self.security.authentication, signs)?;
        self.security.check_without_users()
    }

    fn black_list(&self) -> &str {
        &self.config_black_list
    }

    fn read_from(&mut self, path: &Path, _: impl Fn(&str) -> bool) {
        self.store_path = path.to_owned();
    }

    fn record_given_keys(&mut self, is_given: impl Fn(&str) -> bool) {
        self.listen_port_given = is_given("listenPort");
        self.security.record_given_keys(is_given);
    }

    fn has_data(&self) -> bool {
        self.own_dir().exists()
    }
}

/// The host of `host:port`.
fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

impl ControllerConfig {
    /// Loads the configuration of a controller embedded in a NameServer, from the NameServer's file. `listenPort` there
    /// belongs to the NameServer, so `controllerDLegerPeers` must give the controller's port. The returned warnings
    /// also cover the NameServer's keys.
    ///
    /// # Errors
    /// Fails as [`ControllerConfig::load`] does, or if no peers are configured.
    pub fn load_inside(file: Option<&Path>) -> Result<(ControllerConfig, Vec<String>), ConfigError> {
        let (mut config, warnings) = Self::load(file)?;
        if config.all_peers().is_empty() {
            return Err(ConfigError::Value {
                place: ValueSource::Default,
                key: "controllerDLegerPeers".to_owned(),
                value: String::new(),
                why: "is missing: enableControllerInNamesrv needs to know where the controller listens".to_owned(),
            });
        }
        (config.listen_port_given, config.embedded) = (false, true);
        Ok((config, warnings))
    }

    fn check_peers(&self) -> Result<(), (&'static str, String)> {
        let peers = Peers::read(&self.peers).map_err(|why| ("controllerDLegerPeers", why))?;
        if peers.is_empty() {
            return match self.self_id.as_str() {
                "" => Ok(()),
                _ => Err(("controllerDLegerSelfId", "needs controllerDLegerPeers to be set too".to_owned())),
            };
        }
        if self.group.is_empty() {
            return Err((
                "controllerDLegerGroup",
                "is missing: all controllers in controllerDLegerPeers need the same value".to_owned(),
            ));
        }
        match Peers::number(&self.self_id) {
            Some(number) if peers.address(number).is_some() => Ok(()),
            _ => Err(("controllerDLegerSelfId", "is not an id in controllerDLegerPeers".to_owned())),
        }
    }

    /// Whether this controller is embedded in a NameServer. It then refuses configuration updates.
    pub(crate) fn is_inside(&self) -> bool {
        self.embedded
    }

    pub fn bind_ip(&self) -> IpAddr {
        let peers = self.all_peers();
        self.bind_address.ip(self.security.authentication, peers.address(self.number()).map_or("", host_of))
    }

    fn bound(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.bind_ip(), port)
    }

    pub(crate) fn all_peers(&self) -> Peers {
        Peers::read(&self.peers).expect("checked when the configuration was read")
    }

    /// Returns this controller's Raft node id: 2 for `n2`, and 0 if it has no peers.
    pub(crate) fn number(&self) -> u64 {
        Peers::number(&self.self_id).unwrap_or_default()
    }

    /// Returns the addresses to listen on. The first has the port that is advertised to others.
    pub(crate) fn listen_addrs(&self) -> Vec<SocketAddr> {
        match self.all_peers().port(self.number()) {
            None => vec![self.bound(self.listen_port)],
            Some(port) if self.listen_port_given && port != self.listen_port => {
                vec![self.bound(port), self.bound(self.listen_port)]
            }
            Some(port) => vec![self.bound(port)],
        }
    }

    /// Returns this controller's own subdirectory of `controllerStorePath`.
    pub(crate) fn own_dir(&self) -> PathBuf {
        self.store_dir.join(format!("uringmq-n{}", self.number()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_config::settings::listed::UpdateError;

    fn load(text: &str) -> Result<(ControllerConfig, Vec<String>), ConfigError> {
        ControllerConfig::from_text(Path::new("c.conf"), text)
    }

    const THREE: &str = "controllerDLegerGroup=g\ncontrollerDLegerSelfId=n1\n\
        controllerDLegerPeers=n0-127.0.0.1:9877;n1-127.0.0.1:9878;n2-127.0.0.1:9879\n";

    fn ports(config: &ControllerConfig) -> Vec<u16> {
        config.listen_addrs().iter().map(SocketAddr::port).collect()
    }

    #[test]
    fn defaults_run_one_controller_and_apache_keys_configure_three() {
        let alone = ControllerConfig::default();
        assert_eq!((alone.check(), alone.number(), ports(&alone)), (Ok(()), 0, vec![19876]));
        let (three, warnings) = load(THREE).unwrap();
        assert_eq!(warnings, Vec::<String>::new());
        assert_eq!((three.number(), ports(&three)), (1, vec![9878]));
        assert!(three.own_dir().ends_with("uringmq-n1"));
        let (more, _) = load(&format!("{THREE}listenPort=1234")).unwrap();
        assert_eq!(ports(&more), [9878, 1234]);
        let (same, _) = load(&format!("{THREE}listenPort=9878")).unwrap();
        assert_eq!(ports(&same), [9878]);
    }

    #[test]
    fn errors_name_the_invalid_key() {
        for (text, want) in [
            ("\nlistenPort=x", "c.conf line 2: listenPort = 'x' is not a whole number"),
            ("scanNotActiveBrokerInterval=0", "c.conf line 1: scanNotActiveBrokerInterval = '0' must be above 0"),
            ("controllerSnapshotEntries=0", "c.conf line 1: controllerSnapshotEntries = '0' must be above 0"),
            ("bindAddress=x", "c.conf line 1: bindAddress = 'x' is not an IP address"),
            ("controllerType=jRaft", "c.conf line 1: controllerType = 'jRaft' is not supported"),
            ("controllerDLegerSelfId=n0", "controllerDLegerSelfId = 'n0' needs controllerDLegerPeers"),
            ("controllerDLegerPeers=n0-a:1", "default: controllerDLegerGroup = '' is missing"),
            ("controllerDLegerGroup=g\ncontrollerDLegerPeers=n0-a:1", "controllerDLegerSelfId = '' is not an id in"),
            (
                "controllerDLegerGroup=g\ncontrollerDLegerSelfId=n1\ncontrollerDLegerPeers=n0-a:1",
                "line 2: controllerDLegerSelfId = 'n1' is not an id in",
            ),
            ("controllerDLegerPeers=n0", "line 1: controllerDLegerPeers = 'n0' has"),
        ] {
            let error = load(text).unwrap_err().to_string();
            assert!(error.contains(want), "{error}");
        }
        assert!(ControllerConfig::load(Some(&std::env::temp_dir())).is_err());
    }

    #[test]
    fn unknown_keys_warn_and_printed_text_reads_back() {
        let (config, warnings) = load("myKey=x\nserverWorkerThreads=4\nlistenPort=1").unwrap();
        assert_eq!(warnings[0], "c.conf line 1: myKey is not a known key");
        assert!(warnings.len() == 2 && warnings[1].contains("serverWorkerThreads is ignored"), "{warnings:?}");
        let text = config.to_text();
        let again = load(&text).unwrap().0;
        assert_eq!(again.to_text().replace("c.conf", ""), text.replace("c.conf", ""));
        let keys: Vec<&str> = text.lines().map(|line| line.split_once('=').unwrap().0).collect();
        assert!(keys.is_sorted());
        assert_eq!(config.get("serverWorkerThreads").as_deref(), Some("4"));
    }

    #[test]
    fn an_update_is_atomic() {
        let (config, _) = load(THREE).unwrap();
        for text in ["configStorePath=/x", "enableElectUncleanMaster=true\ncontrollerDLegerPeers=", "listenPort=1"] {
            assert_eq!(config.update(text).map(|_| ()), Err(UpdateError::BlackList), "{text}");
        }
        assert_eq!(config.update("a=\\u1").map(|_| ()), Err(UpdateError::Syntax));
        assert!(config.update("enableElectUncleanMaster=true\nscanInactiveMasterInterval=0").is_err());
        let new = config.update("enableElectUncleanMaster=true\nnobodyKnows=1").unwrap();
        assert!(new.unclean && !config.unclean);
        assert_eq!((new.get("nobodyKnows"), ports(&new)), (None, ports(&config)));
    }
}
