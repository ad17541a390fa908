//! The module `rules` as kms-sim builds it: every function follows its rule, unless the known bug
//! that breaks the rule is switched on ([`crate::seeded`]).

use crate::disk::{Disk, DiskFile};
use crate::seeded::{Bug, is};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

#[path = "rules.rs"]
mod sound;

pub(crate) fn sync_batch(file: &mut dyn DiskFile) -> io::Result<()> {
    match is(Bug::AnswerBeforeSync) {
        true => Ok(()),
        false => sound::sync_batch(file),
    }
}

pub(crate) fn end_on_failure<E>(written: Result<(), E>, end: impl FnOnce(&E)) -> Result<(), E> {
    match is(Bug::IgnoreFailedWrite) {
        true => Ok(()),
        false => sound::end_on_failure(written, end),
    }
}

pub(crate) async fn store_vote<E>(written: impl Future<Output = Result<(), E>>) -> Result<(), E> {
    match is(Bug::ForgetVote) {
        true => Ok(()),
        false => sound::store_vote(written).await,
    }
}

pub(crate) fn sync_name(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    match is(Bug::SkipDirectorySync) {
        true => Ok(()),
        false => sound::sync_name(disk, dir),
    }
}

pub(crate) fn cut_torn_tail(file: &mut dyn DiskFile, valid_bytes: u64) -> io::Result<()> {
    match is(Bug::KeepTornTail) {
        true => Ok(()),
        false => sound::cut_torn_tail(file, valid_bytes),
    }
}

pub(crate) fn replay_truncation<T>(entries: &mut BTreeMap<u64, T>, keep: Option<u64>) {
    if !is(Bug::IgnoreTruncation) {
        sound::replay_truncation(entries, keep);
    }
}

pub(crate) fn replay_entry<T>(entries: &mut BTreeMap<u64, T>, index: u64, entry: T) {
    if !is(Bug::IgnoreTruncation) || !entries.contains_key(&index) {
        sound::replay_entry(entries, index, entry);
    }
}

pub(crate) fn is_intact<Sum: PartialEq>(stored: Sum, found: Sum) -> bool {
    is(Bug::TrustStoredState) || sound::is_intact(stored, found)
}

pub(crate) fn sync_snapshot(file: &mut dyn DiskFile) -> io::Result<()> {
    match is(Bug::PurgeBeforeDurable) {
        true => Ok(()),
        false => sound::sync_snapshot(file),
    }
}

pub(crate) fn sync_state(sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    match is(Bug::PurgeBeforeDurable) {
        true => Ok(()),
        false => sound::sync_state(sync),
    }
}

pub(crate) fn lacks(acknowledged: u64, index: u64) -> bool {
    !is(Bug::CommitPastHolder) && sound::lacks(acknowledged, index)
}

pub(crate) fn earlier_leases(end: Instant) -> Option<Instant> {
    sound::earlier_leases(end).filter(|_| !is(Bug::ForgetEarlierLeases))
}

pub(crate) fn with_drift(lease: Duration) -> Duration {
    match is(Bug::NoDriftMargin) {
        true => lease,
        false => sound::with_drift(lease),
    }
}

pub(crate) fn leased_index(confirmed: u64, known: u64) -> u64 {
    match is(Bug::HolderIgnoresEntries) {
        true => confirmed,
        false => sound::leased_index(confirmed, known),
    }
}
