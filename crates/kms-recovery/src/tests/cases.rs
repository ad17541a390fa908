//! Situations that the generated histories do not reach.

use kms_node::backup::Authenticity;
use kms_state::{Command, DirectoryChange};
use kms_types::{
    KeyId,
    KeyIdKind::{MultiRegion, SingleRegion},
};

use super::{
    world::{create_key, found},
    *,
};
use crate::{candidate::Origin, compare::digests};

/// Production with one multi-Region key, and a lab that was recovered from its backups.
struct Fork {
    operator: Operator,
    dice: Dice,
    production: Vec<Site>,
    lab: Vec<Site>,
    key: KeyId,
}

impl Fork {
    fn new() -> Self {
        let operator = Operator::new();
        let mut dice = dice(1);
        let mut production = found(3, 7, &mut dice);
        let key = create_key(&mut production, 0, MultiRegion, &mut dice);
        let plan = operator.plan(&lose(&production), candidates(&production));
        let mut lab = execute(plan.unwrap(), &production, false, &mut dice);
        lab.iter_mut().for_each(|it| it.model.branch = 1);
        Self {
            operator,
            dice,
            production,
            lab,
            key,
        }
    }

    fn backups(&self) -> Vec<Candidate> {
        candidates(&[&self.production[..], &self.lab].concat())
    }

    /// Adds all but the first Region of each deployment as running.
    fn with_running(&self, deployments: &[&[Site]]) -> Vec<Candidate> {
        let running = deployments
            .iter()
            .flat_map(|it| candidates(&it[1..]))
            .map(|mut it| {
                it.name = format!("running {}", it.name);
                it.origin = Origin::Running(it.name.clone());
                it.data.authenticity = Authenticity::Direct;
                it
            });
        running.chain(self.backups()).collect()
    }

    fn refusal(&self, request: &RecoveryRequest, sources: Vec<Candidate>) -> String {
        self.operator
            .plan(request, sources)
            .err()
            .unwrap()
            .to_string()
    }
}

fn choosing(site: &Site, lost: &[Site]) -> RecoveryRequest {
    RecoveryRequest {
        histories: vec![site.name()],
        ..lose(lost)
    }
}

#[test]
fn a_lab_that_still_runs_is_not_taken_for_production() {
    let fork = Fork::new();
    let (lost, both) = (&fork.production[..1], || {
        fork.with_running(&[&fork.production, &fork.lab])
    });
    assert!(fork.refusal(&lose(lost), both()).contains("two copies"));
    let plan = fork
        .operator
        .plan(&choosing(&lost[0], lost), both())
        .unwrap();
    assert!(plan.chosen.iter().all(|it| it.name.ends_with("0>")));
    let refusal = fork.refusal(
        &choosing(&fork.lab[0], lost),
        fork.with_running(&[&fork.production]),
    );
    assert!(refusal.contains("never part of their deployment"));
}

#[test]
fn a_labs_region_does_not_stand_in_for_one_whose_backups_are_missing() {
    let fork = Fork::new();
    let mut sources = fork.backups();
    sources.remove(1);
    let request = RecoveryRequest {
        rehearse: true,
        ..choosing(&fork.production[0], &[])
    };
    let refusal = fork.refusal(&request, sources);
    assert!(refusal.contains("--without-backup") && refusal.contains("another history"));
}

#[test]
fn a_predecessor_that_only_kept_running_is_pointed_out() {
    let mut fork = Fork::new();
    for expected in [0, 1] {
        let plan = fork
            .operator
            .plan(&lose(&fork.lab), fork.backups())
            .unwrap();
        assert_eq!(
            findings(&plan, fork.lab[0].region(), "changed", "drill's copy").len(),
            expected
        );
        fork.production[0].start(&mut fork.dice);
    }
}

#[test]
fn beside_running_regions_only_regional_keys_are_carried() {
    let mut fork = Fork::new();
    let [regional, shared] =
        [SingleRegion, MultiRegion].map(|it| create_key(&mut fork.lab, 0, it, &mut fork.dice));
    let mut request = RecoveryRequest {
        carry_keys: true,
        ..lose(&fork.production[..1])
    };
    let plan = fork
        .operator
        .plan(&request, fork.with_running(&[&fork.production]))
        .unwrap();
    let named = |kind, text| findings(&plan, fork.lab[0].region(), kind, text);
    assert_eq!(named("carried", ""), [regional.to_string()].into());
    assert_eq!(
        named("missing", "keep its source"),
        [shared.to_string()].into()
    );
    assert_eq!(
        Vec::from_iter(plan.unused.into_values().flatten()),
        [shared; 3]
    );
    request.carry_key = vec![shared];
    assert!(
        fork.refusal(&request, fork.with_running(&[&fork.production]))
            .contains("all Regions")
    );
}

