//! Which key a call needs in the Region that takes over. This does not depend on any policy, so it
//! is also known for calls that cannot be replayed.

use kms_types::{GrantOperation, KeyId};

use super::{
    Judge,
    cause::Cause,
    verdict::{ACCESS_DENIED, Doubt, NOT_FOUND, Obstacle, Outcome},
};
use crate::{account::Key, mend::Change, traffic::Call};

impl Judge<'_> {
    /// Returns a finding if the call succeeded and its key does not exist there.
    pub(super) fn missing_key(&self, call: &Call, doubt: &Doubt) -> Option<Outcome> {
        let original = self.lost.keys.get(&call.key.key)?;
        let id = self.key_there(call, original);
        let may_exist = original.is_aws_managed
            || self.successor.keys.contains_key(&id)
            || self.successor.unreadable_keys.contains(&id);
        let may_need_another = matches!(doubt, Doubt::ForeignKey | Doubt::AliasMoved);
        if may_exist
            || may_need_another
            || call.recorded_error.is_some()
            || self.successor.is_disabled
        {
            return None;
        }
        let obstacle = match id.is_multi_region() {
            true => self.no_replica(id),
            false => self.no_key(call, original),
        };
        Some(Outcome::Stops {
            error: call.key_id.as_ref().map_or(ACCESS_DENIED, |_| NOT_FOUND),
            obstacles: vec![obstacle],
            moved: None,
        })
    }

    /// The key that the call needs there, whether that exists or not.
    pub(super) fn key_there(&self, call: &Call, original: &Key) -> KeyId {
        use GrantOperation as O;
        let Judge {
            successor, loss, ..
        } = self;
        let own = call.key.key;
        if loss.is_copied(call) {
            // A service encrypts its copy anew, under any key of that Region.
            let replica = successor.keys.contains_key(&own).then_some(&own);
            let namesake = self
                .aliases
                .get(&(&call.key.region, own))
                .into_iter()
                .flatten()
                .find_map(|alias| successor.aliases.get(alias));
            return *loss
                .copies
                .get(&own)
                .or(replica)
                .or(namesake)
                .unwrap_or(&own);
        }
        // New data may be sealed under any key. All else needs the material that was used before.
        let seals = matches!(call.operation, O::Encrypt | O::ReEncryptTo | O::DescribeKey)
            || call.operation.as_str().starts_with("GenerateDataKey");
        let is_alike = |id: &KeyId| {
            successor
                .keys
                .get(id)
                .is_none_or(|key| key.spec == original.spec)
        };
        call.alias()
            .and_then(|alias| successor.aliases.get(alias).copied())
            .filter(|id| seals && is_alike(id))
            .unwrap_or(own)
    }

    pub(super) fn no_key(&self, call: &Call, original: &Key) -> Obstacle {
        let key = call.key.key;
        let to = &self.loss.to;
        if self.loss.is_copied(call) {
            let fact = format!(
                "{key} has no replica in {to}, and no key there shares an alias with it; if \
                 copies use another key, specify it with --copy"
            );
            return Obstacle::new(
                Cause::ServiceCopy,
                fact,
                Change::KeyForCopies { key }.into(),
            );
        }
        let (cause, fact) = match original.is_in_custom_store() {
            true => (
                Cause::Unavailable,
                format!("{key} is in a custom key store, whose keys cannot be multi-Region"),
            ),
            false => (
                Cause::SingleRegionKey,
                format!("{key} is a single-Region key"),
            ),
        };
        Obstacle::new(cause, fact, Change::NewKey { key }.into())
    }

    pub(super) fn wrong_alias(&self, alias: &str, key: KeyId) -> Obstacle {
        let to = &self.loss.to;
        let fact = match self.successor.aliases.get(alias) {
            Some(other) => format!("{alias} points to {other} in {to}, instead of {key}"),
            None => format!("{alias} does not exist in {to}"),
        };
        let name = alias.to_owned();
        Obstacle::new(Cause::Alias, fact, Change::Alias { name, key }.into())
    }

    pub(super) fn no_replica(&self, key: KeyId) -> Obstacle {
        let fact = format!("{key} has no replica in {}", self.loss.to);
        Obstacle::new(Cause::NoReplica, fact, Change::Replica { key }.into())
    }
}
