//! The difference between a state and its restoration, for the plan of a recovery.
//!
//! The patterns here name every table and every field, so a new one does not compile until someone
//! has decided what a recovery does with it.

use kms_crypto::RecipientId;
use kms_types::{KeyId, Region};

use super::{Meta, State, StoredTable, Tables};

/// A change that a restoration makes, beyond those of every new incarnation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RestorationEffect {
    /// Messages to and from a Region flow again.
    IsolationEnds(Region),
    /// A custom key store must be connected again.
    KeyStoreDisconnected(String),
    /// The waiting period of a key's deletion starts again.
    DeletionRestarts(KeyId),
    /// A retired root key protects the Region again.
    RootKeyRevived(RecipientId),
    /// A table or field differs although it should be carried.
    NotCarried(&'static str),
}

impl State {
    /// Compares this state with the result of [`Self::restored`].
    pub fn restoration_effects(&self, restored: &Self) -> Vec<RestorationEffect> {
        let mut effects = Vec::new();
        macro_rules! tables {
            (carried: $($carried:ident),+; other: $($other:ident),+) => {
                let Tables { $($carried,)+ $($other: _,)+ } = &*self.tables;
                $(if restored.tables.$carried.changes_since($carried).next().is_some() {
                    effects.push(RestorationEffect::NotCarried(stringify!($carried)));
                })+
            };
        }
        tables! {
            carried: aliases, grants, identity, proposals, token_logins, destroyed_ids, usage,
                service_events, access_key_usage, audit_outbox, stop_orders, deployment_orders,
                profiles, undone_identities, seen_states, former_nodes, notices, readmissions,
                identity_proofs, takeovers, changed_parts, lost_parts, alarms, clock_setbacks,
                peer_clock_offsets, replaced_values, lost_revocations, former_homes;
            // Compared below.
            other: meta, keys, key_stores, successions,
                // The same rows, marked as restored or wrapped by the new root key.
                backing_keys, domain_keys,
                // These describe the files of the lost nodes.
                node_secrets,
                // The planner compares these with the other Regions' records.
                registers,
                // Positions and proofs end with their incarnation.
                record_evidence, peer_positions, proven_directories, signed_positions, leaderships,
                histories, identity_confirmations
        }
        if let Some((before, after)) = self.meta().zip(restored.meta()) {
            effects.extend(meta_effects(before, after));
        }

        let stores = self.key_stores();
        let changed = stores.filter(|it| restored.key_store(&it.id) != Some(it));
        effects.extend(changed.map(|it| RestorationEffect::KeyStoreDisconnected(it.id.clone())));
        let scheduled = restored.keys().filter(|key| key.lifecycle.is_scheduled());
        effects.extend(scheduled.map(|key| RestorationEffect::DeletionRestarts(key.id)));
        let revived = &self.succession().retired - &restored.succession().retired;
        effects.extend(revived.into_iter().map(RestorationEffect::RootKeyRevived));
        effects
    }
}

fn meta_effects(before: &Meta, after: &Meta) -> impl Iterator<Item = RestorationEffect> {
    let Meta {
        deployment,
        region,
        region_time,
        clock,
        level,
        revoked,
        isolated,
        // A new incarnation has its own.
        incarnation: _,
        directory: _,
        calendar: _,
        next: _,
        survey_open: _,
        votes: _,
        rolled_back: _,
    } = before;
    let is_carried = (deployment, region) == (&after.deployment, &after.region)
        && (region_time, clock) == (&after.region_time, &after.clock)
        && (level, revoked) == (&after.level, &after.revoked);
    let ended = isolated - &after.isolated;
    let ended = ended.into_iter().map(RestorationEffect::IsolationEnds);
    ended.chain((!is_carried).then_some(RestorationEffect::NotCarried("meta")))
}
