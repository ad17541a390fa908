//! Turns a file into a stream of UTF-8, whatever its name: removes gzip, UTF-16 and a byte order
//! mark.

use flate2::read::MultiGzDecoder;
use std::{
    collections::VecDeque,
    io::{self, BufRead, BufReader, Cursor, Read},
};

pub(crate) const BOM: &[u8] = "\u{feff}".as_bytes();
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
    stream = match stream.head() {
        [0xff, 0xfe, ..] | [1..=127, 0, ..] => Utf16Reader::decode(stream, u16::from_le_bytes)?,
        [0xfe, 0xff, ..] | [0, 1..=127, ..] => Utf16Reader::decode(stream, u16::from_be_bytes)?,
        _ => stream,
    };
    while stream.head().starts_with(BOM) {
        stream.head.get_mut().drain(..BOM.len());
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

/// Windows PowerShell's `>` writes UTF-16.
struct Utf16Reader<'a> {
    input: BufReader<PeekedStream<'a>>,
    to_unit: fn([u8; 2]) -> u16,
    decoded: VecDeque<u8>,
}

impl<'a> Utf16Reader<'a> {
    fn decode(
        input: PeekedStream<'a>,
        to_unit: fn([u8; 2]) -> u16,
    ) -> io::Result<PeekedStream<'a>> {
        PeekedStream::new(Self {
            input: BufReader::new(input),
            to_unit,
            decoded: VecDeque::new(),
        })
    }

    fn next_unit(&mut self) -> io::Result<u16> {
        let mut bytes = [0; 2];
        self.input.read_exact(&mut bytes)?;
        Ok((self.to_unit)(bytes))
    }
}

impl Read for Utf16Reader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.decoded.len() < buffer.len() && !self.input.fill_buf()?.is_empty() {
            let first = self.next_unit()?;
            let is_high_surrogate = matches!(first, 0xd800..=0xdbff);
            let second = is_high_surrogate.then(|| self.next_unit()).transpose()?;
            for character in char::decode_utf16(std::iter::once(first).chain(second)) {
                let character = character.map_err(io::Error::other)?;
                self.decoded
                    .extend(character.encode_utf8(&mut [0; 4]).bytes());
            }
        }
        self.decoded.read(buffer)
    }
}
