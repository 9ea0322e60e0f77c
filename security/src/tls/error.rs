//! The errors of loading TLS settings and of generating certificates.
use crate::config::TlsFileError;
use rustls::server::VerifierBuilderError;
use std::io;
use std::path::PathBuf;
use thiserror::Error;

/// Why TLS cannot be set up. A field `key` is a configuration key, and `prefix` is `tls.server` or `tls.client`.
///
/// The PEM parser's errors are not kept as causes, because they may repeat a line of a private key.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum TlsError {
    #[error(transparent)]
    ConfigFile(#[from] TlsFileError),
    #[error("{setting} needs {key}")]
    MissingSetting { setting: &'static str, key: &'static str },
    #[error("tls.server.need.client.auth=require excludes tls.server.mode=disabled")]
    ClientAuthWithoutTls,
    #[error("tls.protocols names neither TLSv1.2 nor TLSv1.3")]
    NoProtocol,
    #[error("tls.ciphers names none of {}", .supported.join(", "))]
    NoCipher { supported: Vec<String> },
    #[error("tls.ciphers does not fit tls.protocols: {0}")]
    CipherMismatch(#[source] rustls::Error),

    #[error("{key}: cannot read '{path}': {source}")]
    Read { key: String, path: PathBuf, source: io::Error },
    #[error("{key}: {path} is not PEM certificates")]
    NoCertificates { key: String, path: PathBuf },
    #[error("{prefix}.keyPath: {path} has no unencrypted PEM key; `openssl pkey -in {path}` decrypts one")]
    NoPrivateKey { prefix: &'static str, path: PathBuf },
    #[error("the key in {prefix}.keyPath does not match the first certificate in {prefix}.certPath")]
    KeyMismatch { prefix: &'static str },
    #[error(
        "{prefix}.certPath and {prefix}.keyPath are not a usable pair of an X.509 v3 certificate and its key: {source}"
    )]
    UnusableIdentity { prefix: &'static str, source: rustls::Error },
    #[error("{key}: {path}: {source}")]
    UnusableRoot { key: &'static str, path: PathBuf, source: rustls::Error },
    #[error("tls.server.trustCertPath: {0}")]
    ClientVerifier(#[source] VerifierBuilderError),

    #[error("cannot make a certificate: {0}")]
    Generate(#[from] rcgen::Error),
    #[error("the system gives no random numbers")]
    NoRandomness,
    #[error("cannot start the thread that reloads certificates: {0}")]
    ReloadThread(#[source] io::Error),
}
