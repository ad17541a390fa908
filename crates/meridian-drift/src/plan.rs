//! Turns differences into the KMS requests that remove them.

use kms_os::{say, table::escape_text};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

use crate::{
    comparison::{KeyComparison, RegionVerdict},
    difference::Difference,
};

#[derive(Default, PartialEq, Serialize)]
pub(crate) struct SyncPlan {
    key: String,
    from: String,
    pub(crate) changes: Vec<PlannedChange>,
    pub(crate) skipped: Vec<SkippedDifference>,
    /// The reason for each Region that could not be read.
    pub(crate) unchecked: BTreeMap<String, String>,
}

#[derive(PartialEq, Serialize)]
pub(crate) struct PlannedChange {
    pub(crate) region: String,
    difference: Difference,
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
    reason: &'static str,
}

impl SyncPlan {
    pub(crate) fn new(comparison: KeyComparison, prune: bool) -> Self {
        let KeyComparison { key, from, regions } = comparison;
        let mut plan = Self {
            key,
            from,
            ..Self::default()
        };
        for (region, verdict) in regions {
            match verdict {
                RegionVerdict::Same => {}
                RegionVerdict::Unknown { reason } => _ = plan.unchecked.insert(region, reason),
                RegionVerdict::Different { differences } => {
                    for difference in differences {
                        plan.add(region.clone(), difference, prune);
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
                "  {}: {}: {}",
                change.region,
                change.operation,
                change.difference
            );
        }
        for skipped in &self.skipped {
            say!(
                "  {}: skipped ({}): {}",
                skipped.region,
                skipped.reason,
                skipped.difference
            );
        }
        for (region, reason) in &self.unchecked {
            say!("  {region}: could not check: {}", escape_text(reason));
        }
        if self.changes.is_empty() {
            say!("  No changes to apply.");
        }
    }

    fn add(&mut self, region: String, difference: Difference, prune: bool) {
        match request(&self.key, &difference, prune) {
            Ok((operation, input)) => self.changes.push(PlannedChange {
                region,
                difference,
                operation,
                input,
                status: ChangeStatus::Planned,
            }),
            Err(reason) => self.skipped.push(SkippedDifference {
                region,
                difference,
                reason,
            }),
        }
    }
}

/// Returns the operation and the input that remove a difference, or the reason for leaving it.
fn request(
    key: &str,
    difference: &Difference,
    prune: bool,
) -> Result<(&'static str, Value), &'static str> {
    use Difference::*;
    Ok(match difference {
        State { .. } => return Err("sync never changes a key's state"),
        ExtraTag { .. } | ExtraAlias { .. } | AliasTarget { .. } | ExtraGrant { .. } if !prune => {
            return Err("needs --prune");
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
        MissingGrant { name, terms } => {
            let mut input = terms.as_object().cloned().unwrap_or_default();
            input.insert("KeyId".to_owned(), key.into());
            if !name.is_empty() {
                input.insert("Name".to_owned(), name.as_str().into());
            }
            ("CreateGrant", input.into())
        }
        ExtraGrant { id, .. } => ("RevokeGrant", json!({"KeyId": key, "GrantId": id})),
        Policy { expected, .. } => (
            "PutKeyPolicy",
            json!({"KeyId": key, "PolicyName": "default", "Policy": expected.to_string()}),
        ),
    })
}
