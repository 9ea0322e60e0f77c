//! A cluster's CA, which signs the certificates of its servers and clients.
use super::error::TlsError;
use super::provider::cryptography;
use super::verify::{NodeVerifier, Trusted};
use super::x509::Certificate;
use crate::hosts::Hosts;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, SerialNumber,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use std::time::{Duration, UNIX_EPOCH};

const DAY: Duration = Duration::from_secs(86_400);
/// Apple's systems refuse a server certificate that is valid for longer.
pub const NODE_DAYS_MAX: u16 = 825;

/// A certificate and its key, in PEM.
pub struct Pair {
    pub certificate: String,
    pub key: String,
}

pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    certificate: CertificateDer<'static>,
    /// The Unix time at which its certificate expires.
    end: Duration,
}

impl Authority {
    /// Each CA gets a name of its own, so that clients can trust an old and a new one at once.
    pub fn generate(days: u16) -> Result<Self, TlsError> {
        let name = format!("UringMQ cluster authority {:08x}", u32::from_be_bytes(random()?));
        let end = now() + DAY * u32::from(days);
        let mut params = parameters(&name, &[], end)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = new_key()?;
        let certificate = params.self_signed(&key)?.der().clone();
        Ok(Authority { issuer: Issuer::new(params, key), certificate, end })
    }

    /// Finds the CA that has this `key` among the `certificates`. Both are in PEM.
    pub fn open(certificates: &str, key: &str) -> Result<Self, TlsError> {
        let key = KeyPair::from_pem(key).map_err(|_| TlsError::UnknownAuthority)?;
        for certificate in CertificateDer::pem_slice_iter(certificates.as_bytes()).flatten() {
            let Some(fields) = Certificate::parse(&certificate) else { continue };
            if fields.public_key() == key.public_key_raw() {
                let end = fields.not_after().unix_duration();
                let issuer = Issuer::new(parameters(&fields.subject_name(), &[], end)?, key);
                return Ok(Authority { issuer, certificate, end });
            }
        }
        Err(TlsError::UnknownAuthority)
    }

    /// Its own certificate and key.
    pub fn to_pair(&self) -> Pair {
        let section = pem::Pem::new("CERTIFICATE", self.certificate.to_vec());
        let certificate = pem::encode_config(&section, pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF));
        Pair { certificate, key: self.issuer.key().serialize_pem() }
    }

    /// Signs the servers' certificate for their names and addresses. It lasts for `days` days, but no longer than
    /// [`NODE_DAYS_MAX`] and this CA allow. Without `key`, it gets a new one.
    pub fn sign_node(&self, hosts: &[String], key: Option<&str>, days: u16) -> Result<Pair, TlsError> {
        if self.end <= now() {
            return Err(TlsError::ExpiredAuthority);
        }
        // The certificate is also valid for the day before.
        let end = now() + DAY * u32::from(days.min(NODE_DAYS_MAX - 1));
        let mut params = parameters("UringMQ node", hosts, end.min(self.end))?;
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let pair = self.sign(params, &key.map_or_else(new_key, KeyPair::from_pem)?)?;
        self.check_signed(&pair.certificate)?;
        Ok(pair)
    }

    /// Signs the applications' certificate, which lasts as long as this CA. It cannot pass for a server's.
    pub fn sign_client(&self) -> Result<Pair, TlsError> {
        let mut params = parameters("UringMQ client", &[], self.end)?;
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        self.sign(params, &new_key()?)
    }

    fn sign(&self, mut params: CertificateParams, key: &KeyPair) -> Result<Pair, TlsError> {
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        // The default follows from the key, and Firefox refuses two certificates of one CA with the same number.
        params.serial_number = Some(SerialNumber::from_slice(&random::<16>()?));
        Ok(Pair { certificate: params.signed_by(key, &self.issuer)?.pem(), key: key.serialize_pem() })
    }

    /// [`Authority::open`] takes only the common name from a CA's subject, which may have further parts.
    fn check_signed(&self, certificate: &str) -> Result<(), TlsError> {
        let signed = CertificateDer::from_pem_slice(certificate.as_bytes()).expect("rcgen writes PEM");
        let trusted = Trusted::of(vec![self.certificate.clone()]).map_err(TlsError::ForeignAuthority)?;
        let verifier = NodeVerifier::new(Some(trusted), Hosts::default(), &cryptography());
        verifier.verify(&signed, &[], UnixTime::now()).map_err(TlsError::ForeignAuthority)
    }
}

