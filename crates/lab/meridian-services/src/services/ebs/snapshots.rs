//! EBS snapshots. Emulators keep accounts apart, so the front makes shared snapshots usable.

use http::Response;
use kms_types::{AccountId, Region};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

use super::{choose_key, encryption_context, load_volume, show_key};
use crate::{
    Call,
    call::{Reply, reply},
    context::Context,
    error::{Error, Result, ResultExt},
    form::Form,
    full,
    kms::DataKey,
    xml::Element,
};

const EVERYONE: &str = "all";

#[derive(Serialize, Deserialize)]
pub(super) struct Snapshot {
    id: String,
    pub(super) owner: AccountId,
    pub(super) region: Region,
    size_gib: String,
    pub(super) data_key: Option<DataKey>,
    /// Account ids, or [`EVERYONE`].
    shared_with: BTreeSet<String>,
    /// Whether this is a copy that KMS has refused.
    has_failed: bool,
}

impl Snapshot {
    fn new(context: &Context, id: &str, size_gib: &str, data_key: Option<DataKey>) -> Self {
        Self {
            id: id.to_owned(),
            owner: context.account,
            region: context.region.clone(),
            size_gib: size_gib.to_owned(),
            data_key,
            shared_with: BTreeSet::new(),
            has_failed: false,
        }
    }

    /// Returns the snapshot from which a volume or a copy is to be made, if it has a record.
    pub(super) fn source(context: &Context, id: &str) -> Result<Option<Self>> {
        match Self::load(context, id)? {
            Some(it) if it.owner != context.account && !it.is_shared_with(context.account) => {
                Err(Error::client(
                    "InvalidSnapshot.NotFound",
                    format!("The snapshot '{id}' does not exist."),
                ))
            }
            Some(it) if it.has_failed => Err(Error::client(
                "IncorrectState",
                format!("Snapshot '{id}' is not 'completed'."),
            )),
            snapshot => Ok(snapshot),
        }
    }

    /// Requests an empty volume in place of another account's snapshot, which emulators do not
    /// find. `id` and `size` are the names of parameters.
    pub(super) fn replace_if_shared(
        &self,
        context: &Context,
        form: &mut Form,
        id: &str,
        size: &str,
    ) {
        if self.owner != context.account {
            form.remove(id);
            if !form.has(size) {
                form.set(size, &self.size_gib);
            }
        }
    }

    fn load(context: &Context, id: &str) -> Result<Option<Self>> {
        context.store().get(&record_name(context, id))
    }

    async fn save(&self, context: &Context) -> Result<()> {
        context
            .store()
            .put(&record_name(context, &self.id), self)
            .await
    }

    fn is_shared_with(&self, account: AccountId) -> bool {
        account != self.owner
            && (self.shared_with.contains(&account.to_string())
                || self.shared_with.contains(EVERYONE))
    }

    fn show(&self, description: &mut Element) {
        if let Some(data_key) = &self.data_key {
            show_key(description, &data_key.key_arn);
        }
        if self.has_failed {
            description.set("status", "error");
            description.set("statusMessage", "Given key ID is not accessible");
        }
    }
}

pub(super) async fn create(call: &Call) -> Reply {
    let context = &call.context;
    let mut response = call.exchange_xml(&call.form).await?;
    let descriptions = match call.operation() {
        "CreateSnapshots" => response.body_mut().find_all_mut("item"),
        _ => vec![response.body_mut()],
    };
    for description in descriptions {
        let data_key = load_volume(context, description.text("volumeId"))?.map(|it| it.data_key);
        let snapshot = Snapshot::new(
            context,
            description.text("snapshotId"),
            description.text("volumeSize"),
            data_key,
        );
        snapshot.save(context).await?;
        snapshot.show(description);
    }
    reply(response)
}

pub(super) async fn copy(call: &Call) -> Reply {
    let context = &call.context;
    let origin = context
        .in_region(
            call.form
                .non_empty("SourceRegion")
                .unwrap_or(context.region.as_str()),
        )
        .await?;
    let source = Snapshot::source(&origin, call.form.text("SourceSnapshotId"))?;
    let key = choose_key(context, &call.form, "", source.as_ref())?;
    let response = match &source {
        Some(source) if source.owner != context.account => copy_shared(call, source).await?,
        _ => call.exchange_xml(&call.form).await?,
    };
    let id = response.body().text("snapshotId");
    let description = context
        .fetch_xml("DescribeSnapshots", &[("SnapshotId.1", id)])
        .await?;
    let mut copy = Snapshot::new(context, id, description.find_text("volumeSize"), None);
    if let Some(key) = key {
        let copied = copy_data_key(context, source.as_ref(), &key, id).await;
        if copied.is_err() {
            context
                .fetch_xml("DeleteSnapshot", &[("SnapshotId", id)])
                .await?;
        }
        copy.data_key = copied?;
        copy.has_failed = copy.data_key.is_none();
    }
    copy.save(context).await?;
    reply(response)
}

/// Returns `None` if KMS refuses.
async fn copy_data_key(
    context: &Context,
    source: Option<&Snapshot>,
    key: &str,
    id: &str,
) -> Result<Option<DataKey>> {
    // AWS documents GenerateDataKey among the permissions on the key of a shared snapshot.
    if let Some(shared) = source.filter(|it| it.owner != context.account)
        && let Some(data_key) = &shared.data_key
    {
        let origin = context.in_region(shared.region.as_str()).await?;
        let generated = origin
            .kms()
            .generate(&data_key.key_arn, encryption_context(id))
            .await;
        if generated.split_kms()?.is_err() {
            return Ok(None);
        }
    }
    let source_key = source.and_then(|it| it.data_key.as_ref());
    Ok(context
        .kms()
        .copy_volume_key(source_key, key, encryption_context(id))
        .await?
        .ok())
}

