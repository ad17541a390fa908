//! Checks a certificate against the trusted authorities, for commands and for nodes.
//!
//! Expiry is not judged here: it has its own alarm, and an expired certificate can be renewed.

use rustls::{
    crypto::aws_lc_rs,
    pki_types::{CertificateDer, UnixTime},
};
use std::time::Duration;

use crate::{signature::certificates, validity::begin_of};

/// How a list of authorities, such as a `ca.pem`, regards a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CertificateTrust {
    /// A listed authority has issued it.
    Trusted,
    /// Its authority is listed after a successor, as `kit replace` leaves a node's `ca.pem`. Only
    /// the deployment knows whether that authority is retired yet.
    Superseded,
    /// No listed authority has issued it.
    Untrusted,
}

impl CertificateTrust {
    /// Judges the certificate chain of a node or an operator.
    pub fn of(chain_pem: &str, authorities_pem: &str) -> Self {
        Self::of_der(&certificates(chain_pem), authorities_pem)
    }

    pub(crate) fn of_der(chain: &[CertificateDer<'_>], authorities_pem: &str) -> Self {
        let mut newest = None;
        for authority in certificates(authorities_pem) {
            let created = begin_of(&authority);
            match verify_chain(chain, &authority) {
                Some(()) if newest >= created => return Self::Superseded,
                Some(()) => return Self::Trusted,
                None => newest = newest.max(created),
            }
        }
        Self::Untrusted
    }
}

fn verify_chain(chain: &[CertificateDer<'_>], authority: &CertificateDer<'_>) -> Option<()> {
    let anchors = [webpki::anchor_from_trusted_cert(authority).ok()?];
    let (own, issuers) = chain.split_first()?;
    let issued_at = chain.iter().filter_map(|it| begin_of(it)).max()?;
    let at = UnixTime::since_unix_epoch(Duration::from_secs(issued_at.as_secs()));
    let algorithms = aws_lc_rs::default_provider().signature_verification_algorithms;
    let usage = webpki::KeyUsage::client_auth();
    let own = webpki::EndEntityCert::try_from(own).ok()?;
    own.verify_for_usage(algorithms.all, &anchors, issuers, at, usage, None, None)
        .ok()
        .map(drop)
}

#[cfg(test)]
mod tests {
    use super::{CertificateTrust::*, *};
    use crate::authority::Authority;
    use kms_types::Timestamp;

    #[test]
    fn an_authority_is_superseded_only_behind_one_that_is_not_older() {
        let at = |secs: u64| Timestamp::from_millis(1_770_000_000_000 + secs * 1_000);
        let [older, own, twin, newer] = [0, 1, 1, 2].map(|it| Authority::generate(at(it)).unwrap());
        let certificate = own.issue_operator(at(3)).unwrap().certificate_pem;
        for (listed, expected) in [
            (vec![&own], Trusted),
            (vec![&own, &newer], Trusted),
            (vec![&older, &own], Trusted),
            (vec![&twin, &own], Superseded),
            (vec![&newer, &older, &own], Superseded),
            (vec![&older, &newer], Untrusted),
            (vec![], Untrusted),
        ] {
            let pem: String = listed.iter().map(|it| it.certificate_pem()).collect();
            assert_eq!(CertificateTrust::of(&certificate, &pem), expected);
            assert_eq!(CertificateTrust::of("damaged", &pem), Untrusted);
        }
    }
}
