//! A Region's report on the restrictions of a key, and the deadline that follows from the reports
//! of a majority (rule 16).

use kms_state::{KeyAccess, Restriction, RestrictionStage, Rules, State};
use kms_types::{DeploymentId, KeyId, Region};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The restrictions of one key in one Region, from a linearizable view.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct StopStatus {
    /// The deployment.
    pub deployment: DeploymentId,
    /// The reporting Region.
    pub region: Region,
    /// The generation of its directory.
    pub generation: u64,
    /// The Regions in its directory.
    pub voters: BTreeSet<Region>,
    /// `true` while the voters of the previous directory may still grant leases (rule 12).
    pub is_survey_open: bool,
    /// The key.
    pub key: KeyId,
    /// Whether the Region has a copy of the key.
    pub has_key: bool,
    /// The restrictions in force.
    pub restrictions: BTreeMap<Restriction, RestrictionStage>,
    /// The highest number among the key's restrictions, including lifted ones.
    pub last_number: u64,
    /// The effect of the restrictions on the reporting node.
    pub access: KeyAccess,
}

impl StopStatus {
    /// Returns `None` if the Region is not bootstrapped, or is excluded from its deployment.
    pub fn of(state: &State, key: KeyId) -> Option<Self> {
        let directory = state.directory().filter(|_| !state.is_excluded())?;
        Some(Self {
            deployment: state.deployment()?,
            region: state.region()?.clone(),
            generation: directory.generation,
            voters: directory.voters.keys().cloned().collect(),
            is_survey_open: state.is_survey_open(),
            key,
            has_key: state.key(&key).is_some(),
            restrictions: state.restrictions_of(key).collect(),
            last_number: state.last_restriction_number(key),
            access: state.key_access(key),
        })
    }
}

/// Returns the time by which every Region, reachable or not, has stopped serving the key.
///
/// Each report comes with the time at which it was received. Returns `None` unless a majority of
/// one directory reports `stop` together with the same confirmed bound.
pub fn stop_deadline_ms(
    rules: &dyn Rules,
    stop: &Restriction,
    reports: &[(u64, StopStatus)],
) -> Option<u64> {
    let mut reports: Vec<_> = reports.iter().collect();
    reports.retain(|(_, status)| status.restrictions.contains_key(stop) && !status.is_survey_open);
    reports.sort_by_key(|(received_ms, _)| *received_ms);
    let mut reporters: BTreeMap<_, BTreeSet<&Region>> = BTreeMap::new();
    let mut deadlines = Vec::new();
    for (received_ms, status) in reports {
        for (bound, stage) in &status.restrictions {
            let Some(bound_ms) = bound
                .bound_ms()
                .filter(|_| rules.guarantees_deadline(*stage))
            else {
                continue;
            };
            let regions = reporters
                .entry((status.generation, &status.voters, bound))
                .or_default();
            regions.insert(&status.region);
            if regions.len() * 2 > status.voters.len() {
                deadlines.push(received_ms.saturating_add(bound_ms));
            }
        }
    }
    deadlines.into_iter().min()
}
