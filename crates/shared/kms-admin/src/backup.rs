//! A backup on its way from a node to a file. What is in it is kms-node's matter.

use futures::StreamExt;
use kms_os::{error::io_error, file::AtomicFile};
use std::{io::Write, path::Path};

use crate::{BackupParts, OperatorError};

/// Writes a backup to a temporary file, and returns it with its size. The caller publishes it at
/// `path`. `progress` is told how many bytes there are so far.
pub async fn receive(
    mut parts: BackupParts,
    path: &Path,
    mut progress: impl FnMut(u64),
) -> Result<(AtomicFile, u64), OperatorError> {
    let file = AtomicFile::new(path).map_err(io_error("create", path))?;
    let mut bytes = 0;
    let mut has_ended = false;
    while let Some(part) = parts.next().await {
        let part = part.map_err(OperatorError::Refused)?;
        let written = file.file().write_all(&part.content);
        written.map_err(io_error("write", path))?;
        bytes += u64::try_from(part.content.len()).unwrap_or(u64::MAX);
        has_ended = part.is_last;
        progress(bytes);
    }
    if !has_ended {
        return Err(OperatorError::BackupBrokenOff);
    }
    file.file().sync_all().map_err(io_error("write", path))?;
    Ok((file, bytes))
}

impl crate::admin_messages::ImportedAudit {
    /// Returns the digest that the order for this piece names.
    pub fn digest(&self) -> [u8; 32] {
        kms_crypto::sha256(&[&prost::Message::encode_to_vec(self)])
    }
}
