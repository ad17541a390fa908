//! `lose-and-restore`: a Region loses its disks moments after a backup, or all but one of them, and
//! goes on from that, in its old place among the others.

use meridian_local::regions::{
    recover::recover,
    recovery::{Source, back_up, lose_disks, lose_majority, restore},
};
use std::time::Duration;

use crate::{
    context::Context,
    definition::{Left, LoseAndRestore},
    error::{Error, StepError},
    in_force::Ill,
};

/// A follower has an entry long before.
const REPLICATION: Duration = Duration::from_secs(1);

impl Context<'_> {
    pub(super) async fn lose_and_restore(&mut self, wanted: &LoseAndRestore) -> Result<(), Error> {
        let region = self.region(&wanted.region)?;
        if let Some(key) = self.keys.led_by(&region).first() {
            let key = key.id.clone();
            return Err(StepError::StillPrimary { region, key }.into());
        }
        let dir = self.environment.dir()?.clone();
        let backup = dir.root().join(format!("{region}.backup"));
        // What is acknowledged after a backup is lost with the disks, and so is what the last disk
        // has not heard of yet. How long that is, is not judged here: nothing changes meanwhile.
        let changes = self.changes.keep_back().await;
        match wanted.from {
            Left::Backup => back_up(&dir, &region, &backup).await?,
            Left::OneDisk => tokio::time::sleep(REPLICATION).await,
        }
        self.disturbance_begins();
        let nodes = self.nodes_of(&region);
        let lost = match wanted.from {
            Left::Backup => "every disk",
            Left::OneDisk => "every disk but one",
        };
        let at_ms = self
            .observer
            .event(format!("{region} is killed and loses {lost}"));
        self.faults
            .nodes(format!("{region}: disks lost"), &nodes, Ill::Down, at_ms);
        // Nobody is routed to it before it is restored, and that is no wrong answer.
        self.observer.went_back(&region);
        self.update_changes();
        let (lost, source) = match wanted.from {
            Left::Backup => (lose_disks(&dir, &region).await?, Source::Backup(backup)),
            Left::OneDisk => {
                let (lost, disk) = lose_majority(&dir, &region).await?;
                (lost, Source::Disk(disk))
            }
        };
        drop(changes);
        let plan = match wanted.recover {
            true => recover(&dir, lost, &source, wanted.within.duration()).await?,
            false => restore(&dir, lost, &source, wanted.within.duration()).await?,
        };
        self.environment.refresh()?;
        let back_ms = self.observer.event(format!(
            "{region} is restored as incarnation {}, serves and votes",
            plan.incarnation
        ));
        self.faults.mended(&nodes, back_ms);
        self.observer.came_back(&region);
        self.update_changes();
        Ok(())
    }
}
