//! Notices a sealed root key that was once stored in clear, because any copy from that time still
//! opens the Region.

use kms_crypto::RecipientId;
use kms_state::State;
use parking_lot::Mutex;
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
};

use super::root_key_files::RootKeyFiles;

/// What a node has seen of its root key files. Clones share it.
#[derive(Clone)]
pub(crate) struct SealStatus {
    /// Has the names of the keys that were in clear, which are public.
    path: PathBuf,
    seen: Arc<Mutex<Seen>>,
}

#[derive(Default)]
struct Seen {
    is_sealed: Option<bool>,
    is_locked: bool,
    clear: BTreeSet<RecipientId>,
    clear_file: Option<PathBuf>,
}

impl SealStatus {
    pub(crate) fn open(data_dir: &Path, files: Option<&RootKeyFiles>) -> Self {
        let path = data_dir.join("clear-root-keys");
        let names = kms_os::file::read_to_string(&path).unwrap_or_default();
        let seen = Seen {
            clear: names.lines().flat_map(str::parse).collect(),
            ..Seen::default()
        };
        let seen = Arc::new(Mutex::new(seen));
        let status = Self { path, seen };
        files.inspect(|files| status.note(files));
        status
    }

    pub(super) fn note(&self, files: &RootKeyFiles) {
        let clear_files = files.clear_files();
        let clear = clear_files.iter().flat_map(|(_, keys)| keys.iter());
        let clear = BTreeSet::from_iter(clear.map(|key| key.recipient()));
        let is_sealed = files.leading().is_sealed().ok();
        let is_locked = files.is_locked();
        let mut seen = self.seen.lock();
        seen.clear_file = clear_files.into_iter().next().map(|(path, _)| path);
        seen.is_locked = is_locked;
        seen.is_sealed = is_sealed.or(seen.is_sealed);
        if !clear.is_subset(&seen.clear) {
            seen.clear.extend(clear);
            let names = String::from_iter(seen.clear.iter().map(|name| format!("{name}\n")));
            drop(seen);
            if let Err(error) = kms_os::file::replace(&self.path, names.as_bytes()) {
                tracing::warn!(%error, "cannot record that the root key is not sealed");
            }
        }
    }

    /// Returns `None` on a witness.
    pub(crate) fn is_sealed(&self) -> Option<bool> {
        self.seen.lock().is_sealed
    }

    pub(crate) fn is_locked(&self) -> bool {
        self.seen.lock().is_locked
    }

    pub(super) fn alarm(&self, state: &State) -> Option<String> {
        let seen = self.seen.lock();
        if seen.is_sealed != Some(true) {
            return None;
        }
        let mut in_use = state.root_keys().into_iter();
        Some(match in_use.find(|it| seen.clear.contains(it)) {
            Some(exposed) => format!(
                "root key {exposed} has a seal, but was stored in clear before. Copies from that \
                 time open the Region: run `meridian root-key rotate`"
            ),
            None => format!(
                "`{}` has a retired root key in clear, which opens the key material in earlier log \
                 entries. The node does not need that file: delete it with `shred -u`",
                seen.clear_file.as_ref()?.display()
            ),
        })
    }
}
