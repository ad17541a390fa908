//! Why a root key is not available. Never holds a byte of it.

use kms_os::file::EncodingError;
use std::{io, path::PathBuf};

/// A root key that a provider cannot yield or store.
#[derive(Debug, thiserror::Error)]
pub enum RootKeyError {
    /// The operating system refused.
    #[error("cannot {action} root key file `{}`", path.display())]
    Io {
        /// What was tried, for example `open`.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The operating system's answer.
        #[source]
        source: io::Error,
    },
    /// Others than the owner have permissions on the file.
    #[error(
        "root key file `{}` has mode {mode:04o}, so other users can access it; run `chmod 600 {}`",
        path.display(), path.display()
    )]
    OpenToOthers {
        /// The file.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
    },
    /// A symbolic link leads to a file of somebody else than the link's owner.
    #[error(
        "root key file `{}` is a symbolic link owned by user {link_owner}, but its target is owned \
         by user {file_owner}",
        path.display()
    )]
    ForeignLink {
        /// The link.
        path: PathBuf,
        /// The link's owner.
        link_owner: u32,
        /// The file's owner.
        file_owner: u32,
    },
    /// A directory, device, pipe or socket.
    #[error("root key file `{}` is not a regular file", path.display())]
    NotAFile {
        /// The path.
        path: PathBuf,
    },
    /// The file is sealed, and nobody has opened it.
    #[error(
        "root key file `{}` is sealed: unsealing it requires a passphrase, shares or a token",
        path.display()
    )]
    Sealed {
        /// The file.
        path: PathBuf,
    },
    /// What was tried does not open it.
    #[error("wrong passphrase or shares for root key file `{}`", path.display())]
    NotOpened {
        /// The file.
        path: PathBuf,
    },
    /// For nobody, or for a number of shares that makes no sense.
    #[error(
        "cannot seal root key file `{}` with these options: specify a passphrase, shares such as \
         3/5, or up to 16 tokens",
        path.display()
    )]
    NoRecipient {
        /// The file.
        path: PathBuf,
    },
    /// Its loss would be that of the Region.
    #[error("one token is not enough: add a second token, a passphrase or shares")]
    OneToken,
    /// The tokens of the configuration do not do what they are asked.
    #[error("{0}")]
    Tokens(String),
    /// The file has as many keys as it may.
    #[error(
        "root key file `{}` has several root keys: retire the earlier ones first",
        path.display()
    )]
    Full {
        /// The file.
        path: PathBuf,
    },
    /// The file is not in a supported encoding.
    #[error("root key file `{}`: {cause}", path.display())]
    Encoding {
        /// The file.
        path: PathBuf,
        /// What it is instead.
        cause: EncodingError,
    },
    /// The passphrase is not in a supported encoding.
    #[error("cannot read the passphrase: {0}")]
    PassphraseEncoding(EncodingError),
    /// Anybody could open the file.
    #[error("the new passphrase is empty: nothing was sealed")]
    EmptyPassphrase,
    /// The file does not have the keys that were just written to it, or would not have them.
    #[error(
        "root key file `{}` does not have the expected keys: is another command changing it?",
        path.display()
    )]
    Unverified {
        /// The file.
        path: PathBuf,
    },
    /// The content is not a root key.
    #[error(
        "root key file `{}` is malformed: expected the line `{header}`, then one line of 64 hex \
         digits for each key",
        path.display()
    )]
    Malformed {
        /// The file.
        path: PathBuf,
        /// The expected first line.
        header: &'static str,
    },
}
