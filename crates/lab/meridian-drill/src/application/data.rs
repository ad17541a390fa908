//! The application's ciphertexts, and which of them it could read without a Region. Pure.

use kms_failover::Cause;
use kms_failover::outage::{Obstacle, ObstacleKind, RegionLoss};
use kms_types::{KeyArn, KeyId, Region};
use meridian_local::key_use::{CallerId, KeyUse};
use meridian_replicas::Decryption;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::{contexts::SIGNING_KEY_NAME, earlier::needs_kms_to_verify};

/// In the context of an S3 encryption client, which leaves the choice of the key to KMS.
const S3_CLIENT_NAME: &str = "aws:x-amz-cek-alg";
const MAX_PER_KEY: usize = 1_000;
const MAX_CIPHERTEXTS: usize = 10_000;
/// A copy follows its original within this time.
const COPY_DELAY_MS: u64 = 2_000;
/// An application may have one role that writes and one that reads, and others in each Region.
const MAX_CALLERS_PER_REGION: usize = 4;

/// A ciphertext, or one use of a key that has none.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub(super) struct DataItem {
    pub(super) used: KeyUse,
    /// When the application first had it. Without that, it counts only as a copy of another.
    pub(super) seen_ms: Option<u64>,
    /// Whether the setup or another program had it first.
    #[serde(default)]
    is_inherited: bool,
    /// Whether KMS generated its plaintext.
    #[serde(default)]
    is_data_key: bool,
    was_decrypted: bool,
    /// The source of a ReEncrypt request is usually discarded, so it is no copy of the result.
    was_reencrypted: bool,
    /// The Regions that the application has asked to decrypt it, with or without success.
    #[serde(default)]
    presented_in: BTreeSet<Region>,
    /// The drill's attempt in the Region that it comes from, as soon as it was recorded.
    pub(super) at_home: Option<Decryption>,
    /// The drill's attempts in the surviving Regions.
    pub(super) elsewhere: BTreeMap<Region, Vec<Obstacle>>,
}

#[derive(Debug, Clone, Default, Serialize)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub(super) struct DataLedger {
    pub(super) items: Vec<DataItem>,
    #[serde(skip)]
    positions: HashMap<String, usize>,
    per_key: BTreeMap<KeyArn, usize>,
    /// The keys with further ciphertexts, beyond the limits, each with the time of the first.
    truncated: BTreeMap<KeyArn, u64>,
    /// When the drill stopped the application.
    pub(super) stops_ms: Vec<u64>,
    #[serde(skip)]
    callers: BTreeMap<Region, Vec<CallerId>>,
    /// The aliases by which the application decrypts in each Region; `None` for any other way.
    decrypts_by: BTreeMap<Region, BTreeSet<Option<String>>>,
    /// Whether it names a key's ARN when it decrypts, as a keyring of the Encryption SDK does.
    #[serde(default)]
    may_have_keyring: bool,
    /// The aliases of all its operations.
    names: BTreeMap<Region, BTreeSet<Option<String>>>,
    /// The aliases by which any program has used each key.
    #[serde(default)]
    aliases: BTreeMap<KeyId, BTreeSet<String>>,
    /// The services, such as S3, that have used keys for the application.
    #[serde(default)]
    pub(super) services: BTreeSet<String>,
}

/// The application's data without some Regions.
#[derive(Debug, Clone, Default, Serialize)]
pub struct DataReport {
    /// Those Regions.
    pub lost: BTreeSet<Region>,
    /// The ciphertexts that it could decrypt while they were available.
    pub ciphertexts: u64,
    /// Those of them that have no readable copy in any surviving Region.
    pub unreadable: u64,
    /// Those of them that the drill could not check.
    pub unchecked: u64,
    /// Those of them that are readable only as a copy under another key.
    pub by_copy: u64,
    /// Whether it has more ciphertexts than the drill records.
    pub truncated: bool,
    /// Further ciphertexts without a readable copy, which only the setup or a runbook has touched.
    pub unreadable_of_setup: u64,
    /// The number of unreadable ciphertexts for each cause.
    #[serde(skip)]
    pub(super) obstacles: BTreeMap<KeyObstacle, u64>,
    /// The same for those of the setup.
    #[serde(skip)]
    pub(super) setup_obstacles: BTreeMap<KeyObstacle, u64>,
    /// Why earlier MACs or signatures cannot be verified in the way that the application needs.
    #[serde(skip)]
    pub(super) verifying_obstacles: BTreeSet<KeyObstacle>,
    /// Why other keys that make no ciphertexts are unusable.
    #[serde(skip)]
    pub(super) signing_obstacles: BTreeSet<KeyObstacle>,
}

