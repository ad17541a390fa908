//! DynamoDB backups, which keep the table key of their source, and the tables restored from them.

use super::{create_table_key, requested_key, show_description};
use crate::{
    Call,
    call::{Reply, reply},
    context::{Context, arn_region},
    error::Result,
    json::JsonExt,
    key_access::{self, GrantedResource},
    kms::DataKey,
};

pub(super) async fn create(call: &Call) -> Reply {
    let context = &call.context;
    let input = call.input()?;
    let data_key = table_key(context, input.text("TableName"))?;
    if let Some(data_key) = &data_key {
        context.kms_as_grantee().decrypt(data_key).await?;
    }
    let response = call.exchange_json(&input).await?;
    let arn = response.body().member("BackupDetails").text("BackupArn");
    context.store().put(&record_name(arn), &data_key).await?;
    reply(response)
}

pub(super) async fn delete(call: &Call) -> Reply {
    let input = call.input()?;
    let response = call.exchange_json(&input).await?;
    call.context
        .store()
        .remove(&record_name(input.text("BackupArn")))
        .await?;
    reply(response)
}

/// Serves RestoreTableFromBackup and RestoreTableToPointInTime.
pub(super) async fn restore(call: &Call) -> Reply {
    let context = &call.context;
    let mut input = call.input()?;
    let source = match input.non_empty("BackupArn") {
        Some(arn) => context.store().get(&record_name(arn))?,
        None => table_key(
            context,
            input
                .non_empty("SourceTableName")
                .unwrap_or(input.text("SourceTableArn")),
        )?,
    };
    if let Some(source) = &source {
        let origin = context.in_region(arn_region(&source.key_arn)).await?;
        origin.kms().decrypt(source).await?;
    }
    let specification = input.remove("SSESpecificationOverride");
    let key = match &specification {
        Some(specification) => requested_key(specification),
        None => source.as_ref().map(|it| it.key_arn.as_str()),
    };
    let arn = context.arn("table/", input.text("TargetTableName"));
    let table = create_table_key(context, &arn, key).await?;
    let response = call.exchange_json(&input).await;
    let mut response = context
        .retire_on_error(table.as_ref().map(|it| &it.grant), response)
        .await?;
    key_access::replace(context, &arn, table).await?;
    show_description(call, &arn, response.body_mut()).await?;
    reply(response)
}

fn table_key(context: &Context, name: &str) -> Result<Option<DataKey>> {
    let table: Option<GrantedResource> = context.store().get(&context.arn("table/", name))?;
    Ok(table.map(|it| it.data_key))
}

fn record_name(arn: &str) -> String {
    format!("dynamodb-backup/{arn}")
}
