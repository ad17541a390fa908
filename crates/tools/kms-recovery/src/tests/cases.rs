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
use crate::{candidate::Origin, digests::digests};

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
    let lost = &fork.production[..1];
    let both = || fork.with_running(&[&fork.production, &fork.lab]);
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
fn a_predecessor_that_only_kept_running_needs_a_choice() {
    let mut fork = Fork::new();
    assert!(fork.operator.plan(&lose(&fork.lab), fork.backups()).is_ok());
    fork.production[0].start(&mut fork.dice);
    let refusal = fork.refusal(&lose(&fork.lab), fork.backups());
    assert!(refusal.contains("--history"), "{refusal}");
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
        Vec::from_iter(
            plan.as_json()["unused"]
                .as_object()
                .unwrap()
                .values()
                .cloned()
        ),
        vec![serde_json::json!([shared]); 3]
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
    sites[1].run(Command::SetIsolation {
        region: own.clone(),
        isolated: true,
    });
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
    assert!(plan.warnings.first().unwrap().contains("region return"));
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

#[test]
fn a_predecessors_unreadable_backups_are_named_if_they_go_further() {
    let fork = Fork::new();
    let region = fork.lab[0].region();
    for further in [0, 1] {
        let mut about = fork.production[0].candidate().data.about;
        about.log_index += further;
        let survey = Survey {
            candidates: candidates(&fork.lab),
            unreadable: vec![(region.clone(), Some(about), "torn".into())],
            ..Survey::default()
        };
        let plan = Plan::new(&lose(&fork.lab), &fork.operator.0, &AnyOperator, survey).unwrap();
        assert_eq!(
            findings(&plan, region, "missing", "torn").len() as u64,
            further
        );
    }
    let mut sources = fork.backups();
    sources[0].data.left_out.push(crate::backup::LeftOut {
        name: "later".into(),
        why: "torn".into(),
    });
    let plan = fork.operator.plan(&lose(&fork.lab), sources).unwrap();
    assert!(findings(&plan, region, "missing", "torn").contains("later"));
}

#[test]
fn a_doubtful_history_is_carried_from_only_by_name() {
    let mut fork = Fork::new();
    let key = create_key(&mut fork.lab, 0, SingleRegion, &mut fork.dice).to_string();
    for (carry_from, kind, text) in [
        (vec![], "missing", "is unsigned, so this needs"),
        (vec![fork.lab[0].name()], "carried", ""),
    ] {
        let mut sources = fork.backups();
        sources[3].data.authenticity = Authenticity::Unsigned;
        let request = RecoveryRequest {
            carry_keys: true,
            carry_from,
            ..choosing(&fork.production[0], &fork.lab)
        };
        let plan = fork.operator.plan(&request, sources).unwrap();
        assert!(findings(&plan, fork.lab[0].region(), kind, text).contains(&key));
    }
}

#[test]
fn a_precaution_or_a_repeated_denial_is_named_and_not_carried() {
    let mut fork = Fork::new();
    let repeated = create_key(&mut fork.production, 0, SingleRegion, &mut fork.dice);
    fork.production[0].set_disabled(repeated, true);
    let request = RecoveryRequest {
        keys_disabled: true,
        ..lose(&fork.production)
    };
    let plan = fork
        .operator
        .plan(&request, candidates(&fork.production))
        .unwrap();
    fork.lab = execute(plan, &fork.lab, false, &mut fork.dice);
    fork.lab[0].set_disabled(repeated, false);
    fork.production[0].set_disabled(repeated, false);
    fork.production[0].set_disabled(repeated, true);
    for (kept, key) in [(&fork.production[0], fork.key), (&fork.lab[0], repeated)] {
        let request = choosing(kept, &fork.lab);
        let plan = fork.operator.plan(&request, fork.backups()).unwrap();
        assert_eq!(
            findings(&plan, kept.region(), "changed", "is disabled"),
            [key.to_string()].into()
        );
        assert!(!plan.lost[0].disabled_before.contains(&key));
    }
}

#[test]
fn a_cancelled_deletion_is_named_and_a_scheduled_one_only_disables() {
    let mut fork = Fork::new();
    let [cancelled, scheduled] =
        [(); 2].map(|()| create_key(&mut fork.production, 0, SingleRegion, &mut fork.dice));
    let schedule = |key| Command::ScheduleDeletion {
        key,
        window_days: 7,
    };
    fork.production[0].run(schedule(cancelled));
    let plan = fork
        .operator
        .plan(&lose(&fork.lab), candidates(&fork.production))
        .unwrap();
    fork.lab = execute(plan, &fork.lab, false, &mut fork.dice);
    fork.production[0].run(Command::CancelDeletion { key: cancelled });
    let question = fork.refusal(&lose(&fork.lab), fork.backups());
    assert!(question.contains("several histories") && !question.contains("removed"));

    fork.production[0].run(schedule(scheduled));
    let request = choosing(&fork.lab[0], &fork.lab);
    let plan = fork.operator.plan(&request, fork.backups()).unwrap();
    assert_eq!(
        findings(&plan, fork.lab[0].region(), "missing", "cancel"),
        [cancelled.to_string()].into()
    );
    fork.lab = execute(plan, &fork.lab, false, &mut fork.dice);
    assert_eq!(
        fork.lab[0].state.key(&scheduled).unwrap().lifecycle,
        kms_state::Lifecycle::Disabled
    );

    fork.lab[0].set_disabled(scheduled, false);
    let plan = fork.operator.plan(&request, fork.backups()).unwrap();
    assert!(findings(&plan, fork.lab[0].region(), "carried", "").is_empty());
}

#[test]
fn after_an_unrecorded_fork_an_access_key_that_one_side_never_had_is_not_deleted() {
    let mut fork = Fork::new();
    fork.production = found(1, 6, &mut fork.dice);
    fork.production[0].toggle_access_key("AKIAOLD");
    let plan = fork
        .operator
        .plan(&lose(&fork.production), candidates(&fork.production));
    fork.lab = execute(plan.unwrap(), &fork.production, true, &mut fork.dice);
    fork.lab[0].model.branch = 1;
    fork.production[0].toggle_access_key("AKIANEW");
    fork.lab[0].toggle_access_key("AKIAOLD");
    let request = choosing(&fork.production[0], &fork.lab);
    let plan = fork.operator.plan(&request, fork.backups()).unwrap();
    assert_eq!(
        plan.carry.deleted_access_keys,
        ["AKIAOLD".to_owned()].into()
    );
}

#[test]
fn a_key_that_is_disabled_long_after_a_cautious_recovery_is_a_denial() {
    let mut fork = Fork::new();
    let request = RecoveryRequest {
        keys_disabled: true,
        ..lose(&fork.lab)
    };
    let plan = fork
        .operator
        .plan(&request, candidates(&fork.production))
        .unwrap();
    fork.production = execute(plan, &fork.production, false, &mut fork.dice);
    fork.production[0].set_disabled(fork.key, false);
    let plan = fork
        .operator
        .plan(&lose(&fork.lab), candidates(&fork.production))
        .unwrap();
    fork.lab = execute(plan, &fork.lab, false, &mut fork.dice);
    fork.production[0].set_disabled(fork.key, true);
    assert!(
        fork.refusal(&lose(&fork.lab), fork.backups())
            .contains("new denials: 1")
    );
}

#[test]
fn a_file_that_claims_a_replaced_incarnation_donates_only_if_one_of_its_nodes_signed() {
    let mut fork = Fork::new();
    let removed = kms_crypto::KeyPin::of(b"removed before the recovery");
    fork.lab[0]
        .state
        .replace_nodes(&[removed].into(), &[].into());
    let key = create_key(&mut fork.production, 0, SingleRegion, &mut fork.dice).to_string();
    let request = RecoveryRequest {
        carry_keys: true,
        ..choosing(&fork.lab[0], &fork.lab)
    };
    let signed = |node, authority| Authenticity::Signed { node, authority };
    let member = fork.production[0].node_key;
    for (authenticity, kind, text) in [
        (signed(member, Some(String::new())), "carried", ""),
        (signed(removed, Some(String::new())), "missing", "removed"),
        (signed(member, None), "missing", "unknown authority"),
        (Authenticity::Unsigned, "missing", "unsigned"),
    ] {
        let mut sources = fork.backups();
        sources[0].data.authenticity = authenticity;
        let plan = fork.operator.plan(&request, sources).unwrap();
        assert!(
            findings(&plan, fork.lab[0].region(), kind, text).contains(&key),
            "{text}"
        );
    }
}

#[test]
fn only_keys_that_will_arrive_are_listed_as_carried() {
    let mut fork = Fork::new();
    let shared = create_key(&mut fork.lab, 0, MultiRegion, &mut fork.dice);
    let damaged = create_key(&mut fork.lab, 1, SingleRegion, &mut fork.dice);
    let mut record = kms_state::ControlRecord::clone(fork.lab[0].state.committed(&shared).unwrap());
    record.version = record.version.next();
    record.members.remove(fork.lab[2].region());
    fork.lab[0].run(Command::CommitRecords {
        records: vec![record],
    });
    let mut sources = fork.backups();
    sources[4].data.domain_keys.clear();
    let request = RecoveryRequest {
        carry_keys: true,
        ..choosing(&fork.production[0], &fork.lab)
    };
    let plan = fork.operator.plan(&request, sources).unwrap();
    let named = |at: usize, kind, text| findings(&plan, fork.lab[at].region(), kind, text);
    assert!(named(1, "missing", "does not unwrap").contains(&damaged.to_string()));
    assert_eq!(named(2, "missing", "no replica"), named(0, "carried", ""));
    assert!(named(2, "carried", "").is_empty());
    let sites = execute(plan, &fork.production, false, &mut fork.dice);
    assert_eq!(
        [0, 2].map(|at| sites[at].state.key(&shared).is_some()),
        [true, false]
    );
}

#[test]
fn a_removed_nodes_state_stays_doubtful_after_it_was_left_behind() {
    let mut fork = Fork::new();
    fork.production[0]
        .state
        .replace_nodes(&[fork.lab[0].node_key].into(), &[].into());
    let key = create_key(&mut fork.lab, 0, SingleRegion, &mut fork.dice).to_string();
    for _ in 0..2 {
        let plan = fork
            .operator
            .plan(&choosing(&fork.production[0], &fork.lab), fork.backups())
            .unwrap();
        assert!(findings(&plan, fork.lab[0].region(), "missing", "removed").contains(&key));
        fork.production = execute(plan, &fork.production, false, &mut fork.dice);
    }
}

#[test]
fn a_second_cautious_recovery_tells_its_precautions_from_denials() {
    let mut fork = Fork::new();
    let [_, again, disabled, scheduled] =
        [(); 4].map(|()| create_key(&mut fork.production, 0, SingleRegion, &mut fork.dice));
    let request = RecoveryRequest {
        keys_disabled: true,
        ..lose(&fork.lab)
    };
    let plan = fork
        .operator
        .plan(&request, candidates(&fork.production))
        .unwrap();
    fork.lab = execute(plan, &fork.lab, false, &mut fork.dice);
    fork.lab[0].set_disabled(again, false);
    fork.lab[0].set_disabled(again, true);
    fork.lab[0].set_disabled(fork.key, false);
    fork.production[0].set_disabled(disabled, true);
    fork.production[0].run(Command::ScheduleDeletion {
        key: scheduled,
        window_days: 7,
    });
    let plan = fork
        .operator
        .plan(&choosing(&fork.lab[0], &fork.lab), fork.backups())
        .unwrap();
    assert_eq!(
        plan.lost[0].disabled_before,
        [again, disabled, scheduled].into()
    );
    assert_eq!(
        findings(
            &plan,
            fork.lab[0].region(),
            "works_again",
            "is pending deletion"
        ),
        [scheduled.to_string()].into()
    );
}

#[test]
fn a_theft_crosses_without_its_acknowledgement_and_raises_the_level() {
    use kms_state::{DeploymentFact, Level, StolenItem, TheftAcknowledgement, TheftReport};
    let mut fork = Fork::new();
    let site = &mut fork.production[1];
    site.run(Command::RaiseLevel { to: Level::NEWEST });
    site.order(DeploymentFact::Theft(Box::new(TheftReport {
        item: StolenItem::Kit,
        at: kms_types::Timestamp::from_millis(u64::MAX),
        regions: [].into(),
        last_retirement: None,
        is_rekeying: false,
        generation: 1,
    })));
    let (theft, _) = site.state.thefts().next().unwrap();
    site.order(DeploymentFact::Acknowledgement(TheftAcknowledgement {
        thefts: [theft].into(),
        names: vec!["domain-key".into()],
    }));
    for (carry_denials, kind) in [(false, "works_again"), (true, "carried")] {
        let request = RecoveryRequest {
            drop_denials_of: Vec::from_iter((!carry_denials).then(|| fork.production[0].name())),
            ..choosing(&fork.lab[0], &fork.lab)
        };
        let plan = fork.operator.plan(&request, fork.backups()).unwrap();
        let named = findings(&plan, fork.lab[1].region(), kind, "is reported");
        assert_eq!(named, ["theft".to_owned()].into());
        for site in execute(plan, &fork.lab, false, &mut fork.dice) {
            assert_eq!(site.state.stolen_keys(theft).is_some(), carry_denials);
            assert_eq!(site.state.acknowledgements(theft).count(), 0);
        }
    }
}

#[test]
fn a_replaced_domain_key_and_the_tags_that_a_policy_tests_are_named() {
    let mut fork = Fork::new();
    let next = kms_crypto::DomainKey::generate(2, &mut fork.dice);
    let wrapped = vec![world::root_key().wrap_domain_key(&next, &mut fork.dice)];
    fork.production[0].run(Command::AddDomainKey { wrapped });
    let change_key = |site: &mut Site, change: &dyn Fn(&mut kms_state::Key)| {
        let mut key = kms_state::Key::clone(site.state.key(&fork.key).unwrap());
        change(&mut key);
        site.state.recover_key(key);
    };
    change_key(&mut fork.production[0], &|key| {
        key.tags = [("frozen".into(), "yes".into())].into()
    });
    for is_tested in [false, true] {
        if is_tested {
            let condition =
                r#""Condition": {"Null": {"aws:ResourceTag/frozen": "true"}}, "Effect""#;
            let policy = world::policy(false)
                .document()
                .replace(r#""Effect""#, condition);
            change_key(&mut fork.lab[0], &|key| key.policy = policy.clone().into());
        }
        let request = choosing(&fork.lab[0], &fork.lab);
        let plan = fork.operator.plan(&request, fork.backups()).unwrap();
        let named = |text| findings(&plan, fork.lab[0].region(), "works_again", text);
        assert_eq!(named("was replaced"), ["domain key".to_owned()].into());
        assert_eq!(named("has other tags").len(), usize::from(is_tested));
    }
}
