//! A backup on its way from a node to a file. What is in it is kms-node's matter.

use futures::StreamExt;
use kms_os::{error::io_error, file::write_private};
use std::{fs::File, io::Write, path::Path};

use crate::{BackupParts, OperatorError};

/// Writes a backup to a new file, durably; `progress` is told how many bytes there are so far. What
/// is returned is how many there were in the end.
pub async fn receive(
    mut parts: BackupParts,
    path: &Path,
    mut progress: impl FnMut(u64),
) -> Result<u64, OperatorError> {
    write_private(path, b"")?;
    let opened = File::options().append(true).open(path);
    let mut file = opened.map_err(io_error("write", path))?;
    // Where there are locks, this shows other commands that the file is not abandoned.
    let _ = file.try_lock();
    let mut bytes = 0;
    let mut has_ended = false;
    while let Some(part) = parts.next().await {
        let part = part.map_err(OperatorError::Refused)?;
        let written = file.write_all(&part.content);
        written.map_err(io_error("write", path))?;
        bytes += u64::try_from(part.content.len()).unwrap_or(u64::MAX);
        has_ended = part.is_last;
        progress(bytes);
    }
    if !has_ended {
        return Err(OperatorError::BackupBrokenOff);
    }
    file.sync_all().map_err(io_error("write", path))?;
    Ok(bytes)
}
