//! The keys that an operator's promotion has moved here, for a later failback (rule 21).

use kms_types::{Epoch, KeyId, Region};
use serde::{Deserialize, Serialize};

use super::{State, table::Table};
use crate::{ControlRecord, Level, Phase};

pub(super) type Takeovers = Table<b'k', KeyId, Takeover>;

/// The last promotion of this Region for one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Takeover {
    /// The former primary.
    pub from: Region,
    /// The epoch of the promotion.
    pub epoch: Epoch,
    /// Whether the former primary has had the key back since.
    pub is_returned: bool,
}

impl State {
    /// Returns the promotion that moved `key` here. A third Region may be its primary by now.
    pub fn takeover(&self, key: &KeyId) -> Option<&Takeover> {
        self.tables.takeovers.get(key)
    }

    /// Notes whose key the proposed `record` takes.
    pub(crate) fn record_takeover(&mut self, record: &ControlRecord) {
        let from = self.committed(&record.key).map(|it| it.primary.clone());
        if let Some(from) = from.filter(|from| *from != record.primary)
            && self.level() >= Level::TAKEOVERS
        {
            let takeover = Takeover {
                from,
                epoch: record.version.epoch.clone(),
                is_returned: false,
            };
            self.tables.takeovers.put(record.key, takeover);
        }
    }

    /// Updates the takeover of a key whose `record` is newly committed.
    pub(crate) fn follow_takeover(&mut self, record: &ControlRecord) {
        let Some(mut takeover) = self.takeover(&record.key).cloned() else {
            return;
        };
        if record.version.epoch < takeover.epoch && self.region() != Some(&record.primary) {
            // The candidate had missed a change of the primary.
            takeover.from = record.primary.clone();
        } else if record.primary == takeover.from {
            takeover.is_returned = true;
        } else if record.phase != Phase::Stable {
            // The key is destroyed, or its owner has chosen a primary since.
            self.tables.takeovers.remove(&record.key);
            return;
        }
        self.tables.takeovers.put(record.key, takeover);
    }
}
