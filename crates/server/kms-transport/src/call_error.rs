//! What can go wrong with a call to a peer, as far as the caller has to act differently.

use crate::{Participation, node_service::MembersOpinion};
use kms_os::error::explain;
use std::error::Error;
use std::time::Duration;
use tonic::{Code, Status};

/// A call to a peer that brought no answer.
#[derive(Debug, Clone, thiserror::Error)]
pub enum CallError {
    /// Not tried: the peer could not be reached a moment ago.
    #[error("backing off from a peer that could not be reached")]
    BackingOff,
    /// No connection, or it broke. The peer may have acted on the call.
    #[error("the peer could not be reached: {0}")]
    Unreachable(String),
    /// Whoever has the member's address has another key, and got nothing of the call.
    #[error("the node at the member's address does not have the member's key")]
    OtherKey,
    /// No answer in time. The peer may have acted on the call.
    #[error("no response within {0:?}")]
    TimedOut(Duration),
    /// The peer does not know the caller as a member of its Region, and read nothing of the call.
    #[error(
        "the peer does not recognize this node, with its current key, as a member of its Region"
    )]
    NotAMember(Box<MembersOpinion>),
    /// The peer belongs to another history of the Region, and read nothing of the call.
    #[error("the peer belongs to another history of this Region")]
    OtherHistory(Participation),
    /// The peer refused the call.
    #[error("the peer rejected the request: {0}")]
    Refused(String),
    /// The answer does not decode.
    #[error("cannot decode the peer's response: {0}")]
    Malformed(String),
}

impl CallError {
    /// True when the peer certainly did not act on the call.
    pub fn never_sent(&self) -> bool {
        matches!(
            self,
            Self::BackingOff | Self::OtherKey | Self::NotAMember(_) | Self::OtherHistory(_)
        )
    }
}

impl From<Status> for CallError {
    fn from(status: Status) -> Self {
        if let Some(participation) = Participation::of_refusal(&status) {
            return Self::OtherHistory(participation);
        } else if kms_pki::is_refused_key(&status) {
            return Self::OtherKey;
        }
        // A status that this side made out of a broken connection has the error as its source; the
        // peer's has none.
        let local = status.source().is_some();
        match status.code() {
            Code::Unavailable => Self::Unreachable(describe(&status)),
            Code::PermissionDenied if !status.details().is_empty() => {
                match kms_state::decode(status.details()) {
                    Ok(opinion) => Self::NotAMember(Box::new(opinion)),
                    Err(_) => Self::Refused(describe(&status)),
                }
            }
            _ if local => Self::Unreachable(describe(&status)),
            _ => Self::Refused(describe(&status)),
        }
    }
}

fn describe(status: &Status) -> String {
    match status.source() {
        Some(cause) => format!("{}: {}", status.message(), explain(cause)),
        None => status.message().to_owned(),
    }
}
