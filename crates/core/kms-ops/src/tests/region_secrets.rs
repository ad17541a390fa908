//! What one Region's disks and keys open in another (invariant K3): a thief has all of eu-west-1,
//! and us-east-1 is the identity home.

use kms_crypto::{RecoveryKey, sigv4::SigningSecret};
use kms_state::{
    CallerError, Command, CredentialRef, DirectoryChange, IdentityChange, IdentityRecord, Outcome,
    Session, State,
    iam::{AccessKey, AccessKeyOwner, AccessKeyStatus},
};
use kms_types::{Epoch, Principal, RoleSession, Timestamp, UserPrincipal};
use std::collections::BTreeMap;
use zeroize::Zeroizing;

use super::{
    fixture::*,
    identities::{root, text, trust},
};
use crate::{
    cryptography::identity_key,
    iam::{self, Action, IamError},
    identity_replication,
};

const HOME: &str = "us-east-1";
const STOLEN: &str = "eu-west-1";
const DAY_S: u64 = 86_400;

/// The home with a user, and the other Region with a copy of its records.
fn both() -> (Fixture, Fixture, String) {
    let mut home = Fixture::new();
    let mut stolen = Fixture::in_region(STOLEN);
    let CredentialRef::AccessKey(id) = home.user(&root(), "ann") else {
        panic!()
    };
    home.user(&root(), "bob");
    follow(&home, &mut stolen);
    (home, stolen, id)
}

pub(super) fn follow(home: &Fixture, other: &mut Fixture) {
    let position = other.state.identity().position();
    let entries = home.state.identity().entries_after(position).unwrap();
    let entries = entries.map(|entry| (**entry).clone()).collect();
    assert_eq!(
        other.run(Command::FollowIdentity { entries }),
        Outcome::Applied
    );
}

fn user(state: &State, name: &str) -> UserPrincipal {
    match state
        .identity()
        .user(account_id(OWN), name)
        .unwrap()
        .principal()
    {
        Principal::User(user) => user,
        other => panic!("{other:?}"),
    }
}

fn signs(signer: &SigningSecret, at: Timestamp, region: &str, service: &str) -> bool {
    signer.request_key(at, region, service).is_some()
}

/// A session as the thief would like it; signed as that Region signs.
fn forged(by: &mut Fixture, change: impl FnOnce(&mut Session)) -> String {
    let ann = Principal::User(user(&by.state, "ann"));
    let now = by.state.region_time();
    let mut session = Session {
        principal: ann.clone(),
        issuer: ann,
        issued_at: now,
        expires_at: now.plus_millis(3_600_000),
        policy: None,
        policy_arns: Vec::new(),
        tags: BTreeMap::new(),
        transitive_tags: Vec::new(),
        source_identity: None,
        stamp: None,
        vouchers: BTreeMap::from([(region(STOLEN), signing_key(STOLEN).verifying())]),
    };
    change(&mut session);
    let (mut env, state) = by.env();
    let secret = Zeroizing::new("secret".to_owned());
    iam::seal_session_token(state, &mut env, "ASIA1", &secret, &session).unwrap()
}

/// Who calls with a token in this Region; none when it opens nothing.
fn caller(at: &mut Fixture, token: &str) -> Option<Principal> {
    let (env, state) = at.env();
    let opened = iam::open_session_token(state, &env, token)?;
    let region = state.region().unwrap().as_str();
    assert!(signs(&opened.secret, state.outside_time(), region, "kms"));
    state.caller(&CredentialRef::Session(opened.session)).ok()
}

