//! The history ids of this Region and of its peers (invariant A5).

use kms_types::{HistoryId, Incarnation, Region};
use serde::{Deserialize, Serialize};

use super::{State, table::Table};
use crate::Level;

/// The identity of a Region's history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// The random id.
    pub id: HistoryId,
    /// When the id was drawn.
    pub origin: HistoryOrigin,
}

/// When a history got its id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum HistoryOrigin {
    /// Before its first log entry, at a founding or a restore. Every member knows the id.
    Start,
    /// When an existing Region reached [`Level::HISTORY_ID`]. A member that lags behind may not
    /// know the id yet.
    Upgrade,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RecordedHistory {
    incarnation: Incarnation,
    history: History,
}

pub(super) type Histories = Table<b'Z', Region, RecordedHistory>;

impl State {
    /// Returns the id of this Region's history, or `None` if it has not been recorded yet.
    pub fn history(&self) -> Option<HistoryId> {
        self.own_history().map(|history| history.id)
    }

    /// Returns this Region's history, or `None` if it has not been recorded yet.
    pub fn own_history(&self) -> Option<History> {
        self.history_of(self.region()?, self.incarnation()?)
    }

    /// Returns the history that is recorded for one incarnation of a Region.
    pub fn history_of(&self, region: &Region, incarnation: Incarnation) -> Option<History> {
        let recorded = self.tables.histories.get(region)?;
        (recorded.incarnation == incarnation).then_some(recorded.history)
    }

    /// Records the history of the current incarnation of a Region. The first record is final.
    pub(crate) fn record_history(
        &mut self,
        region: &Region,
        incarnation: Incarnation,
        history: History,
    ) {
        let current = match self.region() == Some(region) {
            true => self.incarnation(),
            false => self
                .directory()
                .and_then(|directory| directory.voters.get(region))
                .map(|voter| voter.incarnation),
        };
        if self.level() >= Level::HISTORY_ID
            && current == Some(incarnation)
            && self.history_of(region, incarnation).is_none()
        {
            let recorded = RecordedHistory {
                incarnation,
                history,
            };
            self.tables.histories.put(region.clone(), recorded);
        }
    }
}
