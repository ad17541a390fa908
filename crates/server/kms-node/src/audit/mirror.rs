//! Copies new audit records to a second node of the Region every second, so that a lost disk does
//! not take the active file with it.
//!
//! The active file is sent as the beginning of the full file that it will become. The receiver
//! keeps it as a partial copy, which every release does, and `audit_files.rs` completes it later.

use kms_audit::{ActiveTail, AuditLog};
use kms_engine::{group::Group, rounds::next_round};
use kms_raft::{NodeIncarnation, blocking};
use kms_types::NodeId;
use std::{io, sync::Arc, time::Duration};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::audit::copies::{audit_copy_holders, copy_audit_tail};
use crate::telemetry::task_alarms;

const INTERVAL: Duration = Duration::from_secs(1);
/// How long a fallback node gets the records before the preferred one is tried again.
const FALLBACK_PERIOD: Duration = Duration::from_secs(30);
/// How long a node that stops tries to copy its last records.
const FINAL_COPY_TIMEOUT: Duration = Duration::from_secs(1);
/// After this time without a copy, the node's log says so.
const WARN_AFTER: Duration = Duration::from_secs(30);

/// Keeps a copy of the active audit file on another node.
pub(crate) struct AuditMirror {
    audit: AuditLog,
    group: Group,
    /// Every record that was durable before this time has a copy, or there is no other node.
    copied: watch::Sender<Instant>,
    /// Asks for a copy before the interval is over.
    wanted: Arc<Notify>,
    last: Option<LastCopy>,
}

struct LastCopy {
    holder: (NodeId, NodeIncarnation),
    /// When the preferred holder was last tried.
    chosen_at: Instant,
    records: u64,
    tail: ActiveTail,
}

impl AuditMirror {
    pub(crate) fn new(audit: AuditLog, group: Group, wanted: Arc<Notify>) -> Self {
        Self {
            audit,
            group,
            copied: watch::Sender::new(Instant::now()),
            wanted,
            last: None,
        }
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Instant> {
        self.copied.subscribe()
    }

    /// Runs until `stop`, and then copies once more.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        stop.run_until_cancelled(self.copy_forever()).await;
        if !matches!(timeout(FINAL_COPY_TIMEOUT, self.copy()).await, Ok(Ok(true))) {
            tracing::info!("the newest audit records are on this node only");
        }
    }

    async fn copy_forever(&mut self) {
        let mut has_warned = false;
        let mut is_failing = false;
        loop {
            tokio::select! {
                () = next_round(INTERVAL) => {}
                () = self.wanted.notified(), if !is_failing => {}
            }
            let began = Instant::now();
            let copied = self.copy().await;
            is_failing = copied.is_err();
            task_alarms::observe("copy new audit records to another node", &copied);
            match copied {
                Ok(true) => {
                    self.copied.send_replace(began);
                    has_warned = false;
                }
                Err(error) if !has_warned && self.copied.borrow().elapsed() > WARN_AFTER => {
                    tracing::warn!(%error, "no other node has a copy of the newest audit records");
                    has_warned = true;
                }
                Ok(false) | Err(_) => {}
            }
        }
    }

    /// Returns `false` during a rotation, when the end of the previous file may still lack a copy.
    async fn copy(&mut self) -> io::Result<bool> {
        let mut holders = audit_copy_holders(&self.group);
        let records = self.audit.record_count();
        let mut chosen_at = Instant::now();
        if let Some(last) = &self.last
            && let Some(rank) = holders.iter().position(|holder| *holder == last.holder)
            && (rank == 0 || last.chosen_at.elapsed() < FALLBACK_PERIOD)
        {
            if last.records == records {
                return Ok(true);
            }
            if rank > 0 {
                chosen_at = last.chosen_at;
                holders.rotate_left(rank);
            }
        }
        if holders.is_empty() || records == 0 {
            return Ok(true);
        }
        let audit = self.audit.clone();
        let tail = blocking(move || audit.active_tail()).await;
        let Some(tail) = tail.map_err(io::Error::other)?? else {
            return Ok(false);
        };
        let mut result = Ok(());
        for holder in holders {
            result = self.copy_to(holder.0, &tail).await;
            if result.is_ok() {
                self.last = Some(LastCopy {
                    holder,
                    chosen_at,
                    records,
                    tail,
                });
                break;
            }
        }
        result.map(|()| true)
    }

    async fn copy_to(&self, node: NodeId, tail: &ActiveTail) -> io::Result<()> {
        let log_id = self.audit.id();
        // After a rotation, the end of the previous file comes first.
        if let Some(LastCopy { tail: previous, .. }) = &self.last
            && previous.name != tail.name
        {
            let length_bytes = previous.file.metadata()?.len();
            let copy = copy_audit_tail(&self.group, node, log_id, previous, length_bytes);
            copy.await?;
        }
        let copy = copy_audit_tail(&self.group, node, log_id, tail, tail.length_bytes);
        copy.await
    }
}
