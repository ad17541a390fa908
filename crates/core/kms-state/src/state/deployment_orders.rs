//! Authorities, operator revocations, node addresses and thefts (rule 17).
//!
//! Rows share their sequence numbers with stop orders, so that one exchange carries both. They are
//! never deleted: a Region that was away verifies each trust root by the one before it.

use kms_types::{Region, Timestamp};
use std::{collections::BTreeMap, sync::Arc};

use super::{State, table::Table};
use crate::{DeploymentFact, DeploymentOrder, NodeAddresses, OperatorKey, TheftId, TrustRoot};

pub(super) type DeploymentOrders = Table<b't', u64, Arc<DeploymentOrder>>;

impl State {
    /// Returns all orders about the deployment with their sequence numbers, oldest first.
    pub fn deployment_orders(&self) -> impl DoubleEndedIterator<Item = (u64, &DeploymentOrder)> {
        let rows = self.tables.deployment_orders.iter();
        rows.map(|(sequence, order)| (*sequence, &**order))
    }

    /// Returns `None` until a recovery kit is registered.
    pub fn trust_root(&self) -> Option<&TrustRoot> {
        self.newest_facts().find_map(|fact| match fact {
            DeploymentFact::Trust(root) => Some(&**root),
            _ => None,
        })
    }

    /// Returns the newest announcement for the current incarnation of a Region.
    pub fn announced_addresses(&self, region: &Region) -> Option<&NodeAddresses> {
        let incarnation = self.directory()?.voters.get(region)?.incarnation;
        self.newest_facts().find_map(|fact| match fact {
            DeploymentFact::Addresses(known) if known.incarnation == incarnation => Some(known),
            _ => None,
        })
    }

    /// Returns the revoked operators, including those that were revoked without a signed order.
    pub fn revoked_operators(&self) -> BTreeMap<OperatorKey, Timestamp> {
        let revoked = self.meta().map(|meta| meta.revoked.clone());
        revoked.unwrap_or_default()
    }

    /// Returns `true` if this Region has the order, or one that supersedes it.
    pub fn has_deployment_order(&self, order: &DeploymentOrder) -> bool {
        use DeploymentFact::{Addresses, Revocation, Trust};
        let mut orders = self.deployment_orders();
        orders.any(|(_, known)| match (&known.fact, &order.fact) {
            (Trust(known), Trust(new)) => known.version >= new.version,
            (Revocation(key), Revocation(new)) => key == new && known.issued_at <= order.issued_at,
            (Addresses(known), Addresses(new)) => {
                known.incarnation == new.incarnation && known >= new
            }
            _ => known.signed.order == order.signed.order && known.fact == order.fact,
        })
    }

    /// Stores verified orders, and revocations that have no signed order.
    pub fn apply_deployment_orders(
        &mut self,
        orders: &[DeploymentOrder],
        revoked: &BTreeMap<OperatorKey, Timestamp>,
    ) {
        let Some(mut meta) = self.meta().cloned() else {
            return;
        };
        let mut revoked: Vec<_> = revoked.clone().into_iter().collect();
        for order in orders {
            if meta.level < order.fact.level() || self.has_deployment_order(order) {
                continue;
            }
            if let DeploymentFact::Revocation(key) = order.fact {
                revoked.push((key, order.issued_at));
            }
            let sequence = self.stop_sequence() + 1;
            let rows = &mut self.tables.deployment_orders;
            rows.put(sequence, Arc::new(order.clone()));
            if let DeploymentFact::Theft(report) = &order.fact {
                self.note_theft(TheftId::of(&order.signed), report);
            }
        }
        for (key, at) in revoked {
            let since = meta.revoked.entry(key).or_insert(at);
            *since = at.min(*since);
        }
        self.put_meta(meta);
    }

    fn newest_facts(&self) -> impl Iterator<Item = &DeploymentFact> {
        self.deployment_orders().rev().map(|(_, order)| &order.fact)
    }
}
