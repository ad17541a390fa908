//! What sets rules 1 to 14 in motion: the own log, other Regions, operators, time.

use kms_state::{DirectoryChange, InstallMaterial, Level, Outcome, State};
use kms_types::{KeyId, Region};
use serde::{Deserialize, Serialize};

use crate::{Message, Want};

/// Everything that a machine can learn.
#[derive(Debug)]
pub enum Input {
    /// The Region's applied state has moved on. Skipping intermediate states is fine.
    Applied(Box<State>),
    /// A message, its sender proven (rule 13).
    Message {
        /// The sender.
        from: Region,
        /// The message.
        message: Message,
    },
    /// The feature level of a peer. Feed it before the message that states it.
    PeerLevel {
        /// The peer.
        from: Region,
        /// Its level.
        level: Level,
    },
    /// What became of a proposal of this machine. Feed the state that it led to first.
    Outcome {
        /// The tag of [`crate::Output::Propose`].
        tag: u64,
        /// The outcome.
        outcome: Outcome,
    },
    /// It is not known what became of a proposal (invariant B4).
    Lost {
        /// The tag of [`crate::Output::Propose`].
        tag: u64,
    },
    /// What was in the envelopes of [`crate::Output::OpenEnvelopes`].
    Opened {
        /// The sender.
        from: Region,
        /// Materials that match their commitments, wrapped for this Region.
        materials: Vec<InstallMaterial>,
        /// Envelopes that opened to something else, or not at all (failure cases 21 and 22).
        refused: Vec<Want>,
    },
    /// An operator makes this Region the primary.
    Promote {
        /// Which keys.
        scope: PromoteScope,
        /// What to do without a majority.
        force: Force,
        /// The choices that other Regions need not verify.
        options: PromoteOptions,
        /// Comes back in [`crate::Output::Report`].
        request: u64,
    },
    /// An operator removes a member from keys whose primary is this Region.
    Evict {
        /// The member.
        region: Region,
        /// Which keys.
        scope: EvictScope,
        /// Comes back in [`crate::Output::Report`].
        request: u64,
    },
    /// An operator changes which Regions vote (rule 12).
    ChangeDirectory {
        /// The change.
        change: DirectoryChange,
        /// What to do without a majority.
        force: Force,
        /// What to do about keys that no other Region holds.
        losses: Losses,
        /// Comes back in [`crate::Output::DirectoryReport`].
        request: u64,
    },
    /// A message was refused, because its sender goes by another directory or was removed
    /// ([`crate::check_sender`]).
    OtherDirectory {
        /// The sender.
        from: Region,
        /// The generation that it goes by.
        theirs: u64,
    },
    /// Time has passed.
    Tick,
}

/// The keys that a promotion is about.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PromoteScope {
    /// One key.
    Key(KeyId),
    /// Every key here whose primary is this Region, which is lost.
    AllOf(Region),
}

/// The parts of a promotion that concern only the candidate, and so are not in the signed order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PromoteOptions {
    /// Move the identity key even if newer identity records cannot be taken (rule 19).
    /// [`Force::Unsafe`] implies it.
    pub accepts_iam_loss: bool,
    /// Regions that the operator has found to have newer identity records, and whose feature level
    /// keeps the candidate from asking them.
    pub identities_ahead: Vec<Region>,
    /// Return these keys of the scope to this Region, without recording a takeover (rule 21).
    pub failback: Option<Vec<KeyId>>,
}

/// The keys that an eviction is about.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum EvictScope {
    /// One key.
    Key(KeyId),
    /// Every key whose primary is this Region and that has the member.
    All,
}

/// Whether a promotion may go on when no majority answers (rule 9).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Force {
    /// Stop.
    Safe,
    /// Go on, and mark the record. Changes that the lost majority knows may be displaced.
    Unsafe,
}

/// Whether a Region may be removed although keys may be lost with it, which an operator says by
/// typing its name; or be renewed while it leads keys that others hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Losses {
    /// Stop.
    Refused,
    /// Go on. A removed Region's keys are lost with it, and given up; a renewed one leads them
    /// again, as far as its backup and the other holders have them.
    Accepted,
}
