//! Sends the requests of a plan, and records each entry.

use base64::{Engine, engine::general_purpose::STANDARD};
use kms_client::{CallFailure, KmsClient};
use kms_types::{EncryptionAlgorithm, KeySpec};
use meridian_services::fixing_tags::{ID_TAG, MATERIAL_TAG};
use serde_json::{Value, json};
use std::time::Duration;

use super::{
    SeedKey,
    plan::{KeyChange, KeyPlan, SeedPlan},
    problem::SeedWarning,
    record::{self, SeedRecord},
    seeder::{Seeder, concurrently, failed},
};
use crate::{error::Error, layout::DataDir};

/// How long a replica may take to be enabled.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(30);
const FIRST_POLL: Duration = Duration::from_millis(5);
const MAX_POLL: Duration = Duration::from_millis(100);

impl Seeder<'_> {
    pub(super) async fn execute(&self, plan: SeedPlan<'_>) -> Result<(), Error> {
        plan.warnings.iter().for_each(warn);
        // A snapshot of an earlier release lacks its records, and these are about to change.
        let snapshot = DataDir::new(&self.dir.snapshot())?;
        if snapshot.cluster_file().exists() && !snapshot.aws().exists() {
            record::copy_records(self.dir, &snapshot)?;
        }
        // Only KMS can judge a new key, so nothing that exists changes until it has accepted all.
        let creations = Vec::from_iter(plan.keys.into_iter().map(|key| self.create(key)));
        let keys = concurrently(creations).await?;
        for record in &plan.interim {
            record.save(self.dir)?;
        }
        let updates = Vec::from_iter(keys.into_iter().flatten().map(|key| self.update(key)));
        concurrently(updates).await.map(drop)
    }

    /// Returns the rest of the key's plan, unless the key cannot be created again.
    async fn create<'a>(&self, mut plan: KeyPlan<'a>) -> Result<Option<KeyPlan<'a>>, Error> {
        if let Some(mut record) = plan.create.take() {
            match self
                .client(&plan.entry.region)
                .create_key(plan.entry.key.request())
                .await
            {
                Ok(key) => record.id = key.key_id,
                Err(error) => return warn_or_fail(&plan, error).map(|()| None),
            }
            self.save(record.clone(), plan.replaces.take()).await?;
            plan.record.id = record.id;
        }
        Ok(Some(plan))
    }

    async fn update(&self, plan: KeyPlan<'_>) -> Result<(), Error> {
        for change in &plan.changes {
            if let Err(error) = self.change(&plan, change).await {
                return warn_or_fail(&plan, error);
            }
        }
        self.save(plan.record, plan.replaces).await
    }

    async fn change(&self, plan: &KeyPlan<'_>, change: &KeyChange<'_>) -> Result<(), CallFailure> {
        let key = plan.entry.key;
        let home = &plan.entry.region;
        let id = &plan.record.id;
        let key_id = json!({ "KeyId": id });
        let target = |alias: &str| json!({ "AliasName": alias, "TargetKeyId": id });
        let (region, action, input) = match *change {
            KeyChange::SetRotation => {
                let kms = self.client(home);
                let status = kms.call("GetKeyRotationStatus", key_id.clone()).await?;
                match key.rotates {
                    // A disabled key refuses even a request that changes nothing.
                    wanted if status.get("KeyRotationEnabled") == Some(&json!(wanted)) => {
                        return Ok(());
                    }
                    true => (home, "EnableKeyRotation", key_id),
                    false => (home, "DisableKeyRotation", key_id),
                }
            }
            KeyChange::SetEnabled if key.is_disabled() => (home, "DisableKey", key_id),
            KeyChange::SetEnabled => (home, "EnableKey", key_id),
            KeyChange::Import => (
                home,
                "ImportKeyMaterial",
                key.import_request(&self.client(home), id).await?,
            ),
            KeyChange::SetDescription(region) => {
                let text = key.description.as_deref().unwrap_or_default();
                (
                    region,
                    "UpdateKeyDescription",
                    json!({ "KeyId": id, "Description": text }),
                )
            }
            // A replica inherits none of these from its primary.
            KeyChange::Replicate(replica) => {
                let input = json!({
                    "KeyId": id,
                    "ReplicaRegion": replica,
                    "Description": key.description,
                    "Policy": key.policy,
                    "Tags": Vec::from_iter(key.tag_list()),
                });
                (&plan.primary, "ReplicateKey", input)
            }
            KeyChange::AwaitReplica(region) => {
                return await_replica(&self.client(region), id).await;
            }
            KeyChange::CreateAlias(region, alias) => (region, "CreateAlias", target(alias)),
            KeyChange::DeleteAlias(region, alias) => {
                (region, "DeleteAlias", json!({ "AliasName": alias }))
            }
            KeyChange::MoveAlias(region, alias) => {
                let kms = self.client(region);
                match kms.call("UpdateAlias", target(alias)).await {
                    // The keys are of different types.
                    Err(error) if error.code == "ValidationException" => {}
                    updated => return updated.map(drop),
                }
                kms.call("DeleteAlias", json!({ "AliasName": alias }))
                    .await?;
                (region, "CreateAlias", target(alias))
            }
        };
        match self.client(region).call(action, input).await {
            // The other Regions may have agreed on the replica of an interrupted start.
            Err(error) if action == "ReplicateKey" && error.code == "AlreadyExistsException" => {
                Ok(())
            }
            result => result.map(drop),
        }
    }

    /// On another thread, so that the other entries' requests go on during its fsyncs.
    async fn save(&self, record: SeedRecord, replaces: Option<String>) -> Result<(), Error> {
        let dir = self.dir.clone();
        let saving = tokio::task::spawn_blocking(move || {
            record.save(&dir)?;
            let earlier = replaces.filter(|file| *file != record.file());
            earlier.map_or(Ok(()), |file| record::remove(&dir, &file))
        });
        saving.await.unwrap_or(Err(Error::Interrupted))
    }
}

