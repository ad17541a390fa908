//! Writes this node's audit records to the backup location, so that they outlive the Region.
//!
//! It reads the log's files as any other reader does, so no request waits for it.

use kms_archive::{Archive, BoxError};
use kms_audit::{AuditLog, FullFile, Lines, Retention, compress_slice};
use kms_engine::{entropy::OsEntropy, group::Group, rounds::next_round};
use kms_os::error::explain;
use kms_raft::blocking;
use kms_state::Level;
use kms_transport::CurrentTls;
use kms_types::Incarnation;
use std::{
    collections::{BTreeMap, BTreeSet},
    io::{Cursor, Read, SeekFrom, Write},
    pin::pin,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::{
    sync::{Mutex, Notify, OwnedMutexGuard},
    time::{Instant, sleep, timeout_at},
};

use super::archive::ExactCopy;
use tokio_util::sync::CancellationToken;

use crate::{
    backup::{
        self, BackupPlan, Source,
        audit_segment::{self, SegmentName, end_of, matching_chain, object_digest},
    },
    telemetry::task_alarms,
};

const INTERVAL: Duration = Duration::from_secs(4);
/// A record that is not stored after this time raises an alarm.
const MAX_DELAY: Duration = Duration::from_secs(10);
/// How long a node that stops tries to store its last records.
const FINAL_WRITE_TIMEOUT: Duration = Duration::from_secs(1);
/// A recovered Region leaves the lost logs alone for this long, so that they can be imported.
const IMPORT_PERIOD_MS: u64 = 7 * 86_400_000;
/// Between two checks that the active file's segments still exist.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Older files are checked and written in a twentieth of the time.
const BACKLOG_PAUSE_FACTOR: u32 = 19;
const NEW_RECORDS: &str = "write audit records to the backup location within ten seconds";
const OLD_RECORDS: &str = "write older audit files to the backup location";

pub(crate) struct AuditBackups {
    pub(crate) audit: AuditLog,
    pub(crate) group: Group,
    pub(crate) incarnation: Incarnation,
    pub(crate) plan: Arc<BackupPlan>,
    pub(crate) tls: CurrentTls,
    /// Asks for a check of all full files.
    pub(crate) has_lost_segments: Notify,
    pub(crate) file_locks: FileLocks,
}

/// Keeps two tasks from both finding a part of a full file missing, and storing it twice.
#[derive(Default)]
pub(crate) struct FileLocks(Mutex<BTreeMap<String, Weak<Mutex<()>>>>);

impl FileLocks {
    async fn lock(&self, file: &str) -> OwnedMutexGuard<()> {
        let mut locks = self.0.lock().await;
        locks.retain(|_, lock| lock.strong_count() > 0);
        let entry = locks.entry(stem(file)).or_default();
        let lock = entry.upgrade().unwrap_or_default();
        *entry = Arc::downgrade(&lock);
        drop(locks);
        lock.lock_owned().await
    }
}

/// How far the newest records are stored.
struct Progress {
    records: u64,
    records_in_full_files: u64,
    /// The segments of the active file.
    chain: Vec<SegmentName>,
    checked_at: Instant,
}

impl AuditBackups {
    /// Runs until `stop`, and then stores the last records: the node may never start again.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut progress = Progress {
            records: 0,
            records_in_full_files: self.audit.records_in_full_files(),
            chain: Vec::new(),
            checked_at: Instant::now(),
        };
        let work = async {
            self.group.until_state(|_| self.is_enabled()).await;
            // The backlog has the files that became full before this.
            progress.records_in_full_files = self.audit.records_in_full_files();
            tokio::join!(self.follow(&mut progress), self.work_off_backlog());
        };
        stop.run_until_cancelled(work).await;
        if !self.is_enabled() {
            return;
        }
        // The stop may have interrupted a merge of segments.
        progress.chain.clear();
        let deadline = Instant::now() + FINAL_WRITE_TIMEOUT;
        let stored = timeout_at(deadline, self.store_newest(&mut progress)).await;
        if !matches!(stored, Ok(Ok(()))) {
            tracing::warn!("the newest audit records are not in the backups");
        }
    }

    /// Returns `false` below the feature level of these files.
    pub(crate) fn is_enabled(&self) -> bool {
        self.group.applied().state.level() >= Level::AUDIT_IN_BACKUPS
    }

    /// Reads a full file's segments back, and writes what they lack.
    pub(crate) async fn store_verified(&self, file: &FullFile) -> Result<(), BoxError> {
        let _lock = self.file_locks.lock(file.name()).await;
        let mut intact = Vec::new();
        for segment in self.segments_of(file.name()).await? {
            let mut input = self.location().read(&segment.to_string()).await?;
            let read = move || {
                let mut bytes = Vec::new();
                input.read_to_end(&mut bytes).map(|_| object_digest(&bytes))
            };
            if blocking(read).await?? == segment.digest {
                intact.push(segment);
            }
        }
        self.complete(file, intact).await
    }

    /// Applies the limits to this node's log, and to each log whose node is gone.
    pub(crate) async fn delete_expired(&self, retention: Retention) -> Result<(), BoxError> {
        let state = self.group.applied().state.clone();
        let members = self.group.member_ids();
        let has_had_time = state
            .running_since()
            .is_some_and(|since| state.region_time().millis_since(since) > IMPORT_PERIOD_MS);
        let is_gone = |name: &SegmentName| match name.incarnation == self.incarnation {
            true => name
                .node()
                .is_some_and(|it| it == self.group.node() || !members.contains(&it)),
            false => has_had_time && is_predecessor(&state, name.incarnation),
        };
        let mut logs: BTreeMap<String, Vec<_>> = BTreeMap::new();
        for stored in self.location().list().await? {
            if let Some(name) = SegmentName::parse(&stored.name).filter(is_gone) {
                logs.entry(name.log_id.clone())
                    .or_default()
                    .push((name, stored.bytes));
            }
        }
        // In this order, a file that is rotated meanwhile is not overlooked.
        let audit = self.audit.clone();
        let (active, full) = blocking(move || (audit.active_tail(), audit.full_files())).await?;
        let mut local = BTreeSet::from_iter(full?.iter().map(|file| stem(file.name())));
        local.extend(active?.map(|tail| stem(&tail.name)));
        let oldest_s = retention.oldest_s(state.region_time());
        for stored in logs.into_values() {
            for name in audit_segment::expired(stored, &local, retention.most_bytes, oldest_s) {
                self.location().remove(&name.to_string()).await?;
            }
        }
        Ok(())
    }

    fn location(&self) -> &Archive {
        &self.plan.audit_archive
    }

    async fn follow(&self, progress: &mut Progress) {
        // Every record from before this time is stored.
        let mut stored_until = Instant::now();
        loop {
            let began = Instant::now();
            let due = stored_until + MAX_DELAY;
            let mut round = pin!(self.store_newest(progress));
            // A write to a stalled volume cannot be cancelled, so it is reported and awaited.
            let mut deadline = due.max(began + INTERVAL);
            let result = loop {
                match timeout_at(deadline, &mut round).await {
                    Ok(result) => break result,
                    Err(_) => task_alarms::raise(NEW_RECORDS, "it is too slow"),
                }
                deadline += INTERVAL;
            };
            match result {
                Ok(()) => stored_until = began,
                Err(error) if Instant::now() >= due => {
                    task_alarms::raise(NEW_RECORDS, &explain(&*error))
                }
                Err(_) => {}
            }
            if stored_until.elapsed() < MAX_DELAY {
                task_alarms::clear(NEW_RECORDS);
            }
            if began.elapsed() < INTERVAL {
                next_round(INTERVAL).await;
            }
        }
    }

    async fn store_newest(&self, progress: &mut Progress) -> Result<(), BoxError> {
        if progress.checked_at.elapsed() >= CHECK_INTERVAL
            && let Some(first) = progress.chain.first()
        {
            let listed = self.segments_of(&first.file).await?;
            progress.checked_at = Instant::now();
            if !progress.chain.iter().all(|it| listed.contains(it)) {
                progress.chain.clear();
                progress.records = 0;
                self.has_lost_segments.notify_one();
            }
        }
        let records = self.audit.record_count();
        if records == progress.records {
            return Ok(());
        }
        // The active file is opened first, so that every earlier file is among the full ones.
        let audit = self.audit.clone();
        let tail = blocking(move || audit.active_tail()).await?.ok().flatten();
        let records_in_full_files = self.audit.records_in_full_files();
        if records_in_full_files != progress.records_in_full_files {
            let audit = self.audit.clone();
            let known = progress.records_in_full_files;
            let is_new = move |file: &FullFile| file.records().is_some_and(|it| it.end > known);
            let list = move || {
                audit
                    .full_files()
                    .map(|all| Vec::from_iter(all.into_iter().rev().take_while(is_new)))
            };
            for file in blocking(list).await??.iter().rev() {
                self.store_full(file).await?;
            }
            progress.records_in_full_files = records_in_full_files;
        }
        let Some(tail) = tail else {
            return match records <= records_in_full_files {
                true => Ok(()),
                false => Err("the active audit file cannot be read".into()),
            };
        };
        let file = stem(&tail.name);
        let mut lines: Box<dyn Lines> = Box::new(tail.file);
        if progress.chain.first().is_none_or(|it| it.file != file) {
            let listed = self.segments_of(&file).await?;
            (lines, progress.chain) = find_chain(listed, lines, tail.length_bytes).await?;
        }
        self.extend(&mut progress.chain, file, lines, tail.length_bytes)
            .await?;
        progress.records = records;
        Ok(())
    }

    /// Checks every full file after a start, newest first: the location may be new, or the node
    /// may have stopped before it had written them.
    async fn work_off_backlog(&self) {
        loop {
            let audit = self.audit.clone();
            let checked = async {
                for file in blocking(move || audit.full_files()).await??.iter().rev() {
                    let began = Instant::now();
                    self.store_full(file).await?;
                    sleep(began.elapsed() * BACKLOG_PAUSE_FACTOR).await;
                }
                Ok::<_, BoxError>(())
            };
            let checked = checked.await.map_err(|error| explain(&*error));
            task_alarms::observe(OLD_RECORDS, &checked);
            match checked {
                Ok(()) => self.has_lost_segments.notified().await,
                Err(_) => next_round(INTERVAL).await,
            }
        }
    }

    async fn segments_of(&self, file: &str) -> Result<Vec<SegmentName>, BoxError> {
        let prefix = format!("{}.{}.{}.", self.incarnation, self.audit.id(), stem(file));
        let listed = self.location().list_prefix(&prefix).await?;
        Ok(Vec::from_iter(
            listed.iter().filter_map(|it| SegmentName::parse(&it.name)),
        ))
    }

    async fn store_full(&self, file: &FullFile) -> Result<(), BoxError> {
        let _lock = self.file_locks.lock(file.name()).await;
        self.complete(file, self.segments_of(file.name()).await?)
            .await
    }

    /// Writes the part of a full file that the `listed` segments lack.
    async fn complete(&self, file: &FullFile, listed: Vec<SegmentName>) -> Result<(), BoxError> {
        let opened = file.clone();
        let open = move || {
            let mut lines = opened.open()?;
            lines
                .seek(SeekFrom::End(0))
                .map(|length_bytes| (lines, length_bytes))
        };
        let (lines, length_bytes) = match blocking(open).await? {
            // Retention has verified and deleted it meanwhile.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
            opened => opened?,
        };
        let (lines, mut chain) = find_chain(listed, lines, length_bytes).await?;
        self.extend(&mut chain, stem(file.name()), lines, length_bytes)
            .await
    }

    /// Adds a segment, so that `chain` holds `length_bytes` of the file.
    async fn extend(
        &self,
        chain: &mut Vec<SegmentName>,
        file: String,
        mut lines: Box<dyn Lines>,
        length_bytes: u64,
    ) -> Result<(), BoxError> {
        if end_of(chain) >= length_bytes {
            return Ok(());
        }
        let kept = audit_segment::segments_to_keep(chain, length_bytes);
        let applied = self.group.applied();
        let mut name = SegmentName {
            incarnation: self.incarnation,
            log_id: self.audit.id().to_owned(),
            file,
            range: end_of(chain.split_at(kept).0)..length_bytes,
            written_s: self.group.record_time().as_secs(),
            checksum: 0,
            digest: String::new(),
        };
        let source = Source {
            about: backup::about(&applied, None, Some(self.plan.mode))
                .ok_or("the Region is not founded")?,
            recipients: backup::recipients(&self.plan.recipients, &applied.state).into(),
            applied,
            since: None,
            domain_keys: Vec::new(),
            signer: Some(self.tls.now()),
        };
        let seal = move || {
            let compressed;
            (compressed, name.checksum) = compress_slice(&mut *lines, &name.range)?;
            let content = |out: &mut dyn Write| {
                out.write_all(name.signed_line().as_bytes())?;
                out.write_all(&compressed)
            };
            let mut sealed = Vec::new();
            source.write_content(content, &mut OsEntropy, &mut sealed)?;
            name.digest = object_digest(&sealed);
            Ok::<_, BoxError>((name, sealed))
        };
        let (name, sealed) = blocking(seal).await??;
        let content = ExactCopy(Cursor::new(sealed));
        self.location().keep_new(&name.to_string(), content).await?;
        for merged in Vec::from_iter(chain.splice(kept.., [name])) {
            // It only takes space, and retention deletes it with its file.
            if let Err(error) = self.location().remove(&merged.to_string()).await {
                tracing::debug!(%error, "cannot delete a merged segment of audit records");
            }
        }
        Ok(())
    }
}

