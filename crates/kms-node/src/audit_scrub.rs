//! Has the compressed audit files of this node, and its copies, read after each start and then once
//! a week, and tells the operator of damage.

use kms_audit::{AuditLog, Copies, FullFile, Scrub};
use kms_raft::blocking;
use std::{
    collections::BTreeSet,
    io,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::time::Instant;

use crate::rounds::next_round;

/// Between two files: a hundredth of a processor, and ten thousand files in fourteen hours.
const STEP: Duration = Duration::from_secs(5);
/// From the beginning of one pass to that of the next.
const PERIOD: Duration = Duration::from_secs(7 * 86_400);

/// The files, and which of them are damaged.
pub(crate) struct AuditScrub {
    audit: AuditLog,
    copies: Arc<Copies>,
    damaged: Mutex<BTreeSet<PathBuf>>,
}

impl AuditScrub {
    pub(crate) fn new(audit: AuditLog, copies: Arc<Copies>) -> Self {
        Self {
            audit,
            copies,
            damaged: Mutex::default(),
        }
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut scrub = Scrub::default();
        let mut next_pass = Instant::now();
        loop {
            next_round(STEP).await;
            if scrub.is_through() && Instant::now() >= next_pass {
                match self.files().await {
                    Ok(files) => {
                        scrub.begin(files);
                        next_pass = Instant::now() + PERIOD;
                    }
                    Err(error) => tracing::debug!(%error, "audit files are not listed yet"),
                }
            }
            if scrub.is_through() && scrub.damaged().next().is_none() {
                continue;
            }
            let stepped = blocking(move || {
                scrub.step();
                scrub
            });
            scrub = stepped.await.unwrap_or_default();
            self.note(scrub.damaged().map(FullFile::compressed_path).collect());
        }
    }

    /// What an operator should know.
    pub(crate) fn alarm(&self) -> Option<String> {
        let damaged = self.damaged();
        let first = damaged.first()?;
        let others = match damaged.len() - 1 {
            0 => String::new(),
            more => format!(", and {more} more that the node's log names"),
        };
        Some(format!(
            "the audit file `{}` is damaged{others}: put the file of that name from another node \
             (`audit`, `audit-copies`) or from the archive in its place",
            first.display()
        ))
    }

    pub(crate) fn damaged_count(&self) -> usize {
        self.damaged().len()
    }

    /// This node's own last, which are read first.
    async fn files(&self) -> io::Result<Vec<FullFile>> {
        let audit = self.audit.clone();
        let copies = self.copies.clone();
        let listed = blocking(move || Ok([copies.files()?, audit.full_files()?].concat()));
        listed.await.map_err(io::Error::other)?
    }

    fn note(&self, found: BTreeSet<PathBuf>) {
        let mut known = self.damaged();
        for path in found.difference(&known) {
            tracing::warn!(path = %path.display(), "an audit file is damaged");
        }
        *known = found;
    }

    fn damaged(&self) -> MutexGuard<'_, BTreeSet<PathBuf>> {
        self.damaged.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