/// Emulated snapshots hold no data, so a snapshot of a temporary volume serves as the copy.
async fn copy_shared(call: &Call, source: &Snapshot) -> Result<Response<Element>> {
    let context = &call.context;
    let zone = format!("{}a", context.region);
    let encrypted = source.data_key.is_some().to_string();
    let volume = context
        .fetch_xml(
            "CreateVolume",
            &[
                ("AvailabilityZone", &zone),
                ("Size", &source.size_gib),
                ("Encrypted", &encrypted),
            ],
        )
        .await?;
    let volume = ("VolumeId", volume.text("volumeId"));
    let kept =
        ["Version", "Description", "TagSpecification."].map(|prefix| call.form.pairs(prefix));
    let form = Form::new(&[kept.concat(), vec![("Action", "CreateSnapshot"), volume]].concat());
    let response = call.exchange_xml(&form).await;
    context.fetch_xml("DeleteVolume", &[volume]).await?;
    let mut response = response?;
    response.body_mut().name = "CopySnapshotResponse".to_owned();
    response
        .body_mut()
        .children
        .retain(|it| matches!(it.name.as_str(), "requestId" | "snapshotId" | "tagSet"));
    Ok(response)
}

pub(super) async fn describe(call: &Call) -> Reply {
    let context = &call.context;
    let requested = call.form.values("SnapshotId.");
    let owners = call.form.values("Owner.");
    let mut shared = context
        .store()
        .list::<Snapshot>(&record_name(context, ""))?;
    shared.retain(|(_, it)| {
        it.is_shared_with(context.account)
            && !call.form.has("NextToken")
            && (requested.is_empty() || requested.contains(&it.id.as_str()))
            && (owners.is_empty() || owners.contains(&it.owner.to_string().as_str()))
    });
    let mut own = requested.clone();
    own.retain(|id| shared.iter().all(|(_, it)| it.id != *id));
    let mut form = call.form.clone();
    form.set_list("SnapshotId.", &own);
    let mut document = match own.is_empty() && !requested.is_empty() {
        true => Element::new("DescribeSnapshotsResponse", &[]),
        false => call.exchange_xml(&form).await?.into_body(),
    };
    let mut list = Element::new("snapshotSet", &[]);
    list.children
        .extend_from_slice(document.items("snapshotSet"));
    for (_, snapshot) in shared {
        let parameters = [
            call.form.pairs("Filter."),
            vec![("SnapshotId.1", &snapshot.id)],
        ]
        .concat();
        if let Some(found) = context
            .in_account(snapshot.owner)
            .fetch_xml("DescribeSnapshots", &parameters)
            .await
            .optional()?
        {
            list.children.extend_from_slice(found.items("snapshotSet"));
        }
    }
    for description in &mut list.children {
        if let Some(snapshot) = Snapshot::load(context, description.text("snapshotId"))? {
            snapshot.show(description);
        }
    }
    document.put(list);
    call.respond(document)
}

pub(super) async fn share(call: &Call) -> Reply {
    let context = &call.context;
    let form = &call.form;
    let snapshot =
        Snapshot::load(context, form.text("SnapshotId"))?.filter(|it| it.owner == context.account);
    let Some(snapshot) = snapshot else {
        return call.forward_other(&[]).await;
    };
    // The API has a flat and a nested form for the same change.
    let changed = |verb: &str| match form.text("OperationType").eq_ignore_ascii_case(verb)
        && !form.values("User").is_empty()
    {
        true => form.values("User"),
        false => form.values(&format!("CreateVolumePermission.{verb}.")),
    };
    let added = changed("Add");
    let removed = changed("Remove");
    if let Some(data_key) = snapshot.data_key.as_ref().filter(|_| !added.is_empty()) {
        if context.kms().is_aws_managed(&data_key.key_arn).await? {
            return Err(Error::client(
                "OperationNotPermitted",
                "Encrypted snapshots with EBS default key cannot be shared",
            ));
        }
        if added.contains(&EVERYONE) {
            return Err(Error::client(
                "OperationNotPermitted",
                "Encrypted snapshots cannot be shared publicly",
            ));
        }
    }
    let response = call.exchange().await?;
    let apply = |it: &mut Snapshot| {
        it.shared_with.retain(|id| {
            call.operation != "ResetSnapshotAttribute" && !removed.contains(&id.as_str())
        });
        it.shared_with.extend(added.iter().map(ToString::to_string));
    };
    context
        .store()
        .update(&record_name(context, &snapshot.id), apply)
        .await?;
    Ok(response.map(full))
}

pub(super) async fn delete(call: &Call) -> Reply {
    let response = call.exchange().await?;
    call.context
        .store()
        .remove(&record_name(&call.context, call.form.text("SnapshotId")))
        .await?;
    Ok(response.map(full))
}

/// The ARN of a snapshot names no account.
fn record_name(context: &Context, id: &str) -> String {
    format!("arn:aws:ec2:{}::snapshot/{id}", context.region)
}
