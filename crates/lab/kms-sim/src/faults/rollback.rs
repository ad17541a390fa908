//! Nodes that are set back to an earlier state of their disk (A5): they must take no part until
//! they are removed and added again, and nobody else may be refused.
//!
//! Set back are only nodes of which every other node of the Region durably remembers more than the
//! earlier state holds. That is the whole limit: a node of which somebody that can admit it
//! remembers nothing looks like one that was merely away (docs/adr/0019-histories.md).

use super::{Context, Kind, Log, Needs, Target, start::start};
use crate::address::Address;
use crate::deployment::Deployment;
use crate::disk::DiskImage;
use crate::host::Host;
use crate::invariants::{Violation, broken};
use crate::operators::Repair;
use crate::region_condition::KnownIncarnations;
use kms_engine::group::AdmissionPhase;
use kms_raft::{NodeIncarnation, PeerNodePosition};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const ROLLBACK: Kind = Kind {
    weight: 2,
    needs: Needs::OneRegion,
    begin: roll_back,
};

/// The first time remembers the disks of a Region; later ones set one of them back. An operator
/// replaces the node after a while, which ends the fault.
fn roll_back(context: &mut Context<'_>, target: Target) -> Result<(), Violation> {
    let victim = target.victim;
    let Context {
        deployment,
        ongoing,
        log,
    } = context;
    match ongoing
        .rollbacks
        .attempt(deployment, victim, &ongoing.repairs, *log)?
    {
        Attempt::SetBack => {
            context.log(format_args!(
                "{victim} is set back to an earlier state of its disk"
            ));
            context.end_at(target.until_ms, move |context| {
                context.log(format_args!("{victim} is to be replaced"));
                context.ongoing.repairs.push(Repair::new(victim));
                Ok(())
            });
        }
        Attempt::Undone => context.log(format_args!(
            "{victim} is not set back: not everybody would notice"
        )),
        Attempt::Kept | Attempt::Passed => {}
    }
    Ok(())
}

#[derive(Default)]
pub(super) struct Rollbacks {
    images: BTreeMap<Address, DiskImage>,
    /// Who durably remembers what of whom. Stays true while a node is down: no power cut takes what
    /// an fsync covered.
    remembered: BTreeMap<(Address, Address), PeerNodePosition>,
    /// Set back, and not replaced yet.
    back: BTreeSet<Address>,
    /// Which incarnation of each Region all this is about.
    incarnations: KnownIncarnations,
}

/// What became of an attempt.
enum Attempt {
    /// The disk is remembered, for a later attempt.
    Kept,
    /// The node runs on an earlier state of its disk.
    SetBack,
    /// Somebody remembers no more than the earlier state: the node goes on with its own disk.
    Undone,
    /// Another node of the Region is on its way back, or this one does not vote.
    Passed,
}

impl Rollbacks {
    /// Sets a node back, if there is an earlier state of its disk and the others remember more.
    fn attempt(
        &mut self,
        deployment: &mut Deployment,
        victim: Address,
        repairs: &[Repair],
        log: Log<'_>,
    ) -> Result<Attempt, Violation> {
        let near: Vec<Address> = deployment
            .of_region(victim.region)
            .map(|host| host.address)
            .filter(|a| *a != victim)
            .collect();
        let busy = |address: &Address| {
            self.back.contains(address) || repairs.iter().any(|repair| repair.address == *address)
        };
        let Some(life) = life_of_voter(deployment, victim) else {
            return Ok(Attempt::Passed);
        };
        // One node at a time, and only where the others are a majority without it.
        if near.len() < 2 || near.iter().any(busy) || busy(&victim) {
            return Ok(Attempt::Passed);
        }
        self.follow_incarnations(deployment);
        let Some(image) = self.images.remove(&victim) else {
            self.keep_images(deployment, victim);
            return Ok(Attempt::Kept);
        };
        self.observe(deployment);
        let Some(host) = deployment.hosts.get_mut(&victim) else {
            return Ok(Attempt::Passed);
        };
        host.kill();
        let present = host.disk.image();
        host.disk.restore(image);
        // The copy was taken while the node ran: what no fsync had covered may be missing in it.
        host.disk.survive_power_cut();
        start(host, log)?;
        // Only the running node can say how far its earlier state had come.
        if self.everybody_remembers(deployment, victim, life, &near) {
            self.back.insert(victim);
            // What it remembered of others went with its disk.
            self.remembered.retain(|(by, _), _| *by != victim);
            return Ok(Attempt::SetBack);
        }
        if let Some(host) = deployment.hosts.get_mut(&victim) {
            host.kill();
            host.disk.restore(present);
            start(host, log)?;
        }
        Ok(Attempt::Undone)
    }

