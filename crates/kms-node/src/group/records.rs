//! What the audit logs of all nodes of the Region have: each node keeps the records of the calls
//! that it answered, and another one a copy of what is full.

use futures::future::join_all;
use kms_audit::{Answer, FullFile, Question, unanswered_logs};
use kms_raft::{NodeIncarnation, TypeConfig, blocking};
use kms_transport::KeepAuditRequest;
use kms_types::NodeId;
use openraft::{async_runtime::watch::WatchReceiver, metrics::RaftServerMetrics};
use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Read, Seek, SeekFrom},
    time::Duration,
};

use super::{Group, leader::Leader};

/// Reading many files takes a while; who waits for longer asks for less.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);
/// The receiver's disk has a part in it.
const COPY_TIMEOUT: Duration = Duration::from_secs(10);
/// Of a file that is copied, at a time.
const PIECE_BYTES: u64 = 1 << 20;

/// What the nodes of the Region say.
#[derive(Debug, Default)]
pub struct Found {
    /// The answers.
    pub answers: Vec<Answer>,
    /// Nodes without one: what they have recorded is not in the answers.
    pub unseen: Vec<NodeId>,
}

impl Group {
    /// Asks every node of the Region, and the copies of logs that none of them answers for.
    pub async fn search_audit(&self, question: &Question) -> Found {
        let mut found = Found::default();
        let members = self.member_ids().into_iter();
        let asked = members.map(|node| (node, question.clone())).collect();
        let own = self.search_each(asked, &mut found.unseen).await;
        let own: BTreeMap<NodeId, Answer> = own.into_iter().collect();
        for holders in unanswered_logs(&own) {
            let asked = holders.iter();
            let asked = asked
                .map(|(holder, log)| (*holder, question.to_copies_of(log)))
                .collect();
            let copies = self.search_each(asked, &mut found.unseen).await;
            let copies = copies.into_iter().map(|(_, answer)| answer).collect();
            found.answers.extend(Answer::of_copies(copies));
        }
        found.answers.extend(own.into_values());
        found
    }

    async fn search_each(
        &self,
        asked: Vec<(NodeId, Question)>,
        unseen: &mut Vec<NodeId>,
    ) -> Vec<(NodeId, Answer)> {
        let searches = asked
            .iter()
            .map(|(node, question)| self.search_one(*node, question));
        let mut answers = Vec::new();
        for ((node, _), answer) in asked.iter().zip(join_all(searches).await) {
            match answer {
                Ok(answer) => answers.push((*node, answer)),
                Err(error) => {
                    tracing::warn!(node, error, "audit records of a node are not seen");
                    unseen.push(*node);
                }
            }
        }
        answers
    }

    /// Asks this node alone.
    pub async fn search_own_audit(&self, question: Question) -> io::Result<Answer> {
        self.core.records.search(question).await
    }

    /// Asks this node for its copies of another one's full files; none when it has none.
    pub async fn search_audit_copies(
        &self,
        of: NodeId,
        question: Question,
    ) -> io::Result<Option<Answer>> {
        self.core.records.search_copies(of, question).await
    }

    /// Has another node keep a copy of a full file of this one: the next by its number that can.
    /// None where there is no other.
    pub async fn copy_audit_file(
        &self,
        log_id: &str,
        file: &FullFile,
    ) -> io::Result<Option<NodeId>> {
        let members = self.member_ids();
        let own = self.core.node;
        let (before, after): (Vec<NodeId>, Vec<NodeId>) =
            members.into_iter().partition(|node| *node < own);
        let others = after.into_iter().chain(before);
        let mut failure = None;
        for node in others.filter(|node| *node != own) {
            match self.copy_to(node, log_id, file).await {
                Ok(()) => return Ok(Some(node)),
                Err(error) => failure = Some(error),
            }
        }
        failure.map_or(Ok(None), Err)
    }

    /// The nodes of this Region, in the order of their numbers.
    pub fn member_ids(&self) -> Vec<NodeId> {
        members(&self.core.raft.server_metrics().borrow_watched())
    }

    /// The same, each with its present life: a node that was replaced has another.
    pub fn member_incarnations(&self) -> BTreeMap<NodeId, NodeIncarnation> {
        let members = self.core.members().into_iter();
        members
            .map(|(node, peer)| (node, peer.incarnation))
            .collect()
    }

    async fn copy_to(&self, node: NodeId, log_id: &str, file: &FullFile) -> io::Result<()> {
        let peer = self.core.peer(node).ok_or(io::ErrorKind::NotFound)?;
        let file = file.clone();
        let stored = blocking(move || file.stored()).await;
        let (name, file) = stored.map_err(io::Error::other)??;
        let length_bytes = file.metadata()?.len();
        let mut kept = None;
        loop {
            let offset_bytes = kept.unwrap_or_default();
            let data = match kept {
                // A part of it may be there.
                None => Vec::new(),
                Some(_) => {
                    let file = file.try_clone()?;
                    let piece = blocking(move || read_piece(file, offset_bytes)).await;
                    piece.map_err(io::Error::other)??
                }
            };
            let piece = KeepAuditRequest {
                log_id: u64::from_str_radix(log_id, 16).ok(),
                file: name.clone(),
                length_bytes,
                offset_bytes,
                data: data.into(),
            };
            let call = self
                .core
                .client
                .keep_audit(node, &peer, piece, COPY_TIMEOUT);
            let now = call.await.map_err(io::Error::other)?;
            if now >= length_bytes {
                return Ok(());
            }
            if kept.is_some_and(|before| now <= before) {
                return Err(io::Error::other("the other node takes no more of it"));
            }
            kept = Some(now);
        }
    }

    async fn search_one(&self, node: NodeId, question: &Question) -> Result<Answer, String> {
        // Not about leading: it tells this node from one that has to be called.
        match self.core.find_leader(Some(node)) {
            None => Err("it is no member any more".to_owned()),
            Some(Leader::Here) => {
                let answer = self.core.records.search(question.clone()).await;
                answer.map_err(|error| error.to_string())
            }
            Some(Leader::There(id, peer)) => {
                let question = serde_json::to_vec(question).map_err(|error| error.to_string())?;
                let client = &self.core.client;
                let answer = client.search_audit(id, &peer, question.into(), SEARCH_TIMEOUT);
                let answer = answer.await.map_err(|error| error.to_string())?;
                serde_json::from_slice(&answer).map_err(|error| error.to_string())
            }
        }
    }
}

fn read_piece(mut file: File, offset_bytes: u64) -> io::Result<Vec<u8>> {
    file.seek(SeekFrom::Start(offset_bytes))?;
    let mut piece = Vec::new();
    file.take(PIECE_BYTES).read_to_end(&mut piece)?;
    Ok(piece)
}

fn members(metrics: &RaftServerMetrics<TypeConfig>) -> Vec<NodeId> {
    let members = metrics.membership_config.nodes();
    members.map(|(node, _)| *node).collect()
}
