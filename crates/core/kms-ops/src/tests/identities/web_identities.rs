//! Tokens of identity providers: which roles they open, here and in another Region.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use kms_policy::PolicyKind;
use serde_json::{Value, json};

use super::*;
use crate::iam::{Params, TokenClaims, web_identity};

const PROVIDER: &str = "token.example/ci";
const AUDIENCE: &str = "sts.amazonaws.com";

fn claims(subject: &str, audience: &str) -> TokenClaims {
    TokenClaims {
        issuer: PROVIDER.into(),
        subject: subject.into(),
        audiences: vec!["other".into(), audience.into()],
    }
}

/// A provider, and a role for the main branch of one repository; their ARNs.
fn provided(f: &mut Fixture) -> (String, String) {
    let url = format!("https://{PROVIDER}");
    let params = [("Url", &*url), ("ClientIDList.member.1", AUDIENCE)];
    let made = f
        .iam(&root(), Action::CreateOpenIDConnectProvider, &params)
        .unwrap();
    let provider = text(&made, &["OpenIDConnectProviderArn"]);
    let trust = format!(
        r#"{{"Version":"2012-10-17","Statement":[{{"Effect":"Allow","Principal":{{"Federated":"{provider}"}},
        "Action":"sts:AssumeRoleWithWebIdentity","Condition":{{"StringEquals":{{"{PROVIDER}:aud":"{AUDIENCE}"}},
        "StringLike":{{"{PROVIDER}:sub":"repo:octo/*:main"}}}}}}]}}"#
    );
    let params = [("RoleName", "ci"), ("AssumeRolePolicyDocument", &*trust)];
    let made = f.iam(&root(), Action::CreateRole, &params).unwrap();
    (provider, text(&made, &["Role", "Arn"]))
}

fn assume(f: &mut Fixture, role: &str, claims: TokenClaims) -> Result<iam::Answer, IamError> {
    assume_with(f, role, claims, &json!({}))
}

/// `payload` has the claims that the node's verification does not hand over.
fn assume_with(
    f: &mut Fixture,
    role: &str,
    claims: TokenClaims,
    payload: &Value,
) -> Result<iam::Answer, IamError> {
    let token = format!(
        "header.{}.signature",
        URL_SAFE_NO_PAD.encode(payload.to_string())
    );
    let params = [
        ("RoleArn", role),
        ("RoleSessionName", "job-7"),
        ("WebIdentityToken", &token),
    ];
    let pairs = params.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let caller = web_identity(&f.state, &Params::new(pairs.into()), claims)?;
    let credential = CredentialRef::Configured(caller);
    f.iam(&credential, Action::AssumeRoleWithWebIdentity, &params)
}

#[test]
fn a_token_becomes_a_session_that_a_key_policy_can_name() {
    let mut f = Fixture::new();
    let (provider, role) = provided(&mut f);
    let key = f.single().key_id.to_string();
    let policy = format!(
        r#"{{"Statement":[{{"Effect":"Allow","Principal":{{"AWS":"{OWN}"}},"Action":"kms:*","Resource":"*"}},
        {{"Effect":"Allow","Principal":{{"AWS":"{role}"}},"Action":"kms:Encrypt","Resource":"*",
        "Condition":{{"StringEquals":{{"aws:FederatedProvider":"{provider}"}}}}}}]}}"#
    );
    f.call(requests::put_policy(&key, &policy)).unwrap();
    let made = assume(&mut f, &role, claims("repo:octo/app:main", AUDIENCE)).unwrap();
    assert_eq!(
        text(&made, &["SubjectFromWebIdentityToken"]),
        "repo:octo/app:main"
    );
    assert_eq!(text(&made, &["Provider"]), provider);
    assert_eq!(text(&made, &["Audience"]), AUDIENCE);
    let session = f.session(&made);
    assert!(f.may_encrypt(&session, &key));
}

#[test]
fn what_the_provider_or_the_role_does_not_take_is_refused() {
    let mut f = Fixture::new();
    let (_, role) = provided(&mut f);
    let refused = |f: &mut Fixture, role: &str, claims| assume(f, role, claims).unwrap_err();
    let good = || claims("repo:octo/app:main", AUDIENCE);
    let strange = refused(&mut f, &role, claims("repo:else/app:main", AUDIENCE));
    let text = "Not authorized to perform sts:AssumeRoleWithWebIdentity";
    assert_eq!(strange, IamError::Forbidden(text.into()));
    // Whether there is a role, nobody learns.
    assert_eq!(refused(&mut f, &format!("{role}x"), good()), strange);
    let audience = refused(&mut f, &role, claims("repo:octo/app:main", "other.example"));
    assert_eq!(
        audience,
        IamError::InvalidIdentityToken("Incorrect token audience".into())
    );
    let issuer = TokenClaims {
        issuer: "else.example".into(),
        ..good()
    };
    assert!(
        refused(&mut f, &role, issuer)
            .to_string()
            .contains("No OpenIDConnect provider")
    );
    // A signature is no token.
    let params = [("RoleArn", &*role), ("RoleSessionName", "job-7")];
    let signed = f.iam(&root(), Action::AssumeRoleWithWebIdentity, &params);
    assert!(matches!(signed, Err(IamError::Forbidden(_))));
}

