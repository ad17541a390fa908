//! What is there now: nodes, keys, heartbeat. Asked for only while somebody looks, so that a
//! console that nobody has open costs nothing and writes no audit record.

use kms_types::Region;
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{MissedTickBehavior, interval, sleep, timeout},
};

use crate::{
    caller::Caller,
    deployment::{Deployment, Refused, View},
    heart::{self, Heart},
    keys::{DESCRIBE_BATCH, Keys, Look, MAX_SHOWN_KEYS},
};

const VIEW_EVERY: Duration = Duration::from_secs(1);
const KEYS_EVERY: Duration = Duration::from_secs(2);
/// Each DescribeKey writes an audit record, so unchanged keys get one batch in this time.
const EACH_KEY_EVERY: Duration = Duration::from_secs(60);
/// A heartbeat key that cannot be made now may be in a moment.
const KEY_AGAIN: Duration = Duration::from_secs(2);
/// After so long without anybody the heartbeat ends.
const GONE: Duration = Duration::from_secs(20);
/// A silent node delays the status. A page then shows the previous one, with its age.
const VIEW_WAIT: Duration = Duration::from_millis(400);

/// Whether Regions are tried against each other.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Heartbeat {
    /// Once a second while somebody looks, under a key that is made for it.
    #[default]
    Beats,
    /// Never.
    None,
}

/// What was last seen.
#[derive(Debug, Clone, Default)]
pub(crate) struct Now {
    pub(crate) view: Arc<View>,
    pub(crate) viewed_at: Option<Instant>,
    /// Why the view is none, or an old one.
    pub(crate) refused: Option<Refused>,
    pub(crate) keys: Arc<Keys>,
    pub(crate) heart: Heart,
    pub(crate) heartbeat: Heartbeat,
    /// Since when a Region serves nobody; without a time if it did not when it was first seen.
    pub(crate) lost: BTreeMap<Region, Option<Instant>>,
}

/// Looks while somebody does.
pub(crate) struct Watch {
    pub(crate) deployment: Arc<dyn Deployment>,
    pub(crate) caller: Arc<Caller>,
    now: Mutex<Now>,
    seen: Mutex<Seen>,
    /// Counts what was found out.
    changes: watch::Sender<u64>,
    lookers: watch::Sender<usize>,
}

/// When it was last looked.
#[derive(Default)]
struct Seen {
    /// When the refresh that produced the current keys began.
    keys_started: Option<Instant>,
    /// The ids of the keys that pages have shown, newest first.
    shown: Vec<String>,
}

/// Somebody looks until it is dropped.
pub(crate) struct Looker(Arc<Watch>);

impl Drop for Looker {
    fn drop(&mut self) {
        self.0.lookers.send_modify(|lookers| *lookers -= 1);
    }
}

impl Watch {
    pub(crate) fn new(
        deployment: Arc<dyn Deployment>,
        caller: Caller,
        heartbeat: Heartbeat,
    ) -> Arc<Self> {
        let now = Now {
            heartbeat,
            ..Now::default()
        };
        Arc::new(Self {
            deployment,
            caller: Arc::new(caller),
            now: Mutex::new(now),
            seen: Mutex::default(),
            changes: watch::Sender::default(),
            lookers: watch::Sender::default(),
        })
    }

    /// Somebody looks from now on.
    pub(crate) fn look(self: &Arc<Self>) -> Looker {
        self.lookers.send_modify(|lookers| *lookers += 1);
        Looker(self.clone())
    }

    /// Tells of everything that is found out.
    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// What was last seen.
    pub(crate) fn now(&self) -> Now {
        self.lock().clone()
    }

    /// Notes that a page shows this key, so that it is refreshed before the others.
    pub(crate) fn prioritize(&self, id: &str) {
        let shown = &mut self.seen.lock().shown;
        shown.retain(|other| other != id);
        shown.insert(0, id.to_owned());
        shown.truncate(MAX_SHOWN_KEYS);
    }

    /// Something was done, and what is known is old.
    pub(crate) async fn after_a_change(&self) {
        self.read_view().await;
        self.read_keys(Look::Shown).await;
    }

    /// Reads what has changed, for a page that is opened.
    pub(crate) async fn refresh(&self, shows_keys: bool) {
        let is_first = self.lock().viewed_at.is_none();
        let wait = if is_first { Duration::MAX } else { VIEW_WAIT };
        _ = timeout(wait, self.read_view()).await;
        if shows_keys {
            self.read_keys(Look::Shown).await;
        }
    }

    /// Looks again and again while somebody does, until the future is dropped.
    pub(crate) async fn run(self: &Arc<Self>) {
        tokio::join!(self.follow_view(), self.follow_keys(), self.beats());
    }

    async fn somebody(&self) {
        // The sender lives as long as this does.
        let _ = self
            .lookers
            .subscribe()
            .wait_for(|lookers| *lookers > 0)
            .await;
    }

    async fn follow_view(&self) {
        loop {
            self.somebody().await;
            self.read_view().await;
            sleep(VIEW_EVERY).await;
        }
    }

