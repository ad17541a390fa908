//! Replays the audit records of small deployments.

use kms_types::{KeyId, Region};
use serde_json::{Value, json};
use std::collections::BTreeSet;

use crate::{
    Cause, RefusedRequest,
    callers::{CallerForecast, RequestCounts, Sessions, WantedChange, forecast},
    deployment::Deployment,
    explain,
    grouping::{Grouper, Request, RequestGroups},
    mend::{Change, Step},
    risk::{callers::CallerCheck, forecast::Forecast},
};

const HOME: &str = "us-east-1";
const OTHER: &str = "eu-west-1";
const THIRD: &str = "ap-southeast-2";
const ACCOUNT: &str = "111122223333";
const KEY: &str = "mrk-1234abcd12ab34cd56ef1234567890ab";
const ROLE: &str = "arn:aws:iam::111122223333:role/shop/orders";
const SESSION: &str = "arn:aws:sts::111122223333:assumed-role/orders/job";

fn arn(region: &str) -> String {
    format!("arn:aws:kms:{region}:{ACCOUNT}:key/{KEY}")
}

fn policy(statements: &[Value]) -> Value {
    json!({ "Version": "2012-10-17", "Statement": statements })
}

fn allow(resource: &str) -> Value {
    json!({ "Effect": "Allow", "Action": "kms:*", "Resource": resource })
}

/// Returns an enabled key that delegates to IAM, and has these further statements.
fn key(more: &[Value]) -> Value {
    let mut root = allow("*");
    root["Principal"] = json!({ "AWS": format!("arn:aws:iam::{ACCOUNT}:root") });
    json!({
        "spec": "SYMMETRIC_DEFAULT",
        "usage": "ENCRYPT_DECRYPT",
        "origin": "AWS_KMS",
        "state": "Enabled",
        "primary": HOME,
        "policy": policy(&[&[root], more].concat()),
    })
}

fn key_with(member: &str, value: Value) -> Value {
    let mut key = key(&[]);
    key[member] = value;
    key
}

fn denying_key() -> Value {
    key(&[json!({ "Effect": "Deny", "Principal": "*", "Action": "kms:Encrypt", "Resource": "*" })])
}

/// Takes the role's statements, and each Region's copy of the key, or null.
fn deployment(statements: &[Value], copies: &[(&str, Value)]) -> Deployment {
    let region = |(name, key): &(&str, Value)| {
        let keys = Value::from_iter(key.is_object().then(|| (KEY, key.clone())));
        let model = json!({
            "identity_sequence": 1,
            "accounts": { ACCOUNT: { "keys": keys } },
            "identities": { ROLE: { "inline_policies": { "kms": policy(statements) } } },
        });
        (
            name.parse().unwrap(),
            serde_json::from_value(model).unwrap(),
        )
    };
    Deployment(copies.iter().map(region).collect())
}

fn encryption(context: Value) -> Value {
    json!({
        "eventSource": "kms.amazonaws.com",
        "eventName": "Encrypt",
        "userIdentity": {
            "type": "AssumedRole",
            "arn": SESSION,
            "sessionContext": { "sessionIssuer": { "arn": ROLE } },
        },
        "requestParameters": { "keyId": KEY, "encryptionContext": context },
        "resources": [{ "ARN": arn(HOME) }],
    })
}

/// Returns the record of an AssumeRole, which takes the role's ARN in any case and without a path.
fn assumption(caller_type: &str, mut parameters: Value) -> Value {
    parameters["roleArn"] = json!("arn:aws:iam::111122223333:role/Orders");
    json!({
        "eventSource": "sts.amazonaws.com",
        "eventName": "AssumeRole",
        "userIdentity": { "type": caller_type },
        "requestParameters": parameters,
    })
}

fn grouped(deployment: &Deployment, records: &[Value], max_bytes: usize) -> RequestGroups {
    let tested = deployment.tested();
    let mut grouper = Grouper::new(&tested, max_bytes);
    for record in records {
        assert!(grouper.add_line(record.to_string().as_bytes()));
    }
    grouper.finish()
}

fn replay(deployment: &Deployment, records: &[Value]) -> CallerForecast {
    let groups = grouped(deployment, records, usize::MAX);
    let sessions = Sessions::started_by(groups.iter().map(|(request, _)| request));
    forecast(deployment, &HOME.parse().unwrap(), &groups, &sessions, &[])
}

fn replay_one(deployment: &Deployment) -> CallerForecast {
    replay(deployment, &[encryption(Value::Null)])
}

/// Returns those that survive, fail, are not judged, and fail today already.
fn counts(forecast: &CallerForecast) -> [u64; 4] {
    let RequestCounts {
        survive,
        fail,
        not_judged,
        no_longer_allowed,
    } = forecast.counts;
    [survive, fail, not_judged, no_longer_allowed]
}

fn causes(forecast: &CallerForecast) -> BTreeSet<Cause> {
    let failures = forecast.fixes.iter().flat_map(|fix| &fix.failures);
    failures.map(|failure| failure.cause).collect()
}

fn commands(forecast: &CallerForecast) -> String {
    let steps = forecast.fixes.iter().map(|fix| &fix.step);
    steps.map(|step| step.commands.concat()).collect()
}

#[test]
fn a_policy_with_only_the_home_arn_gets_the_replica_as_its_fix() {
    let pinned = deployment(&[allow(&arn(HOME))], &[(HOME, key(&[])), (OTHER, key(&[]))]);
    let records = Vec::from_iter((0..3).map(|order| encryption(json!({ "order": order }))));
    let found = replay(&pinned, &records);
    let [fix] = found.fixes.as_slice() else {
        panic!("{found:?}");
    };
    let failure = &fix.failures[0];
    assert_eq!((failure.caller.as_str(), failure.requests), (ROLE, 3));
    assert_eq!(failure.cause, Cause::IdentityPolicy);
    assert!(failure.detail.contains("only the us-east-1 ARN"));
    assert!(fix.step.may_undo_revocation && commands(&found).contains(&arn(OTHER)));
}