#[test]
fn k3_a_forged_session_has_the_limits_of_sts_elsewhere_and_is_no_root() {
    let (mut home, mut stolen, _) = both();
    let ann = user(&home.state, "ann");
    for (name, document) in [
        ("open", trust(&format!("arn:aws:iam::{OWN}:user/ann"))),
        ("closed", trust(&format!("arn:aws:iam::{OWN}:user/bob"))),
    ] {
        let role = [("RoleName", name), ("AssumeRolePolicyDocument", &*document)];
        home.iam(&root(), Action::CreateRole, &role).unwrap();
    }
    follow(&home, &mut stolen);
    let session_of = |state: &State, name: &str| {
        let role = state.identity().role(account_id(OWN), name).unwrap();
        Principal::AssumedRole(RoleSession {
            account: role.account,
            path: role.path.clone(),
            role: role.name.clone(),
            role_id: role.id.clone(),
            session: "job".into(),
        })
    };
    let open = session_of(&home.state, "open");
    let closed = session_of(&home.state, "closed");
    let own_root = Principal::Root {
        account: account_id(OWN),
    };
    let federated = Principal::FederatedUser {
        account: account_id(OWN),
        name: "eve".into(),
    };
    let lasting = |session: &mut Session, seconds: u64| {
        session.expires_at = session.issued_at.plus_millis(seconds * 1000);
    };
    type Case<'a> = (&'a str, bool, Box<dyn Fn(&mut Session) + 'a>);
    let cases: Vec<Case<'_>> = vec![
        ("a user for an hour", true, Box::new(|_| {})),
        (
            "a user for 36 hours",
            true,
            Box::new(|s| lasting(s, 129_600)),
        ),
        (
            "a user for longer",
            false,
            Box::new(|s| lasting(s, 129_601)),
        ),
        (
            "a user for ten years",
            false,
            Box::new(|s| lasting(s, 3650 * DAY_S)),
        ),
        (
            "a user from next year on",
            false,
            Box::new(|s| {
                s.issued_at = s.issued_at.plus_days(365);
                lasting(s, 3600);
            }),
        ),
        (
            "a root",
            false,
            Box::new(|s| {
                s.principal = own_root.clone();
                s.issuer = own_root.clone();
            }),
        ),
        (
            "a root by its user",
            false,
            Box::new(|s| s.principal = own_root.clone()),
        ),
        (
            "a federated user",
            true,
            Box::new(|s| s.principal = federated.clone()),
        ),
        (
            "a federated user of a root",
            false,
            Box::new(|s| {
                s.principal = federated.clone();
                s.issuer = own_root.clone();
            }),
        ),
        (
            "another user",
            false,
            Box::new(|s| {
                let id = "AIDABOB".into();
                s.issuer = Principal::User(UserPrincipal { id, ..ann.clone() });
            }),
        ),
        (
            "a role that trusts the user",
            true,
            Box::new(|s| s.principal = open.clone()),
        ),
        (
            "a role for ten hours",
            false,
            Box::new(|s| {
                s.principal = open.clone();
                lasting(s, 36_000);
            }),
        ),
        (
            "a role that trusts another",
            false,
            Box::new(|s| s.principal = closed.clone()),
        ),
        (
            "a role that trusts the user, by a root",
            false,
            Box::new(|s| {
                s.principal = open.clone();
                s.issuer = own_root.clone();
            }),
        ),
        (
            "a role in a chain of two hours",
            false,
            Box::new(|s| {
                s.principal = open.clone();
                s.issuer = open.clone();
                lasting(s, 7200);
            }),
        ),
        (
            "somebody whom nobody vouches for",
            false,
            Box::new(|s| s.vouchers.clear()),
        ),
    ];
    for (name, believed, change) in cases {
        let token = forged(&mut stolen, |session| change(session));
        assert_eq!(caller(&mut home, &token).is_some(), believed, "{name}");
    }
    // What was taken over is taken over: there the thief is everybody.
    let token = forged(&mut stolen, |session| {
        session.principal = own_root.clone();
        session.issuer = own_root.clone();
    });
    assert_eq!(caller(&mut stolen, &token), Some(own_root));
}

