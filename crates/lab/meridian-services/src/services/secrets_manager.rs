//! Secrets Manager: a data key for each version of a secret, in each of its Regions.

mod other_account;

use kms_types::Region;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

use crate::{
    Call,
    call::{Reply, reply},
    context::{Context, arn_account, arn_region, parse_region, replica_arn},
    error::{Error, KeyProblem, KmsError, Result, ResultExt},
    json::JsonExt,
    kms::DataKey,
    protocol::new_uuid,
    settings::adopted,
};

const DEFAULT_KEY: &str = "alias/aws/secretsmanager";
const KEYLESS: [&str; 7] = [
    "CancelRotateSecret",
    "DeleteResourcePolicy",
    "GetRandomPassword",
    "GetResourcePolicy",
    "PutResourcePolicy",
    "RestoreSecret",
    "UpdateSecretVersionStage",
];

/// The record of a secret or a replica, stored under its ARN. Each version has its own record.
#[derive(Default, Serialize, Deserialize)]
struct Secret {
    /// Stands in for the data key of a version that the emulator has rotated in or replicated.
    latest: Option<DataKey>,
    /// The key of a replica, which moto does not store.
    replica_key: Option<String>,
    /// By Region.
    replicas: BTreeMap<String, Replica>,
}

#[derive(Serialize, Deserialize)]
struct Replica {
    key: String,
    failure: Option<String>,
}

pub(super) async fn handle(call: &Call) -> Reply {
    let context = &call.context;
    let input = call.input()?;
    let mut response = match call.operation() {
        "GetSecretValue" | "DescribeSecret"
            if let Some(owner) =
                arn_account(input.text("SecretId")).filter(|it| *it != context.account) =>
        {
            return other_account::read(call, &context.in_account(owner), input).await;
        }
        "CreateSecret" => return create(call, input).await,
        "PutSecretValue" | "UpdateSecret" => return update(call, input).await,
        "ReplicateSecretToRegions" => {
            let description = describe(context, input.text("SecretId")).await?;
            add_replicas(context, &description, &input).await?;
            let mut output = json!({ "ARN": description.text("ARN") });
            show_replication(context, &mut output)?;
            return call.respond(output);
        }
        "RemoveRegionsFromReplication" => return remove_replicas(call, &input).await,
        "GetSecretValue" | "BatchGetSecretValue" | "DescribeSecret" | "DeleteSecret" => {
            call.exchange_json(&input).await?
        }
        _ => return call.forward_other(&KEYLESS).await,
    };
    let output = response.body_mut();
    match call.operation() {
        "GetSecretValue" => check_read(context, output).await?,
        "BatchGetSecretValue" => check_batch(context, output).await?,
        "DescribeSecret" => show_replication(context, output)?,
        _ if input.is_true("ForceDeleteWithoutRecovery") => {
            forget(context, output.text("ARN")).await?
        }
        _ => {}
    }
    reply(response)
}

/// Decrypts the data key of `value`, a result of GetSecretValue.
pub(super) async fn check_read(context: &Context, value: &Value) -> Result<()> {
    let [arn, version] = ["ARN", "VersionId"].map(|name| value.text(name));
    let checked = async {
        match adopt(context, arn, version).await? {
            true => Ok(decrypt_version(context, arn, version).await?.is_some()),
            false => check_named_key(context, arn, version).await,
        }
    };
    match checked.await.map_kms(decryption_error)? {
        true => Ok(()),
        false => context
            .front
            .unchecked_read("secretsmanager:GetSecretValue"),
    }
}

/// Checks the caller of a version that has no data key, because its key refuses the root.
async fn check_named_key(context: &Context, arn: &str, version: &str) -> Result<bool> {
    let owner = context.in_account(arn_account(arn).unwrap_or(context.account));
    let Some(description) = describe(&owner, arn).await.optional()? else {
        return Ok(false);
    };
    let data_key = DataKey::unknown(key_of(&description), encryption_context(arn, version));
    context.kms().check_decrypt(&data_key).await.map(|()| true)
}

