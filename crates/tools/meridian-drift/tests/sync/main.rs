//! Properties of `key diff` and `key sync`, over generated policies, grants and requests.
//!
//! `PROPTEST_RNG_SEED` repeats a run, and `PROPTEST_CASES` lengthens it.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test"
)]

mod generate;
mod judge;

use kms_failover::replicas::{
    access::access_beyond, comparison::KeyComparison, settings::SettingsByRegion,
};
use meridian_drift::{PlanOptions, SyncPlan};
use proptest::{collection::vec, prelude::*, test_runner::TestRunner};
use serde_json::{Value, json};
use std::{cell::RefCell, collections::BTreeMap};

use crate::judge::{KEY, REGIONS, ROLES, Replica, Request, SERVICE, all_requests};

const DEFAULT: PlanOptions = PlanOptions {
    prune: false,
    may_widen: true,
};

#[test]
fn after_a_sync_both_regions_decide_alike_or_the_plan_named_the_difference() {
    check(
        5,
        (generate::replicas(), any::<bool>()),
        |(mut replicas, prune), count| {
            let options = PlanOptions { prune, ..DEFAULT };
            let plan = sync(&mut replicas, 0, options);
            let source = &replicas[0];
            for target in &replicas[1..] {
                for request in all_requests() {
                    count(match (source.allows(&request), target.allows(&request)) {
                        (true, true) => "allowed in both",
                        (false, false) => "denied in both",
                        _ => named_cause(&plan, [source, target], &request)
                            .unwrap_or_else(|| panic!("{request:?} differs in {target:?}: {plan}")),
                    });
                }
            }
            assert_eq!(sync(&mut replicas, 0, options)["changes"], json!([]));
            if plan["changes"] != json!([])
                && plan["skipped"] == json!([])
                && plan["region_dependent"] == json!({})
            {
                assert!(
                    (1..replicas.len()).all(|to| is_same(&replicas, 0, to)),
                    "not aligned by {plan}"
                );
                count("aligned");
            }
        },
    );
}

#[test]
fn same_means_the_same_decisions_before_and_after_a_sync() {
    check(
        2,
        prop_oneof![generate::replicas(), generate::scoped_replicas()],
        |mut replicas, count| {
            for _ in 0..2 {
                let before = replicas.clone();
                sync(&mut replicas, 0, DEFAULT);
                for to in 1..before.len() {
                    let differing =
                        all_requests().find(|it| before[0].allows(it) != before[to].allows(it));
                    if is_same(&before, 0, to) {
                        assert!(differing.is_none(), "{differing:?}");
                        assert_eq!(replicas[to], before[to]);
                        count("same");
                    } else if differing.is_some() {
                        count("decides differently");
                    }
                }
            }
        },
    );
}

#[test]
fn a_condition_on_the_region_neither_locks_out_nor_is_translated_to_widen() {
    check(3, generate::scoped_replicas(), |before, count| {
        let mut after = before.clone();
        sync(&mut after, 0, DEFAULT);
        let copy = Replica {
            region: REGIONS[1],
            ..before[0].clone()
        };
        for request in all_requests() {
            let [source, old, new, copied] =
                [&before[0], &before[1], &after[1], &copy].map(|it| it.allows(&request));
            let is_named = copy.statements.iter().any(|it| {
                it["Effect"] == "Deny"
                    && it.to_string().contains(REGIONS[1])
                    && copy.applies(it, &request)
            });
            assert!(
                new || is_named || !(source && old),
                "{request:?} is locked out"
            );
            assert!(!new || old || copied, "{request:?} is let in");
        }
        count(match &after[1] {
            it if *it == before[1] => "kept",
            it if *it == copy => "copied",
            _ => "adapted",
        });
        assert_eq!(sync(&mut after, 0, DEFAULT)["changes"], json!([]));
    });
}