/// Why one key's data cannot be read in another Region.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct KeyObstacle {
    pub(super) obstacle: Obstacle,
    /// The key's id, and the aliases by which it was used.
    pub(super) names: BTreeSet<String>,
}

/// What the application has written under one key of a survivor during outages.
#[derive(Debug, Default)]
pub(super) struct OutageWrites {
    /// Their places in the ledger.
    pub(super) items: BTreeSet<usize>,
    /// Why the returned Region cannot read some of them.
    pub(super) obstacle: Option<KeyObstacle>,
    pub(super) has_unchecked: bool,
    /// Those that may be in messages of the Encryption SDK, whose keyrings select data keys by
    /// their ARN before they call KMS.
    messages: Vec<Message>,
}

#[derive(Debug)]
struct Message {
    item: usize,
    context: Vec<(String, String)>,
    /// Whether the application has asked a lost Region for it, and so accepts its ARN.
    is_asked_at_home: bool,
}

enum Readability<'a> {
    Readable,
    Unreadable(&'a Obstacle),
    Unknown,
}

impl OutageWrites {
    /// Whether a keyring may refuse them in the returned Region, although KMS would not. `read`
    /// are the items that the application has read since the return.
    pub(super) fn needs_keyring(&self, read: &BTreeSet<usize>) -> bool {
        let mut counts: HashMap<_, usize> = HashMap::new();
        for pair in self.messages.iter().flat_map(|it| &it.context) {
            *counts.entry(pair).or_default() += 1;
        }
        // Each kind of message may have its own keyring. A value that occurs once is a record's id.
        let mut is_tried: HashMap<Vec<_>, bool> = HashMap::new();
        for message in &self.messages {
            let kind = message.context.iter().map(|pair| {
                let is_shared = counts.get(pair).is_some_and(|count| *count > 1);
                (&pair.0, is_shared.then_some(&pair.1))
            });
            *is_tried.entry(kind.collect()).or_default() |=
                message.is_asked_at_home || read.contains(&message.item);
        }
        is_tried.values().any(|it| !it)
    }
}

impl DataItem {
    fn digest(&self) -> Option<u64> {
        match self.at_home {
            Some(Decryption::Succeeded(digest)) => Some(digest),
            _ => None,
        }
    }

    /// Whether its own Region survives, where the application's permissions were already tried.
    fn stays_home(&self, loss: &RegionLoss) -> bool {
        self.seen_ms.is_some() && !loss.lost.contains(&self.used.key.region)
    }

    /// Returns the next Region to try, until one has no obstacle.
    pub(super) fn next_region<'a>(&self, loss: &'a RegionLoss) -> Option<&'a Region> {
        let is_done = self.stays_home(loss)
            || self.seen_ms > Some(loss.to_ms)
            || loss
                .survivors
                .iter()
                .any(|it| self.elsewhere.get(it).is_some_and(Vec::is_empty));
        loss.survivors
            .iter()
            .find(|it| !is_done && !self.elsewhere.contains_key(*it))
    }

    /// For what it wrote during a loss that has ended: the opposite loss, in which the returned
    /// Regions must read it.
    pub(super) fn way_back(&self, loss: &RegionLoss) -> Option<RegionLoss> {
        let is_new = self.is_data()
            && !self.used.is_presented
            && !self.is_inherited
            && self.seen_ms.is_some_and(|ms| loss.contains(ms));
        (is_new && loss.to_ms != u64::MAX && self.stays_home(loss)).then(|| RegionLoss {
            lost: BTreeSet::from([self.used.key.region.clone()]),
            survivors: Vec::from_iter(loss.lost.iter().cloned()),
            ..*loss
        })
    }

    /// Whether the application needs KMS to read or verify it later, and may do so.
    fn is_data(&self) -> bool {
        let is_write_only =
            matches!(self.at_home, Some(Decryption::Refused(_))) && !self.was_decrypted;
        self.used.ciphertext.is_some() && !is_write_only
            || needs_kms_to_verify(&self.used.request.operation)
    }
}

