//! The callers whom a change of a key may affect, and the statements that deny them.

use kms_policy::PrincipalPattern;
use kms_types::{GrantOperation, KeyArn};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
};

use super::{
    Judge,
    access::{ActionSet, action_set, actions},
    policies::Compiled,
};
use crate::{
    account::{IamName, Key, grantee},
    document,
    json::Lenient,
    traffic::Call,
};

/// Stands for an account that no policy names.
const OTHER_ACCOUNT: &str = "999999999998";

/// The requests that one Deny can be about.
pub(super) struct KeyCaller {
    /// An ARN, or the name of a service.
    pub(super) name: String,
    /// The sessions of this role that are callers of their own, because the key names them.
    named_sessions: Vec<String>,
    /// Whether it stands for the sessions that this user gets from GetFederationToken.
    pub(super) is_federated: bool,
}

impl KeyCaller {
    /// Returns the `wanted` callers, and those of their sessions that are `known` or federated.
    pub(super) fn all<'n>(
        judge: &Judge<'_>,
        wanted: impl Iterator<Item = &'n String>,
        known: &BTreeSet<String>,
    ) -> Vec<Self> {
        let mut sessions: BTreeMap<String, Vec<&String>> = BTreeMap::new();
        for arn in known {
            if let (role, Some(_)) = principal_and_session(judge, arn) {
                sessions.entry(role).or_default().push(arn);
            }
        }
        let of_role = |arn: &String| sessions.get(arn).into_iter().flatten().copied();
        let wanted = Vec::from_iter(wanted);
        let names = BTreeSet::from_iter(wanted.iter().flat_map(|it| of_role(it).chain([*it])));
        let callers = names.into_iter().flat_map(|name| {
            let kinds = [false]
                .into_iter()
                .chain(may_federate(judge, name).then_some(true));
            kinds.map(|is_federated| Self {
                name: name.clone(),
                named_sessions: of_role(name)
                    .map(|it| IamName::of(it).name.to_owned())
                    .collect(),
                is_federated,
            })
        });
        callers.collect()
    }

    /// Returns `true` if `call` is one of its requests, as `plain` is.
    pub(super) fn makes(&self, call: &Call, plain: &Call) -> bool {
        let is_own_session = match (&plain.session, &call.session) {
            (None, Some(session)) => !self.named_sessions.contains(session),
            (own, session) => own == session,
        };
        call.principal == plain.principal && is_own_session && !self.is_federated
    }

    /// Adds a condition that leaves its named sessions out.
    pub(super) fn without_named_sessions(&self, mut conditions: Value) -> Value {
        if !self.named_sessions.is_empty() {
            let lines = document::lines(&conditions);
            let present =
                lines.filter(|it| (it.operator, it.name) == ("StringNotLike", "aws:userid"));
            let present = present.flat_map(|it| it.values.items().to_vec());
            let own = self
                .named_sessions
                .iter()
                .map(|it| format!("*:{it}").into());
            let values = Value::from_iter(present.chain(own));
            document::set_condition(&mut conditions, "StringNotLike", "aws:userid", values);
        }
        conditions
    }
}

fn may_federate(judge: &Judge<'_>, arn: &str) -> bool {
    let user = judge
        .account
        .identities
        .get(arn)
        .filter(|_| IamName::of(arn).kind == "user");
    let policies = user.and_then(|it| judge.policies.of_identity(arn, it).ok());
    policies
        .iter()
        .flatten()
        .any(|it| it.may_allow_federation())
}

/// Returns whoever the key lets in by name, and `with_account` all its account's users and roles.
pub(super) fn everybody(
    judge: &Judge<'_>,
    key: &Key,
    policy: &Compiled,
    with_account: bool,
) -> Vec<String> {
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
        PrincipalPattern::FederatedUser { account, name } => {
            Some(format!("arn:aws:sts::{account}:federated-user/{name}"))
        }
        PrincipalPattern::Federated(_) | PrincipalPattern::CanonicalUser(_) => None,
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
    let identities = identities.take_while(|_| with_account);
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

fn principal_and_session(judge: &Judge<'_>, caller: &str) -> (String, Option<String>) {
    let IamName {
        account,
        kind,
        path,
        name,
    } = IamName::of(caller);
    match kind {
        "assumed-role" => {
            let role = format!("arn:aws:iam::{account}:role/{}", path.trim_matches('/'));
            (judge.account.with_path(role), Some(name.to_owned()))
        }
        _ => (caller.to_owned(), None),
    }
}

/// Returns a request without any context. `caller` may be the ARN of a role's session.
pub(super) fn plain_call(judge: &Judge<'_>, caller: &str, key: &KeyArn) -> Call {
    let (principal, session) = principal_and_session(judge, caller);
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
    let statement = |principal: Value, conditions: Value| {
        let mut statement = deny(set, conditions);
        statement.set("Principal", principal);
        statement
    };
    let (arns, services): (Vec<_>, Vec<_>) = principals
        .into_iter()
        .partition(|it| it.starts_with("arn:"));
    let (sessions, arns): (Vec<_>, Vec<_>) = arns
        .into_iter()
        .partition(|it| IamName::of(it).kind == "assumed-role");
    let named = [("Service", services), ("AWS", sessions)]
        .into_iter()
        .filter(|it| !it.1.is_empty());
    let named = named.map(|(kind, names)| statement(json!({ kind: names }), conditions.clone()));
    let of_arns = (!arns.is_empty()).then(|| {
        let mut conditions = conditions.clone();
        let arns = Value::from_iter(arns.iter().map(|it| document::literal(it)));
        document::set_condition(&mut conditions, "ArnEquals", "aws:PrincipalArn", arns);
        statement("*".into(), conditions)
    });
    named.chain(of_arns).collect()
}

/// Returns a Deny for federated sessions. Only one for an IAM policy needs the `key`.
pub(super) fn federated_deny(set: ActionSet, mut conditions: Value, key: Option<&KeyArn>) -> Value {
    document::set_condition(
        &mut conditions,
        "StringEquals",
        "aws:PrincipalType",
        "FederatedUser".into(),
    );
    let mut statement = deny(set, conditions);
    match key {
        Some(key) => statement.set("Resource", key.to_string()),
        None => statement.set("Principal", "*"),
    }
    statement
}

fn deny(set: ActionSet, conditions: Value) -> Value {
    let action = match set == action_set(|_| true) {
        true => json!("kms:*"),
        false => Value::from_iter(actions(set)),
    };
    let mut statement = json!({ "Effect": "Deny", "Action": action, "Resource": "*" });
    document::set_conditions(&mut statement, conditions);
    statement
}
