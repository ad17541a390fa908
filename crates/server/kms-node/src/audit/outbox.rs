//! Makes sure that every entry of the replicated audit outbox is written to an audit log once.
//!
//! Normally the request that made the change writes the record itself, and this task only
//! acknowledges it, in batches, after a second node has a copy. An entry that no running request
//! has claimed is left from a crash or a failed write. Its node then looks for the event id in its
//! log, and writes the record from the outbox if it is not there.
//!
//! Only the node that received the request can tell whether it wrote the record. So the leader
//! takes over an entry only when that node is no member any more; until then queries name the node
//! as not seen.

use futures::future::try_join_all;
use kms_audit::{Answer, AuditError, AuditLog, Filter, Page, Question, Search, Term, TermKind};
use kms_engine::group::{Group, ReadError};
use kms_raft::blocking;
use kms_state::{AuditEventId, Command, OutboxEntry, Outcome, State};
use kms_types::{RequestId, Timestamp};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::{
    collections::HashMap,
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep, sleep_until, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::audit::search::search_region;
use crate::telemetry::task_alarms;

const RECOVERY_TASK: &str = "recover the audit records of some changes";
/// The length of a round while the outbox has entries.
const ROUND_PAUSE: Duration = Duration::from_millis(500);
/// A copy is requested after so many records. Every node keeps the outbox in memory and writes it
/// into each snapshot, where a second's worth of entries can outweigh the keys.
const RECORDS_PER_COPY: u64 = 256;
/// A record is acknowledged after this time even without a copy, which bounds the outbox.
const MAX_WAIT_FOR_COPY: Duration = Duration::from_secs(60);
/// How long the record of a failed request waits for the outcome of its proposal.
const MAX_WAIT_FOR_OUTCOME: Duration = Duration::from_secs(60);
/// How long a node that stops waits for requests whose clients have disconnected.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Event ids in one log entry, which is 256 KiB.
const MAX_ACKNOWLEDGED: usize = 16_384;
/// Entries of other audit logs in one round: each takes a query of the whole Region.
const MAX_ADOPTED: usize = 64;
/// By how much a record may be older than its draft, in seconds, if a clock was corrected.
const MAX_CLOCK_STEP_S: u32 = 86_400;

/// This node's part in the audit outbox.
pub(crate) struct AuditOutbox {
    pub(crate) group: Group,
    pub(crate) audit: AuditLog,
    /// The requests that have proposed a change and have no record yet.
    pub(crate) requests: TaskTracker,
    /// Notified when many entries wait for the copy of their records.
    pub(crate) copy_wanted: Arc<Notify>,
    written_records: AtomicU64,
    search: Arc<Search>,
    claims: Mutex<HashMap<AuditEventId, Progress>>,
    stopping: CancellationToken,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// A running request will write the record.
    Running,
    /// The record has been durable since this time.
    Written(Instant),
}

/// Keeps recovery away from the outbox entry of a running request, until it is dropped.
pub(crate) struct Claim {
    outbox: Arc<AuditOutbox>,
    event: AuditEventId,
}

#[derive(Debug, thiserror::Error)]
enum RecoveryError {
    #[error(transparent)]
    View(#[from] ReadError),
    #[error("cannot search the audit log: {0}")]
    Search(#[from] io::Error),
    #[error(transparent)]
    Append(#[from] AuditError),
    #[error("node {0} does not respond, and may have the record")]
    Unseen(u64),
}

impl Claim {
    /// The request has written its record.
    pub(crate) fn written(self) {
        self.outbox.mark_written([self.event]);
        let count = self.outbox.written_records.fetch_add(1, Ordering::Relaxed) + 1;
        if count.is_multiple_of(RECORDS_PER_COPY) {
            self.outbox.copy_wanted.notify_one();
        }
    }

    /// For a request that failed without knowing whether its change was committed. Writes the
    /// `failure` record in the background if it was not; otherwise recovery records the change.
    pub(crate) fn write_unless_committed(self, failure: Value, time: Timestamp) {
        let outbox = self.outbox.clone();
        outbox.requests.spawn(async move {
            let outbox = &self.outbox;
            let view = timeout(MAX_WAIT_FOR_OUTCOME, outbox.next_view());
            let view = outbox.stopping.run_until_cancelled(view).await;
            if matches!(view, Some(Ok(state)) if state.is_in_audit_outbox(&self.event)) {
                return;
            }
            // If the change is committed after all, recovery finds this record.
            if let Err(error) = outbox.audit.append_json(&failure, time).await {
                tracing::error!(%error, "cannot write the audit record of a failed request");
            }
        });
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let mut claims = self.outbox.claims.lock();
        if claims.get(&self.event) == Some(&Progress::Running) {
            claims.remove(&self.event);
        }
    }
}

impl AuditOutbox {
    pub(crate) fn new(group: Group, audit: AuditLog, search: Arc<Search>) -> Self {
        Self {
            group,
            audit,
            requests: TaskTracker::new(),
            copy_wanted: Arc::default(),
            written_records: AtomicU64::default(),
            search,
            claims: Mutex::default(),
            stopping: CancellationToken::new(),
        }
    }

    /// Must be called before the proposal with this event is made.
    pub(crate) fn claim(self: &Arc<Self>, event: AuditEventId) -> Claim {
        self.claims.lock().insert(event, Progress::Running);
        let outbox = self.clone();
        Claim { outbox, event }
    }

    /// Waits for the requests that continue without a client. For a node that stops.
    pub(crate) async fn drain(&self) {
        self.stopping.cancel();
        self.requests.close();
        if timeout(DRAIN_TIMEOUT, self.requests.wait()).await.is_err() {
            tracing::warn!(
                "shutdown interrupted some requests before their audit records were written"
            );
        }
    }

    /// Runs until it is dropped. Records that were durable before `copied` are on a second node.
    pub(crate) async fn run(self: Arc<Self>, mut copied: watch::Receiver<Instant>) {
        let mut has_warned = false;
        loop {
            let (index, is_empty) = {
                let applied = self.group.applied();
                let is_empty = applied.state.audit_outbox().next().is_none();
                (applied.index, is_empty)
            };
            if is_empty && self.claims.lock().is_empty() {
                // Another node may have done what this one could not.
                task_alarms::clear(RECOVERY_TASK);
                self.group.until_entry_after(index).await;
                continue;
            }
            let recovered = self.recover().await;
            task_alarms::observe(RECOVERY_TASK, &recovered);
            match recovered {
                Ok(()) => has_warned = false,
                Err(error) if !has_warned => {
                    tracing::warn!(%error, "audit records of some changes are not recovered yet");
                    has_warned = true;
                }
                Err(_) => {}
            }
            self.acknowledge_for_a_round(&mut copied).await;
        }
    }

    /// Acknowledges now, and again after each copy.
    async fn acknowledge_for_a_round(&self, copied: &mut watch::Receiver<Instant>) {
        let end = Instant::now() + ROUND_PAUSE;
        while Instant::now() < end {
            let copied_until = *copied.borrow_and_update();
            self.acknowledge(copied_until).await;
            tokio::select! {
                Ok(()) = copied.changed() => {}
                () = sleep_until(end) => {}
            }
        }
    }

    async fn acknowledge(&self, copied_until: Instant) {
        let is_due = |progress: &Progress| match *progress {
            Progress::Running => false,
            Progress::Written(at) => at < copied_until || at.elapsed() > MAX_WAIT_FOR_COPY,
        };
        let due: Vec<AuditEventId> = {
            let claims = self.claims.lock();
            let due = claims.iter().filter(|(_, progress)| is_due(progress));
            due.map(|(event, _)| *event).collect()
        };
        for events in due.chunks(MAX_ACKNOWLEDGED) {
            let command = Command::AcknowledgeAuditRecords {
                events: events.to_vec(),
            };
            if let Err(error) = self.group.propose(self.group.own_proposal(command)).await {
                tracing::debug!(%error, "audit records are not acknowledged yet");
                return;
            }
            let mut claims = self.claims.lock();
            for event in events {
                claims.remove(event);
            }
        }
    }

    async fn recover(&self) -> Result<(), RecoveryError> {
        if self.abandoned(&self.group.applied().state).is_empty() {
            return Ok(());
        }
        // A stale state may have entries whose records retention has deleted since.
        let abandoned = self.abandoned(&self.group.read_view().await?.state);
        let is_own = |entry: &Arc<OutboxEntry>| entry.draft.log == self.audit.id();
        let (own, adopted): (Vec<_>, Vec<_>) = abandoned.into_iter().partition(is_own);
        self.recover_own(own).await?;
        for entry in adopted.iter().take(MAX_ADOPTED) {
            self.adopt(entry).await?;
        }
        Ok(())
    }

    /// The entries that this node is responsible for and that no request has claimed.
    fn abandoned(&self, state: &State) -> Vec<Arc<OutboxEntry>> {
        let node = self.group.node();
        let is_leader = self.group.is_leader();
        let members = self.group.member_ids();
        let entries = state.audit_outbox().filter(|entry| {
            let owner = entry.draft.node;
            owner == node || is_leader && !members.contains(&owner)
        });
        // One lock for each entry: requests take it too.
        let unclaimed =
            entries.filter(|entry| !self.claims.lock().contains_key(&entry.draft.event));
        unclaimed.cloned().collect()
    }

    async fn recover_own(&self, entries: Vec<Arc<OutboxEntry>>) -> Result<(), RecoveryError> {
        if entries.is_empty() {
            return Ok(());
        }
        let ids: Vec<String> = entries.iter().map(|entry| event_id(entry)).collect();
        let drafts = entries.iter().filter_map(|entry| recovered_record(entry));
        let oldest_s = drafts.map(|(_, time)| time.as_millis() / 1000).min();
        let oldest_s = u32::try_from(oldest_s.unwrap_or_default()).unwrap_or_default();
        let from_s = oldest_s.saturating_sub(MAX_CLOCK_STEP_S);
        let search = self.search.clone();
        let existing = blocking(move || search.existing_event_ids(&ids, from_s)).await;
        let existing = existing.map_err(io::Error::other)??;
        let missing = entries
            .iter()
            .filter(|entry| !existing.contains(&event_id(entry)));
        // Concurrently, so that they share an fsync.
        try_join_all(missing.map(|entry| self.write(entry))).await?;
        self.mark_written(entries.iter().map(|entry| entry.draft.event));
        Ok(())
    }

    /// Recovers an entry of a log that is gone. A copy of that log may have the record.
    async fn adopt(&self, entry: &OutboxEntry) -> Result<(), RecoveryError> {
        let filter = Filter {
            terms: vec![Term::new(TermKind::EventId, event_id(entry))],
            ..Filter::default()
        };
        let page = Page {
            limit: 1,
            before: None,
        };
        let question = Question::Events(filter, page);
        let found = search_region(&self.group, &question).await;
        let mut parts = found.answers.into_iter().filter_map(Answer::into_events);
        if parts.all(|part| part.events.is_empty()) {
            if let Some(node) = found.unseen.first() {
                return Err(RecoveryError::Unseen(*node));
            }
            self.write(entry).await?;
        }
        self.mark_written([entry.draft.event]);
        Ok(())
    }

    async fn write(&self, entry: &OutboxEntry) -> Result<(), AuditError> {
        let event = event_id(entry);
        let node = entry.draft.node;
        let Some((record, time)) = recovered_record(entry) else {
            tracing::error!(
                event,
                node,
                "dropped a malformed record from the audit outbox"
            );
            return Ok(());
        };
        self.audit.append_json(&record, time).await?;
        tracing::info!(event, node, "recovered the audit record of a change");
        Ok(())
    }

    async fn next_view(&self) -> State {
        loop {
            // First, so that an entry that the leader has just appended is committed by then.
            sleep(ROUND_PAUSE).await;
            if let Ok(view) = self.group.read_view().await {
                return view.state;
            }
        }
    }

    fn mark_written(&self, events: impl IntoIterator<Item = AuditEventId>) {
        let written = Progress::Written(Instant::now());
        let events = events.into_iter().map(|event| (event, written));
        self.claims.lock().extend(events);
    }
}

fn event_id(entry: &OutboxEntry) -> String {
    RequestId::from_random(entry.draft.event.0).to_string()
}

/// The record to write for an entry, and its time. Returns `None` unless the draft is the record
/// of an API call: it may come from another node, which must not write other records into this log.
fn recovered_record(entry: &OutboxEntry) -> Option<(Value, Timestamp)> {
    let mut record: Value = serde_json::from_str(&entry.draft.json).ok()?;
    let members = record.as_object_mut()?;
    let text = |name: &str| members.get(name).and_then(Value::as_str);
    let is_call = text("eventType")? == "AwsApiCall" && text("eventName")? != kms_audit::DELETED;
    if !is_call || text("eventID")? != event_id(entry) {
        return None;
    }
    let time = Timestamp::parse_iso(text("eventTime")?)?;
    if let Outcome::GrantCreated { grant } = &entry.outcome {
        let elements = json!({ "grantId": grant.to_string() });
        members.insert("responseElements".into(), elements);
    }
    let additional = members.entry("additionalEventData").or_insert(json!({}));
    let additional = additional.as_object_mut()?;
    additional.insert("recoveredForNode".into(), entry.draft.node.into());
    if matches!(entry.outcome, Outcome::RecordProposed { .. }) {
        additional.insert("outcomeUnknown".into(), true.into());
    }
    Some((record, time))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_state::AuditDraft;

    fn entry(change: impl FnOnce(&mut Value)) -> OutboxEntry {
        let mut record = json!({
            "eventType": "AwsApiCall",
            "eventName": "DisableKey",
            "eventID": RequestId::from_random([1; 16]),
            "eventTime": "2026-02-04T01:06:40Z",
        });
        change(&mut record);
        let draft = AuditDraft {
            event: AuditEventId([1; 16]),
            node: 2,
            log: "log".to_owned(),
            json: record.to_string(),
        };
        let outcome = Outcome::Applied;
        OutboxEntry {
            draft: draft.into(),
            outcome,
        }
    }

    #[test]
    fn a_recovered_record_keeps_its_time_and_names_its_node() {
        let (record, time) = recovered_record(&entry(|_| {})).unwrap();
        assert_eq!(time, Timestamp::from_millis(1_770_167_200_000));
        assert_eq!(
            record["additionalEventData"],
            json!({"recoveredForNode": 2})
        );
    }

    #[test]
    fn only_the_record_of_an_api_call_with_the_entrys_event_id_is_recovered() {
        for (name, value) in [
            ("eventType", "MeridianOperatorCommand"),
            ("eventName", kms_audit::DELETED),
            ("eventID", "another"),
            ("eventTime", "never"),
        ] {
            let forged = entry(|record| record[name] = value.into());
            assert_eq!(recovered_record(&forged), None, "{name}");
        }
    }
}
