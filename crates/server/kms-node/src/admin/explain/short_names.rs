//! Expands the short names that operators type: `ann`, `role/app`, `Decrypt`, `payments`.

use kms_admin::AdminError;
use kms_ops::explain::Question;
use kms_state::{IdentityRecord, State};
use kms_types::{AccountId, KeyRef};

pub(super) fn expand(view: &State, question: &Question) -> Result<Question, AdminError> {
    let mut question = question.clone();
    if let Some(arn) = principal_arn(view, &question.principal)? {
        question.principal = arn;
    }
    if !question.action.contains(':') {
        question.action.insert_str(0, "kms:");
    }
    if let Some(key) = &mut question.key
        && key.parse::<KeyRef>().is_err()
        && !key.contains(':')
        && !key.starts_with("alias/")
    {
        key.insert_str(0, "alias/");
    }
    Ok(question)
}

/// Returns the ARN of the only user or role with this name. IAM names are case-insensitive.
fn principal_arn(view: &State, text: &str) -> Result<Option<String>, AdminError> {
    if text.contains(':') || text.ends_with(".amazonaws.com") || text.parse::<AccountId>().is_ok() {
        return Ok(None);
    }
    let lowercase = text.to_lowercase();
    let is_named = |prefix: &str, name: &str| {
        name.eq_ignore_ascii_case(lowercase.strip_prefix(prefix).unwrap_or(&lowercase))
    };
    let arns = view.identity().all().filter_map(|it| match &it.record {
        IdentityRecord::User(user) if is_named("user/", &user.name) => Some(user.arn()),
        IdentityRecord::Role(role) if is_named("role/", &role.name) => Some(role.arn()),
        _ => None,
    });
    let mut arns: Vec<String> = arns.take(2).collect();
    if let [first, second] = arns.as_slice() {
        return Err(AdminError::Invalid(format!(
            "`{text}` is ambiguous: use a full ARN, such as {first} or {second}"
        )));
    }
    Ok(arns.pop())
}
