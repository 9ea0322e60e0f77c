//! The NameServer's configuration, with Apache's keys. It is read once at startup. `UPDATE_NAMESRV_CONFIG`
//! changes it and `GET_NAMESRV_CONFIG` returns it.
use crate::route_table::Rules;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use uringmq_config::io_backend::IoBackend;
use uringmq_config::listed_config;
use uringmq_config::settings::listed::{Settings, home_for};
use uringmq_monitor::MonitorConfig;
use uringmq_security::binding::BindAddress;
use uringmq_security::{SecurityConfig, Transport};

/// Apache's keys that are accepted but have no effect, with their defaults. They configure the Java server's thread
/// pools, sockets and environment.
const ACCEPTED: &[(&str, &str)] = &[
    ("clientRequestThreadPoolNums", "8"),
    ("clientRequestThreadPoolQueueCapacity", "50000"),
    ("clusterTest", "false"),
    ("defaultThreadPoolNums", "16"),
    ("defaultThreadPoolQueueCapacity", "10000"),
    ("enableShutdownGracefully", "false"),
    ("productEnvName", "center"),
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
    ("unRegisterBrokerQueueCapacity", "3000"),
    ("useEpollNativeSelector", "false"),
    ("writeBufferHighWaterMark", "0"),
    ("writeBufferLowWaterMark", "0"),
];

/// Responds for the `uringmq node` that runs this NameServer. Nodes send their requests to each other's NameServer
/// port, and the NameServer passes them on through this trait.
pub trait Greeter: std::fmt::Debug + Send + Sync {
    /// Returns the response body of `GREET_NODE`. It must not block.
    fn greet(&self, body: &[u8]) -> Vec<u8>;

    /// Returns the response body of `PROBE_LINKS`. It runs on a thread of its own, and may block.
    fn probe_links(&self) -> std::io::Result<Vec<u8>> {
        Ok(Vec::new())
    }

    /// Whether the host of this broker was removed from the group `name`. It must not block.
    fn is_removed(&self, _name: &str, _address: &str) -> bool {
        false
    }
}

// The macro declares the struct, its defaults and its table of keys:
// - `own` has fields without a key, which the program sets.
// - `shared` includes the keys of another struct, which other servers have too.
// - `guarded` does so too, but for keys that only the file may change.
// - A row is `"key" => field: Type = default, effect, limit;`. The effect says when a run-time update applies. The
//   row's doc comment is its text in the configuration reference.
listed_config! {
    /// The configuration with every default filled in.
    NamesrvConfig own {
        /// The TLS and signing state, built from `security` when the server starts.
        pub(crate) transport: Arc<Transport> = Arc::default();
        pub greeter: Option<Arc<dyn Greeter>> = None;
    }
    shared { monitor: MonitorConfig; }
    guarded { security: SecurityConfig; }

    ["Honoured keys"]
    /// The port for brokers and clients. 0 takes a free port.
    "listenPort" => listen_port: u16 = 9876, Restart;
    /// UringMQ only. A second port, whose clients get each broker's `outsideAddress`. 0: none.
    "namesrvOutsidePort" => outside_port: u16 = 0, Restart;
    /// The IP address that the ports are bound to. Empty: all with `authenticationEnabled`, and otherwise loopback.
    "bindAddress" => bind_address: BindAddress = BindAddress::default(), Restart;
    /// The file of the key-value table.
    "kvConfigPath" => kv_path: PathBuf = home_for("namesrv").join("namesrv/kvConfig.json"), Restart;
    /// Where run-time updates are saved without a `-c` file.
    "configStorePath" => store_path: PathBuf = home_for("namesrv").join("namesrv/namesrv.properties"), Restart;
    /// The route of an ordered topic lists its queues, also those of a broker that is down, so that keys keep theirs.
    "orderMessageEnable" => order_message: bool = true, AtOnce;
    /// The response to a registration carries the order configuration of all topics.
    "returnOrderTopicConfigToBroker" => return_order_config: bool = true, AtOnce;
    /// How often brokers are checked for missing heartbeats, in ms.
    "scanNotActiveBrokerInterval" => scan_ms: u64 = 5_000, AtOnce, 1..;
    /// Routes name a slave with `enableSlaveActingMaster` in place of a dead master.
    "supportActingMaster" => support_acting_master: bool = false, AtOnce;
    /// Serves the list of all topics.
    "enableAllTopicList" => all_topic_list: bool = true, AtOnce;
    /// Serves the lists of a cluster's topics and of unit topics.
    "enableTopicList" => topic_list: bool = true, AtOnce;
    /// Runs a controller in this process, configured by the same file.
    "enableControllerInNamesrv" => controller_inside: bool = false, Restart;
    /// Notifies the brokers of a name when their smallest live id changes.
    "notifyMinBrokerIdChanged" => notify_min_broker_id_changed: bool = false, AtOnce;
    /// Serves no routes for `waitSecondsForService` after the start.
    "needWaitForService" => wait_for_service: bool = false, AtOnce;
    /// UringMQ only. `/readyz` fails until a broker has registered, for at most `waitSecondsForService` after the
    /// start.
    "readinessNeedsRoutes" => readiness_needs_routes: bool = false, AtOnce;
    /// See `needWaitForService`.
    "waitSecondsForService" => wait_seconds: u64 = 45, AtOnce;
    /// Removes the routes that a registration no longer lists, also for Apache's brokers.
    "deleteTopicWithBrokerRegistration" => delete_topic_with_broker_registration: bool = false, AtOnce;
    /// More keys, separated by `;`, that a request may not change.
    "configBlackList" => config_black_list: String = "configBlackList;configStorePath;kvConfigPath".to_owned(), Restart;
    /// UringMQ only. `auto` uses io_uring where it can, and otherwise warns and falls back to epoll.
    "ioBackend" => io_backend: IoBackend = IoBackend::Auto, Restart;
    /// A connection without traffic for this long is closed.
    "serverChannelMaxIdleTimeSeconds" => idle_seconds: u64 = 120, Restart, 1..;
}

