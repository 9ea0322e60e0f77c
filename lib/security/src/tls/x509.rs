//! The fields of a certificate that rustls does not expose.
use std::net::IpAddr;
use x509_cert::Version;
use x509_cert::certificate::{CertificateInner, Raw};
use x509_cert::der::asn1::ObjectIdentifier;
use x509_cert::der::{DateTime, Decode};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{ExtendedKeyUsage, SubjectAltName};
use x509_cert::name::Name;

pub(super) struct Certificate(CertificateInner<Raw>);

impl Certificate {
    pub(super) fn parse(der: &[u8]) -> Option<Self> {
        CertificateInner::from_der(der).ok().map(Certificate)
    }

    pub(super) fn is_version_3(&self) -> bool {
        self.0.tbs_certificate().version() == Version::V3
    }

    pub(super) fn not_before(&self) -> DateTime {
        self.0.tbs_certificate().validity().not_before.to_date_time()
    }

    pub(super) fn not_after(&self) -> DateTime {
        self.0.tbs_certificate().validity().not_after.to_date_time()
    }

    pub(super) fn public_key(&self) -> &[u8] {
        self.0.tbs_certificate().subject_public_key_info().subject_public_key.raw_bytes()
    }

    /// Whether the certificate permits an extended key usage. A certificate without that extension permits every usage.
    pub(super) fn allows(&self, usage: ObjectIdentifier) -> bool {
        let listed = self.0.tbs_certificate().get_extension::<ExtendedKeyUsage>();
        listed.is_ok_and(|listed| listed.is_none_or(|(_, usages)| usages.0.contains(&usage)))
    }

    /// The names and IP addresses that the certificate is valid for.
    pub(super) fn hosts(&self) -> Vec<String> {
        let listed = self.0.tbs_certificate().get_extension::<SubjectAltName>().ok().flatten();
        let host = |name| match name {
            GeneralName::DnsName(name) => Some(name.to_string()),
            GeneralName::IpAddress(bytes) => address(bytes.as_bytes()).map(|ip| ip.to_string()),
            _ => None,
        };
        listed.into_iter().flat_map(|(_, names)| names.0).filter_map(host).collect()
    }

    pub(super) fn subject_name(&self) -> String {
        common_name(self.0.tbs_certificate().subject())
    }

    pub(super) fn issuer_name(&self) -> String {
        common_name(self.0.tbs_certificate().issuer())
    }
}

fn common_name(name: &Name) -> String {
    name.common_name().ok().flatten().map_or_else(|| name.to_string(), String::from)
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    <[u8; 4]>::try_from(bytes).map(IpAddr::from).or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}
