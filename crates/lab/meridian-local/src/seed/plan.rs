//! Refuses a seed, or lists every change that it makes. It does no I/O.

use kms_types::Region;
use std::collections::BTreeSet;

use super::{
    entries::SeedEntry,
    observed::{AliasTarget, ObservedCluster, ObservedKey, has_description},
    problem::{SeedRefusal, SeedWarning},
    record::{ENABLED, ROTATION, SeedRecord, digest},
};

/// The fields that only a new key gets.
const FIXED_FIELDS: [&str; 5] = ["material", "spec", "usage", "policy", "tags"];

#[derive(Default)]
pub(super) struct SeedPlan<'a> {
    /// No two of them change the same key or alias.
    pub keys: Vec<KeyPlan<'a>>,
    /// Saved before an existing key changes, so that an edit that fails halfway can be undone.
    pub interim: Vec<SeedRecord>,
    pub warnings: Vec<SeedWarning>,
}

pub(super) struct KeyPlan<'a> {
    pub entry: &'a SeedEntry<'a>,
    /// If the key is to be created, the record that it has until the changes are made.
    pub create: Option<SeedRecord>,
    pub changes: Vec<KeyChange<'a>>,
    pub record: SeedRecord,
    /// The file of an earlier record, which goes if the new one has another name.
    pub replaces: Option<String>,
    /// The Region of the key's primary, which a client may have moved.
    pub primary: Region,
    /// The entry has not been edited, so a refusal by KMS is due to a client and only warns.
    pub is_unchanged: bool,
}

#[derive(Debug, PartialEq)]
pub(super) enum KeyChange<'a> {
    SetRotation,
    Import,
    SetEnabled,
    SetDescription(&'a Region),
    Replicate(&'a Region),
    AwaitReplica(&'a Region),
    CreateAlias(&'a Region, &'a str),
    MoveAlias(&'a Region, &'a str),
    DeleteAlias(&'a Region, &'a str),
}

pub(super) fn plan<'a>(
    entries: &'a [SeedEntry<'a>],
    records: &'a [SeedRecord],
    observed: &'a ObservedCluster,
) -> Result<SeedPlan<'a>, SeedRefusal> {
    let account = entries.first().map(|entry| &entry.new.account);
    let own = records.iter().filter(|old| Some(&old.account) == account);
    let mut planner = Planner {
        observed,
        listed_ids: entries.iter().map(|entry| &entry.new.id).collect(),
        recorded_ids: records.iter().map(|old| &old.id).collect(),
        listed_aliases: entries
            .iter()
            .flat_map(|entry| entry.new.regional_aliases())
            .collect(),
        recorded_aliases: own.clone().flat_map(SeedRecord::regional_aliases).collect(),
        plan: SeedPlan::default(),
    };
    for (entry, found) in entries.iter().zip(&observed.keys) {
        let listings = entry
            .new
            .regions
            .iter()
            .filter_map(|region| observed.aliases.get(region));
        let mut errors = listings.filter_map(|listing| listing.as_ref().err());
        let name = entry.new.entry.clone();
        if let Some(old) = entry
            .old
            .filter(|old| !old.is_legacy() && old.file() == entry.new.file())
            && old.account != entry.new.account
        {
            return Err(SeedRefusal::OtherAccount(name, old.account.clone()));
        }
        match errors.next().map_or(found.as_ref(), Err) {
            Ok(found) => planner.add(entry, found.as_ref())?,
            Err(error) if is_applied(entry, observed) => {
                planner.warn(SeedWarning::Incomplete(name, error.clone()));
            }
            Err(error) => return Err(SeedRefusal::Unreadable(name, error.clone())),
        }
    }
    // Such a key may be of another file, so it loses only the aliases that move to another key.
    let listed = BTreeSet::from_iter(entries.iter().map(|entry| entry.new.file()));
    for old in own.filter(|old| !listed.contains(&old.file())) {
        planner.add_interim(old, None);
    }
    Ok(planner.plan)
}

struct Planner<'a> {
    observed: &'a ObservedCluster,
    listed_ids: BTreeSet<&'a String>,
    recorded_ids: BTreeSet<&'a String>,
    listed_aliases: BTreeSet<(&'a Region, &'a String)>,
    recorded_aliases: BTreeSet<(&'a Region, &'a String)>,
    plan: SeedPlan<'a>,
}

