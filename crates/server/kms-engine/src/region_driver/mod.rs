//! Drives the Region protocol: runs [`kms_region::Machine`] while this node leads its Region, and
//! carries out what it asks for.
//!
//! ```text
//!   inbox ──► message (verify, replay) ──► Machine ──► outbox (sign, queue per peer) ──► RegionLink
//!   applied states, outcomes, ticks ──►      │
//!                                            ├──► OwnRegion::propose
//!                                            └──► materials (HPKE seal and open, wrap and unwrap)
//! ```
//!
//! Keeps nothing that must survive: the machine of the next leader continues from the Region's
//! state.

#[doc(hidden)]
pub mod fuzzing;
mod handle;
mod in_transit;
#[cfg(feature = "simulation")]
mod lie;
mod materials;
mod outbox;
mod own_region;
mod peer_clocks;
mod peer_status;
mod replay;
#[cfg_attr(feature = "seeded-bugs", path = "rules_with_bugs.rs")]
mod rules;
mod session;
mod signed_message;
#[cfg(test)]
mod tests;
#[cfg(any(test, feature = "simulation"))]
mod unsigned_orders;

pub use handle::{DriverError, KeyResults, RegionHandle};
#[cfg(feature = "simulation")]
pub use lie::forge;
pub use outbox::RegionLink;
pub use peer_status::{LinkStatus, PeerStatus};
pub use signed_message::is_own_position;
#[cfg(any(test, feature = "simulation"))]
pub use unsigned_orders::{UnsignedOrders, order};

use kms_ops::KeyRing;
use kms_region::{Config, KeyIds, OrderAuthority};
use kms_state::{Command, LeadershipId, Origin, Outcome, Proposal};
use kms_types::{Entropy, NodeId, ProposalId, Region};
use std::{sync::Arc, time::Duration};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use crate::{
    clock::Clock,
    disturbance::Disturbances,
    entropy::OsEntropy,
    group::{Group, RegionInput},
    keyring::RegionKeyRing,
    signing_keys::SigningKeys,
};
use handle::DriverCommand;
use own_region::OwnRegion;
use peer_status::Peers;
use replay::Leadership;
use session::Session;
use signed_message::Counters;

/// Before a leadership is tried again that could not be written down.
const LEADERSHIP_PAUSE: Duration = Duration::from_millis(100);
/// Longest wait for a leadership that is in the log to be applied here.
const LEADERSHIP_PATIENCE: Duration = Duration::from_secs(1);
/// Commands that may wait for the driver.
const COMMANDS: usize = 64;

/// What the driver is made of.
pub struct Parts {
    /// This Region.
    pub region: Region,
    /// This node.
    pub node: NodeId,
    /// The Region's group.
    pub group: Group,
    /// The domain keys; none are open on a witness.
    pub keyring: Arc<RegionKeyRing>,
    /// Signs messages.
    pub signing: Arc<SigningKeys>,
    /// Sends messages.
    pub link: Arc<dyn RegionLink>,
    /// Tells operators' signatures.
    pub operators: Arc<dyn OrderAuthority>,
    /// Where the ids of new keys come from.
    pub key_ids: KeyIds,
    /// For the times that operators see; timers run by a clock that never goes back.
    pub clock: Arc<dyn Clock>,
    /// What a cluster for tests does to this node.
    pub disturbances: Disturbances,
    /// Messages of other Regions and questions to them, filled by `Group` while this node leads.
    pub inbox: mpsc::Receiver<RegionInput>,
}

/// The driver's task and the handle for operators' commands.
pub struct Started<F> {
    /// Commands and status.
    pub handle: RegionHandle,
    /// Runs until the token is cancelled; follows the lead as it comes and goes.
    pub task: F,
}

/// Starts the driver. Every node runs one; it acts while the node leads.
pub fn start(parts: Parts, stop: CancellationToken) -> Started<impl Future<Output = ()> + Send> {
    let Parts {
        region,
        node,
        group,
        keyring,
        signing,
        link,
        operators,
        key_ids,
        clock,
        disturbances,
        inbox,
    } = parts;
    let own = Arc::new(group);
    let driver = Driver {
        region,
        node,
        signing,
        keyring,
        link,
        operators,
        key_ids,
        own,
        inbox,
        clock,
        disturbances,
        config: Config::default(),
    };
    driver.start(stop)
}

