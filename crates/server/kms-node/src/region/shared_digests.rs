//! Compares the data that all Regions share (rule 18). Digests are not signed, so a difference
//! raises an alarm and changes nothing.

use kms_state::{RestrictionStage, State, encode};
use kms_types::Region;
use serde::Serialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::Instant;

const STOPS: &str = "key stops";
const REVOCATIONS: &str = "operator revocations";
const TRUST: &str = "recovery kits or authorities";
const IDENTITIES: &str = "IAM records";
const RECORDS: &str = "records of multi-Region keys";

/// By subject. Key records are split into parts, so that a busy key does not hide the others.
pub(super) type Digests = BTreeMap<String, u64>;

/// Returns `true` if two states of this Region have the same digests, without computing them.
pub(super) fn is_unchanged(earlier: &State, now: &State) -> bool {
    let version = |state: &State| {
        let sequences = (state.stop_sequence(), state.register_sequence());
        let identity = state.identity().position().clone();
        (sequences, identity, state.revoked_operators())
    };
    version(earlier) == version(now)
}

/// Returns the digests of `state`, given those of an `earlier` state. Only the key records that
/// have changed since then are hashed.
pub(super) fn update(mut digests: Digests, earlier: &State, state: &State) -> Digests {
    let stops = state.stop_orders_in_force();
    let stops = stops.filter(|order| order.stage != RestrictionStage::Lifted);
    digests.insert(STOPS.into(), of_set(stops.map(|order| order.restriction)));
    digests.insert(REVOCATIONS.into(), of_set(state.revoked_operators().keys()));
    digests.insert(TRUST.into(), of_set(state.trust_root()));
    let place = state.directory().zip(state.region());
    let is_current = digests.contains_key(IDENTITIES)
        && earlier.identity().position() == state.identity().position();
    if !is_current && place.is_some_and(|(directory, own)| directory.is_data(own)) {
        let records = state.identity().all().map(|stored| &stored.record);
        digests.insert(IDENTITIES.into(), of_set(records));
    }
    let mut parts = [0; 16];
    // XOR takes the earlier record out, and puts the new one in.
    let changed = state.registers_since(earlier.register_sequence());
    let records = changed
        .flat_map(|(_, key)| [earlier.committed(&key), state.committed(&key)])
        .flatten();
    // A Region that lacks a tombstone has either an earlier record, or nothing of the key.
    for record in records.filter(|record| !record.is_destroyed()) {
        let [first, ..] = *record.key.bytes();
        if let Some(part) = parts.get_mut(usize::from(first >> 4)) {
            *part ^= of_set([&**record]);
        }
    }
    for (n, part) in parts.into_iter().enumerate() {
        *digests.entry(format!("{RECORDS}/{n}")).or_default() ^= part;
    }
    digests
}

fn of_set(items: impl IntoIterator<Item = impl Serialize>) -> u64 {
    items.into_iter().fold(0, |all, item| {
        let hash = kms_crypto::sha256(&[&encode(&item)]);
        all ^ hash.first_chunk().copied().map_or(0, u64::from_be_bytes)
    })
}

/// The digests in which one peer differs, with both values and the time since they were first seen.
#[derive(Debug, Default)]
pub(super) struct Differences {
    since: BTreeMap<(String, u64, u64), Instant>,
    lasting: BTreeSet<String>,
}

impl Differences {
    /// A difference lasts if neither side changes for `patience`. Ordinary lag changes one of them.
    pub(super) fn compare(
        &mut self,
        own: &Digests,
        theirs: &Digests,
        now: Instant,
        patience: Duration,
    ) {
        let differing = own.iter().filter_map(|(subject, own)| {
            let other = theirs.get(subject).filter(|other| *other != own)?;
            let pair = (subject.clone(), *own, *other);
            let since = self.since.get(&pair).copied().unwrap_or(now);
            Some((pair, since))
        });
        self.since = differing.collect();
        let lasting = self.since.iter().filter(|((subject, ..), since)| {
            now - **since >= patience || self.lasting.contains(subject)
        });
        self.lasting = lasting.map(|((subject, ..), _)| subject.clone()).collect();
    }

