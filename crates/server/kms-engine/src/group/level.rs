//! Which releases the nodes of the Region run, and the feature level that all of them know
//! (docs/adr/0040-upgrades.md).
//!
//! Raised by an operator and never by a timer: it takes away the way back to the release before.

use super::{ChangeError, Group, ProposeError};
use crate::entropy::OsEntropy;
use futures::future::join_all;
use kms_raft::Peer;
use kms_state::{Command, Level, Origin, Proposal};
use kms_transport::{CallError, Release};
use kms_types::{Entropy, NodeId, ProposalId, RegionMode};
use std::{collections::BTreeMap, time::Duration};

/// Longest wait for a member's release.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);
/// Longer than a link refuses calls to a node that it could not reach.
const BACKOFF_PAUSE: Duration = Duration::from_millis(600);

/// What a Region could be raised to.
#[derive(Debug)]
pub struct Releases {
    /// The level that it goes by.
    pub present: Level,
    /// What each member runs, or why that is not known.
    pub members: BTreeMap<NodeId, Result<Release, CallError>>,
}

impl Releases {
    /// The newest level that every member knows; the member that does not say what it knows, if
    /// there is one.
    pub fn common(&self) -> Result<Level, NodeId> {
        let known = self.members.iter().map(|(node, release)| match release {
            Ok(release) => Ok(release.knows),
            Err(_) => Err(*node),
        });
        let known: Vec<Level> = known.collect::<Result<_, _>>()?;
        // A Region without members has no leader that could be asked.
        Ok(known.into_iter().min().unwrap_or(self.present))
    }
}

impl Group {
    /// What this node runs.
    pub fn own_release(&self) -> &Release {
        &self.core.release
    }

    /// Asks every member, learners too, what it runs.
    pub async fn releases(&self) -> Releases {
        let members = self.core.members();
        let asked = members
            .iter()
            .map(async |(node, peer)| (*node, self.release_of(*node, peer).await));
        Releases {
            present: self.applied().state.level(),
            members: join_all(asked).await.into_iter().collect(),
        }
    }

    /// Returns a member or a configured node that reports another mode than this node's.
    pub async fn node_in_other_mode(
        &self,
        mut nodes: BTreeMap<NodeId, Peer>,
    ) -> Option<(NodeId, RegionMode)> {
        nodes.extend(self.core.members());
        let asked = nodes.iter().map(async |(node, peer)| {
            Some((*node, self.release_of(*node, peer).await.ok()?.mode?))
        });
        let mut modes = join_all(asked).await.into_iter().flatten();
        modes.find(|(_, mode)| Some(*mode) != self.core.release.mode)
    }

    async fn release_of(&self, node: NodeId, peer: &Peer) -> Result<Release, CallError> {
        match node == self.core.node {
            true => Ok(self.core.release.clone()),
            false => self.core.client.release(node, peer, RELEASE_TIMEOUT).await,
        }
    }

    /// Asks three times: a newcomer has just started, or installs a snapshot.
    pub(super) async fn release_of_newcomer(&self, node: NodeId, peer: &Peer) -> Option<Release> {
        for _ in 0..2 {
            match self.release_of(node, peer).await {
                Ok(release) => return Some(release),
                Err(_) => tokio::time::sleep(BACKOFF_PAUSE).await,
            }
        }
        self.release_of(node, peer).await.ok()
    }

    /// Raises the Region to a level, if every member knows it now.
    pub async fn raise_level(&self, to: Level) -> Result<(), ChangeError> {
        // Nobody comes in meanwhile.
        let _alone = self.changes.write().await;
        let common = self.releases().await.common().map_err(silent)?;
        if to > common {
            return Err(ChangeError::Refused(format!(
                "not every node supports feature level {to}"
            )));
        }
        let entropy: &mut dyn Entropy = &mut OsEntropy;
        let proposal = Proposal {
            id: ProposalId::from_random(entropy.array()),
            origin: Origin::Operator { node: self.node() },
            expect: None,
            command: Command::RaiseLevel { to },
        };
        match self.propose(proposal).await {
            Ok(_) => Ok(()),
            Err(ProposeError::OutcomeUnknown(limit)) => Err(ChangeError::TimedOut(limit)),
            Err(error) => Err(ChangeError::Refused(error.to_string())),
        }
    }

    /// Refuses a node that could not read what the Region writes, or that runs in another mode.
    pub async fn check_release(&self, node: NodeId, peer: &Peer) -> Result<(), ChangeError> {
        let needs = self.applied().state.level();
        let own_mode = self.core.release.mode;
        // Every release knows the first level, so that nobody has to be asked.
        if needs == Level::FIRST && own_mode.is_none() {
            return Ok(());
        }
        let release = self.release_of_newcomer(node, peer).await;
        let release = release.ok_or_else(|| silent(node))?;
        if let Some(Err(mismatch)) = release.mode.map(|mode| mode.check_data(own_mode)) {
            return Err(ChangeError::Refused(format!(
                "node {node} cannot join: {mismatch}"
            )));
        }
        match release.knows >= needs {
            true => Ok(()),
            false => Err(ChangeError::Refused(format!(
                "node {node} runs release {}, which supports feature levels up to {}, but the \
                 Region is at level {needs}: start it with the same release as the other nodes",
                release.version, release.knows
            ))),
        }
    }
}

fn silent(node: NodeId) -> ChangeError {
    ChangeError::Refused(format!(
        "node {node} does not report its release: start it, or remove it"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn releases(known: &[Option<u32>]) -> Releases {
        let release = |knows: &Option<u32>| match knows {
            Some(knows) => Ok(Release {
                knows: Level::from(*knows),
                ..Release::present()
            }),
            None => Err(CallError::Malformed(String::new())),
        };
        Releases {
            present: Level::FIRST,
            members: (1..).zip(known.iter().map(release)).collect(),
        }
    }

    #[test]
    fn the_oldest_release_says_how_far_a_region_can_go() {
        assert_eq!(
            releases(&[Some(3), Some(2), Some(3)]).common(),
            Ok(Level::from(2))
        );
        assert_eq!(releases(&[Some(3), None, Some(3)]).common(), Err(2));
    }
}
