//! Backups that an operator takes, and the deletion of earlier ones that the operator asks for.
//!
//! The command cannot decrypt a backup. It therefore sends the log positions of earlier backups
//! with its request, and the node responds with those that the new backup continues.

use kms_archive::{Archive, ArchiveError, BackupName, Content, Retention};
use kms_backup::{About, Lineage, Trigger};
use kms_node::backup::{Catalog, retention};
use kms_state::{RegionPosition, encode};
use std::num::NonZeroU32;

/// Returns the position of an earlier backup, encoded for a request.
pub fn encoded_position(about: &About) -> Option<Vec<u8>> {
    about.position().as_ref().map(encode)
}

/// What a node has said about the backup that it sends.
#[derive(Debug)]
pub struct ManualBackup {
    /// The backup's header.
    pub about: About,
    /// The encoded positions that it continues.
    pub continued_positions: Vec<Vec<u8>>,
}

/// The result of [`ManualBackup::prune`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Pruned {
    /// Number of backups that were deleted.
    pub removed: usize,
    /// Number of backups that were kept because they may hold what the new one lacks.
    pub unproven: usize,
}

/// The whole backups that a location held before a manual backup was requested.
#[derive(Debug)]
pub struct EarlierBackups(Catalog);

impl EarlierBackups {
    /// Reads their headers.
    pub async fn read(archive: Archive) -> Result<Self, ArchiveError> {
        let mut catalog = Catalog::new(archive);
        let is_whole = |name: &str| name.parse::<BackupName>().is_ok_and(|it| it.is_whole());
        catalog.refresh(is_whole).await?;
        Ok(Self(catalog))
    }

    /// Returns their positions, encoded for a request.
    pub fn positions(&self) -> Vec<Vec<u8>> {
        let headers = self.0.files().filter_map(|file| file.header.as_ref().ok());
        let positions = headers.filter_map(|header| encoded_position(&header.about));
        positions.collect()
    }
}

impl ManualBackup {
    /// Stores the backup under a name that no file has. Returns the name and the size, or `None`
    /// if another writer took the name first.
    pub async fn store(
        &self,
        archive: &Archive,
        content: impl Content,
    ) -> Result<Option<(BackupName, u64)>, ArchiveError> {
        let about = &self.about;
        let name = BackupName::whole(about.region.clone(), about.region_time, about.log_index);
        let stored = archive.keep_whole(name, content).await?;
        Ok(stored.map(|(name, kept)| (name, kept.bytes)))
    }

    /// Returns `true` if this backup provably continues `earlier`.
    pub fn continues(&self, earlier: &About) -> bool {
        let has_been_at = |position: &_| self.has_been_at(position);
        self.about.lineage(earlier, has_been_at) == Lineage::Continues
    }

    /// Deletes manual backups that this one continues, until `keep` are left including this one,
    /// which has been stored as `name`.
    pub async fn prune(
        &self,
        name: &BackupName,
        EarlierBackups(catalog): &EarlierBackups,
        keep: NonZeroU32,
    ) -> Result<Pruned, ArchiveError> {
        // Each counts, however soon after another it was taken.
        let retention = Retention { keep, every_s: 0 };
        let has_been_at = |position: &_| self.has_been_at(position);
        let expired = retention::expired(
            catalog,
            name,
            &self.about,
            has_been_at,
            retention,
            &[].into(),
        );
        for name in &expired {
            catalog.archive().remove(&name.to_string()).await?;
        }
        let unproven = catalog.files_of(name.region()).filter(|file| {
            let about = file.header.as_ref().map(|header| &header.about);
            !about.is_ok_and(|about| {
                about.provenance().trigger == Some(Trigger::Scheduled) || self.continues(about)
            })
        });
        Ok(Pruned {
            removed: expired.len(),
            unproven: unproven.count(),
        })
    }

    fn has_been_at(&self, position: &RegionPosition) -> bool {
        self.continued_positions.contains(&encode(position))
    }
}
