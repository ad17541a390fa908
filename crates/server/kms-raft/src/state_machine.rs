//! openraft's view of the applied state: applies entries, publishes each new version, builds and
//! installs snapshots.
//!
//! What a command means is kms-state's business; what survives a crash is decided in storage.rs.

use crate::applied::Applied;
use crate::applied_store::AppliedStore;
use crate::disk::DirLock;
use crate::level_mark::LevelMark;
use crate::rules;
use crate::runtime::blocking;
use crate::snapshot_schedule::{SnapshotDecision, SnapshotRefusal, SnapshotSchedule};
use crate::snapshot_store::SnapshotStore;
use crate::state_writer::StateWriter;
use crate::{FatalHook, LogId, SnapshotFile, SnapshotMeta, StoredMembership, TypeConfig};
use futures::{Stream, StreamExt};
use kms_state::Outcome;
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine, Snapshot};
use openraft::{OptionalSend, RaftSnapshotBuilder};
use std::io;
use std::sync::Arc;
use tokio::{sync::watch, time::Instant};

/// Most entries that share one published version; all are answered after the last.
const GROUP_ENTRIES: usize = 256;
/// sled may take so many times the room of a snapshot for the same state, until it has tidied up.
const STORED_STATE_FACTOR: u64 = 4;

/// The applied state, for `openraft::Raft::new`.
pub struct StateMachine {
    applied: Applied,
    writer: StateWriter,
    snapshots: SnapshotStore,
    level: LevelMark,
    /// Dropped after `writer`: its end tells that all is written.
    published: watch::Sender<Arc<Applied>>,
    fatal: FatalHook,
    /// The last entry that a snapshot was begun at.
    last_snapshot: u64,
    /// See [`crate::StorageOptions::snapshot_records_per_entry`].
    records_per_entry: u64,
    schedule: SnapshotSchedule,
    /// Said once, not with every entry.
    lacks_room: bool,
    /// Keeps the directory locked while anybody may write to it.
    _lock: DirLock,
}

/// An entry's answer and whoever waits for it.
type Answer = (Option<ApplyResponder<TypeConfig>>, Outcome);

impl StateMachine {
    pub(crate) fn new(
        applied: Applied,
        writer: StateWriter,
        snapshots: SnapshotStore,
        level: LevelMark,
        fatal: FatalHook,
        lock: DirLock,
        records_per_entry: u64,
    ) -> Self {
        let (published, _) = watch::channel(Arc::new(applied.clone()));
        // Without one that is read here, the next one comes early.
        let last_snapshot = snapshots.newest_index().unwrap_or_default();
        Self {
            applied,
            writer,
            snapshots,
            level,
            published,
            fatal,
            last_snapshot,
            records_per_entry,
            schedule: SnapshotSchedule::default(),
            lacks_room: false,
            _lock: lock,
        }
    }

