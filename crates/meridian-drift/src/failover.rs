//! Finds what a caller who fails over would miss in a replica.

use futures::future::join_all;
use kms_client::{AwsEnvironment, CallError};
use kms_types::KeyArn;
use serde_json::{Value, json};

use crate::{
    Error,
    api::{ApiArgs, KmsApi},
    comparison::{KeyComparison, RegionVerdict},
    difference::Difference,
    settings::{RegionalKey, SettingsByRegion, SettingsReader},
};

/// Reads and compares replicas through the KMS API.
pub struct ReplicaComparer(KmsApi);

/// Something that a key has in one Region, and lacks in another.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant names what is missing")]
pub enum AccessGap {
    Alias(String),
    AliasTarget(String),
    Grant,
    Permission,
    Tag,
}

impl ReplicaComparer {
    /// `endpoint` has the URL of each Region, or of all.
    pub fn new(
        endpoint: Vec<(Option<String>, String)>,
        profile: Option<String>,
        environment: AwsEnvironment,
    ) -> Self {
        Self(KmsApi::new(&ApiArgs { endpoint, profile }, environment))
    }

    /// Returns a function that reads the copies of one key. Its calls share the lists of aliases.
    pub fn reader(&self) -> impl AsyncFn(&[KeyArn]) -> SettingsByRegion {
        let reader = SettingsReader::new(&self.0);
        async move |copies| {
            let reads = copies.iter().map(async |it| {
                let key = RegionalKey {
                    arn: it.to_string(),
                    region: it.region.to_string(),
                };
                (key.region.clone(), reader.read(&key).await)
            });
            join_all(reads).await.into_iter().collect()
        }
    }

    /// Returns `true` if KMS itself denies reading the key's policy, as it does to other accounts.
    pub async fn is_denied(&self, key: &KeyArn) -> bool {
        let input = json!({"KeyId": key.to_string(), "PolicyName": "default"});
        let read = self
            .0
            .read::<Value>(key.region.as_str(), "GetKeyPolicy", &input);
        matches!(read.await, Err(Error::Call(error)) if is_denial(&error))
    }

    /// Returns what each other Region lacks of the settings in `from`, and what is unknown.
    pub fn gaps(
        key: &str,
        from: &str,
        settings: &SettingsByRegion,
    ) -> Vec<Result<(String, AccessGap), String>> {
        let comparison = match KeyComparison::new(key, from, settings) {
            Ok(comparison) => comparison,
            Err(error) => return vec![Err(error.to_string())],
        };
        let mut gaps = Vec::new();

        for (region, verdict) in comparison.regions {
            match verdict {
                RegionVerdict::Same => {}
                RegionVerdict::Unknown { reason } | RegionVerdict::Undecidable { reason } => {
                    gaps.push(Err(format!("{region}: {reason}")))
                }
                RegionVerdict::Different { differences } => gaps.extend(
                    differences
                        .into_iter()
                        .filter_map(gap)
                        .map(|it| Ok((region.clone(), it))),
                ),
            }
        }
        gaps
    }
}

fn is_denial(error: &CallError) -> bool {
    matches!(error, CallError::Refused { code, .. } if code == "AccessDeniedException")
}

fn gap(difference: Difference) -> Option<AccessGap> {
    let has = |statements: &[Value], effect| {
        statements
            .iter()
            .any(|it| it.get("Effect").is_none_or(|it| it == effect))
    };
    match difference {
        Difference::MissingAlias { name } => Some(AccessGap::Alias(name)),
        Difference::AliasTarget { name, .. } => Some(AccessGap::AliasTarget(name)),
        Difference::MissingGrant { .. } => Some(AccessGap::Grant),
        Difference::Policy { missing, extra, .. } => {
            (has(&missing, "Allow") || has(&extra, "Deny")).then_some(AccessGap::Permission)
        }
        Difference::Tag { .. } | Difference::ExtraTag { .. } => Some(AccessGap::Tag),
        Difference::State { .. }
        | Difference::ExtraAlias { .. }
        | Difference::ExtraGrant { .. } => None,
    }
}
