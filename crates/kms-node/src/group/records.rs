//! What the audit logs of all nodes of the Region have: each node keeps the records of the calls
//! that it answered, and another one a copy of them.

mod copies;

use futures::future::join_all;
use kms_audit::{Answer, Question, unanswered_logs};
use kms_raft::{NodeIncarnation, TypeConfig};
use kms_types::NodeId;
use openraft::{async_runtime::watch::WatchReceiver, metrics::RaftServerMetrics};
use std::{collections::BTreeMap, io, time::Duration};

use super::{Group, leader::Leader};

/// Reading many files takes a while; who waits for longer asks for less.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);

/// What the nodes of the Region say.
#[derive(Debug, Default)]
pub struct Found {
    /// The answers.
    pub answers: Vec<Answer>,
    /// Nodes without one: what they have recorded is not in the answers.
    pub unseen: Vec<NodeId>,
    /// Logs that only copies have answered for: their node, and the time of the newest copied
    /// record.
    pub copied: Vec<(NodeId, u32)>,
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
            let answer = Answer::of_copies(copies);
            let until_s = answer.as_ref().and_then(|answer| answer.coverage().until_s);
            let node = holders.first().map(|(_, log)| log.node);
            found.copied.extend(node.zip(until_s));
            found.answers.extend(answer);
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

fn members(metrics: &RaftServerMetrics<TypeConfig>) -> Vec<NodeId> {
    let members = metrics.membership_config.nodes();
    members.map(|(node, _)| *node).collect()
}
