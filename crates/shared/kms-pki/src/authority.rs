//! The deployment's own certificate authority: one per deployment, for nodes and operators only.
//!
//! Has no clock (the time is an argument), keeps no register of what it issued, and revokes
//! nothing: a lost key of a node is answered by removing the node and issuing under a new
//! authority.

pub mod hosts;
pub mod issuer;
pub mod loopback;

use crate::tls_peer::{TlsPeer, zone};
use kms_types::{NodeId, Region, Timestamp};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, NameConstraints,
};
use rustls::pki_types::{CertificateDer, pem::PemObject};
use std::{
    fmt, io,
    path::{Path, PathBuf},
};

const COMMON_NAME: &str = "Meridian deployment authority";
const AUTHORITY_DAYS: u64 = 3650;
const LEAF_DAYS: u64 = 825;
/// Certificates are valid from a day before they are issued, for clocks that are behind.
const BACKDATE_MS: u64 = 86_400_000;

/// Why a certificate could not be made, written or read.
#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    /// The certificate could not be made, or a key does not parse.
    #[error("certificate or key is not usable: {0}")]
    Certificate(#[from] rcgen::Error),
    /// A file could not be read or written.
    #[error("`{path}`: {source}")]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The certificate to renew is nobody's.
    #[error("the file contains no node or operator certificate")]
    Nobody,
    /// A certificate and the key beside it are not a pair.
    #[error("`{}` does not match the certificate in the same directory", .0.display())]
    KeyMismatch(PathBuf),
    /// The directory has no key of an API authority.
    #[error(
        "`{}` has no api-ca.key. Create an authority with `meridian cert api-authority`, and then \
         a certificate with `meridian cert api`",
        .0.display()
    )]
    NoApiAuthority(PathBuf),
    /// The certificate to renew comes from another authority.
    #[error(
        "it is not a certificate of a node, an operator or this API authority. Renew it with its \
         own issuer, or replace it using `meridian cert api`"
    )]
    OtherIssuer,
    /// Clients would reject the new certificate.
    #[error(
        "the API authority cannot certify these names ({0}). Create one that can with `meridian \
         cert api-authority`"
    )]
    NotPermitted(webpki::Error),
    /// A node's renewal would move it to an authority that its peers may refuse.
    #[error("`{}` is not from the current authority: replace it using `meridian cert issuer`", .0.display())]
    OutdatedIssuer(PathBuf),
    /// The time is outside what a certificate can say.
    #[error("`{0}` is not a valid date for a certificate")]
    Date(String),
}

/// A certificate and its private key, both PEM.
pub struct Issued {
    /// The certificate.
    pub certificate_pem: String,
    /// The private key, PKCS#8.
    pub key_pem: String,
}

impl fmt::Debug for Issued {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Issued(..)")
    }
}

impl Issued {
    /// Reads the files of [`Issued::write`], and checks that they belong together.
    pub fn load(dir: &Path, name: &str) -> Result<Self, PkiError> {
        let key = dir.join(format!("{name}.key"));
        let files = Self {
            certificate_pem: read(&dir.join(format!("{name}.pem")))?,
            key_pem: read(&key)?,
        };
        match certifies(&files.certificate_pem, &KeyPair::from_pem(&files.key_pem)?) {
            true => Ok(files),
            false => Err(PkiError::KeyMismatch(key)),
        }
    }

