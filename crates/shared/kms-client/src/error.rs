use std::{io, path::PathBuf};

/// Why nothing can be asked.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// A file that the environment names.
    #[error("cannot use `{}`", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// The endpoint, or the authorities that it is checked by, cannot be used.
    #[error("{0}")]
    Settings(String),
    /// Nobody said with which access key to sign.
    #[error("no credentials: {0}")]
    Credentials(String),
}

impl ClientError {
    pub(crate) fn file(path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::File { path, source }
    }
}
