//! Which nodes answer `GET /ready`, probed all the time. Only the gateway and reports use it;
//! nothing is decided on it that could make an answer wrong.

use parking_lot::RwLock;
use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use crate::{layout::Cluster, node_key::NodeKey, probe::Probe, protocol::AwaitedState};

/// Between two probes of a node that is not ready.
const INTERVAL: Duration = Duration::from_millis(250);
/// The same shortly after a node was started, when somebody is waiting for it. It is multiplied by
/// the number of nodes that are not ready, because probes compete with them for the processor.
const STARTING_INTERVAL: Duration = Duration::from_millis(5);
const STARTING_PERIOD: Duration = Duration::from_secs(2);
/// Between two probes of one that is: what ends or refuses connections is noticed without them.
const STEADY_INTERVAL: Duration = Duration::from_millis(500);
/// The same while nobody asks how the nodes are: probes would be a tenth of what they do.
const RESTING_INTERVAL: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_millis(1000);
/// After so many failed probes in a row a node is taken for frozen or gone, and calls to it are
/// given up.
const LOST_AFTER: u32 = 3;

/// What is known of one node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Health {
    /// The last probe was answered with 200.
    pub ready: bool,
    /// Probes in a row without any answer.
    pub silent: u32,
    /// The node has no process, so whatever responds on its port is another program.
    pub is_down: bool,
}

impl Health {
    /// True if the node has not answered for a while.
    pub fn is_lost(&self) -> bool {
        self.silent >= LOST_AFTER
    }
}

/// The health of every node. Nodes come and go.
#[derive(Debug, Default)]
pub struct HealthTable {
    nodes: RwLock<BTreeMap<NodeKey, watch::Sender<Health>>>,
    /// Changes whenever somebody goes by the table.
    used: watch::Sender<()>,
    /// When each node was last started.
    started: watch::Sender<BTreeMap<NodeKey, Instant>>,
}

impl HealthTable {
    /// A table in which nobody has answered yet.
    pub fn new(cluster: &Cluster) -> Self {
        let table = Self::default();
        cluster.nodes().for_each(|(key, _)| table.add(key));
        table
    }

    /// One more node, which has not answered yet.
    pub fn add(&self, node: NodeKey) {
        let mut nodes = self.nodes.write();
        nodes.insert(node, watch::Sender::new(Health::default()));
    }

    /// A node that is no more. Who follows it sees it lost.
    pub fn remove(&self, node: &NodeKey) {
        self.gone(node);
        self.nodes.write().remove(node);
    }

    /// True if the node answered its last probe.
    pub fn is_ready(&self, node: &NodeKey) -> bool {
        self.note_use();
        self.nodes
            .read()
            .get(node)
            .is_some_and(|health| health.borrow().ready)
    }

    /// Somebody goes by the table: probes rest no longer.
    pub fn note_use(&self) {
        self.used.send_replace(());
    }

    /// Makes the probes of a node frequent until it serves.
    pub fn note_start(&self, node: &NodeKey) {
        self.set(node, |health| health.is_down = false);
        self.started
            .send_modify(|started| _ = started.insert(node.clone(), Instant::now()));
    }

    /// Follows one node's health.
    pub fn follow(&self, node: &NodeKey) -> Option<watch::Receiver<Health>> {
        self.nodes.read().get(node).map(watch::Sender::subscribe)
    }

    /// Returns once each node has been in `state`.
    pub(crate) async fn until_all(&self, state: AwaitedState) {
        let nodes: Vec<_> = self
            .nodes
            .read()
            .values()
            .map(watch::Sender::subscribe)
            .collect();
        for mut node in nodes {
            let reached = node.wait_for(|health| match state {
                AwaitedState::Ready => health.ready,
                AwaitedState::Lost => health.is_lost(),
            });
            // An error means that the node was removed.
            drop(reached.await);
        }
    }

    fn starting_interval(&self) -> Duration {
        let nodes = self.nodes.read();
        let starting = nodes.values().filter(|health| !health.borrow().ready);
        let total: Duration = starting.map(|_| STARTING_INTERVAL).sum();
        total.clamp(STARTING_INTERVAL, INTERVAL)
    }

    /// The node's process has ended: no need to wait for probes.
    pub fn gone(&self, node: &NodeKey) {
        self.set(node, |health| {
            *health = Health {
                ready: false,
                silent: LOST_AFTER,
                is_down: true,
            }
        });
    }

    /// A connection to the node failed.
    pub fn suspect(&self, node: &NodeKey) {
        // Not lost yet: calls that other connections carry may still be answered.
        self.set(node, |health| health.ready = false);
    }

    fn set(&self, node: &NodeKey, change: impl FnOnce(&mut Health)) {
        if let Some(health) = self.nodes.read().get(node) {
            health.send_modify(change);
        }
    }

    fn answered(&self, node: &NodeKey, ready: Option<bool>) {
        self.set(node, |health| {
            let ready = ready.filter(|_| !health.is_down);
            health.ready = ready == Some(true);
            health.silent = ready.map_or(health.silent.saturating_add(1), |_| 0);
        });
    }
}

/// Probes a node until the task is dropped.
pub async fn watch_node(probe: Probe, node: NodeKey, address: SocketAddr, table: Arc<HealthTable>) {
    let Some(mut health) = table.follow(&node) else {
        return;
    };
    let mut used = table.used.subscribe();
    let mut started = table.started.subscribe();
    loop {
        table.answered(&node, probe.ready(address, TIMEOUT).await);
        let suspected = health.wait_for(|health| !health.ready);
        // A ready node is probed again at once when a connection to it fails.
        tokio::select! {
            _ = suspected => {}
            () = until_wanted(&mut used) => {}
        }
        let start = started.borrow_and_update().get(&node).copied();
        let is_starting = start.is_some_and(|start| start.elapsed() < STARTING_PERIOD);
        let Health { ready, is_down, .. } = *health.borrow();
        match is_starting && !ready && !is_down {
            true => sleep(table.starting_interval()).await,
            false => drop(timeout(INTERVAL, started.changed()).await),
        }
    }
}

/// All of the time between two probes of a ready node but its last `INTERVAL`.
async fn until_wanted(used: &mut watch::Receiver<()>) {
    sleep(STEADY_INTERVAL - INTERVAL).await;
    let _ = timeout(RESTING_INTERVAL - STEADY_INTERVAL, used.changed()).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_counts_only_while_the_node_has_a_process() {
        let node = NodeKey::new(&"us-east-1".parse().unwrap(), 1);
        let table = HealthTable::default();
        table.add(node.clone());
        let is_ready_after_response = || {
            table.answered(&node, Some(true));
            table.is_ready(&node)
        };
        table.gone(&node);
        assert!(!is_ready_after_response());
        assert!(table.follow(&node).unwrap().borrow().is_lost());
        table.note_start(&node);
        assert!(is_ready_after_response());
    }

    #[tokio::test(start_paused = true)]
    async fn probes_are_seldom_while_nobody_goes_by_them() {
        let table = HealthTable::default();
        let mut used = table.used.subscribe();
        let mut interval = async || {
            let began = Instant::now();
            until_wanted(&mut used).await;
            began.elapsed() + INTERVAL
        };
        assert_eq!(interval().await, RESTING_INTERVAL);
        table.note_use();
        assert_eq!(interval().await, STEADY_INTERVAL);
        assert_eq!(interval().await, RESTING_INTERVAL);
    }
}
