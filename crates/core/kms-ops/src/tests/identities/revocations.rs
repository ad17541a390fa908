//! Rule 22: which lost changes of a former home the present one repeats. A repeat must leave the
//! records as the API's own call does.

use kms_state::{ControlRecord, IdentityRecord, Outcome, iam::AWS_DENY_ALL};
use kms_types::{Epoch, RecordVersion};

use super::*;

const FORMER: &str = "eu-west-1";
const ALLOW: &str = r#"{"Statement":{"Effect":"Allow","Action":["kms:*","s3:*"],"Resource":"*"}}"#;
const LESS: &str = r#"{"Statement":{"Effect":"Allow","Action":"s3:*","Resource":"*"}}"#;
const DENY: &str = r#"{"Statement":{"Effect":"Deny","Action":"kms:*","Resource":"*"}}"#;

/// Runs calls such as `TagUser UserName=ann ...`, which are separated by `;`.
fn run(f: &mut Fixture, calls: &str) {
    let ann = f.state.identity().user(account_id(OWN), "ann");
    let key = ann.and_then(|ann| ann.access_keys.first().cloned());
    let both_trusted = format!(
        r#"{{"Statement":{{"Effect":"Allow","Principal":{{"AWS":["{OWN}","{FOREIGN}"]}},"Action":"sts:AssumeRole"}}}}"#
    );
    let calls = calls
        .replace("@ann", "UserName=ann")
        .replace("@key", &format!("AccessKeyId={}", key.unwrap_or_default()))
        .replace("@policy", &format!("arn:aws:iam::{OWN}:policy"))
        .replace(
            "@provider",
            &format!("OpenIDConnectProviderArn=arn:aws:iam::{OWN}:oidc-provider/id.example"),
        )
        .replace("@admin", "arn:aws:iam::aws:policy/AdministratorAccess")
        .replace("@deny-all", AWS_DENY_ALL)
        .replace("@allow", ALLOW)
        .replace("@less", LESS)
        .replace("@deny", DENY)
        .replace("@both-trusted", &both_trusted)
        .replace("@own-trusted", &trust(OWN))
        .replace("@all-trusted", &trust("*"));
    for call in calls.split(';').filter(|call| !call.is_empty()) {
        let mut words = call.split_whitespace();
        let action = Action::find("iam", words.next().unwrap()).unwrap();
        let params = Vec::from_iter(words.map(|word| word.split_once('=').unwrap()));
        f.iam(&root(), action, &params).expect(call);
    }
}

fn before_the_fork() -> Fixture {
    let mut f = Fixture::new();
    f.checks_storage = false;
    run(
        &mut f,
        "CreateUser @ann; CreateAccessKey @ann;
        CreatePolicy PolicyName=allow PolicyDocument=@allow;
        CreatePolicy PolicyName=deny PolicyDocument=@deny;
        PutUserPolicy @ann PolicyName=allow PolicyDocument=@allow;
        PutUserPolicy @ann PolicyName=deny PolicyDocument=@deny;
        AttachUserPolicy @ann PolicyArn=@policy/allow; AttachUserPolicy @ann PolicyArn=@admin;
        CreateGroup GroupName=admins; AttachGroupPolicy GroupName=admins PolicyArn=@admin;
        CreateGroup GroupName=denied; AttachGroupPolicy GroupName=denied PolicyArn=@policy/deny;
        AddUserToGroup @ann GroupName=admins;
        CreateUser UserName=bob; AddUserToGroup UserName=bob GroupName=denied;
        CreateRole RoleName=r AssumeRolePolicyDocument=@both-trusted PermissionsBoundary=@policy/allow;
        CreateOpenIDConnectProvider Url=https://id.example ClientIDList.member.1=app",
    );
    f
}