#[test]
fn a_provider_is_kept_as_it_is_changed() {
    let mut f = Fixture::new();
    let (arn, _) = provided(&mut f);
    let of = [("OpenIDConnectProviderArn", arn.as_str())];
    let mut change = |action, more: (&str, &str)| f.iam(&root(), action, &[of[0], more]).unwrap();
    change(
        Action::AddClientIDToOpenIDConnectProvider,
        ("ClientID", "b"),
    );
    change(
        Action::RemoveClientIDFromOpenIDConnectProvider,
        ("ClientID", AUDIENCE),
    );
    let digits = "a".repeat(40);
    change(
        Action::UpdateOpenIDConnectProviderThumbprint,
        ("ThumbprintList.member.1", &digits),
    );
    let shown = f
        .iam(&root(), Action::GetOpenIDConnectProvider, &of)
        .unwrap();
    assert_eq!(text(&shown, &["Url"]), PROVIDER);
    assert_eq!(text(&shown, &["ClientIDList", "member"]), "b");
    assert_eq!(text(&shown, &["ThumbprintList", "member"]), digits);
    let listed = f
        .iam(&root(), Action::ListOpenIDConnectProviders, &[])
        .unwrap();
    assert_eq!(
        text(&listed, &["OpenIDConnectProviderList", "member", "Arn"]),
        arn
    );
    f.iam(&root(), Action::DeleteOpenIDConnectProvider, &of)
        .unwrap();
    assert!(matches!(
        f.iam(&root(), Action::GetOpenIDConnectProvider, &of),
        Err(IamError::NoSuchEntity(_))
    ));
    for url in ["http://id.example", "https://", "https://id.example/?a=b"] {
        let refused = f.iam(
            &root(),
            Action::CreateOpenIDConnectProvider,
            &[("Url", url)],
        );
        assert!(matches!(refused, Err(IamError::Validation(_))), "{url}");
    }
}

/// No account can name a provider that it does not have.
#[test]
fn a_trust_policy_names_a_provider_that_exists() {
    let mut f = Fixture::new();
    let document = format!(
        r#"{{"Statement":[{{"Effect":"Allow","Principal":{{"Federated":"arn:aws:iam::{OWN}:oidc-provider/{PROVIDER}"}},
        "Action":"sts:AssumeRoleWithWebIdentity"}}]}}"#
    );
    assert!(kms_policy::Policy::parse(PolicyKind::Trust, &document).is_ok());
    let params = [("RoleName", "ci"), ("AssumeRolePolicyDocument", &*document)];
    let refused = f.iam(&root(), Action::CreateRole, &params);
    assert!(matches!(refused, Err(IamError::MalformedPolicyDocument(_))));
}

fn put_trust(f: &mut Fixture, statements: Value) {
    let policy = json!({"Version": "2012-10-17", "Statement": statements}).to_string();
    let params = [("RoleName", "ci"), ("PolicyDocument", &policy)];
    f.iam(&root(), Action::UpdateAssumeRolePolicy, &params)
        .unwrap();
}

#[test]
fn every_condition_key_of_a_token_is_evaluated_or_fails_closed() {
    let mut f = Fixture::new();
    let (provider, role) = provided(&mut f);
    let tag = [
        ("RoleName", "ci"),
        ("Tags.member.1.Key", "k"),
        ("Tags.member.1.Value", "v"),
    ];
    f.iam(&root(), Action::TagRole, &tag).unwrap();
    let payload = json!({
        "https://aws.amazon.com/tags": {"principal_tags": {"k": ["v"]}, "transitive_tag_keys": ["k"]},
        "https://aws.amazon.com/source_identity": "source",
    });
    let allow = json!({"Effect": "Allow", "Principal": {"Federated": provider}, "Action": "sts:*"});
    let mut is_allowed = |statements| {
        put_trust(&mut f, statements);
        assume_with(&mut f, &role, claims("main", AUDIENCE), &payload).is_ok()
    };
    let claim = format!("{PROVIDER}:repository");
    for &key in &crate::tests::condition_keys::documented()["sts:AssumeRoleWithWebIdentity"] {
        let key = if key == "<provider>:<claim>" {
            &claim
        } else {
            key
        };
        let is_evaluated = key != claim && key != "sts:RoleAuthorizedByIdp";
        for is_null in [false, true] {
            let mut conditional = allow.clone();
            conditional["Condition"] = json!({"Null": {key: is_null.to_string()}});
            assert_eq!(
                is_allowed(json!([conditional])),
                is_evaluated && !is_null,
                "{key}"
            );
            conditional["Effect"] = "Deny".into();
            assert_eq!(
                is_allowed(json!([allow, conditional])),
                is_evaluated && is_null,
                "{key}"
            );
        }
    }
}

