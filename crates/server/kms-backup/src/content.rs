//! The content of a backup, sealed chunk by chunk as it is written, and proven chunk by chunk as it
//! is read.

use kms_crypto::{
    DomainKey, RecoveryKey,
    backup::{BackupKey, CHUNK_OVERHEAD_BYTES, ChunkPlace, ContentKey},
};
use std::{
    fmt,
    io::{self, Read, Write},
};

use crate::{BackupError, BackupId, Base, Header, error::ChunkRefused};

/// A whole state.
const WHOLE: &[u8; 8] = b"MERIDBAK";
/// What has changed since another backup.
const CHANGES: &[u8; 8] = b"MERIDINC";
/// Content of one chunk.
const CHUNK_BYTES: usize = 64 << 10;
const SEALED_CHUNK_BYTES: usize = CHUNK_BYTES + CHUNK_OVERHEAD_BYTES;
/// A header has a kilobyte for each recipient.
const MOST_HEADER_BYTES: u32 = 1 << 20;

/// Seals what is written to it. Without [`BackupWriter::finish`] the backup has no end, and does
/// not open.
pub struct BackupWriter<W> {
    id: BackupId,
    out: W,
    key: ContentKey,
    number: u64,
    /// What the next chunk has so far.
    chunk: Vec<u8>,
}

impl<W: Write> BackupWriter<W> {
    /// Writes the header. `key` is that of `header.keys`, and of no other backup.
    pub fn begin(out: W, key: &BackupKey, header: &Header) -> Result<Self, BackupError> {
        Self::begin_as(WHOLE, out, key, header, kms_state::encode(header))
    }

    /// The same for a backup of what has changed since another.
    pub fn begin_changes(
        out: W,
        key: &BackupKey,
        header: &Header,
        base: &Base,
    ) -> Result<Self, BackupError> {
        let text = kms_state::encode(&(header, base));
        Self::begin_as(CHANGES, out, key, header, text)
    }

    fn begin_as(
        magic: &[u8],
        mut out: W,
        key: &BackupKey,
        Header { keys, .. }: &Header,
        header: Vec<u8>,
    ) -> Result<Self, BackupError> {
        if keys.is_empty() {
            return Err(BackupError::NoRecipient);
        }
        let length = u32::try_from(header.len()).unwrap_or(u32::MAX);
        // What nobody could read must not be written.
        if length > MOST_HEADER_BYTES {
            return Err(io::Error::from(io::ErrorKind::FileTooLarge).into());
        }
        out.write_all(magic)?;
        out.write_all(&length.to_le_bytes())?;
        out.write_all(&header)?;
        Ok(Self {
            id: BackupId::of(&header),
            out,
            key: key.content_key(&header),
            number: 0,
            chunk: Vec::with_capacity(SEALED_CHUNK_BYTES),
        })
    }

    /// By what others can continue it.
    pub fn id(&self) -> BackupId {
        self.id
    }

    /// Seals the end, and gives back what was written to.
    pub fn finish(mut self) -> io::Result<W> {
        self.seal(ChunkPlace::Last)?;
        self.out.flush()?;
        Ok(self.out)
    }

    fn seal(&mut self, place: ChunkPlace) -> io::Result<()> {
        let sealed = self.key.seal(self.number, place, &mut self.chunk);
        sealed.map_err(io::Error::other)?;
        self.out.write_all(&self.chunk)?;
        self.chunk.clear();
        self.number += 1;
        Ok(())
    }
}

impl<W: Write> Write for BackupWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // A full chunk waits until there is more: it may be the last.
        if self.chunk.len() == CHUNK_BYTES && !bytes.is_empty() {
            self.seal(ChunkPlace::Inner)?;
        }
        let room = CHUNK_BYTES - self.chunk.len();
        let (taken, _) = bytes.split_at(room.min(bytes.len()));
        self.chunk.extend_from_slice(taken);
        Ok(taken.len())
    }

    /// A chunk that has begun stays: sealing it early would make more of them.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<W> fmt::Debug for BackupWriter<W> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BackupWriter(chunk {})", self.number)
    }
}

/// A backup of which only the header has been read.
pub struct SealedBackup<R> {
    input: R,
    header: Header,
    base: Option<Base>,
    header_bytes: Vec<u8>,
}

