//! The backups that a Region makes by itself (docs/adr/0035-backups.md).
//!
//! The leader makes them: a whole one when it begins to lead and from then on again and again, and
//! in between whatever was changed, within a second or two. What is due, only time that has passed
//! here says, and no clock that somebody can set. A leader that is deposed goes on for a moment:
//! what it writes is true, and named by what is in it.

use kms_archive::{Archive, BoxError, Location, Retention};
use kms_crypto::RecoveryPublic;
use kms_engine::{
    clock::Clock,
    group::{Group, ReadError},
    keyring::RegionKeyRing,
    rounds::next_round,
};
use kms_os::error::explain;
use kms_raft::Applied;
use kms_types::{Region, RegionMode};
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

use super::{
    BackupWatch, LastBackup, NoDomainKey,
    audit_segment::AUDIT_DIRECTORY,
    domain_keys, read_recipient,
    shared_folder::SharedFolderWatch,
    watch::LocationReport,
    writer::{ChainWriter, WriteError},
};
use crate::config::{NodeConfig, Role};

/// Between two looks at what has changed.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Without a change a backup says so as often: whoever restores it knows until when nothing is
/// missing.
const QUIET_FOR: Duration = Duration::from_secs(60);
/// Between two searches of the location for files of other histories.
const INSPECT_EVERY: Duration = Duration::from_secs(60);
/// The shortest time between two verifications of the current chain.
const VERIFY_EVERY: Duration = Duration::from_secs(60);
/// A large chain is verified less often, so that no more than this is read on average.
const VERIFY_BYTES_PER_S: u64 = 256 * 1024;
/// The longest pause after changes were written.
const MAX_PAUSE: Duration = Duration::from_secs(2);
/// After a failure.
const AGAIN_AFTER: Duration = Duration::from_secs(10);

/// What the node's configuration says of them, opened.
pub(crate) struct BackupPlan {
    archive: Archive,
    /// Where the audit records go.
    pub(crate) audit_archive: Archive,
    region: Region,
    pub(crate) recipients: Arc<[RecoveryPublic]>,
    retention: Retention,
    /// The location is a directory that every node must see.
    is_shared: bool,
    pub(crate) mode: RegionMode,
    pub(crate) watch: BackupWatch,
}

impl BackupPlan {
    /// None for a node that makes no backups.
    pub(crate) fn open(
        config: &NodeConfig,
        clock: Arc<dyn Clock>,
    ) -> Result<Option<Self>, BoxError> {
        let Some(backup) = config.backup.as_ref().filter(|_| config.role == Role::Data) else {
            return Ok(None);
        };
        let recipients = backup.recipients.iter().map(|path| read_recipient(path));
        let recipients: Vec<_> = recipients.collect::<Result<_, _>>()?;
        let writer = format!("{}-node-{}", config.region, config.node);
        let clock = Arc::new(move || clock.now());
        let open = |to| Archive::open(to, &writer, &backup.bucket(), clock.clone());
        let archive = open(backup.to.clone())?;
        let every = Duration::from_secs(backup.every_s);
        Ok(Some(Self {
            watch: BackupWatch::new(archive.location().to_string(), every),
            archive,
            audit_archive: open(backup.to.join(AUDIT_DIRECTORY))?.subordinate(),
            region: config.region.clone(),
            recipients: recipients.into(),
            mode: config.mode(),
            is_shared: matches!(backup.to, Location::Folder(_))
                && !backup.allow_unshared
                && config.local.is_none(),
            retention: Retention {
                keep: backup.keep,
                every_s: backup.every_s,
            },
        }))
    }
}

/// The task that makes them.
pub(crate) struct ScheduledBackups {
    pub(crate) group: Group,
    pub(crate) keyring: Arc<RegionKeyRing>,
    pub(crate) plan: Arc<BackupPlan>,
    pub(crate) tls: kms_transport::CurrentTls,
}

