//! Decides which key and which record belong to each entry of the file. It does no I/O.

use kms_types::{AliasName, Region};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::LazyLock,
};

use super::{SeedKey, observed::ObservedCluster, problem::SeedRefusal, record::SeedRecord};

pub(super) struct SeedEntry<'a> {
    pub key: &'a SeedKey,
    pub region: Region,
    /// The record that the key is to have. Its id is empty while it is unknown.
    pub new: SeedRecord,
    pub old: Option<&'a SeedRecord>,
}

impl SeedEntry<'_> {
    pub(super) fn has_recorded(&self, field: &str) -> bool {
        self.old.is_some_and(|old| old.digests.contains_key(field))
    }

    /// A field that the entry has left out says nothing about the key.
    pub(super) fn has_recorded_value(&self, field: &str) -> bool {
        static UNSET: LazyLock<BTreeMap<String, String>> =
            LazyLock::new(|| SeedKey::default().digests());
        let digest = self.old.and_then(|old| old.digests.get(field));
        digest.is_some() && digest != UNSET.get(field)
    }
}

/// A reason to take a key for that of an entry without an id. The strongest comes first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum KeyEvidence {
    RecordedFirstAliasAndSettings,
    /// The entry has taken the first alias of one that was removed.
    RecordedAliasAndSettings,
    RecordedFirstAlias,
    RecordedAlias,
    /// The key has not got its first alias yet, or has lost it to another entry.
    FormerFirstAlias,
    LegacyAliasAndSettings,
    LegacyAlias,
    /// A client has moved all aliases away.
    LegacySettings,
    UnrecordedAlias,
}

pub(super) fn list<'a>(
    keys: &'a [SeedKey],
    account: &str,
    home: &Region,
) -> Result<Vec<SeedEntry<'a>>, SeedRefusal> {
    let mut entries = Vec::new();
    let mut names = BTreeSet::new();
    for key in keys {
        if let Some(alias) = key
            .aliases
            .iter()
            .find(|alias| alias.parse::<AliasName>().is_err())
        {
            return Err(SeedRefusal::InvalidAlias(alias.clone()));
        }
        let id = key.id.as_deref().map(str::to_lowercase);
        let region = key.region.as_ref().unwrap_or(home);
        let regions = [region].into_iter().chain(&key.replicas);
        for name in BTreeSet::from_iter(key.aliases.iter().chain(&id)) {
            if regions
                .clone()
                .any(|region| !names.insert((region, name.clone())))
            {
                return Err(SeedRefusal::Repeated(name.clone()));
            }
        }
        let new = SeedRecord {
            account: account.to_owned(),
            entry: key.name().unwrap_or_default(),
            id: id.unwrap_or_default(),
            regions: regions.cloned().collect(),
            aliases: key.aliases.clone(),
            digests: key.digests(),
        };
        entries.push(SeedEntry {
            key,
            region: region.clone(),
            new,
            old: None,
        });
    }
    Ok(entries)
}

/// Gives each entry the id and the record of its key, if it has any. No two entries share a key.
pub(super) fn match_keys<'a>(
    entries: &mut [SeedEntry<'a>],
    records: &'a [SeedRecord],
    observed: &ObservedCluster,
) {
    let mut taken = BTreeSet::from_iter(entries.iter().map(|entry| entry.new.entry.clone()));
    let by_id = BTreeMap::from_iter(records.iter().map(|old| (&old.id, old)));
    let by_file = BTreeMap::from_iter(records.iter().map(|old| (old.file(), old)));
    let mut by_alias = BTreeMap::<_, Vec<_>>::new();
    for old in records {
        // The record of a key that has only just been created lists no aliases.
        for alias in old.aliases.iter().chain([&old.entry]) {
            by_alias.entry(alias).or_default().push(old);
        }
    }
    let legacy = Vec::from_iter(records.iter().filter(|old| old.is_legacy()));
    let mut candidates = Vec::new();
    for (index, SeedEntry { new, region, .. }) in entries.iter().enumerate() {
        let is_here = |old: &&SeedRecord| old.regions.first() == Some(region);
        let is_equal = |old: &SeedRecord| old.digests == new.digests;
        for (position, alias) in new.aliases.iter().enumerate().filter(|_| new.id.is_empty()) {
            let target = observed.alias(region, alias);
            let is_updated = target.is_some_and(|target| target.is_updated);
            let mut add =
                |evidence, id| candidates.push((evidence, is_updated, position, index, id));
            let recorded = by_alias
                .get(alias)
                .into_iter()
                .flatten()
                .copied()
                .filter(is_here);
            for old in recorded.filter(|old| old.account == new.account) {
                if old.entry == new.entry && old.aliases.contains(&old.entry) {
                    match is_equal(old) {
                        true => add(KeyEvidence::RecordedFirstAliasAndSettings, &old.id),
                        false => add(KeyEvidence::RecordedFirstAlias, &old.id),
                    }
                } else if old.entry == new.entry {
                    add(KeyEvidence::FormerFirstAlias, &old.id);
                } else if !taken.contains(&old.entry) && old.aliases.contains(alias) {
                    match is_equal(old) {
                        true => add(KeyEvidence::RecordedAliasAndSettings, &old.id),
                        false => add(KeyEvidence::RecordedAlias, &old.id),
                    }
                }
            }
            let Some(target) = target else { continue };
            match by_id.get(&target.id).filter(|old| old.is_legacy()) {
                Some(old) if is_equal(old) => add(KeyEvidence::LegacyAliasAndSettings, &old.id),
                Some(old) => add(KeyEvidence::LegacyAlias, &old.id),
                // Releases without records left the other aliases where they were.
                None if position == 0 || records.is_empty() && !is_updated => {
                    add(KeyEvidence::UnrecordedAlias, &target.id);
                }
                None => {}
            }
            if is_updated || !by_id.contains_key(&target.id) {
                let equal = legacy
                    .iter()
                    .copied()
                    .filter(is_here)
                    .filter(|old| is_equal(old));
                equal.for_each(|old| add(KeyEvidence::LegacySettings, &old.id));
            }
        }
    }
    candidates.sort();
    for (.., index, id) in candidates {
        if let Some(SeedEntry { new, .. }) = entries.get_mut(index)
            && new.id.is_empty()
            && taken.insert(id.clone())
        {
            new.id.clone_from(id);
        }
    }
    for SeedEntry { new, old, .. } in entries {
        // The entry may have followed its key to a promoted replica.
        let related = by_id.get(&new.id).filter(|_| new.id.starts_with("mrk-"));
        *old = by_file.get(&new.file()).or(related).copied();
    }
}
