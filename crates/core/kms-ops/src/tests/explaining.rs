//! What an operator is told about a decision.

use kms_policy::Miss;

use super::{
    fixture::{Fixture, OWN},
    requests::put_policy,
};
use crate::authorization::explain::{
    Assumption, Documents, ExplainError, Explanation, Question, explain,
};

fn ask(f: &Fixture, action: &str, key: Option<&str>, context: &[(&str, &str)]) -> Explanation {
    let context = context
        .iter()
        .map(|(k, v)| ((*k).into(), (*v).into()))
        .collect();
    let principal = OWN.into();
    let key = key.map(Into::into);
    let question = Question {
        principal,
        action: action.into(),
        key,
        alias: None,
        context,
        suppose: Documents::default(),
    };
    explain(&f.state, &question).unwrap()
}

#[test]
fn an_explanation_names_the_statement_and_what_was_missing() {
    let mut f = Fixture::new();
    let key = f.single();
    let document = format!(
        r#"{{"Version":"2012-10-17","Statement":[
        {{"Sid":"Own","Effect":"Allow","Principal":{{"AWS":"{OWN}"}},"Action":"kms:*","Resource":"*"}},
        {{"Sid":"Not at night","Effect":"Deny","Principal":"*","Action":"kms:Decrypt","Resource":"*",
          "Condition":{{"StringEquals":{{"kms:EncryptionContext:Shift":"night"}}}}}}]}}"#
    );
    f.call(put_policy(&key.key_id, &document)).unwrap();
    let id = key.key_id.to_string();
    let day = ask(
        &f,
        "kms:Decrypt",
        Some(&id),
        &[("kms:EncryptionContext:Shift", "day")],
    );
    assert!(day.allowed);
    assert_eq!(
        day.reason,
        "statement 1 (`Own`) of key policy `default` names the caller"
    );
    assert_eq!(day.resource, key.arn.to_string());
    let miss = day.policies[0].statements[1].miss.clone().unwrap();
    assert!(matches!(miss, Miss::Condition { values, .. } if values == ["day"]));
    let night = ask(
        &f,
        "kms:Decrypt",
        Some(&id),
        &[("kms:EncryptionContext:Shift", "night")],
    );
    assert!(!night.allowed);
    assert_eq!(
        night.reason,
        "statement 2 (`Not at night`) of key policy `default` denies the request"
    );
    let list = ask(&f, "kms:ListKeys", None, &[]);
    assert_eq!(
        (list.allowed, list.reason.as_str()),
        (true, "a root user needs no identity policy")
    );
}

/// Doubt denies, and says so: the owner finds the statement that asks for too much.
#[test]
fn an_explanation_says_that_the_steps_ran_out() {
    let mut f = Fixture::new();
    let key = f.single();
    let costly = format!("*{}b*", "a?".repeat(2000));
    let document = format!(
        r#"{{"Version":"2012-10-17","Statement":[
        {{"Effect":"Allow","Principal":{{"AWS":"{OWN}"}},"Action":"kms:*","Resource":"*"}},
        {{"Effect":"Deny","Principal":"*","Action":"kms:*","Resource":"*",
          "Condition":{{"StringLike":{{"kms:EncryptionContext:Row":["{costly}","{costly}c"]}}}}}}]}}"#
    );
    f.call(put_policy(&key.key_id, &document)).unwrap();
    let id = key.key_id.to_string();
    let row = "a".repeat(8000);
    let asked = [("kms:EncryptionContext:Row", row.as_str())];
    let found = ask(&f, "kms:Encrypt", Some(&id), &asked);
    assert!(!found.allowed);
    assert_eq!(
        found.reason,
        "the policies take more than 500000 steps to evaluate, so an explicit deny cannot be ruled \
         out"
    );
    let misses = &found.policies[0].statements;
    assert_eq!(
        (&misses[0].miss, &misses[1].miss),
        (&None, &Some(Miss::Undecided))
    );
    assert!(ask(&f, "kms:Encrypt", Some(&id), &[]).allowed);
}

/// The deployment's own key may be the first of the state, and is nobody's.
#[test]
fn a_service_is_one_of_the_key_that_is_asked_about() {
    let mut f = Fixture::new();
    let about = |key: Option<String>| Question {
        principal: "backup.example".into(),
        action: "kms:Encrypt".into(),
        key,
        ..Question::default()
    };
    let none = explain(&f.state, &about(None)).unwrap_err();
    assert_eq!(
        none,
        ExplainError::NoPrincipal("backup.example".into()),
        "there is no customer yet"
    );
    let hidden = f.state.identity_key().unwrap().id.to_string();
    f.single();
    let error = explain(&f.state, &about(Some(hidden.clone()))).unwrap_err();
    assert_eq!(error, ExplainError::NoKey(hidden));
    let key = f.single();
    let document = format!(
        r#"{{"Statement":[{{"Effect":"Allow","Principal":{{"AWS":"{OWN}"}},"Action":"kms:*","Resource":"*"}},
        {{"Effect":"Allow","Principal":{{"Service":"backup.example"}},"Action":"kms:Encrypt","Resource":"*",
          "Condition":{{"StringEquals":{{"kms:CallerAccount":"{OWN}"}}}}}}]}}"#
    );
    f.call(put_policy(&key.key_id, &document)).unwrap();
    assert!(
        explain(&f.state, &about(Some(key.key_id.to_string())))
            .unwrap()
            .allowed
    );
    assert!(
        explain(&f.state, &about(Some(key.arn.to_string())))
            .unwrap()
            .allowed
    );
}

