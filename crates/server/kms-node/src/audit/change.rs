//! Ties one request's change to its audit record, from the proposal until the record is written.

use kms_audit::AuditError;
use kms_engine::{decide::ChangeRecorder, group::ProposeError};
use kms_state::{AuditDraft, AuditEventId, Command, Outcome, Proposal};
use std::{error::Error, sync::Arc};

use crate::audit::{
    completion::Completion,
    outbox::{AuditOutbox, Claim},
};

/// Encodes the record of a request from what its decision has found out.
type Drafter<'a, T> = &'a (dyn Fn(&T) -> Result<String, AuditError> + Sync);

/// The audit side of one request while it is decided. `T` is what the decision adds to the record.
pub(crate) struct ChangeAudit<'a, T> {
    outbox: &'a Arc<AuditOutbox>,
    completion: &'a Completion,
    event: AuditEventId,
    drafter: Drafter<'a, T>,
    change: Change,
}

/// What a request has done to the replicated state.
#[derive(Default)]
pub(crate) struct Change {
    pub(crate) effect: Effect,
    /// Present once a proposal has carried the record.
    pub(crate) claim: Option<Claim>,
}

/// The effect of a request's last attempt.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Nothing was proposed, or the proposal was refused.
    #[default]
    None,
    /// The proposal may or may not be committed.
    Unknown,
    /// The change was applied.
    Applied,
    /// The change takes effect if a majority of Regions accepts it.
    AwaitsRegions,
}

impl<'a, T> ChangeAudit<'a, T> {
    pub(crate) fn new(
        outbox: &'a Arc<AuditOutbox>,
        completion: &'a Completion,
        event_id: [u8; 16],
        drafter: Drafter<'a, T>,
    ) -> Self {
        Self {
            outbox,
            completion,
            event: AuditEventId(event_id),
            drafter,
            change: Change::default(),
        }
    }

    pub(crate) fn finish(self) -> Change {
        self.change
    }
}

impl<T> ChangeRecorder<T> for ChangeAudit<'_, T> {
    fn before_proposal(
        &mut self,
        mut proposal: Proposal,
        details: &T,
    ) -> Result<Proposal, Box<dyn Error>> {
        let outbox = self.outbox;
        let draft = AuditDraft {
            event: self.event,
            node: outbox.group.node(),
            log: outbox.audit.id().to_owned(),
            json: (self.drafter)(details)?,
        };
        proposal.command = Command::Audited {
            draft: draft.into(),
            command: Box::new(proposal.command),
        };
        let claim = || outbox.claim(self.event);
        self.change.claim.get_or_insert_with(claim);
        self.completion.require(&outbox.requests);
        Ok(proposal)
    }

    fn after_proposal(&mut self, result: Result<&Outcome, &ProposeError>) {
        self.change.effect = match result {
            Ok(Outcome::Refused(_))
            | Err(ProposeError::NoLeader(_) | ProposeError::BelowFloor(_)) => Effect::None,
            Ok(Outcome::RecordProposed { .. }) => Effect::AwaitsRegions,
            Ok(_) => Effect::Applied,
            Err(ProposeError::OutcomeUnknown(_)) => Effect::Unknown,
        };
    }

    fn before_retry(&mut self) {
        self.change.effect = Effect::None;
    }
}
