//! Replicas of global tables that the emulator does not create. Each is served from the one table
//! that it has, under the replica's Region and key.

use http::{Request, Response};
use kms_types::Region;
use serde_json::{Value, json};
use std::collections::BTreeSet;

use super::{DATA_OPERATIONS, check_key, show_description, table_names};
use crate::{
    Body, Call,
    call::{Reply, reply},
    context::{Context, arn_region, replica_arn},
    error::{Error, Result},
    json::JsonExt,
    key_access,
};

/// Followed by a replica's ARN. The record is the Region of the emulator's table.
const RECORDS: &str = "dynamodb-replica/";

pub(super) async fn set_source(context: &Context, arn: &str, to: Option<&Region>) -> Result<()> {
    context.store().put(&format!("{RECORDS}{arn}"), &to).await
}

fn source(context: &Context, arn: &str) -> Result<Option<Region>> {
    context.store().get(&format!("{RECORDS}{arn}"))
}

fn all(context: &Context) -> Result<Vec<String>> {
    let records = context.store().list::<Region>(RECORDS)?.into_iter();
    Ok(Vec::from_iter(
        records.map(|(name, _)| name.replacen(RECORDS, "", 1)),
    ))
}

/// Returns the Regions of a global table, or none if the front serves no replica of it.
fn regions(context: &Context, arn: &str) -> Result<BTreeSet<String>> {
    let home =
        source(context, arn)?.map_or_else(|| arn_region(arn).to_owned(), |it| it.to_string());
    let mut regions = BTreeSet::new();
    for replica in all(context)? {
        let is_same = replica_arn(&replica, &home) == replica_arn(arn, &home);
        if is_same && source(context, &replica)?.is_some_and(|it| it.as_str() == home) {
            regions.extend([home.clone(), arn_region(&replica).to_owned()]);
        }
    }
    Ok(regions)
}

/// Adds the other Regions to the description of the table `arn`.
pub(super) fn show(context: &Context, arn: &str, description: &mut Value) -> Result<()> {
    let mut others = regions(context, arn)?;
    if others.remove(arn_region(arn)) {
        let replica = |region| json!({ "RegionName": region, "ReplicaStatus": "ACTIVE" });
        description.set("Replicas", Vec::from_iter(others.iter().map(replica)));
        description.set("GlobalTableVersion", "2019.11.21");
        description.set("TableArn", arn);
    }
    Ok(())
}

/// Returns `None` for a request that concerns no such replica.
pub(super) async fn handle(call: &Call) -> Result<Option<Response<Body>>> {
    let context = &call.context;
    if all(context)?.is_empty() {
        return Ok(None);
    }
    let input = call.input()?;
    if call.operation() == "ListTables" {
        return list(call, &input).await.map(Some);
    }
    let names = table_names(&input);
    let arns = Vec::from_iter(names.iter().map(|name| context.arn("table/", name)));
    let sources = arns.iter().map(|arn| source(context, arn));
    let mut sources = sources.collect::<Result<BTreeSet<_>>>()?;
    let (Some(arn), Some(last)) = (arns.first(), sources.pop_last()) else {
        return Ok(None);
    };
    let refuse = |what: &str| Err(Error::client("ValidationException", what));
    match last {
        None if call.operation() == "DeleteTable" && !regions(context, arn)?.is_empty() => {
            refuse("With this emulator, delete the table's replicas first.")
        }
        None => Ok(None),
        Some(_) if !sources.is_empty() => refuse(
            "With this emulator, a request cannot mix tables that were created in two Regions.",
        ),
        Some(region) => {
            let home = Context {
                region,
                ..context.clone()
            };
            serve(call, &home, arn, &input).await.map(Some)
        }
    }
}

async fn serve(call: &Call, home: &Context, arn: &str, input: &Value) -> Reply {
    let context = &call.context;
    match call.operation() {
        "DescribeTable" | "DeleteTable" => {
            let name = json!({ "TableName": arn.rsplit('/').next() });
            let mut output = home.fetch_json("DescribeTable", name).await?;
            if call.operation() == "DeleteTable" {
                output = json!({ "TableDescription": output.member("Table") });
            }
            show_description(call, arn, &mut output).await?;
            if call.operation() == "DeleteTable" {
                set_source(context, arn, None).await?;
                key_access::replace(context, arn, None).await?;
            }
            return call.respond(output);
        }
        "CreateTable" => {
            let message = format!("Table already exists: {}", input.text("TableName"));
            return Err(Error::client("ResourceInUseException", message));
        }
        operation if DATA_OPERATIONS.contains(&operation) => {
            for name in table_names(input) {
                check_key(context, name).await?;
            }
        }
        operation if operation.starts_with("Describe") => {}
        operation => {
            let message = format!("With this emulator, call {operation} in {}.", home.region);
            return Err(Error::client("ValidationException", message));
        }
    }
    home.send(Request::from_parts(call.head.clone(), call.take_body()))
        .await
}

/// The replicas come with the last page.
async fn list(call: &Call, input: &Value) -> Reply {
    let prefix = call.context.arn("table/", "");
    let replicas = all(&call.context)?;
    let mut response = call.exchange_json(input).await?;
    let output = response.body_mut();
    if output.non_empty("LastEvaluatedTableName").is_none() {
        let listed = output.items("TableNames").iter().filter_map(Value::as_str);
        let own = replicas.iter().filter_map(|it| it.strip_prefix(&prefix));
        let names = json!(BTreeSet::from_iter(listed.chain(own)));
        output.set("TableNames", names);
    }
    reply(response)
}
