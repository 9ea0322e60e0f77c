//! Decides whether a node may take new certificates while it runs. Its peers are assumed to have the files that it has
//! had, so the old and the new files must each accept the other's certificate.
use super::error::TlsError;
use super::verify::NodeVerifier;
use rustls::pki_types::{CertificateDer, UnixTime};
use std::sync::Arc;

/// What a node shows to its peers, and how it checks theirs.
pub(super) struct NodeFiles {
    /// Never empty.
    pub chain: Vec<CertificateDer<'static>>,
    pub verifier: Arc<NodeVerifier>,
}

impl NodeFiles {
    /// Whether a node with these files accepts the certificate of `peer`.
    fn check(&self, peer: &NodeFiles) -> Result<(), rustls::Error> {
        self.verifier.verify(&peer.chain[0], &peer.chain[1..], UnixTime::now())
    }

    pub(crate) fn check_successor(&self, new: &NodeFiles) -> Result<(), TlsError> {
        if self.check(self).is_err() {
            return Ok(()); // The nodes already refuse each other, as after an expiry.
        }
        self.check(new).map_err(TlsError::RefusedByPeers)?;
        new.check(self).map_err(TlsError::RefusesPeers)
    }
}

#[cfg(test)]
mod tests {
    use super::super::authority::Authority;
    use super::super::provider::cryptography;
    use super::super::verify::Trusted;
    use super::*;
    use crate::hosts::Hosts;
    use rustls::pki_types::pem::PemObject;
    use uringmq_config::settings::ConfigValue;

    fn files(signer: &Authority, host: &str, trusted: &[&Authority]) -> NodeFiles {
        let der = |pem: String| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        let trusted = Trusted::of(trusted.iter().map(|authority| der(authority.to_pair().certificate)).collect());
        NodeFiles {
            chain: vec![der(signer.sign_node(&[host.to_owned()], None, 9).unwrap().certificate)],
            verifier: Arc::new(NodeVerifier::new(trusted.ok(), Hosts::read("mq1").unwrap(), &cryptography())),
        }
    }

    #[test]
    fn each_step_of_a_replacement_is_taken_but_none_can_be_skipped() {
        let (old, new) = (&Authority::generate(9).unwrap(), &Authority::generate(9).unwrap());
        let steps = [(old, &[old][..]), (old, &[old, new]), (new, &[old, new]), (new, &[new])];
        let steps = steps.map(|(signer, trusted)| files(signer, "mq1", trusted));
        for (from, before) in steps.iter().enumerate() {
            for (to, after) in steps.iter().enumerate() {
                assert_eq!(before.check_successor(after).is_ok(), from.abs_diff(to) <= 1, "{from} to {to}");
            }
        }
    }

    #[test]
    fn a_certificate_for_other_hosts_is_refused_but_can_be_mended() {
        let authority = &Authority::generate(9).unwrap();
        let [right, wrong] = ["mq1", "mq9"].map(|host| files(authority, host, &[authority]));
        assert!(matches!(right.check_successor(&wrong), Err(TlsError::RefusedByPeers(_))));
        assert!(wrong.check_successor(&right).is_ok());
    }
}
