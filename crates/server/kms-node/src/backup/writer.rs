//! Writes the scheduled backups of one leadership. The schedule decides when.

use kms_archive::{Archive, ArchiveError, BackupName, Kept, Retention};
use kms_backup::{About, Lineage, Trigger};
use kms_crypto::{DomainKey, RecoveryPublic};
use kms_os::error::explain;
use kms_raft::Applied;
use kms_types::{Region, RegionMode};
use std::{collections::BTreeSet, sync::Arc};

use super::{
    Catalog, FileError, Source, UnfitState, about, about_new, catalog,
    chain::{Chain, Link},
    content::NewBackup,
    retention,
    watch::LocationReport,
};

const DAMAGED: &str = "it differs from what was written";

/// Why a backup was not written.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    #[error(transparent)]
    Unfit(#[from] UnfitState),
    /// The next backup has to be a whole one.
    #[error("`{0}`, the base of the next incremental backup, is missing")]
    ChainBroken(BackupName),
    /// The next backup has to be a whole one, too.
    #[error("`{0}` failed verification: {1}")]
    NotVerified(BackupName, String),
    #[error(transparent)]
    Archive(#[from] ArchiveError),
}

/// Writes whole backups and their changes to one location, and applies the retention.
#[derive(Debug)]
pub struct ChainWriter {
    catalog: Catalog,
    pub recipients: Arc<[RecoveryPublic]>,
    pub signer: Option<Arc<kms_pki::TlsIdentity>>,
    retention: Retention,
    mode: RegionMode,
    chain: Option<Chain>,
    /// The files that failed verification because their content has changed.
    damaged: BTreeSet<String>,
}

impl ChainWriter {
    pub fn new(
        archive: Archive,
        recipients: Arc<[RecoveryPublic]>,
        retention: Retention,
        mode: RegionMode,
    ) -> Self {
        Self {
            catalog: Catalog::new(archive),
            recipients,
            retention,
            mode,
            chain: None,
            signer: None,
            damaged: BTreeSet::new(),
        }
    }

    /// Returns the chain that the next changes continue.
    pub fn chain(&self) -> Option<&Chain> {
        self.chain.as_ref()
    }

    /// Begins a new chain, and then deletes the backups that have expired.
    pub async fn write_whole(
        &mut self,
        applied: Arc<Applied>,
        domain_keys: Vec<Arc<DomainKey>>,
    ) -> Result<(), WriteError> {
        let about = about_new(&applied, Trigger::Scheduled, self.mode)?;
        let archive = self.catalog.archive().clone();
        let place = archive.location().to_string();
        let name = BackupName::whole(about.region.clone(), about.region_time, about.log_index);
        let (name, kept) = loop {
            let source = self.source(&applied, about.clone(), domain_keys.clone(), None);
            let stored = archive.keep_whole(name.clone(), NewBackup::new(source));
            if let Some(stored) = stored.await? {
                break stored;
            }
        };
        let whole = link(name.clone(), applied.clone(), kept)?;
        tracing::info!(%name, bytes = whole.bytes, place, "backup written and verified");
        self.chain = Some(Chain::begin(whole));
        // Nothing is deleted because of a header that was read an hour ago.
        self.catalog = Catalog::new(archive);
        if let Err(error) = self.catalog.refresh_region(&about.region).await {
            tracing::warn!(place, %error, "cannot list outdated backups");
            return Ok(());
        }
        let has_been_at = |position: &_| applied.state.has_been_at(position);
        let mut expired = retention::expired(
            &self.catalog,
            &name,
            &about,
            has_been_at,
            self.retention,
            &self.damaged,
        );
        // The new kit may have no offline copy yet.
        if let Some(root) = applied.state.trust_root() {
            let of_old_kit = self.catalog.files().filter(|file| {
                let mut recipients = file.header.iter().flat_map(|it| &it.recipients);
                recipients.any(|it| root.replaced_recipients.contains(it))
            });
            let kept: BTreeSet<_> = of_old_kit
                .filter_map(|file| Some(file.parsed_name()?.of_whole()))
                .collect();
            expired.retain(|name| !kept.contains(&name.of_whole()));
        }
        self.remove(expired).await;
        Ok(())
    }

    /// Adds the changes up to `applied` to the chain. Does nothing if there is no chain.
    pub async fn write_changes(
        &mut self,
        applied: Arc<Applied>,
        domain_keys: Vec<Arc<DomainKey>>,
    ) -> Result<(), WriteError> {
        let about = about_new(&applied, Trigger::Scheduled, self.mode)?;
        let Some(chain) = &self.chain else {
            return Ok(());
        };
        // An operator, or a copy of this Region that shares the location, may have deleted files.
        let prefix = chain.whole().name.chain_prefix();
        let stored = self.catalog.archive().list_prefix(&prefix).await?;
        let is_gone = |name: &BackupName| {
            let name = name.to_string();
            !stored.iter().any(|file| file.name == name)
        };
        let gone = chain.links().map(|link| link.name.clone()).find(is_gone);
        if let Some(name) = gone {
            self.chain = None;
            return Err(WriteError::ChainBroken(name));
        }
        let name = &chain.whole().name;
        let name = name.changes(about.region_time, about.log_index);
        let source = self.source(&applied, about, domain_keys, Some(chain.next_base()));
        let archive = self.catalog.archive();
        let text = name.to_string();
        let kept = archive.keep_new(&text, NewBackup::new(source)).await?;
        let link = link(name, applied, kept)?;
        let needless = self.chain.as_mut().map(|chain| chain.push(link));
        self.remove(needless.unwrap_or_default()).await;
        Ok(())
    }

    /// Compares each file of the chain with the digest of what was written, and abandons the chain
    /// unless all match. It is kept if the location cannot be listed, as during an outage.
    pub async fn verify_chain(&mut self) -> Result<(), WriteError> {
        let Some(chain) = &self.chain else {
            return Ok(());
        };
        let archive = self.catalog.archive();
        let stored = archive
            .list_prefix(&chain.whole().name.chain_prefix())
            .await?;
        let links: Vec<Link> = chain.links().cloned().collect();
        for link in links {
            let name = link.name.to_string();
            let Some(file) = stored.iter().find(|file| file.name == name) else {
                self.chain = None;
                return Err(WriteError::ChainBroken(link.name));
            };
            let why = match catalog::digest(archive, file).await {
                Ok(digest) if digest == link.digest => continue,
                Ok(_) => {
                    self.damaged.insert(name);
                    DAMAGED.to_owned()
                }
                Err(error) => error.to_string(),
            };
            self.chain = None;
            return Err(WriteError::NotVerified(link.name, why));
        }
        Ok(())
    }

    /// Looks for foreign and unreadable files. Returns `None` before the Region is bootstrapped.
    ///
    /// `current` is called after the listing, so that no manual backup is ahead of its result.
    pub async fn inspect(
        &mut self,
        region: &Region,
        current: impl FnOnce() -> Arc<Applied>,
    ) -> Result<Option<LocationReport>, ArchiveError> {
        self.catalog.refresh_region(region).await?;
        let applied = current();
        let Some(own) = about(&applied, None, None) else {
            return Ok(None);
        };
        let mut report = LocationReport::default();
        for file in self.catalog.files_of(region) {
            if self.damaged.contains(&file.name) {
                let why = format!("{DAMAGED}; move it away");
                report.unreadable.push((file.name.clone(), why));
                continue;
            }
            let lineage = file.header.as_ref().map(|header| {
                own.lineage(&header.about, |position| {
                    applied.state.has_been_at(position)
                })
            });
            // `meridian recover` knows that this incarnation has replaced the earlier ones.
            let known = file.header.as_ref().ok().zip(applied.state.directory());
            let is_replaced = |incarnation, directory: &kms_state::Directory| {
                directory.removed.contains_key(&incarnation)
                    || applied
                        .state
                        .seen_states()
                        .any(|it| it.incarnation == incarnation)
            };
            if known.is_some_and(|(it, known)| is_replaced(it.about.incarnation, known)) {
                continue;
            }
            match lineage {
                Ok(Lineage::Continues | Lineage::Unknown) | Err(FileError::Removed) => {}
                Ok(Lineage::Diverges) => report.foreign.push(file.name.clone()),
                Err(why) => report.unreadable.push((file.name.clone(), why.to_string())),
            }
        }
        Ok(Some(report))
    }

    fn source(
        &self,
        applied: &Arc<Applied>,
        about: About,
        domain_keys: Vec<Arc<DomainKey>>,
        base: Option<&Link>,
    ) -> Source {
        Source {
            applied: applied.clone(),
            about,
            since: base.map(|base| (base.applied.clone(), base.base())),
            domain_keys,
            recipients: self.recipients.clone(),
            signer: self.signer.clone(),
        }
    }

    /// A file that cannot be removed is tried again after the next whole backup.
    async fn remove(&self, names: Vec<BackupName>) {
        let archive = self.catalog.archive();
        for name in names {
            if let Err(error) = archive.remove(&name.to_string()).await {
                let place = archive.location().to_string();
                let why = explain(&error);
                tracing::warn!(%name, place, %why, "cannot remove an outdated backup");
            }
        }
    }
}

fn link(
    name: BackupName,
    applied: Arc<Applied>,
    Kept { content, bytes }: Kept<NewBackup>,
) -> Result<Link, ArchiveError> {
    let unread = || ArchiveError::Content("the stored backup was not verified".into());
    Ok(Link {
        id: content.id.ok_or_else(unread)?,
        digest: content.digest,
        name,
        applied,
        bytes,
    })
}
