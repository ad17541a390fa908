//! The backups that a Region makes by itself (docs/adr/0039-backups-by-themselves.md).
//!
//! The leader makes them: a whole one when it begins to lead and from then on again and again, and
//! in between whatever was changed, within a second or two. What is due, only time that has passed
//! here says, and no clock that somebody can set. A leader that is deposed goes on for a moment:
//! what it writes is true, and named by what is in it.

use kms_archive::{Archive, ArchiveError, BackupName, BoxError, Kept, Retention, outdated};
use kms_crypto::RecoveryPublic;
use kms_raft::Applied;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

use super::{
    BackupWatch, LastBackup, NoDomainKey, Source, about,
    chain::{Chain, Link},
    content::NewBackup,
    domain_keys, read_recipient,
};
use crate::{
    clock::Clock,
    config::{NodeConfig, Role},
    group::{Group, ReadError},
    keyring::RegionKeyRing,
    rounds::next_round,
};

/// Between two looks at what has changed.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Without a change a backup says so as often: whoever restores it knows until when nothing is
/// missing.
const QUIET_FOR: Duration = Duration::from_secs(60);
/// After a failure.
const AGAIN_AFTER: Duration = Duration::from_secs(10);

/// What the node's configuration says of them, opened.
pub(crate) struct BackupPlan {
    archive: Archive,
    pub(crate) recipients: Arc<[RecoveryPublic]>,
    retention: Retention,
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
        let archive = Archive::open(backup.to.clone(), &writer, &backup.bucket(), clock)?;
        let every = Duration::from_secs(backup.every_s);
        Ok(Some(Self {
            watch: BackupWatch::new(archive.location().to_string(), every),
            archive,
            recipients: recipients.into(),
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
}

/// Why there is no backup.
#[derive(Debug, thiserror::Error)]
enum NoBackup {
    #[error("the Region is not bootstrapped yet")]
    NotBootstrapped,
    #[error("`{0}` is gone, and what follows it is of no use")]
    WholeIsGone(BackupName),
    #[error(transparent)]
    NotConfirmed(#[from] ReadError),
    #[error(transparent)]
    DomainKey(#[from] NoDomainKey),
    #[error(transparent)]
    Archive(#[from] ArchiveError),
}

/// What there is since this node leads.
struct Series {
    chain: Option<Written>,
    whole_at: Instant,
    changes_at: Instant,
}

/// Backups that can be continued, as the states of all are in memory.
struct Written {
    chain: Chain,
    whole_taken: Instant,
    newest_taken: Instant,
    looked_at: Instant,
}

#[derive(Debug, PartialEq, Eq)]
enum Due {
    Whole,
    Changes,
}

impl Series {
    fn begin(now: Instant) -> Self {
        Self {
            chain: None,
            whole_at: now,
            changes_at: now,
        }
    }

    /// True when nothing would be lost.
    fn has_all_of(&self, applied: &Applied) -> bool {
        let newest = self.chain.as_ref().map(|written| written.chain.newest());
        newest.is_some_and(|newest| {
            !applied
                .state
                .has_lasting_changes_since(&newest.applied.state)
        })
    }

    fn due(&self, now: Instant, applied: &Applied) -> Option<Due> {
        let newest = self.chain.as_ref().map(|written| written.chain.newest());
        // Of one entry there is one backup: a second one would take the name of the first.
        if newest.is_some_and(|newest| applied.index <= newest.applied.index) {
            return None;
        }
        if now >= self.whole_at {
            return Some(Due::Whole);
        }
        let written = self.chain.as_ref().filter(|_| now >= self.changes_at)?;
        let is_quiet = now - written.newest_taken >= QUIET_FOR;
        let newest = &newest?.applied.state;
        let is_due = is_quiet || applied.state.has_lasting_changes_since(newest);
        is_due.then_some(Due::Changes)
    }
}

impl ScheduledBackups {
    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        let mut series = None;
        loop {
            next_round(LOOK_EVERY).await;
            if !self.group.is_leader() {
                if series.take().is_some() {
                    self.plan.watch.end();
                }
                continue;
            }
            let series = series.get_or_insert_with(|| {
                let now = Instant::now();
                self.plan.watch.begin(now);
                Series::begin(now)
            });
            self.work(series).await;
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
                // At most half of the time goes into it.
                series.changes_at = ended + taken.as_ref().map_or(AGAIN_AFTER, |()| ended - began);
                taken
            }
        };
        match result {
            Ok(()) => self.succeeded(series),
            Err(error) => {
                if let NoBackup::WholeIsGone(_) = &error {
                    series.chain = None;
                    series.whole_at = began;
                }
                self.failed(&error);
            }
        }
    }

    fn succeeded(&self, series: &Series) {
        if let Some(written) = &series.chain {
            self.plan.watch.succeeded(LastBackup {
                taken: written.newest_taken,
                whole_taken: written.whole_taken,
                bytes: written.chain.bytes(),
            });
        }
    }

    fn failed(&self, error: &NoBackup) {
        let why = causes(error);
        if self.plan.watch.failed(&why) {
            tracing::warn!(
                place = self.plan.watch.place(),
                %why,
                "no backup was made; it is tried again"
            );
        }
    }

    async fn take_whole(&self, series: &mut Series) -> Result<(), NoBackup> {
        // Whatever was acknowledged before this node led is in it.
        self.group.read_view().await?;
        let taken = Instant::now();
        let applied = self.group.applied();
        let about = about(&applied).ok_or(NoBackup::NotBootstrapped)?;
        let name = BackupName::whole(about.region, about.region_time, about.log_index);
        let whole = self.keep(name.clone(), applied, None).await?;
        let bytes = whole.bytes;
        let place = self.plan.watch.place();
        tracing::info!(%name, bytes, place, "backup made, and read back");
        series.chain = Some(Written {
            chain: Chain::begin(whole),
            whole_taken: taken,
            newest_taken: taken,
            looked_at: taken,
        });
        // The new one is whole and has its name: only now others may go.
        match self.names().await {
            Ok(names) => {
                let outdated = outdated(&names, &name, self.plan.retention);
                self.remove(outdated.into_iter().cloned().collect()).await;
            }
            Err(error) => tracing::warn!(place, %error, "cannot look for outdated backups"),
        }
        Ok(())
    }

    /// What stays is removed with the next ones: for its sake no backup is made again.
    async fn remove(&self, names: Vec<BackupName>) {
        for name in names {
            if let Err(error) = self.plan.archive.remove(&name.to_string()).await {
                let why = causes(&error);
                tracing::warn!(
                    %name,
                    place = self.plan.watch.place(),
                    %why,
                    "cannot remove an outdated backup"
                );
            }
        }
    }

    async fn take_changes(
        &self,
        series: &mut Series,
        applied: Arc<Applied>,
    ) -> Result<(), NoBackup> {
        let Some(written) = &mut series.chain else {
            return Ok(());
        };
        let taken = Instant::now();
        let whole = written.chain.whole().name.clone();
        if taken - written.looked_at >= QUIET_FOR {
            if !self.names().await?.contains(&whole) {
                return Err(NoBackup::WholeIsGone(whole));
            }
            written.looked_at = taken;
        }
        let name = whole.changes(applied.state.region_time(), applied.index);
        let base = written.chain.next_base().clone();
        let link = self.keep(name, applied, Some(base)).await?;
        written.newest_taken = taken;
        let needless = written.chain.push(link);
        self.remove(needless).await;
        Ok(())
    }

    async fn keep(
        &self,
        name: BackupName,
        applied: Arc<Applied>,
        base: Option<Link>,
    ) -> Result<Link, NoBackup> {
        let source = Source {
            about: about(&applied).ok_or(NoBackup::NotBootstrapped)?,
            since: base.map(|base| (base.applied.clone(), base.base())),
            domain_keys: domain_keys(&self.keyring, &applied.state)?,
            recipients: self.plan.recipients.clone(),
            applied: applied.clone(),
        };
        let text = name.to_string();
        let kept = self.plan.archive.keep(&text, NewBackup::new(source));
        let Kept { content, bytes } = kept.await?;
        let unread = || ArchiveError::Content("the archive has not read it back".into());
        Ok(Link {
            id: content.id.ok_or_else(unread)?,
            name,
            applied,
            bytes,
        })
    }

    async fn names(&self) -> Result<Vec<BackupName>, ArchiveError> {
        let stored = self.plan.archive.list().await?;
        // What was put there under another name is somebody's choice.
        Ok(stored
            .iter()
            .filter_map(|stored| stored.name.parse().ok())
            .collect())
    }
}

/// An error with what lies behind it.
pub(super) fn causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        text = format!("{text}: {cause}");
        next = cause.source();
    }
    text
}
