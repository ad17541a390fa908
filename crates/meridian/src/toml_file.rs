//! Files of configuration, and the paths in them.

use kms_os::file::read_text_file;
use serde::de::DeserializeOwned;
use std::path::{Path, PathBuf};

pub(crate) fn read<T: DeserializeOwned>(path: &Path) -> Result<T, String> {
    let text =
        read_text_file(path).map_err(|e| format!("cannot read `{}`: {e}", path.display()))?;
    // `message` does not quote the line, which may hold the secret of a credential (F1).
    toml::from_str(&text).map_err(|e| format!("`{}`: {}", path.display(), e.message()))
}

/// Paths are seen from the file that has them, so that a folder with everything in it may lie
/// anywhere. One that is absolute stays as it is.
pub(crate) fn resolve<'a>(file: &Path, paths: impl Iterator<Item = &'a mut PathBuf>) {
    let home = file.parent().unwrap_or(Path::new(""));
    paths.for_each(|path| *path = home.join(&*path));
}