#[test]
fn k3_a_region_that_is_refused_or_removed_vouches_for_nobody() {
    let (mut home, mut stolen, _) = both();
    let token = forged(&mut stolen, |_| {});
    assert!(caller(&mut home, &token).is_some());
    let isolate = |isolated| Command::SetIsolation {
        region: region(STOLEN),
        isolated,
    };
    home.run(isolate(true));
    assert!(
        caller(&mut home, &token).is_none(),
        "refused by an operator"
    );
    home.run(isolate(false));
    assert!(caller(&mut home, &token).is_some());
    let change = DirectoryChange::Remove {
        region: region(STOLEN),
    };
    let without = home.state.directory().unwrap().after(&change).unwrap();
    home.run(Command::CommitDirectory(Box::new(without)));
    assert!(!home.state.directory().unwrap().is_data(&region(STOLEN)));
    assert!(caller(&mut home, &token).is_none(), "no member any more");
}

/// Otherwise one hour of anybody's session would become an access key, which is good everywhere.
#[test]
fn k3_iam_takes_no_session_that_rests_on_another_region() {
    let (mut home, mut stolen, _) = both();
    home.put_policy(&root(), "ann", "*");
    let document = trust(&format!("arn:aws:iam::{OWN}:root"));
    let role = [("RoleName", "r"), ("AssumeRolePolicyDocument", &*document)];
    let made = home.iam(&root(), Action::CreateRole, &role).unwrap();
    let arn = text(&made, &["Role", "Arn"]);
    let admin = [
        ("RoleName", "r"),
        ("PolicyName", "p"),
        (
            "PolicyDocument",
            r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":"*","Resource":"*"}]}"#,
        ),
    ];
    home.iam(&root(), Action::PutRolePolicy, &admin).unwrap();
    let token = forged(&mut stolen, |_| {});
    let opened = |home: &mut Fixture, token: &str| {
        let (env, state) = home.env();
        let opened = iam::open_session_token(state, &env, token).unwrap();
        CredentialRef::Session(opened.session)
    };
    let session = opened(&mut home, &token);
    let assume = [("RoleArn", arn.as_str()), ("RoleSessionName", "job")];
    let answer = home.iam(&session, Action::AssumeRole, &assume).unwrap();
    let chained = opened(&mut home, &text(&answer, &["Credentials", "SessionToken"]));
    // Its user's own session is for no call of IAM, wherever it was made.
    assert!(home.iam(&session, Action::ListUsers, &[]).is_err());
    let refused = home.iam(&chained, Action::ListUsers, &[]);
    assert!(
        matches!(refused, Err(IamError::Forbidden(_))),
        "{refused:?}"
    );
    let eve = home.user(&root(), "eve");
    home.put_policy(&root(), "eve", "*");
    let answer = home.iam(&eve, Action::AssumeRole, &assume).unwrap();
    let own = opened(&mut home, &text(&answer, &["Credentials", "SessionToken"]));
    assert!(home.iam(&own, Action::ListUsers, &[]).is_ok(), "made here");
}

#[test]
fn k3_a_region_has_keys_for_itself_alone() {
    let (mut home, mut stolen, id) = both();
    let reach = |fixture: &mut Fixture| {
        let (env, state) = fixture.env();
        let signer = iam::access_key_signer(state, &env, &id).unwrap();
        let now = state.outside_time();
        let mut reach = Vec::new();
        for region in [HOME, STOLEN] {
            for service in ["kms", "sts", "iam"] {
                if signs(&signer, now, region, service) {
                    reach.push(format!("{region}/{service}"));
                }
            }
        }
        reach.join(" ")
    };
    assert_eq!(
        reach(&mut home),
        "us-east-1/kms us-east-1/sts us-east-1/iam"
    );
    assert_eq!(
        reach(&mut stolen),
        "eu-west-1/kms eu-west-1/sts eu-west-1/iam"
    );
    // Nothing else in its state opens with what it has.
    let sealed = stolen
        .state
        .identity()
        .access_key_secret(&id)
        .unwrap()
        .clone();
    assert_eq!(sealed.keeper, region(HOME));
    let (env, _) = stolen.env();
    let domain = env.keyring.current_domain_key().unwrap();
    assert!(domain.open_access_secret(&id, &sealed.kept).is_none());
}

