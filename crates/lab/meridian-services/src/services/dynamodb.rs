//! DynamoDB: a table key under a grant, which each caller must also be able to decrypt.

mod backups;
mod replicas;
mod stand_ins;

use kms_types::Region;
use serde_json::{Value, json};
use std::collections::BTreeSet;

use crate::{
    Call,
    cache::MINUTE_MS,
    call::{Reply, reply},
    context::{Context, arn_account, arn_region, parse_region},
    error::{Error, KeyProblem, KmsError, Result, ResultExt},
    json::JsonExt,
    key_access::{self, Availability, GrantedResource, KeyAccess},
    kms::DataKey,
    settings::{Settings, adopted},
};

const MANAGED_KEY: &str = "alias/aws/dynamodb";
const TABLE_KEY_TTL_MS: u64 = 5 * MINUTE_MS;
/// AWS takes 13 to 75 minutes to mark a table inaccessible, and 18 to 57 to make it active again.
const ACCESS: KeyAccess = KeyAccess::new(30 * MINUTE_MS, Some(30 * MINUTE_MS));
const ARCHIVING_MS: u64 = 10 * MINUTE_MS;
const INACCESSIBLE: &str = "INACCESSIBLE_ENCRYPTION_CREDENTIALS";
const GRANTED: [&str; 7] = [
    "DescribeKey",
    "GenerateDataKey",
    "Encrypt",
    "Decrypt",
    "ReEncryptFrom",
    "ReEncryptTo",
    "RetireGrant",
];
const DATA_OPERATIONS: [&str; 13] = [
    "BatchExecuteStatement",
    "BatchGetItem",
    "BatchWriteItem",
    "DeleteItem",
    "ExecuteStatement",
    "ExecuteTransaction",
    "GetItem",
    "PutItem",
    "Query",
    "Scan",
    "TransactGetItems",
    "TransactWriteItems",
    "UpdateItem",
];

pub(super) async fn handle(call: &Call) -> Reply {
    if let Some(reply) = stand_ins::handle(call).await.map_kms(translate)? {
        return Ok(reply);
    }
    if matches!(
        call.operation(),
        "CreateBackup" | "RestoreTableToPointInTime"
    ) {
        let input = call.input()?;
        let name = ["TableName", "SourceTableName", "SourceTableArn"]
            .map(|it| input.text(it))
            .into_iter()
            .max();
        if !refresh(
            &call.context,
            &call.context.arn("table/", name.unwrap_or_default()),
        )
        .await
        .map_kms(translate)?
        {
            call.unchecked_read()?;
        }
    }
    let reply = match call.operation() {
        "CreateTable" | "UpdateTable" | "DescribeTable" | "DeleteTable" => manage_table(call).await,
        "CreateBackup" => backups::create(call).await,
        "DeleteBackup" => backups::delete(call).await,
        "RestoreTableFromBackup" | "RestoreTableToPointInTime" => backups::restore(call).await,
        operation if DATA_OPERATIONS.contains(&operation) => access_items(call).await,
        _ => {
            call.forward_other(&["UpdateContinuousBackups", "UpdateTimeToLive"])
                .await
        }
    };
    reply.map_kms(translate)
}

/// Returns the Regions of a table's other replicas.
pub(crate) async fn replica_regions(context: &Context, name: &str) -> Result<BTreeSet<Region>> {
    let mut table = json!({});
    stand_ins::show(context, &context.arn("table/", name), &mut table)?;
    if table.items("Replicas").is_empty() {
        let input = json!({ "TableName": name });
        table = context
            .fetch_json("DescribeTable", input)
            .await?
            .member("Table")
            .clone();
    }
    let replicas = table.items("Replicas").iter();
    replicas
        .map(|it| parse_region(it.text("RegionName")))
        .collect()
}

fn translate(error: &KmsError) -> Error {
    let (status, code, prefix) = match error.problem() {
        KeyProblem::Denied => (400, "AccessDeniedException", "KMS key access denied error"),
        KeyProblem::Disabled => (400, "ValidationException", "KMS key disabled error"),
        KeyProblem::NotFound | KeyProblem::InvalidState => {
            (400, "ValidationException", "KMS validation error")
        }
        KeyProblem::WrongType => (500, "InternalServerError", "KMS internal error"),
    };
    // The Java SDK has no class for AccessDeniedException.
    let class = if error.problem() == KeyProblem::Denied {
        "AWSKMSException"
    } else {
        &error.code
    };
    Error::api(
        status,
        code,
        format!(
            "{prefix}: com.amazonaws.services.kms.model.{class}: {}",
            error.relayed()
        ),
    )
}

