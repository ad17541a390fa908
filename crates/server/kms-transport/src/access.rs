//! Who may call which service of the cluster port (invariants F3 and K4,
//! docs/adr/0032-membership-is-access.md). Decided for each call, before anything of it is read.
//!
//! | Caller | Raft, Node | Region | Admin |
//! |---|---|---|---|
//! | node of this Region, present member with its pinned key | yes | no | no |
//! | node of another Region of the directory | no | yes | no |
//! | node of a Region that was removed | no | a few calls a second, to learn of its removal | no |
//! | operator whose certificate is not revoked | no | no | yes |
//! | anybody else | no | no | no |

use crate::{
    caller::Caller,
    caller_history::{self, Participation},
    caller_incarnation,
    connections::ConnectionState,
    node_service::NodeHandler,
};
use kms_admin::operator_key;
use kms_crypto::KeyPin;
use kms_pki::TlsPeer;
use kms_raft::NodeHistory;
use kms_types::{Incarnation, NodeId, Region};
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::{sync::watch, time::Instant};
use tonic::{Code, Status, body::Body, codegen::http, transport::server::TlsConnectInfo};

/// How often a message of a Region that was removed is taken.
const REMOVED_REGION_PAUSE: Duration = Duration::from_secs(1);

/// Enough for five nodes that start at once. The reply keeps them from serving (rule 15).
const REMOVED_REGION_QUERIES: u32 = 16;

const HISTORY_PATH: &str = "/kms.region.v1.Region/History";

/// Who may call.
#[derive(Debug, Clone)]
pub struct Access {
    /// This node's Region: only its present members may call Raft and the node service.
    pub region: Region,
    /// The incarnation of the Region: only callers of the same one.
    pub incarnation: Incarnation,
    /// Regions whose nodes may use the Region link.
    pub regions: watch::Receiver<KnownRegions>,
}

/// The other Regions, as the directory has them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KnownRegions {
    /// In the directory, or coming in.
    pub present: BTreeSet<Region>,
    /// Removed. What they say is answered by the directory without them (rule 12).
    pub removed: BTreeSet<Region>,
}

/// The services of the port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Target {
    Raft,
    Node,
    Region,
    Admin,
}

/// Keeps the rule; clones share what it remembers.
#[derive(Clone)]
pub(crate) struct AccessCheck {
    access: Access,
    members: Arc<dyn NodeHandler>,
    removed_calls: Arc<Mutex<BTreeMap<(Region, bool), CallCount>>>,
}

/// The start of a period, and a removed Region's history queries, or its other calls, since then.
type CallCount = (Instant, u32);

impl AccessCheck {
    pub(crate) fn new(access: Access, members: Arc<dyn NodeHandler>) -> Self {
        Self {
            access,
            members,
            removed_calls: Arc::default(),
        }
    }

    /// The caller, if it may use the service.
    pub(crate) fn check(
        &self,
        request: &http::Request<Body>,
        target: Target,
    ) -> Result<TlsPeer, Status> {
        let caller = Caller::of(request.extensions())?;
        if let Some(info) = request
            .extensions()
            .get::<TlsConnectInfo<Arc<ConnectionState>>>()
        {
            info.get_ref().note_welcome(|| self.knows(&caller));
        }
        let Caller { peer, key } = caller;
        match self.access.rule(&peer, target) {
            Rule::Admitted => {}
            Rule::Operator if self.members.is_revoked(&operator_key(key)) => {
                return Err(Status::permission_denied(
                    "this operator's certificate is revoked",
                ));
            }
            Rule::Operator => {}
            Rule::Member(node) => {
                // Before the members' list: in another history of the Region the same numbers were
                // other nodes.
                caller_incarnation::check(request, self.access.incarnation)?;
                let history = self.check_history(request)?;
                self.check_member(node, &key)?;
                if target == Target::Raft {
                    let joined = self.members.join_history(history);
                    joined.map_err(Status::unavailable)?;
                }
            }
            Rule::Removed(region) if self.is_due(region, request.uri().path() == HISTORY_PATH) => {}
            Rule::Removed(_) | Rule::Refused => {
                return Err(Status::permission_denied(format!(
                    "{peer} is not allowed to use this service"
                )));
            }
        }
        Ok(peer)
    }

