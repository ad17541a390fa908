//! Advice about the recipient of a local cluster's backups.

use std::path::Path;

/// Says how to back up a local cluster whose own backup key belongs at `key`.
///
/// Any other recipient needs a restart, which deletes a cluster that was started with `--wipe`.
pub fn local_recipient_advice(key: &Path) -> String {
    let text = key.to_string_lossy();
    let word = shell_words::quote(&text);
    match key.try_exists() {
        Ok(true) => format!(
            "A local cluster has a backup key of its own: run `meridian backup key {word}`, and \
             pass only `--recipient {word}.pub`. Keep a copy of that key outside the cluster's \
             directory, because nothing else opens the backup"
        ),
        // `backup key` would create another key, which the running nodes refuse.
        Ok(false) => format!("The cluster's own backup key is missing: put it back at `{text}`"),
        Err(error) => format!("The cluster's own backup key `{text}` cannot be read: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_key_that_exists_is_advised() {
        let dir = tempfile::tempdir().unwrap();
        let key = dir.path().join("my key");
        let missing = local_recipient_advice(&key);
        assert!(missing.contains("put it back") && !missing.contains("meridian backup key"));

        std::fs::write(&key, "").unwrap();
        let command = format!("`meridian backup key '{}'`", key.display());
        assert!(local_recipient_advice(&key).contains(&command));

        let unreadable = local_recipient_advice(&key.join("below a file"));
        assert!(unreadable.contains("cannot be read") && !unreadable.contains("missing"));
    }
}
