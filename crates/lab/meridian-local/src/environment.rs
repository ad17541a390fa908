//! The cluster that an experiment or a benchmark runs on: one of its own, which ends with it, or
//! the one that runs anyway.

use kms_os::system::OsEntropy;
use kms_types::Region;
use parking_lot::RwLock;
use std::{net::SocketAddr, sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;

use crate::{
    error::Error,
    generate::{self, wipe},
    identities,
    layout::{Cluster, DataDir, RegionPlan},
    links::Carriage,
    running::{self, Running},
    spec::ClusterSpec,
    supervisor::Restart,
};

/// Generous: nine nodes of a debug build share this machine's processors with everything else.
const UP_TIMEOUT: Duration = Duration::from_secs(120);

/// A cluster to work on.
pub struct Environment {
    /// Its directory.
    pub dir: DataDir,
    /// What it consists of; nodes can be replaced.
    cluster: RwLock<Arc<Cluster>>,
    own: Option<Running>,
}

impl Environment {
    /// Makes and starts a cluster that ends with whoever asked for it. Faults of the network need a
    /// `carriage` by the supervisor; benchmarks go without, because it costs.
    pub async fn temporary(
        dir: DataDir,
        spec: &ClusterSpec,
        carriage: Carriage,
        interrupt: &CancellationToken,
    ) -> Result<Self, Error> {
        let cluster = generate::create(&dir, spec, &mut OsEntropy)?;
        // A node that dies by itself is a finding: nobody may start it again.
        let running = running::start(&dir, cluster, Restart::Never, carriage).await?;
        let serving = async {
            running.serves(UP_TIMEOUT, |_| {}).await?;
            // Nodes serve before that, but a Region without the identity key could not take over
            // from a home that an experiment takes away.
            identities::everywhere(&dir, &running.cluster, UP_TIMEOUT).await
        };
        let served = interrupt.run_until_cancelled(serving).await;
        if let Err(error) = served.unwrap_or(Err(Error::Interrupted)) {
            running.stop().await;
            return Err(error);
        }
        Ok(Self {
            dir,
            cluster: RwLock::new(running.cluster.clone()),
            own: Some(running),
        })
    }

    /// Uses the cluster in `dir`, which runs already and goes on afterwards.
    pub fn running(dir: DataDir) -> Result<Self, Error> {
        let cluster = RwLock::new(Arc::new(Cluster::open(&dir)?));
        Ok(Self {
            dir,
            cluster,
            own: None,
        })
    }

    /// What the cluster consists of now.
    pub fn cluster(&self) -> Arc<Cluster> {
        self.cluster.read().clone()
    }

    /// One of its Regions.
    pub fn region(&self, name: &Region) -> Option<RegionPlan> {
        self.cluster().region(name).cloned()
    }

    /// Looks at it anew, after a change of its nodes or Regions.
    pub fn refresh(&self) -> Result<(), Error> {
        let now = Arc::new(Cluster::open(&self.dir)?);
        *self.cluster.write() = now;
        Ok(())
    }

    /// True if the cluster ends with whoever asked for it.
    pub fn is_temporary(&self) -> bool {
        self.own.is_some()
    }

    /// The data Regions.
    pub fn data_regions(&self) -> Vec<Region> {
        self.cluster()
            .data_regions()
            .map(|region| region.name.clone())
            .collect()
    }

    /// The API addresses of a Region's nodes.
    pub fn nodes(&self, region: &Region) -> Vec<SocketAddr> {
        self.cluster()
            .region(region)
            .map(|r| r.nodes.iter().map(|node| node.api()).collect())
            .unwrap_or_default()
    }

    /// Stops a temporary cluster; its data goes with it, unless somebody may want to look.
    pub async fn close(self, keep: bool) -> Result<(), Error> {
        let Some(running) = self.own else {
            return Ok(());
        };
        running.stop().await;
        if keep {
            Ok(())
        } else {
            // Read again: Regions may have come in meanwhile, and their files go as well.
            wipe(&self.dir, &Cluster::open(&self.dir)?)
        }
    }
}
