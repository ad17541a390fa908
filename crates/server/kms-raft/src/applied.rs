use crate::applied_changes::{self, AppliedChanges};
use crate::snapshot_format::{self, SnapshotError};
use crate::{Checkpoint, Entry, LeaderId, LogId, Peer, StoredMembership};
use kms_state::{Command, Outcome, State};
use kms_types::NodeId;
use openraft::{EntryPayload, Membership, vote::RaftLeaderId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The state after a group of entries: what reads are served from.
#[derive(Debug, Clone, Default)]
pub struct Applied {
    /// Index of the last applied entry; zero before the first.
    pub index: u64,
    /// Its full id.
    pub log_id: Option<LogId>,
    /// The newest applied membership.
    pub membership: StoredMembership,
    /// The state; cloning it is O(1).
    pub state: State,
    /// When this node applied the last entry that moved the state's time; none for a state that was
    /// read from a file.
    pub ticked_at: Option<Instant>,
    /// The last checkpoint that this process has applied.
    pub checkpoint: Option<Arc<Checkpoint>>,
    /// Grows with each entry that may change a key or an identity, so that a reader can tell when
    /// to read again. It includes the time, because a local cluster's reset reuses indexes.
    pub revision: u64,
}

impl Applied {
    pub(crate) fn new(mark: AppliedMark, state: State) -> Self {
        let index = mark.log_id.map_or(0, |id| id.index);
        Self {
            index,
            log_id: mark.log_id,
            membership: mark.membership,
            revision: index.wrapping_add(state.region_time().as_millis()),
            state,
            ticked_at: None,
            checkpoint: None,
        }
    }

    /// For how long the state's time has stood still here; zero if it has not moved here yet.
    pub fn since_tick(&self) -> Duration {
        self.ticked_at.map(|at| at.elapsed()).unwrap_or_default()
    }

    /// The state with which a Region goes on as one node, where all others are lost
    /// (docs/adr/0035-backups.md). Its log goes on at `index`.
    #[expect(
        clippy::expect_used,
        reason = "a membership is refused for a voter that is no node, and there is one of each"
    )]
    pub fn alone(node: NodeId, peer: Peer, index: u64, state: State) -> Self {
        // Terms begin anew with the history: the first leader must have a higher one than this.
        let log_id = LogId::new(LeaderId::new(0, node), index);
        let voters = vec![BTreeSet::from([node])];
        let membership =
            Membership::new(voters, BTreeMap::from([(node, peer)])).expect("the voter is a node");
        Self {
            index,
            log_id: Some(log_id),
            membership: StoredMembership::new(Some(log_id), membership),
            state,
            ..Self::default()
        }
    }

    /// Like [`Self::alone`], for several voters that all start from this state. Returns `None` if
    /// there are none.
    pub fn together(members: BTreeMap<NodeId, Peer>, index: u64, state: State) -> Option<Self> {
        let (node, peer) = members.first_key_value()?;
        let mut applied = Self::alone(*node, peer.clone(), index, state);
        let voters = vec![members.keys().copied().collect()];
        let membership = Membership::new(voters, members).ok()?;
        applied.membership = StoredMembership::new(applied.log_id, membership);
        Some(applied)
    }

    /// Returns the keys of the members' certificates, as far as they are pinned.
    pub fn member_keys(&self) -> BTreeSet<kms_crypto::KeyPin> {
        let nodes = self.membership.nodes();
        nodes.filter_map(|(_, peer)| peer.key).collect()
    }

    pub(crate) fn apply(&mut self, entry: Entry) -> Outcome {
        self.log_id = Some(entry.log_id);
        self.index = entry.log_id.index;
        match entry.payload {
            EntryPayload::Blank => Outcome::Applied,
            EntryPayload::Normal(proposal) => {
                let before = self.state.region_time();
                let outcome = self.state.apply(self.index, &proposal);
                if let Some(checkpoint) = Checkpoint::after_entry(self.index, before, &self.state) {
                    self.checkpoint = Some(Arc::new(checkpoint));
                }
                if !is_routine(&proposal.command) {
                    let now = self.state.region_time();
                    self.revision = self.index.wrapping_add(now.as_millis());
                }
                outcome
            }
            EntryPayload::Membership(membership) => {
                let before = self.member_keys();
                let members = self.membership.nodes().map(|(node, _)| *node);
                let staying = members.filter(|node| membership.get_node(node).is_some());
                self.state.keep_node_secrets_of(&staying.collect());
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
                let after = self.member_keys();
                self.state.replace_nodes(&before, &after);
                Outcome::Applied
            }
        }
    }

    /// Writes everything, as a snapshot has it.
    pub fn write_to(&self, out: impl Write) -> io::Result<()> {
        snapshot_format::write(self, out)
    }

    /// Reads what [`Self::write_to`] wrote, to its end and no further.
    pub fn read_from(input: impl Read) -> Result<Self, SnapshotError> {
        snapshot_format::read_once(input)
    }

    /// Writes what has changed since an earlier state of the same history.
    pub fn write_changes_since(&self, earlier: &Self, out: impl Write) -> io::Result<()> {
        applied_changes::write(self, earlier, out)
    }

    /// The state to which changes lead from this one, each those that follow the one before.
    pub fn followed_by(&self, changes: Vec<AppliedChanges>) -> Result<Self, SnapshotError> {
        let Some(mark) = changes.last().map(|last| last.mark.clone()) else {
            return Ok(self.clone());
        };
        let changes = changes.into_iter().flat_map(|link| link.changes);
        Ok(Self::new(mark, self.state.with_changes(changes)?))
    }

    pub(crate) fn mark(&self) -> AppliedMark {
        AppliedMark {
            log_id: self.log_id,
            membership: self.membership.clone(),
        }
    }
}

/// Returns `true` for what a Region writes all the time, even while no key or identity changes.
fn is_routine(command: &Command) -> bool {
    use Command::{AcknowledgeAuditRecords, ForgetServiceEvents, RecordPeerClock, RecordUsage};
    command.is_undated()
        || matches!(
            command,
            RecordUsage { .. }
                | RecordPeerClock { .. }
                | ForgetServiceEvents { .. }
                | AcknowledgeAuditRecords { .. }
        )
}

/// How far a stored state goes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct AppliedMark {
    pub(crate) log_id: Option<LogId>,
    pub(crate) membership: StoredMembership,
}
