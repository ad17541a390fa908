//! The two kinds of places behind one set of calls.

use kms_os::system::Clock;
use std::io::{self, Read, Write};
use tokio::task::spawn_blocking;

use crate::{
    ArchiveError, BackupName, BoxError, Location,
    bucket::{Bucket, BucketOptions},
    folder::Folder,
};

/// What is to be kept. Both calls run where they may wait.
pub trait Content: Send + 'static {
    /// Writes it.
    fn write(&mut self, out: &mut dyn Write) -> Result<(), BoxError>;

    /// Reads it back from where it is kept, and refuses what is not what was written.
    fn check(&mut self, input: &mut dyn Read) -> Result<(), BoxError>;
}

/// What has its name by now.
#[derive(Debug)]
pub struct Kept<C> {
    /// The content, with what it has noted.
    pub content: C,
    /// How long it is.
    pub bytes: u64,
}

/// Something that has a name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    /// The name.
    pub name: String,
    /// How long it is.
    pub bytes: u64,
}

/// What happens when the name of a new file is taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IfExists {
    Replace,
    Fail,
}

/// A place for backups. Every call may take long, and ends.
#[derive(Debug, Clone)]
pub struct Archive {
    place: Place,
    location: Location,
}

#[derive(Debug, Clone)]
enum Place {
    Folder(std::sync::Arc<Folder>),
    Bucket(std::sync::Arc<Bucket>),
}

impl Archive {
    /// The place at `location`. Reads the authorities that S3 is checked by, and reaches nobody.
    /// `writer` tells those apart that write to one folder.
    pub fn open(
        location: Location,
        writer: &str,
        options: &BucketOptions,
        clock: Clock,
    ) -> Result<Self, ArchiveError> {
        let place = match &location {
            Location::Folder(dir) => Place::Folder(Folder::new(dir, writer).into()),
            Location::Bucket { bucket, prefix } => {
                Place::Bucket(Bucket::open(bucket, prefix, options, clock)?.into())
            }
        };
        Ok(Self { place, location })
    }

    /// Marks a subdirectory of another location. It is created when it is needed, and leaves disk
    /// space for the files of that location.
    pub fn subordinate(mut self) -> Self {
        if let Place::Folder(folder) = &mut self.place {
            std::sync::Arc::make_mut(folder).is_subordinate = true;
        }
        self
    }

    /// Where it is.
    pub fn location(&self) -> &Location {
        &self.location
    }

    /// Everything that has a name there.
    pub async fn list(&self) -> Result<Vec<Stored>, ArchiveError> {
        self.list_prefix("").await
    }

    /// Lists the files whose names begin with `prefix`.
    pub async fn list_prefix(&self, prefix: &str) -> Result<Vec<Stored>, ArchiveError> {
        match &self.place {
            Place::Folder(folder) => {
                let folder = folder.clone();
                let prefix = prefix.to_owned();
                blocking(move || folder.list(&prefix)).await
            }
            Place::Bucket(bucket) => bucket.list(prefix).await,
        }
    }

    /// Keeps a whole backup under `name`, or under the first name with a later time that no file
    /// has. Two histories, or a manual and a scheduled backup, can reach the same log index in the
    /// same second.
    ///
    /// Returns `None` if another writer stored a backup under that name in the meantime. The
    /// content has been consumed by then, so the caller has to produce it again.
    pub async fn keep_whole<C: Content>(
        &self,
        mut name: BackupName,
        content: C,
    ) -> Result<Option<(BackupName, Kept<C>)>, ArchiveError> {
        while self.is_listed(&name).await {
            name = name.one_second_later();
        }
        match self.keep_new(&name.to_string(), content).await {
            // Unless the listing shows the file, the next attempt would choose this name again.
            Err(ArchiveError::AlreadyExists(_)) if self.is_listed(&name).await => Ok(None),
            kept => Ok(Some((name, kept?))),
        }
    }

    /// A location that cannot be listed prevents no backup: [`Self::keep_new`] still refuses a name
    /// that is taken.
    async fn is_listed(&self, name: &BackupName) -> bool {
        let listed = self.list_prefix(&name.chain_prefix()).await;
        listed.is_ok_and(|files| !files.is_empty())
    }

    /// Keeps the content under this name: all of it, or nothing.
    pub async fn keep<C: Content>(&self, name: &str, content: C) -> Result<Kept<C>, ArchiveError> {
        self.store(name, content, IfExists::Replace).await
    }

    /// Like [`Self::keep`], but fails with [`ArchiveError::AlreadyExists`] if the name is taken.
    pub async fn keep_new<C: Content>(
        &self,
        name: &str,
        content: C,
    ) -> Result<Kept<C>, ArchiveError> {
        self.store(name, content, IfExists::Fail).await
    }

    async fn store<C: Content>(
        &self,
        name: &str,
        mut content: C,
        if_exists: IfExists,
    ) -> Result<Kept<C>, ArchiveError> {
        match &self.place {
            Place::Folder(folder) => {
                let folder = folder.clone();
                let name = name.to_owned();
                blocking(move || {
                    let bytes = folder.keep(&name, &mut content, if_exists)?;
                    Ok(Kept { content, bytes })
                })
                .await
            }
            Place::Bucket(bucket) => bucket.keep(name, content, if_exists).await,
        }
    }

    /// The content of this name. To be read where it may wait.
    pub async fn read(&self, name: &str) -> Result<Box<dyn Read + Send>, ArchiveError> {
        match &self.place {
            Place::Folder(folder) => {
                let folder = folder.clone();
                let name = name.to_owned();
                let file = blocking(move || folder.read(&name)).await?;
                Ok(Box::new(io::BufReader::new(file)))
            }
            Place::Bucket(bucket) => Ok(Box::new(bucket.read(name).await?)),
        }
    }

    /// Takes the name away, if it is there.
    pub async fn remove(&self, name: &str) -> Result<(), ArchiveError> {
        match &self.place {
            Place::Folder(folder) => {
                let folder = folder.clone();
                let name = name.to_owned();
                blocking(move || folder.remove(&name)).await
            }
            Place::Bucket(bucket) => bucket.remove(name).await,
        }
    }
}

/// Runs what may wait for a disk.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ArchiveError> + Send + 'static,
) -> Result<T, ArchiveError> {
    let ended = spawn_blocking(work).await;
    // Only a panic, or the end of the process, leaves no result.
    ended.unwrap_or_else(|error| Err(ArchiveError::Content(error.into())))
}
