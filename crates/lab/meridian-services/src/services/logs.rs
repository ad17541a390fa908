//! CloudWatch Logs, which uses a log group's key as its own service principal.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;

use crate::{
    Call,
    call::{Reply, reply},
    context::{Context, arn_account, arn_region},
    error::{Error, KeyProblem, KmsError, Result, ResultExt},
    full,
    json::JsonExt,
    kms::DataKey,
    settings::{Settings, if_checkable},
};

const KEYLESS: [&str; 4] = [
    "CreateLogStream",
    "DeleteLogStream",
    "DeleteRetentionPolicy",
    "PutRetentionPolicy",
];

#[derive(Default, Serialize, Deserialize)]
struct LogGroup {
    /// The key for new events.
    key_arn: Option<String>,
    /// A data key for each KMS key under which events have been written, by ARN.
    data_keys: BTreeMap<String, DataKey>,
}

pub(super) async fn handle(call: &Call) -> Reply {
    let context = &call.context;
    let input = call.input()?;
    let members = ["logGroupName", "logGroupIdentifier", "resourceIdentifier"];
    let arn = group_arn(
        context,
        members
            .iter()
            .find_map(|it| input.non_empty(it))
            .unwrap_or_default(),
    );
    match call.operation() {
        "CreateLogGroup" | "DeleteLogGroup" => {
            let key_arn = validate_key(context, &arn, &input).await?;
            let response = call.exchange().await?;
            let group = key_arn.is_some().then(|| LogGroup {
                key_arn,
                ..LogGroup::default()
            });
            context.store().put(&arn, &group).await?;
            accept(context, &arn).await?;
            Ok(response.map(full))
        }
        "AssociateKmsKey" | "DisassociateKmsKey" if arn.contains(":log-group:") => {
            associate(call, &arn, &input).await
        }
        "DescribeLogGroups" => describe(call, &input).await,
        "PutLogEvents" => put_events(call, &arn).await,
        "GetLogEvents" | "FilterLogEvents" | "StartQuery" => {
            check_read(call, &arn).await?;
            for name in [
                input.items("logGroupNames"),
                input.items("logGroupIdentifiers"),
            ]
            .concat()
            {
                check_read(call, &group_arn(context, name.as_str().unwrap_or_default())).await?;
            }
            call.forward().await
        }
        _ => call.forward_other(&KEYLESS).await,
    }
}

/// Neither moto nor MiniStack implements the two operations that change a group's key.
async fn associate(call: &Call, arn: &str, input: &Value) -> Reply {
    let context = &call.context;
    if settings(context, arn).await?.is_none() {
        return Err(Error::client(
            "ResourceNotFoundException",
            "The specified log group does not exist.",
        ));
    }
    drop(refresh(context, arn).await.split_kms()?);
    let key_arn = validate_key(context, arn, input).await?;
    context
        .store()
        .put(
            arn,
            &LogGroup {
                key_arn,
                ..load(context, arn)?
            },
        )
        .await?;
    accept(context, arn).await?;
    call.respond(json!({}))
}

/// Updates the record of a group. Returns `false` if the group's key cannot be checked.
async fn refresh(context: &Context, arn: &str) -> Result<bool> {
    let Some(settings) = settings(context, arn).await? else {
        return context.store().remove(arn).await.map(|()| true);
    };
    let mut group = load(context, arn)?;
    if settings.replaces(context, group.version().as_deref())? {
        if !settings.is_same_resource(context)? {
            group.data_keys.clear();
        }
        group.key_arn = None;
        if let Some(key) = &settings.key {
            // On AWS too, only the service uses the key, so its refusal is that of every read.
            let generated = context
                .kms_as_service(arn)
                .generate(key, json!({ "aws:logs:arn": arn }))
                .await;
            let Some(data_key) = if_checkable(context, key, generated).await? else {
                return Ok(false);
            };
            group.key_arn = Some(data_key.key_arn.clone());
            group.data_keys.insert(data_key.key_arn.clone(), data_key);
        }
        context.store().put(arn, &group).await?;
    }
    settings
        .accept(context, group.version().as_deref())
        .await
        .map(|()| true)
}

async fn accept(context: &Context, arn: &str) -> Result<()> {
    match settings(context, arn).await? {
        Some(settings) => {
            settings
                .accept(context, load(context, arn)?.version().as_deref())
                .await
        }
        None => Ok(()),
    }
}

