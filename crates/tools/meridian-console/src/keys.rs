//! The keys of all Regions, as their APIs list them. A Region that does not answer keeps what it
//! was last seen with.

use futures::{StreamExt, future::join_all, stream};
use kms_client::{KeyDescription, KeyRestriction, MultiRegionConfiguration, Pager};
use kms_types::Region;
use serde::Deserialize;
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Instant,
};

use crate::{
    caller::{Caller, Refusal},
    deployment::RegionView,
    heart,
};

/// Listing stops after this many keys or aliases of a Region, and the page says so.
pub(crate) const MAX_KEYS: usize = 100_000;
/// The maximum number of DescribeKey requests to a Region in one refresh.
pub(crate) const DESCRIBE_BATCH: usize = 1_000;
/// How many recently shown keys are kept current.
pub(crate) const MAX_SHOWN_KEYS: usize = 200;
/// Listing stops after this many grants or rotations of a key.
pub(crate) const MAX_DETAILS: usize = 1_000;
const AT_ONCE: usize = 8;

/// One key, in all Regions that have it.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Key {
    pub(crate) id: String,
    /// Each alias, with the Regions in which it names this key.
    aliases: BTreeMap<String, BTreeSet<Region>>,
    /// What each Region says of it.
    pub(crate) places: BTreeMap<Region, Place>,
    /// The Regions that have it, as those that answer know.
    pub(crate) members: BTreeSet<Region>,
    pub(crate) primary: Option<Region>,
}

/// The `KeyMetadata` of DescribeKey, as far as pages show it.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Place {
    pub(crate) key_id: String,
    pub(crate) arn: String,
    pub(crate) description: String,
    pub(crate) key_state: String,
    pub(crate) key_spec: String,
    pub(crate) key_usage: String,
    pub(crate) key_manager: String,
    pub(crate) origin: String,
    pub(crate) creation_date: f64,
    pub(crate) deletion_date: Option<f64>,
    pub(crate) pending_deletion_window_in_days: Option<u64>,
    pub(crate) current_key_material_id: Option<String>,
    pub(crate) multi_region_configuration: Option<MultiRegionConfiguration>,
    /// The key has been listed but not yet described, so only its id and ARN are known.
    #[serde(skip)]
    pub(crate) is_loading: bool,
    #[serde(skip)]
    pub(crate) restriction: KeyRestriction,
    /// When it was described, and the Region's revision at that time.
    #[serde(skip)]
    described: Option<(Instant, Option<u64>)>,
}

impl Place {
    fn is_current(&self, revision: Option<u64>) -> bool {
        revision.is_some() && self.described.is_some_and(|(_, seen)| seen == revision)
    }

    pub(crate) fn effective_state(&self) -> &str {
        self.restriction.effective_state(&self.key_state)
    }
}

/// All keys by their ids.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Keys {
    pub(crate) all: BTreeMap<String, Key>,
    /// Regions with more keys than are looked at.
    pub(crate) cut_off: BTreeSet<Region>,
    /// Why a Region's keys are as they were last seen.
    pub(crate) unread: BTreeMap<Region, Refusal>,
    /// Keys that are due for DescribeKey but did not fit into the last batch, longest wait first.
    backlog: BTreeMap<Region, Vec<String>>,
    /// The revision at which each Region was listed.
    revisions: BTreeMap<Region, Option<u64>>,
}

/// The user's keys of a lost Region, counted by their replicas in the surviving Regions.
#[derive(Debug, Default)]
pub(crate) struct ReplicaCoverage {
    pub(crate) total: usize,
    /// Regions without an enabled replica are left out.
    pub(crate) enabled: BTreeMap<Region, usize>,
    pub(crate) unavailable: usize,
    pub(crate) unchecked: usize,
}

/// Which keys are looked at. Each look is on the key's record, where people search for those who
/// use it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Look {
    All,
    /// Those that are new, in the backlog, or shown and older than their Region's last change.
    New,
    /// The most urgent of those, for a page that somebody waits for.
    Shown,
}

/// What one Region lists.
struct Listed {
    places: Vec<Place>,
    aliases: Vec<(String, String)>,
    is_cut_off: bool,
    backlog: Vec<String>,
}

