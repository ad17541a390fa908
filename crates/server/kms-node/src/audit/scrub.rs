//! Reads the compressed audit files of this node and its copies after each start, whenever one has
//! changed, and once a week, and tells the operator of damage.

use crate::telemetry::{
    metrics::{Page, whole},
    task_alarms,
};
use kms_audit::{AuditLog, Copies, FullFile, Scrub};
use kms_engine::rounds::next_round;
use kms_raft::blocking;
use parking_lot::Mutex;
use std::{collections::BTreeSet, io, path::PathBuf, sync::Arc, time::Duration};
use tokio::time::Instant;

/// Between two files: a hundredth of a processor, and ten thousand files in fourteen hours.
const STEP: Duration = Duration::from_secs(5);
/// From the beginning of one pass to that of the next.
const PERIOD: Duration = Duration::from_secs(7 * 86_400);
/// The pause between two listings grows by this much with each file, which keeps them cheap.
const LISTING_PAUSE_PER_FILE: Duration = Duration::from_millis(50);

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
        let mut next_listing = Instant::now();
        loop {
            next_round(STEP).await;
            let now = Instant::now();
            let mut files = None;
            if now >= next_listing {
                let listed = self.files().await;
                task_alarms::observe("list the audit files", &listed);
                files = listed
                    .inspect_err(|error| tracing::warn!(%error, "cannot list the audit files"))
                    .ok();
            }
            if let Some(files) = &files {
                next_listing = now + LISTING_PAUSE_PER_FILE.mul_f64(files.len() as f64);
                if scrub.is_through() && now >= next_pass {
                    scrub.begin(files.clone());
                    next_pass = now + PERIOD;
                }
            } else if scrub.is_through() && scrub.damaged().next().is_none() {
                continue;
            }
            let stepped = blocking(move || {
                if let Some(files) = files {
                    scrub.follow(&files);
                }
                scrub.step();
                scrub
            });
            scrub = stepped.await.unwrap_or_default();
            self.note(scrub.damaged().map(FullFile::compressed_path).collect());
        }
    }

    /// What an operator should know.
    pub(crate) fn alarm(&self) -> Option<String> {
        let damaged = self.damaged.lock();
        let first = damaged.first()?;
        let others = match damaged.len() - 1 {
            0 => String::new(),
            more => format!(", as are {more} more listed in the node's log"),
        };
        Some(format!(
            "the audit file `{}` is damaged{others}: replace it with the file of the same name \
             from another node (`audit`, `audit-copies`) or from the archive",
            first.display()
        ))
    }

    pub(crate) fn write_metrics(&self, page: &mut Page) {
        page.gauge(
            "meridian_audit_files_damaged",
            "Damaged compressed audit files on this node, including copies.",
            whole(self.damaged.lock().len() as u64),
        );
    }

    /// This node's own last, which are read first.
    async fn files(&self) -> io::Result<Vec<FullFile>> {
        let audit = self.audit.clone();
        let copies = self.copies.clone();
        let listed = blocking(move || Ok([copies.files()?, audit.full_files()?].concat()));
        listed.await.map_err(io::Error::other)?
    }

    fn note(&self, found: BTreeSet<PathBuf>) {
        let mut known = self.damaged.lock();
        for path in found.difference(&known) {
            tracing::warn!(path = %path.display(), "an audit file is damaged");
        }
        *known = found;
    }
}
