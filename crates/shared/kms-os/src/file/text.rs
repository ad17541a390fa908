//! Removes what editors add to a text file without showing it.

use zeroize::Zeroizing;

const BOM: &[u8] = "\u{feff}".as_bytes();

/// The content of a file is not in a supported encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum EncodingError {
    /// What Windows PowerShell's `>` and Notepad's "Unicode" write.
    #[error("the text is encoded as UTF-16; save it as UTF-8")]
    Utf16,
    /// A legacy code page, or binary data.
    #[error("the text is not valid UTF-8; save it as UTF-8")]
    NotUtf8,
}

/// Returns `bytes` with every line ending (CRLF or CR) as LF, and without byte order marks.
///
/// A mark is removed at the start of every line, because PEM files are often concatenated. The
/// text need not be UTF-8: comments in a bundle of certificates may be in any encoding.
pub fn normalize(bytes: &[u8]) -> Result<Zeroizing<Vec<u8>>, EncodingError> {
    if is_utf16(bytes) {
        return Err(EncodingError::Utf16);
    }
    // Allocated once: a vector that grows leaves copies of the secret behind.
    let mut text = Zeroizing::new(Vec::with_capacity(bytes.len()));
    let mut rest = bytes;
    while let Some((&byte, after)) = rest.split_first() {
        let starts_line = matches!(text.last(), None | Some(b'\n'));
        rest = match rest.strip_prefix(BOM) {
            Some(after_mark) if starts_line => after_mark,
            _ if byte == b'\r' => {
                text.push(b'\n');
                after.strip_prefix(b"\n").unwrap_or(after)
            }
            _ => {
                text.push(byte);
                after
            }
        };
    }
    Ok(text)
}

/// Returns a passphrase or a PIN without a byte order mark and without line endings at its end.
/// Spaces are part of the secret.
pub fn normalize_line(text: &str) -> Result<Zeroizing<String>, EncodingError> {
    let text = normalize(text.as_bytes())?;
    Ok(to_str(&text)?.trim_end_matches('\n').to_owned().into())
}

pub(crate) fn to_str(bytes: &[u8]) -> Result<&str, EncodingError> {
    std::str::from_utf8(bytes).map_err(|_| match is_utf16(bytes) {
        true => EncodingError::Utf16,
        false => EncodingError::NotUtf8,
    })
}

/// Recognizes UTF-16 by its byte order mark, or by two leading ASCII characters.
fn is_utf16(bytes: &[u8]) -> bool {
    matches!(
        bytes,
        [0xff, 0xfe, ..]
            | [0xfe, 0xff, ..]
            | [1..=127, 0, 1..=127, 0, ..]
            | [0, 1..=127, 0, 1..=127, ..]
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_order_marks_and_line_endings_make_no_difference() {
        for text in ["a\nb\n", "a\r\nb\r\n", "a\rb\r", "\u{feff}a\r\n\u{feff}b\n"] {
            assert_eq!(*normalize(text.as_bytes()).unwrap(), b"a\nb\n", "{text:?}");
        }
    }

    #[test]
    fn a_line_keeps_its_spaces() {
        for text in [" a b ", " a b \n\n", "\u{feff} a b \r\n", " a b \r"] {
            assert_eq!(*normalize_line(text).unwrap(), " a b ", "{text:?}");
        }
    }

    #[test]
    fn utf_16_is_recognized_with_and_without_a_byte_order_mark() {
        for text in ["\u{feff}secret", "secret"] {
            for encode in [u16::to_le_bytes, u16::to_be_bytes] {
                let bytes: Vec<u8> = text.encode_utf16().flat_map(encode).collect();
                assert_eq!(normalize(&bytes).err(), Some(EncodingError::Utf16));
            }
        }
    }
}
