//! Builds the rustls configurations from the TLS settings, and rebuilds them when a certificate or key file changes.
//! Open connections keep their old configuration.
#![expect(clippy::disallowed_methods, reason = "runs at startup and on the thread that watches the files")]
use super::error::TlsError;
use super::expiry::Validity;
use super::files::identity;
use super::overlap::NodeFiles;
use super::provider::cryptography;
use super::review::{self, Review};
use super::verify::{ClientVerifier, NodeVerifier, Trusted};
use super::{Purpose, certificates};
use crate::config::{ClientAuth, SecurityConfig, TlsMode, is_set};
use crate::hosts::Hosts;
use arc_swap::{ArcSwap, ArcSwapOption};
use rustls::crypto::CryptoProvider;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ServerConfig, SupportedProtocolVersion, version};
use std::sync::Arc;
use std::time::Duration;
use tracing::{info, warn};
use uringmq_base::kept_files;
use uringmq_config::settings::security::world_readable_warning;

const WATCH_PERIOD: Duration = Duration::from_secs(1);

/// The TLS configurations for accepted and for outgoing connections. `None` means that no TLS is used.
#[derive(Default)]
pub(crate) struct Configs {
    pub(crate) server: Option<Arc<ServerConfig>>,
    pub(crate) client: Option<Arc<ClientConfig>>,
}

#[derive(Default)]
pub(crate) struct Contexts {
    remoting: Configs,
    replication: Configs,
    pub(crate) grpc: Option<Arc<ServerConfig>>,
    pub(crate) grpc_clients: Option<Arc<dyn ClientCertVerifier>>,
    pub(crate) validities: Vec<Validity>,
    /// The host and the files of `uringmq node`, if it verifies its peers.
    node: Option<(String, NodeFiles)>,
    /// Why the files that are now on disk have not replaced these contexts.
    refusal: ArcSwapOption<String>,
}

/// Builds the TLS contexts and starts a thread that reloads them until they are dropped. Unusable files are an error if
/// TLS is required (`is_required`); otherwise they only disable TLS. Blocking.
pub(crate) fn watched(config: &SecurityConfig, is_required: bool) -> Result<Arc<ArcSwap<Contexts>>, TlsError> {
    let mut seen = contents(config);
    let first = Contexts::build(config).or_else(|why| {
        if is_required {
            return Err(why);
        }
        warn!("{why}; TLS is off until that is corrected");
        Ok(Contexts::default())
    })?;
    for warning in [&config.server_key, &config.client_key].into_iter().filter_map(|path| world_readable_warning(path))
    {
        warn!("{warning}");
    }
    let mut warned = first.log_warnings(&[]);
    let contexts = Arc::new(ArcSwap::from_pointee(first));
    let weak = Arc::downgrade(&contexts);
    let config = config.clone();
    if seen.is_empty() {
        return Ok(contexts);
    }
    let watch = move || {
        while let Some(contexts) = weak.upgrade() {
            let now = contents(&config);
            if now != seen {
                seen = now;
                reload(&contexts, &config);
            }
            warned = contexts.load().log_warnings(&warned);
            drop(contexts);
            std::thread::sleep(WATCH_PERIOD);
        }
    };
    let spawned = std::thread::Builder::new().name("certificates".to_owned()).spawn(watch);
    spawned.map_err(TlsError::ReloadThread)?;
    Ok(contexts)
}

fn reload(contexts: &ArcSwap<Contexts>, config: &SecurityConfig) {
    let old = contexts.load_full();
    let build = || {
        let new = Contexts::build(config)?;
        if let (Some((_, old)), Some((_, new))) = (&old.node, &new.node) {
            old.check_successor(new)?;
        }
        Ok::<_, TlsError>(new)
    };
    match kept_files::reload(build) {
        Ok(new) => {
            contexts.store(Arc::new(new));
            info!("TLS certificates reloaded");
        }
        Err(why) => {
            warn!("{why}; the previous TLS certificates stay in use");
            old.refusal.store(Some(Arc::new(why.to_string())));
        }
    }
}

fn contents(c: &SecurityConfig) -> Vec<Option<Vec<u8>>> {
    let paths = [
        &c.server_chain,
        &c.server_key,
        &c.client_chain,
        &c.client_key,
        &c.trusted_for_clients,
        &c.trusted_for_servers,
    ];
    paths.into_iter().filter(|path| is_set(path)).map(|path| kept_files::read(path).ok()).collect()
}

