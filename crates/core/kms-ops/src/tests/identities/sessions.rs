//! What sessions may call, what their tags need, and what a refusal of AssumeRole tells.

use super::*;

const SESSION: [(&str, &str); 1] = [("RoleSessionName", "job-7")];

fn role(fixture: &mut Fixture, name: &str, trust: &str) -> String {
    let params = [("RoleName", name), ("AssumeRolePolicyDocument", trust)];
    let made = fixture.iam(&root(), Action::CreateRole, &params).unwrap();
    text(&made, &["Role", "Arn"])
}

fn assume(
    fixture: &mut Fixture,
    caller: &CredentialRef,
    role: &str,
    more: &[(&str, &str)],
) -> Result<iam::Answer, IamError> {
    let params = [&[("RoleArn", role)][..], &SESSION, more].concat();
    fixture.iam(caller, Action::AssumeRole, &params)
}

/// A trust policy that lets the principal tag its sessions as well.
fn open_trust(principal: &str) -> String {
    trust(principal).replace("\"sts:AssumeRole\"", "\"sts:*\"")
}

/// [STS:credentials], line by line: the actions that each kind of session gets to.
#[test]
fn sessions_call_only_what_is_for_them() {
    let mut fixture = Fixture::new();
    let ann = fixture.user(&root(), "ann");
    fixture.put_policy(&root(), "ann", "*");
    let arn = role(&mut fixture, "r", &open_trust(OWN));
    let name = [("Name", "bob"), ("Policy", &*allow("*"))];
    let made = |fixture: &mut Fixture, by: &CredentialRef, action, params: &[(&str, &str)]| {
        let answer = fixture.iam(by, action, params).unwrap();
        fixture.session(&answer)
    };
    let of_root = made(&mut fixture, &root(), Action::GetSessionToken, &[]);
    let of_ann = made(&mut fixture, &ann, Action::GetSessionToken, &[]);
    let federated = made(&mut fixture, &ann, Action::GetFederationToken, &name);
    let assumed = assume(&mut fixture, &ann, &arn, &[]).unwrap();
    let assumed = fixture.session(&assumed);
    let mut open = |credential: &CredentialRef| -> Vec<Action> {
        let mut refused = |action: &Action| {
            matches!(
                fixture.iam(credential, *action, &[]),
                Err(IamError::SessionWithoutFactor | IamError::Forbidden(_))
            )
        };
        let all = Action::ALL.iter().copied();
        all.filter(|action| !refused(action)).collect()
    };
    let three = [
        Action::GetCallerIdentity,
        Action::AssumeRole,
        Action::LookupEvents,
    ];
    assert_eq!(open(&of_root), three);
    assert_eq!(open(&of_ann), three);
    let two = [Action::GetCallerIdentity, Action::LookupEvents];
    assert_eq!(open(&federated), two);
    let closed = [Action::GetSessionToken, Action::GetFederationToken];
    assert!(closed.iter().all(|action| !open(&assumed).contains(action)));
    // Nor AssumeRoleWithWebIdentity, which is for whoever has a token and no credential.
    assert_eq!(open(&assumed).len(), Action::ALL.len() - closed.len() - 1);
    assert_eq!(open(&ann).len(), Action::ALL.len() - 1);
}

#[test]
fn an_hour_of_root_becomes_no_access_key() {
    let mut fixture = Fixture::new();
    fixture.user(&root(), "ann");
    let hour = fixture.iam(&root(), Action::GetSessionToken, &[]).unwrap();
    let hour = fixture.session(&hour);
    let key = fixture.iam(&hour, Action::CreateAccessKey, &[("UserName", "ann")]);
    assert_eq!(key, Err(IamError::SessionWithoutFactor));
}

#[test]
fn tags_of_a_federated_user_need_a_permission_of_their_own() {
    let mut fixture = Fixture::new();
    let ann = fixture.user(&root(), "ann");
    fixture.put_policy(&root(), "ann", "sts:GetFederationToken");
    let name = ("Name", "bob");
    let tagged = [
        name,
        ("Tags.member.1.Key", "team"),
        ("Tags.member.1.Value", "payments"),
    ];
    let plain = fixture.iam(&ann, Action::GetFederationToken, &[name]);
    assert!(plain.is_ok());
    let refused = fixture.iam(&ann, Action::GetFederationToken, &tagged);
    assert!(
        matches!(refused, Err(IamError::AccessDenied { ref action, .. }) if action == "sts:TagSession"),
        "{refused:?}"
    );
    fixture.put_policy(&root(), "ann", "sts:*");
    let allowed = fixture.iam(&ann, Action::GetFederationToken, &tagged);
    assert!(allowed.is_ok());
}