impl Key {
    /// What a person calls it.
    pub(crate) fn name(&self) -> &str {
        let alias = self.aliases.keys().next();
        let alias = alias.map(|alias| alias.trim_start_matches("alias/"));
        alias
            .or_else(|| {
                self.places
                    .values()
                    .map(|place| place.description.as_str())
                    .find(|text| !text.is_empty())
            })
            .unwrap_or(&self.id)
    }

    pub(crate) fn aliases_in(&self, region: &Region) -> impl Iterator<Item = &String> {
        self.aliases
            .iter()
            .filter_map(move |(alias, regions)| regions.contains(region).then_some(alias))
    }

    fn add_alias(&mut self, alias: String, region: &Region) {
        self.aliases
            .entry(alias)
            .or_default()
            .insert(region.clone());
    }

    /// What its primary says of it, or else whoever answers.
    pub(crate) fn main(&self) -> Option<(&Region, &Place)> {
        let primary = self.primary.as_ref();
        let primary = primary.and_then(|region| self.places.get_key_value(region));
        primary.or_else(|| self.places.iter().next())
    }

    pub(crate) fn is_multi_region(&self) -> bool {
        let mut places = self.places.values();
        places.any(|place| place.multi_region_configuration.is_some())
    }

    pub(crate) fn is_loading(&self) -> bool {
        self.places.values().any(|place| place.is_loading)
    }

    /// It belongs to this page.
    pub(crate) fn is_ours(&self) -> bool {
        self.aliases.contains_key(heart::ALIAS)
    }
}

impl Keys {
    /// Lists all keys and describes one batch of them, starting with those that pages have `shown`.
    pub(crate) async fn read(
        caller: &Caller,
        regions: &[&RegionView],
        before: &Self,
        look: Look,
        shown: &[String],
    ) -> Self {
        let asked = regions
            .iter()
            .map(async |region| (region, list(caller, region, before, look, shown).await));
        let mut now = Self::default();
        for (region, listed) in join_all(asked).await {
            now.revisions.insert(region.name.clone(), region.revision);
            match listed {
                Ok(listed) => now.add(&region.name, listed),
                Err(refusal) => {
                    now.unread.insert(region.name.clone(), refusal);
                }
            }
        }
        now.remember(before);
        now.join();
        now
    }

    /// Returns `true` if reading again would find nothing new about the list or the `shown` keys.
    pub(crate) fn is_current(&self, regions: &[&RegionView], look: Look, shown: &[String]) -> bool {
        let is_current = |region: &&RegionView| {
            let RegionView { name, revision, .. } = region;
            let mut places = shown
                .iter()
                .filter_map(|id| self.all.get(id)?.places.get(name));
            match (region.serves(), self.unread.contains_key(name)) {
                (true, false) => {
                    revision.is_some()
                        && self.revisions.get(name) == Some(revision)
                        && (look == Look::Shown || self.backlog.get(name).is_none_or(Vec::is_empty))
                        && places.all(|place| place.is_current(*revision))
                }
                (serves, is_unread) => !serves && is_unread,
            }
        };
        look != Look::All && regions.len() == self.revisions.len() && regions.iter().all(is_current)
    }

    /// Returns when the oldest details were read that may have changed since, in these Regions.
    pub(crate) fn outdated_since(&self, includes: impl Fn(&Region) -> bool) -> Option<Instant> {
        let places = self.all.values().flat_map(|key| &key.places);
        let outdated = places.filter(|(region, place)| {
            includes(region) && !place.is_current(self.revisions.get(*region).copied().flatten())
        });
        outdated
            .filter_map(|(_, place)| Some(place.described?.0))
            .min()
    }

    /// Derives each key's members and primary from its newest description in a live Region.
    fn join(&mut self) {
        for key in self.all.values_mut() {
            key.members = key.places.keys().cloned().collect();
            let said = key.places.iter().filter_map(|(region, place)| {
                let configuration = place.multi_region_configuration.as_ref()?;
                // A former primary that is cut off still names itself.
                let names_another = configuration.primary_key.region != region.as_str();
                let is_current = place.is_current(self.revisions.get(region).copied().flatten());
                let is_live = !self.unread.contains_key(region);
                Some(((is_live, is_current, names_another), configuration))
            });
            let Some((_, configuration)) = said.max_by_key(|(rank, _)| *rank) else {
                key.primary = key.places.keys().next().cloned();
                continue;
            };
            key.primary = configuration.primary_key.region.parse().ok();
            let replicas = configuration.replica_keys.iter();
            let replicas = replicas.filter_map(|copy| copy.region.parse().ok());
            key.members.extend(replicas.chain(key.primary.clone()));
        }
    }

