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
    plan::is_synced_by_default,
    settings::{RegionalKey, SettingsByRegion, SettingsReader},
};

/// Reads and compares replicas through the KMS API.
pub struct ReplicaComparer(KmsApi);

/// Something that a key has in one Region, and lacks in another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AccessGap {
    Alias(String),
    AliasTarget(String),
    Grant,
    Permission,
    Tag,
    TagValue,
    /// Only the replica has the tag.
    ExtraTag,
}

/// A gap in one Region.
#[derive(Debug, PartialEq, Eq)]
pub struct ReplicaGap {
    /// The Region of the replica.
    pub region: String,
    /// How it differs.
    pub gap: AccessGap,
    /// Whether a sync without `--prune` closes the gap, and takes nothing from the replica.
    pub is_safe_to_sync: bool,
}

impl ReplicaComparer {
    /// `endpoint` has the URL of each Region, or of all.
    pub fn new(
        endpoint: Vec<(Option<String>, String)>,
        profile: Option<String>,
        environment: AwsEnvironment,
    ) -> Self {
        Self(KmsApi::new(
            &ApiArgs { endpoint, profile },
            environment.into(),
        ))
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
    ) -> Vec<Result<ReplicaGap, String>> {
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
                RegionVerdict::Different { differences } => {
                    gaps.extend(gaps_in(&region, &differences).into_iter().map(Ok))
                }
            }
        }
        gaps
    }
}

fn is_denial(error: &CallError) -> bool {
    matches!(error, CallError::Refused { code, .. } if code == "AccessDeniedException")
}

fn gaps_in(region: &str, differences: &[Difference]) -> Vec<ReplicaGap> {
    // A sync applies every difference, not only the one for which it was suggested.
    let loses_nothing = !differences.iter().any(is_lost_by_sync);
    let gaps = differences.iter().filter_map(|difference| {
        Some(ReplicaGap {
            region: region.to_owned(),
            gap: gap(difference.clone())?,
            is_safe_to_sync: loses_nothing && is_synced_by_default(difference),
        })
    });
    gaps.collect()
}

fn is_lost_by_sync(difference: &Difference) -> bool {
    match difference {
        Difference::Tag { actual, .. } => actual.is_some(),
        // A Deny that only the replica has may be a revocation.
        Difference::Policy { missing, extra, .. } => !extra.is_empty() || has(missing, "Deny"),
        _ => difference.is_copy_of_revoked_grant(),
    }
}

fn has(statements: &[Value], effect: &str) -> bool {
    statements
        .iter()
        .any(|it| it.get("Effect").is_none_or(|it| it == effect))
}

fn gap(difference: Difference) -> Option<AccessGap> {
    match difference {
        Difference::MissingAlias { name } => Some(AccessGap::Alias(name)),
        Difference::AliasTarget { name, .. } => Some(AccessGap::AliasTarget(name)),
        Difference::MissingGrant { .. } => Some(AccessGap::Grant),
        Difference::Policy { missing, extra, .. } => {
            (has(&missing, "Allow") || has(&extra, "Deny")).then_some(AccessGap::Permission)
        }
        Difference::Tag { actual: None, .. } => Some(AccessGap::Tag),
        Difference::Tag { .. } => Some(AccessGap::TagValue),
        Difference::ExtraTag { .. } => Some(AccessGap::ExtraTag),
        Difference::State { .. }
        | Difference::ExtraAlias { .. }
        | Difference::ExtraGrant { .. } => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sync_is_suggested_only_if_it_closes_the_gap_and_takes_nothing_away() {
        let safe = |all: &[Difference]| {
            Vec::from_iter(gaps_in("r", all).iter().map(|it| it.is_safe_to_sync))
        };
        let x = || "x".to_owned();
        let alias = || Difference::MissingAlias { name: x() };
        let tag = |actual| Difference::Tag {
            name: x(),
            expected: "y".into(),
            actual,
        };
        let policy = |extra| Difference::Policy {
            expected: json!({}),
            actual: json!({}),
            missing: Vec::new(),
            extra: vec![extra],
            key: RegionalKey {
                arn: x(),
                region: x(),
            },
            may_lock_out: false,
        };
        let extra = Difference::ExtraTag {
            name: x(),
            actual: x(),
        };
        let taken = Difference::AliasTarget {
            name: x(),
            actual: x(),
        };
        assert_eq!(safe(&[alias(), tag(None)]), [true, true]);
        assert_eq!(safe(&[alias(), extra, taken]), [true, false, false]);
        assert_eq!(safe(&[alias(), tag(Some(x()))]), [false, false]);
        let allow = policy(json!({"Effect": "Allow"}));
        assert_eq!(safe(&[alias(), allow]), [false]);
        let deny = policy(json!({"Effect": "Deny"}));
        assert_eq!(safe(&[alias(), deny]), [false, false]);
    }
}
