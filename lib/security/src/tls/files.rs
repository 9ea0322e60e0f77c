//! Reads certificates and private keys in the formats that OpenSSL, keytool and text editors produce. All file access
//! is blocking.
use super::error::TlsError;
use super::provider::{P521Key, cryptography};
use super::x509::Certificate;
use crate::config::{Secret, is_set};
use pkcs8::der::{Decode, Encode};
use pkcs8::{EncryptedPrivateKeyInfoRef, PrivateKeyInfoRef};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SigningKey};
use sec1::EcPrivateKey;
use std::path::Path;
use std::sync::Arc;
use uringmq_base::{kept_files, text_file};

enum Content {
    Pem(String),
    Der(Vec<u8>),
}

fn read(key: &str, path: &Path) -> Result<Content, TlsError> {
    let failed = |source| TlsError::Read { key: key.to_owned(), path: path.to_owned(), source };
    let bytes = kept_files::read(path).map_err(failed)?;
    match bytes.as_slice() {
        [0xfe, 0xed, 0xfe, 0xed, ..] => Err(TlsError::JavaKeyStore { key: key.to_owned(), path: path.to_owned() }),
        // A PKCS#12 file is an ASN.1 SEQUENCE that starts with the version number 3.
        [0x30, 0x80, 2, 1, 3, ..] | [0x30, 0x82, _, _, 2, 1, 3, ..] | [0x30, 0x83, _, _, _, 2, 1, 3, ..] => {
            Err(TlsError::Pkcs12 { key: key.to_owned(), path: path.to_owned() })
        }
        [0x30, ..] if str::from_utf8(&bytes).is_err() => Ok(Content::Der(bytes)),
        _ => {
            // Trim each line, because PEM copied out of a YAML file is indented. Files that were concatenated have a
            // mark at the start of a later line.
            let text = text_file::decode(&bytes).map_err(failed)?;
            Ok(Content::Pem(
                text.lines()
                    .flat_map(|line| [line.trim_start_matches(text_file::BYTE_ORDER_MARK).trim(), "\n"])
                    .collect(),
            ))
        }
    }
}

/// Reads all certificates in a file. Fails if there are none.
pub(super) fn chain(key: &str, path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let found: Option<Vec<_>> = match read(key, path)? {
        Content::Pem(text) => CertificateDer::pem_slice_iter(text.as_bytes()).map(Result::ok).collect(),
        Content::Der(der) => Certificate::parse(&der).map(|_| vec![CertificateDer::from(der)]),
    };
    found
        .filter(|all| !all.is_empty())
        .ok_or_else(|| TlsError::NoCertificates { key: key.to_owned(), path: path.to_owned() })
}

/// Loads a certificate chain and its private key, or returns `None` if neither path is set. `prefix` is `tls.server` or
/// `tls.client`, for error messages.
pub(super) fn identity(
    prefix: &'static str,
    chain_path: &Path,
    key_path: &Path,
    password: &Secret,
) -> Result<Option<CertifiedKey>, TlsError> {
    if !is_set(chain_path) && !is_set(key_path) {
        return Ok(None);
    }
    let chain = chain(&format!("{prefix}.certPath"), chain_path)?;
    let key = private_key(prefix, key_path, password)?;
    let own = Certificate::parse(&chain[0]);
    if own.as_ref().is_some_and(|own| !own.is_version_3()) {
        return Err(TlsError::OldCertificate { prefix, path: chain_path.to_owned() });
    }
    let identity = CertifiedKey::new(chain, signing_key(prefix, key_path, &key, own.as_ref())?);
    match identity.keys_match() {
        Ok(()) => Ok(Some(identity)),
        Err(rustls::Error::InconsistentKeys(_)) => Err(TlsError::KeyMismatch { prefix }),
        Err(source) => Err(TlsError::UnusableIdentity { prefix, source }),
    }
}

fn private_key(prefix: &'static str, path: &Path, password: &Secret) -> Result<PrivateKeyDer<'static>, TlsError> {
    let missing = || TlsError::NoPrivateKey { prefix, path: path.to_owned() };
    let text = match read(&format!("{prefix}.keyPath"), path)? {
        Content::Der(der) if EncryptedPrivateKeyInfoRef::from_der(&der).is_ok() => {
            return decrypt(prefix, path, &der, password);
        }
        Content::Der(der) => return PrivateKeyDer::try_from(der).map_err(|_| missing()),
        Content::Pem(text) => text,
    };
    if text.contains("Proc-Type: 4,ENCRYPTED") {
        return Err(TlsError::OldEncryption { prefix, path: path.to_owned() });
    }
    PrivateKeyDer::from_pem_slice(text.as_bytes()).or_else(|_| {
        let sections = pem::parse_many(&text).unwrap_or_default();
        let encrypted = sections.iter().find(|section| section.tag() == "ENCRYPTED PRIVATE KEY").ok_or_else(missing)?;
        decrypt(prefix, path, encrypted.contents(), password)
    })
}

fn decrypt(
    prefix: &'static str,
    path: &Path,
    der: &[u8],
    password: &Secret,
) -> Result<PrivateKeyDer<'static>, TlsError> {
    let path = path.to_owned();
    let encrypted = EncryptedPrivateKeyInfoRef::from_der(der).ok();
    let Some(encrypted) = encrypted.filter(|key| key.encryption_algorithm.pbes2().is_some()) else {
        return Err(TlsError::OldEncryption { prefix, path });
    };
    match encrypted.decrypt(password.expose()) {
        Ok(key) => Ok(PrivateKeyDer::Pkcs8(key.as_bytes().to_vec().into())),
        Err(_) if password.expose().is_empty() => Err(TlsError::NoPassword { prefix, path }),
        Err(_) => Err(TlsError::WrongPassword { prefix, path }),
    }
}

fn signing_key(
    prefix: &'static str,
    path: &Path,
    key: &PrivateKeyDer<'_>,
    certificate: Option<&Certificate>,
) -> Result<Arc<dyn SigningKey>, TlsError> {
    let ring = cryptography().key_provider;
    if let Ok(key) = ring.load_private_key(key.clone_key()) {
        return Ok(key);
    }
    let unsupported = || TlsError::UnsupportedKey { prefix, path: path.to_owned() };
    let sec1 = PrivateKeyInfoRef::from_der(key.secret_der()).map_or(key.secret_der(), |key| key.private_key.as_bytes());
    let key = EcPrivateKey::from_der(sec1).map_err(|_| unsupported())?;
    if let Some(key) = P521Key::new(key.private_key) {
        return Ok(Arc::new(key));
    }
    if key.public_key.is_some() {
        return Err(unsupported());
    }
    // Java omits the public key from EC private keys. ring needs it, so take it from the certificate; ring checks that
    // the two match.
    let public_key = certificate.map(Certificate::public_key);
    let whole = EcPrivateKey { private_key: key.private_key, parameters: None, public_key };
    let whole = PrivateKeyDer::Sec1(whole.to_der().map_err(|_| unsupported())?.into());
    ring.load_private_key(whole).map_err(|_| TlsError::KeyMismatch { prefix })
}