    pub(super) fn alarms(&self, peer: &Region) -> BTreeSet<String> {
        let subjects = self
            .lasting
            .iter()
            .filter_map(|name| name.split('/').next());
        let alarms = subjects.map(|subject| {
            let advice = match subject {
                STOPS => "compare them with `meridian key status`, and stop the key again",
                REVOCATIONS => "repeat `meridian cert revoke`",
                TRUST => "run `meridian kit check`",
                IDENTITIES => "check that both reach the identity home",
                _ => "compare them with `meridian region registers`",
            };
            format!("this Region and `{peer}` have different {subject}: {advice}")
        });
        alarms.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_crypto::{Commitment, VerifyingKey, WrappedMaterial};
    use kms_state::{
        Command, CreateKey, Directory, Level, NewMaterial, Origin, Outcome, Phase, Proposal,
        RegionClock, RegionRole, Voter,
    };
    use kms_types::{DeploymentId, Incarnation, KeyId, KeyIdKind, MaterialId, ProposalId};

    fn apply(state: &mut State, index: u8, command: Command) {
        let proposal = Proposal {
            id: ProposalId::from_random([index; 16]),
            origin: Origin::Service { node: 1 },
            expect: None,
            command,
        };
        let outcome = state.apply(index.into(), &proposal);
        assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
    }

    fn bootstrap() -> Command {
        let region: Region = "us-east-1".parse().unwrap();
        let voter = Voter {
            incarnation: Incarnation::from_random([2; 16]),
            verifying_key: VerifyingKey([3; 32]),
            role: RegionRole::Data,
        };
        Command::Bootstrap {
            deployment: DeploymentId::from_random([1; 16]),
            region: region.clone(),
            incarnation: voter.incarnation,
            directory: Directory::first([(region, voter)].into()),
            domain_keys: Vec::new(),
            level: Level::NEWEST,
            clock: RegionClock::Real,
            identity_key: None,
        }
    }

    fn create(key: KeyId) -> Command {
        let material = NewMaterial {
            id: MaterialId::from_bytes(key.bytes().repeat(2).try_into().unwrap()),
            commitment: Commitment([1; 32]),
            public_key: None,
            wrapped: WrappedMaterial {
                domain_version: 1,
                nonce: [1; 12],
                sealed: vec![1; 48],
            },
        };
        let account = "111122223333".parse().unwrap();
        Command::CreateKey(Box::new(CreateKey::symmetric(account, key, material)))
    }

    #[test]
    fn updated_digests_equal_those_computed_from_the_start() {
        let mut state = State::new();
        apply(&mut state, 1, bootstrap());
        let mut earlier = State::new();
        let mut digests = Digests::new();
        for step in 0..60 {
            let key = KeyId::from_random(KeyIdKind::MultiRegion, [step % 20 * 9; 16]);
            let command = match state.committed(&key) {
                None => create(key),
                Some(base) => {
                    let mut record = base.set_automatic_rotation(None).unwrap();
                    if step >= 50 {
                        record.phase = Phase::Destroyed;
                    }
                    Command::CommitRecords {
                        records: vec![record],
                    }
                }
            };
            apply(&mut state, step + 2, command);
            if step % 3 == 0 {
                let next = update(digests.clone(), &earlier, &state);
                assert_ne!(next, digests);
                assert_eq!(next, update(Digests::new(), &State::new(), &state));
                (digests, earlier) = (next, state.clone());
            }
        }
    }

    #[test]
    fn only_a_difference_that_stands_still_raises_an_alarm() {
        let peer = "eu-west-1".parse().unwrap();
        let start = Instant::now();
        let mut differences = Differences::default();
        let mut alarms_at = |second, own, theirs| {
            let [own, theirs] = [own, theirs].map(|it| Digests::from([(STOPS.into(), it)]));
            let now = start + Duration::from_secs(second);
            differences.compare(&own, &theirs, now, Duration::from_secs(20));
            differences.alarms(&peer).len()
        };
        assert_eq!(
            [alarms_at(0, 2, 1), alarms_at(30, 3, 2), alarms_at(49, 3, 2)],
            [0; 3]
        );
        assert_eq!([alarms_at(50, 3, 2), alarms_at(51, 5, 4)], [1; 2]);
        assert_eq!(alarms_at(52, 5, 5), 0);
    }
}
