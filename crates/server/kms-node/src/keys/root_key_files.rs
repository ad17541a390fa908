//! A node's two root key files: the configured one, and the one that the kit has delivered. It uses
//! the keys of both, so that a tool which puts an old file back loses nothing.

use kms_crypto::{RecipientId, RootKey};
use kms_engine::entropy::OsEntropy;
use kms_os::file::read_secret_verbatim;
use kms_rootkey::{FileProvider, Opener, RootKeyError, RootKeyProvider, RootKeys, Seal};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
};
use zeroize::Zeroizing;

use crate::config::delivered::{Delivered, ROOT_KEY};
use crate::config::{NodeConfig, Passphrase};

/// Both files, as far as they are opened.
#[derive(Debug, Clone)]
pub struct RootKeyFiles {
    pub(super) configured: FileProvider,
    delivered: FileProvider,
    dir: Delivered,
    /// The configured file was written last, but only the delivered one opens the Region.
    is_configured_ignored: bool,
}

impl RootKeyFiles {
    /// Opens them as the configuration says. They may stay sealed. A witness has none.
    pub fn open(config: &NodeConfig) -> Result<Option<Self>, RootKeyError> {
        let Some(root_key) = &config.root_key else {
            return Ok(None);
        };
        let files = Self::new(FileProvider::new(&root_key.file), config.delivered.clone());
        tracing::info!(provider = %files.leading().describe(), "reading the root key");
        if !files.leading().is_sealed()? && files.sealed().is_empty() {
            return Ok(Some(files));
        }
        let passphrase = match (&root_key.passphrase, &root_key.passphrase_file) {
            (Some(Passphrase(typed)), _) => typed.clone(),
            (None, Some(path)) => match read_secret_verbatim(path) {
                Ok(text) => Zeroizing::new(text.trim_end_matches('\n').to_owned()),
                Err(error) => {
                    tracing::error!(%error, "cannot read the passphrase of the root key");
                    return Ok(Some(files));
                }
            },
            (None, None) if !root_key.tokens.is_empty() => return Ok(Some(files)),
            (None, None) => {
                tracing::warn!("the root key is sealed: run `meridian root-key unlock`");
                return Ok(Some(files));
            }
        };
        match files.opened_by(&Opener::Passphrase(passphrase)) {
            // A new seal was delivered, and the node can still be unlocked.
            Err(error) if files.delivered.path().exists() => {
                tracing::warn!(%error, "run `meridian root-key unlock`");
                Ok(Some(files))
            }
            opened => opened.map(Some),
        }
    }

    fn new(configured: FileProvider, dir: Delivered) -> Self {
        let delivered = FileProvider::new(dir.path(ROOT_KEY));
        Self {
            configured,
            delivered,
            dir,
            is_configured_ignored: false,
        }
    }

    fn in_order(&self) -> Vec<&FileProvider> {
        let mut paths = self.dir.both(ROOT_KEY, self.configured.path());
        paths.sort_by_key(|path| self.is_configured_ignored && path == self.configured.path());
        let file = |path| match path == self.configured.path() {
            true => &self.configured,
            false => &self.delivered,
        };
        paths.into_iter().map(file).collect()
    }

    /// Lets the delivered file lead if the other has only retired keys, or another Region's. The
    /// node would otherwise enroll a foreign key, or take the seal of a useless file for its own.
    pub(crate) fn follow(&mut self, enrolled: &BTreeSet<RecipientId>) {
        let paths = self.dir.both(ROOT_KEY, self.configured.path());
        let is_useless = |keys: RootKeys| enrolled.iter().all(|it| keys.find(*it).is_none());
        self.is_configured_ignored = matches!(&paths[..], [first, _] if first == self.configured.path())
            && !enrolled.is_empty()
            && self.configured.root_keys().is_ok_and(is_useless);
    }

    pub(super) fn alarm(&self) -> Option<String> {
        self.is_configured_ignored.then(|| {
            format!(
                "`{}` has no key that the Region uses, so the node ignores it and any new seal. Its \
                 key is in `{}`: start from that file, or pass --kit",
                self.configured.path().display(),
                self.delivered.path().display()
            )
        })
    }

    /// Returns the first file that is sealed for a token, or else the one that leads.
    pub(super) fn for_token(&self, label: &str) -> &FileProvider {
        let has_token = |file: &&FileProvider| {
            file.tokens()
                .is_ok_and(|all| all.iter().any(|it| it.token == label))
        };
        let leading = self.leading();
        let other = self.in_order().into_iter().find(has_token);
        other.filter(|_| self.is_locked()).unwrap_or(leading)
    }

    fn sealed(&self) -> Vec<&FileProvider> {
        let mut files = self.in_order();
        files.retain(|it| it.is_sealed().unwrap_or(false));
        files
    }

    /// Returns the file that was written last.
    pub fn leading(&self) -> &FileProvider {
        self.in_order().swap_remove(0)
    }

    /// Opens each sealed file that it can. Fails if there are some, and it opens none.
    pub(super) fn opened_by(&self, opener: &Opener) -> Result<Self, RootKeyError> {
        let mut next = self.clone();
        let mut results = Vec::new();
        for file in self.sealed() {
            let slot = match file.path() == self.configured.path() {
                true => &mut next.configured,
                false => &mut next.delivered,
            };
            results.push(file.opened_by(opener).map(|opened| *slot = opened));
        }
        let result = results.into_iter().reduce(|first, other| other.or(first));
        result.transpose().map(|_| next)
    }

