//! The state itself: persistent maps that share structure between versions, so that a read view is
//! O(1) to take.
//!
//! Every table is a file of its own, with its indexes and with what [`State`] says about it. A new
//! one is a line in the list below and a file; snapshots, the state hash and restoring follow from
//! the list.

mod alarms;
mod aliases;
mod ancestry;
mod audit_outbox;
mod clock_setbacks;
mod deployment_orders;
mod domain_keys;
mod evidence;
mod grants;
mod histories;
mod iam;
mod identity_proof;
mod identity_safety;
mod key_stores;
mod keys;
mod lost_changes;
mod lost_revocations;
mod meta;
mod node_secrets;
mod notices;
mod positions;
mod profile;
mod proposals;
mod readmissions;
mod registers;
mod restoration;
mod restoration_effects;
mod service_events;
mod stale;
mod stop_orders;
mod table;
mod takeovers;
mod thefts;
mod usage;

pub use alarms::{AlarmKind, StoredAlarm};
pub use ancestry::{SeenRole, SeenState};
pub use audit_outbox::{AuditDraft, AuditEventId, OutboxEntry};
pub use clock_setbacks::{ClockStamp, PeerClockOffset};
pub use grants::named_grant_id;
pub use histories::{History, HistoryOrigin};
pub use identity_proof::IdentityProof;
pub use identity_safety::{IdentityConfirmations, IdentitySafety};
pub use key_stores::InStore;
pub use keys::Deadline;
pub(crate) use meta::{DirectoryRegister, Meta};
pub use notices::{BackupMark, Notice};
pub(crate) use proposals::Remembered;
pub use readmissions::NodeReadmission;
pub use restoration::{Restoration, RestoredKeys, RestoredPlace};
pub use restoration_effects::RestorationEffect;
pub(crate) use table::{Record, StoredTable, changes_between};
pub use takeovers::Takeover;

use kms_crypto::Sha256;
use std::{
    collections::BTreeMap,
    ops::{Deref, DerefMut},
    sync::Arc,
};

use crate::{Change, DecodeError, Identity, Rules, Sound};

/// Tables that change although nobody asks for anything: the clock and the positions of histories,
/// what is remembered for a while, and when keys were last used.
const BOOKKEEPING: [u8; 15] = [
    clock_setbacks::Setbacks::BYTE,
    clock_setbacks::PeerClockOffsets::BYTE,
    lost_revocations::FormerHomes::BYTE,
    audit_outbox::AuditOutbox::BYTE,
    identity_proof::IdentityProofs::BYTE,
    identity_safety::Confirmations::BYTE,
    key_stores::TokenLogins::BYTE,
    positions::PositionsOfPeers::BYTE,
    meta::MetaTable::BYTE,
    positions::SignedPositions::BYTE,
    positions::Leaderships::BYTE,
    proposals::Proposals::BYTE,
    usage::Usage::BYTE,
    service_events::ServiceEvents::BYTE,
    usage::AccessKeyUsages::BYTE,
];

/// One Region's replicated state. `clone` is O(1).
#[derive(Debug, Clone)]
pub struct State {
    tables: Version,
    /// Log index of the entry that is applied at the moment.
    applying: u64,
    /// No part of what is stored or hashed.
    rules: &'static dyn Rules,
    /// Set on a node's views only; neither stored nor hashed. See [`Self::with_lease_age`].
    lease_age_ms: Option<u64>,
}

impl Default for State {
    fn default() -> Self {
        Self {
            tables: Version::default(),
            applying: 0,
            rules: &Sound,
            lease_age_ms: None,
        }
    }
}

table::tables! {
    /// All that a Region keeps, in the order of the stored form.
    struct Tables {
        aliases: aliases::Aliases,
        key_stores: key_stores::KeyStores,
        domain_keys: domain_keys::DomainKeys,
        record_evidence: evidence::RecordEvidence,
        grants: grants::Grants,
        peer_positions: positions::PositionsOfPeers,
        identity: Identity,
        keys: keys::Keys,
        proven_directories: evidence::ProvenDirectories,
        meta: meta::MetaTable,
        signed_positions: positions::SignedPositions,
        leaderships: positions::Leaderships,
        proposals: proposals::Proposals,
        token_logins: key_stores::TokenLogins,
        registers: registers::Registers,
        backing_keys: key_stores::BackingKeys,
        destroyed_ids: keys::DestroyedIds,
        usage: usage::Usage,
        service_events: service_events::ServiceEvents,
        access_key_usage: usage::AccessKeyUsages,
        audit_outbox: audit_outbox::AuditOutbox,
        successions: domain_keys::Successions,
        histories: histories::Histories,
        alarms: alarms::Alarms,
        clock_setbacks: clock_setbacks::Setbacks,
        identity_confirmations: identity_safety::Confirmations,
        peer_clock_offsets: clock_setbacks::PeerClockOffsets,
        changed_parts: lost_changes::ChangedParts,
        lost_parts: lost_changes::LostParts,
        replaced_values: lost_revocations::ReplacedValues,
        lost_revocations: lost_revocations::LostRevocations,
        identity_proofs: identity_proof::IdentityProofs,
        former_homes: lost_revocations::FormerHomes,
        takeovers: takeovers::Takeovers,
        node_secrets: node_secrets::NodeSecrets,
        stop_orders: stop_orders::StopOrders,
        deployment_orders: deployment_orders::DeploymentOrders,
        profiles: profile::Profiles,
        undone_identities: lost_changes::UndoneIdentities,
        seen_states: ancestry::SeenStates,
        former_nodes: ancestry::FormerNodes,
        notices: notices::Notices,
        readmissions: readmissions::Readmissions,
    }
}

