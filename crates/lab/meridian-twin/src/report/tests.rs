//! What the emulator of tests/e2e/test_twin.py cannot play, and every reason not to judge.

use kms_failover::judge::loss::Loss;
use serde_json::{Value, json};

use crate::{report::Report, twin_file::Twin};

pub(crate) const KEY: &str = "mrk-11111111111111111111111111111111";
pub(crate) const ARN: &str =
    "arn:aws:kms:us-east-1:111122223333:key/mrk-11111111111111111111111111111111";
pub(crate) const ROLE: &str = "arn:aws:iam::111122223333:role/app";
const LOST: &str = "us-east-1";
const TO: &str = "eu-west-1";

/// A policy that allows all of KMS, but for these elements.
pub(crate) fn policy(elements: Value) -> Value {
    let mut statement = json!({ "Effect": "Allow", "Action": "kms:*", "Resource": "*" });
    statement
        .as_object_mut()
        .unwrap()
        .extend(elements.as_object().unwrap().clone());
    json!({ "Version": "2012-10-17", "Statement": [statement] })
}

/// One role decrypts with one key, and would go on.
pub(crate) struct Fixture {
    account: Value,
    call: Value,
    loss: Loss,
}

impl Fixture {
    pub(crate) fn new() -> Self {
        let key = json!({
            "spec": "SYMMETRIC_DEFAULT", "state": "Enabled", "primary": LOST,
            "policy": policy(json!({ "Principal": { "AWS": "111122223333" } })),
        });
        let regional = json!({ "keys": { KEY: key }, "endpoints": {} });
        Self {
            account: json!({
                "id": "111122223333", "read_at": 0, "gaps": [],
                "regions": { LOST: regional, TO: regional },
                "identities": { ROLE: { "inline_policies": { "own": policy(json!({})) } } },
                "managed_policies": {}, "organization": {},
            }),
            call: json!({ "principal": ROLE, "operation": "Decrypt", "key": ARN }),
            loss: Loss {
                region: LOST.parse().unwrap(),
                to: TO.parse().unwrap(),
                copies: [].into(),
                region_aware: Vec::new(),
                services_keep_copies: true,
            },
        }
    }

    pub(crate) fn allowing_if(condition: Value) -> Self {
        let mut f = Self::new();
        f.role()["inline_policies"]["own"] = policy(json!({ "Condition": condition }));
        f
    }

    pub(crate) fn role(&mut self) -> &mut Value {
        &mut self.account["identities"][ROLE]
    }

    fn key(&mut self, region: &str) -> &mut Value {
        &mut self.account["regions"][region]["keys"][KEY]
    }

    pub(crate) fn twin(&self) -> Twin {
        let mut twin = Twin::new(serde_json::from_value(self.account.clone()).unwrap());
        twin.traffic.calls = serde_json::from_value(json!([[self.call, 1]])).unwrap();
        twin
    }

    fn report(&self) -> Value {
        json!(Report::of(&self.twin(), &self.loss, 0.0, &[]).unwrap())
    }

    #[track_caller]
    fn survives(&self) {
        assert_eq!(self.report()["totals"]["survive"], 1, "{}", self.report());
    }

    #[track_caller]
    fn stops(&self, cause: &str, mend: &str) {
        let report = self.report();
        assert_eq!(report["calls"][0]["causes"], json!([cause]), "{report}");
        assert!(report["mends"].to_string().contains(mend), "{report}");
    }

    #[track_caller]
    fn is_not_judged(&self, reason: &str) {
        let report = self.report();
        assert!(
            report["not_judged"].to_string().contains(reason),
            "{report}"
        );
        assert_eq!(report["causes"], json!([]));
        assert_eq!(report["verdict"], "inconclusive");
    }
}

#[test]
fn a_call_that_is_not_reproduced_is_no_finding() {
    let mut f = Fixture::new();
    f.key(TO)["state"] = json!("Disabled");
    f.stops("key-state", "enable-key");
    f.role()["inline_policies"] = json!({});
    f.is_not_judged(
        "the log recorded success, but the replay in the same Region returned AccessDenied",
    );
    assert_eq!(f.report()["totals"]["contradicted"], 1);
}

