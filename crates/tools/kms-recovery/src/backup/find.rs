//! Chooses the state that is restored or verified: the highest log position within one history.

use kms_archive::{Archive, BackupName};
use kms_crypto::RecoveryKey;
use kms_node::backup::{BackupFile, Catalog, FileError, FileHeader};
use kms_raft::Applied;
use kms_types::Region;
use std::{collections::BTreeSet, sync::Arc};

use super::histories::{self, History};
use crate::recovered::{Recovered, RestoreError};

/// Maximum number of attempts while a running Region replaces the files that are being read.
const MAX_ATTEMPTS: u32 = 5;

/// A location, or one backup in it.
#[derive(Debug, Clone)]
pub struct BackupSource {
    /// The location.
    pub archive: Archive,
    /// A whole backup with all its changes, or a file of changes with those before it. `None`
    /// stands for all backups in the location.
    pub name: Option<String>,
}

/// The backups to choose from.
#[derive(Debug, Clone, Default)]
pub struct Selection {
    /// Where they are.
    pub sources: Vec<BackupSource>,
    /// Backups of other Regions are ignored.
    pub region: Option<Region>,
    /// The name of the history to use. It is required if there are several.
    pub history: Option<String>,
    /// The authorities whose nodes may sign backups, in PEM.
    pub authorities: String,
}

impl Recovered {
    /// Reads the newest state of the selected history. `progress` is called with the path of each
    /// whole backup before it is decrypted.
    ///
    /// A damaged file is left out and named. A file that its location does not deliver is an error,
    /// because it may hold a newer state.
    pub async fn from_backups(
        selection: &Selection,
        keys: &[Arc<RecoveryKey>],
        progress: &dyn Fn(&str),
    ) -> Result<Self, RestoreError> {
        selection.choose(selection.histories(keys, progress).await?)
    }

    /// Reads one full backup that a node has sent over an authenticated connection.
    pub fn from_bytes(bytes: &[u8], keys: &[Arc<RecoveryKey>]) -> Result<Self, RestoreError> {
        let file = histories::decrypt(&mut &*bytes, keys, "", |it| Applied::read_from(it))?;
        Ok(Self::new(file.about, file.content, file.domain_keys))
    }
}

impl Selection {
    /// Reads the newest state of every history, as [`Recovered::from_backups`] reads one.
    pub async fn histories(
        &self,
        keys: &[Arc<RecoveryKey>],
        progress: &dyn Fn(&str),
    ) -> Result<Vec<History>, RestoreError> {
        let catalog = |source: &BackupSource| Catalog::new(source.archive.clone());
        let mut catalogs: Vec<_> = self.sources.iter().map(catalog).collect();
        let mut attempts = 0;
        loop {
            attempts += 1;
            let mut files = Vec::new();
            for (source, catalog) in self.sources.iter().zip(&mut catalogs) {
                files.extend(source.files(catalog, self.region.as_ref()).await?);
            }
            let mut found = match histories::group(&files, keys, &self.authorities, progress).await
            {
                Err(RestoreError::Unavailable {
                    why: FileError::Removed,
                    ..
                }) if attempts < MAX_ATTEMPTS => continue,
                found => found?,
            };
            let abouts = files
                .iter()
                .filter_map(|file| Some(&file.header.as_ref().ok()?.about));
            for state in found.iter_mut().flat_map(|history| &mut history.newest) {
                // After a rollback, the newest backup has no mode, but earlier ones do.
                let mut related = abouts
                    .clone()
                    .filter(|it| it.may_share_history(&state.about));
                let mut provenance = state.about.provenance();
                provenance.mode = provenance
                    .mode
                    .or_else(|| related.find_map(|it| it.provenance().mode));
                state.about = state.about.clone().with_provenance(provenance);
                state.other_incarnations = abouts.clone().map(|it| it.incarnation).collect();
            }
            return Ok(found);
        }
    }

