//! Commits the root and service secrets that an operator has edited in this node's file, and warns
//! of those that are ignored. `kms-ops/src/iam/configured_secrets.rs` decides.

use kms_ops::iam::{self, ConfiguredSecret, FileSync, SecretStanding};
use kms_state::{Outcome, State};
use std::{collections::BTreeSet, time::Duration};

use super::access_keys::AccessKeys;
use crate::NodeConfig;

const RETRY_PAUSE: Duration = Duration::from_millis(100);

impl AccessKeys {
    /// Ends once the Region knows this node's file, which is read only at the start.
    pub(super) async fn sync_file(&self) {
        if self.settings.is_local {
            return;
        }
        // A witness has no domain keys, and serves no requests.
        self.group
            .until_state(|state| state.domain_keys().next().is_some())
            .await;
        self.group.until_floor().await;
        loop {
            match self.next_sync_step().await {
                FileSync::Done => return,
                FileSync::Wait => {}
                FileSync::Propose(command) => {
                    match self.group.propose(self.group.own_proposal(*command)).await {
                        Ok(Outcome::Applied) => continue,
                        outcome => {
                            tracing::debug!(?outcome, "the configured secrets are not recorded yet")
                        }
                    }
                }
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn next_sync_step(&self) -> FileSync {
        // In an older view, an edit that was recorded long ago would look new.
        let Ok(view) = self.group.read_view().await else {
            return FileSync::Wait;
        };
        self.keyring.follow(&view.state);
        let secrets = self.configured.secrets();
        self.with_env(|env| {
            iam::sync_configured_secrets(&view.state, env, self.group.node(), &secrets)
        })
    }

    pub(crate) fn standing(&self, state: &State, secret: &ConfiguredSecret<'_>) -> SecretStanding {
        // A local cluster writes its nodes' files itself.
        if self.settings.is_local {
            return SecretStanding::Seed;
        }
        let stored = self.with_env(|env| iam::access_key_signer(state, env, secret.id));
        secret.standing(state, self.group.node(), stored.as_ref())
    }

    pub(super) fn renewable_secrets(&self, state: &State) -> Vec<ConfiguredSecret<'_>> {
        let mut secrets = self.configured.secrets();
        secrets.retain(|secret| self.standing(state, secret).may_renew());
        secrets
    }

    /// The configuration of an invited Region is often a copy of the home's.
    pub(crate) fn copied_secret_alarm(&self, state: &State, config: &NodeConfig) -> Option<String> {
        let (home, _) = state.identity_home()?;
        let is_guest = config.invitation.is_some() && *home != config.region;
        let mut secrets = self.configured.secrets().into_iter();
        let copied =
            secrets.find(|it| is_guest && self.standing(state, it) == SecretStanding::Current)?;
        Some(format!(
            "the configuration has the secret of access key {}, with which this node's disk opens \
             every Region. Only the identity home needs it: remove `secret_access_key`, and restart \
             the node",
            copied.id
        ))
    }

    pub(super) fn file_alarms(&self, state: &State) -> BTreeSet<String> {
        let node = self.group.node();
        // The kit has replaced it, and nobody expects it to work.
        let is_replaced = |it: &ConfiguredSecret<'_>| {
            self.delivered
                .is_replaced(&marker_name(it.id), it.secret.as_bytes())
        };
        let alarm = |secret: &ConfiguredSecret<'_>| {
            let id = secret.id;
            Some(match self.standing(state, secret) {
                SecretStanding::Revived => revived_alarm(id),
                SecretStanding::Retired if is_replaced(secret) => return None,
                SecretStanding::Retired => format!(
                    "the identity home has another secret for access key {id}. The one in the \
                     configuration of node {node} is retired and refused: remove it, and restart \
                     the node"
                ),
                SecretStanding::Superseded => format!(
                    "the identity home has another secret for access key {id}. The one in the \
                     configuration of node {node} is ignored: remove it. If it \
                     was meant to replace the home's, that one still works: set a new secret on a \
                     node of the home, and restart it"
                ),
                SecretStanding::Edited => format!(
                    "node {node} has not committed its new secret for access key {id}, so the old \
                     one still works elsewhere: check that the node is unlocked and has a leader"
                ),
                SecretStanding::Current | SecretStanding::Seed | SecretStanding::NotComparable => {
                    return None;
                }
            })
        };
        let ids = self.configured.ids();
        let revived =
            ids.filter(|id| self.with_env(|env| iam::keeps_retired_secret(state, env, id)));
        let mut alarms: BTreeSet<_> = revived.map(|id| revived_alarm(id)).collect();
        alarms.extend(self.configured.secrets().iter().filter_map(alarm));
        alarms
    }
}

/// An id may have any characters.
pub(crate) fn marker_name(id: &str) -> String {
    format!(
        "secret-{}",
        hex::encode(kms_crypto::sha256(&[id.as_bytes()]))
    )
}

fn revived_alarm(id: &str) -> String {
    format!(
        "a retired secret of access key {id} works again, because an identity home of an earlier \
         release had it in its file: upgrade the home, and set a new secret there"
    )
}
