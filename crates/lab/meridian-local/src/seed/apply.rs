//! Applies a seed: observes the cluster, plans every change or refuses, and executes the plan.

use super::{Seed, entries, plan, problem::SeedRefusal, record, seeder::Seeder};
use crate::{
    credentials::ACCESS_KEY_ID,
    error::{Error, SeedError},
    layout::{Cluster, DataDir},
};

impl Seed {
    /// Creates what is missing, and obeys what has been edited in the file since the last start.
    /// An edit that cannot be obeyed is an error.
    pub async fn apply(&self, dir: &DataDir, cluster: &Cluster) -> Result<(), Error> {
        self.apply_as(ACCESS_KEY_ID, dir, cluster).await
    }

    /// The same in the account of another development access key.
    pub async fn apply_as(
        &self,
        account: &str,
        dir: &DataDir,
        cluster: &Cluster,
    ) -> Result<(), Error> {
        let Some(home) = cluster.data_regions().next() else {
            return Ok(());
        };
        if self.keys.iter().any(|key| key.name().is_none()) {
            return Err(SeedError::Nameless.into());
        }
        let refused = |refusal: SeedRefusal| SeedError::File {
            path: self.path.clone(),
            text: refusal.to_string(),
        };
        let seeder = Seeder {
            account,
            dir,
            cluster,
            clients: Default::default(),
        };
        let records = record::read_all(dir)?;
        let mut entries = entries::list(&self.keys, account, &home.name).map_err(refused)?;
        let observed = seeder.observe(&mut entries, &records).await?;
        let plan = plan::plan(&entries, &records, &observed).map_err(refused)?;
        seeder.execute(plan).await
    }
}