#[test]
fn policies_that_require_their_own_region_are_the_same_and_can_be_tightened() {
    for (effect, operator) in [("Allow", "StringEquals"), ("Deny", "StringNotEquals")] {
        let mut replicas = empty_replicas();
        for replica in &mut replicas {
            let mut scoped = conditional(operator, "aws:RequestedRegion", json!(replica.region));
            scoped["Effect"] = effect.into();
            replica.statements = vec![
                scoped,
                conditional("StringLike", "kms:ViaService", json!("*")),
            ];
        }
        assert!(is_same(&replicas, 0, 1));
        replicas[0].statements[1]["Action"] = "kms:Encrypt".into();
        let scoped = replicas[1].statements[0].clone();
        sync(
            &mut replicas,
            0,
            PlanOptions {
                may_widen: false,
                ..DEFAULT
            },
        );
        assert!(is_same(&replicas, 0, 1));
        assert_eq!(replicas[1].statements[0], scoped);
    }
}

#[test]
fn a_deny_on_the_key_type_is_copied_unless_it_may_lock_someone_out() {
    for (action, is_copied) in [
        ("kms:ScheduleKeyDeletion", true),
        ("kms:Put*", false),
        ("kms:Decrypt", false),
    ] {
        let mut deny = conditional("StringEquals", "kms:MultiRegionKeyType", json!("PRIMARY"));
        deny["Effect"] = "Deny".into();
        deny["Action"] = action.into();
        let mut replicas = pair(&[&deny], &[]);
        sync(&mut replicas, 0, DEFAULT);
        assert_eq!(replicas[1].statements == [deny], is_copied, "{action}");
    }
}

#[test]
fn a_shared_condition_on_the_key_type_is_doubted_only_for_the_actions_of_clients() {
    let of_clients = [
        "*",
        "kms:*",
        "KMS:decrypt",
        "kms:De*",
        "kms:*Key",
        "kms:Get*",
        "kms:?ign",
        "kms:ReEncrypt*",
        "kms:GenerateDataKey*",
        "kms:CreateGrant",
        "kms:DescribeKey",
        "kms:VerifyMac",
    ];
    let of_administrators = [
        "kms:ScheduleKeyDeletion",
        "kms:*Deletion",
        "kms:Delete*",
        "kms:Disable*",
        "kms:ReplicateKey",
        "kms:UpdatePrimaryRegion",
        "kms:Put*",
        "s3:*",
    ];
    let actions = [&of_clients[..], &of_administrators].concat();
    let cases = (vec(prop::sample::select(actions), 1..3), any::<[bool; 3]>());
    check(
        2,
        cases,
        |(actions, [is_deny, is_negated, is_variable]), count| {
            let mut statement = match is_variable {
                true => conditional(
                    "StringEquals",
                    "aws:PrincipalTag/type",
                    json!("${kms:MultiRegionKeyType}"),
                ),
                false => conditional("StringEquals", "kms:MultiRegionKeyType", json!("PRIMARY")),
            };
            statement["Effect"] = if is_deny { "Deny" } else { "Allow" }.into();
            statement.as_object_mut().unwrap().remove("Action");
            statement[if is_negated { "NotAction" } else { "Action" }] = json!(actions);
            let affects_clients = match is_negated {
                true => !actions.contains(&"*") && !actions.contains(&"kms:*"),
                false => actions.iter().any(|action| of_clients.contains(action)),
            };
            let replicas = pair(&[&statement], &[&statement]);
            assert_eq!(is_same(&replicas, 0, 1), !affects_clients, "{statement}");
            assert!(!is_same(&pair(&[&statement], &[]), 0, 1));
            count(if affects_clients { "doubted" } else { "same" });
        },
    );
}

#[test]
fn a_condition_on_the_key_type_for_all_actions_is_never_the_same() {
    let [primary, replica] = ["PRIMARY", "REPLICA"]
        .map(|it| conditional("StringEquals", "kms:MultiRegionKeyType", json!(it)));
    assert!(!is_same(&pair(&[&primary], &[&replica]), 0, 1));
    assert!(!is_same(&pair(&[&primary], &[&primary]), 0, 1));
    let mut leftover = pair(&[], &[&primary]);
    sync(&mut leftover, 0, DEFAULT);
    assert!(leftover[1].statements.is_empty());
}

