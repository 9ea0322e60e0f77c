//! The security keys. Names and defaults are Apache's unless the description says "UringMQ only".
use crate::hosts::Hosts;
use crate::networks::Networks;
use crate::signature::Credentials;
use std::collections::HashMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use thiserror::Error;
use tracing::warn;
use uringmq_base::kept_files;
use uringmq_config::settings::listed::{Fault, Listed};
use uringmq_config::settings::security::{self, HIDDEN};
use uringmq_config::settings::{ConfigError, ConfigValue, file, readable, unmet};
use uringmq_config::{listed_config, properties};
use uringmq_proto::fastjson;

const TLS_FILE_DEFAULT: &str = "/etc/rocketmq/tls.properties";

listed_config! {
    /// The security keys that the broker, the NameServer and the controller share, so that the same settings secure a
    /// whole cluster.
    SecurityConfig own {
        /// The `--address` of the `uringmq node` that runs this server.
        pub node_host: Option<String> = None;
        /// The node has the files of a secured group, but still admits unsigned requests and peers without TLS.
        pub is_being_secured: bool = false;
        /// The broker whose users a NameServer or a controller beside it accepts.
        pub users_of: Option<LocalBroker> = None;
        /// Without `tls.client.trustCertPath`, outgoing connections trust the CAs of the operating system.
        pub trusts_system: bool = false;
        /// The keys that a file, the environment or a flag sets.
        pub(crate) given: Vec<&'static str> = Vec::new();
    }

    ["Authentication"]
    /// A broker takes only signed requests. A NameServer takes changes and requests for lists, and a controller any
    /// request, only from the two users below; on a node and in `standalone`, from the broker's users.
    "authenticationEnabled" => authentication: bool = false;
    /// A broker checks each request against its user's policies. Needs `authenticationEnabled`, and follows it
    /// unless set.
    "authorizationEnabled" => authorization: bool = false;
    /// The first administrator, as `{"username":"…","password":"…"}`. A broker creates this super user at each start if
    /// it is missing; a node does so only once. A value that the broker group has never had replaces its password.
    "initAuthenticationUser" => first_user: Secret = Secret::default();
    /// The super user that signs this server's own requests, as `{"accessKey":"…","secretKey":"…"}`.
    "innerClientAuthenticationCredentials" => inner_user: Secret = Secret::default();
    /// UringMQ only. The bearer token that a request for `/metrics` carries in place of a login. Empty: none.
    "metricsToken" => metrics_token: Secret = Secret::default();
    /// UringMQ only. Who may use a broker's HA port, which then needs no login, pass a client's address to a broker,
    /// change a NameServer or reach a controller. Empty: any address.
    "nodeAddresses" => node_addresses: Networks = Networks::default();
    /// UringMQ only. The load balancers whose PROXY protocol header is trusted. Empty: none.
    "proxyProtocolAddresses" => proxy_addresses: Networks = Networks::default();

    ["TLS"]
    /// `permissive` takes TLS and plain text on one port. `enforcing` takes only TLS, and uses it for outgoing
    /// connections too.
    "tls.server.mode" => mode: TlsMode = TlsMode::Permissive;
    /// Without `tls.server.certPath`, the server makes a self-signed certificate.
    "tls.test.mode.enable" => test_mode: bool = true;
    /// The server's certificate chain, in PEM.
    "tls.server.certPath" => server_chain: PathBuf = PathBuf::new();
    /// The server's private key, in PEM.
    "tls.server.keyPath" => server_key: PathBuf = PathBuf::new();
    /// The password of the key in `tls.server.keyPath`, if it is encrypted.
    "tls.server.keyPassword" => server_key_password: Secret = Secret::default();
    /// Whether clients present a certificate. A presented certificate is always verified.
    "tls.server.need.client.auth" => client_auth: ClientAuth = ClientAuth::None;
    /// UringMQ only. Whether clients of a broker's gRPC port present a certificate. `inherit`: as
    /// `tls.server.need.client.auth`.
    "tls.grpc.need.client.auth" => grpc_client_auth: PortClientAuth = PortClientAuth::Inherit;
    /// The CA certificates for verifying clients, in PEM.
    "tls.server.trustCertPath" => trusted_for_clients: PathBuf = PathBuf::new();
    /// Makes `tls.server.trustCertPath` mandatory.
    "tls.server.authClient" => verifies_clients: bool = false;
    /// Outgoing connections use TLS.
    "tls.enable" => outgoing: bool = false;
    /// The same as `tls.enable`.
    "useTLS" => outgoing_alias: bool = false;
    /// The CA certificates for verifying other servers. Outgoing TLS needs them, except on loopback.
    "tls.client.trustCertPath" => trusted_for_servers: PathBuf = PathBuf::new();
    /// `true` makes `tls.client.trustCertPath` mandatory in any case. A written `false` lets outgoing connections
    /// accept any certificate without it.
    "tls.client.authServer" => verifies_servers: bool = false;
    /// The certificate chain that outgoing connections present.
    "tls.client.certPath" => client_chain: PathBuf = PathBuf::new();
    /// The private key of `tls.client.certPath`.
    "tls.client.keyPath" => client_key: PathBuf = PathBuf::new();
    /// The password of the key in `tls.client.keyPath`, if it is encrypted.
    "tls.client.keyPassword" => client_key_password: Secret = Secret::default();
    /// UringMQ only. Another server's certificate must be valid for one of these hosts. Empty: for any host.
    "tls.node.hosts" => node_hosts: Hosts = Hosts::default();
    /// UringMQ only. Replication uses mutual TLS. Set it on a master and on all its slaves; Apache's brokers cannot
    /// take part.
    "haTlsEnable" => ha_tls: bool = false;
    /// `TLSv1.2`, `TLSv1.3` or both, separated by `,`. Empty: both.
    "tls.protocols" => protocols: String = String::new();
    /// The IANA names of the allowed cipher suites, separated by `,`. Empty: all that rustls has.
    "tls.ciphers" => ciphers: String = String::new();
    /// A properties file with `tls.` keys, for those that are at their defaults here. The default file may be missing,
    /// and cannot set `tls.enable` or `tls.server.mode`.
    "tls.config.file" => tls_file: PathBuf = TLS_FILE_DEFAULT.into();
}

