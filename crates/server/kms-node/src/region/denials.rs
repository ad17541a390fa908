//! The summary of its denials that a Region gives to a node that catches up (rule 15).
//!
//! The denials themselves arrive in signed messages. A summary is not signed, so it can only delay
//! the node.

use kms_region::stop::MAX_STOP_ORDERS;
use kms_state::{DeploymentFact, Restriction, RestrictionStage, State, decode, encode};
use kms_transport::region_messages::HistoryReply;
use kms_types::{Epoch, Incarnation, KeyId, Region};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Records are pulled in the order of their changes, so the newest stand for all of them.
const NEWEST_RECORDS: usize = 64;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct DenialSummary {
    restrictions: Vec<Restriction>,
    versions: BTreeMap<Subject, Version>,
}

/// Shared data whose changes can deny a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Subject {
    /// Can remove the Region.
    Directory,
    /// Access keys, users, roles and their policies.
    Iam,
    /// Can evict the Region from a multi-Region key.
    Record(KeyId),
    /// Revocations of operators and retirements of authorities.
    Operators,
    /// The same as `Iam`, from a Region that can relay the records while the home is down.
    RelayedIam,
}

/// Ordered in the same way in every Region.
type Version = (Option<Epoch>, u64);

impl Subject {
    fn version(self, state: &State) -> Option<Version> {
        Some(match self {
            Self::Directory => (None, state.directory()?.generation),
            Self::Operators => (None, operator_denials(state)),
            // Such a Region takes no relayed records, so it has none to wait for.
            Self::RelayedIam if state.identity_signer().is_none() => (
                Some(Epoch {
                    counter: u64::MAX,
                    region: state.region()?.clone(),
                }),
                0,
            ),
            Self::Iam | Self::RelayedIam => {
                let position = state.identity().position();
                (position.epoch.clone(), position.sequence)
            }
            Self::Record(key) => {
                let version = &state.committed(&key)?.version;
                (Some(version.epoch.clone()), version.n)
            }
        })
    }
}

impl DenialSummary {
    /// Lists only what this Region will send to the caller, which would otherwise wait in vain.
    pub(super) fn for_caller(state: &State, caller: &Region, incarnation: Incarnation) -> Self {
        let mut summary = Self::default();
        if state.is_isolated_from(caller) || state.is_excluded() || !state.has_vote() {
            return summary;
        }
        let mut subjects = vec![Subject::Directory];
        // A Region that is restored with an invitation may be a voter only in the next directory.
        let next = state.next_directory().map(|next| &next.directory);
        let directory =
            state.directory().into_iter().chain(next).find(|it| {
                it.voters.get(caller).map(|voter| voter.incarnation) == Some(incarnation)
            });
        if let Some(directory) = directory {
            let orders = state.stop_orders_in_force();
            summary.restrictions = newest(orders.map(|it| it.restriction), MAX_STOP_ORDERS);
            subjects.extend((operator_denials(state) > 0).then_some(Subject::Operators));
            // A witness serves no requests.
            if directory.is_data(caller) {
                subjects.extend(state.is_identity_home().then_some(Subject::Iam));
                subjects.extend(state.identity_proof().map(|_| Subject::RelayedIam));
                subjects.extend(newest_records(state).map(Subject::Record));
            }
        }
        let with_version = |subject: Subject| Some((subject, subject.version(state)?));
        summary.versions = subjects.into_iter().filter_map(with_version).collect();
        summary
    }

    /// Returns `true` if a Region in this state has nothing left to wait for.
    pub(super) fn is_applied_in(&self, state: &State) -> bool {
        let has_order = |it| state.has_stop_order(it, RestrictionStage::Imposed);
        let has_orders = self.restrictions.iter().all(has_order);
        state.is_excluded() || has_orders && self.is_reached_by(|subject| subject.version(state))
    }

    /// Versions travel among the digests, where earlier releases ignore names that they lack.
    pub(super) fn write_to(&self, reply: &mut HistoryReply) {
        reply.restrictions = encode(&self.restrictions).into();
        let versions = self.versions.iter().filter_map(|(subject, (epoch, n))| {
            Some((serde_json::to_string(&(subject, epoch)).ok()?, *n))
        });
        reply.digests.extend(versions);
    }

