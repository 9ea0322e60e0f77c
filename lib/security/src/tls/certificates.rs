//! Generates the self-signed certificate for test mode, and a cluster's CA with the certificates that it signs.

pub use super::authority::{Authority, Coverage, NODE_DAYS_MAX, Pair};

use super::authority::{new_key, random};
use super::error::TlsError;
use super::provider::cryptography;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::CertifiedKey;

pub(super) fn self_signed() -> Result<CertifiedKey, TlsError> {
    let key = new_key()?;
    let certificate = rcgen::CertificateParams::new(["localhost".to_owned()])?.self_signed(&key)?;
    let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
    CertifiedKey::from_der(vec![certificate.der().clone()], key, &cryptography())
        .map_err(|source| TlsError::UnusableIdentity { prefix: "tls.server", source })
}

pub struct Cluster {
    pub authority: Pair,
    /// The servers' certificate, valid for both server and client authentication.
    pub node: Pair,
    /// The applications' certificate. It is valid only for client authentication, so it cannot impersonate a server.
    pub client: Pair,
}

/// Generates a CA, a node certificate and a client certificate, valid for `days` days; the node's for at most
/// [`NODE_DAYS_MAX`]. `hosts` are the servers' names and addresses.
pub fn generate_cluster(hosts: &[String], days: u16) -> Result<Cluster, TlsError> {
    let days = days.max(1); // A CA that has already expired could sign nothing.
    let authority = Authority::generate(days)?;
    Ok(Cluster {
        node: authority.sign_node(hosts, None, days)?,
        client: authority.sign_client()?,
        authority: authority.to_pair(),
    })
}

/// Generates a secret from 192 random bits. It has only letters and digits, so it needs no quoting.
pub fn generate_secret() -> Result<String, TlsError> {
    Ok(format!("s{}", URL_SAFE_NO_PAD.encode(random::<24>()?).replace(['-', '_'], "x")))
}
