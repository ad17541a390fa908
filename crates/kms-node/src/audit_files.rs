//! What becomes of full audit files. Another node of the Region gets a copy of each, the place that
//! the operator has named gets one, and the oldest are deleted when they are more, or older, than
//! is to stay. Each deletion is a record, so that what is left still verifies (G2).

use kms_archive::{Archive, ArchiveError, BoxError, Content};
use kms_audit::{AuditError, AuditLog, DELETED, Event, FullFile, Record, Retention, UserIdentity};
use kms_raft::blocking;
use kms_types::{Entropy, NodeId, Region};
use serde_json::json;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{self, Read, Write},
    path::PathBuf,
    time::Duration,
};

use crate::{entropy::OsEntropy, group::Group, rounds::next_round};

/// Between two looks at what is full.
const INTERVAL: Duration = Duration::from_secs(5);

/// Looks after the full files of this node's log.
pub(crate) struct AuditFiles {
    pub(crate) audit: AuditLog,
    pub(crate) group: Group,
    pub(crate) region: Region,
    pub(crate) retention: Retention,
    pub(crate) archive: Option<Archive>,
}

/// What was done since the process began; what was done before is found out again.
#[derive(Default)]
struct Done {
    /// Who has a copy of each file.
    copied: BTreeMap<PathBuf, NodeId>,
    /// What the archive has; not known before it was asked.
    archived: Option<BTreeSet<String>>,
}

impl AuditFiles {
    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        let mut done = Done::default();
        loop {
            next_round(INTERVAL).await;
            let audit = self.audit.clone();
            let Ok(Ok(files)) = blocking(move || audit.full_files()).await else {
                continue;
            };
            // A copy is gone with the machine that had it.
            done.copied.retain(|path, node| {
                let is_there = files.iter().any(|file| file.path() == path);
                is_there && self.group.has_member(*node)
            });
            for file in &files {
                self.copy(file, &mut done).await;
            }
            if let Some(archive) = &self.archive
                && let Err(error) = self.keep_all(archive, &files, &mut done).await
            {
                tracing::warn!(
                    %error,
                    to = %archive.location(),
                    "full audit files are not archived yet"
                );
            }
            if let Err(error) = self.delete_outdated(files, &done).await {
                tracing::warn!(%error, "old audit files stay");
            }
        }
    }

    async fn copy(&self, file: &FullFile, done: &mut Done) {
        if done.copied.contains_key(file.path()) {
            return;
        }
        match self.group.copy_audit_file(file).await {
            Ok(Some(node)) => {
                done.copied.insert(file.path().to_owned(), node);
            }
            // A Region of one node has no other place for it.
            Ok(None) => {}
            Err(error) => {
                tracing::debug!(
                    %error,
                    file = file.name(),
                    "no other node has a copy of an audit file yet"
                );
            }
        }
    }

    async fn keep_all(
        &self,
        archive: &Archive,
        files: &[FullFile],
        done: &mut Done,
    ) -> Result<(), ArchiveError> {
        let archived = match &mut done.archived {
            Some(archived) => archived,
            None => {
                let stored = archive.list().await?.into_iter();
                done.archived
                    .insert(stored.map(|stored| stored.name).collect())
            }
        };
        for file in files {
            let name = self.archived_name(file);
            if !archived.contains(&name) {
                archive.keep(&name, FileContent(file.clone())).await?;
                archived.insert(name);
            }
        }
        Ok(())
    }

    /// Nodes of several Regions may share one place.
    fn archived_name(&self, file: &FullFile) -> String {
        format!("{}-{}", self.region, file.name())
    }

    async fn delete_outdated(&self, files: Vec<FullFile>, done: &Done) -> io::Result<()> {
        let now = self.group.applied().state.region_time();
        let retention = self.retention;
        let outdated = blocking(move || retention.outdated(files, now)).await;
        for file in outdated.map_err(io::Error::other)?? {
            let name = self.archived_name(&file);
            let is_archived = done
                .archived
                .as_ref()
                .is_some_and(|all| all.contains(&name));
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

/// A full file as it goes to an archive.
struct FileContent(FullFile);

impl Content for FileContent {
    fn write(&mut self, out: &mut dyn Write) -> Result<(), BoxError> {
        io::copy(&mut File::open(self.0.path())?, out)?;
        Ok(())
    }

    fn check(&mut self, input: &mut dyn Read) -> Result<(), BoxError> {
        let mut own = File::open(self.0.path())?;
        let mut expected = vec![0; 1 << 20];
        let mut found = Vec::new();
        loop {
            let length = own.read(&mut expected)?;
            found.clear();
            input.take(length.max(1) as u64).read_to_end(&mut found)?;
            if expected.get(..length) != Some(&found) {
                return Err("what was read back is not the audit file".into());
            }
            if length == 0 {
                return Ok(());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_audit::AuditOptions;

    #[test]
    fn what_an_archive_has_is_compared_to_its_end() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("audit-1-20261224T120000Z.jsonl");
        let text = vec![b'x'; (1 << 20) + 7];
        std::fs::write(path, &text).unwrap();
        let audit = AuditLog::open_with(directory.path(), 1, AuditOptions::default()).unwrap();
        let mut content = FileContent(audit.full_files().unwrap().remove(0));
        let mut written = Vec::new();
        content.write(&mut written).unwrap();
        assert_eq!(written, text);
        content.check(&mut written.as_slice()).unwrap();
        for wrong in [&text[1..], &[&text[..], b"x"].concat(), b""] {
            assert!(content.check(&mut &wrong[..]).is_err());
        }
    }
}
