//! What `doctor` says about a server's certificates.
use super::expiry::Validity;
use super::overlap::NodeFiles;
use super::x509::Certificate;
use rustls::client::verify_server_name;
use rustls::pki_types::ServerName;
use rustls::server::ParsedCertificate;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    Fine,
    Warning,
    Fault,
}

#[derive(Debug)]
pub struct Review {
    pub severity: Severity,
    /// It includes the remedy of a problem.
    pub text: String,
}

/// Returns the problems, or else a summary. `node` has the host and the files of a `uringmq node`. `refusal` says why
/// the files on disk are not in use.
pub(super) fn reviews(validities: &[Validity], node: Option<(&str, &NodeFiles)>, refusal: Option<&str>) -> Vec<Review> {
    let mut found = Vec::new();
    for (index, file) in validities.iter().enumerate() {
        if validities[..index].iter().all(|earlier| earlier.path != file.path) {
            found.extend(of_validity(file));
        }
    }
    found.extend(node.and_then(|(host, files)| of_name(host, files)));
    found.extend(refusal.map(|why| Review {
        severity: Severity::Warning,
        text: format!("keeps its former TLS files until it restarts, because {why}"),
    }));
    if found.is_empty() {
        found.extend(summary(validities, node.map(|(_, files)| files)));
    }
    found
}

fn of_validity(file: &Validity) -> Option<Review> {
    let warning = file.warning()?;
    let text = if file.is_of_authorities {
        format!("{warning}. If uringmq admin secure made it, run uringmq admin replaceCa")
    } else {
        format!("{warning}. If uringmq admin secure made it, run uringmq admin renewCertificate")
    };
    Some(Review { severity: if file.is_valid() { Severity::Warning } else { Severity::Fault }, text })
}

/// Warns if a node's certificate lacks the host at which clients reach it.
pub(super) fn of_name(host: &str, files: &NodeFiles) -> Option<Review> {
    let own = ParsedCertificate::try_from(&files.chain[0]).ok()?;
    if verify_server_name(&own, &ServerName::try_from(host).ok()?).is_ok() {
        return None;
    }
    let text = format!(
        "its certificate is not valid for {host}, so browsers and clients that verify that name refuse it. Run uringmq \
         admin renewCertificate --dir DIR --addHosts {host}"
    );
    Some(Review { severity: Severity::Warning, text })
}

fn summary(validities: &[Validity], node: Option<&NodeFiles>) -> Option<Review> {
    let end = validities.iter().map(|file| file.not_after).min()?;
    let text = match node {
        None => format!("its certificates are valid until {end}"),
        Some(files) => {
            let signer = Certificate::parse(&files.chain[0])?.issuer_name();
            let trusted = files.verifier.authorities().join(", ");
            format!("its certificates are valid until {end}; it is signed by {signer}, and trusts {trusted}")
        }
    };
    Some(Review { severity: Severity::Fine, text })
}
