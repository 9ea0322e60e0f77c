//! Completes a TLS handshake whose server name (SNI) is not a valid host name. The Go client puts its whole list of
//! endpoints there. The gateway never uses the name, but rustls 0.23 rejects it; `InvalidSniPolicy` in 0.24 makes this
//! module unnecessary.
//!
//! For such a connection only, the SNI extension's type is changed to a private value, which rustls skips. The
//! connection's cipher suite uses a hash wrapper that restores the type, so the transcript still covers exactly the
//! bytes received. This needs TLS 1.3 without a HelloRetryRequest; any other handshake with such a name fails.
use std::io::{self, Cursor};
use std::sync::{Arc, LazyLock};
use tokio::io::AsyncReadExt;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::crypto::hash::{Context, Hash, HashAlgorithm, Output};
use tokio_rustls::rustls::crypto::{CipherSuiteCommon, CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::{HandshakeType, ServerConfig, SupportedCipherSuite, Tls13CipherSuite, version};
use uringmq_net::tokio::Stream;

// RFC 8446, sections 4.1.2 and 5.1, and RFC 6066, section 3.
const RECORD_HEADER_BYTES: usize = 5;
/// The size of a ClientHello's fixed fields: type, length, version and random.
const HELLO_FIXED_BYTES: usize = 38;
/// The offset of the host name in the SNI extension's data, after the list length, name type and name length.
const NAME_START: usize = 5;
const SERVER_NAME: [u8; 2] = [0, 0];
const KEY_SHARE: [u8; 2] = [0, 51];
const PRIVATE_TYPE: [u8; 2] = [0xff, 0x5e];

/// Performs the server-side TLS handshake, tolerating an invalid server name. `verifier` must be the client verifier
/// that `config` uses.
pub(crate) async fn accept(
    mut socket: Stream,
    mut config: Arc<ServerConfig>,
    verifier: Arc<dyn ClientCertVerifier>,
) -> io::Result<Stream> {
    let mut record = vec![0; RECORD_HEADER_BYTES];
    socket.read_exact(&mut record).await?;
    let length = u16::from_be_bytes([record[3], record[4]]);
    (&mut socket).take(length.into()).read_to_end(&mut record).await?;
    // An invalid server name can be tolerated only with one particular cipher suite (see the module comment), so
    // `tls.protocols` and `tls.ciphers` must allow that suite.
    let is_allowed = config.crypto_provider().cipher_suites.contains(&SupportedCipherSuite::Tls13(plain_suite()));
    if is_allowed && swap_invalid_name(&mut record[RECORD_HEADER_BYTES..]) {
        config = restoring(&config, verifier, &record[RECORD_HEADER_BYTES..])?;
    }
    let (reader, writer) = tokio::io::split(socket);
    Ok(Box::new(TlsAcceptor::from(config).accept(tokio::io::join(Cursor::new(record).chain(reader), writer)).await?))
}

/// If the server name is invalid, toggles its extension type between `SERVER_NAME` and `PRIVATE_TYPE` and returns true.
/// A second call undoes the first.
fn swap_invalid_name(hello: &mut [u8]) -> bool {
    let Some((at, data)) = extension(hello, &[SERVER_NAME, PRIVATE_TYPE]) else { return false };
    if data.get(NAME_START..).is_none_or(|name| ServerName::try_from(name).is_ok()) {
        return false;
    }
    let other = if hello[at..].starts_with(&SERVER_NAME) { PRIVATE_TYPE } else { SERVER_NAME };
    hello[at..at + other.len()].copy_from_slice(&other);
    true
}

fn key_share(hello: &[u8], group: u16) -> Option<&[u8]> {
    let mut shares = vector(&mut extension(hello, &[KEY_SHARE])?.1, 2)?;
    loop {
        let of_group = shares.split_off(..2)?;
        let share = vector(&mut shares, 2)?;
        if of_group == group.to_be_bytes() {
            return Some(share);
        }
    }
}

/// The position and the data of the first extension that has one of these types.
fn extension<'a>(hello: &'a [u8], types: &[[u8; 2]]) -> Option<(usize, &'a [u8])> {
    let mut rest = hello.get(HELLO_FIXED_BYTES..)?;
    if hello[0] != u8::from(HandshakeType::ClientHello) {
        return None;
    }
    // Skip the session id, the cipher suites and the compression methods.
    for length_bytes in [1, 2, 1] {
        vector(&mut rest, length_bytes)?;
    }
    let mut extensions = vector(&mut rest, 2)?;
    loop {
        let at = hello.len() - rest.len() - extensions.len();
        let kind = extensions.split_off(..2)?;
        let data = vector(&mut extensions, 2)?;
        if types.iter().any(|wanted| wanted == kind) {
            return Some((at, data));
        }
    }
}

