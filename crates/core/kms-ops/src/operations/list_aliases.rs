//! ListAliases lists the aliases of the account, or those of one key [KMS:ListAliases].

use kms_state::Alias;
use kms_types::{AliasName, KeyId, Operation};
use std::collections::BTreeMap;

use crate::{
    AliasEntry, AuditFacts, Decision, Env, Error,
    answers::page::{self, List},
    authorization::{authorize::authorize_plain, conditions},
    decision::DecisionContext,
    keys::aws_managed,
    resolution::{Forms, alias_arn, not_visible, resolve},
};

/// The request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// Only aliases of this key: key id or key ARN.
    pub key_id: Option<String>,
    /// Most entries of the answer.
    pub limit: Option<u32>,
    /// Where the answer before this one ended.
    pub marker: Option<String>,
}

/// The answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// The aliases, in name order.
    pub aliases: Vec<AliasEntry>,
    /// True when there is more.
    pub truncated: bool,
    /// Where to go on; present exactly when truncated.
    pub next_marker: Option<String>,
}

/// A key only filters: it needs no permission of its own.
pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    env: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    authorize_plain(
        context,
        "kms:ListAliases",
        "*",
        &conditions::of_caller(context),
    )?;
    let key = match &request.key_id {
        Some(text) => Some(own_key(context, text, facts)?),
        None => None,
    };
    let scope = format!(
        "{} {}",
        context.account(),
        key.map(|k| k.to_string()).unwrap_or_default()
    );
    let list = List {
        operation: Operation::ListAliases,
        scope: &scope,
        keyring: env.keyring,
    };
    let after = list.after(request.marker.as_deref())?;
    let after = after
        .map(|name| name.parse().map_err(|_| Error::InvalidMarker))
        .transpose()?;
    let limit = page::limit(request.limit, 50, 100);
    let rest = match key {
        // A predefined alias without a key has no target, and belongs to no key's list.
        Some(key) => of_key(context, key, after.as_ref()),
        None => with_predefined(context, after.as_ref(), limit),
    };
    let page = list.page(rest.into_iter(), limit, |alias| {
        alias.alias_name.to_string()
    })?;
    let truncated = page.truncated();
    Ok(Decision::Answer(
        Response {
            aliases: page.items,
            truncated,
            next_marker: page.next_marker,
        }
        .into(),
    ))
}

fn of_key(context: &DecisionContext<'_>, key: KeyId, after: Option<&AliasName>) -> Vec<AliasEntry> {
    let names = context.view.aliases_of_key(key);
    names
        .filter(|name| Some(*name) > after)
        .filter_map(|name| context.view.alias(context.account(), name))
        .map(|alias| entry(context, alias))
        .collect()
}

/// The account's aliases and those of services that have no key yet, in name order (section 13).
/// Complete up to one more than `limit`, which shows that the list goes on.
fn with_predefined(
    context: &DecisionContext<'_>,
    after: Option<&AliasName>,
    limit: usize,
) -> Vec<AliasEntry> {
    let existing = context.view.aliases_of(context.account(), after.cloned());
    let all: BTreeMap<AliasName, AliasEntry> = aws_managed::predefined(context)
        .filter(|name| Some(name) > after)
        .map(|name| predefined(context, name))
        // Last, so that an alias which has its key replaces the predefined one of its name.
        .chain(existing.take(limit + 1).map(|alias| entry(context, alias)))
        .map(|entry| (entry.alias_name.clone(), entry))
        .collect();
    all.into_values().collect()
}

fn predefined(context: &DecisionContext<'_>, name: AliasName) -> AliasEntry {
    AliasEntry {
        alias_arn: alias_arn(context, name.clone()),
        alias_name: name,
        target_key_id: None,
        creation_date: None,
        last_updated_date: None,
    }
}

/// Aliases of keys of other accounts are never shown, and neither is which of those exist.
fn own_key(
    context: &DecisionContext<'_>,
    text: &str,
    facts: &mut AuditFacts,
) -> Result<KeyId, Error> {
    let resolved = resolve(context, text, Forms::KeyOnly, facts)?;
    match resolved.key.account == context.account() {
        true => Ok(resolved.key.id),
        false => Err(not_visible(context)),
    }
}

fn entry(context: &DecisionContext<'_>, alias: &Alias) -> AliasEntry {
    AliasEntry {
        alias_name: alias.name.clone(),
        alias_arn: alias_arn(context, alias.name.clone()),
        target_key_id: Some(alias.target),
        creation_date: Some(alias.created_at),
        last_updated_date: Some(alias.updated_at),
    }
}