#[test]
fn what_the_account_does_not_explain_is_not_judged() {
    for (member, value, reason) in [
        (
            "principal",
            ROLE.replace("app", "gone"),
            "not a current role",
        ),
        ("key", ARN.replace("3333", "4444"), "another account"),
        ("key", ARN.replace("mrk-1", "mrk-2"), "has been deleted"),
        ("key_id", "alias/gone".into(), "alias has been updated"),
        (
            "recorded_error",
            "ThrottlingException".into(),
            "recorded Throttling",
        ),
    ] {
        let mut f = Fixture::new();
        f.call[member] = json!(value);
        f.is_not_judged(reason);
    }
    Fixture::allowing_if(json!({ "NewOperator": { "aws:userid": "x" } }))
        .is_not_judged("cannot be evaluated");
}

#[test]
fn a_replica_that_may_not_be_read_is_not_taken_for_missing() {
    let mut f = Fixture::new();
    f.account["regions"][TO] = json!({ "unreadable_keys": [KEY] });
    f.is_not_judged("could not be read");
}

#[test]
fn a_caller_of_another_account_may_stop_and_is_never_fine() {
    let mut f = Fixture::new();
    let shared = policy(json!({ "Principal": { "AWS": "444455556666" } }));
    f.call["principal"] = json!("arn:aws:iam::444455556666:root");
    f.key(LOST)["policy"] = shared.clone();
    f.stops("key-policy", "No command is proposed");
    f.key(TO)["policy"] = shared;
    f.is_not_judged("own policies are in another account");
}

#[test]
fn a_condition_whose_value_there_is_unknown_decides_nothing() {
    let mut f = Fixture::allowing_if(json!({ "IpAddress": { "aws:SourceIp": "192.0.2.0/24" } }));
    f.call["source_ip"] = json!("192.0.2.7");
    f.is_not_judged("aws:SourceIp");
    let own = json!({ "IpAddress": { "aws:SourceIp": "198.51.100.0/24" } });
    f.key(TO)["policy"] = policy(json!({ "Principal": "*", "Condition": own }));
    f.is_not_judged("aws:SourceIp");
    let mut f = Fixture::new();
    let agent = json!({ "StringLike": { "aws:UserAgent": "ours*" } });
    f.key(TO)["policy"] = policy(json!({ "Principal": "*", "Condition": agent }));
    f.is_not_judged("aws:UserAgent");
}

#[test]
fn the_grant_of_a_service_is_not_missed() {
    let mut f = Fixture::new();
    f.role()["inline_policies"] = json!({});
    f.key(LOST)["grants"] = json!([{ "GranteePrincipal": ROLE, "Operations": ["Decrypt"] }]);
    f.stops("grant", "create-grant");
    f.key(LOST)["grants"][0]["RetiringPrincipal"] = json!("ec2.us-east-1.amazonaws.com");
    f.is_not_judged("a service's grant");
}

#[test]
fn a_boundary_is_widened_unless_it_is_of_aws() {
    for (owner, mend) in [
        ("111122223333", "create-policy-version"),
        ("aws", "Decide whether"),
    ] {
        let mut f = Fixture::new();
        let arn = format!("arn:aws:iam::{owner}:policy/limit");
        f.account["managed_policies"][&arn] = policy(json!({ "Resource": ARN }));
        f.role()["boundary"] = json!(arn);
        f.stops("identity-policy", mend);
    }
}

#[test]
fn a_managed_policy_counts_however_long_it_is() {
    let mut f = Fixture::new();
    let arn = "arn:aws:iam::aws:policy/Long";
    let mut actions = vec!["ec2:DescribeInstances"; 4_000];
    actions.push("kms:Decrypt");
    *f.role() = json!({ "attached_policies": [arn] });
    f.is_not_judged("it was not read");
    f.account["managed_policies"][arn] = policy(json!({ "Action": actions }));
    f.survives();
}

#[test]
fn every_level_of_the_organization_has_to_allow() {
    let level = |id: &str, region: &str| {
        let condition = json!({ "StringLike": { "aws:RequestedRegion": region } });
        let document = policy(json!({ "Condition": condition }));
        json!([{ "id": id, "name": id, "kind": "SERVICE_CONTROL_POLICY", "document": document }])
    };
    let mut f = Fixture::new();
    f.account["organization"]["levels"] = json!([level("p-root", "*"), level("p-unit", LOST)]);
    f.stops("region-or-network", "update-policy --policy-id p-unit");
    let linked = ROLE.replace("app", "aws-service-role/rds.amazonaws.com/Linked");
    f.account["identities"][&linked] = f.role().clone();
    f.call["principal"] = json!(linked);
    f.survives();
}

