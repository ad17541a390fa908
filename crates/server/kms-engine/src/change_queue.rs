//! Lets the changes of one key (rule 2), or of one account's IAM records, wait in order where they
//! would otherwise race.

use kms_raft::Applied;
use kms_state::{Register, State, encode};
use kms_types::{RecordVersion, Region};
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, watch},
    time::{Instant, sleep, sleep_until, timeout},
};

use crate::group::key_turns::Contended;

/// A key makes no progress if it waits this long for other Regions.
const STALL: Duration = Duration::from_secs(3);
/// Together with the wait for the call's own record, this stays below a gateway's 29 seconds.
const MAX_WAIT: Duration = Duration::from_secs(20);
/// Every record repeats the policies and tags of all joining members. Beyond this size, it is
/// cheaper to let them be admitted first.
const LARGE_RECORD_BYTES: usize = 64 << 10;
/// One of them may be down.
const ADMISSION_WAIT: Duration = Duration::from_secs(1);

/// Why a call gave up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WaitError {
    /// The key makes no progress.
    Stalled,
    /// Too many other calls came first.
    Crowded,
}

/// Each kind has its own queue, so that DisableKey never waits for other Regions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ChangeKind {
    /// Needs the key's one outstanding record.
    Shared,
    /// Needs only that the key stays as it was authorized (B2).
    Local,
}

impl ChangeKind {
    /// The most calls for one key on one node, including the one whose turn it is.
    fn max_calls(self) -> usize {
        match self {
            Self::Shared => 64,
            Self::Local => 1_024,
        }
    }
}

/// One fair semaphore for each key that is being changed.
pub(crate) struct ChangeQueues {
    applied: watch::Receiver<Arc<Applied>>,
    queues: Mutex<BTreeMap<(Contended, ChangeKind), Weak<Queue>>>,
}

/// Each ticket holds one reference, so their count is the length of the queue.
struct Queue {
    turn: Arc<Semaphore>,
    /// Joining members for which an earlier call has waited in vain.
    overdue: Mutex<BTreeSet<Region>>,
}

/// A call's place in a queue, which it leaves when this is dropped.
pub(crate) struct Ticket {
    target: Contended,
    kind: ChangeKind,
    queue: Arc<Queue>,
    turn: Option<OwnedSemaphorePermit>,
    applied: watch::Receiver<Arc<Applied>>,
    deadline: Instant,
}

impl ChangeQueues {
    pub(crate) fn new(applied: watch::Receiver<Arc<Applied>>) -> Self {
        let queues = Mutex::default();
        Self { applied, queues }
    }

    /// The ticket has the turn at once if no other call has it.
    pub(crate) fn join(&self, target: Contended, kind: ChangeKind) -> Result<Ticket, WaitError> {
        let mut queues = self.queues.lock();
        queues.retain(|_, queue| queue.strong_count() > 0);
        let queue = queues
            .get(&(target, kind))
            .and_then(Weak::upgrade)
            .filter(|queue| !queue.turn.is_closed())
            .unwrap_or_else(|| {
                let turn = Arc::new(Semaphore::new(1));
                Arc::new(Queue {
                    turn,
                    overdue: Mutex::default(),
                })
            });
        if Arc::strong_count(&queue) > kind.max_calls() {
            return Err(WaitError::Crowded);
        }
        queues.insert((target, kind), Arc::downgrade(&queue));
        Ok(Ticket {
            target,
            kind,
            turn: queue.turn.clone().try_acquire_owned().ok(),
            queue,
            applied: self.applied.clone(),
            deadline: Instant::now() + MAX_WAIT,
        })
    }
}

impl Ticket {
    pub(crate) fn has_turn(&self) -> bool {
        self.turn.is_some() || self.queue.turn.is_closed()
    }

    /// Lets all waiting calls continue at once. Without a quorum, each would otherwise hold the
    /// turn until its own timeout.
    pub(crate) fn dissolve_queue(&self) {
        self.queue.turn.close();
    }

    /// Waits for the turn. A shared change also waits until no record is outstanding, because other
    /// nodes and the protocol itself propose records.
    pub(crate) async fn wait_for_turn(&mut self) -> Result<(), WaitError> {
        let held = self.turn.take();
        let turn = async {
            let turn = match held {
                Some(turn) => Some(turn),
                None => self.queue.turn.clone().acquire_owned().await.ok(),
            };
            if self.kind == ChangeKind::Shared {
                self.wait_for_large_joins().await;
                self.until(|state| !self.has_outstanding(state)).await;
            }
            turn
        };
        self.turn = self.while_progressing(turn).await?;
        Ok(())
    }

    /// Waits for the next record, if the committed one in `view` does not allow the change yet.
    pub(crate) async fn wait_beyond(&mut self, view: &State) -> Result<(), WaitError> {
        if !self.has_outstanding(view) {
            // It waits for a member, which need not hold up the calls behind it.
            self.turn = None;
            let next = timeout(STALL, self.next_commit(self.version(view)));
            self.while_progressing(next)
                .await?
                .map_err(|_| WaitError::Stalled)?;
        }
        Ok(())
    }

    async fn while_progressing<T>(&self, work: impl Future<Output = T>) -> Result<T, WaitError> {
        let mut work = pin!(work);
        loop {
            let version = self.version(&self.applied.borrow().state);
            let stall = async {
                self.until(|state| self.has_outstanding(state)).await;
                sleep(STALL).await;
            };
            tokio::select! {
                biased;
                () = sleep_until(self.deadline) => return Err(WaitError::Crowded),
                done = &mut work => return Ok(done),
                () = self.next_commit(version) => {}
                () = stall, if self.kind == ChangeKind::Shared => return Err(WaitError::Stalled),
            }
        }
    }

    async fn next_commit(&self, known: Option<RecordVersion>) {
        self.until(|state| self.version(state) > known).await;
    }

    async fn until(&self, holds: impl Fn(&State) -> bool) {
        let mut applied = self.applied.clone();
        if applied.wait_for(|it| holds(&it.state)).await.is_err() {
            // The node is stopping, so the key makes no more progress.
            std::future::pending::<()>().await;
        }
    }

    fn version(&self, state: &State) -> Option<RecordVersion> {
        Some(self.register(state)?.committed.as_ref()?.version.clone())
    }

    fn register<'a>(&self, state: &'a State) -> Option<&'a Arc<Register>> {
        match &self.target {
            Contended::Key(key) => state.register(key),
            Contended::Identities(_) => None,
        }
    }

    async fn wait_for_large_joins(&self) {
        let overdue = || self.queue.overdue.lock();
        let record =
            (self.register(&self.applied.borrow().state)).and_then(|it| it.committed.clone());
        let awaited = &self.joining(&self.applied.borrow().state) - &overdue();
        if awaited.is_empty() || encode(&record).len() <= LARGE_RECORD_BYTES {
            return;
        }
        let admitted = self.until(|state| self.joining(state).is_disjoint(&awaited));
        if timeout(ADMISSION_WAIT, admitted).await.is_err() {
            overdue().extend(awaited);
        }
    }

    fn joining(&self, state: &State) -> BTreeSet<Region> {
        let record = self
            .register(state)
            .into_iter()
            .flat_map(|it| &it.committed);
        record
            .flat_map(|it| it.joining_members())
            .cloned()
            .collect()
    }

    fn has_outstanding(&self, state: &State) -> bool {
        self.register(state).is_some_and(|it| it.has_outstanding())
    }
}