impl DataLedger {
    /// Records a use. `seen_ms` is absent if it is not the application's own.
    pub(super) fn add(&mut self, mut used: KeyUse, seen_ms: Option<u64>) {
        // Services treat every key as a single-Region key, and replicate by re-encrypting.
        if used.caller.is_service() {
            let name = used.caller.access_key_id.split('.').next();
            let name = name.filter(|_| seen_ms.is_some());
            self.services.extend(name.map(str::to_owned));
            return;
        }
        let aliases = self.aliases.entry(used.key.key).or_default();
        aliases.extend(used.alias.clone());
        let was_decrypted = used.is_decrypted && seen_ms.is_some();
        if seen_ms.is_some() {
            let callers = self.callers.entry(used.key.region.clone()).or_default();
            callers.retain(|it| *it != used.caller);
            callers.insert(0, used.caller.clone());
            callers.truncate(MAX_CALLERS_PER_REGION);
            self.names
                .entry(used.key.region.clone())
                .or_default()
                .insert(used.alias.clone());
        }
        if used.is_presented && seen_ms.is_some() {
            self.decrypts_by
                .entry(used.key.region.clone())
                .or_default()
                .insert(used.alias.clone());
            self.may_have_keyring |= used
                .key_name
                .as_ref()
                .is_some_and(|it| it.contains(":key/"))
                && used.context.get(S3_CLIENT_NAME).is_none();
        }
        let name = used
            .ciphertext
            .clone()
            .unwrap_or_else(|| format!("{} {}", used.key, used.request.operation));
        if let Some(item) = self
            .positions
            .get(&name)
            .and_then(|at| self.items.get_mut(*at))
        {
            if used.is_presented && seen_ms.is_some() {
                item.presented_in.insert(used.key.region.clone());
            }
            if was_decrypted && !item.was_decrypted || item.seen_ms.is_none() && seen_ms.is_some() {
                item.seen_ms = item.seen_ms.or(seen_ms);
                item.was_decrypted = was_decrypted;
                // The reader's permissions count, and not the writer's.
                if item.used.caller != used.caller || item.digest().is_none() {
                    item.at_home = None;
                }
                match item.used.is_presented && was_decrypted {
                    true => item.used = used,
                    false => {
                        // The check names the key as the application does when it decrypts.
                        if was_decrypted || used.ciphertext.is_none() {
                            item.used.key_name = used.key_name;
                            item.used.alias = used.alias.or(item.used.alias.take());
                            item.used.request = used.request;
                        }
                        item.used.caller = used.caller;
                    }
                }
            }
            return;
        }
        // For a failed request, the gateway has only guessed the key's Region and account.
        if used.is_presented && !used.is_decrypted && !self.per_key.contains_key(&used.key) {
            let mut known = self.per_key.keys();
            match (
                known.clone().find(|it| it.key == used.key.key),
                known.next(),
            ) {
                (Some(same), _) => used.key = same.clone(),
                (None, Some(other)) => used.key.account = other.account,
                (None, None) => {}
            }
        }
        let count = self.per_key.entry(used.key.clone()).or_default();
        // A large setup must leave room for the application.
        let share = if seen_ms.is_some() { 1 } else { 2 };
        if *count >= MAX_PER_KEY / share || self.items.len() >= MAX_CIPHERTEXTS / share {
            let since_ms = self.truncated.entry(used.key).or_insert(u64::MAX);
            *since_ms = seen_ms.unwrap_or(u64::MAX).min(*since_ms);
            return;
        }
        *count += 1;
        self.positions.insert(name, self.items.len());
        self.items.push(DataItem {
            is_inherited: seen_ms.is_none(),
            is_data_key: used.request.operation == "GenerateDataKey",
            used,
            seen_ms,
            was_decrypted,
            was_reencrypted: false,
            presented_in: BTreeSet::new(),
            at_home: None,
            elsewhere: BTreeMap::new(),
        });
    }

    pub(super) fn keys(&self) -> Vec<KeyArn> {
        self.per_key.keys().cloned().collect()
    }

