//! Derives the configurations of a node's three servers from its flags, its one file and the environment.
use super::args::{CONTROLLER_PORT, NAMESRV_PORT, NodeArgs, endpoint, endpoints};
use super::group::{FIRST_NAME, Group};
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use uringmq_admin::cluster::agreement::{self, SEGMENT_SIZE};
use uringmq_broker_rules::config::{BrokerConfig, Machine, TierConfig};
use uringmq_config::properties;
use uringmq_config::settings::listed::{Listed, Settings};
use uringmq_config::settings::reader::{self, Loaded, Reader};
use uringmq_config::settings::{ConfigError, ValueSource, file, security};
use uringmq_controller::ControllerConfig;
use uringmq_namesrv::NamesrvConfig;
use uringmq_proto::store_files;
use uringmq_security::SecurityConfig;
use uringmq_security::config::LocalBroker;

/// The file from which the broker learns the NameServers of other groups.
pub(super) const NAME_SERVERS_FILE: &str = store_files::NAME_SERVERS.name();

/// The defaults of a node's broker that differ from those of `uringmq broker`, or that there follow other keys.
const DEFAULTS: [(&str, &str); 11] = [
    ("allAckInSyncStateSet", "true"),
    ("minInSyncReplicas", "2"),
    ("inSyncReplicas", "2"),
    ("flushDiskType", "SYNC_FLUSH"),
    ("grpcPort", "8081"),
    ("metricsExporterType", "PROM"),
    // With all copies awaited, a needless election loses nothing, so a silent master is replaced sooner than by Apache.
    ("brokerHeartbeatInterval", "500"),
    ("controllerHeartBeatTimeoutMills", "2500"),
    ("restartHeartbeatTimeoutMillis", "10000"),
    ("syncBrokerMetadataPeriod", "1000"),
    // A node may return at another IP address, and its NameServer is empty until the brokers follow.
    ("updateNameServerAddrPeriod", "5000"),
];

/// For these keys `--security` overrides the file, so that a copy in the file cannot defeat a change of secrets.
const SECRETS: [&str; 2] = ["initAuthenticationUser", "innerClientAuthenticationCredentials"];

/// With `--security` and `--insecure`, a node works beside both open and secured ones, and admits both kinds of client.
const BEING_SECURED: [(&str, &str); 3] =
    [("authorizationEnabled", "false"), ("tls.server.mode", "permissive"), ("tls.enable", "true")];

/// A lone broker that no client can find. A joining group runs it once, to copy the cluster's users and settings.
const PRIVATE: [(&str, &str); 11] = [
    ("enableControllerMode", "false"),
    ("brokerRole", "ASYNC_MASTER"),
    ("totalReplicas", "1"),
    ("namesrvAddr", ""),
    ("fetchNamesrvAddrByAddressServer", "false"),
    ("bindAddress", "127.0.0.1"),
    ("brokerIP1", "127.0.0.1"),
    ("listenPort", "0"),
    ("haListenPort", "0"),
    ("grpcPort", "-1"),
    ("metricsExporterType", "DISABLE"),
];

/// These follow from the group's hosts and names.
const DERIVED: [&str; 6] =
    ["brokerClusterName", "brokerName", "controllerAddr", "enableControllerMode", "namesrvAddr", "totalReplicas"];

const ROLE_IS_IGNORED: &str =
    "brokerRole has no effect on a node, because the group's controllers elect its master; remove the key";

/// What a node finds out at its start, and passes to its broker.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Assignment {
    pub ip: Option<IpAddr>,
    pub group: Option<Group>,
    /// Whether the broker runs with the settings of [`PRIVATE`].
    pub is_private: bool,
}

/// Whether the operator has set these.
#[derive(Default)]
pub(super) struct Given {
    pub name: bool,
    pub cluster: bool,
    bind_address: bool,
    role: bool,
    /// The keys that hold for a whole group, and that neither the operator nor [`DEFAULTS`] sets.
    pub unset_group_keys: Vec<&'static str>,
    /// All of the broker's keys that the operator has set.
    pub keys: BTreeSet<&'static str>,
}

/// The values that an empty node takes from the others, unless its operator has set them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Shared(BTreeMap<String, String>);

