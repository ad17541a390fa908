//! UpdateAlias points an alias at another key of the same kind [KMS:UpdateAlias]. The limit of
//! aliases is checked here and again when the entry is applied, by
//! `kms-state/src/apply/aliases.rs`, which is the binding check.

use kms_state::{Command, Key};

use crate::{
    AuditFacts, Decision, Env, Error,
    authorization::{
        authorize::{authorize, authorize_alias},
        conditions::KeyFacts,
        permission,
    },
    decision::{DecisionContext, propose::propose},
    resolution::{Forms, alias_arn, alias_name, alias_target, resolve},
};

/// The request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// The name, with `alias/`.
    pub alias_name: String,
    /// Key id or key ARN.
    pub target_key_id: String,
}

/// The answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response;

/// Needs a permission on the alias, one on the old key and one on the new key.
pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    env: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    let alias = alias_name::parse(&request.alias_name)?;
    let arn = alias_arn(context, alias.clone());
    facts.aliases.push(arn.to_string());
    authorize_alias::<permission::UpdateAlias>(context, &arn)?;
    let existing = context
        .view
        .alias(context.account(), &alias)
        .ok_or(Error::AliasNotFound { arn })?;
    let old = resolve(context, &existing.target.to_string(), Forms::KeyOnly, facts)?;
    let old = authorize::<permission::UpdateAlias>(context, old, |_| {})?;
    let new = alias_target::resolve_target(context, &request.target_key_id, facts)?;
    let new = authorize::<permission::UpdateAlias>(context, new, |_| {})?;
    // Message 10 of section 3: the old key may be in any state.
    let new = new.check_state()?;
    check_kind(&old.facts(), new.key())?;
    // Pointed at the same key again, the alias takes no more room there.
    if old.arn().key != new.key().id {
        alias_target::check_quota(context, new.key().id)?;
    }
    let command = Command::UpdateAlias {
        account: context.account(),
        alias,
        target: new.key().id,
        most: context.settings.quotas.aliases_per_key,
    };
    // The entry expects the new key to be unchanged. The old one may change meanwhile: `apply`
    // compares the two kinds again.
    Ok(propose(context, env, &new, command, Response))
}

/// Section 2.6: callers of the alias must not be moved to a key that works in another way.
fn check_kind(old: &KeyFacts, new: &Key) -> Result<(), Error> {
    match old.usage == new.usage && old.spec.is_asymmetric() == new.spec.is_asymmetric() {
        true => Ok(()),
        false => Err(Error::Validation(format!(
            "Alias cannot be changed from a key for {} to a key for {}.",
            old.usage, new.usage
        ))),
    }
}