    /// Returns the schedule that this state machine follows.
    pub fn snapshot_schedule(&self) -> SnapshotSchedule {
        self.schedule.clone()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Arc<Applied>> {
        self.published.subscribe()
    }

    /// Shows a group to readers, then answers: a read that starts after an answer sees the change.
    async fn finish_group(&mut self, answers: Vec<Answer>) -> io::Result<()> {
        // A release that does not know the Region's level ends here, before it stores what it may
        // have misunderstood.
        self.or_fatal(self.level.cover(self.applied.state.level()))?;
        self.writer.store.push(self.applied.clone());
        self.or_fatal(self.writer.write_soon().await)?;
        let time_before = self.published.borrow().state.calendar_time();
        if self.applied.state.calendar_time() != time_before {
            self.applied.ticked_at = Some(Instant::now());
        }
        // Before the answers: whoever has one may read at once, on this node.
        self.publish();
        for (responder, outcome) in answers {
            if let Some(responder) = responder {
                responder.send(outcome);
            }
        }
        Ok(())
    }

    fn publish(&self) {
        self.published.send_replace(Arc::new(self.applied.clone()));
    }

    /// True once enough has changed to write everything again.
    fn is_snapshot_due(&self) -> bool {
        let entries = self.applied.index.saturating_sub(self.last_snapshot);
        entries.saturating_mul(self.records_per_entry) >= self.applied.state.record_count()
    }

    fn or_fatal<T>(&self, result: io::Result<T>) -> io::Result<T> {
        result.inspect_err(|error| (self.fatal)(error))
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.applied.log_id, self.applied.membership.clone()))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        // What is there already and no more: one entry alone is not held up, and groups grow with
        // the load.
        let mut groups = entries.ready_chunks(GROUP_ENTRIES);
        while let Some(group) = groups.next().await {
            let mut answers = Vec::with_capacity(group.len());
            for item in group {
                let (entry, responder) = item?;
                answers.push((responder, self.applied.apply(entry)));
            }
            self.finish_group(answers).await?;
        }
        Ok(())
    }

    /// None while the schedule wants no snapshot, or the disk has no room for another: one that
    /// fails half-way would end the process. openraft asks again with the next entries.
    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        if self.schedule.is_pausing() {
            let snapshots = self.snapshots.clone();
            let room = blocking(move || snapshots.has_room_to_postpone()).await;
            if !matches!(room, Ok(Ok(true))) {
                self.schedule.end_pause();
            }
        }
        let requesters = match self.schedule.decide(self.is_snapshot_due()) {
            SnapshotDecision::Take(requesters) => requesters,
            SnapshotDecision::Skip if force => Vec::new(),
            SnapshotDecision::Skip => return None,
        };
        let snapshots = self.snapshots.clone();
        let has_room = match force {
            true => true,
            // A disk that does not say how much room it has is judged by its writes.
            false => blocking(move || snapshots.has_room())
                .await
                .is_ok_and(|room| room.unwrap_or(true)),
        };
        if !has_room && !self.lacks_room {
            tracing::warn!(
                "not enough disk space for a snapshot: the log grows until space is freed"
            );
        }
        self.lacks_room = !has_room;
        for requester in requesters {
            // The requester may have given up.
            let _ = requester.send(has_room.then_some(()).ok_or(SnapshotRefusal::NoSpace));
        }
        match has_room {
            true => Some(self.get_snapshot_builder().await),
            false => None,
        }
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        self.last_snapshot = self.applied.index;
        SnapshotBuilder {
            view: self.applied.clone(),
            store: self.writer.store.clone(),
            snapshots: self.snapshots.clone(),
            schedule: self.schedule.clone(),
            fatal: self.fatal.clone(),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotFile,
    ) -> Result<(), io::Error> {
        if meta.last_log_id <= self.applied.log_id {
            // Everything it holds is here already, and going back would restore an older membership
            // (A6).
            tracing::warn!(
                snapshot = %meta,
                applied = self.applied.index,
                "older snapshot not installed"
            );
            return Ok(());
        }
        // Verified whole before anything of the present state is replaced (A6). A refused snapshot
        // is the sender's fault, not this disk's, so `fatal` is not called. openraft makes no such
        // difference: it ends consensus on this node after any error from here.
        let snapshots = self.snapshots.clone();
        let announced = meta.clone();
        let received = blocking(move || {
            snapshots
                .receive(snapshot, &announced)
                .map_err(io::Error::other)
        })
        .await??;
        self.writer.store.replace(received.clone());
        // Until then the store keeps the old state in memory.
        self.or_fatal(self.writer.write_next().await)?;
        self.last_snapshot = received.index;
        let rules = self.applied.state.rules();
        self.applied = received;
        self.applied.state.follow(rules);
        self.publish();
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotFile>>, io::Error>
    {
        let snapshots = self.snapshots.clone();
        let state = self.applied.clone();
        blocking(move || {
            // A file that has become unreadable is no reason to end: the state is here.
            if let Err(error) = snapshots.current() {
                snapshots.replace_newest(&state, &error)?;
            }
            current(&snapshots)
        })
        .await?
    }
}

fn current(
    snapshots: &SnapshotStore,
) -> io::Result<Option<openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotFile>>> {
    let found = snapshots.current().map_err(io::Error::other)?;
    Ok(found.map(|(header, snapshot)| Snapshot {
        meta: SnapshotMeta {
            last_log_id: header.mark.log_id,
            last_membership: header.mark.membership,
        },
        snapshot,
    }))
}

/// Builds one snapshot from a view that later entries do not change.
#[derive(Clone)]
pub struct SnapshotBuilder {
    view: Applied,
    store: AppliedStore,
    snapshots: SnapshotStore,
    schedule: SnapshotSchedule,
    fatal: FatalHook,
}

impl SnapshotBuilder {
    /// The snapshot is durable, and the stored state with it, before openraft may purge the log.
    fn build(
        self,
    ) -> io::Result<Snapshot<crate::LeaderId, openraft::Membership<u64, crate::Peer>, SnapshotFile>>
    {
        let saved = self.snapshots.save(&self.view);
        let durable = saved.and_then(|()| rules::sync_state(|| self.store.sync()));
        durable.inspect_err(|error| (self.fatal)(error))?;
        let built = current(&self.snapshots)?.ok_or(io::ErrorKind::NotFound)?;
        tracing::info!(index = self.view.index, "wrote a snapshot");
        // For a while the stored state is there twice. Without room it waits for the next snapshot.
        if self
            .snapshots
            .has_room_for(STORED_STATE_FACTOR)
            .unwrap_or(false)
        {
            let compacted = self.store.compact(built.snapshot.len_bytes()?);
            compacted.inspect_err(|error| (self.fatal)(error))?;
        }
        Ok(built)
    }
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(
        &mut self,
    ) -> Result<
        Snapshot<crate::LeaderId, openraft::Membership<u64, crate::Peer>, SnapshotFile>,
        io::Error,
    > {
        let builder = self.clone();
        let began = Instant::now();
        let built = blocking(move || builder.build()).await?;
        self.schedule.pause_after(began.elapsed());
        built
    }
}
