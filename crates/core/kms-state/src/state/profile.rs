//! The settings and accounts of the Region's configuration, so that backups carry them.

use kms_types::{Incarnation, Timestamp};
use serde::{Deserialize, Serialize};

use super::{State, table::Table};
use crate::Level;

pub(super) type Profiles = Table<b'u', (), RecordedProfile>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RecordedProfile {
    text: String,
    incarnation: Incarnation,
    first_recorded_at: Timestamp,
}

impl State {
    /// Returns the profile that a leader recorded last. Only `meridian recover` interprets it.
    pub fn profile(&self) -> Option<&str> {
        self.tables.profiles.get(&()).map(|row| row.text.as_str())
    }

    /// Returns when this incarnation first recorded its profile, which is just after it started.
    pub fn running_since(&self) -> Option<Timestamp> {
        let row = self.tables.profiles.get(&())?;
        (Some(row.incarnation) == self.incarnation()).then_some(row.first_recorded_at)
    }

    pub(crate) fn record_profile(&mut self, text: &str) {
        if let Some(incarnation) = self.incarnation()
            && self.level() >= Level::PROFILE
        {
            let row = RecordedProfile {
                text: text.to_owned(),
                incarnation,
                first_recorded_at: self.running_since().unwrap_or(self.calendar_time()),
            };
            self.tables.profiles.put((), row);
        }
    }
}