/// Gives a data key to a version that was written past the front. Returns `false` if that fails.
async fn adopt(context: &Context, arn: &str, version: &str) -> Result<bool> {
    if !version_keys(context, arn, version)?.is_empty() || load(context, arn)?.replica_key.is_some()
    {
        return Ok(true);
    }
    let owner = context
        .in_account(arn_account(arn).unwrap_or(context.account))
        .as_root();
    let Some(description) = describe(&owner, arn).await.optional()? else {
        return Ok(false);
    };
    let generated = owner
        .kms()
        .generate(key_of(&description), encryption_context(arn, version))
        .await;
    match adopted(&owner, Some(key_of(&description)), generated).await? {
        Some(data_key) => save_version(context, data_key).await.map(|()| true),
        None => Ok(false),
    }
}

async fn check_batch(context: &Context, output: &mut Value) -> Result<()> {
    let mut values = Vec::new();
    let mut errors = output.items("Errors").to_vec();
    for value in output.items("SecretValues") {
        match check_read(context, value).await {
            Ok(()) => values.push(value.clone()),
            Err(Error::Api { code, message, .. }) => {
                errors.push(json!({
                    "SecretId": value.text("Name"),
                    "ErrorCode": code,
                    "Message": message,
                }));
            }
            Err(error) => return Err(error),
        }
    }
    output.set("SecretValues", values);
    output.set("Errors", errors);
    Ok(())
}

async fn create(call: &Call, input: Value) -> Reply {
    let context = &call.context;
    // The emulator refuses a second creation or treats it as a retry. Neither may be rolled back.
    let existing = describe(context, input.text("Name")).await.optional()?;
    if existing.is_some_and(|it| it.text("Name") == input.text("Name")) {
        return call.forward().await;
    }
    // The encryption context contains the ARN, which is known only once the secret exists.
    let mut primary_only = input.clone();
    primary_only.remove("AddReplicaRegions");
    let mut response = call.exchange_json(&primary_only).await?;
    let output = response.body_mut();
    let arn = output.text("ARN");
    let key = key_of(&input);
    let encrypted = async {
        context.store().put(arn, &Secret::default()).await?;
        validate_key(context, arn, key).await?;
        if has_value(&input) {
            let version = output.text("VersionId");
            save_version(context, generate(context, arn, version, key).await?).await?;
        }
        if !input.items("AddReplicaRegions").is_empty() {
            add_replicas(context, &describe(context, arn).await?, &input).await?;
        }
        Ok(())
    };
    if let Err(error) = encrypted.await {
        context
            .fetch_json(
                "DeleteSecret",
                json!({ "SecretId": arn, "ForceDeleteWithoutRecovery": true }),
            )
            .await?;
        forget(context, arn).await?;
        return Err(error);
    }
    show_replication(context, output)?;
    reply(response)
}

async fn update(call: &Call, mut input: Value) -> Reply {
    let context = &call.context;
    let description = describe(context, input.text("SecretId")).await?;
    let arn = description.text("ARN");
    let sets_key = input.get("KmsKeyId").is_some();
    let key = key_of(if sets_key { &input } else { &description }).to_owned();
    if sets_key {
        validate_key(context, arn, &key).await?;
    }
    let token = input
        .non_empty("ClientRequestToken")
        .map_or_else(new_uuid, str::to_owned);
    input.set("ClientRequestToken", token.as_str());
    let mut data_key = None;
    if has_value(&input) && version_keys(context, arn, &token)?.is_empty() {
        data_key = Some(generate(context, arn, &token, &key).await?);
    } else if has_value(&input) {
        // A retry, whose value is compared with the stored one.
        decrypt_version(context, arn, &token)
            .await
            .map_kms(decryption_error)?;
    }
    let response = call.exchange_json(&input).await?;
    if key != key_of(&description) {
        add_key_to_versions(context, &description, &key).await?;
    }
    if let Some(mut data_key) = data_key {
        let version = response.body().text("VersionId");
        // MiniStack's UpdateSecret ignores the token.
        if version != token {
            data_key = generate(context, arn, version, &key).await?;
        }
        save_version(context, data_key).await?;
        update_replicas(context, arn, version).await?;
    }
    reply(response)
}

