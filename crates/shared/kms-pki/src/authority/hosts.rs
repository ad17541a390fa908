//! The authority for the API ports of a new deployment, which its clients are told to trust. It
//! can certify only the hosts that it was created for, and names below them.

use kms_types::Timestamp;
use rcgen::{
    BasicConstraints, CertificateParams, CidrSubnet, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    NameConstraints,
};
use rustls::pki_types::{CertificateDer, UnixTime, pem::PemObject};
use std::{fmt, net::IpAddr, path::Path, time::Duration};
use x509_cert::{
    Certificate,
    der::Decode,
    ext::pkix::{SubjectAltName, name::GeneralName},
};

use super::{
    AUTHORITY_DAYS, Issued, LEAF_DAYS, P256Point, PkiError, file_error, new_key, set_validity,
};
use crate::validity::begin_of;

const AUTHORITY_NAME: &str = "Meridian API authority";
const LEAF_NAME: &str = "Meridian API";
/// No public service has these addresses, so a stolen key cannot impersonate one.
const PRIVATE_NETWORKS: [&str; 6] = [
    "10.0.0.0/8",
    "100.64.0.0/10",
    "127.0.0.0/8",
    "172.16.0.0/12",
    "192.168.0.0/16",
    "fc00::/7",
];

/// Issues and renews the certificates of API ports.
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
        Self::limited_to(hosts, Vec::new(), new_key()?, now)
    }

    /// Returns an authority with the same key that can also certify future nodes: these hosts,
    /// their siblings in DNS, and private addresses. It also verifies earlier certificates.
    pub fn widened(&self, hosts: &[String], now: Timestamp) -> Result<Self, PkiError> {
        let names = hosts.iter().filter(|host| host.parse::<IpAddr>().is_err());
        let parents = names.filter_map(|name| Some(without_root(name).split_once('.')?.1));
        let parents = parents.filter(|parent| parent.contains('.')).map(subtree);
        let networks = PRIVATE_NETWORKS.iter().flat_map(|network| network.parse());
        let more = networks
            .map(GeneralSubtree::IpAddress)
            .chain(parents)
            .collect();
        Self::limited_to(hosts, more, KeyPair::from_pem(&self.to_pem().key_pem)?, now)
    }

    fn limited_to(
        hosts: &[String],
        mut subtrees: Vec<GeneralSubtree>,
        key: KeyPair,
        now: Timestamp,
    ) -> Result<Self, PkiError> {
        // A type of name without a constraint is unrestricted [RFC5280 §4.2.1.10], so each type
        // gets one that matches no host.
        let hosts = hosts.iter().map(|host| without_root(host));
        subtrees.extend(hosts.chain(["invalid", "0.0.0.0"]).map(subtree));
        let mut params = authority_params(AUTHORITY_NAME, subtrees);
        set_validity(&mut params, now, AUTHORITY_DAYS)?;
        Ok(Self {
            certificate_pem: params.self_signed(&key)?.pem(),
            issuer: Issuer::new(params, key),
        })
    }

    /// Reads the files of [`HostAuthority::write`].
    pub fn load(dir: &Path) -> Result<Self, PkiError> {
        let key_file = dir.join("api-ca.key");
        if !key_file.try_exists().map_err(file_error(&key_file))? {
            return Err(PkiError::NoApiAuthority(dir.to_owned()));
        }
        Self::from_pem(&Issued::load(dir, "api-ca")?)
    }

    /// An authority from the result of [`HostAuthority::to_pem`].
    pub fn from_pem(files: &Issued) -> Result<Self, PkiError> {
        let key = KeyPair::from_pem(&files.key_pem)?;
        // Signing uses the authority's name and key, but not its constraints.
        Ok(Self {
            issuer: Issuer::new(authority_params(AUTHORITY_NAME, Vec::new()), key),
            certificate_pem: files.certificate_pem.clone(),
        })
    }

    /// Returns the certificate and the private key.
    pub fn to_pem(&self) -> Issued {
        Issued {
            certificate_pem: self.certificate_pem.clone(),
            key_pem: self.issuer.key().serialize_pem(),
        }
    }

    /// Writes `api-ca.pem` and `api-ca.key`. The key belongs on no node.
    pub fn write(&self, dir: &Path) -> Result<(), PkiError> {
        self.to_pem().write(dir, "api-ca")
    }

    /// What clients trust.
    pub fn certificate_pem(&self) -> &str {
        &self.certificate_pem
    }

    /// Issues a certificate for these names and addresses, with a new key.
    pub fn issue(&self, hosts: &[String], now: Timestamp) -> Result<Issued, PkiError> {
        let hosts = hosts.iter().map(|host| without_root(host).to_owned());
        let issued = issue(&self.issuer, LEAF_NAME, hosts.collect(), now)?;
        self.verify(&issued.certificate_pem, now)
            .map_err(PkiError::NotPermitted)?;
        Ok(issued)
    }

    /// Renews a certificate of this authority for the same names and key, even if it has expired.
    pub fn renew(&self, earlier: &Issued, now: Timestamp) -> Result<Issued, PkiError> {
        let hosts = self.own_hosts(&earlier.certificate_pem)?;
        let key = KeyPair::from_pem(&earlier.key_pem)?;
        certify(&self.issuer, LEAF_NAME, hosts, key, now)
    }

    /// Like [`Self::renew`], for a P-256 key whose private half is on a node. Returns the PEM.
    pub fn recertify(&self, pem: &str, now: Timestamp) -> Result<String, PkiError> {
        let params = leaf_params(LEAF_NAME, self.own_hosts(pem)?, now)?;
        Ok(params.signed_by(&P256Point::of(pem)?, &self.issuer)?.pem())
    }

    /// Returns the names in a certificate, if this authority has issued it.
    fn own_hosts(&self, pem: &str) -> Result<Vec<String>, PkiError> {
        let der = parse(pem).map_err(|_| PkiError::OtherIssuer)?;
        let (begin, hosts) = begin_of(&der)
            .zip(hosts_of(&der))
            .ok_or(PkiError::OtherIssuer)?;
        self.verify(pem, begin).map_err(|_| PkiError::OtherIssuer)?;
        Ok(hosts)
    }

    /// Verifies a certificate as a client would at the given time.
    fn verify(&self, pem: &str, at: Timestamp) -> Result<(), webpki::Error> {
        let root = parse(&self.certificate_pem)?;
        let leaf = parse(pem)?;
        let anchors = [webpki::anchor_from_trusted_cert(&root)?];
        let provider = rustls::crypto::aws_lc_rs::default_provider();
        let algorithms = provider.signature_verification_algorithms.all;
        let at = UnixTime::since_unix_epoch(Duration::from_secs(at.as_secs()));
        let usage = webpki::KeyUsage::server_auth();
        let leaf = webpki::EndEntityCert::try_from(&leaf)?;
        leaf.verify_for_usage(algorithms, &anchors, &[], at, usage, None, None)
            .map(drop)
    }
}

