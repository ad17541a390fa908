//! From what a caller wrote in a `KeyId` member to a key of this Region (section 1.7). Decides
//! nothing about access, except that a key of another account which is not here looks like one that
//! the caller may not see.

pub(crate) mod alias_name;
pub(crate) mod alias_target;

use kms_state::Key;
use kms_types::{
    AccountId, AliasArn, AliasName, KeyArn, KeyRef, KeyRefError, KeyStates, Operation, Region,
};
use std::sync::Arc;

use crate::{AuditFacts, Denial, Error, decision::DecisionContext};

/// Which forms of a key's name an operation takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Forms {
    /// Key id, key ARN, alias name, alias ARN.
    KeyOrAlias,
    /// Key id, key ARN.
    KeyOnly,
}

/// A key that exists here.
pub(crate) struct Resolved<'a> {
    pub(crate) key: &'a Arc<Key>,
    pub(crate) arn: KeyArn,
    /// The alias by which the caller named the key.
    pub(crate) alias: Option<AliasName>,
    pub(crate) reached: Reached,
}

/// How the caller came to the key; a refusal must not tell more than the caller knew.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reached {
    /// By a name in the request.
    ByName,
    /// By the header of a ciphertext.
    ByCiphertext,
}

/// Finds the key that `text` names, and puts it into the audit facts.
pub(crate) fn resolve<'a>(
    context: &DecisionContext<'a>,
    text: &str,
    forms: Forms,
    facts: &mut AuditFacts,
) -> Result<Resolved<'a>, Error> {
    let reference = parse(context, text, forms)?;
    let (account, id, alias) = match reference {
        // An id or alias without an ARN is one of the caller's account (section 1.7).
        KeyRef::Id(id) => (context.account(), id, None),
        KeyRef::Arn(arn) => {
            own_region(context, &arn.region)?;
            (arn.account, arn.key, None)
        }
        KeyRef::Alias(name) => follow(context, context.account(), name)?,
        KeyRef::AliasArn(arn) => {
            own_region(context, &arn.region)?;
            follow(context, arn.account, arn.alias)?
        }
    };
    let arn = context.arn(account, id);
    // The account is part of the name: an ARN with a wrong one names no key, even if the id exists.
    match context.key(&id).filter(|key| key.account == account) {
        Some(key) => {
            facts.note_key(context.view, key, &arn);
            Ok(Resolved {
                key,
                arn,
                alias,
                reached: Reached::ByName,
            })
        }
        // Only in its own account may a caller learn which keys exist (section 1.6).
        None if account == context.account() => Err(Error::KeyNotFound { arn }),
        None => Err(not_visible(context)),
    }
}

/// A key of any account by the id in a grant token, with the audit facts as [`resolve`] fills them.
pub(crate) fn resolve_id<'a>(
    context: &DecisionContext<'a>,
    id: kms_types::KeyId,
    facts: &mut AuditFacts,
) -> Option<Resolved<'a>> {
    let key = context.key(&id)?;
    let arn = context.arn(key.account, id);
    facts.note_key(context.view, key, &arn);
    Some(Resolved {
        key,
        arn,
        alias: None,
        reached: Reached::ByName,
    })
}

fn parse(context: &DecisionContext<'_>, text: &str, forms: Forms) -> Result<KeyRef, Error> {
    let reference = text.parse().map_err(|error| match error {
        // Whose key that would be nobody knows: one of another account that is not there.
        KeyRefError::InvalidArn(input) if names_no_account(&input) => not_visible(context),
        KeyRefError::InvalidArn(input) if models_invalid_arn(context.operation()) => {
            Error::InvalidArn { input }
        }
        // The other operations have no InvalidArnException: NotFoundException (section 2).
        KeyRefError::InvalidArn(input) | KeyRefError::InvalidKeyId(input) => {
            Error::InvalidKeyId { input }
        }
    })?;
    // The form counts before whether the alias exists.
    match (forms, &reference) {
        (Forms::KeyOnly, KeyRef::Alias(_) | KeyRef::AliasArn(_)) => {
            Err(Error::AliasNotSupported { input: text.into() })
        }
        _ => Ok(reference),
    }
}

/// True for the ARN of a key whose account is not the number of one.
fn names_no_account(text: &str) -> bool {
    let fields: Vec<&str> = text.split(':').collect();
    match fields.as_slice() {
        ["arn", _, "kms", _, account, _] => account.parse::<AccountId>().is_err(),
        _ => false,
    }
}

/// Section 2: all but the changes of aliases and cryptography; GetPublicKey counts as none of
/// these.
fn models_invalid_arn(operation: Operation) -> bool {
    match operation {
        Operation::GetPublicKey => true,
        Operation::CreateAlias | Operation::UpdateAlias | Operation::DeleteAlias => false,
        other => other.key_states() != KeyStates::Cryptography,
    }
}

/// There is no forwarding between Regions, not even between members of one key.
fn own_region(context: &DecisionContext<'_>, region: &Region) -> Result<(), Error> {
    match region == context.region {
        true => Ok(()),
        false => Err(Error::ForeignRegion {
            region: region.to_string(),
        }),
    }
}

fn follow(
    context: &DecisionContext<'_>,
    account: AccountId,
    name: AliasName,
) -> Result<(AccountId, kms_types::KeyId, Option<AliasName>), Error> {
    match context.view.alias(account, &name) {
        Some(alias) => Ok((account, alias.target, Some(name))),
        None if account == context.account() => Err(Error::AliasNotFound {
            arn: alias_arn(context, name),
        }),
        None => Err(not_visible(context)),
    }
}

/// The ARN of an alias of the caller's account.
pub(crate) fn alias_arn(context: &DecisionContext<'_>, alias: AliasName) -> AliasArn {
    AliasArn {
        region: context.region.clone(),
        account: context.account(),
        alias,
    }
}

/// Section 1.6: for a key of another account, absent and forbidden are one answer.
pub(crate) fn not_visible(context: &DecisionContext<'_>) -> Error {
    not_visible_to(context, context.operation().permission())
}

/// The same for one of several permissions that an operation needs.
pub(crate) fn not_visible_to(context: &DecisionContext<'_>, action: &'static str) -> Error {
    Error::AccessDenied {
        caller: context.caller().arn(),
        action,
        resource: None,
        reason: Denial::NotVisible,
    }
}
