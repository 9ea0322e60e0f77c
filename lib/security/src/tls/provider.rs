//! The cryptography behind rustls: ring, and RustCrypto for ECDSA on the curve P-521, which ring lacks.
use p521::ecdsa::signature::hazmat::{PrehashSigner, PrehashVerifier};
use p521::ecdsa::{Signature, VerifyingKey};
use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, alg_id,
};
use rustls::sign::{Signer, SigningKey, public_key_to_spki};
use rustls::{Error, SignatureAlgorithm, SignatureScheme};
use sha2::{Digest, Sha256, Sha384, Sha512};
use std::sync::OnceLock;

const P521_SCHEME: SignatureScheme = SignatureScheme::ECDSA_NISTP521_SHA512;

/// The P-521 signature algorithms. Handshakes use only the first (SHA-512), but a CA may sign certificates with any of
/// them.
static P521_VERIFIERS: [&dyn SignatureVerificationAlgorithm; 3] = [
    &P521Verifier { id: alg_id::ECDSA_SHA512, digest: digest::<Sha512> },
    &P521Verifier { id: alg_id::ECDSA_SHA384, digest: digest::<Sha384> },
    &P521Verifier { id: alg_id::ECDSA_SHA256, digest: digest::<Sha256> },
];

#[allow(
    deprecated,
    reason = "ring has no post-quantum key exchange; docs/internals/dependencies.md says why it is used"
)]
pub(super) fn cryptography() -> CryptoProvider {
    static ALGORITHMS: OnceLock<WebPkiSupportedAlgorithms> = OnceLock::new();
    let mut provider = rustls::crypto::ring::default_provider();
    // The client's order decides. rustls would put P-384 first, for which ring takes milliseconds on each side.
    provider.kx_groups = vec![X25519, SECP256R1, SECP384R1];
    let ring = provider.signature_verification_algorithms;
    provider.signature_verification_algorithms = *ALGORITHMS.get_or_init(|| WebPkiSupportedAlgorithms {
        all: Vec::from_iter(ring.all.iter().copied().chain(P521_VERIFIERS)).leak(),
        mapping: Vec::from_iter(ring.mapping.iter().copied().chain([(P521_SCHEME, &P521_VERIFIERS[..1])])).leak(),
    });
    provider
}

fn digest<D: Digest>(message: &[u8]) -> Vec<u8> {
    D::digest(message).to_vec()
}

#[derive(Debug)]
struct P521Verifier {
    id: AlgorithmIdentifier,
    digest: fn(&[u8]) -> Vec<u8>,
}

impl SignatureVerificationAlgorithm for P521Verifier {
    fn verify_signature(&self, public_key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let key = VerifyingKey::from_sec1_bytes(public_key).map_err(|_| InvalidSignature)?;
        let signature = Signature::from_der(signature).map_err(|_| InvalidSignature)?;
        key.verify_prehash(&(self.digest)(message), &signature).map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        alg_id::ECDSA_P521
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.id
    }
}

#[derive(Clone, Debug)]
pub(super) struct P521Key(p521::ecdsa::SigningKey);

impl P521Key {
    /// Returns `None` unless `scalar` is a P-521 private key of 66 bytes, or 65 bytes, since some tools drop a leading
    /// zero byte.
    pub(super) fn new(scalar: &[u8]) -> Option<Self> {
        if scalar.len() < 65 {
            return None;
        }
        p521::ecdsa::SigningKey::from_slice(scalar).ok().map(P521Key)
    }
}

impl SigningKey for P521Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&P521_SCHEME).then(|| Box::new(self.clone()) as Box<dyn Signer>)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(public_key_to_spki(&alg_id::ECDSA_P521, self.0.verifying_key().to_sec1_point(false)))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for P521Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signed: Result<Signature, _> = self.0.sign_prehash(&digest::<Sha512>(message));
        let signature = signed.map_err(|_| Error::General("signing failed".to_owned()))?;
        Ok(signature.to_der().as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        P521_SCHEME
    }
}
