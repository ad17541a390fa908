//! What becomes of full audit files. Each is compressed, another node of the Region gets a copy,
//! the place that the operator has named gets one, and the oldest are deleted when they are more,
//! or older, than is to stay. Each deletion is a record, so that what is left still verifies (G2).

use kms_archive::{Archive, BoxError, Content};
use kms_audit::{
    AuditError, AuditLog, Copies, DELETED, Event, FullFile, Record, Retention, UserIdentity,
};
use kms_engine::{entropy::OsEntropy, group::Group, rounds::next_round};
use kms_os::file::has_same_bytes;
use kms_raft::{NodeIncarnation, blocking};
use kms_types::{Entropy, NodeId, Region, Timestamp};
use serde_json::json;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{self, Read, Seek, Write},
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;

use crate::audit::copies::{audit_copy_holders, copy_audit_file, has_partial_audit_copy};
use crate::telemetry::task_alarms;

/// Between two looks at whether there is something to do.
const INTERVAL: Duration = Duration::from_secs(5);
/// An archive is listed about once a minute, and less often if it is so large that this takes long.
const LISTING_PAUSE_FACTOR: u32 = 300;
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
    pub(crate) is_compressing: bool,
}

/// What was done since the process began; what was done before is found out again.
#[derive(Default)]
struct Done {
    /// The nodes that `copied` is about, in the order of preference.
    holders: Vec<(NodeId, NodeIncarnation)>,
    /// For each file, the nodes that were asked, and whether each has a copy.
    copied: BTreeMap<FullFile, BTreeMap<NodeId, bool>>,
    /// What the archive has; not known before it was asked.
    archived: Option<BTreeSet<String>>,
    /// When to check again that the archive is still there.
    next_listing: Option<Instant>,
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
        let mut finished = None;
        loop {
            next_round(INTERVAL).await;
            let now = self.group.applied().state.region_time();
            if finished.replace(minute(now)) == Some(minute(now)) {
                continue;
            }
            let copies = self.copies.clone();
            let deleted = blocking(move || copies.delete_outdated(now))
                .await
                .flatten();
            task_alarms::observe("delete old copies of audit files", &deleted);
            if let Err(error) = deleted {
                tracing::warn!(%error, "cannot delete old copies of audit files");
            }
        }
    }

    async fn look_after_own(&self) {
        let mut done = Done::default();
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
        let archived = match &self.archive {
            Some(archive) => self
                .keep_all(archive, &files, done)
                .await
                .inspect_err(|error| {
                    let to = archive.location();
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

    async fn keep_all(
        &self,
        archive: &Archive,
        files: &[FullFile],
        done: &mut Done,
    ) -> Result<(), BoxError> {
        let began = Instant::now();
        if done.next_listing.is_none_or(|due| due <= began) {
            let stored = archive.list().await?.into_iter();
            // Only the first listing counts, so that what a lifecycle rule deletes stays deleted.
            done.archived
                .get_or_insert_with(|| stored.map(|stored| stored.name).collect());
            done.next_listing = Some(began + began.elapsed() * LISTING_PAUSE_FACTOR);
        }
        let archived = done.archived.get_or_insert_default();
        for file in files {
            if !self.is_among(archived, file) {
                let file = file.clone();
                let (name, file) = blocking(move || file.stored()).await??;
                let name = self.archived_name(&name);
                archive.keep(&name, FileContent(file)).await?;
                archived.insert(name);
            }
        }
        Ok(())
    }

    /// Compressed or not.
    fn is_among(&self, archived: &BTreeSet<String>, file: &FullFile) -> bool {
        let mut names = file.names().into_iter();
        names.any(|name| archived.contains(&self.archived_name(&name)))
    }

    /// Nodes of several Regions may share one place.
    fn archived_name(&self, name: &str) -> String {
        format!("{}-{name}", self.region)
    }

    async fn delete_outdated(&self, files: Vec<FullFile>, done: &Done) -> io::Result<()> {
        let now = self.group.applied().state.region_time();
        let retention = self.retention;
        let outdated = blocking(move || retention.outdated(files, now)).await;
        for file in outdated.map_err(io::Error::other)? {
            let archived = done.archived.as_ref();
            let is_archived = archived.is_some_and(|all| self.is_among(all, &file));
            if self.archive.is_some() && !is_archived {
                return Ok(());
            }
            self.delete(file).await?;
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

/// A full file as it goes to an archive.
struct FileContent(File);

impl Content for FileContent {
    fn write(&mut self, out: &mut dyn Write) -> Result<(), BoxError> {
        self.0.rewind()?;
        io::copy(&mut self.0, out)?;
        Ok(())
    }

    fn check(&mut self, input: &mut dyn Read) -> Result<(), BoxError> {
        self.0.rewind()?;
        match has_same_bytes(&self.0, input)? {
            true => Ok(()),
            false => Err("the archived copy does not match the audit file".into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_an_archive_has_is_compared_to_its_end() {
        let text = vec![b'x'; (1 << 20) + 7];
        let mut content = FileContent(tempfile::tempfile().unwrap());
        content.0.write_all(&text).unwrap();
        let mut written = Vec::new();
        content.write(&mut written).unwrap();
        assert_eq!(written, text);
        content.check(&mut written.as_slice()).unwrap();
        for wrong in [&text[1..], &[&text[..], b"x"].concat(), b""] {
            assert!(content.check(&mut &wrong[..]).is_err());
        }
    }
}
