//! The Region's leader moves materials under the newest domain key, and retires those that nothing
//! needs any more (docs/adr/0038-the-root-of-trust.md). Which materials: `kms-ops/src/rewrap.rs`.

use crate::telemetry::{
    metrics::{Page, whole},
    task_alarms,
};
use kms_engine::{entropy::OsEntropy, group::Group, keyring::RegionKeyRing, rounds::next_round};
use kms_ops::{Env, Settings, rewrap_batch};
use kms_state::{Command, Outcome, State};
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

const INTERVAL: Duration = Duration::from_secs(1);
/// Between two entries, so that callers' writes are never behind many of them.
const PAUSE: Duration = Duration::from_millis(5);
/// Materials that do not open will not in the next second, either.
const AFTER_FAILURE: Duration = Duration::from_secs(60);

/// What moves materials.
pub(crate) struct Rewrapping {
    pub(crate) group: Group,
    pub(crate) keyring: Arc<RegionKeyRing>,
    pub(crate) settings: Arc<Settings>,
}

impl Rewrapping {
    /// Runs without end. Every node runs it; only the leader proposes.
    pub(crate) async fn run(self) {
        let mut not_before = Instant::now();
        loop {
            self.group.until_leader().await;
            next_round(INTERVAL).await;
            let state = self.group.applied().state.clone();
            let versions = state.domain_versions();
            let (Some(oldest), Some(newest)) = (versions.first(), versions.last()) else {
                continue;
            };
            if oldest == newest || !self.group.is_leader() || Instant::now() < not_before {
                continue;
            }
            if earlier_materials(&state) > 0 && !self.move_all(*newest).await {
                not_before = Instant::now() + AFTER_FAILURE;
            }
            if self.group.applied().state.can_retire_domain_key(*oldest) {
                self.retire(*oldest).await;
            }
        }
    }

    /// One way through all keys; false when something has to be looked at.
    async fn move_all(&self, newest: u32) -> bool {
        let mut after = None;
        let mut unopened = 0;
        loop {
            let state = self.group.applied().state.clone();
            self.keyring.follow(&state);
            let batch = rewrap_batch(
                &state,
                &mut Env {
                    entropy: &mut OsEntropy,
                    keyring: &*self.keyring,
                    settings: &self.settings,
                },
                self.group.node(),
                after,
            );
            unopened += batch.unopened;
            if let Some(proposal) = batch.proposal
                && let Err(error) = self.group.propose(proposal).await
            {
                // The next round, here or on another leader, goes on with what is left.
                tracing::info!(%error,
                    "rewrapping key material with the new domain key was interrupted");
                return true;
            }
            after = batch.next;
            if after.is_none() {
                break;
            }
            sleep(PAUSE).await;
        }
        let unwrapped = (unopened == 0)
            .then_some(())
            .ok_or("some does not unwrap with its domain key");
        task_alarms::observe("rewrap all key material", &unwrapped);
        match unopened {
            0 => tracing::info!(
                newest,
                "all key material is wrapped by the newest domain key"
            ),
            _ => tracing::error!(
                unopened,
                "cannot unwrap some key material with its domain key"
            ),
        }
        unopened == 0
    }

    async fn retire(&self, version: u32) {
        let proposal = self
            .group
            .own_proposal(Command::RetireDomainKey { version });
        match self.group.propose(proposal).await {
            Ok(Outcome::Applied) => tracing::info!(version, "retired a domain key"),
            Ok(outcome) => tracing::debug!(?outcome, "a domain key is not retired"),
            Err(error) => tracing::debug!(%error, "a domain key is not retired yet"),
        }
    }
}

pub(crate) fn write_metrics(page: &mut Page, state: &State) {
    if let Some(version) = state.domain_versions().last() {
        page.gauge(
            "meridian_domain_key_version",
            "Version of the current domain key.",
            whole((*version).into()),
        );
        page.gauge(
            "meridian_domain_key_materials_waiting",
            "Key materials not yet rewrapped with the current domain key.",
            whole(earlier_materials(state)),
        );
        page.gauge(
            "meridian_root_keys",
            "Root keys enrolled in the Region. Above 1 until previous ones are retired.",
            whole(state.root_keys().len() as u64),
        );
    }
}

/// How many materials wait to be moved.
pub(crate) fn earlier_materials(state: &State) -> u64 {
    let versions = state.domain_versions();
    let newest = versions.last().copied().unwrap_or_default();
    let earlier = versions.into_iter().filter(|version| *version < newest);
    earlier.map(|version| state.materials_under(version)).sum()
}
