use kms_client::{CallFailure, KeyMetadata};
use proptest::prelude::*;
use serde_json::json;
use std::collections::BTreeMap;

use super::*;
use crate::seed::{Seed, SeedKey, entries, observed::Observation};

/// A cluster with one Region, in which plans are executed without requests.
#[derive(Clone, Default)]
struct Model {
    /// The entry from which each key was created, by the key's id.
    keys: BTreeMap<String, SeedKey>,
    /// The target of each alias, and whether the alias has been updated.
    aliases: BTreeMap<String, (String, bool)>,
    records: BTreeMap<String, SeedRecord>,
    state: Option<&'static str>,
    /// Given to each entry, because only the format of local-kms has it.
    is_enabled: Option<bool>,
    warnings: Vec<String>,
    /// The key whose requests succeed, but whose start ends before its record is saved.
    interrupted: Option<&'static str>,
}

impl Model {
    fn seeded(file: &str) -> Self {
        let mut model = Self::default();
        model.start(file).unwrap();
        model
    }

    /// Returns the changes. `file` has the fields of one entry on each line, separated by `;`.
    fn start(&mut self, file: &str) -> Result<Vec<String>, SeedRefusal> {
        let tables = file
            .lines()
            .map(|line| format!("[[key]]\n{}\n", line.replace(';', "\n")));
        let mut seed: Seed = kms_config::parse_toml(&String::from_iter(tables)).unwrap();
        for key in &mut seed.keys {
            key.is_enabled = self.is_enabled.or(key.is_enabled);
        }
        let region: Region = "us-east-1".parse().unwrap();
        let records = Vec::from_iter(self.records.values().cloned());
        let mut entries = entries::list(&seed.keys, "test", &region)?;
        let aliases = self.aliases.clone().into_iter();
        let aliases =
            aliases.map(|(alias, (id, is_updated))| (alias, AliasTarget { id, is_updated }));
        let mut observed = ObservedCluster::default();
        observed.aliases.insert(region, Ok(aliases.collect()));
        entries::match_keys(&mut entries, &records, &observed);
        observed.keys = entries.iter().map(|entry| self.observe(entry)).collect();
        let plan = plan(&entries, &records, &observed)?;
        self.warnings = plan.warnings.iter().map(ToString::to_string).collect();
        self.records
            .extend(plan.interim.into_iter().map(|old| (old.id.clone(), old)));
        Ok(plan
            .keys
            .into_iter()
            .flat_map(|key| self.execute(key))
            .collect())
    }

    fn observe(&self, entry: &SeedEntry<'_>) -> Observation<Option<ObservedKey>> {
        let Some(key) = self.keys.get(&entry.new.id) else {
            return Ok(None);
        };
        if self.state == Some("Locked") {
            return Err(CallFailure {
                status: 400,
                code: "AccessDeniedException".into(),
                message: String::new(),
            });
        }
        let metadata = json!({ "KeyMetadata": {
            "KeyId": entry.new.id,
            "Arn": "",
            "KeyState": self.state.unwrap_or("Enabled"),
            "KeySpec": key.spec.as_deref().unwrap_or("SYMMETRIC_DEFAULT"),
            "Origin": "AWS_KMS",
        }});
        let is_compared = entry.key.material.is_some() && !entry.has_recorded_value("material");
        let has_other_tags = !entry.has_recorded_value("tags") && entry.key.tags != key.tags;
        Ok(Some(ObservedKey {
            metadata: KeyMetadata::parse(&metadata).unwrap(),
            has_material: !is_compared || entry.key.material == key.material,
            other_setting: has_other_tags.then_some("tags"),
        }))
    }

