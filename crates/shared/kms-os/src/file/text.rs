//! Turns bytes into text: UTF-8, or UTF-16 with a byte order mark.
//!
//! Buffers are allocated once, because a vector that grows leaves copies of a secret behind.

use encoding_rs::{DecoderResult, Encoding, UTF_8};
use encoding_rs_io::DecodeReaderBytesBuilder;
use std::io::{self, Read};
use zeroize::Zeroizing;

/// The byte order mark in UTF-8.
pub const BOM: &[u8] = "\u{feff}".as_bytes();

/// The content is in a legacy code page, in UTF-16 without a byte order mark, or binary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("it is not Unicode text (UTF-8, or UTF-16 with a byte order mark); save it as UTF-8")]
pub struct EncodingError;

impl From<EncodingError> for io::Error {
    fn from(error: EncodingError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// Decodes UTF-16, turns every line ending (CRLF or CR) into LF, and removes byte order marks.
///
/// A mark is removed at the start of every line, because PEM files are often concatenated. Invalid
/// UTF-8 passes unchanged: comments in a bundle of certificates may be in any encoding.
pub fn normalize(bytes: &[u8]) -> Result<Zeroizing<Vec<u8>>, EncodingError> {
    let decoded = decode(bytes)?;
    // UTF-16 without its mark would otherwise pass as UTF-8.
    if decoded.contains(&0) {
        return Err(EncodingError);
    }
    let mut text = Zeroizing::new(Vec::with_capacity(decoded.len()));
    let mut lines = decoded
        .split_inclusive(|byte| matches!(byte, b'\r' | b'\n'))
        .peekable();
    while let Some(mut line) = lines.next() {
        while let Some(rest) = line.strip_prefix(BOM) {
            line = rest;
        }
        text.extend_from_slice(line.strip_suffix(b"\r").unwrap_or(line));
        if line.ends_with(b"\r") && lines.peek().is_none_or(|next| *next != b"\n") {
            text.push(b'\n');
        }
    }
    Ok(text)
}

/// Returns a passphrase or a PIN without a byte order mark and without line endings at its end.
/// Spaces are part of the secret.
pub fn normalize_line(text: &str) -> Result<Zeroizing<String>, EncodingError> {
    let text = normalize(text.as_bytes())?;
    Ok(to_str(&text)?.trim_end_matches('\n').to_owned().into())
}

/// Decodes a stream that holds no secret, and removes its byte order mark.
pub fn decode_stream(stream: impl Read) -> impl Read {
    DecodeReaderBytesBuilder::new()
        .utf8_passthru(true)
        .strip_bom(true)
        .build(stream)
}

/// Converts UTF-16 to UTF-8, and copies anything else.
pub(super) fn decode(bytes: &[u8]) -> Result<Zeroizing<Vec<u8>>, EncodingError> {
    let mut decoder = match Encoding::for_bom(bytes) {
        Some((encoding, _)) if encoding != UTF_8 => encoding.new_decoder_with_bom_removal(),
        _ => return Ok(bytes.to_vec().into()),
    };
    let capacity = decoder.max_utf8_buffer_length_without_replacement(bytes.len());
    let mut text = Zeroizing::new(vec![0; capacity.ok_or(EncodingError)?]);
    let (result, _, length) = decoder.decode_to_utf8_without_replacement(bytes, &mut text, true);
    text.truncate(length);
    (result == DecoderResult::InputEmpty)
        .then_some(text)
        .ok_or(EncodingError)
}

pub(super) fn to_str(bytes: &[u8]) -> Result<&str, EncodingError> {
    str::from_utf8(bytes).or(Err(EncodingError))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encodings(text: &str) -> [Vec<u8>; 3] {
        let utf16 = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect();
        [
            text.into(),
            utf16(u16::to_le_bytes),
            utf16(u16::to_be_bytes),
        ]
    }

    #[test]
    fn encodings_marks_and_line_endings_make_no_difference() {
        for text in [
            "ä\n\n🔑\n",
            "ä\r\n\r\n🔑\r\n",
            "ä\r\r🔑\r",
            "\u{feff}ä\n\r\n\u{feff}🔑\n",
        ] {
            for bytes in encodings(&format!("\u{feff}{text}")) {
                assert_eq!(
                    to_str(&normalize(&bytes).unwrap()),
                    Ok("ä\n\n🔑\n"),
                    "{bytes:?}"
                );
            }
        }
    }

    #[test]
    fn a_stream_is_decoded_across_its_buffers() {
        let text = "a🔑".repeat(10_000);
        for bytes in encodings(&format!("\u{feff}{text}")) {
            assert_eq!(io::read_to_string(decode_stream(&*bytes)).unwrap(), text);
        }
    }

    #[test]
    fn other_encodings_are_refused_except_in_comments() {
        assert_eq!(
            *normalize(b"\xef\xbb\xbf# caf\xe9\r\n").unwrap(),
            b"# caf\xe9\n"
        );
        for bytes in [
            &b"caf\xe9"[..],
            b"a\0b\0",
            b"\xff\xfea",
            b"\xff\xfe\0\xd8a\0",
        ] {
            let text = normalize(bytes).and_then(|text| to_str(&text).map(str::to_owned));
            assert_eq!(text, Err(EncodingError), "{bytes:?}");
        }
    }

    #[test]
    fn a_line_keeps_its_spaces() {
        for text in [" a b ", " a b \n\n", "\u{feff} a b \r\n", " a b \r"] {
            assert_eq!(*normalize_line(text).unwrap(), " a b ", "{text:?}");
        }
    }
}
