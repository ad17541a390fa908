//! The released encodings of Raft's requests and responses.
//!
//! The codec is positional, and openraft changes its messages between versions. Nodes of two
//! releases must understand each other, so these forms never change. Votes, log ids and entries are
//! stored forms too, and the golden bytes of `kms-raft` cover them.

use crate::raft_codec::{decode, encode};
use bytes::Bytes;
use kms_raft::{AppendResponse, LogId, TypeConfig, Vote, VoteRequest, VoteResponse};
use openraft::raft::{SnapshotResponse, TransferLeaderError, TransferLeaderResponse};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tonic::Status;

/// A message of openraft, with the form in which it travels.
pub(crate) trait WireMessage: Sized {
    type Form: Serialize + DeserializeOwned;

    fn to_form(&self) -> Self::Form;
    fn from_form(form: Self::Form) -> Self;

    fn to_wire(&self) -> Bytes {
        encode(&self.to_form())
    }

    fn from_wire(bytes: &[u8]) -> Result<Self, Status> {
        decode(bytes).map(Self::from_form)
    }
}

impl WireMessage for VoteRequest {
    type Form = (Vote, Option<LogId>, bool);

    fn to_form(&self) -> Self::Form {
        (
            self.vote,
            self.last_log_id,
            self.leadership_transfer_from.is_some(),
        )
    }

    fn from_form((vote, last_log_id, is_transfer): Self::Form) -> Self {
        Self {
            vote,
            last_log_id,
            // `Elections::vote` looks only at whether there is one, and then replaces it.
            leadership_transfer_from: is_transfer.then_some(vote),
        }
    }
}

impl WireMessage for VoteResponse {
    type Form = (Vote, bool, Option<LogId>);

    fn to_form(&self) -> Self::Form {
        (self.vote, self.vote_granted, self.last_log_id)
    }

    fn from_form((vote, is_granted, last_log_id): Self::Form) -> Self {
        Self::new(vote, last_log_id, is_granted)
    }
}

impl WireMessage for SnapshotResponse<TypeConfig> {
    type Form = Vote;

    fn to_form(&self) -> Vote {
        self.vote
    }

    fn from_form(vote: Vote) -> Self {
        Self::new(vote)
    }
}

impl WireMessage for AppendResponse {
    type Form = Self;

    fn to_form(&self) -> Self {
        *self
    }

    fn from_form(form: Self) -> Self {
        form
    }
}

/// Each variant holds the expected value and the actual one.
#[derive(Serialize, Deserialize)]
pub(crate) enum TransferRefusal {
    VoteChanged(Vote, Vote),
    LogNotFlushed(Option<LogId>, Option<LogId>),
}

impl WireMessage for TransferLeaderResponse<TypeConfig> {
    type Form = Result<(), TransferRefusal>;

    fn to_form(&self) -> Self::Form {
        use TransferLeaderError::{LogNotFlushed, VoteChanged};
        self.clone().map_err(|error| match error {
            VoteChanged { expected, actual } => TransferRefusal::VoteChanged(expected, actual),
            LogNotFlushed { expected, actual } => TransferRefusal::LogNotFlushed(expected, actual),
        })
    }

    fn from_form(form: Self::Form) -> Self {
        use TransferLeaderError::{LogNotFlushed, VoteChanged};
        form.map_err(|refusal| match refusal {
            TransferRefusal::VoteChanged(expected, actual) => VoteChanged { expected, actual },
            TransferRefusal::LogNotFlushed(expected, actual) => LogNotFlushed { expected, actual },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fmt::Debug;

    const VOTE: &str = "0200000000000000030000000000000001";
    const LAST: &str = "01020000000000000003000000000000000400000000000000";

    fn assert_form<T: WireMessage + PartialEq + Debug>(message: T, parts: &[&str]) {
        let bytes = message.to_wire();
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, format!("00000000{}", parts.concat()), "{message:?}");
        assert_eq!(T::from_wire(&bytes).unwrap(), message);
    }

    #[test]
    fn every_message_has_its_released_bytes() {
        let vote = Vote::new_committed(2, 3);
        let last = Some(LogId::new(vote.leader_id, 4));
        assert_form(VoteRequest::new(vote, last), &[VOTE, LAST, "00"]);
        let transfer = VoteRequest {
            leadership_transfer_from: Some(vote),
            ..VoteRequest::new(vote, last)
        };
        assert_form(transfer, &[VOTE, LAST, "01"]);
        assert_form(VoteResponse::new(vote, last, false), &[VOTE, "00", LAST]);
        assert_form(SnapshotResponse::new(vote), &[VOTE]);
        assert_form(AppendResponse::Success, &["00000000"]);
        assert_form(AppendResponse::PartialSuccess(last), &["01000000", LAST]);
        assert_form(AppendResponse::Conflict, &["02000000"]);
        assert_form(AppendResponse::HigherVote(vote), &["03000000", VOTE]);
        assert_form(Ok(()), &["00000000"]);
        let changed = TransferLeaderError::VoteChanged {
            expected: vote,
            actual: vote,
        };
        assert_form(Err(changed), &["01000000", "00000000", VOTE, VOTE]);
        let behind = TransferLeaderError::LogNotFlushed {
            expected: last,
            actual: None,
        };
        assert_form(Err(behind), &["01000000", "01000000", LAST, "00"]);
    }
}