impl<R: Read> SealedBackup<R> {
    /// Reads the header.
    pub fn read(mut input: R) -> Result<Self, BackupError> {
        let mut magic = [0; WHOLE.len()];
        let mut length = [0; 4];
        let begins = input
            .read_exact(&mut magic)
            .and_then(|()| input.read_exact(&mut length));
        match begins {
            Ok(()) if [WHOLE, CHANGES].contains(&&magic) => {}
            Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => return Err(error.into()),
            _ => return Err(BackupError::NotABackup),
        }
        let length = u32::from_le_bytes(length);
        if length > MOST_HEADER_BYTES {
            return Err(BackupError::NotABackup);
        }
        let mut header_bytes = Vec::new();
        (&mut input)
            .take(u64::from(length))
            .read_to_end(&mut header_bytes)?;
        let (header, base) = match &magic == CHANGES {
            true => kms_state::decode(&header_bytes).map(|(header, base)| (header, Some(base)))?,
            false => (kms_state::decode(&header_bytes)?, None),
        };
        Ok(Self {
            input,
            header,
            base,
            header_bytes,
        })
    }

    /// What the backup says of itself. Nothing proves it before the content was read.
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// The backup that this one continues; none for a whole state.
    pub fn base(&self) -> Option<&Base> {
        self.base.as_ref()
    }

    /// By what others continue it.
    pub fn id(&self) -> BackupId {
        BackupId::of(&self.header_bytes)
    }

    /// Opens the backup as one of its recipients.
    pub fn open(self, with: &RecoveryKey) -> Result<BackupReader<R>, BackupError> {
        let held = with.public().id();
        let own = self.header.keys.iter().find(|key| key.recipient == held);
        let sealed = own.ok_or_else(|| BackupError::OtherRecipients {
            recipients: self.header.keys.iter().map(|key| key.recipient).collect(),
            held,
        })?;
        let key = BackupKey::open(with, &sealed.key)?;
        Ok(self.open_with(key)?)
    }

    /// Opens the backup with its own key, as who has just written it can.
    pub fn open_with(self, key: BackupKey) -> io::Result<BackupReader<R>> {
        let mut reader = BackupReader {
            content_key: key.content_key(&self.header_bytes),
            header: self.header,
            key,
            input: self.input,
            number: 0,
            chunk: Vec::new(),
            taken_bytes: 0,
            ahead: Vec::new(),
            has_ended: false,
        };
        reader.ahead = reader.read_sealed()?;
        Ok(reader)
    }
}

impl<R> fmt::Debug for SealedBackup<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SealedBackup({:?})", self.header.about)
    }
}

/// Reads the content of an open backup. Every byte that it gives out is proven; that none is
/// missing, its end proves.
pub struct BackupReader<R> {
    header: Header,
    key: BackupKey,
    content_key: ContentKey,
    input: R,
    /// Of the next chunk.
    number: u64,
    /// The open chunk, and how much of it was read.
    chunk: Vec<u8>,
    taken_bytes: usize,
    /// The next chunk as it lies in the file: when there is none, the one before was the last.
    ahead: Vec<u8>,
    has_ended: bool,
}

impl<R: Read> BackupReader<R> {
    /// What the backup says of itself.
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// The Region's domain keys.
    pub fn domain_keys(&self) -> Result<Vec<DomainKey>, BackupError> {
        let wrapped = self.header.domain_keys.iter();
        let opened = wrapped.map(|wrapped| self.key.unwrap_domain_key(wrapped));
        Ok(opened.collect::<Result<_, _>>()?)
    }

    fn read_sealed(&mut self) -> io::Result<Vec<u8>> {
        let mut sealed = Vec::with_capacity(SEALED_CHUNK_BYTES);
        (&mut self.input)
            .take(SEALED_CHUNK_BYTES as u64)
            .read_to_end(&mut sealed)?;
        Ok(sealed)
    }

    fn open_next(&mut self) -> io::Result<()> {
        let next = self.read_sealed()?;
        self.chunk = std::mem::replace(&mut self.ahead, next);
        self.taken_bytes = 0;
        self.has_ended = self.ahead.is_empty();
        let place = match self.has_ended {
            true => ChunkPlace::Last,
            false => ChunkPlace::Inner,
        };
        let number = self.number;
        self.number += 1;
        let opened = self.content_key.open(number, place, &mut self.chunk);
        opened.map_err(|_| {
            // Whoever reads on is refused again: what follows a gap is not given out.
            self.chunk.clear();
            self.ahead.clear();
            self.has_ended = false;
            io::Error::new(io::ErrorKind::InvalidData, ChunkRefused { number })
        })
    }
}

impl<R: Read> Read for BackupReader<R> {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        if self.taken_bytes == self.chunk.len() && !self.has_ended && !to.is_empty() {
            self.open_next()?;
        }
        let left = self.chunk.get(self.taken_bytes..).unwrap_or_default();
        let given = left.len().min(to.len());
        to.iter_mut().zip(left).for_each(|(to, from)| *to = *from);
        self.taken_bytes += given;
        Ok(given)
    }
}

impl<R> fmt::Debug for BackupReader<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BackupReader({:?})", self.header.about)
    }
}