    /// Returns the keys of the files that are open, or `None` if there are none.
    pub(crate) fn keys(&self) -> Result<Option<RootKeys>, RootKeyError> {
        let mut open = Vec::new();
        for (position, file) in self.in_order().into_iter().enumerate() {
            match file.root_keys() {
                Ok(keys) => open.push(keys),
                Err(RootKeyError::Sealed { .. }) => {}
                Err(error) if position == 0 => return Err(error),
                // If the Region needs its keys, an alarm names them.
                Err(_) => {}
            }
        }
        Ok(distinct(open.iter().flat_map(RootKeys::iter), usize::MAX))
    }

    /// Returns `true` if the file that leads is sealed, and nobody has opened it.
    pub(super) fn is_locked(&self) -> bool {
        matches!(
            self.leading().root_keys(),
            Err(RootKeyError::Sealed { .. } | RootKeyError::NotOpened { .. })
        )
    }

    /// Returns the files that have no seal, with their keys.
    pub(super) fn clear_files(&self) -> Vec<(PathBuf, RootKeys)> {
        let paths = self.in_order().into_iter().map(FileProvider::path);
        let read = |path: &Path| Some((path.to_owned(), FileProvider::new(path).root_keys().ok()?));
        paths.filter_map(read).collect()
    }

    /// Stores `new` in front of the keys that are `enrolled`, and lets that file lead.
    pub(super) fn store(
        &mut self,
        new: &RootKeys,
        seal: Option<&Seal>,
        enrolled: &BTreeSet<RecipientId>,
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let held = self.keys()?;
        let known = new.iter().chain(held.iter().flat_map(RootKeys::iter));
        let needed = Vec::from_iter(known.filter(|key| enrolled.contains(&key.recipient())));
        // The file that is replaced may be sealed, and have the only key that opens the Region.
        if needed.is_empty() && self.delivered.path().exists() {
            self.delivered.root_keys()?;
        }
        let keys = [new.newest()].into_iter().chain(needed);
        let keys = distinct(keys, RootKeys::MAX_IN_FILE).unwrap_or_else(|| new.clone());
        self.dir.create()?;
        self.delivered =
            self.leading()
                .write_to(self.delivered.path(), &keys, seal, &mut OsEntropy)?;
        self.is_configured_ignored = false;
        Ok(self.dir.prefer(ROOT_KEY, self.configured.path())?)
    }
}

fn distinct<'a>(keys: impl Iterator<Item = &'a Arc<RootKey>>, limit: usize) -> Option<RootKeys> {
    let mut seen = BTreeSet::new();
    let keys = keys.filter(|key| seen.insert(key.recipient()));
    RootKeys::from_newest_on(keys.take(limit).cloned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_crypto::ShareCount;
    use kms_rootkey::Recipients;
    use std::{fs, path::Path};

    fn fresh() -> RootKeys {
        RootKeys::one(RootKey::generate(&mut OsEntropy))
    }

    fn names<const N: usize>(keys: [&RootKeys; N]) -> BTreeSet<RecipientId> {
        keys.map(|it| it.newest().recipient()).into()
    }

    /// The files as a node finds them at its start.
    fn started(dir: &Path) -> RootKeyFiles {
        let path = dir.join("root.key");
        let delivered = Delivered::beside(&path, &"us-east-1".parse().unwrap(), 1);
        RootKeyFiles::new(FileProvider::new(path), delivered)
    }

    fn create(dir: &Path) -> RootKeys {
        let file = FileProvider::create(dir.join("root.key"), &mut OsEntropy).unwrap();
        file.root_keys().unwrap()
    }

    #[test]
    fn an_enrolled_key_survives_any_number_of_deliveries_and_an_old_configured_file() {
        let dir = tempfile::tempdir().unwrap();
        let first = create(dir.path());
        let mut files = started(dir.path());
        let second = fresh();
        files.store(&second, None, &names([&first])).unwrap();
        let mut last = fresh();
        for _ in 0..6 {
            last = fresh();
            files.store(&last, None, &names([&second])).unwrap();
        }
        let older = fresh();
        fs::write(files.configured.path(), older.to_clear_text()).unwrap();
        let mut restarted = started(dir.path());
        restarted.follow(&names([&older]));
        assert!(restarted.alarm().is_none());
        restarted.follow(&names([&second]));
        assert!(restarted.alarm().is_some());
        let keys = restarted.keys().unwrap().unwrap();
        assert_eq!(keys.newest_alone(), last);
        assert!(keys.find(second.newest().recipient()).is_some());
    }

    #[test]
    fn a_key_is_sealed_for_the_present_recipients_and_a_locked_file_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let first = create(dir.path());
        let second = fresh();
        let third = fresh();
        let recipients = Recipients {
            shares: Some(ShareCount { needed: 2, made: 2 }),
            ..Recipients::default()
        };
        let (seal, shares) = Seal::new(&second, &recipients, dir.path(), &mut OsEntropy).unwrap();
        let mut files = started(dir.path());
        files.store(&second, Some(&seal), &names([&first])).unwrap();
        files.store(&third, None, &names([&second])).unwrap();

        let mut restarted = started(dir.path());
        assert!(restarted.is_locked());
        assert_eq!(
            restarted.clear_files(),
            [(dir.path().join("root.key"), first)]
        );
        for seal in [None, Some(&seal)] {
            assert!(restarted.store(&fresh(), seal, &names([&third])).is_err());
        }
        let opened = restarted.opened_by(&Opener::Shares(shares)).unwrap();
        let keys = opened.keys().unwrap().unwrap();
        assert_eq!(keys.newest_alone(), third);
    }
}
