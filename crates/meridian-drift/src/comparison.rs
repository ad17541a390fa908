//! Compares each Region of a key with a reference Region.

use futures::future::join_all;
use serde::Serialize;
use std::collections::BTreeMap;

use crate::{
    Error,
    difference::{Difference, differences},
    settings::{MultiRegionKey, SettingsReader},
};

#[derive(Serialize)]
pub(crate) struct KeyComparison {
    pub(crate) key: String,
    pub(crate) from: String,
    pub(crate) regions: BTreeMap<String, RegionVerdict>,
}

#[derive(Serialize)]
#[serde(tag = "verdict", rename_all = "snake_case")]
pub(crate) enum RegionVerdict {
    Same,
    Different { differences: Vec<Difference> },
    Unknown { reason: String },
}

/// Without `from`, the reference is the primary Region, or else the first one that can be read.
pub(crate) async fn compare(
    reader: &SettingsReader<'_>,
    key: &MultiRegionKey,
    from: Option<&str>,
) -> Result<KeyComparison, Error> {
    let results = join_all(key.members.iter().map(|member| reader.read(member))).await;
    let by_region = || {
        key.members
            .iter()
            .map(|member| &member.region)
            .zip(&results)
    };
    let (from, source) = by_region()
        .filter(|(region, _)| from.is_none_or(|from| from == *region))
        .min_by_key(|(_, result)| result.is_err())
        .ok_or_else(|| Error::NotInRegion(from.unwrap_or_default().to_owned()))?;
    let source = source.as_ref().map_err(|reason| Error::Unreadable {
        region: from.clone(),
        reason: reason.clone(),
    })?;
    let mut regions = BTreeMap::new();
    for (region, result) in by_region().filter(|(region, _)| *region != from) {
        let verdict = match result
            .as_ref()
            .map(|target| differences(&key.id, source, target))
        {
            Ok(differences) if differences.is_empty() => RegionVerdict::Same,
            Ok(differences) => RegionVerdict::Different { differences },
            Err(reason) => RegionVerdict::Unknown {
                reason: reason.clone(),
            },
        };
        regions.insert(region.clone(), verdict);
    }
    Ok(KeyComparison {
        key: key.id.clone(),
        from: from.clone(),
        regions,
    })
}