#[test]
fn a_deny_that_names_the_target_is_pushed() {
    let [old, new, home] = [&[2][..], &[1, 2], &[0]].map(|it| in_regions("Deny", it));
    let edit = in_regions("Allow", &[0, 1]);
    for mut replicas in [
        pair(&[&new], &[]),
        pair(&[&new], &[&old]),
        pair(&[&new, &edit], &[&old]),
        pair(&[&home, &new], &[&home]),
    ] {
        sync(&mut replicas, 0, DEFAULT);
        assert_eq!(replicas[1].statements, replicas[0].statements);
    }
}

#[test]
fn a_sync_fails_if_it_cannot_copy_a_policy_safely() {
    let [home, both] = [&[0][..], &[0, 1]].map(|it| in_regions("Allow", it));
    let mut always = home.clone();
    always.as_object_mut().unwrap().remove("Condition");
    let mut narrow = home.clone();
    narrow["Action"] = "kms:Encrypt".into();
    let mut elsewhere = conditional("StringNotEquals", "aws:RequestedRegion", json!(REGIONS[0]));
    elsewhere["Effect"] = "Deny".into();
    let deliberate = SyncPlan::new(compare(&pair(&[&home], &[&home]), 0), DEFAULT);
    assert!(deliberate.leaves_policy());
    assert_eq!(
        json!(deliberate)["skipped"][0]["reason"],
        "the policy itself treats the Regions differently"
    );
    for replicas in [
        pair(&[&home], &[&both]),
        pair(&[&narrow], &[&always]),
        pair(&[&elsewhere], &[]),
    ] {
        let plan = SyncPlan::new(compare(&replicas, 0), DEFAULT);
        assert!(plan.leaves_policy(), "{replicas:?}");
    }
}

#[test]
fn access_beyond_evaluates_each_policy_in_its_own_region() {
    let beyond = |own, other| {
        let [own, other] =
            [own, other].map(|it| json!({"Statement": [in_regions("Allow", &[it])]}).to_string());
        access_beyond(
            &KEY.replace('@', REGIONS[0]),
            (&own, REGIONS[0]),
            (&other, REGIONS[1]),
        )
    };
    assert_eq!([beyond(0, 1), beyond(1, 1)], [None, None]);
    assert!(beyond(0, 0).is_some());
}

#[test]
fn a_pattern_is_unknown_only_if_it_may_tell_the_regions_apart() {
    for (regions, verdicts) in [
        (&["*"][..], ["same", "same"]),
        (&["${aws:RequestedRegion}"], ["same", "same"]),
        (&["us-*", "eu-*"], ["same", "same"]),
        (&["us-*"], ["unknown", "same"]),
        (&["*east*"], ["unknown", "unknown"]),
        (&["${aws:PrincipalTag/region}"], ["unknown", "unknown"]),
    ] {
        let services = regions.iter().map(|it| SERVICE.replace('@', it)).collect();
        let statements = vec![conditional("StringLike", "kms:ViaService", services)];
        let mut replicas = empty_replicas().map(|it| Replica {
            statements: statements.clone(),
            ..it
        });
        let found = json!(compare(&replicas, 0));
        assert_eq!(
            [1, 2].map(|to| &found["regions"][REGIONS[to]]["verdict"]),
            verdicts,
            "{regions:?}"
        );
        let plan = sync(&mut replicas, 0, DEFAULT);
        assert_eq!(
            [1, 2].map(|to| plan["undecided"].get(REGIONS[to]).is_some()),
            verdicts.map(|it| it == "unknown")
        );
        assert_eq!(plan["unchecked"], json!({}));
    }
}

#[test]
fn the_verdict_of_diff_does_not_depend_on_the_reference_region() {
    check(
        2,
        (generate::replicas(), any::<bool>()),
        |(mut replicas, is_synced), count| {
            if is_synced {
                sync(&mut replicas, 0, DEFAULT);
            }
            // A restriction that is aimed at another Region shows only from the Region that has it.
            for replica in &mut replicas {
                replica
                    .statements
                    .retain(|it| !it.to_string().contains("aws:RequestedRegion"));
            }
            assert_eq!(is_same(&replicas, 0, 1), is_same(&replicas, 1, 0));
            let all = || 0..replicas.len();
            let verdict = |from| all().all(|to| to == from || is_same(&replicas, from, to));
            assert!(all().all(|from| verdict(from) == verdict(0)));
            count(if verdict(0) { "same" } else { "different" });
        },
    );
}