#[test]
fn access_keys_are_renewed_every_week_and_end_without_their_home() {
    let (mut home, mut stolen, id) = both();
    let left = |fixture: &Fixture| fixture.state.access_key_days_left();
    assert_eq!((left(&home), left(&stolen)), (Some(90), Some(90)));
    assert_eq!(renew(&mut home, None), 0, "fresh");
    home.pass_days(7);
    assert_eq!((renew(&mut home, None), left(&home)), (0, Some(83)));
    home.pass_days(1);
    assert_eq!((renew(&mut home, None), left(&home)), (2, Some(90)));
    // Cut off from its home, the other Region goes on for 90 days.
    let checks = |stolen: &mut Fixture| {
        let (env, state) = stolen.env();
        let signer = iam::access_key_signer(state, &env, &id).unwrap();
        signs(&signer, state.outside_time(), STOLEN, "kms")
    };
    stolen.pass_days(90);
    assert!(checks(&mut stolen));
    stolen.pass_days(1);
    assert_eq!(left(&stolen), Some(0));
    assert!(!checks(&mut stolen));
    follow(&home, &mut stolen);
    home.pass_days(83);
    renew(&mut home, None);
    follow(&home, &mut stolen);
    assert!(checks(&mut stolen));
}

#[test]
fn k5_wrong_clocks_of_the_home_end_no_access_key() {
    let (mut home, mut other, id) = both();
    let now = home.state.outside_time().plus_days(400);
    home.run(Command::ShowClocks { now });
    assert_eq!(
        renew(&mut home, None),
        0,
        "its days are those of Region time"
    );
    let CredentialRef::AccessKey(new) = home.user(&root(), "eve") else {
        panic!()
    };
    follow(&home, &mut other);
    for id in [id, new] {
        let (env, state) = other.env();
        let signer = iam::access_key_signer(state, &env, &id).unwrap();
        assert!(signs(&signer, state.outside_time(), STOLEN, "kms"), "{id}");
    }
}

/// Carries out what is due; the answer is how many access keys that were.
fn renew(home: &mut Fixture, recovery: Option<&RecoveryKey>) -> usize {
    let (mut env, state) = home.env();
    let due = iam::access_key_renewals(state, &mut env, 1, &[], recovery, 100);
    for proposal in &due {
        assert_eq!(home.apply(proposal), Outcome::Applied);
    }
    due.len()
}

#[test]
fn secrets_from_before_are_read_until_the_home_has_moved_them() {
    let mut home = Fixture::new();
    let id = "AKIAOLD".to_owned();
    let (mut env, state) = home.env();
    let sealed_secret = identity_key::seal_secret(state, &mut env, &id, b"secret");
    let old = AccessKey {
        id: id.clone(),
        account: account_id(OWN),
        owner: AccessKeyOwner::Root,
        sealed_secret,
        status: AccessKeyStatus::Active,
        created_at: START,
    };
    home.run(Command::ChangeIdentity(Box::new(IdentityChange {
        puts: vec![IdentityRecord::AccessKey(old)],
        ..IdentityChange::default()
    })));
    let sign = |home: &mut Fixture| {
        let (env, state) = home.env();
        let signer = iam::access_key_signer(state, &env, &id).unwrap();
        let key = signer.request_key(START, HOME, "kms").unwrap();
        key.sign("x")
    };
    let before = sign(&mut home);
    assert_eq!(iam::unmoved_access_keys(&home.state), 1);
    assert_eq!(renew(&mut home, None), 1);
    assert_eq!(sign(&mut home), before);
    assert_eq!(iam::unmoved_access_keys(&home.state), 0);
    assert!(
        home.state
            .identity()
            .access_key(&id)
            .unwrap()
            .sealed_secret
            .is_empty()
    );
    assert_eq!(renew(&mut home, None), 0, "once");
}