/// The parts behind traits, so that the driver can be tested without consensus and network.
struct Driver {
    region: Region,
    node: NodeId,
    signing: Arc<SigningKeys>,
    keyring: Arc<dyn KeyRing + Send + Sync>,
    link: Arc<dyn RegionLink>,
    operators: Arc<dyn OrderAuthority>,
    key_ids: KeyIds,
    own: Arc<dyn OwnRegion>,
    inbox: mpsc::Receiver<RegionInput>,
    clock: Arc<dyn Clock>,
    disturbances: Disturbances,
    config: Config,
}

impl Driver {
    fn start(self, stop: CancellationToken) -> Started<impl Future<Output = ()> + Send> {
        let (commands, received) = mpsc::channel(COMMANDS);
        let (publish, peers) = watch::channel(Peers::default());
        Started {
            handle: RegionHandle::new(commands, peers),
            task: self.run(received, publish, stop),
        }
    }

    async fn run(
        mut self,
        mut commands: mpsc::Receiver<DriverCommand>,
        publish: watch::Sender<Peers>,
        stop: CancellationToken,
    ) {
        // One count for all leaderships of this process, so that no number is used twice.
        let counters = Arc::new(Counters::starting_at(self.clock.now()));
        while let Some(leadership) = stop
            .run_until_cancelled(self.await_leadership(&mut commands))
            .await
        {
            tracing::info!(
                term = leadership.term,
                "starting cross-Region replication as the leader"
            );
            let Some(id) = stop.run_until_cancelled(self.begin_leadership()).await else {
                return;
            };
            let Some(id) = id else { continue };
            let session = Session::new(&self, leadership, id, counters.clone(), publish.clone());
            stop.run_until_cancelled(session.run(&mut self.inbox, &mut commands))
                .await;
            // What a former leader knew of the peers would only grow old.
            publish.send_replace(Peers::default());
        }
    }

    /// Writes the name of this leadership into the log; nothing leaves this node before it is
    /// there.
    async fn begin_leadership(&self) -> Option<LeadershipId> {
        let entropy: &mut dyn Entropy = &mut OsEntropy;
        let leadership = LeadershipId(entropy.array());
        let id = ProposalId::from_random(entropy.array());
        let command = Command::BeginLeadership { leadership };
        let origin = Origin::Service { node: self.node };
        let mut applied = self.own.watch_applied();
        let taken = async {
            applied
                .wait_for(|applied| applied.state.is_bootstrapped())
                .await
                .ok()?;
            // The entry is what tells this history from one that goes on from an earlier state
            // (docs/adr/0019-histories.md).
            let outcome = self
                .own
                .propose(Proposal {
                    id,
                    origin,
                    expect: None,
                    command,
                })
                .await?;
            if outcome != Outcome::Applied {
                return None;
            }
            // Here as well: messages are signed by what this node has applied. Not for ever: an
            // earlier leader's proposal may have come right behind, and this one is never seen.
            let is_here =
                applied.wait_for(|applied| applied.state.leadership() == Some(leadership));
            let is_here = tokio::time::timeout(LEADERSHIP_PATIENCE, is_here).await;
            is_here.ok()?.ok().map(|_| leadership)
        };
        let taken = tokio::select! {
            biased;
            taken = taken => taken,
            () = self.own.until_not_leader() => None,
        };
        if taken.is_none() {
            // Not bootstrapped yet, or no quorum: do not spin.
            tokio::time::sleep(LEADERSHIP_PAUSE).await;
        }
        taken
    }

    /// The leadership in which this node leads; refuses commands meanwhile.
    async fn await_leadership(&self, commands: &mut mpsc::Receiver<DriverCommand>) -> Leadership {
        let mut began = std::pin::pin!(self.own.until_leader());
        loop {
            tokio::select! {
                biased;
                leadership = &mut began => return leadership,
                Some(command) = commands.recv() => command.refuse(DriverError::NotLeader),
            }
        }
    }
}