async fn manage_table(call: &Call) -> Reply {
    let context = &call.context;
    let mut input = call.input()?;
    let arn = context.arn("table/", input.text("TableName"));
    let specification = input.member("SSESpecification").clone();
    let changes_key = call.operation == "UpdateTable" && !specification.is_null();
    if matches!(call.operation(), "DescribeTable" | "UpdateTable") {
        // Neither needs the key.
        drop(refresh(context, &arn).await.split_kms()?);
    }
    if changes_key && let Some(table) = context.store().get::<GrantedResource>(&arn)? {
        context.kms_as_grantee().decrypt(&table.data_key).await?;
    }
    let table = create_table_key(context, &arn, requested_key(&specification)).await?;
    // The emulator is told of no key, so that it cannot report an outdated one later.
    if !specification.is_null() {
        input.set("SSESpecification", json!({ "Enabled": false }));
    }
    let response = replicas::exchange(call, &arn, &input).await;
    let mut response = context
        .retire_on_error(table.as_ref().map(|it| &it.grant), response)
        .await?;
    if changes_key || matches!(call.operation(), "CreateTable" | "DeleteTable") {
        key_access::replace(context, &arn, table).await?;
        if let Some(settings) = settings(context, &arn).await? {
            settings
                .accept(context, own_key(context, &arn)?.as_deref())
                .await?;
        }
    }
    show_description(call, &arn, response.body_mut()).await?;
    reply(response)
}

/// Updates the record of a table. Returns `false` if the table's key cannot be checked.
async fn refresh(context: &Context, arn: &str) -> Result<bool> {
    let context = &context
        .in_account(arn_account(arn).unwrap_or(context.account))
        .as_root();
    let Some(settings) = settings(context, arn).await? else {
        return key_access::replace(context, arn, None).await.map(|()| true);
    };
    if settings.replaces(context, own_key(context, arn)?.as_deref())? {
        let key = settings.key.as_deref();
        let Some(table) = adopted(context, key, create_table_key(context, arn, key).await).await?
        else {
            return Ok(false);
        };
        key_access::replace(context, arn, table).await?;
    }
    settings
        .accept(context, own_key(context, arn)?.as_deref())
        .await
        .map(|()| true)
}

/// Returns `None` if the table does not exist.
async fn settings(context: &Context, arn: &str) -> Result<Option<Settings>> {
    let context = &context.in_region(arn_region(arn)).await?;
    let name = arn.rsplit('/').next().unwrap_or_default();
    let Some(output) = context
        .fetch_json("DescribeTable", json!({ "TableName": name }))
        .await
        .optional()?
    else {
        return Settings::forget(context, name).await.map(|()| None);
    };
    let table = output.member("Table");
    let encryption = table.member("SSEDescription");
    let key = encryption
        .non_empty("KMSMasterKeyArn")
        .filter(|_| encryption.text("Status") == "ENABLED");
    let creation = json!([table.member("CreationDateTime"), table.member("TableId")]);
    Settings::new(context, name, creation, key).map(Some)
}

fn own_key(context: &Context, arn: &str) -> Result<Option<String>> {
    Ok(context
        .store()
        .get::<GrantedResource>(arn)?
        .map(|it| it.data_key.ciphertext))
}

/// Corrects the description of the table in a response.
async fn show_description(call: &Call, arn: &str, output: &mut Value) -> Result<()> {
    let context = &call.context;
    let member = if call.operation == "DescribeTable" {
        "Table"
    } else {
        "TableDescription"
    };
    if let Some(description) = output.get_mut(member) {
        stand_ins::show(context, arn, description)?;
        replicas::show(context, arn, description)?;
        match key_access::load(context, arn).await? {
            Some(table) => show(context, &table, description),
            None if description.member("SSEDescription").text("Status") == "ENABLED" => {
                call.count_unchecked()
            }
            None => drop(description.remove("SSEDescription")),
        }
    }
    Ok(())
}

/// Returns the key of an `SSESpecification`, or `None` for the AWS owned key.
fn requested_key(specification: &Value) -> Option<&str> {
    let key = specification
        .non_empty("KMSMasterKeyId")
        .unwrap_or(MANAGED_KEY);
    specification.is_true("Enabled").then_some(key)
}

async fn create_table_key(
    context: &Context,
    arn: &str,
    key: Option<&str>,
) -> Result<Option<GrantedResource>> {
    let Some(key) = key else {
        return Ok(None);
    };
    let pairs = encryption_context(context, arn);
    let key_arn = context.kms().resolve(key).await?;
    let grant = context
        .kms()
        .create_grant(&key_arn, &pairs, &GRANTED)
        .await?;
    let data_key = context.kms_as_grantee().generate(&key_arn, pairs).await;
    let data_key = context.retire_on_error(Some(&grant), data_key).await?;
    Ok(Some(GrantedResource {
        data_key,
        grant,
        access: ACCESS,
    }))
}

