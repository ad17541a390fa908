//! A Region whose keys a thief has: beside what its nodes say, it tells the others lies about keys
//! and voters, each under its own signature. Whatever part it has, nothing may come of it
//! (invariants K1 and K2).

use crate::address::RegionNumber;
use crate::deployment::{Deployment, region_name};
use crate::draw::Draw;
use crate::faults::Log;
use kms_model::{Carrier, Claim, about_voters};
use kms_region::Message;
use kms_state::State;
use kms_types::{KeyId, Region};

/// Between two lies: least and most.
const PAUSE_MS: (u64, u64) = (20, 300);

/// Tells lies in the name of one Region.
pub(crate) struct Liar {
    region: RegionNumber,
    next_ms: u64,
    draw: Draw,
    /// How many it has told.
    pub(crate) told: u64,
}

impl Liar {
    pub(crate) fn new(region: RegionNumber, draw: Draw) -> Self {
        Self {
            region,
            next_ms: 0,
            draw,
            told: 0,
        }
    }

    /// Tells the next lie when it is time and the Region has a leader.
    pub(crate) fn advance(&mut self, deployment: &Deployment, log: Log<'_>) {
        let now_ms = deployment.world.now_ms();
        if now_ms < self.next_ms {
            return;
        }
        self.next_ms = now_ms + self.draw.between(PAUSE_MS.0, PAUSE_MS.1);
        let Some(leader) = deployment.leader(self.region) else {
            return;
        };
        let Some((node, applied)) = leader.node().zip(leader.applied()) else {
            return;
        };
        let others: Vec<Region> = (0..deployment.regions())
            .filter(|other| *other != self.region)
            .filter_map(|other| region_name(other).parse().ok())
            .collect();
        let Some(to) = self.draw.pick(&others).cloned() else {
            return;
        };
        if let Some(message) = self.lie(&applied.state, &to) {
            self.told += 1;
            let name = region_name(self.region);
            log(format_args!("{name} lies to {to}: {}", message.name()));
            node.region.lie(to, message);
        }
    }

    fn lie(&mut self, state: &State, to: &Region) -> Option<Message> {
        let own = state.region()?;
        if self.draw.chance(250) {
            let counter = self.draw.between(1, 50);
            let lies = about_voters(state.directory()?, own, to, counter)?;
            return self.draw.pick(&lies).cloned();
        }
        let keys: Vec<KeyId> = state.registers().map(|(key, _)| *key).collect();
        let key = *self.draw.pick(&keys)?;
        let committed = state.register(&key)?.committed.clone()?;
        let claim = *self.draw.pick(&Claim::ALL)?;
        if claim.is_own_business(&committed, own, to) {
            return None;
        }
        let record = claim.record(&committed, own, to)?;
        let carrier = *self.draw.pick(&Carrier::ALL)?;
        Some(carrier.message(record))
    }
}