#[test]
fn a_deny_that_is_meant_is_not_lifted() {
    let mut f = Fixture::new();
    let there = json!({ "StringEquals": { "aws:RequestedRegion": TO } });
    f.role()["inline_policies"]["no"] = policy(json!({ "Effect": "Deny", "Condition": there }));
    f.stops("region-or-network", "Decide whether");
    assert!(!f.report()["mends"].to_string().contains("aws iam"));
}

#[test]
fn the_best_endpoint_there_counts_with_its_policy() {
    let mut f = Fixture::new();
    let narrow = policy(json!({ "Principal": "*", "Resource": ARN }));
    f.call["vpc_endpoint"] = json!("vpce-a");
    for (region, id) in [(LOST, "vpce-a"), (TO, "vpce-b")] {
        f.account["regions"][region]["endpoints"][id] = json!({ "vpc": "vpc-1", "policy": narrow });
    }
    f.stops("region-or-network", "--vpc-endpoint-id vpce-b");
    f.account["regions"][TO]["endpoints"]["vpce-c"] = json!({ "vpc": "vpc-2" });
    f.survives();
}

#[test]
fn a_replica_gets_the_tag_or_alias_that_a_policy_goes_by() {
    let mut f = Fixture::allowing_if(json!({ "StringEquals": { "aws:ResourceTag/Team": "a" } }));
    f.key(LOST)["tags"] = json!({ "Team": "a" });
    f.stops("key-policy", "tag-resource");
    let mut f = Fixture::allowing_if(
        json!({ "ForAnyValue:StringEquals": { "kms:ResourceAliases": "alias/b" } }),
    );
    f.account["regions"][LOST]["aliases"] = json!({ "alias/b": KEY });
    f.stops("alias", "--alias-name alias/b");
}

#[test]
fn a_primary_elsewhere_replicates_after_the_loss_too() {
    let mut f = Fixture::new();
    f.account["regions"][TO] = json!({});
    f.stops("no-replica", "replication needs the primary key");
    f.key(LOST)["primary"] = json!("us-west-2");
    f.stops("no-replica", "replicate-key --region us-west-2");
    assert_eq!(f.report()["causes"][0]["can_be_mended_after_loss"], true);
}

#[test]
fn a_service_keeps_its_regional_name_on_a_replica_that_is_yet_to_be_made() {
    let mut f = Fixture::new();
    f.call["principal"] = json!("logs.amazonaws.com");
    f.key(LOST)["policy"] =
        policy(json!({ "Principal": { "Service": "logs.us-east-1.amazonaws.com" } }));
    f.account["regions"][TO] = json!({});
    f.stops("no-replica", "logs.eu-west-1.amazonaws.com");
    assert_eq!(f.report()["mends"].as_array().unwrap().len(), 1);
}

#[test]
fn a_key_in_use_gets_no_alias_with_which_a_policy_would_stop_its_callers() {
    let mut f = Fixture::new();
    f.call["via"] = json!("s3.amazonaws.com");
    let single = "1234abcd-12ab-34cd-56ef-1234567890ab";
    f.call["key"] = json!(ARN.replace(KEY, single));
    let mut key = f.key(LOST).clone();
    key["primary"] = Value::Null;
    f.account["regions"][LOST] = json!({ "keys": { single: key }, "endpoints": {} });
    f.stops("service-copy", "create-key");
    let others = json!({ "ForAnyValue:StringNotEquals": { "kms:ResourceAliases": "alias/app" } });
    f.role()["inline_policies"]["no"] = policy(json!({ "Effect": "Deny", "Condition": others }));
    f.stops("service-copy", "No command is proposed");
}

#[test]
fn the_user_says_what_no_record_does() {
    let mut f = Fixture::new();
    f.call["key_id"] = json!(ARN);
    f.stops("pinned-arn", "--region-aware app");
    f.loss.region_aware.push(wildmatch::WildMatch::new("a*"));
    f.survives();
    let copy = "1234abcd-12ab-34cd-56ef-1234567890ab";
    f.call["via"] = json!("s3.amazonaws.com");
    f.account["regions"][TO]["keys"] = json!({ copy: f.key(TO) });
    f.stops("no-replica", "replicate-key");
    f.loss
        .copies
        .insert(KEY.parse().unwrap(), copy.parse().unwrap());
    f.survives();
}
