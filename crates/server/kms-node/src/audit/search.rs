//! What the audit logs of all nodes of the Region have: each node keeps the records of the calls
//! that it answered, and another one a copy of them.

use bytes::Bytes;
use futures::future::{join_all, select_all};
use kms_audit::{Answer, CopiedLog, Coverage, Filter, Page, Question, unanswered_logs};
use kms_state::State;
use kms_types::NodeId;
use serde::{Serialize, de::DeserializeOwned};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::timeout;

use kms_engine::group::Group;

/// Reading many files takes a while; who waits for longer asks for less.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);
/// A node copies its new records every second.
const COPY_WAIT: Duration = Duration::from_secs(3);
/// A leader hears a running member more often.
const SILENCE: Duration = Duration::from_millis(1_500);
const COPY_PAUSE: Duration = Duration::from_millis(100);

/// Returns `true` if this Region had an earlier incarnation, whose records it lacks.
pub(crate) fn is_restored(state: &State) -> bool {
    let both = state.directory().zip(state.region());
    both.is_some_and(|(directory, own)| {
        directory.is_data(own) && directory.removed.values().any(|it| it.region == *own)
    })
}

/// What the nodes of the Region say.
#[derive(Debug, Default)]
pub(crate) struct Found {
    /// The answers.
    pub(crate) answers: Vec<Answer>,
    /// Nodes without one: what they have recorded is not in the answers.
    pub(crate) unseen: Vec<NodeId>,
    /// Logs that only copies have answered for: their node, and the time of the newest copied
    /// record.
    pub(crate) copied: Vec<(NodeId, u32)>,
}

/// Asks every node of the Region, and the copies of logs that none of them answers for.
pub(crate) async fn search_region(group: &Group, question: &Question) -> Found {
    let mut found = Found::default();
    let members = group.member_ids().into_iter();
    let asked = members.map(|node| (node, question.clone())).collect();
    let own = search_each(group, asked, &mut found.unseen).await;
    let own: BTreeMap<NodeId, Answer> = own.into_iter().collect();
    for holders in unanswered_logs(&own) {
        let asked = holders.iter();
        let asked = asked
            .map(|(holder, log)| (*holder, question.to_copies_of(log)))
            .collect();
        let copies = search_each(group, asked, &mut found.unseen).await;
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

/// Returns `true` once another member has a copy of the log of `node`, as far as that goes now.
/// Without a copy, queries would not know after its removal that it had a log. A node that is down
/// has nothing to copy, and one that lies must not prolong the wait.
pub(crate) async fn until_copied(group: &Group, node: NodeId) -> bool {
    let page = Page {
        limit: 1,
        before: None,
    };
    let question = Question::Events(Filter::default(), page);
    let heard = || {
        let mut members = group.status().members.into_iter();
        let heard = members.find(|it| it.node == node)?.last_heard_ms;
        heard.map(Duration::from_millis)
    };
    let is_running = || node == group.node() || heard().is_some_and(|ago| ago < SILENCE);
    let own = match timeout(COPY_WAIT, search_node(group, node, &question)).await {
        Ok(Ok(own)) => own,
        Err(_) => return !is_running(),
        Ok(Err(_)) => {
            // It may have died just now, and must be heard again to count as running.
            let ago = heard().unwrap_or(SILENCE);
            tokio::time::sleep(SILENCE.saturating_sub(ago)).await;
            return !is_running();
        }
    };
    let Coverage {
        until_s, holdings, ..
    } = own.coverage();
    let holders = Vec::from_iter(group.member_ids().into_iter().filter(|it| *it != node));
    let (Some(holdings), Some(_), [_, ..]) = (holdings, until_s, &holders[..]) else {
        return true;
    };
    let id = Some(holdings.own.clone());
    let question = &question.to_copies_of(&CopiedLog { node, id });
    let copy_at = |holder: NodeId| {
        Box::pin(async move {
            loop {
                let copy = search_node(group, holder, question).await;
                if copy.is_ok_and(|copy| copy.coverage().until_s >= *until_s) {
                    return;
                }
                tokio::time::sleep(COPY_PAUSE).await;
            }
        })
    };
    let copies = select_all(holders.into_iter().map(copy_at));
    timeout(COPY_WAIT, copies).await.is_ok()
}

async fn search_each(
    group: &Group,
    asked: Vec<(NodeId, Question)>,
    unseen: &mut Vec<NodeId>,
) -> Vec<(NodeId, Answer)> {
    let searches = asked
        .iter()
        .map(|(node, question)| search_node(group, *node, question));
    let mut answers = Vec::new();
    for ((node, _), answer) in asked.iter().zip(join_all(searches).await) {
        match answer {
            Ok(answer) => answers.push((*node, answer)),
            Err(error) => {
                tracing::warn!(node, error, "cannot read the audit records of a node");
                unseen.push(*node);
            }
        }
    }
    answers
}

/// Queries the log of one node, which may be this one.
async fn search_node(group: &Group, node: NodeId, question: &Question) -> Result<Answer, String> {
    let response = group.search_audit(node, encode(question)?, SEARCH_TIMEOUT);
    decode(&response.await?)
}

/// Queries this node's log, also while the node is not a member.
pub(crate) async fn search_own(group: &Group, question: &Question) -> Result<Answer, String> {
    decode(&group.audit_records().search(encode(question)?).await?)
}

/// Queries this node's copies of the files of `node`. Returns `None` if it has none.
pub(crate) async fn search_copies(
    group: &Group,
    node: NodeId,
    question: &Question,
) -> Result<Option<Answer>, String> {
    let response = group.audit_records().search_copies(node, encode(question)?);
    decode(&response.await?)
}

pub(super) fn encode(value: &impl Serialize) -> Result<Bytes, String> {
    let json = serde_json::to_vec(value).map_err(|error| error.to_string())?;
    Ok(json.into())
}

pub(super) fn decode<T: DeserializeOwned>(json: &[u8]) -> Result<T, String> {
    serde_json::from_slice(json).map_err(|error| error.to_string())
}