    pub(crate) fn loading_count(&self) -> usize {
        self.all.values().filter(|key| key.is_loading()).count()
    }

    fn add(&mut self, region: &Region, listed: Listed) {
        self.backlog.insert(region.clone(), listed.backlog);
        for place in listed.places {
            let key = self.all.entry(place.key_id.clone()).or_default();
            key.id.clone_from(&place.key_id);
            key.places.insert(region.clone(), place);
        }
        for (alias, target) in listed.aliases {
            if let Some(key) = self.all.get_mut(&target) {
                key.add_alias(alias, region);
            }
        }
        if listed.is_cut_off {
            self.cut_off.insert(region.clone());
        }
    }

    /// Splits a Region's keys into those to describe, most urgent first, and the others.
    fn split_due(
        &self,
        (region, revision): (&Region, Option<u64>),
        places: Vec<Place>,
        look: Look,
        shown: &[String],
    ) -> (Vec<Place>, Vec<Place>) {
        let backlog = self.backlog.get(region).into_iter().flatten();
        let positions: BTreeMap<&String, usize> = backlog.zip(0..).collect();
        let shown: BTreeSet<&String> = shown.iter().collect();
        let is_unsettled = |place: &Place| {
            place.is_loading || ["Creating", "Updating"].contains(&place.key_state.as_str())
        };
        let (mut due, others): (Vec<Place>, _) = places.into_iter().partition(|place| {
            look == Look::All
                || is_unsettled(place)
                || positions.contains_key(&place.key_id)
                || shown.contains(&place.key_id) && !place.is_current(revision)
        });
        due.sort_by_cached_key(|place| {
            let position = positions.get(&place.key_id).unwrap_or(&usize::MAX);
            (
                !shown.contains(&place.key_id),
                !is_unsettled(place),
                *position,
            )
        });
        (due, others)
    }

    /// What Regions that do not answer had.
    fn remember(&mut self, before: &Self) {
        for (id, old) in &before.all {
            for (region, place) in &old.places {
                if self.unread.contains_key(region) {
                    let key = self.all.entry(id.clone()).or_default();
                    key.id.clone_from(id);
                    key.places.insert(region.clone(), place.clone());
                    for alias in old.aliases_in(region) {
                        key.add_alias(alias.clone(), region);
                    }
                }
            }
        }
    }

    /// Keys whose primary is there.
    pub(crate) fn led_by(&self, region: &Region) -> usize {
        let led = |key: &&Key| {
            key.primary.as_ref() == Some(region) && key.is_multi_region() && !key.is_ours()
        };
        self.all.values().filter(led).count()
    }

    /// Those of them that have a replica elsewhere, and so can get another primary.
    pub(crate) fn promotable_from(&self, region: &Region) -> usize {
        let led = |key: &&Key| key.primary.as_ref() == Some(region) && key.members.len() > 1;
        self.all
            .values()
            .filter(led)
            .filter(|key| !key.is_ours())
            .count()
    }

    /// Counts the user's keys of `lost` by whether `survivors` have an enabled replica.
    pub(crate) fn coverage(&self, lost: &Region, survivors: &[&Region]) -> ReplicaCoverage {
        let mut coverage = ReplicaCoverage::default();
        let is_affected = |key: &&Key| key.members.contains(lost) && !key.is_ours();
        for key in self.all.values().filter(is_affected) {
            let mut is_covered = false;
            let mut is_unknown = false;
            for &region in survivors {
                match self.is_enabled_in(key, region) {
                    Some(true) => {
                        *coverage.enabled.entry(region.clone()).or_default() += 1;
                        is_covered = true;
                    }
                    Some(false) => {}
                    None => is_unknown = true,
                }
            }
            coverage.total += 1;
            match (is_covered, is_unknown) {
                (true, _) => {}
                (false, true) => coverage.unchecked += 1,
                (false, false) => coverage.unavailable += 1,
            }
        }
        coverage
    }

    /// Returns `None` if the Region has the key but has not reported its current state.
    fn is_enabled_in(&self, key: &Key, region: &Region) -> Option<bool> {
        if !key.members.contains(region) {
            return Some(false);
        }
        let place = key.places.get(region)?;
        let is_current = !place.key_state.is_empty() && !self.unread.contains_key(region);
        is_current.then(|| ["Enabled", "Updating"].contains(&place.effective_state()))
    }

