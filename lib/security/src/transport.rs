//! A server's connection security: the checks on incoming connections, and the TLS settings and credentials for
//! outgoing connections.
use crate::acl::followed::{self, FollowedUsers};
use crate::acl::{AuthError, Caller, servers};
use crate::config::{SecurityConfig, TlsMode, is_set};
use crate::proxy;
use crate::signature::{self, ACCESS_KEY, Credentials};
use crate::tls::contexts::{self, Contexts};
use crate::tls::{Purpose, Review, Session, TlsError};
use arc_swap::ArcSwap;
use rustls::server::danger::ClientCertVerifier;
use rustls::{ClientConfig, ServerConfig};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tracing::{info, warn};
use uringmq_proto::command::{Command, Value};

/// The timeout for a TLS handshake.
pub const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// The first byte that a TLS client sends.
pub const TLS_HANDSHAKE: u8 = 0x16;

/// A process's TLS contexts, credentials and address lists. The default has no TLS and no credentials, and accepts
/// every peer.
#[derive(Default)]
pub struct Transport {
    config: SecurityConfig,
    contexts: Arc<ArcSwap<Contexts>>,
    /// The users from `innerClientAuthenticationCredentials` and `initAuthenticationUser`, in that order.
    users: Vec<Credentials>,
    /// Whether the first of `users` signs outgoing requests.
    signs: bool,
    /// On a NameServer or a controller beside a broker: the users of that broker.
    broker_users: FollowedUsers,
}

/// The result of inspecting the first bytes of an accepted connection.
pub struct Greeting {
    /// The length of the PROXY protocol header, or 0 if there is none.
    pub header_bytes: usize,
    /// The client's address, taken from the PROXY protocol header if there is one.
    pub peer: SocketAddr,
    /// Set if a TLS handshake follows.
    pub tls: Option<Arc<ServerConfig>>,
}

/// Why a peer is not accepted as a node of the cluster.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    #[error("{0} is not in nodeAddresses")]
    UnlistedAddress(IpAddr),
    #[error("the request is not signed with innerClientAuthenticationCredentials or initAuthenticationUser")]
    NotSigned,
    #[error("this server has no users yet, because its broker has not loaded or received them; ask another")]
    NoUsersYet,
    #[error("the request is not signed: give the tool the credentials of a user")]
    Anonymous,
    #[error(transparent)]
    Unknown(#[from] AuthError),
    #[error("User:{user} has no permission for this request. It needs {right}.")]
    MissingRight { user: String, right: String },
}

impl Transport {
    /// Loads the certificates and starts watching their files for changes. Blocking.
    pub fn load(config: &SecurityConfig) -> Result<Arc<Self>, TlsError> {
        // Unless TLS is required, errors in the default `tls.config.file` must not prevent startup, because the
        // operator did not name that file.
        let is_optional = config.has_default_file() && !config.requires_tls();
        let config = match config.with_tls_file() {
            Err(why) if is_optional => {
                warn!("{why}; the file is not used");
                config.clone()
            }
            all => all?,
        };
        let usable = |found: Result<Option<Credentials>, _>| {
            found.unwrap_or_else(|(key, why)| {
                warn!("{key} {why}, and is not used");
                None
            })
        };
        let inner = usable(config.inner());
        let administrator = usable(config.administrator());
        let signs = inner.is_some() || config.authentication;
        let contexts = contexts::watched(&config, !is_optional && config.requires_tls())?;
        let users = inner.into_iter().chain(administrator).collect();
        let broker_users = match &config.users_of {
            Some(broker) if config.authentication => {
                followed::follow(&broker.store_root).map_err(TlsError::ReloadThread)?
            }
            _ => FollowedUsers::default(),
        };
        Ok(Arc::new(Transport { config, contexts, users, signs, broker_users }))
    }

    /// Creates a client-only transport for tools. With `tls`, it accepts any server certificate.
    pub fn for_client(credentials: Option<Credentials>, tls: bool) -> Result<Arc<Self>, TlsError> {
        Self::client_with(credentials, tls, PathBuf::new())
    }

    /// Like [`Transport::for_client`], with TLS that trusts only the CA certificates in the file `authority`.
    pub fn for_verifying_client(credentials: Option<Credentials>, authority: PathBuf) -> Result<Arc<Self>, TlsError> {
        Self::client_with(credentials, true, authority)
    }

    fn client_with(credentials: Option<Credentials>, tls: bool, authority: PathBuf) -> Result<Arc<Self>, TlsError> {
        let mut config = SecurityConfig::default();
        (config.mode, config.outgoing, config.trusted_for_servers) = (TlsMode::Disabled, tls, authority);
        let contexts = contexts::watched(&config, true)?;
        Ok(Arc::new(Transport {
            config,
            contexts,
            users: Vec::from_iter(credentials),
            signs: true,
            broker_users: FollowedUsers::default(),
        }))
    }

