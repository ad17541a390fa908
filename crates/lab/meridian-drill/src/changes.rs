//! The steady stream of management changes, and the search for those that were acknowledged and are
//! gone.
//!
//! Each change is tried once: a repeated attempt would blur what was acknowledged.

use kms_client::CallFailure;
use kms_types::Region;
use meridian_local::client::is_transient;
use parking_lot::{Mutex, MutexGuard};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{
    callers::Callers,
    change_prober::{self, Turn},
    guard::policy,
    in_force::Link,
    keys::{DrillKey, Keys},
    ledger::{Ledger, Outcome, Property, Scope, Subject},
};

mod search;

/// The limit of aliases per key is 50.
const ALIASES_PER_KEY: u32 = 40;
/// The limit of on-demand rotations per key is 25.
const ROTATIONS_PER_KEY: u32 = 15;
const ROTATION_TIMEOUT: Duration = Duration::from_secs(10);

/// The changes of one drill.
#[derive(Clone)]
pub struct Changes {
    callers: Callers,
    keys: Keys,
    regions: Vec<Region>,
    book: Arc<Mutex<Book>>,
    /// Held for the length of a change, and of a search: nobody changes what is being searched for.
    turn: Arc<tokio::sync::Mutex<()>>,
    /// Read by each rotation that is asked for and not yet written down; a search waits for them.
    under_way: Arc<tokio::sync::RwLock<()>>,
    /// Of the changes that are asked for all the time.
    pub probed: Turn,
}

/// No change begins while this lives.
pub struct KeptBack {
    _turn: tokio::sync::OwnedMutexGuard<()>,
    _probed: change_prober::KeptBack,
}

#[derive(Default)]
struct Book {
    ledger: Ledger,
    /// Regions where nothing is changed: those that are away, as far as the drill knows.
    away: BTreeSet<Region>,
    /// Links over which Regions cannot hear each other.
    cut: BTreeSet<Link>,
    next: BTreeMap<(String, Property), u32>,
    in_progress: BTreeMap<String, u32>,
    /// Keys whose rotation met the promotion, which may carry it on or give it up (rule 7), also
    /// some time later.
    at_risk: BTreeSet<String>,
    given_up: usize,
    refused: u64,
}

/// The running stream.
pub struct ChangeStream {
    task: JoinHandle<()>,
    /// Also ends it when it is dropped.
    stop: DropGuard,
}

impl ChangeStream {
    /// Stops after the change under way.
    pub async fn stop(self) {
        drop(self.stop);
        let _ = self.task.await;
    }
}

impl Changes {
    /// Nothing changed yet.
    pub fn new(callers: &Callers, keys: &Keys, regions: &[Region]) -> Self {
        Self {
            callers: callers.clone(),
            keys: keys.clone(),
            regions: regions.to_vec(),
            book: Arc::default(),
            turn: Arc::default(),
            under_way: Arc::default(),
            probed: Turn::default(),
        }
    }

    /// Starts `rate` changes per second.
    pub fn start(&self, rate: u32, seed: u64) -> ChangeStream {
        let changes = self.clone();
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let task = tokio::spawn(async move {
            let mut rng = StdRng::seed_from_u64(seed);
            let mut ticks = tokio::time::interval(Duration::from_secs(1) / rate.max(1));
            // A change that waited for a fault is not followed by a burst of those that were due
            // meanwhile.
            ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
            while stopped.run_until_cancelled(ticks.tick()).await.is_some() {
                changes.one(&mut rng).await;
            }
        });
        let stop = stop.drop_guard();
        ChangeStream { task, stop }
    }

