//! Reads the newest state that can be had from an archive: a whole one, and the changes that lead
//! on from it (docs/adr/0039-backups-by-themselves.md).
//!
//! What does not open is left out, and named: a state that is a little older is worth more than
//! none.

use kms_archive::{Archive, BackupName};
use kms_backup::{About, BackupId, Base, SealedBackup};
use kms_crypto::{DomainKey, RecoveryKey};
use kms_raft::{Applied, AppliedChanges, blocking};
use kms_types::Region;
use std::{io::Read, sync::Arc};

use super::scheduled::causes;
use crate::restore::{Recovered, RestoreError};

/// Which state is wanted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Wanted {
    /// The newest one of this Region.
    Newest(Region),
    /// The one of this file. After a whole state everything follows that was changed since.
    Named(String),
}

/// A file that does not open, or follows one that does not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeftOut {
    /// Its name.
    pub name: String,
    /// Why.
    pub why: String,
}

/// What a file has, but for its state or changes.
struct Opened<T> {
    id: BackupId,
    base: Option<Base>,
    about: About,
    domain_keys: Vec<DomainKey>,
    content: T,
}

impl Recovered {
    /// The newest state of what is wanted that can be read, with what had to be left out for it.
    pub async fn from_archive(
        archive: &Archive,
        wanted: Wanted,
        with: &Arc<RecoveryKey>,
    ) -> Result<Self, RestoreError> {
        let stored = archive.list().await?;
        let mut names: Vec<BackupName> = stored
            .iter()
            .filter_map(|stored| stored.name.parse().ok())
            .collect();
        names.sort_unstable();
        let source = Source {
            archive,
            names,
            with,
        };
        match wanted {
            Wanted::Newest(region) => source.newest(&region).await,
            Wanted::Named(name) => match name.parse() {
                Ok(name) => source.state(&name).await,
                // Somebody else has named it: nothing follows it.
                Err(()) => source
                    .whole(&name)
                    .await
                    .map(|whole| recovered(whole, Vec::new())),
            },
        }
    }
}

struct Source<'a> {
    archive: &'a Archive,
    /// In the order of what is in them.
    names: Vec<BackupName>,
    with: &'a Arc<RecoveryKey>,
}

impl Source<'_> {
    async fn newest(&self, region: &Region) -> Result<Recovered, RestoreError> {
        let own = |name: &&BackupName| name.is_whole() && name.region() == region;
        let mut left_out = Vec::new();
        let mut first_error = None;
        for name in self.names.iter().rev().filter(own) {
            match self.state(name).await {
                Ok(mut recovered) => {
                    left_out.append(&mut recovered.left_out);
                    recovered.left_out = left_out;
                    return Ok(recovered);
                }
                Err(error) => {
                    left_out.push(leave_out(name, &error));
                    first_error.get_or_insert(error);
                }
            }
        }
        Err(first_error.unwrap_or_else(|| RestoreError::NoBackup {
            region: region.clone(),
            place: self.archive.location().to_string(),
        }))
    }

    /// The state of a whole backup with all changes that follow it; of changes with those up to
    /// them.
    async fn state(&self, wanted: &BackupName) -> Result<Recovered, RestoreError> {
        let whole_name = wanted.of_whole();
        let mut whole = self.whole(&whole_name.to_string()).await?;
        let follows = |name: &&BackupName| {
            !name.is_whole()
                && name.of_whole() == whole_name
                && (wanted.is_whole() || *name <= wanted)
        };
        let mut left_out = Vec::new();
        for name in self.names.iter().rev().filter(follows) {
            match self.way(whole.id, name).await {
                Ok(way) => {
                    whole.content = whole.content.followed_by(way.changes)?;
                    whole.about = way.about;
                    whole.domain_keys = way.domain_keys;
                    break;
                }
                Err(error) => left_out.push(leave_out(name, &error)),
            }
        }
        Ok(recovered(whole, left_out))
    }

    /// From a whole state to the changes of this name, through all that they continue.
    async fn way(&self, whole: BackupId, name: &BackupName) -> Result<Way, RestoreError> {
        let newest = self.changes(name).await?;
        let mut base = newest.base;
        let mut way = Way {
            about: newest.about,
            domain_keys: newest.domain_keys,
            changes: vec![newest.content],
        };
        while let Some(next) = base.filter(|base| base.id != whole) {
            let is_next = |other: &&BackupName| {
                !other.is_whole()
                    && other.of_whole() == name.of_whole()
                    && other.log_index() == next.log_index
            };
            let gone = || RestoreError::BaseIsGone(next.log_index);
            let found = self.names.iter().find(is_next).ok_or_else(gone)?;
            let link = self.changes(found).await?;
            // Each goes further back, or somebody has made a ring of them.
            let goes_back = link
                .base
                .is_some_and(|base| base.log_index < next.log_index);
            if link.id != next.id || !goes_back {
                return Err(gone());
            }
            base = link.base;
            way.changes.push(link.content);
        }
        way.changes.reverse();
        Ok(way)
    }

    async fn whole(&self, name: &str) -> Result<Opened<Applied>, RestoreError> {
        self.open(name, |input| Ok(Applied::read_from(input)?))
            .await
    }

    async fn changes(&self, name: &BackupName) -> Result<Opened<AppliedChanges>, RestoreError> {
        self.open(&name.to_string(), |input| {
            Ok(AppliedChanges::read_from(input)?)
        })
        .await
    }

    async fn open<T: Send + 'static>(
        &self,
        name: &str,
        read: fn(&mut dyn Read) -> Result<T, RestoreError>,
    ) -> Result<Opened<T>, RestoreError> {
        let input = self.archive.read(name).await?;
        let with = self.with.clone();
        let opened = blocking(move || {
            let sealed = SealedBackup::read(input)?;
            let id = sealed.id();
            let base = sealed.base().copied();
            let mut reader = sealed.open(&with)?;
            let content = read(&mut reader)?;
            Ok(Opened {
                id,
                base,
                about: reader.header().about.clone(),
                domain_keys: reader.domain_keys()?,
                content,
            })
        });
        opened.await.map_err(kms_backup::BackupError::from)?
    }
}

/// What leads from a whole state to a later one.
struct Way {
    about: About,
    domain_keys: Vec<DomainKey>,
    changes: Vec<AppliedChanges>,
}

fn recovered(whole: Opened<Applied>, left_out: Vec<LeftOut>) -> Recovered {
    let domain_keys = whole.domain_keys.into_iter();
    Recovered {
        about: whole.about,
        applied: whole.content,
        domain_keys: domain_keys.map(|key| (key.version(), key)).collect(),
        left_out,
    }
}

fn leave_out(name: &BackupName, error: &RestoreError) -> LeftOut {
    LeftOut {
        name: name.to_string(),
        why: causes(error),
    }
}