/// Returns `None` if the group does not exist.
async fn settings(context: &Context, arn: &str) -> Result<Option<Settings>> {
    let owner = arn_account(arn).unwrap_or(context.account);
    let context = &context.in_account(owner).in_region(arn_region(arn)).await?;
    let name = arn.rsplit(':').next().unwrap_or_default();
    let found = context
        .fetch_json("DescribeLogGroups", json!({ "logGroupNamePrefix": name }))
        .await;
    let found = found.optional()?.unwrap_or_default();
    let group = found
        .items("logGroups")
        .iter()
        .find(|it| it.text("logGroupName") == name);
    if group.is_none() {
        Settings::forget(context, name).await?;
    }
    let read = |it: &Value| {
        Settings::new(
            context,
            name,
            it.member("creationTime").clone(),
            it.non_empty("kmsKeyId"),
        )
    };
    group.map(read).transpose()
}

impl LogGroup {
    fn version(&self) -> Option<String> {
        self.key_arn
            .clone()
            .or(self.data_keys.keys().next().map(|_| String::new()))
    }
}

async fn describe(call: &Call, input: &Value) -> Reply {
    let mut response = call.exchange_json(input).await?;
    for description in response.body_mut().items_mut("logGroups") {
        let arn = group_arn(&call.context, description.text("logGroupName"));
        if call.context.store().get::<LogGroup>(&arn)?.is_some() {
            drop(refresh(&call.context, &arn).await.split_kms()?);
        }
        match call.context.store().get(&arn)? {
            Some(LogGroup {
                key_arn: Some(key), ..
            }) => description.set("kmsKeyId", key),
            Some(_) => drop(description.remove("kmsKeyId")),
            None if description.non_empty("kmsKeyId").is_some() => call.count_unchecked(),
            None => {}
        }
    }
    reply(response)
}

async fn put_events(call: &Call, arn: &str) -> Reply {
    let context = &call.context;
    if !refresh(context, arn)
        .await
        .map_kms(|error| translate(error, arn))?
    {
        call.count_unchecked();
        return call.forward().await;
    }
    let Some(key) = load(context, arn)?.key_arn else {
        return call.forward().await;
    };
    let data_key = generate(context, arn, &key).await?;
    let response = call.exchange().await?;
    let remember = |group: &mut LogGroup| {
        group.data_keys.entry(key).or_insert(data_key);
    };
    context.store().update(arn, remember).await?;
    Ok(response.map(full))
}

async fn check_read(call: &Call, arn: &str) -> Result<()> {
    let context = &call.context;
    if !refresh(context, arn)
        .await
        .map_kms(|error| translate(error, arn))?
    {
        return call.unchecked_read();
    }
    let group = load(context, arn)?;
    // Any events are from the emulator itself, such as a function's output.
    if let Some(key) = group
        .key_arn
        .as_ref()
        .filter(|_| group.data_keys.is_empty())
    {
        generate(context, arn, key).await?;
    }
    for data_key in group.data_keys.values() {
        context
            .kms_as_service(arn)
            .decrypt(data_key)
            .await
            .map_kms(|error| translate(error, arn))?;
    }
    Ok(())
}

/// Returns the ARN of the key that `input` names, if any.
async fn validate_key(context: &Context, arn: &str, input: &Value) -> Result<Option<String>> {
    match input.non_empty("kmsKeyId") {
        Some(key) => Ok(Some(generate(context, arn, key).await?.key_arn)),
        None => Ok(None),
    }
}

async fn generate(context: &Context, arn: &str, key: &str) -> Result<DataKey> {
    context
        .kms_as_service(arn)
        .generate(key, json!({ "aws:logs:arn": arn }))
        .await
        .map_kms(|error| translate(error, arn))
}

fn load(context: &Context, arn: &str) -> Result<LogGroup> {
    Ok(context.store().get(arn)?.unwrap_or_default())
}

fn group_arn(context: &Context, name: &str) -> String {
    context.arn("log-group:", name.trim_end_matches(":*"))
}

fn translate(error: &KmsError, arn: &str) -> Error {
    match error.problem() {
        KeyProblem::Denied => Error::client(
            "AccessDeniedException",
            format!(
                "The specified KMS key does not exist or is not allowed to be used with Arn '{arn}'"
            ),
        ),
        _ => Error::client("InvalidParameterException", error.relayed()),
    }
}