    /// Returns `None` for a damaged reply. Earlier releases send only restrictions, or nothing.
    pub(super) fn read_from(reply: &HistoryReply) -> Option<Self> {
        let mut restrictions: Vec<Restriction> = match reply.restrictions.is_empty() {
            true => Vec::new(),
            false => decode(&reply.restrictions).ok()?,
        };
        restrictions.truncate(MAX_STOP_ORDERS);
        let versions = reply.digests.iter().filter_map(|(name, n)| {
            let (subject, epoch) = serde_json::from_str(name).ok()?;
            Some((subject, (epoch, *n)))
        });
        Some(Self {
            restrictions,
            versions: versions.take(2 * NEWEST_RECORDS).collect(),
        })
    }

    fn is_reached_by(&self, own: impl Fn(Subject) -> Option<Version>) -> bool {
        let mut versions = self.versions.iter();
        versions.all(|(subject, listed)| own(*subject).as_ref() >= Some(listed))
    }
}

/// Counts the revoked operators and retired authorities that Regions exchange.
pub(crate) fn operator_denials(state: &State) -> u64 {
    let revoked = state
        .deployment_orders()
        .filter_map(|(_, order)| match order.fact {
            DeploymentFact::Revocation(key) => Some(key),
            _ => None,
        });
    (BTreeSet::from_iter(revoked).len() + state.trust_root().map_or(0, |it| it.retired.len()))
        as u64
}

fn newest_records(state: &State) -> impl Iterator<Item = KeyId> {
    let since = state
        .register_sequence()
        .saturating_sub(NEWEST_RECORDS as u64);
    let changed = state.registers_since(since).map(|(_, key)| key);
    // A Region that never knew a key need not have its tombstone.
    let live = changed.filter(|key| state.committed(key).is_some_and(|it| !it.is_destroyed()));
    let identity_key = state.identity_key_id();
    newest(live, NEWEST_RECORDS).into_iter().chain(identity_key)
}

fn newest<T>(items: impl Iterator<Item = T>, count: usize) -> Vec<T> {
    let mut all: Vec<T> = items.collect();
    all.split_off(all.len().saturating_sub(count))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_state::RestrictionKind;

    fn version(counter: u64, region: &str, n: u64) -> Version {
        let region = region.parse().unwrap();
        (Some(Epoch { counter, region }), n)
    }

    #[test]
    fn a_reply_carries_the_newest_restrictions_and_the_versions_beside_its_digests() {
        let key = "mrk-0123456789abcdef0123456789abcdef".parse().unwrap();
        let stop = |number| Restriction {
            key,
            number,
            nonce: number,
            kind: RestrictionKind::Stop,
        };
        let summary = DenialSummary {
            restrictions: newest((0..=MAX_STOP_ORDERS as u64).map(stop), MAX_STOP_ORDERS),
            versions: BTreeMap::from([
                (Subject::Directory, (None, 3)),
                (Subject::Iam, version(2, "eu-west-1", 9)),
                (Subject::Record(key), version(1, "us-east-1", 4)),
            ]),
        };
        assert_eq!(summary.restrictions[0], stop(1));
        let mut reply = HistoryReply::default();
        reply.digests.insert("IAM records".into(), 7);
        let of_earlier_release = DenialSummary::read_from(&reply).unwrap();
        assert!(of_earlier_release.is_applied_in(&State::new()));
        summary.write_to(&mut reply);
        assert!(!summary.is_applied_in(&State::new()));
        assert_eq!(DenialSummary::read_from(&reply), Some(summary));
        reply.restrictions.truncate(20);
        assert_eq!(DenialSummary::read_from(&reply), None);
    }

    #[test]
    fn the_changes_of_a_former_home_do_not_stand_for_those_of_its_successor() {
        let summary = DenialSummary {
            versions: BTreeMap::from([(Subject::Iam, version(2, "eu-west-1", 9))]),
            ..DenialSummary::default()
        };
        for (own, is_reached) in [
            (None, false),
            (Some(version(1, "us-east-1", 50)), false),
            (Some(version(2, "eu-west-1", 8)), false),
            (Some(version(2, "eu-west-1", 9)), true),
            (Some(version(3, "ap-south-1", 7)), true),
        ] {
            assert_eq!(
                summary.is_reached_by(|_| own.clone()),
                is_reached,
                "{own:?}"
            );
        }
    }
}
