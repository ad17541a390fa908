//! Finds the resources on which the action of a question needs permission.

use kms_policy::Caller;
use kms_state::{Key, State};
use kms_types::{AccountId, KeyArn, KeyRef, KeyStates, Operation, Region};
use std::sync::Arc;

use super::{Assumption, ExplainError, Question};

pub(super) struct Resource {
    pub(super) arn: String,
    pub(super) key: Option<Arc<Key>>,
}

/// The resource that the question names, and for an action on an alias the other one.
type Resources = (Resource, Option<Resource>);

pub(super) fn of(
    view: &State,
    region: &Region,
    caller: &Caller,
    question: &Question,
) -> Result<(Resources, Vec<Assumption>), ExplainError> {
    use Operation::{CreateAlias, DeleteAlias, ListAliases, UpdateAlias};
    let action = question.action.to_ascii_lowercase();
    let plain = |arn: &str| Resource {
        arn: arn.into(),
        key: None,
    };
    let only = |resource, assumed: Option<_>| Ok(((resource, None), Vec::from_iter(assumed)));
    let named = question.key.as_deref();
    if !action.starts_with("kms:") {
        let needs_arn = named.is_some() || action == "sts:assumerole";
        return match named.filter(|text| text.starts_with("arn:") && !text.contains(":kms:")) {
            None if needs_arn => Err(ExplainError::NeedsArn(question.action.clone())),
            arn => only(plain(arn.unwrap_or("*")), None),
        };
    }
    let operation = operation(&action);
    if operation.is_some_and(|it| it == ListAliases || matches!(it.key_states(), KeyStates::NoKey))
    {
        return only(plain("*"), None);
    }
    let Some(text) = named else {
        return only(plain("*"), Some(Assumption::KeyAllows));
    };
    let key = find_key(view, caller, text).map(|key| Resource {
        arn: KeyArn {
            region: region.clone(),
            account: key.account,
            key: key.id,
        }
        .to_string(),
        key: Some(key),
    });
    let no_key = || ExplainError::NoKey(text.into());
    if !matches!(operation, Some(CreateAlias | UpdateAlias | DeleteAlias)) {
        return only(key.ok_or_else(no_key)?, None);
    }
    // These need permission on the alias, and on its key.
    let account = caller.principal.account();
    let alias = |name: &str| plain(&format!("arn:aws:kms:{region}:{account}:{name}"));
    let alias = match question.alias.as_deref().unwrap_or(text).parse() {
        Ok(KeyRef::Alias(name)) => alias(name.as_str()),
        Ok(KeyRef::AliasArn(arn)) if arn.region == *region => plain(&arn.to_string()),
        _ => {
            let both = (key.ok_or_else(no_key)?, Some(alias("alias/*")));
            return Ok((both, vec![Assumption::AnyAlias]));
        }
    };
    let assumed = key.is_none().then_some(Assumption::KeyAllows);
    Ok(((alias, key), Vec::from_iter(assumed)))
}

pub(super) fn operation(action: &str) -> Option<Operation> {
    let mut operations = Operation::ALL.iter().copied();
    operations.find(|it| it.permission().eq_ignore_ascii_case(action))
}

/// By id whatever its account is, but never the deployment's own; an alias name is one of the
/// caller's account.
fn find_key(view: &State, caller: &Caller, text: &str) -> Option<Arc<Key>> {
    let is_here = |region: &Region| view.region() == Some(region);
    let id = match &text.parse().ok()? {
        KeyRef::Id(id) => *id,
        KeyRef::Arn(arn) => is_here(&arn.region).then_some(arn.key)?,
        KeyRef::Alias(name) => view.alias(caller.principal.account(), name)?.target,
        KeyRef::AliasArn(arn) if is_here(&arn.region) => {
            view.alias(arn.account, &arn.alias)?.target
        }
        KeyRef::AliasArn(_) => return None,
    };
    view.key(&id)
        .filter(|key| key.account != AccountId::SYSTEM)
        .cloned()
}
