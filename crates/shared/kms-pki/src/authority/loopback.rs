//! The authority for the API ports of a local cluster, which AWS clients are told to trust.
//!
//! It vouches for this machine's loopback names and addresses only, and for those that somebody has
//! named: whoever steals its key from a developer's machine can pose as no other host.

use kms_types::Timestamp;
use rcgen::{CertificateParams, CidrSubnet, GeneralSubtree, Issuer, KeyPair};
use std::{fs, path::Path};

use super::{AUTHORITY_DAYS, Issued, PkiError, hosts, new_key, read, set_validity};

/// What an API port of a local cluster can be called by. Some clients take no address, and some of
/// these no name without a dot.
const NAMES: [&str; 5] = [
    "localhost",
    "kms.localhost",
    "localhost.localdomain",
    "127.0.0.1",
    "::1",
];
/// The files of the authority in its directory: `api-ca.pem`, `api-ca.key`.
const AUTHORITY: &str = "api-ca";
/// The names that it may vouch for beside the usual ones, a line each.
const FOR_NAMES: &str = "api-ca.names";
/// Those of the certificate: `api.pem`, `api.key`.
const LEAF: &str = "api";

/// Writes a new certificate for the API ports into `dir`, for the usual names and these; before,
/// the authority that signs it, unless there is one that may. Clients trust the authority for as
/// long as the cluster exists and is called by the same names.
pub fn renew(dir: &Path, more: &[String], now: Timestamp) -> Result<(), PkiError> {
    let known = fs::read_to_string(dir.join(FOR_NAMES)).unwrap_or_default();
    let wanted = more.join("\n");
    if known != wanted || !dir.join(format!("{AUTHORITY}.key")).exists() {
        create_authority(dir, more, now)?;
        let path = dir.join(FOR_NAMES);
        kms_os::file::write_output(&path, wanted.as_bytes())
            .map_err(|source| PkiError::File { path, source })?;
    }
    let key = KeyPair::from_pem(&read(&dir.join(format!("{AUTHORITY}.key")))?)?;
    let authority = Issuer::new(authority_params(more), key);
    let names = NAMES.iter().map(|name| (*name).to_owned());
    let names = names.chain(more.iter().cloned()).collect();
    let issued = hosts::issue(&authority, "Meridian local API", names, now)?;
    for ending in ["pem", "key"] {
        // Absent at the first start.
        let _ = fs::remove_file(dir.join(format!("{LEAF}.{ending}")));
    }
    issued.write(dir, LEAF)
}

fn create_authority(dir: &Path, more: &[String], now: Timestamp) -> Result<(), PkiError> {
    let key = new_key()?;
    let mut params = authority_params(more);
    set_validity(&mut params, now, AUTHORITY_DAYS)?;
    // Of other names, or left by a start that was cut off between the two files.
    for ending in ["pem", "key"] {
        let _ = fs::remove_file(dir.join(format!("{AUTHORITY}.{ending}")));
    }
    let created = Issued {
        certificate_pem: params.self_signed(&key)?.pem(),
        key_pem: key.serialize_pem(),
    };
    created.write(dir, AUTHORITY)
}

fn authority_params(more: &[String]) -> CertificateParams {
    let mut permitted = vec![
        GeneralSubtree::DnsName("localhost".to_owned()),
        GeneralSubtree::DnsName("localhost.localdomain".to_owned()),
        GeneralSubtree::IpAddress(CidrSubnet::V4([127, 0, 0, 0], [255, 0, 0, 0])),
        GeneralSubtree::IpAddress(CidrSubnet::V6(
            std::net::Ipv6Addr::LOCALHOST.octets(),
            [255; 16],
        )),
    ];
    permitted.extend(more.iter().map(|host| hosts::subtree(host)));
    hosts::authority_params("Meridian local API authority", permitted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject};
    use std::time::Duration;

    const NOW: Timestamp = Timestamp::from_millis(1_770_000_000_000);

    fn verifies(dir: &Path, name: &str) -> bool {
        let der = |file| CertificateDer::from_pem_file(dir.join(file)).unwrap();
        let root = der("api-ca.pem");
        let leaf = der("api.pem");
        let anchors = [webpki::anchor_from_trusted_cert(&root).unwrap()];
        let parsed = webpki::EndEntityCert::try_from(&leaf).unwrap();
        let algorithms = rustls::crypto::aws_lc_rs::default_provider()
            .signature_verification_algorithms
            .all;
        let time = UnixTime::since_unix_epoch(Duration::from_secs(NOW.as_secs()));
        let usage = webpki::KeyUsage::server_auth();
        parsed
            .verify_for_usage(algorithms, &anchors, &[], time, usage, None, None)
            .unwrap();
        let name = ServerName::try_from(name).unwrap();
        parsed.verify_is_valid_for_subject_name(&name).is_ok()
    }

    #[test]
    fn the_certificate_is_renewed_under_the_authority_that_clients_trust() {
        let dir = tempfile::tempdir().unwrap();
        renew(dir.path(), &[], NOW).unwrap();
        let trusted = fs::read(dir.path().join("api-ca.pem")).unwrap();
        let first = fs::read(dir.path().join("api.pem")).unwrap();
        renew(dir.path(), &[], NOW).unwrap();
        assert_eq!(fs::read(dir.path().join("api-ca.pem")).unwrap(), trusted);
        assert_ne!(fs::read(dir.path().join("api.pem")).unwrap(), first);
        for name in NAMES {
            assert!(verifies(dir.path(), name), "{name}");
        }
        let aws = "kms.us-east-1.amazonaws.com";
        assert!(!verifies(dir.path(), aws));
        renew(dir.path(), &[aws.to_owned(), "172.17.0.1".into()], NOW).unwrap();
        assert!(verifies(dir.path(), aws) && verifies(dir.path(), "172.17.0.1"));
        assert!(!verifies(dir.path(), "kms.eu-west-1.amazonaws.com"));
    }
}
