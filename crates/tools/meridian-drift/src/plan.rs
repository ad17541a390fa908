//! Turns differences into the KMS requests that remove them.

use kms_os::{say, table::escape_text};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

use crate::comparison::print_region_dependent;
use kms_failover::replicas::{
    access::{AccessEffect, AccessVerdict},
    comparison::{KeyComparison, RegionDependentStatements, RegionVerdict},
    difference::Difference,
    grant_copy::OriginalGrant,
    policy::uncovered,
};

/// The changes that a plan may include.
#[derive(Debug, Clone, Copy)]
pub struct PlanOptions {
    /// Remove what only the other Regions have.
    pub prune: bool,
    /// Include changes that may widen access.
    pub may_widen: bool,
}

/// The requests that align the Regions of a key, and the differences that they leave.
#[derive(Default, PartialEq, Serialize)]
pub struct SyncPlan {
    key: String,
    from: String,
    pub(crate) changes: Vec<PlannedChange>,
    pub(crate) skipped: Vec<SkippedDifference>,
    /// The reason for each Region that could not be read.
    pub(crate) unchecked: BTreeMap<String, String>,
    /// The reason for each Region that has nothing to sync, and yet may decide differently.
    undecided: BTreeMap<String, String>,
    region_dependent: RegionDependentStatements,
}

#[derive(PartialEq, Serialize)]
pub(crate) struct PlannedChange {
    pub(crate) region: String,
    pub(crate) difference: Difference,
    access: AccessEffect,
    pub(crate) operation: &'static str,
    pub(crate) input: Value,
    #[serde(flatten)]
    pub(crate) status: ChangeStatus,
}

#[derive(PartialEq, Serialize)]
#[serde(tag = "status", content = "error", rename_all = "snake_case")]
pub(crate) enum ChangeStatus {
    Planned,
    Applied,
    Failed(String),
}

#[derive(PartialEq, Serialize)]
pub(crate) struct SkippedDifference {
    region: String,
    difference: Difference,
    reason: SkipReason,
    /// Set for a change that is skipped because of this effect.
    #[serde(skip_serializing_if = "Option::is_none")]
    access: Option<AccessEffect>,
}

#[derive(Debug, PartialEq, thiserror::Error)]
enum SkipReason {
    #[error("may widen access; needs --allow-widening")]
    MayWiden,
    #[error("its original is revoked; sync from the original's Region to withdraw it")]
    OriginalRevoked,
    #[error("the policy depends on its Region, so a copy may lock callers out or lift a Deny")]
    MayLockOut,
    #[error("the policy itself treats the Regions differently")]
    UnequalByItself,
    #[error("a grant that may replace this one is skipped")]
    NotReplaced,
    #[error("could not check whether its original is revoked")]
    OriginalUnknown,
    #[error("sync never changes a key's state")]
    KeyState,
    #[error("needs --prune")]
    NeedsPrune,
    #[error("the grant names this Region")]
    GrantNamesRegion,
}

impl Serialize for SkipReason {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl SyncPlan {
    /// Plans a request for each difference that `options` allow it to remove.
    pub fn new(comparison: KeyComparison, options: PlanOptions) -> Self {
        let KeyComparison {
            key,
            from,
            regions,
            region_dependent,
            ..
        } = comparison;
        let mut plan = Self {
            key,
            from,
            region_dependent,
            ..Self::default()
        };
        for (region, verdict) in regions {
            match verdict {
                RegionVerdict::Same => {}
                RegionVerdict::Undecidable { reason } => _ = plan.undecided.insert(region, reason),
                RegionVerdict::Unknown { reason } => _ = plan.unchecked.insert(region, reason),
                RegionVerdict::Different { differences } => {
                    let effects: Vec<_> = differences
                        .iter()
                        .map(|it| AccessEffect::of(it, &differences))
                        .collect();
                    for (difference, access) in differences.into_iter().zip(effects) {
                        plan.add(region.clone(), difference, access, options);
                    }
                }
            }
        }
        plan
    }

    pub(crate) fn print(&self) {
        say!("Plan for {}, from {}:", self.key, self.from);
        for change in &self.changes {
            say!(
                "  {}: {}: {}{}",
                change.region,
                change.operation,
                change.difference,
                change.access
            );
        }
        for skipped in &self.skipped {
            say!(
                "  {}: skipped ({}): {}{}",
                skipped.region,
                skipped.reason,
                skipped.difference,
                skipped
                    .access
                    .as_ref()
                    .map(ToString::to_string)
                    .unwrap_or_default()
            );
        }
        for (region, reason) in self.unchecked.iter().chain(&self.undecided) {
            say!("  {region}: could not check: {}", escape_text(reason));
        }
        print_region_dependent(&self.region_dependent);
        if self.changes.is_empty() {
            say!("  No changes to apply.");
        }
    }

    /// Counts the changes that are skipped because they may widen access.
    pub(crate) fn withheld(&self) -> usize {
        self.skipped
            .iter()
            .filter(|it| it.reason == SkipReason::MayWiden)
            .count()
    }