    /// Creates a client-only transport with the same TLS settings, which signs with `credentials`.
    pub fn signing_as(&self, credentials: Option<Credentials>) -> Arc<Self> {
        Arc::new(Transport {
            config: self.config.clone(),
            contexts: self.contexts.clone(),
            users: Vec::from_iter(credentials),
            signs: true,
            broker_users: FollowedUsers::default(),
        })
    }

    /// Returns the credentials that sign outgoing requests, if any.
    pub fn credentials(&self) -> Option<&Credentials> {
        if self.signs { self.users.first() } else { None }
    }

    /// Appends a request to `out`, signed if there are credentials. `ids` is (request code, opaque, one-way flag).
    pub fn write_request(&self, out: &mut Vec<u8>, ids: (i32, i32, bool), ext: &[(&str, Value<'_>)], body: &[u8]) {
        signature::write_request(self.credentials(), out, ids, ext, body);
    }

    /// Detects a PROXY protocol header and TLS in the first bytes of a connection. Returns `None` if more bytes are
    /// needed. The error describes what the peer sent.
    pub fn greet(&self, peer: SocketAddr, bytes: &[u8]) -> Result<Option<Greeting>, &'static str> {
        let header =
            if self.config.proxy_addresses.contains(peer.ip()) { proxy::parse(bytes)? } else { Some((0, None)) };
        let Some((header_bytes, client)) = header.filter(|header| header.0 < bytes.len()) else { return Ok(None) };
        let tls = if bytes[header_bytes] == TLS_HANDSHAKE { self.server_tls(Purpose::Remoting) } else { None };
        if tls.is_none() && self.config.mode == TlsMode::Enforcing {
            return Err("plain text to a port with tls.server.mode=enforcing");
        }
        let peer = client.unwrap_or(peer);
        Ok(Some(Greeting { header_bytes, peer: SocketAddr::new(peer.ip().to_canonical(), peer.port()), tls }))
    }

    pub fn enforces_tls(&self) -> bool {
        self.config.mode == TlsMode::Enforcing
    }

    pub fn server_tls(&self, purpose: Purpose) -> Option<Arc<ServerConfig>> {
        self.contexts.load().of(purpose).server.clone()
    }

    /// Returns the TLS configuration to use instead of [`Greeting::tls`] on the gRPC port, which offers HTTP/2 and has
    /// its own rule for client certificates.
    pub fn grpc_tls(&self) -> Option<Arc<ServerConfig>> {
        self.contexts.load().grpc.clone()
    }

    /// The verifier inside [`Transport::grpc_tls`], which rustls does not expose.
    pub fn grpc_client_verifier(&self) -> Option<Arc<dyn ClientCertVerifier>> {
        self.contexts.load().grpc_clients.clone()
    }

    /// Each configuration key that names certificates, and the Unix time in seconds at which they expire.
    pub fn certificate_expiries(&self) -> Vec<(&'static str, u64)> {
        self.contexts
            .load()
            .validities
            .iter()
            .map(|file| (file.key, file.not_after.unix_duration().as_secs()))
            .collect()
    }

    /// Returns the TLS configuration for outgoing connections, or `None` if they do not use TLS.
    pub fn client_tls(&self, purpose: Purpose) -> Option<Arc<ClientConfig>> {
        self.contexts.load().of(purpose).client.clone()
    }

    /// Creates the TLS session for an outgoing connection, or returns `None` if outgoing connections do not use TLS.
    pub fn client_session(&self, purpose: Purpose, peer: IpAddr) -> std::io::Result<Option<Session>> {
        self.client_tls(purpose).map(|config| Session::client(config, peer)).transpose()
    }

    /// Fails if `nodeAddresses` is set and does not contain `peer`.
    pub fn check_address(&self, peer: IpAddr) -> Result<(), NodeError> {
        if self.config.node_addresses.admits(peer) {
            Ok(())
        } else {
            Err(NodeError::UnlistedAddress(peer.to_canonical()))
        }
    }

    /// Refuses a change of a NameServer, or a request to a controller, from an address or a user without the right.
    pub fn check_node(&self, peer: IpAddr, cmd: &Command<'_>) -> Result<(), NodeError> {
        self.check_address(peer)?;
        self.check_user(peer, cmd)
    }

    /// Refuses a request to a NameServer or a controller from a user without the right.
    pub fn check_user(&self, peer: IpAddr, cmd: &Command<'_>) -> Result<(), NodeError> {
        let signed = |user: &Credentials| cmd.ext.get(ACCESS_KEY) == Some(user.name()) && user.signed(cmd);
        if !self.config.authentication || self.own_users().iter().any(signed) {
            return Ok(());
        }
        let Some(table) = &*self.broker_users.load() else {
            return Err(if self.config.users_of.is_some() { NodeError::NoUsersYet } else { NodeError::NotSigned });
        };
        let Caller::User(user) = table.identify(cmd, peer)? else { return Err(NodeError::Anonymous) };
        match servers::missing_right(user, self.cluster(), peer, cmd) {
            None => Ok(()),
            Some(right) => Err(NodeError::MissingRight { user: user.name().to_owned(), right }),
        }
    }

    /// The user whose signature a NameServer or a controller has verified, given the result of its check.
    pub fn verified_user<'a>(&self, cmd: &'a Command<'_>, checked: &Result<(), NodeError>) -> Option<&'a str> {
        let is_verified = self.config.authentication && matches!(checked, Ok(()) | Err(NodeError::MissingRight { .. }));
        if is_verified { cmd.ext.get(ACCESS_KEY) } else { None }
    }

    /// Whether a NameServer or a controller shows its metrics to a client that logs in as `given`, or not at all.
    pub fn shows_metrics(&self, given: Option<&Credentials>, peer: IpAddr) -> bool {
        let is_admitted = |given: &Credentials| {
            let table = self.broker_users.load();
            let user = table.as_ref().and_then(|table| table.logged_in(given));
            self.own_users().iter().any(|own| own.matches(given))
                || user.is_some_and(|user| user.may_view(self.cluster().unwrap_or_default(), peer))
        };
        !self.config.authentication || given.is_some_and(is_admitted)
    }

    /// The configured users that a NameServer or a controller accepts. Beside a broker that is only the one as whom the
    /// broker signs, which it needs for its start: the file may have an administrator's password that was replaced.
    fn own_users(&self) -> &[Credentials] {
        if self.config.users_of.is_some() { &self.users[..self.users.len().min(1)] } else { &self.users }
    }

    fn cluster(&self) -> Option<&str> {
        self.config.users_of.as_ref()?.cluster.get().map(String::as_str)
    }

    /// Whether this node still admits unsigned requests and peers without TLS.
    pub fn is_being_secured(&self) -> bool {
        self.config.is_being_secured
    }

    /// Returns the problems of the certificates in use, or else a summary. It is empty if there are no certificates.
    pub fn review_certificates(&self) -> Vec<Review> {
        self.contexts.load().reviews()
    }

    /// The names of the CAs that a node trusts at present.
    pub fn node_authorities(&self) -> Option<String> {
        self.contexts.load().authorities()
    }

    /// Whether these settings let any host act as a cluster node: on the HA port for `Replication`, or towards a
    /// NameServer or controller for `Remoting`.
    pub fn is_open_to_nodes(&self, purpose: Purpose) -> bool {
        let is_checked = if purpose == Purpose::Replication { self.config.ha_tls } else { self.config.authentication };
        self.config.node_addresses.is_empty() && (!is_checked || self.config.is_being_secured)
    }

    /// Like [`Transport::load`], for a NameServer or controller. `risk` describes what any host could do without a
    /// login.
    pub fn load_for(server: &str, config: &SecurityConfig, bound: IpAddr, risk: &str) -> Result<Arc<Self>, TlsError> {
        let transport = Self::load(config)?;
        transport.review_exposure(server, bound, transport.is_open_to_nodes(Purpose::Remoting).then_some(risk))?;
        Ok(transport)
    }

    /// Logs who can reach a server that is not protected against `risk`. Fails like [`Transport::check_outgoing`].
    pub fn review_exposure(&self, server: &str, bound: IpAddr, risk: Option<&str>) -> Result<(), TlsError> {
        if bound.to_canonical().is_loopback() {
            info!("this {server} listens only on loopback; for other hosts, secure it or set bindAddress");
        } else if let Some(risk) = risk {
            warn!(
                "any host that reaches this {server} can {risk}; `uringmq admin secure` writes settings against that"
            );
        }
        self.check_outgoing(bound)
    }

    /// Fails if a server off loopback would sign its requests for whoever shows it a certificate, unless the operator
    /// has said so.
    pub fn check_outgoing(&self, bound: IpAddr) -> Result<(), TlsError> {
        let config = &self.config;
        let is_unverified = config.connects_by_tls() && !is_set(&config.trusted_for_servers);
        let is_accepted = bound.to_canonical().is_loopback() || config.is_given("tls.client.authServer");
        if is_unverified && !is_accepted { Err(TlsError::Unverified) } else { Ok(()) }
    }
}

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transport").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::error::Error;
    use std::io::{self, ErrorKind};
    use uringmq_config::settings::listed::Listed;

    #[test]
    fn a_missing_certificate_is_reported_with_its_key_and_cause() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("missing.pem").display().to_string();
        let mut config = SecurityConfig::default();
        for (key, value) in [("tls.config.file", ""), ("tls.server.mode", "enforcing"), ("tls.server.certPath", &path)]
        {
            assert_eq!(config.assign(key, value), Some(Ok(())));
        }
        let error = Transport::load(&config).unwrap_err();
        let cause: &io::Error = error.source().unwrap().downcast_ref().unwrap();
        assert_eq!(cause.kind(), ErrorKind::NotFound);
        let expected = format!("tls.server.certPath: cannot read '{path}': {cause}");
        assert_eq!(error.to_string(), expected);
    }
}
