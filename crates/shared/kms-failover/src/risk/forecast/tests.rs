use kms_state::{Directory, RegionRole, Voter};
use kms_types::{AccountId, Epoch, Incarnation, KeyIdKind, RecordVersion};

use super::{Risk::*, *};

fn region(at: u8) -> Region {
    ["us-east-1", "eu-west-1", "eu-central-1"][usize::from(at)]
        .parse()
        .unwrap()
}

fn record(n: u64, members: u8) -> Option<RecordSummary> {
    let epoch = Epoch {
        counter: 1,
        region: region(0),
    };
    Some(RecordSummary {
        version: RecordVersion { epoch, n },
        primary: region(0),
        active_members: (0..members).map(region).collect(),
    })
}

/// The home, a second data Region with a replica of the only key, and a witness.
fn deployment() -> DeploymentFacts {
    let voter = |at| Voter {
        incarnation: Incarnation::from_random([at; 16]),
        verifying_key: kms_crypto::VerifyingKey([at; 32]),
        role: if at < 2 {
            RegionRole::Data
        } else {
            RegionRole::Witness
        },
    };
    let key = KeyFacts {
        account: AccountId::LOCAL,
        condition: KeyCondition::Usable,
        has_bound: false,
        record: record(1, 2),
    };
    let facts = |at| RegionFacts {
        directory: Directory::first((0..3).map(|at| (region(at), voter(at))).collect()),
        votes: true,
        identity: record(1, 2),
        has_identity_key: at < 2,
        backup_age_ms: Some(0),
        keys: BTreeMap::from_iter((at < 2).then(|| {
            (
                KeyId::from_random(KeyIdKind::MultiRegion, [1; 16]),
                key.clone(),
            )
        })),
        ..RegionFacts::default()
    };
    DeploymentFacts::new((0..3).map(|at| (region(at), facts(at))).collect())
}

fn of(facts: &mut DeploymentFacts, at: u8) -> &mut RegionFacts {
    facts.regions.get_mut(&region(at)).unwrap()
}

fn key(facts: &mut DeploymentFacts, at: u8) -> &mut KeyFacts {
    of(facts, at).keys.values_mut().next().unwrap()
}

fn risks(lost: u8, change: impl FnOnce(&mut DeploymentFacts)) -> Vec<Risk> {
    let mut facts = deployment();
    change(&mut facts);
    if_lost(&facts, &region(lost))
        .findings
        .iter()
        .map(|it| it.kind)
        .collect()
}

#[test]
fn a_sound_deployment_survives_each_loss() {
    assert!((0..3).all(|lost| risks(lost, |_| {}).is_empty()));
}

#[test]
fn an_eviction_counts_before_the_evicted_region_learns_of_it() {
    assert_eq!(
        risks(0, |it| of(it, 0).identity = record(2, 1)),
        [IamCannotMove]
    );
    assert_eq!(risks(1, |it| of(it, 0).identity = record(2, 1)), []);
    assert_eq!(
        risks(0, |it| key(it, 0).record = record(2, 1)),
        [KeysUnavailable, KeysNotPromotable]
    );
}

#[test]
fn a_replica_may_be_promotable_although_it_does_not_decrypt() {
    for (condition, expected) in [
        (KeyCondition::Disabled, &[KeysUnavailable][..]),
        (KeyCondition::PendingImport, &[KeysUnavailable]),
        (
            KeyCondition::PendingDeletion,
            &[KeysUnavailable, KeysNotPromotable],
        ),
    ] {
        assert_eq!(risks(0, |it| key(it, 1).condition = condition), expected);
        assert_eq!(risks(1, |it| key(it, 1).condition = condition), []);
    }
}

#[test]
fn a_witness_counts_only_if_it_serves_votes_and_is_connected() {
    let expected = [NoMajority, IamCannotMove, KeysNotPromotable];
    assert_eq!(risks(0, |it| drop(it.regions.remove(&region(2)))), expected);
    assert_eq!(risks(0, |it| of(it, 2).votes = false), expected);
    assert_eq!(
        risks(0, |it| of(it, 2).isolated_from = [region(1)].into())[..3],
        expected
    );
}

#[test]
fn a_bound_key_needs_the_majority() {
    for (votes, expected) in [(true, &[][..]), (false, &[NoMajority, KeysUnavailable])] {
        let found = risks(1, |it| {
            key(it, 0).has_bound = true;
            of(it, 2).votes = votes;
        });
        assert_eq!(found, expected);
    }
}

#[test]
fn a_region_that_is_down_is_judged_by_the_others_records() {
    let found = risks(0, |it| {
        it.regions.remove(&region(0));
        it.unchecked.insert(region(0), String::new());
        key(it, 1).condition = KeyCondition::Disabled;
    });
    assert_eq!(found, [KeysUnavailable]);
}

#[test]
fn old_backups_and_secrets_without_a_recovery_key_are_named() {
    assert_eq!(
        risks(0, |it| of(it, 0).backup_age_ms = Some(3_600_000)),
        [Backup]
    );
    assert_eq!(
        risks(0, |it| of(it, 1).unrecoverable_access_keys = 1),
        [AccessKeys]
    );
    assert_eq!(risks(1, |it| of(it, 0).unrecoverable_access_keys = 1), []);
}

#[test]
fn a_broken_link_between_survivors_ends_their_majority() {
    assert_eq!(
        risks(1, |it| of(it, 2).unheard = [region(0)].into()),
        [NoMajority]
    );
    assert_eq!(risks(1, |it| of(it, 2).unheard = [region(1)].into()), []);
}

#[test]
fn a_credential_must_be_configured_in_the_survivors() {
    let change = |it: &mut _| {
        of(it, 0).credentials = Some(["AKIA".into()].into());
        of(it, 1).credentials = Some([].into());
    };
    assert_eq!(
        [0, 1].map(|lost| risks(lost, change)),
        [vec![AccessKeys], vec![]]
    );
}

#[test]
fn one_broken_replica_of_two_is_a_warning() {
    let found = risks(0, |it| {
        it.directory.voters.get_mut(&region(2)).unwrap().role = RegionRole::Data;
        key(it, 0).record = record(2, 3);
        of(it, 2).keys = of(it, 0).keys.clone();
        key(it, 1).condition = KeyCondition::Disabled;
    });
    assert_eq!(found, [ReplicaUnusable]);
}
