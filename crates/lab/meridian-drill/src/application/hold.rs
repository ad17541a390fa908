//! Decides whether an outage has outlasted the application's caches and sessions. Pure.

mod traffic;

use kms_failover::outage::{CacheState, KeyJob, RegionLoss, RequestSource, UserRequest, loss_at};
use meridian_local::{key_use::uses_key, recording::SHORT_SESSION_MS};

use super::{
    evidence::GatewayEvidence,
    log::{CommandRun, RestartAttempt},
    recovery::Sample,
};
use crate::timeline::FaultWindow;
pub(super) use traffic::job_of;

const CHECK_INTERVAL_MS: u64 = 5_000;

/// What an outage needs next to outlast the application's caches and its session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HoldStep {
    /// Nothing.
    End,
    /// More time.
    Wait,
    /// Another run of the check.
    Check,
}

/// The steady outages that the application met before the drill restarted it in one. A restart
/// empties its caches and lets it choose its Region anew, which a real outage would not do.
pub(super) struct HeldOutage<'a> {
    evidence: &'a GatewayEvidence,
    commands: UserCommands<'a>,
    faults: &'a [FaultWindow],
    losses: Vec<RegionLoss>,
}

/// The runs of the user's commands.
pub(super) struct UserCommands<'a> {
    /// Empty without a probe.
    pub(super) probes: &'a [Sample],
    pub(super) restarts: &'a [RestartAttempt],
    pub(super) checks: &'a [CommandRun],
    pub(super) failover: Option<&'a CommandRun>,
    /// The words of `--read-once`.
    pub(super) read_once: &'a [String],
}

/// What became of the application's own session in that time.
#[derive(Debug)]
pub(super) enum Renewal<'a> {
    /// It has none, or gets it through a profile of the drill.
    NoSession,
    Renewed,
    /// It has not asked for another, or not for long.
    Open,
    /// It asks only a lost Region, as with this request.
    Failed(&'a UserRequest),
}

impl<'a> HeldOutage<'a> {
    pub(super) fn new(
        evidence: &'a GatewayEvidence,
        faults: &'a [FaultWindow],
        commands: UserCommands<'a>,
        now_ms: u64,
    ) -> Self {
        let mut starts = commands.restarts.iter().map(|it| it.from_ms);
        let end_ms = starts.find(|ms| loss_at(&evidence.losses, *ms).is_some());
        let mut losses = evidence.steady_losses(faults, now_ms);
        for loss in &mut losses {
            loss.to_ms = loss.to_ms.min(end_ms.unwrap_or(u64::MAX));
        }
        losses.retain(|it| it.from_ms < it.to_ms);
        Self {
            evidence,
            commands,
            faults,
            losses,
        }
    }

    pub(super) fn lasts_until(&self, now_ms: u64) -> bool {
        self.losses.last().is_some_and(|it| it.to_ms == now_ms)
    }

    pub(super) fn longest_ms(&self) -> u64 {
        let lengths = self.losses.iter().map(|it| it.to_ms - it.from_ms);
        lengths.max().unwrap_or(0)
    }

    /// Returns the least that any kind of fault has shown. A program may fail over on an error, but
    /// not on a timeout.
    pub(super) fn caches(&self) -> CacheState {
        self.best_states().min().unwrap_or(CacheState::Unreached)
    }

    /// Whether the caches count as outlasted only because of `--read-once`.
    pub(super) fn needs_read_once(mut self) -> bool {
        self.commands.read_once = &[];
        self.caches() != CacheState::Outlasted
    }

    /// Whether the check should run again, because only it may repeat a cached read.
    pub(super) fn is_check_due(&self, now_ms: u64) -> bool {
        let evidence = self.evidence;
        let is_for_check = |job: KeyJob| {
            let calm_ms = evidence.first_loss_ms();
            let own = evidence.requests.of(RequestSource::Application);
            let mut same = own.filter(|it| it.at_ms < calm_ms && job_of(it) == job);
            same.all(|it| self.is_in_check(it.at_ms))
        };
        let last = self.commands.checks.last();
        last.is_some_and(|it| it.to_ms + CHECK_INTERVAL_MS <= now_ms)
            && match self.best_states().last() {
                Some(CacheState::ReadOnce(_)) => true,
                // A refill during a check would not show that the probes are served.
                Some(CacheState::Unrepeated(job)) => is_for_check(job),
                _ => false,
            }
    }