listed_config! {
    /// The keys that only a broker has.
    AclConfig own {}

    ["Access control"]
    /// Request codes, separated by `,`, that need no signature.
    "authenticationWhitelist" => unsigned_codes: String = String::new();
    /// Request codes, separated by `,`, that need no policy.
    "authorizationWhitelist" => free_codes: String = String::new();
    /// ACL 1.0: accounts come from `plain_acl.yml`. Excludes `authenticationEnabled`.
    "aclEnable" => plain: bool = false;
    /// UringMQ only. The file of ACL 1.0. Empty: `conf/plain_acl.yml` and the files in `conf/acl`, below `rocketmqHome`
    /// or `ROCKETMQ_HOME`.
    "aclFilePath" => plain_file: PathBuf = PathBuf::new();
    /// At the start, each account of ACL 1.0 becomes a user, unless one of its name exists.
    "migrateAuthFromV1Enabled" => migrates: bool = false;
}

/// The broker of the same `uringmq node` or `uringmq standalone`.
#[derive(Clone, Debug, Default)]
pub struct LocalBroker {
    pub store_root: PathBuf,
    /// The `brokerClusterName`, which policies refer to. It is set once the node has found its group.
    pub cluster: Arc<OnceLock<String>>,
}

/// Why the file that `tls.config.file` names cannot be used.
#[derive(Debug, Error)]
pub enum TlsFileError {
    #[error("tls.config.file: {0}")]
    Read(#[source] Box<ConfigError>),
    #[error("{path}, {source}")]
    Syntax { path: PathBuf, source: properties::PropertiesError },
    /// `why` is the error of [`ConfigValue::read`].
    #[error("{path} line {line}: {key} {why}")]
    Value { path: PathBuf, line: usize, key: String, why: String },
}

/// Why a secret cannot be parsed as credentials. The message is printed after the configuration key's name.
#[derive(Debug, Error)]
enum SecretError {
    #[error("is the placeholder that -p prints; put the real value there")]
    Placeholder,
    #[error(r#"is not of the form {{"{name_member}":"…","{secret_member}":"…"}}, with all its quotes"#)]
    Malformed { name_member: &'static str, secret_member: &'static str },
}

/// A configuration value that is masked whenever it is printed.
#[derive(Clone, Default)]
pub struct Secret(String);

impl Secret {
    /// Returns the secret in clear text. The caller must not log it.
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// Returns credentials for the user `name` with this secret as the password, or `None` if the secret is not set.
    pub fn of_user(&self, name: &str) -> Option<Credentials> {
        if self.0.is_empty() || self.0 == HIDDEN { None } else { Some(Credentials::new(name, &self.0)) }
    }

