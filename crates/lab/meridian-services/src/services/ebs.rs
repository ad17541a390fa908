//! EBS volumes. As on AWS, most requests with an unusable key succeed, and the resource then fails.

mod instances;
mod snapshots;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;

use crate::{
    Call,
    call::{Reply, reply},
    context::Context,
    error::{Error, Result, ResultExt},
    form::Form,
    full,
    kms::{DataKey, Grant},
    xml::Element,
};
use snapshots::Snapshot;

const MANAGED_KEY: &str = "alias/aws/ebs";

/// The record of an encrypted volume, stored under its ARN.
#[derive(Serialize, Deserialize)]
struct Volume {
    data_key: DataKey,
    /// By instance id.
    attachments: BTreeMap<String, Grant>,
}

/// An account's settings in one Region. MiniStack lacks them, and moto knows only its own keys.
#[derive(Default, Serialize, Deserialize)]
struct Defaults {
    encrypts: bool,
    key: Option<String>,
}

pub(super) async fn handle(call: &Call) -> Reply {
    match call.operation() {
        _ if call.form.is_true("DryRun") => call.forward().await,
        "CreateVolume" => create_volume(call).await,
        "DescribeVolumes" => describe_volumes(call).await,
        "AttachVolume" => attach_volume(call).await,
        "DetachVolume" | "DeleteVolume" => release_volume(call).await,
        "CreateSnapshot" | "CreateSnapshots" => snapshots::create(call).await,
        "CopySnapshot" => snapshots::copy(call).await,
        "DescribeSnapshots" => snapshots::describe(call).await,
        "ModifySnapshotAttribute" | "ResetSnapshotAttribute" => snapshots::share(call).await,
        "DeleteSnapshot" => snapshots::delete(call).await,
        "RunInstances" => instances::run(call).await,
        "DescribeInstances" => instances::describe(call).await,
        "StartInstances" => instances::start(call).await,
        "TerminateInstances" => instances::terminate(call).await,
        name if name.ends_with("EbsEncryptionByDefault")
            || name.ends_with("EbsDefaultKmsKeyId") =>
        {
            configure(call).await
        }
        _ => call.forward_other(&["ModifyVolume", "StopInstances"]).await,
    }
}

async fn configure(call: &Call) -> Reply {
    let context = &call.context;
    let mut defaults = defaults(context)?;
    match call.operation() {
        "EnableEbsEncryptionByDefault" => defaults.encrypts = true,
        "DisableEbsEncryptionByDefault" => defaults.encrypts = false,
        "ResetEbsDefaultKmsKeyId" => defaults.key = None,
        "ModifyEbsDefaultKmsKeyId" if call.form.text("KmsKeyId").is_empty() => defaults.key = None,
        "ModifyEbsDefaultKmsKeyId" => {
            // An invalid key is accepted, and makes later volumes fail.
            let key = call.form.text("KmsKeyId");
            defaults.key = Some(
                context
                    .kms()
                    .resolve(key)
                    .await
                    .split_kms()?
                    .unwrap_or(key.to_owned()),
            );
        }
        _ => {}
    }
    context
        .store()
        .put(&context.arn("", "ebs-defaults"), &defaults)
        .await?;
    let member = match call.operation.ends_with("KeyId") {
        true => ("kmsKeyId", defaults.key.as_deref().unwrap_or(MANAGED_KEY)),
        false => (
            "ebsEncryptionByDefault",
            if defaults.encrypts { "true" } else { "false" },
        ),
    };
    call.respond(Element::new(
        &format!("{}Response", call.operation),
        &[member],
    ))
}

fn defaults(context: &Context) -> Result<Defaults> {
    Ok(context
        .store()
        .get(&context.arn("", "ebs-defaults"))?
        .unwrap_or_default())
}

/// Returns the key of a new volume or snapshot, or `None` if it is not encrypted. `prefix` precedes
/// the parameters `Encrypted` and `KmsKeyId`.
fn choose_key(
    context: &Context,
    form: &Form,
    prefix: &str,
    source: Option<&Snapshot>,
) -> Result<Option<String>> {
    let defaults = defaults(context)?;
    let requested = form.non_empty(&format!("{prefix}KmsKeyId"));
    let source_key = source.and_then(|it| it.data_key.as_ref());
    if !(form.is_true(&format!("{prefix}Encrypted")) || defaults.encrypts || source_key.is_some()) {
        let message = "The parameter KmsKeyId requires the parameter Encrypted to be set.";
        return requested.map_or(Ok(None), |_| {
            Err(Error::client("InvalidParameterDependency", message))
        });
    }
    let inherits =
        source.is_some_and(|it| it.owner == context.account && it.region == context.region);
    let inherited = source_key
        .filter(|_| inherits)
        .map(|it| it.key_arn.as_str());
    Ok(Some(
        requested
            .or(inherited)
            .or(defaults.key.as_deref())
            .unwrap_or(MANAGED_KEY)
            .to_owned(),
    ))
}

