//! The errors of loading TLS settings and of generating certificates.
use crate::config::TlsFileError;
use rustls::server::VerifierBuilderError;
use std::io;
use std::path::{Path, PathBuf};
use thiserror::Error;

/// Why TLS cannot be set up. A field `key` is a configuration key, and `prefix` is `tls.server` or `tls.client`.
///
/// The PEM parser's errors are not kept as causes, because they may repeat a line of a private key.
#[derive(Debug, Error)]
pub enum TlsError {
    #[error(transparent)]
    ConfigFile(#[from] TlsFileError),
    #[error("{setting} needs {key}")]
    MissingSetting { setting: &'static str, key: &'static str },
    #[error("{setting} excludes tls.server.mode=disabled")]
    ClientAuthWithoutTls { setting: &'static str },
    #[error("{setting} needs tls.server.mode=enforcing, or tls.server.mode=permissive to admit plain connections too")]
    ClientAuthWithoutMode { setting: &'static str },
    #[error(
        "outgoing TLS connections would accept any certificate; set tls.client.trustCertPath, or accept that with the \
         line tls.client.authServer=false"
    )]
    Unverified,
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
    #[error(
        "{key}: {path} is a PKCS#12 key store; convert it with `openssl pkcs12 -legacy -nodes -in {file} -out \
         {file}.pem`",
        file = quoted(.path)
    )]
    Pkcs12 { key: String, path: PathBuf },
    #[error(
        "{key}: {path} is a Java key store; convert it with `keytool -importkeystore -srckeystore {file} \
         -deststoretype PKCS12 -destkeystore {file}.p12` and `openssl pkcs12 -legacy -nodes -in {file}.p12 -out \
         {file}.pem`",
        file = quoted(.path)
    )]
    JavaKeyStore { key: String, path: PathBuf },
    #[error(
        "{prefix}.certPath: {path} is not an X.509 v3 certificate; sign it again with your authority's files: `echo \
         basicConstraints=CA:FALSE | openssl x509 -in {file} -CA ca.pem -CAkey ca.key -days 365 -extfile /dev/stdin \
         -out {file}.pem`",
        file = quoted(.path)
    )]
    OldCertificate { prefix: &'static str, path: PathBuf },
    #[error("{prefix}.keyPath: {path} has no private key")]
    NoPrivateKey { prefix: &'static str, path: PathBuf },
    #[error("{prefix}.keyPath: {path} is encrypted; set {prefix}.keyPassword")]
    NoPassword { prefix: &'static str, path: PathBuf },
    #[error("{prefix}.keyPassword does not decrypt {path}")]
    WrongPassword { prefix: &'static str, path: PathBuf },
    #[error(
        "{prefix}.keyPath: {path} has an obsolete encryption, not PBES2 with AES or 3DES; convert it with `openssl \
         pkcs8 -topk8 -v2 aes-256-cbc -provider legacy -provider default -in {file} -out {file}.pem`",
        file = quoted(.path)
    )]
    OldEncryption { prefix: &'static str, path: PathBuf },
    #[error(
        "{prefix}.keyPath: the key in {path} is none of RSA with 2048 to 4096 bits, ECDSA on P-256, P-384 or P-521, \
         and Ed25519; a new key and certificate are needed"
    )]
    UnsupportedKey { prefix: &'static str, path: PathBuf },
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

    #[error(
        "its peers would refuse the new certificate ({0}), unless they have newer files than this node had. If so, copy \
         their ca.pem too, and restart this node. Otherwise use uringmq admin renewCertificate or replaceCa"
    )]
    RefusedByPeers(#[source] rustls::Error),
    #[error(
        "the new CA file would refuse the certificate that this node and perhaps its peers still use ({0}). Follow the \
         steps of uringmq admin replaceCa one by one"
    )]
    RefusesPeers(#[source] rustls::Error),

    #[error("the CA's key is not an unencrypted PKCS#8 key of a certificate in the CA file")]
    UnknownAuthority,
    #[error("the CA was not made by uringmq admin secure ({0}); sign with the tool that made it")]
    ForeignAuthority(#[source] rustls::Error),
    #[error("the CA has expired; replace it with uringmq admin replaceCa")]
    ExpiredAuthority,
    #[error("cannot generate a certificate: {0}")]
    Generate(#[from] rcgen::Error),
    #[error("the system's random number generator failed")]
    NoRandomness,
    #[error("cannot start the thread that reloads certificates or users: {0}")]
    ReloadThread(#[source] io::Error),
}

/// Quotes a path as a single shell word.
fn quoted(path: &Path) -> String {
    format!("'{}'", path.display().to_string().replace('\'', r"'\''"))
}

/// Whether a handshake has failed because no trusted CA has signed the peer's certificate.
pub fn is_untrusted(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    matches!(cause, Some(rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer)))
}
