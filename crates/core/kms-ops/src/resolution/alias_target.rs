//! The key that CreateAlias and UpdateAlias point an alias at.

use kms_types::{KeyId, KeyRef};

use crate::{
    AuditFacts, Error, Quota,
    decision::DecisionContext,
    resolution::{Forms, Resolved, resolve},
};

/// A key id or key ARN; an alias never points at an alias.
pub(crate) fn resolve_target<'a>(
    context: &DecisionContext<'a>,
    text: &str,
    facts: &mut AuditFacts,
) -> Result<Resolved<'a>, Error> {
    // Not left to `resolve`: it would answer InvalidArnException, which CreateAlias and UpdateAlias
    // do not have (section 2).
    if let Ok(KeyRef::Alias(_) | KeyRef::AliasArn(_)) = text.parse() {
        return Err(Error::Validation(
            "Aliases must refer to keys. Not aliases".into(),
        ));
    }
    resolve(context, text, Forms::KeyOnly, facts)
}

pub(crate) fn check_quota(context: &DecisionContext<'_>, target: KeyId) -> Result<(), Error> {
    // Two calls can pass here at once. `apply` counts again, and the second one is then refused
    // here, with AWS's numbers.
    let used = context.view.aliases_of_key(target).count();
    let limit = context.settings.quotas.aliases_per_key;
    match used < limit {
        true => Ok(()),
        false => Err(Error::LimitExceeded(Quota::Aliases {
            used: used as u64,
            limit: limit as u64,
        })),
    }
}