    /// Returns the key's id, and the aliases by which it was used.
    pub(super) fn names_of(&self, key: KeyId) -> BTreeSet<String> {
        let aliases = self.aliases.get(&key).into_iter().flatten().cloned();
        aliases.chain([key.to_string()]).collect()
    }

    pub(super) fn has_data(&self) -> bool {
        self.items.iter().any(DataItem::is_data)
    }

    /// Adds the alias, by which users know their keys.
    fn explain(&self, item: &DataItem, obstacle: &Obstacle) -> KeyObstacle {
        let alias = item.used.alias.iter();
        let alias = alias.filter(|_| obstacle.kind != ObstacleKind::AliasMissing);
        let prefix = String::from_iter(alias.map(|it| format!("{it}: ")));
        KeyObstacle {
            obstacle: Obstacle {
                detail: prefix + &obstacle.detail,
                ..obstacle.clone()
            },
            names: self.names_of(item.used.key.key),
        }
    }

    /// Returns what it wrote during the losses that have ended, by key.
    pub(super) fn outage_writes(&self, losses: &[RegionLoss]) -> BTreeMap<&KeyArn, OutageWrites> {
        let mut all: BTreeMap<_, OutageWrites> = BTreeMap::new();
        for (position, item) in self.items.iter().enumerate() {
            let Some(back) = losses.iter().find_map(|loss| item.way_back(loss)) else {
                continue;
            };
            let writes = all.entry(&item.used.key).or_default();
            writes.items.insert(position);
            let context = &item.used.context;
            let is_unsigned_message =
                self.may_have_keyring && item.is_data_key && context.get(S3_CLIENT_NAME).is_none();
            if is_unsigned_message || context.get(SIGNING_KEY_NAME).is_some() {
                let pairs = context.as_object().into_iter().flatten();
                // The signing key differs for each data key.
                let pairs = pairs.map(|(name, value)| match name == SIGNING_KEY_NAME {
                    true => (name.clone(), String::new()),
                    false => (name.clone(), value.to_string()),
                });
                let mut homes = back.survivors.iter();
                writes.messages.push(Message {
                    item: position,
                    context: pairs.collect(),
                    is_asked_at_home: homes.any(|it| item.presented_in.contains(it)),
                });
            }
            match self.readability(item, &back) {
                Readability::Readable => {}
                Readability::Unknown => writes.has_unchecked = true,
                Readability::Unreadable(_) if writes.obstacle.is_some() => {}
                Readability::Unreadable(obstacle) => {
                    let stale = self.stale_alias(item, &back);
                    writes.obstacle = Some(self.explain(item, stale.as_ref().unwrap_or(obstacle)));
                }
            }
        }
        all
    }

    /// Whether the application has made this item or a copy in one of these Regions, or one of them
    /// is in `read`.
    pub(super) fn is_known_in(
        &self,
        position: usize,
        regions: &BTreeSet<Region>,
        read: &BTreeSet<usize>,
    ) -> bool {
        let digest = self.items.get(position).and_then(DataItem::digest);
        let all = self.items.iter().enumerate();
        let mut copies =
            all.filter(|(at, it)| *at == position || digest.is_some() && it.digest() == digest);
        copies.any(|(at, it)| {
            let is_own = !it.is_inherited && !it.used.is_presented;
            read.contains(&at) || is_own && regions.contains(&it.used.key.region)
        })
    }

    /// If the item's alias names a multi-Region key at home, it should name that key's replica.
    fn stale_alias(&self, item: &DataItem, back: &RegionLoss) -> Option<Obstacle> {
        let alias = item.used.alias.as_ref()?;
        let own = &item.used.key;
        let mut same = self
            .items
            .iter()
            .filter(|it| it.used.alias == item.used.alias);
        let home = &same
            .find(|it| back.survivors.contains(&it.used.key.region))?
            .used
            .key;
        let detail = format!(
            "{alias} names key {} in {}, but key {} in {}",
            own.key, own.region, home.key, home.region
        );
        (home.key.is_multi_region() && home.key != own.key)
            .then(|| Obstacle::new(Cause::Alias, detail))
    }

    pub(super) fn position(&self, ciphertext: &str) -> Option<usize> {
        self.positions.get(ciphertext).copied()
    }

    pub(super) fn note_reencrypted(&mut self, position: usize) {
        if let Some(item) = self.items.get_mut(position) {
            item.was_reencrypted = true;
        }
    }

