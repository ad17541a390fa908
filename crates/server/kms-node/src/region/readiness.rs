//! Whether a node may be sent requests. It never depends on backups or the archive, and waits for
//! other Regions only briefly at startup.

use kms_engine::{
    group::{BelowFloor, Group, READ_DEADLINE, StorageFault},
    keyring::RegionKeyRing,
    rounds::next_round,
};
use kms_state::State;
use kms_types::{Timestamp, limits::MOST_CLOCK_STEP_MS};
use parking_lot::Mutex;
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};
use std::time::Duration;
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use super::{catch_up::DenialCatchUp, rollback_check::RollbackCheck};
use crate::host::space::Space;

/// A call waits for all that is committed. So many entries are a fraction of a second of the most
/// that a Region writes, and come within a call's deadline over a link of 2 Mbit/s.
const MOST_ENTRIES_BEHIND: u64 = 512;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Requests wait through an ordinary election, so their connections stay open that long.
const ELECTION_GRACE: Duration = Duration::from_secs(2);

/// Why a node is not ready.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NotReady {
    #[error(transparent)]
    Storage(StorageFault),
    #[error("it is shutting down, or its audit log has failed")]
    Refusing,
    #[error("its disk is nearly full")]
    DiskFull,
    #[error("it is not admitted to its Region")]
    NotAdmitted,
    #[error(transparent)]
    BelowFloor(BelowFloor),
    #[error("it has no contact with a leader that has a quorum")]
    NoQuorum,
    #[error("it is catching up with the log")]
    Behind,
    #[error("its Region was removed or rolled back")]
    Excluded,
    /// It could not check the date of a signature.
    #[error("Region time has not advanced since it started")]
    Starting,
    #[error("it is asking the other Regions whether it was rolled back or has missed denials")]
    Unchecked,
    #[error("its root key is sealed, or does not unlock the Region")]
    Sealed,
    #[error("it cannot confirm a read: {0}")]
    Unconfirmed(String),
}

/// The answer of `GET /ready`.
pub(crate) struct Readiness {
    group: Group,
    space: Arc<Space>,
    keyring: Arc<RegionKeyRing>,
    pub(crate) rollback: Arc<RollbackCheck>,
    pub(crate) catch_up: Arc<DenialCatchUp>,
    started_at: Timestamp,
    refusing: AtomicBool,
    ready_at: Mutex<Instant>,
    published: watch::Sender<bool>,
}

impl Readiness {
    /// Not ready until the Region's calendar moves, which it may do backwards.
    pub(crate) fn new(
        group: Group,
        space: Arc<Space>,
        keyring: Arc<RegionKeyRing>,
        rollback: Arc<RollbackCheck>,
        published: watch::Sender<bool>,
    ) -> Self {
        let started_at = group.applied().state.calendar_time();
        Self {
            catch_up: Arc::new(DenialCatchUp::new(group.clone())),
            group,
            space,
            keyring,
            rollback,
            started_at,
            ready_at: Mutex::new(Instant::now()),
            published,
            refusing: AtomicBool::new(false),
        }
    }

    /// From now on this node is not to be sent calls.
    pub(crate) fn refuse(&self) {
        self.refusing.store(true, Ordering::Relaxed);
    }

    /// True while what is left of the disk belongs to the log, so that no call is served.
    pub(crate) fn lacks_room(&self) -> bool {
        self.space.is_low()
    }

    /// Waits until the Region's calendar has moved since this node started, as long as a call
    /// waits.
    pub(crate) async fn until_moved(&self) {
        let mut applied = self.group.watch_applied();
        let moved = applied.wait_for(|applied| self.has_moved(&applied.state));
        // If it stands still, the call is judged by the time that there is.
        let _ = timeout(READ_DEADLINE, moved).await;
    }

    /// Returns `true` once the other Regions have been consulted after the start.
    pub(crate) fn is_checked(&self) -> bool {
        self.rollback.is_done() && self.catch_up.covered().is_some()
    }

    /// Returns `false` if the rollback check and the catch-up outlast a request's deadline.
    pub(crate) async fn until_checked(&self) -> bool {
        let checks = async {
            self.rollback.until_done().await;
            self.catch_up.until_current().await;
        };
        timeout(READ_DEADLINE, checks).await.is_ok()
    }

    /// True when the state's time is one of this node's own days.
    pub(crate) fn has_moved(&self, state: &State) -> bool {
        state.calendar_time() != self.started_at
    }

    /// Returns the counter of this Region's epoch, if it is the identity home.
    pub(crate) fn identity_epoch(&self) -> Option<u64> {
        let state = &self.group.applied().state;
        let (_, epoch) = state.identity_home()?;
        state.is_identity_home().then_some(epoch.counter)
    }

    /// How far most clocks have jumped ahead without anybody who confirms it (docs/adr/0037). A
    /// node cannot tell whether they are wrong or the Region was off, so it says so and serves.
    pub(crate) fn unconfirmed_jump_s(&self) -> u64 {
        match self.group.applied().state.held_back_ms() {
            ahead if ahead > MOST_CLOCK_STEP_MS => ahead / 1000,
            _ => 0,
        }
    }

    /// True when calls can be served.
    pub(crate) fn is_ready(&self) -> bool {
        self.check().is_ok()
    }

    /// Also tells the ports, which close their connections while the node is not ready.
    pub(crate) fn check(&self) -> Result<(), NotReady> {
        let result = self.evaluate();
        let is_ready = result.is_ok();
        let mut ready_at = self.ready_at.lock();
        match result {
            Ok(()) => *ready_at = Instant::now(),
            Err(NotReady::NoQuorum)
                if ready_at.elapsed() < self.group.elections().extend(ELECTION_GRACE) =>
            {
                return result;
            }
            Err(_) => {}
        }
        if self
            .published
            .send_if_modified(|was| std::mem::replace(was, is_ready) != is_ready)
        {
            match &result {
                Ok(()) => tracing::info!("this node is ready"),
                Err(NotReady::Refusing) => {}
                Err(why) => tracing::warn!("this node is no longer ready: {why}"),
            }
        }
        result
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<bool> {
        self.published.subscribe()
    }

    /// Keeps the ports informed while nobody asks. Runs until it is dropped.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            next_round(CHECK_INTERVAL).await;
            self.is_ready();
        }
    }

    fn evaluate(&self) -> Result<(), NotReady> {
        let require = |holds: bool, otherwise| holds.then_some(()).ok_or(otherwise);
        let group = &self.group;
        let is_checked = self.is_checked();
        let state = &group.applied().state;
        if let Some(fault) = group.storage_fault() {
            return Err(NotReady::Storage(fault));
        }
        require(!self.refusing.load(Ordering::Relaxed), NotReady::Refusing)?;
        require(!self.lacks_room(), NotReady::DiskFull)?;
        require(group.is_admitted(), NotReady::NotAdmitted)?;
        group.check_floor().map_err(NotReady::BelowFloor)?;
        require(group.hears_its_region(), NotReady::NoQuorum)?;
        require(
            group.entries_behind() <= MOST_ENTRIES_BEHIND,
            NotReady::Behind,
        )?;
        require(!state.is_excluded(), NotReady::Excluded)?;
        require(self.has_moved(state), NotReady::Starting)?;
        require(is_checked, NotReady::Unchecked)?;
        // Requests wait for a later catch-up and then succeed, so the node is ready meanwhile.
        self.catch_up.start_if_due();
        let is_unlocked = self.keyring.opens(state);
        group.set_sealed(!is_unlocked);
        require(is_unlocked, NotReady::Sealed)?;
        group.check_confirmed().map_err(NotReady::Unconfirmed)
    }
}
