//! Builds rustls's configurations from the keys, and builds them again when a file changes. Open connections keep the old ones.
#![expect(clippy::disallowed_methods, reason = "runs at startup and on the thread that watches the files")]
use super::error::TlsError;
use super::verify::NodeVerifier;
use super::{Purpose, certificates};
use crate::config::{ClientAuth, SecurityConfig, TlsMode, is_set};
use arc_swap::ArcSwap;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{ClientConfig, RootCertStore, ServerConfig, SupportedProtocolVersion, version};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tracing::{info, warn};
use uringmq_proto::settings::security::exposure;

const WATCH_PERIOD: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Ends {
    pub(crate) server: Option<Arc<ServerConfig>>,
    pub(crate) client: Option<Arc<ClientConfig>>,
}

#[derive(Default)]
pub(crate) struct Contexts {
    remoting: Ends,
    replication: Ends,
}

type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// The current contexts. A thread keeps them current while they are in use. Unless TLS `is_promised`, unusable files only turn it
/// off. Blocking.
pub(crate) fn watched(config: &SecurityConfig, is_promised: bool) -> Result<Arc<ArcSwap<Contexts>>, TlsError> {
    let mut seen = contents(config);
    let first = Contexts::build(config).or_else(|why| {
        if is_promised {
            return Err(why);
        }
        warn!("{why}; TLS is off until that is corrected");
        Ok(Contexts::default())
    })?;
    for warning in [&config.server_key, &config.client_key].into_iter().filter_map(|path| exposure(path)) {
        warn!("{warning}");
    }
    let contexts = Arc::new(ArcSwap::from_pointee(first));
    let (weak, config) = (Arc::downgrade(&contexts), config.clone());
    if seen.is_empty() {
        return Ok(contexts);
    }
    let watch = move || {
        while let Some(contexts) = weak.upgrade() {
            let now = contents(&config);
            if now != seen {
                seen = now;
                match Contexts::build(&config).map(|new| contexts.store(Arc::new(new))) {
                    Ok(()) => info!("TLS certificates reloaded"),
                    Err(why) => warn!("{why}; the previous TLS certificates stay in use"),
                }
            }
            drop(contexts);
            std::thread::sleep(WATCH_PERIOD);
        }
    };
    let spawned = std::thread::Builder::new().name("certificates".to_owned()).spawn(watch);
    spawned.map_err(TlsError::ReloadThread)?;
    Ok(contexts)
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
    paths.into_iter().filter(|path| is_set(path)).map(|path| std::fs::read(path).ok()).collect()
}

impl Contexts {
    pub(crate) fn of(&self, purpose: Purpose) -> &Ends {
        match purpose {
            Purpose::Remoting => &self.remoting,
            Purpose::Replication => &self.replication,
        }
    }

    fn build(config: &SecurityConfig) -> Result<Self, TlsError> {
        check(config)?;
        let maker = Maker { provider: Arc::new(provider(&config.ciphers)?), versions: versions(&config.protocols)? };
        let own = || identity("tls.server", &config.server_chain, &config.server_key);
        let nodes = || {
            let roots = roots("tls.client.trustCertPath", &config.trusted_for_servers)?;
            Ok::<_, TlsError>(Arc::new(NodeVerifier::new(roots, &maker.provider)))
        };
        let mut all = Contexts::default();
        if config.mode != TlsMode::Disabled {
            let identity = match own()? {
                None if config.test_mode => Some(certificates::self_signed()?),
                given => given,
            };
            all.remoting.server = identity.map(|own| maker.server(own, maker.clients(config)?)).transpose()?;
        }
        if config.connects_by_tls() {
            let shown = identity("tls.client", &config.client_chain, &config.client_key)?;
            all.remoting.client = Some(maker.client("tls.client", shown, nodes()?)?);
        }
        if config.ha_tls {
            all.replication.server = Some(maker.server(own()?.expect("checked above"), nodes()?)?);
            all.replication.client = Some(maker.client("tls.server", own()?, nodes()?)?);
        }
        Ok(all)
    }
}

/// Refuses settings that would promise more than they give.
fn check(c: &SecurityConfig) -> Result<(), TlsError> {
    let requires = c.client_auth == ClientAuth::Require;
    let needs = [
        (
            c.mode == TlsMode::Enforcing && !c.test_mode,
            "tls.server.mode=enforcing",
            "tls.server.certPath",
            &c.server_chain,
        ),
        (requires, "tls.server.need.client.auth=require", "tls.server.trustCertPath", &c.trusted_for_clients),
        (c.verifies_clients, "tls.server.authClient=true", "tls.server.trustCertPath", &c.trusted_for_clients),
        (c.verifies_servers, "tls.client.authServer=true", "tls.client.trustCertPath", &c.trusted_for_servers),
        (c.ha_tls, "haTlsEnable=true", "tls.server.certPath", &c.server_chain),
        (c.ha_tls, "haTlsEnable=true", "tls.client.trustCertPath", &c.trusted_for_servers),
    ];
    if let Some((_, setting, key, _)) = needs.iter().find(|need| need.0 && !is_set(need.3)) {
        return Err(TlsError::MissingSetting { setting, key });
    }
    match (requires, c.mode) {
        (true, TlsMode::Disabled) => Err(TlsError::ClientAuthWithoutTls),
        (true, TlsMode::Permissive) => {
            warn!("plain connections need no client certificate; set tls.server.mode=enforcing to refuse them");
            Ok(())
        }
        _ => Ok(()),
    }
}