    fn execute(&mut self, mut plan: KeyPlan<'_>) -> Vec<String> {
        let mut done = Vec::new();
        if plan.create.is_some() {
            plan.record.id = plan
                .entry
                .key
                .id
                .clone()
                .unwrap_or(format!("drawn{}", self.keys.len()));
            self.keys
                .insert(plan.record.id.clone(), plan.entry.key.clone());
            done.push("CreateKey".to_owned());
        }
        let id = &plan.record.id;
        for change in plan.changes {
            let is_accepted = match change {
                KeyChange::CreateAlias(_, alias) => self
                    .aliases
                    .insert(alias.into(), (id.clone(), false))
                    .is_none(),
                KeyChange::MoveAlias(_, alias) => self
                    .aliases
                    .insert(alias.into(), (id.clone(), true))
                    .is_some(),
                KeyChange::DeleteAlias(_, alias) => self.aliases.remove(alias).is_some(),
                _ => true,
            };
            assert!(is_accepted, "KMS would refuse {change:?}");
            done.extend(format!("{change:?}").split('(').next().map(str::to_owned));
        }
        if self.interrupted != Some(id) {
            self.records.insert(id.clone(), plan.record);
        }
        done
    }

    fn move_alias(&mut self, alias: &str, id: &str) {
        self.aliases.insert(alias.into(), (id.into(), true));
    }
}

const NOTHING: [&str; 0] = [];

#[test]
fn a_key_without_a_record_is_refused_only_if_it_differs() {
    let file = "id='k'; aliases=['alias/a']; spec='HMAC_256'; material='one'; tags={a='b'}";
    let mut model = Model::seeded(file);
    model.records.clear();
    for (field, from, to) in [
        ("material", "one", "two"),
        ("spec", "256", "512"),
        ("tags", "'b'", "'c'"),
    ] {
        let refusal = SeedRefusal::FixedField(field, "k".into());
        assert_eq!(model.start(&file.replace(from, to)), Err(refusal));
    }
    assert_eq!(model.start(file).unwrap(), NOTHING);
    assert_eq!(model.warnings, NOTHING);
}

#[test]
fn a_field_that_was_left_out_is_compared_with_the_key_when_it_returns() {
    let mut model = Model::seeded("id='k'; material='one'");
    model.records.clear();
    model.start("id='k'").unwrap();
    assert!(model.start("id='k'; material='two'").is_err());
    assert_eq!(model.start("id='k'; material='one'").unwrap(), NOTHING);
}

#[test]
fn a_legacy_record_excuses_no_missing_alias_and_no_record_no_locked_key() {
    for state in ["Locked", "PendingDeletion"] {
        let file = "id='k'; aliases=['alias/a']";
        let mut model = Model::seeded(file);
        model.state = Some(state);
        model.records.get_mut("k").unwrap().account.clear();
        assert!(
            model
                .start("id='k'; aliases=['alias/a', 'alias/b']")
                .is_err()
        );
        assert_eq!(model.start(file).unwrap(), NOTHING);
        model.records.clear();
        assert_eq!(model.start(file).is_err(), state == "Locked");
    }
}

#[test]
fn a_key_with_a_legacy_record_can_be_disabled_but_is_not_enabled() {
    for (is_enabled, state, changes) in [(true, "Disabled", 0), (false, "Enabled", 1)] {
        let mut model = Model::seeded("id='k'");
        model.records.get_mut("k").unwrap().account.clear();
        model.state = Some(state);
        model.is_enabled = Some(is_enabled);
        assert_eq!(model.start("id='k'").unwrap().len(), changes);
        assert_eq!(model.start("id='k'").unwrap(), NOTHING);
    }
}

#[test]
fn a_legacy_record_of_a_clients_key_does_not_make_it_the_entrys() {
    let file = "aliases=['alias/a']; spec='HMAC_256'";
    let mut model = Model::seeded(file);
    model.keys.insert("clients".into(), SeedKey::default());
    model.move_alias("alias/a", "clients");
    let record = model.records.get_mut("drawn0").unwrap();
    (record.id, record.account) = ("clients".into(), String::new());
    assert_eq!(model.start(file).unwrap(), NOTHING);
    assert!(model.warnings[0].starts_with("a client has moved"));
}

#[test]
fn an_alias_that_another_entry_takes_is_moved_and_not_deleted() {
    let mut model = Model::seeded("id='k'; aliases=['alias/a', 'alias/b']\nid='l'");
    let changes = model.start("id='k'\nid='l'; aliases=['alias/a']").unwrap();
    assert_eq!(changes, ["DeleteAlias", "MoveAlias"]);
}

