//! Which Regions vote (rule 12): one value, replaced as a whole, one Region at a time. What may
//! follow what is decided here; how the Regions agree on it is in `apply/directory.rs` and in
//! kms-region.

use kms_crypto::VerifyingKey;
use kms_types::{Incarnation, KeyId, Region};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The voting Regions of the deployment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Directory {
    /// Grows by one with every change; a message of another generation is refused (failure case
    /// 24).
    pub generation: u64,
    /// Every Region that takes part in cross-Region decisions, this one included.
    pub voters: BTreeMap<Region, Voter>,
    /// The names of the voters of the generation before. What those may have agreed on has to be
    /// read from them.
    pub before: BTreeSet<Region>,
    /// The Region that goes on as a new incarnation from this generation on. Its name was among the
    /// voters before; what those agreed on it does not know.
    pub renewed: Option<Region>,
    /// Where nodes of Regions are reached that came or moved after the configuration was written,
    /// as `host:port`.
    pub links: BTreeMap<Region, Vec<String>>,
    /// What was removed and never comes back (invariant A5).
    pub removed: BTreeMap<Incarnation, RemovedVoter>,
    /// How many changes were made without a majority of the generation before, by typed
    /// confirmation.
    pub forced: u32,
    /// The Region that signs with another key from this generation on. What it has signed before is
    /// read, and stood for, anew.
    #[serde(default)]
    pub rekeyed: Option<Region>,
    /// What Regions signed with before they got another key. Whoever still does has missed that, or
    /// has stolen it: it is told of the newest directory, and nothing that it says counts.
    #[serde(default)]
    pub replaced_keys: BTreeMap<Region, VerifyingKey>,
}

/// One voting Region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Voter {
    /// The identity of its history.
    pub incarnation: Incarnation,
    /// What its messages are signed with.
    pub verifying_key: VerifyingKey,
    /// Data or witness.
    pub role: RegionRole,
}

/// An incarnation that does not count any more. Its key is kept so that it can be sent an answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovedVoter {
    /// The Region.
    pub region: Region,
    /// What its messages were signed with.
    pub verifying_key: VerifyingKey,
}

/// Whether a Region may hold material.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RegionRole {
    /// Holds material and serves the API.
    Data,
    /// Votes and holds no material.
    Witness,
}

/// One change of the directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DirectoryChange {
    /// A Region that is not in it comes in, new or as a new incarnation.
    Add {
        /// The Region.
        region: Region,
        /// What it is.
        voter: Voter,
        /// Where its nodes are reached, as `host:port`.
        nodes: Vec<String>,
    },
    /// A Region goes.
    Remove {
        /// The Region.
        region: Region,
    },
    /// A Region is reached elsewhere.
    Link {
        /// The Region.
        region: Region,
        /// Where its nodes are reached, as `host:port`.
        nodes: Vec<String>,
    },
    /// A Region goes on as a new incarnation, from a backup or with nothing. It stays a member of
    /// its keys (docs/adr/0035-backups.md).
    Renew {
        /// The Region.
        region: Region,
        /// What it is from now on.
        voter: Voter,
        /// Where its nodes are reached, as `host:port`.
        nodes: Vec<String>,
    },
    /// Everything stays as it is, in a new generation: what was proposed for it is void.
    Withdraw,
    /// A Region signs with another key from now on, in the same history.
    Rekey {
        /// The Region.
        region: Region,
        /// What its messages are signed with.
        verifying_key: VerifyingKey,
    },
}

/// A change that the directory does not allow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum DirectoryError {
    /// The Region votes already.
    #[error(
        "`{0}` is a Region of this deployment already; if it was lost, use `meridian region renew`"
    )]
    Known(Region),
    /// The Region does not vote.
    #[error("`{0}` is not a Region of this deployment")]
    Unknown(Region),
    /// The incarnation was removed, or belongs to another Region.
    #[error("incarnation {0} was used before; a rebuilt Region needs a new one")]
    Used(Incarnation),
    /// No Region with material would be left.
    #[error("`{0}` is the last Region that holds material")]
    LastData(Region),
    /// The Region has the key, or had it before.
    #[error("`{0}` has already used this signing key: generate a new one")]
    KnownKey(Region),
    /// A Region without an address.
    #[error("`{0}` needs the address of at least one node")]
    NoAddress(Region),
    /// A witness would come back as a Region with material, or the other way round.
    #[error("`{0}` has a different role")]
    OtherRole(Region),
    /// The new directory does not follow from the present one by one change.
    #[error("generation {new} does not follow generation {present} by one change")]
    NoStep {
        /// The present generation.
        present: u64,
        /// The proposed one.
        new: u64,
    },
    /// The Region that is to come in is still a member of a key.
    #[error("`{region}` is still a member of key `{key}`; the key's primary must remove it first")]
    StillMember {
        /// The Region.
        region: Region,
        /// One of the keys.
        key: KeyId,
    },
}

