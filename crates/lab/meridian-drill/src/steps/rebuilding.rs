//! `rebuild`, `replicate`: a Region that is done without comes back under its name with a new
//! history, and gets its keys.

use kms_admin::confirm::ConfirmArgs;
use kms_types::Region;
use meridian_local::{
    generate::Places,
    regions::{Newcomer, let_in, turn_out},
};
use std::time::Instant;

use crate::{
    context::Context,
    definition::{Rebuild, Replicate},
    error::{Error, StepError},
    keys::{DrillKey, replicated, single_region_key},
};

impl Context<'_> {
    /// As an operator would: the others remove the Region, what is left of it is deleted, and a new
    /// one of its name is let in, on the same ports.
    pub(super) async fn rebuild(&mut self, wanted: &Rebuild) -> Result<(), Error> {
        let region = self.region(&wanted.region)?;
        if let Some(key) = self.keys.led_by(&region).first() {
            let key = key.id.clone();
            return Err(StepError::StillPrimary { region, key }.into());
        }
        let plan = self.plan_of(&region)?;
        self.disturbance_begins();
        // Until its keys are back, nothing that it says proves anything.
        self.observer.went_back(&region);
        self.excluded.insert(region.clone());
        self.update_changes();
        turn_out(
            self.environment.dir()?,
            &region,
            &ConfirmArgs::typed(&region),
        )
        .await?;
        let at_ms = self
            .observer
            .event(format!("{region} is removed, and its data deleted"));
        // By the plan of before, which `refresh` replaces below: these are the nodes that had
        // faults.
        self.faults.mended(&self.nodes_of(&region), at_ms);
        let newcomer = Newcomer {
            region: region.clone(),
            role: plan.role,
            places: Places {
                gateway: plan.gateway,
                nodes: plan.nodes,
            },
            wait: wanted.within.duration(),
        };
        let plan = let_in(self.environment.dir()?, newcomer).await?;
        self.environment.refresh()?;
        self.observer.event(format!(
            "{region} has joined as incarnation {}, serves and votes",
            plan.incarnation
        ));
        Ok(())
    }

    /// Replicates every multi-Region key to the Region, which is one like the others from then on.
    pub(super) async fn replicate(&mut self, wanted: &Replicate) -> Result<(), Error> {
        let region = self.region(&wanted.to)?;
        let until = Instant::now() + wanted.within.duration();
        let keys: Vec<DrillKey> = self
            .keys
            .all()
            .into_iter()
            .filter(|key| key.multi_region)
            .collect();
        for key in keys.iter().filter(|key| key.primary != region) {
            let left = until.saturating_duration_since(Instant::now());
            replicated(&self.callers, &key.primary, &region, &key.id, left).await?;
        }
        self.observer
            .event(format!("{} keys Enabled in {region}", keys.len()));
        // A Region that was only evicted still has what is its own, and is checked already.
        if self.excluded.remove(&region) {
            self.as_new(&region).await?;
        }
        Ok(())
    }

    /// What the Region had for itself is gone; it gets a key of its own again, and is checked like
    /// any other.
    async fn as_new(&mut self, region: &Region) -> Result<(), Error> {
        self.keys.lost_with(region);
        self.changes.lost_with(region);
        let gone = self.observer.rebuilt(region);
        self.keys
            .add(single_region_key(&self.callers, region).await?);
        self.observer.event(format!(
            "{gone} ciphertexts under {region}'s single-Region key are gone with it"
        ));
        self.update_changes();
        Ok(())
    }
}
