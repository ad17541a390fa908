//! `snapshot`, `restore`, `evict`: all disks of a Region come back at an earlier state, and it is
//! done without. A node's own disk is never restored, it is replaced.

use kms_admin::confirm::ConfirmArgs;
use kms_procedures::eviction::Eviction;
use kms_types::Region;
use meridian_local::{error::io_error, node_key::NodeKey, protocol::Action, regions::ended};
use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use crate::{
    context::Context,
    definition::{Evict, Place, Time},
    error::{Error, StepError},
    in_force::Ill,
    keys::DrillKey,
    steps::replacement::snapshots,
    wording::counted,
};

const START_TIMEOUT: Time = Time::from_ms(90_000);
const POLL: Duration = Duration::from_millis(100);

impl Context<'_> {
    pub(super) async fn snapshot(&mut self, place: &Place) -> Result<(), Error> {
        let region = self.region(place)?;
        let nodes = self.nodes_of(&region);
        self.disturbance_begins();
        let at_ms = self.observer.event(format!(
            "stopping {} for a copy of its disks",
            self.named(&nodes)
        ));
        self.act(Action::Stop, &nodes).await?;
        self.faults.nodes(
            format!("{}: stopped for a copy", self.named(&nodes)),
            &nodes,
            Ill::Down,
            at_ms,
        );
        // All of them are down before the first disk is copied: copies of different moments would
        // not be one state of the Region.
        ended(self.environment.dir()?, &nodes).await?;
        for node in &nodes {
            let from = self.data(node)?;
            let to = self.copy_of(node)?;
            copy_tree(&from, &to)?;
        }
        self.bring_up(Action::Start, nodes).await?;
        self.serving(&region, START_TIMEOUT).await
    }

    /// The Region runs on an earlier state of its disks. What it changed on its own since then is
    /// gone with it.
    pub(super) async fn restore(&mut self, place: &Place) -> Result<(), Error> {
        let region = self.region(place)?;
        let nodes = self.nodes_of(&region);
        if let Some(node) = nodes
            .iter()
            .find(|node| !self.copy_of(node).is_ok_and(|copy| copy.exists()))
        {
            return Err(StepError::NoSnapshot(node.clone()).into());
        }
        self.disturbance_begins();
        let at_ms = self
            .observer
            .event(format!("rolling {} back to the copy", self.named(&nodes)));
        self.act(Action::Kill, &nodes).await?;
        self.faults.nodes(
            format!("{}: restored", self.named(&nodes)),
            &nodes,
            Ill::Down,
            at_ms,
        );
        ended(self.environment.dir()?, &nodes).await?;
        for node in &nodes {
            let data = self.data(node)?;
            fs::remove_dir_all(&data).map_err(io_error("remove", &data))?;
            copy_tree(&self.copy_of(node)?, &data)?;
        }
        // Before a node starts: from its first answer on, nothing that the Region says proves
        // anything.
        self.observer.went_back(&region);
        self.update_changes();
        self.bring_up(Action::Start, nodes).await
    }

    /// Removes a Region from every key, in the keys' primary Regions.
    pub(super) async fn evict(&mut self, wanted: &Evict) -> Result<(), Error> {
        let region = self.region(&wanted.region)?;
        let until = Instant::now() + wanted.within.duration();
        let keys: Vec<DrillKey> = self
            .keys
            .all()
            .into_iter()
            .filter(|key| key.multi_region)
            .collect();
        for key in &keys {
            if key.primary == region {
                let key = key.id.clone();
                return Err(StepError::StillPrimary { region, key }.into());
            }
            while let Err(failure) = self.evict_from(key, &region).await {
                if Instant::now() > until {
                    return Err(failure);
                }
                tokio::time::sleep(POLL).await;
            }
        }
        self.observer.event(format!(
            "{region} is evicted from {}",
            counted(keys.len(), "key")
        ));
        Ok(())
    }

    async fn evict_from(&self, key: &DrillKey, region: &Region) -> Result<(), Error> {
        let id = Some(key.parsed_id()?);
        let mut client = self.region_leader(&key.primary).await?;
        // The drill's definition says so.
        let confirm = ConfirmArgs::typed(region);
        let said = async {
            let eviction = Eviction::prepare(&mut client, region, id, &confirm).await?;
            eviction.execute(client).await
        };
        let said = said.await.map_err(Box::new);
        let key = key.id.clone();
        let mut report = said.map_err(|error| StepError::KeyRefused { key, error })?;
        let left = report.remainders.pop();
        left.map_or(Ok(()), |it| Err(StepError::Incomplete(it).into()))
    }

    fn data(&self, node: &NodeKey) -> Result<PathBuf, Error> {
        Ok(self.environment.dir()?.node(node).join("data"))
    }

    fn copy_of(&self, node: &NodeKey) -> Result<PathBuf, Error> {
        Ok(snapshots(self.environment.dir()?.root())
            .join(node.region.as_str())
            .join(node.id.to_string()))
    }
}

fn copy_tree(from: &Path, to: &Path) -> Result<(), Error> {
    fs::create_dir_all(to).map_err(io_error("create", to))?;
    for entry in fs::read_dir(from).map_err(io_error("read", from))? {
        let entry = entry.map_err(io_error("read", from))?;
        let path = entry.path();
        let target = to.join(entry.file_name());
        if path.is_dir() {
            copy_tree(&path, &target)?;
        } else {
            fs::copy(&path, &target).map_err(io_error("copy", &path))?;
        }
    }
    Ok(())
}