    /// Returns the keys under which a lost Region has written the same data as these items.
    pub(super) fn originals(
        &self,
        positions: &[usize],
        loss: &RegionLoss,
        first_loss_ms: u64,
    ) -> BTreeSet<KeyId> {
        let copies = CopyIndex::new(self, loss, first_loss_ms);
        let mut keys = BTreeSet::new();
        for item in positions.iter().filter_map(|at| self.items.get(*at)) {
            let same = item.digest().and_then(|it| copies.by_digest.get(&it));
            let originals = same.into_iter().flat_map(BTreeMap::keys).filter(|key| {
                copies
                    .mirrors
                    .get(**key)
                    .is_some_and(|it| it.contains(&item.used.key))
            });
            keys.extend(originals.map(|it| it.key));
        }
        keys
    }

    /// Forgets what has so far counted as the application's.
    pub(super) fn disown(&mut self) {
        self.callers.clear();
        self.decrypts_by.clear();
        self.may_have_keyring = false;
        self.names.clear();
        for item in &mut self.items {
            item.seen_ms = None;
            item.was_decrypted = false;
        }
    }

    /// Returns the application's identities that may decrypt `item` in `region`.
    pub(super) fn callers(&self, item: &DataItem, region: &Region) -> Vec<CallerId> {
        let mut all = Vec::from_iter(item.seen_ms.map(|_| item.used.caller.clone()));
        for caller in self
            .callers
            .get(region)
            .into_iter()
            .chain(self.callers.values())
            .flatten()
        {
            if !all.contains(caller) {
                all.push(caller.clone());
            }
        }
        all
    }

    /// Returns one report for each set of Regions that was lost.
    pub(super) fn reports(&self, losses: &[RegionLoss]) -> Vec<DataReport> {
        let first_ms = losses.first().map_or(0, |it| it.from_ms);
        let latest = BTreeMap::from_iter(losses.iter().map(|it| (&it.lost, it)));
        latest
            .into_values()
            .map(|loss| self.report(loss, first_ms))
            .collect()
    }

    fn report(&self, loss: &RegionLoss, first_loss_ms: u64) -> DataReport {
        let copies = CopyIndex::new(self, loss, first_loss_ms);
        let mut report = DataReport {
            lost: loss.lost.clone(),
            truncated: !self.truncated.is_empty(),
            ..DataReport::default()
        };
        for item in &self.items {
            if item.used.ciphertext.is_none()
                && item.seen_ms.is_some()
                && let Readability::Unreadable(obstacle) = self.readability(item, loss)
            {
                match needs_kms_to_verify(&item.used.request.operation) {
                    true => &mut report.verifying_obstacles,
                    false => &mut report.signing_obstacles,
                }
                .insert(self.explain(item, obstacle));
            }
            if item.used.ciphertext.is_some()
                && item.seen_ms.is_none()
                && loss.lost.contains(&item.used.key.region)
                && let Readability::Unreadable(obstacle) = self.readability(item, loss)
                && !copies.has_readable(item)
            {
                report.unreadable_of_setup += 1;
                let obstacle = self.explain(item, obstacle);
                *report.setup_obstacles.entry(obstacle).or_default() += 1;
            }
            if !item.is_data()
                || item.used.ciphertext.is_none()
                || item.seen_ms.is_none_or(|ms| ms > loss.to_ms)
            {
                continue;
            }
            let mirrors = copies
                .mirrors
                .get(&item.used.key)
                .filter(|it| !it.is_empty());
            // Data from before the recording may have a copy that the drill has never seen.
            let may_have_copy = item.used.is_presented && mirrors.is_some();
            match self.readability(item, loss) {
                Readability::Readable => {}
                _ if copies.has_readable(item) => report.by_copy += 1,
                _ if !may_have_copy
                    && mirrors.is_some_and(|it| self.has_cut_off_copy(item, it)) =>
                {
                    continue;
                }
                Readability::Unreadable(obstacle) if item.digest().is_some() && !may_have_copy => {
                    report.unreadable += 1;
                    let obstacle = self.explain(item, obstacle);
                    *report.obstacles.entry(obstacle).or_default() += 1;
                }
                _ => report.unchecked += 1,
            }
            report.ciphertexts += 1;
        }
        report
    }

