//! Disks that are full, slow or damaged (invariants A2 and A4).

use super::{Context, Kind, Needs, Target};
use crate::disk::DiskSpeed;
use crate::host::Host;
use crate::invariants::{Violation, broken};
use crate::operators::Repair;

pub(super) const DISK_FULL: Kind = Kind {
    weight: 4,
    needs: Needs::OneRegion,
    begin: |context, target| {
        let victim = target.victim;
        context.log(format_args!("the disk of {victim} is full"));
        if let Some(host) = context.deployment.hosts.get(&victim) {
            host.disk.set_full(true);
        }
        context.end_at(target.until_ms, move |context| {
            if let Some(host) = context.deployment.hosts.get(&victim) {
                host.disk.set_full(false);
            }
            context.log(format_args!("{victim} has room on its disk"));
            Ok(())
        });
        Ok(())
    },
};

pub(super) const SLOW_DISK: Kind = Kind {
    weight: 6,
    needs: Needs::OneRegion,
    begin: |context, target| {
        let victim = target.victim;
        let speed = match context.ongoing.draw.between(0, 3) {
            0 => DiskSpeed::Hung,
            1 => DiskSpeed::BetweenMs(300, 900),
            _ => DiskSpeed::BetweenMs(30, 300),
        };
        context.log(format_args!("the disk of {victim} is slow: {speed:?}"));
        if let Some(host) = context.deployment.hosts.get(&victim) {
            host.disk.set_speed(speed);
        }
        context.end_at(target.until_ms, move |context| {
            if let Some(host) = context.deployment.hosts.get(&victim) {
                host.disk.set_speed(DiskSpeed::FAST);
            }
            Ok(())
        });
        Ok(())
    },
};

pub(super) const ROT: Kind = Kind {
    weight: 2,
    needs: Needs::OneRegion,
    begin: rot,
};

/// A bit of the log changes while the node is down. It must not start on that log (A4): an entry
/// that it had acknowledged may be the damaged one. An operator replaces it, which ends the fault.
fn rot(context: &mut Context<'_>, target: Target) -> Result<(), Violation> {
    let victim = target.victim;
    if !context.deployment.conditions.is_living(victim.region) {
        return Ok(());
    }
    let ongoing = &context.ongoing;
    let is_whole = |host: &&Host| {
        let address = host.address;
        !host.broken && !ongoing.is_in_repair(address) && !ongoing.rollbacks.is_back(address)
    };
    // The two others are a majority, so that the Region can replace the node.
    if context
        .deployment
        .of_region(victim.region)
        .filter(is_whole)
        .count()
        < 3
    {
        return Ok(());
    }
    let Some(host) = context.deployment.hosts.get_mut(&victim) else {
        return Ok(());
    };
    host.kill();
    if !host.disk.rot() {
        return Ok(());
    }
    match host.start() {
        Ok(()) => broken(
            "A4",
            format!("{victim} starts although a bit of its log has changed"),
        ),
        Err(error) => {
            host.broken = true;
            context.log(format_args!(
                "{victim} refuses to start on a damaged log: {error}"
            ));
            context.ongoing.repairs.push(Repair::new(victim));
            Ok(())
        }
    }
}
