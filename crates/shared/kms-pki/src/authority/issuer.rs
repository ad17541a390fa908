//! A Region's own issuer: it lies on the Region's nodes, which renew their certificates with it
//! long before they end, while the deployment's authority stays offline
//! (docs/adr/0032-membership-is-access.md).
//!
//! It can make nobody: it renews for a key that has a certificate already, and for names of its
//! Region alone. What a thief of it makes is no member, because members are known by their keys.

use kms_types::{Region, Timestamp};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, GeneralSubtree, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, NameConstraints,
};
use rustls::pki_types::{CertificateDer, pem::PemObject};
use std::{fmt, path::Path};

use super::{
    AUTHORITY_DAYS, Authority, Issued, PkiError, leaf_params, new_key, read, set_dates,
    set_validity,
};
use crate::{
    TlsPeer, end_of_certificate,
    tls_peer::{any_node_name, region_zone},
    validity::begin_of,
};

/// For how long a node renews its certificate.
const RENEWED_DAYS: u64 = 90;

/// What renews the certificates of one Region's nodes.
pub struct RegionIssuer {
    region: Region,
    issuer: Issuer<'static, KeyPair>,
    certificate_pem: String,
}

impl fmt::Debug for RegionIssuer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RegionIssuer({}, ..)", self.region)
    }
}

impl Authority {
    /// An issuer for a Region's nodes, and for no other name.
    pub fn issue_issuer(&self, region: &Region, now: Timestamp) -> Result<Issued, PkiError> {
        let key = new_key()?;
        let mut params = issuer_params(region);
        set_validity(&mut params, now, AUTHORITY_DAYS)?;
        Ok(Issued {
            certificate_pem: params.signed_by(&key, &self.issuer)?.pem(),
            key_pem: key.serialize_pem(),
        })
    }
}

impl RegionIssuer {
    /// From the certificate, with its key beside it (`x.pem`, `x.key`).
    pub fn load(region: &Region, certificate: &Path) -> Result<Self, PkiError> {
        let key = KeyPair::from_pem(&read(&certificate.with_extension("key"))?)?;
        Ok(Self {
            region: region.clone(),
            issuer: Issuer::new(issuer_params(region), key),
            certificate_pem: read(certificate)?,
        })
    }

    /// Another certificate for a node of the Region, and for the same key; none if it would not
    /// last longer. It begins when the earlier one did, so that a node whose clock is ahead is not
    /// shut out by it.
    pub fn renew(&self, earlier: &Issued, now: Timestamp) -> Result<Option<Issued>, PkiError> {
        let end = |it: &Issued| end_of_certificate(it.certificate_pem.as_bytes());
        Ok(Some(self.reissue(earlier, now)?).filter(|renewed| end(renewed) > end(earlier)))
    }

    /// As [`Self::renew`], even if the new certificate expires sooner.
    pub fn reissue(&self, earlier: &Issued, now: Timestamp) -> Result<Issued, PkiError> {
        let pem = earlier.certificate_pem.as_bytes();
        let certificate = CertificateDer::from_pem_slice(pem).map_err(|_| PkiError::Nobody)?;
        let peer = TlsPeer::from_certificate(&certificate).map_err(|_| PkiError::Nobody)?;
        let is_own = matches!(&peer, TlsPeer::Node { region, .. } if *region == self.region);
        let dates = begin_of(&certificate).zip(end_of_certificate(pem));
        let (begin, end) = dates.filter(|_| is_own).ok_or(PkiError::Nobody)?;
        let issuer_end = end_of_certificate(self.certificate_pem.as_bytes());
        let renewed_end = now.plus_days(RENEWED_DAYS).min(issuer_end.unwrap_or(end));
        let key = KeyPair::from_pem(&earlier.key_pem)?;
        let mut params = leaf_params(&peer)?;
        set_dates(&mut params, begin, renewed_end)?;
        let own = params.signed_by(&key, &self.issuer)?.pem();
        Ok(Issued {
            // Others know the authority, and not this issuer.
            certificate_pem: format!("{own}{}", self.certificate_pem),
            key_pem: earlier.key_pem.clone(),
        })
    }
}