    /// Those that a person asks for by a part of a name, an id or an ARN.
    pub(crate) fn search(&self, text: &str) -> Vec<&Key> {
        let text = text.trim().to_lowercase();
        let fits = |key: &&Key| {
            let places = key.places.values();
            let texts = places.flat_map(|place| [&place.arn, &place.description, &place.key_spec]);
            let mut texts = key.aliases.keys().chain(texts);
            text.is_empty() || texts.any(|found| found.to_lowercase().contains(&text))
        };
        let mut found: Vec<&Key> = self.all.values().filter(fits).collect();
        found.sort_by_cached_key(|key| (key.is_ours(), key.name().to_lowercase()));
        found
    }
}

async fn list(
    caller: &Caller,
    view: &RegionView,
    before: &Keys,
    look: Look,
    shown: &[String],
) -> Result<Listed, Refusal> {
    let region = &view.name;
    // A frozen Region would keep every page waiting.
    if !view.serves() {
        return Err(Refusal {
            code: "Unavailable".into(),
            message: format!("{region} does not serve"),
        });
    }
    let (keys, aliases) = futures::try_join!(
        pages(
            caller,
            region,
            "ListKeys",
            "Keys",
            json!({ "Limit": 1_000 }),
            MAX_KEYS
        ),
        pages(
            caller,
            region,
            "ListAliases",
            "Aliases",
            json!({ "Limit": 100 }),
            MAX_KEYS
        ),
    )?;
    let text = |entry: &Value, name: &str| {
        let text = entry.get(name).and_then(Value::as_str);
        text.map(str::to_owned)
    };
    let last_seen = |entry: &Value| {
        let key_id = text(entry, "KeyId")?;
        let known = before
            .all
            .get(&key_id)
            .and_then(|key| key.places.get(region));
        Some(known.cloned().unwrap_or_else(|| Place {
            key_id,
            arn: text(entry, "KeyArn").unwrap_or_default(),
            is_loading: true,
            ..Place::default()
        }))
    };
    let places = keys.iter().filter_map(last_seen).collect();
    let (mut batch, mut places) = before.split_due((region, view.revision), places, look, shown);
    let limit = if look == Look::Shown {
        MAX_SHOWN_KEYS
    } else {
        DESCRIBE_BATCH
    };
    let waiting = batch.split_off(batch.len().min(limit));
    let backlog = waiting.iter().map(|place| place.key_id.clone()).collect();
    places.extend(waiting);
    let described = stream::iter(batch).map(|place| describe(caller, view, place));
    places.extend(
        described
            .buffer_unordered(AT_ONCE)
            .collect::<Vec<_>>()
            .await,
    );
    let alias = |entry: &Value| Some((text(entry, "AliasName")?, text(entry, "TargetKeyId")?));
    Ok(Listed {
        places,
        aliases: aliases.iter().filter_map(alias).collect(),
        is_cut_off: keys.len().max(aliases.len()) > MAX_KEYS,
        backlog,
    })
}

async fn describe(caller: &Caller, region: &RegionView, listed: Place) -> Place {
    let input = json!({ "KeyId": listed.key_id });
    let response = caller.kms(&region.name, "DescribeKey", input).await;
    // Only a denial will be the same the next time.
    let is_final = response
        .as_ref()
        .err()
        .is_none_or(|it| it.code.starts_with("AccessDenied"));
    // Pages show an empty state as "details unavailable".
    let place = response
        .ok()
        .as_ref()
        .and_then(read_place)
        .unwrap_or(Place {
            key_id: listed.key_id,
            arn: listed.arn,
            ..Place::default()
        });
    let described = is_final.then(|| (Instant::now(), region.revision));
    Place { described, ..place }
}

/// Returns `None` if the response has no valid `KeyMetadata`.
fn read_place(response: &Value) -> Option<Place> {
    Some(Place {
        restriction: KeyDescription::parse(response).ok()?.restriction,
        ..Place::deserialize(response.get("KeyMetadata")?).ok()?
    })
}

/// Lists the grants or rotations of a key.
pub(crate) async fn pages_with(
    caller: &Caller,
    region: &Region,
    operation: &str,
    member: &str,
    body: Value,
) -> Result<Vec<Value>, Refusal> {
    pages(caller, region, operation, member, body, MAX_DETAILS).await
}

