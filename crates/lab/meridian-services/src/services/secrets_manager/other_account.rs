//! Reads a secret of another account, which neither emulator does.

use serde_json::{Value, json};

use super::{DEFAULT_KEY, check_read, describe, key_of, show_replication};
use crate::{
    Call,
    call::Reply,
    context::{Context, arn_account},
    error::{Error, Result, ResultExt},
    json::JsonExt,
};

pub(super) async fn read(call: &Call, owner: &Context, input: Value) -> Reply {
    let id = input.text("SecretId");
    let Some(mut description) = describe(owner, id).await.optional()? else {
        return call.forward().await;
    };
    if !is_shared(call, owner, id).await? {
        let message = format!(
            "No resource-based policy allows the secretsmanager:{} action on {id}.",
            call.operation
        );
        return Err(Error::client("AccessDeniedException", message));
    } else if call.operation == "DescribeSecret" {
        show_replication(owner, &mut description)?;
        return call.respond(description);
    } else if key_of(&description).ends_with(DEFAULT_KEY) {
        return Err(Error::client(
            "InvalidRequestException",
            "You can't access a secret from a different AWS account if you encrypt the secret \
             with the default KMS service key.",
        ));
    }
    let value = owner.fetch_json("GetSecretValue", input).await?;
    check_read(&call.context, &value).await?;
    call.respond(value)
}

/// Returns whether the secret's policy allows anything to the caller's account.
async fn is_shared(call: &Call, owner: &Context, id: &str) -> Result<bool> {
    let output = owner
        .fetch_json("GetResourcePolicy", json!({ "SecretId": id }))
        .await?;
    let mut policy: Value = serde_json::from_str(output.text("ResourcePolicy")).unwrap_or_default();
    let is_caller = |name: &str| {
        name == "*" || arn_account(name).or(name.parse().ok()) == Some(call.context.account)
    };
    let mut allowing = policy
        .items_mut("Statement")
        .iter()
        .filter(|it| it.text("Effect") == "Allow");
    Ok(allowing.any(|it| it.member("Principal").to_string().split('"').any(is_caller)))
}
