//! Verifies the certificates of other servers and of clients.
//!
//! A certificate is trusted if it chains to a CA in the trust file, or is itself in that file. A server certificate
//! must also be valid for one of `tls.node.hosts`, if that is set. It is not checked against the address connected to,
//! because routes hold IP addresses, and a master never connects to a slave.
use super::error::TlsError;
use super::files;
use super::x509::Certificate;
use crate::config::is_set;
use crate::hosts::Hosts;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore, SignatureScheme,
};
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use uringmq_config::settings::ConfigValue;
use x509_cert::der::asn1::ObjectIdentifier;
use x509_cert::der::oid::db::rfc5280::{ID_KP_CLIENT_AUTH, ID_KP_SERVER_AUTH};

/// The content of a trust file.
#[derive(Debug)]
pub(super) struct Trusted {
    roots: Arc<RootCertStore>,
    certificates: Vec<CertificateDer<'static>>,
}

impl Trusted {
    /// Reads the trust file, or returns `None` if no path is configured. Blocking.
    pub(super) fn read(key: &'static str, path: &Path) -> Result<Option<Self>, TlsError> {
        if !is_set(path) {
            return Ok(None);
        }
        let unusable = |source| TlsError::UnusableRoot { key, path: path.to_owned(), source };
        Self::of(files::chain(key, path)?).map(Some).map_err(unusable)
    }

    /// The CAs of the operating system, or those that `SSL_CERT_FILE` or `SSL_CERT_DIR` names. Blocking.
    pub(super) fn of_system() -> Self {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        Trusted { roots: Arc::new(roots), certificates: Vec::new() }
    }

    pub(super) fn of(certificates: Vec<CertificateDer<'static>>) -> Result<Self, Error> {
        let mut roots = RootCertStore::empty();
        certificates.iter().try_for_each(|certificate| roots.add(certificate.clone()))?;
        Ok(Trusted { roots: Arc::new(roots), certificates })
    }

    /// Verifies a certificate that is itself in the trust file; returns `None` for any other. This bypasses webpki,
    /// because `openssl req -x509` marks a self-signed certificate as a CA, which webpki rejects as an end-entity
    /// certificate.
    fn verify_listed(&self, own: &[u8], usage: ObjectIdentifier, now: UnixTime) -> Option<Result<(), Error>> {
        let own = Certificate::parse(self.certificates.iter().find(|listed| listed[..] == *own)?)?;
        let fault = match now.as_secs() {
            now if now < own.not_before().unix_duration().as_secs() => CertificateError::NotValidYet,
            now if now > own.not_after().unix_duration().as_secs() => CertificateError::Expired,
            _ if !own.allows(usage) => CertificateError::InvalidPurpose,
            _ => return Some(Ok(())),
        };
        Some(Err(fault.into()))
    }
}

#[derive(Debug, thiserror::Error)]
#[error("the peer's certificate is valid for none of the hosts {0} (tls.node.hosts, --tls-hosts)")]
struct ForeignHost(String);

/// Verifies the certificate of another server in the cluster, on both incoming and outgoing connections.
#[derive(Debug)]
pub(super) struct NodeVerifier {
    /// The trusted certificates. With `None`, any certificate is accepted.
    trusted: Option<Trusted>,
    hosts: Hosts,
    algorithms: WebPkiSupportedAlgorithms,
}

impl NodeVerifier {
    pub(super) fn new(trusted: Option<Trusted>, hosts: Hosts, provider: &CryptoProvider) -> Self {
        NodeVerifier { trusted, hosts, algorithms: provider.signature_verification_algorithms }
    }

    /// The names of the trusted CAs.
    pub(super) fn authorities(&self) -> Vec<String> {
        let certificates = self.trusted.iter().flat_map(|trusted| &trusted.certificates);
        certificates.filter_map(|der| Certificate::parse(der)).map(|fields| fields.subject_name()).collect()
    }

    pub(super) fn verify(
        &self,
        own: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let Some(trusted) = &self.trusted else { return Ok(()) };
        let parsed = ParsedCertificate::try_from(own)?;
        trusted.verify_listed(own, ID_KP_SERVER_AUTH, now).unwrap_or_else(|| {
            verify_server_cert_signed_by_trust_anchor(&parsed, &trusted.roots, chain, now, self.algorithms.all)
        })?;
        let fits = |host: &String| host.parse::<IpAddr>().is_err() && self.hosts.has_pattern_for(host);
        let fits_pattern = |own: Certificate| own.hosts().iter().any(fits);
        let is_node = self.hosts.is_empty()
            || self.hosts.names().any(|name| verify_server_name(&parsed, &name).is_ok())
            || Certificate::parse(own).is_some_and(fits_pattern);
        if is_node { Ok(()) } else { Err(Error::Other(OtherError(Arc::new(ForeignHost(self.hosts.show()))))) }
    }
}

/// Verifies the client certificates of applications and tools.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    trusted: Trusted,
    chains: Arc<dyn ClientCertVerifier>,
    is_mandatory: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ClientVerifier {
    pub(super) fn new(trusted: Trusted, is_mandatory: bool, provider: &Arc<CryptoProvider>) -> Result<Self, TlsError> {
        let builder = WebPkiClientVerifier::builder_with_provider(trusted.roots.clone(), provider.clone());
        let chains = builder.build().map_err(TlsError::ClientVerifier)?;
        Ok(ClientVerifier { trusted, chains, is_mandatory, algorithms: provider.signature_verification_algorithms })
    }
}

/// Implements the methods that `ServerCertVerifier` and `ClientCertVerifier` have in common.
macro_rules! verifies_handshakes {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            crypto::verify_tls12_signature(message, certificate, signed, &self.algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            crypto::verify_tls13_signature(message, certificate, signed, &self.algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.algorithms.supported_schemes()
        }
    };
}

impl ServerCertVerifier for NodeVerifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(own, chain, now).map(|()| ServerCertVerified::assertion())
    }

    verifies_handshakes!();
}

impl ClientCertVerifier for NodeVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(own, chain, now).map(|()| ClientCertVerified::assertion())
    }

    verifies_handshakes!();
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.chains.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        match self.trusted.verify_listed(own, ID_KP_CLIENT_AUTH, now) {
            Some(verdict) => verdict.map(|()| ClientCertVerified::assertion()),
            None => self.chains.verify_client_cert(own, chain, now),
        }
    }

    verifies_handshakes!();
}