impl<'a> Planner<'a> {
    fn add(
        &mut self,
        entry: &'a SeedEntry<'a>,
        found: Option<&ObservedKey>,
    ) -> Result<(), SeedRefusal> {
        let new = &entry.new;
        // A record of another Region is another key's, unless the key is here too.
        let old = entry
            .old
            .filter(|old| found.is_some() || old.file() == new.file());
        let is_equal = old.is_some_and(|old| is_unchanged(old, new));
        // A legacy record has neither the aliases nor the account, so it cannot show an edit.
        let is_unchanged = is_equal && old.is_some_and(|old| !old.is_legacy());
        if let Some(found) = found {
            if let Some(field) = self.conflict(entry, found) {
                let target = self.observed.alias(&entry.region, &new.entry);
                let needs_key = new.regional_aliases().any(|(region, alias)| {
                    self.recorded_aliases.contains(&(region, alias))
                        || self.observed.alias(region, alias).is_none()
                });
                // Only the alias has led to this key, which is a client's. Earlier releases have
                // written records of such keys.
                let is_unrecorded = old.is_none_or(|old| old.is_legacy() && is_equal);
                if is_unrecorded && !needs_key && target.is_some_and(|target| target.is_updated) {
                    self.warn(SeedWarning::MovedAlias(
                        new.entry.clone(),
                        entry.region.clone(),
                    ));
                    return Ok(());
                }
                return Err(SeedRefusal::FixedField(field, new.id.clone()));
            }
            if let Some(old) = old {
                self.add_interim(old, Some(new));
            }
        }
        if found.is_none() && old.is_some() && entry.key.id.is_none() {
            self.warn(SeedWarning::Replaced(new.entry.clone()));
        }
        let mut changes = key_changes(entry, found);
        changes.extend(self.alias_changes(entry, old, found.is_some()));
        if found.is_some_and(|found| found.metadata.key_state.ends_with("Deletion")) {
            changes.retain(|change| !matches!(change, KeyChange::AwaitReplica(_)));
            let refused =
                changes.extract_if(.., |change| !matches!(change, KeyChange::DeleteAlias(..)));
            if refused.count() > 0 && !is_unchanged {
                return Err(SeedRefusal::PendingDeletion(new.id.clone()));
            }
            self.warn(SeedWarning::PendingDeletion(new.id.clone()));
        }
        self.plan.keys.push(KeyPlan {
            entry,
            create: found.is_none().then(|| record_at_creation(entry, old)),
            changes,
            record: new.clone(),
            replaces: old.map(SeedRecord::file),
            primary: found
                .and_then(|found| found.metadata.primary_region()?.parse().ok())
                .unwrap_or_else(|| entry.region.clone()),
            is_unchanged,
        });
        Ok(())
    }

    /// Makes the record forget what this start may change: the aliases that other entries take, and
    /// the settings that `new` edits.
    fn add_interim(&mut self, old: &SeedRecord, new: Option<&SeedRecord>) {
        let is_taken = |alias: &String| {
            let mut regions = old.regions.iter();
            new.is_none_or(|new| !new.aliases.contains(alias))
                && regions.any(|region| self.listed_aliases.contains(&(region, alias)))
        };
        let mut interim = old.clone();
        interim.aliases.retain(|alias| !is_taken(alias));
        for field in ["description", ENABLED, ROTATION] {
            if new.is_some_and(|new| !is_unchanged(old, new) && is_edited(Some(old), new, field)) {
                interim.digests.insert(field.to_owned(), String::new());
            }
        }
        self.plan
            .interim
            .extend(Some(interim).filter(|it| it != old));
    }

