//! The audit log as other nodes have to do with it: changes that they hand to this one are in it
//! before they are proposed (G3, docs/adr/0032-membership-is-access.md), and records are found in
//! it.
//!
//! The node that verified a call records it as well, with everything that CloudTrail has. This
//! record is of what arrived: a member whose files were stolen writes no record of its own.

use bytes::Bytes;
use kms_audit::{
    Answer, AuditLog, Copies, Event, Holdings, Part, Question, Record, Search, UserIdentity,
};
use kms_engine::{clock::Clock, group::AuditRecords};
use kms_raft::{Applied, blocking};
use kms_state::{Command, Origin, Proposal};
use kms_transport::{
    KeepAuditRequest, async_trait,
    region_messages::{RememberRequest, remember_reply::Answer as RememberAnswer},
};
use kms_types::{NodeId, Region, Timestamp};
use serde_json::{Value, json};
use std::{io, sync::Arc};
use tokio::sync::watch;

use crate::audit::{
    countersigned::RememberedLogs,
    search::{decode, encode},
};

/// Writes the records, and finds them.
pub(crate) struct ForwardedChanges {
    pub(crate) audit: AuditLog,
    pub(crate) data_dir: std::path::PathBuf,
    pub(crate) search: Arc<Search>,
    /// Of other nodes' files.
    pub(crate) copies: Arc<Copies>,
    pub(crate) region: Region,
    /// Says what time it is.
    pub(crate) applied: watch::Receiver<Arc<Applied>>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) remembered: Arc<RememberedLogs>,
}

impl ForwardedChanges {
    /// Storing another node's records would create a missing data directory again.
    async fn check_data_dir(&self) -> Result<(), String> {
        let found = tokio::fs::metadata(&self.data_dir).await;
        found
            .map(drop)
            .map_err(|error| format!("the node's data directory: {error}"))
    }
}

#[async_trait]
impl AuditRecords for ForwardedChanges {
    fn writes(&self) -> kms_os::write_monitor::WriteState {
        self.audit.writes()
    }

    async fn probe(&self) {
        self.audit.probe().await;
    }

    async fn record(&self, from: NodeId, proposal: &Proposal) -> bool {
        if is_bookkeeping(&proposal.command) {
            return true;
        }
        let region_time = self.applied.borrow().state.calendar_time();
        let time = record_time(region_time, self.clock.now());
        let identity = UserIdentity::service("node.meridian.internal");
        let event = Event::Operator("ForwardedChange");
        // The same for each attempt of one proposal, as its effect is.
        let event_id = *proposal.id.bytes();
        let record = Record::builder(event, identity, time, &self.region, event_id)
            .request_parameters(parameters(from, proposal));
        match self.audit.append(record.build()).await {
            Ok(()) => true,
            Err(error) => {
                tracing::warn!(
                    %error,
                    from,
                    "rejected a forwarded change: cannot write its audit record"
                );
                false
            }
        }
    }

    async fn search(&self, query: Bytes) -> Result<Bytes, String> {
        let mut question: Question = decode(&query)?;
        let search = self.search.clone();
        let copies = self.copies.clone();
        let audit = self.audit.clone();
        let own = audit.id().to_owned();
        let found = blocking(move || {
            if let Some(log) = question.filter_mut().copied.take() {
                let found = copies.answer(&log, &question)?;
                return Ok(found.unwrap_or_else(|| question.empty_answer()));
            }
            let mut answer = search.answer_for_log(&question, &audit)?;
            let copies = copies.logs().map_err(|error| {
                io::Error::new(
                    error.kind(),
                    format!("its directory `audit-copies`: {error}"),
                )
            })?;
            answer.coverage_mut().holdings = Some(Holdings { own, copies });
            Ok(answer)
        });
        let found: io::Result<Answer> = found.await.map_err(|error| error.to_string())?;
        encode(&found.map_err(|error| error.to_string())?)
    }

    async fn search_copies(&self, of: NodeId, query: Bytes) -> Result<Bytes, String> {
        let question: Question = decode(&query)?;
        let copies = self.copies.clone();
        let found = blocking(move || copies.answer(&copies.present_log(of), &question)).await;
        let found = found.map_err(|error| error.to_string())?;
        encode(&found.map_err(|error| error.to_string())?)
    }

    async fn keep_copy(&self, from: NodeId, piece: KeepAuditRequest) -> Result<u64, String> {
        self.check_data_dir().await?;
        let now = self.applied.borrow().state.region_time();
        let copies = self.copies.clone();
        let kept = blocking(move || {
            let part = Part {
                log_id: piece.log_id,
                file: &piece.file,
                length_bytes: piece.length_bytes,
                offset_bytes: piece.offset_bytes,
                data: &piece.data,
            };
            copies.take(from, part, now)
        });
        let kept = kept.await.map_err(|error| error.to_string())?;
        kept.map_err(|error| error.to_string())
    }

    async fn remember(
        &self,
        region: &Region,
        node: NodeId,
        growth: RememberRequest,
    ) -> RememberAnswer {
        if let Err(why) = self.check_data_dir().await {
            return RememberAnswer::Refused(why);
        }
        let applied = self.applied.borrow().clone();
        let region = region.clone();
        let remembered = self.remembered.clone();
        let answer = blocking(move || remembered.remember(&applied, &region, node, &growth));
        let answer = answer.await.map_err(|error| error.to_string());
        answer.unwrap_or_else(RememberAnswer::Refused)
    }
}

fn parameters(from: NodeId, proposal: &Proposal) -> Value {
    let (author, request) = match &proposal.origin {
        Origin::Caller {
            author, request, ..
        } => (author.arn.clone(), Some(request.to_string())),
        Origin::Service { .. } => ("service".to_owned(), None),
        Origin::Operator { .. } => ("operator".to_owned(), None),
    };
    json!({
        "node": from,
        "change": proposal.command.name(),
        "proposal": proposal.id.to_string(),
        // As the other node says. Who it is itself, its certificate has shown.
        "author": author,
        "requestId": request,
    })
}

/// Members of a new Region forward changes before its first tick, when it has no time yet.
fn record_time(of_region: Timestamp, of_node: Timestamp) -> Timestamp {
    match of_region.as_millis() {
        0 => of_node,
        _ => of_region,
    }
}

/// What nodes tell their leader all the time, and what decides about no key, policy or identity.
/// Every other change is recorded, whoever it says that it is of.
fn is_bookkeeping(command: &Command) -> bool {
    matches!(
        command,
        Command::Tick { .. }
            | Command::ShowClocks { .. }
            | Command::RecordUsage { .. }
            | Command::ForgetServiceEvents { .. }
            | Command::AcknowledgeAuditRecords { .. }
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_change_before_the_first_tick_is_dated_by_the_nodes_clock() {
        let [region, node] = [1_000, 2_000].map(Timestamp::from_millis);
        assert_eq!(record_time(Timestamp::default(), node), node);
        assert_eq!(record_time(region, node), region);
    }
}
