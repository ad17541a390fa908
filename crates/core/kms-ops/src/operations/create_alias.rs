//! CreateAlias gives a key a name that calls can use in place of its id [KMS:CreateAlias]. Which
//! names there may be is in `resolution/alias_name.rs`. The limit of aliases is checked here and
//! again when the entry is applied, by `kms-state/src/apply/aliases.rs`, which is the binding
//! check.

use kms_state::Command;

use crate::{
    AuditFacts, Decision, Env, Error,
    authorization::{
        authorize::{authorize, authorize_alias},
        permission,
    },
    decision::{DecisionContext, propose::propose},
    resolution::{alias_arn, alias_name, alias_target},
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

/// Needs a permission on the alias and one on the key.
pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    env: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    let alias = match request.alias_name.parse::<kms_types::AliasName>() {
        // A twin has the keys that AWS manages in its account, under their names.
        Ok(alias) if alias.is_reserved() && context.settings.twin.is_some() => alias,
        _ => alias_name::parse_new(&request.alias_name)?,
    };
    let arn = alias_arn(context, alias.clone());
    // Noted before authorization: the record of a refusal names the alias.
    facts.aliases.push(arn.to_string());
    authorize_alias::<permission::CreateAlias>(context, &arn)?;
    let target = alias_target::resolve_target(context, &request.target_key_id, facts)?;
    let key = authorize::<permission::CreateAlias>(context, target, |_| {})?;
    let key = key.check_state()?;
    if context.view.alias(context.account(), &alias).is_some() {
        return Err(Error::AliasExists { arn });
    }
    alias_target::check_quota(context, key.key().id)?;
    let command = Command::CreateAlias {
        account: context.account(),
        alias,
        target: key.key().id,
        most: context.settings.quotas.aliases_per_key,
    };
    Ok(propose(context, env, &key, command, Response))
}
