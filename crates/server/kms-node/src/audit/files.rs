//! What becomes of full audit files. Each is compressed, another node of the Region gets a copy,
//! the place that the operator has named gets one, and the oldest are deleted when they are more,
//! or older, than is to stay. Each deletion is a record, so that what is left still verifies (G2).

use kms_archive::{Archive, BoxError};
use kms_audit::{
    AuditError, AuditLog, Copies, DELETED, Event, FullFile, Record, Retention, UserIdentity,
};
use kms_engine::{entropy::OsEntropy, group::Group, rounds::next_round};
use kms_raft::{NodeIncarnation, blocking};
use kms_types::{Entropy, NodeId, Region, Timestamp};
use serde_json::json;
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::PathBuf,
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;

use crate::audit::copies::{audit_copy_holders, copy_audit_file, has_partial_audit_copy};
use crate::audit::{archive::AuditArchive, backups::AuditBackups};
use crate::telemetry::task_alarms;

/// Between two looks at whether there is something to do.
const INTERVAL: Duration = Duration::from_secs(5);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(3600);
/// After this many failures a node is left alone until the next round: it is probably down.
const MAX_FAILED_COPIES: usize = 4;

/// Looks after the full files of this node's log, and after its copies of others'.
pub(crate) struct AuditFiles {
    pub(crate) audit: AuditLog,
    pub(crate) copies: Arc<Copies>,
    pub(crate) group: Group,
    pub(crate) region: Region,
    pub(crate) retention: Retention,
    pub(crate) archive: Option<Archive>,
    pub(crate) backups: Option<Arc<AuditBackups>>,
    pub(crate) is_compressing: bool,
}

/// What was done since the process began; what was done before is found out again.
#[derive(Default)]
struct Done {
    /// The nodes that `copied` is about, in the order of preference.
    holders: Vec<(NodeId, NodeIncarnation)>,
    /// For each file, the nodes that were asked, and whether each has a copy.
    copied: BTreeMap<FullFile, BTreeMap<NodeId, bool>>,
    archive: Option<AuditArchive>,
    /// When to look for expired records in the backups, unless a file is deleted before.
    next_expiry: Option<Instant>,
}

/// While this stays the same, nothing new is to be done. There may be many thousands of files.
#[derive(PartialEq)]
struct Occasion {
    records_in_full_files: u64,
    members: BTreeMap<NodeId, NodeIncarnation>,
    /// Of Region time: files grow old, and people move them.
    minute: u64,
}

