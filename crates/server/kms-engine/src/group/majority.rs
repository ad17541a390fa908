//! Says in the log when a node finds no majority of its Region for long, what it looked for, and
//! which page helps. Changes nothing.

use super::{AdmissionPhase, Group};
use crate::rounds::next_round;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// While a node that stops waits for its successor.
const ASK_EVERY: Duration = Duration::from_millis(50);
/// Longer than any election, restart or admission takes.
const PATIENCE: Duration = Duration::from_secs(20);
/// Whoever opens the log finds it near the end.
const REPEAT_EVERY: Duration = Duration::from_secs(600);

/// Runs until it is dropped.
pub async fn run_majority_watch(group: Group) {
    let mut alone_since = None;
    let mut told_at: Option<Instant> = None;
    loop {
        next_round(LOOK_EVERY).await;
        if !group.lacks_majority() {
            alone_since = None;
            told_at = None;
            continue;
        }
        let since = *alone_since.get_or_insert_with(Instant::now);
        let is_due = told_at.is_none_or(|at| at.elapsed() >= REPEAT_EVERY);
        if since.elapsed() >= PATIENCE && is_due {
            told_at = Some(Instant::now());
            group.tell_of_missing_majority();
        }
    }
}

impl Group {
    /// Completes when no majority of the voters has answered twice in a row.
    pub async fn until_majority_is_gone(&self) {
        let is_silent = || async {
            sleep(ASK_EVERY).await;
            self.core.median_clock().await.is_none()
        };
        while !(is_silent().await && is_silent().await) {}
    }

    /// True while nobody leads this node's Region, as far as it can tell. One that waits to be
    /// added has no Region yet, and one that was refused has said why.
    fn lacks_majority(&self) -> bool {
        let has_region = !self.core.members().is_empty();
        let is_refused = matches!(self.admission_phase(), AdmissionPhase::Refused(_));
        has_region && !is_refused && !self.hears_its_region()
    }

    fn tell_of_missing_majority(&self) {
        let members = self.core.members();
        let others = members.iter().filter(|(node, _)| **node != self.core.node);
        let others: Vec<String> = others
            .map(|(node, peer)| format!("node {node} at {}", peer.cluster))
            .collect();
        tracing::error!(
            node = self.core.node,
            "no majority of the Region's {} nodes is reachable, so requests fail. Tried: {}. If \
             they are running, check these addresses and the network. If most of them are lost, or \
             all their addresses have changed, recover from this node with `meridian restore \
             --from-disk`: see docs/operate/backup.md",
            members.len(),
            others.join(", ")
        );
    }
}
