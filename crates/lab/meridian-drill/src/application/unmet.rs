//! Applies the rules for unmet requests to a drill's faults, stalls and claims. Pure.

use kms_failover::outage::{
    FAILOVER_MS, OutageHistory, RegionLoss, RequestSource, RequestTarget, UnmetRequest, Wait,
    is_essential,
};

use super::evidence::GatewayEvidence;
use crate::{definition::Claim, stalls::Stall, timeline::FaultWindow};

/// A busy machine stalls all the time, so stalls extend the RTO only by this much.
const MAX_STALL_MS: u64 = 5_000;

impl GatewayEvidence {
    pub(super) fn outages(&self) -> OutageHistory<'_> {
        OutageHistory {
            requests: &self.requests,
            losses: &self.losses,
            stops_ms: &self.data.stops_ms,
        }
    }

    /// Returns the losses in which no request got through.
    pub(super) fn steady_losses(&self, faults: &[FaultWindow], now_ms: u64) -> Vec<RegionLoss> {
        let steady = self.losses.iter().filter_map(|loss| {
            let end_ms = loss.to_ms.min(now_ms);
            let middle_ms = loss.from_ms.midpoint(end_ms);
            let mut active = faults.iter().filter(|it| it.is_active_at(middle_ms));
            // A fault's end is recorded before it takes effect, and that of a loss afterwards.
            let ends = active.clone().filter_map(|it| it.to_ms);
            let healed_ms = ends
                .filter(|ms| *ms <= end_ms && end_ms < ms + FAILOVER_MS)
                .max();
            active.all(FaultWindow::is_steady).then(|| RegionLoss {
                to_ms: healed_ms.unwrap_or(end_ms),
                ..loss.clone()
            })
        });
        steady.collect()
    }

    pub(super) fn waits(
        &self,
        loss: &RegionLoss,
        rto_ms: Option<u64>,
        stalls: &[Stall],
    ) -> Vec<Wait<'_>> {
        self.outages()
            .waits(loss, extended_rto(loss, rto_ms, stalls))
    }

    /// Returns `true` if the current loss must last longer to show whether an operation fails over.
    pub(super) fn needs_more_time(
        &self,
        faults: &[FaultWindow],
        stalls: &[Stall],
        rto_ms: Option<u64>,
        now_ms: u64,
    ) -> bool {
        let mut has_open_wait = false;
        for loss in self.steady_losses(faults, now_ms) {
            for wait in self.waits(&loss, rto_ms, stalls) {
                if wait.is_overdue {
                    return false;
                }
                has_open_wait |= wait.is_open && loss.to_ms == now_ms;
            }
        }
        has_open_wait && rto_ms.is_some()
    }
}

pub(super) fn extended_rto(
    loss: &RegionLoss,
    rto_ms: Option<u64>,
    stalls: &[Stall],
) -> Option<u64> {
    let stalled = stalls
        .iter()
        .map(|it| it.lost_between(loss.from_ms, loss.to_ms));
    Some(rto_ms? + stalled.sum::<u64>().min(MAX_STALL_MS))
}

/// Returns the claim that needs a request, unless it is a runbook's or a query.
pub(super) fn claim_needing(request: &UnmetRequest) -> Option<Claim> {
    let is_needed = request.source == RequestSource::Application && is_essential(&request.target);
    is_needed.then(|| claim_of(&request.target))
}

/// Returns the claim that an essential request serves.
pub(super) fn claim_of(target: &RequestTarget) -> Claim {
    match target.operation.as_str() {
        _ if target.service == "sts" => Claim::Permissions,
        _ if target.is_emulated() => Claim::Serving,
        "Decrypt" | "Verify" | "VerifyMac" | "Decapsulate" => Claim::EarlierData,
        "DeriveSharedSecret" => Claim::Serving,
        _ => Claim::Writes,
    }
}