    /// A node does not open the data directory of another incarnation, so what an earlier one of a
    /// Region had is over.
    fn follow_incarnations(&mut self, deployment: &Deployment) {
        for region in self
            .incarnations
            .begun(&deployment.conditions, deployment.regions())
        {
            self.images.retain(|of, _| of.region != region);
            self.back.retain(|of| of.region != region);
            self.remembered.retain(|(by, _), _| by.region != region);
        }
    }

    /// What is on the disks of a Region now.
    fn keep_images(&mut self, deployment: &Deployment, near: Address) {
        for host in deployment.of_region(near.region) {
            self.images.insert(host.address, host.disk.image());
        }
    }

    /// Looks at what everybody remembers.
    pub(super) fn observe(&mut self, deployment: &Deployment) {
        self.follow_incarnations(deployment);
        for (by, host) in &deployment.hosts {
            let Some(node) = host.node() else { continue };
            for of in deployment.of_region(by.region).map(|host| host.address) {
                if let Some(seen) = node.group.positions().stored(of.node) {
                    self.remembered.insert((*by, of), seen);
                }
            }
        }
    }

    fn everybody_remembers(
        &self,
        deployment: &Deployment,
        victim: Address,
        life: NodeIncarnation,
        near: &[Address],
    ) -> bool {
        let own = deployment
            .hosts
            .get(&victim)
            .and_then(Host::node)
            .map(|node| node.group.positions().own());
        own.is_some_and(|own| {
            near.iter().all(|by| {
                let seen = self.remembered.get(&(*by, victim));
                seen.is_some_and(|seen| seen.incarnation == life && own.rollback(seen).is_some())
            })
        })
    }

    /// True while a node runs on an earlier state of its disk.
    pub(super) fn is_back(&self, address: Address) -> bool {
        self.back.contains(&address)
    }

    /// Nodes with another disk are back on their way.
    pub(super) fn forget(&mut self, repairs: &[Repair]) {
        for repair in repairs.iter().filter(|repair| repair.has_replaced_disk()) {
            self.back.remove(&repair.address);
            self.images.remove(&repair.address);
            self.remembered.retain(|(by, _), _| *by != repair.address);
        }
    }

    /// Who went back takes no part, and who did not is not refused (A5).
    pub(super) fn check(
        &self,
        deployment: &Deployment,
        repairs: &[Repair],
    ) -> Result<(), Violation> {
        for (address, host) in &deployment.hosts {
            let Some(node) = host.node() else { continue };
            if self.back.contains(address) {
                if node.group.is_admitted() {
                    return broken(
                        "A5",
                        format!("{address} takes part although it was set back"),
                    );
                }
            } else if let AdmissionPhase::Refused(why) = node.group.admission_phase()
                && !repairs.iter().any(|repair| repair.address == *address)
            {
                return broken(
                    "A5",
                    format!("{address} is refused although it was not set back: {why}"),
                );
            }
        }
        Ok(())
    }
}

fn life_of_voter(deployment: &Deployment, address: Address) -> Option<NodeIncarnation> {
    let newest = deployment.newest(address.region)?;
    let votes = newest
        .membership
        .voter_ids()
        .any(|voter| voter == address.node);
    let mut members = newest.membership.nodes().filter(|_| votes);
    members
        .find(|(node, _)| **node == address.node)
        .map(|(_, peer)| peer.incarnation)
}