    /// Writes `<name>.pem` and `<name>.key` into `dir`; never over an existing file, readable by
    /// the owner only. Can be repeated after an interruption.
    pub fn write(&self, dir: &Path, name: &str) -> Result<(), PkiError> {
        let certificate = dir.join(format!("{name}.pem"));
        let key = dir.join(format!("{name}.key"));
        // The key gets its name last. Until then it proves that the certificate was never in use.
        let pending_key = dir.join(format!(".{name}.key.pending"));
        if key.try_exists().map_err(file_error(&key))? {
            return Err(file_error(&key)(io::ErrorKind::AlreadyExists.into()));
        }
        if pending_key.exists() && certificate.exists() {
            let unused = KeyPair::from_pem(&read(&pending_key)?)?;
            if certifies(&read(&certificate)?, &unused) {
                kms_os::file::remove(&certificate).map_err(file_error(&certificate))?;
            }
        }
        if certificate.exists() {
            let exists = io::ErrorKind::AlreadyExists;
            return Err(file_error(&certificate)(exists.into()));
        }
        kms_os::file::ignore_file_in_git(&key).map_err(file_error(&key))?;
        kms_os::file::replace(&pending_key, self.key_pem.as_bytes()).map_err(file_error(&key))?;
        kms_os::file::create(&certificate, self.certificate_pem.as_bytes())
            .map_err(file_error(&certificate))?;
        kms_os::file::rename(&pending_key, &key).map_err(file_error(&key))
    }
}

/// The authority that every node and operator of one deployment trusts, and nobody else.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    certificate_pem: String,
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Authority(..)")
    }
}

impl Authority {
    /// A new authority with a fresh ECDSA P-256 key.
    pub fn generate(now: Timestamp) -> Result<Self, PkiError> {
        let key = new_key()?;
        let mut params = authority_params();
        set_validity(&mut params, now, AUTHORITY_DAYS)?;
        // The time of day tells which of two authorities of one day is the successor.
        params.not_before += std::time::Duration::from_secs(now.as_secs() % 86_400);
        let certificate_pem = params.self_signed(&key)?.pem();
        Ok(Self {
            issuer: Issuer::new(params, key),
            certificate_pem,
        })
    }

    /// An authority from the files that [`Authority::write`] made.
    pub fn load(dir: &Path) -> Result<Self, PkiError> {
        Self::from_pem(&Issued::load(dir, "ca")?)
    }

