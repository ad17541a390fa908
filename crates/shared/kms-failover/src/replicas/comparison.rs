//! Compares each Region of a key with a reference Region.

use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;

use super::{
    difference::{Difference, differences, is_undecidable, region_dependent_statements},
    grant_copy::OriginalGrants,
    settings::SettingsByRegion,
};

pub(super) const UNDECIDABLE: &str =
    "a pattern, variable or key type in the policy may match in only one of the Regions";

/// How the Regions of a key differ from one of them.
#[derive(Serialize)]
pub struct KeyComparison {
    pub key: String,
    pub from: String,
    /// The effective state in that Region.
    pub state: String,
    pub regions: BTreeMap<String, RegionVerdict>,
    pub region_dependent: RegionDependentStatements,
}

/// For each Region, the policy statements that may decide differently there even after a sync.
#[derive(Default, PartialEq, Serialize)]
pub struct RegionDependentStatements(pub BTreeMap<String, Vec<Value>>);

#[derive(Serialize)]
#[serde(tag = "verdict", rename_all = "snake_case")]
pub enum RegionVerdict {
    Same,
    Different {
        differences: Vec<Difference>,
    },
    Unknown {
        reason: String,
    },
    /// The Region was read and has the same settings, but they may decide differently there.
    #[serde(rename = "unknown")]
    Undecidable {
        reason: String,
    },
}

impl KeyComparison {
    /// Compares the settings of the key with the id `key`.
    pub fn new(key: &str, from: &str, settings: &SettingsByRegion) -> Result<Self, NoReference> {
        let source = settings
            .get(from)
            .ok_or_else(|| NoReference::NotInRegion(from.to_owned()))?;
        let source = source.as_ref().map_err(|reason| NoReference::Unreadable {
            region: from.to_owned(),
            reason: reason.clone(),
        })?;
        let originals = OriginalGrants::new(settings);
        let mut regions = BTreeMap::new();
        let mut statements = BTreeMap::new();
        for (region, target) in settings.iter().filter(|(region, _)| *region != from) {
            let verdict = match target {
                Ok(target) => {
                    statements.insert(region.clone(), region_dependent_statements(source, target));
                    match differences(key, source, target, &originals) {
                        differences if !differences.is_empty() => {
                            RegionVerdict::Different { differences }
                        }
                        _ if is_undecidable(source, target) => RegionVerdict::Undecidable {
                            reason: UNDECIDABLE.to_owned(),
                        },
                        _ => RegionVerdict::Same,
                    }
                }
                Err(reason) => RegionVerdict::Unknown {
                    reason: reason.clone(),
                },
            };
            regions.insert(region.clone(), verdict);
        }
        statements.retain(|_, statements| !statements.is_empty());
        Ok(Self {
            key: key.to_owned(),
            from: from.to_owned(),
            state: source.state.clone(),
            regions,
            region_dependent: RegionDependentStatements(statements),
        })
    }
}

/// Why there is nothing to compare with.
#[derive(Debug)]
pub enum NoReference {
    NotInRegion(String),
    Unreadable { region: String, reason: String },
}