#[test]
fn a_missing_tag_behind_the_home_arn_gets_both_fixes() {
    let mut statement = allow(&arn(HOME));
    statement["Condition"] = json!({ "StringEquals": { "aws:ResourceTag/team": "shop" } });
    let tagged = key_with("tags", json!({ "team": "shop" }));
    let both = deployment(&[statement], &[(HOME, tagged), (OTHER, key(&[]))]);
    let fixes = commands(&replay_one(&both));
    assert!(fixes.contains("tag-resource") && fixes.contains("put-role-policy"));
}

#[test]
fn one_survivor_that_serves_the_request_is_enough() {
    let copies = [(HOME, key(&[])), (OTHER, key(&[])), (THIRD, denying_key())];
    let found = replay_one(&deployment(&[allow("*")], &copies));
    assert_eq!((counts(&found), found.fixes.len()), ([1, 0, 0, 0], 0));
}

#[test]
fn a_disabled_replica_is_enabled_instead_of_creating_another() {
    let disabled = key_with("state", json!("Disabled"));
    let copies = [(HOME, key(&[])), (OTHER, disabled), (THIRD, Value::Null)];
    let found = replay_one(&deployment(&[allow("*")], &copies));
    assert_eq!(causes(&found), [Cause::KeyState].into());
    assert!(commands(&found).contains("enable-key") && !commands(&found).contains("replicate"));
    assert!(found.fixes[0].step.may_undo_revocation);
}

#[test]
fn a_request_that_fails_at_home_by_now_does_not_count() {
    let disabled = key_with("state", json!("Disabled"));
    for (statements, at_home) in [
        (vec![allow("*")], disabled),
        (vec![allow("*")], denying_key()),
        (vec![allow("*")], Value::Null),
        (vec![allow(&arn(THIRD))], key(&[])),
    ] {
        let revoked = deployment(&statements, &[(HOME, at_home), (OTHER, Value::Null)]);
        let found = replay_one(&revoked);
        assert_eq!((counts(&found), found.fixes.len()), ([0, 0, 0, 1], 0));
    }
}

#[test]
fn behind_a_deny_every_cause_is_named_and_no_permission_is_added() {
    let copies = [(HOME, key(&[])), (OTHER, denying_key())];
    let found = replay_one(&deployment(&[allow(&arn(HOME))], &copies));
    assert_eq!(
        causes(&found),
        [Cause::KeyPolicy, Cause::IdentityPolicy].into()
    );
    assert_eq!(commands(&found), "");
}

#[test]
fn a_wrong_alias_is_named_and_neither_moved_nor_its_key_opened() {
    let stranger = "1234abcd-12ab-34cd-56ef-1234567890ab".parse().unwrap();
    let mut record = encryption(Value::Null);
    record["requestParameters"]["keyId"] = json!("alias/orders");
    for (resource, expected) in [("*", None), (&arn("*"), Some(Cause::Alias))] {
        let copies = [(HOME, key(&[])), (OTHER, key(&[]))];
        let mut deployment = deployment(&[allow(resource)], &copies);
        for (region, target) in [(HOME, KEY.parse().unwrap()), (OTHER, stranger)] {
            let model = deployment.0.get_mut(&region.parse().unwrap()).unwrap();
            let account = model.accounts.values_mut().next().unwrap();
            let key = serde_json::from_value(key(&[])).unwrap();
            account.keys.insert(target, key);
            account.aliases.insert("alias/orders".into(), target);
        }
        let found = replay(&deployment, std::slice::from_ref(&record));
        assert_eq!(causes(&found), BTreeSet::from_iter(expected));
        assert_eq!(commands(&found), "");
    }
}

#[test]
fn a_deny_of_other_regions_gets_no_exception() {
    let condition = json!({ "StringNotEquals": { "aws:RequestedRegion": HOME } });
    let deny = json!({ "Effect": "Deny", "Action": "*", "Resource": "*", "Condition": condition });
    let copies = [(HOME, key(&[])), (OTHER, key(&[]))];
    let found = replay_one(&deployment(&[allow("*"), deny], &copies));
    assert_eq!(causes(&found), [Cause::RegionOrNetwork].into());
    assert_eq!(commands(&found), "");
}

#[test]
fn requests_are_merged_unless_a_policy_can_tell_them_apart() {
    let condition = json!({ "StringLike": { "kms:EncryptionContext:tenant": "eu/*" } });
    let mut elsewhere = allow(&arn(OTHER));
    elsewhere["Condition"] = condition;
    let copies = [(HOME, key(&[])), (OTHER, key(&[]))];
    let divided = deployment(&[allow(&arn(HOME)), elsewhere], &copies);
    let tenants = ["eu/a", "eu/b", "us/a", "us/b", "us/c"];
    let records = tenants.map(|tenant| encryption(json!({ "tenant": tenant })));
    assert_eq!(grouped(&divided, &records, usize::MAX).len(), 2);
    assert_eq!(counts(&replay(&divided, &records)), [2, 3, 0, 0]);
}

#[test]
fn requests_beyond_the_limit_are_counted_as_not_judged() {
    let sound = deployment(&[allow("*")], &[(HOME, key(&[])), (OTHER, key(&[]))]);
    let mut refused = encryption(Value::Null);
    refused["errorCode"] = json!("AccessDenied");
    let records = [encryption(Value::Null), encryption(Value::Null), refused];
    let groups = grouped(&sound, &records, 10);
    assert_eq!(groups, [(Request::BeyondLimit, 2)]);
    let found = forecast(
        &sound,
        &HOME.parse().unwrap(),
        &groups,
        &Sessions::default(),
        &[],
    );
    assert_eq!(counts(&found), [0, 0, 2, 0]);
}

