//! Finds what a caller who fails over would miss in a replica.

use kms_types::{AccountId, KeyId, Region};
use serde_json::Value;
use std::{collections::BTreeMap, rc::Rc};

use super::{
    comparison::{KeyComparison, RegionVerdict, UNDECIDABLE},
    difference::{Difference, is_undecidable},
    grant_copy::OriginalGrant,
    settings::{AliasTargets, KeySettings, ReplicaName, SettingsByRegion},
};
use crate::{
    Cause,
    account::{Key, Regional},
    callers::WantedChange,
    deployment::Deployment,
    document::{for_variables, statements},
    json::Lenient,
    judge::{Judge, loss::Loss},
    mend::Change,
    risk::forecast::{Forecast, Risk},
    traffic::Traffic,
};

impl Forecast {
    /// Adds what the enabled replicas lack of the keys in `lost`. `manual_fix` is for differences
    /// that only a person can judge. Returns why each key that was not compared was not.
    pub fn add_replica_gaps(
        &mut self,
        deployment: &Deployment,
        lost: &Region,
        manual_fix: &str,
    ) -> BTreeMap<KeyId, String> {
        let mut unknown = BTreeMap::new();
        for (account, home) in deployment.0.get(lost).iter().flat_map(|it| &it.accounts) {
            let regions = deployment.0.iter();
            let regions = regions.filter_map(|(region, model)| {
                let regional = model.accounts.get(account)?;
                let aliases = regional.aliases.iter();
                let aliases = aliases.map(|(name, key)| (name.clone(), key.to_string()));
                Some((region, regional, Rc::new(aliases.collect())))
            });
            let regions = Vec::from_iter(regions);
            let mut with_denies: BTreeMap<&Region, Vec<(kms_types::KeyArn, Difference)>> =
                BTreeMap::new();
            let keys = home.keys.keys().chain(&home.unreadable_keys);
            for key in keys.filter(|it| it.is_multi_region()) {
                let settings = settings(*account, *key, &regions);
                if settings.len() < 2 || !settings.contains_key(lost.as_str()) {
                    continue;
                }
                let Ok(mut comparison) =
                    KeyComparison::new(&key.to_string(), lost.as_str(), &settings)
                else {
                    unknown.insert(*key, format!("{lost}: {TOO_LARGE}"));
                    continue;
                };
                for (region, ..) in &regions {
                    match comparison.regions.remove(region.as_str()) {
                        None | Some(RegionVerdict::Same) => {}
                        Some(
                            RegionVerdict::Unknown { reason }
                            | RegionVerdict::Undecidable { reason },
                        ) => {
                            unknown.insert(*key, format!("{region}: {reason}"));
                        }
                        Some(RegionVerdict::Different { differences }) => {
                            // The differences may be harmless.
                            if let [Some(Ok(home)), Some(Ok(there))] =
                                [lost, *region].map(|it| settings.get(it.as_str()))
                                && is_undecidable(home, there)
                            {
                                unknown.insert(*key, format!("{region}: {UNDECIDABLE}"));
                            }
                            let arn = kms_types::KeyArn {
                                region: (*region).clone(),
                                account: *account,
                                key: *key,
                            };
                            for difference in differences {
                                match &difference {
                                    Difference::Policy {
                                        missing,
                                        extra,
                                        expected,
                                        ..
                                    } if only_adds_denies(missing, extra, expected) => {
                                        with_denies
                                            .entry(region)
                                            .or_default()
                                            .push((arn.clone(), difference));
                                    }
                                    _ => self.add_gap(&arn, &difference, manual_fix),
                                }
                            }
                        }
                    }
                }
            }
            // A Deny may only repeat what the lost Region refuses, as those of a fix do.
            for (region, keys) in with_denies {
                let both = deployment.account_with_everybody(*account, [lost, region]);
                let no_calls = Traffic::default();
                let loss = Loss::with_correct_clients(lost, region);
                let judge = Judge::new(&both, &no_calls, &loss).ok();
                for (arn, difference) in keys {
                    if judge.as_ref().is_none_or(|it| it.may_deny_more(arn.key)) {
                        self.add_gap(&arn, &difference, manual_fix);
                    }
                }
            }
        }
        unknown
    }

