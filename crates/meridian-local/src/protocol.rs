//! What a client asks the supervisor of a local cluster, and what it answers: JSON, one line each.

use kms_types::Region;
use serde::{Deserialize, Serialize};

use crate::{
    call_fault::CallFault,
    layout::RegionPlan,
    links::{LinkFault, Sides, Way},
    node_fault::NodeFault,
    node_key::NodeKey,
    report::Report,
    seen_calls::SeenCall,
};

/// What a client asks the supervisor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "command", rename_all = "kebab-case")]
pub enum Request {
    /// What runs.
    Status,
    /// Do this to these nodes.
    Fault {
        /// What to do.
        action: Action,
        /// To whom.
        nodes: Vec<NodeKey>,
    },
    /// Disturb the connections between these nodes.
    Link {
        /// How.
        #[serde(flatten)]
        fault: LinkFault,
        /// Between whom.
        #[serde(flatten)]
        sides: Sides,
        /// In which directions.
        way: Way,
    },
    /// Disturb these nodes, which go on running.
    Node {
        /// How.
        #[serde(flatten)]
        fault: NodeFault,
        /// Whom.
        nodes: Vec<NodeKey>,
    },
    /// Let calls of clients meet this.
    FailCalls {
        /// What, and which calls.
        #[serde(flatten)]
        fault: CallFault,
    },
    /// List one page of the KMS requests that the gateway has seen.
    Calls {
        /// The id of the last request that the client knows.
        after: u64,
    },
    /// Empty that list.
    ClearCalls,
    /// Makes AWS services forget the data keys that they have cached.
    ClearServiceCaches,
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
    /// It is done.
    Done,
    /// It is not done.
    Refused {
        /// Why.
        message: String,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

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
        let request = Request::Link {
            fault,
            sides,
            way: Way::OneWay,
        };
        let text = r#"{"command":"link","fault":"delay","delay_us":80000,"jitter_us":0,"from":[{"region":"us-east-1","id":1}],"to":[{"region":"eu-west-1","id":2}],"way":"one-way"}"#;
        assert_eq!(serde_json::to_string(&request).unwrap(), text);
        assert_eq!(serde_json::from_str::<Request>(text).unwrap(), request);
        assert_eq!(
            serde_json::from_str::<Request>(r#"{"command":"heal"}"#).unwrap(),
            Request::Heal { sides: None }
        );
    }
}