#[test]
fn a_role_with_session_policies_can_fail_but_not_pass() {
    let copies = [(HOME, key(&[])), (OTHER, key(&[]))];
    let start = assumption("IAMUser", json!({ "policy": "{}" }));
    for (resource, expected) in [("*", [0, 0, 1, 0]), (&arn(HOME), [0, 1, 0, 0])] {
        let deployment = deployment(&[allow(resource)], &copies);
        let found = replay(&deployment, &[start.clone(), encryption(Value::Null)]);
        assert_eq!(counts(&found), expected);
    }
}

#[test]
fn a_condition_on_tags_is_not_judged_if_a_session_may_have_its_own() {
    let mut deny = denying_key()["policy"]["Statement"][1].clone();
    deny["Condition"] = json!({ "StringEquals": { "aws:PrincipalTag/zone": "us" } });
    let deployment = deployment(&[allow("*")], &[(HOME, key(&[])), (OTHER, key(&[deny]))]);
    for (caller, parameters, expected) in [
        ("IAMUser", json!({}), [1, 0, 0, 0]),
        (
            "IAMUser",
            json!({ "tags": [{ "key": "zone", "value": "us" }] }),
            [0, 0, 1, 0],
        ),
        ("AssumedRole", json!({}), [0, 0, 1, 0]),
        ("WebIdentityUser", json!({}), [0, 0, 1, 0]),
    ] {
        let records = [assumption(caller, parameters), encryption(Value::Null)];
        assert_eq!(counts(&replay(&deployment, &records)), expected, "{caller}");
    }
}

#[test]
fn a_success_that_depends_on_a_policy_variable_is_not_taken_for_a_revocation() {
    for variable in [
        "${aws:userid}",
        "${aws:PrincipalTag/tenant}",
        "${idp.example:sub}",
    ] {
        let mut own = allow(&arn(HOME));
        own["Condition"] = json!({ "StringEquals": { "kms:EncryptionContext:tenant": variable } });
        let deployment = deployment(&[own], &[(HOME, key(&[])), (OTHER, key(&[]))]);
        let found = replay(&deployment, &[encryption(json!({ "tenant": "blue" }))]);
        assert_eq!(counts(&found), [0, 0, 1, 0], "{variable}");
    }
}

#[test]
fn requests_that_only_a_variable_of_the_request_tells_apart_are_judged_apart() {
    let tenant = "kms:EncryptionContext:tenant";
    for (operator, condition_key, pattern) in [
        ("StringNotLike", "aws:userid", format!("*:${{{tenant}}}")),
        (
            "StringNotEquals",
            tenant,
            "${aws:ResourceTag/tenant}".into(),
        ),
    ] {
        let mut other = allow(&arn(OTHER));
        other["Condition"] = json!({ operator: { condition_key: pattern } });
        let tagged = key_with("tags", json!({ "tenant": "job" }));
        let copies = [(HOME, tagged.clone()), (OTHER, tagged)];
        let deployment = deployment(&[allow(&arn(HOME)), other], &copies);
        let records = ["blue", "job", "red"].map(|it| encryption(json!({ "tenant": it })));
        let found = replay(&deployment, &records);
        assert_eq!(counts(&found), [2, 1, 0, 0], "{condition_key}");
    }
}

const SERVICE: &str = "backup.amazonaws.com";

fn by_service() -> Value {
    let mut record = encryption(Value::Null);
    record["userIdentity"] = json!({ "type": "AWSService", "invokedBy": SERVICE });
    record
}

fn key_of_service(condition: Value) -> Value {
    let mut statement = allow("*");
    statement["Principal"] = json!({ "Service": SERVICE });
    if !condition.is_null() {
        statement["Condition"] = condition;
    }
    key(&[statement])
}

#[test]
fn a_service_needs_its_alias_and_its_credential_like_any_caller() {
    let open = key_of_service(Value::Null);
    let mut deployment = deployment(&[], &[(HOME, open.clone()), (OTHER, open)]);
    assert_eq!(counts(&replay(&deployment, &[by_service()])), [1, 0, 0, 0]);

    let home = deployment.0.get_mut(&HOME.parse().unwrap()).unwrap();
    home.configured_callers.insert(SERVICE.into());
    let aliases = &mut home.accounts.values_mut().next().unwrap().aliases;
    aliases.insert("alias/vault".into(), KEY.parse().unwrap());
    assert_eq!(counts(&replay(&deployment, &[by_service()])), [0, 0, 1, 0]);

    let mut record = by_service();
    record["requestParameters"]["keyId"] = json!("alias/vault");
    assert_eq!(
        causes(&replay(&deployment, &[record])),
        [Cause::Alias].into()
    );
}

#[test]
fn what_a_service_says_about_its_customer_is_unknown() {
    let condition = json!({ "StringEquals": { "aws:SourceAccount": ACCOUNT } });
    let copies = [
        (HOME, key_of_service(Value::Null)),
        (OTHER, key_of_service(condition)),
    ];
    assert_eq!(
        counts(&replay(&deployment(&[], &copies), &[by_service()])),
        [0, 0, 1, 0]
    );
}

#[test]
fn a_request_through_the_xks_proxy_is_named_by_its_tenant() {
    let mut record = by_service();
    record["userIdentity"]["arn"] = json!("arn:aws:iam::444455556666:user/on-aws");
    record["additionalEventData"] = json!({ "xksProxy": { "prefix": "/a" } });
    let found = replay(
        &deployment(&[], &[(HOME, key(&[])), (OTHER, key(&[]))]),
        &[record],
    );
    assert_eq!(counts(&found), [0, 0, 1, 0]);
    assert!(
        found
            .not_judged
            .values()
            .all(|callers| callers.contains_key(SERVICE))
    );
}