    /// Whether the drill's limits, or its stop of the application, explain why a copy is missing.
    fn has_cut_off_copy(&self, item: &DataItem, mirrors: &BTreeSet<&KeyArn>) -> bool {
        let seen_ms = item.seen_ms.unwrap_or_default();
        let due_ms = seen_ms + COPY_DELAY_MS;
        self.stops_ms
            .iter()
            .any(|ms| (seen_ms..due_ms).contains(ms))
            || mirrors
                .iter()
                .any(|key| self.truncated.get(*key).is_some_and(|ms| *ms < due_ms))
    }

    /// Decrypt needs no key name, so an alias matters only if the application passes it.
    fn needs_alias(&self, item: &DataItem, region: &Region) -> bool {
        let alias = &item.used.alias;
        let has_other_name = self.names.get(region).is_some_and(|it| !it.contains(alias));
        let at_home = self
            .decrypts_by
            .get(&item.used.key.region)
            .filter(|_| !has_other_name);
        self.decrypts_by
            .get(region)
            .or(at_home)
            .is_some_and(|it| it.contains(alias) && !it.contains(&None))
    }

    fn readability<'a>(&self, item: &'a DataItem, loss: &RegionLoss) -> Readability<'a> {
        if item.stays_home(loss) && (item.digest().is_some() || item.was_decrypted) {
            return Readability::Readable;
        }
        let mut blocked = Vec::new();
        for region in &loss.survivors {
            let Some(obstacles) = item.elsewhere.get(region) else {
                continue;
            };
            let needs_alias = self.needs_alias(item, region);
            match obstacles
                .iter()
                .find(|it| needs_alias || !it.is_only_with_alias)
            {
                Some(obstacle) => blocked.push(obstacle),
                None => return Readability::Readable,
            }
        }
        let is_complete = blocked.len() == loss.survivors.len();
        // The Region that comes closest to working is the one that the user meant.
        let closest = blocked.into_iter().rev().max_by_key(|it| it.kind);
        closest
            .filter(|_| is_complete)
            .map_or(Readability::Unknown, Readability::Unreadable)
    }
}

/// Recognizes ciphertexts of the same data under different keys.
struct CopyIndex<'a> {
    by_digest: HashMap<u64, BTreeMap<&'a KeyArn, CopyGroup>>,
    /// For each key, the keys with readable copies of some of its data.
    mirrors: BTreeMap<&'a KeyArn, BTreeSet<&'a KeyArn>>,
}

/// The ciphertexts of one plaintext under one key.
#[derive(Default)]
struct CopyGroup {
    count: usize,
    is_before_loss: bool,
    is_readable: bool,
}

impl<'a> CopyIndex<'a> {
    fn new(ledger: &'a DataLedger, loss: &RegionLoss, first_loss_ms: u64) -> Self {
        let mut by_digest: HashMap<_, BTreeMap<_, CopyGroup>> = HashMap::new();
        for (item, digest) in ledger
            .items
            .iter()
            .filter_map(|it| Some((it, it.digest()?)))
        {
            let group = by_digest
                .entry(digest)
                .or_default()
                .entry(&item.used.key)
                .or_default();
            group.count += 1;
            group.is_before_loss |= item.used.is_presented || item.seen_ms < Some(first_loss_ms);
            group.is_readable |= !item.was_reencrypted
                && matches!(ledger.readability(item, loss), Readability::Readable);
        }
        let mut mirrors: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for groups in by_digest.values() {
            for (key, group) in groups {
                // A service that encrypts the same text for each record does not copy its old
                // records when it fails over to another key.
                let copies = groups.iter().filter(|(other, copy)| {
                    other != &key
                        && copy.is_readable
                        && (group.count + copy.count == 2 || copy.is_before_loss)
                });
                mirrors
                    .entry(*key)
                    .or_default()
                    .extend(copies.map(|(other, _)| *other));
            }
        }
        Self { by_digest, mirrors }
    }

    fn has_readable(&self, item: &DataItem) -> bool {
        let groups = item.digest().and_then(|it| self.by_digest.get(&it));
        let mut mirrors = self.mirrors.get(&item.used.key).into_iter().flatten();
        mirrors.any(|key| {
            groups
                .and_then(|it| it.get(key))
                .is_some_and(|it| it.is_readable)
        })
    }
}
