//! Operators' side of the driver.

use kms_region::{
    DirectoryResult, EvictScope, Force, Holdings, IdentityStatus, KeyResult, Losses, OrderError,
    OrderedAction, PromoteOptions, PromoteScope,
};
use kms_state::{DirectoryChange, SignedOrder};
use kms_types::{KeyId, Region};
use std::{collections::BTreeMap, time::Duration};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::{Instant, timeout},
};

use super::peer_status::{LinkStatus, PeerStatus, Peers};

/// Longest wait for a command; the machine's own deadlines are shorter.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(50);
/// The same for all keys of a lost Region, of which some hundred are changed at a time.
const ALL_KEYS_TIMEOUT: Duration = Duration::from_secs(900);

/// How often a Region is asked what it holds, and how long each time.
const HOLDINGS_ATTEMPTS: u32 = 3;
const HOLDINGS_TIMEOUT: Duration = Duration::from_secs(1);

/// Why a command has no result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DriverError {
    /// This node does not lead.
    #[error("this node is not the leader of its Region")]
    NotLeader,
    /// No result in time, or the node lost its leadership meanwhile.
    #[error("the command timed out; it may still take effect")]
    TimedOut,
    /// The operator's signature is not under this command.
    #[error(transparent)]
    Order(#[from] OrderError),
    /// Too many commands wait.
    #[error("too many commands are waiting")]
    Busy,
}

/// What happened to each key of a command.
pub type KeyResults = BTreeMap<KeyId, KeyResult>;

/// The way to a running driver. Cloning is cheap.
#[derive(Debug, Clone)]
pub struct RegionHandle {
    commands: mpsc::Sender<DriverCommand>,
    peers: watch::Receiver<Peers>,
}

pub(super) type Reply<T = KeyResults> = oneshot::Sender<Result<T, DriverError>>;

#[derive(Debug)]
pub(super) enum DriverCommand {
    Promote {
        scope: PromoteScope,
        force: Force,
        options: PromoteOptions,
        order: SignedOrder,
        reply: Reply,
    },
    Evict {
        region: Region,
        scope: EvictScope,
        order: SignedOrder,
        reply: Reply,
    },
    ChangeDirectory {
        change: DirectoryChange,
        force: Force,
        losses: Losses,
        order: SignedOrder,
        reply: Reply<DirectoryResult>,
    },
    /// Which keys only another Region holds.
    AskHoldings {
        region: Region,
        reply: Reply<Holdings>,
    },
    /// Stores the newest positions that peers have sent.
    StorePositions,
    /// A thief speaks with the keys of this Region.
    #[cfg(feature = "simulation")]
    Lie {
        to: Region,
        message: Box<kms_region::Message>,
    },
}

impl DriverCommand {
    /// The operator's command, and what it was signed as.
    pub(super) fn order(&self) -> Option<(SignedOrder, OrderedAction)> {
        Some(match self {
            #[cfg(feature = "simulation")]
            Self::Lie { .. } => return None,
            Self::AskHoldings { .. } | Self::StorePositions => return None,
            Self::Promote {
                scope,
                force,
                order,
                ..
            } => {
                let scope = scope.clone();
                let force = *force;
                (order.clone(), OrderedAction::Promote { scope, force })
            }
            Self::Evict {
                region,
                scope,
                order,
                ..
            } => {
                let region = region.clone();
                let scope = scope.clone();
                (order.clone(), OrderedAction::Evict { region, scope })
            }
            Self::ChangeDirectory {
                change,
                force,
                losses,
                order,
                ..
            } => {
                let action = OrderedAction::ChangeDirectory {
                    change: change.clone(),
                    force: *force,
                    losses: *losses,
                };
                (order.clone(), action)
            }
        })
    }

    pub(super) fn refuse(self, error: DriverError) {
        // Who asked may have stopped waiting.
        match self {
            Self::Promote { reply, .. } | Self::Evict { reply, .. } => drop(reply.send(Err(error))),
            Self::ChangeDirectory { reply, .. } => drop(reply.send(Err(error))),
            Self::StorePositions => {}
            Self::AskHoldings { reply, .. } => drop(reply.send(Err(error))),
            #[cfg(feature = "simulation")]
            Self::Lie { .. } => {}
        }
    }
}

