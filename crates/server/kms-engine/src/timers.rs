//! Work that falls due in Region time, proposed by the Region's leader: automatic rotations, the
//! deletion of single-Region keys, and the expiry of imported material. What is due is found by
//! `kms-ops/src/due.rs`.

use kms_ops::{Env, Settings, due_proposals, identity_replication};
use kms_state::{Deadline, State};
use std::{sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;

use crate::{entropy::OsEntropy, group::Group, keyring::RegionKeyRing};

/// Twice as often as Region time moves.
const INTERVAL: Duration = Duration::from_millis(500);

/// A periodic timer that also fires when the directory changes, since a new Region waits for keys.
pub struct DirectoryTicks {
    interval: tokio::time::Interval,
    generation: Option<u64>,
}

impl DirectoryTicks {
    /// The first tick is due at once.
    pub fn new(period: Duration) -> Self {
        let mut interval = tokio::time::interval(period);
        interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        Self {
            interval,
            generation: None,
        }
    }

    /// Waits for the next tick or directory.
    pub async fn tick(&mut self, group: &Group) {
        let generation = |state: &State| state.directory().map(|it| it.generation);
        let mut applied = group.watch_applied();
        let changed = applied.wait_for(|it| generation(&it.state) != self.generation);
        tokio::select! {
            biased;
            _ = self.interval.tick() => {}
            Ok(_) = changed, if self.generation.is_some() => {}
        }
        self.generation = generation(&group.applied().state);
    }
}

/// Runs until `stop`. Every node runs it; only the leader proposes, and `apply` refuses what is not
/// due.
pub async fn run(
    group: Group,
    keyring: Arc<RegionKeyRing>,
    settings: Arc<Settings>,
    stop: CancellationToken,
) {
    let mut ticks = DirectoryTicks::new(INTERVAL);
    let mut after = None;
    let rounds = async {
        // A new Region would waste its first tick, and share the identity key only at the next.
        let mut applied = group.watch_applied();
        drop(applied.wait_for(|it| it.state.is_bootstrapped()).await);
        loop {
            ticks.tick(&group).await;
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