fn issuer_params(region: &Region) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    let name = format!("Meridian issuer of {region}");
    params.distinguished_name.push(DnType::CommonName, name);
    params.use_authority_key_identifier_extension = true;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![
            GeneralSubtree::DnsName(region_zone(region)),
            GeneralSubtree::DnsName(any_node_name()),
        ],
        excluded_subtrees: Vec::new(),
    });
    params
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::pki_types::UnixTime;
    use std::{fs, time::Duration};

    const NOW: Timestamp = Timestamp::from_millis(1_770_000_000_000);

    fn verifies(authority: &Authority, issued: &Issued, at: Timestamp) -> bool {
        let root = CertificateDer::from_pem_slice(authority.certificate_pem().as_bytes()).unwrap();
        let chain = CertificateDer::pem_slice_iter(issued.certificate_pem.as_bytes());
        let chain: Vec<_> = chain.map(Result::unwrap).collect();
        let anchors = [webpki::anchor_from_trusted_cert(&root).unwrap()];
        let leaf = webpki::EndEntityCert::try_from(&chain[0]).unwrap();
        let provider = rustls::crypto::aws_lc_rs::default_provider();
        let algorithms = provider.signature_verification_algorithms.all;
        let at = UnixTime::since_unix_epoch(Duration::from_secs(at.as_secs()));
        let usage = webpki::KeyUsage::client_auth();
        leaf.verify_for_usage(algorithms, &anchors, &chain[1..], at, usage, None, None)
            .is_ok()
    }

    fn issuer(authority: &Authority, region: &Region) -> RegionIssuer {
        let dir = tempfile::tempdir().unwrap();
        let issued = authority.issue_issuer(region, NOW).unwrap();
        issued.write(dir.path(), "issuer").unwrap();
        assert!(fs::exists(dir.path().join("issuer.key")).unwrap());
        RegionIssuer::load(region, &dir.path().join("issuer.pem")).unwrap()
    }

    #[test]
    fn a_node_renews_its_own_key_under_the_authority_that_others_know() {
        let authority = Authority::generate(NOW).unwrap();
        let region: Region = "us-east-1".parse().unwrap();
        let issuer = issuer(&authority, &region);
        let node = authority.issue_node(&region, 7, NOW).unwrap();
        assert!(
            issuer.renew(&node, NOW).unwrap().is_none(),
            "it lasts longer"
        );
        // Long after its end as well.
        let late = NOW.plus_days(1_200);
        assert!(!verifies(&authority, &node, late));
        let renewed = issuer.renew(&node, late).unwrap().unwrap();
        assert!(verifies(&authority, &renewed, late));
        assert!(
            verifies(&authority, &renewed, NOW),
            "also for clocks that are right"
        );
        assert_eq!(renewed.key_pem, node.key_pem);
        assert!(!verifies(
            &Authority::generate(NOW).unwrap(),
            &renewed,
            late
        ));
    }

    #[test]
    fn it_renews_nobody_outside_its_region() {
        let authority = Authority::generate(NOW).unwrap();
        let region: Region = "us-east-1".parse().unwrap();
        let late = NOW.plus_days(1_200);
        let other = authority.issue_node(&"eu-west-1".parse().unwrap(), 1, NOW);
        let operator = authority.issue_operator(NOW);
        let mut stolen = issuer(&authority, &region);
        for issued in [other.unwrap(), operator.unwrap()] {
            let refused = stolen.renew(&issued, late);
            assert!(matches!(refused, Err(PkiError::Nobody)));
        }
        // A thief does not ask, and what it makes is believed by nobody.
        let peer = TlsPeer::Operator;
        let mut params = leaf_params(&peer).unwrap();
        set_dates(&mut params, NOW, late).unwrap();
        let key = KeyPair::generate().unwrap();
        let own = params.signed_by(&key, &stolen.issuer).unwrap().pem();
        stolen.certificate_pem.insert_str(0, &own);
        let forged = Issued {
            certificate_pem: stolen.certificate_pem,
            key_pem: String::new(),
        };
        assert!(!verifies(&authority, &forged, NOW.plus_days(1)));
    }
}
