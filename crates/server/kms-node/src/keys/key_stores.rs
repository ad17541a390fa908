//! This node's way to custom key stores (docs/adr/0051). A call that needs one is decided on a
//! thread that may wait, and each cluster and proxy has a number of such threads: one that hangs
//! holds up its own calls and no others.

mod clusters;
mod for_call;
mod proxies;
mod upkeep;

use kms_engine::{group::Group, keyring::RegionKeyRing};
use kms_ops::{Error, key_stores::KeyStoreError};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};
use tokio_util::sync::CancellationToken;

use crate::{config::NodeConfig, keys::tokens::Logins, rates::Rates};
use clusters::Clusters;
use proxies::Proxies;

/// For one cluster or proxy: AWS's 1,800 calls a second, at the 35 ms that it allows for the way.
const THREADS_EACH: usize = 64;
/// For all: half of the runtime's, whose other half writes the log.
const THREADS: usize = 256;
/// How long a call waits for a thread.
const THREAD_DEADLINE: Duration = Duration::from_secs(1);

/// The clusters and proxies of the configuration.
pub(crate) struct CustomKeyStores {
    pub(crate) clusters: Arc<Clusters>,
    proxies: Proxies,
    group: Group,
    keyring: Arc<RegionKeyRing>,
    rates: Rates,
    /// By cluster id or endpoint, in lower case.
    threads: BTreeMap<String, Arc<Semaphore>>,
    /// For what this node's configuration does not name, and another's may.
    other_threads: Arc<Semaphore>,
    /// Threads give up when the node ends.
    ended: CancellationToken,
}

impl CustomKeyStores {
    /// Reads the certificates that the configuration names; nobody is called yet.
    pub(crate) fn open(
        config: &NodeConfig,
        keyring: Arc<RegionKeyRing>,
        logins: Arc<Logins>,
    ) -> Result<Self, String> {
        let clusters = config.hsm_clusters.iter().map(|cluster| &cluster.id);
        let names: Vec<_> = clusters
            .chain(config.xks_endpoints.iter().map(|proxy| &proxy.uri))
            .collect();
        let share = (THREADS / (names.len() + 1)).clamp(1, THREADS_EACH);
        let threads = names
            .iter()
            .map(|name| (name.to_ascii_lowercase(), Arc::new(Semaphore::new(share))));
        let group = logins.group.clone();
        Ok(Self {
            clusters: Arc::new(Clusters::open(
                &config.hsm_clusters,
                keyring.clone(),
                logins,
            )?),
            proxies: Proxies::open(config, group.clone(), keyring.clone())?,
            group,
            keyring,
            rates: Rates::new(&config.request_rates),
            threads: threads.collect(),
            other_threads: Arc::new(Semaphore::new(share)),
            ended: CancellationToken::new(),
        })
    }

    /// The right to wait for a store.
    pub(crate) async fn admit(
        &self,
        store: &str,
        backend: &str,
    ) -> Result<OwnedSemaphorePermit, Error> {
        // One that is being created has no rate yet, and gets no bucket (H1).
        let exists = self.group.applied().state.key_store(store).is_some();
        if exists && !self.rates.admit_key_store(store) {
            return Err(KeyStoreError::Throttled.into());
        }
        let threads = self
            .threads
            .get(&backend.to_ascii_lowercase())
            .unwrap_or(&self.other_threads);
        match timeout(THREAD_DEADLINE, threads.clone().acquire_owned()).await {
            Ok(Ok(permit)) => Ok(permit),
            _ => Err(Error::Internal(
                "too many requests are waiting for the custom key store",
            )),
        }
    }
}
