//! Whose certificates are, and when they end. Reads the dates [RFC5280 §4.1.2.5] and judges
//! nothing: what is wrong with a certificate TLS says.

use kms_types::Timestamp;
use rustls::pki_types::{CertificateDer, pem::PemObject};
use x509_cert::{
    certificate::{CertificateInner, Raw},
    der::Decode,
    time::Time,
};

use crate::TlsPeer;

/// When the first certificate of a PEM text ends.
pub fn end_of_certificate(pem: &[u8]) -> Option<Timestamp> {
    let certificate = CertificateDer::from_pem_slice(pem).ok()?;
    end_of(&certificate)
}

/// Whom the first certificate of a PEM text names; none for an authority's, or a strange one.
pub fn certificate_owner(pem: &[u8]) -> Option<TlsPeer> {
    let certificate = CertificateDer::from_pem_slice(pem).ok()?;
    TlsPeer::from_certificate(&certificate).ok()
}

pub(crate) fn public_key_of(pem: &str) -> Option<Vec<u8>> {
    let der = CertificateDer::from_pem_slice(pem.as_bytes()).ok()?;
    let certificate = CertificateInner::<Raw>::from_der(&der).ok()?;
    let info = certificate.tbs_certificate().subject_public_key_info();
    info.subject_public_key.as_bytes().map(<[u8]>::to_vec)
}

pub(crate) fn end_of(certificate: &[u8]) -> Option<Timestamp> {
    validity(certificate).map(|(_, end)| end)
}

pub(crate) fn begin_of(certificate: &[u8]) -> Option<Timestamp> {
    validity(certificate).map(|(begin, _)| begin)
}

fn validity(certificate: &[u8]) -> Option<(Timestamp, Timestamp)> {
    // `Raw` accepts what TLS libraries accept, such as serial numbers of more than 20 bytes.
    let certificate = CertificateInner::<Raw>::from_der(certificate).ok()?;
    let validity = certificate.tbs_certificate().validity();
    let timestamp = |time: Time| Timestamp::from_millis(time.to_unix_duration().as_secs() * 1_000);
    Some((
        timestamp(validity.not_before),
        timestamp(validity.not_after),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::authority::Authority;

    const DAY_MS: u64 = 86_400_000;

    #[test]
    fn the_end_is_that_of_the_certificate() {
        // Before and after 2050, when the form of the date changes.
        for now in [1_770_000_000_000, 2_500_000_000_000] {
            let now = Timestamp::from_millis(now);
            let authority = Authority::generate(now).unwrap();
            let operator = authority.issue_operator(now).unwrap();
            let end = end_of_certificate(operator.certificate_pem.as_bytes()).unwrap();
            assert_eq!(end.as_millis() / DAY_MS, now.as_millis() / DAY_MS + 825);
        }
    }

    #[test]
    fn bytes_that_are_no_certificate_have_no_end() {
        let authority = Authority::generate(Timestamp::from_millis(1_770_000_000_000)).unwrap();
        let pem = authority.certificate_pem().as_bytes();
        let der = CertificateDer::from_pem_slice(pem).unwrap();
        assert!(end_of(&der).is_some());
        for cut in 0..100 {
            assert_eq!(end_of(&der[..cut]), None);
        }
        assert_eq!(end_of(&[0x30, 0xff, 0xff, 0xff]), None);
        assert_eq!(end_of_certificate(b"no certificate"), None);
    }
}