impl Directory {
    /// The directory that a deployment begins with.
    pub fn first(voters: BTreeMap<Region, Voter>) -> Self {
        Self {
            generation: 1,
            voters,
            ..Self::default()
        }
    }

    /// The directory with which one Region founds the deployment anew, as a new incarnation: all
    /// others are lost, or there were none. Nobody agrees on it, because nobody is left.
    pub fn alone(&self, region: &Region, voter: Voter) -> Result<Self, DirectoryError> {
        let lost = self.voters.iter().map(|(region, lost)| {
            let removed = RemovedVoter {
                region: region.clone(),
                verifying_key: lost.verifying_key,
            };
            (lost.incarnation, removed)
        });
        let removed: BTreeMap<_, _> = self.removed.clone().into_iter().chain(lost).collect();
        if removed.contains_key(&voter.incarnation) {
            return Err(DirectoryError::Used(voter.incarnation));
        }
        Ok(Self {
            generation: self.generation + 1,
            voters: BTreeMap::from([(region.clone(), voter)]),
            // There is nobody to read from.
            before: BTreeSet::from([region.clone()]),
            renewed: None,
            links: BTreeMap::new(),
            removed,
            // Others were given up by this Region's operator alone.
            forced: self.forced + u32::from(self.voters.len() > 1),
            rekeyed: None,
            replaced_keys: BTreeMap::new(),
        })
    }