#[test]
fn a_sync_for_a_timer_never_widens_access() {
    check(
        1,
        (generate::replicas(), any::<bool>()),
        |(before, prune), count| {
            let mut after = before.clone();
            sync(
                &mut after,
                0,
                PlanOptions {
                    prune,
                    may_widen: false,
                },
            );
            for (before, after) in before.iter().zip(&after) {
                for request in all_requests().filter(|it| before.allows(it) != after.allows(it)) {
                    assert!(
                        before.allows(&request),
                        "{request:?} is now allowed in {after:?}"
                    );
                    count("narrowed");
                }
            }
        },
    );
}

#[test]
fn a_revoked_grant_is_withdrawn_and_never_comes_back() {
    let syncs = || vec(0..3_usize, 0..4);
    check(
        1,
        (vec(generate::grant(), 1..3), syncs(), syncs()),
        |(grants, earlier, later), count| {
            let mut replicas = empty_replicas();
            grants
                .iter()
                .for_each(|grant| replicas[0].apply("CreateGrant", grant));
            let unrelated = json!({"GranteePrincipal": ROLES[0], "Operations": ["Sign"]});
            replicas[1].apply("CreateGrant", &unrelated);
            let is_granted =
                |replica: &Replica| all_requests().any(|request| replica.allows(&request));
            // The third Region gets only copies of copies, unless a later sync is from the first.
            sync(&mut replicas[..2], 0, DEFAULT);
            earlier
                .iter()
                .for_each(|from| _ = sync(&mut replicas, *from, DEFAULT));
            replicas[0].grants.clear();
            for from in later {
                sync(&mut replicas, from, DEFAULT);
                assert!(!is_granted(&replicas[0]));
                assert!((0..3).all(|to| to == from || !is_granted(&replicas[to])));
            }
            if is_granted(&replicas[2]) {
                count("withdrawn");
            }
            sync(
                &mut replicas,
                0,
                PlanOptions {
                    may_widen: false,
                    ..DEFAULT
                },
            );
            assert!(!replicas.iter().any(is_granted));
            assert_eq!(replicas[1].grants[0]["Operations"], unrelated["Operations"]);
        },
    );
}

#[test]
fn a_sync_for_a_timer_copies_a_narrowed_grant() {
    let mut replicas = empty_replicas();
    for (operations, may_widen) in [
        (json!(["Decrypt", "Encrypt"]), true),
        (json!(["Encrypt"]), false),
    ] {
        replicas[0].grants.clear();
        replicas[0].apply(
            "CreateGrant",
            &json!({"GranteePrincipal": ROLES[0], "Operations": operations}),
        );
        sync(
            &mut replicas,
            0,
            PlanOptions {
                may_widen,
                ..DEFAULT
            },
        );
        assert!(is_same(&replicas, 0, 1));
    }
}

#[test]
fn a_stored_copy_is_withdrawn_only_with_proof() {
    let mut replicas = empty_replicas();
    for operation in ["Decrypt", "Encrypt"] {
        let grant = json!({
            "Name": "jobs:meridian-sync:us-east-1:be193938ed97e5c7",
            "GranteePrincipal": SERVICE.replace('@', REGIONS[1]),
            "Operations": [operation],
        });
        replicas[1].apply("CreateGrant", &grant);
    }
    let mut unreadable = settings(&replicas);
    unreadable.insert(REGIONS[0].to_owned(), Err("down".to_owned()));
    let comparison = KeyComparison::new("mrk-1", REGIONS[2], &unreadable).unwrap();
    assert_eq!(
        json!(SyncPlan::new(comparison, DEFAULT))["changes"],
        json!([])
    );
    // The digest is that of the first grant.
    let second = replicas[1].grants[1].clone();
    sync(&mut replicas, 2, DEFAULT);
    assert_eq!(replicas[1].grants, [second]);
}

