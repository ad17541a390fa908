//! The names under which the API server knows what its data is encrypted with: key and material,
//! `mrk-…/…`. Another name makes it encrypt anew, so that each change has to be a rotation, and no
//! name ever comes back.

use kms_os::file::{read_text_file, replace_private};
use std::{
    io,
    path::{Path, PathBuf},
};

use crate::Error;

/// All names so far, oldest first, in a file: a plugin that starts beside a Region that lags would
/// begin with an earlier one.
pub(crate) struct KeyIds {
    path: PathBuf,
    issued: Vec<String>,
}

impl KeyIds {
    pub(crate) fn load(path: &Path) -> Result<Self, Error> {
        let issued = match read_text_file(path) {
            Ok(text) => serde_json::from_str(&text).map_err(|_| Error::NotOurs(path.into()))?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(error) => return Err(Error::file(path)(error)),
        };
        Ok(Self {
            path: path.to_owned(),
            issued,
        })
    }

    /// The present name; none before a Region was heard.
    pub(crate) fn current(&self) -> Option<&str> {
        self.issued.last().map(String::as_str)
    }

    /// A Region shows this material of the key that is configured.
    pub(crate) fn see(&mut self, key: &str, material: &str) -> Result<(), Error> {
        let name = format!("{key}/{material}");
        let times = self
            .issued
            .iter()
            .filter(|issued| is_of(issued, &name))
            .count();
        let is_same_key = self.current().is_some_and(|current| is_of(current, key));
        if is_same_key && times > 0 {
            // The present one; or an earlier one, of a Region that has not heard of a rotation.
            return Ok(());
        }
        // A key that is configured again after another one gets new names.
        let name = match times {
            0 => name,
            times => format!("{name}/{}", times + 1),
        };
        let mut issued = self.issued.clone();
        issued.push(name);
        // Written down before anybody hears it.
        let text = serde_json::to_vec_pretty(&issued).unwrap_or_default();
        replace_private(&self.path, &text)
            .map_err(|error| Error::file(&self.path)(io::Error::other(error)))?;
        self.issued = issued;
        Ok(())
    }
}

/// The id of the key that a name is of.
pub(crate) fn key_of(name: &str) -> Option<&str> {
    name.split_once('/').map(|(key, _)| key)
}

fn is_of(name: &str, start: &str) -> bool {
    name.strip_prefix(start)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_rotation_has_a_name_and_none_comes_back() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("names");
        let mut ids = KeyIds::load(&path).unwrap();
        assert_eq!(ids.current(), None);
        let mut said = |key: &str, material: &str| {
            ids.see(key, material).unwrap();
            ids.current().unwrap().to_owned()
        };
        assert_eq!(said("mrk-1", "a"), "mrk-1/a");
        assert_eq!(said("mrk-1", "b"), "mrk-1/b");
        assert_eq!(said("mrk-1", "a"), "mrk-1/b", "a Region that lags");
        assert_eq!(said("mrk-2", "c"), "mrk-2/c");
        assert_eq!(said("mrk-1", "b"), "mrk-1/b/2", "the first key again");
        assert_eq!(said("mrk-1", "b"), "mrk-1/b/2");
        let mut again = KeyIds::load(&path).unwrap();
        again.see("mrk-1", "a").unwrap();
        assert_eq!(again.current(), Some("mrk-1/b/2"), "after a restart");
        assert_eq!(key_of("mrk-1/b/2"), Some("mrk-1"));
        std::fs::write(&path, "x").unwrap();
        assert!(matches!(KeyIds::load(&path), Err(Error::NotOurs(_))));
    }
}