impl RegionHandle {
    pub(super) fn new(
        commands: mpsc::Sender<DriverCommand>,
        peers: watch::Receiver<Peers>,
    ) -> Self {
        Self { commands, peers }
    }

    /// Makes this Region the primary (rule 7; rule 9 with [`Force::Unsafe`]). Returns when every
    /// key is settled. Other Regions go by the operator's signature, as for the commands below.
    pub async fn promote(
        &self,
        scope: PromoteScope,
        force: Force,
        options: PromoteOptions,
        order: SignedOrder,
    ) -> Result<KeyResults, DriverError> {
        let command = |reply| DriverCommand::Promote {
            scope,
            force,
            options,
            order,
            reply,
        };
        self.ask_within(ALL_KEYS_TIMEOUT, command).await
    }

    /// Removes a member from keys whose primary is this Region (rule 6). Returns when every key is
    /// settled.
    pub async fn evict(
        &self,
        region: Region,
        scope: EvictScope,
        order: SignedOrder,
    ) -> Result<KeyResults, DriverError> {
        let command = |reply| DriverCommand::Evict {
            region,
            scope,
            order,
            reply,
        };
        self.ask_within(ALL_KEYS_TIMEOUT, command).await
    }

    /// Changes which Regions vote (rule 12). Returns when it is in force here, or when it could not
    /// be agreed on in time.
    pub async fn change_directory(
        &self,
        change: DirectoryChange,
        force: Force,
        losses: Losses,
        order: SignedOrder,
    ) -> Result<DirectoryResult, DriverError> {
        self.ask(|reply| DriverCommand::ChangeDirectory {
            change,
            force,
            losses,
            order,
            reply,
        })
        .await
    }

    /// Which keys only another Region holds, by its own word; none when it does not answer.
    pub async fn holdings(&self, region: &Region) -> Result<Option<Holdings>, DriverError> {
        for _ in 0..HOLDINGS_ATTEMPTS {
            let asked = self.ask(|reply| DriverCommand::AskHoldings {
                region: region.clone(),
                reply,
            });
            // Messages between Regions get lost.
            if let Ok(answer) = timeout(HOLDINGS_TIMEOUT, asked).await {
                return answer.map(Some);
            }
        }
        Ok(None)
    }

    /// Has the leader store its peers' newest positions, which bounds the rollback that goes
    /// unnoticed (invariant A5). A busy driver stores them with its next proposal instead.
    pub fn store_positions(&self) {
        drop(self.commands.try_send(DriverCommand::StorePositions));
    }

    /// A thief who has every key of this Region says something to another one.
    #[cfg(feature = "simulation")]
    pub fn lie(&self, to: Region, message: kms_region::Message) {
        let message = Box::new(message);
        drop(self.commands.try_send(DriverCommand::Lie { to, message }));
    }

    /// What the leader's machine knows besides; none on a node that does not lead.
    pub fn link(&self) -> Option<LinkStatus> {
        self.peers.borrow().link()
    }

    /// What is known of every peer; empty on a node that does not lead.
    pub fn peers(&self) -> BTreeMap<Region, PeerStatus> {
        self.peers.borrow().shown(Instant::now())
    }

    /// How far this Region's identity records are; none on a node that does not lead.
    pub fn identity(&self) -> Option<IdentityStatus> {
        self.peers.borrow().identity()
    }

    async fn ask<T>(
        &self,
        command: impl FnOnce(Reply<T>) -> DriverCommand,
    ) -> Result<T, DriverError> {
        self.ask_within(COMMAND_TIMEOUT, command).await
    }

    async fn ask_within<T>(
        &self,
        limit: Duration,
        command: impl FnOnce(Reply<T>) -> DriverCommand,
    ) -> Result<T, DriverError> {
        let (reply, answer) = oneshot::channel();
        self.commands
            .try_send(command(reply))
            .map_err(|_| DriverError::Busy)?;
        match timeout(limit, answer).await {
            Ok(Ok(result)) => result,
            // Dropped with the session of a leader that was deposed.
            Ok(Err(_)) | Err(_) => Err(DriverError::TimedOut),
        }
    }
}
