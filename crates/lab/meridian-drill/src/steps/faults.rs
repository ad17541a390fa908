//! Injects faults through the supervisor, and the steps for disks, clocks and calls.

use kms_types::Region;
use meridian_local::{
    call_fault::CallFault, control, fault::Fault, faults, node_fault::NodeFault, node_key::NodeKey,
};

use crate::{
    context::Context,
    definition::{Aim, DefinitionError, Place},
    error::{Error, StepError},
    interrupt,
};

impl Context<'_> {
    /// Injects a fault or a repair, and puts it on the timeline.
    pub(super) async fn inject(
        &mut self,
        what: String,
        fault: Fault,
        seed: Option<u64>,
    ) -> Result<(), Error> {
        if !fault.is_repair() {
            self.disturbance_begins();
        }
        let seed = seed.unwrap_or(self.seed.wrapping_add(self.faults.windows().len() as u64));
        let at_ms = self.observer.event(what.clone());
        // A signal between the request and its response would lose the id that heals the fault.
        let _deferred = interrupt::defer().await;
        let record = faults::inject(self.environment.dir()?, fault, Some(seed)).await?;
        if record.active {
            self.fault_steps
                .extend(self.current.as_ref().map(|step| (step.number, record.id)));
            self.faults.injected(what, record, at_ms);
        }
        self.update_faults(at_ms).await
    }

    /// Asks the supervisor which faults have ended, and what they have hit.
    pub(crate) async fn update_faults(&mut self, at_ms: u64) -> Result<(), Error> {
        if self.faults.any_to_heal() {
            let dir = self.environment.dir()?;
            let records = faults::list(dir).await?;
            self.faults
                .update(&records, &control::report(dir).await?, at_ms);
            self.update_changes();
        }
        Ok(())
    }

    /// Leaves the faults that a running cluster had before the drill, such as its latency.
    pub(super) async fn heal_own_faults(&mut self) -> Result<(), Error> {
        let at_ms = self.observer.now_ms();
        let records = self
            .faults
            .windows()
            .iter()
            .filter_map(|it| it.fault.as_ref());
        for record in records.filter(|it| it.active) {
            faults::heal_one(self.environment.dir()?, record.id).await?;
        }
        self.update_faults(at_ms).await
    }

    pub(super) async fn heal_step(&mut self, number: usize) -> Result<(), Error> {
        let at_ms = self
            .observer
            .event(format!("healed: the fault of step {number}"));
        for (_, id) in self.fault_steps.iter().filter(|(step, _)| *step == number) {
            faults::heal_one(self.environment.dir()?, *id).await?;
        }
        self.update_faults(at_ms).await
    }

    pub(super) async fn node_fault(&mut self, aim: &Aim, fault: NodeFault) -> Result<(), Error> {
        let nodes = self.nodes(aim).await?;
        let what = match fault {
            NodeFault::Skew { skew_ms: 0 } => format!("{}: clock corrected", self.named(&nodes)),
            _ => format!("{}: {fault}", self.named(&nodes)),
        };
        self.inject(what, Fault::Node { fault, nodes }, None).await
    }

    /// Ends when every one of the nodes serves.
    pub(super) async fn disk_free(&mut self, aim: &Aim) -> Result<(), Error> {
        let meant = match aim.is_leader() {
            // The node that led is meant, and another may lead now.
            true => self.nodes_of(&self.region(&aim.place)?),
            false => self.resolve(aim).await?,
        };
        let report = control::report(self.environment.dir()?).await?;
        let faulty = report
            .nodes()
            .filter(|(_, node)| node.disk_full || node.slow_disk.is_some());
        let faulty = faulty.map(|(region, node)| NodeKey::new(&region.name, node.id));
        let nodes: Vec<NodeKey> = faulty.filter(|node| meant.contains(node)).collect();
        if nodes.is_empty() {
            return Err(StepError::NoFullDisk(aim.clone()).into());
        }
        let what = format!("{}: disk space freed", self.named(&nodes));
        let repair = Fault::Node {
            fault: NodeFault::DiskFree,
            nodes: nodes.clone(),
        };
        self.inject(what, repair, None).await?;
        for node in &nodes {
            self.ready(node).await?;
        }
        Ok(())
    }

    pub(super) async fn call_fault(
        &mut self,
        places: &[Place],
        seed: Option<u64>,
        to_fault: impl FnOnce(Vec<Region>) -> Result<CallFault, String>,
    ) -> Result<(), Error> {
        let regions = places.iter().map(|place| self.region(place));
        let mut fault =
            to_fault(regions.collect::<Result<_, _>>()?).map_err(DefinitionError::Whole)?;
        for warning in faults::resolve_keys(self.environment.dir()?, &mut fault).await? {
            self.observer.event(format!("warning: {warning}"));
        }
        self.inject(fault.to_string(), Fault::Call(fault.into()), seed)
            .await
    }
}
