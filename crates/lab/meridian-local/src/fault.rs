//! The one fault type, to which every front end translates.

use serde::{Deserialize, Serialize};
use std::mem::discriminant;

use crate::{
    call_fault::{CallFault, Outcome},
    fault_meter::FaultId,
    layout::Cluster,
    links::{LinkFault, LinkReport, Sides, Way},
    node_fault::NodeFault,
    node_key::NodeKey,
};

/// A fault whose targets are resolved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum Fault {
    /// A signal to processes.
    Process {
        /// Which one.
        #[serde(rename = "fault")]
        action: Action,
        /// Its receivers.
        nodes: Vec<NodeKey>,
    },
    /// A fault of the disks or clocks of running nodes.
    Node {
        /// Its effect.
        #[serde(flatten)]
        fault: NodeFault,
        /// The affected nodes.
        nodes: Vec<NodeKey>,
    },
    /// A fault of the network between nodes.
    Link {
        /// Its effect.
        #[serde(flatten)]
        fault: LinkFault,
        /// The nodes at both ends.
        #[serde(flatten)]
        sides: Sides,
        /// The affected directions.
        way: Way,
    },
    /// A fault of clients' requests.
    Call(Box<CallFault>),
}

/// What can be done to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    /// End it at once with SIGKILL; it stays down until it is started.
    Kill,
    /// Ask it to end with SIGTERM, as an operating system does; it stays down until it is started.
    Stop,
    /// Freeze it with SIGSTOP.
    Pause,
    /// Let a frozen one run on.
    Resume,
    /// Start one that is down.
    Start,
}

/// An injected fault, as the supervisor lists it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultRecord {
    /// For `meridian local heal --id`.
    pub id: FaultId,
    /// Repeats its random choices.
    pub seed: u64,
    /// The fault as it was injected.
    #[serde(flatten)]
    pub fault: Fault,
    /// The same in words.
    pub description: String,
    /// The requests or transmissions that it has affected. Absent if the nodes carry it out.
    pub hits: Option<u64>,
    /// The requests that a fault of `fail-calls` has selected, whether or not it affected them.
    pub matches: Option<u64>,
    /// `false` once it is healed, replaced or used up.
    pub active: bool,
    /// The time since it was injected.
    pub age_ms: u64,
    /// For how long it was active, or has been so far.
    pub lasted_ms: u64,
}

impl Fault {
    /// Whether this only ends other faults, like `start` or a delay of zero.
    pub fn is_repair(&self) -> bool {
        match self {
            Self::Process { action, .. } => matches!(action, Action::Start | Action::Resume),
            Self::Node { fault, .. } => fault.is_repair(),
            Self::Link { fault, .. } => fault.is_nothing(),
            Self::Call(_) => false,
        }
    }

    /// Whether `earlier` is of the same kind and has exactly the same targets.
    pub(crate) fn replaces(&self, earlier: &Self) -> bool {
        match (self, earlier) {
            (
                Self::Node { fault, nodes },
                Self::Node {
                    fault: other,
                    nodes: others,
                },
            ) => fault.overrides(*other) && nodes == others,
            (
                Self::Link { fault, sides, way },
                Self::Link {
                    fault: other,
                    sides: others,
                    way: other_way,
                },
            ) => {
                let is_mirrored =
                    *way == Way::Both && sides.from == others.to && sides.to == others.from;
                discriminant(fault) == discriminant(other)
                    && way == other_way
                    && (sides == others || is_mirrored)
            }
            _ => false,
        }
    }

    pub(crate) fn counts_hits(&self) -> bool {
        match self {
            Self::Process { .. } | Self::Node { .. } => false,
            Self::Link { fault, .. } => !matches!(fault, LinkFault::SlowReplication { .. }),
            Self::Call(_) => true,
        }
    }

    pub(crate) fn counts_matches(&self) -> bool {
        matches!(self, Self::Call(fault) if !matches!(fault.outcome, Outcome::EventualConsistency { .. }))
    }

    pub(crate) fn describe(&self, cluster: &Cluster) -> String {
        match self {
            Self::Process { action, nodes } => {
                format!("{}  {}", action.past(), names(cluster, nodes))
            }
            Self::Node { fault, nodes } => format!("{fault}  {}", names(cluster, nodes)),
            Self::Link { fault, sides, way } => {
                let from = names(cluster, &sides.from);
                let to = names(cluster, &sides.to);
                LinkReport {
                    fault: *fault,
                    from,
                    to,
                    way: *way,
                }
                .to_string()
            }
            Self::Call(fault) => fault.to_string(),
        }
    }
}

impl Action {
    pub(crate) fn past(self) -> &'static str {
        match self {
            Self::Kill => "killed",
            Self::Stop => "stopped",
            Self::Pause => "paused",
            Self::Resume => "resumed",
            Self::Start => "started",
        }
    }
}

/// Lists nodes, with the name of a Region in place of all its nodes.
pub fn names(cluster: &Cluster, nodes: &[NodeKey]) -> String {
    let name = |node: &NodeKey| {
        let mut neighbors = cluster
            .nodes()
            .filter(|(other, _)| other.region == node.region);
        match neighbors.all(|(other, _)| nodes.contains(&other)) {
            true => node.region.to_string(),
            false => node.to_string(),
        }
    };
    let mut names: Vec<String> = nodes.iter().map(name).collect();
    names.dedup();
    names.join(", ")
}
