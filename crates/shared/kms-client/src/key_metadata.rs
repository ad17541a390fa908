//! The `KeyMetadata` in responses of DescribeKey, CreateKey and ReplicateKey.
//!
//! Values stay strings, because AWS and emulators have states, specs and forms of ids that
//! `kms-types` rejects. The API model requires only `KeyId`; a key without an ARN or a state is of
//! no use to any caller, so those are required too.

use serde::{Deserialize, Deserializer, de::Error};
use serde_json::Value;
use std::iter;

use crate::KeyRestriction;

/// A whole response of DescribeKey, CreateKey or ReplicateKey.
#[derive(Debug, Deserialize)]
pub struct KeyDescription {
    /// The key, or the new replica.
    #[serde(rename = "KeyMetadata", alias = "ReplicaKeyMetadata")]
    pub metadata: KeyMetadata,
    /// A stop or an expired lease.
    #[serde(rename = "MeridianRestriction", default)]
    pub restriction: KeyRestriction,
}

/// The members of `KeyMetadata` that clients use.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct KeyMetadata {
    /// The same in every Region of the key.
    pub key_id: String,
    /// The ARN in the responding Region.
    pub arn: String,
    /// Ignores stops; see [`KeyDescription::effective_state`].
    pub key_state: String,
    /// The account that owns the key.
    #[serde(rename = "AWSAccountId")]
    pub account_id: Option<String>,
    /// Whether the state is `Enabled`.
    #[serde(default, deserialize_with = "flag")]
    pub enabled: Option<bool>,
    /// Emulators omit it for a single-Region key.
    #[serde(default, deserialize_with = "flag")]
    pub multi_region: Option<bool>,
    /// Emulators omit an empty one.
    pub description: Option<String>,
    /// For example `SYMMETRIC_DEFAULT`.
    pub key_spec: Option<String>,
    /// For example `ENCRYPT_DECRYPT`.
    pub key_usage: Option<String>,
    /// `CUSTOMER` or `AWS`.
    pub key_manager: Option<String>,
    /// For example `AWS_KMS`.
    pub origin: Option<String>,
    /// Only symmetric encryption keys name their material.
    pub current_key_material_id: Option<String>,
    /// `None` for a single-Region key.
    pub multi_region_configuration: Option<MultiRegionConfiguration>,
}

/// moto returns the value of a stack's template, which may be a string.
fn flag<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<bool>, D::Error> {
    match Value::deserialize(deserializer)? {
        Value::String(text) => text.to_lowercase().parse().map(Some).map_err(Error::custom),
        value => Option::deserialize(value).map_err(Error::custom),
    }
}

/// The Regions of a multi-Region key.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct MultiRegionConfiguration {
    /// Whether the described key is the `PRIMARY` or a `REPLICA`.
    pub multi_region_key_type: Option<String>,
    /// The key that may change shared properties.
    pub primary_key: RegionalKey,
    /// All others.
    #[serde(default)]
    pub replica_keys: Vec<RegionalKey>,
}

/// A key in one Region.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RegionalKey {
    /// The ARN in that Region.
    pub arn: String,
    /// The Region's name.
    pub region: String,
}

/// A response lacks a required member, or has one of the wrong type.
#[derive(Debug, thiserror::Error)]
#[error("the response has no valid key metadata: {0}")]
pub struct InvalidKeyMetadata(serde_json::Error);

impl KeyDescription {
    /// Parses a whole response.
    pub fn parse(response: &Value) -> Result<Self, InvalidKeyMetadata> {
        Self::deserialize(response).map_err(InvalidKeyMetadata)
    }

    /// Returns the state as [`KeyRestriction::effective_state`] defines it.
    pub fn effective_state(&self) -> &str {
        self.restriction.effective_state(&self.metadata.key_state)
    }
}

impl KeyMetadata {
    /// Parses the metadata in a whole response.
    pub fn parse(response: &Value) -> Result<Self, InvalidKeyMetadata> {
        Ok(KeyDescription::parse(response)?.metadata)
    }

    /// Returns the primary key and then its replicas, or nothing for a single-Region key.
    pub fn members(&self) -> impl Iterator<Item = &RegionalKey> {
        self.multi_region_configuration
            .iter()
            .flat_map(|regions| iter::once(&regions.primary_key).chain(&regions.replica_keys))
    }

    /// Returns `None` for a single-Region key.
    pub fn primary_region(&self) -> Option<&str> {
        self.members().next().map(|key| key.region.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn minimal() -> Value {
        json!({ "KeyId": "1", "Arn": "arn:aws-cn:kms:cn-north-1:1:key/1", "KeyState": "Frozen" })
    }

    #[test]
    fn a_response_of_aws_is_parsed() {
        let arn = |region: &str| format!("arn:aws:kms:{region}:111122223333:key/mrk-1");
        let member = |region: &str| json!({ "Arn": arn(region), "Region": region });
        let response = json!({ "KeyMetadata": {
            "AWSAccountId": "111122223333", "Arn": arn("eu-west-1"), "KeyId": "mrk-1",
            "CreationDate": 1.5e9, "Enabled": true, "KeyState": "Enabled", "MultiRegion": true,
            "MultiRegionConfiguration": {
                "MultiRegionKeyType": "REPLICA",
                "PrimaryKey": member("us-east-1"),
                "ReplicaKeys": [member("eu-west-1")],
            },
        }});
        let key = KeyMetadata::parse(&response).unwrap();
        assert_eq!(key.account_id.as_deref(), Some("111122223333"));
        assert_eq!(key.primary_region(), Some("us-east-1"));
        assert_eq!(key.members().last().unwrap().arn, key.arn);
    }

    #[test]
    fn a_missing_required_member_is_an_error_that_names_it() {
        assert!(KeyMetadata::parse(&json!({})).is_err());
        for name in ["KeyId", "Arn", "KeyState"] {
            let mut metadata = minimal();
            metadata.as_object_mut().unwrap().remove(name);
            let error = KeyMetadata::parse(&json!({ "KeyMetadata": metadata })).unwrap_err();
            assert!(error.to_string().contains(name), "{error}");
        }
    }

    #[test]
    fn a_flag_may_be_a_string() {
        for (value, expected) in [
            (json!("True"), true),
            (json!("false"), false),
            (json!(true), true),
        ] {
            let mut metadata = minimal();
            metadata["Enabled"] = value;
            let key = KeyMetadata::parse(&json!({ "KeyMetadata": metadata })).unwrap();
            assert_eq!(key.enabled, Some(expected));
        }
    }

    #[test]
    fn unknown_values_and_absent_optional_members_are_accepted() {
        for name in ["KeyMetadata", "ReplicaKeyMetadata"] {
            let key = KeyDescription::parse(&json!({ name: minimal() })).unwrap();
            assert_eq!(key.effective_state(), "Frozen");
            assert_eq!(key.metadata.primary_region(), None);
        }
    }
}
