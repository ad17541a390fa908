//! Sends a seed's requests.

use futures::{StreamExt, stream};
use kms_client::{CallFailure, KmsClient};
use kms_types::Region;
use parking_lot::Mutex;
use std::{collections::BTreeMap, time::Duration};

use crate::{
    client::client_as,
    error::{Error, SeedError},
    layout::{Cluster, DataDir},
};

/// Longer than a gateway waits for an emulator, which may load its KMS only at the first key.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_CONCURRENT_ENTRIES: usize = 16;

/// The cluster and the account that a seed is applied to.
pub(super) struct Seeder<'a> {
    pub account: &'a str,
    pub dir: &'a DataDir,
    pub cluster: &'a Cluster,
    /// Each keeps its connections.
    pub clients: Mutex<BTreeMap<Region, KmsClient>>,
}

impl Seeder<'_> {
    pub(super) fn client(&self, region: &Region) -> KmsClient {
        let new = || client_as(self.account, &self.cluster.endpoint(), region, CALL_TIMEOUT);
        let mut clients = self.clients.lock();
        clients.entry(region.clone()).or_insert_with(new).clone()
    }
}

/// Finishes every task even if one fails, so that no key is created without its record.
pub(super) async fn concurrently<T>(
    tasks: Vec<impl Future<Output = Result<T, Error>>>,
) -> Result<Vec<T>, Error> {
    let results = stream::iter(tasks).buffered(MAX_CONCURRENT_ENTRIES);
    results.collect::<Vec<_>>().await.into_iter().collect()
}

pub(super) fn failed(name: &str, error: CallFailure) -> Error {
    let name = name.to_owned();
    SeedError::Call { name, error }.into()
}