    /// Parses the secret as a JSON object with the two given member names. The error never includes the secret.
    fn credentials(&self, [name, secret]: [&'static str; 2]) -> Result<Option<Credentials>, SecretError> {
        if self.0.is_empty() {
            return Ok(None);
        }
        let members: HashMap<String, serde_json::Value> = fastjson::from_slice(self.0.as_bytes()).unwrap_or_default();
        let text = |member: &str| members.get(member)?.as_str().filter(|text| !text.trim().is_empty());
        match (text(name), text(secret)) {
            (Some(name), Some(secret)) => Ok(Some(Credentials::new(name, secret))),
            _ if self.0 == HIDDEN => Err(SecretError::Placeholder),
            _ => Err(SecretError::Malformed { name_member: name, secret_member: secret }),
        }
    }
}

impl From<&str> for Secret {
    fn from(text: &str) -> Self {
        Secret(text.to_owned())
    }
}

impl ConfigValue for Secret {
    fn read(text: &str) -> Result<Self, String> {
        Ok(Secret(text.to_owned()))
    }

    fn show(&self) -> String {
        if self.0.is_empty() { String::new() } else { HIDDEN.to_owned() }
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.show())
    }
}

macro_rules! choices {
    ($($name:ident { $($variant:ident = $text:literal),* })*) => {$(
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name { $($variant),* }

        impl ConfigValue for $name {
            fn read(text: &str) -> Result<Self, String> {
                let found = [$(Self::$variant),*].into_iter().find(|choice| choice.show().eq_ignore_ascii_case(text));
                found.ok_or_else(|| format!("is none of {}", Self::values()))
            }
            fn show(&self) -> String {
                match self { $(Self::$variant => $text),* }.to_owned()
            }
            fn values() -> String {
                [$($text),*].join(", ")
            }
        }
    )*};
}

choices! {
    TlsMode { Disabled = "disabled", Permissive = "permissive", Enforcing = "enforcing" }
    ClientAuth { None = "none", Optional = "optional", Require = "require" }
    PortClientAuth { Inherit = "inherit", None = "none", Optional = "optional", Require = "require" }
}

pub(crate) fn is_set(path: &Path) -> bool {
    !path.as_os_str().is_empty()
}

impl SecurityConfig {
    /// For [`Settings::record_given_keys`](uringmq_config::settings::listed::Settings::record_given_keys).
    pub fn record_given_keys(&mut self, is_given: impl Fn(&str) -> bool) {
        self.given.extend(Self::keys().iter().map(|key| key.name).filter(|key| is_given(key)));
    }

    pub(crate) fn is_given(&self, key: &str) -> bool {
        self.given.contains(&key)
    }

    /// The user of `initAuthenticationUser`.
    pub fn administrator(&self) -> Result<Option<Credentials>, Fault> {
        self.first_user.credentials(["username", "password"]).map_err(|why| ("initAuthenticationUser", why.to_string()))
    }

    /// The user of `innerClientAuthenticationCredentials`.
    pub fn inner(&self) -> Result<Option<Credentials>, Fault> {
        let found = self.inner_user.credentials(["accessKey", "secretKey"]);
        found.map_err(|why| ("innerClientAuthenticationCredentials", why.to_string()))
    }

    pub(crate) fn connects_by_tls(&self) -> bool {
        self.outgoing || self.outgoing_alias || self.mode == TlsMode::Enforcing
    }

    pub(crate) fn has_default_file(&self) -> bool {
        self.tls_file == Path::new(TLS_FILE_DEFAULT)
    }

    /// Whether the settings require TLS, so that the server must not start without it.
    pub(crate) fn requires_tls(&self) -> bool {
        self.connects_by_tls()
            || self.ha_tls
            || self.verifies_clients
            || self.requires_certificates()
            || !self.node_hosts.is_empty()
    }

    pub(crate) fn client_auth_of_grpc(&self) -> ClientAuth {
        match self.grpc_client_auth {
            PortClientAuth::Inherit => self.client_auth,
            PortClientAuth::None => ClientAuth::None,
            PortClientAuth::Optional => ClientAuth::Optional,
            PortClientAuth::Require => ClientAuth::Require,
        }
    }

    /// Whether the remoting port or the gRPC port requires client certificates.
    pub(crate) fn requires_certificates(&self) -> bool {
        [self.client_auth, self.client_auth_of_grpc()].contains(&ClientAuth::Require)
    }

