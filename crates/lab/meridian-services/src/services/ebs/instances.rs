//! The encrypted volumes with which EC2 instances are launched.

use std::collections::BTreeMap;

use super::{Snapshot, Volume, attach, choose_key, detach, encrypt_volume, volume_arn};
use crate::{
    Call,
    call::{Reply, reply},
    context::Context,
    error::{Error, Result, ResultExt},
    form::Form,
    full,
    xml::Element,
};

const INVALID_KEY: &str = "Client.InvalidKMSKey.InvalidState";

/// The key and the source of each encrypted device that a request names.
type Devices<'a> = BTreeMap<&'a str, (String, Option<Snapshot>)>;

pub(super) async fn run(call: &Call) -> Reply {
    let context = &call.context;
    let template = template_mappings(call).await?;
    let mut forwarded = call.form.clone();
    let mut devices = Devices::new();
    // A device of the request overrides the template's.
    for form in [&template, &call.form] {
        for (name, device) in form.pairs("BlockDeviceMapping.") {
            let Some(mapping) = name.strip_suffix("DeviceName") else {
                continue;
            };
            devices.remove(device);
            let prefix = format!("{mapping}Ebs.");
            let snapshot = format!("{prefix}SnapshotId");
            let source = Snapshot::source(context, form.text(&snapshot))?;
            if let Some(source) = source.as_ref().filter(|_| forwarded.has(&snapshot)) {
                source.replace_if_shared(
                    context,
                    &mut forwarded,
                    &snapshot,
                    &format!("{prefix}VolumeSize"),
                );
            }
            if !form.pairs(&prefix).is_empty()
                && let Some(key) = choose_key(context, form, &prefix, source.as_ref())?
            {
                devices.insert(device, (key, source));
            }
        }
    }
    let default_key = choose_key(context, &call.form, "", None)?;
    let response = call.exchange_xml(&forwarded).await?;
    if devices.is_empty() && default_key.is_none() {
        return reply(response);
    }
    let mut outage = None;
    for instance in response.body().items("instancesSet") {
        let id = instance.text("instanceId");
        let launched = encrypt_devices(context, id, &devices, default_key.as_deref()).await;
        if !matches!(launched, Ok(true)) {
            context
                .fetch_xml("TerminateInstances", &[("InstanceId.1", id)])
                .await?;
            context
                .store()
                .put(&context.arn("instance/", id), &INVALID_KEY)
                .await?;
            detach_all(context, id).await?;
        }
        outage = outage.or(launched.err());
    }
    outage.map_or_else(|| reply(response), Err)
}

/// Returns the block device mappings of the request's launch template, as parameters.
async fn template_mappings(call: &Call) -> Result<Form> {
    let mut form = Form::default();
    let template = ["LaunchTemplateId", "LaunchTemplateName"]
        .into_iter()
        .find_map(|name| {
            Some((
                name,
                call.form.non_empty(&format!("LaunchTemplate.{name}"))?,
            ))
        });
    let Some(template) = template else {
        return Ok(form);
    };
    let version = call
        .form
        .non_empty("LaunchTemplate.Version")
        .unwrap_or("$Default");
    let found = call
        .context
        .fetch_xml(
            "DescribeLaunchTemplateVersions",
            &[template, ("LaunchTemplateVersion.1", version)],
        )
        .await?;
    for mapping in
        found.items("launchTemplateVersionSet/item/launchTemplateData/blockDeviceMappingSet")
    {
        // MiniStack does not store a template's keys.
        if mapping.text("ebs/encrypted") == "true" && mapping.text("ebs/kmsKeyId").is_empty() {
            call.count_unchecked();
        }
        let device = mapping.text("deviceName");
        for (name, path) in [
            ("DeviceName", "deviceName"),
            ("Ebs.Encrypted", "ebs/encrypted"),
            ("Ebs.KmsKeyId", "ebs/kmsKeyId"),
            ("Ebs.SnapshotId", "ebs/snapshotId"),
        ] {
            if let Some(value) = mapping.at(path) {
                form.set(
                    &format!("BlockDeviceMapping.{device}.{name}"),
                    &value.content,
                );
            }
        }
    }
    Ok(form)
}

/// Returns `false` if KMS refuses.
async fn encrypt_devices(
    context: &Context,
    instance: &str,
    devices: &Devices<'_>,
    default_key: Option<&str>,
) -> Result<bool> {
    let description = context
        .fetch_xml("DescribeInstances", &[("InstanceId.1", instance)])
        .await?;
    // MiniStack creates only the root volume. The keys of the others are checked all the same.
    let mut volumes: BTreeMap<&str, String> = devices
        .keys()
        .map(|it| (*it, format!("{instance}:{it}")))
        .collect();
    for mappings in description.find_all("blockDeviceMapping") {
        volumes.extend(
            mappings
                .children
                .iter()
                .map(|it| (it.text("deviceName"), it.text("ebs/volumeId").to_owned())),
        );
    }
    for (device, id) in volumes {
        let (key, source) = match (devices.get(device), default_key) {
            (Some((key, source)), _) => (key.as_str(), source.as_ref()),
            (None, Some(key)) => (key, None),
            (None, None) => continue,
        };
        let Some(data_key) = encrypt_volume(context, &id, key, source).await? else {
            return Ok(false);
        };
        if attach(context, &id, &data_key, instance)
            .await
            .split_kms()?
            .is_err()
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// A stopped instance attaches its volumes again, and returns to `stopped` if KMS refuses.
pub(super) async fn start(call: &Call) -> Reply {
    let context = &call.context;
    let response = call.exchange_xml(&call.form).await?;
    let mut outage = None;
    for instance in response.body().items("instancesSet") {
        if instance.text("previousState/name") != "stopped" {
            continue;
        }
        let id = instance.text("instanceId");
        let attached = attach_all(context, id).await;
        if attached.is_err() {
            context
                .fetch_xml("StopInstances", &[("InstanceId.1", id)])
                .await?;
        }
        let reason = matches!(attached, Err(Error::Kms(_))).then_some(INVALID_KEY);
        context
            .store()
            .put(&context.arn("instance/", id), &reason)
            .await?;
        outage = outage.or(attached.split_kms().err());
    }
    outage.map_or_else(|| reply(response), Err)
}

async fn attach_all(context: &Context, instance: &str) -> Result<()> {
    for (arn, volume) in context.store().list::<Volume>(&volume_arn(context, ""))? {
        if volume.attachments.contains_key(instance) {
            attach(context, &arn, &volume.data_key, instance).await?;
        }
    }
    Ok(())
}

pub(super) async fn describe(call: &Call) -> Reply {
    let context = &call.context;
    let mut response = call.exchange_xml(&call.form).await?;
    for instance in response
        .body_mut()
        .find_all_mut("instancesSet")
        .into_iter()
        .flat_map(|it| &mut it.children)
    {
        if let Some(code) = context
            .store()
            .get::<String>(&context.arn("instance/", instance.text("instanceId")))?
        {
            let message = format!("{code}: The KMS key provided is in an incorrect state");
            instance.put(Element::new(
                "stateReason",
                &[("code", &code), ("message", &message)],
            ));
        }
    }
    reply(response)
}

pub(super) async fn terminate(call: &Call) -> Reply {
    let response = call.exchange().await?;
    for instance in call.form.values("InstanceId.") {
        detach_all(&call.context, instance).await?;
    }
    Ok(response.map(full))
}

async fn detach_all(context: &Context, instance: &str) -> Result<()> {
    for (arn, _) in context.store().list::<Volume>(&volume_arn(context, ""))? {
        detach(context, &arn, Some(instance)).await?;
    }
    Ok(())
}