#[test]
fn supposed_policies_take_the_place_of_those_in_force() {
    let mut f = Fixture::new();
    let key = f.single();
    let allow = |action: &str| {
        format!(r#"{{"Statement":{{"Effect":"Allow","Action":"{action}","Resource":"*"}}}}"#)
    };
    let question = Question {
        principal: format!("arn:aws:sts::{OWN}:federated-user/bob"),
        action: "kms:Encrypt".into(),
        key: Some(key.key_id.to_string()),
        alias: None,
        context: Vec::new(),
        suppose: Documents {
            identity: vec![allow("kms:Enc*")],
            ..Documents::default()
        },
    };
    assert!(explain(&f.state, &question).unwrap().allowed);
    let edged = Documents {
        boundary: Some(allow("kms:Decrypt")),
        ..question.suppose.clone()
    };
    let answer = explain(
        &f.state,
        &Question {
            suppose: edged,
            ..question.clone()
        },
    )
    .unwrap();
    assert_eq!(
        answer.reason,
        "the permissions boundary does not allow the request"
    );
    let other = r#"{"Statement":{"Effect":"Allow","Principal":{"AWS":"999988887777"},"Action":"*","Resource":"*"}}"#;
    let closed = Documents {
        key: Some(other.into()),
        ..question.suppose.clone()
    };
    let answer = explain(
        &f.state,
        &Question {
            suppose: closed,
            ..question.clone()
        },
    )
    .unwrap();
    assert_eq!(
        answer.reason,
        "no statement of the key policy allows this to the caller or its account"
    );
    let broken = Documents {
        session: vec!["{".into()],
        ..Documents::default()
    };
    let error = explain(
        &f.state,
        &Question {
            suppose: broken,
            ..question.clone()
        },
    )
    .unwrap_err();
    assert!(matches!(error, ExplainError::Malformed(..)));
    let nobody = format!("arn:aws:iam::{OWN}:user/nobody");
    let error = explain(
        &f.state,
        &Question {
            principal: nobody.clone(),
            ..question
        },
    )
    .unwrap_err();
    assert_eq!(error, ExplainError::NoPrincipal(nobody));
}

#[test]
fn each_action_is_evaluated_on_the_resources_that_it_needs() {
    use Assumption::{AnyAlias, KeyAllows};
    let mut f = Fixture::new();
    let key = f.single().arn.to_string();
    let alias = |name| format!("{}:alias/{name}", key.split_once(":key/").unwrap().0);
    let user = format!("arn:aws:iam::{OWN}:user/ann");
    for (action, named, resource, assumptions) in [
        ("kms:ListKeys", Some(&*key), "*".into(), vec![]),
        ("kms:Decrypt", None, "*".into(), vec![KeyAllows]),
        (
            "kms:CreateAlias",
            Some("alias/new"),
            alias("new"),
            vec![KeyAllows],
        ),
        ("kms:CreateAlias", Some(&key), alias("*"), vec![AnyAlias]),
        ("sts:GetCallerIdentity", None, "*".into(), vec![]),
        ("iam:GetUser", Some(&user), user.clone(), vec![]),
    ] {
        let found = ask(&f, action, named, &[]);
        assert_eq!((found.resource, found.assumptions), (resource, assumptions));
    }
}

#[test]
fn no_policy_opens_an_action_of_the_owner_to_another_account() {
    let mut f = Fixture::new();
    let open = r#"{"Statement":{"Effect":"Allow","Principal":"*","Action":"*","Resource":"*"}}"#;
    let key = f.single().arn.to_string();
    for (action, is_allowed) in [("kms:Encrypt", true), ("kms:DisableKey", false)] {
        let question = Question {
            principal: "999988887777".into(),
            action: action.into(),
            key: Some(key.clone()),
            suppose: Documents {
                key: Some(open.into()),
                ..Documents::default()
            },
            ..Question::default()
        };
        let found = explain(&f.state, &question).unwrap();
        assert_eq!(
            (found.allowed, found.key_policy_can_allow),
            (is_allowed, false)
        );
    }
}

#[test]
fn no_key_policy_fix_is_offered_past_a_condition_or_a_deny() {
    let mut f = Fixture::new();
    let key = f.single().key_id;
    let statement = |effect: &str, action: &str, more: &str| {
        format!(
            r#"{{"Effect":"{effect}","Principal":"*","Action":"{action}","Resource":"*"{more}}}"#
        )
    };
    let blue = r#","Condition":{"StringEquals":{"kms:EncryptionContext:tenant":"blue"}}"#;
    let statements = [
        statement("Allow", "kms:Encrypt", blue),
        statement("Deny", "kms:Sign", ""),
    ];
    for (action, can_allow) in [
        ("kms:Decrypt", true),
        ("kms:Encrypt", false),
        ("kms:Sign", false),
    ] {
        let question = Question {
            principal: OWN.into(),
            action: action.into(),
            key: Some(key.to_string()),
            suppose: Documents {
                key: Some(format!(r#"{{"Statement":[{}]}}"#, statements.join(","))),
                ..Documents::default()
            },
            ..Question::default()
        };
        let found = explain(&f.state, &question).unwrap();
        assert_eq!(
            (found.allowed, found.key_policy_can_allow),
            (false, can_allow),
            "{action}"
        );
    }
}
