//! No decision takes longer than its steps, and one that runs out of them refuses.

use super::*;
use crate::{Decision, MOST_STEPS, Miss, NamedPolicy, Permissions, trace};

/// The longest encryption context that a request can carry, in one pair.
const LONGEST: usize = 8192;

fn tenant(value: &str) -> Context {
    let mut context = sample();
    context.add("kms:EncryptionContext:Table", value);
    context
}

/// A statement on the table, with these patterns.
fn on_table(effect: &str, patterns: &[String]) -> String {
    let condition =
        serde_json::json!({"StringLike": {"kms:EncryptionContext:Table": patterns}}).to_string();
    statement(effect, &format!(r#","Condition":{condition}"#))
}

/// Asks as root of the key's account, and hands over the decision and what an operator is told.
fn ask<T>(statements: &[String], context: &Context, look: impl FnOnce(Decision<'_>) -> T) -> T {
    let policy = key(&document(statements));
    let caller = root("111122223333");
    look(evaluate(&request(&policy, &caller, context)))
}

fn request<'a>(policy: &'a Policy, caller: &'a Caller, context: &'a Context) -> Request<'a> {
    let guarded = Guarded {
        arn: KEY,
        owner: "111122223333".parse().unwrap(),
        policy_name: "default",
        policy: Some(policy),
        grants: &NoGrants,
    };
    Request {
        caller,
        action: "kms:Encrypt",
        target: Target::Guarded(guarded),
        context,
    }
}

/// Fits nothing, and where text and pattern repeat themselves that is found out last.
fn endless() -> String {
    format!("*{}b*", "a?".repeat(2000))
}

/// What once kept a node busy for a second: each piece fits where it is looked for first.
#[test]
fn a_pattern_of_many_small_pieces_takes_few_steps() {
    let pattern = "*?a?".repeat(1800);
    let fits = [on_table("Allow", std::slice::from_ref(&pattern))];
    ask(&fits, &tenant(&"a".repeat(LONGEST)), |decision| {
        assert!(decision.is_allowed());
        assert!(decision.steps < MOST_STEPS / 10, "{}", decision.steps);
    });
    let misses = [on_table("Allow", &vec![pattern + "b"; 4])];
    ask(&misses, &tenant(&"a".repeat(LONGEST)), |decision| {
        assert!(!decision.is_allowed());
        assert!(decision.steps < MOST_STEPS / 2, "{}", decision.steps);
    });
}

#[test]
fn a_decision_that_runs_out_of_steps_refuses() {
    let context = tenant(&"a".repeat(LONGEST));
    let allow = statement("Allow", "");
    let deny = statement("Deny", "");
    let costly = on_table("Deny", &vec![endless(); 4]);
    // Whatever stands before or behind: also a Deny that would have been reached last.
    for statements in [
        vec![costly.clone(), allow.clone()],
        vec![allow.clone(), costly.clone()],
        vec![costly, deny, allow],
    ] {
        ask(&statements, &context, |decision| {
            assert_eq!(decision.verdict, Verdict::Undecided);
            assert!(decision.steps > MOST_STEPS);
        });
    }
}

/// The same policy is no burden to requests that it is not about.
#[test]
fn a_costly_policy_decides_short_requests() {
    let statements = [
        on_table("Deny", &vec![endless(); 4]),
        statement("Allow", ""),
    ];
    ask(&statements, &tenant("orders"), |decision| {
        assert!(decision.is_allowed());
    });
}

/// Ten groups with ten managed policies each, beside those of the user, and the longest key policy.
#[test]
fn all_that_quotas_allow_is_decided() {
    let filled = |most: usize, statement: &dyn Fn(usize) -> String| {
        let statements = (0..).map(statement).scan(50, |length, statement| {
            *length += statement.len() + 1;
            (*length < most).then_some(statement)
        });
        document(&statements.collect::<Vec<_>>())
    };
    let identity = filled(6144, &|n| {
        format!(
            r#"{{"Effect":"Allow","Action":["s3:Get*","s3:Put*"],"Resource":"arn:aws:s3:::b{n}/*"}}"#
        )
    });
    let named = NamedPolicy {
        name: "p".into(),
        policy: std::sync::Arc::new(Policy::parse(PolicyKind::Identity, &identity).unwrap()),
    };
    let user = kms_types::UserPrincipal {
        account: "111122223333".parse().unwrap(),
        path: "/".into(),
        name: "ann".into(),
        id: "AIDAANN".into(),
    };
    let caller = Caller {
        permissions: Permissions::Policies(vec![named; 120]),
        ..Caller::bare(Principal::User(user))
    };
    let policy = key(&filled(32 * 1024, &|n| {
        on_table("Deny", &[format!("tenant-{n}/*/archive")])
    }));
    let context = tenant(&format!("tenant-x/{}", "a".repeat(LONGEST)));
    let decision = evaluate(&request(&policy, &caller, &context));
    assert_eq!(
        decision.verdict,
        Verdict::ImplicitDeny(PolicySource::Resource)
    );
    assert!(decision.steps < MOST_STEPS / 2, "{}", decision.steps);
}

#[test]
fn an_operator_sees_where_the_steps_ran_out() {
    let policy = key(&document(&[
        on_table("Deny", &["orders".into()]),
        on_table("Deny", &vec![endless(); 4]),
        statement("Allow", ""),
    ]));
    let context = tenant(&"a".repeat(LONGEST));
    let caller = root("111122223333");
    let traces = trace(&request(&policy, &caller, &context));
    let misses: Vec<_> = traces[0].statements.iter().map(|s| &s.miss).collect();
    assert!(matches!(misses[0], Some(Miss::Condition { .. })));
    assert_eq!(
        misses[1..],
        [&Some(Miss::Undecided), &Some(Miss::Undecided)]
    );
}
