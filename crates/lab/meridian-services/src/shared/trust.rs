//! Copies a role whose trust policy only the emulator accepts, as with a SAML provider, so that key
//! policies and grants can name it. The copy never admits a caller whom the original does not.

use bytes::Bytes;
use serde_json::{Value, json};
use std::collections::BTreeSet;

use crate::{
    context::Context,
    error::{Error, Result, ResultExt},
    json::JsonExt,
};

/// The `Sid` in the copy of a policy of which nothing could be taken over.
pub(crate) const UNREADABLE: &str = "MeridianCannotReadTheOriginal";
/// Each costs a request. Any further ones count as unknown.
const MAX_PRINCIPALS: usize = 100;

/// A type, such as `AWS`, and a name.
type Principal = (String, String);

/// Returns the parameter that holds a trust policy, if the action has one.
pub(super) fn member(action: &str) -> Option<&'static str> {
    match action {
        "CreateRole" => Some("AssumeRolePolicyDocument"),
        "UpdateAssumeRolePolicy" => Some("PolicyDocument"),
        _ => None,
    }
}

/// Like [`Context::change_iam`], but does not fail because of a trust policy.
pub(super) async fn change_iam(context: &Context, action: &str, mut input: Value) -> Result<Bytes> {
    let Some(member) = member(action) else {
        return context.change_iam(action, input).await;
    };
    let refusal = match context.change_iam(action, input.clone()).await {
        Err(Error::Kms(error)) if error.code == "MalformedPolicyDocument" => Error::Kms(error),
        result => return result,
    };
    let original = serde_json::from_str(input.text(member)).unwrap_or_default();
    let nobody = denial(UNREADABLE, json!({ "AWS": "*" }));
    input.set(member, nobody.to_string());
    let response = context.change_iam(action, input.clone()).await?;
    let accepts = async |policy: &Value| {
        let input =
            json!({ "RoleName": input.text("RoleName"), "PolicyDocument": policy.to_string() });
        context
            .change_iam("UpdateAssumeRolePolicy", input)
            .await
            .split_kms()
            .map(|it| it.is_ok())
    };
    // Only the cluster can tell whom it knows, and a Deny admits nobody meanwhile.
    let mut known = BTreeSet::new();
    let all = BTreeSet::from_iter(statements(&original).iter().flat_map(principals));
    for (kind, name) in all.into_iter().take(MAX_PRINCIPALS) {
        if accepts(&denial(UNREADABLE, json!({ &kind: name }))).await? {
            known.insert((kind, name));
        }
    }
    if statements(&original).is_empty() || !accepts(&copy(&original, &known)).await? {
        accepts(&nobody).await?;
        context
            .front
            .note_unshared(&format!("the trust policy of iam:{action}"), &refusal);
    }
    Ok(response)
}

fn denial(sid: &str, principal: Value) -> Value {
    let statement =
        json!({ "Sid": sid, "Effect": "Deny", "Principal": principal, "Action": "sts:*" });
    json!({ "Version": "2012-10-17", "Statement": [statement] })
}

fn statements(policy: &Value) -> &[Value] {
    one_or_many(policy.member("Statement"))
}

fn one_or_many(value: &Value) -> &[Value] {
    match value {
        Value::Null => &[],
        Value::Array(items) => items,
        one => std::slice::from_ref(one),
    }
}

fn principals(statement: &Value) -> Vec<Principal> {
    let types = statement
        .member("Principal")
        .as_object()
        .into_iter()
        .flatten();
    let names = types.flat_map(|(kind, names)| one_or_many(names).iter().map(move |it| (kind, it)));
    names
        .map(|(kind, name)| (kind.clone(), name.as_str().unwrap_or_default().to_owned()))
        .collect()
}

fn copy(original: &Value, known: &BTreeSet<Principal>) -> Value {
    let mut copied = Vec::new();
    for statement in statements(original) {
        if !statement.member("Principal").is_object() {
            copied.push(statement.clone());
        }
        for principal in principals(statement) {
            let mut piece = statement.clone();
            piece.remove("Sid");
            let (kind, name) = &principal;
            piece.set("Principal", json!({ kind: name }));
            if known.contains(&principal) {
                copied.push(piece);
            // No caller of the cluster comes from a SAML provider.
            } else if statement.text("Effect") != "Allow" && !name.contains(":saml-provider/") {
                copied.push(widened(piece, name));
            }
        }
    }
    if copied.is_empty() {
        return denial("Nobody", json!({ "AWS": "*" }));
    }
    let mut policy = original.clone();
    policy.set("Statement", copied);
    policy
}

/// Keeps a Deny in force for a principal that may come to exist. Unless a condition can name that,
/// it applies to everybody.
fn widened(mut statement: Value, name: &str) -> Value {
    statement.set("Principal", json!({ "AWS": "*" }));
    let mut conditions = statement
        .member("Condition")
        .as_object()
        .cloned()
        .unwrap_or_default();
    if name.starts_with("arn:aws:iam:") && [":user/", ":role/"].iter().any(|it| name.contains(it)) {
        conditions
            .entry("ArnEquals")
            .or_insert(json!({ "aws:PrincipalArn": name }));
        statement.set("Condition", conditions);
    }
    statement
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAMES: [(&str, &str); 5] = [
        ("AWS", "*"),
        ("AWS", "arn:aws:iam::000000000000:user/known"),
        ("AWS", "arn:aws:iam::000000000000:user/later"),
        ("Federated", "arn:aws:iam::000000000000:oidc-provider/later"),
        ("Federated", "arn:aws:iam::000000000000:saml-provider/idp"),
    ];

    fn admits(policy: &Value, caller: &str) -> bool {
        let applies = |effect: &str| {
            statements(policy).iter().any(|it| {
                let only = it.pointer("/Condition/ArnEquals/aws:PrincipalArn");
                it["Effect"] == effect
                    && principals(it)
                        .iter()
                        .any(|(_, name)| name == "*" || name == caller)
                    && only.is_none_or(|it| it == caller)
            })
        };
        applies("Allow") && !applies("Deny")
    }

    #[test]
    fn a_copy_names_only_known_principals_and_admits_nobody_new() {
        let known = BTreeSet::from_iter(
            NAMES[..2]
                .iter()
                .map(|it| (it.0.to_owned(), it.1.to_owned())),
        );
        let statement = |effect: &str, chosen: usize| {
            let of = |kind| {
                Vec::from_iter(
                    (0..5)
                        .filter(|it| chosen >> it & 1 == 1 && NAMES[*it].0 == kind)
                        .map(|it| NAMES[it].1),
                )
            };
            json!({ "Effect": effect, "Principal": { "AWS": of("AWS"), "Federated": of("Federated") } })
        };
        for (allowed, denied) in
            (0..32).flat_map(|allowed| (0..32).map(move |denied| (allowed, denied)))
        {
            let original =
                json!({ "Statement": [statement("Allow", allowed), statement("Deny", denied)] });
            let copied = copy(&original, &known);
            assert!(
                statements(&copied)
                    .iter()
                    .flat_map(principals)
                    .all(|it| known.contains(&it))
            );
            for (_, caller) in &NAMES[1..4] {
                assert!(
                    !admits(&copied, caller) || admits(&original, caller),
                    "{original} {caller}"
                );
            }
            let has_wide_denial = denied >> 3 & 1 == 1;
            assert_eq!(
                admits(&copied, NAMES[1].1),
                admits(&original, NAMES[1].1) && !has_wide_denial
            );
        }
    }
}
