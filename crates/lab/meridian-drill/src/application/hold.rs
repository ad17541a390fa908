//! Decides whether an outage has outlasted the application's caches and sessions. Pure.

use meridian_local::{key_use::uses_key, recording::SHORT_SESSION_MS};
use std::collections::BTreeSet;

use super::{
    evidence::GatewayEvidence,
    report::{CommandRun, RestartAttempt},
    requests::{RegionLoss, RequestSource, UserRequest, loss_at},
};
use crate::timeline::FaultWindow;

/// The steady outages that the application met before the drill restarted it in one. A restart
/// empties its caches and lets it choose its Region anew, which a real outage would not do.
pub(super) struct HeldOutage<'a> {
    evidence: &'a GatewayEvidence,
    checks: &'a [CommandRun],
    faults: &'a [FaultWindow],
    losses: Vec<RegionLoss>,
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
        restarts: &[RestartAttempt],
        checks: &'a [CommandRun],
        now_ms: u64,
    ) -> Self {
        let mut starts = restarts.iter().map(|it| it.from_ms);
        let end_ms = starts.find(|ms| loss_at(&evidence.losses, *ms).is_some());
        let mut losses = evidence.steady_losses(faults, now_ms);
        for loss in &mut losses {
            loss.to_ms = loss.to_ms.min(end_ms.unwrap_or(u64::MAX));
        }
        losses.retain(|it| it.from_ms < it.to_ms);
        Self {
            evidence,
            checks,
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

    /// Whether, in each kind of fault, a survivor has served a cryptographic request that no check
    /// has caused. A program may fail over on an error, but not on a timeout.
    ///
    /// After a `failover` command, the kind does not matter while the program stays in a survivor.
    pub(super) fn has_reached_survivor(&self, failover: Option<&CommandRun>) -> bool {
        let is_in_check = |at_ms| {
            let mut checks = self.checks.iter();
            checks.any(|it| (it.from_ms..=it.to_ms + self.evidence.max_delay_ms).contains(&at_ms))
        };
        let kind = |loss: &RegionLoss| {
            let middle_ms = loss.from_ms.midpoint(loss.to_ms);
            let fault = self.faults.iter().rfind(|it| it.is_active_at(middle_ms));
            fault.map(|it| &it.what)
        };
        let reached = self.losses.iter().filter(|loss| {
            let served = self.evidence.served_in(RequestSource::Application, loss);
            served
                .iter()
                .any(|it| uses_key(&it.target.operation) && !is_in_check(it.at_ms))
        });
        let reached = BTreeSet::from_iter(reached.map(kind));
        let was_moved = |loss: &RegionLoss| {
            let own = self.evidence.requests.of(RequestSource::Application);
            let uses = own.filter(|it| uses_key(&it.target.operation) && it.at_ms < loss.to_ms);
            failover.is_some_and(|it| it.to_ms < loss.from_ms)
                && uses
                    .max_by_key(|it| it.at_ms)
                    .is_some_and(|it| loss.survivors.contains(&it.target.region))
        };
        let is_covered = |loss: &RegionLoss| reached.contains(&kind(loss)) || was_moved(loss);
        !reached.is_empty() && self.losses.iter().all(is_covered)
    }

    pub(super) fn renewal(&self, rto_ms: Option<u64>) -> Renewal<'a> {
        if !self.evidence.has_short_session {
            return Renewal::NoSession;
        }
        if self.served().any(|it| it.target.begins_session()) {
            return Renewal::Renewed;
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
        losses.flat_map(|it| self.evidence.served_in(RequestSource::Application, it))
    }
}
