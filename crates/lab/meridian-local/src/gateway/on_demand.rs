//! Adds a Region when a request first names it (`local up --add-regions`).

use bytes::Bytes;
use http::Request;
use kms_types::Region;
use parking_lot::Mutex;
use std::{collections::BTreeSet, sync::Arc};

use super::{Pools, refusal::Refusal, route};
use crate::{layout::DataDir, regions::add_if_missing, snapshot::lock_layout};

pub(super) struct OnDemand {
    pub(super) dir: DataDir,
    /// A Region is routed to before it serves.
    unfinished: Mutex<BTreeSet<Region>>,
}

impl OnDemand {
    pub(super) fn new(dir: DataDir) -> Arc<Self> {
        Arc::new(Self {
            dir,
            unfinished: Mutex::default(),
        })
    }

    /// Returns when the Regions that the request is signed for, or replicates a key to, serve.
    pub(super) async fn prepare(
        self: &Arc<Self>,
        request: &Request<Bytes>,
        pools: &Pools,
    ) -> Result<(), Refusal> {
        for region in route::region(request)
            .into_iter()
            .chain(replica_region(request))
        {
            if pools.contains_key(&region) && !self.unfinished.lock().contains(&region) {
                continue;
            }
            self.unfinished.lock().insert(region.clone());
            // A task of its own, so that a client that hangs up leaves no half-added Region.
            let added = tokio::spawn(self.clone().add(region.clone())).await;
            let added = added.unwrap_or_else(|error| Err(error.to_string()));
            added.map_err(|reason| match pools.values().any(|it| it.is_down()) {
                true => Refusal::RegionUnavailable { region, reason },
                false => Refusal::RegionNotAdded { region, reason },
            })?;
        }
        Ok(())
    }

    async fn add(self: Arc<Self>, region: Region) -> Result<(), String> {
        let added = async {
            let _lock = lock_layout(&self.dir).await?;
            add_if_missing(&self.dir, &region).await
        };
        let added = added.await;
        self.unfinished.lock().remove(&region);
        added.map_err(|error| error.explain())
    }

    pub(super) fn is_adding(&self, region: &Region) -> bool {
        self.unfinished.lock().contains(region)
    }
}

fn replica_region(request: &Request<Bytes>) -> Option<Region> {
    route::operation(request.headers()).filter(|name| *name == "ReplicateKey")?;
    let input: serde_json::Value = serde_json::from_slice(request.body()).ok()?;
    input.get("ReplicaRegion")?.as_str()?.parse().ok()
}
