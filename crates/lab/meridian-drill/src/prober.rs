//! How the drill itself notices that a Region is gone or back: it probes every node all the time,
//! and asks nobody who could know.

use kms_types::Region;
use meridian_local::probe::Probe;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{sync::watch, task::JoinSet};

use crate::{ground::Ground, observer::Observer};

const INTERVAL: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_millis(500);
/// So many rounds in a row without any ready node, and the Region counts as lost.
const ROUNDS: u32 = 3;

/// Since when all nodes of a Region are ready, and since when the Region counts as lost.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Seen {
    silent_rounds: u32,
    /// Since when so many rounds had found no ready node that it counts as lost.
    lost_since: Option<Instant>,
    /// Since when every node is ready.
    whole_since: Option<Instant>,
}

/// The API addresses of a Region's nodes, as they are now.
type Nodes = Arc<Mutex<Vec<SocketAddr>>>;

/// Watches every data Region until dropped.
#[derive(Default)]
pub struct Prober {
    seen: BTreeMap<Region, watch::Receiver<Seen>>,
    nodes: BTreeMap<Region, Nodes>,
    _tasks: JoinSet<()>,
}

impl Prober {
    /// Starts watching; `observer` is told what it sees.
    pub fn start(environment: &Ground, observer: &Arc<Observer>) -> Self {
        let probe = Probe::new();
        let mut tasks = JoinSet::new();
        let mut seen = BTreeMap::new();
        let mut addresses = BTreeMap::new();
        for region in environment.data_regions() {
            let (sender, receiver) = watch::channel(Seen::default());
            let nodes: Nodes = Arc::new(Mutex::new(environment.nodes(&region)));
            addresses.insert(region.clone(), nodes.clone());
            let watched = Watched {
                region: region.clone(),
                nodes,
                observer: observer.clone(),
            };
            seen.insert(region, receiver);
            tasks.spawn(watched.watch(probe.clone(), sender));
        }
        Self {
            seen,
            nodes: addresses,
            _tasks: tasks,
        }
    }

    /// From now on another node is asked in the place of one.
    pub fn replace(&self, region: &Region, old: SocketAddr, new: SocketAddr) {
        if let Some(nodes) = self.nodes.get(region) {
            let mut nodes = nodes.lock();
            nodes
                .iter_mut()
                .filter(|node| **node == old)
                .for_each(|node| *node = new);
        }
    }

    /// Ends when none of the Region's nodes answers; the answer is since when that is known.
    pub async fn lost(&self, region: &Region) -> Instant {
        let Some(seen) = self.seen.get(region) else {
            return Instant::now();
        };
        let mut seen = seen.clone();
        let lost = seen.wait_for(|seen| seen.lost_since.is_some()).await;
        lost.ok()
            .and_then(|seen| seen.lost_since)
            .unwrap_or_else(Instant::now)
    }

    /// Ends when some node of `region` is not ready.
    pub async fn broken(&self, region: &Region) {
        let Some(seen) = self.seen.get(region) else {
            return;
        };
        let _ = seen
            .clone()
            .wait_for(|seen| seen.whole_since.is_none())
            .await;
    }

    /// Ends when every node of `region` is ready; the answer is since when.
    pub async fn whole(&self, region: &Region) -> Instant {
        let Some(seen) = self.seen.get(region) else {
            return Instant::now();
        };
        let mut seen = seen.clone();
        let whole = seen.wait_for(|seen| seen.whole_since.is_some()).await;
        whole
            .ok()
            .and_then(|seen| seen.whole_since)
            .unwrap_or_else(Instant::now)
    }
}

/// A Region whose nodes are asked.
struct Watched {
    region: Region,
    nodes: Nodes,
    observer: Arc<Observer>,
}

impl Watched {
    async fn watch(self, probe: Probe, seen: watch::Sender<Seen>) {
        let mut ticks = tokio::time::interval(INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            // Read for each round, since a node can be replaced.
            let nodes = self.nodes.lock().clone();
            let asked = nodes.iter().map(|node| probe.ready(*node, TIMEOUT));
            let answers = futures::future::join_all(asked).await;
            let ready = answers
                .into_iter()
                .filter(|answer| *answer == Some(true))
                .count();
            self.observer.probed(&self.region, ready, nodes.len());
            seen.send_modify(|seen| *seen = seen.after(ready, nodes.len()));
        }
    }
}

impl Seen {
    /// Both moments are kept for as long as they are true: times are measured to them, not to when
    /// somebody asked.
    fn after(self, ready: usize, nodes: usize) -> Self {
        let silent_rounds = match ready {
            0 => self.silent_rounds.saturating_add(1),
            _ => 0,
        };
        let since =
            |now: bool, before: Option<Instant>| now.then(|| before.unwrap_or_else(Instant::now));
        Self {
            silent_rounds,
            lost_since: since(silent_rounds >= ROUNDS, self.lost_since),
            whole_since: since(ready == nodes, self.whole_since),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn region_is_lost_after_some_silent_rounds_and_since_the_first_of_them_that_counts() {
        let mut seen = Seen::default().after(3, 3);
        assert!(seen.whole_since.is_some() && seen.lost_since.is_none());
        for _ in 1..ROUNDS {
            seen = seen.after(0, 3);
            assert_eq!((seen.lost_since, seen.whole_since), (None, None));
        }
        let lost = seen.after(0, 3);
        assert!(lost.lost_since.is_some());
        assert_eq!(lost.after(0, 3).lost_since, lost.lost_since);
        assert_eq!(lost.after(1, 3).lost_since, None);
    }
}
