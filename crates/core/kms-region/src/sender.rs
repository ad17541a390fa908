//! Rules 12 and 13: whose messages are accepted. The sender is a voter by this Region's directory,
//! in the incarnation that is named there, goes by the same directory, and no operator has stopped
//! the exchange with it.
//!
//! Signatures and positions are the driver's; this is what a message says of its sender once both
//! are proven.

use kms_state::{Directory, State, Voter};
use kms_types::{Incarnation, Region};

use crate::Message;

/// What a proven message says of its sender.
#[derive(Debug, Clone, Copy)]
pub struct Sender<'a> {
    /// The Region.
    pub region: &'a Region,
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// The generation of the directory that it goes by.
    pub generation: u64,
}

/// Why a message is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SenderRefused {
    /// This Region does not know itself yet.
    #[error("this Region is not bootstrapped")]
    NotBootstrapped,
    /// The sender is no voter.
    #[error("`{0}` is not a Region of this deployment")]
    Unknown(Region),
    /// The sender was removed (failure case 17).
    #[error("incarnation {incarnation} of `{region}` was removed")]
    Removed {
        /// The sender.
        region: Region,
        /// Its incarnation.
        incarnation: Incarnation,
    },
    /// The sender is another incarnation than the directory names (failure case 17).
    #[error("`{region}` has incarnation {incarnation}, which does not match the directory")]
    WrongIncarnation {
        /// The sender.
        region: Region,
        /// What it says it is.
        incarnation: Incarnation,
    },
    /// The sender goes by another directory (failure case 24).
    #[error("`{region}` uses directory {theirs}, but this Region uses {ours}")]
    WrongGeneration {
        /// The sender.
        region: Region,
        /// Its directory.
        theirs: u64,
        /// The one here.
        ours: u64,
    },
    /// An operator stopped the exchange.
    #[error(
        "an operator has stopped messages to and from `{0}`: `meridian region return` resumes them"
    )]
    Isolated(Region),
}

/// Whether a message is accepted.
pub fn check_sender(
    state: &State,
    sender: Sender<'_>,
    message: &Message,
) -> Result<(), SenderRefused> {
    let directory = state.directory().ok_or(SenderRefused::NotBootstrapped)?;
    let Sender {
        region,
        incarnation,
        generation,
    } = sender;
    if state.is_isolated_from(region) {
        return Err(SenderRefused::Isolated(region.clone()));
    }
    // Before its name is looked up, which may belong to the next incarnation by now. The driver has
    // the directory sent to it, so that it learns that it was removed.
    if state.rules().was_removed(directory, incarnation) {
        return Err(SenderRefused::Removed {
            region: region.clone(),
            incarnation,
        });
    }
    let voter = voter(state, directory, region, message)
        .ok_or_else(|| SenderRefused::Unknown(region.clone()))?;
    if !state.rules().speaks_as(voter, incarnation) {
        return Err(SenderRefused::WrongIncarnation {
            region: region.clone(),
            incarnation,
        });
    }
    // Messages about directories are accepted whatever directory the sender goes by: that is how
    // the two come to go by the same one.
    if !message.is_of_any_generation() && !state.rules().is_of_generation(directory, generation) {
        return Err(SenderRefused::WrongGeneration {
            region: region.clone(),
            theirs: generation,
            ours: directory.generation,
        });
    }
    Ok(())
}

/// The sender as the directory names it. A Region that is about to come in may speak about
/// directories before it votes: the next one needs its acceptance.
fn voter<'a>(
    state: &'a State,
    directory: &'a Directory,
    region: &Region,
    message: &Message,
) -> Option<&'a Voter> {
    let present = directory.voters.get(region);
    // Nobody sends to itself: this was sent back, or is of another history of this Region.
    let present = present.filter(|_| Some(region) != state.region());
    present.or_else(|| {
        let next = state.next_directory()?;
        let next = message.is_of_any_generation().then_some(next)?;
        next.directory.voters.get(region)
    })
}