impl Shared {
    /// Selects from all `values` of a broker. The size of a segment counts even if it is not set. The group's own
    /// settings travel in the state log, and those of security come with `--security`.
    pub(crate) fn select(values: &BTreeMap<String, String>, is_set: impl Fn(&str) -> bool) -> Shared {
        let is_shared = |name: &str| {
            let Some(key) = BrokerConfig::key(name) else { return false };
            // An access key is of no use without its secret.
            let is_of_tier = TierConfig::key(name).is_some() && name != "objectStoreAccessKey";
            let is_of_security = key.is_guarded && !is_of_tier;
            key.keeps.is_none() && !is_of_security && !agreement::is_of_host(name) && !DERIVED.contains(&name)
        };
        let mut values = values.clone();
        values.retain(|key, value| (key == SEGMENT_SIZE || is_set(key)) && is_shared(key) && value != security::HIDDEN);
        Shared(values)
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = (&String, &String)> {
        self.0.iter()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

pub(super) struct NodeSettings {
    pub broker: Loaded<BrokerConfig>,
    pub given: Given,
    local_broker: LocalBroker,
    path: PathBuf,
    text: String,
}

impl NodeSettings {
    pub(crate) fn load(args: &NodeArgs, assignment: &Assignment) -> Result<Self, ConfigError> {
        let path = args.config_file.clone().unwrap_or_else(|| store_files::NODE_CONF.path(&args.dir));
        let text = match file::read(&path) {
            Err(ConfigError::Read { source, .. })
                if source.kind() == ErrorKind::NotFound && args.config_file.is_none() =>
            {
                String::new()
            }
            read => read?,
        };
        Self::from_text(args, assignment, path, text)
    }

    /// `text` is the content of the file at `path`.
    fn from_text(args: &NodeArgs, assignment: &Assignment, path: PathBuf, text: String) -> Result<Self, ConfigError> {
        // Only the callback sees the operator's keys apart from those that the node adds.
        let given = Cell::<Given>::default();
        let machine = Machine { namesrv_addr: None, ..Machine::this() };
        let mut broker = BrokerConfig::load_with(Some(&path), &text, &machine, &|reader| {
            if let Some(name) = &args.group {
                reader.set("brokerName", name, ValueSource::Flag("--group"))?;
            }
            if let Some(dir) = &args.security {
                add_security(reader, dir)?;
            }
            if args.security.is_some() && args.insecure {
                for (key, value) in BEING_SECURED {
                    reader.set(key, value, ValueSource::Flag("--insecure"))?;
                }
                reader.config().security.is_being_secured = true;
            }
            reader.config().security.node_host = Some(args.address.clone());
            let group_keys = BrokerConfig::keys().iter().filter(|key| key.keeps.is_some()).map(|key| key.name);
            let is_unset = |key: &&str| !reader.is_given(key) && DEFAULTS.iter().all(|row| row.0 != *key);
            given.set(Given {
                unset_group_keys: group_keys.filter(is_unset).collect(),
                keys: BrokerConfig::keys().iter().map(|key| key.name).filter(|key| reader.is_given(key)).collect(),
                name: reader.is_given("brokerName"),
                cluster: reader.is_given("brokerClusterName"),
                bind_address: reader.is_given("bindAddress"),
                role: reader.is_given("brokerRole"),
            });
            add_node(reader, args, assignment)
        })?;
        let given = given.take();
        if given.role {
            broker.warnings.push(ROLE_IS_IGNORED.to_owned());
        }
        let mut local_broker = LocalBroker::default();
        local_broker.store_root.clone_from(&broker.config.store_root);
        Ok(NodeSettings { broker, given, local_broker, path, text })
    }

    /// The settings that this node would have if its file also had these keys and values.
    pub(crate) fn with_rows(&self, args: &NodeArgs, rows: &[(String, String)]) -> Result<Self, ConfigError> {
        let text = format!("{}\n{}", self.text, properties::write(&mut rows.to_vec()));
        Self::from_text(args, &Assignment::default(), self.path.clone(), text)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn shared(&self) -> Shared {
        Shared::select(&self.broker.config.values(1), |key| self.given.keys.contains(key))
    }

    /// Tells the NameServer and the controller which cluster the users' policies must name.
    pub(crate) fn set_cluster(&self, name: &str) {
        self.local_broker.cluster.get_or_init(|| name.to_owned());
    }

    /// The security settings of the NameServer and the controller.
    fn servers_security(&self) -> SecurityConfig {
        let mut security = self.broker.config.security.clone();
        security.users_of = Some(self.local_broker.clone());
        if security.is_being_secured {
            security.authentication = false; // Peers that are not secured yet sign nothing.
        }
        security
    }

    pub(crate) fn given_ip(&self) -> Option<IpAddr> {
        self.given.bind_address.then(|| self.broker.config.listen_addr().ip())
    }

    pub(crate) fn is_secured(&self) -> bool {
        let security = &self.broker.config.security;
        security.authentication && security.authorization && security.ha_tls
    }

    /// The broker's warnings, without those about keys and variables that another server honours.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let simplified = |name: &str| name.trim_start_matches("URINGMQ_").replace('_', "").to_lowercase();
        let is_honoured = |warning: &str| {
            // In both kinds of warning, the name is the last word before the fixed text.
            let before = warning.split_once(reader::UNKNOWN).or(warning.split_once("is ignored:"));
            let name = before.and_then(|(text, _)| text.split_whitespace().last()).map(simplified);
            NamesrvConfig::keys().iter().chain(ControllerConfig::keys()).any(|key| Some(simplified(key.name)) == name)
        };
        self.broker.warnings.iter().filter(|warning| !is_honoured(warning)).cloned().collect()
    }

    pub(crate) fn namesrv(&self, ip: IpAddr) -> Result<NamesrvConfig, ConfigError> {
        let broker = &self.broker.config;
        let mut reader = self.reader::<NamesrvConfig>(ip, NAMESRV_PORT)?;
        let kv_path = store_files::NAMESRV.path(&broker.store_root).join("kvConfig.json");
        set_default(&mut reader, "kvConfigPath", &kv_path.to_string_lossy(), ValueSource::Flag("--dir"))?;
        let config = reader.config();
        config.security = self.servers_security();
        config.monitor.exporter = broker.monitor.exporter.clone();
        config.monitor.http_port = match broker.monitor.http_port {
            0 => 0, // The system chooses a port for each process.
            port => port.saturating_add(1),
        };
        // In the shared file, these would move the broker.
        config.config_black_list += ";listenPort;bindAddress;metricsPromExporterPort";
        Ok(reader.finish(|_, _| Ok(()))?.config)
    }

    /// Without a group, the result is only good for checking the settings.
    pub(crate) fn controller(
        &self,
        args: &NodeArgs,
        ip: IpAddr,
        group: Option<&Group>,
    ) -> Result<ControllerConfig, ConfigError> {
        let mut reader = self.reader::<ControllerConfig>(ip, CONTROLLER_PORT)?;
        let dir = store_files::CONTROLLER.path(&args.dir);
        set_default(&mut reader, "controllerStorePath", &dir.to_string_lossy(), ValueSource::Flag("--dir"))?;
        set_default(&mut reader, "scanNotActiveBrokerInterval", "100", ValueSource::Default)?;
        set_default(&mut reader, "scanInactiveMasterInterval", "1000", ValueSource::Default)?;
        let number = group.and_then(|group| group.controller_id(&args.address)).unwrap_or(0);
        let mut hosts = group.map(Group::voters).unwrap_or_default();
        hosts.insert(args.address.clone(), number);
        let peers = hosts.iter().map(|(host, n)| format!("n{n}-{}", endpoint(host, CONTROLLER_PORT)));
        let config = reader.config();
        config.security = self.servers_security();
        config.group = group.map_or_else(|| FIRST_NAME.to_owned(), Group::raft_name);
        config.peers = Vec::from_iter(peers).join(";");
        config.is_of_node = true;
        config.self_id = format!("n{number}");
        let mut config = reader.finish(|_, _| Ok(()))?.config;
        if let Some(group) = group {
            // A group that is founded again must not find the Raft log of its predecessor.
            config.store_dir.push(group.id.to_string());
        }
        Ok(config)
    }

    /// Reads the keys that the server `C` knows.
    fn reader<C: Settings>(&self, ip: IpAddr, port: u16) -> Result<Reader<C>, ConfigError> {
        let mut reader = Reader::<C>::new(1);
        for (key, value, place) in lines(&self.path, &self.text)? {
            if C::key(&key).is_some() {
                reader.set(&key, &value, place)?;
            }
        }
        reader.config().read_from(&self.path, |_| false);
        reader.environment()?;
        reader.set("bindAddress", &ip.to_string(), ValueSource::Flag("--address"))?;
        reader.set("listenPort", &port.to_string(), ValueSource::Default)?;
        Ok(reader)
    }
}

/// The key, the value and the place of each setting in a file.
fn lines(path: &Path, text: &str) -> Result<Vec<(String, String, ValueSource)>, ConfigError> {
    let pairs = properties::parse(text).map_err(|source| ConfigError::Syntax { path: path.to_owned(), source })?;
    let place = |line| ValueSource::File { path: path.to_owned(), line };
    Ok(pairs.into_iter().map(|pair| (pair.key, pair.value, place(pair.line))).collect())
}

fn set_default<C: Settings>(
    reader: &mut Reader<C>,
    key: &str,
    value: &str,
    place: ValueSource,
) -> Result<(), ConfigError> {
    if reader.is_given(key) { Ok(()) } else { reader.set(key, value, place) }
}

/// Adds the settings of `admin secure`. Its files are taken from `dir`, wherever they were written.
fn add_security(reader: &mut Reader<BrokerConfig>, dir: &Path) -> Result<(), ConfigError> {
    let path = dir.join("security.conf");
    let rows = lines(&path, &file::read(&path)?)?.into_iter().map(|(key, value, place)| (key, (value, place)));
    for (key, (mut value, place)) in BTreeMap::from_iter(rows) {
        let is_tls_file = key.starts_with("tls.") && key.ends_with("Path");
        if is_tls_file && let Some(name) = Path::new(&value).file_name() {
            value = dir.join(name).to_string_lossy().into_owned();
        }
        if SECRETS.contains(&key.as_str()) || !reader.is_given(&key) || reader.is_java_option(&key) {
            reader.set(&key, &value, place)?;
        }
    }
    Ok(())
}

/// Adds the settings that make a broker a node's. Some are only defaults, and others overrule the file.
fn add_node(reader: &mut Reader<BrokerConfig>, args: &NodeArgs, assignment: &Assignment) -> Result<(), ConfigError> {
    for (key, value) in DEFAULTS {
        set_default(reader, key, value, ValueSource::Default)?;
    }
    let hosts = assignment.group.as_ref().map_or(&args.peers, |group| &group.peers);
    let voters = assignment.group.as_ref().map_or(hosts.len(), |group| group.voters().len());
    reader.config().counts_nodes = !reader.is_given("totalReplicas");
    let of_flags = [
        // A node judges its exposure itself, once it has resolved its address.
        ("bindAddress", "--address", assignment.ip.unwrap_or(Ipv4Addr::UNSPECIFIED.into()).to_string()),
        ("storePathRootDir", "--dir", args.dir.to_string_lossy().into_owned()),
        ("brokerIP1", "--address", args.address.clone()),
        ("brokerIP2", "--address", args.address.clone()),
        ("totalReplicas", "--peers", voters.to_string()),
    ];
    for (key, flag, value) in of_flags {
        set_default(reader, key, &value, ValueSource::Flag(flag))?;
    }
    // The file of a former `standalone` must not take the broker out of its group.
    for (key, value) in [
        ("enableControllerMode", "true".to_owned()),
        ("controllerAddr", endpoints(hosts, CONTROLLER_PORT)),
        ("namesrvAddr", endpoints(hosts, NAMESRV_PORT)),
    ] {
        reader.overrule(key, &value, ValueSource::Flag("--peers"))?;
        reader.config().node_keys.push(key);
    }
    if let Some(group) = &assignment.group {
        reader.set("brokerName", &group.name, ValueSource::Flag("--group"))?;
        reader.set("brokerClusterName", &group.cluster, ValueSource::Flag("--group"))?;
        reader.config().node_keys.extend(["brokerName", "brokerClusterName"]);
    }
    set_default(reader, "brokerName", FIRST_NAME, ValueSource::Default)?;
    if assignment.is_private {
        return PRIVATE.iter().try_for_each(|(key, value)| reader.set(key, value, ValueSource::Flag("--join")));
    }
    reader.config().more_namesrv_file = Some(args.dir.join(NAME_SERVERS_FILE));
    Ok(())
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// The warnings about `brokerRole` of a node whose file has `text`.
    /// The settings of a node with this file.
    pub(in crate::node) fn of_text(text: &str) -> NodeSettings {
        let args = NodeArgs {
            peers: ["127.0.0.1", "127.0.0.2", "127.0.0.3"].map(str::to_owned).into(),
            address: "127.0.0.1".to_owned(),
            dir: "no-such-node".into(),
            security: None,
            insecure: false,
            join: Vec::new(),
            group: None,
            config_file: None,
            print: false,
        };
        let path = store_files::NODE_CONF.path(&args.dir);
        NodeSettings::from_text(&args, &Assignment::default(), path, text.to_owned()).unwrap()
    }

    fn role_warnings(text: &str) -> Vec<String> {
        let settings = of_text(text);
        assert!(settings.broker.config.controller_mode);
        settings.warnings().into_iter().filter(|warning| warning.contains("brokerRole")).collect()
    }

    #[test]
    fn a_node_warns_that_it_ignores_a_given_role() {
        assert!(role_warnings("").is_empty());
        for role in ["ASYNC_MASTER", "SYNC_MASTER", "SLAVE"] {
            assert_eq!(role_warnings(&format!("brokerRole={role}")), [ROLE_IS_IGNORED], "{role}");
        }
    }
}
