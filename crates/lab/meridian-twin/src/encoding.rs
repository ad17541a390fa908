//! Turns a file into a stream of UTF-8, whatever its name: removes gzip, UTF-16 and a byte order
//! mark.

use flate2::read::MultiGzDecoder;
use kms_os::file::{EncodingError, decode_stream};
use std::io::{self, Cursor, Read};

const GZIP: &[u8] = b"\x1f\x8b";
/// Firehose compresses again what CloudWatch Logs has compressed.
const MAX_GZIP_LAYERS: usize = 2;
const HEAD_BYTES: u64 = 8 << 10;
/// Containers that are not read: their names, and the offset and value of their magic numbers.
const CONTAINERS: [(&str, usize, &[u8]); 7] = [
    ("ZIP or Excel", 0, b"PK\x03\x04"),
    ("tar", 257, b"ustar\0"),
    ("tar", 257, b"ustar  \0"),
    ("Zstandard", 0, b"\x28\xb5\x2f\xfd"),
    ("bzip2", 0, b"BZh"),
    ("xz", 0, b"\xfd7zXZ"),
    ("Parquet", 0, b"PAR1"),
];

/// A stream whose first bytes can be inspected before it is read.
pub(crate) struct PeekedStream<'a> {
    head: Cursor<Vec<u8>>,
    rest: Box<dyn Read + 'a>,
}

pub(crate) fn decode<'a>(file: impl Read + 'a) -> io::Result<PeekedStream<'a>> {
    let mut stream = PeekedStream::new(file)?;
    for _ in 0..MAX_GZIP_LAYERS {
        if stream.head().starts_with(GZIP) {
            stream = PeekedStream::new(MultiGzDecoder::new(stream))?;
        }
    }
    for (name, offset, magic) in CONTAINERS {
        if stream.head().get(offset..offset + magic.len()) == Some(magic) {
            return Err(io::Error::other(format!(
                "it is a {name} file; unpack it, or export it as JSON"
            )));
        }
    }
    let stream = PeekedStream::new(decode_stream(stream))?;
    if stream.head().contains(&0) {
        return Err(EncodingError.into());
    }
    Ok(stream)
}

impl<'a> PeekedStream<'a> {
    fn new(mut stream: impl Read + 'a) -> io::Result<Self> {
        let mut head = Vec::new();
        stream.by_ref().take(HEAD_BYTES).read_to_end(&mut head)?;
        Ok(Self {
            head: Cursor::new(head),
            rest: Box::new(stream),
        })
    }

    pub(crate) fn head(&self) -> &[u8] {
        self.head.get_ref()
    }
}

impl Read for PeekedStream<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.head.read(buffer)? {
            0 => self.rest.read(buffer),
            length => Ok(length),
        }
    }
}
