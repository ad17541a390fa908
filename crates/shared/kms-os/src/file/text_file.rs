//! Reads the text files that users name: configuration, seeds, drills, policies and profiles.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};
use zeroize::Zeroizing;

/// The size limit of a text file.
pub const MAX_TEXT_FILE_BYTES: u64 = 16 << 20;

/// Reads a file of at most [`MAX_TEXT_FILE_BYTES`] in UTF-8, or in UTF-16 with a byte order mark.
///
/// The result has no byte order mark, and its lines end in `\n`. It is wiped on drop, because
/// configuration may hold secrets.
pub fn read_text_file(path: impl AsRef<Path>) -> io::Result<Zeroizing<String>> {
    let mut bytes = Zeroizing::new(Vec::new());
    // Pipes and devices do not report a size, so the limit is applied while reading.
    let mut file = File::open(path)?.take(MAX_TEXT_FILE_BYTES + 1);
    if file.read_to_end(&mut bytes)? as u64 > MAX_TEXT_FILE_BYTES {
        let limit_mib = MAX_TEXT_FILE_BYTES >> 20;
        return Err(io::Error::new(
            io::ErrorKind::FileTooLarge,
            format!("the file is larger than the limit of {limit_mib} MiB"),
        ));
    }
    let text = decode(&bytes).map(Zeroizing::new).ok_or_else(|| {
        let message = "the file is not text in UTF-8 or UTF-16; save it as UTF-8";
        io::Error::new(io::ErrorKind::InvalidData, message)
    })?;
    Ok(Zeroizing::new(text.replace("\r\n", "\n")))
}

fn decode(bytes: &[u8]) -> Option<String> {
    match bytes {
        [0xff, 0xfe, rest @ ..] => decode_utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => decode_utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => str::from_utf8(rest).ok().map(str::to_owned),
    }
}

fn decode_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Option<String> {
    let (pairs, []) = bytes.as_chunks() else {
        return None;
    };
    let units = pairs.iter().copied().map(unit);
    char::decode_utf16(units).map(Result::ok).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> io::Result<String> {
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(&file, bytes)?;
        read_text_file(&file).map(|text| text.to_string())
    }

    #[test]
    fn a_byte_order_mark_and_crlf_change_nothing() {
        let windows = "\u{feff}a = \"ä\"\r\nb = 2\r\n";
        let utf16 = |bytes: fn(u16) -> [u8; 2]| windows.encode_utf16().flat_map(bytes).collect();
        let forms: [Vec<u8>; 3] = [
            windows.into(),
            utf16(u16::to_le_bytes),
            utf16(u16::to_be_bytes),
        ];
        for form in forms {
            assert_eq!(read(&form).unwrap(), "a = \"ä\"\nb = 2\n");
        }
    }

    #[test]
    fn an_endless_or_binary_file_is_refused() {
        let endless = read_text_file("/dev/zero").unwrap_err();
        assert!(endless.to_string().contains("limit of 16 MiB"), "{endless}");
        for binary in [&b"a = \"\xe4\""[..], b"\xff\xfea"] {
            assert_eq!(read(binary).unwrap_err().kind(), io::ErrorKind::InvalidData);
        }
    }
}
