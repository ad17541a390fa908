//! The audit outbox: audit records of callers' changes, until they are in an audit log.
//!
//! The entry that makes a change also stores its record here, so no crash can separate the two.

use kms_types::NodeId;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

use super::{
    State,
    table::{StoredKey, Table},
};
use crate::Outcome;

pub(super) type AuditOutbox = Table<b'X', AuditEventId, Arc<OutboxEntry>>;

/// The random bytes from which the `eventID` of an audit record is made.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AuditEventId(pub [u8; 16]);

/// The audit record of a change, as far as it is known before the change is proposed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditDraft {
    /// The same for every attempt of one request.
    pub event: AuditEventId,
    /// The node that received the request.
    pub node: NodeId,
    /// The id of that node's audit log. A node that lost its disk has another.
    pub log: String,
    /// The record as JSON. Like every audit record, it holds no secret.
    pub json: String,
}

/// A change that was applied and whose audit record is not known to be written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutboxEntry {
    /// The record.
    pub draft: Arc<AuditDraft>,
    /// The result of the change; never a refusal.
    pub outcome: Outcome,
}

impl StoredKey for AuditEventId {
    fn write(&self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(&self.0);
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self)
    }
}

impl State {
    /// All entries of the audit outbox.
    pub fn audit_outbox(&self) -> impl Iterator<Item = &Arc<OutboxEntry>> {
        self.tables.audit_outbox.values()
    }

    /// Returns `true` if the audit outbox has an entry for `event`.
    pub fn is_in_audit_outbox(&self, event: &AuditEventId) -> bool {
        self.tables.audit_outbox.contains_key(event)
    }

    /// Stores the record of a change, unless the change was refused.
    pub(crate) fn add_to_audit_outbox(&mut self, draft: &Arc<AuditDraft>, outcome: &Outcome) {
        if matches!(outcome, Outcome::Refused(_)) {
            return;
        }
        let entry = OutboxEntry {
            draft: draft.clone(),
            outcome: outcome.clone(),
        };
        self.tables.audit_outbox.put(draft.event, Arc::new(entry));
    }

    pub(crate) fn remove_from_audit_outbox(&mut self, events: &[AuditEventId]) {
        for event in events {
            self.tables.audit_outbox.remove(event);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, Directory, Level, Origin, Proposal, RegionClock, decode, encode};
    use kms_types::{DeploymentId, Incarnation, KeyId, KeyIdKind, ProposalId};

    fn apply(state: &mut State, index: u8, command: Command) -> Outcome {
        let proposal = Proposal {
            id: ProposalId::from_random([index; 16]),
            origin: Origin::Service { node: 1 },
            expect: None,
            command,
        };
        state.apply(index.into(), &decode(&encode(&proposal)).unwrap())
    }

    fn audited(event: u8, command: Command) -> Command {
        let draft = AuditDraft {
            event: AuditEventId([event; 16]),
            node: 1,
            log: "log".to_owned(),
            json: "{}".to_owned(),
        };
        Command::Audited {
            draft: draft.into(),
            command: Box::new(command),
        }
    }

    #[test]
    fn only_a_change_that_is_applied_leaves_its_record_until_it_is_acknowledged() {
        let mut state = State::new();
        let bootstrap = Command::Bootstrap {
            identity_key: None,
            deployment: DeploymentId::from_random([1; 16]),
            region: "us-east-1".parse().unwrap(),
            incarnation: Incarnation::from_random([2; 16]),
            directory: Directory::default(),
            domain_keys: Vec::new(),
            level: Level::NEWEST,
            clock: RegionClock::Real,
        };
        apply(&mut state, 1, bootstrap);
        let key = KeyId::from_parts(KeyIdKind::SingleRegion, [7; 16]);
        let refused = apply(&mut state, 2, audited(2, Command::CancelDeletion { key }));
        assert!(matches!(refused, Outcome::Refused(_)));
        assert_eq!(state.audit_outbox().count(), 0);

        let change = Command::ForgetServiceEvents { events: Vec::new() };
        assert_eq!(
            apply(&mut state, 3, audited(3, change.clone())),
            Outcome::Applied
        );
        let event = AuditEventId([3; 16]);
        let restored = State::restore(state.records()).unwrap();
        assert!(restored.is_in_audit_outbox(&event));

        let events = vec![event];
        apply(&mut state, 4, Command::AcknowledgeAuditRecords { events });
        assert_eq!(state.audit_outbox().count(), 0);
        // A repeated proposal has no second effect, and so no second record.
        apply(&mut state, 3, audited(3, change));
        assert_eq!(state.audit_outbox().count(), 0);
    }
}
