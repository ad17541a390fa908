//! Follows every key of an unavailable Region, to judge the failovers that `run` steps make. The
//! change prober follows only one key, and a command can leave any other behind. Pure.

use kms_types::Region;
use std::collections::BTreeSet;

use crate::{
    checks::Check,
    figures::Stretch,
    recovery::{Disturbance, Kind, Standstill},
    wording::counted,
};

/// A period in which a Region could not act as a primary.
#[derive(Debug)]
pub struct RegionOutage {
    /// The unavailable Region.
    pub region: Region,
    /// The start of the fault.
    pub from_ms: u64,
    /// Absent until the Region returns.
    pub to_ms: Option<u64>,
    /// The ids of the keys that it still leads.
    pub remaining_keys: BTreeSet<String>,
    /// From the first command that moved one of its keys until the latest move. Absent if no
    /// command has moved any.
    pub failover: Option<Stretch>,
    /// The identity home after the latest step of the failover.
    pub identity_home: IdentityHome,
}

/// Where the available Regions say that the identity home is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IdentityHome {
    /// In the unavailable Region.
    LeftBehind,
    /// In another Region.
    Elsewhere,
    /// No node has named it.
    Unknown,
}

impl RegionOutage {
    /// Whether the Region had not returned before `at_ms`.
    pub fn lasts_until(&self, at_ms: u64) -> bool {
        self.to_ms.is_none_or(|to_ms| at_ms <= to_ms)
    }

    /// Records that `key` has another primary from the end of `promotion`.
    pub fn record_move(&mut self, key: &str, promotion: &Stretch, is_by_command: bool) {
        if !self.lasts_until(promotion.to_ms) || !self.remaining_keys.remove(key) {
            return;
        }
        if let Some(failover) = &mut self.failover {
            failover.to_ms = failover.to_ms.max(promotion.to_ms);
        } else if is_by_command && promotion.to_ms >= self.from_ms {
            self.failover = Some(promotion.clone());
        }
    }

    /// Whether commands moved some keys and left others behind.
    pub fn is_partial_failover(&self) -> bool {
        self.failover.is_some() && !self.remaining_keys.is_empty()
    }

    /// Makes the outage of shared changes last until every key had a primary again.
    pub fn extend_control_rto(&self, disturbances: &mut [Disturbance], end_ms: u64) {
        let to_ms = match &self.failover {
            None => return,
            Some(failover) if self.remaining_keys.is_empty() => Some(failover.to_ms),
            Some(_) => self.to_ms,
        };
        let without_primary = Standstill {
            from_ms: self.from_ms,
            to_ms: to_ms.unwrap_or(end_ms),
            ended: to_ms.is_some(),
        };
        let fault = disturbances
            .iter_mut()
            .rfind(|it| it.moment.kind == Kind::Fault && it.moment.at_ms <= self.from_ms);
        if let Some(fault) = fault
            && fault.changes.severity() < without_primary.severity()
        {
            fault.changes = without_primary;
        }
    }

    /// Returns the verdict on the failover, if a command began one.
    pub fn check(&self) -> Option<Check> {
        self.failover.as_ref()?;
        let region = &self.region;
        let ids = Vec::from_iter(self.remaining_keys.iter().map(|id| format!("`{id}`")));
        let detail = match ids.len() {
            0 => "each has a new primary".to_owned(),
            count => format!("{} left behind: {}", counted(count, "key"), ids.join(", ")),
        };
        let name = format!("the runbook promotes every drill key of {region}");
        Some(Check::new(name, ids.is_empty(), detail))
    }

    /// Returns a warning if the failover may have left the identity home behind.
    pub fn warning(&self) -> Option<String> {
        self.failover.as_ref()?;
        let region = &self.region;
        match self.identity_home {
            IdentityHome::Elsewhere => None,
            IdentityHome::LeftBehind => Some(format!(
                "the runbook left the identity home in {region}, so IAM changes fail until that \
                 Region returns; `meridian region promote --lost {region}` moves it"
            )),
            IdentityHome::Unknown => Some(format!(
                "could not check whether the runbook left the identity home in {region}"
            )),
        }
    }
}
