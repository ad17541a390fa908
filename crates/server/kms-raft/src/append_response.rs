//! The response to AppendEntries, as nodes exchange it.

use crate::{LogId, TypeConfig, Vote};
use openraft::{
    errors::NetworkError,
    raft::{AppendError, AppendResult},
};
use serde::{Deserialize, Serialize};

/// Unlike openraft's result, it does not repeat the request's log ids. Its encoding is positional
/// and released, so the variants never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AppendResponse {
    /// The follower has stored all entries.
    Success,
    /// The follower has stored the entries up to this one.
    PartialSuccess(Option<LogId>),
    /// The follower lacks the entry that precedes them.
    Conflict,
    /// The follower has voted for a newer leader.
    HigherVote(Vote),
}

impl AppendResponse {
    /// Converts a follower's result. `last` is the request's last entry, or else the preceding one.
    pub fn from_result(result: AppendResult<TypeConfig>, last: Option<LogId>) -> Self {
        match result {
            Ok(stored) if stored == last => Self::Success,
            Ok(stored) => Self::PartialSuccess(stored),
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }

    /// Converts it for the leader, whose request had the entries after `previous` up to `last`.
    pub fn into_result(
        self,
        previous: Option<LogId>,
        last: Option<LogId>,
    ) -> Result<AppendResult<TypeConfig>, NetworkError<TypeConfig>> {
        match (self, previous) {
            (Self::Success, _) => Ok(Ok(last)),
            (Self::PartialSuccess(stored), _) if (previous..=last).contains(&stored) => {
                Ok(Ok(stored))
            }
            (Self::Conflict, Some(log_id)) => Ok(Err(AppendError::Conflict { log_id, hint: None })),
            (Self::HigherVote(vote), _) => Ok(Err(AppendError::HigherVote(vote))),
            (Self::PartialSuccess(_) | Self::Conflict, _) => Err(NetworkError::from_string(
                format!("{self:?} is no response to this request"),
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_converts_only_if_it_fits_its_request() {
        use AppendResponse::{Conflict, HigherVote, PartialSuccess, Success};
        let vote = Vote::new_committed(2, 3);
        let id = |index| Some(LogId::new(vote.leader_id, index));
        for response in [Success, PartialSuccess(id(5)), Conflict, HigherVote(vote)] {
            let result = response.into_result(id(4), id(6)).unwrap();
            assert_eq!(AppendResponse::from_result(result, id(6)), response);
        }
        assert!(PartialSuccess(id(7)).into_result(id(4), id(6)).is_err());
        assert!(Conflict.into_result(None, id(6)).is_err());
    }
}
