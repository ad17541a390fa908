//! Files of configuration, and the paths in them.

use serde::de::DeserializeOwned;
use std::path::{Path, PathBuf};

pub(crate) fn read<T: DeserializeOwned>(path: &Path) -> Result<T, String> {
    kms_config::read_toml(path).map_err(|error| error.to_string())
}

/// Paths are seen from the file that has them, so that a folder with everything in it may lie
/// anywhere. One that is absolute stays as it is.
pub(crate) fn resolve<'a>(file: &Path, paths: impl Iterator<Item = &'a mut PathBuf>) {
    let home = file.parent().unwrap_or(Path::new(""));
    paths.for_each(|path| *path = home.join(&*path));
}
