//! Why a backup cannot be written or read.

use kms_crypto::{CryptoError, RecipientId};
use kms_state::DecodeError;
use std::io;

/// A backup that cannot be written or read.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The operating system refused.
    #[error("cannot read or write the backup")]
    Io(#[from] io::Error),
    /// The file begins with something else.
    #[error("this is not a Meridian backup")]
    NotABackup,
    /// What the backup says of itself does not decode.
    #[error("the header of the backup is damaged")]
    Header(#[from] DecodeError),
    /// The header names a signer whose signature is missing or wrong.
    #[error("the signature of the backup is not valid")]
    BadSignature,
    /// The node's key supports no signature scheme of ours.
    #[error("the key of this node's certificate cannot sign a backup")]
    CannotSign,
    /// Nobody could open it.
    #[error("a backup needs a recipient")]
    NoRecipient,
    /// The key is that of nobody it was sealed for.
    #[error(
        "the backup is encrypted for {}, but this key is {held}",
        names(recipients)
    )]
    OtherRecipients {
        /// Whom it was sealed for.
        recipients: Vec<RecipientId>,
        /// Whose the key is.
        held: RecipientId,
    },
    /// A key does not open, or does not seal.
    #[error("the keys of the backup cannot be used")]
    Keys(#[from] CryptoError),
}

/// A chunk that does not open. Travels as the cause of an [`io::Error`], because whoever reads the
/// content reads bytes.
#[derive(Debug, thiserror::Error)]
#[error("the backup or its header was modified or truncated: cannot decrypt chunk {number}")]
pub(crate) struct ChunkRefused {
    pub(crate) number: u64,
}

fn names(recipients: &[RecipientId]) -> String {
    let names: Vec<String> = recipients.iter().map(RecipientId::to_string).collect();
    names.join(" and ")
}