struct Maker {
    provider: Arc<CryptoProvider>,
    versions: Vec<&'static SupportedProtocolVersion>,
}

impl Maker {
    fn clients(&self, config: &SecurityConfig) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
        let roots = roots("tls.server.trustCertPath", &config.trusted_for_clients)?;
        let Some(roots) = roots.filter(|_| config.client_auth != ClientAuth::None) else {
            return Ok(WebPkiClientVerifier::no_client_auth());
        };
        let builder = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), self.provider.clone());
        let builder =
            if config.client_auth == ClientAuth::Optional { builder.allow_unauthenticated() } else { builder };
        builder.build().map_err(TlsError::ClientVerifier)
    }

    fn server(
        &self,
        (chain, key): Identity,
        clients: Arc<dyn ClientCertVerifier>,
    ) -> Result<Arc<ServerConfig>, TlsError> {
        let builder = ServerConfig::builder_with_provider(self.provider.clone());
        let builder = builder.with_protocol_versions(&self.versions).map_err(TlsError::CipherMismatch)?;
        let built = builder.with_client_cert_verifier(clients).with_single_cert(chain, key);
        let mut config = built.map_err(|error| unusable("tls.server", error))?;
        // Connections last long, and the cache of sessions has a lock.
        (config.session_storage, config.send_tls13_tickets) = (Arc::new(NoServerSessionStorage {}), 0);
        Ok(Arc::new(config))
    }

    fn client(
        &self,
        prefix: &'static str,
        shown: Option<Identity>,
        servers: Arc<NodeVerifier>,
    ) -> Result<Arc<ClientConfig>, TlsError> {
        let builder = ClientConfig::builder_with_provider(self.provider.clone());
        let builder = builder.with_protocol_versions(&self.versions).map_err(TlsError::CipherMismatch)?;
        let builder = builder.dangerous().with_custom_certificate_verifier(servers);
        let mut config = match shown {
            Some((chain, key)) => builder.with_client_auth_cert(chain, key).map_err(|error| unusable(prefix, error))?,
            None => builder.with_no_client_auth(),
        };
        config.resumption = rustls::client::Resumption::disabled();
        Ok(Arc::new(config))
    }
}

fn unusable(prefix: &'static str, error: rustls::Error) -> TlsError {
    match error {
        rustls::Error::InconsistentKeys(_) => TlsError::KeyMismatch { prefix },
        source => TlsError::UnusableIdentity { prefix, source },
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
    let (names, mut provider) = (items(ciphers), super::cryptography());
    let name = |suite: &rustls::SupportedCipherSuite| format!("{:?}", suite.suite()).replace("TLS13_", "TLS_");
    let supported = Vec::from_iter(provider.cipher_suites.iter().map(name));
    provider.cipher_suites.retain(|suite| names.is_empty() || names.contains(&name(suite).as_str()));
    if provider.cipher_suites.is_empty() { Err(TlsError::NoCipher { supported }) } else { Ok(provider) }
}

fn read(key: &str, path: &Path) -> Result<Vec<u8>, TlsError> {
    std::fs::read(path).map_err(|source| TlsError::Read { key: key.to_owned(), path: path.to_owned(), source })
}

fn chain(key: &str, path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let found = CertificateDer::pem_slice_iter(&read(key, path)?).collect::<Result<Vec<_>, _>>();
    found
        .ok()
        .filter(|all| !all.is_empty())
        .ok_or_else(|| TlsError::NoCertificates { key: key.to_owned(), path: path.to_owned() })
}

fn roots(key: &'static str, path: &Path) -> Result<Option<RootCertStore>, TlsError> {
    if !is_set(path) {
        return Ok(None);
    }
    let mut roots = RootCertStore::empty();
    for certificate in chain(key, path)? {
        roots.add(certificate).map_err(|source| TlsError::UnusableRoot { key, path: path.to_owned(), source })?;
    }
    Ok(Some(roots))
}

/// `prefix` is the common start of the two keys' names.
fn identity(prefix: &'static str, chain_path: &Path, key_path: &Path) -> Result<Option<Identity>, TlsError> {
    if !is_set(chain_path) && !is_set(key_path) {
        return Ok(None);
    }
    let chain = chain(&format!("{prefix}.certPath"), chain_path)?;
    let key = PrivateKeyDer::from_pem_slice(&read(&format!("{prefix}.keyPath"), key_path)?)
        .map_err(|_| TlsError::NoPrivateKey { prefix, path: key_path.to_owned() })?;
    Ok(Some((chain, key)))
}
