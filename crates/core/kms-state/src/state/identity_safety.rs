//! Which IAM changes survive the loss of the identity home (rule 20).
//!
//! The home's leader collects the other Regions' confirmations. They are in the log, so that every
//! node can answer its own callers, and so that an election loses none.

use kms_types::{Incarnation, Region};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

use super::{State, table::Table};
use crate::{Directory, Level, Position};

pub(super) type Confirmations = Table<b'c', (), IdentityConfirmations>;

/// What the identity home knows about the other data Regions' copies of its records.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdentityConfirmations {
    /// The newest position that each incarnation had stored before it promised a higher epoch.
    pub stored: BTreeMap<Incarnation, Position>,
    /// Regions that are silent or isolated, so that waiting for them cannot help.
    pub unreachable: BTreeSet<Region>,
    /// Regions that are not known to have the feature level. Their promotion could ignore the
    /// records of others.
    pub below_level: BTreeSet<Region>,
}

/// Whether an IAM change survives the loss of the home.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IdentitySafety {
    /// Every majority that could promote includes a data Region that has stored it, and so has
    /// another data Region than the home, if there is one.
    Safe,
    /// The Regions that respond can still make it safe.
    Pending,
    /// It is not known to be safe, and waiting cannot help now.
    Unconfirmed,
}

impl State {
    /// Returns the confirmations that this Region has collected as the identity home.
    pub fn identity_confirmations(&self) -> Option<&IdentityConfirmations> {
        self.tables.identity_confirmations.get(&())
    }

    /// Judges the change that this Region made at `position`, as the identity home.
    pub fn identity_safety(&self, position: &Position) -> IdentitySafety {
        let none = IdentityConfirmations::default();
        let known = self.identity_confirmations().unwrap_or(&none);
        let Some(directory) = self.directory().filter(|_| self.collects_confirmations()) else {
            return IdentitySafety::Unconfirmed;
        };
        let has_stored = |region: &Region| {
            let voter = directory.voters.get(region);
            let stored = voter.and_then(|voter| known.stored.get(&voter.incarnation));
            // A later epoch may continue a history without this change.
            self.region() == Some(region)
                || stored.is_some_and(|at| at.epoch == position.epoch && at >= position)
        };
        let may_store = |region: &Region| has_stored(region) || !known.unreachable.contains(region);
        // The others may already go by a directory that is only accepted here.
        let directories = [
            Some(directory),
            self.next_directory().map(|it| &it.directory),
        ];
        let survives = |has_change: &dyn Fn(&Region) -> bool| {
            directories
                .iter()
                .flatten()
                .all(|it| is_in_every_promotion(it, self.region(), has_change))
        };
        if survives(&has_stored) {
            IdentitySafety::Safe
        } else if self.is_identity_home() && survives(&may_store) {
            IdentitySafety::Pending
        } else {
            IdentitySafety::Unconfirmed
        }
    }

    /// Counts the home's changes that are not safe yet, among the retained ones. Returns `None` in
    /// other Regions, and while a data Region is below the feature level.
    pub fn unconfirmed_identity_changes(&self) -> Option<u64> {
        let (_, epoch) = self.identity_home()?;
        let newest_first = self.identity().retained_positions().rev();
        let unconfirmed = newest_first.take_while(|position| {
            position.epoch.as_ref() == Some(epoch)
                && self.identity_safety(position) != IdentitySafety::Safe
        });
        (self.is_identity_home() && self.collects_confirmations())
            .then(|| unconfirmed.count() as u64)
    }

    pub(crate) fn record_identity_confirmations(&mut self, known: &IdentityConfirmations) {
        if self.level() >= Level::SIGNED_IDENTITIES {
            self.tables.identity_confirmations.put((), known.clone());
        }
    }

    fn collects_confirmations(&self) -> bool {
        let known = self.identity_confirmations();
        self.level() >= Level::SIGNED_IDENTITIES
            && known.is_none_or(|known| known.below_level.is_empty())
    }
}

/// Returns `true` if the voters without the change cannot promote one of themselves, and the change
/// outlives the `home`. Of two voters, the other is no majority, but may be all that is left.
fn is_in_every_promotion(
    directory: &Directory,
    home: Option<&Region>,
    has_change: impl Fn(&Region) -> bool,
) -> bool {
    let voters = directory.voters.keys();
    let (having, lacking): (Vec<_>, Vec<_>) =
        voters.partition(|it| directory.is_data(it) && has_change(it));
    !lacking.iter().any(|region| directory.is_data(region))
        || having.iter().any(|region| Some(*region) != home) && !directory.is_majority(lacking)
}
