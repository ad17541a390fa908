//! What the Region's leader does for custom key stores: ConnectCustomKeyStore takes a store from
//! CONNECTING to CONNECTED or FAILED, a token destroys what deleted keys stood for, and a proxy is
//! asked for its health. All of it follows from the state, so that the next leader goes on.

use kms_engine::{entropy::OsEntropy, rounds::next_round};
use kms_ops::key_stores::StoreFault;
use kms_pkcs11::Operation;
use kms_state::{Backend, Command, KeyStore, KeyStoreChange, State};
use kms_types::{ConnectionState, Entropy, RequestId};
use kms_xks::RequestMetadata;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use super::CustomKeyStores;
use crate::telemetry::task_alarms;

const INTERVAL: Duration = Duration::from_millis(500);
/// Between two health checks, and after a key could not be destroyed.
const LONG_PAUSE: Duration = Duration::from_secs(60);

impl CustomKeyStores {
    /// Runs until it is dropped. Each store has a task of its own, so that none waits for another.
    pub(crate) async fn upkeep(self: Arc<Self>) {
        let _ends = self.ended.clone().drop_guard();
        // By the store's id and revision: what was begun for an earlier one is given up.
        let mut tasks: BTreeMap<(String, u64), AbortOnDropHandle<()>> = BTreeMap::new();
        loop {
            next_round(INTERVAL).await;
            self.clusters.close_unused();
            let mut before = std::mem::take(&mut tasks);
            let seen = self.group.applied().index;
            if self.group.applied().state.key_stores().next().is_none() {
                drop(before);
                // A store comes with an entry.
                self.group.until_entry_after(seen).await;
                continue;
            }
            if !self.group.is_leader() {
                continue;
            }
            let state = self.group.applied().state.clone();
            for store in state.key_stores().filter(|store| has_work(&state, store)) {
                let name = (store.id.clone(), store.revision);
                let start =
                    || AbortOnDropHandle::new(tokio::spawn(self.clone().work(store.clone())));
                let running = before.remove(&name).filter(|task| !task.is_finished());
                tasks.insert(name, running.unwrap_or_else(start));
            }
        }
    }

    async fn work(self: Arc<Self>, store: KeyStore) {
        self.keyring.follow(&self.group.applied().state);
        match (store.state, &store.backend) {
            (ConnectionState::Connecting, _) => self.connect(&store).await,
            (_, Backend::Cluster { .. }) => self.destroy_discarded(&store).await,
            (_, Backend::Proxy(_)) => {
                sleep(LONG_PAUSE).await;
                // As in AWS the store stays CONNECTED, and serves as soon as its proxy does.
                let checked = self.health(&store, "KmsHealthCheck").await;
                task_alarms::observe(&format!("reach the proxy of {}", store.id), &checked);
                if let Err(fault) = checked {
                    tracing::warn!(store = store.id, %fault, "a health check has failed");
                }
            }
        }
    }

    async fn connect(&self, store: &KeyStore) {
        let reached = match store.backend {
            Backend::Cluster { .. } => self
                .clusters
                .run(store, Operation::Random(1))
                .await
                .map(drop),
            Backend::Proxy(_) => self.health(store, "ConnectCustomKeyStore").await,
        };
        let next = match reached {
            Ok(()) => store.entering(ConnectionState::Connected),
            Err(fault) => {
                tracing::warn!(store = store.id, %fault, "cannot connect a custom key store");
                KeyStore {
                    state: ConnectionState::Failed,
                    error: Some(fault.connection_error()),
                    ..store.next()
                }
            }
        };
        self.propose(KeyStoreChange::Put(next)).await;
    }

    async fn health(&self, store: &KeyStore, operation: &str) -> Result<(), StoreFault> {
        let id = RequestId::from_random((&mut OsEntropy as &mut dyn Entropy).array());
        let metadata = RequestMetadata {
            kms_request_id: id.to_string(),
            kms_operation: operation.into(),
            ..RequestMetadata::default()
        };
        let (client, caller) = self.proxies.of(store, metadata)?;
        client.health(&caller).await
    }

    /// An old state will do: a key that is deleted never comes back (D3).
    async fn destroy_discarded(&self, store: &KeyStore) {
        let discarded: Vec<_> = {
            let state = &self.group.applied().state;
            let keys = state.discarded_keys(&store.id).take(64);
            keys.map(|(key, label)| (key, label.to_owned())).collect()
        };
        let mut has_failed = false;
        for (key, label) in discarded {
            let removed = self.clusters.run(store, Operation::DestroyKey(label)).await;
            task_alarms::observe(&format!("remove deleted keys from {}", store.id), &removed);
            match removed {
                Ok(_) => self.propose(KeyStoreChange::ForgetKey(key)).await,
                Err(fault) => {
                    tracing::warn!(%key, %fault, "a deleted key is not removed from the token yet");
                    has_failed = true;
                }
            }
        }
        if has_failed {
            sleep(LONG_PAUSE).await;
        }
    }

    /// What does not take effect is still to be done in the next round.
    async fn propose(&self, change: KeyStoreChange) {
        let proposal = self.group.own_proposal(Command::KeyStore(Box::new(change)));
        if let Err(error) = self.group.propose(proposal).await {
            tracing::info!(%error, "a change to a custom key store is delayed");
        }
    }
}

fn has_work(state: &State, store: &KeyStore) -> bool {
    match (store.state, &store.backend) {
        (ConnectionState::Connecting, _) | (ConnectionState::Connected, Backend::Proxy(_)) => true,
        (ConnectionState::Connected, _) => state.discarded_keys(&store.id).next().is_some(),
        _ => false,
    }
}
