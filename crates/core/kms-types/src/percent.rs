//! Percent-encoding as AWS applies it: every byte except the unreserved characters [RFC3986 §2.3].

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode, percent_encode};

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');
const RESERVED_IN_PATH: &AsciiSet = &RESERVED.remove(b'/');

/// Encodes a query parameter or a document.
pub fn encode(text: impl AsRef<[u8]>) -> String {
    percent_encode(text.as_ref(), RESERVED).to_string()
}

/// Like [`encode`], but keeps slashes.
pub fn encode_path(path: &str) -> String {
    percent_encode(path.as_bytes(), RESERVED_IN_PATH).to_string()
}

/// Decodes each `%XX`. A `+`, and a `%` without two hex digits, stay as they are.
pub fn decode(text: impl AsRef<[u8]>) -> Vec<u8> {
    percent_decode(text.as_ref()).collect()
}

/// Like [`decode`], and replaces invalid UTF-8.
pub fn decode_lossy(text: &str) -> String {
    String::from_utf8_lossy(&decode(text)).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unreserved_characters_stay() {
        assert_eq!(encode("a/b+c=~-._ é"), "a%2Fb%2Bc%3D~-._%20%C3%A9");
        assert_eq!(encode_path("/a b/"), "/a%20b/");
    }

    #[test]
    fn a_plus_and_an_incomplete_escape_are_not_decoded() {
        assert_eq!(
            decode_lossy("%7B%22a%22%3A%20%22b+c%22%7D"),
            r#"{"a": "b+c"}"#
        );
        assert_eq!(decode("%7e%zz%4"), b"~%zz%4");
    }
}