/// Why there is no backup.
#[derive(Debug, thiserror::Error)]
enum NoBackup {
    #[error(transparent)]
    NotConfirmed(#[from] ReadError),
    #[error(transparent)]
    DomainKey(#[from] NoDomainKey),
    #[error(transparent)]
    Write(#[from] WriteError),
}

/// What there is since this node leads.
struct Series {
    writer: ChainWriter,
    whole_at: Instant,
    changes_at: Instant,
    inspect_at: Instant,
    last_verified: Instant,
    /// When the states of the writer's chain were taken.
    whole_taken: Instant,
    newest_taken: Instant,
}

#[derive(Debug, PartialEq, Eq)]
enum Due {
    Whole,
    Changes,
}

impl Series {
    fn begin(plan: &BackupPlan, recipients: &[RecoveryPublic], now: Instant) -> Self {
        Self {
            writer: ChainWriter::new(
                plan.archive.clone(),
                recipients.into(),
                plan.retention,
                plan.mode,
            ),
            whole_at: now,
            changes_at: now,
            inspect_at: now,
            last_verified: now,
            whole_taken: now,
            newest_taken: now,
        }
    }

    /// True when nothing would be lost.
    fn has_all_of(&self, applied: &Applied) -> bool {
        let newest = self.writer.chain().map(|chain| chain.newest());
        newest.is_some_and(|newest| {
            !applied
                .state
                .has_lasting_changes_since(&newest.applied.state)
        })
    }

    fn is_verification_due(&self) -> bool {
        self.writer.chain().is_some_and(|chain| {
            let by_size = Duration::from_secs(chain.bytes() / VERIFY_BYTES_PER_S);
            self.last_verified.elapsed() >= VERIFY_EVERY.max(by_size)
        })
    }

    fn due(&self, now: Instant, applied: &Applied) -> Option<Due> {
        let newest = self.writer.chain().map(|chain| chain.newest());
        // Of one entry there is one backup: a second one would take the name of the first.
        if newest.is_some_and(|newest| applied.index <= newest.applied.index) {
            return None;
        }
        if now >= self.whole_at {
            return Some(Due::Whole);
        }
        let newest = &newest.filter(|_| now >= self.changes_at)?.applied.state;
        let is_quiet = now - self.newest_taken >= QUIET_FOR;
        let is_due = is_quiet || applied.state.has_lasting_changes_since(newest);
        is_due.then_some(Due::Changes)
    }
}

impl ScheduledBackups {
    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        // Apart, because a listing on a stalled volume must not delay the leader's alarm.
        tokio::join!(self.lead(), self.follow());
    }

    async fn follow(&self) {
        let Self { group, plan, .. } = self;
        let every = Duration::from_secs(plan.retention.every_s);
        if !plan.is_shared {
            return;
        }
        let mut folder = None;
        loop {
            next_round(LOOK_EVERY).await;
            if group.leader().is_some_and(|it| it != group.node()) {
                let state = group.applied().state.clone();
                let watch = folder.get_or_insert_with(SharedFolderWatch::new);
                watch.check(&plan.archive, &state, every).await;
            } else {
                folder = None;
            }
        }
    }

    async fn lead(&self) {
        let mut series = None;
        loop {
            next_round(LOOK_EVERY).await;
            if !self.group.is_leader() {
                if series.take().is_some() {
                    self.plan.watch.end();
                }
                continue;
            }
            // A new kit needs a full backup of its own.
            let recipients = super::recipients(&self.plan.recipients, &self.group.applied().state);
            series.take_if(|series: &mut Series| *series.writer.recipients != *recipients);
            // An increment counts as signed only if its whole chain is.
            let signer = Some(self.tls.now());
            series.take_if(|series| series.writer.signer.is_some() != signer.is_some());
            let series = series.get_or_insert_with(|| {
                let now = Instant::now();
                self.plan.watch.begin(now);
                Series::begin(&self.plan, &recipients, now)
            });
            series.writer.signer = signer;
            if series.is_verification_due() {
                if let Err(error) = series.writer.verify_chain().await {
                    self.failed(series, &error.into());
                }
                series.last_verified = Instant::now();
            }
            self.work(series).await;
            if Instant::now() >= series.inspect_at {
                self.inspect(series).await;
            }
        }
    }

    async fn work(&self, series: &mut Series) {
        let began = Instant::now();
        let applied = self.group.applied();
        // A moment after the first start of a Region's first node: names of backups begin with its
        // time, and retention goes by them.
        if !applied.state.is_bootstrapped() || applied.state.region_time().as_millis() == 0 {
            return;
        }
        // Equally brief. No later backup could prove that it continues one without a leadership.
        if applied.state.leadership().is_none() && !applied.state.is_excluded() {
            return;
        }
        let result = match series.due(began, &applied) {
            None => {
                if series.has_all_of(&applied) {
                    self.plan.watch.is_level(began);
                }
                return;
            }
            Some(Due::Whole) => {
                series.whole_at = began + Duration::from_secs(self.plan.retention.every_s);
                let taken = self.take_whole(series).await;
                if taken.is_err() {
                    series.whole_at = Instant::now() + AGAIN_AFTER;
                }
                taken
            }
            Some(Due::Changes) => {
                let taken = self.take_changes(series, applied).await;
                let ended = Instant::now();
                series.changes_at = ended + pause_after_changes(taken.is_ok(), ended - began);
                taken
            }
        };
        match result {
            Ok(()) => self.succeeded(series),
            Err(error) => self.failed(series, &error),
        }
    }

    fn succeeded(&self, series: &Series) {
        if let Some(chain) = series.writer.chain() {
            self.plan.watch.succeeded(LastBackup {
                taken: series.newest_taken,
                whole_taken: series.whole_taken,
                bytes: chain.bytes(),
            });
        }
    }

    fn failed(&self, series: &mut Series, error: &NoBackup) {
        if let NoBackup::Write(WriteError::ChainBroken(_) | WriteError::NotVerified(..)) = error {
            series.whole_at = Instant::now();
            series.inspect_at = Instant::now();
            self.plan.watch.lost();
        }
        let why = explain(error);
        if self.plan.watch.failed(&why) {
            tracing::warn!(
                place = self.plan.watch.place(),
                %why,
                "backup failed; retrying"
            );
        }
    }

    async fn take_whole(&self, series: &mut Series) -> Result<(), NoBackup> {
        // Whatever was acknowledged before this node led is in it.
        self.group.read_view().await?;
        let taken = Instant::now();
        let applied = self.group.applied();
        let keys = domain_keys(&self.keyring, &applied.state)?;
        series.writer.write_whole(applied, keys).await?;
        series.last_verified = Instant::now();
        series.whole_taken = taken;
        series.newest_taken = taken;
        Ok(())
    }

    async fn take_changes(
        &self,
        series: &mut Series,
        applied: Arc<Applied>,
    ) -> Result<(), NoBackup> {
        let taken = Instant::now();
        let keys = domain_keys(&self.keyring, &applied.state)?;
        series.writer.write_changes(applied, keys).await?;
        series.newest_taken = taken;
        Ok(())
    }

    async fn inspect(&self, series: &mut Series) {
        let current = || self.group.applied();
        let report = series.writer.inspect(&self.plan.region, current).await;
        let pause = match &report {
            Ok(Some(report)) if *report == LocationReport::default() => INSPECT_EVERY,
            Ok(None) => LOOK_EVERY,
            // An alarm should end soon after its cause.
            Ok(Some(_)) | Err(_) => AGAIN_AFTER,
        };
        series.inspect_at = Instant::now() + pause;
        // The next changes list the location too, and report it if that fails.
        if let Ok(Some(report)) = report {
            self.plan.watch.inspected(report);
        }
    }
}

/// Writing takes at most half of the time, unless it is so slow that the volume must have stalled.
/// Then the changes that have piled up are urgent.
fn pause_after_changes(has_succeeded: bool, took: Duration) -> Duration {
    match has_succeeded {
        true => took.min(MAX_PAUSE),
        false => AGAIN_AFTER,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_of_the_volume_is_not_followed_by_a_pause_as_long() {
        let [brief, stall] = [1, 3_600].map(Duration::from_secs);
        assert_eq!(pause_after_changes(true, brief), brief);
        assert_eq!(pause_after_changes(true, stall), MAX_PAUSE);
        assert_eq!(pause_after_changes(false, stall), AGAIN_AFTER);
    }
}