    fn book(&self) -> MutexGuard<'_, Book> {
        self.book.lock()
    }

    /// From now on nothing is changed in `away`, and no rotation is begun while anything is away or
    /// cut: it would wait for every member.
    pub fn hindered(&self, away: BTreeSet<Region>, cut: BTreeSet<Link>) {
        let mut book = self.book();
        book.away = away;
        book.cut = cut;
    }

    /// Waits for the change under way, a rotation until it is complete, and keeps the next one back
    /// for as long as the guard is held.
    pub async fn keep_back(&self) -> KeptBack {
        KeptBack {
            _turn: self.turn.clone().lock_owned().await,
            _probed: self.probed.clone().write_owned().await,
        }
    }

    /// What `region` kept for itself is gone with it, and is not looked for.
    pub fn lost_with(&self, region: &Region) {
        self.book().ledger.lost_with(region);
    }

    /// The book as it is now.
    pub fn ledger(&self) -> Ledger {
        self.book().ledger.clone()
    }

    /// Changes that the service refused, which therefore need not hold.
    pub fn refused(&self) -> u64 {
        self.book().refused
    }

    /// Keys with an on-demand rotation that was acknowledged and has not been seen complete.
    pub fn rotations_in_progress(&self) -> Vec<String> {
        self.book().in_progress.keys().cloned().collect()
    }

    async fn one(&self, rng: &mut StdRng) {
        let _turn = self.turn.lock().await;
        let away = self.book().away.clone();
        let live: Vec<Region> = self
            .regions
            .iter()
            .filter(|region| !away.contains(region))
            .cloned()
            .collect();
        let keys = self.keys.all();
        let (Some(region), Some(key)) = (live.choose(rng), keys.choose(rng)) else {
            return;
        };
        // Only the primary accepts shared changes.
        let shared = key.multi_region && live.contains(&key.primary);
        let is_probed = self.keys.probed().is_some_and(|probed| probed.id == key.id);
        // A rotation that a fault meets lasts as long as the fault, and a key has one at a time. A
        // step that rotates meanwhile needs a key that chance has left alone.
        let may_rotate = shared && self.everyone_is_there() && !self.keys.is_kept_for_steps(key);
        match rng.random_range(0..10) {
            // Of that key the period changes all the time, and nobody writes down to what.
            0..4 if shared && !is_probed => self.rotation_period(key).await,
            4 if may_rotate => self.rotate(key).await,
            5 => self.alias(region, key).await,
            6 => self.policy(region, key).await,
            7 => self.tag(region, key).await,
            _ => self.description(region, key).await,
        }
    }

    fn everyone_is_there(&self) -> bool {
        let book = self.book();
        book.away.is_empty() && book.cut.is_empty()
    }

    fn number(&self, key: &str, property: Property) -> u32 {
        let mut book = self.book();
        let next = book.next.entry((key.to_owned(), property)).or_default();
        *next += 1;
        *next
    }

    async fn rotation_period(&self, key: &DrillKey) {
        // AWS allows 90 to 2,560 (section 5.2). These end below the period that `catch_up` keeps
        // for itself.
        let days = 90 + self.number(&key.id, Property::RotationPeriod) % 2400;
        let body = json!({ "KeyId": key.id, "RotationPeriodInDays": days });
        let subject = Subject {
            scope: Scope::Shared,
            key: key.id.clone(),
            property: Property::RotationPeriod,
        };
        self.change(
            &key.primary,
            "EnableKeyRotation",
            body,
            subject,
            days.to_string(),
        )
        .await;
    }

    async fn description(&self, region: &Region, key: &DrillKey) {
        if key.regions.contains(region) {
            let value = format!(
                "drill change {}",
                self.number(&format!("{region}{}", key.id), Property::Description)
            );
            let body = json!({ "KeyId": key.id, "Description": value });
            self.change(
                region,
                "UpdateKeyDescription",
                body,
                own(region, &key.id, Property::Description),
                value,
            )
            .await;
        }
    }

    async fn tag(&self, region: &Region, key: &DrillKey) {
        if key.regions.contains(region) {
            let value = self
                .number(&format!("{region}{}", key.id), Property::Tag)
                .to_string();
            let body =
                json!({ "KeyId": key.id, "Tags": [{ "TagKey": "drill", "TagValue": value }] });
            self.change(
                region,
                "TagResource",
                body,
                own(region, &key.id, Property::Tag),
                value,
            )
            .await;
        }
    }

    async fn policy(&self, region: &Region, key: &DrillKey) {
        if key.regions.contains(region) {
            let value = format!(
                "Drill{}",
                self.number(&format!("{region}{}", key.id), Property::Policy)
            );
            let body = json!({ "KeyId": key.id, "Policy": policy(&value, &key.account) });
            self.change(
                region,
                "PutKeyPolicy",
                body,
                own(region, &key.id, Property::Policy),
                value,
            )
            .await;
        }
    }

    async fn alias(&self, region: &Region, key: &DrillKey) {
        let number = self.number(&format!("{region}{}", key.id), Property::Alias);
        if key.regions.contains(region) && number <= ALIASES_PER_KEY {
            let name = format!("alias/drill/{}/{number}", key.id);
            let body = json!({ "AliasName": name, "TargetKeyId": key.id });
            self.change(
                region,
                "CreateAlias",
                body,
                own(region, &name, Property::Alias),
                key.id.clone(),
            )
            .await;
        }
    }

    async fn change(
        &self,
        region: &Region,
        operation: &'static str,
        body: Value,
        subject: Subject,
        value: String,
    ) {
        let result = self.callers.once(region, operation, body).await;
        let mut book = self.book();
        match outcome(&result) {
            Some(outcome) => book.ledger.record(subject, value, outcome),
            None => book.refused += 1,
        }
    }

    /// Rotates and waits until the new material is in use; until then the rotation may still be
    /// given up by a promotion.
    async fn rotate(&self, key: &DrillKey) {
        let too_many = self
            .book()
            .next
            .get(&(key.id.clone(), Property::Rotations))
            .is_some_and(|n| *n >= ROTATIONS_PER_KEY);
        if too_many || self.book().in_progress.contains_key(&key.id) {
            return;
        }
        if self.try_rotate(key, &key.primary).await.is_ok() {
            let until = Instant::now() + ROTATION_TIMEOUT;
            while !self.rotation_done(&key.primary, &key.id).await
                && Instant::now() < until
                // New material waits for every member (rule 4), longer than anybody waits here.
                && self.everyone_is_there()
            {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }

    /// Asks for a rotation once and writes it down. In a task of its own: who asks may stop
    /// waiting, and the request has its effect all the same.
    pub async fn try_rotate(&self, key: &DrillKey, region: &Region) -> Result<(), CallFailure> {
        let changes = self.clone();
        let key = key.clone();
        let region = region.clone();
        // Before the request leaves, so that a search that begins now waits until its outcome is
        // written down.
        let under_way = self.under_way.clone().read_owned().await;
        let asked = tokio::spawn(async move {
            let result = changes.rotate_once(&key, &region).await;
            drop(under_way);
            result
        });
        let ended = |error: tokio::task::JoinError| CallFailure {
            status: 0,
            code: "InvalidAnswer".into(),
            message: error.to_string(),
        };
        asked.await.unwrap_or_else(|error| Err(ended(error)))
    }

    async fn rotate_once(&self, key: &DrillKey, region: &Region) -> Result<(), CallFailure> {
        let result = self
            .callers
            .once(region, "RotateKeyOnDemand", json!({ "KeyId": key.id }))
            .await;
        if outcome(&result).is_some() {
            let number = self.number(&key.id, Property::Rotations);
            let mut book = self.book();
            book.ledger
                // Acknowledged only once it is complete: until then a promotion may give it up
                // (rule 7).
                .record(rotations(&key.id), number.to_string(), Outcome::Unknown);
            if result.is_ok() {
                book.in_progress.insert(key.id.clone(), number);
            }
        }
        result.map(|_| ())
    }

    /// Notes that an operator's job may have rotated the key once.
    pub fn may_have_rotated(&self, key: &str) {
        let number = self.number(key, Property::Rotations).to_string();
        self.book()
            .ledger
            .record(rotations(key), number, Outcome::Unknown);
    }

    fn give_up(&self, key: &str) {
        let mut book = self.book();
        book.in_progress.remove(key);
        book.at_risk.remove(key);
        book.given_up += 1;
    }

    /// How many rotations promotions gave up.
    pub fn rotations_given_up(&self) -> usize {
        self.book().given_up
    }

    /// True, and written down, once the key's rotation is complete.
    pub async fn rotation_done(&self, region: &Region, key: &str) -> bool {
        let Some(number) = self.book().in_progress.get(key).copied() else {
            return true;
        };
        let answer = self
            .callers
            .once(region, "GetKeyRotationStatus", json!({ "KeyId": key }))
            .await;
        // The date is there for as long as the rotation is under way.
        let done = answer.is_ok_and(|answer| answer.get("OnDemandRotationStartDate").is_none());
        let at_risk = self.book().at_risk.contains(key);
        // A rotation that was given up shows no date either. Only the number of complete ones tells
        // the two apart.
        if done
            && at_risk
            && self
                .read(&rotations(key), region)
                .await
                .is_ok_and(|n| n != number.to_string())
        {
            self.give_up(key);
        } else if done {
            let mut book = self.book();
            book.in_progress.remove(key);
            book.ledger
                .record(rotations(key), number.to_string(), Outcome::Acknowledged);
        }
        done
    }
}

/// A refusal has no effect and is nothing to look for; everything else is.
fn outcome(result: &Result<Value, CallFailure>) -> Option<Outcome> {
    match result {
        Ok(_) => Some(Outcome::Acknowledged),
        Err(error) if is_transient(error) => Some(Outcome::Unknown),
        Err(_) => None,
    }
}

fn own(region: &Region, key: &str, property: Property) -> Subject {
    Subject {
        scope: Scope::Region(region.clone()),
        key: key.to_owned(),
        property,
    }
}

fn rotations(key: &str) -> Subject {
    Subject {
        scope: Scope::Shared,
        key: key.to_owned(),
        property: Property::Rotations,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_are_no_changes_and_faults_are_unknown_ones() {
        let error = |status| {
            Err(CallFailure {
                status,
                code: "X".into(),
                message: String::new(),
            })
        };
        assert_eq!(outcome(&Ok(Value::Null)), Some(Outcome::Acknowledged));
        assert_eq!(outcome(&error(503)), Some(Outcome::Unknown));
        assert_eq!(outcome(&error(0)), Some(Outcome::Unknown));
        assert_eq!(outcome(&error(400)), None);
    }
}
