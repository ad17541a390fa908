//! Access keys that the emulator has issued by itself, in a stack or for a SAML assertion.
//!
//! The cluster lacks their secrets. Under `--drop-in` they act as their holder, unverified.

use kms_types::AccountId;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::{
    context::{Context, arn_account},
    drop_in::ISSUED,
    error::{Result, ResultExt},
    xml::Element,
};

const HOLDERS: &str = "holder/";

#[derive(Serialize, Deserialize)]
struct KeyHolder {
    account: AccountId,
    /// `Role` or `User`.
    kind: String,
    name: String,
}

pub(super) async fn note_keys_of(context: &Context, user: &str) -> Result<()> {
    for key in list(context, user).await?.find_all("AccessKeyId") {
        note(context, &key.content, "User", user).await?;
    }
    Ok(())
}

pub(super) async fn note_session(context: &Context, role: &str, response: &[u8]) -> Result<()> {
    let context = context.in_account(arn_account(role).unwrap_or(context.account));
    let name = role.rsplit('/').next().unwrap_or_default();
    for key in Element::parse(response)
        .unwrap_or_default()
        .find_all("Credentials")
    {
        note(&context, key.text("AccessKeyId"), "Role", name).await?;
    }
    Ok(())
}

/// Returns `None` unless `id` is such a key, and both it and its holder are still valid.
pub(crate) async fn holder(context: &Context, id: &str) -> Result<Option<Context>> {
    let Some(KeyHolder {
        account,
        kind,
        name,
    }) = context.store().get(&format!("{HOLDERS}{id}"))?
    else {
        return Ok(None);
    };
    let context = context.in_account(account);
    let iam = context.for_service("iam");
    let is_active =
        |key: &&Element| key.text("AccessKeyId") == id && key.text("Status") == "Active";
    if kind == "User"
        && !list(&iam, &name)
            .await?
            .find_all("member")
            .iter()
            .any(is_active)
    {
        return Ok(None);
    }
    let input = json!({ format!("{kind}Name"): name });
    let Some(found) = iam
        .call_as_root(&format!("Get{kind}"), &input)
        .await
        .unless_absent()?
    else {
        return Ok(None);
    };
    Ok(Some(context.as_caller(
        Element::parse(&found)?.find_text(&format!("{kind}Id")),
    )))
}

async fn note(context: &Context, id: &str, kind: &str, name: &str) -> Result<()> {
    let holder = KeyHolder {
        account: context.account,
        kind: kind.to_owned(),
        name: name.to_owned(),
    };
    context.store().put(&format!("{ISSUED}{id}"), &true).await?;
    context
        .store()
        .put(&format!("{HOLDERS}{id}"), &holder)
        .await
}

async fn list(context: &Context, user: &str) -> Result<Element> {
    let listed = context
        .fetch_xml("ListAccessKeys", &[("UserName", user)])
        .await;
    Ok(listed.optional()?.unwrap_or_default())
}
