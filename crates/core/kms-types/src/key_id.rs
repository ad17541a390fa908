use serde::{Deserialize, Serialize};
use std::{fmt, ops::Range, str::FromStr};

use crate::{ParseError, as_text, text_identifier};

/// Whether a key may have siblings in other Regions; fixed at creation and visible in the id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum KeyIdKind {
    /// `8-4-4-4-12` lower-case hex, a UUID version 4.
    SingleRegion,
    /// `mrk-` and 32 hex digits, equal in all Regions.
    MultiRegion,
}

/// A key id: a UUID, or `mrk-` with 32 hex digits for a multi-Region key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(try_from = "String")]
pub struct KeyId {
    kind: KeyIdKind,
    bytes: [u8; 16],
}

text_identifier!(KeyId, |id| as_text(&id.ascii()));

/// The bytes of each group of a UUID, and where its digits stand [RFC9562 §4].
const UUID_GROUPS: [(Range<usize>, Range<usize>); 5] = [
    (0..4, 0..8),
    (4..6, 9..13),
    (6..8, 14..18),
    (8..10, 19..23),
    (10..16, 24..36),
];

impl KeyId {
    /// A fresh id from 16 random bytes. A single-Region id has the UUID version and variant bits
    /// set [RFC9562 §5.4].
    pub fn from_random(kind: KeyIdKind, mut bytes: [u8; 16]) -> Self {
        if kind == KeyIdKind::SingleRegion {
            set_uuid_v4_bits(&mut bytes);
        }
        Self { kind, bytes }
    }

    /// The id with exactly these bytes, as read from a ciphertext header.
    pub fn from_parts(kind: KeyIdKind, bytes: [u8; 16]) -> Self {
        Self { kind, bytes }
    }

    /// Single-Region or multi-Region.
    pub fn kind(&self) -> KeyIdKind {
        self.kind
    }

    /// True for `mrk-` ids.
    pub fn is_multi_region(&self) -> bool {
        self.kind == KeyIdKind::MultiRegion
    }

    /// The 16 bytes behind the text.
    pub fn bytes(&self) -> &[u8; 16] {
        &self.bytes
    }

    /// The text, which is as long for either kind.
    pub(crate) fn ascii(&self) -> [u8; 36] {
        if self.kind == KeyIdKind::SingleRegion {
            return uuid_ascii(&self.bytes);
        }
        let mut text = [0; 36];
        let (prefix, digits) = text.split_at_mut(4);
        prefix.copy_from_slice(b"mrk-");
        write_hex(&self.bytes, digits);
        text
    }
}

pub(crate) fn set_uuid_v4_bits(bytes: &mut [u8; 16]) {
    // Version 4 in byte 6, the variant in byte 8 [RFC9562 §5.4].
    bytes[6] = (bytes[6] & 0x0f) | 0x40;
    bytes[8] = (bytes[8] & 0x3f) | 0x80;
}

/// 16 bytes as `8-4-4-4-12` lower-case hex.
pub(crate) fn uuid_ascii(bytes: &[u8; 16]) -> [u8; 36] {
    let mut digits = [0; 32];
    write_hex(bytes, &mut digits);
    let mut text = [b'-'; 36];
    for (from, to) in UUID_GROUPS {
        let group = digits.get(2 * from.start..2 * from.end);
        if let Some((group, place)) = group.zip(text.get_mut(to)) {
            place.copy_from_slice(group);
        }
    }
    text
}

/// The digits of `bytes` in a buffer of twice their length. Every call writes a dozen ids, so that
/// none of them allocates.
pub(crate) fn hex_text<'a>(bytes: &[u8], digits: &'a mut [u8]) -> &'a str {
    write_hex(bytes, digits);
    as_text(digits)
}