#[test]
fn a_key_whose_policy_denies_the_survivor_is_not_replicated() {
    let mut deny = denying_key()["policy"]["Statement"][1].clone();
    deny["Condition"] = json!({ "StringNotEquals": { "aws:RequestedRegion": HOME } });
    let copies = [(HOME, key(&[deny.clone()])), (OTHER, Value::Null)];
    let found = replay_one(&deployment(&[allow("*")], &copies));
    assert_eq!(
        causes(&found),
        [Cause::NoReplica, Cause::RegionOrNetwork].into()
    );
    assert_eq!(commands(&found), "");
    let mut except_root = deny.clone();
    except_root["Condition"]["ArnNotLike"] = json!({ "aws:PrincipalArn": "arn:aws:iam::*:root" });
    let mut of_replication = deny.clone();
    of_replication["Action"] = json!("kms:ReplicateKey");
    of_replication["Condition"] = json!({ "StringEquals": { "kms:ReplicaRegion": OTHER } });
    for deny in [deny, except_root, of_replication] {
        let copies = [(HOME, key(&[deny])), (OTHER, Value::Null)];
        let steps = planned(
            &deployment(&[], &copies),
            Change::Replica {
                key: KEY.parse().unwrap(),
            },
        );
        assert!(is_withheld(&steps, "legal duty"), "{steps:?}");
    }
}

/// Returns the steps for a change of the replica that no recorded request needs.
fn planned(deployment: &Deployment, change: Change) -> Vec<Step> {
    let key = arn(OTHER).parse().unwrap();
    let wanted = [WantedChange {
        key,
        cause: Cause::KeyState,
        change,
    }];
    let lost = HOME.parse().unwrap();
    forecast(
        deployment,
        &lost,
        &Vec::new(),
        &Sessions::default(),
        &wanted,
    )
    .wanted
    .concat()
}

fn enabling() -> Change {
    Change::Enable {
        key: KEY.parse().unwrap(),
        state: "Disabled".into(),
    }
}

fn is_withheld(steps: &[Step], reason: &str) -> bool {
    matches!(steps, [step] if step.commands.is_empty() && step.by_hand.as_ref().unwrap().contains(reason))
}

#[test]
fn an_evicted_replica_returns_only_after_it_has_the_denies() {
    let copies = [
        (HOME, denying_key()),
        (OTHER, key_with("state", json!("Unavailable"))),
    ];
    let steps = planned(
        &deployment(&[allow("*")], &copies),
        Change::Replica {
            key: KEY.parse().unwrap(),
        },
    );
    let commands = Vec::from_iter(steps.iter().map(|it| it.commands.concat()));
    assert!(commands[0].contains("put-key-policy") && commands[0].contains("Deny"));
    assert!(commands[1].contains("Unavailable") && commands[1].contains("replicate-key"));
    let mut copies = copies;
    copies[0].1["policy"]["Statement"][1]["Condition"] =
        json!({ "StringEquals": { "aws:RequestedRegion": OTHER } });
    let steps = planned(
        &deployment(&[], &copies),
        Change::Replica {
            key: KEY.parse().unwrap(),
        },
    );
    assert!(is_withheld(&steps, "legal duty"), "{steps:?}");
}

#[test]
fn a_replica_is_not_enabled_for_a_federated_user_that_only_it_names() {
    let mut replica = key_with("state", json!("Disabled"));
    let bob = "arn:aws:sts::111122223333:federated-user/bob";
    replica["grants"] = json!([{ "GranteePrincipal": bob, "Operations": ["Decrypt"] }]);
    let steps = planned(
        &deployment(&[], &[(HOME, key(&[])), (OTHER, replica)]),
        enabling(),
    );
    assert!(is_withheld(&steps, "federated user"), "{steps:?}");
}

#[test]
fn a_replica_that_could_not_be_read_is_not_enabled() {
    let mut both = deployment(&[], &[(HOME, key(&[])), (OTHER, Value::Null)]);
    let other = both.0.get_mut(&OTHER.parse::<Region>().unwrap()).unwrap();
    other
        .accounts
        .values_mut()
        .for_each(|it| it.unreadable_keys.extend(KEY.parse::<KeyId>()));
    assert!(is_withheld(
        &planned(&both, enabling()),
        "could not be read"
    ));
}

#[test]
fn a_replica_is_not_enabled_for_an_account_that_only_a_condition_names() {
    let mut for_account = for_principal(allow("*"), json!("*"));
    for_account["Condition"] = json!({ "StringEquals": { "kms:CallerAccount": "222222222222" } });
    let mut replica = key(&[for_account]);
    replica["state"] = json!("Disabled");
    let steps = planned(
        &deployment(&[], &[(HOME, key(&[])), (OTHER, replica)]),
        enabling(),
    );
    assert!(is_withheld(&steps, "222222222222"), "{steps:?}");
}

#[test]
fn a_replica_is_not_enabled_for_sessions_that_match_only_its_tag() {
    let mut by_team = allow("*");
    by_team["Condition"] =
        json!({ "StringEquals": { "aws:ResourceTag/team": "${aws:PrincipalTag/team}" } });
    let mut copies = [(HOME, "us"), (OTHER, "eu")]
        .map(|(region, team)| (region, key_with("tags", json!({ "team": team }))));
    copies[1].1["state"] = json!("Disabled");
    let steps = planned(&deployment(&[by_team], &copies), enabling());
    assert!(
        steps[0].commands[0].contains("Deny") && steps[0].commands[0].contains(ROLE),
        "{steps:?}"
    );
}