impl Contexts {
    pub(crate) fn of(&self, purpose: Purpose) -> &Configs {
        match purpose {
            Purpose::Remoting => &self.remoting,
            Purpose::Replication => &self.replication,
        }
    }

    /// The names of the CAs by which a node checks its peers.
    pub(crate) fn authorities(&self) -> Option<String> {
        self.node.as_ref().map(|(_, files)| files.verifier.authorities().join(", "))
    }

    pub(crate) fn reviews(&self) -> Vec<Review> {
        let node = self.node.as_ref().map(|(host, files)| (host.as_str(), files));
        review::reviews(&self.validities, node, self.refusal.load().as_deref().map(String::as_str))
    }

    /// Logs the warnings about the certificates that are not in `earlier`, and returns all current warnings.
    fn log_warnings(&self, earlier: &[String]) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.validities.iter().filter_map(Validity::warning));
        warnings.extend(self.node.as_ref().and_then(|(host, files)| review::of_name(host, files)).map(|it| it.text));
        warnings.iter().filter(|warning| !earlier.contains(warning)).for_each(|warning| warn!("{warning}"));
        warnings
    }

    fn build(config: &SecurityConfig) -> Result<Self, TlsError> {
        check(config)?;
        let mut provider = provider(&config.ciphers)?;
        let versions = versions(&config.protocols)?;
        // Remove the suites of disabled versions, because the gateway infers the allowed TLS versions from the suites.
        provider.cipher_suites.retain(|suite| versions.contains(&suite.version()));
        let maker = ConfigBuilder { provider: Arc::new(provider), versions };
        let own = || identity("tls.server", &config.server_chain, &config.server_key, &config.server_key_password);
        let nodes = || {
            let trusted = Trusted::read("tls.client.trustCertPath", &config.trusted_for_servers)?;
            let trusted = trusted.or_else(|| config.trusts_system.then(Trusted::of_system));
            Ok::<_, TlsError>(Arc::new(NodeVerifier::new(trusted, config.node_hosts.clone(), &maker.provider)))
        };
        let mut all = Contexts { validities: Validity::of_files(config), ..Contexts::default() };
        if config.mode != TlsMode::Disabled {
            let identity = match own()? {
                None if config.test_mode => Some(certificates::self_signed()?),
                given => given,
            };
            if let Some(own) = identity {
                all.remoting.server = Some(Arc::new(maker.server(&own, maker.clients(config, config.client_auth)?)?));
                let clients = maker.clients(config, config.client_auth_of_grpc())?;
                let mut grpc = maker.server(&own, clients.clone())?;
                grpc.alpn_protocols = vec![b"h2".to_vec()];
                (all.grpc, all.grpc_clients) = (Some(Arc::new(grpc)), Some(clients));
            }
        }
        if config.connects_by_tls() {
            let shown = identity("tls.client", &config.client_chain, &config.client_key, &config.client_key_password)?;
            // A peer that is still open shows a self-signed certificate.
            let anyone = || Arc::new(NodeVerifier::new(None, Hosts::default(), &maker.provider));
            let servers = if config.is_being_secured { anyone() } else { nodes()? };
            all.remoting.client = Some(maker.client(shown, servers)?);
        }
        if config.ha_tls {
            let own = own()?.expect("checked above");
            if let Some(host) = &config.node_host {
                all.node = Some((host.clone(), NodeFiles { chain: own.cert.clone(), verifier: nodes()? }));
            }
            all.replication.server = Some(Arc::new(maker.server(&own, nodes()?)?));
            all.replication.client = Some(maker.client(Some(own), nodes()?)?);
        }
        Ok(all)
    }
}