/// Without a table, so that the compiler does sixteen bytes at a time.
fn write_hex(bytes: &[u8], digits: &mut [u8]) {
    let digit = |nibble: u8| nibble + if nibble < 10 { b'0' } else { b'a' - 10 };
    for (pair, byte) in digits.as_chunks_mut().0.iter_mut().zip(bytes) {
        *pair = [digit(byte >> 4), digit(byte & 15)];
    }
}

/// Parses `8-4-4-4-12` lower-case hex.
pub(crate) fn parse_uuid(text: &str) -> Option<[u8; 16]> {
    // AWS takes one spelling: no capitals, and every hyphen (section 1.7).
    let text: &[u8; 36] = text.as_bytes().try_into().ok()?;
    if [text[8], text[13], text[18], text[23]] != [b'-'; 4] {
        return None;
    }
    let mut bytes = [0; 16];
    for (part, digits) in UUID_GROUPS {
        read_hex(text.get(digits)?, bytes.get_mut(part)?)?;
    }
    Some(bytes)
}

/// The bytes of exactly twice as many digits. One spelling per id: no capitals.
pub(crate) fn parse_hex<const N: usize>(text: &str) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    read_hex(text.as_bytes(), &mut bytes).map(|()| bytes)
}

/// Without a branch on a digit: those of an id are random, and every other would be mispredicted.
fn read_hex(digits: &[u8], bytes: &mut [u8]) -> Option<()> {
    let is_digit = |digit: &u8| (digit.wrapping_sub(b'0') < 10) | (digit.wrapping_sub(b'a') < 6);
    let nibble = |digit: u8| (digit & 15) + 9 * (digit >> 6 & 1);
    for (byte, [high, low]) in bytes.iter_mut().zip(digits.as_chunks().0) {
        *byte = nibble(*high) << 4 | nibble(*low);
    }
    let all_digits = digits.iter().fold(true, |all, digit| all & is_digit(digit));
    (all_digits && digits.len() == 2 * bytes.len()).then_some(())
}

impl FromStr for KeyId {
    type Err = ParseError;
    fn from_str(text: &str) -> Result<Self, ParseError> {
        let error = || {
            ParseError::new(
                "key id",
                "a lower-case UUID, or `mrk-` and 32 hex digits",
                text,
            )
        };
        if let Some(hex_digits) = text.strip_prefix("mrk-") {
            let bytes = parse_hex(hex_digits).ok_or_else(error)?;
            return Ok(Self {
                kind: KeyIdKind::MultiRegion,
                bytes,
            });
        }
        let bytes = parse_uuid(text).ok_or_else(error)?;
        Ok(Self {
            kind: KeyIdKind::SingleRegion,
            bytes,
        })
    }
}

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(as_text(&self.ascii()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hex_is_lower_case_and_nothing_else() {
        for byte in 0..=u8::MAX {
            let text = format!("{byte:02x}");
            assert_eq!(hex_text(&[byte], &mut [0; 2]), text);
            assert_eq!(parse_hex(&text), Some([byte]));
            let is_digit = b"0123456789abcdef".contains(&byte);
            for digits in [[byte, b'0'], [b'0', byte]] {
                assert_eq!(read_hex(&digits, &mut [0]).is_some(), is_digit);
            }
        }
        for text in ["", "0", "000", "0000"] {
            assert_eq!(parse_hex::<1>(text), None);
        }
    }

    #[test]
    fn ids_round_trip_through_text() {
        for kind in [KeyIdKind::SingleRegion, KeyIdKind::MultiRegion] {
            let id = KeyId::from_random(kind, [0xa5; 16]);
            assert_eq!(id.to_string().parse::<KeyId>().unwrap(), id);
        }
    }

    #[test]
    fn malformed_ids_are_refused() {
        for text in [
            "",
            "mrk-",
            "mrk-zz",
            "A5A5A5A5-A5A5-4A5A-A5A5-A5A5A5A5A5A5",
            "a5a5a5a5a5a54a5aa5a5a5a5a5a5a5a5",
        ] {
            assert!(text.parse::<KeyId>().is_err(), "{text}");
        }
    }
}