async fn validate_key(context: &Context, arn: &str, key: &str) -> Result<()> {
    if key == DEFAULT_KEY {
        return Ok(());
    }
    let trial = context
        .kms()
        .generate(key, encryption_context(arn, "RequestToValidateKeyAccess"))
        .await;
    context
        .kms()
        .decrypt(&trial.map_kms(key_error)?)
        .await
        .map_kms(key_error)
        .map(drop)
}

/// Encrypts the staged versions under `key` too. AWS silently skips this if KMS refuses.
async fn add_key_to_versions(context: &Context, description: &Value, key: &str) -> Result<()> {
    let arn = description.text("ARN");
    for version in staged_versions(description) {
        if let Ok(Some(plaintext)) = decrypt_version(context, arn, version).await.split_kms()?
            && let Ok(data_key) = context
                .kms()
                .encrypt(key, &plaintext, encryption_context(arn, version))
                .await
                .split_kms()?
        {
            save_version(context, data_key).await?;
        }
    }
    Ok(())
}

async fn add_replicas(context: &Context, description: &Value, input: &Value) -> Result<()> {
    let arn = description.text("ARN");
    let mut plaintexts = Vec::new();
    for version in staged_versions(description) {
        let plaintext = decrypt_version(context, arn, version)
            .await
            .map_kms(decryption_error)?;
        plaintexts.extend(plaintext.map(|plaintext| (version, plaintext)));
    }
    if context.store().get::<Secret>(arn)?.is_none() {
        context.store().put(arn, &Secret::default()).await?;
    }
    for wanted in input.items("AddReplicaRegions") {
        let region = wanted.text("Region");
        let key = key_of(wanted);
        let replica = replica_arn(arn, region);
        let failure = match encrypt_replica(context, &replica, key, &plaintexts).await {
            Ok((trial, data_keys)) => {
                let force = input.is_true("ForceOverwriteReplicaSecret");
                let request = json!({
                    "SecretId": arn,
                    "AddReplicaRegions": [wanted],
                    "ForceOverwriteReplicaSecret": force,
                });
                let output = context
                    .fetch_json("ReplicateSecretToRegions", request)
                    .await?;
                let mut statuses = output.items("ReplicationStatus").iter();
                let status = statuses.rfind(|it| it.text("Region") == region);
                let failed = status.filter(|it| it.text("Status") == "Failed");
                if failed.is_none() {
                    let record = Secret {
                        latest: Some(trial),
                        replica_key: Some(key.to_owned()),
                        ..Secret::default()
                    };
                    context.store().put(&replica, &record).await?;
                    for data_key in data_keys {
                        save_version(context, data_key).await?;
                    }
                }
                failed.map(|it| it.text("StatusMessage").to_owned())
            }
            Err(error) => Some(replication_failure(error)),
        };
        // The record of a removed replica stays, and must not make a failed one count as a copy.
        if failure.is_some()
            && !load(context, arn)?.replicas.contains_key(region)
            && load(context, &replica)?.replica_key.is_some()
        {
            let forget = |it: &mut Secret| it.replica_key = None;
            context.store().update(&replica, forget).await?;
        }
        set_replica(
            context,
            arn,
            region,
            Replica {
                key: key.to_owned(),
                failure,
            },
        )
        .await?;
    }
    Ok(())
}

/// Returns a trial data key and the data keys of the versions, under the replica's key.
async fn encrypt_replica(
    context: &Context,
    arn: &str,
    key: &str,
    plaintexts: &[(&str, String)],
) -> Result<(DataKey, Vec<DataKey>)> {
    let context = in_replica_region(context, arn_region(arn)).await?;
    let trial = context
        .kms()
        .generate(key, encryption_context(arn, "RequestToValidateKeyAccess"))
        .await?;
    let mut data_keys = Vec::new();
    for (version, plaintext) in plaintexts {
        data_keys.push(
            context
                .kms()
                .encrypt(key, plaintext, encryption_context(arn, version))
                .await?,
        );
    }
    Ok((trial, data_keys))
}

