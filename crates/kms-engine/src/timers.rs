//! Work that falls due in Region time, proposed by the Region's leader: automatic rotations, the
//! deletion of single-Region keys, and the expiry of imported material. What is due is found by
//! `kms-ops/src/due.rs`.

use kms_ops::{Env, Settings, due_proposals, identity_replication};
use kms_state::Deadline;
use std::{sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;

use crate::{entropy::OsEntropy, group::Group, keyring::RegionKeyRing};

/// Twice as often as Region time moves.
const INTERVAL: Duration = Duration::from_millis(500);

/// Runs until `stop`. Every node runs it; only the leader proposes, and `apply` refuses what is not
/// due.
pub async fn run(
    group: Group,
    keyring: Arc<RegionKeyRing>,
    settings: Arc<Settings>,
    stop: CancellationToken,
) {
    let mut ticks = tokio::time::interval(INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut after = None;
    let rounds = async {
        loop {
            ticks.tick().await;
            group.until_leader().await;
            let seen = group.applied().index;
            // Things fall due by entries, be it ticks. What waited for a sealed root key waits for
            // the next one as well.
            if propose_due(&group, &keyring, &settings, &mut after).await == 0 && after.is_none() {
                group.until_entry_after(seen).await;
            }
        }
    };
    stop.run_until_cancelled(rounds).await;
}

/// How many were due.
async fn propose_due(
    group: &Group,
    keyring: &RegionKeyRing,
    settings: &Settings,
    after: &mut Option<Deadline>,
) -> usize {
    // Not confirmed by a quorum: `apply` refuses what only an old state takes for due.
    let state = group.applied().state.clone();
    keyring.follow(&state);
    let proposals = {
        let mut entropy = OsEntropy;
        let mut env = Env {
            entropy: &mut entropy,
            keyring: keyring as &dyn kms_ops::KeyRing,
            settings,
        };
        let mut proposals: Vec<_> = identity_replication(&state, &mut env, group.node())
            .into_iter()
            .collect();
        proposals.extend(due_proposals(&state, &mut env, group.node(), after));
        proposals
    };
    let due = proposals.len();
    for proposal in proposals {
        match group.propose(proposal).await {
            Ok(outcome) => tracing::info!(?outcome, "proposed scheduled changes"),
            Err(error) => tracing::warn!(%error, "cannot propose scheduled changes"),
        }
    }
    due
}
