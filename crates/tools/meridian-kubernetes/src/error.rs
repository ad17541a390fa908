use kms_client::ClientError;
use std::{io, path::PathBuf};

/// Why the plugin does not run.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The socket, or the file with what was said so far.
    #[error("cannot use `{}`", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// The directory of the socket or of the state file cannot be created.
    #[error(transparent)]
    Directory(#[from] kms_os::error::FileError),
    /// `--key` names an alias.
    #[error(
        "`{0}` is an alias, which could later point to another key. Pass the key's ARN, which `aws \
         kms describe-key --key-id {0}` shows"
    )]
    Alias(String),
    /// `--key` is neither a key ARN nor an alias.
    #[error("`{0}` is not a key ARN. Write arn:aws:kms:REGION:ACCOUNT:key/KEY_ID")]
    NotAKeyArn(String),
    /// Another one answers there.
    #[error("another plugin is listening on `{}`", .0.display())]
    InUse(PathBuf),
    /// Keys that cannot stand in for each other.
    #[error(
        "`{0}` is not the ARN of the same key in another Region. Pass the ARNs of one multi-Region \
         key, or a single ARN"
    )]
    Key(String),
    /// KMS cannot be asked.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// Serving ended.
    #[error("the plugin stopped serving")]
    Serving(#[source] tonic::transport::Error),
    /// A file of another program, or a damaged one.
    #[error("`{}` is damaged or was not written by this plugin", .0.display())]
    NotOurs(PathBuf),
}

impl Error {
    pub(crate) fn file(path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::File { path, source }
    }
}
