//! ListKeyPolicies lists the names of a key's policies: always `default` alone
//! [KMS:ListKeyPolicies].

use kms_types::Operation;

use crate::{
    AuditFacts, Decision, Env, Error, KeyRing,
    answers::page::{self, List},
    authorization::{
        KEY_POLICY_NAME, permission,
        usable::{Usable, usable},
    },
    decision::DecisionContext,
};

/// The request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// Key id or key ARN.
    pub key_id: String,
    /// Most entries of the answer.
    pub limit: Option<u32>,
    /// Where the answer before this one ended.
    pub marker: Option<String>,
}

/// The answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// Always `default` alone.
    pub policy_names: Vec<String>,
    /// True when there is more.
    pub truncated: bool,
    /// Where to go on; present exactly when truncated.
    pub next_marker: Option<String>,
}

/// Every key state allows it.
pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    env: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    let key = usable::<permission::ListKeyPolicies>(context, &request.key_id, facts, |_| {})?;
    Ok(Decision::Answer(run(key, request, env.keyring)?.into()))
}

fn run(
    key: Usable<'_, permission::ListKeyPolicies>,
    request: &Request,
    keyring: &dyn KeyRing,
) -> Result<Response, Error> {
    let scope = key.arn().to_string();
    let list = List {
        operation: Operation::ListKeyPolicies,
        scope: &scope,
        keyring,
    };
    let after = list.after(request.marker.as_deref())?;
    let names = [KEY_POLICY_NAME]
        .into_iter()
        .filter(|name| after.as_deref().is_none_or(|a| *name > a));
    let page = list.page(
        names.map(String::from),
        page::limit(request.limit, 100, 1000),
        String::clone,
    )?;
    let truncated = page.truncated();
    Ok(Response {
        policy_names: page.items,
        truncated,
        next_marker: page.next_marker,
    })
}
