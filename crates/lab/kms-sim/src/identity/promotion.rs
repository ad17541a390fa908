//! The loss of the identity home under IAM changes, and the operator who promotes another Region.

use super::{IdentityCoverage, Scenario, faults};
use crate::address::RegionNumber;
use crate::deployment::region_name;
use crate::invariants::{Violation, broken};
use crate::running::Running;
use kms_engine::region_driver::{DriverError, KeyResults};
use kms_engine::simulation::SimulatedNode;
use kms_region::{Force, KeyResult, PromoteScope};
use kms_state::iam::identity_key_id;
use std::collections::BTreeSet;

/// A Region that has just started may be unable to vote, so the operator repeats the command.
const MAX_ATTEMPTS: u32 = 4;
const RETRY_PAUSE_MS: u64 = 1_000;

/// What becomes of the home just before the promotion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum HomeFault {
    PowerCut,
    /// It accepts changes that reach nobody.
    Partitioned,
    /// Its changes still reach Regions that vote for the candidate.
    CutFromCandidate,
    /// It responds, as in a failback.
    None,
}

impl Scenario<'_> {
    /// Lets Regions fall behind, loses the home, and promotes one of the others.
    pub(super) fn lose_home(&mut self, is_first: bool) -> Result<(), Violation> {
        let home = self.checker.home()?;
        let others = self.data_regions_other_than(home);
        let candidate = self.pick(&others)?;
        for &region in &others {
            if self
                .draw
                .chance(if region == candidate { 750 } else { 250 })
            {
                faults::hold_back(&mut self.deployment, region, home, &mut self.draw);
            }
        }
        self.workload.is_running = true;
        let load_ms = self.draw.between(50, 1_000);
        self.advance(load_ms)?;

        faults::heal(&mut self.deployment)?;
        let fault = self.disturb_home(home, candidate);
        // Of five Regions a second can be lost, perhaps the only other one that has a change.
        if self.deployment.regions() == 5 && self.draw.chance(600) {
            let silent = self.pick(&others)?;
            if silent != candidate {
                faults::cut_power(&mut self.deployment, silent);
            }
        }
        let is_calm = self.draw.chance(750);
        if !is_calm {
            faults::lose_messages(&self.deployment);
            let rival = self.pick(&others)?;
            if let Some(leader) = self.deployment.leader(rival).filter(|_| rival != candidate) {
                drop(Running::begin(leader, |node| promote(node, None)));
            }
        }
        let before = self.checker.homes();
        self.promote_and_check(candidate, is_calm, is_first && is_calm)?;
        if !is_first && self.checker.homes() > before {
            self.checker.count(IdentityCoverage::RepeatedPromotion, 1);
        }
        // The former home may still acknowledge changes.
        if fault != HomeFault::PowerCut {
            let overlap_ms = self.draw.below(300);
            self.advance(overlap_ms)?;
        }
        self.workload.is_running = false;
        Ok(())
    }

    fn disturb_home(&mut self, home: RegionNumber, candidate: RegionNumber) -> HomeFault {
        let fault = match self.draw.below(7) {
            0..=2 => HomeFault::PowerCut,
            3 => HomeFault::Partitioned,
            4 | 5 => HomeFault::CutFromCandidate,
            _ => HomeFault::None,
        };
        match fault {
            HomeFault::PowerCut => faults::cut_power(&mut self.deployment, home),
            HomeFault::Partitioned => faults::partition(&self.deployment, home, |_| true),
            HomeFault::CutFromCandidate => {
                faults::partition(&self.deployment, home, |other| other == candidate);
            }
            HomeFault::None => {}
        }
        fault
    }

    /// Promotes `candidate`, which must then have what every responding Region had. Only a calm
    /// network says which Regions respond.
    pub(super) fn promote_and_check(
        &mut self,
        candidate: RegionNumber,
        is_calm: bool,
        must_succeed: bool,
    ) -> Result<(), Violation> {
        let mut responders = vec![candidate];
        if is_calm {
            responders = faults::reachable_data_regions(&self.deployment, candidate);
        }
        for &region in &responders {
            self.until_led(region)?;
        }
        let mut result = None;
        for _ in 0..if must_succeed { MAX_ATTEMPTS } else { 1 } {
            // `region promote` names the lost Region, and `key promote` does not.
            let lost =
                Some(self.checker.home()?).filter(|it| *it != candidate && self.draw.chance(600));
            // The operator has given that Region up, so the promotion hardly waits for it.
            let awaited = responders.iter().filter(|it| Some(**it) != lost);
            let current = self.checker.changes_never_left_behind();
            let had = awaited.flat_map(|it| self.checker.changes_of(*it));
            let had: BTreeSet<u64> = had.filter(|change| current.contains(change)).collect();
            let own = self.checker.changes_of(candidate);
            result = self.on_leader(candidate, move |node| promote(node, lost))?;
            // A former home that has just returned may take itself for the primary.
            if result.as_ref().is_some_and(is_promoted) && self.checker.home()? == candidate {
                return self.checker.check_promotion(candidate, &own, &had);
            }
            self.advance(RETRY_PAUSE_MS)?;
        }
        if must_succeed {
            let name = region_name(candidate);
            return broken("H2", format!("{name} is not promoted: {result:?}"));
        }
        Ok(())
    }
}

async fn promote(
    node: SimulatedNode,
    lost: Option<RegionNumber>,
) -> Result<KeyResults, DriverError> {
    let deployment = node.group.applied().state.deployment();
    let key = identity_key_id(deployment.ok_or(DriverError::NotLeader)?);
    let lost = lost.and_then(|region| region_name(region).parse().ok());
    let scope = lost.map_or(PromoteScope::Key(key), PromoteScope::AllOf);
    node.promote(scope, Force::Safe).await
}

fn is_promoted(result: &Result<KeyResults, DriverError>) -> bool {
    let mut keys = result.iter().flat_map(KeyResults::values);
    keys.any(|key| matches!(key, KeyResult::Promoted { .. } | KeyResult::AlreadyPrimary))
}