    /// Returns whether a grant stays that should have been withdrawn, or cannot be copied.
    pub(crate) fn leaves_grant(&self) -> bool {
        use SkipReason::{GrantNamesRegion, NotReplaced, OriginalRevoked};
        self.skipped
            .iter()
            .any(|it| matches!(it.reason, OriginalRevoked | NotReplaced | GrantNamesRegion))
    }

    /// Returns whether the policies still decide differently.
    pub fn leaves_policy(&self) -> bool {
        use SkipReason::{MayLockOut, UnequalByItself};
        self.skipped
            .iter()
            .any(|it| matches!(it.reason, MayLockOut | UnequalByItself))
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.unchecked.is_empty()
            && self.undecided.is_empty()
            && self
                .skipped
                .iter()
                .all(|it| it.reason != SkipReason::OriginalUnknown)
    }

    fn add(
        &mut self,
        region: String,
        difference: Difference,
        access: AccessEffect,
        options: PlanOptions,
    ) {
        let (reason, access) = match request(&self.key, &difference, options.prune) {
            Err(reason) => (reason, None),
            Ok(("RevokeGrant", _))
                if !difference.is_copy_of_revoked_grant()
                    && self.withholds_replacement(&region, &difference) =>
            {
                (SkipReason::NotReplaced, None)
            }
            Ok((operation, input)) => {
                if options.may_widen || access.widens == AccessVerdict::No {
                    let status = ChangeStatus::Planned;
                    return self.changes.push(PlannedChange {
                        region,
                        difference,
                        access,
                        operation,
                        input,
                        status,
                    });
                }
                (SkipReason::MayWiden, Some(access))
            }
        };
        self.skipped.push(SkippedDifference {
            region,
            difference,
            reason,
            access,
        });
    }

    fn withholds_replacement(&self, region: &str, extra: &Difference) -> bool {
        self.skipped.iter().any(|it| match (&it.difference, extra) {
            (Difference::MissingGrant { terms: new, .. }, Difference::ExtraGrant { terms, .. }) => {
                it.region == region
                    && it.reason != SkipReason::OriginalRevoked
                    && new.get("GranteePrincipal") == terms.get("GranteePrincipal")
            }
            _ => false,
        })
    }
}

/// Returns the operation and the input that remove a difference, or the reason for leaving it.
fn request(
    key: &str,
    difference: &Difference,
    prune: bool,
) -> Result<(&'static str, Value), SkipReason> {
    use Difference::*;
    Ok(match difference {
        State { .. } => return Err(SkipReason::KeyState),
        ExtraGrant { id, .. } if prune || difference.is_copy_of_revoked_grant() => {
            ("RevokeGrant", json!({"KeyId": key, "GrantId": id}))
        }
        ExtraGrant { original, .. } | MissingGrant { original, .. }
            if *original == Some(OriginalGrant::Unknown) =>
        {
            return Err(SkipReason::OriginalUnknown);
        }
        ExtraGrant { .. } => return Err(SkipReason::NeedsPrune),
        ExtraTag { .. } | ExtraAlias { .. } | AliasTarget { .. } if !prune => {
            return Err(SkipReason::NeedsPrune);
        }
        Tag { name, expected, .. } => {
            let tag = json!({"TagKey": name, "TagValue": expected});
            ("TagResource", json!({"KeyId": key, "Tags": [tag]}))
        }
        ExtraTag { name, .. } => ("UntagResource", json!({"KeyId": key, "TagKeys": [name]})),
        MissingAlias { name } => (
            "CreateAlias",
            json!({"AliasName": name, "TargetKeyId": key}),
        ),
        AliasTarget { name, .. } => (
            "UpdateAlias",
            json!({"AliasName": name, "TargetKeyId": key}),
        ),
        ExtraAlias { name } => ("DeleteAlias", json!({ "AliasName": name })),
        MissingGrant {
            original: Some(OriginalGrant::Revoked),
            ..
        } => {
            return Err(SkipReason::OriginalRevoked);
        }
        MissingGrant {
            name_of_copy,
            terms,
            ..
        } => {
            let name = name_of_copy
                .as_deref()
                .ok_or(SkipReason::GrantNamesRegion)?;
            let mut input = terms.as_object().cloned().unwrap_or_default();
            input.insert("KeyId".to_owned(), key.into());
            input.insert("Name".to_owned(), name.into());
            ("CreateGrant", input.into())
        }
        Policy {
            expected,
            actual,
            key,
            ..
        } if uncovered((expected, &key.region), (actual, &key.region)).is_empty()
            && uncovered((actual, &key.region), (expected, &key.region)).is_empty() =>
        {
            return Err(SkipReason::UnequalByItself);
        }
        Policy {
            may_lock_out: true, ..
        } => return Err(SkipReason::MayLockOut),
        Policy { expected, .. } => (
            "PutKeyPolicy",
            json!({"KeyId": key, "PolicyName": "default", "Policy": expected.to_string()}),
        ),
    })
}
