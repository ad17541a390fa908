//! Pins the members' keys: the leader asks each member for its key, at the address where the Region
//! reaches it, and writes all of them into the members' list at once
//! (docs/adr/0032-membership-is-access.md).
//!
//! A Region does this once after it was created, or after its nodes were upgraded from a release
//! that pinned none. Whoever is added later comes with its key.

use super::{ChangeError, Group};
use futures::future::join_all;
use kms_crypto::KeyPin;
use kms_raft::Peer;
use kms_transport::CallError;
use kms_types::NodeId;
use openraft::ChangeMembers;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{Instant, sleep};

/// Between two looks at the list.
const PAUSE: Duration = Duration::from_millis(500);
/// Longest wait for a member's key.
const KEY_TIMEOUT: Duration = Duration::from_secs(1);
/// How often the log says that keys cannot be pinned.
const REMIND_EVERY: Duration = Duration::from_secs(600);

/// Pins keys while this node leads, until it is dropped.
pub async fn run_pinning(group: Group) {
    let mut said: Option<Instant> = None;
    loop {
        group.until_leader().await;
        let seen = group.applied().index;
        match group.pin_members().await {
            Ok(Pinned::All) => {
                said = None;
                // Members come with entries.
                if group.unpinned_members() == 0 {
                    group.until_entry_after(seen).await;
                }
            }
            Ok(Pinned::Silent(node)) if said.is_none_or(|at| at.elapsed() > REMIND_EVERY) => {
                said = Some(Instant::now());
                tracing::warn!(
                    node,
                    "cannot pin the members' keys until this node reports its key: start it with \
                     this release, or remove it"
                );
            }
            Ok(Pinned::Silent(_)) => {}
            // The next round finds out what became of it.
            Err(error) => tracing::debug!(%error, "keys are not pinned yet"),
        }
        sleep(PAUSE).await;
    }
}

/// What is known of the members' keys.
enum Pinned {
    All,
    /// This member does not say its key.
    Silent(NodeId),
}

impl Group {
    /// How many members have no pinned key.
    pub fn unpinned_members(&self) -> usize {
        let members = self.core.members();
        members.values().filter(|peer| peer.key.is_none()).count()
    }

    /// Returns a member's pinned key. Until the keys are pinned, it asks the member, as pinning
    /// will.
    pub async fn member_key(&self, node: NodeId) -> Option<KeyPin> {
        let peer = self.core.peer(node)?;
        match peer.key {
            Some(key) => Some(key),
            None if node == self.core.node => Some(self.core.key),
            None => self.core.client.key(node, &peer, KEY_TIMEOUT).await.ok(),
        }
    }

    async fn pin_members(&self) -> Result<Pinned, ChangeError> {
        // A member that is removed and added meanwhile must not get its earlier place back.
        let Ok(_alone) = self.changes.try_write() else {
            return Ok(Pinned::All);
        };
        let members = self.core.members();
        let Some(own) = members.get(&self.core.node) else {
            return Ok(Pinned::All);
        };
        let missing = members.iter().filter(|(_, peer)| peer.key.is_none());
        let missing: Vec<(&NodeId, &Peer)> =
            missing.filter(|(id, _)| **id != self.core.node).collect();
        // Who leads was elected by the others, so its own key is the one they know, or it is alone.
        if missing.is_empty() && own.key == Some(self.core.key) {
            return Ok(Pinned::All);
        }
        let asked = missing.iter().map(async |(id, peer)| {
            let answer = self.core.client.key(**id, peer, KEY_TIMEOUT).await;
            (**id, answer.ok())
        });
        let mut keys: BTreeMap<NodeId, KeyPin> = BTreeMap::from([(self.core.node, self.core.key)]);
        for (id, key) in join_all(asked).await {
            match key {
                Some(key) => drop(keys.insert(id, key)),
                // All or none, so that the list either is enforced or is not.
                None => return Ok(Pinned::Silent(id)),
            }
        }
        let pinned = members.iter().filter_map(|(id, peer)| {
            let key = Some(*keys.get(id)?);
            Some((
                *id,
                Peer {
                    key,
                    ..peer.clone()
                },
            ))
        });
        let change = ChangeMembers::SetNodes(pinned.collect());
        self.written(|| self.core.raft.change_membership(change.clone(), true))
            .await?;
        tracing::info!(nodes = ?keys.keys(), "the members' keys are pinned");
        Ok(Pinned::All)
    }

    /// The key of a node that is to be added; none while the members' own are not pinned. Waits for
    /// the node: it may be starting.
    pub(super) async fn key_of(
        &self,
        node: NodeId,
        peer: &Peer,
        deadline: Instant,
    ) -> Result<Option<KeyPin>, ChangeError> {
        if self.unpinned_members() > 0 {
            return Ok(None);
        }
        loop {
            let client = &self.core.client;
            let why = match client.certified_key(node, peer, KEY_TIMEOUT).await {
                Ok(key) => return Ok(Some(key)),
                // A thief can certify any key with an issuer, as a member renews its own.
                Err(CallError::OtherKey) => match client.key(node, peer, KEY_TIMEOUT).await {
                    Ok(key) if self.applied().state.is_former_node(&key) => return Ok(Some(key)),
                    Ok(_) => {
                        return Err(ChangeError::Refused(format!(
                            "the node at `{}` has a new key with a certificate from an issuer. If \
                             it is yours, run `meridian cert renew` for its certificate",
                            peer.cluster
                        )));
                    }
                    Err(error) => error.to_string(),
                },
                Err(error) => error.to_string(),
            };
            if Instant::now() >= deadline {
                return Err(ChangeError::Refused(format!(
                    "cannot get the key of node {node} at `{}`: {why}. Start it first",
                    peer.cluster
                )));
            }
            sleep(PAUSE).await;
        }
    }
}
