//! The test's own cluster, with one snapshot that it can return to.

use kms_client::{AwsEnvironment, Endpoint};
use kms_os::system::OsEntropy;
use kms_types::Region;
use meridian_local::{
    EmulatorUrl, generate, identities,
    layout::{Cluster, DataDir},
    links::Carriage,
    running::{self, Running},
    snapshot,
    spec::ClusterSpec,
    supervisor::Restart,
};
use std::{path::Path, time::Duration};

use crate::error::Error;

const START_TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) struct TestCluster {
    dir: DataDir,
    plan: Cluster,
    running: Option<Running>,
}

impl TestCluster {
    /// Creates a cluster with one node in each Region. It does not run yet.
    pub(crate) fn create(
        directory: &Path,
        regions: &[Region],
        services: Option<EmulatorUrl>,
    ) -> Result<Self, Error> {
        let dir = DataDir::new(directory)?;
        let spec = ClusterSpec {
            regions: regions.to_vec(),
            nodes: vec![1],
            services,
            ..ClusterSpec::default()
        };
        Ok(Self {
            plan: generate::create(&dir, &spec, &mut OsEntropy)?,
            dir,
            running: None,
        })
    }

    pub(crate) fn gateway(&self) -> Result<Endpoint, Error> {
        Ok(Endpoint::parse(
            &self.plan.endpoint(),
            &AwsEnvironment::default(),
        )?)
    }

    pub(crate) async fn start(&mut self) -> Result<(), Error> {
        let started = running::start(
            &self.dir,
            self.plan.clone(),
            Restart::Never,
            Carriage::Direct,
        );
        let running = self.running.insert(started.await?);
        running.serves(START_TIMEOUT, |_| {}).await?;
        Ok(identities::everywhere(&self.dir, &self.plan, START_TIMEOUT).await?)
    }

    /// Fails if a node has stopped serving, because the program would be blamed for it.
    pub(crate) async fn check(&self) -> Result<(), Error> {
        match &self.running {
            Some(running) => Ok(running.serves(START_TIMEOUT, |_| {}).await?),
            None => Ok(()),
        }
    }

    /// Kills the nodes.
    pub(crate) async fn stop(&mut self) {
        if let Some(running) = self.running.take() {
            running.kill().await;
        }
    }

    /// Takes the snapshot.
    pub(crate) async fn save(&self) -> Result<(), Error> {
        Ok(snapshot::save(&self.dir).await?)
    }

    /// Returns to the snapshot.
    pub(crate) async fn restore(&self) -> Result<(), Error> {
        Ok(snapshot::reset(&self.dir).await?)
    }
}
