//! Generates the self-signed certificate for test mode, and a cluster's CA with the certificates that it signs.
#[doc(hidden)]
pub use crate::compat::in_certificates::*;

use super::error::TlsError;
use super::provider::cryptography;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
};
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::CertifiedKey;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const DAY: Duration = Duration::from_secs(86_400);

pub(super) fn self_signed() -> Result<CertifiedKey, TlsError> {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
    let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
    CertifiedKey::from_der(vec![made.cert.der().clone()], key, &cryptography())
        .map_err(|source| TlsError::UnusableIdentity { prefix: "tls.server", source })
}

/// A certificate and its key, in PEM.
pub struct Pair {
    pub certificate: String,
    pub key: String,
}

pub struct Cluster {
    pub authority: Pair,
    /// The servers' certificate, valid for both server and client authentication.
    pub node: Pair,
    /// The applications' certificate. It is valid only for client authentication, so it cannot impersonate a server.
    pub client: Pair,
}

/// Generates a CA, a node certificate and a client certificate, valid for `days` days. `hosts` are the servers' names
/// and addresses.
pub fn generate_cluster(hosts: &[String], days: u16) -> Result<Cluster, TlsError> {
    let now = rcgen::date_time_ymd(1970, 1, 1) + SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let params = |name: &str, hosts: &[String]| {
        let mut params = CertificateParams::new(hosts)?;
        params.distinguished_name.push(DnType::CommonName, name);
        // Backdate the certificate by a day, for hosts whose clocks are behind.
        (params.not_before, params.not_after) = (now - DAY, now + DAY * u32::from(days));
        Ok::<_, TlsError>((params, KeyPair::generate()?))
    };
    let (mut root, key) = params("UringMQ cluster authority", &[])?;
    root.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    root.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let authority = Pair { certificate: root.self_signed(&key)?.pem(), key: key.serialize_pem() };
    let issuer = Issuer::new(root, key);
    let issue = |name, hosts, purposes: &[ExtendedKeyUsagePurpose]| {
        let (mut leaf, key) = params(name, hosts)?;
        leaf.extended_key_usages = purposes.to_vec();
        leaf.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        leaf.use_authority_key_identifier_extension = true;
        Ok::<_, TlsError>(Pair { certificate: leaf.signed_by(&key, &issuer)?.pem(), key: key.serialize_pem() })
    };
    let both = [ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    Ok(Cluster {
        authority,
        node: issue("UringMQ node", hosts, &both)?,
        client: issue("UringMQ client", &[], &both[1..])?,
    })
}

/// Generates a secret from 192 random bits. It has only letters and digits, so it needs no quoting.
pub fn generate_secret() -> Result<String, TlsError> {
    let mut bytes = [0; 24];
    let random = cryptography().secure_random;
    random.fill(&mut bytes).map_err(|_| TlsError::NoRandomness)?;
    Ok(format!("s{}", URL_SAFE_NO_PAD.encode(bytes).replace(['-', '_'], "x")))
}
