//! Advice about the recipient of a local cluster's backups.

use std::{fmt::Display, path::Path};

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

/// Continues a local node's refusal of a recipient. `own` is the path and id of the cluster's own
/// key, if the node found one at its start.
pub(crate) fn local_refusal_advice(own: Option<(&Path, impl Display)>) -> String {
    let Some((key, id)) = own else {
        return ", and started without the local cluster's own backup key. If `pki/recovery.key` \
                is still missing, put it back, or create it with `meridian backup key`. It takes \
                effect only after `local down` and `local up`, which deletes a cluster that was \
                started with --wipe"
            .to_owned();
    };
    let if_replaced = match key.exists() {
        true => "; if the file has another, put the original back",
        false => "",
    };
    format!(
        ", and `local up` resets their `backup_recipients`. {}. That key is recipient \
         {id}{if_replaced}",
        local_recipient_advice(key)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_says_once_how_to_get_the_own_key_back() {
        let dir = tempfile::tempdir().unwrap();
        let key = dir.path().join("key");
        let advice = |had_key: bool| local_refusal_advice(had_key.then_some((&*key, "1234")));
        assert!(advice(false).contains("create it with `meridian backup key`"));
        assert!(advice(true).contains("put it back") && advice(true).ends_with("recipient 1234"));

        std::fs::write(&key, "").unwrap();
        assert!(advice(true).ends_with("1234; if the file has another, put the original back"));
    }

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
