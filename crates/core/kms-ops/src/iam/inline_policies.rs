//! Inline policies of users, groups and roles [IAM:API].

use kms_policy::{Policy, PolicyKind};
use kms_types::percent;

use super::{
    IamError, Tree,
    call::{Decided, IamContext},
    owner::{Owner, OwnerKind},
    page::page,
    params::{DOCUMENT, LONG_NAME},
    write::Change,
};

pub(super) fn put(context: &IamContext<'_>, kind: OwnerKind) -> Result<Decided, IamError> {
    let name = context.params().required("PolicyName", &LONG_NAME)?;
    let document = context.params().required("PolicyDocument", &DOCUMENT)?;
    let mut owner = kind.authorized(context, &format!("iam:Put{}Policy", kind.word()))?;
    check(document, PolicyKind::Identity)?;
    owner.inline_mut().insert(name.into(), document.into());
    // All inline policies count together, the new one in place of an older one of its name.
    let total = owner
        .inline()
        .values()
        .map(|policy| size(policy.text()))
        .sum::<usize>();
    let most = kind.inline_limit();
    // In a twin they stand for managed policies as well, and those of AWS keep to no quota.
    if total > most && !context.is_twin {
        return Err(IamError::LimitExceeded(format!(
            "Maximum policy size of {most} bytes exceeded for {} {}",
            kind.word().to_lowercase(),
            owner.name()
        )));
    }
    Ok(changed(context, owner))
}

/// Characters that count against a quota: white space does not.
pub(super) fn size(document: &str) -> usize {
    document.chars().filter(|c| !c.is_whitespace()).count()
}

/// A document that does not follow the grammar is never stored (invariant B3).
pub(super) fn check(document: &str, kind: PolicyKind) -> Result<Policy, IamError> {
    Policy::parse(kind, document)
        .map_err(|error| IamError::MalformedPolicyDocument(error.to_string()))
}

fn changed(context: &IamContext<'_>, owner: Owner) -> Decided {
    let mut change = Change::new();
    change.put(context.view, owner.record());
    Decided::Change(change, None)
}

fn missing(owner: &Owner, kind: OwnerKind, name: &str) -> IamError {
    IamError::NoSuchEntity(format!(
        "The {} policy with name {name} on {} cannot be found.",
        kind.word().to_lowercase(),
        owner.name()
    ))
}

pub(super) fn get(context: &IamContext<'_>, kind: OwnerKind) -> Result<Decided, IamError> {
    let name = context.params().required("PolicyName", &LONG_NAME)?;
    let owner = kind.authorized(context, &format!("iam:Get{}Policy", kind.word()))?;
    let document = owner
        .inline()
        .get(name)
        .ok_or_else(|| missing(&owner, kind, name))?;
    let holder = match kind {
        OwnerKind::User => "UserName",
        OwnerKind::Group => "GroupName",
        OwnerKind::Role => "RoleName",
    };
    Ok(Decided::Answer(Some(Tree::Struct(vec![
        (holder, owner.name().into()),
        ("PolicyName", name.into()),
        ("PolicyDocument", encoded(document.text()).into()),
    ]))))
}

/// Documents leave percent-encoded, as the model says [RFC3986].
pub(super) fn encoded(document: &str) -> String {
    percent::encode(document)
}

pub(super) fn delete(context: &IamContext<'_>, kind: OwnerKind) -> Result<Decided, IamError> {
    let name = context.params().required("PolicyName", &LONG_NAME)?;
    let mut owner = kind.authorized(context, &format!("iam:Delete{}Policy", kind.word()))?;
    if owner.inline_mut().remove(name).is_none() {
        return Err(missing(&owner, kind, name));
    }
    Ok(changed(context, owner))
}

pub(super) fn list(context: &IamContext<'_>, kind: OwnerKind) -> Result<Decided, IamError> {
    let owner = kind.authorized(context, &format!("iam:List{}Policies", kind.word()))?;
    let names = owner
        .inline()
        .keys()
        .map(|name| (name.clone(), Tree::from(name.as_str())));
    Ok(Decided::Answer(Some(page(context, "PolicyNames", names)?)))
}