    /// Checks that the authentication keys are consistent. The TLS keys are checked at startup, together with their
    /// files.
    pub(crate) fn check(&self) -> Result<(), Fault> {
        if self.authorization && !self.authentication {
            let why = "needs authenticationEnabled=true: without it, a client can claim any user's name";
            return Err(("authorizationEnabled", why.to_owned()));
        }
        if self.authentication
            && let (Some(first), Some(inner)) = (self.administrator()?, self.inner()?)
            && first.name() == inner.name()
            && first != inner
        {
            return Err(("initAuthenticationUser", "names the inner user, with another password".to_owned()));
        }
        Ok(())
    }

    /// Like [`SecurityConfig::check`], for a NameServer or controller. These have no user table, so authentication
    /// needs a user in the configuration.
    pub fn check_without_users(&self) -> Result<(), Fault> {
        if self.authentication && self.inner()?.or(self.administrator()?).is_none() {
            let why = "needs innerClientAuthenticationCredentials or initAuthenticationUser";
            return Err(("authenticationEnabled", why.to_owned()));
        }
        self.check()
    }

    /// Returns a copy in which keys left at their defaults are filled in from `tls.config.file`. Blocking.
    #[expect(clippy::disallowed_methods, reason = "callers run it outside the shards")]
    pub(crate) fn with_tls_file(&self) -> Result<Self, TlsFileError> {
        let (path, mut all) = (&self.tls_file, self.clone());
        let if_readable = || Ok::<_, TlsFileError>(Vec::from_iter(std::fs::File::open(path).map(|_| path.clone())));
        if !is_set(path) || (self.has_default_file() && kept_files::list(path, if_readable)?.is_empty()) {
            return Ok(all);
        }
        let text = file::read(path).map_err(|error| TlsFileError::Read(Box::new(error)))?;
        let pairs = properties::parse(&text).map_err(|source| TlsFileError::Syntax { path: path.clone(), source })?;
        let given = self.rows();
        let defaults = Self::default().rows();
        let is_default = |key: &str, text: &str| defaults.iter().any(|row| row.0 == key && row.1 == text);
        for pair in pairs {
            let key = pair.key.trim();
            let line = pair.line;
            // Apache's servers do not read these two keys from this file, so an existing file may hold values that
            // never took effect.
            let is_dormant = self.has_default_file() && ["tls.enable", "tls.server.mode"].contains(&key);
            if is_dormant || given.iter().any(|row| row.0 == key && !defaults.contains(row)) {
                continue;
            }
            let invalid = |key: &str, why| TlsFileError::Value { path: path.clone(), line, key: key.to_owned(), why };
            if key.starts_with("tls.") && Self::key(key).is_some() {
                let assigned = readable(&pair.value).and_then(|text| all.assign(key, text).expect("a listed key"));
                assigned.map_err(|why| invalid(key, why))?;
                all.record_given_keys(|known| known == key);
                if security::is_secret(key)
                    && !pair.value.is_empty()
                    && let Some(warning) = security::world_readable_warning(path)
                {
                    warn!("{warning}");
                }
            } else if Self::key(key).is_some() && !self.has_default_file() && !is_default(key, &pair.value) {
                return Err(invalid(key, "has no effect here; move it to the server's own file".to_owned()));
            } else if !self.has_default_file()
                && let Some(unmet) = unmet::find::<Self>(key, &pair.value)
            {
                return Err(invalid(&unmet.key, unmet.why));
            } else if !security::is_secret(key) {
                warn!("{} line {line}: {} is not a TLS key, and is ignored", path.display(), key.escape_debug());
            }
        }
        Ok(all)
    }
}

impl AclConfig {
    /// Returns the request codes in `authenticationWhitelist` and in `authorizationWhitelist`.
    pub(crate) fn white_lists(&self) -> Result<[Vec<i32>; 2], Fault> {
        let codes = |key, text: &str| {
            // Skip entries with a dot, which name gRPC messages.
            let items = text.split(',').map(str::trim).filter(|item| !item.is_empty() && !item.contains('.'));
            let code =
                |item: &str| item.parse().map_err(|_| (key, format!("has '{item}', which is not a request code")));
            items.map(code).collect::<Result<Vec<i32>, Fault>>()
        };
        Ok([
            codes("authenticationWhitelist", &self.unsigned_codes)?,
            codes("authorizationWhitelist", &self.free_codes)?,
        ])
    }

    pub fn check(&self, security: &SecurityConfig) -> Result<(), Fault> {
        if self.plain && security.authentication {
            let why = "excludes authenticationEnabled; migrateAuthFromV1Enabled turns its accounts into users";
            return Err(("aclEnable", why.to_owned()));
        }
        if security.authentication {
            self.white_lists()?;
        }
        security.check()
    }
}
