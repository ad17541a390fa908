//! Why a place for backups does not do what it is asked for.

use kms_client::ClientError;
use std::{io, path::PathBuf};

/// What a backup itself is refused for; this crate does not know its errors.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// A place that cannot be written to or read.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The operating system refused.
    #[error("cannot use `{}`", path.display())]
    File {
        /// The file or folder.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// What is left on the disk belongs to others, the node's log among them.
    #[error(
        "the disk of `{}` is nearly full: backups must leave {} MiB free",
        path.display(),
        reserve_bytes >> 20
    )]
    NoRoom {
        /// The folder.
        path: PathBuf,
        /// What has to stay free.
        reserve_bytes: u64,
    },
    /// S3 was not reached, or broke off.
    #[error("cannot reach `{endpoint}`")]
    Unreachable {
        /// The endpoint.
        endpoint: String,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// S3 answered something else than was asked for.
    #[error("`{endpoint}` rejected {what}: {code} ({status}) {message}")]
    Refused {
        /// The endpoint.
        endpoint: String,
        /// Method and object.
        what: String,
        /// The status.
        status: u16,
        /// The code of S3's error, for example `NoSuchBucket`.
        code: String,
        /// Its words.
        message: String,
    },
    /// The endpoint, or the authorities that it is checked by, cannot be used.
    #[error("{0}")]
    Settings(String),
    /// Nobody said with which access key to sign.
    #[error("no credentials for S3: {0}")]
    Credentials(String),
    /// A file of this name exists, and is not replaced.
    #[error("`{0}` already exists and was not overwritten; try again")]
    AlreadyExists(String),
    /// The backup could not be made, or is not what was written.
    #[error("cannot create or verify the backup")]
    Content(#[source] BoxError),
}

impl ArchiveError {
    /// Returns `true` if the location has reported that the requested file does not exist.
    pub fn is_not_found(&self) -> bool {
        match self {
            Self::File { source, .. } => source.kind() == io::ErrorKind::NotFound,
            // A missing bucket, or a proxy in between, also responds with 404.
            Self::Refused { code, .. } => code == "NoSuchKey",
            _ => false,
        }
    }

    /// Returns the error code of S3's response.
    pub(crate) fn code(&self) -> Option<&str> {
        match self {
            Self::Refused { code, .. } => Some(code),
            _ => None,
        }
    }

    pub(crate) fn is_retryable(&self) -> bool {
        match self {
            Self::Unreachable { .. } => true,
            Self::Refused { status, code, .. } => kms_client::retry::is_retryable(*status, code),
            _ => false,
        }
    }

    pub(crate) fn file(path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::File { path, source }
    }
}

impl From<ClientError> for ArchiveError {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::File { path, source } => Self::File { path, source },
            ClientError::Settings(what) => Self::Settings(what),
            ClientError::Credentials(what) => Self::Credentials(what),
        }
    }
}
