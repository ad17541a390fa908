//! Replicas of DynamoDB global tables. Each has its own table key, under a key of its Region.

use http::Response;
use serde_json::Value;

use super::{MANAGED_KEY, create_table_key, stand_ins};
use crate::{
    Call,
    context::{Context, parse_region, replica_arn},
    error::Result,
    json::JsonExt,
    key_access::{self, GrantedResource},
};

/// The record that a replica gets if the emulator accepts the request.
struct ReplicaChange {
    context: Context,
    table: Option<GrantedResource>,
    is_deletion: bool,
}

/// Forwards a request about the table `arn`, and applies its `ReplicaUpdates`, if any.
pub(super) async fn exchange(call: &Call, arn: &str, input: &Value) -> Result<Response<Value>> {
    let mut changes = Vec::new();
    let response = async {
        for update in input.items("ReplicaUpdates") {
            changes.extend(prepare(&call.context, arn, update).await?);
        }
        call.exchange_json(input).await
    }
    .await;
    for ReplicaChange {
        context,
        table,
        is_deletion,
    } in changes
    {
        if let Ok(response) = &response {
            let replica = replica_arn(arn, context.region.as_str());
            let replicas = response.body().member("TableDescription").items("Replicas");
            let is_listed = |it: &Value| it.text("RegionName") == context.region.as_str();
            // moto accepts the request but creates no replica.
            let is_missing = !is_deletion && !replicas.iter().any(is_listed);
            let source = is_missing.then_some(&call.context.region);
            stand_ins::set_source(&context, &replica, source).await?;
            key_access::replace(&context, &replica, table).await?;
        } else if let Some(table) = table {
            context.retire(&table.grant).await;
        }
    }
    response
}

/// Adds each replica's key to the description of the table `arn`.
pub(super) fn show(context: &Context, arn: &str, description: &mut Value) -> Result<()> {
    for replica in description.items_mut("Replicas") {
        let arn = replica_arn(arn, replica.text("RegionName"));
        if let Some(table) = context.store().get::<GrantedResource>(&arn)? {
            replica.set("KMSMasterKeyId", table.data_key.key_arn);
        }
    }
    Ok(())
}

async fn prepare(context: &Context, arn: &str, update: &Value) -> Result<Option<ReplicaChange>> {
    let Some((action, replica)) = update.as_object().and_then(|it| it.iter().next()) else {
        return Ok(None);
    };
    let mut key = replica.non_empty("KMSMasterKeyId");
    if action == "Update" && key.is_none() {
        return Ok(None);
    }
    if action == "Create"
        && let Some(source) = context.store().get::<GrantedResource>(arn)?
    {
        context.kms_as_grantee().decrypt(&source.data_key).await?;
        key = key.or(Some(MANAGED_KEY));
    }
    let is_deletion = action == "Delete";
    let context = match is_deletion {
        // A replica can be removed while its Region is down.
        true => Context {
            region: parse_region(replica.text("RegionName"))?,
            ..context.clone()
        },
        false => context.in_region(replica.text("RegionName")).await?,
    };
    let table = create_table_key(&context, &replica_arn(arn, context.region.as_str()), key).await?;
    Ok(Some(ReplicaChange {
        context,
        table,
        is_deletion,
    }))
}