    /// An authority from the result of [`Authority::to_pem`].
    pub fn from_pem(files: &Issued) -> Result<Self, PkiError> {
        // Signing needs the authority's name, key and key identifier, which are fixed by
        // `authority_params` and the key, so the stored certificate does not have to be parsed.
        Ok(Self {
            issuer: Issuer::new(authority_params(), KeyPair::from_pem(&files.key_pem)?),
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

    /// Writes `ca.pem` and `ca.key`. The key belongs on the operator's machine, never on a node.
    pub fn write(&self, dir: &Path) -> Result<(), PkiError> {
        self.to_pem().write(dir, "ca")
    }

    /// Certifies the P-256 key in another authority's certificate as `peer`, and returns the PEM.
    pub fn recertify(&self, peer: &TlsPeer, pem: &str, now: Timestamp) -> Result<String, PkiError> {
        let key = P256Point::of(pem)?;
        let mut params = leaf_params(peer)?;
        set_validity(&mut params, now, LEAF_DAYS)?;
        Ok(params.signed_by(&key, &self.issuer)?.pem())
    }

    /// The certificate that every party trusts.
    pub fn certificate_pem(&self) -> &str {
        &self.certificate_pem
    }

    /// A certificate for one node.
    pub fn issue_node(
        &self,
        region: &Region,
        node: NodeId,
        now: Timestamp,
    ) -> Result<Issued, PkiError> {
        self.issue(
            &TlsPeer::Node {
                region: region.clone(),
                node,
            },
            now,
        )
    }

    /// A certificate for an operator.
    pub fn issue_operator(&self, now: Timestamp) -> Result<Issued, PkiError> {
        self.issue(&TlsPeer::Operator, now)
    }

    /// Another certificate for whoever has this one, and for the same key: a Region knows its nodes
    /// by their keys.
    pub fn renew(&self, earlier: &Issued, now: Timestamp) -> Result<Issued, PkiError> {
        let certificate = CertificateDer::from_pem_slice(earlier.certificate_pem.as_bytes());
        let certificate = certificate.map_err(|_| PkiError::Nobody)?;
        let peer = TlsPeer::from_certificate(&certificate).map_err(|_| PkiError::Nobody)?;
        self.certify(&peer, KeyPair::from_pem(&earlier.key_pem)?, now)
    }

    fn issue(&self, peer: &TlsPeer, now: Timestamp) -> Result<Issued, PkiError> {
        self.certify(peer, new_key()?, now)
    }

    fn certify(&self, peer: &TlsPeer, key: KeyPair, now: Timestamp) -> Result<Issued, PkiError> {
        let mut params = leaf_params(peer)?;
        set_validity(&mut params, now, LEAF_DAYS)?;
        let certificate_pem = params.signed_by(&key, &self.issuer)?.pem();
        Ok(Issued {
            certificate_pem,
            key_pem: key.serialize_pem(),
        })
    }
}

/// An uncompressed public key, whose private half is on a node.
struct P256Point(Vec<u8>);

impl P256Point {
    fn of(certificate_pem: &str) -> Result<Self, rcgen::Error> {
        let key = crate::validity::public_key_of(certificate_pem).filter(|it| it.len() == 65);
        key.map(Self)
            .ok_or(rcgen::Error::UnsupportedSignatureAlgorithm)
    }
}

impl rcgen::PublicKeyData for P256Point {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static rcgen::SignatureAlgorithm {
        &rcgen::PKCS_ECDSA_P256_SHA256
    }
}

/// Names the curve, because rcgen's default varies, and [`Authority::recertify`] knows no other.
fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

fn leaf_params(peer: &TlsPeer) -> Result<CertificateParams, PkiError> {
    let mut params = CertificateParams::new(peer.names())?;
    params
        .distinguished_name
        .push(DnType::CommonName, peer.to_string());
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = usages(peer);
    Ok(params)
}

/// Operators never serve, so their certificates cannot be used to pose as a node.
fn usages(peer: &TlsPeer) -> Vec<ExtendedKeyUsagePurpose> {
    match peer {
        TlsPeer::Node { .. } => {
            vec![
                ExtendedKeyUsagePurpose::ServerAuth,
                ExtendedKeyUsagePurpose::ClientAuth,
            ]
        }
        TlsPeer::Operator => vec![ExtendedKeyUsagePurpose::ClientAuth],
    }
}

fn authority_params() -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::CommonName, COMMON_NAME);
    // It signs nodes, operators, and issuers of Regions, which sign no other authorities.
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    // A stolen authority key still vouches for no name outside the zone.
    params.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![GeneralSubtree::DnsName(zone().to_owned())],
        excluded_subtrees: Vec::new(),
    });
    params
}

/// Sets the validity, in whole days; rcgen's date constructor is the only way into its time type
/// without a clock.
fn set_validity(params: &mut CertificateParams, now: Timestamp, days: u64) -> Result<(), PkiError> {
    let from = Timestamp::from_millis(now.as_millis().saturating_sub(BACKDATE_MS));
    set_dates(params, from, now.plus_days(days))
}

fn set_dates(
    params: &mut CertificateParams,
    from: Timestamp,
    to: Timestamp,
) -> Result<(), PkiError> {
    let (year, month, day) = calendar(from)?;
    params.not_before = rcgen::date_time_ymd(year, month, day);
    let (year, month, day) = calendar(to)?;
    params.not_after = rcgen::date_time_ymd(year, month, day);
    Ok(())
}

fn calendar(time: Timestamp) -> Result<(i32, u8, u8), PkiError> {
    let text = time.format("%Y-%m-%d");
    let mut parts = text.split('-');
    let date = (|| {
        Some((
            parts.next()?.parse().ok()?,
            parts.next()?.parse().ok()?,
            parts.next()?.parse().ok()?,
        ))
    })();
    date.ok_or_else(|| PkiError::Date(text.clone()))
}