/// AWS replicates in the background, so the writer must not wait for a lost Region.
async fn in_replica_region(context: &Context, name: &str) -> Result<Context> {
    let region = parse_region(name)?;
    if context.front.cluster.has_outage(&region) {
        let reason = "it has an outage".into();
        return Err(Error::RegionDown { region, reason });
    }
    context.in_region(name).await
}

async fn update_replicas(context: &Context, arn: &str, version: &str) -> Result<()> {
    for (region, mut replica) in load(context, arn)?.replicas {
        let target = replica_arn(arn, &region);
        if load(context, &target)?.replica_key.is_none() {
            continue;
        }
        let replicated = async {
            let context = in_replica_region(context, &region).await?;
            save_version(
                &context,
                generate(&context, &target, version, &replica.key).await?,
            )
            .await
        };
        replica.failure = replicated.await.err().map(replication_failure);
        set_replica(context, arn, &region, replica).await?;
    }
    Ok(())
}

/// Returns the Regions in which the secret has a replica. One whose creation failed has no key.
pub(crate) async fn replica_regions(context: &Context, id: &str) -> Result<BTreeSet<Region>> {
    let description = describe(context, id).await?;
    let arn = description.text("ARN");
    let mut regions = BTreeSet::new();
    for region in load(context, arn)?.replicas.keys() {
        if load(context, &replica_arn(arn, region))?
            .replica_key
            .is_some()
        {
            regions.insert(parse_region(region)?);
        }
    }
    Ok(regions)
}

async fn remove_replicas(call: &Call, input: &Value) -> Reply {
    let context = &call.context;
    let description = describe(context, input.text("SecretId")).await?;
    let arn = description.text("ARN");
    let mut response = call.exchange_json(input).await?;
    for region in input.items("RemoveReplicaRegions") {
        let region = region.as_str().unwrap_or_default();
        // The replica's data keys stay, because the emulator may keep serving it.
        context
            .store()
            .update(arn, |it: &mut Secret| drop(it.replicas.remove(region)))
            .await?;
    }
    response.body_mut().set("ARN", arn);
    show_replication(context, response.body_mut())?;
    reply(response)
}

async fn set_replica(context: &Context, arn: &str, region: &str, replica: Replica) -> Result<()> {
    context
        .store()
        .update(arn, |it: &mut Secret| {
            drop(it.replicas.insert(region.to_owned(), replica))
        })
        .await
}

/// Corrects the key and the replication status in a description.
fn show_replication(context: &Context, output: &mut Value) -> Result<()> {
    let secret = load(context, output.text("ARN"))?;
    if let Some(key) = secret.replica_key {
        output.set("KmsKeyId", key);
    }
    if key_of(output) == DEFAULT_KEY {
        output.remove("KmsKeyId");
    }
    let status = |(region, replica): (&String, &Replica)| {
        json!({
            "Region": region,
            "KmsKeyId": replica.key,
            "Status": if replica.failure.is_some() { "Failed" } else { "InSync" },
            "StatusMessage": replica.failure.as_deref().unwrap_or("Replication succeeded"),
        })
    };
    if !secret.replicas.is_empty() {
        output.set(
            "ReplicationStatus",
            secret.replicas.iter().map(status).collect::<Value>(),
        );
    }
    Ok(())
}

async fn generate(context: &Context, arn: &str, version: &str, key: &str) -> Result<DataKey> {
    context
        .kms()
        .generate(key, encryption_context(arn, version))
        .await
        .map_kms(encryption_error)
}

/// Tries each key under which the version is encrypted. Returns `None` for a secret that was
/// written past the front.
async fn decrypt_version(context: &Context, arn: &str, version: &str) -> Result<Option<String>> {
    let mut data_keys = version_keys(context, arn, version)?;
    if data_keys.is_empty() {
        data_keys.extend(load(context, arn)?.latest);
    }
    let mut refusal = None;
    for data_key in data_keys.iter().rev() {
        match context.kms().decrypt(data_key).await.split_kms()? {
            Ok(plaintext) => return Ok(Some(plaintext)),
            Err(error) => refusal = refusal.or(Some(error)),
        }
    }
    refusal.map_or(Ok(None), |error| Err(Error::Kms(error)))
}

