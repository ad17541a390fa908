//! The forecast of this Region's loss, for its leader's metrics.

use kms_engine::region_driver::PeerStatus;
use kms_failover::risk::{
    facts::{DeploymentFacts, RegionFacts},
    forecast::{Risk, if_lost},
};
use kms_state::State;
use kms_types::Region;
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::Instant;

/// A Region that was heard within this time is alive.
pub(crate) const ALIVE_MS: u64 = 5_000;

/// The kinds that one Region can judge by itself.
const KINDS: [Risk; 5] = [
    Risk::NoMajority,
    Risk::IamCannotMove,
    Risk::KeysUnavailable,
    Risk::SingleRegionKeys,
    Risk::KeysNotPromotable,
];

/// The forecast visits every key, so a scrape gets the last one and starts the next.
#[derive(Default)]
pub(crate) struct FailoverRisks(Arc<Mutex<CachedCounts>>);

#[derive(Default)]
struct CachedCounts {
    counts: Vec<(Risk, usize)>,
    is_running: bool,
    next_at: Option<Instant>,
}

impl FailoverRisks {
    pub(super) fn counts(
        &self,
        state: State,
        peers: BTreeMap<Region, PeerStatus>,
    ) -> Vec<(Risk, usize)> {
        let mut cached = self.0.lock();
        let began = Instant::now();
        if !cached.is_running && cached.next_at <= Some(began) {
            cached.is_running = true;
            let shared = self.0.clone();
            tokio::task::spawn_blocking(move || {
                let counts = count(&state, &peers).unwrap_or_default();
                // Scrapes need no credential, and get at most a hundredth of a core.
                let next_at = Some(began + Duration::from_secs(1) + began.elapsed() * 100);
                *shared.lock() = CachedCounts {
                    counts,
                    is_running: false,
                    next_at,
                };
            });
        }
        cached.counts.clone()
    }
}

/// A new leader has heard no peer yet, so the age of its canary counts instead.
pub(crate) fn is_heard(peer: &PeerStatus) -> bool {
    peer.last_heard_ms.unwrap_or(peer.canary_age_ms) < ALIVE_MS
}

fn count(state: &State, peers: &BTreeMap<Region, PeerStatus>) -> Option<Vec<(Risk, usize)>> {
    let own = state.region()?;
    let mut facts =
        DeploymentFacts::new([(own.clone(), RegionFacts::of(state, None, usize::MAX)?)].into());
    let heard = peers.iter().filter(|it| is_heard(it.1));
    let others = Vec::from_iter(heard.map(|(peer, _)| (peer.clone(), facts.inferred(peer))));
    facts.regions.extend(others);
    let findings = if_lost(&facts, own).findings;
    let count = |kind| {
        findings
            .iter()
            .filter(|it| it.kind == kind)
            .map(|it| it.keys.len().max(1))
            .sum()
    };
    Some(KINDS.map(|kind| (kind, count(kind))).into())
}
