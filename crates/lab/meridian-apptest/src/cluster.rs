//! The test's own cluster, with one snapshot that it can return to.

use kms_client::{AwsEnvironment, Endpoint};
use kms_os::system::OsEntropy;
use kms_types::{AccountId, Region};
use meridian_local::{
    call_fault::{CallFault, Outcome, Selection},
    emulator::{self, EmulatorArgs, EmulatorProcess},
    fault::Fault,
    faults, generate, identities,
    layout::{Cluster, DataDir},
    links::Carriage,
    running::{self, Running},
    seed::Seed,
    snapshot,
    spec::ClusterSpec,
    supervisor::Restart,
};
use meridian_runner::mirror::remove_tree;
use std::{path::Path, time::Duration};

use crate::error::Error;

const START_TIMEOUT: Duration = Duration::from_secs(120);
/// So long that the speed of the machine does not decide whether a request is stale.
const MAX_STALENESS: Duration = Duration::from_secs(300);

pub(crate) struct TestCluster {
    pub(crate) dir: DataDir,
    pub(crate) plan: Cluster,
    emulator: Option<EmulatorProcess>,
    running: Option<Running>,
}

impl TestCluster {
    /// Creates a cluster with one node in each Region. It does not run yet.
    pub(crate) fn create(
        directory: &Path,
        regions: &[Region],
        services: EmulatorArgs,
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
            emulator: None,
        })
    }

    /// Starts the emulator, if there is one, and returns the account of the program.
    pub(crate) async fn start_emulator(
        &mut self,
        front: &str,
        account: Option<AccountId>,
    ) -> Result<AccountId, Error> {
        self.plan.serving.emulator.is_run_by_owner = true;
        let started = emulator::start(&self.dir, &mut self.plan, front).await;
        self.emulator = started.inspect_err(|_| drop(self.remove()))?;
        let default = &mut self.plan.serving.emulator.account;
        *default = default.map(|default| account.unwrap_or(default));
        Ok(default.or(account).unwrap_or(AccountId::LOCAL))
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
        if let Some(emulator) = self.emulator.take() {
            emulator.stop().await;
        }
    }

    pub(crate) async fn seed(&self, seed: &Seed, account: AccountId) -> Result<(), Error> {
        Ok(seed
            .apply_as(&account.to_string(), &self.dir, &self.plan)
            .await?)
    }

    /// Hides each change from the first request that depends on it, until [`Self::heal`].
    pub(crate) async fn hide_changes(&self) -> Result<(), Error> {
        let outcome = Outcome::EventualConsistency {
            delay_us: MAX_STALENESS.as_micros() as u64,
            requests: Some(1),
            alternate: false,
        };
        let fault = Fault::Call(Box::new(CallFault::new(outcome, Selection::default())));
        Ok(faults::inject(&self.dir, fault, None).await.map(drop)?)
    }

    pub(crate) async fn heal(&self) -> Result<(), Error> {
        Ok(faults::mend(&self.dir, None).await?)
    }

    /// Copies the cluster. It then serves again only after [`Self::restore`].
    pub(crate) async fn export(&self, directory: &Path) -> Result<(), Error> {
        Ok(snapshot::export(&self.dir, &DataDir::new(directory)?).await?)
    }

    /// Deletes the stopped cluster.
    pub(crate) fn remove(&self) -> Result<(), Error> {
        Ok(remove_tree(self.dir.root())?)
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