    fn is_in_check(&self, at_ms: u64) -> bool {
        let evidence = self.evidence;
        let mut checks = self.commands.checks.iter().chain(&evidence.first_check);
        checks.any(|it| evidence.is_during(it, at_ms))
    }

    /// Whether the present outage may show more about its caches by lasting up to `limit_ms`.
    pub(super) fn may_outlast_cache(&self, limit_ms: u64) -> bool {
        let all = Vec::from_iter(self.losses.iter().zip(self.best_states()));
        let Some((present, state)) = all.last() else {
            return false;
        };
        let mut exhausted = all
            .iter()
            .filter(|(loss, _)| loss.to_ms - loss.from_ms >= limit_ms);
        // A doubt that has outlasted one full hold stays, but another kind of fault may refute.
        let is_enough = match exhausted.clone().any(|it| it.1 < CacheState::Outlasted) {
            true => state.has_moved(),
            false => *state == CacheState::Outlasted,
        };
        !is_enough
            && exhausted
                .all(|(loss, state)| self.kind(loss) != self.kind(present) && state.has_moved())
    }

    /// Returns, for each loss, the most that the faults of its kind have shown. After a `failover`
    /// command, the kind does not matter while the program stays in a survivor.
    fn best_states(&self) -> impl Iterator<Item = CacheState> {
        let states = Vec::from_iter(
            self.losses
                .iter()
                .map(|it| (self.kind(it), self.caches_in(it))),
        );
        self.losses.iter().map(move |loss| {
            let earlier = self.uses().filter(|it| it.at_ms < loss.to_ms);
            let was_moved = self
                .commands
                .failover
                .is_some_and(|it| it.to_ms < loss.from_ms)
                && earlier
                    .max_by_key(|it| it.at_ms)
                    .is_some_and(|it| loss.survivors.contains(&it.target.region));
            let alike = states
                .iter()
                .filter(|(kind, _)| was_moved || *kind == self.kind(loss));
            let best = alike.map(|(_, state)| state).max();
            best.cloned().unwrap_or(CacheState::Unreached)
        })
    }

    fn kind(&self, loss: &RegionLoss) -> Option<&String> {
        let middle_ms = loss.from_ms.midpoint(loss.to_ms);
        let fault = self.faults.iter().rfind(|it| it.is_active_at(middle_ms));
        fault.map(|it| &it.what)
    }

    fn uses(&self) -> impl Iterator<Item = &'a UserRequest> + use<'a> {
        let own = self.evidence.requests.of(RequestSource::Application);
        own.filter(|it| uses_key(&it.target.operation))
    }

    pub(super) fn renewal(&self, rto_ms: Option<u64>) -> Renewal<'a> {
        if !self.evidence.has_short_session {
            return Renewal::NoSession;
        }
        let renewals = self.served().filter(|it| it.target.begins_session());
        if let Some(renewed_ms) = renewals.map(|it| it.at_ms).min() {
            // A health check may get a session that nothing uses.
            let mut first_uses = self.evidence.first_uses_ms.iter();
            let is_used =
                first_uses.any(|ms| *ms >= renewed_ms && loss_at(&self.losses, *ms).is_some());
            return if is_used {
                Renewal::Renewed
            } else {
                Renewal::Open
            };
        }
        // A client may try early, and fail over only when its session is about to end.
        let patience_ms = rto_ms.unwrap_or(0).max(SHORT_SESSION_MS);
        let mut own = self.evidence.requests.of(RequestSource::Application);
        let overdue = own.find(|it| {
            let loss = loss_at(&self.losses, it.at_ms);
            it.target.begins_session()
                && it.has_failed()
                && loss.is_some_and(|loss| it.at_ms + patience_ms < loss.to_ms)
        });
        overdue.map_or(Renewal::Open, Renewal::Failed)
    }

    fn served(&self) -> impl Iterator<Item = &'a UserRequest> {
        let losses = self.losses.iter();
        losses.flat_map(|it| {
            self.evidence
                .outages()
                .served_in(RequestSource::Application, it)
        })
    }
}