    /// Returns the Regions of which the sources have backups.
    pub async fn regions(&self) -> Result<BTreeSet<Region>, RestoreError> {
        let mut regions = BTreeSet::new();
        for source in &self.sources {
            for file in source
                .files(&mut Catalog::new(source.archive.clone()), None)
                .await?
            {
                regions.extend(file.parsed_name().map(|name| name.region().clone()));
                regions.extend(file.header.map(|header| header.about.region));
            }
        }
        Ok(regions)
    }

    fn choose(&self, mut found: Vec<History>) -> Result<Recovered, RestoreError> {
        let summaries = || found.iter().map(|one| one.summary.clone()).collect();
        let at = match &self.history {
            _ if found.is_empty() => return Err(self.no_backup()),
            None if found.len() == 1 => 0,
            None => return Err(RestoreError::SeveralHistories(summaries())),
            Some(name) => found
                .iter()
                .position(|one| one.summary.name.eq_ignore_ascii_case(name))
                .ok_or_else(|| RestoreError::UnknownHistory {
                    name: name.clone(),
                    found: summaries(),
                })?,
        };
        found.swap_remove(at).newest
    }

    fn no_backup(&self) -> RestoreError {
        let places = self.sources.iter().map(|source| source.archive.location());
        let mut places: Vec<String> = places.map(|place| format!("`{place}`")).collect();
        places.dedup();
        RestoreError::NoBackup {
            region: self.region.clone(),
            places: places.join(", "),
        }
    }
}

impl BackupSource {
    /// Returns the headers that can be read.
    pub async fn headers(&self) -> Result<Vec<FileHeader>, RestoreError> {
        let mut catalog = Catalog::new(self.archive.clone());
        let files = self.files(&mut catalog, None).await?;
        Ok(files
            .into_iter()
            .filter_map(|file| file.header.ok())
            .collect())
    }

    /// Lists again if a file is gone before its header is read: a newer one has replaced it.
    async fn files(
        &self,
        catalog: &mut Catalog,
        region: Option<&Region>,
    ) -> Result<Vec<BackupFile>, RestoreError> {
        for _ in 1..MAX_ATTEMPTS {
            let files = self.list(catalog, region).await?;
            if files.iter().all(|it| it.header != Err(FileError::Removed)) {
                return Ok(files);
            }
        }
        self.list(catalog, region).await
    }

    async fn list(
        &self,
        catalog: &mut Catalog,
        region: Option<&Region>,
    ) -> Result<Vec<BackupFile>, RestoreError> {
        match (&self.name, region) {
            (Some(name), _) => catalog.refresh(|other| belongs_to(name, other)).await?,
            (None, None) => {
                let is_backup =
                    |name: &str| name.ends_with(".backup") || name.ends_with(".changes");
                catalog.refresh(is_backup).await?;
            }
            (None, Some(region)) => {
                catalog.refresh_region(region).await?;
                return Ok(catalog.files_of(region).cloned().collect());
            }
        }
        if let Some(name) = &self.name
            && !catalog.files().any(|file| file.name == *name)
        {
            return Err(RestoreError::NoSuchFile {
                name: name.clone(),
                place: self.archive.location().to_string(),
            });
        }
        let is_wanted = |file: &&BackupFile| {
            let by_name = file.parsed_name().map(|name| name.region().clone());
            let by_header = file.header.as_ref().ok().map(|it| it.about.region.clone());
            let regions = region.zip(by_name.or(by_header));
            regions.is_none_or(|(wanted, found)| *wanted == found)
        };
        Ok(catalog.files().filter(is_wanted).cloned().collect())
    }
}

/// Returns `true` if the file `other` is part of the backup that the operator calls `named`.
fn belongs_to(named: &str, other: &str) -> bool {
    match (named.parse::<BackupName>(), other.parse::<BackupName>()) {
        (Ok(named), Ok(other)) => {
            other.of_whole() == named.of_whole() && (named.is_whole() || other <= named)
        }
        _ => named == other,
    }
}
