//! The operator's commands that bring a deployment's nodes back. Pure.

use meridian_local::{node_key::NodeKey, protocol::Action};
use serde::{Deserialize, Serialize};
use std::{net::SocketAddr, path::PathBuf};

/// Holds the commands themselves, because the deployment file may change or disappear.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct SiteUndo {
    pub(crate) name: String,
    /// The drill's working directory.
    pub(crate) directory: PathBuf,
    pub(crate) within_ms: u64,
    pub(crate) repairs: Vec<NodeRepair>,
    /// Start commands that have succeeded. Their node may still end, or a late stop may reach it.
    pub(crate) started: Vec<NodeRepair>,
}

/// A start or resume command that a node may need.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct NodeRepair {
    pub(crate) node: NodeKey,
    pub(crate) action: Action,
    pub(crate) command: Vec<String>,
    pub(crate) health: SocketAddr,
}

impl SiteUndo {
    /// Adds the repair of a fault that is about to begin.
    pub(crate) fn add(&mut self, repair: NodeRepair) {
        // A pause leaves a stopped node stopped.
        let covers = |it: &NodeRepair| {
            it.node == repair.node && [repair.action, Action::Start].contains(&it.action)
        };
        if !self.repairs.iter().any(covers) {
            self.started.retain(|it| it.node != repair.node);
            self.repairs.push(repair);
            self.repairs.sort_by_key(|it| it.action == Action::Start);
        }
    }

    /// Drops the repair that a successful command has made unnecessary.
    pub(crate) fn complete(&mut self, action: Action, node: &NodeKey) {
        let done = match action {
            Action::Start => Action::Start,
            Action::Resume | Action::Kill | Action::Stop => Action::Resume,
            Action::Pause => return,
        };
        let repaired = self
            .repairs
            .extract_if(.., |it| it.node == *node && it.action == done);
        self.started
            .extend(repaired.filter(|it| it.action == Action::Start));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Action::{Kill, Pause, Resume, Start, Stop};

    fn apply(state: &str, action: Action) -> &str {
        match (state, action) {
            (_, Kill | Stop) => "down",
            ("running", Pause) => "paused",
            ("down", Start) | ("paused", Resume) => "running",
            _ => state,
        }
    }

    #[test]
    fn the_repairs_bring_a_node_back_wherever_the_drill_is_killed() {
        let node = NodeKey::new(&"us-east-1".parse().unwrap(), 1);
        let heals = |undo: &SiteUndo, state: &str| {
            undo.repairs.iter().map(|it| it.action).fold(state, apply) == "running"
        };
        for sequence in 0..5usize.pow(5) {
            let mut undo = SiteUndo::default();
            let mut state = "running";
            for digit in 0..5 {
                let action = [Kill, Stop, Pause, Resume, Start][sequence / 5usize.pow(digit) % 5];
                if matches!(action, Kill | Stop | Pause) {
                    undo.add(NodeRepair {
                        node: node.clone(),
                        action: if action == Pause { Resume } else { Start },
                        command: Vec::new(),
                        health: ([127, 0, 0, 1], 1).into(),
                    });
                }
                assert!(heals(&undo, state), "{sequence}");
                state = apply(state, action);
                assert!(heals(&undo, state), "{sequence}");
                undo.complete(action, &node);
                assert!(heals(&undo, state), "{sequence}");
                assert_eq!(undo.repairs.is_empty(), state == "running", "{sequence}");
            }
        }
    }
}
