//! The file of alerts that the webhook will never accept, one JSON object per line.

use kms_audit::escape_json;
use kms_os::{
    error::{FileError, io_error},
    file::sync_parent,
    system::now,
};
use serde_json::{Value, json};
use std::{
    fs::File,
    io::{self, Write},
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::Path,
};

const MAX_FILE_MIB: u64 = 64;

/// Returns once the alert is on the disk, because the checkpoint then moves past it.
pub(crate) fn append(path: &Path, alert: &Value, reason: &str) -> Result<(), FileError> {
    let entry = json!({"time": now().to_rfc3339(), "reason": reason, "alert": alert});
    // Opened each time, so that the file can be moved away while the watcher runs.
    let mut file = open(path)?;
    let mut write = || {
        let length = file.metadata()?.len();
        if length >= MAX_FILE_MIB << 20 {
            return Err(io::Error::other(format!(
                "it has reached {MAX_FILE_MIB} MiB; move it away"
            )));
        }
        // A crash or a full disk may have left part of a line.
        let mut last = *b"\n";
        file.read_at(&mut last, length.saturating_sub(1))?;
        let start = if last == *b"\n" { "" } else { "\n" };
        file.write_all(escape_json(&format!("{start}{entry}\n")).as_bytes())?;
        file.sync_all()?;
        sync_parent(path)
    };
    write().map_err(io_error("add to", path))
}

pub(crate) fn open(path: &Path) -> Result<File, FileError> {
    let file = File::options()
        .read(true)
        .append(true)
        .create(true)
        .mode(0o600)
        .open(path);
    file.map_err(io_error("open", path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partial_line_does_not_damage_the_next_and_a_full_file_is_an_error() {
        let file = tempfile::NamedTempFile::new().unwrap();
        write!(&file, "{{\"time").unwrap();
        append(file.path(), &json!(1), "why").unwrap();
        let text = std::fs::read_to_string(&file).unwrap();
        assert_eq!(
            text.lines().nth(1).unwrap().parse::<Value>().unwrap()["alert"],
            1
        );
        file.as_file().set_len(MAX_FILE_MIB << 20).unwrap();
        assert!(append(file.path(), &json!(2), "why").is_err());
    }
}
