//! Gives the emulator a stand-in for each key, with its aliases and tags but not its material.

use bytes::Bytes;
use http::Response;
use kms_client::KeyMetadata;
use serde_json::{Value, json};

use super::{IDS, Relay, adoption, in_time, is_read};
use crate::{
    Call,
    call::{Reply, reply},
    context::{Context, parse_json},
    error::{Error, Result, ResultExt},
    fixing_tags::EMULATOR_ID_TAG,
    json::JsonExt,
    protocol,
};

/// The description by which a stand-in is told from the emulator's own keys.
pub(super) const STAND_IN: &str = "Stands in for a key of Meridian";
const SHARED: [&str; 6] = [
    "CreateAlias",
    "CreateKey",
    "DeleteAlias",
    "TagResource",
    "UntagResource",
    "UpdateAlias",
];

pub(super) async fn relay(mut relay: Relay<'_>) -> Result<Response<Bytes>> {
    let operation = protocol::target(&relay.head).replace("TrentService.", "");
    if !is_read(&operation) {
        relay.front.note_change();
    }
    if !SHARED.contains(&&*operation) {
        return relay.send().await;
    }
    let (Some(context), Ok(input)) = (relay.context().await, parse_json(&relay.body)) else {
        return relay.send().await;
    };
    let mut stand_in = None;
    // An emulator takes no id, so the cluster takes the emulator's. That needs a new signature.
    if operation == "CreateKey"
        && relay.is_by_administrator()
        && relay.front.settings.shares_key_ids
        && !input.is_true("MultiRegion")
    {
        stand_in = in_time(create_stand_in(&context)).await.ok();
        let mut changed = input.clone();
        let tag = stand_in
            .iter()
            .map(|id| json!({ "TagKey": EMULATOR_ID_TAG, "TagValue": id }));
        changed.set(
            "Tags",
            input
                .items("Tags")
                .iter()
                .cloned()
                .chain(tag)
                .collect::<Value>(),
        );
        relay.body = changed.to_string().into();
    }
    let response = relay.send().await?;
    if response.status().is_success()
        && let Err(error) = in_time(repeat(
            &context,
            &operation,
            input,
            response.body(),
            stand_in,
        ))
        .await
    {
        relay
            .front
            .note_unshared(&format!("kms:{operation}"), &error);
    }
    Ok(response)
}

/// Serves the Resource Groups Tagging API, in which stand-ins appear as their keys.
pub(crate) async fn tagging(call: &Call) -> Reply {
    let front = &call.context.front;
    let exchange = call.exchange_edited(call.head.clone(), front.translate(&call.body, true)?);
    let response = adoption::around(call, exchange).await?;
    let body = front.translate(response.body(), false)?;
    reply(response.map(|_| body))
}

/// Returns whether the emulator has this key, and not as a stand-in.
pub(crate) async fn is_emulators_own(context: &Context, key: &str) -> Result<bool> {
    let kms = context.for_service("kms");
    let described = kms.fetch_json("DescribeKey", json!({ "KeyId": key })).await;
    Ok(described
        .optional()?
        .is_some_and(|it| it.member("KeyMetadata").text("Description") != STAND_IN))
}

async fn repeat(
    context: &Context,
    mut operation: &str,
    mut input: Value,
    output: &[u8],
    stand_in: Option<String>,
) -> Result<()> {
    if operation == "CreateKey" {
        let theirs = match stand_in {
            Some(id) => id,
            None => create_stand_in(context).await?,
        };
        let ours = created_id(&parse_json(output)?)?;
        context
            .store()
            .put(
                &format!("{IDS}{ours}"),
                &(ours != theirs).then_some(&theirs),
            )
            .await?;
        // One of these tags is key material.
        let tags = input
            .items("Tags")
            .iter()
            .filter(|it| !it.text("TagKey").starts_with("_custom_"));
        input = json!({ "KeyId": theirs, "Tags": tags.collect::<Vec<_>>() });
        operation = "TagResource";
        if input.items("Tags").is_empty() {
            return Ok(());
        }
    }
    let input = parse_json(
        context
            .front
            .translate(input.to_string().as_bytes(), true)?
            .as_bytes(),
    )?;
    // A replica has no stand-in, and neither has a key from before the emulator's last reset.
    context
        .fetch_json(operation, input)
        .await
        .optional()
        .map(drop)
}

async fn create_stand_in(context: &Context) -> Result<String> {
    created_id(
        &context
            .fetch_json("CreateKey", json!({ "Description": STAND_IN }))
            .await?,
    )
}

pub(super) fn created_id(output: &Value) -> Result<String> {
    Ok(KeyMetadata::parse(output).map_err(Error::internal)?.key_id)
}
