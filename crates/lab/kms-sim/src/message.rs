//! What travels between nodes: the calls that gRPC carries in a real deployment, as values.

use bytes::Bytes;
use kms_crypto::KeyPin;
use kms_raft::{
    AppendRequest, AppendResponse, Boot, LogId, NodeHistory, NodePosition, PeerNodePosition,
    SnapshotMeta, TypeConfig, Vote, VoteRequest, VoteResponse,
};
use kms_state::Proposal;
use kms_transport::{
    DeliverAnswer, ForwardAnswer, KeyQuery, KeyReport, Opinion, ProbeKind, ProbeReply,
    ReadIndexAnswer, ReadIndexQuestion, StopLease,
};
use kms_types::Timestamp;
use openraft::raft::{SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse};
use std::fmt;
use std::sync::Arc;

/// One call.
#[derive(Clone)]
pub(crate) enum Request {
    Append(Arc<AppendRequest>),
    Vote(VoteRequest),
    PreVote(VoteRequest),
    Snapshot {
        vote: Vote,
        meta: Arc<SnapshotMeta>,
        bytes: Bytes,
    },
    Transfer(Arc<TransferLeaderRequest<TypeConfig>>),
    Forward(Arc<Proposal>),
    ReadIndex(ReadIndexQuestion),
    Clock,
    Introduce(NodePosition),
    Announce(PeerNodePosition),
    Boot,
    History,
    StopLease,
    Probe(ProbeKind),
    RegionEcho,
    /// Of another Region, handed to the leader.
    DeliverRegion(Bytes),
    /// The state of a key in another Region, from the leader.
    KeyState(KeyQuery),
    /// Of another Region, to any node.
    RegionMessage(Bytes),
}

impl Request {
    /// Returns `true` for a call of the Raft service.
    pub(crate) fn is_raft(&self) -> bool {
        matches!(
            self,
            Self::Append(_)
                | Self::Vote(_)
                | Self::PreVote(_)
                | Self::Snapshot { .. }
                | Self::Transfer(_)
        )
    }
}

/// Its answer.
#[derive(Clone)]
pub(crate) enum Reply {
    Append(AppendResponse),
    Vote(VoteResponse),
    Snapshot(SnapshotResponse<TypeConfig>),
    Transfer(TransferLeaderResponse<TypeConfig>),
    Forward(ForwardAnswer),
    ReadIndex(ReadIndexAnswer),
    Clock(Timestamp),
    Opinion(Opinion),
    Boot(Boot, KeyPin),
    History(NodeHistory),
    StopLease(Option<StopLease>),
    Probe(ProbeReply),
    DeliverRegion(DeliverAnswer),
    KeyState(Option<KeyReport>),
    RegionMessage,
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Append(request) => write!(f, "{request}"),
            Self::Vote(request) => write!(f, "vote {request}"),
            Self::PreVote(request) => write!(f, "pre-vote {request}"),
            Self::Snapshot { vote, meta, bytes } => {
                write!(f, "snapshot of {vote}: {meta}, {} bytes", bytes.len())
            }
            Self::Transfer(request) => write!(f, "transfer of {}", request.from_leader()),
            Self::Forward(proposal) => write!(f, "forward {}", proposal.id),
            Self::ReadIndex(question) => write!(f, "{question:?}?"),
            Self::Clock => f.write_str("clock?"),
            Self::Introduce(position) => {
                write!(
                    f,
                    "introduction: {}",
                    place(position.boot.number, position.last)
                )
            }
            Self::Announce(seen) => {
                write!(
                    f,
                    "at {}",
                    place(seen.boot.map_or(0, |boot| boot.number), seen.last)
                )
            }
            Self::StopLease => f.write_str("stop lease?"),
            Self::Probe(kind) => write!(f, "probe {kind:?}"),
            Self::RegionEcho => f.write_str("echo?"),
            Self::History => f.write_str("history?"),
            Self::Boot => f.write_str("who is there?"),
            Self::DeliverRegion(bytes) => write!(f, "Region message inside, {} bytes", bytes.len()),
            Self::KeyState(KeyQuery { region, key, .. }) => {
                write!(f, "state of {key} in {region}?")
            }
            Self::RegionMessage(bytes) => write!(f, "Region message, {} bytes", bytes.len()),
        }
    }
}

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Append(response) => write!(f, "{response:?}"),
            Self::Vote(response) => write!(f, "{response}"),
            Self::Snapshot(response) => write!(f, "snapshot installed: {response}"),
            Self::Transfer(_) => f.write_str("transfer taken"),
            Self::Forward(ForwardAnswer::Committed { index, .. }) => {
                write!(f, "committed at {index}")
            }
            Self::Forward(answer) => write!(f, "{answer:?}"),
            Self::ReadIndex(answer) => write!(f, "{answer:?}"),
            Self::Clock(now) => write!(f, "clock {}", now.as_millis()),
            Self::Opinion(opinion) => {
                let seen = opinion.remembered.as_ref();
                let boot = seen
                    .and_then(|seen| seen.boot)
                    .map_or(0, |boot| boot.number);
                write!(
                    f,
                    "seen at {}",
                    place(boot, seen.and_then(|seen| seen.last))
                )
            }
            Self::StopLease(lease) => write!(f, "{lease:?}"),
            Self::Probe(reply) => write!(f, "{reply:?}"),
            Self::History(history) => write!(f, "history {history}"),
            Self::Boot(boot, _) => write!(f, "start {}", boot.number),
            Self::DeliverRegion(answer) => write!(f, "{answer:?}"),
            Self::KeyState(state) => write!(f, "{state:?}"),
            Self::RegionMessage => f.write_str("Region message taken"),
        }
    }
}

fn place(boot: u64, last: Option<LogId>) -> String {
    format!(
        "start {boot}, {}",
        last.map_or_else(|| "no log".to_owned(), |last| last.to_string())
    )
}
