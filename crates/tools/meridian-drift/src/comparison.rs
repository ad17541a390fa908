//! Reads the Regions of a key, and compares them.

use futures::future::join_all;
use kms_failover::replicas::{
    comparison::{KeyComparison, NoReference, RegionDependentStatements},
    grant_copy::origin,
    settings::SettingsByRegion,
};
use kms_os::{say, table::escape_text};
use std::collections::BTreeSet;

use crate::{
    Error,
    settings::{MultiRegionKey, SettingsReader},
};

impl From<NoReference> for Error {
    fn from(error: NoReference) -> Self {
        match error {
            NoReference::NotInRegion(region) => Self::NotInRegion(region),
            NoReference::Unreadable { region, reason } => Self::Unreadable { region, reason },
        }
    }
}

pub(crate) fn print_region_dependent(by_region: &RegionDependentStatements) {
    for (region, statements) in &by_region.0 {
        for statement in statements {
            let statement = escape_text(&statement.to_string());
            say!("  {region}: depends on the Region: {statement}");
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
            let compared = match compare(reader, &key, from, to).await {
                Err(Error::NotInRegion(_)) if key.is_pending_deletion => Err(Error::Evicted),
                compared => compared,
            };
            (regions.collect(), compared)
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