impl SeedKey {
    pub(super) fn tag_list(&self) -> impl Iterator<Item = Value> {
        self.tags.iter().map(|(name, value)| tag(name, value))
    }

    pub(super) fn request(&self) -> Value {
        let fixed = [(ID_TAG, &self.id), (MATERIAL_TAG, &self.material)];
        let fixed = fixed
            .into_iter()
            .filter_map(|(name, value)| Some(tag(name, value.as_ref()?)));
        let has_mrk_id = self
            .id
            .iter()
            .any(|id| id.to_lowercase().starts_with("mrk-"));
        let mut request = json!({
            "Tags": Vec::from_iter(fixed.chain(self.tag_list())),
            "MultiRegion": has_mrk_id || !self.replicas.is_empty(),
            "KeySpec": self.spec,
            "KeyUsage": self.usage,
            "Description": self.description,
            "Policy": self.policy,
            "Origin": self.is_external.then_some("EXTERNAL"),
        });
        if let Some(members) = request.as_object_mut() {
            members.retain(|_, value| !value.is_null());
        }
        request
    }

    async fn import_request(&self, kms: &KmsClient, id: &str) -> Result<Value, CallFailure> {
        let spec = KeySpec::Rsa2048;
        let algorithm = EncryptionAlgorithm::RsaesOaepSha256;
        let request = json!({
            "KeyId": id,
            "WrappingAlgorithm": algorithm.as_str(),
            "WrappingKeySpec": spec.as_str(),
        });
        let parameters = kms.call("GetParametersForImport", request).await?;
        let wrapped = parameters.get("PublicKey").and_then(|key| {
            let key = STANDARD.decode(key.as_str()?).ok()?;
            let material = STANDARD.decode(self.material.as_ref()?).ok()?;
            kms_crypto::rsa_oaep::encrypt(spec, &key, algorithm, &material).ok()
        });
        // KMS refuses the request if the material could not be wrapped.
        Ok(json!({
            "KeyId": id,
            "ImportToken": parameters.get("ImportToken"),
            "EncryptedKeyMaterial": wrapped.map(|bytes| STANDARD.encode(bytes)),
            "ExpirationModel": "KEY_MATERIAL_DOES_NOT_EXPIRE",
        }))
    }
}

fn tag(name: &str, value: &str) -> Value {
    json!({ "TagKey": name, "TagValue": value })
}

fn warn(warning: &SeedWarning) {
    kms_os::say_err!("meridian: warning: {warning}");
}

fn warn_or_fail(plan: &KeyPlan<'_>, error: CallFailure) -> Result<(), Error> {
    let name = &plan.record.entry;
    if error.status != 400 || !plan.is_unchanged {
        return Err(failed(name, error));
    }
    warn(&SeedWarning::Incomplete(name.clone(), error));
    Ok(())
}

async fn await_replica(kms: &KmsClient, id: &str) -> Result<(), CallFailure> {
    let waits = async {
        let mut pause = FIRST_POLL;
        // It is not found until the Region has the key's record. A client may have disabled it.
        while !kms
            .describe_key(id)
            .await
            .is_ok_and(|key| key.key_state != "Creating")
        {
            tokio::time::sleep(pause).await;
            pause = MAX_POLL.min(pause * 2);
        }
    };
    let late = |_| CallFailure {
        status: 0,
        code: "Timeout".into(),
        message: format!("the replica is not enabled after {REPLICA_TIMEOUT:?}"),
    };
    tokio::time::timeout(REPLICA_TIMEOUT, waits)
        .await
        .map_err(late)
}