/// Rejects settings that ask for protection but cannot provide it, such as client authentication without a CA file.
fn check(c: &SecurityConfig) -> Result<(), TlsError> {
    let requires = c.requires_certificates();
    let has_hosts = !c.node_hosts.is_empty();
    let requirement = match c.client_auth {
        ClientAuth::Require => "tls.server.need.client.auth=require",
        _ => "tls.grpc.need.client.auth=require",
    };
    let needs = [
        (
            c.mode == TlsMode::Enforcing && !c.test_mode,
            "tls.server.mode=enforcing",
            "tls.server.certPath",
            &c.server_chain,
        ),
        (has_hosts && !c.trusts_system, "tls.node.hosts", "tls.client.trustCertPath", &c.trusted_for_servers),
        (requires, requirement, "tls.server.trustCertPath", &c.trusted_for_clients),
        (c.verifies_clients, "tls.server.authClient=true", "tls.server.trustCertPath", &c.trusted_for_clients),
        (c.verifies_servers, "tls.client.authServer=true", "tls.client.trustCertPath", &c.trusted_for_servers),
        (c.ha_tls, "haTlsEnable=true", "tls.server.certPath", &c.server_chain),
        (c.ha_tls, "haTlsEnable=true", "tls.client.trustCertPath", &c.trusted_for_servers),
    ];
    if let Some((_, setting, key, _)) = needs.iter().find(|need| need.0 && !is_set(need.3)) {
        return Err(TlsError::MissingSetting { setting, key });
    }
    if has_hosts && !c.connects_by_tls() && !c.ha_tls {
        return Err(TlsError::MissingSetting { setting: "tls.node.hosts", key: "tls.enable=true" });
    }
    match (requires, c.mode) {
        (true, TlsMode::Disabled) => Err(TlsError::ClientAuthWithoutTls { setting: requirement }),
        // A stranger would just leave out TLS.
        (true, TlsMode::Permissive) if !c.is_given("tls.server.mode") => {
            Err(TlsError::ClientAuthWithoutMode { setting: requirement })
        }
        (true, TlsMode::Permissive) => {
            warn!("plain connections need no client certificate; set tls.server.mode=enforcing to refuse them");
            Ok(())
        }
        _ => Ok(()),
    }
}

struct ConfigBuilder {
    provider: Arc<CryptoProvider>,
    versions: Vec<&'static SupportedProtocolVersion>,
}

impl ConfigBuilder {
    fn clients(&self, config: &SecurityConfig, auth: ClientAuth) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
        let trusted = Trusted::read("tls.server.trustCertPath", &config.trusted_for_clients)?;
        if auth != ClientAuth::None
            && let Some(trusted) = trusted
        {
            return Ok(Arc::new(ClientVerifier::new(trusted, auth == ClientAuth::Require, &self.provider)?));
        }
        Ok(WebPkiClientVerifier::no_client_auth())
    }

    fn server(&self, own: &CertifiedKey, clients: Arc<dyn ClientCertVerifier>) -> Result<ServerConfig, TlsError> {
        let builder = ServerConfig::builder_with_provider(self.provider.clone());
        let builder = builder.with_protocol_versions(&self.versions).map_err(TlsError::CipherMismatch)?;
        let own = Arc::new(SingleCertAndKey::from(own.clone()));
        let mut config = builder.with_client_cert_verifier(clients).with_cert_resolver(own);
        // Disable session resumption: connections are long-lived, and the session cache takes a lock.
        (config.session_storage, config.send_tls13_tickets) = (Arc::new(NoServerSessionStorage {}), 0);
        Ok(config)
    }

    fn client(&self, shown: Option<CertifiedKey>, servers: Arc<NodeVerifier>) -> Result<Arc<ClientConfig>, TlsError> {
        let builder = ClientConfig::builder_with_provider(self.provider.clone());
        let builder = builder.with_protocol_versions(&self.versions).map_err(TlsError::CipherMismatch)?;
        let builder = builder.dangerous().with_custom_certificate_verifier(servers);
        let mut config = match shown {
            Some(own) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own))),
            None => builder.with_no_client_auth(),
        };
        config.resumption = rustls::client::Resumption::disabled();
        Ok(Arc::new(config))
    }
}

fn items(list: &str) -> Vec<&str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty()).collect()
}

fn versions(list: &str) -> Result<Vec<&'static SupportedProtocolVersion>, TlsError> {
    let names = items(list);
    let known = [("TLSv1.2", &version::TLS12), ("TLSv1.3", &version::TLS13)];
    let chosen = Vec::from_iter(known.iter().filter(|row| names.is_empty() || names.contains(&row.0)).map(|row| row.1));
    if chosen.is_empty() { Err(TlsError::NoProtocol) } else { Ok(chosen) }
}

fn provider(ciphers: &str) -> Result<CryptoProvider, TlsError> {
    let names = items(ciphers);
    let mut provider = cryptography();
    let name = |suite: &rustls::SupportedCipherSuite| format!("{:?}", suite.suite()).replace("TLS13_", "TLS_");
    let supported = Vec::from_iter(provider.cipher_suites.iter().map(name));
    provider.cipher_suites.retain(|suite| names.is_empty() || names.contains(&name(suite).as_str()));
    if provider.cipher_suites.is_empty() { Err(TlsError::NoCipher { supported }) } else { Ok(provider) }
}
