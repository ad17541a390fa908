//! Storage of nodes that do not run: what the last disk of a Region still holds, and the first
//! directory of one that begins anew from it, or from a backup (docs/adr/0035-backups.md).

use crate::applied::Applied;
use crate::disk::{Disk, RealDisk};
use crate::level_mark::LevelMark;
use crate::segment_log::{Coverage, SegmentLog, offline::create_with_vote};
use crate::snapshot_store::SnapshotStore;
use crate::{LogId, Storage, StorageError, Vote, storage};
use kms_state::Level;
use kms_types::NodeId;
use std::path::Path;
use std::sync::Arc;

/// Entries that are read at once.
const BATCH: u64 = 1024;

/// Everything that the disk of a stopped node holds: entries as well that it does not know to be
/// committed. Who could say so is lost, and each may have been acknowledged.
pub fn read_stopped(dir: &Path, node: NodeId) -> Result<Applied, StorageError> {
    let storage = Storage::open(dir, node)?;
    let mut applied = storage.applied.borrow().as_ref().clone();
    while apply_next(&mut applied, storage.log.log())? {}
    Ok(applied)
}

fn apply_next(applied: &mut Applied, log: &SegmentLog) -> Result<bool, StorageError> {
    let next = applied.log_id.map_or(0, |id| id.index + 1);
    let slots = log.index().range(next, next + BATCH);
    let entries = log.load(slots)?;
    let found_more = !entries.is_empty();
    for entry in entries {
        applied.apply(entry);
    }
    Ok(found_more)
}

/// Writes the storage of a node that begins with this state, and with an empty log.
pub fn found(dir: &Path, applied: &Applied) -> Result<(), StorageError> {
    found_on(&Arc::new(RealDisk), dir, applied)
}

/// Like [`found`], for a state whose log id has a term above zero. The node also gets a vote in
/// that term, so that its first election is in a later one.
pub fn found_in_term(dir: &Path, node: NodeId, applied: &Applied) -> Result<(), StorageError> {
    if let Some(LogId { leader_id, .. }) = applied.log_id {
        let vote = Vote::new(leader_id.term, leader_id.node_id);
        create_with_vote(&dir.join("log"), node, vote)?;
    }
    found(dir, applied)
}

/// [`found`] on another disk, for kms-sim.
pub fn found_on(
    disk: &Arc<impl Disk + 'static>,
    dir: &Path,
    applied: &Applied,
) -> Result<(), StorageError> {
    let disk: Arc<dyn Disk> = disk.clone();
    let io = |source| StorageError::Io {
        path: dir.to_owned(),
        source,
    };
    let snapshots = dir.join("snapshots");
    disk.create_dir(&snapshots).map_err(io)?;
    let _lock = storage::lock(&*disk, dir)?;
    let level = LevelMark::open(&disk, dir, Level::NEWEST).map_err(io)?;
    let coverage = Coverage::default();
    let store = SnapshotStore::open(disk.clone(), &snapshots, coverage, level).map_err(io)?;
    store.save(applied).map_err(io)?;
    storage::sync_dir(&*disk, dir).map_err(io)
}