/// Removes the final dot of a fully qualified name, which certificates omit.
fn without_root(host: &str) -> &str {
    host.trim_end_matches('.')
}

fn parse(pem: &str) -> Result<CertificateDer<'static>, webpki::Error> {
    CertificateDer::from_pem_slice(pem.as_bytes()).map_err(|_| webpki::Error::BadDer)
}

/// Returns the subject alternative names, if all are DNS names or IP addresses.
pub fn hosts_of(der: &[u8]) -> Option<Vec<String>> {
    let certificate = Certificate::from_der(der).ok()?;
    let (_, SubjectAltName(names)) = certificate.tbs_certificate().get_extension().ok()??;
    let host = |name: &GeneralName| match name {
        GeneralName::DnsName(name) => Some(name.to_string()),
        GeneralName::IpAddress(octets) => {
            let v4 = <[u8; 4]>::try_from(octets.as_bytes()).map(IpAddr::from);
            let v6 = <[u8; 16]>::try_from(octets.as_bytes()).map(IpAddr::from);
            Some(v4.or(v6).ok()?.to_string())
        }
        _ => None,
    };
    names.iter().map(host).collect()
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
    certify(authority, common_name, names, new_key()?, now)
}

fn certify(
    authority: &Issuer<'_, KeyPair>,
    common_name: &str,
    names: Vec<String>,
    key: KeyPair,
    now: Timestamp,
) -> Result<Issued, PkiError> {
    let params = leaf_params(common_name, names, now)?;
    Ok(Issued {
        certificate_pem: params.signed_by(&key, authority)?.pem(),
        key_pem: key.serialize_pem(),
    })
}

fn leaf_params(
    common_name: &str,
    names: Vec<String>,
    now: Timestamp,
) -> Result<CertificateParams, PkiError> {
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name = DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::CommonName, common_name);
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    set_validity(&mut params, now, LEAF_DAYS)?;
    Ok(params)
}