#[test]
fn a_harmless_difference_does_not_hide_that_replicas_cannot_be_compared() {
    let mut by_service = for_principal(allow("*"), json!("*"));
    by_service["Condition"] =
        json!({ "StringLike": { "kms:ViaService": "s3.us-*.amazonaws.com" } });
    let mut copies = [HOME, OTHER].map(|region| (region, key(std::slice::from_ref(&by_service))));
    copies[1].1["grants"] = json!([{ "GranteePrincipal": ROLE, "Operations": ["Decrypt"] }]);
    let unknown =
        Forecast::default().add_replica_gaps(&deployment(&[], &copies), &HOME.parse().unwrap(), "");
    assert_eq!(unknown.len(), 1);
}

/// Returns the Denies in all policies that the steps put.
fn new_denies(found: &CallerForecast) -> Vec<Value> {
    let puts = found.fixes.iter().flat_map(|it| it.step.commands.last());
    let words = puts.flat_map(|it| shell_words::split(it).unwrap());
    let policies = words.filter_map(|it| it.strip_prefix("policy=")?.parse::<Value>().ok());
    let statements = policies.flat_map(|it| it["Statement"].as_array().unwrap().clone());
    statements.filter(|it| it["Effect"] == "Deny").collect()
}

#[test]
fn a_session_that_the_key_names_gets_its_own_denies_and_not_those_of_its_role() {
    let other = SESSION.replace("job", "session");
    let mut deny = denying_key()["policy"]["Statement"][1].clone();
    deny["Principal"] = json!({ "AWS": other });
    let found = replay_one(&deployment(
        &[allow(&arn(HOME))],
        &[(HOME, key(&[deny])), (OTHER, key(&[]))],
    ));
    assert_eq!(new_denies(&found)[0]["Principal"], json!({ "AWS": other }));

    let to_session = for_principal(allow("*"), json!({ "AWS": other }));
    let mut by_tag = allow(&arn(OTHER));
    by_tag["Condition"] = json!({ "StringEquals": { "aws:ResourceTag/e": "p" } });
    let mut copies = [HOME, OTHER].map(|it| (it, key(std::slice::from_ref(&to_session))));
    copies[0].1["tags"] = json!({ "e": "p" });
    let tag = Change::Tag {
        key: KEY.parse().unwrap(),
        name: "e".into(),
        value: "p".into(),
    };
    let steps = planned(&deployment(&[by_tag], &copies), tag);
    assert!(
        steps[0].commands[0].contains(r#""StringNotLike":{"aws:userid":["*:session"]}"#),
        "{steps:?}"
    );
}

/// Returns the fixes for a user with this policy, who encrypts.
fn replay_of_user(user: &str, statements: &[Value], replica: Value) -> CallerForecast {
    let mut both = deployment(statements, &[(HOME, key(&[])), (OTHER, replica)]);
    for model in both.0.values_mut() {
        let identity = model.identities.remove(ROLE).unwrap();
        model.identities.insert(user.into(), identity);
    }
    let mut record = encryption(json!({ "tenant": "a" }));
    record["userIdentity"] = json!({ "type": "IAMUser", "arn": user });
    replay(&both, &[record])
}

#[test]
fn a_deny_of_a_user_also_holds_for_its_federated_sessions() {
    let federate = json!({ "Effect": "Allow", "Action": "sts:Get*", "Resource": "*" });
    let statements = [allow(&arn(HOME)), deny_secret(&arn(HOME)), federate];
    let user = "arn:aws:iam::111122223333:user/ann";
    let found = replay_of_user(user, &statements, key(&[]));
    let denies = new_denies(&found);
    let of_sessions = denies
        .iter()
        .find(|it| it.to_string().contains("FederatedUser"));
    assert_eq!(of_sessions.unwrap()["Resource"], arn(OTHER));
    assert!(commands(&replay_of_user(user, &statements, Value::Null)).contains("FederatedUser"));
    assert!(!commands(&replay_of_user(user, &statements[..2], key(&[]))).contains("FederatedUser"));
}

#[test]
fn a_copied_variable_stays_a_variable_and_a_path_stays_text() {
    let mut deny = deny_secret(&arn(HOME));
    deny["Condition"]["StringEquals"]["kms:EncryptionContext:tenant"] = json!("${aws:username}");
    let mut literal = for_principal(allow("*"), json!({ "AWS": ROLE }));
    literal["Condition"] = json!({ "StringEquals": { "kms:EncryptionContext:a": "${b}" } });
    let mut replica = key(&[literal]);
    replica["policy"]["Version"] = json!("2008-10-17");
    let found = replay_of_user(
        "arn:aws:iam::111122223333:user/${x}/ann",
        &[allow(&arn(HOME)), deny],
        replica,
    );
    let words = shell_words::split(&found.fixes[0].step.commands[0]).unwrap();
    for part in [
        "2012-10-17",
        "${aws:username}",
        "${$}{b}",
        "user/${$}{x}/ann",
    ] {
        assert!(words[0].contains(part), "{part} in {}", words[0]);
    }
}

#[test]
fn a_deny_in_a_replica_is_a_finding_only_if_the_lost_region_serves_what_it_stops() {
    let replica = key(&[for_principal(deny_secret("*"), json!({ "AWS": ROLE }))]);
    let copies = [(HOME, key(&[])), (OTHER, replica)];
    for (statements, findings) in [
        (vec![allow("*")], 1),
        (vec![allow("*"), deny_secret(&arn(HOME))], 0),
    ] {
        let mut found = Forecast::default();
        found.add_replica_gaps(
            &deployment(&statements, &copies),
            &HOME.parse().unwrap(),
            "",
        );
        assert_eq!(found.findings.len(), findings);
    }
}

#[test]
fn the_placeholder_for_a_key_is_never_part_of_a_name() {
    let copies = [
        (HOME, key_with("tags", json!({ "API_KEY": "a" }))),
        (OTHER, key(&[])),
    ];
    let both = deployment(&[], &copies);
    let lost = HOME.parse().unwrap();
    let mut found = Forecast::default();
    found.add_replica_gaps(&both, &lost, "");
    let replayed = forecast(
        &both,
        &lost,
        &Vec::new(),
        &Sessions::default(),
        &found.wanted(),
    );
    found.add_callers(&lost, replayed, "", CallerCheck::default());
    let words = shell_words::split(&found.findings[0].fix.replace("KEY", KEY)).unwrap();
    assert!(
        words.iter().any(|it| it.contains(r#""TagKey":"API_KEY""#)) && words.contains(&KEY.into()),
        "{words:?}"
    );
}

#[test]
fn one_survivor_has_to_allow_both_halves_of_a_re_encrypt() {
    let denying = |action: &str| {
        key(&[json!({ "Effect": "Deny", "Principal": "*", "Action": action, "Resource": "*" })])
    };
    let mut record = encryption(Value::Null);
    record["eventName"] = json!("ReEncrypt");
    for (third, expected) in [
        (key(&[]), [1, 0, 0, 0]),
        (denying("kms:ReEncryptTo"), [0, 1, 0, 0]),
    ] {
        let copies = [
            (HOME, key(&[])),
            (OTHER, denying("kms:ReEncryptFrom")),
            (THIRD, third),
        ];
        let found = replay(
            &deployment(&[allow("*")], &copies),
            std::slice::from_ref(&record),
        );
        assert_eq!(counts(&found), expected);
    }
}

#[test]
fn a_renamed_user_is_judged_by_the_new_name_and_a_deleted_one_is_not() {
    let user = format!("arn:aws:iam::{ACCOUNT}:user/new");
    let mut deployment = deployment(&[], &[(HOME, key(&[])), (OTHER, key(&[]))]);
    for model in deployment.0.values_mut() {
        let policies = json!({ "kms": policy(&[allow(&arn(HOME))]) });
        let identity = json!({ "unique_id": "AIDA1", "inline_policies": policies });
        model
            .identities
            .insert(user.clone(), serde_json::from_value(identity).unwrap());
    }
    for (name, id, expected) in [
        ("old", "AIDA1", [0, 1, 0, 0]),
        ("new", "AIDA0", [0, 0, 0, 1]),
    ] {
        let mut record = encryption(Value::Null);
        let arn = user.replace("new", name);
        record["userIdentity"] = json!({ "type": "IAMUser", "arn": arn, "principalId": id });
        assert_eq!(counts(&replay(&deployment, &[record])), expected);
    }
}

#[test]
fn the_fixes_for_keys_of_two_accounts_add_up_in_the_callers_policy() {
    let foreign = |region: &str| arn(region).replace(ACCOUNT, "444455556666");
    let statements = [allow(&arn(HOME)), allow(&foreign(HOME))];
    let mut deployment = deployment(&statements, &[(HOME, key(&[])), (OTHER, key(&[]))]);
    for model in deployment.0.values_mut() {
        let same = model.accounts.values().next().unwrap().clone();
        model.accounts.insert("444455556666".parse().unwrap(), same);
    }
    let mut record = encryption(Value::Null);
    record["resources"][0]["ARN"] = json!(foreign(HOME));
    let found = replay(&deployment, &[encryption(Value::Null), record]);
    let last = found.fixes.last().unwrap().step.commands.concat();
    assert!(
        last.contains(&arn(OTHER)) && last.contains(&foreign(OTHER)),
        "{last}"
    );
}

#[test]
fn a_token_fails_only_if_no_survivor_has_its_issuer() {
    let request = Request::Token {
        provider: format!("arn:aws:iam::{ACCOUNT}:oidc-provider/token.example/ci"),
        role: ROLE.into(),
    };
    for (configured, failing) in [(&[HOME][..], 1), (&[HOME, THIRD], 0)] {
        let mut deployment = deployment(&[], &[HOME, OTHER, THIRD].map(|it| (it, Value::Null)));
        for region in configured {
            let model = deployment.0.get_mut(&region.parse().unwrap()).unwrap();
            model.token_issuers = ["https://token.example/ci".into()].into();
        }
        let groups = vec![(request.clone(), 7)];
        let lost = HOME.parse().unwrap();
        let gaps = forecast(&deployment, &lost, &groups, &Sessions::default(), &[]).issuers;
        assert_eq!(gaps[0].missing_in.len(), 3 - configured.len());
        assert_eq!(gaps[0].failing.len(), failing);
    }
}

#[test]
fn a_refusal_is_explained_by_its_cause() {
    let granted = |grantee: &str| {
        let grant = json!({ "GranteePrincipal": grantee, "Operations": ["Encrypt"] });
        key_with("grants", json!([grant]))
    };
    let disabled = key_with("state", json!("Disabled"));
    let another = granted("arn:aws:iam::111122223333:role/another");
    for (resource, at_home, replica, expected) in [
        ("*", key(&[]), key(&[]), None),
        ("*", key(&[]), Value::Null, Some(Cause::NoReplica)),
        ("*", key(&[]), disabled, Some(Cause::KeyState)),
        ("*", key(&[]), denying_key(), Some(Cause::KeyPolicy)),
        ("*", Value::Null, denying_key(), Some(Cause::KeyPolicy)),
        (&arn(HOME), key(&[]), key(&[]), Some(Cause::IdentityPolicy)),
        (&arn(THIRD), granted(ROLE), another, Some(Cause::Grant)),
    ] {
        let deployment = deployment(&[allow(resource)], &[(HOME, at_home), (OTHER, replica)]);
        let request = RefusedRequest {
            caller: SESSION,
            operation: "Encrypt",
            parameters: &json!({ "KeyId": arn(OTHER) }),
            ciphertext_key: None,
        };
        let [lost, survivor] = [HOME, OTHER].map(|name| name.parse().unwrap());
        let obstacles = explain(&deployment, &lost, &survivor, &request);
        let found = Vec::from_iter(obstacles.iter().map(|obstacle| obstacle.cause));
        assert_eq!(found, Vec::from_iter(expected));
    }
}

fn deny_secret(resource: &str) -> Value {
    let condition = json!({ "StringEquals": { "kms:EncryptionContext:tenant": "secret" } });
    json!({ "Effect": "Deny", "Action": "kms:Encrypt", "Resource": resource, "Condition": condition })
}

fn for_principal(mut statement: Value, principal: Value) -> Value {
    statement["Principal"] = principal;
    statement
}

/// Returns the statements of the first policy that the fixes put.
fn fixed_statements(found: &CallerForecast) -> Vec<Value> {
    let words = shell_words::split(&found.fixes[0].step.commands[0]).unwrap();
    let policy: Value = serde_json::from_str(words[0].strip_prefix("policy=").unwrap()).unwrap();
    policy["Statement"].as_array().unwrap().clone()
}

#[test]
fn a_permission_fix_brings_along_the_denies_that_hold_only_in_the_lost_region() {
    let in_key = for_principal(deny_secret("*"), json!("*"));
    let to_role = for_principal(allow("*"), json!({ "AWS": ROLE }));
    let pinned = allow(&arn(HOME));
    for (of_role, at_home) in [
        (vec![pinned.clone(), deny_secret(&arn(HOME))], key(&[])),
        (vec![pinned.clone(), deny_secret(&arn("us-*"))], key(&[])),
        (vec![pinned], key(std::slice::from_ref(&in_key))),
        (Vec::new(), key(&[to_role.clone(), in_key.clone()])),
    ] {
        let of_role = [of_role, vec![allow(&arn(THIRD))]].concat();
        let found = replay_one(&deployment(&of_role, &[(HOME, at_home), (OTHER, key(&[]))]));
        let denies = Vec::from_iter(
            fixed_statements(&found)
                .into_iter()
                .filter(|it| it["Effect"] == "Deny"),
        );
        let [deny] = denies.as_slice() else {
            panic!("{found:#?}")
        };
        assert_eq!(
            deny["Condition"]["ArnEquals"]["aws:PrincipalArn"],
            json!([ROLE])
        );
        assert_eq!(
            deny["Condition"]["StringEquals"],
            in_key["Condition"]["StringEquals"]
        );
    }
    let copies = [
        (HOME, key(&[to_role, in_key.clone()])),
        (OTHER, key(&[in_key])),
    ];
    let found = replay_one(&deployment(&[allow(&arn(THIRD))], &copies));
    assert_eq!(
        fixed_statements(&found).len(),
        3,
        "the replica has the Deny already"
    );
}

#[test]
fn an_allow_for_everybody_that_a_deny_narrows_is_copied_only_for_the_caller() {
    let mut others = for_principal(deny_secret("*"), json!("*"));
    others["Condition"] = json!({ "ArnNotEquals": { "aws:PrincipalArn": ROLE } });
    let at_home = key(&[for_principal(allow("*"), json!("*")), others]);
    let found = replay_one(&deployment(
        &[allow(&arn(THIRD))],
        &[(HOME, at_home), (OTHER, key(&[]))],
    ));
    let added = fixed_statements(&found).pop().unwrap();
    assert_eq!(added["Action"], "kms:Encrypt");
    assert_eq!(
        added["Condition"],
        json!({ "ArnEquals": { "aws:PrincipalArn": ROLE } })
    );
}

#[test]
fn a_role_that_may_be_assumed_only_in_the_lost_region_is_not_judged() {
    const USER: &str = "arn:aws:iam::111122223333:user/boot";
    let locked = |regions: &[&str]| {
        let condition = json!({ "StringEquals": { "aws:RequestedRegion": regions } });
        policy(&[
            json!({ "Effect": "Allow", "Action": "sts:*", "Resource": "*", "Condition": condition }),
        ])
    };
    let mut start = assumption("IAMUser", json!({}));
    start["userIdentity"]["arn"] = json!(USER);
    for (regions, expected) in [(&[HOME][..], [0, 0, 1, 0]), (&[HOME, OTHER], [1, 0, 0, 0])] {
        for is_in_trust in [false, true] {
            let mut both = deployment(&[allow("*")], &[(HOME, key(&[])), (OTHER, key(&[]))]);
            for identities in both.0.values_mut().map(|it| &mut it.identities) {
                match is_in_trust {
                    true => identities.get_mut(ROLE).unwrap().trust_policy = locked(regions),
                    false => drop(
                        identities
                            .entry(USER.into())
                            .or_default()
                            .inline_policies
                            .insert("sts".into(), locked(regions)),
                    ),
                }
            }
            assert_eq!(
                counts(&replay(&both, &[start.clone(), encryption(Value::Null)])),
                expected
            );
        }
    }
}

#[test]
fn a_caller_whose_policy_has_not_reached_the_survivor_is_not_judged() {
    let mut both = deployment(&[allow("*")], &[(HOME, key(&[])), (OTHER, key(&[]))]);
    let other = OTHER.parse().unwrap();
    both.0.get_mut(&other).unwrap().identity_sequence = Some(0);
    assert_eq!(counts(&replay_one(&both)), [1, 0, 0, 0]);
    both.0
        .get_mut(&other)
        .unwrap()
        .identities
        .get_mut(ROLE)
        .unwrap()
        .inline_policies
        .clear();
    assert_eq!(counts(&replay_one(&both)), [0, 0, 1, 0]);
}

#[test]
fn a_service_names_its_own_region_in_the_context() {
    let secret = format!("arn:aws:secretsmanager:{HOME}:{ACCOUNT}:secret:s");
    let mut pinned = allow("*");
    pinned["Condition"] = json!({ "StringEquals": { "kms:EncryptionContext:SecretARN": secret } });
    let mut record = encryption(json!({ "SecretARN": secret }));
    let both = deployment(&[pinned], &[(HOME, key(&[])), (OTHER, key(&[]))]);
    assert_eq!(
        counts(&replay(&both, std::slice::from_ref(&record))),
        [1, 0, 0, 0]
    );
    record["userIdentity"]["invokedBy"] = json!("secretsmanager.amazonaws.com");
    assert_eq!(counts(&replay(&both, &[record])), [0, 1, 0, 0]);
}

#[test]
fn requests_are_kept_apart_if_a_policy_compares_two_values_of_their_context() {
    let mut deny = for_principal(deny_secret("*"), json!("*"));
    deny["Condition"] =
        json!({ "StringEquals": { "kms:EncryptionContext:p": "${kms:EncryptionContext:q}" } });
    let both = deployment(&[allow("*")], &[(HOME, key(&[])), (OTHER, key(&[deny]))]);
    let records = ["a", "b", "c"].map(|p| encryption(json!({ "p": p, "q": "b" })));
    assert_eq!(counts(&replay(&both, &records)), [2, 1, 0, 0]);
}

#[test]
fn a_session_of_the_root_user_is_not_judged() {
    let mut record = encryption(Value::Null);
    let root = format!("arn:aws:iam::{ACCOUNT}:root");
    record["userIdentity"] = json!({ "type": "Root", "arn": root, "sessionContext": {} });
    let both = deployment(&[allow("*")], &[(HOME, key(&[])), (OTHER, key(&[]))]);
    assert_eq!(counts(&replay(&both, &[record])), [0, 0, 1, 0]);
}

#[test]
fn no_command_is_printed_for_an_inline_policy_that_iam_would_refuse() {
    let statements = [vec![allow(&arn(HOME))], vec![allow(&arn(THIRD)); 90]].concat();
    let found = replay_one(&deployment(
        &statements,
        &[(HOME, key(&[])), (OTHER, key(&[]))],
    ));
    assert_eq!(commands(&found), "");
    assert!(
        found.fixes[0]
            .step
            .by_hand
            .as_ref()
            .unwrap()
            .contains("managed policy")
    );
}

#[test]
fn no_deny_is_added_that_may_stop_the_callers_present_requests_in_the_survivor() {
    let to_role = for_principal(allow("*"), json!({ "AWS": ROLE }));
    let mut narrower = to_role.clone();
    narrower["Condition"] = deny_secret("*")["Condition"].clone();
    let copies = [
        (
            HOME,
            key(&[to_role, for_principal(deny_secret("*"), json!("*"))]),
        ),
        (OTHER, key(&[narrower])),
    ];
    let found = replay_one(&deployment(&[allow(&arn(THIRD))], &copies));
    assert!(
        fixed_statements(&found)
            .iter()
            .all(|it| it["Effect"] == "Allow")
    );
}

#[test]
fn a_region_in_the_context_of_a_callers_own_request_stays() {
    let table = format!("arn:aws:dynamodb:{HOME}:{ACCOUNT}:table/a");
    let mut pinned = allow(&arn(HOME));
    pinned["Condition"] = json!({ "StringEquals": { "kms:EncryptionContext:table": table } });
    let both = deployment(
        std::slice::from_ref(&pinned),
        &[(HOME, key(&[])), (OTHER, key(&[]))],
    );
    let mut record = encryption(json!({ "table": table }));
    let [own] = &fixed_statements(&replay(&both, std::slice::from_ref(&record)))[..] else {
        panic!()
    };
    assert_eq!(own["Condition"], pinned["Condition"]);

    record["userIdentity"]["invokedBy"] = json!("dynamodb.amazonaws.com");
    let of_service = fixed_statements(&replay(&both, &[record])).remove(0);
    let expected = json!({
        "Null": { "kms:ViaService": "false" },
        "StringEquals": { "kms:EncryptionContext:table": table.replace(HOME, OTHER) },
    });
    assert_eq!(of_service["Condition"], expected);
}

#[test]
fn a_number_or_a_boolean_in_a_condition_tells_requests_apart() {
    for (value, other) in [(json!(42), "43"), (json!(true), "false")] {
        let mut only = for_principal(allow("*"), json!({ "AWS": ROLE }));
        only["Condition"] = json!({ "StringEquals": { "kms:EncryptionContext:tenant": value } });
        let copies = [
            (HOME, key(&[])),
            (OTHER, key_with("policy", policy(&[only]))),
        ];
        let records = [&value.to_string(), other].map(|it| encryption(json!({ "tenant": it })));
        assert_eq!(
            counts(&replay(&deployment(&[allow("*")], &copies), &records)),
            [1, 1, 0, 0]
        );
    }
}

#[test]
fn the_value_of_a_tag_is_not_replaced() {
    let mut by_team = allow("*");
    by_team["Condition"] = json!({ "StringEquals": { "aws:ResourceTag/team": "us" } });
    let copies = [(HOME, "us"), (OTHER, "eu")]
        .map(|(region, team)| (region, key_with("tags", json!({ "team": team }))));
    let found = replay_one(&deployment(&[by_team], &copies));
    assert_eq!(
        (counts(&found), commands(&found)),
        ([0, 1, 0, 0], String::new())
    );
}