#[test]
fn an_alias_that_a_client_has_moved_stays_with_or_without_records() {
    let file = "id='k'; aliases=['alias/a']\naliases=['alias/b']\naliases=['alias/c', 'alias/d']";
    for has_records in [true, false] {
        let mut model = Model::seeded(file);
        model.move_alias("alias/a", "drawn1");
        model.move_alias("alias/d", "k");
        model.records.retain(|_, _| has_records);
        assert_eq!(model.start(file).unwrap(), NOTHING);
        assert_eq!(model.warnings.len(), 2);
    }
}

#[test]
fn a_key_that_is_pending_deletion_can_only_lose_aliases() {
    let mut model = Model::seeded("id='k'; aliases=['alias/a']");
    model.state = Some("PendingDeletion");
    let refusal = SeedRefusal::PendingDeletion("k".into());
    assert_eq!(model.start("id='k'; aliases=['alias/b']"), Err(refusal));
    assert_eq!(model.start("id='k'").unwrap(), ["DeleteAlias"]);
}

#[test]
fn an_invalid_or_repeated_alias_is_refused() {
    let start = |file| Model::default().start(file).unwrap_err();
    assert_eq!(
        start("aliases=['a']"),
        SeedRefusal::InvalidAlias("a".into())
    );
    let repeated = start("aliases=['alias/a']\nid='k'; aliases=['alias/a']");
    assert_eq!(repeated, SeedRefusal::Repeated("alias/a".into()));
}

#[test]
fn an_edit_that_ends_halfway_can_be_undone() {
    let file = "id='k'; aliases=['alias/a']; description='one'\nid='l'";
    let mut model = Model::seeded(file);
    model.interrupted = Some("k");
    let edited = "id='k'; description='two'\nid='l'; aliases=['alias/a']";
    model.start(edited).unwrap();
    model.interrupted = None;
    assert_eq!(model.start(file).unwrap(), ["SetDescription", "MoveAlias"]);
    assert_eq!(model.aliases["alias/a"].0, "k");
}

#[test]
fn an_entry_without_an_id_gets_its_key_back_when_its_removal_is_undone() {
    let file = "aliases=['alias/a']\nid='l'";
    let mut model = Model::seeded(file);
    model.start("id='l'; aliases=['alias/a']").unwrap();
    assert_eq!(model.start(file).unwrap(), ["MoveAlias"]);
    assert_eq!(model.aliases["alias/a"].0, "drawn0");
}

#[test]
fn the_order_of_an_entrys_aliases_does_not_revive_an_abandoned_key() {
    let mut model = Model::seeded("aliases=['alias/a']\naliases=['alias/b']");
    model.start("aliases=['alias/b', 'alias/a']").unwrap();
    assert_eq!(
        model.start("aliases=['alias/a', 'alias/b']").unwrap(),
        NOTHING
    );
}

#[test]
fn a_clients_key_behind_a_moved_alias_is_not_compared_with_the_entry() {
    let file = "aliases=['alias/a']; material='one'";
    let mut model = Model::seeded(file);
    model.keys.insert("clients".into(), SeedKey::default());
    model.move_alias("alias/a", "clients");
    model.records.clear();
    assert_eq!(model.start(file).unwrap(), NOTHING);
    assert!(model.warnings[0].starts_with("a client has moved"));
    // The entry's own key is unknown, so it cannot take a new alias, or another entry's.
    assert!(model.start(&file.replace("']", "', 'alias/c']")).is_err());
    model
        .start(&format!("{file}\nid='k'; aliases=['alias/b']"))
        .unwrap();
    let refused = model.start(&format!("{}\nid='k'", file.replace("']", "', 'alias/b']")));
    let refusal = SeedRefusal::FixedField("material", "clients".into());
    assert_eq!(refused, Err(refusal));
}

#[test]
fn an_abandoned_key_takes_no_alias_from_a_live_one() {
    let mut model = Model::seeded("aliases=['alias/a']\naliases=['alias/b']");
    model.start("aliases=['alias/b', 'alias/a']").unwrap();
    model.start("aliases=['alias/c', 'alias/a']").unwrap();
    assert_eq!(model.aliases["alias/a"].0, "drawn1");
    assert_eq!(model.aliases["alias/c"].0, "drawn1");
}

