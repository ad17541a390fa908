//! Clocks that are wrong, and days that pass (invariants B5 and D1).

use super::{Context, Kind, Needs, Target};
use crate::address::RegionNumber;
use crate::deployment::region_name;
use crate::host::Host;
use kms_types::Timestamp;
use std::sync::atomic::Ordering;

const DAY_MS: u64 = 86_400_000;
/// Most of an ordinary error. Calls are dated, and this is within the five minutes that a node
/// accepts.
const MOST_SKEW_MS: u64 = 90_000;
/// Most of a jump: longer than the longest deletion window.
const MOST_JUMP_MS: u64 = 40 * DAY_MS;
/// Least of a jump of all clocks of a Region: more than Region time follows by itself.
const LEAST_REGION_JUMP_MS: u64 = 2 * 3_600_000;
/// Most days that pass at once: more than the seven after which the workload has keys deleted.
const MOST_DAYS: u64 = 9;

pub(super) const CLOCK_SKEW: Kind = Kind {
    weight: 6,
    needs: Needs::OneRegion,
    begin: |context, target| {
        skew(context, target, MOST_SKEW_MS);
        Ok(())
    },
};

pub(super) const CLOCK_JUMP: Kind = Kind {
    weight: 4,
    needs: Needs::OneRegion,
    begin: |context, target| {
        skew(context, target, MOST_JUMP_MS);
        Ok(())
    },
};

/// Whole Regions have wrong clocks: Region time must not follow them (K5, docs/adr/0037).
pub(super) const REGION_CLOCKS: Kind = Kind {
    weight: 0,
    needs: Needs::SeveralRegions,
    begin: |context, target| {
        let region = target.victim.region;
        let wrong = |host: &Host| host.skew_ms.load(Ordering::Relaxed) != 0;
        let newest = context.deployment.newest(region);
        // A Region that has no time yet takes what its clocks show.
        let has_time =
            newest.is_some_and(|newest| newest.state.region_time() > Timestamp::default());
        if !has_time || context.deployment.hosts.values().any(wrong) {
            return Ok(());
        }
        let skew_ms = context
            .ongoing
            .draw
            .between(LEAST_REGION_JUMP_MS, MOST_JUMP_MS);
        let skew_ms = i64::try_from(skew_ms).unwrap_or(0);
        context.log(format_args!(
            "all clocks of {} are {skew_ms} ms ahead",
            region_name(region)
        ));
        set_clocks(context, region, skew_ms);
        context.end_at(target.until_ms, move |context| {
            set_clocks(context, region, 0);
            context.log(format_args!("{} has the right time", region_name(region)));
            Ok(())
        });
        Ok(())
    },
};

fn set_clocks(context: &Context<'_>, region: RegionNumber, skew_ms: i64) {
    for host in context.deployment.of_region(region) {
        host.skew_ms.store(skew_ms, Ordering::Relaxed);
    }
}

/// Nothing ends it: time does not go back.
pub(super) const DAYS_PASS: Kind = Kind {
    weight: 2,
    needs: Needs::OneRegion,
    begin: |context, _| {
        let days = context.ongoing.draw.between(1, MOST_DAYS);
        context.log(format_args!("{days} days pass"));
        context.deployment.world.skip(days * DAY_MS);
        Ok(())
    },
};

/// One wrong clock per Region at most, and only where there are three: a majority stays right,
/// which is what Region time is built on.
fn skew(context: &mut Context<'_>, target: Target, most_ms: u64) {
    let victim = target.victim;
    let is_wrong = |host: &&Host| host.skew_ms.load(Ordering::Relaxed) != 0;
    let near: Vec<&Host> = context.deployment.of_region(victim.region).collect();
    if near.len() < 3 || near.iter().any(is_wrong) {
        return;
    }
    let skew_ms = i64::try_from(context.ongoing.draw.between(1, most_ms)).unwrap_or(0);
    let skew_ms = match context.ongoing.draw.chance(500) {
        true => skew_ms,
        false => -skew_ms,
    };
    context.log(format_args!("the clock of {victim} is {skew_ms} ms ahead"));
    if let Some(host) = context.deployment.hosts.get(&victim) {
        host.skew_ms.store(skew_ms, Ordering::Relaxed);
    }
    context.end_at(target.until_ms, move |context| {
        if let Some(host) = context.deployment.hosts.get(&victim) {
            host.skew_ms.store(0, Ordering::Relaxed);
        }
        context.log(format_args!("{victim} has the right time"));
        Ok(())
    });
}