#[test]
fn the_session_has_the_tags_and_the_subject_of_its_token() {
    let mut f = Fixture::new();
    let (provider, role) = provided(&mut f);
    let subject = || claims("repo:octo/app:main", AUDIENCE);
    let payload = json!({"https://aws.amazon.com/tags/principal_tags/team": "guests"});
    let untrusted = assume_with(&mut f, &role, subject(), &payload).unwrap_err();
    assert!(
        untrusted.to_string().contains("sts:TagSession"),
        "{untrusted}"
    );
    put_trust(
        &mut f,
        json!([{"Effect": "Allow", "Principal": {"Federated": provider}, "Action": "sts:*"}]),
    );
    let malformed = json!({"https://aws.amazon.com/tags": {"principal_tags": {"k": ["a", "b"]}}});
    let refused = assume_with(&mut f, &role, subject(), &malformed);
    assert!(matches!(refused, Err(IamError::InvalidIdentityToken(_))));
    let made = assume_with(&mut f, &role, subject(), &payload).unwrap();
    let session = f.session(&made);
    let key = f.single().key_id.to_string();
    let sub = format!("{PROVIDER}:sub");
    for (name, value, allowed) in [
        ("aws:PrincipalTag/team", "guests", false),
        ("aws:PrincipalTag/team", "staff", true),
        (&sub, "repo:octo/app:main", false),
        (&sub, "repo:octo/app:test", true),
    ] {
        let policy = json!({"Version": "2012-10-17", "Statement": [
            {"Effect": "Allow", "Principal": "*", "Action": "kms:*", "Resource": "*"},
            {"Effect": "Deny", "Principal": "*", "Action": "kms:*", "Resource": "*",
             "Condition": {"StringEquals": {name: value}}},
        ]});
        f.call(requests::put_policy(&key, &policy.to_string()))
            .unwrap();
        assert_eq!(f.may_encrypt(&session, &key), allowed, "{name} = {value}");
    }
}

#[test]
fn a_role_that_any_repository_could_assume_is_refused_and_a_stored_one_is_found() {
    const GITHUB: &str = "token.actions.githubusercontent.com";
    let mut f = Fixture::new();
    let url = format!("https://{GITHUB}");
    let provider = [("Url", &*url), ("ClientIDList.member.1", AUDIENCE)];
    f.iam(&root(), Action::CreateOpenIDConnectProvider, &provider)
        .unwrap();
    let document = |principal: Value, claim: &str| {
        let statement = json!({"Effect": "Allow", "Principal": principal, "Action": "sts:*",
            "Condition": {"StringEquals": {format!("{GITHUB}:{claim}"): "value"}}});
        json!({ "Statement": statement }).to_string()
    };
    let github = || json!({"Federated": format!("arn:aws:iam::{OWN}:oidc-provider/{GITHUB}")});
    let put = |f: &mut Fixture, action, document: &str| {
        let member = match action {
            Action::CreateRole => "AssumeRolePolicyDocument",
            _ => "PolicyDocument",
        };
        f.iam(&root(), action, &[("RoleName", "ci"), (member, document)])
    };
    for action in [Action::CreateRole, Action::UpdateAssumeRolePolicy] {
        for principal in [github(), json!({"AWS": "*"})] {
            let refused = put(&mut f, action, &document(principal, "aud"));
            assert!(matches!(refused, Err(IamError::MalformedPolicyDocument(_))));
        }
        put(&mut f, action, &document(github(), "sub")).unwrap();
    }
    assert_eq!(iam::roles_open_to_any_tenant(&f.state).count(), 0);

    let mut role = f
        .state
        .identity()
        .role(account_id(OWN), "ci")
        .unwrap()
        .clone();
    role.trust_policy = kms_state::TrustPolicy::new(document(github(), "aud"), Default::default());
    f.run(Command::ChangeIdentity(Box::new(
        kms_state::IdentityChange {
            puts: vec![kms_state::IdentityRecord::Role(role)],
            ..Default::default()
        },
    )));
    assert_eq!(iam::roles_open_to_any_tenant(&f.state).count(), 1);
}
