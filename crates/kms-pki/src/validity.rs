//! Whose certificates are, and when they end. Reads the dates [RFC5280 §4.1.2.5] and judges
//! nothing: what is wrong with a certificate TLS says.

use kms_types::Timestamp;
use rustls::pki_types::{CertificateDer, pem::PemObject};

use crate::TlsPeer;

/// DER's tags for what stands in front of the dates.
const SEQUENCE: u8 = 0x30;
const VERSION: u8 = 0xa0;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;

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

pub(crate) fn end_of(certificate: &[u8]) -> Option<Timestamp> {
    let (_, _, end) = element(validity(certificate)?)?;
    date(end)
}

pub(crate) fn begin_of(certificate: &[u8]) -> Option<Timestamp> {
    date(validity(certificate)?)
}

/// Begin and end, one after the other.
fn validity(certificate: &[u8]) -> Option<&[u8]> {
    let (_, certificate, _) = element(certificate)?;
    let (_, mut fields, _) = element(certificate)?;
    let (first, _, after_version) = element(fields)?;
    if first == VERSION {
        fields = after_version;
    }
    // The serial number, the algorithm and the issuer.
    for _ in 0..3 {
        fields = element(fields)?.2;
    }
    let (SEQUENCE, validity, _) = element(fields)? else {
        return None;
    };
    Some(validity)
}

fn date(element_of_date: &[u8]) -> Option<Timestamp> {
    let (tag, text, _) = element(element_of_date)?;
    time(tag, text)
}

/// The tag and the content of the first element, and what follows it.
fn element(der: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (tag, rest) = der.split_first()?;
    let (first, rest) = rest.split_first()?;
    let (length, rest) = match first {
        short @ 0..0x80 => (usize::from(*short), rest),
        long => {
            let (digits, rest) = rest.split_at_checked(usize::from(long & 0x7f))?;
            let add = |length: usize, digit: &u8| {
                length.checked_mul(256)?.checked_add(usize::from(*digit))
            };
            (digits.iter().try_fold(0, add)?, rest)
        }
    };
    let (content, rest) = rest.split_at_checked(length)?;
    Some((*tag, content, rest))
}

/// `YYMMDDhhmmssZ` until 2049, and `YYYYMMDDhhmmssZ` from then on.
fn time(tag: u8, text: &[u8]) -> Option<Timestamp> {
    let text = std::str::from_utf8(text).ok()?;
    let (century, text) = match tag {
        UTC_TIME if text.get(..2)? < "50" => ("20", text),
        UTC_TIME => ("19", text),
        GENERALIZED_TIME => text.split_at_checked(2)?,
        _ => return None,
    };
    let part = |from: usize| text.get(from..from + 2);
    Timestamp::parse_iso(&format!(
        "{century}{}-{}-{}T{}:{}:{}Z",
        part(0)?,
        part(2)?,
        part(4)?,
        part(6)?,
        part(8)?,
        part(10)?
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