#[test]
fn without_records_any_untouched_alias_finds_the_key() {
    let file = "aliases=['alias/a', 'alias/b']; material='one'";
    for is_moved in [false, true] {
        let mut model = Model::seeded(file);
        model.records.clear();
        model.aliases.remove("alias/a");
        if is_moved {
            model.keys.insert("clients".into(), SeedKey::default());
            model.move_alias("alias/a", "clients");
        }
        model.start(file).unwrap();
        assert_eq!(model.aliases["alias/b"].0, "drawn0");
        assert_eq!(model.aliases["alias/a"].0 == "clients", is_moved);
    }
}

#[test]
fn of_two_merged_entries_the_one_whose_settings_remain_keeps_its_key() {
    let mut model = Model::seeded("aliases=['alias/a']\naliases=['alias/b']; material='two'");
    let merged = "aliases=['alias/a', 'alias/b']; material='two'";
    assert_eq!(model.start(merged).unwrap(), ["MoveAlias"]);
    assert_eq!(model.aliases["alias/a"].0, "drawn1");
    assert_eq!(model.start(merged).unwrap(), NOTHING);
}

#[test]
fn a_new_key_in_the_place_of_a_deleted_one_is_announced() {
    let mut model = Model::seeded("aliases=['alias/a']");
    model.keys.clear();
    model.aliases.clear();
    model.start("aliases=['alias/a']").unwrap();
    assert!(model.warnings[0].contains("gets a new one"));
}

#[test]
fn a_default_may_be_spelled_out_or_left_out() {
    let mut model = Model::seeded("id='k'; spec='SYMMETRIC_DEFAULT'\nid='l'; spec='HMAC_256'");
    assert_eq!(model.start("id='k'").unwrap(), NOTHING);
    assert!(model.start("id='k'; spec='HMAC_256'").is_err());
    assert!(model.start("id='l'").is_err());
}

#[test]
fn a_key_of_another_account_is_refused() {
    let mut model = Model::seeded("id='k'");
    model.records.get_mut("k").unwrap().account = "other".into();
    let refusal = SeedRefusal::OtherAccount("k".into(), "other".into());
    assert_eq!(model.start("id='k'"), Err(refusal));
}

/// Distributes five aliases over two entries with ids and two without, or leaves them out.
fn file(owners: [usize; 5]) -> String {
    let entries = ["id='k';", "id='l';", "", ""].into_iter().enumerate();
    let lines = entries.filter_map(|(entry, id)| {
        let aliases = (0..5).filter(|alias| owners[*alias] == entry);
        let aliases = Vec::from_iter(aliases.map(|alias| format!("alias/{alias}")));
        (!id.is_empty() || !aliases.is_empty()).then(|| format!("{id} aliases={aliases:?}\n"))
    });
    lines.collect()
}

proptest! {
    #[test]
    fn after_any_edits_the_aliases_follow_the_file_and_a_second_start_changes_nothing(
        edits in prop::collection::vec(prop::array::uniform5(0..5_usize), 1..6),
    ) {
        let mut model = Model::default();
        for owners in edits {
            model.start(&file(owners)).unwrap();
            let listed = Vec::from_iter((0..5).filter(|alias| owners[*alias] < 4));
            let target = |alias: usize| &model.aliases[&format!("alias/{alias}")].0;
            for &alias in &listed {
                if let Some(id) = ["k", "l"].get(owners[alias]) {
                    prop_assert_eq!(target(alias), id);
                }
                for &other in &listed {
                    prop_assert_eq!(target(alias) == target(other), owners[alias] == owners[other]);
                }
            }
            prop_assert_eq!(model.start(&file(owners)).unwrap(), NOTHING);
            let mut unrecorded = model.clone();
            unrecorded.records.clear();
            prop_assert_eq!(unrecorded.start(&file(owners)).unwrap(), NOTHING);
        }
    }
}