async fn create_volume(call: &Call) -> Reply {
    let context = &call.context;
    let source = Snapshot::source(context, call.form.text("SnapshotId"))?;
    let key = choose_key(context, &call.form, "", source.as_ref())?;
    let mut form = call.form.clone();
    if let Some(source) = &source {
        source.replace_if_shared(context, &mut form, "SnapshotId", "Size");
    }
    let Some(key) = key else {
        return reply(call.exchange_xml(&form).await?);
    };
    form.set("Encrypted", "true");
    form.set("KmsKeyId", &key);
    let mut response = call.exchange_xml(&form).await?;
    let volume = response.body_mut();
    match encrypt_volume(context, volume.text("volumeId"), &key, source.as_ref()).await {
        Ok(Some(data_key)) => show_key(volume, &data_key.key_arn),
        failed => {
            context
                .fetch_xml("DeleteVolume", &[("VolumeId", volume.text("volumeId"))])
                .await?;
            failed?;
            show_key(volume, &key);
        }
    }
    volume.set("status", "creating");
    reply(response)
}

/// Creates the record of a volume. Returns `None` if KMS refuses.
async fn encrypt_volume(
    context: &Context,
    id: &str,
    key: &str,
    source: Option<&Snapshot>,
) -> Result<Option<DataKey>> {
    let data_key = match source {
        Some(source) => context
            .kms()
            .copy_volume_key(source.data_key.as_ref(), key, encryption_context(id))
            .await?
            .ok(),
        None => context
            .kms()
            .generate_volume_key(key, encryption_context(id))
            .await
            .split_kms()?
            .ok(),
    };
    let volume = data_key.clone().map(|data_key| Volume {
        data_key,
        attachments: BTreeMap::new(),
    });
    context
        .store()
        .put(&volume_arn(context, id), &volume)
        .await?;
    Ok(data_key)
}

async fn describe_volumes(call: &Call) -> Reply {
    let mut response = call.exchange_xml(&call.form).await?;
    for description in response.body_mut().find_all_mut("item") {
        match load_volume(&call.context, description.text("volumeId"))? {
            Some(volume) => show_key(description, &volume.data_key.key_arn),
            None if description.text("encrypted") == "true" => call.count_unchecked(),
            None => {}
        }
    }
    reply(response)
}

async fn attach_volume(call: &Call) -> Reply {
    let context = &call.context;
    let id = call.form.text("VolumeId");
    let instance = call.form.text("InstanceId");
    let volume = load_volume(context, id)?.filter(|it| !it.attachments.contains_key(instance));
    let Some(volume) = volume else {
        return call.forward().await;
    };
    let message = format!("Volume {id} cannot be attached. It was unable to access the KMS key.");
    attach(context, id, &volume.data_key, instance)
        .await
        .map_kms(|_| Error::client("CustomerKeyHasBeenRevoked", message))?;
    let response = call.exchange().await;
    if response.is_err() {
        detach(context, id, Some(instance)).await?;
    }
    Ok(response?.map(full))
}

/// Lets the instance's host decrypt the volume's data key under a grant.
async fn attach(context: &Context, id: &str, data_key: &DataKey, instance: &str) -> Result<()> {
    let grant = context.kms().grant_decrypt(data_key).await?;
    let decrypted = context.kms_as_grantee().decrypt(data_key).await;
    context.retire_on_error(Some(&grant), decrypted).await?;
    // An instance that starts again has a grant from its previous host.
    detach(context, id, Some(instance)).await?;
    context
        .store()
        .update(&volume_arn(context, id), |it: &mut Volume| {
            drop(it.attachments.insert(instance.to_owned(), grant))
        })
        .await
}

/// Retires the grant of one instance, or of all.
async fn detach(context: &Context, id: &str, instance: Option<&str>) -> Result<()> {
    let mut ended = Vec::new();
    let remove = |volume: &mut Volume| {
        ended.extend(
            volume
                .attachments
                .extract_if(.., |it, _| instance.is_none_or(|id| id == it)),
        )
    };
    context
        .store()
        .update(&volume_arn(context, id), remove)
        .await?;
    for (_, grant) in ended {
        context.retire(&grant).await;
    }
    Ok(())
}

async fn release_volume(call: &Call) -> Reply {
    let context = &call.context;
    let id = call.form.text("VolumeId");
    let response = call.exchange().await?;
    detach(context, id, call.form.non_empty("InstanceId")).await?;
    if call.operation == "DeleteVolume" {
        context.store().remove(&volume_arn(context, id)).await?;
    }
    Ok(response.map(full))
}

fn load_volume(context: &Context, id: &str) -> Result<Option<Volume>> {
    context.store().get(&volume_arn(context, id))
}

fn volume_arn(context: &Context, id: &str) -> String {
    context.arn("volume/", id)
}

fn encryption_context(id: &str) -> Value {
    json!({ "aws:ebs:id": id })
}

fn show_key(description: &mut Element, key: &str) {
    description.set("encrypted", "true");
    description.set("kmsKeyId", key);
}
