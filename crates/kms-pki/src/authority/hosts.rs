//! The authority for the API ports of a new deployment, which its clients are told to trust. It
//! vouches for the deployment's own hosts, once: nobody keeps its key.

use kms_types::Timestamp;
use rcgen::{
    BasicConstraints, CertificateParams, CidrSubnet, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    NameConstraints,
};
use std::{fmt, net::IpAddr};

use super::{AUTHORITY_DAYS, Issued, LEAF_DAYS, PkiError, set_validity};

/// Certifies API ports while it lives.
pub struct HostAuthority {
    issuer: Issuer<'static, KeyPair>,
    certificate_pem: String,
}

impl fmt::Debug for HostAuthority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HostAuthority(..)")
    }
}

impl HostAuthority {
    /// For these hosts, names or addresses.
    pub fn generate(hosts: &[String], now: Timestamp) -> Result<Self, PkiError> {
        let subtrees = hosts.iter().map(|host| subtree(host));
        let key = KeyPair::generate()?;
        let mut params = authority_params("Meridian API authority", subtrees.collect());
        set_validity(&mut params, now, AUTHORITY_DAYS)?;
        Ok(Self {
            certificate_pem: params.self_signed(&key)?.pem(),
            issuer: Issuer::new(params, key),
        })
    }

    /// What clients trust.
    pub fn certificate_pem(&self) -> &str {
        &self.certificate_pem
    }

    /// A certificate for one host.
    pub fn issue(&self, host: &str, now: Timestamp) -> Result<Issued, PkiError> {
        issue(&self.issuer, "Meridian API", vec![host.to_owned()], now)
    }
}

/// A name or an address, alone.
pub(super) fn subtree(host: &str) -> GeneralSubtree {
    match host.parse() {
        Ok(IpAddr::V4(ip)) => GeneralSubtree::IpAddress(CidrSubnet::V4(ip.octets(), [255; 4])),
        Ok(IpAddr::V6(ip)) => GeneralSubtree::IpAddress(CidrSubnet::V6(ip.octets(), [255; 16])),
        Err(_) => GeneralSubtree::DnsName(host.to_owned()),
    }
}

/// An authority that vouches for these names and addresses, and for no others if its key is stolen.
pub(super) fn authority_params(
    common_name: &str,
    permitted_subtrees: Vec<GeneralSubtree>,
) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::CommonName, common_name);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.name_constraints = Some(NameConstraints {
        permitted_subtrees,
        excluded_subtrees: Vec::new(),
    });
    params
}

/// A certificate of an API port, with a new key.
pub(super) fn issue(
    authority: &Issuer<'_, KeyPair>,
    common_name: &str,
    names: Vec<String>,
    now: Timestamp,
) -> Result<Issued, PkiError> {
    let key = KeyPair::generate()?;
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name = DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::CommonName, common_name);
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    set_validity(&mut params, now, LEAF_DAYS)?;
    Ok(Issued {
        certificate_pem: params.signed_by(&key, authority)?.pem(),
        key_pem: key.serialize_pem(),
    })
}