/// Returns `true` for an earlier incarnation of this Region. A lab's copy is none.
pub(crate) fn is_predecessor(state: &kms_state::State, incarnation: Incarnation) -> bool {
    let removed = state
        .directory()
        .and_then(|it| it.removed.get(&incarnation));
    removed.is_some_and(|it| Some(&it.region) == state.region())
}

fn stem(file: &str) -> String {
    file.split('.').next().unwrap_or_default().to_owned()
}

async fn find_chain(
    listed: Vec<SegmentName>,
    mut lines: Box<dyn Lines>,
    length_bytes: u64,
) -> Result<(Box<dyn Lines>, Vec<SegmentName>), BoxError> {
    let find =
        move || matching_chain(listed, &mut *lines, length_bytes).map(|chain| (lines, chain));
    Ok(blocking(find).await??)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[tokio::test]
    async fn a_task_waits_only_for_one_that_stores_the_same_file() {
        let locks = FileLocks::default();
        let held = locks.lock("audit-1-a.jsonl").await;
        assert!(locks.lock("audit-1-a.jsonl").now_or_never().is_none());
        assert!(locks.lock("audit-1-b.jsonl").now_or_never().is_some());
        drop(held);
        assert!(locks.lock("audit-1-a.jsonl").now_or_never().is_some());
    }
}
