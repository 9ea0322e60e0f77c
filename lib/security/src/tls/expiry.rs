//! The validity periods of the configured certificates, used for expiry warnings and a metric.
use super::files;
use super::x509::Certificate;
use crate::config::SecurityConfig;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};
use x509_cert::der::DateTime;

const WARNING_PERIOD: Duration = Duration::from_secs(30 * 86_400);

#[derive(Clone, Copy, PartialEq)]
enum Contents {
    Chain,
    Authorities,
}

/// The validity period of the certificate file that one configuration key names.
pub(crate) struct Validity {
    pub(crate) key: &'static str,
    pub(super) path: PathBuf,
    pub(super) is_of_authorities: bool,
    not_before: DateTime,
    pub(crate) not_after: DateTime,
}

impl Validity {
    /// Returns the validity period of each configured file. A chain is valid while all its certificates are, and a CA
    /// bundle while any is. Blocking.
    pub(super) fn of_files(config: &SecurityConfig) -> Vec<Self> {
        let all = [
            Self::of("tls.server.certPath", &config.server_chain, Contents::Chain),
            Self::of("tls.client.certPath", &config.client_chain, Contents::Chain),
            Self::of("tls.server.trustCertPath", &config.trusted_for_clients, Contents::Authorities),
            Self::of("tls.client.trustCertPath", &config.trusted_for_servers, Contents::Authorities),
        ];
        all.into_iter().flatten().collect()
    }

    fn of(key: &'static str, path: &Path, contents: Contents) -> Option<Self> {
        let all = Vec::from_iter(files::chain(key, path).ok()?.iter().filter_map(|der| Certificate::parse(der)));
        let (starts, ends) = (all.iter().map(Certificate::not_before), all.iter().map(Certificate::not_after));
        let (not_before, not_after) = match contents {
            Contents::Chain => (starts.max()?, ends.min()?),
            Contents::Authorities => (starts.min()?, ends.max()?),
        };
        let is_of_authorities = contents == Contents::Authorities;
        Some(Validity { key, path: path.to_owned(), is_of_authorities, not_before, not_after })
    }

    pub(super) fn is_valid(&self) -> bool {
        let now = UNIX_EPOCH.elapsed().unwrap_or_default();
        (self.not_before.unix_duration()..=self.not_after.unix_duration()).contains(&now)
    }

    /// Returns a warning if the certificate has expired, expires soon or is not valid yet.
    pub(super) fn warning(&self) -> Option<String> {
        let Validity { key, not_before, not_after, .. } = self;
        let path = self.path.display();
        match UNIX_EPOCH.elapsed().unwrap_or_default() {
            now if now > not_after.unix_duration() => {
                Some(format!("{key}: the certificate in {path} expired at {not_after}"))
            }
            now if now < not_before.unix_duration() => {
                Some(format!("{key}: the certificate in {path} is not valid before {not_before}"))
            }
            now if now + WARNING_PERIOD > not_after.unix_duration() => {
                Some(format!("{key}: the certificate in {path} expires at {not_after}"))
            }
            _ => None,
        }
    }
}