impl AuditFiles {
    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        // Side by side: to learn the age of a thousand copies takes minutes.
        tokio::join!(self.look_after_own(), self.look_after_copies());
    }

    async fn look_after_copies(&self) {
        let mut archived = BTreeSet::new();
        let mut finished = None;
        loop {
            next_round(INTERVAL).await;
            let now = self.group.applied().state.region_time();
            if finished.replace(minute(now)) == Some(minute(now)) {
                continue;
            }
            let deleted = self.delete_outdated_copies(now, &mut archived).await;
            task_alarms::observe("delete old copies of audit files", &deleted);
            if let Err(error) = deleted {
                tracing::warn!(%error, "cannot delete old copies of audit files");
            }
        }
    }

    /// A node archives its own files. Those of a lost one exist only as copies, so they go first.
    async fn delete_outdated_copies(
        &self,
        now: Timestamp,
        archived: &mut BTreeSet<(PathBuf, u64)>,
    ) -> Result<(), BoxError> {
        if let Some(archive) = self
            .archive
            .clone()
            .filter(|_| self.retention != Retention::default())
        {
            let archive = AuditArchive::new(archive, self.region.clone());
            let copies = self.copies.clone();
            let members = self.group.member_ids().into_iter().collect();
            for file in blocking(move || copies.orphaned_files(&members, now)).await?? {
                if !archived.contains(&file) {
                    archive.store_orphan(file.0.clone()).await?;
                    archived.insert(file);
                }
            }
        }
        // A lost log cannot record its own deletions any more.
        let copies = self.copies.clone();
        for end in blocking(move || copies.outdated_former_logs(now)).await?? {
            self.audit.append(self.deletion_record(json!(end))).await?;
        }
        let copies = self.copies.clone();
        Ok(blocking(move || copies.delete_outdated(now)).await??)
    }

    async fn look_after_own(&self) {
        let archive = self.archive.clone();
        let mut done = Done {
            archive: archive.map(|archive| AuditArchive::new(archive, self.region.clone())),
            ..Done::default()
        };
        let mut finished = None;
        loop {
            next_round(INTERVAL).await;
            let occasion = Some(self.occasion());
            if finished != occasion && self.look_after_all(&mut done).await {
                finished = occasion;
            }
        }
    }

    fn occasion(&self) -> Occasion {
        let state = &self.group.applied().state;
        Occasion {
            records_in_full_files: self.audit.records_in_full_files(),
            members: self.group.member_incarnations(),
            minute: minute(state.region_time()),
        }
    }

    /// False if something is left for the next round.
    async fn look_after_all(&self, done: &mut Done) -> bool {
        let audit = self.audit.clone();
        let Ok(Ok(files)) = blocking(move || audit.full_files()).await else {
            return false;
        };
        let is_compressed = self.compress_all(&files).await;
        let is_copied = self.copy_all(&files, done).await;
        let archived = match &mut done.archive {
            Some(archive) => archive.store_all(&files).await.inspect_err(|error| {
                let to = archive.archive.location();
                tracing::warn!(%error, %to, "full audit files are not archived yet");
            }),
            None => Ok(()),
        };
        task_alarms::observe("archive audit files", &archived);
        let deleted = self.delete_outdated(files, done).await;
        task_alarms::observe("delete old audit files", &deleted);
        let deleted =
            deleted.inspect_err(|error| tracing::warn!(%error, "cannot delete old audit files"));
        is_compressed && is_copied && archived.is_ok() && deleted.is_ok()
    }

    /// False if the round was too short. The newest first: after an upgrade there may be thousands,
    /// for which no new copy is to wait.
    async fn compress_all(&self, files: &[FullFile]) -> bool {
        if !self.is_compressing {
            return true;
        }
        let mut files = files.to_vec();
        let until = Instant::now() + INTERVAL;
        let compress = move || {
            while let Some(file) = files.pop_if(|_| Instant::now() < until) {
                let compressed = file.compress();
                task_alarms::observe(
                    &format!("compress the audit file {}", file.name()),
                    &compressed,
                );
                let Err(error) = compressed else {
                    continue;
                };
                let file = file.name();
                tracing::warn!(%error, file, "an audit file is not compressed yet");
                // The others would be compressed in vain as well.
                if error.kind() == io::ErrorKind::StorageFull {
                    return true;
                }
            }
            files.is_empty()
        };
        blocking(compress).await.unwrap_or_default()
    }

    /// Copies each file to the preferred holder, so that one node has the whole log, and to the
    /// next one while that is down. Also completes the partial copies on other nodes. Returns
    /// `false` if something is left to do.
    async fn copy_all(&self, files: &[FullFile], done: &mut Done) -> bool {
        let holders = audit_copy_holders(&self.group);
        // A copy is gone with the disk that had it.
        if done.holders != holders {
            done.copied.clear();
            done.holders.clone_from(&holders);
        }
        let there: BTreeSet<&FullFile> = files.iter().collect();
        done.copied.retain(|file, _| there.contains(file));
        let mut is_done = true;
        for (rank, (node, _)) in holders.into_iter().enumerate() {
            let mut failures = 0;
            for file in files {
                let copies = done.copied.entry(file.clone()).or_default();
                let is_needed = rank == 0 || !copies.values().any(|has_copy| *has_copy);
                if copies
                    .get(&node)
                    .is_some_and(|has_copy| *has_copy || !is_needed)
                {
                    continue;
                }
                match self.copy(node, file, is_needed).await {
                    Ok(has_copy) => _ = copies.insert(node, has_copy),
                    Err(error) => {
                        let file = file.name();
                        tracing::debug!(%error, file, node, "an audit file is not copied yet");
                        is_done = false;
                        failures += 1;
                        if failures == MAX_FAILED_COPIES {
                            break;
                        }
                    }
                }
            }
        }
        let is_safe = done
            .copied
            .values()
            .all(|copies| copies.values().any(|has_copy| *has_copy));
        task_alarms::observe(
            "copy full audit files",
            &is_safe.then_some(()).ok_or("no other node takes them"),
        );
        is_done
    }

    /// Returns whether `node` has a complete copy now. It gets one if it has a partial one.
    async fn copy(&self, node: NodeId, file: &FullFile, is_needed: bool) -> io::Result<bool> {
        let log_id = self.audit.id();
        if !is_needed && !has_partial_audit_copy(&self.group, node, log_id, file).await? {
            return Ok(false);
        }
        copy_audit_file(&self.group, node, log_id, file).await?;
        Ok(true)
    }

    async fn delete_outdated(&self, files: Vec<FullFile>, done: &mut Done) -> Result<(), BoxError> {
        let backups = self
            .backups
            .as_deref()
            .filter(|backups| backups.is_enabled());
        let deleted = self.delete_verified(files, backups, done).await;
        // Also after a failure, because this frees space in a location that is full.
        let began = Instant::now();
        if let Some(backups) = backups.filter(|_| self.retention != Retention::default())
            && done.next_expiry.is_none_or(|due| due <= began)
        {
            backups.delete_expired(self.retention).await?;
            done.next_expiry = Some(began + EXPIRY_INTERVAL);
        }
        deleted
    }

    /// Deletes a file only once its content is verified in the archive and in the backups.
    async fn delete_verified(
        &self,
        files: Vec<FullFile>,
        backups: Option<&AuditBackups>,
        done: &mut Done,
    ) -> Result<(), BoxError> {
        let now = self.group.applied().state.region_time();
        let retention = self.retention;
        for file in blocking(move || retention.outdated(files, now)).await? {
            if let Some(archive) = &done.archive {
                archive.store_verified(&file).await?;
            }
            if let Some(backups) = backups {
                backups.store_verified(&file).await?;
            }
            self.delete(file).await?;
            done.next_expiry = None;
        }
        Ok(())
    }

    async fn delete(&self, file: FullFile) -> io::Result<()> {
        let record = self.record_of(&file);
        let recorded = self.audit.append(record.clone()).await;
        if let Err(error) = &recorded
            && !matches!(error, AuditError::Full { .. })
        {
            return Err(io::Error::other(error.clone()));
        }
        let removed = file.clone();
        let removed = blocking(move || removed.remove()).await;
        removed.map_err(io::Error::other)??;
        tracing::info!(file = file.name(), "deleted an old audit file");
        // On a full disk there is room for the record only now.
        if recorded.is_err() {
            let recorded = self.audit.append(record).await;
            recorded.map_err(io::Error::other)?;
        }
        Ok(())
    }

    fn record_of(&self, file: &FullFile) -> Record<'static> {
        let records = file.records();
        let parameters = json!({
            "file": file.name(),
            "records": records.as_ref().map(|records| records.end - records.start),
            // All of them, since the records of earlier deletions are deleted as well.
            "deletedUntil": records.map(|records| records.end),
        });
        self.deletion_record(parameters)
    }

    fn deletion_record(&self, parameters: serde_json::Value) -> Record<'static> {
        let entropy: &mut dyn Entropy = &mut OsEntropy;
        let identity = UserIdentity::service("node.meridian.internal");
        let time = self.group.record_time();
        let event = Event::Operator(DELETED);
        Record::builder(event, identity, time, &self.region, entropy.array())
            .request_parameters(parameters)
            .build()
    }
}

fn minute(time: Timestamp) -> u64 {
    time.as_millis() / 60_000
}