#[test]
fn a_destroyed_key_cannot_be_carried_by_name() {
    let mut fork = Fork::new();
    let key = create_key(&mut fork.lab, 0, SingleRegion, &mut fork.dice);
    let mut request = RecoveryRequest {
        carry_key: vec![key],
        ..choosing(&fork.production[0], &fork.lab)
    };
    let plan = fork.operator.plan(&request, fork.backups()).unwrap();
    fork.production = execute(plan, &fork.production, false, &mut fork.dice);
    fork.production[0].destroy(key);
    request.histories.clear();
    assert!(
        fork.refusal(&request, fork.backups())
            .contains("has destroyed it")
    );
}

#[test]
fn one_unsigned_region_cannot_bring_newer_identities_unasked() {
    let mut fork = Fork::new();
    let sources = |sites: &[Site]| {
        let mut all = candidates(sites);
        all[2].data.authenticity = Authenticity::Unsigned;
        all
    };
    let plan = fork
        .operator
        .plan(&lose(&fork.production), sources(&fork.production))
        .unwrap();
    assert!(plan.text(fork.dice.clock()).contains("It is unsigned"));
    fork.production[2].toggle_access_key("AKIAFORGED");
    let sites = &fork.production;
    assert!(
        fork.refusal(&lose(sites), sources(sites))
            .contains("is unsigned, and claims")
    );
    for (named, expected) in [(0, 0), (2, 1)] {
        let request = RecoveryRequest {
            without_backup: vec![sites[2].region().clone()],
            rehearse: true,
            ..choosing(&sites[named], &[])
        };
        let plan = fork.operator.plan(&request, sources(sites)).unwrap();
        assert_eq!(
            plan.sources().newest_identity().unwrap().identity().len(),
            expected
        );
    }
}

#[test]
fn a_removed_region_cannot_lead_with_a_higher_generation() {
    let mut fork = Fork::new();
    let first = fork.production[0].state.directory().unwrap().clone();
    let region = fork.production[2].region().clone();
    let without = first.after(&DirectoryChange::Remove { region }).unwrap();
    let next = first.after(&DirectoryChange::Withdraw).unwrap();
    let claimed = next.after(&DirectoryChange::Withdraw).unwrap();
    for (at, directory) in [(0, without.clone()), (1, without), (2, next), (2, claimed)] {
        fork.production[at].run(Command::CommitDirectory(Box::new(directory)));
    }
    let refusal = fork.refusal(&lose(&fork.production[..2]), candidates(&fork.production));
    assert!(refusal.contains("--history"), "{refusal}");
}

#[test]
fn an_isolation_a_replicas_deny_and_disabled_keys_are_named() {
    let mut fork = Fork::new();
    let key = fork.key;
    let sites = &mut fork.production;
    let own = sites[0].region().clone();
    let peer = sites[2].region().clone();
    sites[0].run(Command::SetIsolation {
        region: peer.clone(),
        isolated: true,
    });
    sites[0].set_disabled(key, true);
    sites[1].set_deny(key, true);
    let request = RecoveryRequest {
        keys_disabled: true,
        ..lose(&sites[..1])
    };
    let plan = fork
        .operator
        .plan(&request, fork.with_running(&[&fork.production]))
        .unwrap();
    assert_eq!(
        findings(&plan, &own, "works_again", "region isolate"),
        [peer.to_string()].into()
    );
    assert_eq!(
        findings(&plan, &own, "works_again", "kms:Decrypt"),
        [key.to_string()].into()
    );
    assert!(findings(&plan, &own, "changed", "table").is_empty());
    assert!(
        plan.text(fork.dice.clock())
            .contains(&format!("disabled before: {key}"))
    );
}

#[test]
fn the_stored_digest_of_a_fact_does_not_change() {
    let mut site = found(1, 7, &mut dice(1)).remove(0);
    site.toggle_access_key("AKIAEXAMPLE");
    assert_eq!(
        Vec::from_iter(digests(&site.state)),
        [
            434900516436789582,
            7031460566540207693,
            13129730349324059286
        ]
    );
}