    /// Whether a connection of this caller may stay.
    pub(crate) fn knows(&self, caller: &Caller) -> bool {
        let target = match &caller.peer {
            TlsPeer::Node { region, .. } if *region == self.access.region => Target::Node,
            TlsPeer::Node { .. } => Target::Region,
            TlsPeer::Operator => Target::Admin,
        };
        match self.access.rule(&caller.peer, target) {
            Rule::Admitted => true,
            Rule::Operator => !self.members.is_revoked(&operator_key(caller.key)),
            Rule::Member(node) => self.members.admits(node, &caller.key).is_ok(),
            Rule::Removed(_) | Rule::Refused => false,
        }
    }

    /// Returns the caller's history, unless it conflicts with this node's.
    fn check_history(&self, request: &http::Request<Body>) -> Result<NodeHistory, Status> {
        let history = caller_history::of(request)?;
        let compared = self.members.compare_history(history);
        compared.map_err(Participation::refusal)?;
        Ok(history)
    }

    fn check_member(&self, node: NodeId, key: &KeyPin) -> Result<(), Status> {
        self.members.admits(node, key).map_err(|opinion| {
            let why = format!("node {node} with the key {key} is not a member of this Region");
            // Enough for a node that was away, or waits to be added, to tell which it is.
            let details = kms_state::encode(&*opinion).into();
            Status::with_details(Code::PermissionDenied, why, details)
        })
    }

    /// Whether a removed Region may say something again.
    fn is_due(&self, region: &Region, is_query: bool) -> bool {
        let mut calls = self.removed_calls.lock();
        calls.retain(|_, (since, _)| since.elapsed() < REMOVED_REGION_PAUSE);
        let (_, count) = calls
            .entry((region.clone(), is_query))
            .or_insert((Instant::now(), 0));
        *count = count.saturating_add(1);
        *count <= if is_query { REMOVED_REGION_QUERIES } else { 1 }
    }
}

/// What a certificate's name says about a call.
#[derive(Debug, PartialEq, Eq)]
enum Rule<'a> {
    Admitted,
    /// If the certificate is not revoked.
    Operator,
    /// If the node is a present member with its pinned key.
    Member(NodeId),
    /// Now and then: the Region was removed.
    Removed(&'a Region),
    Refused,
}

impl Access {
    fn rule<'a>(&self, peer: &'a TlsPeer, target: Target) -> Rule<'a> {
        let regions = self.regions.borrow();
        match (target, peer) {
            (Target::Raft | Target::Node, TlsPeer::Node { region, node })
                if *region == self.region =>
            {
                Rule::Member(*node)
            }
            // A Region does not talk to itself.
            (Target::Region, TlsPeer::Node { region, .. }) if *region == self.region => {
                Rule::Refused
            }
            (Target::Region, TlsPeer::Node { region, .. }) if regions.present.contains(region) => {
                Rule::Admitted
            }
            (Target::Region, TlsPeer::Node { region, .. }) if regions.removed.contains(region) => {
                Rule::Removed(region)
            }
            (Target::Admin, TlsPeer::Operator) => Rule::Operator,
            // Whatever is not listed is refused, also operators at the services of nodes (F3).
            _ => Rule::Refused,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The whole table: caller by service (invariants F3 and K4).
    #[test]
    fn each_service_has_its_callers() {
        let name = |text: &str| text.parse::<Region>().unwrap();
        let (_keep, regions) = watch::channel(KnownRegions {
            present: BTreeSet::from([name("us-east-1"), name("eu-west-1")]),
            removed: BTreeSet::from([name("eu-west-1"), name("eu-north-1")]),
        });
        let access = Access {
            region: name("us-east-1"),
            incarnation: Incarnation::from_random([1; 16]),
            regions,
        };
        let node = |region| TlsPeer::Node {
            region: name(region),
            node: 7,
        };
        let removed = name("eu-north-1");
        use Rule::{Admitted, Member, Operator, Refused, Removed};
        for (peer, rules) in [
            // The Region does not talk to itself.
            (node("us-east-1"), [Member(7), Member(7), Refused, Refused]),
            // It came back under its name.
            (node("eu-west-1"), [Refused, Refused, Admitted, Refused]),
            (
                node("eu-north-1"),
                [Refused, Refused, Removed(&removed), Refused],
            ),
            (node("ap-southeast-2"), [Refused, Refused, Refused, Refused]),
            (TlsPeer::Operator, [Refused, Refused, Refused, Operator]),
        ] {
            let targets = [Target::Raft, Target::Node, Target::Region, Target::Admin];
            for (target, rule) in targets.into_iter().zip(rules) {
                assert_eq!(access.rule(&peer, target), rule, "{peer} {target:?}");
            }
        }
    }
}
