//! The callers whom a change of a key may affect, and the statements that deny them.

use kms_policy::PrincipalPattern;
use kms_types::{GrantOperation, KeyArn};
use serde_json::{Value, json};
use std::{collections::BTreeMap, fmt::Display};

use super::{
    Judge,
    access::{ActionSet, action_set, actions},
    policies::Compiled,
};
use crate::{
    account::{IamName, Key, grantee},
    document,
    traffic::Call,
};

/// Stands for an account that no policy names.
const OTHER_ACCOUNT: &str = "999999999998";

/// Returns the account's users and roles, and whoever else the key lets in.
pub(super) fn everybody(judge: &Judge<'_>, key: &Key, policy: &Compiled) -> Vec<String> {
    let root = |account: &dyn Display| format!("arn:aws:iam::{account}:root");
    let named = policy.named.policy.principals().filter_map(|it| match it {
        PrincipalPattern::Everyone => Some(root(&OTHER_ACCOUNT)),
        PrincipalPattern::Account(account) => Some(root(account)),
        PrincipalPattern::Role(it) | PrincipalPattern::User(it) => Some(it.arn.clone()),
        PrincipalPattern::RoleSession { role, session } => Some(format!(
            "arn:aws:sts::{}:assumed-role/{}/{session}",
            role.account, role.name
        )),
        PrincipalPattern::Service(name) => Some(name.clone()),
        PrincipalPattern::FederatedUser { .. }
        | PrincipalPattern::Federated(_)
        | PrincipalPattern::CanonicalUser(_) => None,
    });
    // A statement for everybody may name its callers in a condition.
    let tested = policy.tested_values(OTHER_ACCOUNT);
    let tested = tested
        .into_iter()
        .filter_map(|(key, value)| match &*key.to_lowercase() {
            "kms:calleraccount" | "aws:principalaccount" => Some(root(&value)),
            "aws:principalarn" => Some(value.to_string()).filter(|it| it.starts_with("arn:")),
            _ => None,
        });
    let identities = judge.account.identities.keys();
    let identities = identities.filter(|it| IamName::of(it).kind != "group");
    let grantees = key.grants.iter().map(|it| grantee(it).to_owned());
    let own = [root(&judge.account.id)];
    named
        .chain(tested)
        .chain(identities.cloned())
        .chain(grantees)
        .chain(own)
        .collect()
}

/// Returns a request without any context. `caller` may be the ARN of a role's session.
pub(super) fn plain_call(judge: &Judge<'_>, caller: &str, key: &KeyArn) -> Call {
    let IamName {
        account,
        kind,
        path,
        name,
    } = IamName::of(caller);
    let (principal, session) = match kind {
        "assumed-role" => {
            let role = format!("arn:aws:iam::{account}:role/{}", path.trim_matches('/'));
            (judge.account.with_path(role), Some(name.to_owned()))
        }
        _ => (caller.to_owned(), None),
    };
    Call {
        principal,
        operation: GrantOperation::DescribeKey,
        key: key.clone(),
        key_id: None,
        session,
        via: None,
        context: BTreeMap::new(),
        conditions: BTreeMap::new(),
        source_ip: None,
        vpc_endpoint: None,
        recorded_error: None,
    }
}

/// A condition names users and roles, because a principal ends when it is deleted and made again.
pub(super) fn deny_statements(
    set: ActionSet,
    conditions: &Value,
    principals: Vec<String>,
) -> Vec<Value> {
    let action = match set == action_set(|_| true) {
        true => json!("kms:*"),
        false => Value::from_iter(actions(set)),
    };
    let statement = |principal: Value, conditions: Value| {
        let mut statement =
            json!({ "Effect": "Deny", "Principal": principal, "Action": action, "Resource": "*" });
        document::set_conditions(&mut statement, conditions);
        statement
    };
    let (arns, services): (Vec<_>, Vec<_>) = principals
        .into_iter()
        .partition(|it| it.starts_with("arn:"));
    let of_services = (!services.is_empty())
        .then(|| statement(json!({ "Service": services }), conditions.clone()));
    let of_arns = (!arns.is_empty()).then(|| {
        let mut conditions = conditions.clone();
        document::set_condition(
            &mut conditions,
            "ArnEquals",
            "aws:PrincipalArn",
            arns.into(),
        );
        statement("*".into(), conditions)
    });
    of_services.into_iter().chain(of_arns).collect()
}
