//! Processes that are killed or stand still, machines that lose power, and Regions that are gone
//! for long (failure cases 1 to 5).

use super::promotion::maybe_take_over;
use super::start::{start_at, stop};
use super::{Context, Kind, Needs, Target};
use crate::deployment::region_name;
use crate::host::Host;
use crate::invariants::Violation;

/// Most operations that a disk still does before its power goes: a few appends with their fsyncs,
/// so that the cut falls between any two of them.
const MOST_OPERATIONS: u64 = 12;
/// How much longer than another fault the loss of a Region lasts, in milliseconds: long enough for
/// operators to give its keys another primary.
const LOST_MS: (u64, u64) = (2_000, 12_000);

pub(super) const KILL: Kind = Kind {
    weight: 10,
    needs: Needs::OneRegion,
    begin: |context, target| {
        let victim = target.victim;
        context.log(format_args!("kill {victim}"));
        stop(context, victim, Host::kill);
        Ok(())
    },
};

pub(super) const POWER_CUT: Kind = Kind {
    weight: 10,
    needs: Needs::OneRegion,
    begin: |context, target| {
        let victim = target.victim;
        context.log(format_args!("power cut at {victim}"));
        stop(context, victim, Host::cut_power);
        Ok(())
    },
};

/// Its storage fails after these operations, so that the process ends by itself and is restarted
/// like any other that did.
pub(super) const TORN_WRITE: Kind = Kind {
    weight: 10,
    needs: Needs::OneRegion,
    begin: |context, target| {
        let victim = target.victim;
        let after = context.ongoing.draw.below(MOST_OPERATIONS);
        context.log(format_args!(
            "power cut at {victim} after {after} disk operations"
        ));
        if let Some(host) = context.deployment.hosts.get(&victim) {
            host.disk.cut_after(after);
        }
        Ok(())
    },
};

pub(super) const REGION_POWER_CUT: Kind = Kind {
    weight: 4,
    needs: Needs::OneRegion,
    begin: |context, target| {
        let region = target.victim.region;
        context.log(format_args!("power cut of all {}", region_name(region)));
        for address in context.everybody() {
            if address.region == region {
                stop(context, address, Host::cut_power);
            }
        }
        Ok(())
    },
};

pub(super) const PAUSE: Kind = Kind {
    weight: 7,
    needs: Needs::OneRegion,
    begin: |context, target| {
        let victim = target.victim;
        let pause_ms = target.until_ms - context.now_ms();
        context.log(format_args!("{victim} stands still for {pause_ms} ms"));
        context.deployment.paused.insert(victim);
        context.end_at(target.until_ms, move |context| {
            context.deployment.paused.remove(&victim);
            context.log(format_args!("{victim} goes on"));
            Ok(())
        });
        Ok(())
    },
};

pub(super) const REGION_LOSS: Kind = Kind {
    weight: 4,
    needs: Needs::SeveralRegions,
    begin: lose_region,
};

fn lose_region(context: &mut Context<'_>, target: Target) -> Result<(), Violation> {
    let region = target.victim.region;
    context.log(format_args!("{} is lost", region_name(region)));
    let until_ms = target.until_ms + context.ongoing.draw.between(LOST_MS.0, LOST_MS.1);
    for address in context.everybody() {
        let Some(host) = context.deployment.hosts.get_mut(&address) else {
            continue;
        };
        if address.region == region && host.is_up() {
            host.cut_power();
            start_at(context, until_ms, address);
        }
    }
    maybe_take_over(context, region, until_ms);
    Ok(())
}