    /// Returns a field of the entry that the existing key cannot take.
    fn conflict(&self, entry: &SeedEntry<'_>, found: &ObservedKey) -> Option<&'static str> {
        let key = entry.key;
        let metadata = &found.metadata;
        let origin = if key.is_external {
            "EXTERNAL"
        } else {
            "AWS_KMS"
        };
        let has_origin = key.is_external || key.material.is_some();
        let loses_replica = metadata.members().any(|member| {
            let mut recorded = entry.old.iter().flat_map(|old| &old.regions);
            let region = recorded.find(|region| region.as_str() == member.region);
            region.is_some_and(|region| {
                self.observed.regions.contains(region) && !entry.new.regions.contains(region)
            })
        });
        // A file may spell out a default, or leave it out.
        let is_default = |field: &str| match field {
            "spec" => metadata.key_spec.as_deref() == Some("SYMMETRIC_DEFAULT"),
            "usage" => metadata.key_usage.as_deref() == Some("ENCRYPT_DECRYPT"),
            _ => false,
        };
        let edits = FIXED_FIELDS.map(|field| {
            let differs =
                entry.has_recorded_value(field) && is_edited(entry.old, &entry.new, field);
            (field, differs && !is_default(field))
        });
        // The entry may follow its key to a new primary, but it cannot move that.
        let moves_primary = entry.old.is_some_and(|old| old.file() != entry.new.file())
            && metadata
                .primary_region()
                .is_some_and(|it| it != entry.region.as_str());
        let mismatches = [
            ("spec", key.spec.is_some() && key.spec != metadata.key_spec),
            (
                "usage",
                key.usage.is_some() && key.usage != metadata.key_usage,
            ),
            (
                "Origin",
                has_origin && metadata.origin.as_deref() != Some(origin),
            ),
            ("material", !found.has_material),
            (
                "replicas",
                !key.replicas.is_empty() && metadata.multi_region != Some(true),
            ),
            ("replicas", loses_replica),
            ("region", moves_primary),
        ];
        edits
            .into_iter()
            .chain(mismatches)
            .find_map(|(field, differs)| differs.then_some(field))
            .or(found.other_setting)
    }

    fn alias_changes(
        &mut self,
        entry: &'a SeedEntry<'a>,
        old: Option<&'a SeedRecord>,
        exists: bool,
    ) -> Vec<KeyChange<'a>> {
        let new = &entry.new;
        let observed = self.observed;
        let mut changes = Vec::new();
        for (region, alias) in old.into_iter().flat_map(SeedRecord::regional_aliases) {
            // An alias that another entry takes is moved by that entry, so that it never vanishes.
            let is_own = observed
                .alias(region, alias)
                .is_some_and(|target| target.id == new.id);
            if is_own && !self.listed_aliases.contains(&(region, alias)) {
                changes.push(KeyChange::DeleteAlias(region, alias));
            }
        }
        for (region, alias) in BTreeSet::from_iter(new.regional_aliases()) {
            let Some(target) = observed.alias(region, alias) else {
                changes.push(KeyChange::CreateAlias(region, alias));
                continue;
            };
            let is_clients = match old.filter(|old| !old.is_legacy()) {
                _ if target.id == new.id => continue,
                Some(old) => old.regions.contains(region) && old.aliases.contains(alias),
                None if self.recorded_aliases.contains(&(region, alias)) => false,
                None if exists => self.seems_moved(entry, alias, target),
                None => *alias == new.entry && target.is_updated,
            };
            match is_clients {
                true => self.warn(SeedWarning::MovedAlias(alias.clone(), region.clone())),
                false => changes.push(KeyChange::MoveAlias(region, alias)),
            }
        }
        changes
    }

    /// Judges an alias that no record lists. A seed that recorded none gave an alias only to its
    /// own keys, and never updated it.
    fn seems_moved(&self, entry: &SeedEntry<'_>, alias: &str, target: &AliasTarget) -> bool {
        // An entry without an id got a second key if a client had deleted its first alias.
        let is_seeded = self.listed_ids.contains(&target.id)
            || entry.key.id.is_some() && self.recorded_ids.contains(&target.id);
        target.is_updated || !is_seeded || alias == entry.new.entry
    }

    fn warn(&mut self, warning: SeedWarning) {
        self.plan.warnings.push(warning);
    }
}

