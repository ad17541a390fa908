//! This node's answers to the other nodes of its Region, and to other Regions.
//!
//! Answers for itself only: a request that it cannot serve names the leader it knows, and the
//! caller goes there.

use super::{Group, LEADER_CALL_TIMEOUT, PROPOSE_DEADLINE, RegionInput, leader::Leader};
use bytes::Bytes;
use kms_crypto::KeyPin;
use kms_pki::TlsPeer;
use kms_raft::{Boot, NodeHistory, NodePosition, PeerNodePosition};
use kms_state::{OperatorKey, Proposal};
use kms_transport::region_messages::{
    HistoryReply, RememberReply, RememberRequest, remember_reply::Answer as RememberAnswer,
};
use kms_transport::{
    DeliverAnswer, ForwardAnswer, KeepAuditRequest, KeyQuery, KeyReport, MembersOpinion,
    NodeHandler, Opinion, Participation, ProbeKind, ProbeReply, ReadIndexAnswer, ReadIndexQuestion,
    RegionHandler, RegionRefusal, Release, StateHashes, StopLease, async_trait,
};
use kms_types::{Incarnation, NodeId, Region, Timestamp};

#[async_trait]
impl NodeHandler for Group {
    fn admits(&self, node: NodeId, key: &KeyPin) -> Result<(), Box<MembersOpinion>> {
        self.judge_caller(node, key)
    }

    fn history(&self) -> NodeHistory {
        self.core.positions.history()
    }

    fn compare_history(&self, caller: NodeHistory) -> Result<(), Participation> {
        self.compare_caller(caller)
    }

    fn join_history(&self, caller: NodeHistory) -> Result<(), String> {
        self.join_caller(caller)
    }

    fn state_hashes(&self) -> StateHashes {
        self.state_check.hashes()
    }

    fn is_revoked(&self, key: &OperatorKey) -> bool {
        let applied = self.core.applied.borrow();
        applied.state.revoked_since(key).is_some()
    }

    async fn forward(&self, from: NodeId, proposal: Proposal) -> ForwardAnswer {
        if !self.core.is_leader() {
            return ForwardAnswer::NotLeader(self.core.leader_id());
        }
        self.core.leases.note_call(from);
        // Its record is dated, too.
        if !self.core.wake().await {
            return ForwardAnswer::NotLeader(None);
        }
        // Before it is proposed: whoever has the files of a member could hand in a change that no
        // other record knows of (G3, K4).
        if !self.core.records.record(from, &proposal).await || self.has_lost_files() {
            return ForwardAnswer::NotLeader(None);
        }
        // The caller decides when to give up an attempt.
        self.write_in_turn(proposal, self.elections().extend(PROPOSE_DEADLINE))
            .await
    }

    async fn probe(&self, from: NodeId, kind: ProbeKind) -> Result<ProbeReply, String> {
        self.respond_to_probe(from, kind).await
    }

    async fn read_index(&self, from: NodeId, question: ReadIndexQuestion) -> ReadIndexAnswer {
        self.core.leases.note_call(from);
        self.core.confirm_for(from, question).await
    }

    fn clock(&self) -> Timestamp {
        self.core.clock.now()
    }

    async fn deliver_region(&self, message: Bytes) -> DeliverAnswer {
        // Senders stay with a node that accepts their messages, even one that was deposed unawares.
        match self.core.is_leader() && !self.has_lost_its_quorum() {
            // Not waited for: the sender repeats, and a full queue is its reason to slow down.
            true => match self
                .core
                .region_inbox
                .try_send(RegionInput::Message(message))
            {
                Ok(()) => DeliverAnswer::Queued,
                Err(_) => DeliverAnswer::Overloaded,
            },
            false => DeliverAnswer::NotLeader(self.core.leader_id()),
        }
    }

    async fn key_state(&self, query: KeyQuery) -> Option<KeyReport> {
        match self.core.is_leader() {
            true => self.core.ask_key_state(query).await,
            false => None,
        }
    }

    async fn search_audit(&self, question: Bytes) -> Result<Bytes, String> {
        self.core.records.search(question).await
    }

    async fn keep_audit(&self, from: NodeId, piece: KeepAuditRequest) -> Result<u64, String> {
        self.core.records.keep_copy(from, piece).await
    }

    async fn introduced(&self, node: NodeId, position: NodePosition) -> Opinion {
        // A node that has started serves once the Region's time has moved (readiness.rs).
        self.core.rest.disturb();
        self.core.opinion_with_address(node, position.boot).await
    }

    async fn announced(
        &self,
        node: NodeId,
        position: PeerNodePosition,
        address: String,
    ) -> Option<Opinion> {
        if !self.is_admitted() {
            self.history_watch.callers().insert(node, address);
        }
        self.core.note_announcement(node, position).await
    }

    fn boot(&self) -> Boot {
        self.core.positions.own().boot
    }

    fn release(&self) -> Release {
        self.own_release()
    }

    fn stop_lease(&self) -> Option<StopLease> {
        self.stop_lease_for_follower()
    }
}

#[async_trait]
impl RegionHandler for Group {
    fn histories(&self, from: &Region, incarnation: Incarnation, _: u64) -> HistoryReply {
        self.histories_for(from, incarnation)
    }

    async fn remember(&self, from: &TlsPeer, growth: RememberRequest) -> RememberReply {
        let answer = match from {
            TlsPeer::Node { region, node } => {
                self.core.records.remember(region, *node, growth).await
            }
            TlsPeer::Operator => RememberAnswer::Refused("the caller is not a node".to_owned()),
        };
        RememberReply {
            answer: Some(answer),
        }
    }

    async fn deliver(&self, from: &TlsPeer, message: Bytes) -> Result<(), RegionRefusal> {
        let answer = match self.core.find_leader(None) {
            None => DeliverAnswer::NotLeader(None),
            Some(Leader::Here) => NodeHandler::deliver_region(self, message).await,
            Some(Leader::There(id, peer)) => {
                let call = self
                    .core
                    .client
                    .deliver_region(id, &peer, message, LEADER_CALL_TIMEOUT);
                // Without an answer the message counts as lost; its sender repeats it.
                call.await.unwrap_or(DeliverAnswer::NotLeader(None))
            }
        };
        match answer {
            DeliverAnswer::Queued => Ok(()),
            DeliverAnswer::Overloaded => {
                tracing::warn!(%from, "the queue for messages from other Regions is full");
                Err(RegionRefusal::Overloaded)
            }
            DeliverAnswer::NotLeader(_) => Err(RegionRefusal::NoLeader),
        }
    }
}
