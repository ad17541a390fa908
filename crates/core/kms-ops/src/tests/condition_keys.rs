//! Every condition key that AWS documents for an implemented action reaches the policies.

use kms_state::CredentialRef;
use kms_types::{GrantOperation, KeyId, KeyState, Operation, Timestamp};
use serde_json::{Value, json};
use std::collections::BTreeMap;

use super::{
    fixture::*,
    identities::{root, text, trust},
    requests::*,
    states::{GROUPS, key_in},
    via_service::through,
};
use crate::{
    Error, Request, Response, Tag,
    create_grant::GrantConstraintMembers,
    iam::{Action, IamError},
};

const ALIAS: &str = "alias/old";
const KEYS_OF_A_KMS_KEY: [&str; 7] = [
    "aws:ResourceTag/k",
    "kms:KeyOrigin",
    "kms:KeySpec",
    "kms:KeyUsage",
    "kms:MultiRegion",
    "kms:MultiRegionKeyType",
    "kms:ResourceAliases",
];
/// The global keys that every request by a user has.
const GLOBAL_KEYS: [&str; 14] = [
    "aws:CurrentTime",
    "aws:EpochTime",
    "aws:PrincipalAccount",
    "aws:PrincipalArn",
    "aws:PrincipalIsAWSService",
    "aws:PrincipalTag/k",
    "aws:PrincipalType",
    "aws:RequestedRegion",
    "aws:ResourceAccount",
    "aws:SecureTransport",
    "aws:ViaAWSMCPService",
    "aws:ViaAWSService",
    "aws:userid",
    "aws:username",
];
/// Keys of features that do not exist here. A request that does not use the feature lacks them on
/// AWS too.
const ABSENT_KEYS: [&str; 12] = [
    "aws:AssumedRoot",
    "aws:MultiFactorAuthAge",
    "aws:PrincipalOrgID",
    "aws:SourceVpce",
    "aws:VpceAccount",
    "ec2:SourceInstanceArn",
    "iam:RoleTemplateARN",
    "id.example:email",
    "lambda:SourceFunctionArn",
    "saml:namequalifier",
    "saml:sub",
    "saml:sub_type",
];

/// The documented condition keys by action.
pub(super) fn documented() -> BTreeMap<&'static str, Vec<&'static str>> {
    let mut table = BTreeMap::<_, Vec<_>>::new();
    let mut action = "";
    let lines = include_str!("condition_keys.txt").lines();
    for line in lines.filter(|line| !line.starts_with('#')) {
        let mut words = line.split_whitespace();
        if !line.starts_with(' ') {
            action = words.next().unwrap();
        }
        table.entry(action).or_default().extend(words);
    }
    table
}

/// A user `ann` with the tag `k`.
fn caller(f: &mut Fixture) -> CredentialRef {
    let ann = f.user(&root(), "ann");
    let params = [
        ("UserName", "ann"),
        ("Tags.member.1.Key", "k"),
        ("Tags.member.1.Value", "v"),
    ];
    f.iam(&root(), Action::TagUser, &params).unwrap();
    ann
}

/// A copy of the Region in which `ann` has these statements.
fn with_statements(f: &Fixture, statements: Value) -> Fixture {
    let mut f = f.copy();
    let policy = json!({"Version": "2012-10-17", "Statement": statements}).to_string();
    let params = [
        ("UserName", "ann"),
        ("PolicyName", "p"),
        ("PolicyDocument", &policy),
    ];
    f.iam(&root(), Action::PutUserPolicy, &params).unwrap();
    f
}

/// A copy of the Region in which `ann` may do everything but `action` under `condition`.
fn denying(f: &Fixture, action: &str, condition: Value) -> Fixture {
    let statements = json!([
        {"Effect": "Allow", "Action": "*", "Resource": "*"},
        // The permission on an alias itself has none of the condition keys of a KMS key.
        {"Effect": "Deny", "Action": action, "NotResource": "arn:aws:kms:*:*:alias/*",
         "Condition": condition},
    ]);
    with_statements(f, statements)
}

