//! Region time never goes back, and is never ahead of what right clocks show (B5, D1), also while
//! all clocks of a Region are wrong (K5).

use super::{Violation, broken};
use crate::address::{Address, RegionNumber};
use crate::deployment::Deployment;
use crate::host::Host;
use kms_raft::Applied;
use kms_types::Timestamp;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

/// While the clocks of a Region are wrong its leaders go on by the second, and the next leader does
/// not know when the last one did.
const PACE_MS: u64 = 30_000;

#[derive(Default)]
pub(crate) struct RegionTimes {
    /// Some Region's clocks were all wrong.
    has_jumped: bool,
    calendar_ms: u64,
    shown: BTreeMap<RegionNumber, (u64, Timestamp)>,
}

impl RegionTimes {
    /// Another incarnation of the Region begins.
    pub(crate) fn forget(&mut self, region: RegionNumber) {
        self.shown.remove(&region);
    }

    pub(crate) fn tick(&mut self, deployment: &Deployment) {
        self.calendar_ms = deployment.world.calendar_ms();
        let is_wrong = |host: &Host| host.skew_ms.load(Ordering::Relaxed) != 0;
        self.has_jumped |=
            (0..deployment.regions()).any(|region| deployment.of_region(region).all(is_wrong));
    }

    pub(crate) fn see(&mut self, at: Address, applied: &Applied) -> Result<(), Violation> {
        let now = applied.state.region_time();
        let slack_ms = if self.has_jumped { PACE_MS } else { 0 };
        if now.as_millis() > self.calendar_ms + slack_ms {
            let ahead_ms = now.as_millis() - self.calendar_ms;
            return broken(
                "B5",
                format!("Region time at {at} is {ahead_ms} ms ahead of every right clock"),
            );
        }
        let (index, newest) = *self.shown.get(&at.region).unwrap_or(&(0, now));
        // A node that is behind shows an earlier time, and may.
        if applied.index >= index {
            if now < newest {
                return broken(
                    "D1",
                    format!("Region time at {at} went back at entry {}", applied.index),
                );
            }
            self.shown.insert(at.region, (applied.index, now));
        }
        Ok(())
    }
}