    async fn follow_keys(&self) {
        let mut looked = Instant::now();
        let mut lost = self.lost();
        loop {
            self.somebody().await;
            let begin = Instant::now();
            // A Region that went or came back changes what its keys can do.
            let is_other = std::mem::replace(&mut lost, self.lost()) != self.lost();
            let before = self.lock().keys.clone();
            let batches = before.all.len().div_ceil(DESCRIBE_BATCH).max(1) as u32;
            if is_other || looked.elapsed() > EACH_KEY_EVERY * batches {
                looked = Instant::now();
                self.read_keys(Look::All).await;
            } else {
                self.read_keys(Look::New).await;
            }
            // The first load continues without a pause for as long as it makes progress.
            let loading = self.lock().keys.loading_count();
            if loading > 0 && loading != before.loading_count() {
                continue;
            }
            // Thousands of keys take a while, which is somebody's processor.
            sleep(KEYS_EVERY.max(begin.elapsed() * 10)).await;
        }
    }

    fn lost(&self) -> (Vec<Region>, Option<Region>) {
        let now = self.lock();
        (
            now.lost.keys().cloned().collect(),
            now.view.identity_home.clone(),
        )
    }

    async fn read_view(&self) {
        let view = self.deployment.view().await;
        let mut now = self.lock();
        match view {
            Ok(view) => {
                let is_first = now.view.regions.is_empty();
                let lost = view.regions.iter().filter(|region| !region.serves());
                let since = |region: &Region| match now.lost.get(region) {
                    Some(since) => *since,
                    None if is_first => None,
                    None => Some(Instant::now()),
                };
                let lost = lost.map(|region| (region.name.clone(), since(&region.name)));
                let lost = lost.collect();
                now.lost = lost;
                now.view = Arc::new(view);
                now.refused = None;
                now.viewed_at = Some(Instant::now());
            }
            Err(refused) => now.refused = Some(refused),
        }
        drop(now);
        self.tell();
    }

    async fn read_keys(&self, look: Look) {
        let (view, before) = {
            let now = self.lock();
            (now.view.clone(), now.keys.clone())
        };
        let regions = Vec::from_iter(view.data_regions());
        let started = Some(Instant::now());
        let shown = self.seen.lock().shown.clone();
        if before.is_current(&regions, look, &shown) {
            return;
        }
        let keys = Keys::read(&self.caller, &regions, &before, look, &shown).await;
        let mut seen = self.seen.lock();
        // A slow refresh must not undo a later one, which may have found a new key.
        if seen.keys_started > started {
            return;
        }
        seen.keys_started = started;
        let mut now = self.lock();
        // Pages that show keys are made anew for others only.
        if *now.keys != keys {
            now.keys = Arc::new(keys);
            drop(now);
            self.tell();
        }
    }

    async fn beats(self: &Arc<Self>) {
        if self.lock().heartbeat == Heartbeat::None {
            return;
        }
        loop {
            self.somebody().await;
            self.lock().heart.forget();
            let mut rows = JoinSet::new();
            let mut ticks = interval(Duration::from_secs(1));
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            let mut key_asked: Option<Instant> = None;
            let mut looked = Instant::now();
            // Somebody who goes from page to page comes back to a whole minute.
            while looked.elapsed() < GONE {
                ticks.tick().await;
                if *self.lookers.borrow() > 0 {
                    looked = Instant::now();
                }
                let regions = data_regions(&self.lock().view);
                let misses = self.lock().heart.misses_key();
                if misses && key_asked.is_none_or(|at| at.elapsed() > KEY_AGAIN) {
                    let key = heart::key(&self.caller, &regions).await;
                    self.lock().heart.found(key);
                    key_asked = Some(Instant::now());
                    self.tell();
                }
                self.beat(&mut rows, &regions);
                while rows.try_join_next().is_some() {}
            }
        }
    }

    /// Each Region's part goes on by itself: one that hangs must not hold up the others.
    fn beat(self: &Arc<Self>, rows: &mut JoinSet<()>, regions: &[Region]) {
        let mut now = self.lock();
        if now.heart.key().is_none() {
            return;
        }
        let beat = now.heart.next(regions);
        for from in regions {
            let Some(part) = now.heart.part(from) else {
                continue;
            };
            let watch = self.clone();
            let from = from.clone();
            let regions = regions.to_vec();
            rows.spawn(async move {
                let row = heart::row(&watch.caller, part, beat, from, &regions).await;
                watch.lock().heart.record(beat, row);
                watch.tell();
            });
        }
    }

    /// Something is new.
    pub(crate) fn tell(&self) {
        self.changes
            .send_modify(|changes| *changes = changes.wrapping_add(1));
    }

    fn lock(&self) -> MutexGuard<'_, Now> {
        self.now.lock()
    }
}

pub(crate) fn data_regions(view: &View) -> Vec<Region> {
    view.data_regions()
        .map(|region| region.name.clone())
        .collect()
}