/// Returns a home in a later epoch, which has seen `FORMER` as the home meanwhile.
fn promoted(earlier: &Fixture) -> Fixture {
    let mut home = earlier.copy();
    let last = home.state.identity_record().unwrap().version.epoch.counter;
    let first = (last + 1).max(5);
    for (counter, name) in [(first, FORMER), (first + 1, "us-east-1")] {
        let record = ControlRecord::clone(home.state.identity_record().unwrap());
        let epoch = Epoch {
            counter,
            region: region(name),
        };
        let records = vec![ControlRecord {
            primary: region(name),
            version: RecordVersion {
                epoch,
                n: record.version.n + 1,
            },
            ..record
        }];
        assert_eq!(
            home.run(Command::CommitRecords { records }),
            Outcome::Applied
        );
    }
    home.run(Command::ChangeIdentity(Box::default()));
    home
}

fn records(f: &Fixture) -> Vec<IdentityRecord> {
    f.state
        .identity()
        .all()
        .map(|it| it.record.clone())
        .collect()
}

/// Returns the command with which `home` repeats what a former home did with the calls `lost`.
fn repeat(shared: &Fixture, lost: &str, home: &Fixture) -> (Fixture, Command) {
    let mut former = shared.copy();
    run(&mut former, lost);
    former.state.recover_identity(home.state.identity());
    let command = Command::RepeatRevocations {
        from: region(FORMER),
        changes: former.state.lost_changes_after(None).cloned().collect(),
    };
    (former, command)
}

/// Checks that the home ends as if it had made the calls `later` and then `repeated`.
fn check(lost: &str, later: &str, repeated: &str) {
    let shared = before_the_fork();
    let mut home = promoted(&shared);
    run(&mut home, later);
    let mut expected = home.copy();
    run(&mut expected, repeated);
    let (mut former, command) = repeat(&shared, lost, &home);
    assert_eq!(home.run(command), Outcome::Applied);
    assert_eq!(records(&home), records(&expected), "{lost} against {later}");
    former.state.recover_identity(home.state.identity());
    let alarm = former.state.describe_undone_identities();
    assert_eq!(alarm.is_empty(), lost == repeated, "{lost}: {alarm:?}");
}

const TAG: &str = "TagUser @ann Tags.member.1.Key=team Tags.member.1.Value=a";
const DEACTIVATE: &str = "UpdateAccessKey @ann @key Status=Inactive";
const ACTIVATE: &str = "UpdateAccessKey @ann @key Status=Active";
const DELETE_KEY: &str = "DeleteAccessKey @ann @key";
const DELETE_ALLOW: &str = "DeleteUserPolicy @ann PolicyName=allow";
const DELETE_BOB: &str =
    "RemoveUserFromGroup UserName=bob GroupName=denied; DeleteUser UserName=bob";

#[test]
fn a_change_that_only_takes_access_away_is_repeated() {
    for lost in [
        DELETE_KEY,
        DEACTIVATE,
        DELETE_ALLOW,
        DELETE_BOB,
        "PutUserPolicy @ann PolicyName=allow PolicyDocument=@less",
        "PutUserPolicy @ann PolicyName=new PolicyDocument=@deny",
        "PutGroupPolicy GroupName=admins PolicyName=new PolicyDocument=@deny",
        "DetachUserPolicy @ann PolicyArn=@policy/allow; DetachUserPolicy @ann PolicyArn=@admin",
        "AttachUserPolicy @ann PolicyArn=@policy/deny; AttachRolePolicy RoleName=r PolicyArn=@deny-all",
        "RemoveUserFromGroup @ann GroupName=admins; AddUserToGroup @ann GroupName=denied",
        "PutUserPermissionsBoundary @ann PermissionsBoundary=@policy/allow",
        "CreatePolicyVersion PolicyArn=@policy/allow PolicyDocument=@less SetAsDefault=true",
        "UpdateAssumeRolePolicy RoleName=r PolicyDocument=@own-trusted",
        "DeleteRole RoleName=r",
        "RemoveClientIDFromOpenIDConnectProvider @provider ClientID=app",
        "DeleteOpenIDConnectProvider @provider",
    ] {
        check(lost, "", lost);
        check(lost, TAG, lost);
    }
}

