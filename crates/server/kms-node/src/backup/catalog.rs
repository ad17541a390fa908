//! The backup files in a location, with their headers. Reading a header needs no key.

use futures::{StreamExt, stream};
use kms_archive::{Archive, ArchiveError, BackupName, Stored};
use kms_backup::{About, BackupError, BackupId, Base, SealedBackup};
use kms_os::error::explain;
use kms_raft::blocking;
use kms_types::Region;
use std::{
    collections::BTreeMap,
    error::Error,
    io::{self, Read},
};

use crate::backup::content;

/// Maximum number of headers that are read at the same time.
const CONCURRENT_READS: usize = 16;

/// One backup file in a location.
#[derive(Debug, Clone)]
pub struct BackupFile {
    archive: Archive,
    /// The file's name in its location.
    pub name: String,
    /// The file's size when the location was listed.
    pub bytes: u64,
    /// The header, or why it could not be read.
    pub header: Result<FileHeader, FileError>,
}

/// The public part of a header. It is not authenticated until the content has been decrypted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileHeader {
    /// The id by which later files refer to this one.
    pub id: BackupId,
    /// The file that this one continues; `None` for a whole backup.
    pub base: Option<Base>,
    /// The state that the file holds.
    pub about: About,
    /// The keys that decrypt it.
    pub recipients: Vec<kms_crypto::RecipientId>,
}

/// Why a backup file could not be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FileError {
    /// The file was removed after the location was listed.
    #[error("it was removed while it was being read")]
    Removed,
    /// The location did not deliver the file. The file itself may be intact.
    #[error("{0}")]
    Unavailable(String),
    /// The location delivered the file, but it is damaged or encrypted for another key.
    #[error("{0}")]
    Unusable(String),
}

/// The backup files of one location.
#[derive(Debug)]
pub struct Catalog {
    archive: Archive,
    files: BTreeMap<String, BackupFile>,
}

impl Catalog {
    /// Creates an empty catalog. [`Self::refresh`] fills it.
    pub fn new(archive: Archive) -> Self {
        Self {
            archive,
            files: BTreeMap::new(),
        }
    }

    /// Lists the location, and reads the headers of the selected files that are not known yet.
    pub async fn refresh(&mut self, select: impl Fn(&str) -> bool) -> Result<(), ArchiveError> {
        let mut listed = self.archive.list().await?;
        listed.retain(|stored| select(&stored.name));
        // Newest first: a running Region replaces its newest files within seconds.
        listed.sort_unstable_by(|a, b| b.name.cmp(&a.name));
        let mut known = std::mem::take(&mut self.files);
        let mut reads = Vec::new();
        for stored in listed {
            match known.remove(&stored.name) {
                Some(file) if file.bytes == stored.bytes && file.header.is_ok() => {
                    self.files.insert(stored.name, file);
                }
                _ => reads.push(BackupFile::read_header(self.archive.clone(), stored)),
            }
        }
        let read: Vec<_> = stream::iter(reads)
            .buffer_unordered(CONCURRENT_READS)
            .collect()
            .await;
        let read = read.into_iter().map(|file| (file.name.clone(), file));
        self.files.extend(read);
        Ok(())
    }

    /// Refreshes the catalog with every file that may be a backup of `region`.
    pub async fn refresh_region(&mut self, region: &Region) -> Result<(), ArchiveError> {
        self.refresh(|name| match name.parse::<BackupName>() {
            Ok(name) => name.region() == region,
            // The operator chose the name, so only the header tells the Region.
            Err(()) => name.ends_with(".backup"),
        })
        .await
    }

    /// Returns the location.
    pub fn archive(&self) -> &Archive {
        &self.archive
    }

    /// Returns all files, ordered by name.
    pub fn files(&self) -> impl Iterator<Item = &BackupFile> {
        self.files.values()
    }

    /// Returns the files of `region`, including those that may be and cannot be checked.
    pub fn files_of<'a>(&'a self, region: &'a Region) -> impl Iterator<Item = &'a BackupFile> {
        self.files().filter(move |file| match &file.header {
            _ if file
                .parsed_name()
                .is_some_and(|name| name.region() == region) =>
            {
                true
            }
            Ok(header) => header.about.region == *region,
            Err(FileError::Unusable(_)) => file.name.starts_with(region.as_str()),
            Err(FileError::Removed | FileError::Unavailable(_)) => true,
        })
    }
}

impl BackupFile {
    async fn read_header(archive: Archive, stored: Stored) -> Self {
        let header = read(&archive, &stored.name, stored.bytes, |input| {
            let sealed = SealedBackup::read(input)?;
            Ok::<_, BackupError>(FileHeader {
                id: sealed.id(),
                recipients: sealed.header().keys.iter().map(|it| it.recipient).collect(),
                base: sealed.base().copied(),
                about: sealed.header().about.clone(),
            })
        });
        Self {
            header: header.await,
            archive,
            name: stored.name,
            bytes: stored.bytes,
        }
    }

    /// Returns the parts of the name, if this program has chosen it.
    pub fn parsed_name(&self) -> Option<BackupName> {
        self.name.parse().ok()
    }

    /// Runs `decode` on the file's bytes, on a thread that may block.
    pub async fn read<T: Send + 'static, E: Error>(
        &self,
        decode: impl FnOnce(&mut dyn Read) -> Result<T, E> + Send + 'static,
    ) -> Result<T, FileError> {
        read(&self.archive, &self.name, self.bytes, decode).await
    }

    /// Returns the file's directory or S3 prefix.
    pub fn location(&self) -> String {
        self.archive.location().to_string()
    }

    /// Returns the file's path or S3 URL.
    pub fn path(&self) -> String {
        format!("{}/{}", self.location().trim_end_matches('/'), self.name)
    }
}

/// Reads a whole file, and returns its SHA-256.
pub(super) async fn digest(archive: &Archive, file: &Stored) -> Result<[u8; 32], FileError> {
    read(archive, &file.name, file.bytes, |input| {
        content::digest(input).map_err(BackupError::from)
    })
    .await
}

/// Runs `decode` on a file, and tells a failure of the location from a failure of the content.
async fn read<T: Send + 'static, E: Error>(
    archive: &Archive,
    name: &str,
    bytes: u64,
    decode: impl FnOnce(&mut dyn Read) -> Result<T, E> + Send + 'static,
) -> Result<T, FileError> {
    let input = archive.read(name).await;
    let input = input.map_err(|error| match error.is_not_found() {
        true => FileError::Removed,
        false => FileError::Unavailable(explain(&error)),
    })?;
    let decoded = blocking(move || {
        let mut input = MonitoredReader {
            input,
            remaining_bytes: bytes,
            failure: None,
        };
        decode(&mut input).map_err(|error| match input.failure {
            Some(why) => FileError::Unavailable(why),
            None => FileError::Unusable(explain(&error)),
        })
    });
    let decoded = decoded.await;
    decoded.map_err(|error| FileError::Unavailable(explain(&error)))?
}

/// Remembers whether the transfer failed. A decoder reports that like damaged content.
struct MonitoredReader {
    input: Box<dyn Read + Send>,
    remaining_bytes: u64,
    failure: Option<String>,
}

impl Read for MonitoredReader {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        let result = self.input.read(to);
        match &result {
            Ok(0) if !to.is_empty() && self.remaining_bytes > 0 => {
                let early = || format!("the transfer ended {} bytes early", self.remaining_bytes);
                self.failure.get_or_insert_with(early);
            }
            Ok(read) => self.remaining_bytes = self.remaining_bytes.saturating_sub(*read as u64),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => self.failure = Some(explain(error)),
        }
        result
    }
}