/// Adds a data key to the version that its encryption context names.
async fn save_version(context: &Context, data_key: DataKey) -> Result<()> {
    let pairs = &data_key.encryption_context;
    let arn = pairs.text("SecretARN");
    let version = pairs.text("SecretVersionId");
    let mut data_keys = version_keys(context, arn, version)?;
    data_keys.retain(|other| other.key_arn != data_key.key_arn);
    data_keys.push(data_key.clone());
    context
        .store()
        .put(&version_record(arn, version), &data_keys)
        .await?;
    context
        .store()
        .update(arn, |it: &mut Secret| it.latest = Some(data_key.clone()))
        .await
}

fn version_keys(context: &Context, arn: &str, version: &str) -> Result<Vec<DataKey>> {
    Ok(context
        .store()
        .get(&version_record(arn, version))?
        .unwrap_or_default())
}

fn load(context: &Context, arn: &str) -> Result<Secret> {
    Ok(context.store().get(arn)?.unwrap_or_default())
}

async fn forget(context: &Context, arn: &str) -> Result<()> {
    context.store().remove_all(&version_record(arn, "")).await?;
    context.store().remove(arn).await
}

async fn describe(context: &Context, id: &str) -> Result<Value> {
    context
        .fetch_json("DescribeSecret", json!({ "SecretId": id }))
        .await
}

fn staged_versions(description: &Value) -> Vec<&str> {
    let stages = description.member("VersionIdsToStages");
    let is_standard = |stage: &Value| {
        matches!(
            stage.as_str(),
            Some("AWSCURRENT" | "AWSPENDING" | "AWSPREVIOUS")
        )
    };
    let versions = stages
        .as_object()
        .into_iter()
        .flatten()
        .map(|(version, _)| version.as_str());
    versions
        .filter(|version| stages.items(version).iter().any(is_standard))
        .collect()
}

fn version_record(arn: &str, version: &str) -> String {
    format!("{arn}:{version}")
}

fn key_of(document: &Value) -> &str {
    document.non_empty("KmsKeyId").unwrap_or(DEFAULT_KEY)
}

fn has_value(input: &Value) -> bool {
    input
        .non_empty("SecretString")
        .or(input.non_empty("SecretBinary"))
        .is_some()
}

fn encryption_context(arn: &str, version: &str) -> Value {
    json!({ "SecretARN": arn, "SecretVersionId": version })
}

fn key_error(error: &KmsError) -> Error {
    let invalid = format!(
        "The operation failed because of an invalid KMS key: {}",
        error.relayed()
    );
    match error.problem() {
        KeyProblem::Denied => {
            Error::client("AccessDeniedException", "Access to KMS is not allowed")
        }
        KeyProblem::Disabled => Error::client(
            "InvalidParameterException",
            "The operation failed because the specified KMS key is disabled.",
        ),
        KeyProblem::NotFound => Error::client("InvalidParameterException", invalid),
        KeyProblem::WrongType => Error::client(
            "InvalidRequestException",
            "You cannot generate a data key with an asymmetric CMK",
        ),
        KeyProblem::InvalidState => Error::client("PreconditionNotMetException", invalid),
    }
}

fn encryption_error(error: &KmsError) -> Error {
    value_error(error, "EncryptionFailure", "encrypt")
}

fn decryption_error(error: &KmsError) -> Error {
    value_error(error, "DecryptionFailure", "decrypt")
}

fn value_error(error: &KmsError, code: &str, verb: &str) -> Error {
    match error.problem() {
        KeyProblem::Denied => key_error(error),
        _ => Error::client(
            code,
            format!(
                "Secrets Manager can't {verb} the secret value: {}",
                error.relayed()
            ),
        ),
    }
}

fn replication_failure(error: Error) -> String {
    match error {
        Error::Kms(error) => replication_failure(encryption_error(&error)),
        other => format!("Replication failed: {other}"),
    }
}