impl Settings for NamesrvConfig {
    // The first three are also the default of `configBlackList`. They stay protected if a file replaces that list.
    // `rocketmqHome` is also in `ACCEPTED`: it has no effect, and an update of it is still refused.
    const NEVER_UPDATED: &'static [&'static str] =
        &["configBlackList", "configStorePath", "kvConfigPath", "rocketmqHome"];
    const ACCEPTED: &'static [(&'static str, &'static str)] = ACCEPTED;

    fn check(&self) -> Result<(), (&'static str, String)> {
        let signs = self.security.signs_of_other_hosts().into_iter();
        let signs = signs.chain([("namesrvOutsidePort", self.outside_port != 0)]);
        self.bind_address.check(self.security.authentication, signs)?;
        if self.outside_port != 0 && self.outside_port == self.listen_port {
            return Err(("namesrvOutsidePort", "must differ from listenPort".to_owned()));
        }
        // A NameServer has no table of users. So this also requires that, with authentication, the file names a user.
        self.security.check_without_users()
    }

    fn black_list(&self) -> &str {
        &self.config_black_list
    }

    fn read_from(&mut self, path: &Path, _: impl Fn(&str) -> bool) {
        self.store_path = path.to_owned();
    }

    fn record_given_keys(&mut self, is_given: impl Fn(&str) -> bool) {
        self.security.record_given_keys(is_given);
    }

    #[expect(clippy::disallowed_methods, reason = "runs before the shards start")]
    fn has_data(&self) -> bool {
        self.kv_path.exists()
    }
}

impl NamesrvConfig {
    pub fn listen_addr(&self) -> SocketAddr {
        SocketAddr::new(self.bind_address.ip(self.security.authentication, ""), self.listen_port)
    }

