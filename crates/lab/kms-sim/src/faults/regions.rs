//! Regions that are lost for ever, set back to an earlier state, or replaced by plan (failure cases
//! 17, 18 and 24). What operators do then ends the fault: [`Rebuild`].

use super::context::Ongoing;
use super::start::start_at;
use super::{Context, Kind, Needs, Target};
use crate::address::{Address, RegionNumber};
use crate::deployment::{Deployment, region_name};
use crate::disk::DiskImage;
use crate::draw::Draw;
use crate::invariants::Violation;
use crate::operators::{Cause, Rebuild, lose};
use crate::region_condition::RegionCondition;
use kms_raft::Applied;
use std::collections::BTreeMap;
use std::sync::Arc;

/// How long the nodes of a Region that was set back stay down: least and most. Each starts for
/// itself, as after a restore from a backup.
const RESTORE_MS: (u64, u64) = (100, 1_500);

pub(super) const REGION_REPLACED: Kind = Kind {
    weight: 2,
    needs: Needs::SeveralRegions,
    begin: |context, target| {
        let region = target.victim.region;
        if may_lose_a_region(context) {
            context.log(format_args!("{} is lost for ever", region_name(region)));
            lose(context.deployment, region);
            rebuild(context, region, Cause::Gone);
        }
        Ok(())
    },
};

pub(super) const REGION_MOVED: Kind = Kind {
    weight: 2,
    needs: Needs::SeveralRegions,
    begin: |context, target| {
        let region = target.victim.region;
        if may_lose_a_region(context) {
            context.log(format_args!("{} is to be replaced", region_name(region)));
            rebuild(context, region, Cause::Planned);
        }
        Ok(())
    },
};

/// Drawn only when it is favoured, so that seeds mean what they meant before it.
pub(super) const REGION_RESTORED: Kind = Kind {
    weight: 0,
    needs: Needs::SeveralRegions,
    begin: |context, target| {
        let region = target.victim.region;
        let has_material = region < context.deployment.shape.data_regions;
        if !has_material || !may_lose_a_region(context) {
            return Ok(());
        }
        let Some(backup) = context.deployment.newest(region) else {
            return Ok(());
        };
        context.log(format_args!("{} is backed up", region_name(region)));
        let incarnation = context.deployment.conditions.incarnation(region);
        context.go_on_at(target.until_ms, move |context| {
            let present = context.deployment.conditions.incarnation(region);
            if present == incarnation && may_lose_a_region(context) {
                context.log(format_args!("{} has its backup left", region_name(region)));
                lose(context.deployment, region);
                let draw = forget_repairs(context.ongoing, region);
                let rebuild = Rebuild::with_backup(region, backup, context.deployment, draw);
                context.ongoing.rebuilds.push(rebuild);
            }
            Ok(())
        });
        Ok(())
    },
};

pub(super) const REGION_SET_BACK: Kind = Kind {
    weight: 2,
    needs: Needs::SeveralRegions,
    begin: set_back,
};

/// The first time remembers all disks of a Region; later ones set it back to that, once others
/// remember more of it.
fn set_back(context: &mut Context<'_>, target: Target) -> Result<(), Violation> {
    if !context.ongoing.rebuilds.is_empty() {
        return Ok(());
    }
    let deployment = &*context.deployment;
    let earlier = context.ongoing.earlier.take();
    let Some(earlier) = earlier.filter(|earlier| earlier.is_of_present(deployment)) else {
        context.ongoing.earlier = Earlier::take(deployment, target.victim.region);
        return Ok(());
    };
    // What no peer remembers, none will miss: it could not be found out (docs/adr/0019).
    if !earlier.is_missed(deployment) || !has_settled(deployment) {
        context.ongoing.earlier = Some(earlier);
        return Ok(());
    }
    let region = earlier.region;
    context.log(format_args!(
        "all disks of {} are set back",
        region_name(region)
    ));
    for address in earlier.restore(context.deployment) {
        let down_ms = context.ongoing.draw.between(RESTORE_MS.0, RESTORE_MS.1);
        start_at(context, context.now_ms() + down_ms, address);
    }
    rebuild(context, region, Cause::SetBack);
    Ok(())
}

fn rebuild(context: &mut Context<'_>, region: RegionNumber, cause: Cause) {
    let draw = forget_repairs(context.ongoing, region);
    let rebuild = Rebuild::new(region, cause, context.deployment, draw);
    context.ongoing.rebuilds.push(rebuild);
}

/// The nodes get empty disks with the whole Region. Returns what its rebuilding draws from.
fn forget_repairs(ongoing: &mut Ongoing, region: RegionNumber) -> Draw {
    ongoing
        .repairs
        .retain(|repair| repair.address.region != region);
    ongoing.draw.branch()
}

/// One Region at a time: a majority has to survive its loss.
fn may_lose_a_region(context: &Context<'_>) -> bool {
    context.ongoing.rebuilds.is_empty() && has_settled(context.deployment)
}

/// True when every Region lives and has agreed on who votes.
fn has_settled(deployment: &Deployment) -> bool {
    (0..deployment.regions()).all(|region| {
        let applied = deployment.newest(region);
        let votes =
            |applied: &Arc<Applied>| applied.state.has_vote() && !applied.state.is_survey_open();
        deployment.conditions.is_living(region) && applied.as_ref().is_some_and(votes)
    })
}

/// A Region as it was.
pub(super) struct Earlier {
    region: RegionNumber,
    /// Which incarnation of the Region this is.
    incarnation: u32,
    images: BTreeMap<Address, DiskImage>,
    applied: Arc<Applied>,
}

impl Earlier {
    /// Copies of all disks at this moment, as a storage array takes them. Only while all its nodes
    /// run.
    fn take(deployment: &Deployment, region: RegionNumber) -> Option<Self> {
        let mut hosts = deployment.of_region(region);
        let is_whole = hosts.all(|host| host.is_up() && !host.has_failed());
        if !is_whole || !deployment.conditions.is_living(region) {
            return None;
        }
        let images = deployment
            .of_region(region)
            .map(|host| (host.address, host.disk.image()));
        Some(Self {
            region,
            incarnation: deployment.conditions.incarnation(region),
            images: images.collect(),
            applied: deployment.newest(region)?,
        })
    }

    /// False once the Region is another one.
    fn is_of_present(&self, deployment: &Deployment) -> bool {
        deployment.conditions.incarnation(self.region) == self.incarnation
            && deployment.conditions.is_living(self.region)
    }

    /// True when a peer remembers more of the Region than it knew then, so that the peer will miss
    /// it.
    fn is_missed(&self, deployment: &Deployment) -> bool {
        let Some(own) = self.applied.state.region() else {
            return false;
        };
        let mut others = (0..deployment.regions()).filter(|other| *other != self.region);
        others.any(|other| {
            let applied = deployment.newest(other);
            let remembered = applied
                .as_ref()
                .and_then(|applied| applied.state.peer_position(own));
            remembered.is_some_and(|position| !self.applied.state.has_been_at(position))
        })
    }

    /// Stops the Region and sets all its disks back; names the nodes to start.
    fn restore(self, deployment: &mut Deployment) -> Vec<Address> {
        deployment
            .conditions
            .set(self.region, RegionCondition::SetBack);
        deployment.net.break_connections(self.region);
        let addresses = self.images.keys().copied().collect();
        for (address, image) in self.images {
            deployment.paused.remove(&address);
            if let Some(host) = deployment.hosts.get_mut(&address) {
                host.kill();
                host.broken = false;
                host.disk.restore(image);
            }
        }
        addresses
    }
}