    fn add_gap(&mut self, arn: &kms_types::KeyArn, difference: &Difference, manual_fix: &str) {
        let Some((kind, cause, what, change)) = gap(arn.key, difference) else {
            return;
        };
        let problem = format!("the replica in {} {what}", arn.region);
        match change {
            Some(change) => self.add_wanted(
                kind,
                problem,
                WantedChange {
                    key: arn.clone(),
                    cause,
                    change,
                },
            ),
            None => self.add_caused(kind, Some(cause), problem, manual_fix, Some(arn.key)),
        }
    }
}

const TOO_LARGE: &str = "its policy and grants are too large to be read";

/// Returns the settings of the enabled copies of a key.
fn settings(
    account: AccountId,
    id: KeyId,
    regions: &[(&Region, &Regional, AliasTargets)],
) -> SettingsByRegion {
    let of = |region: &Region, key: &Key, aliases: &AliasTargets| {
        let grants = serde_json::from_value(key.grants.clone().into());
        Ok(KeySettings {
            key: ReplicaName {
                arn: format!("arn:aws:kms:{region}:{account}:key/{id}"),
                region: region.to_string(),
            },
            state: key.state.clone(),
            policy: key.policy.clone(),
            tags: key.tags.clone(),
            grants: grants.map_err(|error: serde_json::Error| error.to_string())?,
            aliases: aliases.clone(),
        })
    };
    let copies = regions.iter().filter_map(|(region, regional, aliases)| {
        let settings = match regional.keys.get(&id) {
            Some(key) if matches!(&*key.state, "Enabled" | "Updating") => of(region, key, aliases),
            None if regional.unreadable_keys.contains(&id) => Err(TOO_LARGE.to_owned()),
            _ => return None,
        };
        Some((region.to_string(), settings))
    });
    copies.collect()
}

fn only_adds_denies(missing: &[Value], extra: &[Value], expected: &Value) -> bool {
    // The element without an effect is the version, which a fix raises for its variables.
    let has_version_effect = |it: &Value| for_variables(&Value::Null, it) != *it;
    let version_matters = statements(expected).iter().any(has_version_effect);
    let mut missing = missing.iter();
    !missing.any(|it| it.get("Effect").map_or(version_matters, |it| it == "Allow"))
        && has(extra, "Deny")
}

fn has(statements: &[Value], effect: &str) -> bool {
    statements
        .iter()
        .any(|it| it.get("Effect").is_none_or(|it| it == effect))
}

/// Returns the kind, the cause and the words of a finding, and the change that would end it.
fn gap(key: KeyId, difference: &Difference) -> Option<(Risk, Cause, String, Option<Change>)> {
    let access =
        |cause, what: &str, change| (Risk::AccessDiffers, cause, format!("lacks {what}"), change);
    let tags = |what: &str, change| {
        let what = format!("{what}, which policies may test");
        (Risk::TagsDiffer, Cause::KeyPolicy, what, change)
    };
    Some(match difference {
        Difference::MissingAlias { name } => {
            let change = Change::Alias {
                name: name.clone(),
                key,
            };
            access(Cause::Alias, name, Some(change))
        }
        Difference::AliasTarget { name, .. } => access(
            Cause::Alias,
            &format!("{name}, which points to another key"),
            None,
        ),
        Difference::MissingGrant {
            name,
            terms,
            original,
            name_of_copy,
        } => {
            let mut terms = terms.clone();
            if !name.is_empty() {
                terms.set("Name", name.as_str());
            }
            let is_live = !matches!(
                original,
                Some(OriginalGrant::Revoked | OriginalGrant::Unknown)
            );
            let change =
                (is_live && name_of_copy.is_some()).then_some(Change::Grant { key, terms });
            access(Cause::Grant, "a grant", change)
        }
        Difference::Policy { missing, extra, .. }
            if has(missing, "Allow") || has(extra, "Deny") =>
        {
            access(Cause::KeyPolicy, "permissions of the key policy", None)
        }
        Difference::Tag {
            name,
            expected,
            actual: None,
        } => {
            let name = name.clone();
            let value = expected.clone();
            tags("lacks a tag", Some(Change::Tag { key, name, value }))
        }
        Difference::Tag { .. } => tags("has another value for a tag", None),
        Difference::ExtraTag { .. } => tags("has an additional tag", None),
        Difference::Policy { .. }
        | Difference::State { .. }
        | Difference::ExtraAlias { .. }
        | Difference::ExtraGrant { .. } => return None,
    })
}
