//! Which history a backup belongs to, and whether one backup continues another.
//!
//! The header's fields are fixed, because every release must be able to read it. The provenance is
//! therefore stored as the build metadata of the header's semantic version, which earlier releases
//! only display. Like the rest of the header, it is authenticated by the content.
//!
//! ```text
//! 0.2.0+trigger.scheduled.history.<UUID>.leadership.<32 hex digits>.commit.<hex>.mode.production
//! ```

use kms_crypto::KeyPin;
use kms_state::{LeadershipId, RegionPosition, State};
use kms_types::{HistoryId, RegionMode};

use crate::About;

/// What caused a backup to be taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trigger {
    /// The schedule of the Region's leader.
    Scheduled,
    /// An operator's command.
    Manual,
}

impl Trigger {
    /// Returns the name that headers and commands use.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Scheduled => "scheduled",
            Self::Manual => "manual",
        }
    }
}

/// The origin of a backup. All fields are `None` in the backups of earlier releases.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Provenance {
    /// What caused the backup.
    pub trigger: Option<Trigger>,
    /// The Region's history id, if it had one.
    pub history: Option<HistoryId>,
    /// The last leadership in the state. It tells apart copies of a disk that ran separately.
    pub leadership: Option<LeadershipId>,
    /// The commit of the program that wrote the backup, if its build knew it.
    pub commit: Option<String>,
    /// The Region's mode.
    pub mode: Option<RegionMode>,
    /// The key of the node that signed. If present, the content starts with the signature.
    pub signer: Option<KeyPin>,
}

impl Provenance {
    /// Sets the fields that `state` determines.
    pub fn with_state(self, state: &State) -> Self {
        Self {
            history: state.history(),
            leadership: state.leadership(),
            ..self
        }
    }
}

/// How a state relates to another backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lineage {
    /// The state's log went through the state of the other backup.
    Continues,
    /// The other backup belongs to another history, or is ahead of the state.
    Diverges,
    /// The other backup's header does not say enough to decide.
    Unknown,
}

impl About {
    /// Returns the version of the program that wrote the backup, without the provenance.
    pub fn release(&self) -> &str {
        let parts = self.version.split_once('+');
        parts.map_or(self.version.as_str(), |(release, _)| release)
    }

    /// Returns the provenance. Fields that this release does not know are ignored.
    pub fn provenance(&self) -> Provenance {
        let metadata = self.version.split_once('+').unwrap_or_default().1;
        let mut words = metadata.split('.');
        let mut provenance = Provenance::default();
        while let Some((name, value)) = words.next().zip(words.next()) {
            match name {
                "trigger" => {
                    let mut known = [Trigger::Scheduled, Trigger::Manual].into_iter();
                    provenance.trigger = known.find(|trigger| trigger.as_str() == value);
                }
                "history" => provenance.history = value.parse().ok(),
                "leadership" => {
                    let number = u128::from_str_radix(value, 16).ok();
                    provenance.leadership = number.map(|number| LeadershipId(number.to_be_bytes()));
                }
                "commit" => provenance.commit = Some(value.to_owned()),
                "signer" => provenance.signer = value.parse().ok(),
                "mode" => provenance.mode = RegionMode::named(value),
                _ => {}
            }
        }
        provenance
    }

    /// Replaces the provenance.
    pub fn with_provenance(self, provenance: Provenance) -> Self {
        let Provenance {
            trigger,
            history,
            leadership,
            commit,
            mode,
            signer,
        } = provenance;
        let fields = [
            trigger.map(|trigger| format!("trigger.{}", trigger.as_str())),
            history.map(|history| format!("history.{history}")),
            leadership.map(|id| format!("leadership.{:032x}", u128::from_be_bytes(id.0))),
            commit.map(|commit| format!("commit.{commit}")),
            mode.map(|mode| format!("mode.{}", mode.as_str())),
            signer.map(|signer| format!("signer.{signer}")),
        ];
        let fields: Vec<String> = fields.into_iter().flatten().collect();
        let version = match fields.is_empty() {
            true => self.release().to_owned(),
            false => format!("{}+{}", self.release(), fields.join(".")),
        };
        Self { version, ..self }
    }

    /// Returns the position of the state in its history, if the header names a leadership.
    pub fn position(&self) -> Option<RegionPosition> {
        Some(RegionPosition {
            leadership: self.provenance().leadership?,
            index: self.log_index,
        })
    }

    /// Returns `false` if the deployment, Region, incarnation or history id differs.
    pub fn may_share_history(&self, other: &Self) -> bool {
        let ids = self.provenance().history.zip(other.provenance().history);
        self.deployment == other.deployment
            && self.region == other.region
            && self.incarnation == other.incarnation
            && ids.is_none_or(|(own, other)| own == other)
    }

    /// Returns how this state relates to `other`. `has_been_at` is [`State::has_been_at`] of this
    /// state: equal ids prove nothing, because a copy of a disk has the ids of its original.
    pub fn lineage(
        &self,
        other: &Self,
        has_been_at: impl FnOnce(&RegionPosition) -> bool,
    ) -> Lineage {
        if !self.may_share_history(other)
            || other.log_index > self.log_index
            || other.region_time > self.region_time
        {
            return Lineage::Diverges;
        }
        match other.position().as_ref().map(has_been_at) {
            Some(true) => Lineage::Continues,
            Some(false) => Lineage::Diverges,
            None => Lineage::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_types::{DeploymentId, Incarnation, Timestamp};

    fn about(version: &str) -> About {
        About {
            version: version.into(),
            deployment: DeploymentId::from_random([1; 16]),
            region: "us-east-1".parse().unwrap(),
            incarnation: Incarnation::from_random([2; 16]),
            log_index: 42,
            region_time: Timestamp::from_millis(7),
            generation: 1,
            voters: Vec::new(),
            keys: 3,
            multi_region_keys: 1,
            identity_records: 2,
        }
    }

    #[test]
    fn the_stored_form_of_a_provenance_does_not_change() {
        let provenance = Provenance {
            trigger: Some(Trigger::Manual),
            history: Some(HistoryId::from_random([3; 16])),
            leadership: Some(LeadershipId([4; 16])),
            ..Provenance::default()
        };
        let version = "0.1.0+trigger.manual.history.03030303-0303-4303-8303-030303030303\
                       .leadership.04040404040404040404040404040404";
        assert_eq!(
            about("0.1.0").with_provenance(provenance.clone()),
            about(version)
        );
        let later = about(&format!("{version}.unknown.1"));
        assert_eq!((later.release(), later.provenance()), ("0.1.0", provenance));
        assert_eq!(about("0.1.0").provenance(), Provenance::default());
    }

    #[test]
    fn the_commit_and_the_mode_are_further_pairs() {
        let provenance = Provenance {
            trigger: Some(Trigger::Manual),
            commit: Some("1a2b3c4d".into()),
            mode: Some(RegionMode::Test),
            ..Provenance::default()
        };
        let stored = about("0.2.0+trigger.manual.commit.1a2b3c4d.mode.test");
        assert_eq!(stored.provenance(), provenance);
        assert_eq!(about("0.2.0").with_provenance(provenance), stored);
    }
}