/// What the first certificate in a PEM file is valid for.
#[derive(Debug)]
pub struct Coverage {
    pub hosts: Vec<String>,
    /// The time of its expiry, as in `2030-01-31T12:00:00Z`.
    pub end: String,
}

impl Coverage {
    pub fn of(certificate: &str) -> Option<Coverage> {
        let fields = Certificate::parse(&CertificateDer::from_pem_slice(certificate.as_bytes()).ok()?)?;
        Some(Coverage { hosts: fields.hosts(), end: fields.not_after().to_string() })
    }
}

/// A key on P-256. With rcgen's default, P-384, each signature of a handshake takes ring over ten times as long.
pub(super) fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
}

fn now() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}

fn parameters(name: &str, hosts: &[String], end: Duration) -> Result<CertificateParams, TlsError> {
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name.push(DnType::CommonName, name);
    // Backdate the certificate by a day, for hosts whose clocks are behind.
    params.not_before = epoch + now() - DAY;
    params.not_after = epoch + end;
    Ok(params)
}

pub(super) fn random<const BYTES: usize>() -> Result<[u8; BYTES], TlsError> {
    let mut bytes = [0; BYTES];
    cryptography().secure_random.fill(&mut bytes).map_err(|_| TlsError::NoRandomness)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn days_valid(pair: &Pair) -> u64 {
        let fields = Certificate::parse(&CertificateDer::from_pem_slice(pair.certificate.as_bytes()).unwrap()).unwrap();
        let valid = fields.not_after().unix_duration() - fields.not_before().unix_duration();
        (valid.as_secs_f64() / DAY.as_secs_f64()).round() as u64
    }

    #[test]
    fn a_node_certificate_ends_after_825_days_or_with_its_authority() {
        for (authority_days, asked, valid) in [(3650, 3650, 825), (3650, 90, 91), (10, 90, 11)] {
            let authority = Authority::generate(authority_days).unwrap();
            assert_eq!(days_valid(&authority.sign_node(&[], None, asked).unwrap()), valid);
        }
    }

    #[test]
    fn handshakes_use_the_fast_curves() {
        let authority = Authority::generate(9).unwrap();
        for pair in [authority.to_pair(), authority.sign_node(&[], None, 9).unwrap(), authority.sign_client().unwrap()]
        {
            assert_eq!(KeyPair::from_pem(&pair.key).unwrap().algorithm(), &PKCS_ECDSA_P256_SHA256);
        }
        assert_eq!(cryptography().kx_groups[0].name(), rustls::NamedGroup::X25519);
    }

    #[test]
    fn a_reopened_authority_signs_for_the_same_key_and_more_hosts() {
        let (other, own) = (Authority::generate(9).unwrap().to_pair(), Authority::generate(9).unwrap());
        let first = own.sign_node(&["mq1".to_owned()], None, 9).unwrap();
        let files = own.to_pair();
        let reopened = Authority::open(&(other.certificate.clone() + &files.certificate), &files.key).unwrap();
        let hosts = ["mq1", "*.example.com", "10.0.0.4", "::1"].map(str::to_owned);
        let second = reopened.sign_node(&hosts, Some(&first.key), 9).unwrap();
        own.check_signed(&second.certificate).unwrap();
        assert_eq!(second.key, first.key);
        assert_eq!(Coverage::of(&second.certificate).unwrap().hosts, hosts);
        assert!(matches!(Authority::open(&other.certificate, &files.key), Err(TlsError::UnknownAuthority)));
    }

    #[test]
    fn an_authority_of_another_tool_signs_nothing_that_fails_to_verify() {
        let mut params = parameters("ca", &[], now() + DAY).unwrap();
        params.distinguished_name.push(DnType::OrganizationName, "example");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let authority = Authority::open(&params.self_signed(&key).unwrap().pem(), &key.serialize_pem()).unwrap();
        assert!(matches!(authority.sign_node(&[], None, 1), Err(TlsError::ForeignAuthority(_))));
    }
}
