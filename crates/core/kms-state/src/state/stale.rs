//! Builds the views in which a local cluster simulates eventual consistency. They are never stored.

use kms_types::{GrantId, KeyId};

use super::State;
use crate::Grant;

impl State {
    /// Returns this state with the keys, aliases, grants and identities of `earlier`.
    ///
    /// Time, domain keys and stop orders stay current, and so do the grants in `visible`.
    pub fn with_resources_of(&self, earlier: &Self, visible: &[(KeyId, GrantId)]) -> Self {
        let mut view = self.clone();
        view.tables.keys = earlier.tables.keys.clone();
        view.tables.registers = earlier.tables.registers.clone();
        view.tables.aliases = earlier.tables.aliases.clone();
        view.tables.grants = earlier.tables.grants.clone();
        view.tables.identity = earlier.tables.identity.clone();
        for (key, id) in visible {
            if let (Some(grant), None) = (self.grant(key, id), earlier.grant(key, id)) {
                view.put_grant(Grant::clone(grant));
            }
        }
        view
    }
}
