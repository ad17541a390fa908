//! Audit records of what the service did to keys by itself, written by the Region's leader
//! (docs/adr/0070).
//!
//! Events wait in the replicated state. A confirmed leader writes their records, durably, and then
//! has them forgotten. A leader that ends in between leaves them to the next one, which writes them
//! again under the same event ids.

mod record;

use futures::future::join_all;
use kms_audit::{AuditError, AuditLog, Record};
use kms_engine::group::Group;
use kms_state::{Command, ServiceEvent, ServiceEventId};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;

use crate::region::readiness::Readiness;

/// Events in one round.
const BATCH: usize = 64;
/// Between rounds, and before what failed is tried again.
const PAUSE: Duration = Duration::from_millis(200);

/// Writes the events' records.
pub(crate) struct AuditWriter {
    pub(crate) group: Group,
    pub(crate) audit: AuditLog,
    pub(crate) readiness: Arc<Readiness>,
    /// Written here and not known to be forgotten yet: never written twice by one process.
    pub(crate) written: BTreeSet<ServiceEventId>,
}

impl AuditWriter {
    /// Runs until `stop`; acts while this node leads and something waits.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        while !stop.is_cancelled() {
            let seen = self.group.applied().index;
            // Without waiting for another entry: a round that failed is tried again.
            let has_work = self.has_work();
            if has_work {
                self.round().await;
            }
            let pause = async {
                tokio::time::sleep(PAUSE).await;
                if !has_work {
                    // A new leader begins with an entry.
                    self.group.until_leader().await;
                    self.group.until_entry_after(seen).await;
                }
            };
            stop.run_until_cancelled(pause).await;
        }
    }

    fn has_work(&self) -> bool {
        self.group.is_leader() && self.group.applied().state.service_events().next().is_some()
    }

    async fn round(&mut self) {
        // What an earlier leader wrote and had forgotten must not be written again from an old
        // state.
        let Ok(view) = self.group.read_view().await else {
            return;
        };
        let waiting: Vec<(ServiceEventId, Arc<ServiceEvent>)> = view
            .state
            .service_events()
            .take(BATCH)
            .map(|(id, event)| (*id, event.clone()))
            .collect();
        self.written
            .retain(|id| waiting.iter().any(|(waits, _)| waits == id));
        // Records first, then the entry that forgets the events: a leader that ends in between
        // leaves them to the next one.
        let unwritten = waiting.iter().filter(|(id, _)| !self.written.contains(id));
        let Some(records): Option<Vec<_>> = unwritten
            .map(|(id, event)| Some((*id, record::of(&view.state, *id, event)?)))
            .collect()
        else {
            return;
        };
        if self.write(records).await {
            self.forget(waiting.into_iter().map(|(id, _)| id).collect())
                .await;
        }
    }

    /// All at once, so that they share barriers; true when all are durable.
    async fn write(&mut self, records: Vec<(ServiceEventId, Record<'_>)>) -> bool {
        let audit = &self.audit;
        let appends = records
            .into_iter()
            .map(async |(id, record)| audit.append(record).await.map(|()| id));
        let mut outcome = Ok(());
        for appended in join_all(appends).await {
            match appended {
                Ok(id) => _ = self.written.insert(id),
                Err(error) => outcome = Err(error),
            }
        }
        match outcome {
            Ok(()) => true,
            // The event waits in the state until there is room, here or on another leader.
            Err(AuditError::Full { .. }) => false,
            Err(error) => {
                tracing::error!(
                    %error,
                    "cannot write the audit record of a service event; transferring leadership"
                );
                self.readiness.refuse();
                if let Err(error) = self.group.transfer_leader(None).await {
                    tracing::warn!(%error, "cannot transfer leadership");
                }
                false
            }
        }
    }

    async fn forget(&self, events: Vec<ServiceEventId>) {
        if events.is_empty() {
            return;
        }
        let forget = Command::ForgetServiceEvents { events };
        let proposal = self.group.own_proposal(forget);
        if let Err(error) = self.group.propose(proposal).await {
            tracing::debug!(%error, "recorded service events are not removed from the outbox yet");
        }
    }
}
