//! Everything about one key in one Region, asked for at once. What KMS refuses is shown as refused.

use kms_types::Region;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};

use crate::{
    caller::{Caller, Refusal},
    events::{self, Search},
    keys::pages_with,
    policy_text::indented,
};

/// One key as a Region has it.
pub(crate) struct Details {
    pub(crate) region: Region,
    pub(crate) policy: Result<String, Refusal>,
    pub(crate) grants: Result<Vec<Grant>, Refusal>,
    pub(crate) materials: Result<Vec<Material>, Refusal>,
    /// Automatic rotation; for kinds of keys that have none, the refusal.
    pub(crate) rotation: Result<Rotation, Refusal>,
    pub(crate) tags: Result<Vec<Tag>, Refusal>,
    pub(crate) last_usage: Result<Option<Usage>, Refusal>,
    pub(crate) calls: Result<Search, Refusal>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Grant {
    pub(crate) grant_id: String,
    pub(crate) name: String,
    pub(crate) grantee_principal: String,
    pub(crate) operations: Vec<String>,
    pub(crate) constraints: Value,
}

/// A key material, as ListKeyRotations has it.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Material {
    pub(crate) key_material_id: String,
    pub(crate) key_material_state: String,
    pub(crate) rotation_date: Option<f64>,
    pub(crate) rotation_type: Option<String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Rotation {
    pub(crate) key_rotation_enabled: bool,
    pub(crate) rotation_period_in_days: Option<u64>,
    pub(crate) next_rotation_date: Option<f64>,
    pub(crate) on_demand_rotation_start_date: Option<f64>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Tag {
    pub(crate) tag_key: String,
    pub(crate) tag_value: String,
}

/// The last cryptographic operation.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Usage {
    pub(crate) operation: String,
    pub(crate) timestamp: f64,
}

impl Details {
    /// Asks `region` about the key with this ARN.
    pub(crate) async fn read(caller: &Caller, region: &Region, arn: &str) -> Self {
        let key = json!({ "KeyId": arn });
        let all = json!({ "KeyId": arn, "IncludeKeyMaterial": "ALL_KEY_MATERIAL" });
        let (policy, grants, materials, rotation, tags, usage, calls) = futures::join!(
            policy(caller, region, arn),
            pages_with(caller, region, "ListGrants", "Grants", key.clone()),
            pages_with(caller, region, "ListKeyRotations", "Rotations", all),
            caller.kms(region, "GetKeyRotationStatus", key.clone()),
            caller.kms(region, "ListResourceTags", key.clone()),
            caller.kms(region, "GetKeyLastUsage", key),
            events::of_key(caller, region, arn),
        );
        let tags = tags.map(|answer| match answer.get("Tags") {
            Some(Value::Array(tags)) => entries(tags.clone()),
            _ => Vec::new(),
        });
        let last_usage = usage.map(|answer| {
            let usage = answer
                .get("KeyLastUsage")
                .and_then(|it| Usage::deserialize(it).ok());
            usage.filter(|usage| !usage.operation.is_empty())
        });
        Self {
            region: region.clone(),
            policy,
            grants: grants.map(entries),
            materials: materials.map(entries),
            rotation: rotation.map(|answer| serde_json::from_value(answer).unwrap_or_default()),
            tags,
            last_usage,
            calls,
        }
    }
}

/// The key's policy, as people edit it.
pub(crate) async fn policy(caller: &Caller, region: &Region, key: &str) -> Result<String, Refusal> {
    let answer = caller
        .kms(region, "GetKeyPolicy", json!({ "KeyId": key }))
        .await?;
    let text = answer.get("Policy").and_then(Value::as_str);
    Ok(indented(text.unwrap_or_default()))
}

fn entries<T: DeserializeOwned>(values: Vec<Value>) -> Vec<T> {
    let read = |value| serde_json::from_value(value).ok();
    values.into_iter().filter_map(read).collect()
}