    /// True when `regions` of the voters form a majority.
    pub fn is_majority<'a>(&self, regions: impl IntoIterator<Item = &'a Region>) -> bool {
        let present = regions
            .into_iter()
            // Who does not vote does not count, whatever it has answered.
            .filter(|r| self.voters.contains_key(*r))
            .count();
        present * 2 > self.voters.len()
    }

    /// True for a voter that knows what it agreed on in the generation before.
    pub fn voted_before(&self, region: &Region) -> bool {
        self.before.contains(region) && self.renewed.as_ref() != Some(region)
    }

    /// True when `regions` form a majority of the generation before. What a Region stood for then
    /// it still does, also one that is renewed since.
    pub fn is_majority_before<'a>(&self, regions: impl IntoIterator<Item = &'a Region>) -> bool {
        let voted = |region: &&Region| self.before.contains(*region);
        regions.into_iter().filter(voted).count() * 2 > self.before.len()
    }

    /// Rule 12: this directory is agreed on once a majority of the voters of `present` has accepted
    /// it, and one of its own. The Region that is renewed has no say: what its name stands for is
    /// not the same in the two.
    pub fn is_agreed_on<'a>(
        &self,
        present: &Self,
        accepted: impl IntoIterator<Item = &'a Region> + Clone,
    ) -> bool {
        let counts = |region: &&Region| self.renewed.as_ref() != Some(*region);
        let by = || accepted.clone().into_iter().filter(counts);
        present.is_majority(by()) && self.is_majority(by())
    }

    /// The key that a Region signed with in this history, while it votes and after it was removed.
    pub fn verifying_key(&self, region: &Region, incarnation: Incarnation) -> Option<VerifyingKey> {
        let voter = self.voters.get(region);
        let present = voter.filter(|voter| voter.incarnation == incarnation);
        let removed = self.removed.get(&incarnation);
        let removed = removed.filter(|removed| removed.region == *region);
        let present = present.map(|voter| voter.verifying_key);
        present.or(removed.map(|removed| removed.verifying_key))
    }

    /// True when `region` votes, and signs with this key.
    pub fn signs_with(&self, region: &Region, key: &VerifyingKey) -> bool {
        let voter = self.voters.get(region);
        voter.is_some_and(|voter| voter.verifying_key == *key)
    }

    /// True when `region` votes, and in this history.
    pub fn is_present(&self, region: &Region, incarnation: Incarnation) -> bool {
        let voter = self.voters.get(region);
        voter.is_some_and(|voter| voter.incarnation == incarnation)
    }

    /// True when `region` votes and holds material.
    pub fn is_data(&self, region: &Region) -> bool {
        self.voters
            .get(region)
            .is_some_and(|v| v.role == RegionRole::Data)
    }

    /// True when every majority of the generation before has one of `regions`: whatever it agreed
    /// on, one of them knows, and without them it agrees on nothing more.
    pub fn blocks_before<'a>(&self, regions: impl IntoIterator<Item = &'a Region>) -> bool {
        let present = regions.into_iter().filter(|r| self.voted_before(r)).count();
        present * 2 >= self.before.len()
    }

    /// True when the voters changed with this generation, so that what the ones before agreed on
    /// has to be read.
    pub fn needs_survey(&self) -> bool {
        let is_same = self.renewed.is_none()
            && self.rekeyed.is_none()
            && self.voters.keys().eq(self.before.iter());
        self.generation > 1 && !is_same
    }

    /// The next generation.
    pub fn after(&self, change: &DirectoryChange) -> Result<Self, DirectoryError> {
        let before = self.voters.keys().cloned().collect();
        let mut next = Self {
            generation: self.generation + 1,
            before,
            renewed: None,
            rekeyed: None,
            ..self.clone()
        };
        match change {
            DirectoryChange::Add {
                region,
                voter,
                nodes,
            } => next.add(region, voter, nodes)?,
            DirectoryChange::Renew {
                region,
                voter,
                nodes,
            } => next.renew(region, voter, nodes)?,
            DirectoryChange::Remove { region } => next.remove(region)?,
            DirectoryChange::Link { region, nodes } => {
                if !self.voters.contains_key(region) {
                    return Err(DirectoryError::Unknown(region.clone()));
                }
                next.link(region, nodes)?;
            }
            DirectoryChange::Withdraw => {}
            DirectoryChange::Rekey {
                region,
                verifying_key,
            } => next.rekey(region, *verifying_key)?,
        }
        Ok(next)
    }

    fn add(
        &mut self,
        region: &Region,
        voter: &Voter,
        nodes: &[String],
    ) -> Result<(), DirectoryError> {
        if self.voters.contains_key(region) {
            return Err(DirectoryError::Known(region.clone()));
        }
        self.check_unused(voter.incarnation)?;
        self.voters.insert(region.clone(), voter.clone());
        self.link(region, nodes)
    }

    /// An incarnation is the identity of one history, so that none is used twice (A5).
    fn check_unused(&self, incarnation: Incarnation) -> Result<(), DirectoryError> {
        let mut voters = self.voters.values();
        let is_used = self.removed.contains_key(&incarnation)
            || voters.any(|other| other.incarnation == incarnation);
        match is_used {
            true => Err(DirectoryError::Used(incarnation)),
            false => Ok(()),
        }
    }

    fn renew(
        &mut self,
        region: &Region,
        voter: &Voter,
        nodes: &[String],
    ) -> Result<(), DirectoryError> {
        self.check_unused(voter.incarnation)?;
        let Some(before) = self.voters.insert(region.clone(), voter.clone()) else {
            return Err(DirectoryError::Unknown(region.clone()));
        };
        if before.role != voter.role {
            return Err(DirectoryError::OtherRole(region.clone()));
        }
        self.give_up(region, &before);
        self.renewed = Some(region.clone());
        self.link(region, nodes)
    }

    fn rekey(&mut self, region: &Region, key: VerifyingKey) -> Result<(), DirectoryError> {
        let Some(voter) = self.voters.get_mut(region) else {
            return Err(DirectoryError::Unknown(region.clone()));
        };
        // Whoever has stolen the earlier key would be the Region again.
        if voter.verifying_key == key || self.replaced_keys.get(region) == Some(&key) {
            return Err(DirectoryError::KnownKey(region.clone()));
        }
        let before = std::mem::replace(&mut voter.verifying_key, key);
        self.replaced_keys.insert(region.clone(), before);
        self.rekeyed = Some(region.clone());
        Ok(())
    }

    fn remove(&mut self, region: &Region) -> Result<(), DirectoryError> {
        let Some(voter) = self.voters.remove(region) else {
            return Err(DirectoryError::Unknown(region.clone()));
        };
        // Without a Region that holds material no key could have a primary.
        if !self
            .voters
            .values()
            .any(|voter| voter.role == RegionRole::Data)
        {
            return Err(DirectoryError::LastData(region.clone()));
        }
        // Its address is kept, so that the others can notify it.
        self.give_up(region, &voter);
        Ok(())
    }

    fn give_up(&mut self, region: &Region, voter: &Voter) {
        let removed = RemovedVoter {
            region: region.clone(),
            verifying_key: voter.verifying_key,
        };
        self.removed.insert(voter.incarnation, removed);
        self.replaced_keys.remove(region);
    }

    fn link(&mut self, region: &Region, nodes: &[String]) -> Result<(), DirectoryError> {
        if nodes.is_empty() {
            return Err(DirectoryError::NoAddress(region.clone()));
        }
        self.links.insert(region.clone(), nodes.to_vec());
        Ok(())
    }

    /// The change that leads from `present` to this one.
    pub fn step_from(&self, present: &Self) -> Result<DirectoryChange, DirectoryError> {
        let none = || DirectoryError::NoStep {
            present: present.generation,
            new: self.generation,
        };
        let nodes = |region: &Region| self.links.get(region).cloned().unwrap_or_default();
        let added = self
            .voters
            .iter()
            .find(|(region, _)| !present.voters.contains_key(*region));
        let removed = present
            .voters
            .keys()
            .find(|region| !self.voters.contains_key(*region));
        let change = match (added, removed) {
            (Some((region, voter)), None) => DirectoryChange::Add {
                region: region.clone(),
                voter: voter.clone(),
                nodes: nodes(region),
            },
            (None, Some(region)) => DirectoryChange::Remove {
                region: region.clone(),
            },
            (None, None) if self.renewed.is_some() => {
                let region = self.renewed.clone().ok_or_else(none)?;
                DirectoryChange::Renew {
                    voter: self.voters.get(&region).ok_or_else(none)?.clone(),
                    nodes: nodes(&region),
                    region,
                }
            }
            (None, None) => {
                let mut links = self.links.keys();
                let moved = links.find(|r| self.links.get(*r) != present.links.get(*r));
                match (moved, &self.rekeyed) {
                    (Some(region), _) => DirectoryChange::Link {
                        region: region.clone(),
                        nodes: nodes(region),
                    },
                    (None, Some(region)) => DirectoryChange::Rekey {
                        region: region.clone(),
                        verifying_key: self.voters.get(region).ok_or_else(none)?.verifying_key,
                    },
                    (None, None) => DirectoryChange::Withdraw,
                }
            }
            // One Region per change: then majorities of neighbours intersect (docs/adr/0018).
            (Some(_), Some(_)) => return Err(none()),
        };
        // Nothing else may differ.
        let forced = Self {
            forced: self.forced,
            ..present.after(&change)?
        };
        // Nor may it be forced: nobody votes on what takes effect in one Region only.
        if forced == *self && self.forced == present.forced {
            Ok(change)
        } else {
            Err(none())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn region(name: &str) -> Region {
        format!("test-{name}-1").parse().unwrap()
    }

    fn voter(n: u8, role: RegionRole) -> Voter {
        Voter {
            incarnation: Incarnation::from_random([n; 16]),
            verifying_key: VerifyingKey([n; 32]),
            role,
        }
    }

    fn add(name: &str, n: u8) -> DirectoryChange {
        let nodes = vec!["127.0.0.1:1".to_owned()];
        DirectoryChange::Add {
            region: region(name),
            voter: voter(n, RegionRole::Data),
            nodes,
        }
    }

    fn remove(name: &str) -> DirectoryChange {
        DirectoryChange::Remove {
            region: region(name),
        }
    }

    fn two() -> Directory {
        let voters = [
            (region("a"), voter(1, RegionRole::Data)),
            (region("w"), voter(2, RegionRole::Witness)),
        ];
        Directory::first(voters.into())
    }

    #[test]
    fn every_change_is_one_step_and_steps_do_not_add_up() {
        let one = two();
        let three = one.after(&add("b", 3)).unwrap();
        let four = three.after(&remove("w")).unwrap();
        let link = DirectoryChange::Link {
            region: region("a"),
            nodes: vec!["127.0.0.1:2".into()],
        };
        let five = four.after(&link).unwrap();
        assert_eq!(three.step_from(&one), Ok(add("b", 3)));
        assert_eq!(four.step_from(&three), Ok(remove("w")));
        assert_eq!(five.step_from(&four), Ok(link));
        let six = five.after(&DirectoryChange::Withdraw).unwrap();
        assert_eq!(six.step_from(&five), Ok(DirectoryChange::Withdraw));
        assert!(six.voters == five.voters && six.links == five.links && !six.needs_survey());
        assert!(four.step_from(&one).is_err() && three.step_from(&three).is_err());
        let forged = Directory {
            forced: 1,
            ..three.clone()
        };
        assert!(
            forged.step_from(&one).is_err(),
            "a forced change is agreed on by nobody"
        );
        assert!(
            three.needs_survey()
                && four.needs_survey()
                && !five.needs_survey()
                && !one.needs_survey()
        );
    }

    #[test]
    fn what_was_removed_comes_back_as_a_new_incarnation_only() {
        let three = two().after(&add("b", 3)).unwrap();
        assert_eq!(
            three.after(&add("b", 4)),
            Err(DirectoryError::Known(region("b")))
        );
        let without = three.after(&remove("b")).unwrap();
        let old = Incarnation::from_random([3; 16]);
        assert_eq!(without.after(&add("b", 3)), Err(DirectoryError::Used(old)));
        assert!(without.after(&add("b", 4)).is_ok());
        assert_eq!(
            without.after(&remove("a")),
            Err(DirectoryError::LastData(region("a")))
        );
        assert_eq!(
            without.after(&remove("b")),
            Err(DirectoryError::Unknown(region("b")))
        );
    }

    #[test]
    fn a_signing_key_is_replaced_once_and_never_comes_back() {
        let one = two();
        let rekey = |name, n| DirectoryChange::Rekey {
            region: region(name),
            verifying_key: VerifyingKey([n; 32]),
        };
        let next = one.after(&rekey("a", 7)).unwrap();
        assert_eq!(next.step_from(&one), Ok(rekey("a", 7)));
        assert!(next.signs_with(&region("a"), &VerifyingKey([7; 32])));
        assert!(next.is_present(&region("a"), Incarnation::from_random([1; 16])));
        assert!(next.needs_survey(), "what it stood for is read anew");
        assert!(
            !next
                .after(&DirectoryChange::Withdraw)
                .unwrap()
                .needs_survey()
        );
        for (change, error) in [
            (rekey("a", 7), DirectoryError::KnownKey(region("a"))),
            (rekey("a", 1), DirectoryError::KnownKey(region("a"))),
            (rekey("b", 8), DirectoryError::Unknown(region("b"))),
        ] {
            assert_eq!(next.after(&change), Err(error));
        }
    }

    fn renew(name: &str, n: u8) -> DirectoryChange {
        DirectoryChange::Renew {
            region: region(name),
            voter: voter(n, RegionRole::Data),
            nodes: vec!["127.0.0.1:1".to_owned()],
        }
    }

    #[test]
    fn a_renewed_region_keeps_its_name_and_knows_nothing_of_before() {
        let three = two().after(&add("b", 3)).unwrap();
        let renewed = three.after(&renew("b", 4)).unwrap();
        assert_eq!(renewed.step_from(&three), Ok(renew("b", 4)));
        assert!(renewed.needs_survey() && renewed.voters.len() == 3);
        let old = Incarnation::from_random([3; 16]);
        assert!(renewed.removed.contains_key(&old));
        // Every majority of before has one of the two others, and not of one alone.
        let [a, b, w] = ["a", "b", "w"].map(region);
        assert!(renewed.blocks_before([&a, &w]));
        assert!(!renewed.blocks_before([&a, &b]));
        assert!(renewed.is_agreed_on(&three, [&a, &w]));
        assert!(!renewed.is_agreed_on(&three, [&a, &b]));
        for (change, error) in [
            (renew("b", 3), DirectoryError::Used(old)),
            (renew("c", 5), DirectoryError::Unknown(region("c"))),
            (renew("w", 5), DirectoryError::OtherRole(region("w"))),
        ] {
            assert_eq!(three.after(&change), Err(error));
        }
        // The next change is one among voters who all know it.
        let next = renewed.after(&remove("w")).unwrap();
        assert!(next.voted_before(&b) && next.renewed.is_none());
    }

    #[test]
    fn half_of_the_voters_block_every_majority() {
        for size in 1..=7_u8 {
            let names: Vec<Region> = (0..size)
                .map(|n| region(&char::from(b'a' + n).to_string()))
                .collect();
            let directory = Directory {
                before: names.iter().cloned().collect(),
                ..Directory::default()
            };
            let smallest = (0..=names.len())
                .find(|count| directory.blocks_before(&names[..*count]))
                .unwrap();
            let majority = names.len() / 2 + 1;
            assert_eq!(smallest, names.len() - majority + 1, "{size} voters");
        }
    }
}