/// Returns whether a Deny on the key's presence stops the call, and one on its absence does not.
fn sees(f: &Fixture, action: &str, key: &str, is_denied: impl Fn(Fixture) -> bool) -> bool {
    let when_null = |is_null: bool| denying(f, action, json!({"Null": {key: is_null.to_string()}}));
    is_denied(when_null(false)) && !is_denied(when_null(true))
}

/// One tagged resource of each kind, and parameters that name them in any action.
fn iam_resources(f: &mut Fixture) -> Vec<(&'static str, String)> {
    let policy = json!({"Version": "2012-10-17", "Statement": [
        {"Effect": "Allow", "Action": "kms:Encrypt", "Resource": "*"},
    ]});
    let arn = |resource: &str| format!("arn:aws:iam::{OWN}:{resource}");
    let trust = trust(OWN).replace("sts:AssumeRole", "sts:*");
    let fixed = [
        ("UserName", "target"),
        ("RoleName", "target"),
        ("GroupName", "target"),
        ("PolicyName", "target"),
        ("InstanceProfileName", "target"),
        ("Name", "target"),
        ("RoleSessionName", "session"),
        ("ExternalId", "external"),
        ("SourceIdentity", "source"),
        ("Url", "https://id.example"),
        ("AWSServiceName", "mrk.kms.amazonaws.com"),
        ("DeletionTaskId", "task/target/1"),
        ("Status", "Active"),
        ("VersionId", "v1"),
        ("Tags.member.1.Key", "k"),
        ("Tags.member.1.Value", "v"),
        ("TagKeys.member.1", "k"),
        ("TransitiveTagKeys.member.1", "k"),
    ];
    let mut params = fixed.map(|(name, value)| (name, value.to_owned())).to_vec();
    params.extend([
        ("PolicyDocument", policy.to_string()),
        ("AssumeRolePolicyDocument", trust),
        ("PolicyArn", arn("policy/target")),
        ("PermissionsBoundary", arn("policy/target")),
        ("RoleArn", arn("role/target")),
        ("OpenIDConnectProviderArn", arn("oidc-provider/id.example")),
    ]);
    // Only a local cluster has instance profiles.
    let refused = f.iam(&root(), Action::ListInstanceProfiles, &[]);
    assert!(matches!(refused, Err(IamError::InvalidAction(_))));
    f.settings.is_local = true;
    let mut made = None;
    for action in [
        Action::CreatePolicy,
        Action::CreateUser,
        Action::CreateRole,
        Action::CreateGroup,
        Action::CreateOpenIDConnectProvider,
        Action::CreateInstanceProfile,
        Action::CreateAccessKey,
    ] {
        made = f.iam(&root(), action, &borrowed(&params)).unwrap();
    }
    params.push(("AccessKeyId", text(&made, &["AccessKey", "AccessKeyId"])));
    params
}