    /// Returns the settings that affect the route table.
    pub(crate) fn rules(&self) -> Rules {
        Rules {
            delete_topic_with_broker_registration: self.delete_topic_with_broker_registration,
            notify_min_broker_id_changed: self.notify_min_broker_id_changed,
            support_acting_master: self.support_acting_master,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_config::settings::ConfigError;
    use uringmq_config::settings::listed::UpdateError;

    fn load(text: &str) -> Result<(NamesrvConfig, Vec<String>), ConfigError> {
        NamesrvConfig::from_text(Path::new("n.conf"), text)
    }

    #[test]
    fn defaults_and_a_file_over_them() {
        let (config, warnings) = NamesrvConfig::load(None).unwrap();
        assert_eq!((config.listen_addr().to_string().as_str(), warnings.len()), ("127.0.0.1:9876", 0));
        assert!(config.kv_path.ends_with("namesrv/kvConfig.json"));
        let (config, warnings) =
            load("\u{feff}listenPort = 19876 \r\nserverWorkerThreads=4\nmyKey=1\nmyKey=2").unwrap();
        assert_eq!((config.listen_port, config.store_path.as_path()), (19876, Path::new("n.conf")));
        assert_eq!(
            (config.get("serverWorkerThreads").as_deref(), config.get("myKey").as_deref()),
            (Some("4"), Some("2"))
        );
        assert_eq!(warnings.len(), 3, "{warnings:?}");
        assert!(warnings[1].contains("line 4: myKey is not a known key"), "{warnings:?}");
        assert!(warnings[2].contains("line 2: serverWorkerThreads is ignored"), "{warnings:?}");
    }

    #[test]
    fn what_cannot_be_read_is_named() {
        for (text, start) in [
            ("\nlistenPort=98 76", "n.conf line 2: listenPort = '98 76' is not a whole number"),
            ("enableTopicList=yes", "n.conf line 1: enableTopicList = 'yes' is neither true nor false"),
            ("scanNotActiveBrokerInterval=0", "n.conf line 1: scanNotActiveBrokerInterval = '0' must be above 0"),
            ("bindAddress=x", "n.conf line 1: bindAddress = 'x' is not an IP address"),
            ("nodeAddresses=10.0.0.0/8", "n.conf line 1: nodeAddresses = '10.0.0.0/8' shows that other hosts"),
            ("a=\\u1", "configuration file n.conf, line 1"),
        ] {
            let error = load(text).unwrap_err().to_string();
            assert!(error.starts_with(start), "{error}");
        }
        let missing = NamesrvConfig::load(Some(Path::new("no/such/file"))).unwrap_err().to_string();
        assert!(missing.contains("no/such/file"), "{missing}");
        assert!(NamesrvConfig::load(Some(&std::env::temp_dir())).is_err());
    }

    #[test]
    fn printed_text_reads_back_the_same() {
        let text = load("listenPort=1\nmyKey=x").unwrap().0.to_text();
        let again = load(&text).unwrap().0;
        assert_eq!(again.to_text().replace("n.conf", ""), text.replace("n.conf", ""));
        let keys: Vec<&str> = text.lines().map(|line| line.split_once('=').unwrap().0).collect();
        assert!(keys.is_sorted());
    }

    #[test]
    fn an_update_is_whole_or_nothing() {
        let (config, _) = load("configBlackList=productEnvName;listenPort").unwrap();
        for text in [
            "kvConfigPath=/x",
            "orderMessageEnable=true\nconfigStorePath=/x",
            "productEnvName=y",
            "rocketmqHome=/",
            "configBlackList=",
        ] {
            assert_eq!(config.update(text).map(|_| ()), Err(UpdateError::BlackList), "{text}");
        }
        assert_eq!(config.update("a=\\u1").map(|_| ()), Err(UpdateError::Syntax));
        let refused = config.update("orderMessageEnable=true\nscanNotActiveBrokerInterval=x").map(|_| ());
        assert!(matches!(refused, Err(UpdateError::Value { key, .. }) if key == "scanNotActiveBrokerInterval"));
        assert!(config.update("orderMessageEnable=true\\nkvConfigPath=/x").is_err(), "no new lines by way of a value");
        let new = config.update("orderMessageEnable=false\nnobodyKnows=1\nserverWorkerThreads=2").unwrap();
        assert!(!new.order_message && config.order_message);
        assert_eq!(new.get("serverWorkerThreads").as_deref(), Some("2"));
        assert_eq!(new.get("nobodyKnows"), None);
    }
}