/// Neither whether a role exists nor whom it trusts.
#[test]
fn a_refusal_of_assume_role_tells_nothing_of_the_role() {
    let mut fixture = Fixture::new();
    let ann = fixture.user(&root(), "ann");
    let eve = fixture.user(&foreign_root(), "eve");
    let denies = trust(OWN).replace("Allow", "Deny");
    let roles = [
        role(&mut fixture, "trusts-account", &trust(OWN)),
        role(&mut fixture, "trusts-others", &trust(FOREIGN)),
        role(&mut fixture, "denies", &denies),
        format!("arn:aws:iam::{OWN}:role/absent"),
        format!("arn:aws:iam::{FOREIGN}:role/absent"),
        format!("arn:aws:iam::{OWN}:user/ann-is-no-role"),
    ];
    for caller in [&ann, &eve] {
        let told: std::collections::BTreeSet<String> = roles
            .iter()
            .map(|role| match assume(&mut fixture, caller, role, &[]) {
                Err(error) => format!("{error:?}").replace(role, "ROLE"),
                Ok(_) => panic!("{role} was assumed"),
            })
            .collect();
        assert_eq!(told.len(), 1, "{told:#?}");
    }
}

/// Conditions see `Team` and `team` as one key: with two values, a caller could choose one.
#[test]
fn keys_of_tags_differ_by_more_than_case() {
    let mut fixture = Fixture::new();
    let ann = fixture.user(&root(), "ann");
    fixture.put_policy(&root(), "ann", "sts:*");
    let first = role(&mut fixture, "first", &open_trust(OWN));
    let second = role(&mut fixture, "second", &open_trust(OWN));
    let tags = [("RoleName", "first"), ("Tags.member.1.Key", "TEAM")];
    fixture.iam(&root(), Action::TagRole, &tags).unwrap();
    let tag = |key| [("Tags.member.1.Key", key), ("Tags.member.1.Value", "blue")];
    let transitive = [&tag("Team")[..], &[("TransitiveTagKeys.member.1", "team")]].concat();
    let session = assume(&mut fixture, &ann, &first, &transitive).unwrap();
    let session = fixture.session(&session);
    // It replaces the role's own.
    let CredentialRef::Session(opened) = &session else {
        panic!()
    };
    let attached =
        crate::authorization::principals::attached(&opened.principal, &session, &fixture.state);
    assert_eq!(attached.tags, [("Team".into(), "blue".into())].into());
    // It goes on in the chain, and no other spelling of it.
    let policy = [
        ("RoleName", "first"),
        ("PolicyName", "p"),
        ("PolicyDocument", &*allow("sts:*")),
    ];
    fixture
        .iam(&root(), Action::PutRolePolicy, &policy)
        .unwrap();
    assert!(assume(&mut fixture, &session, &second, &[]).is_ok());
    let again = assume(&mut fixture, &session, &second, &tag("tEAM"));
    assert!(
        matches!(again, Err(IamError::InvalidParameterValue(_))),
        "{again:?}"
    );
    // What is not there cannot go on, and nothing is there twice.
    let absent = [("TransitiveTagKeys.member.1", "team")];
    let refused = assume(&mut fixture, &ann, &first, &absent);
    assert!(matches!(refused, Err(IamError::InvalidParameterValue(_))));
    let twice = [&tag("a")[..], &[("Tags.member.2.Key", "A")]].concat();
    let refused = assume(&mut fixture, &ann, &first, &twice);
    assert!(matches!(refused, Err(IamError::InvalidParameterValue(_))));
}

#[test]
fn a_session_does_not_look_as_if_a_second_factor_had_been_checked() {
    let mut fixture = Fixture::new();
    let ann = fixture.user(&root(), "ann");
    let arn = role(
        &mut fixture,
        "r",
        &open_trust(&format!("arn:aws:iam::{OWN}:user/ann")),
    );
    assert!(assume(&mut fixture, &ann, &arn, &[]).is_ok());
    let refused = assume(&mut fixture, &ann, &arn, &[("TokenCode", "123456")]);
    assert!(matches!(refused, Err(IamError::Validation(_))));
}

#[test]
fn a_marker_is_of_one_list_of_one_account() {
    let mut fixture = Fixture::new();
    for account in [root(), foreign_root()] {
        for name in ["a", "b", "c"] {
            fixture.user(&account, name);
        }
    }
    let marker = |page: iam::Answer| text(&page, &["Marker"]);
    let first = [("MaxItems", "1")];
    let own = marker(fixture.iam(&root(), Action::ListUsers, &first).unwrap());
    let mut with = |caller: &CredentialRef, action, marker: &str, more: &[(&str, &str)]| {
        let params = [&[("Marker", marker)][..], more].concat();
        fixture.iam(caller, action, &params)
    };
    assert!(with(&root(), Action::ListUsers, &own, &[]).is_ok());
    let invalid = Err(IamError::Validation("Invalid Marker.".into()));
    assert_eq!(with(&foreign_root(), Action::ListUsers, &own, &[]), invalid);
    assert_eq!(with(&root(), Action::ListRoles, &own, &[]), invalid);
    let narrowed = with(&root(), Action::ListUsers, &own, &[("PathPrefix", "/x/")]);
    assert_eq!(narrowed, invalid);
    // The name of an item alone, as markers once were.
    assert_eq!(with(&root(), Action::ListUsers, "YQ", &[]), invalid);
}