fn encryption_context(context: &Context, arn: &str) -> Value {
    json!({
        "aws:dynamodb:tableName": arn.rsplit('/').next(),
        "aws:dynamodb:subscriberId": context.account.to_string(),
    })
}

fn show(context: &Context, table: &GrantedResource, description: &mut Value) {
    let mut encryption =
        json!({ "Status": "ENABLED", "SSEType": "KMS", "KMSMasterKeyArn": table.data_key.key_arn });
    match table.access.availability(context.now) {
        Availability::Available => {}
        Availability::Inaccessible { since } => {
            encryption.set("InaccessibleEncryptionDateTime", since.as_secs_f64());
            description.set("TableStatus", INACCESSIBLE);
        }
        Availability::Lost { since } => {
            let is_archived = context.now.millis_since(since) >= ARCHIVING_MS;
            description.set(
                "TableStatus",
                if is_archived { "ARCHIVED" } else { "ARCHIVING" },
            );
            description.set(
                "ArchivalSummary",
                json!({ "ArchivalDateTime": since.as_secs_f64(), "ArchivalReason": INACCESSIBLE }),
            );
        }
    }
    description.set("SSEDescription", encryption);
}

async fn access_items(call: &Call) -> Reply {
    let context = &call.context;
    let input = call.input()?;
    let names = table_names(&input);
    if names.is_empty() {
        call.unchecked_read()?;
    }
    for name in names {
        let arn = context.arn("table/", name);
        if !refresh(context, &arn).await? {
            check_named_key(call, &arn).await?;
            continue;
        }
        check_key(context, name).await?;
    }
    call.forward().await
}

/// Checks the caller of a table that has no data key, because its key refuses the root.
async fn check_named_key(call: &Call, arn: &str) -> Result<()> {
    let context = &call.context;
    let owner = context.in_account(arn_account(arn).unwrap_or(context.account));
    let Some(key) = settings(&owner, arn).await?.and_then(|it| it.key) else {
        return call.unchecked_read();
    };
    let data_key = DataKey::unknown(&key, encryption_context(&owner, arn));
    context.kms().check_decrypt(&data_key).await
}

async fn check_key(context: &Context, name: &str) -> Result<()> {
    let arn = context.arn("table/", name);
    if let Some(table) = context.store().get::<GrantedResource>(&arn)? {
        context
            .kms()
            .decrypt_cached(&table.data_key, TABLE_KEY_TTL_MS)
            .await?;
        match table.access.availability(context.now) {
            Availability::Available => {}
            // The caller may still use a key whose grant has been revoked.
            Availability::Inaccessible { .. } => {
                drop(context.kms_as_grantee().decrypt(&table.data_key).await?)
            }
            Availability::Lost { .. } => {
                return Err(Error::client(
                    "ResourceNotFoundException",
                    format!("Table {name} is archived: {INACCESSIBLE}"),
                ));
            }
        }
    }
    Ok(())
}

fn table_names(input: &Value) -> BTreeSet<&str> {
    let actions = input
        .items("TransactItems")
        .iter()
        .filter_map(Value::as_object)
        .flat_map(|it| it.values());
    let requests = actions
        .chain(input.items("Statements"))
        .chain(input.items("TransactStatements"))
        .chain([input]);
    let named = requests.filter_map(|it| {
        it.non_empty("TableName")
            .or(statement_table(it.text("Statement")))
    });
    let batched = input
        .member("RequestItems")
        .as_object()
        .into_iter()
        .flatten();
    named
        .chain(batched.map(|(name, _)| name.as_str()))
        .collect()
}

/// Returns the table of a PartiQL statement.
fn statement_table(statement: &str) -> Option<&str> {
    let mut words = statement
        .split(|c: char| c.is_whitespace() || "*();".contains(c))
        .filter(|word| !word.is_empty());
    words.find(|word| {
        ["FROM", "INTO", "UPDATE"]
            .iter()
            .any(|it| it.eq_ignore_ascii_case(word))
    })?;
    let word = words.next()?;
    match word.strip_prefix('"') {
        Some(quoted) => quoted.split('"').next(),
        None => word.split('.').next(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_of_a_statement_is_found() {
        for (statement, table) in [
            (r#"select "from" from "a.b"."index" where x = 1"#, "a.b"),
            ("INSERT INTO orders VALUE {'note': ' from me'}", "orders"),
            ("UPDATE\n\"orders\" SET a = 1", "orders"),
            ("EXISTS(SELECT * FROM orders.by_day)", "orders"),
        ] {
            assert_eq!(statement_table(statement), Some(table));
        }
    }
}
