//! Injects, lists and heals faults.
//!
//! The links, the gateway and the nodes' slots hold the effects, each with the id of its fault. A
//! fault is active for as long as one of them holds its id.

use kms_os::{error::explain, span::whole_ms, system::OsEntropy};
use kms_types::Entropy;
use std::collections::BTreeSet;

use super::Supervisor;
use crate::{
    call_fault::Selection,
    disturbance::Disturbance,
    error::{Error, RequestError},
    fault::{Action, Fault, FaultRecord},
    fault_meter::{FaultId, FaultMeter},
    links::Sides,
    node_fault::NodeFault,
    node_key::NodeKey,
    protocol::Reply,
};

/// Faults that have ended are dropped from the list to make room.
const MAX_FAULTS: usize = 1_000;

pub(super) struct ListedFault {
    fault: Fault,
    description: String,
    seed: u64,
    meter: FaultMeter,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum FaultRefusal {
    #[error("this cluster serves only KMS, STS and IAM; start it with --services URL")]
    NoServices,
    #[error("{MAX_FAULTS} faults are active; end some with `meridian local heal`")]
    TooMany,
    #[error("there is no fault {0}; `meridian local faults` lists the ids")]
    UnknownId(FaultId),
    #[error(transparent)]
    Other(#[from] Error),
}

pub(super) fn reply(result: Result<FaultRecord, FaultRefusal>) -> Reply {
    match result {
        Ok(record) => Reply::Faults {
            faults: vec![record],
        },
        Err(error) => Reply::Refused {
            message: explain(&error),
        },
    }
}

impl Supervisor {
    pub(super) fn inject(
        &mut self,
        fault: &Fault,
        seed: Option<u64>,
    ) -> Result<FaultRecord, FaultRefusal> {
        let id = self.faults.last().map_or(1, |last| last.meter.id() + 1);
        // 32 bits, so that JavaScript reads the number exactly.
        let drawn = u32::from_le_bytes((&mut OsEntropy as &mut dyn Entropy).array());
        let seed = seed.unwrap_or(drawn.into());
        let mut listed = ListedFault {
            fault: fault.clone(),
            description: fault.describe(&self.cluster),
            seed,
            meter: FaultMeter::new(id, seed),
        };
        if let Fault::Call(fault) = &mut listed.fault {
            fault.calls.drop_other_aliases();
        }
        self.note_ended_faults();
        let oldest_ended = self
            .faults
            .iter()
            .position(|it| it.meter.lasted().is_some());
        let is_full = self.faults.len() >= MAX_FAULTS;
        if is_full && oldest_ended.is_none() && !fault.is_repair() {
            return Err(FaultRefusal::TooMany);
        }
        self.snapshot_generations = None;
        self.carry_out(fault, &listed.meter)?;
        let record = listed.record();
        if !fault.is_repair() {
            let replaced = self.faults.iter().rfind(|it| fault.replaces(&it.fault));
            if let Some(replaced) = replaced.map(|it| it.meter.id()) {
                self.remove_effects(replaced)?;
            }
            if let Some(index) = oldest_ended.filter(|_| is_full) {
                self.faults.remove(index);
            }
            self.faults.push(listed);
        }
        self.apply_faults()?;
        Ok(record)
    }

    /// Healing a fault that has already ended is no error: a test cannot know whether it has.
    pub(super) fn heal_one(&mut self, id: FaultId) -> Result<FaultRecord, FaultRefusal> {
        self.remove_effects(id)?;
        self.apply_faults()?;
        let listed = self.faults.iter().find(|it| it.meter.id() == id);
        listed
            .map(ListedFault::record)
            .ok_or(FaultRefusal::UnknownId(id))
    }

    /// Ends the network faults between `sides`, or else all faults except those of processes.
    pub(super) fn heal(&mut self, sides: Option<&Sides>) -> Result<(), Error> {
        self.links.heal(sides)?;
        if sides.is_none() {
            self.gateway.call_faults.heal(|_| true);
            self.nodes.values_mut().for_each(|slot| slot.faults.clear());
        }
        self.apply_faults()
    }

    pub(super) fn fault_records(&self) -> Vec<FaultRecord> {
        self.note_ended_faults();
        self.faults.iter().map(ListedFault::record).collect()
    }

    /// Sends each node the faults that it carries out itself.
    pub(super) fn apply_faults(&mut self) -> Result<(), Error> {
        self.note_ended_faults();
        let mut to_start = Vec::new();
        for (node, slot) in &mut self.nodes {
            let mut all = Disturbance {
                slow_replication_ms: self.links.slowness(node),
                keeps_versions: self.gateway.call_faults.hides_changes(),
                ..Disturbance::default()
            };
            for (_, fault) in &slot.faults {
                match *fault {
                    NodeFault::DiskFull => all.disk_full = true,
                    NodeFault::DiskSlow { delay_ms } => all.disk_delay_ms = Some(delay_ms),
                    NodeFault::DiskHang => all.disk_delay_ms = Some(u64::MAX),
                    NodeFault::Skew { skew_ms } => all.skew_ms = skew_ms,
                    NodeFault::DiskFree => {}
                }
            }
            slot.disturb(|disturbance| *disturbance = all);
            to_start.extend(slot.died_of_full_disk().then(|| node.clone()));
        }
        to_start.iter().try_for_each(|node| self.start(node))
    }

    fn carry_out(&mut self, fault: &Fault, meter: &FaultMeter) -> Result<(), FaultRefusal> {
        let id = (!fault.is_repair()).then(|| meter.id());
        match fault {
            Fault::Process { action, nodes } => {
                self.check_nodes(nodes, *action == Action::Pause)?;
                for node in nodes {
                    self.fault(*action, node)?;
                    self.slot(node)?.process_fault = id;
                }
            }
            Fault::Node { fault, nodes } => {
                self.check_nodes(nodes, false)?;
                for node in nodes {
                    let faults = &mut self.slot(node)?.faults;
                    match id {
                        Some(id) => faults.push((id, *fault)),
                        None => faults.retain(|(_, other)| !fault.overrides(*other)),
                    }
                }
            }
            Fault::Link { fault, sides, way } => self.links.disturb(*fault, sides, *way, meter)?,
            Fault::Call(fault) => {
                self.check_selection(&fault.calls)?;
                self.gateway
                    .call_faults
                    .add((**fault).clone(), meter.clone());
            }
        }
        Ok(())
    }

    /// A refused fault must not leave a part of its effect, which no id would heal.
    fn check_nodes(&mut self, nodes: &[NodeKey], must_run: bool) -> Result<(), Error> {
        for node in nodes {
            if self.slot(node)?.process.is_none() && must_run {
                return Err(RequestError::NodeDown(node.clone()).into());
            }
        }
        Ok(())
    }

    fn check_selection(&self, calls: &Selection) -> Result<(), FaultRefusal> {
        if self.gateway.services.get().is_none()
            && calls
                .services
                .iter()
                .any(|name| !matches!(name.as_str(), "kms" | "sts" | "iam"))
        {
            return Err(FaultRefusal::NoServices);
        }
        let known: Vec<&str> = self
            .cluster
            .data_regions()
            .map(|it| it.name.as_str())
            .collect();
        match calls
            .regions
            .iter()
            .find(|it| !known.contains(&it.as_str()))
        {
            // Where Regions are added on demand, the first request may add this one.
            Some(region) if !self.cluster.serving.adds_regions => {
                let unknown = RequestError::NoTarget {
                    target: region.to_string(),
                    known: known.join(", "),
                };
                Err(Error::from(unknown).into())
            }
            _ => Ok(()),
        }
    }

    fn remove_effects(&mut self, id: FaultId) -> Result<(), Error> {
        self.links.heal_one(id);
        self.gateway.call_faults.heal(|other| other == id);
        let mut to_start = Vec::new();
        for (node, slot) in &mut self.nodes {
            slot.faults.retain(|(other, _)| *other != id);
            to_start.extend((slot.process_fault == Some(id)).then(|| node.clone()));
        }
        to_start
            .iter()
            .try_for_each(|node| self.fault(Action::Start, node))
    }

    pub(super) fn active_faults(&self) -> BTreeSet<FaultId> {
        let mut active = self.links.active();
        active.extend(self.gateway.call_faults.active());
        for slot in self.nodes.values() {
            active.extend(
                slot.faults
                    .iter()
                    .map(|(id, _)| *id)
                    .chain(slot.process_fault),
            );
        }
        active
    }

    fn note_ended_faults(&self) {
        let active = self.active_faults();
        for ListedFault { meter, .. } in &self.faults {
            if !active.contains(&meter.id()) {
                meter.end_at(meter.age());
            }
        }
    }
}

impl ListedFault {
    fn record(&self) -> FaultRecord {
        let lasted = self.meter.lasted();
        FaultRecord {
            id: self.meter.id(),
            seed: self.seed,
            fault: self.fault.clone(),
            description: self.description.clone(),
            hits: self.fault.counts_hits().then(|| self.meter.hits()),
            matches: self.fault.counts_matches().then(|| self.meter.matches()),
            active: lasted.is_none() && !self.fault.is_repair(),
            age_ms: whole_ms(self.meter.age()).unwrap_or(u64::MAX),
            lasted_ms: whole_ms(lasted.unwrap_or_else(|| self.meter.age())).unwrap_or(u64::MAX),
        }
    }
}
