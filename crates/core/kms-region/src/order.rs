//! Rules 6, 7, 9 and 12: operators' commands that other Regions have to believe. They say who leads
//! keys whose primary is lost, who is no member any more, and which Regions vote.
//!
//! The Region that is commanded could claim anything. So the command is signed on the operator's
//! machine, with a key that lies on no node, and is shown to the others together with what follows
//! from it (invariant K1).

use kms_state::{
    ControlRecord, DeploymentFact, Directory, DirectoryChange, NodeReadmission, OperatorKey,
    Restriction, RestrictionStage, SignedOrder, State, TrustRoot, decode, encode,
};
use kms_types::{DeploymentId, Incarnation, KeyId, Region, Timestamp};
use serde::{Deserialize, Serialize};

use crate::{EvictScope, Force, Losses, PromoteScope};

/// How long a command about keys may be shown to Regions that have not heard it: a day, in which a
/// cut link can be mended.
const VALID_MS: u64 = 24 * 3_600_000;
/// How far an operator's clock may be ahead.
const AHEAD_MS: u64 = 300_000;

/// What an operator has commanded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// The deployment.
    pub deployment: DeploymentId,
    /// The Region that was commanded.
    pub region: Region,
    /// The generation of the directory that it went by.
    pub generation: u64,
    /// When, by the operator's clock.
    pub issued_at: Timestamp,
    /// The command.
    pub action: OrderedAction,
}

/// A command that concerns other Regions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum OrderedAction {
    /// The commanded Region becomes the primary.
    Promote {
        /// Of which keys.
        scope: PromoteScope,
        /// What to do without a majority.
        force: Force,
    },
    /// The commanded Region removes a member.
    Evict {
        /// The member.
        region: Region,
        /// From which keys.
        scope: EvictScope,
    },
    /// Other Regions vote, or are reached elsewhere.
    ChangeDirectory {
        /// The change.
        change: DirectoryChange,
        /// What to do without a majority.
        force: Force,
        /// What the operator has confirmed to lose.
        losses: Losses,
    },
    /// Imposes, confirms or lifts a stop or bound, in every Region and under any directory.
    Restrict {
        /// The stop or bound.
        restriction: Restriction,
        /// Its new stage.
        stage: RestrictionStage,
    },
    /// States a fact about the deployment, in every Region and under any directory.
    Deployment(DeploymentFact),
    /// Gives a key the default policy. Applying it changes the revision, so it works only once.
    RescueKey {
        /// The key.
        key: KeyId,
        /// The incarnation of the commanded Region, because a restore repeats revisions.
        incarnation: Incarnation,
        /// The key's revision.
        revision: u64,
    },
    /// Gives the identity home the secrets of access keys that another home kept.
    RestoreSecrets {
        /// The SHA-256 of the encoded secrets.
        digest: [u8; 32],
    },
    /// Lets a node that was removed sign backups again.
    ReadmitNode(NodeReadmission),
    /// Gives a node audit records of an earlier incarnation of its Region.
    ImportAudit {
        /// The SHA-256 of the encoded piece.
        digest: [u8; 32],
    },
    /// Has the identity home consider the lost changes in a former home's backup (rule 22).
    RepeatRevocations {
        /// The SHA-256 of the encoded Region and changes.
        digest: [u8; 32],
    },
    /// Gives one node new secrets, once.
    Deliver {
        /// The SHA-256 of that node's challenge and the encoded delivery.
        digest: [u8; 32],
    },
}

/// Tells operators' signatures from others; nothing in here knows certificates.
pub trait OrderAuthority: std::fmt::Debug + Send + Sync {
    /// What an operator of this deployment has signed; none if it was somebody else.
    fn read(&self, signed: &SignedOrder, root: Option<&TrustRoot>) -> Option<Order>;

    /// Returns `true` if an authority that is not retired has signed with its own key.
    fn is_signed_by_authority(&self, _: &SignedOrder, _: Option<&TrustRoot>) -> bool {
        false
    }
    /// The key that it is signed with, as revocations name it; none if the certificate has none.
    fn signer(&self, signed: &SignedOrder) -> Option<OperatorKey>;
}

impl Order {
    /// The bytes that are signed.
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    /// Reads the bytes of any known version.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        decode(bytes).ok()
    }

    /// Returns `true` if the order was issued after its signer was revoked. Earlier orders stay
    /// valid, because some Regions may not have received them yet.
    pub(crate) fn is_revoked(&self, state: &State, signer: Option<OperatorKey>) -> bool {
        let revoked = signer.and_then(|key| state.revoked_since(&key));
        revoked.is_some_and(|since| self.issued_at >= since)
    }

    /// True for a command that may still be shown for the first time.
    pub fn is_current(&self, state: &State) -> bool {
        let now = state.outside_time();
        self.issued_at <= now.plus_millis(AHEAD_MS) && now.millis_since(self.issued_at) <= VALID_MS
    }

    /// Whether the Region may become the primary of a key that `primary` leads, as far as known.
    pub(crate) fn promotes(
        &self,
        region: &Region,
        key: &KeyId,
        primary: Option<&Region>,
    ) -> Option<Force> {
        let OrderedAction::Promote { scope, force } = &self.action else {
            return None;
        };
        let covers = match scope {
            PromoteScope::Key(one) => one == key,
            // After a first attempt it may be known as the primary already.
            PromoteScope::AllOf(lost) => {
                primary.is_none_or(|primary| primary == lost || primary == region)
            }
        };
        (self.region == *region && covers).then_some(*force)
    }

    /// Whether a member is to leave a key, whoever is its primary by now.
    pub(crate) fn evicts(&self, member: &Region, key: &KeyId) -> bool {
        let OrderedAction::Evict { region, scope } = &self.action else {
            return false;
        };
        let covers = match scope {
            EvictScope::Key(one) => one == key,
            EvictScope::All => true,
        };
        region == member && covers
    }

    /// Whether the record could be what the command has led to.
    pub(crate) fn speaks_for(&self, record: &ControlRecord) -> bool {
        match &self.action {
            OrderedAction::Promote { .. } => {
                self.promotes(&record.primary, &record.key, None).is_some()
            }
            OrderedAction::Evict { region, .. } => {
                !record.members.contains_key(region) && self.evicts(region, &record.key)
            }
            OrderedAction::ChangeDirectory { .. }
            | OrderedAction::Restrict { .. }
            | OrderedAction::Deployment(_)
            | OrderedAction::RescueKey { .. }
            | OrderedAction::RestoreSecrets { .. }
            | OrderedAction::ImportAudit { .. }
            | OrderedAction::RepeatRevocations { .. }
            | OrderedAction::Deliver { .. }
            | OrderedAction::ReadmitNode(_) => false,
        }
    }

    /// The directory that the command makes of `present`.
    pub(crate) fn next_directory(&self, present: &Directory) -> Option<Directory> {
        let OrderedAction::ChangeDirectory { change, .. } = &self.action else {
            return None;
        };
        // Shown again later, it would remove the next incarnation as well.
        let is_next = self.generation == present.generation;
        present.after(change).ok().filter(|_| is_next)
    }

    /// True when the directory may change without a majority.
    pub(crate) fn forces_directory(&self) -> bool {
        matches!(
            self.action,
            OrderedAction::ChangeDirectory {
                force: Force::Unsafe,
                ..
            }
        )
    }
}