/// Returns `true` if the first certificate in `pem` contains the public half of `key`.
fn certifies(pem: &str, key: &KeyPair) -> bool {
    let public = key.public_key_raw();
    let certificate = CertificateDer::from_pem_slice(pem.as_bytes());
    certificate.is_ok_and(|der| der.windows(public.len()).any(|bytes| bytes == public))
}

fn read(path: &Path) -> Result<String, PkiError> {
    kms_os::file::read_to_string(path).map_err(file_error(path))
}

fn file_error(path: &Path) -> impl Fn(io::Error) -> PkiError + '_ {
    |source| PkiError::File {
        path: path.to_owned(),
        source,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    const NOW: Timestamp = Timestamp::from_millis(1_770_000_000_000);

    fn identity(issued: &Issued) -> TlsPeer {
        let der = CertificateDer::from_pem_slice(issued.certificate_pem.as_bytes()).unwrap();
        TlsPeer::from_certificate(&der).unwrap()
    }

    #[test]
    fn a_new_authority_certifies_the_key_that_a_node_has() {
        let [old, new] = [(); 2].map(|()| Authority::generate(NOW).unwrap());
        let issued = old.issue_node(&"us-east-1".parse().unwrap(), 1, NOW);
        let issued = issued.unwrap();
        let pem = new.recertify(&identity(&issued), &issued.certificate_pem, NOW);
        let keys = [pem.unwrap(), issued.certificate_pem];
        let [after, before] = keys.map(|it| crate::validity::public_key_of(&it).unwrap());
        assert_eq!(after, before);
    }

    #[test]
    fn certificates_carry_the_identity_they_were_issued_for() {
        let authority = Authority::generate(NOW).unwrap();
        let region: Region = "us-east-1".parse().unwrap();
        let node = authority.issue_node(&region, 7, NOW).unwrap();
        assert_eq!(identity(&node), TlsPeer::Node { region, node: 7 });
        assert_eq!(
            identity(&authority.issue_operator(NOW).unwrap()),
            TlsPeer::Operator
        );
    }

    #[test]
    fn files_are_private_and_never_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::generate(NOW).unwrap();
        authority.write(dir.path()).unwrap();
        let mode = fs::metadata(dir.path().join("ca.key"))
            .unwrap()
            .permissions()
            .mode();
        assert_eq!(mode & 0o777, 0o600);
        assert!(matches!(
            authority.write(dir.path()),
            Err(PkiError::File { .. })
        ));
    }

    #[test]
    fn a_certificate_verifies_under_the_authority_that_was_loaded_again() {
        let dir = tempfile::tempdir().unwrap();
        Authority::generate(NOW).unwrap().write(dir.path()).unwrap();
        let authority = Authority::load(dir.path()).unwrap();
        let issued = authority
            .issue_node(&"us-east-1".parse().unwrap(), 1, NOW)
            .unwrap();
        assert!(verifies(&authority, &issued));
        assert!(!verifies(&Authority::generate(NOW).unwrap(), &issued));
    }

    fn verifies(authority: &Authority, issued: &Issued) -> bool {
        let root = CertificateDer::from_pem_slice(authority.certificate_pem().as_bytes()).unwrap();
        let leaf = CertificateDer::from_pem_slice(issued.certificate_pem.as_bytes()).unwrap();
        let anchors = [webpki::anchor_from_trusted_cert(&root).unwrap()];
        let parsed = webpki::EndEntityCert::try_from(&leaf).unwrap();
        let algorithms = rustls::crypto::aws_lc_rs::default_provider()
            .signature_verification_algorithms
            .all;
        let time = rustls::pki_types::UnixTime::since_unix_epoch(std::time::Duration::from_secs(
            NOW.as_secs(),
        ));
        let usage = webpki::KeyUsage::client_auth();
        parsed
            .verify_for_usage(algorithms, &anchors, &[], time, usage, None, None)
            .is_ok()
    }
}