fn borrowed<'a>(params: &'a [(&'static str, String)]) -> Vec<(&'static str, &'a str)> {
    let pairs = params.iter();
    pairs.map(|(name, value)| (*name, value.as_str())).collect()
}

#[test]
fn every_action_of_iam_sts_and_cloudtrail_has_its_condition_keys() {
    let mut f = Fixture::new();
    let ann = caller(&mut f);
    let params = iam_resources(&mut f);
    let params = borrowed(&params);
    let documented = documented();
    let mut missing = Vec::new();
    for &action in Action::ALL {
        let name = format!("{}:{}", action.service(), action.name());
        let keys = &documented[name.as_str()];
        match action {
            // These need no permission.
            Action::GetCallerIdentity | Action::GetSessionToken => continue,
            // Its caller is a token: `identities/web_identities.rs` goes through its keys.
            Action::AssumeRoleWithWebIdentity => continue,
            _ => {}
        }
        for key in keys.iter().chain(&GLOBAL_KEYS) {
            let is_absent = ABSENT_KEYS.contains(key) || *key == "<provider>:<claim>";
            // A service-linked role is created without tags.
            let is_untagged =
                action == Action::CreateServiceLinkedRole && key.contains("ResourceTag");
            let is_denied = |mut f: Fixture| {
                let result = f.iam(&ann, action, &params);
                matches!(result, Err(IamError::AccessDenied { .. }))
            };
            if !is_absent && !is_untagged && !sees(&f, &name, key, is_denied) {
                missing.push(format!("{name} {key}"));
            }
        }
    }
    assert_eq!(missing, [""; 0]);
}

/// The request with an alias, an encryption context and whatever else its condition keys need.
fn with_every_member(mut request: Request) -> Request {
    let alias = || ALIAS.to_owned();
    let pairs = || context(&[("k", "v")]);
    match &mut request {
        Request::Encrypt(r) => (r.key_id, r.encryption_context) = (alias(), pairs()),
        Request::Decrypt(r) => (r.key_id, r.encryption_context) = (Some(alias()), pairs()),
        Request::GenerateDataKey(r) => (r.key_id, r.encryption_context) = (alias(), pairs()),
        Request::GenerateDataKeyPair(r) => (r.key_id, r.encryption_context) = (alias(), pairs()),
        Request::GenerateDataKeyWithoutPlaintext(r) => {
            (r.key_id, r.encryption_context) = (alias(), pairs());
        }
        Request::GenerateDataKeyPairWithoutPlaintext(r) => {
            (r.key_id, r.encryption_context) = (alias(), pairs());
        }
        Request::ReEncrypt(r) => {
            (r.source_key_id, r.source_encryption_context) = (Some(alias()), pairs());
            (r.destination_key_id, r.destination_encryption_context) = (alias(), pairs());
        }
        Request::DescribeKey(r) => r.key_id = alias(),
        Request::GetPublicKey(r) => r.key_id = alias(),
        Request::Sign(r) => r.key_id = alias(),
        Request::Verify(r) => r.key_id = alias(),
        Request::GenerateMac(r) => r.key_id = alias(),
        Request::VerifyMac(r) => r.key_id = alias(),
        Request::DeriveSharedSecret(r) => r.key_id = alias(),
        Request::Encapsulate(r) => r.key_id = alias(),
        Request::Decapsulate(r) => r.key_id = alias(),
        Request::PutKeyPolicy(r) => r.bypass_policy_lockout_safety_check = Some(true),
        Request::ImportKeyMaterial(r) => {
            r.expiration_model = None;
            r.valid_to = Some(Timestamp::from_millis(1));
        }
        _ => {}
    }
    request
}

/// Requests for grants and for a new key, which `states.rs` has only in their simplest form.
fn further_requests(f: &mut Fixture, key: &KeyId) -> Vec<Request> {
    let mut to_user = create_grant(key, OWN, &[GrantOperation::Decrypt]);
    to_user.retiring_principal = Some(root_arn(OWN));
    to_user.constraints = Some(GrantConstraintMembers {
        encryption_context_subset: Some(context(&[("k", "v")])),
        ..Default::default()
    });
    let mut to_service = create_grant(key, OWN, &[GrantOperation::Decrypt]);
    to_service.grantee_principal = None;
    to_service.grantee_service_principal = Some("s3.amazonaws.com".into());
    to_service.retiring_service_principal = Some("s3.amazonaws.com".into());
    to_service.constraints = Some(GrantConstraintMembers {
        source_arn: Some("arn:aws:s3:::bucket".into()),
        ..Default::default()
    });
    let new_key = crate::create_key::Request {
        multi_region: true,
        bypass_policy_lockout_safety_check: Some(true),
        tags: tags(),
        ..create_key()
    };
    let Ok(Response::CreateGrant(grant)) = f.call(to_user.clone()) else {
        panic!("the grant is refused");
    };
    let arn = format!("arn:aws:kms:us-east-1:{OWN}:key/{key}");
    let retirement = retire(&arn, &grant.grant_id);
    vec![
        to_user.into(),
        to_service.into(),
        retirement.into(),
        new_key.into(),
    ]
}

fn tags() -> Vec<Tag> {
    vec![Tag {
        tag_key: "k".into(),
        tag_value: "v".into(),
    }]
}

fn actions_of(operation: Operation) -> Vec<String> {
    match operation {
        Operation::ReEncrypt => vec!["kms:ReEncryptFrom".into(), "kms:ReEncryptTo".into()],
        other => vec![format!("kms:{other}")],
    }
}

#[test]
fn every_action_of_kms_has_its_condition_keys() {
    let documented = documented();
    let mut unseen = BTreeMap::new();
    for action in Request::IMPLEMENTED.iter().copied().flat_map(actions_of) {
        let mut keys = documented[action.as_str()].clone();
        if keys.contains(&"<key>") {
            keys.extend(KEYS_OF_A_KMS_KEY);
        }
        // An attestation needs a signed document: `tests/e2e/test_recipient.py` has one.
        keys.retain(|key| !matches!(*key, "<key>" | "kms:RecipientAttestation:<name>"));
        if action == "kms:UpdatePrimaryRegion" {
            // These fail closed for the replica, which a test of its own shows.
            keys.retain(|key| !matches!(*key, "aws:ResourceTag/k" | "kms:ResourceAliases"));
        }
        if !keys.is_empty() {
            keys.extend(["kms:CallerAccount", "kms:ViaService", "aws:ResourceAccount"]);
        }
        unseen.insert(action, keys);
    }
    for (number, group) in GROUPS.iter().enumerate() {
        let (mut f, key, made) = key_in(group, KeyState::Enabled);
        let ann = caller(&mut f);
        f.call(create_alias(ALIAS, &key)).unwrap();
        let key_id = key.to_string();
        let tags = tags();
        f.call(crate::tag_resource::Request { key_id, tags })
            .unwrap();
        let mut requests = (group.requests)(&key, &made);
        if number == 0 {
            requests.extend(further_requests(&mut f, &key));
        }
        for request in requests.into_iter().map(with_every_member) {
            let is_denied = |mut f: Fixture| {
                f.via = through("s3");
                let result = f.prepare_with(&ann, request.clone());
                matches!(result, Err(Error::AccessDenied { .. }))
            };
            for action in actions_of(request.operation()) {
                let keys = unseen.get_mut(&action).unwrap();
                keys.retain(|key| !sees(&f, &action, key, is_denied));
            }
        }
    }
    unseen.retain(|_, keys| !keys.is_empty());
    assert_eq!(unseen, BTreeMap::new());
}

#[test]
fn a_key_that_aws_would_not_send_either_is_absent() {
    let mut f = Fixture::new();
    let ann = caller(&mut f);
    for key in ABSENT_KEYS {
        let statements = json!([
            {"Effect": "Allow", "Action": "*", "Resource": "*",
             "Condition": {"StringEqualsIfExists": {key: "x"}}},
            {"Effect": "Deny", "Action": "*", "Resource": "*",
             "Condition": {"StringEquals": {key: "x"}}},
        ]);
        let listed = with_statements(&f, statements).iam(&ann, Action::ListUsers, &[]);
        assert!(listed.is_ok(), "{key}: {listed:?}");
    }
}

#[test]
fn a_deny_on_the_unknown_tags_of_a_replica_applies() {
    let (mut f, _, key) = Fixture::replicated();
    let ann = caller(&mut f);
    let is_denied = |mut f: Fixture| {
        let result = f.prepare_with(&ann, update_primary(&key, "eu-west-1").into());
        matches!(result, Err(Error::AccessDenied { .. }))
    };
    for (condition, denied) in [
        (
            json!({"StringEquals": {"aws:ResourceTag/stage": "prod"}}),
            true,
        ),
        (
            json!({"ForAnyValue:StringLike": {"kms:ResourceAliases": "alias/prod*"}}),
            true,
        ),
        (
            json!({"StringEquals": {"aws:username": "${aws:ResourceTag/barred}"}}),
            true,
        ),
        (
            json!({"StringEquals": {"aws:ResourceTag/stage": "prod", "aws:username": "bob"}}),
            false,
        ),
    ] {
        let f = denying(&f, "kms:*", condition.clone());
        assert_eq!(is_denied(f), denied, "{condition}");
    }
    let statements = json!([
        {"Effect": "Allow", "Action": "*", "Resource": "*"},
        {"Effect": "Deny", "Action": "*", "Resource": "arn:aws:kms:*:*:key/${aws:ResourceTag/id}"},
    ]);
    assert!(is_denied(with_statements(&f, statements)));
}

#[test]
fn a_user_keeps_its_tags_while_it_is_renamed() {
    let mut f = Fixture::new();
    let ann = caller(&mut f);
    iam_resources(&mut f);
    let statements = json!([{"Effect": "Allow", "Action": "iam:UpdateUser", "Resource": "*",
        "Condition": {"StringEquals": {"iam:ResourceTag/k": "v"}}}]);
    let params = [("UserName", "target"), ("NewUserName", "renamed")];
    let renamed = with_statements(&f, statements).iam(&ann, Action::UpdateUser, &params);
    assert_eq!(renamed, Ok(None));
}

#[test]
fn creating_with_tags_needs_the_permission_to_tag() {
    let mut f = Fixture::new();
    let ann = caller(&mut f);
    let trust = super::identities::trust(OWN);
    let document = r#"{"Statement":{"Effect":"Deny","Action":"kms:*","Resource":"*"}}"#;
    let params = [
        ("UserName", "new"),
        ("RoleName", "new"),
        ("AssumeRolePolicyDocument", &trust),
        ("PolicyName", "new"),
        ("PolicyDocument", document),
        ("Url", "https://new.example"),
        ("Tags.member.1.Key", "team"),
    ];
    for kind in ["User", "Role", "Policy", "OpenIDConnectProvider"] {
        let action = Action::find("iam", &format!("Create{kind}")).unwrap();
        let is_allowed = |also: &str, params| {
            let statements =
                json!([{"Effect": "Allow", "Action": ["iam:Create*", also], "Resource": "*"}]);
            with_statements(&f, statements)
                .iam(&ann, action, params)
                .is_ok()
        };
        assert!(is_allowed("iam:Get*", &params[..6]));
        assert!(!is_allowed("iam:Get*", &params));
        assert!(is_allowed(&format!("iam:Tag{kind}"), &params));
    }
}

#[test]
fn a_deny_on_tagging_covers_the_tags_of_a_new_user() {
    let mut f = Fixture::new();
    let ann = caller(&mut f);
    let condition = json!({"ForAnyValue:StringEquals": {"aws:TagKeys": "admin"}});
    let mut f = denying(&f, "iam:TagUser", condition);
    let mut create = |tag| {
        let params = [("UserName", "new"), ("Tags.member.1.Key", tag)];
        f.iam(&ann, Action::CreateUser, &params)
    };
    assert!(matches!(
        create("admin"),
        Err(IamError::AccessDenied { .. })
    ));
    assert!(create("team").is_ok());
}

#[test]
fn a_federated_user_has_the_tags_of_the_user_behind_it() {
    let mut f = Fixture::new();
    let ann = caller(&mut f);
    let key = f.single().key_id.to_string();
    let everything = json!({"Version": "2012-10-17", "Statement": [
        {"Effect": "Allow", "Action": "*", "Resource": "*"},
    ]});
    let params = [("Name", "guest"), ("Policy", &everything.to_string())];
    for (value, allowed) in [("v", false), ("other", true)] {
        let condition = json!({"StringEquals": {"aws:PrincipalTag/k": value}});
        let mut f = denying(&f, "kms:*", condition);
        let made = f.iam(&ann, Action::GetFederationToken, &params).unwrap();
        let session = f.session(&made);
        assert_eq!(f.may_encrypt(&session, &key), allowed);
    }
}
