//! The single steps and checks that durability and leases rest on. Each is a function of its own,
//! so that the rule can be read by itself, and so that kms-sim can leave out one at a time and see
//! that it notices.

use crate::disk::{Disk, DiskFile};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

/// A batch of the log is answered only after its fsync (A2).
pub(crate) fn sync_batch(file: &mut dyn DiskFile) -> io::Result<()> {
    file.sync()
}

/// A failed write or fsync ends the process before anybody is answered (A2). It is not tried again:
/// the kernel may have dropped the pages, and a second fsync would succeed without them.
pub(crate) fn end_on_failure<E>(written: Result<(), E>, end: impl FnOnce(&E)) -> Result<(), E> {
    written.inspect_err(end)
}

/// A vote is durable before it is given (A2): a node that forgot it could vote twice in one term.
pub(crate) async fn store_vote<E>(written: impl Future<Output = Result<(), E>>) -> Result<(), E> {
    written.await
}

/// A new log file is used only once its name is durable (A1): an fsync of the file alone does not
/// keep the entry in the directory.
pub(crate) fn sync_name(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    disk.sync_dir(dir)
}

/// A torn tail is cut off before anything is written behind it (A4): an unfinished batch with a
/// later one behind it is taken for damage at the next start.
pub(crate) fn cut_torn_tail(file: &mut dyn DiskFile, valid_bytes: u64) -> io::Result<()> {
    file.cut(valid_bytes)
}

/// Entries that a leader made void stay void after a restart (A1).
pub(crate) fn replay_truncation<T>(entries: &mut BTreeMap<u64, T>, keep: Option<u64>) {
    match keep {
        Some(keep) => entries.retain(|index, _| *index <= keep),
        None => entries.clear(),
    }
}

/// What was written last at an index is the entry there (A1).
pub(crate) fn replay_entry<T>(entries: &mut BTreeMap<u64, T>, index: u64, entry: T) {
    entries.insert(index, entry);
}

/// A stored state is used only if no record of it was lost or changed (A3).
pub(crate) fn is_intact<Sum: PartialEq>(stored: Sum, found: Sum) -> bool {
    stored == found
}

/// A snapshot is durable before the log that it covers may be purged (A1) ...
pub(crate) fn sync_snapshot(file: &mut dyn DiskFile) -> io::Result<()> {
    file.sync()
}

/// ... and so is the stored state, which is rebuilt from snapshot and log.
pub(crate) fn sync_state(sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    sync()
}

/// An entry is committed only once every holder of a lease has it (B1).
pub(crate) fn lacks(acknowledged: u64, index: u64) -> bool {
    acknowledged < index
}

/// A new leader commits nothing for as long as a lease of its predecessors may last (B1). A
/// majority confirmed each of those before it elected this one.
pub(crate) fn earlier_leases(end: Instant) -> Option<Instant> {
    Some(end)
}

/// A leader waits a quarter longer than a holder serves, whose clock may be so much slower (B1).
pub(crate) fn with_drift(lease: Duration) -> Duration {
    lease + lease / 4
}

/// A holder applies all that it knows of before it serves (B1): it may be committed by now.
pub(crate) fn leased_index(confirmed: u64, known: u64) -> u64 {
    confirmed.max(known)
}