fn key_changes<'a>(entry: &'a SeedEntry<'a>, found: Option<&ObservedKey>) -> Vec<KeyChange<'a>> {
    let key = entry.key;
    let new = &entry.new;
    let old = entry.old.filter(|_| found.is_some());
    let initial = if key.is_external {
        "PendingImport"
    } else {
        "Enabled"
    };
    let state = found.map_or(initial, |found| &found.metadata.key_state);
    let is_member = |region: &&Region| {
        let mut members = found.into_iter().flat_map(|found| found.metadata.members());
        **region == entry.region || members.any(|member| member.region == region.as_str())
    };
    let mut changes = Vec::new();
    if is_edited(old, new, ROTATION) {
        changes.push(KeyChange::SetRotation);
    }
    // If the material is recorded, a client has deleted it.
    let was_imported = found.is_some() && entry.has_recorded_value("material");
    let imports = state == "PendingImport" && key.material.is_some() && !was_imported;
    if imports {
        changes.push(KeyChange::Import);
    }
    // A key without material has no such switch.
    let has_switch = state != "PendingImport" || imports;
    // The removal of `Enabled: true` does not ask for a key that a client has disabled.
    let is_dropped = key.is_enabled.is_none()
        && old.and_then(|old| old.digests.get(ENABLED)) == Some(&digest(&false.into()));
    // The release of a legacy record ignored `Enabled`, so a client has disabled the key.
    let is_clients = !key.is_disabled() && old.is_some_and(SeedRecord::is_legacy);
    if has_switch
        && !is_dropped
        && !is_clients
        && is_edited(old, new, ENABLED)
        && key.is_disabled() != (state == "Disabled")
    {
        // The rotation of a disabled key cannot be set.
        let position = if key.is_disabled() { changes.len() } else { 0 };
        changes.insert(position, KeyChange::SetEnabled);
    }
    let describes = found.is_some_and(|found| match entry.has_recorded("description") {
        true => is_edited(old, new, "description"),
        false => key.description.is_some() && !has_description(&found.metadata),
    });
    if describes {
        // Without a record, a replica's description may be a client's.
        let is_reached =
            |region: &&Region| entry.has_recorded("description") || **region == entry.region;
        changes.extend(
            new.regions
                .iter()
                .filter(is_member)
                .filter(is_reached)
                .map(KeyChange::SetDescription),
        );
    }
    let replicas = key.replicas.iter();
    changes.extend(
        replicas
            .clone()
            .filter(|region| !is_member(region))
            .map(KeyChange::Replicate),
    );
    let is_ready =
        |region: &&Region| is_member(region) && old.is_some_and(|old| old.regions.contains(region));
    changes.extend(
        replicas
            .filter(|region| !is_ready(region))
            .map(KeyChange::AwaitReplica),
    );
    changes
}

/// Leaves out what CreateKey cannot set, so that the next start completes an interrupted one.
fn record_at_creation(entry: &SeedEntry<'_>, old: Option<&SeedRecord>) -> SeedRecord {
    let mut record = entry.new.clone();
    record.regions.truncate(1);
    record
        .aliases
        .retain(|alias| old.is_some_and(|old| old.aliases.contains(alias)));
    let material = entry.key.is_external.then_some("material");
    for field in [ENABLED, ROTATION].into_iter().chain(material) {
        record.digests.remove(field);
    }
    record
}

/// Whether an entry whose key cannot be read asks for nothing new.
fn is_applied(entry: &SeedEntry<'_>, observed: &ObservedCluster) -> bool {
    let new = &entry.new;
    let mut aliases = new.regional_aliases();
    // A legacy record lacks these.
    let has_rest = !(entry.key.is_disabled() || entry.key.rotates)
        && aliases.all(|(region, it)| observed.alias(region, it).is_some_and(|it| it.id == new.id));
    entry
        .old
        .is_some_and(|old| is_unchanged(old, new) && (has_rest || !old.is_legacy()))
}

fn is_edited(old: Option<&SeedRecord>, new: &SeedRecord, field: &str) -> bool {
    old.and_then(|old| old.digests.get(field)) != new.digests.get(field)
}

fn is_unchanged(old: &SeedRecord, new: &SeedRecord) -> bool {
    let is_same = |field: &str| !is_edited(Some(old), new, field);
    let is_recorded = |field: &&str| old.digests.contains_key(*field);
    let has_same_rest = old.aliases == new.aliases
        && old.regions == new.regions
        && is_same(ENABLED)
        && is_same(ROTATION);
    let mut fields = FIXED_FIELDS
        .into_iter()
        .chain(["description"])
        .filter(is_recorded);
    fields.all(is_same) && (old.is_legacy() || has_same_rest)
}

#[cfg(test)]
mod tests;
