//! Asks for a shared change all the time, so that the report can say how long none was possible,
//! whatever the steps do and when they do it. Its changes are nobody's promise: those that must
//! last are in `changes`.

use kms_types::Region;
use serde_json::json;
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{
    sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock},
    task::JoinSet,
};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{callers::Callers, keys::Keys, requests::RequestKind};

/// Between two attempts while none is served.
const INTERVAL: Duration = Duration::from_millis(100);
/// Between an answer and the next attempt. At least as long as the answer took: a busy machine has
/// other changes of the same key to make.
const WHILE_SERVED: Duration = Duration::from_millis(200);
/// After so long without an answer, and twice the time that the last one took, every Region of the
/// key is asked: one of them may lead it now.
const SILENCE: Duration = Duration::from_millis(300);

/// An attempt without a response is repeated after this time, so that its timeout does not count as
/// part of an outage that has ended.
const UNANSWERED: Duration = Duration::from_secs(1);

/// Held by each attempt; whoever must have no change under way takes it whole.
pub type Turn = Arc<RwLock<()>>;
/// Nothing is asked for while this lives.
pub type KeptBack = OwnedRwLockWriteGuard<()>;

/// The running attempts.
pub struct ChangeProber {
    task: JoinSet<()>,
    stop: DropGuard,
}

impl ChangeProber {
    /// Starts with the first multi-Region key. `changes` leaves its rotation period alone.
    pub fn start(callers: &Callers, keys: &Keys, turn: &Turn) -> Self {
        let stop = CancellationToken::new();
        let mut task = JoinSet::new();
        if let Some(key) = keys.probed() {
            let attempts = Attempts {
                callers: callers.uncounted(),
                keys: keys.clone(),
                key: key.id,
                turn: turn.clone(),
            };
            task.spawn(attempts.run(stop.clone()));
        }
        let stop = stop.drop_guard();
        Self { task, stop }
    }

    /// Stops; attempts under way are finished.
    pub async fn stop(mut self) {
        drop(self.stop);
        while self.task.join_next().await.is_some() {}
    }
}

struct Attempts {
    callers: Callers,
    keys: Keys,
    key: String,
    turn: Turn,
}

/// An attempt that ended: where, and when and after how long if it was served.
struct Answered {
    region: Region,
    began: Instant,
    served: Option<(Instant, Duration)>,
}

impl Attempts {
    async fn run(self, stop: CancellationToken) {
        let mut ticks = tokio::time::interval(INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        // The newest attempt in each Region. More at once would only wait for each other.
        let mut waiting: BTreeMap<Region, Instant> = BTreeMap::new();
        let mut under_way: JoinSet<Answered> = JoinSet::new();
        let mut served = Instant::now();
        let mut took = Duration::ZERO;
        for number in 0_u32.. {
            if stop.run_until_cancelled(ticks.tick()).await.is_none() {
                break;
            }
            while let Some(Ok(answered)) = under_way.try_join_next() {
                waiting.retain(|region, sent| *region != answered.region || *sent > answered.began);
                if let Some(last) = answered.served {
                    (served, took) = last;
                }
            }
            let silence = served.elapsed();
            let is_silent = silence > SILENCE + took * 2;
            if !is_silent && silence < WHILE_SERVED.max(took) {
                continue;
            }
            let Ok(turn) = self.turn.clone().try_read_owned() else {
                served = Instant::now();
                for primary in self.asked(false) {
                    self.callers.observer.record(
                        RequestKind::ChangeWithheld,
                        &primary,
                        served,
                        None,
                        Vec::new(),
                    );
                }
                continue;
            };
            let turn = Arc::new(turn);
            for region in self.asked(is_silent) {
                if waiting
                    .get(&region)
                    .is_none_or(|sent| sent.elapsed() > UNANSWERED + took * 2)
                {
                    waiting.insert(region.clone(), Instant::now());
                    under_way.spawn(self.attempt(region, number, turn.clone()));
                }
            }
        }
        while under_way.join_next().await.is_some() {}
    }

    fn attempt(
        &self,
        region: Region,
        number: u32,
        turn: Arc<OwnedRwLockReadGuard<()>>,
    ) -> impl Future<Output = Answered> + use<> {
        let callers = self.callers.clone();
        // Always another period: the same again would change nothing.
        let body = json!({ "KeyId": self.key, "RotationPeriodInDays": 90 + number % 2_400 });
        async move {
            let begin = Instant::now();
            let answer = callers.once(&region, "EnableKeyRotation", body).await;
            drop(turn);
            let served = answer.is_ok().then(|| (Instant::now(), begin.elapsed()));
            let errors = Vec::from_iter(answer.err().map(|error| (region.clone(), error.code)));
            callers.observer.record(
                RequestKind::Change,
                &region,
                begin,
                served.map(|_| &region),
                errors,
            );
            Answered {
                region,
                began: begin,
                served,
            }
        }
    }

    /// The primary, as far as anybody knows.
    fn asked(&self, is_silent: bool) -> Vec<Region> {
        let keys = self.keys.all();
        let Some(key) = keys.into_iter().find(|key| key.id == self.key) else {
            return Vec::new();
        };
        match is_silent {
            true => key.regions,
            false => vec![key.primary],
        }
    }
}
