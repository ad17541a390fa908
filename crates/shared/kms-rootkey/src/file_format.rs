//! The text of a root key file: a line that names the format, and a line of 64 hex digits for each
//! key, the newest first. No other form is read.

use kms_crypto::RootKey;
use zeroize::Zeroizing;

use crate::RootKeys;

pub(crate) const HEADER: &str = "meridian-root-key-v1";
/// Keys in one file. A Region is under one, or under two while it goes over to another.
pub(crate) const MOST_KEYS: usize = 4;
const LINE_BYTES: usize = 64 + 1;
const MOST_BYTES: usize = HEADER.len() + 1 + MOST_KEYS * LINE_BYTES;

/// The text of a file that holds `keys`.
pub(crate) fn encode(keys: &RootKeys) -> Zeroizing<Vec<u8>> {
    // Room for all of it from the start: a text that grows leaves copies that nobody wipes.
    let mut text = Zeroizing::new(Vec::with_capacity(MOST_BYTES));
    text.extend_from_slice(HEADER.as_bytes());
    text.push(b'\n');
    for key in keys.iter().take(MOST_KEYS) {
        let digits = Zeroizing::new(hex::encode(key.expose_for_provider()));
        text.extend_from_slice(digits.as_bytes());
        text.push(b'\n');
    }
    text
}

/// Reads what [`encode`] wrote; `None` for anything else.
pub(crate) fn decode(text: &[u8]) -> Option<RootKeys> {
    let lines = text
        .strip_prefix(HEADER.as_bytes())?
        .strip_prefix(b"\n")?
        .strip_suffix(b"\n")?;
    let keys = lines.split(|byte| *byte == b'\n').map(|digits| {
        let mut bytes = Zeroizing::new([0; 32]);
        hex::decode_to_slice(digits, bytes.as_mut_slice()).ok()?;
        Some(RootKey::from_bytes(bytes))
    });
    let keys: Vec<RootKey> = keys.collect::<Option<_>>()?;
    RootKeys::from_newest_on(keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(byte: u8) -> RootKey {
        RootKey::from_bytes(Zeroizing::new([byte; 32]))
    }

    #[test]
    fn text_is_a_header_line_and_a_line_of_hex_for_each_key() {
        let one = RootKeys::one(key(0xab));
        let text = encode(&one);
        let expected = format!("meridian-root-key-v1\n{}\n", "ab".repeat(32));
        assert_eq!(text.as_slice(), expected.as_bytes());
        assert_eq!(decode(&text), Some(one.clone()));
        let two = one.followed_by(key(0xcd));
        let text = encode(&two);
        let expected = format!(
            "meridian-root-key-v1\n{}\n{}\n",
            "cd".repeat(32),
            "ab".repeat(32)
        );
        assert_eq!(text.as_slice(), expected.as_bytes());
        assert_eq!(decode(&text), Some(two));
    }

    #[test]
    fn every_other_text_is_refused() {
        let digits = "ab".repeat(32);
        for text in [
            String::new(),
            digits.clone(),
            format!("{digits}\n"),
            "meridian-root-key-v1\n".to_owned(),
            format!("meridian-root-key-v2\n{digits}\n"),
            format!("meridian-root-key-v1\n{digits}"),
            format!("meridian-root-key-v1\r\n{digits}\r\n"),
            format!("meridian-root-key-v1\n{digits}\n\n"),
            format!("meridian-root-key-v1\n\n{digits}\n"),
            format!("meridian-root-key-v1\n{digits}00\n"),
            format!("meridian-root-key-v1\n{}\n", "ag".repeat(32)),
            format!("meridian-root-key-v1\n{}\n", "ab".repeat(31)),
        ] {
            assert!(decode(text.as_bytes()).is_none(), "{text:?}");
        }
    }
}
