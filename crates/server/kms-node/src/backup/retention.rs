//! Deletes the backups that a new one has made unnecessary, and no others.

use kms_archive::{BackupName, Retention, outdated};
use kms_backup::{About, Lineage};
use kms_state::RegionPosition;
use std::collections::BTreeSet;

use super::{BackupFile, Catalog, FileError};

/// Returns the files that may be deleted now that the whole backup `name` is complete, in the order
/// in which to delete them.
///
/// A chain is considered only if `newest` provably continues each of its files, and each has the
/// trigger of `newest`. `has_been_at` is [`kms_state::State::has_been_at`] of the new backup. A
/// chain with a `damaged` file is kept, and does not count towards the retention.
pub fn expired(
    catalog: &Catalog,
    name: &BackupName,
    newest: &About,
    has_been_at: impl Fn(&RegionPosition) -> bool,
    retention: Retention,
    damaged: &BTreeSet<String>,
) -> Vec<BackupName> {
    let trigger = newest.provenance().trigger;
    let is_superseded = |file: &BackupFile| {
        file.header.as_ref().is_ok_and(|header| {
            header.about.provenance().trigger == trigger
                && newest.lineage(&header.about, &has_been_at) == Lineage::Continues
        })
    };
    let mut names = Vec::new();
    let mut protected = BTreeSet::new();
    for file in catalog.files() {
        let Some(name) = file.parsed_name() else {
            continue;
        };
        // Another spelling of a name must not cause the deletion of the file with the usual one.
        if is_superseded(file) && name.to_string() == file.name && !damaged.contains(&file.name) {
            names.push(name);
        } else if file.header != Err(FileError::Removed) {
            protected.insert(name.of_whole());
        }
    }
    names.retain(|name| !protected.contains(&name.of_whole()));
    let expired = outdated(&names, name, retention);
    expired.into_iter().cloned().collect()
}
