//! ListKeys lists the keys of the account in this Region [KMS:ListKeys].

use kms_types::{KeyArn, Operation, ResourceOwner};

use crate::{
    AuditFacts, Decision, Env, Error,
    answers::page::{self, List},
    authorization::{authorize::authorize_plain, conditions},
    decision::DecisionContext,
};

/// The request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// Most entries of the answer.
    pub limit: Option<u32>,
    /// Where the answer before this one ended.
    pub marker: Option<String>,
    /// Whose keys; own ones when empty.
    pub resource_owners: Vec<ResourceOwner>,
}

/// The answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// The keys, in id order; the plain id is part of the ARN.
    pub keys: Vec<KeyArn>,
    /// True when there is more.
    pub truncated: bool,
    /// Where to go on; present exactly when truncated.
    pub next_marker: Option<String>,
}

/// Nothing is shared between accounts, so the keys shared with one are none.
pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    env: &mut Env<'_>,
    _: &mut AuditFacts,
) -> Result<Decision, Error> {
    authorize_plain(
        context,
        "kms:ListKeys",
        "*",
        &conditions::of_caller(context),
    )?;
    let owners = &request.resource_owners;
    // Asked for both kinds, own keys are the whole list: none is shared by RAM.
    let own = owners.is_empty() || owners.contains(&ResourceOwner::Own);
    let account = context.account();
    let scope = format!(
        "{account} {}",
        if own {
            ResourceOwner::Own
        } else {
            ResourceOwner::OtherAccountsViaRam
        }
    );
    let list = List {
        operation: Operation::ListKeys,
        scope: &scope,
        keyring: env.keyring,
    };
    let after = list.after(request.marker.as_deref())?;
    let after = after
        .map(|id| id.parse().map_err(|_| Error::InvalidMarker))
        .transpose()?;
    let keys = context
        .view
        .keys_of(account, after)
        .take_while(|_| own)
        .map(|id| context.arn(account, id));
    let page = list.page(keys, page::limit(request.limit, 100, 1000), |arn| {
        arn.key.to_string()
    })?;
    let truncated = page.truncated();
    Ok(Decision::Answer(
        Response {
            keys: page.items,
            truncated,
            next_marker: page.next_marker,
        }
        .into(),
    ))
}
