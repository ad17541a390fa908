//! Compares each Region of a key with a reference Region.

use futures::future::join_all;
use kms_os::{say, table::escape_text};
use serde::Serialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

use crate::{
    Error,
    difference::{Difference, differences, is_undecidable, region_dependent_statements},
    grant_copy::{OriginalGrants, origin},
    settings::{MultiRegionKey, SettingsByRegion, SettingsReader},
};

const UNDECIDABLE: &str =
    "a pattern, variable or key type in the policy may match in only one of the Regions";

/// How the Regions of a key differ from one of them.
#[derive(Serialize)]
pub struct KeyComparison {
    pub(crate) key: String,
    pub(crate) from: String,
    /// The effective state in that Region.
    pub(crate) state: String,
    pub(crate) regions: BTreeMap<String, RegionVerdict>,
    pub(crate) region_dependent: RegionDependentStatements,
}

/// For each Region, the policy statements that may decide differently there even after a sync.
#[derive(Default, PartialEq, Serialize)]
pub(crate) struct RegionDependentStatements(BTreeMap<String, Vec<Value>>);

#[derive(Serialize)]
#[serde(tag = "verdict", rename_all = "snake_case")]
pub(crate) enum RegionVerdict {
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
    pub fn new(key: &str, from: &str, settings: &SettingsByRegion) -> Result<Self, Error> {
        let source = settings
            .get(from)
            .ok_or_else(|| Error::NotInRegion(from.to_owned()))?;
        let source = source.as_ref().map_err(|reason| Error::Unreadable {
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

impl RegionDependentStatements {
    pub(crate) fn print(&self) {
        for (region, statements) in &self.0 {
            for statement in statements {
                let statement = escape_text(&statement.to_string());
                say!("  {region}: depends on the Region: {statement}");
            }
        }
    }
}

/// Looks a key up in `region`. Returns its Regions even if they cannot be compared.
pub(crate) async fn find_and_compare(
    reader: &SettingsReader<'_>,
    id: &str,
    region: &str,
    from: Option<&str>,
    to: &[String],
) -> (Vec<String>, Result<KeyComparison, Error>) {
    match reader.find(id, Some(region)).await {
        Ok(key) => {
            let regions = key.members.iter().map(|member| member.region.clone());
            (regions.collect(), compare(reader, &key, from, to).await)
        }
        Err(error) => (Vec::new(), Err(error)),
    }
}

/// Compares the Regions in `to`, or all if it is empty. Without `from`, the reference is the
/// primary Region, or else the first one that can be read.
pub(crate) async fn compare(
    reader: &SettingsReader<'_>,
    key: &MultiRegionKey,
    from: Option<&str>,
    to: &[String],
) -> Result<KeyComparison, Error> {
    let regions = || key.members.iter().map(|member| &member.region);
    let read = async |is_wanted: &dyn Fn(&String) -> bool| {
        let members = key
            .members
            .iter()
            .filter(|member| is_wanted(&member.region));
        join_all(members.map(async |member| (member.region.clone(), reader.read(member).await)))
            .await
    };
    let is_selected =
        |region: &String| to.is_empty() || to.contains(region) || from == Some(region);
    let mut settings = SettingsByRegion::from_iter(read(&is_selected).await);
    // Another Region may be down, so it is read only if it has the original of a copied grant.
    let mut origins = BTreeSet::new();
    for own in settings.values().flatten() {
        let of_grants = own
            .grants
            .iter()
            .filter_map(|grant| origin(grant, &own.key.region));
        origins.extend(of_grants.map(str::to_owned));
    }
    settings.extend(read(&|region| !is_selected(region) && origins.contains(region)).await);
    let readable = regions().min_by_key(|region| !matches!(settings.get(*region), Some(Ok(_))));
    let reference = from.or(readable.map(String::as_str)).unwrap_or_default();
    let mut comparison = KeyComparison::new(&key.id, reference, &settings)?;
    comparison.regions.retain(|region, _| is_selected(region));
    comparison
        .region_dependent
        .0
        .retain(|region, _| is_selected(region));
    Ok(comparison)
}