/// Runs a property, which must meet `outcomes` different outcomes.
fn check<S: Strategy>(
    outcomes: usize,
    cases: S,
    property: impl Fn(S::Value, &dyn Fn(&'static str)),
) {
    let counts = RefCell::new(BTreeMap::<_, usize>::new());
    let config = ProptestConfig {
        failure_persistence: None,
        ..ProptestConfig::default()
    };
    let result = TestRunner::new(config).run(&cases, |case| {
        property(case, &|outcome| {
            *counts.borrow_mut().entry(outcome).or_default() += 1
        });
        Ok(())
    });
    result.unwrap();
    println!("{counts:?}");
    assert_eq!(counts.borrow().len(), outcomes, "an outcome never occurred");
}

/// Looks for an entry of the plan that concerns this very request.
fn named_cause(plan: &Value, pair: [&Replica; 2], request: &Request) -> Option<&'static str> {
    let [source, target] = pair;
    let applies = |statement| pair.iter().any(|it| it.applies(statement, request));
    let mut statements = plan["region_dependent"][target.region]
        .as_array()
        .into_iter()
        .flatten();
    if statements.any(applies) {
        return Some("named statement");
    }
    let mut skipped = plan["skipped"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|it| it["region"] == target.region);
    let is_named = skipped.any(|it| match it["difference"]["kind"].as_str().unwrap() {
        "extra_grant" => target.grants(&it["difference"]["terms"], request),
        "policy" => it["reason"].as_str().unwrap().contains("lock callers out"),
        "extra_tag" => {
            Replica {
                tag: None,
                ..target.clone()
            }
            .allows(request)
                != target.allows(request)
                && source.tag.is_none()
        }
        _ => false,
    });
    is_named.then_some("skipped difference")
}

fn conditional(operator: &str, key: &str, values: Value) -> Value {
    let mut it = json!({"Effect": "Allow", "Principal": "*", "Action": "kms:*", "Resource": "*"});
    it["Condition"][operator][key] = values;
    it
}

fn in_regions(effect: &str, regions: &[usize]) -> Value {
    let regions = regions.iter().map(|it| REGIONS[*it]).collect();
    let mut statement = conditional("StringEquals", "aws:RequestedRegion", regions);
    statement["Effect"] = effect.into();
    statement
}

fn pair(source: &[&Value], target: &[&Value]) -> [Replica; 2] {
    let [mut first, mut second, _] = empty_replicas();
    first.statements.extend(source.iter().copied().cloned());
    second.statements.extend(target.iter().copied().cloned());
    [first, second]
}

fn empty_replicas() -> [Replica; 3] {
    REGIONS.map(|region| Replica {
        region,
        statements: Vec::new(),
        grants: Vec::new(),
        tag: None,
    })
}

fn settings(replicas: &[Replica]) -> SettingsByRegion {
    let read = |replica: &Replica| {
        let settings = json!({
            "key": {"Arn": KEY.replace('@', replica.region), "Region": replica.region},
            "state": "Enabled",
            "policy": {"Version": "2012-10-17", "Statement": replica.statements},
            "tags": BTreeMap::from_iter(replica.tag.iter().map(|value| ("table", value))),
            "grants": replica.grants,
            "aliases": {},
        });
        (
            replica.region.to_owned(),
            Ok(serde_json::from_value(settings).unwrap()),
        )
    };
    replicas.iter().map(read).collect()
}

fn compare(replicas: &[Replica], from: usize) -> KeyComparison {
    KeyComparison::new("mrk-1", REGIONS[from], &settings(replicas)).unwrap()
}

fn is_same(replicas: &[Replica], from: usize, to: usize) -> bool {
    json!(compare(replicas, from))["regions"][REGIONS[to]]["verdict"] == "same"
}

/// Applies a plan, and returns it as `--json` prints it.
fn sync(replicas: &mut [Replica], from: usize, options: PlanOptions) -> Value {
    let plan = json!(SyncPlan::new(compare(replicas, from), options));
    for change in plan["changes"].as_array().unwrap() {
        let replica = replicas
            .iter_mut()
            .find(|it| change["region"] == it.region)
            .unwrap();
        replica.apply(change["operation"].as_str().unwrap(), &change["input"]);
    }
    plan
}
