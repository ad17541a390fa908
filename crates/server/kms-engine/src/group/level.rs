//! Raises the Region's feature level, and keeps a node from serving below the floor
//! (docs/adr/0040-upgrades.md).

use super::{
    ChangeError, Group, ProposeError,
    level_plan::{LevelObstacle, MemberRelease, plan},
};
use futures::future::join_all;
use kms_raft::Peer;
use kms_state::{Command, Level, Origin, Proposal, State};
use kms_transport::{CallError, Release};
use kms_types::{NodeId, RegionMode};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::sleep;

/// Clients are waiting while the Region is below the floor.
const FLOOR_INTERVAL: Duration = Duration::from_millis(100);
const RAISE_INTERVAL: Duration = Duration::from_secs(2);
/// Longest wait for a member's release.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);
/// Longer than a link refuses calls to a node that it could not reach.
const BACKOFF_PAUSE: Duration = Duration::from_millis(600);

/// The Region's level is too low for this node to serve or to change anything.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the Region is at feature level {level}, and this release serves from level {floor}. The raise \
     waits for {}",
    obstacle.as_ref().map_or("a leader to commit it".to_owned(), ToString::to_string)
)]
pub struct BelowFloor {
    level: Level,
    floor: Level,
    obstacle: Option<LevelObstacle>,
}

/// Raises the level whenever [`plan`] allows it. Runs until it is dropped.
pub async fn run_level_raises(group: Group) {
    group.until_admitted().await;
    loop {
        group.until_state(|state| group.awaits_raise(state)).await;
        let is_below_floor = group.check_floor().is_err();
        let planned = group.raise_if_due(is_below_floor).await;
        let obstacle = planned.err();
        let was = std::mem::replace(&mut *group.level_obstacle.lock(), obstacle.clone());
        if let (true, Err(error)) = (was != obstacle, group.check_floor()) {
            tracing::warn!("{error}");
        }
        sleep(if is_below_floor {
            FLOOR_INTERVAL
        } else {
            RAISE_INTERVAL
        })
        .await;
    }
}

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
    pub fn own_release(&self) -> Release {
        Release {
            uptime: self.started.elapsed(),
            ..self.core.release.clone()
        }
    }

    /// Fails if the state here is below the floor. An empty state is not.
    pub fn check_floor(&self) -> Result<(), BelowFloor> {
        let floor = self.core.levels.floor;
        let state = &self.applied().state;
        match state.is_bootstrapped() && state.level() < floor {
            true => Err(BelowFloor {
                level: state.level(),
                floor,
                obstacle: self.level_obstacle(),
            }),
            false => Ok(()),
        }
    }

    /// Completes once the Region is founded and has reached the floor.
    pub async fn until_floor(&self) {
        let floor = self.core.levels.floor;
        self.until_state(|state| state.is_bootstrapped() && state.level() >= floor)
            .await;
    }

    /// Like [`Self::check_floor`], but gives the raise at a start some time.
    pub async fn floor_within(&self, limit: Duration) -> Result<(), BelowFloor> {
        if self.check_floor().is_err() {
            drop(tokio::time::timeout(limit, self.until_floor()).await);
        }
        self.check_floor()
    }

    /// Returns what the next raise waited for when this node last asked the members.
    pub fn level_obstacle(&self) -> Option<LevelObstacle> {
        let is_behind = self.awaits_raise(&self.applied().state);
        self.level_obstacle.lock().clone().filter(|_| is_behind)
    }

    /// Returns the level that the Region raises itself to, given these responses.
    pub fn plan_level(&self, releases: &Releases) -> Result<Option<Level>, LevelObstacle> {
        let voters: Vec<NodeId> = self.core.raft.voter_ids().collect();
        let members = releases
            .members
            .iter()
            .map(|(node, release)| MemberRelease {
                node: *node,
                is_voter: voters.contains(node),
                release: release.as_ref().ok(),
            });
        // One node's wrong clock must not end a postponement.
        let now = self.applied().state.outside_time();
        plan(
            releases.present,
            &Vec::from_iter(members),
            self.core.levels,
            now,
        )
    }

    fn awaits_raise(&self, state: &State) -> bool {
        // An empty state reports the first level too, but its founding entry chooses the level.
        state.is_bootstrapped()
            && state.level() < self.core.release.knows.max(self.core.levels.floor)
    }

    async fn raise_if_due(&self, is_below_floor: bool) -> Result<(), LevelObstacle> {
        // A leader of the previous release never raises the level, so any node proposes the floor.
        let may_raise = || is_below_floor || self.is_leader();
        if self.plan_level(&self.releases().await)?.is_none() || !may_raise() {
            return Ok(());
        }
        // No member may join between the members' responses and the raise.
        let _alone = self.changes.write().await;
        if let Some(to) = self.plan_level(&self.releases().await)? {
            let raise = self.own_proposal(Command::RaiseLevel { to });
            match self.propose(raise).await {
                Ok(_) => tracing::info!(level = %to, "raised the feature level"),
                Err(error) => tracing::info!(%error, "the feature level is not raised yet"),
            }
        }
        Ok(())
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
            true => Ok(self.own_release()),
            false => self.core.client.release(node, peer, RELEASE_TIMEOUT).await,
        }
    }

    /// Asks three times: a newcomer has just started, or installs a snapshot.
    pub(super) async fn release_of_newcomer(&self, node: NodeId, peer: &Peer) -> Option<Release> {
        for _ in 0..2 {
            match self.release_of(node, peer).await {
                Ok(release) => return Some(release),
                Err(_) => sleep(BACKOFF_PAUSE).await,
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
        let proposal = Proposal {
            origin: Origin::Operator { node: self.node() },
            ..self.own_proposal(Command::RaiseLevel { to })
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
