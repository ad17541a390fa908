//! What a client asks the supervisor of a local cluster, and what it answers: JSON, one line each.

use kms_types::Region;
use serde::{Deserialize, Serialize};

pub use crate::fault::Action;
use crate::{
    fault::{Fault, FaultRecord},
    fault_meter::FaultId,
    layout::RegionPlan,
    links::Sides,
    node_key::NodeKey,
    recording::{RecordedRequest, RecordingCommand},
    report::Report,
    seen_calls::SeenCall,
};

/// What a client asks the supervisor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "command", rename_all = "kebab-case")]
pub enum Request {
    /// What runs.
    Status,
    /// Starts or stops nodes for the cluster's own purposes, without listing a fault.
    Fault {
        /// What to do.
        action: Action,
        /// To whom.
        nodes: Vec<NodeKey>,
    },
    /// Injects a fault, and lists it.
    Inject {
        /// The fault.
        fault: Fault,
        /// Random if absent.
        seed: Option<u64>,
    },
    /// Ends one fault.
    HealOne {
        /// Its id.
        id: FaultId,
    },
    /// Lists the active faults, and those that have ended most recently.
    Faults,
    /// List one page of the KMS requests that the gateway has seen.
    Calls {
        /// The id of the last request that the client knows.
        after: u64,
    },
    /// Empty that list.
    ClearCalls,
    /// Records the requests of other programs for a drill.
    Record {
        /// Chosen by the drill.
        id: u64,
        /// What to do.
        action: RecordingCommand,
    },
    /// Responds once a cluster with `--drop-in` has its first snapshot.
    AwaitServices,
    /// Lets the health routes of a drop-in report success, now that it has the keys of its seed.
    NoteSeeded,
    /// Responds once every node is in this state, or after a short time.
    AwaitNodes {
        /// The state.
        state: AwaitedState,
    },
    /// Returns the nodes to the snapshot.
    Reset,
    /// Stops every node at once, but keeps its process for the next start where that is possible.
    CloseNodes,
    /// The nodes have ended, and their files equal the snapshot.
    MarkSnapshot,
    /// What the supervisor has seen since then.
    SinceSnapshot,
    /// Takes the snapshot of `local emulate`, which includes the state of its emulator.
    SaveEmulation,
    /// Returns to that.
    ResetEmulation,
    /// Empties the emulator.
    ResetEmulator,
    /// Makes AWS services forget the data keys that they have cached.
    ClearServiceCaches,
    /// Waits until S3 has replicated the objects that it has now.
    AwaitReplication,
    /// Makes tables and databases try their keys now.
    CheckServiceKeys {
        /// The Regions of those resources.
        regions: Vec<kms_types::Region>,
    },
    /// End the faults of connections between these nodes; without sides, all those, the faults of
    /// nodes that run, and those of calls.
    Heal {
        /// Between whom.
        #[serde(default)]
        sides: Option<Sides>,
    },
    /// The Region is as `plan` says from now on: new, with more nodes, or with fewer.
    SetRegion {
        /// The Region with its nodes.
        plan: RegionPlan,
    },
    /// The Region is no more.
    DropRegion {
        /// Which.
        region: Region,
    },
    /// Stop everything.
    Down,
}

/// The state of nodes that [`Request::AwaitNodes`] waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AwaitedState {
    /// They serve.
    Ready,
    /// They have ended, or do not respond.
    Lost,
}

/// What the supervisor answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "result", rename_all = "kebab-case")]
pub enum Reply {
    /// The answer to [`Request::Status`].
    Status(Report),
    /// The answer to [`Request::Calls`].
    Calls {
        /// Oldest first.
        calls: Vec<SeenCall>,
    },
    /// The answer to [`Request::Record`].
    Recorded {
        /// Oldest first.
        requests: Vec<RecordedRequest>,
    },
    /// The faults that were listed, or the one that was injected or healed.
    Faults {
        /// Oldest first.
        faults: Vec<FaultRecord>,
    },
    /// The answer to [`Request::SinceSnapshot`].
    SinceSnapshot {
        /// There was no fault, and every node was started once and serves.
        is_undisturbed: bool,
    },
    /// It is done.
    Done,
    /// It is done, except for this.
    Warned {
        /// What is missing.
        message: String,
    },
    /// It is not done.
    Refused {
        /// Why.
        message: String,
    },
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::links::{LinkFault, Way};

    #[test]
    fn requests_are_readable_json() {
        let node = NodeKey {
            region: "eu-west-1".parse().unwrap(),
            id: 2,
        };
        let request = Request::Fault {
            action: Action::Kill,
            nodes: vec![node],
        };
        let text = r#"{"command":"fault","action":"kill","nodes":[{"region":"eu-west-1","id":2}]}"#;
        assert_eq!(serde_json::to_string(&request).unwrap(), text);
        assert_eq!(serde_json::from_str::<Request>(text).unwrap(), request);
    }

    #[test]
    fn faults_of_the_network_are_readable_json() {
        let node = |region: &str, id| NodeKey {
            region: region.parse().unwrap(),
            id,
        };
        let sides = Sides {
            from: vec![node("us-east-1", 1)],
            to: vec![node("eu-west-1", 2)],
        };
        let fault = LinkFault::Delay {
            delay_us: 80_000,
            jitter_us: 0,
        };
        let fault = Fault::Link {
            fault,
            sides,
            way: Way::OneWay,
        };
        let request = Request::Inject {
            fault,
            seed: Some(7),
        };
        let text = r#"{"command":"inject","fault":{"kind":"link","fault":"delay","delay_us":80000,"jitter_us":0,"from":[{"region":"us-east-1","id":1}],"to":[{"region":"eu-west-1","id":2}],"way":"one-way"},"seed":7}"#;
        assert_eq!(serde_json::to_string(&request).unwrap(), text);
        assert_eq!(serde_json::from_str::<Request>(text).unwrap(), request);
        assert_eq!(
            serde_json::from_str::<Request>(r#"{"command":"heal"}"#).unwrap(),
            Request::Heal { sides: None }
        );
    }
}