/// Splits a length-prefixed TLS vector off the front of `bytes` and returns its contents.
fn vector<'a>(bytes: &mut &'a [u8], length_bytes: usize) -> Option<&'a [u8]> {
    let length = bytes.split_off(..length_bytes)?.iter().fold(0, |sum, byte| (sum << 8) | usize::from(*byte));
    bytes.split_off(..length)
}

/// The suite that every TLS 1.3 client must have.
fn plain_suite() -> &'static Tls13CipherSuite {
    ring::cipher_suite::TLS13_AES_128_GCM_SHA256.tls13().expect("this is a TLS 1.3 suite")
}

fn restoring(
    usual: &ServerConfig,
    verifier: Arc<dyn ClientCertVerifier>,
    hello: &[u8],
) -> io::Result<Arc<ServerConfig>> {
    static SUITE: LazyLock<Tls13CipherSuite> = LazyLock::new(|| Tls13CipherSuite {
        common: CipherSuiteCommon { hash_provider: &RestoringHash, ..plain_suite().common },
        ..*plain_suite()
    });
    let cipher_suites = vec![SupportedCipherSuite::Tls13(&SUITE)];
    let mut provider = CryptoProvider { cipher_suites, ..CryptoProvider::clone(usual.crypto_provider()) };
    // rustls would otherwise ask for a stronger group, with a HelloRetryRequest.
    provider.kx_groups.retain(|group| key_share(hello, group.name().into()).is_some());
    let mut config = ServerConfig::builder_with_provider(provider.into())
        .with_protocol_versions(&[&version::TLS13])
        .map_err(io::Error::other)?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(usual.cert_resolver.clone());
    // The configuration serves one connection, so no session can be resumed.
    (config.alpn_protocols, config.send_tls13_tickets) = (usual.alpn_protocols.clone(), 0);
    Ok(Arc::new(config))
}

struct RestoringHash;

impl Hash for RestoringHash {
    fn start(&self) -> Box<dyn Context> {
        Box::new(Transcript { hash: plain_suite().common.hash_provider.start(), is_empty: true })
    }

    fn hash(&self, data: &[u8]) -> Output {
        plain_suite().common.hash_provider.hash(data)
    }

    fn output_len(&self) -> usize {
        plain_suite().common.hash_provider.output_len()
    }

    fn algorithm(&self) -> HashAlgorithm {
        plain_suite().common.hash_provider.algorithm()
    }
}

/// A handshake transcript hash that restores the SNI extension type in the first message, the ClientHello.
struct Transcript {
    hash: Box<dyn Context>,
    is_empty: bool,
}

impl Context for Transcript {
    fn fork_finish(&self) -> Output {
        self.hash.fork_finish()
    }

    fn fork(&self) -> Box<dyn Context> {
        Box::new(Transcript { hash: self.hash.fork(), is_empty: self.is_empty })
    }

    fn finish(self: Box<Self>) -> Output {
        self.hash.finish()
    }

    fn update(&mut self, data: &[u8]) {
        let mut message = data.to_vec();
        if !data.is_empty() && std::mem::take(&mut self.is_empty) {
            swap_invalid_name(&mut message);
        }
        self.hash.update(&message);
    }
}
