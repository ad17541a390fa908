//! Permissions boundaries: managed policies that limit a user or role [IAM:API].

use kms_policy::Context;
use kms_state::IdentityRecord;

use super::{
    IamError, Tree,
    attachments::{self, Use},
    call::{Decided, IamContext},
    owner::OwnerKind,
    write::Change,
};

/// The boundary that a call asks for.
pub(super) fn requested<'a>(context: &IamContext<'a>) -> Result<Option<&'a str>, IamError> {
    let params = context.params();
    let name = "PermissionsBoundary";
    params.get(name).map(|_| params.arn(name)).transpose()
}

/// The condition key of a boundary in a request.
pub(super) fn describe(conditions: &mut Context, boundary: Option<&str>) {
    if let Some(arn) = boundary {
        conditions.add("iam:PermissionsBoundary", arn);
    }
}

/// The member of a user or role.
pub(super) fn shown(arn: &str) -> (&'static str, Tree) {
    let members = vec![
        ("PermissionsBoundaryType", "Policy".into()),
        ("PermissionsBoundaryArn", arn.into()),
    ];
    ("PermissionsBoundary", Tree::Struct(members))
}

/// Counts the use of the policy as a boundary.
pub(super) fn use_policy(
    context: &IamContext<'_>,
    change: &mut Change,
    boundary: Option<&str>,
) -> Result<Option<String>, IamError> {
    let Some(arn) = boundary else { return Ok(None) };
    attachments::count(context, change, arn, Use::Boundary, 1)?;
    Ok(Some(arn.to_owned()))
}

/// Counts its end.
pub(super) fn release_policy(
    context: &IamContext<'_>,
    change: &mut Change,
    boundary: Option<&str>,
) -> Result<(), IamError> {
    boundary.map_or(Ok(()), |arn| {
        attachments::count(context, change, arn, Use::Boundary, -1)
    })
}

pub(super) fn put(context: &IamContext<'_>, kind: OwnerKind) -> Result<Decided, IamError> {
    let arn = context.params().arn("PermissionsBoundary")?;
    let name = kind.name(context)?;
    let action = format!("iam:Put{}PermissionsBoundary", kind.word());
    context.authorize(&action, &kind.arn(context, name), |conditions| {
        describe(conditions, Some(arn))
    })?;
    let mut owner = kind.find(context, name)?;
    let mut change = Change::new();
    // Both counts start from the record in the view. For one and the same policy the second would
    // overwrite the first, and the policy would have a use too many.
    if owner.boundary() != Some(arn) {
        release_policy(context, &mut change, owner.boundary())?;
        let new = use_policy(context, &mut change, Some(arn))?;
        if let Some(boundary) = owner.boundary_mut() {
            *boundary = new;
        }
    }
    change.put(context.view, owner.record());
    Ok(Decided::Change(change, None))
}

pub(super) fn delete(context: &IamContext<'_>, kind: OwnerKind) -> Result<Decided, IamError> {
    let mut owner = kind.authorized(
        context,
        &format!("iam:Delete{}PermissionsBoundary", kind.word()),
    )?;
    let Some(old) = owner.boundary_mut().and_then(Option::take) else {
        let text = format!(
            "{} {} has no permissions boundary.",
            kind.word(),
            owner.name()
        );
        return Err(IamError::NoSuchEntity(text));
    };
    let mut change = Change::new();
    release_policy(context, &mut change, Some(&old))?;
    let record: IdentityRecord = owner.record();
    change.put(context.view, record);
    Ok(Decided::Change(change, None))
}