#[test]
fn a_change_that_could_give_access_stays_an_alarm() {
    for lost in [
        TAG,
        "DeleteUserPolicy @ann PolicyName=deny",
        "PutUserPolicy @ann PolicyName=new PolicyDocument=@less",
        "AttachUserPolicy UserName=bob PolicyArn=@admin",
        "DetachGroupPolicy GroupName=denied PolicyArn=@policy/deny",
        "RemoveUserFromGroup UserName=bob GroupName=denied",
        "AddUserToGroup UserName=bob GroupName=admins",
        "DeleteRolePermissionsBoundary RoleName=r",
        "PutRolePermissionsBoundary RoleName=r PermissionsBoundary=@admin",
        "CreatePolicyVersion PolicyArn=@policy/deny PolicyDocument=@less SetAsDefault=true",
        "UpdateAssumeRolePolicy RoleName=r PolicyDocument=@all-trusted",
        "AddClientIDToOpenIDConnectProvider @provider ClientID=other",
    ] {
        check(lost, "", "");
        check(&format!("{lost};{DELETE_KEY}"), "", DELETE_KEY);
    }
}

#[test]
fn a_change_that_conflicts_with_a_later_one_stays_an_alarm() {
    let put_again =
        format!("{DELETE_ALLOW};PutUserPolicy @ann PolicyName=allow PolicyDocument=@allow");
    for (lost, later) in [
        (DEACTIVATE, ACTIVATE),
        (DELETE_KEY, &format!("{DEACTIVATE};{ACTIVATE}")),
        (
            DELETE_ALLOW,
            "PutUserPolicy @ann PolicyName=allow PolicyDocument=@less",
        ),
        (DELETE_ALLOW, &put_again),
        (DELETE_BOB, "CreateAccessKey UserName=bob"),
        (
            "DeleteRole RoleName=r",
            "AttachRolePolicy RoleName=r PolicyArn=@admin",
        ),
        (
            "RemoveUserFromGroup @ann GroupName=admins",
            "AttachGroupPolicy GroupName=admins PolicyArn=@deny-all",
        ),
    ] {
        check(lost, later, "");
    }
}

#[test]
fn only_a_former_home_that_is_not_isolated_is_heard_and_only_once() {
    let shared = before_the_fork();
    let after = |command| {
        let mut home = promoted(&shared);
        assert_eq!(home.run(command), Outcome::Applied);
        home
    };
    let isolated = after(Command::SetIsolation {
        region: region(FORMER),
        isolated: true,
    });
    let finished = after(Command::FinishRevocations {
        from: region(FORMER),
    });
    let (_, command) = repeat(&shared, DELETE_KEY, &promoted(&shared));
    for mut home in [isolated, finished, shared] {
        let before = records(&home);
        assert!(matches!(home.run(command.clone()), Outcome::Refused(_)));
        assert_eq!(records(&home), before);
    }
}

#[test]
fn a_former_home_cannot_revoke_a_key_or_permission_from_after_its_epoch() {
    let mut home = promoted(&before_the_fork());
    run(&mut home, DELETE_KEY);
    let given = "CreateAccessKey @ann; PutUserPolicy @ann PolicyName=new PolicyDocument=@allow";
    run(&mut home, given);
    // It has followed the home, and claims that the histories fork only now.
    let claimed = home.copy();
    let later = promoted(&claimed);
    let lost = &format!("{DELETE_KEY}; DeleteUserPolicy @ann PolicyName=new");
    let (_, command) = repeat(&claimed, lost, &later);
    assert!(matches!(&command, Command::RepeatRevocations { changes, .. } if changes.len() >= 2));
    assert_eq!(home.run(command), Outcome::Applied);
    assert_eq!(records(&home), records(&claimed));
}

#[test]
fn the_loser_of_two_promotions_is_asked_once_for_each_epoch() {
    let mut home = promoted(&before_the_fork());
    let mut loser = ControlRecord::clone(home.state.identity_record().unwrap());
    loser.primary = region(FORMER);
    loser.version.epoch.region = region(FORMER);
    for (counter, asked) in [(5, 0), (6, 1), (6, 0)] {
        home.run(Command::FinishRevocations {
            from: region(FORMER),
        });
        loser.version.epoch.counter = counter;
        let records = vec![loser.clone()];
        home.run(Command::CommitRecords { records });
        assert!(home.state.is_identity_home());
        assert_eq!(home.state.former_homes().count(), asked, "{counter}");
    }
}