/// The other Region becomes the home.
fn promote(home: &mut Fixture, other: &mut Fixture) {
    let (mut env, state) = home.env();
    let proposal = identity_replication(state, &mut env, 1).unwrap();
    let Command::ProposeRecord { record, .. } = proposal.command else {
        panic!()
    };
    let epoch = Epoch {
        counter: 2,
        region: region(STOLEN),
    };
    let active = record.admit(&region(STOLEN)).unwrap();
    other.commit(&active.promote(epoch).unwrap());
    let (named, _) = other.state.identity_home().unwrap();
    assert_eq!(*named, region(STOLEN));
}

#[test]
fn a_promoted_home_needs_the_recovery_key_to_renew_access_keys() {
    let (mut home, mut other, id) = both();
    let recovery = RecoveryKey::from_seed(&Zeroizing::new([7; 32])).unwrap();
    let (mut env, state) = home.env();
    let named = iam::set_recovery_key(state, &mut env, 1, recovery.public().clone());
    home.apply(&named);
    assert_eq!(
        renew(&mut home, None),
        2,
        "sealed for the recovery key as well"
    );
    follow(&home, &mut other);
    promote(&mut home, &mut other);
    assert_eq!(renew(&mut other, None), 0);
    assert_eq!(iam::unrecovered_access_keys(&other.state), 2);
    let wrong = RecoveryKey::from_seed(&Zeroizing::new([8; 32])).unwrap();
    assert_eq!(renew(&mut other, Some(&wrong)), 0);
    assert_eq!(renew(&mut other, Some(&recovery)), 2);
    assert_eq!(iam::unrecovered_access_keys(&other.state), 0);
    let (env, state) = other.env();
    let signer = iam::access_key_signer(state, &env, &id).unwrap();
    // Clients sign for us-east-1 what they ask of IAM, wherever the home is.
    for (region, service) in [(STOLEN, "kms"), (STOLEN, "iam"), (HOME, "iam")] {
        assert!(
            signs(&signer, state.outside_time(), region, service),
            "{region}"
        );
    }
    other.pass_days(30);
    assert_eq!(renew(&mut other, None), 2, "without the key from now on");
}

#[test]
fn a_root_of_the_configuration_is_derived_for_regions_that_lack_its_secret() {
    let (mut home, mut stolen, _) = both();
    let known = |secret| iam::ConfiguredSecret { id: "ROOT", secret };
    let seal = |home: &mut Fixture, secret| {
        let (mut env, state) = home.env();
        let due = iam::access_key_renewals(state, &mut env, 1, &[known(secret)], None, 100);
        due.iter().for_each(|proposal| drop(home.apply(proposal)));
        due.len()
    };
    assert_eq!((seal(&mut home, "a"), seal(&mut home, "a")), (1, 0));
    follow(&home, &mut stolen);
    let sign = |stolen: &mut Fixture| {
        let (env, state) = stolen.env();
        let signer = iam::access_key_signer(state, &env, "ROOT").unwrap();
        assert!(!signs(&signer, START, HOME, "kms"));
        signer.request_key(START, STOLEN, "kms").unwrap().sign("x")
    };
    let before = sign(&mut stolen);
    let whole = SigningSecret::whole(Zeroizing::new("a".into()));
    assert_eq!(
        before,
        whole.request_key(START, STOLEN, "kms").unwrap().sign("x")
    );
    assert_eq!(seal(&mut home, "b"), 1, "another secret under the same id");
    follow(&home, &mut stolen);
    assert_ne!(sign(&mut stolen), before);
    // Nobody by itself: the Region's own configuration says whose it is.
    let nobody = CredentialRef::AccessKey("ROOT".into());
    assert_eq!(stolen.state.caller(&nobody), Err(CallerError::Unknown));
}