/// Reads pages until the list ends or has more than `max_entries`.
async fn pages(
    caller: &Caller,
    region: &Region,
    operation: &str,
    member: &str,
    body: Value,
    max_entries: usize,
) -> Result<Vec<Value>, Refusal> {
    let mut pager = Pager::new(member, body);
    while let Some(input) = pager.next_input()
        && pager.entries.len() <= max_entries
    {
        pager.add(caller.kms(region, operation, input).await?);
    }
    Ok(pager.entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(id: &str, replicas: &[&str]) -> Place {
        let copy = |region: &&str| json!({ "Region": region, "Arn": "a" });
        let shared = json!({ "MultiRegionConfiguration": {
            "MultiRegionKeyType": "PRIMARY",
            "PrimaryKey": { "Region": "us-east-1", "Arn": "a" },
            "ReplicaKeys": replicas.iter().map(copy).collect::<Vec<_>>(),
        }, "KeyId": id, "Arn": "a", "KeyState": "Enabled" });
        let single = json!({ "KeyId": id, "Arn": "a", "KeyState": "Enabled", "CreationDate": 1.5 });
        let metadata = if replicas.is_empty() { single } else { shared };
        read_place(&json!({ "KeyMetadata": metadata })).unwrap()
    }

    fn listed(places: Vec<Place>) -> Listed {
        Listed {
            places,
            aliases: vec![("alias/payments".into(), "mrk-1".into())],
            is_cut_off: false,
            backlog: Vec::new(),
        }
    }

    #[test]
    fn shown_keys_are_described_first_and_no_key_starves() {
        let region: Region = "us-east-1".parse().unwrap();
        let mut keys = Keys::default();
        keys.backlog.insert(region.clone(), vec!["waiting".into()]);
        let mut places = ["fresh", "waiting", "new", "shown"].map(|id| place(id, &[]));
        places[2].is_loading = true;
        let due = |look| -> Vec<String> {
            let (due, _) =
                keys.split_due((&region, None), places.to_vec(), look, &["shown".into()]);
            due.into_iter().map(|place| place.key_id).collect()
        };
        assert_eq!(due(Look::All), ["shown", "new", "waiting", "fresh"]);
        assert_eq!(due(Look::New), ["shown", "new", "waiting"]);
    }

    #[test]
    fn an_alias_is_listed_only_in_the_region_that_has_it() {
        let [with, without]: [Region; 2] = ["us-east-1", "eu-west-1"].map(|it| it.parse().unwrap());
        let listing = || listed(vec![place("mrk-1", &["eu-west-1"])]);
        let mut keys = Keys::default();
        keys.add(&with, listing());
        keys.add(
            &without,
            Listed {
                aliases: Vec::new(),
                ..listing()
            },
        );
        assert_eq!(keys.all["mrk-1"].aliases_in(&with).count(), 1);
        assert_eq!(keys.all["mrk-1"].aliases_in(&without).count(), 0);
    }

    #[test]
    fn a_lost_region_keeps_what_it_was_seen_with() {
        let lost: Region = "us-east-1".parse().unwrap();
        let left: Region = "eu-west-1".parse().unwrap();
        let mut before = Keys::default();
        before.add(
            &lost,
            listed(vec![
                place("mrk-1", &["eu-west-1"]),
                place("only-there", &[]),
            ]),
        );
        before.add(&left, listed(vec![place("mrk-1", &["eu-west-1"])]));
        before.join();
        assert_eq!(before.led_by(&lost), 1);
        assert_eq!(before.coverage(&lost, &[&left]).unavailable, 1);
        let mut now = Keys::default();
        let refusal = Refusal {
            code: "NoAnswer".into(),
            message: String::new(),
        };
        now.unread.insert(lost.clone(), refusal);
        now.add(&left, listed(vec![place("mrk-1", &["eu-west-1"])]));
        now.remember(&before);
        now.join();
        assert_eq!(now.led_by(&lost), 1);
        assert_eq!(now.coverage(&lost, &[&left]).unavailable, 1);
        assert_eq!(now.search("PAYM")[0].members.len(), 2);
        let survivor = now.all.get_mut("mrk-1").unwrap().places.get_mut(&left);
        let configuration = survivor.unwrap().multi_region_configuration.as_mut();
        configuration.unwrap().primary_key.region = left.to_string();
        now.join();
        assert_eq!((now.led_by(&lost), now.led_by(&left)), (0, 1));
    }
}
