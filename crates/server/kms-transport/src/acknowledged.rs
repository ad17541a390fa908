//! What a node has acknowledged on one connection, to notice when its disk was rolled back
//! (invariant A5). What it acknowledged over all connections is in `kms_raft::NodePositions`.

use kms_raft::{AppendResponse, LogId};

/// What a connection carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Entries, each message following on what the last one brought.
    Entries,
    /// Heartbeats, anchored at an entry that the node acknowledged on another connection.
    Heartbeats,
}

/// The last entry that a node acknowledged on one connection.
#[derive(Debug)]
pub struct Acknowledged {
    purpose: Purpose,
    last: Option<LogId>,
}

/// The node contradicts what it acknowledged: its disk was replaced or set back, and it may have
/// forgotten a vote too. It has to be removed and added again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the node lost entries it had acknowledged")]
pub struct RolledBack;

impl Acknowledged {
    /// Of a new connection: nothing.
    pub fn new(purpose: Purpose) -> Self {
        Self {
            purpose,
            last: None,
        }
    }

    /// Judges the answer to a message that follows on `previous` and ends with `last`.
    pub fn check(
        &mut self,
        previous: Option<LogId>,
        last: Option<LogId>,
        answer: &AppendResponse,
    ) -> Result<(), RolledBack> {
        // openraft anchors a heartbeat at an entry that it knows the node to hold.
        let held = match self.purpose {
            Purpose::Heartbeats => previous,
            Purpose::Entries => self.last,
        };
        match answer {
            // A new leader probes for the place where the logs part, and a conflict is its answer.
            // Below what the node has acknowledged to this very leader there is no such place.
            AppendResponse::Conflict if previous.is_some() && previous <= held => {
                return Err(RolledBack);
            }
            AppendResponse::Success => self.last = self.last.max(last),
            AppendResponse::PartialSuccess(last) => self.last = self.last.max(*last),
            AppendResponse::Conflict | AppendResponse::HigherVote(_) => {}
        }
        Ok(())
    }
}
