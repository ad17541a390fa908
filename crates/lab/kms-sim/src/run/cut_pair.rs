//! Two Regions that do not hear each other keep nobody from changing keys: each of them reaches a
//! majority through the others (rule 2).

use super::{Period, Run};
use crate::{
    address::RegionNumber,
    deployment::{Deployment, region_name},
    faults::links,
    invariants::Violation,
};

/// How long clients call meanwhile.
const CALLS_MS: u64 = 3_000;
/// How long the last changes may take: some elections, and repeated questions.
const LIMIT_MS: u64 = 15_000;

impl Run {
    /// Everything is whole before, and again afterwards.
    pub(super) fn change_keys_while_two_are_cut(&mut self) -> Result<(), Violation> {
        let data_regions = self.options.shape.data_regions;
        // Two alone are no majority, and neither is one with a Region that lies.
        if data_regions < 3 || self.options.hostile.is_some() {
            return Ok(());
        }
        let (one, other) = self.some_pair(data_regions);
        let between = |a: RegionNumber, b: RegionNumber| (a, b) == (one, other);
        let nodes: Vec<_> = self.deployment.hosts.keys().copied().collect();
        let cut = links(&nodes, |a, b| {
            between(a.region, b.region) || between(b.region, a.region)
        });
        let one = region_name(one);
        let other = region_name(other);
        self.note(format_args!("{one} and {other} do not reach each other"));
        let net = &self.deployment.net;
        net.change_rules(|rules| rules.cut.extend(cut.iter().copied()));
        let end_ms = self.deployment.world.now_ms() + CALLS_MS;
        while self.deployment.world.now_ms() < end_ms {
            self.advance(Period::Calls)?;
        }
        let what = "primaries get their changes accepted by a majority";
        self.until("rule 2", LIMIT_MS, what, |run| {
            (0..run.deployment.regions()).all(|region| has_agreement(&run.deployment, region))
        })?;
        let net = &self.deployment.net;
        net.change_rules(|rules| rules.cut.retain(|link| !cut.contains(link)));
        self.settle()
    }

    fn some_pair(&self, regions: RegionNumber) -> (RegionNumber, RegionNumber) {
        let one = usize::try_from(self.options.seed).unwrap_or_default() % regions;
        (one, (one + 1) % regions)
    }
}

/// Nothing that the Region has proposed as a key's primary is still to be agreed on.
fn has_agreement(deployment: &Deployment, region: RegionNumber) -> bool {
    let Some(newest) = deployment.newest(region) else {
        return false;
    };
    let state = &newest.state;
    state.registers().all(|(_, register)| {
        let committed = register.committed.as_ref();
        let leads = committed.is_some_and(|record| Some(&record.primary) == state.region());
        !(leads && register.has_outstanding())
    })
}