/// The tables as one entry left them, behind one pointer: every call takes a view and drops it.
/// Whoever changes a version that others look at gets a new list of tables, which share their rows
/// with the old one.
#[derive(Debug, Clone, Default)]
struct Version(Arc<Tables>);

impl Deref for Version {
    type Target = Tables;

    fn deref(&self) -> &Tables {
        &self.0
    }
}

impl DerefMut for Version {
    fn deref_mut(&mut self) -> &mut Tables {
        Arc::make_mut(&mut self.0)
    }
}

impl State {
    /// The empty state, before the Region is bootstrapped.
    pub fn new() -> Self {
        Self::default()
    }

    /// The rules that this state, and the leader who reads it, go by.
    pub fn rules(&self) -> &'static dyn Rules {
        self.rules
    }

    /// Goes by other rules from now on. For the checkers: every node of a deployment has to follow
    /// the same, and a state that is made or restored follows [`Sound`].
    pub fn follow(&mut self, rules: &'static dyn Rules) {
        self.rules = rules;
    }

    /// Entries from here on have this log index.
    pub(crate) fn begin(&mut self, index: u64) {
        self.applying = index;
    }

    /// About how many records there are. Takes no time.
    pub fn record_count(&self) -> u64 {
        self.tables.record_count() as u64
    }

    /// Every record of the state in key order: the content of a snapshot.
    pub fn records(&self) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> + '_ {
        self.tables.records()
    }

    /// What has to be written over the records of an earlier state to have this one. Takes time in
    /// proportion to that, and not to the state, as long as both are of one process.
    pub fn changes_since<'a>(&'a self, earlier: &'a Self) -> impl Iterator<Item = Change> {
        self.tables.changes_since(&earlier.tables, &[])
    }

    /// True when somebody would miss what was changed since an earlier state: keys, what belongs to
    /// them, identities, what Regions have agreed on.
    pub fn has_lasting_changes_since(&self, earlier: &Self) -> bool {
        let mut changes = self.tables.changes_since(&earlier.tables, &BOOKKEEPING);
        changes.next().is_some()
    }

    /// True when such a record of an earlier state is gone or another one here. It may have held
    /// what is not to be found on a disk any more.
    pub fn has_superseded(&self, earlier: &Self) -> bool {
        let mut way_back = earlier.tables.changes_since(&self.tables, &BOOKKEEPING);
        way_back.any(|change| change.value.is_some())
    }

    /// The state that [`Self::changes_since`] was asked of, made from the earlier one. Of several
    /// changes of one record the last counts.
    pub fn with_changes(
        &self,
        changes: impl IntoIterator<Item = Change>,
    ) -> Result<Self, DecodeError> {
        let changed = changes.into_iter().map(|change| (change.key, change.value));
        let changed: BTreeMap<Vec<u8>, Option<Vec<u8>>> = changed.collect();
        let kept = self.records().filter(|(key, _)| !changed.contains_key(key));
        let written = changed
            .iter()
            .filter_map(|(key, value)| Some((key.clone(), value.clone()?)));
        Self::restore(kept.chain(written))
    }

    /// SHA-256 over all records: equal applied index means equal hash (invariant A3).
    pub fn hash(&self) -> [u8; 32] {
        self.hash_and_count().0
    }

    /// The hash and the exact number of records, in one pass over them.
    pub fn hash_and_count(&self) -> ([u8; 32], u64) {
        hash_records(&mut self.records())
    }

    /// SHA-256 over keys, identities and agreements, without the tables that only keep time and
    /// usage. Releases have differed in such bookkeeping, which is no reason to stop a node.
    pub fn lasting_hash(&self) -> [u8; 32] {
        let is_lasting =
            |(key, _): &Record| key.first().is_none_or(|table| !BOOKKEEPING.contains(table));
        hash_records(&mut self.records().filter(is_lasting)).0
    }

    /// Rebuilds a state from its records, in any order.
    pub fn restore(
        records: impl IntoIterator<Item = (Vec<u8>, Vec<u8>)>,
    ) -> Result<Self, DecodeError> {
        Self::restore_from(&mut records.into_iter())
    }

    /// Not generic, so that it is compiled once.
    fn restore_from(records: &mut dyn Iterator<Item = Record>) -> Result<Self, DecodeError> {
        let mut tables = Tables::default();
        for (key, value) in records {
            tables.restore(&key, &value)?;
        }
        // What one table derives from another waits until all rows are there.
        tables.keys.index_deadlines(tables.meta.region());
        let keys = &tables.keys;
        tables
            .grants
            .schedule_sweep_without(|key| keys.contains(key));
        Ok(Self {
            tables: Version(Arc::new(tables)),
            ..Self::default()
        })
    }
}

/// Returns the hash and the number of the records.
fn hash_records(records: &mut dyn Iterator<Item = Record>) -> ([u8; 32], u64) {
    let mut count = 0;
    let mut hash = Sha256::default();
    for (key, value) in records {
        count += 1;
        // Lengths first: no two lists of records give the same bytes.
        for part in [&key, &value] {
            hash.update(&(part.len() as u64).to_be_bytes());
            hash.update(part);
        }
    }
    (hash.finalize(), count)
}
